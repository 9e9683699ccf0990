//! The results of a run.

use super::{GroupFigures, Scenario, expect, stimuli};
use crate::model::NodeName;
use crate::oracle::{Difference, Distribution};
use crate::world::ActionId;
use crate::{Action, Journal, Metrics, Requests, Sample, Spread, Traffic, Withdrawals, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Traffic of all hosts in one direction, over a whole run.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize)]
pub struct Rates {
    /// Datagrams per second.
    pub datagrams_per_s: Spread,
    /// Bytes per second.
    pub bytes_per_s: Spread,
}

impl Rates {
    fn of(traffic: &[Traffic], lasted: Duration, count: impl Fn(&Traffic) -> (u64, u64)) -> Self {
        let seconds = lasted.as_secs_f64().max(1e-9);
        let datagrams = traffic.iter().map(|t| count(t).0 as f64 / seconds).collect();
        let bytes = traffic.iter().map(|t| count(t).1 as f64 / seconds).collect();
        Self { datagrams_per_s: Spread::of(datagrams), bytes_per_s: Spread::of(bytes) }
    }
}

/// The results of a run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Report {
    /// The scenario's name.
    pub name: String,
    /// The membership protocol: `shoal`, or one that it is compared with.
    pub mode: String,
    /// The scenario's grid parameters.
    pub parameters: BTreeMap<String, String>,
    /// The seed.
    pub seed: u64,
    /// The command that replays the run.
    pub replay: String,
    /// To how many members an agent sends a new rumour at once.
    pub fanout: usize,
    /// Mean one-way latency of a datagram at the start of the run.
    pub hop: Duration,
    /// Virtual time that the run took.
    pub lasted: Duration,
    /// Time from the end of all faults until every live agent showed the expected state, or the remaining
    /// difference.
    pub converged: Result<Duration, Difference>,
    /// Everything that the oracle measured.
    pub metrics: Metrics,
    /// Socket counters of each host.
    pub traffic: Vec<Traffic>,
    /// Traffic that hosts sent.
    pub sent: Rates,
    /// Traffic that reached agents.
    pub received: Rates,
    /// The observers whose views the samples contain, in the same order.
    pub observers: Vec<NodeName>,
    /// Samples of the run, in order of time.
    pub samples: Vec<Sample>,
    /// Renewed identities of all nodes.
    pub rejoins: u64,
    /// Probes started by all agents.
    pub probes_sent: u64,
    /// Probes that got no answer, neither directly nor through other members.
    pub probes_unanswered: u64,
    /// Largest number of rumours that waited in one agent.
    pub queue_max: usize,
    /// The lowest number of live members that a live agent shows at the end; `None` if no agent is live.
    pub members_alive_min: Option<usize>,
    /// Views that differ from the expected state at the end.
    pub wrong_views: usize,
    /// Bytes that were sent between zones.
    #[serde(default)]
    pub zone_bytes: u64,
    /// Bytes that were sent between clusters.
    #[serde(default)]
    pub line_bytes: u64,
    /// Time until a host that reads a service of a linked cluster saw a new instance of it.
    #[serde(default)]
    pub linked: Distribution,
    /// Commands of loads and operators that an agent refused.
    pub refused_commands: u64,
    /// Requests of all callers; `None` without callers.
    #[serde(default)]
    pub requests: Option<Requests>,
    /// What happened to instances in the answers of agents with callers; `None` without callers.
    #[serde(default)]
    pub withdrawals: Option<Withdrawals>,
    /// The requests of the most loaded instance, over the mean of its service.
    #[serde(default)]
    pub instance_load_max: f64,
    /// When a try of a request last failed, since the start.
    #[serde(default)]
    pub requests_failed_until: Duration,
    /// The figures of the scenario's groups of hosts.
    #[serde(default)]
    pub groups: Vec<GroupFigures>,
    /// When faults began or ended, in ascending order. Of several within a sixtieth of the run only the first is listed.
    #[serde(default)]
    pub faults_at: Vec<Duration>,
    /// The number of the scenario's expectations.
    #[serde(default)]
    pub expectations: usize,
    /// The log of the run; empty unless the scenario asked for it.
    #[serde(skip)]
    pub journal: Journal,
    /// A hash over everything that happened.
    pub trace_hash: u64,
    /// Number of events in the trace.
    pub steps: u64,
    /// Descriptions of the expectations that were not met or cannot fail, and of the faults, loads and callers
    /// that had no effect. Empty without expectations.
    pub failures: Vec<String>,
}

