//! A scenario as a value: nodes, network conditions, a timeline of actions, and expectations.
//!
//! Tests build scenarios with the methods of [`Scenario`], [`swarm`](super::swarm()) draws them from a seed,
//! and [`file`](super::file) reads them from TOML. A run returns a [`Report`]. A broken invariant ends the
//! run at once; unmet expectations are listed in the report.

mod bounds;
mod expect;
mod figures;
mod groups;
mod report;
mod stimuli;
#[cfg(test)]
mod tests;

pub(crate) use bounds::Bound;
pub(crate) use expect::bounds_on;
pub use expect::{Expectation, Relation};
pub use figures::{FIGURES, Figure, FigureKind, Unit};
pub use groups::GroupFigures;
pub use report::{Rates, Report};
pub(crate) use stimuli::Stimulus;

use super::HostId;
use super::Line;
use super::calls::{Caller, Service};
use super::errors::Errors;
use super::mode::Mode;
use super::network::{Conditions, GroupLatency};
use super::node::{Contact, NodeSpec};
use super::world::{Action, World};
use crate::core::Config;
use crate::model::{Instant, ServiceDefinition};
use crate::world::applications::{self, ApplicationSpec};
use std::collections::BTreeMap;
use std::time::Duration;

/// The command that a load gives each time it fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadKind {
    /// Registers another instance with a check. Deregisters one instead if the host has many.
    Register,
    /// Like [`Self::Register`], without a check.
    RegisterBare,
    /// Deregisters an instance.
    Deregister,
    /// Changes a check from passing to critical or back.
    Flap,
    /// Repeats a check's current status. Agents must send no datagram for it.
    Heartbeat,
    /// Registers an existing instance again with a different tag.
    Change,
    /// Changes the node's tags.
    Tags,
}

/// A stream of commands by operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Load {
    /// The hosts whose operators give the commands. Each command goes to a random one.
    pub hosts: Vec<HostId>,
    /// The command.
    pub kind: LoadKind,
    /// Mean time between two commands.
    pub every: Duration,
    /// How long the load lasts.
    pub lasts: Duration,
    /// Commands each time the load fires: 1 for a steady stream, more for bursts.
    pub at_once: usize,
}

/// Number of samples in a run, unless [`Scenario::sample_every`] is set.
const SAMPLES: u32 = 150;

/// How often `watch` of [`Scenario::run_watched`] is called in a run.
const SLICES: u32 = 100;

/// A broken invariant. It ended the run at once.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// Name, time, node, the violation, and the command that replays the run.
    pub text: String,
}

/// A scenario that can be run with any seed.
#[derive(Debug, Clone)]
pub struct Scenario {
    name: String,
    mode: Mode,
    parameters: BTreeMap<String, String>,
    replay: Option<String>,
    sample_every: Option<Duration>,
    logged: bool,
    is_judged: bool,
    pub(crate) applications: Vec<ApplicationSpec>,
    pub(crate) conditions: Conditions,
    lines: Vec<Line>,
    pub(crate) latencies: Vec<GroupLatency>,
    groups: Vec<(String, Vec<HostId>)>,
    pub(crate) nodes: Vec<NodeSpec>,
    settled: Vec<HostId>,
    timeline: Vec<(Duration, Action)>,
    /// For each action of the timeline, the stimulus to which it belongs.
    stimuli: Vec<Option<Stimulus>>,
    services: Vec<Service>,
    pub(crate) callers: Vec<Caller>,
    calm: Option<Duration>,
    lasts: Duration,
    pub(crate) expectations: Vec<Expectation>,
    pub(crate) cut_short: Vec<String>,
    /// Hosts that start at time zero, but must not probe in step.
    pub(crate) staggered: Vec<HostId>,
}

