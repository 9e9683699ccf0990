//! How long to wait for the acknowledgement of a branch.
//!
//! An agent sends to most members too rarely to know the round trip to each, but those to one zone are alike. A timeout follows
//! the faster half of a zone's members, with one vote for each. TCP's estimate (RFC 6298) would let a single host that pauses delay
//! the retries for all others, although here a retry can go to somebody else.

use crate::model::NodeKey;
use crate::wire::tree::TreePosition;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Timers have a granularity of a millisecond, and a receiver may have to wait for a CPU.
pub(super) const TIMEOUT_MIN: Duration = Duration::from_millis(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// Zones with an estimate. The others count as unmeasured.
const ZONES_MAX: usize = 256;
/// The members of a zone that count: those that have responded last.
const MEMBERS_MAX: usize = 12;

/// The latest round trips to some members of each zone.
#[derive(Debug, Default)]
pub(super) struct AckTimeouts(BTreeMap<u32, VecDeque<(NodeKey, Duration)>>);

impl AckTimeouts {
    pub(super) fn add(&mut self, member: TreePosition, sample: Duration) {
        if self.0.len() < ZONES_MAX || self.0.contains_key(&member.zone) {
            let samples = self.0.entry(member.zone).or_default();
            samples.retain(|(key, _)| *key != member.key);
            super::remember(samples, (member.key, sample.min(TIMEOUT_MAX)), MEMBERS_MAX);
        }
    }

    /// Twice the lower median. `None` before the first sample.
    pub(super) fn get(&self, zone: u32) -> Option<Duration> {
        let mut times: Vec<Duration> = self.0.get(&zone)?.iter().map(|(_, time)| *time).collect();
        times.sort_unstable();
        Some((times[(times.len() - 1) / 2] * 2).clamp(TIMEOUT_MIN, TIMEOUT_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    const fn member(zone: u32, key: u64) -> TreePosition {
        TreePosition { zone, key: NodeKey(key) }
    }

    #[test]
    fn each_zone_has_its_own_timeout() {
        let mut timeouts = AckTimeouts::default();
        for key in 0..100 {
            timeouts.add(member(1, key), ms(1));
            timeouts.add(member(2, key), ms(70 + key % 2 * 20));
        }
        assert_eq!([1, 2, 3].map(|zone| timeouts.get(zone)), [Some(TIMEOUT_MIN), Some(ms(140)), None]);
    }

    #[test]
    fn one_late_member_does_not_matter_and_a_slower_network_is_learned() {
        let mut timeouts = AckTimeouts::default();
        timeouts.add(member(1, 1), ms(1));
        (0..100).for_each(|_| timeouts.add(member(1, 2), ms(900)));
        assert_eq!(timeouts.get(1), Some(TIMEOUT_MIN));
        (3..10).for_each(|key| timeouts.add(member(1, key), ms(200)));
        assert_eq!(timeouts.get(1), Some(ms(400)));
    }

    #[test]
    fn zones_and_members_are_bounded() {
        let mut timeouts = AckTimeouts::default();
        (0..20_000).for_each(|key| timeouts.add(member(key % 1_000, key.into()), ms(50)));
        assert_eq!(timeouts.0.values().map(VecDeque::len).sum::<usize>(), ZONES_MAX * MEMBERS_MAX);
    }
}
