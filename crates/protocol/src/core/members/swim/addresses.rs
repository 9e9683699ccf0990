//! Members that have had the same address, one after the other.
//!
//! A host gets another name, or a container is replaced by one that gets its address. The former member is silent from
//! then on, while its address answers. So what is found at the address says nothing about it, and it need not be
//! waited for.

use super::{Swim, SwimOutput};
use crate::model::{Incarnation, Instant, NodeKey};
use crate::wire::frame::{Liveness, MemberUpdate};
use std::net::SocketAddr;

impl Swim {
    /// Whether another member, or this node, has taken the address of a member that does not answer.
    pub(crate) fn is_replaced(&self, key: NodeKey) -> bool {
        let has_own = |peer: &super::Peer| peer.addr == self.addr && peer.state != Liveness::Alive;
        self.peers.is_replaced(key) || self.peers.get(key).is_some_and(has_own)
    }

    /// Stores an update that was accepted, and reports what it changes.
    pub(super) fn store(&mut self, u: &MemberUpdate, now: Instant) {
        let before = self.peers.get(u.key).map(|peer| (peer.addr, peer.epoch));
        self.peers.put(u, now);
        self.output.push_back(SwimOutput::Changed(u.key));
        self.note_neighbours(u.key, &[before.map_or(u.addr, |(addr, _)| addr), u.addr]);
        if u.state == Liveness::Alive && before != Some((u.addr, u.epoch)) {
            self.probe_predecessors(u, now);
        }
    }

    /// Reports members at these addresses, whose state `key` affects by having one of them.
    pub(super) fn note_neighbours(&mut self, key: NodeKey, addrs: &[SocketAddr; 2]) {
        let [former, current] = *addrs;
        let at = |addr: SocketAddr| self.peers.at(addr).filter(|(other, _)| *other != key);
        let others = at(current).chain(at(former).filter(|_| former != current));
        self.output.extend(others.map(|(other, _)| SwimOutput::Neighbour(other)));
    }

    /// A member appeared at its address. Others there are probably gone, so a few agents ping them at once.
    fn probe_predecessors(&mut self, u: &MemberUpdate, now: Instant) {
        if !self.config.sends_extra_probes() || self.following {
            return;
        }
        let others =
            self.peers.at(u.addr).filter(|(key, peer)| *key != u.key && peer.state == Liveness::Alive);
        let others: Vec<(NodeKey, Incarnation)> = others.map(|(key, peer)| (key, peer.incarnation)).collect();
        for (key, incarnation) in others {
            if self.is_witness(key, u.key, incarnation) {
                self.begin_extra_probe(key, false, now);
            }
        }
    }
}
