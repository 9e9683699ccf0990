//! Scenarios without failures: agents start, join, leave and idle.

use crate::cluster::Cluster;
use crate::scenario::{Measure, Outcome};
use crate::usage::{Traffic, cpu_seconds, memory_mb};
use crate::views::Views;
use std::time::{Duration, Instant};

/// Longer than the longest time observed. If gossip missed a member, Serf waits for its next full exchange.
const PATIENCE: Duration = Duration::from_secs(120);
/// By then the effects of a start are over: agents of Shoal look for others more often in their first two
/// minutes.
const REST: Duration = Duration::from_secs(130);
const WATCHED: Duration = Duration::from_secs(60);

/// From the start of the last agent until all agents see all others.
pub(crate) fn start(cluster: &mut Cluster) -> Outcome {
    let mut outcome = Outcome::default();
    let started = cluster.started();
    let whole = cluster.until(PATIENCE, Views::all_see_all);
    // The last agent to be started may not be the last to be seen.
    let took = whole.map(|at| at.saturating_duration_since(started).as_secs_f64());
    outcome.add(Measure::AllSeeAll, took);
    outcome
}

/// One more agent starts, all others show it, it rests, and it leaves.
pub(crate) fn join_and_leave(cluster: &mut Cluster) -> Outcome {
    let mut outcome = Outcome::default();
    let ms = |from: Instant, to: Option<Instant>| to.map(|at| at.duration_since(from).as_secs_f64() * 1e3);
    let (number, start) = cluster.join_one();
    let seen = cluster.until(PATIENCE, |views| views.all_see_alive(number));
    outcome.add(Measure::JoinedAtAll, ms(start, seen));
    if let Some(signal) = cluster.system().leave_signal() {
        cluster.watch_for(Duration::from_secs(3));
        let asked = cluster.leave(number, signal);
        let left = cluster.until(PATIENCE, |views| views.all_see_left(number));
        outcome.add(Measure::LeftAtAll, ms(asked, left));
    }
    outcome
}

/// What an agent takes from the machine on average, in a minute in which nothing happens.
pub(crate) fn idle(cluster: &mut Cluster) -> Outcome {
    cluster.watch_for(REST);
    let (pids, servers) = (cluster.processes(), cluster.server_processes());
    let cpu = |pids: &[u32]| pids.iter().map(|pid| cpu_seconds(*pid)).sum::<f64>();
    let (began, traffic_before) = (Instant::now(), Traffic::now());
    let (cpu_before, servers_before) = (cpu(&pids), cpu(&servers));
    cluster.watch_for(WATCHED);
    let traffic = Traffic::now().since(traffic_before);
    let servers_cpu = (cpu(&servers) - servers_before) / began.elapsed().as_secs_f64();
    let cpu = cpu(&pids) - cpu_before;
    let agent_seconds = began.elapsed().as_secs_f64() * pids.len() as f64;
    let memory = |line| pids.iter().map(|pid| memory_mb(*pid, line)).sum::<f64>() / pids.len() as f64;
    let mut outcome = Outcome::default();
    outcome.add(Measure::Processor, Some(cpu / agent_seconds * 100.0));
    outcome.add(Measure::Resident, Some(memory("Rss")));
    outcome.add(Measure::Proportional, Some(memory("Pss")));
    outcome.add(Measure::Packets, Some(traffic.packets as f64 / agent_seconds));
    outcome.add(Measure::Bytes, Some(traffic.bytes as f64 / agent_seconds));
    if !servers.is_empty() {
        outcome.add(Measure::ServersProcessor, Some(servers_cpu * 100.0));
        outcome.add(Measure::ServersResident, Some(servers.iter().map(|pid| memory_mb(*pid, "Rss")).sum()));
    }
    outcome
}
