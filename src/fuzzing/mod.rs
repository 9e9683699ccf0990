//! Fuzz targets: functions that process arbitrary input and check guarantees.
//!
//! Each function takes any bytes and panics if a guarantee is broken. `.fuzz/` runs them with coverage
//! guidance, and `cargo test` replays the corpora there. Guarantees about private parts of a module are
//! checked by that module's own `fuzzing` module. An agent runs none of this.

mod input;
mod network;
mod stateful;

pub use stateful::agent;

use crate::core::{Agent, Config, Identity, Settings};
use crate::host::os;
use crate::model::{Generation, Instant, LocalState, NodeId, NodeName};
use crate::serve::{api, dns};
use crate::{agent as shell, follow, node, wire};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A target of `.fuzz/`.
pub type Target = fn(&[u8]);

/// All targets by name. The corpus of a target has the same name.
pub const TARGETS: &[(&str, Target)] = &[
    ("datagram", datagram),
    ("frame", frame),
    ("state_file", state_file),
    ("cache_file", cache_file),
    ("http_body", http_body),
    ("filter", filter),
    ("dns", dns),
    ("service_file", service_file),
    ("network", network),
    ("agent", agent),
];

const CLUSTER: &str = "fuzz";

/// A datagram, as given and behind a valid header. It is either decoded or dropped. Every frame in it can be
/// encoded again, and every record keeps its owner's bytes.
pub fn datagram(data: &[u8]) {
    wire::fuzzing::datagram(data, CLUSTER);
}

/// The kind and the body of one frame. What was decoded is encoded, and decodes to the same frame again.
pub fn frame(data: &[u8]) {
    if let Some((kind, body)) = data.split_first() {
        wire::fuzzing::frame(*kind, body);
        assert_eq!(wire::dismissals::time_of(&wire::dismissals::with(body, "Web", 7), "web"), Some(7));
    }
}

/// A file of the data directory: as given, and as the payload of a valid file of registrations or of the
/// keyring. What is restored can be saved, and is restored unchanged. Merging two restored keyrings gives the
/// same result in either order.
pub fn state_file(data: &[u8]) {
    shell::fuzzing::state_file(data);
}

/// A file that may be lost: the payload of a cache in the data directory, or a renderer's saved data. What is restored can be
/// saved, and is restored unchanged.
pub fn cache_file(data: &[u8]) {
    node::persist::fuzz_caches(data);
    if let Ok(text) = std::str::from_utf8(data) {
        follow::render::fuzz_patched_file(text);
    }
}

/// The body of a registration, after a byte that selects its kind. What the API and the agent accept is
/// unchanged after a restart.
pub fn http_body(data: &[u8]) {
    let Some((kind, body)) = data.split_first() else { return };
    let Some(command) = api::fuzzing::command(*kind, body) else { return };
    let mut agent = one_agent("fuzz", 1);
    let web = api::fuzzing::command(0, br#"{"Name": "web", "Check": {"TTL": "1m"}}"#);
    let web = web.expect("this is a registration");
    agent.apply(&web, Instant::START).expect("there is room for one");
    if agent.apply(&command, Instant::START).is_ok() {
        shell::fuzzing::survives(agent.local());
    }
}

/// A filter expression, applied to one element of each kind.
pub fn filter(data: &[u8]) {
    if let Ok(text) = std::str::from_utf8(data) {
        api::fuzzing::filter(text);
    }
}

/// A DNS message and a recursor's answer to it: two bytes of length, the message, the rest.
pub fn dns(data: &[u8]) {
    dns::fuzzing::message(data);
}

/// A service file, after a byte that selects TOML or JSON. An agent accepts its definitions or refuses them.
/// Accepted ones are unchanged after a restart. The text is also tried as a duration, which must survive being printed.
pub fn service_file(data: &[u8]) {
    let Some((kind, text)) = data.split_first() else { return };
    let Ok(text) = std::str::from_utf8(text) else { return };
    if let Some(duration) = shoal_types::parse_duration(text) {
        assert_eq!(shoal_types::parse_duration(&shoal_types::format_duration(duration)), Some(duration));
    }
    let Some(command) = shell::fuzzing::definitions(kind % 2 == 0, text) else { return };
    let mut agent = one_agent("fuzz", 1);
    if agent.apply(&command, Instant::START).is_ok() {
        shell::fuzzing::survives(agent.local());
    }
}

/// A trusted network, the kernel's list of listeners, or a server's greeting. An accepted network admits its own address, and is
/// unchanged after it was written to a configuration file.
pub fn network(data: &[u8]) {
    os::listeners::fuzz_lists(data);
    crate::host::edge::mysql::recognise(addr(1), data);
    if let Ok(text) = std::str::from_utf8(data) {
        network::trusted(text);
    }
}

fn addr(n: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], n))
}

fn identity(name: &str, n: u16, generation: Generation) -> Identity {
    Identity {
        cluster: CLUSTER.to_owned(),
        name: NodeName::new(name).expect("is a name"),
        id: NodeId::from_random(u128::from(n)),
        addr: addr(n),
        generation,
        tags: BTreeMap::new(),
    }
}

/// Small limits, so that runs reach them.
fn small() -> Config {
    let settings =
        Settings { max_members: 20, max_entries_per_node: 30, max_rumours: 64, ..Settings::local() };
    Config::new(settings).expect("is valid")
}

fn one_agent(name: &str, n: u16) -> Agent {
    let identity = identity(name, n, Generation(1_000));
    Agent::new(identity, small(), LocalState::default(), Vec::new(), u64::from(n), Instant::START)
}
