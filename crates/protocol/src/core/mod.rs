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
//!   handle_datagram ──► wire ──► swim ───────┐
//!   handle_timeout  ───────────► catalog ────┼──► gossip ──► wire ──► poll_datagram
//!   commands        ───────────► local ──────┘                        poll_event, poll_timeout
//! ```
//!
//! The design of each part, with reasons and limits, is documented there: membership in `core::swim`, the
//! replicated service table in `core::catalog`, spreading and repair in `core::gossip`, keys in
//! `core::keyring`. `docs/protocol.md` is the specification.
//!
//! **Flap damping** (`core::damping`) changes only what readers see; probing, gossip and repair go on. A
//! member that keeps failing gets a worse rank and is not removed, since each agent counts for itself and its own
//! link may be the one that fails. For checks, the owner delays the improvement, so a flapping check costs
//! the cluster a few records and not one for each change.
//!
//! **Two live nodes with one name**: the node that the cluster holds keeps the name, then the one whose run
//! began first. The other one stops if it was never a member. If it was, it goes on for its own host only.

mod agent;
mod aliases;
mod avoidance;
mod bucket;
mod catalog;
mod check_outputs;
mod checks;
pub mod config;
mod coordinates;
mod damping;
mod deadline;
mod detours;
pub mod diagnostics;
mod digest;
pub mod event;
mod gossip;
mod headcount;
mod join;
mod key_scout;
mod keyring;
mod leave;
pub mod local;
mod outbox;
mod path_size;
mod pending_leaves;
mod port_checks;
mod proof;
#[doc(hidden)]
pub mod referral;
mod registrations;
mod restarts;
mod sealing;
mod seen;
mod signal;
mod silence;
#[doc(hidden)]
pub mod start;
pub mod stats;
mod swim;
mod transition;
mod unknown_senders;
mod user_events;

#[doc(hidden)]
pub use agent::KeySwitch;
pub use agent::{Agent, ForceLeaveError, Identity, Knowledge, Outgoing};
pub use catalog::ServiceState;
pub use config::{Config, ConfigError, Effective, Membership, SettingValue, Settings};
pub use event::Event;
pub use keyring::Keyring;
pub use port_checks::PortCheck;
pub use sealing::MissingKey;
pub use stats::{AGE_BOUNDS_US, Ages, Stats};
pub use swim::{StockFoca, StockId};
pub use transition::FormerEnvelope;
pub use unknown_senders::UnknownSender;

/// The former name of [`diagnostics`].
#[deprecated(note = "renamed to `diagnostics`")]
pub mod exam {
    pub use super::diagnostics::{Link, SUBJECTS_MAX, Trip};
}
/// The former name of [`MissingKey`].
#[deprecated(note = "renamed to `MissingKey`")]
pub type StrangeKey = MissingKey;
/// The former name of [`StockId`].
#[deprecated(note = "renamed to `StockId`")]
pub type StockLife = StockId;
/// The former name of [`UnknownSender`].
#[deprecated(note = "renamed to `UnknownSender`")]
pub type Stranger = UnknownSender;
