//! Detects that this agent is isolated: it receives nothing from any member.
//!
//! An isolated agent cannot tell whether the other members are gone or it is cut off itself. So suspects get
//! additional time for a period of isolation, as they do for a time in which this agent did not run. This
//! module decides nothing about other members.

use super::Swim;
use crate::model::Instant;
use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub(super) struct Isolation {
    pub(super) last: Instant,
    /// When suspects last got additional time for isolation or a stall.
    forgiven_at: Instant,
    /// When a verdict last waited for the isolation. It may have been due before that began, if the timeout came late.
    pub(super) suspended_at: Instant,
}

impl Isolation {
    pub(super) const fn new(now: Instant) -> Self {
        Self { last: now, forgiven_at: now, suspended_at: now }
    }
}

impl Swim {
    /// Records that something well-formed arrived from a member of the cluster.
    pub(crate) fn note_heard(&mut self, now: Instant) {
        let silence = now.since(self.isolation.last);
        self.isolation.last = now;
        let isolated_after = self.config.isolated_after();
        if self.config.notices_isolation() && silence >= isolated_after {
            self.forgive(silence - isolated_after, now);
        }
    }

    /// Whether this agent has received nothing for so long that it must assume to be cut off.
    pub(crate) fn is_isolated(&self, now: Instant) -> bool {
        self.config.notices_isolation() && now.since(self.isolation.last) >= self.config.isolated_after()
    }

    /// Whether this agent has received nothing since `began`. If it is so, an unanswered probe proves nothing.
    pub(super) fn heard_nothing_since(&self, began: Instant) -> bool {
        self.isolation.last < began
    }

    /// Gives all suspects additional time. Datagrams that arrived in the meantime may not have been read yet,
    /// so each suspect keeps at least half of the shortest timeout.
    ///
    /// One stall is detected twice, by late deadlines and by the silence, but only extends the timeouts once.
    pub(super) fn forgive(&mut self, time: Duration, now: Instant) {
        if now.since(self.isolation.forgiven_at) >= time {
            self.suspicions.postpone(time, self.config.suspicion_min / 2, now);
        }
        self.isolation.forgiven_at = now;
    }
}
