//! The other commands as processes, against real agents. Like those of the agent, these tests run side by side.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/embedded.rs"]
mod embedded;
#[path = "../support/engine.rs"]
mod engine;
#[path = "../support/agent_process.rs"]
mod support;
#[path = "../support/terminal.rs"]
mod terminal;

mod containers;
mod demo;
mod doctor;
mod heartbeat;
mod live_views;
