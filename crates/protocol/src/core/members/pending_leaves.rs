//! Requests to mark a member as left as soon as it has failed.
//!
//! An operator who removes a host for good often says so right after switching it off, before any member has
//! detected the failure. The agent that receives the request keeps it, and pings the member at once. If the
//! member answers, it is alive, and the request is refused. Otherwise the request waits until any agent marks
//! the member failed. It is dropped when the member turns out to be alive, or when its time is over.
//!
//! This module keeps the requests and their deadlines. It sends nothing, and it does not decide whether a
//! member has failed.

use crate::model::{Incarnation, Instant, NodeKey};
use crate::wire::frame::Epoch;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a request waits for the failure.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Pings that are sent before the member counts as silent.
const PINGS: u32 = 3;
/// Requests that are kept. When there are more, the oldest one that was reported as silent is dropped.
const PENDING_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy)]
struct PendingLeave {
    /// The epoch and incarnation of the member at the time of the request.
    epoch: (Epoch, Incarnation),
    prune: bool,
    began: Instant,
    /// How long the member has to answer.
    window: Duration,
    pings: u32,
    number: u8,
    is_reported: bool,
}

impl PendingLeave {
    fn due(&self) -> Instant {
        match self.pings {
            n if n < PINGS => self.began + self.window / PINGS * n,
            _ if !self.is_reported => self.began + self.window,
            _ => self.began + KEPT_FOR,
        }
    }
}

/// A request that is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FinishedLeave {
    /// Whether to forget the member.
    pub(crate) prune: bool,
    /// Whether the caller already knows that the member was silent.
    pub(crate) is_reported: bool,
}

/// What to do for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingLeaveStep {
    /// Ping the member with this number.
    Ping(NodeKey, u8),
    /// The member has not answered. The request now waits for its failure.
    Silent(NodeKey),
}

/// All requests of this agent's callers.
#[derive(Debug, Default)]
pub(crate) struct PendingLeaves {
    table: BTreeMap<NodeKey, PendingLeave>,
    number: u8,
}

impl PendingLeaves {
    /// Adds a request, or starts it again. The member has `window` to answer.
    pub(crate) fn add(
        &mut self,
        key: NodeKey,
        epoch: (Epoch, Incarnation),
        prune: bool,
        window: Duration,
        now: Instant,
    ) {
        if self.table.len() >= PENDING_MAX
            && let Some(oldest) =
                self.table.iter().min_by_key(|(_, w)| (!w.is_reported, w.began)).map(|(key, _)| *key)
        {
            self.table.remove(&oldest);
        }
        self.number = self.number.wrapping_add(1);
        let leave = PendingLeave {
            epoch,
            prune,
            began: now,
            window,
            pings: 0,
            number: self.number,
            is_reported: false,
        };
        self.table.insert(key, leave);
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.table.values().map(PendingLeave::due).min()
    }

    /// Returns the next thing that is due.
    pub(crate) fn run(&mut self, now: Instant) -> Option<PendingLeaveStep> {
        loop {
            let (&key, leave) = self.table.iter_mut().find(|(_, leave)| leave.due() <= now)?;
            if leave.pings < PINGS {
                leave.pings += 1;
                return Some(PendingLeaveStep::Ping(key, leave.number));
            }
            if !std::mem::replace(&mut leave.is_reported, true) {
                return Some(PendingLeaveStep::Silent(key));
            }
            self.table.remove(&key);
        }
    }

    /// The member has answered a ping. Returns whether the ping belonged to a request, which is then over.
    pub(crate) fn answered(&mut self, key: NodeKey, epoch: Epoch, number: u8) -> bool {
        let is_answer =
            self.table.get(&key).is_some_and(|leave| leave.epoch.0 == epoch && leave.number == number);
        is_answer && self.table.remove(&key).is_some()
    }

    /// The member is alive in this epoch and incarnation. If they are later than those of its request, it has
    /// restarted or refuted a suspicion. Then the request is over and is returned.
    pub(crate) fn seen_alive(&mut self, key: NodeKey, epoch: (Epoch, Incarnation)) -> Option<FinishedLeave> {
        let is_over = self.table.get(&key).is_some_and(|leave| epoch > leave.epoch);
        if is_over { self.failed(key) } else { None }
    }

    /// The member has failed or left. Returns the request that waited for this.
    pub(crate) fn failed(&mut self, key: NodeKey) -> Option<FinishedLeave> {
        self.table
            .remove(&key)
            .map(|PendingLeave { prune, is_reported, .. }| FinishedLeave { prune, is_reported })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: (Epoch, Incarnation) = (Epoch(7), 3);
    const WINDOW: Duration = Duration::from_millis(300);

    #[test]
    fn pings_a_silent_member_and_waits_a_minute_for_its_failure() {
        let mut pending = PendingLeaves::default();
        pending.add(NodeKey(1), EPOCH, true, WINDOW, Instant::START);
        let mut done = Vec::new();
        while let Some(at) = pending.next() {
            if let Some(due) = pending.run(at) {
                done.push((at.since_start().as_millis(), due));
            }
        }
        let ping = PendingLeaveStep::Ping(NodeKey(1), 1);
        assert_eq!(done, [(0, ping), (100, ping), (200, ping), (300, PendingLeaveStep::Silent(NodeKey(1)))]);
        assert_eq!(pending.failed(NodeKey(1)), None, "a minute is over");
    }

    #[test]
    fn answer_or_later_incarnation_ends_a_request() {
        let mut pending = PendingLeaves::default();
        let key = NodeKey(1);
        pending.add(key, EPOCH, false, WINDOW, Instant::START);
        assert!(!pending.answered(key, EPOCH.0, 9) && !pending.answered(key, Epoch(6), 1));
        assert_eq!(pending.seen_alive(key, EPOCH), None);
        assert!(pending.answered(key, EPOCH.0, 1));
        assert_eq!(pending.failed(key), None);
        for later in [(EPOCH.0, 4), (Epoch(8), 0)] {
            pending.add(key, EPOCH, false, WINDOW, Instant::START);
            assert_eq!(
                pending.seen_alive(key, later),
                Some(FinishedLeave { prune: false, is_reported: false })
            );
            assert_eq!(pending.failed(key), None);
        }
        pending.add(key, EPOCH, true, WINDOW, Instant::START);
        assert_eq!(pending.failed(key), Some(FinishedLeave { prune: true, is_reported: false }));
    }

    #[test]
    fn number_of_pending_requests_is_bounded() {
        let mut pending = PendingLeaves::default();
        for n in 0..=PENDING_MAX as u64 {
            pending.add(NodeKey(n), EPOCH, false, WINDOW, Instant::START + Duration::from_nanos(n));
        }
        assert_eq!((pending.table.len(), pending.failed(NodeKey(0))), (PENDING_MAX, None));
    }
}
