//! The simulated world: hosts with disks, clocks and operators around the engine, and an oracle that sees
//! everything.
//!
//! The world does for many agents, in virtual time, what a shell does for one: it persists state, restarts
//! processes and lets nodes leave. It also applies faults and network conditions. The oracle checks every
//! step. The first broken invariant ends the run with a panic that names the time, the node and the command
//! that replays the run.

mod action;
pub(crate) mod applications;
mod describe;
mod effects;
mod ending;
mod events;
mod hinder;
mod hostile;
mod judging;
mod keys;
mod linked;
mod load;
mod moving;
mod port_checks;
mod programs;
pub mod remote_drains;
mod resolving;
mod restarts;
mod run;
mod sample;
mod settle;
pub mod surveys;
mod values;

pub use action::Action;
pub(crate) use effects::{ActionId, ActionOutcome};
pub use hostile::HostileKind;
pub(crate) use load::instance;
pub use sample::{Sample, Spread};

use super::calls::Calls;
use super::engine::Engine;
use super::errors::Errors;
use super::judge::Judge;
use super::mode::Mode;
use super::network::Conditions;
use super::node::{Contact, Disk, NodeSpec, ProcessStage, SimNode};
use super::oracle::{Distribution, End, Metrics};
use super::oracles::Oracles;
use super::process::HostProgram;
use super::programs::Programs;
use super::reference::Reference;
use super::{HostId, ImpairmentId, Journal, Traffic, seed};
use crate::core::start::AgentParts;
use crate::core::{Agent, ForceLeaveError, Identity, Stats, StockFoca, TablePool};
use crate::model::{
    Generation, Instant, LocalCommand, LocalError, LocalState, MemberStatus, NodeId, NodeName,
    ServiceDefinition,
};
use hostile::RunningHostile;
use load::RunningLoad;
use port_checks::SimPortsFound;
use programs::Heartbeats;
use sample::Sampler;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use values::ValueViews;

/// The port of every simulated agent.
const GOSSIP_PORT: u16 = 7946;
/// Unix time at the start of every world, in milliseconds: January 2027.
const WALL_START_MS: i64 = 1_800_000_000_000;
/// Failure verdicts up to this long after a fault are excused, because they may result from it.
const EXCUSED_AFTER_FAULT: Duration = Duration::from_secs(20);

/// Begins the id of the check that tells a standby from the writer.
pub(crate) const ROLE_CHECK: &str = "role:";

enum PlannedEvent {
    Act(Action),
    Load(usize),
    Hostile(usize),
    Heartbeat(usize),
    ShiftProbes(HostId),
    Application(HostId),
    PortsFound(SimPortsFound),
    Judge,
    CountBatches,
    Reap(HostId, Generation),
}

/// A simulated cluster.
pub struct World {
    name: String,
    /// The command that replays this run.
    replay: String,
    seed: u64,
    mode: Mode,
    engine: Engine<HostProgram>,
    nodes: Vec<SimNode>,
    oracle: Oracles,
    plans: BTreeMap<u64, PlannedEvent>,
    planned: u64,
    actions: effects::ActionLog,
    loads: Vec<RunningLoad>,
    hostile: Vec<RunningHostile>,
    heartbeats: Vec<Heartbeats>,
    /// Programs that call each other, if there are any.
    calls: Option<Box<Calls>>,
    judge: Option<Box<Judge>>,
    value_views: ValueViews,
    tables: TablePool,
    starved: u64,
    sampler: Option<Sampler>,
    /// Errors that the core logged, if the run collects them.
    errors: Option<Errors>,
    /// Agents that stopped or were displaced because their name was taken, and whose expected error has not
    /// been seen yet.
    names_refused: usize,
    labels: BTreeMap<String, ImpairmentId>,
    excused_until: Instant,
    refused_commands: u64,
    queue_max: usize,
    arrivals: linked::LinkDelays,
}

