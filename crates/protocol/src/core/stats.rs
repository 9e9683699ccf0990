//! The counters of an agent, for metrics and status.

use crate::model::Instant;
use crate::wire::frame::KINDS;
use std::collections::BTreeMap;
use std::time::Duration;

/// Upper bounds of the histogram in [`Ages`], in microseconds.
pub const AGE_BOUNDS_US: [u64; 14] = [
    1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    10_000_000, 60_000_000,
];

/// A histogram of how old the changes of other nodes were when they arrived here as rumours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ages {
    /// The number of ages up to each of [`AGE_BOUNDS_US`] and above the previous bound.
    pub counts: [u64; AGE_BOUNDS_US.len()],
    /// The number of all ages, including those above the last bound.
    pub count: u64,
    /// The sum of all ages, in microseconds.
    pub sum_us: u64,
}

impl Ages {
    /// Counts one age.
    pub fn add(&mut self, age: Duration) {
        let us = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
        if let Some(count) = self.counts.get_mut(AGE_BOUNDS_US.partition_point(|bound| *bound < us)) {
            *count += 1;
        }
        self.count += 1;
        self.sum_us = self.sum_us.saturating_add(us);
    }

    /// Each bound in microseconds, with the number of ages up to it.
    pub fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        let sums = self.counts.iter().scan(0, |sum, count| {
            *sum += count;
            Some(*sum)
        });
        AGE_BOUNDS_US.into_iter().zip(sums.collect::<Vec<u64>>())
    }
}

/// The number of frames and their bytes, by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameCounts {
    known: [(u64, u64); KINDS.len()],
    unknown: (u64, u64),
}

impl Default for FrameCounts {
    fn default() -> Self {
        Self { known: [(0, 0); KINDS.len()], unknown: (0, 0) }
    }
}

impl FrameCounts {
    pub(crate) fn add(&mut self, frames: impl Iterator<Item = (u8, usize)>) {
        for (kind, bytes) in frames {
            let at = KINDS.iter().position(|(known, _)| *known == kind);
            let count = at.and_then(|at| self.known.get_mut(at)).unwrap_or(&mut self.unknown);
            count.0 += 1;
            count.1 += bytes as u64;
        }
    }

    /// The name of each kind, with the number of its frames and their bytes.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64, u64)> {
        let words = KINDS.iter().map(|(_, word)| *word).chain(["unknown"]);
        words
            .zip(self.known.iter().chain([&self.unknown]))
            .map(|(word, (frames, bytes))| (word, *frames, *bytes))
    }
}

/// Counters since the start, and a few current values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Datagrams received, dropped ones included.
    pub datagrams_received: u64,
    /// Bytes in these datagrams.
    pub bytes_received: u64,
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Bytes in these datagrams.
    pub bytes_sent: u64,
    /// The frames in sent datagrams.
    pub frames_sent: FrameCounts,
    /// The frames in received datagrams that could be opened.
    pub frames_received: FrameCounts,
    /// Datagrams and frames that were dropped, by reason.
    pub dropped: BTreeMap<&'static str, u64>,
    /// Probes started.
    pub probes_sent: u64,
    /// Probes that went unanswered, both directly and through other members.
    pub probes_failed: u64,
    /// Times that a member became suspect on this agent.
    pub suspicions_raised: u64,
    /// Times that a suspect was marked failed.
    pub suspicions_confirmed: u64,
    /// Times that a suspect turned out to be alive.
    pub suspicions_refuted: u64,
    /// Times that this node started a new epoch because others had marked the old one failed.
    pub rejoins: u64,
    /// How old the changes of other nodes were when they arrived as rumours.
    pub propagation: Ages,
    /// Rumours that were queued.
    pub rumours_queued: u64,
    /// Times that a rumour was sent.
    pub rumours_sent: u64,
    /// Rumours that were dropped because the queue was full.
    pub rumours_shed: u64,
    /// Rumours that are waiting now.
    pub rumours_waiting: usize,
    /// Repair sessions that were started.
    pub sync_rounds: u64,
    /// Entries that arrived by repair.
    pub sync_records: u64,
    /// Records that are relayed but not shown.
    pub records_hidden: usize,
    /// When a peer's digest last differed from the local one.
    pub last_difference: Option<Instant>,
    /// When a datagram of a peer last arrived.
    pub last_heard: Option<Instant>,
    /// The local health score, from 0 (healthy) to `health_max`. It is always 0 if membership does not use
    /// local health.
    pub local_health: u32,
    /// Members that were asked to help with a probe and did not reply at all.
    pub nacks_missed: u64,
    /// Updates of this node's network coordinate.
    pub coordinate_updates: u64,
    /// Times that the coordinate diverged and was reset.
    pub coordinate_resets: u64,
    /// Members with a known network coordinate.
    pub coordinates_known: usize,
    /// Members that were probed out of turn: suspects by their witnesses, and members at addresses where a
    /// kernel reported no listener. These are SWIM probes, not health checks.
    pub checks: u64,
    /// Flapping members, which keep failing and coming back.
    pub members_held: usize,
    /// Checks that this host's agent runs.
    pub probes_scheduled: usize,
    /// Runs of these checks that were started.
    pub probe_runs: u64,
    /// Checks of this host that are reported to others as worse than they are, because they keep changing.
    pub checks_held: usize,
    /// Cookies that were sent to unproven addresses.
    pub challenges: u64,
    /// Accepted encryption keys; 0 without encryption.
    pub keys: usize,
    /// Times that probing had to be restarted. Anything but 0 is a bug.
    pub watchdog: u64,
}
