//! Advances virtual time, and checks the world after every step.

use super::{EXCUSED_AFTER_FAULT, PlannedEvent, World, applications};
use crate::core::{Agent, Event};
use crate::engine::{Engine, EngineStep};
use crate::errors::Errors;
use crate::model::{Instant, LocalCommand};
use crate::node::{ProcessStage, SimNode};
use crate::oracle::{Difference, End, EntryReader, Standing};
use crate::process::HostProgram;
use crate::{Action, HostId, Load};
use std::time::Duration;

/// The error that the core logs when another node has its name.
const NAME_TAKEN: &str = "another live node has this name";

/// Largest number of instances on a host for which every change is followed by a comparison of all of them.
const COMPARED_ALWAYS_MAX: usize = 64;

impl World {
    /// Advances virtual time by `time`.
    pub fn run_for(&mut self, time: Duration) {
        self.run_until(self.now() + time);
    }

    /// Advances virtual time to `until`.
    pub(crate) fn run_until(&mut self, until: Instant) {
        while self.step(until) {}
    }

    /// Advances virtual time until every live agent shows the expected state. Returns how long that took. The
    /// error describes a remaining difference after `within`.
    pub fn run_until_converged(&mut self, within: Duration) -> Result<Duration, Difference> {
        let began = self.now();
        let until = began + within;
        while !self.oracle.is_settled() {
            if !self.step(until) {
                return self.converged().map(|()| within);
            }
        }
        Ok(self.now().since(began))
    }

    /// Does every live agent show the expected state of every node and entry? The answer costs nothing if
    /// they do. The comparison leaves out paused nodes, as observers and as subjects. It ignores cut links,
    /// so call it only when no link is cut.
    pub fn converged(&self) -> Result<(), Difference> {
        self.oracle.difference().map_or(Ok(()), Err)
    }

    /// Are the catalog digests of all live agents equal, so that nothing is left to repair?
    pub fn digests_agree(&self) -> bool {
        let mut digests =
            self.hosts().filter(|h| self.is_live(*h)).filter_map(|h| Some(self.agent(h)?.root_digest()));
        let first = digests.next();
        digests.all(|d| Some(d) == first)
    }

    /// Reads the complete tables of all live agents, and compares them with the changes that they reported
    /// and with the reference model. The cost grows with the size of the tables.
    ///
    /// # Panics
    /// If a table differs.
    pub fn verify(&mut self) {
        let mut reader = EntryReader::default();
        for host in self.hosts() {
            if !self.is_live(host) {
                continue;
            }
            let checked = self.program(host).map(|program| self.oracle.verify(host, program, &mut reader));
            if let Some(Err(what)) = checked {
                self.violated(host, &what);
            }
            self.compare(host);
            self.compare_values(host);
        }
    }

    /// Schedules an action.
    pub fn at(&mut self, at: Instant, action: Action) {
        if let Action::Hostile { kind, .. } = &action {
            self.watch_datagrams(*kind);
        }
        if let Action::PutValue(..) = &action {
            self.value_views.watch();
        }
        self.plan(at, PlannedEvent::Act(action));
    }

    /// Starts a load now.
    pub fn load(&mut self, load: Load) {
        let number = self.loads.len();
        let running = super::load::RunningLoad::new(self.seed, number, load);
        self.loads.push(running);
        self.plan(self.now(), PlannedEvent::Load(number));
    }

    pub(super) fn plan(&mut self, at: Instant, plan: PlannedEvent) {
        self.planned += 1;
        self.plans.insert(self.planned, plan);
        self.engine.plan(at, self.planned);
    }

