//! Passes each input of the loop, and each event that the protocol reports in return, to the parts that it concerns.
//!
//! [`Driver::handle`] is the only entry. It drains the protocol's outputs after each input, so no handler has to.

use super::Driver;
use super::diagnostics::path_samples;
use super::gateway::ReceivedDatagram;
use super::jobs::JobResult;
use super::steps::StepScope;
use super::termination::ShutdownSignal;
use crate::core::diagnostics::Link;
use crate::core::{AgentTrouble, Event, MissingKey};
use crate::host::os::DeliveryFailure;
use crate::model::{Examination, Instant, NetworkFacts, NodeName};
use crate::node::checks::{Finding, RunReport};
use crate::node::joining::farewell::Farewell;
use crate::node::port_checks::PortsFound;
use crate::node::reporting::host_diagnostics::{SystemQuery, millis};
use crate::node::request::Request;
use crate::node::{clock, keys};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Number of unanswered join requests to one address after which a warning is logged.
const WARN_ATTEMPT: u32 = 4;

/// Anything that can change the protocol's state.
pub(super) enum LoopInput {
    Signal(ShutdownSignal),
    Request(Request),
    Datagram(ReceivedDatagram),
    /// The network could not deliver a datagram to this address.
    Unreachable(SocketAddr, DeliveryFailure),
    /// A health check has finished.
    Checked(RunReport),
    Job(JobResult),
    /// A write of the state has ended.
    Written(Result<(), String>),
    /// This host advertises another address.
    Moved(SocketAddr),
    /// The protocol's timer has fired. `stall` is the time for which the process did not run before.
    AgentTimer {
        timer: &'static str,
        stall: Option<Duration>,
    },
    /// The timers of the parts may be due.
    PartTimers,
    /// The deadline of a migration may have passed by the wall clock.
    MigrationDeadline,
    /// Changes may have waited too long for a write.
    DiskDeadline,
    /// The status has been updated. Periodic work that needs no timer of its own follows it.
    StatusUpdated,
    /// A view has been published, which the links carry to other clusters.
    ViewPublished,
    /// New rules for protected services get their share of this turn.
    SweepSlice,
}

impl Driver {
    /// Handles an input with all its effects.
    pub(super) fn handle(&mut self, input: LoopInput, now: Instant) {
        self.dispatch(input, now);
        self.drain(now);
        while self.storage.apply_next(&mut self.agent, &mut self.requesters, now) {
            self.drain(now);
            self.reporter.local_changed(&self.agent);
        }
    }

    /// Sends all pending datagrams of the protocol and handles all its pending events. Datagrams go first, so
    /// that they are sent before an event ends the node.
    pub(super) fn drain(&mut self, now: Instant) {
        loop {
            self.gateway.flush(&mut self.agent, now);
            let Some(event) = self.agent.poll_event() else { return };
            self.event(event, now);
        }
    }

    /// Counts and logs that the process did not run, so that `timer` is `late`.
    pub(super) fn report_stall(&mut self, timer: &'static str, late: Duration) {
        self.reporter.count_stall(late);
        // docs/metrics.md shows this line with its target, which is this module.
        tracing::warn!(late_ms = millis(late), timer, "this agent did not run for a while");
    }

