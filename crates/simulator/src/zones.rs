//! Counts the bytes that hosts send from one zone to another, which clouds charge for.

use crate::HostId;
use std::collections::BTreeMap;

/// The zone of each host, and the traffic between zones.
#[derive(Debug, Default)]
pub(crate) struct ZoneTraffic {
    /// The number of each region and zone.
    numbers: BTreeMap<[Option<String>; 2], usize>,
    of_host: Vec<usize>,
    bytes: u64,
}

impl ZoneTraffic {
    /// Puts a host into the zone that its tags name. Hosts without these tags form one zone.
    pub(crate) fn place(&mut self, host: HostId, tags: &BTreeMap<String, String>) {
        let next = self.numbers.len();
        let number =
            *self.numbers.entry(["region", "zone"].map(|key| tags.get(key).cloned())).or_insert(next);
        self.of_host.resize(self.of_host.len().max(host.index() + 1), number);
        self.of_host[host.index()] = number;
    }

    pub(crate) fn count(&mut self, from: HostId, to: HostId, bytes: usize) {
        if self.of_host.get(from.index()) != self.of_host.get(to.index()) {
            self.bytes += bytes as u64;
        }
    }

    /// Bytes that were sent to another zone, including those that got lost.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }
}