impl Scenario {
    /// An empty scenario that lasts a minute. `name` is the test that replays it.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            mode: Mode::Shoal,
            parameters: BTreeMap::new(),
            replay: None,
            sample_every: None,
            logged: false,
            is_judged: false,
            applications: Vec::new(),
            conditions: Conditions::default(),
            lines: Vec::new(),
            latencies: Vec::new(),
            groups: Vec::new(),
            nodes: Vec::new(),
            settled: Vec::new(),
            timeline: Vec::new(),
            stimuli: Vec::new(),
            services: Vec::new(),
            callers: Vec::new(),
            calm: None,
            lasts: Duration::from_secs(60),
            expectations: Vec::new(),
            cut_short: Vec::new(),
            staggered: Vec::new(),
        }
    }

    /// Sets the network conditions at the start of the run.
    #[must_use]
    pub fn conditions(mut self, conditions: Conditions) -> Self {
        self.conditions = conditions;
        self
    }

    /// Adds a line between two clusters.
    #[must_use]
    pub fn line(mut self, line: Line) -> Self {
        self.lines.push(line);
        self
    }

    /// Sets the travel time between two groups of hosts.
    #[must_use]
    pub fn latency(mut self, latency: GroupLatency) -> Self {
        self.latencies.push(latency);
        self
    }

    /// Names hosts for which the report has figures of their own.
    #[must_use]
    pub fn group(mut self, name: &str, hosts: Vec<HostId>) -> Self {
        self.groups.push((name.to_owned(), hosts));
        self
    }

    /// Whether a run has to meet any expectation.
    pub const fn has_expectations(&self) -> bool {
        !self.expectations.is_empty()
    }

    /// Adds a node. Nothing starts it yet.
    #[must_use]
    pub fn node(mut self, spec: NodeSpec) -> Self {
        self.nodes.push(spec);
        self
    }

    /// Adds `count` nodes `n0`, `n1`, ... that join the first one. Their starts are `apart` from each other.
    #[must_use]
    pub fn nodes(mut self, count: usize, config: &Config, apart: Duration) -> Self {
        for spec in cluster(count, config) {
            let number = self.nodes.len();
            self = self.at(apart * u32::try_from(number).unwrap_or(u32::MAX), Action::Start(HostId(number)));
            self.nodes.push(spec);
        }
        self
    }

    /// Starts these nodes as one settled cluster: each knows all others and everything that is registered on
    /// them from the beginning.
    #[must_use]
    pub fn settled(mut self, hosts: impl IntoIterator<Item = HostId>) -> Self {
        self.settled.extend(hosts);
        self
    }

    /// Gives each node added so far `count` instances of the service `web`, with a TTL check of one hour.
    #[must_use]
    pub fn services_each(mut self, count: usize) -> Self {
        for node in &mut self.nodes {
            node.services = (0..count).map(|i| service(&format!("web-{i}"), "web")).collect();
        }
        self
    }

    /// Adds join addresses to the node on `host`.
    #[must_use]
    pub fn joins(mut self, host: HostId, contacts: &[HostId]) -> Self {
        let joined =
            contacts.iter().filter(|contact| **contact != host).map(|contact| Contact::Host(*contact));
        self.nodes[host.index()].join.extend(joined);
        self
    }

    /// Adds `action` to the timeline at this time.
    #[must_use]
    pub fn at(self, time: Duration, action: Action) -> Self {
        let stimulus = stimuli::of_action(time, &action);
        self.at_for(time, action, stimulus)
    }

    /// Like [`Self::at`], for an action of this stimulus, or of none.
    pub(crate) fn at_for(mut self, time: Duration, action: Action, stimulus: Option<Stimulus>) -> Self {
        self.timeline.push((time, action));
        self.stimuli.push(stimulus);
        self
    }

    /// Lets the actions so far have no effect, as happens to some that are drawn at random.
    pub(crate) fn without_stimuli(mut self) -> Self {
        self.stimuli.fill(None);
        self
    }

    /// Describes the programs behind the instances of a service.
    #[must_use]
    pub fn program(mut self, service: Service) -> Self {
        self.services.push(service);
        self
    }

    /// Lets programs send requests to a service.
    #[must_use]
    pub fn caller(mut self, caller: Caller) -> Self {
        self.callers.push(caller);
        self
    }

    /// Sets the time from which no fault is active. Convergence is measured from here. The default is the
    /// last action of the timeline.
    #[must_use]
    pub(crate) fn calm_from(mut self, time: Duration) -> Self {
        self.calm = Some(time);
        self
    }

    /// Sets how long the run lasts. It lasts longer if an expectation needs more time.
    #[must_use]
    pub fn lasts(mut self, time: Duration) -> Self {
        self.lasts = time;
        self
    }

    /// Adds an expectation. A run then also fails if a load has no effect, or if no fault has any.
    #[must_use]
    pub fn expect(mut self, expectation: Expectation) -> Self {
        self.expectations.push(expectation);
        self
    }

    /// Number of nodes so far.
    pub const fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Are there no nodes yet?
    pub const fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Sets the command that failures and reports show to replay a run; `{seed}` in it is replaced by the
    /// seed. The default runs the test with the scenario's name.
    #[must_use]
    pub fn replayed_by(mut self, line: &str) -> Self {
        self.replay = Some(line.to_owned());
        self
    }

    /// Selects the membership protocol: Shoal's own, or one to compare it with.
    #[must_use]
    pub const fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Records the value of a grid parameter, for the report.
    #[must_use]
    pub fn parameter(mut self, name: &str, value: &str) -> Self {
        self.parameters.insert(name.to_owned(), value.to_owned());
        self
    }

    /// Sets the time between two samples for the curves of the report. The default is 150 samples in a run.
    #[must_use]
    pub const fn sample_every(mut self, time: Duration) -> Self {
        self.sample_every = Some(time);
        self
    }

    /// Adds a log of the run to the report.
    #[must_use]
    pub const fn logged(mut self) -> Self {
        self.logged = true;
        self
    }

    /// How long the run lasts, unless an expectation needs more time.
    pub const fn duration(&self) -> Duration {
        self.lasts
    }

    /// The scheduled actions, each with its time.
    pub fn schedule(&self) -> &[(Duration, Action)] {
        &self.timeline
    }

    /// Describes the faults of its file that can be under way, from one node to the next, when the run ends.
    pub fn faults_cut_short(&self) -> &[String] {
        &self.cut_short
    }

    /// The scenario's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs the scenario. An error that the core logs counts as a broken invariant.
    ///
    /// # Panics
    /// When an invariant breaks.
    pub fn run(&self, seed: u64) -> Report {
        self.run_watched(seed, &mut |_| {})
    }

    /// Like [`Self::run`], and regularly calls `watch` with the virtual time that has passed. These calls do
    /// not affect the run.
    ///
    /// # Panics
    /// When an invariant breaks.
    pub(crate) fn run_watched(&self, seed: u64, watch: &mut dyn FnMut(Duration)) -> Report {
        self.run_with_warnings(seed, watch).0
    }

    /// Also returns why the report may mislead.
    pub fn run_with_warnings(&self, seed: u64, watch: &mut dyn FnMut(Duration)) -> (Report, Vec<String>) {
        let errors = Errors::default();
        tracing::subscriber::with_default(errors.clone(), || self.run_to_the_end(seed, errors, watch))
    }

    /// Like [`Self::run`], but returns a broken invariant as an error. The program's panic hook still
    /// receives the panic's message.
    pub fn try_run(&self, seed: u64) -> Result<Report, Violation> {
        std::panic::catch_unwind(|| self.run(seed)).map_err(|payload| {
            let text = payload
                .downcast::<String>()
                .map(|text| *text)
                .or_else(|payload| payload.downcast::<&str>().map(|text| (*text).to_owned()));
            Violation { seed, text: text.unwrap_or_else(|_| "the run panicked without a message".to_owned()) }
        })
    }

    fn run_to_the_end(
        &self,
        seed: u64,
        errors: Errors,
        watch: &mut dyn FnMut(Duration),
    ) -> (Report, Vec<String>) {
        let mut world =
            World::new(&self.name, seed, self.conditions.clone()).mode(self.mode).watching(errors);
        if let Some(line) = &self.replay {
            world = world.replayed_by(line.replace("{seed}", &seed.to_string()));
        }
        self.lines.iter().for_each(|line| world.add_line(line.clone()));
        self.latencies.iter().for_each(|latency| world.add_latency(latency));
        for spec in &self.nodes {
            world.add_host(spec.clone());
        }
        if self.is_judged {
            world.judge_answers();
        }
        world.settle(&self.settled);
        self.staggered.iter().for_each(|host| world.stagger(*host));
        // Foca alone has no catalog that programs could ask.
        if self.mode.membership().is_some() {
            world.run_programs(&self.services, &self.callers);
            self.applications.iter().for_each(|spec| applications::install(&mut world, *spec));
        }
        world.sample_every(self.sample_every.unwrap_or(self.lasts / SAMPLES));
        let first_fault = self.timeline.iter().filter(|(_, a)| a.is_fault()).map(|(time, _)| *time).min();
        world.count_batches_from(Instant::START + first_fault.unwrap_or_default());
        if self.logged {
            world.log();
        }
        let actions: Vec<_> = self
            .timeline
            .iter()
            .map(|(time, action)| world.schedule(Instant::START + *time, action.clone()))
            .collect();
        let calm = self.calm();
        let slice = (self.lasts / SLICES).max(Duration::from_millis(1));
        run_until(&mut world, Instant::START + calm, slice, watch);
        let until = world.now() + self.patience().max(self.lasts.saturating_sub(calm));
        let converged = loop {
            let left = until.since(world.now());
            match world.run_until_converged(left.min(slice)) {
                Ok(_) => break Ok(world.now().since(Instant::START + calm)),
                Err(difference) if left <= slice => break Err(difference),
                Err(_) => watch(world.now().since_start()),
            }
        };
        run_until(&mut world, Instant::START + self.lasts, slice, watch);
        if converged.is_ok() && world.converged().is_ok() {
            world.verify();
        }
        // With expectations, these are failures.
        let mut warnings = if self.has_expectations() {
            Vec::new()
        } else {
            stimuli::without_effect(self, &actions, &world)
        };
        let report = Report::new(self, world, &actions, converged);
        warnings.extend(stimuli::early_failures(self, &report));
        (report, warnings)
    }

    /// Ends a run when an agent returns wrong instances; see [`World::judge_answers`].
    #[must_use]
    pub const fn judged(mut self) -> Self {
        self.is_judged = true;
        self
    }

    /// The time from which convergence is measured.
    fn calm(&self) -> Duration {
        self.calm.or_else(|| self.timeline.iter().map(|(time, _)| *time).max()).unwrap_or_default()
    }

    /// Does no action follow [`Self::calm`]? Then a cluster that has converged must stay so.
    fn ends_calm(&self) -> bool {
        let calm = self.calm();
        self.timeline.iter().all(|(time, _)| *time <= calm)
    }

    /// How long after [`Self::calm`] the expectations wait for convergence.
    fn patience(&self) -> Duration {
        self.expectations.iter().filter_map(Expectation::patience).max().unwrap_or_default()
    }
}

