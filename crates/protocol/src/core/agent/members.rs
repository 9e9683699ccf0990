//! What this agent believes about each member.

use super::Agent;
use crate::core::event::Event;
use crate::core::lifecycle::join::ADDRESSES_MAX;
use crate::model::NodeKey;
use crate::wire::frame::Liveness;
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

    /// Adapts the catalog to the new state of a member.
    pub(super) fn follow_member(&mut self, key: NodeKey) {
        if let Some(peer) = self.members.peers().get(key) {
            match peer.state {
                Liveness::Alive | Liveness::Suspect => self.catalog.readmit(key, peer.epoch.generation()),
                Liveness::Left => self.drop_services_of(key),
                Liveness::Down => {}
            }
        }
        self.touch(key);
    }

    pub(super) fn forget_owner(&mut self, key: NodeKey) {
        for entry in self.catalog.forget(key) {
            self.cx.out.emit(Event::EntryChanged(key, entry));
        }
        self.gossip.repair.caught_up(key);
        self.touch(key);
        self.gossip.packed_readers.forget(key);
    }

    /// Drops the services of a member that left. The table may already be that of a later process, as when
    /// one of two nodes with the same name leaves.
    fn drop_services_of(&mut self, key: NodeKey) {
        let left = self.members.peers().get(key).map(|peer| peer.epoch.generation());
        if self.catalog.owner(key).is_some_and(|owner| Some(owner.generation()) > left) {
            return;
        }
        for entry in self.catalog.keep_only_node(key) {
            self.cx.out.emit(Event::EntryChanged(key, entry));
        }
    }
}
