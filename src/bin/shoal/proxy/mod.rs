//! Forwards TCP connections to services, and resets those that can no longer work.
//!
//! A program keeps its connection to a dead host for 15 minutes, whatever lookups say. The proxy sits in that connection, so it can
//! make the program reconnect, as the server's crash would. It resets only on two pieces of evidence: the agent's verdict, and what
//! the connection itself shows ([`rules`]). In every other respect it must do no worse than a direct connection, so it accepts only
//! callers that it can deliver ([`outage`]).
//!
//! A proxy serves either one [`port`] or all [`names`]. A reload starts another [`process`] of it.
//!
//! | thread | does | in |
//! |---|---|---|
//! | a forwarder for each service | everything about connections; it never waits | [`forwarder`], [`listener`], [`outage`], [`dial`], [`session`], [`link`], [`failover`] |
//! | the main thread | everything that can wait: the agent, name servers, tests of instances | [`services`], [`follower`], [`hangs`], [`flaws`], [`errands`], [`reporter`] |
//! | the log | standard error, which can block | [`log`] |

mod budget;
mod caller;
mod channel;
mod destinations;
mod dial;
mod errands;
mod failover;
mod flaws;
mod follower;
mod forwarder;
mod hangs;
mod inputs;
mod kernel;
mod last_writer;
mod leader;
mod link;
mod listener;
mod log;
mod names;
mod outage;
mod peers;
mod placement;
mod port;
mod process;
mod reporter;
mod routes;
mod rules;
mod services;
mod session;
mod silence;
mod sockets;
mod store;
mod tally;
mod transfer;

pub(crate) use follower::{ProxiedService, ServiceFollower};
pub(crate) use forwarder::ForwardingRules;
pub(crate) use listener::{ListenAddress, ProxyListener};
#[cfg(target_os = "linux")]
pub(crate) use names::serve_names_of_guest;
pub(crate) use names::{NameDomain, NameRange, NameSettings, NamesNetwork, reserve_name, serve_names};
pub(crate) use port::serve_port;
pub(crate) use process::ProxyProcess;
