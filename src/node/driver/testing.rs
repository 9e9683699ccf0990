//! What the tests of the driver's parts share.

use crate::core::{Agent, Config, Identity};
use crate::model::{Generation, Instant, LocalState, NodeId, NodeName};
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(super) const NOW: Instant = Instant::START;

pub(super) fn name(text: &str) -> NodeName {
    NodeName::new(text).expect("valid")
}

/// Nothing is ever sent to these addresses.
pub(super) fn addr(host: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], 7946))
}

/// An agent named `one`, without peers.
pub(super) fn lone_agent() -> Agent {
    let identity = Identity {
        cluster: "test".to_owned(),
        name: name("one"),
        id: NodeId([0; 16]),
        addr: addr(1),
        generation: Generation(1),
        tags: BTreeMap::new(),
    };
    Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), 0, NOW)
}
