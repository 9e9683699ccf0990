//! An idle agent allocates no memory. This is measured with ten sealed agents that probe each other.

#![allow(clippy::print_stdout, reason = "the test prints the counts")]

#[path = "../../benches/allocations/protocol.rs"]
mod protocol;

use crate::support::is_in_own_process;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use std::alloc::System;

#[global_allocator]
static GLOBAL: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fn allocated() -> (usize, usize) {
    let stats = GLOBAL.stats();
    (stats.allocations + stats.reallocations, stats.bytes_allocated)
}

/// Growing windows and queues allocate now and then, until they have their size. Datagrams and probes do not.
#[test]
fn probes_of_an_idle_agent_allocate_no_memory() {
    if !is_in_own_process() {
        return;
    }
    let each = protocol::measure();
    assert!(each < 0.05, "{each} allocations for each probe");
}