    fn dispatch(&mut self, input: LoopInput, now: Instant) {
        let Self { agent, requesters, .. } = self;
        match input {
            LoopInput::Signal(ShutdownSignal::Abort) => self.termination.abort(),
            LoopInput::Signal(_) if self.termination.is_ending() => {}
            LoopInput::Signal(ShutdownSignal::Leave) => self.begin_leave(now),
            LoopInput::Signal(ShutdownSignal::Restart) => self.termination.begin_restart(agent, now),
            LoopInput::Request(request) => self.request(request, now),
            LoopInput::Datagram(datagram) => {
                if self.gateway.deliver(datagram, agent, now) && !self.termination.is_ending() {
                    self.switch_keys(now);
                }
            }
            LoopInput::Unreachable(addr, why) => {
                tracing::debug!(%addr, ?why, "the network could not deliver a datagram");
                self.discovery.note_undelivered(addr, why);
                // The protocol counts a closed port as a sign that the host runs. Its probes find the other hosts.
                if why == DeliveryFailure::PortClosed {
                    self.gateway.deliver_closed_port(addr, agent, now);
                }
            }
            LoopInput::Checked(report) => self.checks.finish(report, agent, now),
            LoopInput::Job(result) => self.job_finished(result, now),
            LoopInput::Written(result) => {
                if result.is_err() {
                    self.reporter.write_failed();
                }
                self.storage.written(result, requesters, now);
                self.storage.report_durable_keys(agent, now);
                if self.storage.update_keys_at_risk(agent) {
                    self.reporter.set_unsaved_keys(self.storage.keys_at_risk());
                }
            }
            LoopInput::Moved(addr) => {
                self.discovery.advertise(addr, agent, &self.jobs, now);
                self.listeners.follow(agent);
                self.reporter.expedite_status(now);
            }
            LoopInput::AgentTimer { timer, stall } => {
                if let Some(length) = stall {
                    agent.handle_trouble(AgentTrouble::Stall(length), now);
                }
                tracing::trace!(timer, "a timer fired");
                // A start gives each saved holder a whole TTL, so one that has lapsed must not stay on disk as live.
                if agent.local().fact_table().next_expiry().is_some_and(|(at, _)| *at <= now) {
                    self.storage.save_now(now);
                }
                agent.handle_timeout(now);
            }
            LoopInput::PartTimers => {
                self.gateway.handle_timeout(agent, &self.jobs, now);
                self.discovery.handle_timeout(&self.jobs, requesters, now);
                self.termination.handle_timeout(now);
                self.storage.handle_timeout(agent, now);
                self.checks.registrars.handle_timeout(agent, now);
            }
            LoopInput::MigrationDeadline => {
                if agent.accepts_former_until().is_some() {
                    agent.set_wall_clock(clock::unix_millis(), now);
                }
                if self.storage.save_passed_deadline(agent, now) {
                    self.reporter.expedite_status(now);
                }
            }
            LoopInput::DiskDeadline => self.storage.bypass_hanging_disk(requesters, now),
            LoopInput::StatusUpdated => {
                let moment = self.clock.moment();
                self.reporter.observe_clock(moment);
                agent.set_wall_clock(moment.unix_ms, moment.now);
                self.checks.eof_survey.tick(agent, &self.jobs, now);
                if !self.termination.is_ending()
                    && let Some(names) = self.force_leaves.remove_former_names(agent, now)
                {
                    self.storage.save_former_names(names, now);
                }
            }
            LoopInput::SweepSlice => {
                let (mirror, links) = (self.reporter.mirror(), self.gateway.links());
                if let Some((_, replies)) =
                    self.sweep.take_if(|(sweep, _)| sweep.advance(agent, mirror, links, now))
                {
                    requesters.respond_all(replies.into_iter().map(|reply| (reply, Ok(()))));
                }
            }
            LoopInput::ViewPublished => {
                self.gateway.run_links(agent, requesters, now);
                self.storage.save_index(self.gateway.highest_index(), now);
            }
        }
    }

    pub(super) fn begin_leave(&mut self, now: Instant) {
        self.termination.begin_leave(&mut self.agent, now);
        self.gateway.leave_links(now);
        self.reporter.expedite_status(now);
    }

    /// Switches to the keys of the key file if a member has responded to them.
    fn switch_keys(&mut self, now: Instant) {
        let Some(switch) = self.agent.switch_keys(now) else { return };
        tracing::warn!(
            member = %switch.responder,
            former_key = %switch.keyring.primary().id(),
            "a member uses the keys of the key file; this agent switches to them, and sets its saved keyring aside"
        );
        let config = self.agent.config().clone();
        let farewell = Farewell::new(switch.leaver, config, switch.address_book, Some(switch.keyring), now);
        self.gateway.begin_farewell(farewell);
        // The view is empty again, so readers wait as they do after a start.
        self.reporter.set_catalog_state(self.agent.catalog_state(), &self.agent, now);
        self.discovery.start_over(now);
        // The protocol has forgotten the diagnostic, and will not finish it.
        if self.diagnostics.is_running() {
            self.finish_diagnostic(&[], now);
        }
    }

