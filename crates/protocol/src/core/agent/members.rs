//! What this agent believes about each member.

use super::Agent;
use crate::core::lifecycle::join::ADDRESSES_MAX;
use std::collections::BTreeSet;
use std::net::SocketAddr;

impl Agent {
    // ---- getters

    /// Addresses to try after a restart: live members first, then join addresses and failed members. At most
    /// 256.
    pub fn address_book(&self) -> Vec<SocketAddr> {
        let peers = self.members.peers();
        let live = peers.live().iter().filter_map(|k| peers.get(*k)).map(|p| p.addr);
        let failed = peers.failed().map(|(_, p)| p.addr);
        let mut seen = BTreeSet::new();
        live.take(ADDRESSES_MAX / 2)
            .chain(self.join.addresses())
            .chain(failed)
            .filter(|a| *a != self.cx.own.addr() && seen.insert(*a))
            .take(ADDRESSES_MAX)
            .collect()
    }

    // ---- changes
}
