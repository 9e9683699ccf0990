//! The protocol core: a state machine without I/O.
//!
//! [`Agent`] has four kinds of methods. Getters read its state. `handle_*` methods take inputs: datagrams,
//! timeouts and results. Commands carry out what a caller asks for. `poll_*` methods return outputs:
//! datagrams to send, events, and the next deadline with its reason.
//!
//! Time and the random seed are arguments. The core uses no sockets, clocks, files, threads or async runtime,
//! so the simulator runs the same code as a real agent.
//!
//! ```text
//!                 Agent: dispatches inputs, delivers signals
//!                   │                              ▲
//!        lifecycle, registry                       │
//!                   │                              │
//!      members, replica, transport ────────► outbox ──► poll_datagram, poll_event
//!                            │
//!                           keys
//! ```
//!
//! A part changes only itself, the outbox, and the parts below it that it is lent. It tells any other part something
//! with a signal (`core::signal`). The design of each part, with reasons and limits, is documented in its folder.
//! `docs/internals/protocol.md` is the specification.
//!
//! **Flap damping** (`core::damping`) changes only what readers see; probing, gossip and repair go on. A
//! member that keeps failing gets a worse rank and is not removed, since each agent counts for itself and its own
//! link may be the one that fails. For checks, the owner delays the improvement, so a flapping check costs
//! the cluster a few records and not one for each change.

mod agent;
mod bucket;
pub mod callers;
pub mod config;
mod context;
mod damping;
mod deadline;
pub mod diagnostics;
mod dissemination;
pub mod event;
mod keys;
mod lifecycle;
pub mod local;
mod members;
mod outbox;
mod pace;
pub mod referral;
mod registry;
mod remote_drains;
mod replica;
pub mod saved;
mod signal;
pub mod start;
pub mod stats;
#[cfg(test)]
mod testing;
mod transport;
mod user_events;

pub use agent::{Agent, KeySwitch};
pub use config::{Config, ConfigError, Effective, Membership, SettingValue, Settings};
pub use event::Event;
pub use keys::file_rotation::RotationObstacle;
pub use keys::history::KeyHistory;
pub use keys::keyring::Keyring;
pub use keys::sealing::MissingKey;
pub use keys::transition::FormerEnvelope;
pub use lifecycle::JoinSetting;
pub use lifecycle::{Identity, SearchInput};
pub use members::ForceLeaveError;
pub use members::availability::PortCheck;
pub use members::swim::{StockFoca, StockId};
pub use outbox::datagrams::Outgoing;
pub use registry::AgentTrouble;
pub use replica::catalog::ServiceState;
pub use replica::{Knowledge, TablePool};
pub use stats::{AGE_BOUNDS_US, Ages, Stats};
pub use transport::unknown_senders::UnknownSender;
