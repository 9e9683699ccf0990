//! Shoal inside an application: embedded nodes and agents, and the protocol core.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod agent_shell;
mod allocations;
mod interface;
mod programs;
