//! The agent's timer: when it is due, and what the agent does then.

use super::{Agent, Event};
use crate::core::deadline::earliest;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::leave::LeaveAnnouncement;
use crate::model::Instant;
use std::time::Duration;

/// A timeout that is handled this late means that the process did not run in between.
const STALL_MIN: Duration = Duration::from_millis(400);

impl Agent {
    /// Does the work that is due. Call this at the time that [`Self::poll_timeout`] returns.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.cx.at(now);
        if self.cx.own.phase() == Phase::Stopped {
            return;
        }
        if let Some((deadline, why)) = self.poll_timeout() {
            let late = now.since(deadline);
            if late >= STALL_MIN.max(self.cx.config.probe_timeout) {
                tracing::warn!(
                    target: "shoal::core::agent",
                    late_ms = late.as_millis() as u64, why, "this agent did not run for a while"
                );
                self.swim.postpone(late, now);
                self.gossip.repair.postpone(late, now);
                self.details.headcount.stop(now);
                // Callers may have left this host, and the datagrams that said so may be lost.
                if self.cx.own.is_running() && self.cx.config.is_shoal() && !self.swim.has_just_refuted(now) {
                    self.swim.refute(self.swim.own_update().incarnation, now);
                }
            }
        }
        self.cx.out.datagrams.path_sizes.expire(now);
        self.detours.expire(now);
        if self.cx.own.is_running() {
            self.greet_members(now);
            self.swim.handle_timeout(now);
            self.details.headcount.handle_timeout(self.swim.peers(), &self.cx.config, now);
            while let Some(key) = self.details.notices.expire(now) {
                self.review_reports(key, now);
                self.cx.out.emit(Event::MemberChanged(key));
            }
            self.run_pending_leaves(now);
            while let Some(key) = self.details.restarts.expire(now) {
                self.with_port_checks(now, |checks, cx| checks.begin(key, cx));
                self.review_reports(key, now);
                self.cx.out.emit(Event::MemberChanged(key));
            }
            self.with_port_checks(now, |checks, cx| checks.handle_timeout(cx));
            self.run_avoidance(now);
        }
        if self.cx.own.serves_host() {
            self.release_held(now);
        }
        if self.cx.own.is_running() {
            for step in self.join.handle_timeout(&self.cx.config, self.swim.peers(), now) {
                self.take_join_step(step, now);
            }
        }
        self.run_displaced(now);
        self.run_leave(now);
        if self.cx.own.serves_host() {
            self.run_local(now);
            self.run_keyring_rounds(now);
            self.run_transition(now);
            self.run_scout(now);
            self.run_link_tests(now);
        }
        self.drain(now);
        self.run_pulls(now);
        self.settle(now);
    }

    /// When to call [`Self::handle_timeout`], and what is due then.
    pub fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        if self.cx.own.phase() == Phase::Stopped {
            return None;
        }
        let gossip = self.cx.out.rumours.next_deadline().map(|at| (at, "gossip"));
        let leave = self.leave.as_ref().and_then(LeaveAnnouncement::next_deadline).map(|at| (at, "leave"));
        let mut next = earliest(&[gossip, leave]);
        if self.cx.own.serves_host() {
            next = earliest(&[
                next,
                self.gossip.repair.next_deadline(),
                self.registrations.next_deadline(),
                self.keys.next_deadline(),
                self.diagnostics.next_deadline(),
                self.naming.next_deadline(),
                self.details.damping.next().map(|at| (at, "held member")),
            ]);
        }
        if self.cx.own.is_running() {
            let pending = self.pending_leaves.next().map(|at| (at, "awaited failure"));
            let restart = self.details.restarts.next().map(|at| (at, "restart of a member"));
            let port_check = self.details.port_checks.next().map(|at| (at, "port check"));
            let greeting = self.detours.next_greeting().map(|at| (at, "greeting"));
            next = earliest(&[
                next,
                self.swim.next_deadline(),
                self.join.next_deadline(),
                pending,
                restart,
                port_check,
                greeting,
                self.details.notices.next().map(|at| (at, "silence notice")),
                self.details.headcount.next().map(|at| (at, "headcount")),
                self.details.avoidance.next().map(|at| (at, "silent member")),
            ]);
        }
        next
    }

    /// Ends suspicions whose time to refute is over. The systems that Shoal is compared with in simulations
    /// do this in a separate thread, even while other threads are blocked. A real agent has only one thread
    /// and does not use this method.
    #[doc(hidden)]
    pub fn handle_timeout_aside(&mut self, now: Instant) {
        self.cx.at(now);
        self.swim.run_suspicions(now);
        self.settle(now);
    }

    /// When to call [`Self::handle_timeout_aside`].
    #[doc(hidden)]
    pub fn poll_timeout_aside(&self) -> Option<(Instant, &'static str)> {
        (!self.cx.config.is_shoal()).then(|| self.swim.next_suspicion()).flatten()
    }
}
