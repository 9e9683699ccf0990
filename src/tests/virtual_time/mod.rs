//! Whole agents on one thread, in virtual time, from one seed. `docs/internals/virtual-time.md` tells how to use this.
//!
//! The agents are started by [`Shell::start`](crate::agent::Shell::start), and run on Tokio's paused clock. Only their
//! edges ([`crate::edge`]) lead to a simulated [`machine`]. A [`plan`] says what happens on a [`day`], and the [`judge`]
//! decides whether users got what they were promised. The method is FoundationDB's (Zhou et al. 2021, section 4).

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
mod task;
mod timeline;

pub(crate) use machine::SimulatedSocket;
pub(crate) use process::{dial_own_agent, simulated};

use plan::DayPlan;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

fn variable(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|value| value.parse().unwrap_or_else(|_| panic!("{name}={value}: expected a number")))
}

/// Runs the days of these seeds on all CPUs. Returns the seeds that fail.
pub(super) fn sweep(seeds: RangeInclusive<u64>) -> Vec<u64> {
    let (count, seeds) = (seeds.clone().count(), Mutex::new(seeds));
    let next = || seeds.lock().unwrap().next();
    let totals = Mutex::new((Vec::new(), Duration::ZERO));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let timeline = day::run(&DayPlan::random(seed));
                    let (failed, simulated) = &mut *totals.lock().unwrap();
                    *simulated += timeline.lasted;
                    if let Some((rule, how)) = timeline.broken {
                        println!("seed {seed}: {rule}: {how}");
                        failed.push(seed);
                    }
                }
            });
        }
    });
    let (failed, simulated) = totals.into_inner().unwrap();
    let cpu = Duration::from(nix::time::ClockId::CLOCK_PROCESS_CPUTIME_ID.now().unwrap());
    let (hours, minutes) = (simulated.as_secs_f64() / 3_600.0, cpu.as_secs_f64() / 60.0);
    println!(
        "{} of {count} days failed; {hours:.1} simulated hours, {:.1} per CPU minute",
        failed.len(),
        hours / minutes
    );
    failed
}

/// Prints the timeline of a day. If that breaks a rule, it is first shrunk to the events that matter. Returns whether it passes.
pub(super) fn study(seed: u64) -> bool {
    let broken_rule = |plan: &DayPlan| day::run(plan).broken.map(|(rule, _)| rule);
    let mut plan = DayPlan::random(seed);
    let rule = broken_rule(&plan);
    if rule.is_some() {
        plan = plan.shrink(|smaller| broken_rule(smaller) == rule);
    }
    let timeline = day::run(&plan);
    println!("{}\n{plan}trace {:016x}", timeline.text, timeline.hash);
    rule.is_none()
}

#[test]
fn random_days_break_no_rule() {
    if let Some(seed) = variable("SIM_SEED") {
        return assert!(study(seed), "seed {seed} fails");
    }
    let failed = sweep(1..=variable("SIM_SEEDS").unwrap_or(20));
    assert!(failed.is_empty(), "to study one: SIM_SEED={} cargo test -p shoal --lib random_days", failed[0]);
}

#[test]
fn same_seed_gives_the_same_trace() {
    let hashes = [4, 16].map(|seed| {
        let [first, second] = [(); 2].map(|()| day::run(&DayPlan::random(seed)));
        let difference = first.text.lines().zip(second.text.lines()).find(|(a, b)| a != b);
        assert_eq!(first.hash, second.hash, "seed {seed}: {difference:?}");
        first.hash
    });
    assert_ne!(hashes[0], hashes[1]);
}

#[test]
fn shrinking_keeps_only_the_events_that_matter() {
    for plan in (1..50).map(DayPlan::random).filter(|plan| plan.events.len() > 4) {
        let needed = [plan.events[1], plan.events[4]];
        assert_eq!(plan.shrink(|plan| needed.iter().all(|event| plan.events.contains(event))).events, needed);
    }
}
