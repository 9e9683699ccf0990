//! Finds equal values among a known number. Unlike the standard hash table it needs no random key, and each value has a fixed slot.

/// A hash table with linear probing, which is at most half full.
pub(super) struct SlotTable<'a, T>(Vec<Option<&'a T>>);

impl<'a, T: PartialEq> SlotTable<'a, T> {
    pub(super) fn new(values_max: usize) -> Self {
        Self(vec![None; (2 * values_max).next_power_of_two()])
    }

    pub(super) const fn slots(&self) -> usize {
        self.0.len()
    }

    /// Returns the slot of a value, and whether it is new. Equal values must have the same `digest`.
    pub(super) fn insert(&mut self, value: &'a T, digest: u64) -> (usize, bool) {
        let mask = self.0.len() - 1;
        let mut slot = digest as usize & mask;
        while self.0[slot].is_some_and(|other| other != value) {
            slot = (slot + 1) & mask;
        }
        (slot, self.0[slot].replace(value).is_none())
    }
}
