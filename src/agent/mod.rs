//! The agent process: a node with servers, configuration and signals around it.
//!
//! This module reads the configuration ([`AgentConfig`]), opens the listeners of the API and of DNS, renders templates,
//! and notifies systemd. [`crate::node`] is the member of the cluster. The routes of the API are defined elsewhere.

mod accept;
mod addresses;
mod api_context;
pub(crate) mod args;
mod callers;
#[doc(hidden)]
pub mod config;
mod config_check;
mod connections;
mod dns;
mod error;
mod forecast;
pub(crate) mod fuzzing;
pub(crate) mod http;
mod listeners;
mod log_fields;
mod log_queue;
mod logging;
mod passed;
mod process;
mod program;
mod reload;
mod run;
mod servers;
mod shell;
mod socket_keeper;
mod systemd;
mod templates;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod trial;
mod unix_socket;

pub use crate::node::{DataDirError, Ended, Interference};
pub use args::AgentArgs;
#[doc(hidden)]
pub use config::hints::flag_hint;
pub use config::{AgentConfig, ConfigFault, Origin};
#[doc(hidden)]
pub use config_check::{config_check, restart_check};
pub use error::StartError;
#[doc(hidden)]
pub use logging::LogControl;
#[doc(hidden)]
pub use run::run;
pub use shell::{Running, Shell, Wiring};
