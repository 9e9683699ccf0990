//! Decides when the node publishes its own status.
//!
//! A node with peers publishes once a second, because counters and ages change all the time. A node that is alone
//! publishes only after a change, so that it can sleep.

use crate::model::Instant;
use std::time::Duration;

/// Interval at which the agent publishes its own status.
const STATUS_EVERY: Duration = Duration::from_secs(1);

/// The timer of the status.
#[derive(Debug)]
pub(super) struct StatusSchedule {
    /// The earliest time of the next status.
    at: Instant,
    is_stale: bool,
    has_peers: bool,
}

impl StatusSchedule {
    pub(super) const fn new(now: Instant) -> Self {
        Self { at: now, is_stale: true, has_peers: false }
    }

    /// When the next status is due.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        (self.has_peers || self.is_stale).then_some(self.at)
    }

    pub(super) fn published(&mut self, now: Instant) {
        self.at = now + STATUS_EVERY;
        self.is_stale = false;
    }

    /// Asks for a status at the next regular time.
    pub(super) const fn mark_stale(&mut self) {
        self.is_stale = true;
    }

    /// Asks for a status in this turn.
    pub(super) const fn expedite(&mut self, now: Instant) {
        self.is_stale = true;
        self.at = now;
    }

    pub(super) const fn set_has_peers(&mut self, has_peers: bool) {
        self.has_peers = has_peers;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::testing::NOW;

    fn just_published() -> StatusSchedule {
        let mut schedule = StatusSchedule::new(NOW);
        schedule.published(NOW);
        schedule
    }

    #[test]
    fn only_a_node_with_peers_wakes_up_without_a_change() {
        let mut schedule = just_published();
        assert_eq!(schedule.next_wake(), None);
        schedule.set_has_peers(true);
        assert_eq!(schedule.next_wake(), Some(NOW + STATUS_EVERY));
    }

    #[test]
    fn stale_status_waits_for_the_interval_unless_it_is_expedited() {
        let mut schedule = just_published();
        schedule.mark_stale();
        assert_eq!(schedule.next_wake(), Some(NOW + STATUS_EVERY));
        schedule.expedite(NOW);
        assert_eq!(schedule.next_wake(), Some(NOW));
    }
}
