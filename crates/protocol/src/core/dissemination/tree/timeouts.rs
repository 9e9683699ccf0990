//! How long to wait for the acknowledgement of a branch: TCP's retransmission timeout (RFC 6298), for each zone.
//!
//! An agent sends to most members too rarely to know the round trip to each. Those to one zone are alike.

use std::collections::BTreeMap;
use std::time::Duration;

/// Timers have a granularity of a millisecond, and a receiver may have to wait for a CPU.
const TIMEOUT_MIN: Duration = Duration::from_millis(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(2);
/// Zones with an estimate of their own. The others use that of all zones together.
const ZONES_MAX: usize = 64;

#[derive(Debug, Clone, Copy)]
struct RoundTripEstimate {
    mean: Duration,
    deviation: Duration,
}

impl RoundTripEstimate {
    fn new(sample: Duration) -> Self {
        Self { mean: sample, deviation: sample / 2 }
    }

    fn add(&mut self, sample: Duration) {
        // One member that was stalled must not delay the retries for its whole zone. A lasting change still gets through.
        let sample = sample.min(self.timeout() * 2);
        self.deviation = (self.deviation * 3 + self.mean.abs_diff(sample)) / 4;
        self.mean = (self.mean * 7 + sample) / 8;
    }

    fn timeout(self) -> Duration {
        (self.mean + self.deviation * 4).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }
}

#[derive(Debug, Default)]
pub(super) struct AckTimeouts {
    zones: BTreeMap<u32, RoundTripEstimate>,
    all: Option<RoundTripEstimate>,
}

impl AckTimeouts {
    pub(super) fn add(&mut self, zone: u32, sample: Duration) {
        let sample = sample.min(TIMEOUT_MAX);
        match &mut self.all {
            Some(all) => all.add(sample),
            None => self.all = Some(RoundTripEstimate::new(sample)),
        }
        if let Some(estimate) = self.zones.get_mut(&zone) {
            estimate.add(sample);
        } else if self.zones.len() < ZONES_MAX {
            self.zones.insert(zone, RoundTripEstimate::new(sample));
        }
    }

    /// `None` before the first sample.
    pub(super) fn get(&self, zone: u32) -> Option<Duration> {
        self.zones.get(&zone).copied().or(self.all).map(RoundTripEstimate::timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn each_zone_has_its_own_timeout() {
        let mut timeouts = AckTimeouts::default();
        assert_eq!(timeouts.get(1), None);
        for n in 0..100 {
            timeouts.add(1, ms(1));
            timeouts.add(2, ms(70 + n % 2 * 20));
        }
        assert_eq!(timeouts.get(1), Some(TIMEOUT_MIN));
        assert!((ms(100)..ms(140)).contains(&timeouts.get(2).expect("measured")));
    }

    #[test]
    fn one_late_answer_matters_little_and_a_slower_network_is_learned() {
        let mut timeouts = AckTimeouts::default();
        (0..20).for_each(|_| timeouts.add(1, ms(1)));
        timeouts.add(1, ms(900));
        assert!(timeouts.get(1) < Some(ms(15)));
        (0..10).for_each(|_| timeouts.add(1, ms(200)));
        assert!(timeouts.get(1) > Some(ms(200)));
    }

    #[test]
    fn zones_are_bounded() {
        let mut timeouts = AckTimeouts::default();
        (0..1_000).for_each(|zone| timeouts.add(zone, ms(50)));
        assert_eq!(timeouts.zones.len(), ZONES_MAX);
        assert_eq!(timeouts.get(999), Some(ms(50)));
    }
}
