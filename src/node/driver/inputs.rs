//! Inputs and outputs of the protocol: passes timers, datagrams and reports of closed ports to it, sends its
//! datagrams, and handles its events.

use super::{Background, CheckRules, Driver, Ended, PER_TURN_MAX, answer_later};
use crate::core::{Event, Outgoing};
use crate::model::{ActiveCheck, CheckId, CheckStatus, CheckTarget, EntryKey, Instant, UserEvent};
use crate::node::checks::{Finding, Outcome};
use crate::node::farewell::Farewell;
use crate::node::keys;
use crate::node::port_checks;
use crate::node::user_events::{Evaluated, PendingEventStep, evaluate};
use std::sync::Arc;
use std::time::Duration;

/// A timer that fires this late shows that the process was not running.
const STALL: Duration = Duration::from_millis(250);
/// Datagrams that are processed before late timers fire. After a stall, queued datagrams may refute the
/// failures that those timers would declare.
const AFTER_STALL_MAX: usize = 4_096;
/// Number of unanswered join requests to one address after which a warning is logged.
const WARN_ATTEMPT: u32 = 4;

impl Driver {
    pub(super) fn timers(&mut self, now: Instant) {
        if let Some((at, why)) = self.agent.poll_timeout()
            && at <= now
        {
            let late = now.since(at);
            self.stats.late.add(late);
            if late >= STALL {
                self.stats.stalls += 1;
                let late_ms = u64::try_from(late.as_millis()).unwrap_or(u64::MAX);
                self.stats.stall_longest_ms = self.stats.stall_longest_ms.max(late_ms);
                tracing::warn!(late_ms, timer = why, "this agent did not run for a while");
                self.datagrams(AFTER_STALL_MAX, now);
                self.agent.handle_stall(late, now);
            }
            tracing::trace!(timer = why, "a timer fired");
            // A start gives each saved holder a whole TTL, so one that has lapsed must not stay on disk as live.
            if self.agent.local().holdings().next_lapse().is_some_and(|(at, _)| *at <= now) {
                self.commits.changed_for_good(now);
            }
            self.agent.handle_timeout(now);
            self.drain(now);
        }
        self.link_timers(now);
        if let Some(farewell) = &mut self.farewell {
            farewell.handle_timeout(&self.agent, now);
            self.drain(now);
        }
        if let Some(resolve) = self.joiner.due(now) {
            self.resolve(resolve);
        }
        for (reply, result) in self.joiner.overdue(now) {
            self.answers.push(answer_later(reply, result));
        }
        if self.leave_by.is_some_and(|at| at <= now) && self.ended.is_none() {
            tracing::warn!("leaving took too long; other members will mark this node as failed");
            self.ended = Some(Ended::Left);
        }
    }

    pub(super) fn datagrams(&mut self, max: usize, now: Instant) {
        for _ in 0..max {
            let Some((length, from)) = self.socket.receive(&mut self.buffer) else { break };
            tracing::trace!(%from, bytes = length, "received a datagram");
            let bytes = &self.buffer[..length];
            let is_of_former =
                self.farewell.as_mut().is_some_and(|it| it.handle_datagram(from, bytes, &self.agent, now));
            if !is_of_former && !self.links.links.handle_datagram(from, bytes, now) {
                self.agent.handle_datagram(from, bytes, now);
                self.switch_keys(now);
            }
            self.drain(now);
        }
        self.socket.take_reports();
        for _ in 0..PER_TURN_MAX {
            let Some(addr) = self.socket.next_unreachable() else { break };
            tracing::debug!(%addr, "the network reports that the port is closed");
            self.joiner.add_closed(addr);
            self.agent.handle_unreachable(addr, now);
            self.links.links.handle_unreachable(addr, now);
            self.drain(now);
        }
    }

    /// Handles results of health checks: `first` and others that are queued.
    pub(super) fn checked(&mut self, first: Outcome, now: Instant) {
        let mut taken = vec![first];
        taken.extend(std::iter::from_fn(|| self.outcomes.try_recv().ok()).take(PER_TURN_MAX));
        for (id, number, Finding { status, output }) in taken {
            tracing::debug!(check = id.as_str(), status = status.as_str(), "a check finished");
            self.agent.handle_finding(&id, number, status, &output, now);
            self.drain(now);
        }
        // Output alone is not sent to other nodes, but this host's users see it.
        self.publisher.mirror.local(&self.agent);
    }