    /// Handles the next item. Returns `false` if nothing is left to do before `until`.
    fn step(&mut self, until: Instant) -> bool {
        let due = [self.sample_due(), self.call_due()].into_iter().flatten();
        let stop = due.fold(until, Instant::min);
        let Some(step) = self.engine.step(stop) else {
            if self.sample_due().is_some_and(|due| due <= self.now()) {
                self.sample();
                return true;
            }
            if self.call_due().is_some_and(|due| due <= self.now()) {
                self.run_calls();
                return true;
            }
            return false;
        };
        if let Some((host, what)) = self.engine.violation.take() {
            self.violated(host, &what);
        }
        match step {
            EngineStep::Input(_) => self.handle_events(),
            EngineStep::Woken(host) => {
                self.handle_events();
                self.after_wake(host);
            }
            EngineStep::Plan(number) => match self.plans.remove(&number) {
                Some(PlannedEvent::Act(action)) => self.perform(number, &action),
                Some(PlannedEvent::Load(load)) => self.fire(load),
                Some(PlannedEvent::Hostile(number)) => self.attack(number),
                Some(PlannedEvent::ShiftProbes(host)) => {
                    self.call(host, crate::core::Agent::shift_probes).unwrap_or_default()
                }
                Some(PlannedEvent::Heartbeat(number)) => self.beat(number),
                Some(PlannedEvent::Application(host)) => applications::step(self, host),
                Some(PlannedEvent::PortsFound(found)) => self.ports_found(found),
                Some(PlannedEvent::Judge) => self.judge_all(),
                Some(PlannedEvent::CountBatches) => self.oracle.forget_batches(),
                Some(PlannedEvent::Reap(host, generation)) => self.oracle.reaped(host, generation),
                None => {}
            },
            EngineStep::Nothing => {}
        }
        if self.errors.as_ref().is_some_and(Errors::any) {
            self.check_logged_errors(step);
        }
        true
    }

    /// Handles errors that the core logged. Only an agent whose name is taken may log one.
    fn check_logged_errors(&mut self, step: EngineStep) {
        let texts = self.errors.as_ref().map(Errors::take).unwrap_or_default();
        for text in texts {
            if text.starts_with(NAME_TAKEN) && self.names_refused > 0 {
                self.names_refused -= 1;
                continue;
            }
            let host = match step {
                EngineStep::Input(host) | EngineStep::Woken(host) => host,
                EngineStep::Plan(_) | EngineStep::Nothing => HostId(0),
            };
            self.violated(host, &format!("logged an error: {text}"));
        }
    }

    /// Passes the agents' events to the oracle, and applies each event as the agent's shell would do.
    pub(super) fn handle_events(&mut self) {
        if self.engine.events.is_empty() {
            return;
        }
        let now = self.now();
        let mut events = std::mem::take(&mut self.engine.events);
        for (host, event) in events.drain(..) {
            let Some(program) = self.engine.host(host).process.as_ref() else { continue };
            if let (Some(calls), Some(agent)) = (&mut self.calls, program.agent()) {
                calls.answers.follow(host, agent, &event);
            }
            if let Some(agent) = program.agent() {
                self.value_views.follow(host, agent, &event, now);
                if let Some(judge) = &mut self.judge {
                    judge.follow(host, self.nodes[host.index()].runs, agent, &event);
                }
            }
            let standing = |observer: HostId, subject: HostId| Standing {
                healthy: is_healthy(&self.engine, &self.nodes, self.excused_until, observer, subject),
                observer_faulty: self.nodes[observer.index()].faulty,
                subject_faulty: self.nodes[subject.index()].faulty,
            };
            if let Err(what) = self.oracle.observe(host, program, &event, now, &standing) {
                self.violated(host, &what);
            }
            self.apply_event(host, &event);
            if let Event::EntryChanged(owner, _) | Event::MemberChanged(owner) = event
                && let Some(agent) = self.engine.process_mut(host).and_then(HostProgram::agent_mut)
            {
                self.tables.share(agent, owner);
            }
        }
        self.oracle.input_over();
        self.update_answers();
        self.judge_changed();
        if self.engine.events.is_empty() {
            self.engine.events = events;
        }
    }

    fn apply_event(&mut self, host: HostId, event: &Event) {
        let now = self.now();
        let started = self.engine.host(host).started;
        let Some(program) = self.engine.host(host).process.as_ref() else { return };
        let node = &mut self.nodes[host.index()];
        if let Event::Left { acknowledged_by } = event {
            node.left_acknowledged_by = Some(*acknowledged_by);
            let restarts = node.stage == ProcessStage::Restarting;
            if !restarts {
                node.left_in = node.runs;
            }
            return self.end(host, if restarts { End::Restart } else { End::Left });
        }
        let Some(agent) = program.agent() else { return };
        match event {
            Event::LocalChanged => {
                node.disk.local = agent.local().clone();
                node.reference.expire(now);
                // A comparison after every change would cost too much on a host with many instances. They are
                // compared at the end of the run.
                if self.node(host).reference.services().len() <= COMPARED_ALWAYS_MAX {
                    self.compare(host);
                }
            }
            Event::KeyringChanged => node.disk.keyring = agent.keyring().cloned(),
            Event::GenerationRaised(generation) => node.disk.generation = Some(*generation),
            Event::Joined { .. } => {
                node.joined_after.get_or_insert(now.since(started));
                node.disk.book = agent.address_book();
            }
            Event::MemberChanged(_) | Event::MemberRemoved(_) => self.update_displaced(host),
            Event::NameTaken { holder, .. } => {
                node.name_taken = true;
                node.replaced_by = Some(*holder);
                self.names_refused += 1;
                self.end(host, End::NameTaken);
                self.name_moved(host);
            }
            Event::PortCheckDue(check) => self.check_ports(host, check),
            Event::CheckDue { id, number, .. } => {
                if let Some(application) = &mut node.application {
                    application.handle_check_due(id, *number);
                }
            }
            Event::UserEventHeard(_) => self.note_event(host, event),
            Event::EntryChanged(..)
            | Event::CheckEnded(_)
            | Event::JoinRetried { .. }
            | Event::KeyMissing(_)
            | Event::Examined(_)
            | Event::FailureAwaited { .. }
            | Event::Left { .. } => {}
        }
    }