    fn job_finished(&mut self, result: JobResult, now: Instant) {
        let Self { agent, requesters, .. } = self;
        match result {
            JobResult::Resolved(mut resolved) => {
                resolved.replace_aliases(&self.gateway.aliases(agent));
                let addrs = self.discovery.resolved(resolved, agent, requesters, now);
                // Whether all join addresses have live members may have changed.
                self.reporter.request_recount();
                if !addrs.is_empty() && !self.termination.is_ending() {
                    tracing::debug!(?addrs, "joining");
                    agent.join(&addrs, now);
                }
            }
            JobResult::ProgramsEnded(mut runs) => {
                let aliases = self.gateway.aliases(agent);
                runs.iter_mut().for_each(|run| aliases.replace(&mut run.addrs));
                self.discovery.programs_ended(runs, agent, now);
            }
            JobResult::LinkAddresses(found) => self.gateway.join_links(found, now),
            JobResult::PortsFound(PortsFound { node, number, signs }) => {
                agent.handle_port_signs(node, number, &signs, now);
            }
            JobResult::EofTested(port, has_responded) => {
                self.checks.eof_survey.handle_result(port, has_responded, agent, now)
            }
            JobResult::Listeners(verdicts) => {
                verdicts.into_iter().for_each(|verdict| verdict.apply(agent, now))
            }
            JobResult::Evaluated(evaluated) => {
                for event in self.jobs.filtered(evaluated, agent) {
                    self.reporter.user_event(&event);
                }
            }
            JobResult::Step(step) => {
                let Self { storage, discovery, gateway, .. } = self;
                let mut scope = StepScope::new(agent, storage, discovery, gateway, requesters.is_embedded());
                requesters.defer(step(&mut scope, now));
            }
        }
    }

    fn event(&mut self, event: Event, now: Instant) {
        let Self { agent, requesters, reporter, .. } = self;
        self.gateway.note_event(&event, agent);
        match event {
            Event::MemberChanged(key) => {
                reporter.member_changed(key, agent);
                self.checks.registrars.handle_member_change(agent, now);
                if reporter.update_name_holder(agent, now) {
                    self.name_holder_changed();
                }
            }
            Event::MemberRemoved(key) => reporter.member_removed(key, agent),
            Event::EntryChanged(owner, key) => reporter.entry_changed(owner, &key, agent),
            Event::LocalChanged => {
                #[cfg(test)]
                if let Some(process) = crate::host::edge::simulated() {
                    process.show_judge(agent);
                }
                reporter.local_changed(agent);
                self.storage.save_soon(now);
                self.listeners.follow(agent);
                self.checks.registrars.expect_reports(agent.local(), now);
            }
            Event::Examined(links) => self.finish_diagnostic(&links, now),
            Event::FailureAwaited { key, is_silent } => {
                self.force_leaves.failure_awaited(key, is_silent, requesters)
            }
            Event::UserEventHeard(event) => {
                if let Some(event) = self.jobs.filter(event, agent) {
                    reporter.user_event(&event);
                }
            }
            Event::CheckDue { id, number, check } => {
                if let Err(Finding { status, output }) = self.checks.start(&id, number, check, agent) {
                    agent.handle_finding(&id, number, status, &output, now);
                    reporter.local_changed(agent);
                }
            }
            Event::CheckEnded(id) => self.checks.forget(&id),
            Event::PortCheckDue(check) => {
                let is_reachable =
                    self.gateway.reachability(agent.shown_member(check.node).map(|member| member.addr));
                self.jobs.check_ports(check, is_reachable);
            }
            Event::GenerationRaised(generation) => {
                tracing::info!(
                    generation = generation.0,
                    "peers know a later generation of this node; continuing with a greater one"
                );
                self.storage.save_now(now);
            }
            Event::KeyringChanged => {
                self.storage.save_now(now);
                reporter.expedite_status(now);
            }
            Event::KeyMissing(missing) => {
                reporter.expedite_status(now);
                self.log_missing_key(&missing);
            }
            Event::Joined { via, members } => {
                tracing::info!(%via, members, "joined the cluster");
                reporter.expedite_status(now);
                self.discovery.joined(members, requesters);
            }
            Event::JoinRetried { addr, attempts } => {
                // Warn only after some seconds, because hosts may start at the same time. `shoal doctor` also
                // reports this.
                if attempts == WARN_ATTEMPT {
                    let reason = self.discovery.why_no_answer(
                        addr,
                        agent,
                        self.gateway.addr(),
                        requesters.is_embedded(),
                    );
                    tracing::warn!(%addr, %reason, "no answer from a join address; the agent keeps trying");
                }
            }
            Event::NameTaken { name, holder } => self.name_taken(name, holder),
            Event::Left { acknowledged_by } => {
                let what = if agent.is_leaving() { "left the cluster" } else { "ready for the restart" };
                tracing::info!(acknowledged_by, "{what}");
                self.termination.left();
            }
        }
    }

