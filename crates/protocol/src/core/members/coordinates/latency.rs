//! The median of a member's last round-trip times.
//!
//! A single delayed datagram must not displace a coordinate, so the median of the last three samples counts
//! (Ledlie, Gardner, Seltzer: "Network Coordinates in the Wild", NSDI 2007, section 4.1).

use std::time::Duration;

const SAMPLES: usize = 3;

#[derive(Debug, Clone, Default)]
pub(super) struct LatencyFilter {
    /// Newest first; `None` for samples that are still missing.
    last: [Option<Duration>; SAMPLES],
}

impl LatencyFilter {
    /// Adds a sample and returns the median of the last three; of two samples, the greater one.
    pub(super) fn add(&mut self, rtt: Duration) -> Duration {
        self.last.rotate_right(1);
        self.last[0] = Some(rtt);
        let mut sorted = self.last;
        // Missing samples come first.
        sorted.sort_unstable();
        let missing = sorted.iter().filter(|sample| sample.is_none()).count();
        sorted[missing + (SAMPLES - missing) / 2].expect("there is one by now")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_one_late_answer_of_three() {
        let ms = Duration::from_millis;
        let mut latency = LatencyFilter::default();
        let medians = [5, 7, 900, 6, 5, 5].map(|sample| latency.add(ms(sample)).as_millis());
        assert_eq!(medians, [5, 7, 7, 7, 6, 5]);
    }
}
