//! Decides when the node publishes its own status.
//!
//! A node with peers publishes once a second, because counters and ages change all the time. A node that is alone
//! publishes only after a change, so that it can sleep.

use crate::model::Instant;
use std::time::Duration;

/// Interval at which the agent publishes its own status.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long this agent waits for other members at its start, before it treats its own view as complete. The wait
/// is limited, because all others may be down.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

/// How much of its cluster's catalog a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CatalogProgress {
    Missing,
    /// The node is pulling tables from a member. This ends if the member stops responding.
    Arriving,
    Complete,
}

/// The timer of the status.
#[derive(Debug)]
pub(super) struct StatusSchedule {
    /// The earliest time of the next status.
    at: Instant,
    is_stale: bool,
    has_peers: bool,
    /// Until this time the view may lack entries that other members have.
    catch_up_by: Option<Instant>,
}

impl StatusSchedule {
    pub(super) const fn new(now: Instant) -> Self {
        Self { at: now, is_stale: true, has_peers: false, catch_up_by: None }
    }

    /// When the next status is due. The end of catching up depends on time alone, so the status is checked until
    /// then.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        (self.has_peers || self.is_stale || self.is_catching_up()).then_some(self.at)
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

    pub(super) fn begin_catch_up(&mut self, now: Instant) {
        self.catch_up_by = Some(now + CATCH_UP_MAX);
    }

    pub(super) const fn is_catching_up(&self) -> bool {
        self.catch_up_by.is_some()
    }

    /// Stops catching up if the view is complete, or if the time is over and no catalog is on its way.
    pub(super) fn check_catch_up(&mut self, progress: impl FnOnce() -> CatalogProgress, now: Instant) {
        let is_over = |by: &mut Instant| match progress() {
            CatalogProgress::Missing => *by <= now,
            CatalogProgress::Arriving => false,
            CatalogProgress::Complete => true,
        };
        if self.catch_up_by.take_if(is_over).is_some() {
            // Readers wait for this.
            self.expedite(now);
        }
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

    #[test]
    fn complete_view_ends_catching_up_and_is_published_at_once() {
        let mut schedule = just_published();
        schedule.begin_catch_up(NOW);
        schedule.check_catch_up(|| CatalogProgress::Missing, NOW);
        assert!(schedule.is_catching_up());
        assert_eq!(schedule.next_wake(), Some(NOW + STATUS_EVERY));
        schedule.check_catch_up(|| CatalogProgress::Complete, NOW);
        assert!(!schedule.is_catching_up());
        assert_eq!(schedule.next_wake(), Some(NOW));
    }

    #[test]
    fn catching_up_lasts_as_long_as_a_slow_catalog_takes() {
        let mut schedule = StatusSchedule::new(NOW);
        schedule.begin_catch_up(NOW);
        schedule.check_catch_up(|| CatalogProgress::Arriving, NOW + CATCH_UP_MAX * 2);
        assert!(schedule.is_catching_up());
    }

    #[test]
    fn catching_up_ends_even_if_no_member_responds() {
        let mut schedule = just_published();
        schedule.begin_catch_up(NOW);
        schedule.check_catch_up(|| CatalogProgress::Missing, NOW + CATCH_UP_MAX);
        assert!(!schedule.is_catching_up());
    }
}