impl Report {
    pub(super) fn new(
        scenario: &Scenario,
        mut world: World,
        actions: &[ActionId],
        converged: Result<Duration, Difference>,
    ) -> Self {
        let (observers, samples) = world.take_samples();
        let traffic: Vec<Traffic> = world.hosts().map(|h| world.traffic(h)).collect();
        let lasted = world.now().since_start();
        let (probes_sent, probes_unanswered) = world.probes();
        let mut report = Self {
            name: scenario.name.clone(),
            mode: scenario.mode.word().to_owned(),
            parameters: scenario.parameters.clone(),
            seed: world.seed(),
            replay: world.replay(),
            fanout: scenario.nodes.first().map_or(1, |spec| spec.config.gossip_fanout),
            hop: scenario.conditions.latency.mean(),
            lasted,
            converged,
            metrics: world.take_metrics(),
            sent: Rates::of(&traffic, lasted, |t| (t.datagrams_sent, t.bytes_sent)),
            received: Rates::of(&traffic, lasted, |t| (t.datagrams_received, t.bytes_received)),
            traffic,
            observers: observers.into_iter().map(|h| world.name_of(h).clone()).collect(),
            samples,
            rejoins: world.rejoins(),
            probes_sent,
            probes_unanswered,
            queue_max: world.queue_max(),
            members_alive_min: world.members_alive_min(),
            wrong_views: world.wrong_views(),
            zone_bytes: world.zone_bytes(),
            line_bytes: world.line_bytes(),
            linked: Distribution::default(),
            refused_commands: world.refused_commands(),
            requests: world.requests(),
            withdrawals: world.withdrawals(),
            instance_load_max: world.calls().map_or(0.0, |calls| calls.load_max()),
            requests_failed_until: world
                .calls()
                .map_or(Duration::ZERO, |calls| calls.failed_at.since_start()),
            groups: Vec::new(),
            faults_at: fault_times(scenario, lasted / 60),
            expectations: scenario.expectations.len(),
            journal: world.take_log(),
            trace_hash: world.trace_hash(),
            steps: world.steps(),
            failures: Vec::new(),
        };
        report.groups = scenario
            .groups
            .iter()
            .map(|(name, hosts)| GroupFigures::of(name, hosts, &report, &world))
            .collect();
        if scenario.has_expectations() {
            report.failures = stimuli::without_effect(scenario, actions, &world);
        }
        // Views agree for a moment after a fault that nobody has noticed yet. That is no convergence.
        let aftermath = world.finish(report.converged.is_ok() && scenario.ends_calm());
        report.metrics.propagation.merge(&aftermath.propagation);
        report.linked = aftermath.linked;
        if let Some(difference) = aftermath.difference {
            report.converged = Err(difference);
        }
        report.failures.extend(expect::unmet(scenario, &report));
        report
    }

    /// Panics with all unmet expectations and the command that replays the run.
    ///
    /// # Panics
    /// If an expectation was not met.
    #[track_caller]
    pub fn assert_met(&self) {
        assert!(
            self.failures.is_empty(),
            "seed {}: {}\nreplay: {}",
            self.seed,
            self.failures.join("; "),
            self.replay
        );
    }
}

/// The times of all actions except loads and the first starts, at least `apart` from each other.
fn fault_times(scenario: &Scenario, apart: Duration) -> Vec<Duration> {
    let mut actions: Vec<_> =
        scenario.timeline.iter().filter(|(_, it)| !matches!(it, Action::Load(_))).collect();
    actions.sort_by_key(|(at, _)| *at);
    let is_start = |action: &Action| matches!(action, Action::Start(_));
    let mut times: Vec<Duration> =
        actions.into_iter().skip_while(|it| is_start(&it.1)).map(|it| it.0).collect();
    times.dedup_by(|later, earlier| *later - *earlier < apart);
    times
}
