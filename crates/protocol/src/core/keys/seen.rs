//! Replay protection: a window over the nonces of the last [`SEEN_MAX`] accepted datagrams.
//!
//! A ring holds the nonces, and a hash table with open addressing finds them. Only datagrams with a valid
//! seal enter the window, so nobody without a key can push nonces out of it. The hash depends on a secret, so
//! nobody can choose nonces that make the table slow.

use crate::wire::seal::NONCE_BYTES;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Datagrams whose replays are recognised.
pub(crate) const SEEN_MAX: usize = 16_384;
/// Slots of the table at first. The table doubles until the window is full.
const SLOTS_MIN: usize = 64;
/// A slot without a nonce. Other slots hold the place of their nonce in the ring.
const EMPTY: u32 = u32::MAX;

const _: () = assert!(SLOTS_MIN.is_power_of_two() && SEEN_MAX.is_power_of_two());

type Nonce = [u8; NONCE_BYTES];

#[derive(Debug)]
pub(crate) struct ReplayFilter {
    secret: u64,
    ring: Vec<Nonce>,
    /// The place of the oldest nonce in the ring. When the ring is full, the next nonce replaces it.
    oldest: usize,
    /// At least twice as many slots as nonces; a power of two.
    slots: Vec<u32>,
}

impl ReplayFilter {
    pub(crate) fn new(secret: u64) -> Self {
        Self { secret, ring: Vec::new(), oldest: 0, slots: vec![EMPTY; SLOTS_MIN] }
    }

    /// Adds a nonce. Returns `false` if it is in the window already.
    pub(crate) fn insert(&mut self, nonce: Nonce) -> bool {
        if self.find(&nonce).is_ok() {
            return false;
        }
        let place = if self.ring.len() < SEEN_MAX {
            self.ring.push(nonce);
            self.grow();
            self.ring.len() - 1
        } else {
            let place = self.oldest;
            self.forget(place);
            self.ring[place] = nonce;
            self.oldest = (place + 1) % SEEN_MAX;
            place
        };
        let slot = self.find(&nonce).expect_err("it is not there yet");
        self.slots[slot] = u32::try_from(place).expect("the window is small");
        true
    }

    /// The slot of a nonce, or the slot where it belongs.
    fn find(&self, nonce: &Nonce) -> Result<usize, usize> {
        let mut slot = self.home(nonce);
        loop {
            match self.slots[slot] {
                EMPTY => return Err(slot),
                place if self.ring[place as usize] == *nonce => return Ok(slot),
                _ => slot = self.next(slot),
            }
        }
    }

    /// The slot where the search for a nonce starts.
    fn home(&self, nonce: &Nonce) -> usize {
        xxh3_64_with_seed(nonce, self.secret) as usize & (self.slots.len() - 1)
    }

    const fn next(&self, slot: usize) -> usize {
        (slot + 1) & (self.slots.len() - 1)
    }

    /// Doubles the table when it is more than half full.
    fn grow(&mut self) {
        if self.ring.len() * 2 <= self.slots.len() {
            return;
        }
        self.slots = vec![EMPTY; self.slots.len() * 2];
        // The newest nonce is not in the table yet.
        for place in 0..self.ring.len() - 1 {
            let slot = self.find(&self.ring[place]).expect_err("nonces are there once");
            self.slots[slot] = u32::try_from(place).expect("the window is small");
        }
    }

    /// Removes the nonce at this place of the ring from the table and closes the gap, because a search ends
    /// at an empty slot (Knuth, TAOCP 6.4, algorithm R).
    fn forget(&mut self, place: usize) {
        let Ok(mut gap) = self.find(&self.ring[place]) else { return };
        let mut slot = gap;
        loop {
            self.slots[gap] = EMPTY;
            loop {
                slot = self.next(slot);
                if self.slots[slot] == EMPTY {
                    return;
                }
                let home = self.home(&self.ring[self.slots[slot] as usize]);
                // A nonce stays in its slot if its search starts between the gap and that slot.
                let mask = self.slots.len() - 1;
                if (slot.wrapping_sub(home) & mask) >= (slot.wrapping_sub(gap) & mask) {
                    break;
                }
            }
            self.slots[gap] = self.slots[slot];
            gap = slot;
        }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.ring.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeSet, VecDeque};

    fn nonce(n: u64) -> Nonce {
        let mut nonce = [0; NONCE_BYTES];
        nonce[..8].copy_from_slice(&n.to_le_bytes());
        nonce
    }

    /// Compares the window with a set and a queue at every step.
    #[test]
    fn recognises_exactly_the_nonces_in_the_window() {
        let mut seen = ReplayFilter::new(7);
        let (mut set, mut order) = (BTreeSet::new(), VecDeque::new());
        let mut state = 1_u64;
        for step in 0..120_000_u64 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            // New nonces, copies of recent ones, and some that left the window long ago.
            let n = nonce(if state >> 62 == 0 { (state >> 20) % (step + 1) } else { step });
            let is_new = set.insert(n);
            if is_new {
                order.push_back(n);
                if order.len() > SEEN_MAX {
                    set.remove(&order.pop_front().expect("it is full"));
                }
            }
            assert_eq!(seen.insert(n), is_new, "step {step}");
        }
        assert_eq!(seen.len(), SEEN_MAX);
        let used = seen.slots.iter().filter(|slot| **slot != EMPTY).count();
        assert_eq!((used, seen.slots.len()), (SEEN_MAX, 2 * SEEN_MAX));
    }
}
