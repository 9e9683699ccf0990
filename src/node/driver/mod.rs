//! The driver loop, which owns [`core::Agent`](crate::core::Agent) and connects it to the outside world.
//!
//! [`Driver`] only wires parts together. Each part owns its state, its timer and its limits, and borrows what else it
//! needs as arguments. This file decides in which order inputs are taken; `inputs.rs` and `requests.rs` pass each to
//! its parts, and then send the datagrams and handle the events that it has caused.
//!
//! Each turn handles shutdown, one event that ended the wait, due timers, at most 64 datagrams (more before a timer) and
//! at most 64 requests. At the end of a turn the loop publishes the new view first and answers callers
//! afterwards, so a caller can always see the change that was confirmed to it. The loop never waits for a disk, a name
//! server or a reader.

mod catalog_saver;
mod changes;
mod diagnostics;
mod discovery;
mod eof_survey;
mod forcing;
mod gateway;
mod health_checks;
mod initial_state;
mod inputs;
mod jobs;
mod join_programs;
mod keys;
mod listener_watch;
mod protection;
mod registrars;
mod reporter;
mod requesters;
mod requests;
mod schedule;
pub(crate) mod start;
mod steps;
mod storage;
mod termination;
#[cfg(test)]
mod testing;

pub(crate) use health_checks::CheckRules;
pub(crate) use steps::{StepScope, Steps};
pub use termination::Ended;

use super::clock::{self, Clock};
use super::host::Purpose;
use super::program::NodeProgram;
use crate::core::Agent;
use crate::model::Instant;
use crate::node::request::Reply;
use diagnostics::DiagnosticQueue;
use discovery::Discovery;
use forcing::ForceLeaves;
use gateway::Gateway;
use health_checks::HealthChecks;
use inputs::LoopInput;
use jobs::BackgroundJobs;
use listener_watch::ListenerWatch;
use protection::ProtectionSweep;
use reporter::StateReporter;
use requesters::Requesters;
use std::time::Duration;
use storage::StateKeeper;
use termination::{ShutdownSignal, Termination};

/// Upper limit for each kind of input in one turn: datagrams, requests, outcomes of checks, and reports of closed ports.
const PER_TURN_MAX: usize = 64;
/// Number of turns after which the loop yields to the runtime's other tasks.
const TURNS_UNTIL_YIELD: u64 = 8;
/// A timer that fires this late shows that the process was not running.
const STALL: Duration = Duration::from_millis(250);
/// Datagrams that are handled before the agent's timers fire, so that no peer is blamed for a response that is still in the
/// socket. The limit only keeps a flood from stopping the timers.
const BEFORE_TIMER_MAX: usize = 4_096;
/// How long the runtime's knowledge of the socket is trusted after a timer was due.
const READINESS_AGE_MAX: Duration = Duration::from_millis(10);

/// The loop and its parts.
struct Driver {
    agent: Agent,
    clock: Clock,
    gateway: Gateway,
    reporter: StateReporter,
    storage: StateKeeper,
    discovery: Discovery,
    requesters: Requesters,
    jobs: BackgroundJobs,
    checks: HealthChecks,
    listeners: ListenerWatch,
    diagnostics: DiagnosticQueue,
    force_leaves: ForceLeaves,
    /// With the callers that wait for its end.
    sweep: Option<(ProtectionSweep, Vec<Reply<()>>)>,
    termination: Termination,
}

impl Driver {
    /// Runs until the agent has ended.
    async fn run(mut self, mut program: impl NodeProgram) -> Ended {
        let mut now = self.clock.now();
        self.drain(now);
        self.listeners.follow(&self.agent);
        let mut is_ending = false;
        let ended = loop {
            program.turned(now);
            self.end_turn(now);
            if let Some(ended) = self.termination.take_ended() {
                break ended;
            }
            if self.reporter.count_turn().is_multiple_of(TURNS_UNTIL_YIELD) {
                tokio::task::yield_now().await;
            }
            let wake = self.next_wake(program.next_wake());
            let first = self.wait(wake).await;
            self.gateway.stand_still();
            now = self.clock.now();
            if wake.is_some_and(|at| now.since(at) > READINESS_AGE_MAX) {
                // The thread may have lost the CPU after the runtime last polled the socket, which would then seem empty.
                tokio::task::yield_now().await;
            }
            self.turn(first, now);
            program.exchange_callers(self.agent.callers(now));
            self.follow_host(&mut program, now);
            self.requesters.take_reloads().for_each(|reply| program.reload(reply));
            if self.termination.is_ending() && !std::mem::replace(&mut is_ending, true) {
                program.ending();
            }
        };
        self.finish(ended, program).await
    }

