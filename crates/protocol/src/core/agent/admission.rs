//! Answers the join requests of other nodes. This keeps no state: the tables of members and entries decide.

use super::Agent;
use crate::core::lifecycle::join::ELSEWHERE_MAX;
use crate::core::transport::JoinSender;
use crate::model::{Instant, NodeKey};
use crate::wire::Frame;
use crate::wire::frame::{Digest, Epoch, JoinReply, JoinRequest, Liveness, MemberUpdate};
use std::net::SocketAddr;

impl Agent {
    pub(super) fn handle_join(
        &mut self,
        from: SocketAddr,
        request: &JoinRequest,
        token: Option<Digest>,
        now: Instant,
    ) {
        if self.cx.own.is_displaced() {
            return self.refer_elsewhere(from, token);
        }
        let key = request.name.key();
        if key == self.cx.own.key() {
            if request.epoch == self.members.epoch() && request.id == self.cx.own.identity().id {
                // This agent's own request, which arrived through another of its addresses.
                let asked = self.join.asked_for(from, token, self.transport.proofs()).unwrap_or(from);
                self.join.settled(asked);
                return;
            }
            self.transport.note_name_taken(request.addr, &request.name, now);
            let reply = JoinReply::NameHeld { holder: self.cx.own.addr(), epoch: self.members.epoch() };
            return JoinSender { addr: from, token }.answer(Frame::JoinReply(reply), &mut self.cx);
        }
        if !self.transport.admits_join(
            JoinSender { addr: from, token },
            request.addr,
            self.members.peers(),
            &mut self.cx,
        ) {
            return;
        }
        let reply = self.judge_join(key, request, now);
        JoinSender { addr: from, token }.answer(Frame::JoinReply(reply), &mut self.cx);
        if matches!(reply, JoinReply::Welcome { .. }) {
            self.cx.sender = Some(key);
        }
    }

    /// A displaced agent cannot admit other nodes, because it speaks for no member. It names members that
    /// can.
    fn refer_elsewhere(&mut self, from: SocketAddr, token: Option<Digest>) {
        if !self.transport.is_within_rate(JoinSender { addr: from, token }, &mut self.cx) {
            return;
        }
        let members = self.members.random_addrs(ELSEWHERE_MAX, &mut self.cx.rng);
        if !members.is_empty() {
            JoinSender { addr: from, token }.answer(Frame::JoinElsewhere(members), &mut self.cx);
        }
    }

    fn judge_join(&mut self, key: NodeKey, request: &JoinRequest, now: Instant) -> JoinReply {
        if let Some(p) = self.members.peers().get(key) {
            if p.state.is_live() && p.addr != request.addr && !request.name_checked {
                self.transport.note_name_taken(request.addr, &request.name, now);
                return JoinReply::NameHeld { holder: p.addr, epoch: p.epoch };
            }
            let over = p.epoch == request.epoch && (!p.state.is_live() || p.addr != request.addr);
            if p.epoch > request.epoch || over {
                return JoinReply::Remembered { epoch: p.epoch };
            }
        }
        let generation = request.epoch.generation();
        if let Some(table) = self.replica.catalog().table(key)
            && (table.generation > generation || self.replica.catalog().left_in(key) == Some(generation))
        {
            return JoinReply::Remembered { epoch: Epoch::first_of(table.generation) };
        }
        let update = MemberUpdate {
            key,
            epoch: request.epoch,
            incarnation: request.incarnation,
            state: Liveness::Alive,
            addr: request.addr,
        };
        if self.members.welcome(&update, now) {
            JoinReply::Welcome { from: self.cx.own.key() }
        } else {
            self.cx.out.count_drop("join_refused");
            JoinReply::Remembered { epoch: request.epoch }
        }
    }
}
