//! Measures for how long the peer of one connection has acknowledged nothing.
//!
//! Time alone would mislead. An idle connection expects no acknowledgement, a server that does not read still acknowledges, and the
//! proxy may have been suspended. After a pause, the kernel also waits for its next retransmission although the peer is back. So
//! only the time between samples with an unanswered transmission counts, and a late transmission must have gone unanswered too.

use shoal::host::os::sock_diag::TcpProgress;
use std::time::Duration;

/// The interval of keepalive probes that get no answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A longer gap between two samples counts only this much.
const GAP_MAX: Duration = Duration::from_millis(500);
/// The kernel measures the time since an acknowledgement in ticks.
const CLOCK_SLACK: Duration = Duration::from_millis(20);
/// Two window probes can be minutes apart, and both be lost by chance.
const UNANSWERED_MIN: u32 = 3;
/// The kernel counts in eight bits. From this count on, the next sample may have wrapped around.
const WRAPS_FROM: u32 = 240;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PeerSilence {
    length: Duration,
    unanswered: u32,
    /// The `length` when the latest transmission was noticed.
    latest_at: Duration,
    /// The same for the latest one that has had time to be answered.
    proven: Duration,
}

impl PeerSilence {
    /// `elapsed` is the time since the previous sample.
    pub(super) fn note(&mut self, mut progress: TcpProgress, elapsed: Duration) {
        if self.unanswered >= WRAPS_FROM && progress.since_ack >= self.length / 2 {
            progress.unanswered = self.unanswered + progress.unanswered.wrapping_sub(self.unanswered) % 256;
        }
        if progress.unanswered == 0 {
            *self = Self::default();
        } else if !self.has_begun() || progress.since_ack <= elapsed + CLOCK_SLACK {
            // With nothing to send, these are keepalive probes, and their number tells when the first was sent.
            let length = if progress.queued == 0 {
                PROBE_INTERVAL * (progress.unanswered - 1)
            } else {
                Duration::ZERO
            };
            *self =
                Self { length, unanswered: progress.unanswered, latest_at: length, proven: Duration::ZERO };
        } else {
            self.length += elapsed.min(GAP_MAX);
            if self.length > self.latest_at + progress.rtt && self.unanswered >= UNANSWERED_MIN {
                self.proven = self.latest_at;
            }
            if progress.unanswered != self.unanswered {
                // The one before has had the kernel's whole timeout.
                if self.unanswered >= UNANSWERED_MIN {
                    self.proven = self.latest_at;
                }
                (self.unanswered, self.latest_at) = (progress.unanswered, self.length);
            }
        }
    }

    /// Whether the last sample had an unanswered transmission.
    pub(super) const fn has_begun(&self) -> bool {
        self.unanswered > 0
    }

    /// Whether too many transmissions are unanswered for that to be chance.
    pub(super) const fn is_certain(&self) -> bool {
        self.unanswered >= UNANSWERED_MIN
    }

    /// Whether it has lasted long enough to share in what another connection to the same peer has proven.
    pub(super) fn confirms_another(&self) -> bool {
        self.length >= PROBE_INTERVAL
    }

    /// How long ago the latest transmission was sent that is known to be unanswered.
    pub(super) fn age_of_proof(&self) -> Duration {
        self.length - self.proven
    }

    /// Whether the silence has lasted for `wait`. A transmission in the last quarter of that time, or later, must be unanswered.
    pub(super) fn has_lasted(&self, wait: Duration) -> bool {
        self.length >= wait && self.proven >= wait * 3 / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_MS: u64 = 100;
    const WAIT: Duration = Duration::from_secs(3);

    /// When the silence counts, if the peer answers nothing that is sent before `back_ms`.
    fn counts_at_ms(sent_ms: &[u64], queued: u32, back_ms: u64) -> Option<u64> {
        let mut silence = PeerSilence::default();
        (1..300).map(|sample| sample * SAMPLE_MS).find(|now_ms| {
            let sent = Vec::from_iter(sent_ms.iter().filter(|at| *at < now_ms));
            let is_answered = sent.iter().any(|at| **at >= back_ms);
            let unanswered = if is_answered { 0 } else { sent.len() as u32 };
            let since_ack = Duration::from_millis(now_ms + 5_000);
            silence.note(
                TcpProgress { queued, unanswered, since_ack, ..TcpProgress::default() },
                Duration::from_millis(SAMPLE_MS),
            );
            silence.has_lasted(WAIT)
        })
    }

    #[test]
    fn pause_of_two_seconds_never_counts_and_a_dead_peer_does_soon() {
        for timeout_ms in 200..1_000 {
            let retransmissions = Vec::from_iter((0..8).map(|number| timeout_ms * ((1 << number) - 1)));
            assert_eq!(counts_at_ms(&retransmissions, 1, 2_000), None, "{timeout_ms} ms");
            let at_ms = counts_at_ms(&retransmissions, 1, u64::MAX).unwrap();
            assert!((3_000..5_700).contains(&at_ms), "{timeout_ms} ms: {at_ms}");
        }
        let probes = Vec::from_iter((0..30).map(|number| number * 1_010));
        assert_eq!([2_000, u64::MAX].map(|back_ms| counts_at_ms(&probes, 0, back_ms)), [None, Some(3_200)]);
    }

    #[test]
    fn silence_outlasts_the_kernels_counter_and_ends_with_an_acknowledgement() {
        let (mut silence, day) = (PeerSilence::default(), Duration::from_hours(24));
        for sample in 0..=2 * day.as_secs() as u32 {
            let progress = TcpProgress {
                unanswered: (1 + sample / 2) % 256,
                since_ack: GAP_MAX * (10 + sample),
                ..TcpProgress::default()
            };
            silence.note(progress, GAP_MAX);
        }
        assert!(silence.has_lasted(day));

        silence.note(TcpProgress::default(), GAP_MAX);

        assert!(!silence.has_begun());
    }

    #[test]
    fn two_lost_window_probes_do_not_count() {
        assert_eq!(counts_at_ms(&[0, 10_000], 1, u64::MAX), None);
    }

    #[test]
    fn busy_peer_that_keeps_acknowledging_is_not_silent() {
        let mut silence = PeerSilence::default();
        for sample in 0..100 {
            let progress = TcpProgress { queued: 1, unanswered: 3 + sample % 2, ..TcpProgress::default() };
            silence.note(progress, GAP_MAX);
            assert!(!silence.has_lasted(WAIT));
        }
    }

    #[test]
    fn suspension_of_the_proxy_does_not_count() {
        let (mut silence, hour) = (PeerSilence::default(), Duration::from_hours(1));
        for unanswered in 1..5 {
            silence.note(
                TcpProgress { queued: 1, unanswered, since_ack: hour * 9, ..TcpProgress::default() },
                hour,
            );
        }
        assert!(!silence.has_lasted(WAIT));
    }
}