    fn next_wake(&self, of_program: Option<Instant>) -> Option<Instant> {
        [
            self.agent.poll_timeout().map(|(at, _)| at),
            self.gateway.next_wake(),
            self.reporter.next_wake(),
            self.storage.next_wake(),
            self.discovery.next_wake(),
            self.termination.next_wake(),
            self.checks.registrars.next_wake(),
            (self.sweep.is_some() || self.reporter.is_verifying()).then(|| self.clock.now()),
            of_program,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the input that ended the wait, or `None` for a timer or the socket, which every turn checks anyway.
    async fn wait(&mut self, until: Option<Instant>) -> Option<LoopInput> {
        let wake = until.map(|at| self.clock.deadline(at));
        let timer = async {
            match wake {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let has_room = self.storage.has_room();
        tokio::select! {
            biased;
            signal = self.termination.signalled() => Some(LoopInput::Signal(signal)),
            result = self.storage.write_finished() => Some(LoopInput::Written(result)),
            result = self.jobs.next() => Some(LoopInput::Job(result)),
            report = self.checks.next() => Some(LoopInput::Checked(report)),
            () = timer => None,
            request = self.requesters.next(), if has_room => Some(LoopInput::Request(request)),
            () = self.gateway.ready() => None,
        }
    }

    /// Runs one turn. Timers, datagrams and requests are handled in every turn, whichever input ended the wait.
    fn turn(&mut self, first: Option<LoopInput>, now: Instant) {
        self.reporter.set_clock(clock::unix_millis());
        // Before any datagram, so that none of the former kind is accepted after the deadline.
        self.handle(LoopInput::MigrationDeadline, now);
        match first {
            Some(abort @ LoopInput::Signal(ShutdownSignal::Abort)) => return self.handle(abort, now),
            Some(leave @ LoopInput::Signal(ShutdownSignal::Leave)) => {
                for _ in 0..self.requesters.due_before_leave() {
                    let Some(request) = self.requesters.poll_request() else { break };
                    self.handle(LoopInput::Request(request), now);
                }
                self.handle(leave, now);
            }
            Some(checked @ LoopInput::Checked(_)) => self.take_outcomes(checked, now),
            Some(input) => self.handle(input, now),
            None => {}
        }
        self.fire_agent_timer(now);
        self.handle(LoopInput::PartTimers, now);
        self.take_datagrams(PER_TURN_MAX, now);
        self.take_requests(now);
        self.reporter.mirror().verify_pending(&self.agent);
        if self.sweep.is_some() {
            self.handle(LoopInput::SweepSlice, now);
        }
    }

    fn fire_agent_timer(&mut self, now: Instant) {
        let Some((at, timer)) = self.agent.poll_timeout().filter(|(at, _)| *at <= now) else { return };
        let late = if self.agent.is_loading() { Duration::ZERO } else { now.since(at) };
        self.reporter.count_timer(late);
        let stall = (late >= STALL).then_some(late);
        if stall.is_some() {
            self.report_stall(timer, late);
        }
        // The answer that the timer waits for may have arrived while the process had no CPU.
        self.take_datagrams(BEFORE_TIMER_MAX, now);
        self.handle(LoopInput::AgentTimer { timer, stall }, now);
    }

    /// Handles the `first` outcome of a health check, and others that are queued.
    fn take_outcomes(&mut self, first: LoopInput, now: Instant) {
        self.handle(first, now);
        for _ in 0..PER_TURN_MAX {
            let Some(outcome) = self.checks.poll_outcome() else { break };
            self.handle(LoopInput::Checked(outcome), now);
        }
        // Output alone is not sent to other nodes and causes no event, but this host's users see it.
        self.reporter.local_changed(&self.agent);
    }

    fn take_datagrams(&mut self, max: usize, now: Instant) {
        for _ in 0..max {
            let Some(datagram) = self.gateway.receive() else { break };
            self.handle(LoopInput::Datagram(datagram), now);
        }
        self.gateway.read_reports();
        for _ in 0..PER_TURN_MAX {
            let Some((addr, why)) = self.gateway.poll_unreachable() else { break };
            self.handle(LoopInput::Unreachable(addr, why), now);
        }
    }

    fn take_requests(&mut self, now: Instant) {
        for _ in 0..PER_TURN_MAX {
            if !self.storage.has_room() {
                break;
            }
            let Some(request) = self.requesters.poll_request() else { break };
            self.handle(LoopInput::Request(request), now);
        }
    }

    /// Moves to new addresses where the host has lost those in use.
    fn follow_host(&mut self, program: &mut impl NodeProgram, now: Instant) {
        // Also while the node is ending, because only this call moves the timer on.
        let replacements = self.discovery.replacement_addresses(&self.agent, now);
        if self.termination.is_ending() {
            return;
        }
        for (purpose, addr) in replacements {
            let result = match purpose {
                Purpose::Bind => self.gateway.rebind(addr).map_err(|error| error.to_string()),
                Purpose::Advertise => self.gateway.follow_family(addr).map_err(|error| error.to_string()),
                Purpose::Server(key) => program.move_server(key, addr, &mut self.agent, now),
            };
            if result.is_ok()
                && let Some(advertised) = self.discovery.advertised_after(purpose, addr)
            {
                self.handle(LoopInput::Moved(advertised), now);
            }
            self.discovery.note_move(purpose, addr, result);
        }
    }

    /// Ends a turn: starts the next write, publishes the view, and sends the responses.
    fn end_turn(&mut self, now: Instant) {
        self.handle(LoopInput::MigrationDeadline, now);
        self.handle(LoopInput::DiskDeadline, now);
        self.discovery.start_due_programs(&mut self.agent, &self.jobs);
        if let Some(mut live) = self.reporter.recount_members(&self.agent) {
            self.discovery.members_changed(&live, &mut self.requesters, now);
            live.retain(|addr| *addr != self.agent.identity().addr);
            self.storage.save_address_book(&live, now);
        }
        self.storage.save_drains(&self.agent, now);
        self.storage.start_write(&self.agent, &self.clock, &mut self.requesters);
        if self.reporter.update_status(&self.agent, self.gateway.stats(), &self.storage, now) {
            self.handle(LoopInput::StatusUpdated, now);
        }
        // The links read the published view, and what they import needs another publication.
        self.reporter.publish(now);
        self.handle(LoopInput::ViewPublished, now);
        if let Some((clusters, briefly_silent)) = self.gateway.take_clusters() {
            self.reporter.clusters_changed(clusters, briefly_silent);
        }
        // Only now, so that readers who wait for the catalog also find the linked clusters.
        let state = self.agent.catalog_state();
        if self.reporter.set_catalog_state(state, &self.agent, now) && state.is_ready() {
            self.reporter.expedite_status(now);
            self.storage.save_now(now);
        }
        self.reporter.publish(now);
        self.reporter.save_catalog(&self.agent, now);
        self.reporter.settle(now);
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            process.show_judge(&self.agent);
        }
        self.requesters.send_responses();
    }

    async fn finish(mut self, ended: Ended, program: impl NodeProgram) -> Ended {
        // A reader of the last view can tell that the node has ended.
        self.requesters.close();
        if ended == Ended::Aborted {
            // Behave as if the process had been killed: callers see a closed connection.
            return ended;
        }
        let is_restart = ended == Ended::Left && !self.agent.is_leaving();
        let grace = if is_restart { self.agent.config().restart_grace } else { Duration::ZERO };
        self.reporter.close_catalog(&mut self.agent, self.clock.now()).await;
        self.checks.registrars.close(grace).await;
        let writes = self.storage.write_stats();
        self.storage.close(&mut self.agent, &self.clock, &mut self.requesters).await;
        self.termination.close(&mut self.requesters);
        self.reporter.publish_last(&self.agent, self.gateway.stats(), writes, self.clock.now());
        self.discovery.close(&mut self.requesters);
        self.requesters.send_responses();
        // Callers whose requests are still queued get no answer.
        drop(self.requesters);
        program.ended(is_restart).await;
        ended
    }
}
