//! Checks that this version keeps the guarantees of released versions. `README.md` in this directory explains what is
//! recorded of a release, and how.

#![allow(clippy::disallowed_methods, reason = "real processes need the real clock")]

#[path = "../support/mod.rs"]
mod support;

mod catalog_stamp;
mod commands;
mod data;
mod listing;
mod metrics;
mod outage;
mod programs;
mod protected;
mod rendered;
mod routes;
mod samples;
mod sandbox;
mod settings;
mod state_stamp;
#[path = "../vectors/mod.rs"]
mod vectors;
