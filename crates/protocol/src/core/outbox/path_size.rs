//! Paths that lose full-sized datagrams, usually because a tunnel on the way carries only smaller packets.
//!
//! An agent first assumes that every path carries `max_datagram_bytes`. If it receives no answer, it asks
//! again and limits the answer to [`DATAGRAM_BYTES_MIN`] bytes, which every usable path carries (RFC 9000,
//! section 14.1 assumes the same). The other agent applies this limit for a minute to everything that it
//! sends there. So only the agents on such a path use small datagrams, and a repaired path is soon used in
//! full again.

use crate::core::config::{Config, DATAGRAM_BYTES_MIN};
use crate::model::Instant;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a limit that another agent set applies.
const LIMITED_FOR: Duration = Duration::from_secs(60);
/// How long a path that lost large datagrams is assumed to lose them. After that, one exchange starts more
/// slowly.
const LOSSY_FOR: Duration = Duration::from_secs(3_600);
/// Lost answers before this assumption is made. A busy peer may be late with a few.
const LOST_MIN: u32 = 3;
/// Addresses in each of the two tables.
const ADDRESSES_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct PathSizes {
    /// The size of the largest datagram that reaches an address, and how long this limit applies.
    limits: BTreeMap<SocketAddr, (usize, Instant)>,
    /// Peers whose large datagrams may not arrive here.
    lossy: BTreeMap<SocketAddr, Lossy>,
}

#[derive(Debug)]
struct Lossy {
    /// Answers that arrived only when they were small, since the last large datagram.
    lost: u32,
    until: Instant,
}

impl PathSizes {
    /// The agent at `addr` receives datagrams of at most `bytes` bytes.
    pub(crate) fn limit(&mut self, addr: SocketAddr, bytes: u16, now: Instant) {
        make_room(&mut self.limits, addr, |(_, until)| *until);
        let bytes = usize::from(bytes).max(DATAGRAM_BYTES_MIN);
        self.limits.insert(addr, (bytes, now + LIMITED_FOR));
    }

    /// The size of the largest datagram to `addr` in bytes, including the seal if datagrams are encrypted.
    pub(crate) fn max_to(&self, addr: SocketAddr, config: &Config) -> usize {
        let all = config.max_datagram_bytes;
        self.limits.get(&addr).map_or(all, |(bytes, _)| all.min(*bytes))
    }

    /// An answer from `addr` arrived only after a smaller one was requested. Returns `true` when the agent
    /// starts to assume that large ones get lost.
    pub(crate) fn note_lost(&mut self, addr: SocketAddr, now: Instant) -> bool {
        make_room(&mut self.lossy, addr, |lossy| lossy.until);
        let lossy = self.lossy.entry(addr).or_insert(Lossy { lost: 0, until: now });
        lossy.lost = lossy.lost.saturating_add(1);
        lossy.until = now + LOSSY_FOR;
        lossy.lost == LOST_MIN
    }

    /// A datagram arrived from `addr` that is larger than what every path carries.
    pub(crate) fn note_large(&mut self, addr: SocketAddr) {
        self.lossy.remove(&addr);
    }

    /// Whether to request small answers from `addr` from the start.
    pub(crate) fn is_lossy(&self, addr: SocketAddr) -> bool {
        self.lossy.get(&addr).is_some_and(|lossy| lossy.lost >= LOST_MIN)
    }

    /// Drops expired entries.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.limits.retain(|_, (_, until)| *until > now);
        self.lossy.retain(|_, lossy| lossy.until > now);
    }
}

/// If the table is full, drops the entry that expires first.
fn make_room<T>(table: &mut BTreeMap<SocketAddr, T>, addr: SocketAddr, until: impl Fn(&T) -> Instant) {
    if table.len() >= ADDRESSES_MAX
        && !table.contains_key(&addr)
        && let Some(first) = table.iter().min_by_key(|(_, entry)| until(entry)).map(|(addr, _)| *addr)
    {
        table.remove(&first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u32) -> SocketAddr {
        SocketAddr::new(std::net::Ipv4Addr::from(n).into(), 7_946)
    }

    #[test]
    fn limit_applies_to_one_address_and_expires() {
        let (config, now) = (Config::default(), Instant::START);
        let mut sizes = PathSizes::default();
        sizes.limit(addr(1), 1_300, now);
        assert_eq!((sizes.max_to(addr(1), &config), sizes.max_to(addr(2), &config)), (1_300, 1_400));
        sizes.limit(addr(1), 9_000, now);
        sizes.limit(addr(2), 5, now);
        assert_eq!((sizes.max_to(addr(1), &config), sizes.max_to(addr(2), &config)), (1_400, 1_200));
        sizes.expire(now + LIMITED_FOR);
        assert_eq!(sizes.max_to(addr(2), &config), 1_400);
    }

    #[test]
    fn both_tables_are_bounded() {
        let mut sizes = PathSizes::default();
        for n in 0..5_000 {
            let now = Instant::START + Duration::from_millis(u64::from(n));
            sizes.limit(addr(n), 1_200, now);
            let noted: Vec<bool> = (0..4).map(|_| sizes.note_lost(addr(n), now)).collect();
            assert_eq!(noted, [false, false, true, false]);
        }
        assert_eq!((sizes.limits.len(), sizes.lossy.len()), (ADDRESSES_MAX, ADDRESSES_MAX));
        assert!(sizes.is_lossy(addr(4_999)) && !sizes.is_lossy(addr(1)));
        sizes.note_large(addr(4_999));
        assert!(!sizes.is_lossy(addr(4_999)));
    }
}