fn run_until(world: &mut World, until: Instant, slice: Duration, watch: &mut dyn FnMut(Duration)) {
    while world.now() < until {
        world.run_until((world.now() + slice).min(until));
        watch(world.now().since_start());
    }
    // Handle what is due exactly at `until`.
    world.run_until(until);
}

/// Specifications of `count` nodes `n0`, `n1`, ... that join the first one. The first joins the second, so
/// that it finds the cluster again after a restart.
pub fn cluster(count: usize, config: &Config) -> Vec<NodeSpec> {
    let spec = |number: usize| {
        let contact = HostId(usize::from(number == 0));
        let join = if count > 1 { vec![Contact::Host(contact)] } else { Vec::new() };
        NodeSpec { config: config.clone(), join, ..NodeSpec::named(&format!("n{number}")) }
    };
    (0..count).map(spec).collect()
}

/// An instance of the service `name` with a passing TTL check `service:<id>` of one hour.
///
/// # Panics
/// If `id` or `name` are not valid.
pub fn service(id: &str, name: &str) -> ServiceDefinition {
    super::world::instance(id, name, Some(Duration::from_secs(3_600)))
}

/// Like [`service`], without a check.
///
/// # Panics
/// If `id` or `name` are not valid.
pub fn service_without_check(id: &str, name: &str) -> ServiceDefinition {
    super::world::instance(id, name, None)
}