    /// Updates whether the agent leaves by itself, or another node holds the name of this host's node.
    fn update_displaced(&mut self, host: HostId) {
        let now = self.now();
        let Some(program) = self.engine.host(host).process.as_ref() else { return };
        let displaced = program.agent().is_some_and(|agent| agent.name_holder().is_some());
        let leaves = program.agent().is_some_and(Agent::is_leaving);
        let node = &mut self.nodes[host.index()];
        match node.stage {
            ProcessStage::Running if leaves => {
                node.stage = ProcessStage::Leaving;
                self.oracle.leaving(host, now);
            }
            ProcessStage::Running if displaced => {
                node.stage = ProcessStage::Displaced;
                self.names_refused += 1;
                self.oracle.stopped(host, End::NameTaken, now);
            }
            ProcessStage::Displaced if !displaced => {
                node.stage = ProcessStage::Running;
                node.excused_until = now + EXCUSED_AFTER_FAULT;
                self.oracle.regained_name(host, program);
            }
            ProcessStage::Running
            | ProcessStage::Displaced
            | ProcessStage::Leaving
            | ProcessStage::Restarting
            | ProcessStage::Down => {}
        }
    }

    fn after_wake(&mut self, host: HostId) {
        let Some(program) = self.engine.host(host).process.as_ref() else { return };
        let (waiting, max) = program.queue();
        self.queue_max = self.queue_max.max(waiting);
        if waiting > max {
            self.violated(host, &format!("{waiting} rumours wait: expected at most {max}"));
        }
        if program.agent().is_some_and(|agent| agent.config().has_join_program()) {
            self.run_join_program(host);
        }
    }

    /// Compares the agent's own registrations with the reference model.
    pub(super) fn compare(&self, host: HostId) {
        let node = self.node(host);
        if let Some(agent) = self.agent(host)
            && self.is_live(host)
            && let Err(what) = node.reference.compare(agent, self.now())
        {
            self.violated(host, &what);
        }
    }

    /// Like [`Self::compare`], but only for what a command changed. The cost does not grow with the number of
    /// registrations.
    pub(super) fn compare_touched(&self, host: HostId, command: &LocalCommand) {
        let node = self.node(host);
        if let Some(agent) = self.agent(host)
            && self.is_live(host)
            && let Err(what) = node.reference.compare_touched(agent, command, self.now())
        {
            self.violated(host, &what);
        }
    }

    /// Ends the run because an invariant is broken.
    pub(super) fn violated(&self, host: HostId, what: &str) -> ! {
        panic!(
            "{name} at {time:?}: {node} ({host:?}) {what}\nreplay: {replay}",
            name = self.name,
            time = self.now().since_start(),
            node = self.name_of(host),
            replay = self.replay,
        );
    }

    /// The command that replays this run.
    pub fn replay(&self) -> String {
        self.replay.clone()
    }
}

/// Have these two been able to reach each other for long enough that a failure verdict would be wrong?
fn is_healthy(
    engine: &Engine<HostProgram>,
    nodes: &[SimNode],
    excused_until: Instant,
    observer: HostId,
    subject: HostId,
) -> bool {
    let now = engine.now();
    let fit = |h: HostId| {
        let node = &nodes[h.index()];
        node.stage == ProcessStage::Running && !engine.host(h).is_hindered() && node.excused_until <= now
    };
    excused_until <= now
        && fit(observer)
        && fit(subject)
        && !engine.network.is_cut(observer, subject)
        && !engine.network.is_cut(subject, observer)
}
