//! The system that a `sandbox.toml` describes, for development, tests and the explorer.
//!
//! Its hosts are a sandbox in a child process, since that must create its namespaces before its second thread. This process stays
//! outside them, and is the parent of the hosts' commands. So only it can start them again, and [`front`] adds that to the control API.

pub(super) mod file;
mod forwards;
mod front;
mod load;
mod output;
pub(super) mod probe;
pub(super) mod readiness;
pub(super) mod running;
mod server;
pub(super) mod verdict;

pub(super) use server::serve;