impl World {
    /// An empty world. `name` is the test that replays it.
    pub fn new(name: &str, seed: u64, conditions: Conditions) -> Self {
        Self {
            name: name.to_owned(),
            replay: format!("SIM_SEED={seed} cargo test --test simulations {name}"),
            seed,
            mode: Mode::Shoal,
            engine: Engine::new(seed, conditions),
            nodes: Vec::new(),
            oracle: Oracles::new(),
            plans: BTreeMap::new(),
            planned: 0,
            actions: effects::ActionLog::default(),
            loads: Vec::new(),
            hostile: Vec::new(),
            heartbeats: Vec::new(),
            calls: None,
            judge: None,
            value_views: ValueViews::default(),
            tables: TablePool::default(),
            starved: 0,
            sampler: None,
            errors: None,
            names_refused: 0,
            labels: BTreeMap::new(),
            excused_until: Instant::START,
            refused_commands: 0,
            queue_max: 0,
            arrivals: linked::LinkDelays::default(),
        }
    }

    /// Sets the command that failures show to replay this run. The default runs the test `name`.
    #[must_use]
    pub fn replayed_by(mut self, line: String) -> Self {
        self.replay = line;
        self
    }

    /// Starts the log of the run.
    pub(crate) fn log(&mut self) {
        self.oracle.journal = Some(Journal::default());
    }

    fn log_action(&mut self, what: String) {
        let now = self.now();
        if let Some(journal) = &mut self.oracle.journal {
            journal.action(now, what);
        }
    }

    /// Removes and returns the log.
    pub(crate) fn take_log(&mut self) -> Journal {
        self.oracle.journal.take().unwrap_or_default()
    }

    /// Selects the membership protocol, to compare others with Shoal's. Call it before the first agent
    /// starts.
    #[must_use]
    pub const fn mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Collects errors in `errors`. From now on each breaks an invariant, except the expected one of an agent
    /// whose name is taken.
    #[must_use]
    pub(crate) fn watching(mut self, errors: Errors) -> Self {
        self.errors = Some(errors);
        self
    }

    // ---- getters

    /// Virtual time since the start of the world.
    pub const fn now(&self) -> Instant {
        self.engine.now()
    }

    /// The world's seed.
    pub const fn seed(&self) -> u64 {
        self.seed
    }

