//! Lifeguard's local health multiplier: a score for how well this node itself keeps up.
//!
//! A node that fails many probes, has to refute suspicions or misses expected nacks is probably slow itself.
//! It then waits longer before it accuses another member. The score decides nothing about other members. What
//! a failed probe added is subtracted again when another member accuses the target as well.
//!
//! Follows Dadgar, Phillips, Currey: "Lifeguard" (DSN-W 2018), the "LHA Probe".

use crate::core::members::swim::Swim;
use crate::model::{Instant, NodeKey};
use std::time::Duration;

/// A saturating count of signs that this node is slow. 0 is healthy.
#[derive(Debug, Clone, Copy)]
pub(in crate::core::members::swim) struct LocalHealth {
    score: u32,
    max: u32,
    pub(in crate::core::members::swim) failed_probes: u64,
    pub(in crate::core::members::swim) missed_nacks: u64,
}

impl LocalHealth {
    /// Starts with a score of 0. With a `max` of 0 the score stays there.
    pub(in crate::core::members::swim) const fn new(max: u32) -> Self {
        Self { score: 0, max, failed_probes: 0, missed_nacks: 0 }
    }

    pub(in crate::core::members::swim) const fn score(self) -> u32 {
        self.score
    }

    /// Lowers the score by `signs`: a probe was answered, or others confirmed one that was not.
    pub(in crate::core::members::swim) const fn better(&mut self, signs: u32) {
        self.score = self.score.saturating_sub(signs);
    }

    /// Raises the score by `signs`: a failed probe, a missing nack, a suspicion of this node.
    pub(in crate::core::members::swim) fn worse(&mut self, signs: u32) {
        self.score = self.score.saturating_add(signs).min(self.max);
    }

    /// Raises the score after a probe without an answer: by one, and by one for each missing nack. Returns the
    /// sum.
    pub(in crate::core::members::swim) fn probe_failed(&mut self, missing_nacks: u32) -> u32 {
        self.failed_probes += 1;
        self.missed_nacks += u64::from(missing_nacks);
        self.worse(1 + missing_nacks);
        1 + missing_nacks
    }

    /// The longest time that [`Self::stretch`] can return for `wait`.
    pub(in crate::core::members::swim) fn longest(self, wait: Duration) -> Duration {
        wait * (self.max + 1)
    }

    /// Multiplies a waiting time by the score plus one.
    pub(in crate::core::members::swim) fn stretch(self, wait: Duration) -> Duration {
        wait * (self.score + 1)
    }
}

impl Swim {
    /// Notes what a failed probe of the subject added to the health score, or refunds it if others have
    /// accused the subject.
    pub(in crate::core::members::swim) fn charge_health(
        &mut self,
        subject: NodeKey,
        cost: u32,
        now: Instant,
    ) {
        let Some(s) = self.suspicions.get_mut(subject) else { return };
        if s.is_accused_by_others(self.id.key) && self.config.refunds_health() {
            self.refund(cost, now);
        } else {
            s.cost += cost;
        }
    }

    /// Refunds the cost of a failed probe, if it was another member that accused the subject just now.
    pub(in crate::core::members::swim) fn restore_health(
        &mut self,
        subject: NodeKey,
        accuser: NodeKey,
        now: Instant,
    ) {
        if accuser != self.id.key
            && self.config.refunds_health()
            && let Some(s) = self.suspicions.get_mut(subject)
        {
            let cost = std::mem::take(&mut s.cost);
            self.refund(cost, now);
        }
    }

    /// Lowers the health score by the cost of failed probes that were not this node's fault. The next probe
    /// then starts sooner.
    pub(in crate::core::members::swim) fn refund(&mut self, cost: u32, now: Instant) {
        let before = self.runtime.health.score();
        self.runtime.health.better(cost);
        let share = f64::from(self.runtime.health.score() + 1) / f64::from(before + 1);
        if share < 1.0 {
            self.runtime.timers.hasten_probe(now, share);
            self.probing.ring.hasten(now, share);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn each_sign_of_slowness_lengthens_waits_up_to_nine_times() {
        let mut h = LocalHealth::new(8);
        assert_eq!(h.stretch(SECOND), SECOND);
        h.worse(1);
        assert_eq!(h.stretch(SECOND), 2 * SECOND);
        h.worse(3);
        assert_eq!(h.stretch(SECOND), 5 * SECOND);
        h.worse(u32::MAX);
        assert_eq!((h.score(), h.stretch(SECOND)), (8, 9 * SECOND));
    }

    #[test]
    fn each_answered_probe_lowers_the_score_by_one() {
        let mut h = LocalHealth::new(8);
        h.worse(20);
        for left in (0..8).rev() {
            h.better(1);
            assert_eq!(h.score(), left);
        }
        h.better(1);
        assert_eq!(h.score(), 0);
    }

    #[test]
    fn score_stays_0_with_a_maximum_of_0() {
        let mut h = LocalHealth::new(0);
        h.worse(5);
        assert_eq!(h.stretch(SECOND), SECOND);
    }
}
