//! The scenarios, and what is measured in them.

use crate::calm::{idle, join_and_leave, start};
use crate::cluster::{Cluster, SPARE};
use crate::lookups::{dead_host, registration};
use crate::process;
use crate::spread::{cost, spread};
use crate::system::System;
use nix::sys::signal::Signal;
use rand::rngs::StdRng;
use rand::seq::index;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeSet;
use std::fmt;
use std::time::{Duration, Instant};

/// Maximum time until a failure is reported. Otherwise the run counts as missed.
const DETECTION_PATIENCE: Duration = Duration::from_secs(120);
/// Maximum time until the cluster is complete again. Otherwise the next run gets a new one.
const RETURN_PATIENCE: Duration = Duration::from_secs(120);
/// How long to wait for the last lines of flapping agents.
const FLAP_REST: Duration = Duration::from_secs(10);

/// Agents that stop and run together, over and over.
#[derive(Debug, Clone, Copy)]
struct Flapping {
    agents: usize,
    stopped: Duration,
    running: Duration,
    lasts: Duration,
}

const FLAP3: Flapping = Flapping {
    agents: 3,
    stopped: Duration::from_secs(16),
    running: Duration::from_millis(250),
    lasts: Duration::from_secs(80),
};
const FLAP16: Flapping = Flapping {
    agents: 16,
    stopped: Duration::from_millis(16_400),
    running: Duration::from_millis(64),
    lasts: Duration::from_secs(100),
};

/// See the documentation of `main.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scenario {
    Start,
    Join,
    Idle,
    Kill,
    Stop,
    Flap3,
    Flap16,
    Spread,
    Cost,
    Register,
    Dead,
}

/// One measurement of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Measure {
    AllSeeAll,
    JoinedAtAll,
    LeftAtAll,
    Processor,
    Resident,
    Proportional,
    Packets,
    Bytes,
    ServersProcessor,
    ServersResident,
    LastSurvivor,
    FirstSurvivor,
    Recovered,
    FailedFlapping,
    FailedFlappingAtHealthy,
    FailedHealthy,
    FailedHealthyAtHealthy,
    LastShows,
    FirstOtherShows,
    LastShowsAfterFirst,
    CallItself,
    ChangePackets,
    ChangeBytes,
    ChangeProcessor,
    ReturnedByAll,
    ExcludedByAll,
    ReturnedAgain,
}

impl Measure {
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::AllSeeAll => "all see all, s after the last is started",
            Self::JoinedAtAll => "all others show one more, ms after its start",
            Self::LeftAtAll => "all others show it left, ms",
            Self::Processor => "processor, % of a core an agent",
            Self::Resident => "resident memory, MB an agent",
            Self::Proportional => "proportional memory, MB an agent",
            Self::Packets => "packets sent, /s an agent",
            Self::Bytes => "bytes sent without headers, /s an agent",
            Self::ServersProcessor => "processor, % of a core for all servers",
            Self::ServersResident => "resident memory, MB for all servers",
            Self::LastSurvivor => "last survivor shows it failed, s",
            Self::FirstSurvivor => "first survivor shows it failed, s",
            Self::Recovered => "all see all again, s after it runs",
            Self::FailedFlapping => "failed events about flapping agents, at anyone",
            Self::FailedFlappingAtHealthy => "failed events about flapping agents, at healthy",
            Self::FailedHealthy => "failed events about healthy agents, at anyone",
            Self::FailedHealthyAtHealthy => "failed events about healthy agents, at healthy",
            Self::LastShows => "last agent shows it, ms",
            Self::FirstOtherShows => "first other agent shows it, ms",
            Self::LastShowsAfterFirst => "last agent shows it, ms after the first",
            Self::CallItself => "the call itself, ms",
            Self::ChangePackets => "packets sent for a change, an agent",
            Self::ChangeBytes => "bytes sent for a change without headers, an agent",
            Self::ChangeProcessor => "processor for a change, ms an agent",
            Self::ReturnedByAll => "last host returns the instance, ms",
            Self::ExcludedByAll => "last host stops returning the instance, s",
            Self::ReturnedAgain => "last host returns the instance again, s",
        }
    }

    /// The number of decimals worth printing.
    pub(crate) const fn digits(self) -> usize {
        match self {
            Self::Processor | Self::ServersProcessor | Self::ChangeProcessor => 3,
            Self::AllSeeAll
            | Self::Packets
            | Self::ChangePackets
            | Self::Proportional
            | Self::LastSurvivor
            | Self::FirstSurvivor
            | Self::ExcludedByAll
            | Self::ReturnedAgain
            | Self::Recovered => 2,
            Self::JoinedAtAll
            | Self::LeftAtAll
            | Self::Resident
            | Self::LastShows
            | Self::FirstOtherShows
            | Self::LastShowsAfterFirst
            | Self::ServersResident
            | Self::ReturnedByAll
            | Self::CallItself => 1,
            Self::Bytes
            | Self::ChangeBytes
            | Self::FailedFlapping
            | Self::FailedFlappingAtHealthy
            | Self::FailedHealthy
            | Self::FailedHealthyAtHealthy => 0,
        }
    }
}