    /// All hosts, with or without a running agent.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = HostId> + use<> {
        (0..self.nodes.len()).map(HostId)
    }

    /// The agent on a host, even if it is paused or leaving.
    pub fn agent(&self, host: HostId) -> Option<&Agent> {
        self.program(host)?.agent()
    }

    fn program(&self, host: HostId) -> Option<&HostProgram> {
        self.engine.host(host).process.as_ref()
    }

    /// Does an agent run here that is not paused, blocked, clogged, starved, displaced or leaving?
    pub fn is_live(&self, host: HostId) -> bool {
        self.node(host).stage == ProcessStage::Running && !self.is_silenced(host)
    }

    /// Does an agent run here that is leaving?
    pub fn is_leaving(&self, host: HostId) -> bool {
        self.node(host).stage == ProcessStage::Leaving
    }

    /// Does an agent run here that has lost its name to another live node?
    pub fn is_displaced(&self, host: HostId) -> bool {
        self.node(host).stage == ProcessStage::Displaced
    }

    /// Did the last agent on this host stop because its name was taken?
    pub fn is_name_taken(&self, host: HostId) -> bool {
        self.node(host).name_taken
    }

    /// The host's gossip address.
    pub fn addr(&self, host: HostId) -> SocketAddr {
        self.engine.host(host).addr
    }

    /// The name of the host's node.
    pub fn name_of(&self, host: HostId) -> &NodeName {
        &self.node(host).spec.name
    }

    /// The status that `observer` shows for the node on `subject`; `None` if it does not list the node.
    pub fn status(&self, observer: HostId, subject: HostId) -> Option<MemberStatus> {
        self.oracle.status_of(observer, &self.node(subject).spec.name)
    }

    /// Counters of the host's socket, summed over all its processes.
    pub fn traffic(&self, host: HostId) -> Traffic {
        self.engine.host(host).traffic
    }

    /// Bytes that hosts have sent to hosts with another `region` or `zone` tag.
    pub const fn zone_bytes(&self) -> u64 {
        self.engine.zones.bytes()
    }

    /// Counters of the agent on the host.
    pub fn stats(&self, host: HostId) -> Option<Stats> {
        self.agent(host).map(Agent::stats)
    }

    /// How often agents renewed their identity because others had marked them failed, over all hosts and
    /// processes.
    pub fn rejoins(&self) -> u64 {
        let ended: u64 = self.nodes.iter().map(|n| n.rejoins_before).sum();
        let running: u64 = self.hosts().filter_map(|h| self.program(h)).map(HostProgram::renewals).sum();
        ended + running
    }

    /// Time from the start of the host's agent to its first complete exchange with a cluster.
    pub fn joined_after(&self, host: HostId) -> Option<Duration> {
        self.node(host).joined_after
    }

    /// Number of peers that acknowledged the last leave of this host's node.
    pub fn left_acknowledged_by(&self, host: HostId) -> Option<usize> {
        self.node(host).left_acknowledged_by
    }

    /// The measurements so far.
    pub fn metrics(&self) -> &Metrics {
        self.oracle.metrics()
    }

    /// Discards the measurements so far.
    pub fn reset_metrics(&mut self) {
        self.oracle.reset_metrics();
    }

    /// Counts batches of membership changes from `at` on. Earlier ones are discarded.
    pub(crate) fn count_batches_from(&mut self, at: Instant) {
        self.plan(at, PlannedEvent::CountBatches);
    }

    /// Probes sent and probes unanswered, over all hosts and processes.
    pub fn probes(&self) -> (u64, u64) {
        let (mut sent, mut unanswered) = (0, 0);
        for host in self.hosts() {
            let (sent_before, unanswered_before) = self.node(host).probes_before;
            let stats = self.stats(host).unwrap_or_default();
            sent += sent_before + stats.probes_sent;
            unanswered += unanswered_before + stats.probes_failed;
        }
        (sent, unanswered)
    }

    /// Largest number of rumours that waited in one agent after it had handled a timeout.
    pub(crate) const fn queue_max(&self) -> usize {
        self.queue_max
    }

    /// The lowest number of live members that a live agent shows; `None` if no agent is live.
    pub fn members_alive_min(&self) -> Option<usize> {
        let live = self.hosts().filter(|h| self.is_live(*h));
        live.map(|h| self.oracle.tally(h).live()).min()
    }

    /// Views of members and entries that differ from the expected state.
    pub fn wrong_views(&self) -> usize {
        self.oracle.wrong()
    }

    /// Commands of loads and scenarios that an agent refused.
    pub const fn refused_commands(&self) -> u64 {
        self.refused_commands
    }

    /// A hash over everything that has happened so far, in order.
    pub fn trace_hash(&self) -> u64 {
        self.engine.trace.digest()
    }

    /// Number of events in the trace so far.
    pub const fn steps(&self) -> u64 {
        self.engine.trace.steps()
    }

    fn node(&self, host: HostId) -> &SimNode {
        &self.nodes[host.index()]
    }

    fn node_mut(&mut self, host: HostId) -> &mut SimNode {
        &mut self.nodes[host.index()]
    }

    // ---- hosts and processes

    /// Adds a host with a blank disk. Nothing runs on it yet.
    pub fn add_host(&mut self, spec: NodeSpec) -> HostId {
        let host = self.engine.add_host(address(self.nodes.len(), 0), spec.config.max_datagram_bytes);
        debug_assert_eq!(host.index(), self.nodes.len());
        self.oracle.add_host(&spec.cluster, &spec.name);
        self.engine.lines.add_host(&spec.cluster);
        self.engine.zones.place(host, &spec.tags);
        self.nodes.push(SimNode {
            disk: Disk::blank(self.fresh_id(host, 0), LocalState::default()),
            spec,
            programs: Programs::default(),
            application: None,
            stage: ProcessStage::Down,
            is_off_unnoticed: false,
            grace_until: Instant::START,
            start_next: false,
            clock_ahead_ms: 0,
            runs: 0,
            moves: 0,
            reference: Reference::default(),
            excused_until: Instant::START,
            faulty: false,
            joined_after: None,
            name_taken: false,
            replaced_by: None,
            resolved: BTreeSet::new(),
            join_program_runs: 0,
            left_acknowledged_by: None,
            left_in: 0,
            changes_cluster: false,
            events_heard: Vec::new(),
            rejoins_before: 0,
            probes_before: (0, 0),
        });
        host
    }

    fn fresh_id(&self, host: HostId, runs: u64) -> NodeId {
        let half = |part| u128::from(seed::derive(self.seed, part, host.index() as u64 ^ (runs << 32)));
        NodeId::from_random((half("node id high") << 64) | half("node id low"))
    }

    /// Changes the specification that the next process on the host starts with.
    pub fn set_spec(&mut self, host: HostId, change: impl FnOnce(&mut NodeSpec)) {
        let node = self.node_mut(host);
        let name = node.spec.name.clone();
        change(&mut node.spec);
        assert_eq!(node.spec.name, name, "a host keeps its node's name; add another host instead");
        self.engine.zones.place(host, &self.nodes[host.index()].spec.tags);
    }

    /// Starts an agent from the host's disk. Does nothing if one runs already.
    pub fn start(&mut self, host: HostId) {
        let node = self.node_mut(host);
        if node.stage != ProcessStage::Down {
            node.start_next = node.stage == ProcessStage::Restarting;
            return;
        }
        if self.engine.host_at(self.addr(host)) != Some(host) {
            // Another host has got its address in the meantime.
            self.readdress(host);
        }
        let now = self.now();
        let is_name_new = self.node(host).moves > 0 || self.node(host).replaced_by.is_some();
        let join = self.resolve(host);
        self.node_mut(host).resolved = join.iter().copied().collect();
        let (program, services) = self.boot(host);
        if let Err(what) = self.oracle.started(host, &program, now) {
            self.violated(host, &what);
        }
        if self.is_starved(host) {
            self.oracle.paused(host, true, now);
        }
        self.engine.start(host, program);
        resolving::begin_search(self, host, &join);
        self.join_links(host);
        for definition in services {
            let command = LocalCommand::RegisterService {
                definition: Box::new(definition),
                replace_existing_checks: true,
            };
            self.apply_command(host, &command).expect("the services of a node's spec can be registered");
        }
        if is_name_new {
            self.name_moved(host);
        }
    }

    /// Creates the agent that the disk and the specification describe. Also returns the services that still
    /// have to be registered.
    fn boot(&mut self, host: HostId) -> (HostProgram, Vec<ServiceDefinition>) {
        let now = self.now();
        let addr = self.addr(host);
        let seed = seed::derive(self.seed, "agent", host.index() as u64 ^ (self.node(host).runs << 32));
        let wall_ms = WALL_START_MS
            + i64::try_from(now.as_nanos() / 1_000_000).expect("worlds end before the year 292 million");
        let (mode, size) = (self.mode, u32::try_from(self.nodes.len()).unwrap_or(u32::MAX));
        let node = self.node_mut(host);
        let wall_ms = u64::try_from(wall_ms + node.clock_ahead_ms).unwrap_or(0);
        let first_run = node.disk.generation.is_none();
        let generation = Generation::for_new_run(node.disk.generation, wall_ms);
        node.disk.generation = Some(generation);
        let has_booted = !node.programs.has_power();
        node.disk.local = node.disk.restored(has_booted);
        let config = node.spec.config.clone();
        let program = if let Some(membership) = mode.membership() {
            let identity = Identity {
                cluster: node.spec.cluster.clone(),
                name: node.spec.name.clone(),
                id: node.disk.id,
                addr,
                generation,
                tags: node.spec.tags.clone(),
            };
            let (local, book) = (node.disk.local.clone(), node.disk.book.clone());
            let linked = linked::links_of(&node.spec, &identity, seed, wall_ms);
            let config = config.with_membership(membership);
            let decision = node.disk.decide_start(&node.spec, wall_ms);
            let agent = if !decision.awaited().is_empty() {
                let parts =
                    AgentParts { identity, config, local, address_book: book, secret: seed::bytes(seed) };
                decision.build(parts, wall_ms, Instant::START)
            } else if let Some(keyring) = decision.keyring {
                let seal = (keyring, seed::bytes(seed));
                Agent::sealed(identity, config, local, book, seal, seed, Instant::START)
            } else {
                Agent::new(identity, config, local, book, seed, Instant::START)
            };
            HostProgram::Shoal(Box::new(agent), linked, None)
        } else {
            let (key, interval) = (node.spec.name.key(), config.probe_interval);
            let stock = StockFoca::new(key, addr, generation, interval, size, seed, Instant::START);
            HostProgram::Foca(Box::new(stock))
        };
        node.programs.power_on(now);
        applications::handle_start(node, has_booted, now);
        node.runs += 1;
        node.stage = ProcessStage::Running;
        node.name_taken = false;
        node.replaced_by = None;
        node.joined_after = None;
        node.left_acknowledged_by = None;
        node.excused_until = now + EXCUSED_AFTER_FAULT;
        node.reference.set_tags(node.spec.tags.clone());
        node.reference.restarted(now);
        let heartbeats = if has_booted { node.reference.rebooted(now) } else { Vec::new() };
        let takes_services = first_run && program.agent().is_some();
        let services = if takes_services { node.spec.services.clone() } else { Vec::new() };
        // Programs start with their host, and report to their checks at once.
        for heartbeat in heartbeats {
            self.plan(now, PlannedEvent::Act(Action::Command(host, heartbeat)));
        }
        (program, services)
    }

    /// Runs a command on the host's agent; `None` if none runs there.
    fn call<R>(&mut self, host: HostId, f: impl FnOnce(&mut Agent, Instant) -> R) -> Option<R> {
        self.engine.call(host, |program, now| program.agent_mut().map(|agent| f(agent, now))).flatten()
    }

    /// Kills the agent. Its machine and the programs on it keep running.
    pub fn crash(&mut self, host: HostId) {
        self.end(host, End::Crash);
    }

    /// Kills the agent and powers off its machine, with all programs on it.
    pub fn power_off(&mut self, host: HostId) {
        if self.node(host).programs.has_power() {
            self.node_mut(host).is_off_unnoticed = !self.is_live(host);
        }
        self.engine.set_powered(host, false);
        let now = self.now();
        self.node_mut(host).programs.power_off(now);
        self.end(host, End::Crash);
    }

    fn end(&mut self, host: HostId, end: End) {
        let now = self.now();
        self.note_arrivals(host);
        let Some(program) = self.engine.kill(host) else { return };
        if let Some(calls) = &mut self.calls {
            calls.answers.forget(host);
        }
        self.value_views.forget(host);
        let generation = program.generation();
        let stats = program.agent().map(Agent::stats).unwrap_or_default();
        let node = self.node_mut(host);
        let reap_after = node.spec.config.reap_after;
        if let Some(agent) = program.agent() {
            node.disk.book = agent.address_book();
            node.disk.members = agent.members_to_remember();
        }
        node.stage = ProcessStage::Down;
        node.faulty |= end == End::Crash;
        node.rejoins_before += program.renewals();
        node.probes_before.0 += stats.probes_sent;
        node.probes_before.1 += stats.probes_failed;
        let start_next = std::mem::take(&mut node.start_next);
        self.oracle.stopped(host, end, now);
        self.plan(now + reap_after, PlannedEvent::Reap(host, generation));
        if start_next {
            self.plan(now, PlannedEvent::Act(Action::Start(host)));
        }
    }

    /// Kills the agent and starts a new one from the disk.
    pub fn restart(&mut self, host: HostId) {
        self.crash(host);
        self.start(host);
    }

    /// Steps the host's wall clock. The next agent that starts reads it.
    pub fn step_clock(&mut self, host: HostId, by_ms: i64) {
        self.node_mut(host).clock_ahead_ms += by_ms;
    }

    // ---- operators

    /// Gives a command as the host's operator: the agent checks it, the disk stores it, the agent applies it.
    pub fn command(&mut self, host: HostId, command: &LocalCommand) -> Result<(), LocalError> {
        if self.engine.host(host).is_frozen() {
            return Err(LocalError::Leaving);
        }
        self.apply_command(host, command)
    }

    fn apply_command(&mut self, host: HostId, command: &LocalCommand) -> Result<(), LocalError> {
        let now = self.now();
        let durable = self.call(host, |agent, now| {
            let state = agent.dry_run(agent.local(), command, now)?;
            agent.apply(command, now)?;
            Ok(state)
        });
        // Without an agent the operator gets no answer. The world reports that like an agent that is leaving.
        let state = durable.unwrap_or(Err(LocalError::Leaving))?;
        let node = self.node_mut(host);
        node.disk.local = state;
        node.reference.expire(now);
        node.reference.apply(command, now);
        self.arrivals.note(host, &self.nodes[host.index()].spec, command, now);
        self.handle_events();
        self.compare_touched(host, command);
        Ok(())
    }

    /// Changes the node's tags.
    pub fn set_tags(&mut self, host: HostId, tags: BTreeMap<String, String>) -> Result<(), LocalError> {
        let set = self.call(host, |agent, now| agent.set_tags(tags.clone(), now));
        set.unwrap_or(Err(LocalError::Leaving))?;
        self.engine.zones.place(host, &tags);
        let node = self.node_mut(host);
        node.spec.tags.clone_from(&tags);
        node.reference.set_tags(tags);
        self.handle_events();
        self.compare(host);
        Ok(())
    }

    /// Adds join addresses and joins them.
    pub fn join(&mut self, host: HostId, contacts: &[Contact]) {
        self.node_mut(host).spec.join.extend_from_slice(contacts);
        let addrs = self.resolve(host);
        self.engine.call(host, |program, now| program.join(&addrs, now));
        self.handle_events();
    }

    /// Makes the node leave. Its process ends by itself afterwards.
    pub fn leave(&mut self, host: HostId) {
        let stage = self.node(host).stage;
        if !matches!(stage, ProcessStage::Running | ProcessStage::Displaced)
            || self.engine.host(host).is_frozen()
        {
            return;
        }
        let now = self.now();
        self.node_mut(host).stage = ProcessStage::Leaving;
        // To other members, the name of a displaced node belongs to another node.
        if stage == ProcessStage::Running {
            self.oracle.leaving(host, now);
        }
        self.engine.call(host, HostProgram::leave);
        self.handle_events();
    }

    /// Lets the operator of `host` declare that the failed node `name` has left.
    pub fn force_leave(&mut self, host: HostId, name: &NodeName, prune: bool) -> Result<(), ForceLeaveError> {
        let now = self.now();
        let done = self.call(host, |agent, now| agent.force_leave(name, prune, now));
        let done = done.unwrap_or_else(|| Err(ForceLeaveError::Unknown(name.clone())));
        if done.is_ok() {
            self.oracle.forced(host, name, now);
        }
        self.handle_events();
        done
    }
}

/// The address of a host that has moved `moves` times: `10.<moves>.<number>`.
fn address(number: usize, moves: u8) -> SocketAddr {
    let number = u16::try_from(number).expect("a world has at most 65,535 hosts");
    let [high, low] = number.to_be_bytes();
    (Ipv4Addr::new(10, moves, high, low), GOSSIP_PORT).into()
}

#[cfg(test)]
mod tests;
