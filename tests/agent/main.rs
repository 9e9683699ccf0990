//! `shoal agent` as a process. These tests mostly wait, so they are one program and run side by side.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/agent_process.rs"]
mod support;

mod access;
mod api;
mod cluster;
mod dns;
mod failures;
mod mistakes;
mod process;
mod templates;
