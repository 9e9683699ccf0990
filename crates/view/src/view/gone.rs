//! Change indexes of removed names.
//!
//! A blocking query for an absent name needs an index that rises when the name is removed, but not when other
//! names come and go. So this module stores the index of each removal. If there are too many, it evicts the
//! oldest. All evicted and unknown names share the index of the newest evicted removal. This can wake a query
//! unnecessarily, but it never misses a change.

use super::table::Folded;
use imbl::{OrdMap, Vector};

/// Maximum number of removed names with an index of their own.
pub(super) const GONE_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RemovalMark {
    /// Index of the removal.
    pub(super) index: u64,
    /// Number of changes logged under the name until then.
    pub(super) sequence: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Gone {
    marks: OrdMap<Folded, RemovalMark>,
    /// Removals, oldest first. If a name returns, its entry here stays until it is evicted.
    order: Vector<(u64, Folded)>,
    floor: RemovalMark,
}

impl Gone {
    pub(super) fn new(seed: u64) -> Self {
        let floor = RemovalMark { index: seed, sequence: seed };
        Self { marks: OrdMap::new(), order: Vector::new(), floor }
    }

    /// The index and the sequence number of an absent `name`.
    pub(super) fn get(&self, name: &str) -> RemovalMark {
        self.marks.get(name).copied().unwrap_or(self.floor)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.marks.contains_key(name)
    }

    /// Removes the mark of a name that exists again, and returns it.
    pub(super) fn take(&mut self, name: &str) -> RemovalMark {
        self.marks.remove(name).unwrap_or(self.floor)
    }

    /// Stores the mark of a removed name. Returns whether the index of unknown names may have risen.
    pub(super) fn put(&mut self, name: Folded, mark: RemovalMark) -> bool {
        let before = self.floor;
        self.marks.insert(name.clone(), mark);
        self.order.push_back((mark.index, name));
        while self.order.len() > GONE_MAX {
            let Some((index, name)) = self.order.pop_front() else { break };
            let Some(mark) = self.marks.get(&*name).copied() else { continue };
            if mark.index == index {
                self.marks.remove(&*name);
                self.floor.index = self.floor.index.max(mark.index);
                self.floor.sequence = self.floor.sequence.max(mark.sequence);
            }
        }
        self.floor != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::table::fold;

    #[test]
    fn removed_names_keep_their_own_index_until_eviction() {
        let mut gone = Gone::new(10);
        assert_eq!(gone.get("a").index, 10);
        gone.put(fold("a"), RemovalMark { index: 20, sequence: 3 });
        gone.put(fold("b"), RemovalMark { index: 30, sequence: 40 });
        assert_eq!(gone.get("a").index, 20);
        assert_eq!(gone.get("never").index, 10);
        for i in 0..GONE_MAX {
            gone.put(fold(&format!("x{i}")), RemovalMark { index: 100 + i as u64, sequence: 1 });
        }
        assert_eq!(gone.get("a").index, 30, "forgotten names share the newest forgotten removal");
        assert_eq!(gone.get("never"), RemovalMark { index: 30, sequence: 40 });
    }

    #[test]
    fn returning_names_are_not_evicted_by_their_old_entry() {
        let mut gone = Gone::new(0);
        gone.put(fold("a"), RemovalMark { index: 1, sequence: 0 });
        assert_eq!(gone.take("a").index, 1);
        for i in 0..GONE_MAX - 1 {
            gone.put(fold(&format!("x{i}")), RemovalMark { index: 2, sequence: 0 });
        }
        gone.put(fold("a"), RemovalMark { index: 3, sequence: 0 });
        assert_eq!(gone.get("a").index, 3);
        assert_eq!(gone.get("never").index, 0);
    }
}