    /// Another live node has started or stopped using this node's name.
    fn name_holder_changed(&mut self) {
        let node = &self.agent.identity().name;
        match self.agent.name_holder() {
            Some(holder) if self.requesters.is_embedded() => self.name_taken(node.clone(), holder),
            Some(holder) => tracing::error!(
                %node,
                %holder,
                "another live node has this node's name: until it has left or failed, this agent serves its own host \
                 only, and others do not see what runs here; give one of the two another name with --node"
            ),
            None => tracing::info!(%node, "no other live node uses this node's name any longer"),
        }
    }

    fn name_taken(&mut self, name: NodeName, holder: SocketAddr) {
        if self.requesters.is_embedded() {
            tracing::error!(node = %name, %holder, "another live node has this node's name; this one ends");
        } else {
            tracing::error!(
                node = %name,
                %holder,
                "another live node has this node's name; give this one another with --node"
            );
        }
        self.termination.name_taken(name, holder);
    }

    fn log_missing_key(&self, missing: &MissingKey) {
        let Some(ring) = self.agent.keyring() else { return };
        let advice = if self.requesters.is_embedded() {
            "if the sender belongs to this cluster, start both nodes with the same keys".to_owned()
        } else {
            keys::advice(missing, ring.primary().id())
        };
        tracing::warn!(key = %missing.id, from = %missing.from, %advice, "received a datagram with an unknown key");
    }

    /// The protocol has measured the `links` to the members. Each part adds its own facts.
    fn finish_diagnostic(&mut self, links: &[Link], now: Instant) {
        let Self { agent, gateway, discovery, reporter, storage, diagnostics, requesters, .. } = self;
        let bound = gateway.addr();
        let network = NetworkFacts {
            samples: path_samples(links, agent),
            refused_sends: gateway.refused_sends(now),
            join_programs: discovery.program_facts(now),
            late_timers_percent: reporter.late_timers_percent(),
            // The API reads them from the view.
            registrars: Vec::new(),
            ..NetworkFacts::default()
        };
        let found = Examination {
            bound: bound.map_or_else(String::new, |addr| addr.to_string()),
            socket: gateway.socket_facts(agent),
            others: reporter.other_members(),
            process: reporter.process_facts(agent, self.clock.moment()),
            disk: storage.disk_facts(now),
            joins: discovery.join_facts(agent, bound, requesters.is_embedded()),
            lost_addresses: discovery.lost_addresses(),
            network,
            ..diagnostics.protocol_facts(links, agent, now)
        };
        let query = SystemQuery { data_dir: storage.data_dir().map(Path::to_owned), inode: gateway.inode() };
        diagnostics.finish(found, query, agent, requesters, now);
    }
}
