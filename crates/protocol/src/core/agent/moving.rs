//! Addresses that change: the node's own while it runs, and the translated port of a member.

use super::Agent;
use crate::core::event::Event;
use crate::core::transport::detours::Detours;
use crate::model::Instant;
use crate::wire::frame::{Digest, Frame, SwimFrame};
use std::net::SocketAddr;

/// Members that are asked to accept this node at its new address.
const CONTACTS: usize = 3;

impl Agent {
    /// Changes the address at which other members reach this node. The node starts a new epoch, as after a
    /// restart at that address. Members that know it as alive at the old address, or as failed, learn the new
    /// address from that epoch, once the address is proven.
    pub fn move_to(&mut self, addr: SocketAddr, now: Instant) {
        self.cx.at(now);
        if addr == self.cx.own.addr() {
            return;
        }
        self.cx.own.set_addr(addr);
        self.members.set_own_addr(addr);
        if !self.cx.own.is_running() {
            return;
        }
        self.join.resume(now);
        self.members.change_epoch(self.members.epoch().next(), now);
        self.write_own_node(false);
        self.replica.own_table(&self.members).announce(&mut self.cx);
        self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
        for contact in self.contacts(CONTACTS) {
            self.send_join_request(contact);
        }
        self.settle(now);
    }

    /// Returns the address by which the sender of a datagram is known; see [`crate::core::transport::detours`].
    pub(super) fn follow_detour(
        &mut self,
        source: SocketAddr,
        swim: Option<&SwimFrame>,
        others: &[Frame],
        token: Option<Digest>,
        now: Instant,
    ) -> SocketAddr {
        let join = others.iter().find_map(|frame| match frame {
            Frame::Join(request) => Some((request.name.key(), request.epoch, request.addr)),
            _ => None,
        });
        let probe = swim
            .filter(|it| it.to == self.cx.own.key())
            .and_then(|it| Some((it.from, it.from_epoch, it.from_addr?)));
        let peers = self.members.peers();
        // An address that never was a member's has to prove that it works: its port may not be published at all.
        let translated = join.or(probe).filter(|(key, epoch, addr)| {
            Detours::is_other_port(*addr, source)
                && peers.at(*addr).next().is_some()
                && !peers.is_live_at(source)
                && peers.get(*key).is_none_or(|known| known.epoch <= *epoch)
        });
        let peer = translated.map_or_else(|| self.detours.peer_at(source), |(_, _, addr)| addr);
        self.detours.note(peer, source, now);
        if translated.is_some() && join.is_some() && self.cx.own.is_running() {
            self.answer_join(peer, Frame::JoinUnreached(source), token);
        }
        peer
    }

    /// A member receives this agent's datagrams from `seen`.
    pub(super) fn note_seen_at(&mut self, seen: SocketAddr, now: Instant) {
        if Detours::is_other_port(self.cx.own.addr(), seen) && self.detours.begin_greetings(now) {
            tracing::info!(
                target: "shoal::core::agent",
                %seen,
                "datagrams of this agent leave its host from another port; if its container was replaced, the host's \
                 connection tracking still leads the published port to the former one"
            );
        }
    }

    /// Shows members the port that leads to this agent.
    pub(super) fn greet_members(&mut self, now: Instant) {
        for key in self.detours.due_greetings(self.members.peers().live(), now) {
            let Some((addr, ping)) = self.members.plain_ping(key) else { continue };
            self.cx.out.send(addr, &[ping]);
        }
    }
}
