//! Answers DNS queries from the view, in Consul's dialect.
//!
//! The names and records are those of Consul, within the rules that resolvers rely on (RFC 1035, 2308, 2782,
//! 6891 and 8020). A message and a view produce a response message. The random order of the records depends
//! on a seed that the caller provides. This module opens no sockets, reads no clock and never waits. The
//! agent sends and receives the messages, and queries other servers when a [`Reply`] asks for it.
//!
//! Queries for services, nodes and the zone itself take this path:
//!
//! ```text
//!   message --> query --> lookup --> { endpoints | reverse } --> packet --> message
//!                                          view
//! ```

mod cache;
mod chase;
mod endpoints;
pub(crate) mod fuzzing;
mod host;
mod lookup;
mod metrics;
mod name;
mod options;
mod packet;
mod query;
mod responder;
mod reverse;
mod service;
mod slots;
#[cfg(test)]
mod tests;
mod zone;

pub(crate) use cache::{DnsCache, OverBudget};
pub use host::{answer_with, asked_host};
pub use metrics::{Dropped, Metrics, Outcome};
pub use options::{Options, ServiceTtl, Soa, Zone};
pub(crate) use responder::AskedService;
pub use responder::{Asked, Reply, Responder, Transport, fits, is_answer_to};
pub use reverse::Reverse;
