//! The removals that seemed to be deregistrations, and that a crash list can still explain.
//!
//! A deletion can overtake the list. In a large incident that is the rule, because the list then exceeds a datagram and is pulled.

use super::removals::RemovedInstance;
use crate::model::{CrashCause, NodeKey};
use crate::view::table::Folded;
use std::collections::BTreeMap;

/// A further removal replaces the oldest.
pub(in crate::view) const UNEXPLAINED_MAX: usize = 10_000;
/// A crash list that comes later is not about this removal.
const UNEXPLAINED_FOR_MS: u64 = 10 * 60_000;

#[derive(Debug)]
struct UnexplainedRemoval {
    removed: RemovedInstance,
    at_ms: u64,
    /// It left its service without a primary. If that was on purpose, the service's earlier crashes no longer matter.
    is_final: bool,
}

#[derive(Debug, Default)]
pub(super) struct UnexplainedRemovals {
    by_number: BTreeMap<u64, UnexplainedRemoval>,
    /// By node and instance ID.
    numbers: BTreeMap<NodeKey, BTreeMap<String, u64>>,
}

impl UnexplainedRemovals {
    pub(super) fn add(&mut self, removed: RemovedInstance, is_final: bool, at_ms: u64) {
        let (owner, id) = (removed.node.key(), removed.instance.record.id().to_owned());
        self.forget(owner, &id);
        if self.by_number.len() >= UNEXPLAINED_MAX {
            self.forget_oldest();
        }
        let number = self.by_number.last_key_value().map_or(0, |(last, _)| last + 1);
        self.numbers.entry(owner).or_default().insert(id, number);
        self.by_number.insert(number, UnexplainedRemoval { removed, at_ms, is_final });
    }

    pub(super) fn forget(&mut self, owner: NodeKey, id: &str) {
        if let Some(number) = self.numbers.get(&owner).and_then(|numbers| numbers.get(id)) {
            self.take(*number);
        }
    }

    /// Takes the removals that a crash list of `owner` explains, the oldest first.
    pub(super) fn take_crashes(
        &mut self,
        owner: NodeKey,
        cause_of: &dyn Fn(&str) -> Option<CrashCause>,
    ) -> Vec<RemovedInstance> {
        let of_owner = self.numbers.get(&owner).into_iter().flatten();
        let mut listed: Vec<u64> =
            of_owner.filter(|(id, _)| cause_of(id).is_some()).map(|(_, number)| *number).collect();
        listed.sort_unstable();
        let Some(&first) = listed.first() else { return Vec::new() };
        let mut retired_at: BTreeMap<&Folded, u64> = BTreeMap::new();
        for (number, later) in self.by_number.range(first..) {
            if later.is_final && listed.binary_search(number).is_err() {
                retired_at.insert(&later.removed.service, *number);
            }
        }
        listed.retain(|number| {
            retired_at.get(&self.by_number[number].removed.service).is_none_or(|retired| retired < number)
        });
        listed.into_iter().filter_map(|number| self.take(number)).collect()
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        let is_old = |oldest: &UnexplainedRemoval| oldest.at_ms.abs_diff(now_ms) >= UNEXPLAINED_FOR_MS;
        while self.by_number.values().next().is_some_and(is_old) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        if let Some(&number) = self.by_number.keys().next() {
            self.take(number);
        }
    }

    fn take(&mut self, number: u64) -> Option<RemovedInstance> {
        let removed = self.by_number.remove(&number)?.removed;
        let owner = removed.node.key();
        let numbers = self.numbers.get_mut(&owner).expect("both maps have each removal");
        numbers.remove(removed.instance.record.id());
        if numbers.is_empty() {
            self.numbers.remove(&owner);
        }
        Some(removed)
    }
}
