//! The event queue, in one total order: by time, then by rank, then by order of scheduling.
//!
//! The order does not depend on addresses, hashes or allocation, so two runs of one seed pop the same items
//! in the same order.

use crate::model::Instant;
use std::collections::BTreeMap;

/// The order of items that are due at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EventPriority {
    /// Actions of the scenario come first.
    Plan,
    /// Datagrams are read before timers fire, as a shell under load should do.
    Datagram,
    /// Reports of closed ports.
    Report,
    /// Timers come last.
    Wake,
}

/// The position of an item in the order. It identifies the item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ScheduleKey {
    pub(crate) at: Instant,
    rank: EventPriority,
    sequence: u64,
}

/// The scheduled items.
pub(crate) struct EventSchedule<T> {
    items: BTreeMap<ScheduleKey, T>,
    sequence: u64,
}

impl<T> EventSchedule<T> {
    pub(crate) const fn new() -> Self {
        Self { items: BTreeMap::new(), sequence: 0 }
    }

    /// Schedules `item`. Pass the returned key to [`Self::cancel`] to remove it.
    pub(crate) fn push(&mut self, at: Instant, rank: EventPriority, item: T) -> ScheduleKey {
        self.sequence += 1;
        let key = ScheduleKey { at, rank, sequence: self.sequence };
        self.items.insert(key, item);
        key
    }

    /// Removes an item that is still scheduled.
    pub(crate) fn cancel(&mut self, key: ScheduleKey) -> Option<T> {
        self.items.remove(&key)
    }

    /// Removes and returns the next item if it is due at or before `until`.
    pub(crate) fn pop_until(&mut self, until: Instant) -> Option<(Instant, T)> {
        let first = self.items.first_entry()?;
        if first.key().at > until {
            return None;
        }
        let (key, item) = first.remove_entry();
        Some((key.at, item))
    }

    /// Number of scheduled items.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_ordered_by_time_then_rank_then_scheduling() {
        let mut q = EventSchedule::new();
        let at = Instant::from_nanos;
        q.push(at(5), EventPriority::Wake, "wake");
        q.push(at(5), EventPriority::Datagram, "first datagram");
        q.push(at(5), EventPriority::Datagram, "second datagram");
        q.push(at(5), EventPriority::Plan, "plan");
        let gone = q.push(at(1), EventPriority::Wake, "cancelled");
        q.push(at(9), EventPriority::Plan, "later");
        assert_eq!(q.cancel(gone), Some("cancelled"));
        let mut seen = Vec::new();
        while let Some((_, item)) = q.pop_until(at(8)) {
            seen.push(item);
        }
        assert_eq!(seen, ["plan", "first datagram", "second datagram", "wake"]);
        assert_eq!(q.len(), 1);
    }
}
