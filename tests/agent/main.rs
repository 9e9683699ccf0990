//! `shoal agent` as a process: its interfaces, its files, and how it starts and stops.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod access;
mod api;
mod callers;
mod cluster;
mod crash_safety;
mod definition_files;
mod dns;
mod failures;
mod first_boot;
mod health;
mod history;
mod https;
mod join_programs;
mod links;
#[cfg(target_os = "linux")]
mod listeners;
mod log_lines;
mod metrics;
mod mistakes;
mod on_call;
mod passed_sockets;
mod pools;
mod process;
mod service_manager;
mod sick_host;
mod templates;
