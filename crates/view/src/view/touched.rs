//! The names that recent changes concern.
//!
//! Thousands of readers can wait for one name each. This log tells which of them a new view concerns, so a change
//! costs nothing for all others.

use super::table::Folded;
use imbl::Vector;

/// Maximum number of names in the log.
pub(super) const TOUCHED_MAX: usize = 1_024;

/// A name whose index may have risen.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Touched {
    /// A service, by its lower-case name.
    Service(Folded),
    /// A node, by its lower-case name.
    Node(Folded),
    /// Any name: one that does not exist, or a service whose ranks may have changed.
    Absent,
}

/// The latest names. A full log drops the oldest.
#[derive(Debug, Clone)]
pub(super) struct TouchLog {
    /// Each name with the index of the view in which it changed, oldest first.
    entries: Vector<(u64, Touched)>,
    /// The log has all names that changed after this index.
    complete_after: u64,
}

impl TouchLog {
    pub(super) fn new(seed: u64) -> Self {
        Self { entries: Vector::new(), complete_after: seed }
    }

    /// The names that changed after the view with this index. `None` if the log has already dropped some of them.
    pub(super) fn after(&self, index: u64) -> Option<impl Iterator<Item = &Touched>> {
        let newest = self.entries.iter().rev().take_while(move |(at, _)| *at > index);
        (index >= self.complete_after).then(|| newest.map(|(_, name)| name))
    }

    /// Adds the names that changed in the view with this index.
    pub(super) fn push(&mut self, index: u64, names: impl IntoIterator<Item = Touched>) {
        for name in names {
            if self.entries.len() == TOUCHED_MAX
                && let Some((dropped, _)) = self.entries.pop_front()
            {
                self.complete_after = dropped;
            }
            self.entries.push_back((index, name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::fold;

    fn names(log: &TouchLog, after: u64) -> Option<usize> {
        log.after(after).map(Iterator::count)
    }

    #[test]
    fn reports_when_it_has_dropped_names() {
        let mut log = TouchLog::new(7);
        assert_eq!((names(&log, 7), names(&log, 6)), (Some(0), None));
        log.push(8, [Touched::Absent, Touched::Service(fold("web"))]);
        log.push(9, [Touched::Node(fold("n1"))]);
        assert_eq!([7, 8, 9].map(|after| names(&log, after)), [Some(3), Some(1), Some(0)]);
        log.push(10, (0..TOUCHED_MAX - 2).map(|n| Touched::Service(fold(&n.to_string()))));
        assert_eq!(
            [7, 8, 9].map(|after| names(&log, after)),
            [None, Some(TOUCHED_MAX - 1), Some(TOUCHED_MAX - 2)]
        );
        log.push(11, (0..=TOUCHED_MAX).map(|n| Touched::Service(fold(&n.to_string()))));
        assert_eq!((names(&log, 10), names(&log, 11)), (None, Some(0)), "a view with more names than fit");
    }
}
