//! Estimates packet loss from this agent's own probes.
//!
//! A probe that was answered in the end shows whether the first ping and its answer both arrived. Those are
//! two datagrams, and each may have been lost. A probe without any answer is no sample, because its target
//! may have failed. The estimate is a smoothed share.

use crate::model::NodeKey;
use std::collections::BTreeSet;

/// Beyond this, blocked paths count as lossy ones.
const INDIRECT_MAX: usize = 4_096;
/// Weight of a new sample. The first samples are averaged instead.
const GAIN: f64 = 1.0 / 8.0;
/// Packet loss below this share is ignored.
const IGNORED: f64 = 0.2;
/// Maximum of [`Loss::factor`].
const FACTOR_MAX: f64 = 3.0;
/// Maximum of [`Loss::of_pings`].
const PINGS_MAX: u32 = 27;

/// A smoothed estimate of packet loss.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Loss {
    /// Share of first pings that got no answer.
    unanswered: f64,
    samples: u32,
}

impl Loss {
    /// Adds a sample of a member that answered: its first ping (`at_once`), or only a later or an indirect
    /// one.
    pub(super) fn note(&mut self, at_once: bool) {
        let sample = if at_once { 0.0 } else { 1.0 };
        self.samples = self.samples.saturating_add(1);
        self.unanswered += (sample - self.unanswered) * (1.0 / f64::from(self.samples + 1)).max(GAIN);
    }

    /// Number of pings to send for the same chance of an answer that `pings` have without packet loss.
    pub(super) fn of_pings(self, pings: u32) -> u32 {
        ((f64::from(pings) * self.factor() * self.factor()).ceil() as u32).min(PINGS_MAX)
    }

    /// Number of datagrams to send so that one arrives on average. 1 on a normal network.
    pub(super) fn factor(self) -> f64 {
        let arriving = (1.0 - self.unanswered).max(0.0).sqrt();
        if 1.0 - arriving < IGNORED { 1.0 } else { (1.0 / arriving.max(f64::EPSILON)).min(FACTOR_MAX) }
    }
}

/// The members whose last answer came through a helper.
#[derive(Debug, Default)]
pub(super) struct IndirectMembers(BTreeSet<NodeKey>);

impl IndirectMembers {
    /// Notes an answer, and returns whether it says anything about packet loss.
    pub(super) fn is_sample(&mut self, member: NodeKey, is_direct: bool) -> bool {
        if is_direct {
            self.0.remove(&member);
            return true;
        }
        let is_first = self.0.insert(member);
        if self.0.len() > INDIRECT_MAX {
            self.0.pop_first();
        }
        is_first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_path_is_one_sample_and_few_are_remembered() {
        let mut members = IndirectMembers::default();
        let answers = [true, false, false, false, true, false];
        assert_eq!(
            answers.map(|is_direct| members.is_sample(NodeKey(1), is_direct)),
            [true, true, false, false, true, true]
        );
        assert!((2..10_000).all(|key| members.is_sample(NodeKey(key), false)));
        assert_eq!(members.0.len(), INDIRECT_MAX);
    }

    #[test]
    fn derives_loss_per_datagram_from_unanswered_pings() {
        for (lost, expected) in [(0.0, 1.0), (0.05, 1.0), (0.5, 2.0), (0.95, 3.0)] {
            let mut loss = Loss::default();
            let arrives = (1.0 - lost) * (1.0 - lost);
            let (mut owed, mut sum) = (0.0, 0.0);
            for n in 0..10_000 {
                owed += arrives;
                let at_once = owed >= 1.0;
                owed -= if at_once { 1.0 } else { 0.0 };
                loss.note(at_once);
                sum += if n >= 5_000 { loss.factor() / 5_000.0 } else { 0.0 };
            }
            assert!((sum - expected).abs() < 0.2, "{sum} at {lost}");
        }
    }
}
