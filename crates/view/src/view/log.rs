//! A bounded log of recent changes, from which watchers that were disconnected can catch up.
//!
//! Sequence numbers are contiguous. They start at the agent's index seed, so the numbers of an earlier run
//! are lower than all numbers of this run. A full log drops its oldest change. It never blocks.

use super::events::EventName;
use super::table::{Check, Folded, Instance, MemberView};
use crate::model::{CheckStatus, Health, NodeName};
use imbl::Vector;
use std::sync::Arc;

/// Maximum number of changes in the log.
pub const CHANGES_MAX: usize = 8192;

/// What changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// A member appeared, or its status, address, generation or record changed.
    MemberChanged(Arc<MemberView>),
    /// A member was removed from the list.
    MemberRemoved(NodeName),
    /// An instance was added.
    InstanceAdded(Arc<Instance>, Health),
    /// The record of an instance changed, or a check of its node changed its health.
    InstanceChanged(Arc<Instance>, Health),
    /// An instance was removed.
    InstanceRemoved(Arc<Instance>),
    /// A check was added, or its status or description changed.
    CheckChanged {
        /// The new state of the check.
        check: Check,
        /// The previous status; `None` for a new check.
        previous: Option<CheckStatus>,
        /// Health of the instance or node that the check belongs to.
        health: Health,
    },
    /// A check was removed. There is no such change if the instance was removed with it.
    CheckRemoved {
        /// The last state of the check.
        check: Check,
        /// Health of the instance or node that the check belonged to.
        health: Health,
    },
}

/// A logged change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Sequence number: one more than that of the previous change.
    pub sequence: u64,
    /// The view index with which the change became visible.
    pub index: u64,
    /// The node on which the change happened.
    pub node: NodeName,
    /// The lower-case name of the service, for changes of instances and their checks.
    pub service: Option<Folded>,
    /// Sequence number among the changes of that service.
    pub service_sequence: u64,
    /// When this agent received the change, in milliseconds since 1970 by its own clock.
    pub at_unix_ms: u64,
    /// What changed.
    pub kind: ChangeKind,
}

/// The latest changes, at most [`CHANGES_MAX`].
#[derive(Debug, Clone)]
pub struct ChangeLog {
    entries: Vector<(Arc<Change>, EventName)>,
    last: u64,
}

impl ChangeLog {
    pub(super) fn new(seed: u64) -> Self {
        Self { entries: Vector::new(), last: seed }
    }

    /// Sequence number of the newest change; the seed if there is none.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The changes after `sequence`, oldest first. Returns `None` if the log has already dropped some of
    /// them, or if `sequence` is higher than the newest number.
    pub fn after(&self, sequence: u64) -> Option<impl Iterator<Item = &Arc<Change>>> {
        let missing = usize::try_from(self.last.checked_sub(sequence)?).ok()?;
        let skip = self.entries.len().checked_sub(missing)?;
        Some(self.entries.focus().narrow(skip..).into_iter().map(|(change, _)| change))
    }

    /// The newest changes, at most `most`, oldest first.
    pub fn newest(&self, most: usize) -> impl Iterator<Item = &Arc<Change>> {
        let skip = self.entries.len().saturating_sub(most);
        self.entries.focus().narrow(skip..).into_iter().map(|(change, _)| change)
    }

    /// The name of a change that is still in this log.
    pub fn event_of(&self, change: &Change) -> Option<EventName> {
        let newer = usize::try_from(self.last.checked_sub(change.sequence)?).ok()?;
        let (_, event) = self.entries.get(self.entries.len().checked_sub(newer + 1)?)?;
        Some(*event)
    }

    /// The changes of one service whose [`Change::service_sequence`] is higher than `sequence`, oldest first.
    /// `newest` is the number of its newest change. Returns `None` if the log has already dropped some of
    /// them, or if `sequence` is higher than `newest`.
    pub fn after_of_service(&self, service: &str, sequence: u64, newest: u64) -> Option<Vec<Arc<Change>>> {
        let missing = usize::try_from(newest.checked_sub(sequence)?).ok()?;
        let mut found: Vec<Arc<Change>> = self
            .entries
            .iter()
            .rev()
            .map(|(change, _)| change)
            .filter(|c| c.service.as_deref() == Some(service))
            .take(missing)
            .cloned()
            .collect();
        found.reverse();
        let whole = found.len() == missing
            && found.iter().zip(sequence + 1..).all(|(change, expected)| change.service_sequence == expected);
        whole.then_some(found)
    }

    /// Readers that are behind have to start over.
    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Appends a change and sets its `sequence` to the next number.
    pub(super) fn push(&mut self, mut change: Change, event: EventName) -> Arc<Change> {
        self.last += 1;
        change.sequence = self.last;
        if self.entries.len() == CHANGES_MAX {
            self.entries.pop_front();
        }
        let change = Arc::new(change);
        self.entries.push_back((Arc::clone(&change), event));
        change
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(service: Option<(&str, u64)>) -> Change {
        let node = NodeName::new("n1").expect("valid");
        Change {
            sequence: 0,
            index: 1,
            node: node.clone(),
            service: service.map(|(name, _)| Arc::from(name)),
            service_sequence: service.map_or(0, |(_, n)| n),
            at_unix_ms: 7,
            kind: ChangeKind::MemberRemoved(node),
        }
    }

    fn sequences(log: &ChangeLog, after: u64) -> Option<Vec<u64>> {
        Some(log.after(after)?.map(|c| c.sequence).collect())
    }

    #[test]
    fn sequence_numbers_are_contiguous_and_start_at_the_seed() {
        let mut log = ChangeLog::new(100);
        assert_eq!(sequences(&log, 100), Some(vec![]));
        assert_eq!(sequences(&log, 99), None, "a number of an earlier run");
        log.push(change(None), EventName::MemberRemoved);
        log.push(change(None), EventName::MemberRemoved);
        assert_eq!(sequences(&log, 100), Some(vec![101, 102]));
        assert_eq!(sequences(&log, 101), Some(vec![102]));
        assert_eq!(sequences(&log, 103), None, "the future");
        let newest = |most| log.newest(most).map(|c| c.sequence).collect::<Vec<_>>();
        assert_eq!((newest(0), newest(1), newest(9)), (vec![], vec![102], vec![101, 102]));
    }

    #[test]
    fn full_log_drops_the_oldest_change_and_reports_the_gap() {
        let mut log = ChangeLog::new(0);
        for _ in 0..=CHANGES_MAX {
            log.push(change(None), EventName::MemberRemoved);
        }
        assert_eq!(sequences(&log, 0), None);
        assert_eq!(sequences(&log, 1).map(|s| s.len()), Some(CHANGES_MAX));
    }

    #[test]
    fn finds_the_changes_of_one_service() {
        let mut log = ChangeLog::new(0);
        log.push(change(Some(("web", 1))), EventName::MemberRemoved);
        log.push(change(Some(("db", 1))), EventName::MemberRemoved);
        log.push(change(None), EventName::MemberRemoved);
        log.push(change(Some(("web", 2))), EventName::MemberRemoved);
        let of = |s: &str, after, newest| {
            log.after_of_service(s, after, newest)
                .map(|c| c.iter().map(|c| c.service_sequence).collect::<Vec<_>>())
        };
        assert_eq!(of("web", 0, 2), Some(vec![1, 2]));
        assert_eq!(of("web", 1, 2), Some(vec![2]));
        assert_eq!(of("web", 2, 2), Some(vec![]));
        assert_eq!(of("web", 3, 2), None);
        assert_eq!(of("cart", 0, 7), None, "the log no longer has the oldest changes");
    }
}
