//! Whole agents on one thread, in virtual time, from one seed. `docs/internals/virtual-time.md` tells how to use this.
//!
//! The agents are started by [`Shell::start`](crate::agent::Shell::start), and run on Tokio's paused clock. Only their
//! edges ([`crate::host::edge`]) lead to a simulated [`machine`]. A [`plan`] says what happens on a [`day`], and the [`judge`]
//! decides whether users got what they were promised. The method is FoundationDB's (Zhou et al. 2021, section 4).

mod alerts;
mod applications;
mod callers;
mod day;
mod disk;
mod host;
mod judge;
mod machine;
mod plan;
mod process;
mod requests;
mod scenarios;
mod sweep;
mod task;
mod timeline;

pub(crate) use machine::SimulatedSocket;
pub(crate) use process::{dial_own_agent, simulated};

use plan::DayPlan;
use shoal_testkit::{sample, scaled};

#[test]
fn same_seed_gives_the_same_trace() {
    for seed in sample([6, 4]) {
        let mut plan = DayPlan::random(seed);
        plan.events.truncate(scaled(plan.events.len() as u64) as usize);
        let [first, second] = [(); 2].map(|()| day::run(&plan));
        let difference = first.text.lines().zip(second.text.lines()).find(|(a, b)| a != b);
        assert_eq!(first.hash, second.hash, "seed {seed}: {difference:?}");
    }
    let [first, second] = [1, 2].map(|seed| day::run(&DayPlan { seed, ..DayPlan::calm(1) }));
    assert_ne!(first.hash, second.hash);
}

#[test]
fn shrinking_keeps_only_the_events_that_matter() {
    for plan in (1..50).map(DayPlan::random).filter(|plan| plan.events.len() > 4) {
        let needed = [plan.events[1], plan.events[4]];
        assert_eq!(plan.shrink(|plan| needed.iter().all(|event| plan.events.contains(event))).events, needed);
    }
}
