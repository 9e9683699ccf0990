//! Tests of the API as clients see it, with a small replacement for the agent's loop.

mod access;
mod agent_reads;
mod blocking;
mod catalog_writes;
mod check_ids;
mod clusters;
mod coordinates;
mod dialect;
mod errors;
mod events;
mod large;
mod openapi;
mod preference;
mod refusals;
mod rights;
mod shapes;
mod ui;
mod wake_ups;
mod watch;