    fn next_datagram(&mut self) -> Option<Outgoing> {
        let of_former = || self.farewell.as_mut().and_then(Farewell::poll_datagram);
        self.agent.poll_datagram().or_else(of_former).or_else(|| self.links.links.poll_datagram())
    }

    /// Sends all pending datagrams of the protocol and handles all its pending events.
    pub(super) fn drain(&mut self, now: Instant) {
        loop {
            while let Some(out) = self.next_datagram() {
                tracing::trace!(to = %out.to, bytes = out.bytes.len(), "sent a datagram");
                if self.interference.as_ref().is_none_or(|i| i.lets_out(out.to, out.bytes.len())) {
                    self.socket.send(out.to, &out.bytes);
                }
                self.agent.recycle(out.bytes);
            }
            self.farewell.take_if(|farewell| farewell.is_over(now));
            let Some(event) = self.agent.poll_event() else { return };
            self.event(event, now);
        }
    }

    /// Receives a user event. A background job evaluates its filters, if it has any.
    fn receive_user_event(&mut self, event: &Arc<UserEvent>) {
        match self.pending_events.take(event) {
            PendingEventStep::Show => self.show(event),
            PendingEventStep::Later => self.evaluate_next_events(),
            PendingEventStep::Shed => {
                let name = &event.content.name;
                tracing::warn!(name, id = %event.id, "too many user events wait for the evaluation of their filters; this one is dropped");
            }
        }
    }

    fn evaluate_next_events(&mut self) {
        let Some(events) = self.pending_events.next() else { return };
        let (node, local) = (self.agent.identity().name.clone(), self.agent.local().clone());
        self.spawn(async move {
            let evaluated = tokio::task::spawn_blocking(move || evaluate(events, &node, &local)).await;
            Background::Evaluated(evaluated.unwrap_or_default())
        });
    }

    /// Publishes the user events that are meant for this node.
    pub(super) fn evaluated(&mut self, evaluated: Vec<Evaluated>) {
        self.pending_events.done();
        for (event, verdict) in evaluated {
            let name = &event.content.name;
            match verdict {
                Ok(true) => self.show(&event),
                Ok(false) => {
                    tracing::debug!(name, id = %event.id, "ignored a user event that is not meant for this node")
                }
                Err(error) => {
                    tracing::debug!(name, id = %event.id, %error, "ignored a user event with an invalid filter")
                }
            }
        }
        self.evaluate_next_events();
    }

    fn show(&mut self, event: &Arc<UserEvent>) {
        tracing::info!(name = event.content.name, id = %event.id, from = %event.from, "received a user event");
        self.publisher.mirror.user_event(event);
    }

    /// Runs a health check. A script check may have been registered and saved while scripts were allowed, so
    /// the permission is checked again.
    fn probe_due(&mut self, id: CheckId, number: u64, probe: Arc<ActiveCheck>, now: Instant) {
        let is_script = matches!(probe.target, CheckTarget::Script { .. });
        let from_file = self.agent.local().from_files.contains(&EntryKey::Check(id.clone()));
        let CheckRules { scripts_from_callers: from_callers, scripts_from_files: from_files, .. } =
            self.check_rules;
        if is_script && !from_callers && !(from_file && from_files) {
            let why = "Scripts are disabled on this agent: expected enable_script_checks = true, or deregister this check";
            self.agent.handle_finding(&id, number, CheckStatus::Critical, why, now);
            self.publisher.mirror.local(&self.agent);
            return;
        }
        self.runner.start(id, number, probe);
    }

    /// Logs when another live node starts or stops using this node's name.
    fn note_name_holder(&mut self, now: Instant) {
        let holder = self.agent.name_holder();
        let before = std::mem::replace(&mut self.name_holder, holder);
        if before == holder {
            return;
        }
        (self.status_stale, self.status_at) = (true, now);
        let node = &self.agent.identity().name;
        match holder {
            Some(holder) if self.is_embedded => {
                self.event(Event::NameTaken { name: node.clone(), holder }, now)
            }
            Some(holder) => tracing::error!(
                %node,
                %holder,
                "another live node has this node's name: until it has left or failed, this agent serves its own host \
                 only, and others do not see what runs here; give one of the two another name with --node"
            ),
            None => tracing::info!(%node, "no other live node uses this node's name any longer"),
        }
    }

