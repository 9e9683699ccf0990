//! Shoal: a service directory with no servers.
//!
//! One agent runs on each host. Agents detect failures by probing each other (SWIM) and spread registrations
//! by gossip. Each agent answers the queries of its own host from memory.
//!
//! # From a program
//!
//! | to | use |
//! |---|---|
//! | register and find services through the agent of this host | [`Client`] |
//! | be a member of the cluster: know who is alive, share state, divide work | [`Node`], with the feature `node` |
//! | test a program with nodes against failures | [`testing::Cluster`] |
//! | simulate a large cluster in virtual time | [`sim`] |
//! | drive the protocol with your own transport and clock | [`core::Agent`] |
//! | run agents inside a program | [`agent::Shell`] |
//!
//! Most programs want the [`Client`], which talks to the agent of their own host. The package `shoal-client` has
//! only that, and far fewer dependencies:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use shoal::{Client, Service};
//!
//! let shoal = Client::connect_default()?;
//! let web = shoal.keep_alive(Service::new("web").port(8080)).await?; // registered until `close`
//! for instance in shoal.resolve("cart").await? {
//!     println!("{}:{}", instance.address, instance.port);
//! }
//! let mut changes = shoal.watch("cart").await?;
//! while let Some(change) = changes.next().await {
//!     println!("{:?}", change?);
//! }
//! web.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # The protocol
//!
//! [`core::Agent`] implements the whole protocol as a state machine without sockets, clocks or threads. Its
//! driver passes in datagrams and the time, and takes out the datagrams to send. The shipped agent drives it
//! with a socket, [`sim`] with a virtual network, and this example with two variables:
//!
//! ```
//! use shoal::core::{Agent, Config, Identity};
//! use shoal::model::{Generation, Instant, LocalState, NodeId, NodeName};
//! use std::net::SocketAddr;
//! use std::time::Duration;
//!
//! let addrs = [SocketAddr::from(([10, 0, 0, 1], 7946)), SocketAddr::from(([10, 0, 0, 2], 7946))];
//! let mut agents = [0, 1].map(|n| {
//!     let identity = Identity {
//!         cluster: "shoal".to_owned(),
//!         name: NodeName::new(format!("web-{n}")).expect("a valid name"),
//!         id: NodeId::from_random(n as u128),
//!         addr: addrs[n],
//!         generation: Generation(1),
//!         tags: [].into(),
//!     };
//!     let seed = n as u64;
//!     Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), seed, Instant::START)
//! });
//! let mut now = Instant::START;
//! agents[1].join(&addrs[..1], now);
//!
//! while agents.iter().any(|agent| agent.live_count() < 2) {
//!     for n in [0, 1] {
//!         if agents[n].poll_timeout().is_some_and(|(due, _why)| due <= now) {
//!             agents[n].handle_timeout(now);
//!         }
//!         while agents[n].poll_event().is_some() {} // to the view, the log, the disk
//!         while let Some(out) = agents[n].poll_datagram() {
//!             agents[1 - n].handle_datagram(addrs[n], &out.bytes, now);
//!         }
//!     }
//!     now += Duration::from_millis(1);
//! }
//! assert!(now.since_start() < Duration::from_secs(1), "they know each other at once");
//! ```
//!
//! # What stays compatible
//!
//! The public API is [`client`], [`node`], [`testing`], and the names and calls on this page. Of [`sim`] and
//! [`agent::Shell`], it is only the calls that their own pages show. Everything else can change in any version.
//!
//! `docs/internals/protocol.md` specifies the messages between agents. `README.md` is the index of all other
//! documentation.

#![cfg_attr(
    not(feature = "agent"),
    allow(
        dead_code,
        unused_imports,
        unreachable_pub,
        reason = "the agent uses more of a node than other programs"
    )
)]
#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the hidden modules are read with --document-private-items"
)]
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests of real time read real clocks"))]

#[cfg(feature = "agent")]
pub mod agent;
pub mod client;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod follow;
#[cfg(feature = "agent")]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod host;
#[cfg(feature = "node")]
pub mod node;
#[cfg(feature = "agent")]
#[doc(hidden)]
pub mod serve;
#[cfg(test)]
#[path = "tests/virtual_time/mod.rs"]
mod virtual_time;

/// The version of this build: that of the package, and the commit or another name of the build after a `+`, such as
/// `0.2.0+20261224.1015.3f2a1bc`. Agents, commands and nodes report it.
pub const VERSION: &str = env!("SHOAL_VERSION");

pub use client::{Client, Service};
#[cfg(feature = "node")]
pub use node::Node;
#[cfg(feature = "node")]
#[doc(inline)]
pub use node::testing;
use shoal_protocol::wire;
#[cfg(feature = "agent")]
#[doc(inline)]
pub use shoal_simulator as sim;
#[cfg(feature = "node")]
use shoal_view::{links, mirror, view};

/// The protocol as a state machine. The [front page](crate#the-protocol) shows the calls that stay compatible.
pub mod core {
    pub(crate) use shoal_protocol::core::*;
    pub use shoal_protocol::core::{Agent, Config, Event, Identity, Outgoing};
}

/// The values that [`core::Agent`] is built from.
pub mod model {
    pub(crate) use shoal_protocol::model::*;
    pub use shoal_protocol::model::{Generation, Instant, LocalState, NodeId, NodeName};
}

/// Compiles the examples of the page about embedded nodes.
#[cfg(all(doctest, feature = "node"))]
#[doc = include_str!("../docs/integrations/embedding.md")]
struct Embedding;
