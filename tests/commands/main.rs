//! The other commands as processes, most of them against real agents.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod consul_checks;
mod consul_forwarding;
mod consul_migration;
mod consul_ports;
mod containers;
mod demo;
mod doctor;
mod first_hour;
mod forecast;
mod gates;
mod heartbeat;
mod holders;
#[cfg(target_os = "linux")]
mod intentions;
mod live_views;
mod manual_pages;
mod other_directories;
mod pods;
mod proxy;
#[cfg(target_os = "linux")]
mod sandbox;
#[cfg(target_os = "linux")]
mod sandbox_file;
mod simulate;
mod transparency;