    fn event(&mut self, event: Event, now: Instant) {
        self.links.links.note(&self.agent, &event);
        match event {
            Event::MemberChanged(key) => {
                if let Some(member) = self.agent.member(key) {
                    self.member_log.changed(&self.agent, &member);
                }
                self.publisher.mirror.member(&self.agent, key);
                self.note_name_holder(now);
                self.members_changed = true;
            }
            Event::MemberRemoved(key) => {
                self.member_log.removed(&self.agent, key);
                self.publisher.mirror.member_removed(key);
                self.members_changed = true;
            }
            Event::EntryChanged(owner, key) => {
                if key == EntryKey::Node {
                    self.member_log.named(&self.agent, owner);
                }
                self.publisher.mirror.entry(&self.agent, owner, &key);
            }
            Event::LocalChanged => {
                self.publisher.mirror.local(&self.agent);
                self.commits.changed(now);
            }
            Event::Examined(links) => self.finish_diagnostic(&links, now),
            Event::FailureAwaited { key, is_silent } => self.failure_awaited(key, is_silent),
            Event::UserEventHeard(event) => self.receive_user_event(&event),
            Event::ProbeDue { id, number, probe } => self.probe_due(id, number, probe, now),
            Event::PortCheckDue(check) => {
                tracing::debug!(node = ?check.node, addr = %check.addr, ports = ?check.ports, "checking ports");
                let way =
                    self.interference.clone().zip(self.agent.member(check.node).map(|member| member.addr));
                let is_reachable =
                    move || way.as_ref().is_none_or(|(network, addr)| network.lets_connect(*addr));
                tokio::spawn(port_checks::run(check, is_reachable, self.to_background.clone()));
            }
            Event::ProbeEnded(id) => self.runner.forget(&id),
            Event::GenerationRaised(generation) => {
                tracing::info!(
                    generation = generation.0,
                    "peers know a later generation of this node; continuing with a greater one"
                );
                self.commits.changed_for_good(now);
            }
            Event::KeyringChanged => {
                self.commits.changed_for_good(now);
                (self.status_stale, self.status_at) = (true, now);
            }
            Event::KeyMissing(missing) => {
                self.status_stale = true;
                self.status_at = now;
                if let Some(ring) = self.agent.keyring() {
                    let advice = if self.is_embedded {
                        "if the sender belongs to this cluster, start both nodes with the same keys"
                            .to_owned()
                    } else {
                        keys::advice(&missing, ring.primary().id())
                    };
                    tracing::warn!(key = %missing.id, from = %missing.from, %advice, "received a datagram with an unknown key");
                }
            }
            Event::Joined { via, members } => {
                tracing::info!(%via, members, "joined the cluster");
                self.status_stale = true;
                self.status_at = now;
                for (reply, result) in self.joiner.joined(members) {
                    self.answers.push(answer_later(reply, result));
                }
            }
            Event::JoinRetried { addr, attempts } => {
                // Warn only after some seconds, because hosts may start at the same time. `shoal doctor` also
                // reports this.
                if attempts == WARN_ATTEMPT {
                    let reason = self.why_no_answer(addr);
                    tracing::warn!(%addr, %reason, "no answer from a join address; the agent keeps trying");
                }
            }
            Event::NameTaken { name, holder } if self.is_embedded => {
                tracing::error!(node = %name, %holder, "another live node has this node's name; this one ends");
                self.ended = Some(Ended::NameTaken { name, holder });
            }
            Event::NameTaken { name, holder } => {
                tracing::error!(
                    node = %name,
                    %holder,
                    "another live node has this node's name; give this one another with --node"
                );
                self.ended = Some(Ended::NameTaken { name, holder });
            }
            Event::Left { acknowledged_by } => {
                let what = if self.agent.is_leaving() { "left the cluster" } else { "ready for the restart" };
                tracing::info!(acknowledged_by, "{what}");
                self.ended = self.ended.take().or(Some(Ended::Left));
            }
        }
    }
}