impl World {
    /// Adds `count` nodes `n0`, `n1`, ... with `services` instances each. Their starts are `apart` from each
    /// other, and each joins up to three earlier nodes. Then waits at most `within` for convergence.
    ///
    /// # Panics
    /// If they do not converge in time.
    pub fn grow(
        &mut self,
        count: usize,
        config: &Config,
        services: usize,
        apart: Duration,
        within: Duration,
    ) -> Vec<HostId> {
        let first = self.hosts().len();
        let mut grown = Vec::new();
        for number in first..first + count {
            // Each node joins different earlier ones, so that no single node has to serve all.
            let known = [0, number / 2, number.saturating_sub(1)];
            let contacts: std::collections::BTreeSet<usize> =
                known.into_iter().filter(|k| *k < number).collect();
            let host = self.add_host(NodeSpec {
                config: config.clone(),
                join: contacts.into_iter().map(|k| Contact::Host(HostId(k))).collect(),
                services: (0..services)
                    .map(|i| service_without_check(&format!("s{i}"), &format!("s{i}")))
                    .collect(),
                tags: BTreeMap::new(),
                ..NodeSpec::named(&format!("n{number}"))
            });
            self.start(host);
            grown.push(host);
            self.run_for(apart);
        }
        if let Err(difference) = self.run_until_converged(within) {
            panic!(
                "{count} nodes do not know each other after {within:?}: {difference}\nreplay: {}",
                self.replay()
            );
        }
        grown
    }
}