/// The results of one run. `None` stands for a time above the maximum.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) figures: Vec<(Measure, Option<f64>)>,
}

impl Outcome {
    pub(crate) fn add(&mut self, measure: Measure, value: Option<f64>) {
        self.figures.push((measure, value));
    }

    /// Whether nothing was missed, so that the cluster can be used for another run.
    pub(crate) fn is_whole(&self) -> bool {
        self.figures.iter().all(|(_, value)| value.is_some())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (measure, value)) in self.figures.iter().enumerate() {
            let comma = if n == 0 { "" } else { "; " };
            match value {
                Some(value) => write!(f, "{comma}{} {value:.*}", measure.title(), measure.digits())?,
                None => write!(f, "{comma}{} not in time", measure.title())?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Scenario {
    pub(crate) const ALL: [Self; 11] = [
        Self::Start,
        Self::Join,
        Self::Idle,
        Self::Kill,
        Self::Stop,
        Self::Flap3,
        Self::Flap16,
        Self::Spread,
        Self::Cost,
        Self::Register,
        Self::Dead,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Join => "join",
            Self::Idle => "idle",
            Self::Kill => "kill",
            Self::Stop => "stop",
            Self::Flap3 => "flap3",
            Self::Flap16 => "flap16",
            Self::Spread => "spread",
            Self::Cost => "cost",
            Self::Register => "register",
            Self::Dead => "dead",
        }
    }

    /// Only Shoal and Consul answer lookups. *Spread* needs an event for every change, which Consul's agents do not
    /// have.
    pub(crate) const fn applies_to(self, system: System) -> bool {
        match self {
            Self::Register | Self::Dead => matches!(system, System::Shoal | System::Consul),
            Self::Spread => !matches!(system, System::Consul),
            _ => true,
        }
    }

    pub(crate) const fn default_runs(self, system: System) -> usize {
        match (self, system) {
            (Self::Start, _) => 5,
            (Self::Join, _) => 16,
            (Self::Idle | Self::Cost, _) => 3,
            (Self::Kill, _) => 20,
            (Self::Stop, _) => 7,
            (Self::Flap3 | Self::Flap16, _) => 5,
            (Self::Spread, System::Shoal | System::Node) => 100,
            // Each run takes half a second or more.
            (Self::Spread, _) => 30,
            (Self::Register, _) => 40,
            (Self::Dead, _) => 12,
        }
    }

    /// Maximum number of runs in one cluster, before the next system has its turn. Flapping has lasting
    /// effects, so each of these runs has a new cluster.
    pub(crate) const fn runs_in_cluster(self) -> usize {
        match self {
            Self::Kill | Self::Cost => 5,
            Self::Stop | Self::Dead => 4,
            Self::Join => SPARE,
            Self::Start | Self::Idle | Self::Flap3 | Self::Flap16 => 1,
            Self::Spread | Self::Register => 20,
        }
    }

    /// Whether there are enough runs, with enough variation, for a 99th percentile.
    pub(crate) const fn has_p99(self) -> bool {
        matches!(self, Self::Spread)
    }

    /// How long a cluster is left alone before a run, in milliseconds. The range covers any moment between
    /// two probes, or between two rounds of gossip.
    const fn pause(self) -> std::ops::Range<u64> {
        match self {
            Self::Start => 0..1,
            Self::Join | Self::Idle | Self::Kill | Self::Stop | Self::Flap3 | Self::Flap16 | Self::Dead => {
                500..2_500
            }
            Self::Spread | Self::Cost | Self::Register => 200..500,
        }
    }

    /// Whether a run needs a cluster that is just being started.
    pub(crate) const fn begins_with_start(self) -> bool {
        matches!(self, Self::Start)
    }

    /// Performs one run, in a complete cluster, or in one that is being started if the scenario is about
    /// that. The seed and the number of the run choose victims and moments.
    pub(crate) fn run(self, cluster: &mut Cluster, seed: u64, run: usize) -> Outcome {
        if self.begins_with_start() {
            return start(cluster);
        }
        let mut rng = StdRng::seed_from_u64(seed.wrapping_mul(1_000_003).wrapping_add(run as u64));
        if self == Self::Spread {
            cluster.report_changes();
        }
        cluster.watch_for(Duration::from_millis(rng.random_range(self.pause())));
        cluster.views.mark();
        match self {
            Self::Start => unreachable!("done above"),
            Self::Join => join_and_leave(cluster),
            Self::Idle => idle(cluster),
            Self::Kill => kill(cluster, rng.random_range(0..cluster.size())),
            Self::Stop => stop(cluster, rng.random_range(0..cluster.size())),
            Self::Flap3 => flap(cluster, &mut rng, FLAP3),
            Self::Flap16 => flap(cluster, &mut rng, FLAP16),
            Self::Spread => spread(cluster, seed, run),
            Self::Cost => cost(cluster, seed, run),
            Self::Register => registration(cluster, rng.random_range(0..cluster.size())),
            Self::Dead => dead_host(cluster, rng.random_range(0..cluster.size())),
        }
    }
}

fn kill(cluster: &mut Cluster, victim: usize) -> Outcome {
    let mut outcome = Outcome::default();
    let start = cluster.kill(victim);
    detection(cluster, victim, start, &mut outcome);
    cluster.remove_killed(victim);
    let start = Instant::now();
    cluster.start_agent(victim);
    recovery(cluster, victim, start, &mut outcome);
    outcome
}

fn stop(cluster: &mut Cluster, victim: usize) -> Outcome {
    let mut outcome = Outcome::default();
    let start = cluster.signal(&[victim], Signal::SIGSTOP);
    detection(cluster, victim, start, &mut outcome);
    let start = cluster.signal(&[victim], Signal::SIGCONT);
    recovery(cluster, victim, start, &mut outcome);
    outcome
}

/// Measures from `start` until the last and the first survivor see `victim` as failed.
fn detection(cluster: &mut Cluster, victim: usize, start: Instant, outcome: &mut Outcome) {
    let last = cluster.until(DETECTION_PATIENCE, |views| views.all_see_failed(victim));
    let first = cluster.views.failures().filter(|e| e.subject == victim).map(|e| e.at).min();
    let since = |at: Instant| at.duration_since(start).as_secs_f64();
    outcome.add(Measure::LastSurvivor, last.map(since));
    outcome.add(Measure::FirstSurvivor, first.map(since));
}

/// Measures from `start` until all see all, and counts the failure verdicts about others than `victim`
/// meanwhile.
fn recovery(cluster: &mut Cluster, victim: usize, start: Instant, outcome: &mut Outcome) {
    let whole = cluster.until(RETURN_PATIENCE, |views| views.all_see_all());
    outcome.add(Measure::Recovered, whole.map(|at| at.duration_since(start).as_secs_f64()));
    count_failures(cluster, &BTreeSet::from([victim]), outcome, false);
}

fn flap(cluster: &mut Cluster, rng: &mut StdRng, flapping: Flapping) -> Outcome {
    assert!(cluster.size() > flapping.agents, "some agents stay healthy");
    let bad = index::sample(rng, cluster.size(), flapping.agents).into_vec();
    let end = Instant::now() + flapping.lasts;
    while Instant::now() < end {
        cluster.signal(&bad, Signal::SIGSTOP);
        let left = end.saturating_duration_since(Instant::now());
        process::sleep(flapping.stopped.min(left));
        cluster.signal(&bad, Signal::SIGCONT);
        process::sleep(flapping.running);
    }
    cluster.watch_for(FLAP_REST);
    let mut outcome = Outcome::default();
    count_failures(cluster, &bad.into_iter().collect(), &mut outcome, true);
    outcome
}

/// Counts failure verdicts since the mark. With `about_bad`, those about the `bad` agents are counted as
/// well.
fn count_failures(cluster: &Cluster, bad: &BTreeSet<usize>, outcome: &mut Outcome, about_bad: bool) {
    let count = |subject_bad: bool, at_anyone: bool| {
        let events = cluster.views.failures();
        let counted = events.filter(|e| bad.contains(&e.subject) == subject_bad);
        Some(counted.filter(|e| at_anyone || !bad.contains(&e.observer)).count() as f64)
    };
    if about_bad {
        outcome.add(Measure::FailedFlapping, count(true, true));
        outcome.add(Measure::FailedFlappingAtHealthy, count(true, false));
    }
    outcome.add(Measure::FailedHealthy, count(false, true));
    outcome.add(Measure::FailedHealthyAtHealthy, count(false, false));
}
