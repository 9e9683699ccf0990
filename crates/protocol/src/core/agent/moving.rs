//! Addresses that change: the node's own while it runs, and the translated port of a member.

use super::Agent;
use crate::core::event::Event;
use crate::model::Instant;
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
}
