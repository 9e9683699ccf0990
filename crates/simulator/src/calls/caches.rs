//! Which cache holds which keys.
//!
//! Keys are divided among a fixed number of places, and each place is held by one instance. A control plane on
//! one host watches the catalog through its agent. When the instance of a place is no longer usable, it gives
//! the place to a spare instance, which is empty. An instance that comes back is a spare one and is emptied as
//! well, because what it holds may be out of date.

use super::Cache;
use crate::HostId;
use crate::model::Instant;
use std::net::SocketAddr;
use std::time::Duration;

/// What asking a cache for a key leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheLookup {
    Kept,
    /// The cache lacks the key, or does not answer. The caller knows it after this time.
    Missing {
        after: Duration,
    },
}

struct CacheNode {
    addr: SocketAddr,
    /// Start of the program that holds the keys; `None` until it was first asked.
    since: Option<Instant>,
    /// One bit for each key of this place.
    kept: Vec<u64>,
}

/// The places of the caches of one service.
pub(super) struct HashRing {
    /// The host of the control plane.
    pub(super) watcher: HostId,
    keys: u32,
    members: Option<usize>,
    /// The usable instances at the last refresh.
    usable: Vec<SocketAddr>,
    places: Vec<Option<CacheNode>>,
}

impl HashRing {
    pub(super) const fn new(watcher: HostId, cache: &Cache) -> Self {
        Self { watcher, keys: cache.keys, members: cache.members, usable: Vec::new(), places: Vec::new() }
    }

    /// Replaces the instances that are no longer usable. At first, all places are given to warm caches.
    pub(super) fn refresh(&mut self, usable: &[SocketAddr]) {
        if self.usable == usable {
            return;
        }
        self.usable = usable.to_vec();
        let is_first = self.places.is_empty();
        if is_first {
            self.places.resize_with(self.members.unwrap_or(usable.len()), || None);
        }
        for place in &mut self.places {
            if place.as_ref().is_some_and(|place| !usable.contains(&place.addr)) {
                *place = None;
            }
        }
        if self.places.iter().all(Option::is_some) {
            return;
        }
        let words = (self.keys as usize).div_ceil(self.places.len()).div_ceil(64);
        let held: Vec<SocketAddr> = self.places.iter().flatten().map(|place| place.addr).collect();
        let mut spare = usable.iter().filter(|addr| !held.contains(addr));
        for place in self.places.iter_mut().filter(|place| place.is_none()) {
            let Some(&addr) = spare.next() else { return };
            let kept = vec![if is_first { u64::MAX } else { 0 }; words];
            *place = Some(CacheNode { addr, since: None, kept });
        }
    }

    /// Place, word and bit of a key.
    fn position(&self, key: u32) -> (usize, usize, u64) {
        let key = (key % self.keys) as usize;
        let count = self.places.len().max(1);
        let inside = key / count;
        (key % count, inside / 64, 1 << (inside % 64))
    }

    /// The instance that holds this key; `None` if its place is empty.
    pub(super) fn holder(&self, key: u32) -> Option<SocketAddr> {
        Some(self.places.get(self.position(key).0)?.as_ref()?.addr)
    }

    /// Looks the key up at its instance, whose program has run since `since`. A new program has no keys.
    pub(super) fn find(&mut self, key: u32, since: Instant) -> CacheLookup {
        let missing = CacheLookup::Missing { after: Duration::ZERO };
        let (place, word, bit) = self.position(key);
        let Some(Some(place)) = self.places.get_mut(place) else { return missing };
        let started = *place.since.get_or_insert(since);
        if started != since {
            place.since = Some(since);
            place.kept.fill(0);
        }
        if place.kept[word] & bit == 0 { missing } else { CacheLookup::Kept }
    }

    /// Stores the key at its instance.
    pub(super) fn fill(&mut self, key: u32) {
        let (place, word, bit) = self.position(key);
        if let Some(Some(place)) = self.places.get_mut(place) {
            place.kept[word] |= bit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(number: u8) -> SocketAddr {
        ([10, 0, 0, number], 80).into()
    }

    fn kept(ring: &mut HashRing) -> usize {
        (0..100).filter(|key| ring.find(*key, Instant::START) == CacheLookup::Kept).count()
    }

    #[test]
    fn spare_cache_takes_the_place_of_one_that_vanished_and_is_empty() {
        let cache = Cache { keys: 100, members: Some(4), behind: "db".to_owned() };
        let mut ring = HashRing::new(HostId(0), &cache);
        assert_eq!(ring.holder(7), None);
        let all: Vec<SocketAddr> = (0..5).map(addr).collect();
        ring.refresh(&all);
        assert_eq!(kept(&mut ring), 100);
        ring.refresh(&all[1..]);
        assert_eq!((ring.holder(0), kept(&mut ring)), (Some(addr(4)), 75));
        ring.fill(0);
        assert_eq!(kept(&mut ring), 76);
        // The first is spare now, and keeps nothing when it replaces another.
        ring.refresh(&all);
        assert_eq!(kept(&mut ring), 76);
        ring.refresh(&[0, 2, 3, 4].map(addr));
        assert_eq!((ring.holder(1), kept(&mut ring)), (Some(addr(0)), 51));
        ring.refresh(&[]);
        assert_eq!((ring.holder(1), kept(&mut ring)), (None, 0));
    }

    #[test]
    fn restarted_cache_is_empty() {
        let cache = Cache { keys: 100, members: None, behind: "db".to_owned() };
        let mut ring = HashRing::new(HostId(0), &cache);
        ring.refresh(&[addr(0), addr(1)]);
        assert_eq!(kept(&mut ring), 100);
        assert_ne!(ring.find(0, Instant::from_nanos(5)), CacheLookup::Kept);
        assert_eq!(ring.find(1, Instant::START), CacheLookup::Kept);
    }
}
