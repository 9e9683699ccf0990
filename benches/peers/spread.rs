//! The spread of a change from the agent on which it is made to all others: how long it takes, and what it costs.

use crate::cluster::Cluster;
use crate::scenario::{Measure, Outcome};
use crate::usage::{Traffic, cpu_seconds};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use std::time::{Duration, Instant};

/// Maximum time until all agents show the change. Otherwise the run counts as missed. In a cluster of fifty,
/// each agent of Serf compares its complete state with another one about once a minute, which repairs what
/// gossip missed.
const SPREAD_PATIENCE: Duration = Duration::from_secs(120);
/// The changes whose cost is measured, the pause after each, and the time for the last copies and for repair.
const CHANGES: usize = 100;
const CHANGE_EVERY: Duration = Duration::from_millis(100);
const AFTER_CHANGES: Duration = Duration::from_secs(3);

pub(crate) fn spread(cluster: &mut Cluster, seed: u64, run: usize) -> Outcome {
    let made_on = agent_of(cluster.size(), seed, run);
    let (start, done) = cluster.change(made_on, run);
    // Some agents show the change before the call is done. Their events wait, with the time at which they
    // were read.
    let last = cluster.until(SPREAD_PATIENCE, |views| views.all_show_change(made_on));
    let shown = || cluster.views.changes_of(made_on);
    let first_other = shown().filter(|e| e.observer != made_on).map(|e| e.at).min();
    // On a busy machine, this may be another agent than the one on which it was made.
    let first = shown().map(|e| e.at).min();

    let mut outcome = Outcome::default();
    let between = |from: Option<Instant>, to: Option<Instant>| Some(ms(to?.duration_since(from?)));
    outcome.add(Measure::LastShows, between(Some(start), last));
    outcome.add(Measure::FirstOtherShows, between(Some(start), first_other));
    outcome.add(Measure::LastShowsAfterFirst, between(first, last));
    outcome.add(Measure::CallItself, between(Some(start), Some(done)));
    outcome
}

/// What a change takes from each agent, above what it takes in the same time without changes.
pub(crate) fn cost(cluster: &mut Cluster, seed: u64, run: usize) -> Outcome {
    let began = Instant::now();
    let busy = usage(cluster, |cluster| {
        for change in run * CHANGES..(run + 1) * CHANGES {
            cluster.change(agent_of(cluster.size(), seed, change), change);
            cluster.watch_for(CHANGE_EVERY);
        }
        cluster.watch_for(AFTER_CHANGES);
    });
    let took = began.elapsed();
    let idle = usage(cluster, |cluster| cluster.watch_for(took));
    let mut outcome = Outcome::default();
    for (at, measure) in
        [Measure::ChangePackets, Measure::ChangeBytes, Measure::ChangeProcessor].into_iter().enumerate()
    {
        outcome.add(measure, Some((busy[at] - idle[at]) / (CHANGES * cluster.size()) as f64));
    }
    outcome
}

/// The packets, bytes and milliseconds of CPU time of all agents during `work`.
fn usage(cluster: &mut Cluster, work: impl FnOnce(&mut Cluster)) -> [f64; 3] {
    let pids = [cluster.processes(), cluster.server_processes()].concat();
    let cpu_ms = || pids.iter().map(|pid| cpu_seconds(*pid) * 1e3).sum::<f64>();
    let (traffic_before, cpu_before) = (Traffic::now(), cpu_ms());
    work(cluster);
    let traffic = Traffic::now().since(traffic_before);
    [traffic.packets as f64, traffic.bytes as f64, cpu_ms() - cpu_before]
}

/// The agent on which a run makes its change: all agents in turn, in an order that the seed chooses.
fn agent_of(agents: usize, seed: u64, run: usize) -> usize {
    let mut order: Vec<usize> = (0..agents).collect();
    order.shuffle(&mut StdRng::seed_from_u64(seed));
    order[run % agents]
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
