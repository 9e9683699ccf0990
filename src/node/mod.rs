//! A member of a cluster: the protocol with its socket, clock and files.
//!
//! [`Node`] is a member inside another program. `shoal agent` is the same member with the agent's servers around
//! it. This module does the input and output of one member: it binds the gossip socket, keeps the data directory
//! and runs health checks. [`core::Agent`](crate::core::Agent) decides everything about membership and the catalog.
//! The driver loop feeds it, and carries out the actions that it requests.
//!
//! ```text
//!   UDP socket ---- datagrams, closed ports ---->+--------+--- events --> view --> readers
//!   clock --------- timers --------------------->| driver |
//!   callers ------- requests ------------------->|  loop  |--- datagrams --> UDP socket
//!   state writer -- "durable" ------------------>+--------+--- states -----> state writer
//! ```
//!
//! One thread runs only the driver loop. Readers never wait for the loop, and the loop never waits for a
//! reader, a disk or a name server.

pub(crate) mod checks;
pub(crate) mod clock;
#[doc(hidden)]
pub mod definition;
mod driver;
pub(crate) mod embed;
mod error;
#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod host;
pub(crate) mod joining;
pub(crate) mod keys;
pub(crate) mod links;
#[doc(hidden)]
pub mod net;
pub(crate) mod persist;
mod port_checks;
mod program;
mod reporting;
pub(crate) mod request;
pub(crate) mod rules;
mod subprocess;
#[doc(hidden)]
pub mod testing;
mod user_events;

pub use crate::client::{CheckSpec, Endpoint, Health, Service};
pub use crate::node::request::RequestError;
pub use driver::Ended;
pub(crate) use driver::{CheckRules, StepScope, Steps, start};
pub use embed::{
    Builder, Error, Event, Events, Member, Members, Message, Messages, Node, Value, ValueEvent, Values, owner,
};
pub use error::StartError;
pub use net::interference::Interference;
pub use persist::DataDirError;
pub(crate) use persist::commit_queue::warn_of_loopback;
pub(crate) use program::NodeProgram;
pub(crate) use reporting::observer::ViewObserver;
pub use shoal_protocol::core::Settings;
pub use shoal_protocol::model::{CheckStatus, MemberStatus};

/// The default port of gossip.
pub const GOSSIP_PORT: u16 = 7946;
