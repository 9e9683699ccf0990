//! The agent's timer: when it is due, and what the agent does then.

use super::Agent;
use crate::core::deadline::earliest;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::leave::LeaveAnnouncement;
use crate::core::members::MemberList;
use crate::core::registry::LocalRegistry;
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
                self.members.handle_stall(late, &self.cx);
                self.replica.handle_stall(late, now);
            }
        }
        self.transport.handle_timeout(&self.members, &mut self.cx);
        self.with_members(MemberList::handle_timeout);
        if self.cx.own.is_running() {
            for step in self.join.handle_timeout(&self.cx.config, self.members.peers(), now) {
                self.take_join_step(step, now);
            }
        }
        self.run_displaced(now);
        self.run_leave(now);
        self.with_registry(LocalRegistry::handle_timeout);
        self.keys.handle_timeout(&self.members, &mut self.cx);
        self.link_tests.handle_timeout(self.members.peers(), &mut self.cx);
        self.drain(now);
        self.replica.run_pulls(self.members.peers(), &mut self.cx);
        self.settle(now);
    }

    /// When to call [`Self::handle_timeout`], and what is due then.
    pub fn poll_timeout(&self) -> Option<(Instant, &'static str)> {
        if self.cx.own.phase() == Phase::Stopped {
            return None;
        }
        let gossip = self.cx.out.rumours.next_deadline().map(|at| (at, "gossip"));
        let leave = self.leave.as_ref().and_then(LeaveAnnouncement::next_deadline).map(|at| (at, "leave"));
        let mut next = earliest(&[gossip, leave, self.members.poll_timeout(&self.cx)]);
        if self.cx.own.serves_host() {
            next = earliest(&[
                next,
                self.replica.poll_timeout(&self.cx),
                self.registry.poll_timeout(&self.cx),
                self.keys.poll_timeout(&self.cx),
                self.link_tests.poll_timeout(&self.cx),
                self.naming.next_deadline(),
            ]);
        }
        if self.cx.own.is_running() {
            let greeting = self.transport.poll_timeout(&self.cx);
            next = earliest(&[next, self.join.next_deadline(), greeting]);
        }
        next
    }

    /// Ends suspicions whose time to refute is over. The systems that Shoal is compared with in simulations
    /// do this in a separate thread, even while other threads are blocked. A real agent has only one thread
    /// and does not use this method.
    #[doc(hidden)]
    pub fn handle_timeout_aside(&mut self, now: Instant) {
        self.cx.at(now);
        self.members.run_suspicions(now);
        self.settle(now);
    }

    /// When to call [`Self::handle_timeout_aside`].
    #[doc(hidden)]
    pub fn poll_timeout_aside(&self) -> Option<(Instant, &'static str)> {
        (!self.cx.config.is_shoal()).then(|| self.members.next_suspicion()).flatten()
    }
}
