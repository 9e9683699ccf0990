//! Join requests: admitting other nodes, and being admitted.
//!
//! An answer may come from another address than the one that was asked: behind address translation, or from a
//! host with several addresses. Each request therefore carries a token, which the answer repeats. An answer
//! with the token of an address counts as if it came from there, and this agent continues to use the address
//! that it asked.

use super::{Agent, Phase};
use crate::core::event::Event;
use crate::core::join::Step;
use crate::model::{Instant, NodeKey};
use crate::wire::Frame;
use crate::wire::frame::{Digest, JoinReply, JoinRequest, Liveness, MemberUpdate};
use std::net::SocketAddr;

/// Members that a displaced agent names in its answer to a join request.
const ELSEWHERE_MAX: usize = 3;

impl Agent {
    /// Sends the join requests that are due.
    pub(super) fn run_join(&mut self, now: Instant) {
        if self.join.next_deadline().is_none_or(|(at, _)| at > now) {
            return;
        }
        let peers = self.swim.peers();
        let alone = peers.live().is_empty();
        let lost = peers.failed().map(|(_, p)| p.addr);
        let reached = |addr: &SocketAddr| peers.is_live_at(*addr);
        for step in self.join.steps(&self.config, lost, &reached, alone, now) {
            match step {
                Step::Request { to, attempts } => {
                    self.vary_key(to, attempts);
                    self.send_join_request(to);
                    if attempts > 1 && !self.join.is_joined() {
                        self.explain_retry(to, attempts);
                        self.events.push_back(Event::JoinRetried { addr: to, attempts });
                    }
                }
                Step::AskHolder(holder) => self.send_name_claim(holder, now),
                Step::NameIsFree(epoch) => self.renew_after(epoch, now),
            }
        }
    }

    /// Announces this node when the agent finds its first live member, which knows nothing of this node yet.
    pub(super) fn greet_first_peer(&mut self, now: Instant) {
        let alone = self.swim.peers().live().is_empty();
        self.naming.was_member |= !alone;
        if self.join.was_alone && !alone && self.phase == Phase::Running {
            let own = self.swim.own_update();
            self.gossip.rumours.member(own, None, now);
            self.announce_own_table(now);
        }
        self.join.was_alone = alone;
        if self.join.only_leaves && !alone && self.phase == Phase::Running {
            self.leave(now);
        }
    }

    pub(super) fn send_join_request(&mut self, to: SocketAddr) {
        self.join.note_asked(to);
        let frames = self.join_frames(to);
        self.send_frames(to, &frames);
    }

    /// The frames of a join request to `to`. They include the digest of this node's keyring, because the node
    /// may need the current keyring first.
    pub(super) fn join_frames(&self, to: SocketAddr) -> Vec<Frame> {
        let token = Frame::JoinToken(Digest(self.proofs.join_token(to)));
        [Frame::Join(self.join_request()), token].into_iter().chain(self.keyring_digest()).collect()
    }

    /// The address that was asked to admit this node, for an answer from `from` with `token`.
    pub(super) fn asked_to_join(&mut self, from: SocketAddr, token: Option<Digest>) -> Option<SocketAddr> {
        if self.join.has_asked(from) {
            return Some(from);
        }
        let token = token?;
        let asked = self.join.asked().find(|addr| self.proofs.join_token(*addr) == token.0)?;
        if self.join.note_answered_from(asked, from.ip()) {
            tracing::info!(
                target: "shoal::core::agent",
                %asked, %from, "a join request was answered from another address than the one asked"
            );
        }
        Some(asked)
    }

    fn join_request(&self) -> JoinRequest {
        let own = self.swim.own_update();
        JoinRequest {
            name: self.identity.name.clone(),
            id: self.identity.id,
            epoch: own.epoch,
            incarnation: own.incarnation,
            addr: own.addr,
            name_checked: self.join.name_checked,
        }
    }

    pub(super) fn handle_join(
        &mut self,
        from: SocketAddr,
        request: &JoinRequest,
        token: Option<Digest>,
        now: Instant,
    ) {
        let key = request.name.key();
        if key == self.own {
            if request.epoch == self.swim.epoch() && request.id == self.identity.id {
                // This agent's own request, which arrived through another of its addresses.
                let asked = self.asked_to_join(from, token).unwrap_or(from);
                self.join.settled(asked);
                return;
            }
            self.diagnostics.unknown_senders.note(request.addr, "name_taken", Some(&request.name), now);
            let reply = JoinReply::NameHeld { holder: self.identity.addr, epoch: self.swim.epoch() };
            return self.answer_join(from, Frame::JoinReply(reply), token);
        }
        if !self.may_join(from, request.addr, token, now) {
            return;
        }
        let reply = self.judge_join(key, request, now);
        self.answer_join(from, Frame::JoinReply(reply), token);
        if matches!(reply, JoinReply::Welcome { .. }) {
            self.process_outputs(Some(key), now);
        }
    }

    pub(super) fn answer_join(&mut self, to: SocketAddr, answer: Frame, token: Option<Digest>) {
        let frames: Vec<Frame> = [answer].into_iter().chain(token.map(Frame::JoinToken)).collect();
        self.send_frames(to, &frames);
    }

    /// A displaced agent cannot admit other nodes, because it speaks for no member. It names members that
    /// can.
    pub(super) fn handle_join_displaced(&mut self, from: SocketAddr, token: Option<Digest>, now: Instant) {
        if !self.proofs.admits(from, now) {
            return self.drop_counted("over_rate");
        }
        let members = self.live_contacts(ELSEWHERE_MAX);
        if !members.is_empty() {
            self.answer_join(from, Frame::JoinElsewhere(members), token);
        }
    }

    /// The agent that was asked receives this agent's requests from the address `seen`, but has not reached
    /// it at its advertised address. Behind address translation this is normal for a moment.
    pub(super) fn handle_join_unreached(
        &mut self,
        from: SocketAddr,
        seen: SocketAddr,
        token: Option<Digest>,
        now: Instant,
    ) {
        match self.asked_to_join(from, token) {
            Some(asked) => {
                self.join.unreached = Some((asked, seen));
                self.note_seen_at(seen, now);
            }
            None => self.drop_counted("join_reply_unasked"),
        }
    }

    /// An agent that was asked to admit this one but does not reach it at its advertised address, and the
    /// address at which it sees this one.
    pub fn unreached_by(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.join.unreached
    }

    /// Logs why an address has not admitted this agent after several requests, if the reason is known.
    pub(super) fn explain_retry(&self, asked: SocketAddr, attempts: u32) {
        if let Some((by, seen)) =
            self.join.unreached.filter(|(by, _)| *by == asked && attempts.is_power_of_two())
        {
            tracing::warn!(
                target: "shoal::core::agent",
                %by,
                %seen,
                advertised = %self.identity.addr,
                "join requests arrive there, but this agent cannot be reached at the address that it advertises; set \
                 --advertise to one at which other hosts reach it"
            );
        }
    }

    /// The agent that was asked to admit this node names members that can.
    pub(super) fn handle_join_elsewhere(
        &mut self,
        from: SocketAddr,
        members: &[SocketAddr],
        token: Option<Digest>,
        now: Instant,
    ) {
        if self.asked_to_join(from, token).is_none() {
            return self.drop_counted("join_reply_unasked");
        }
        for addr in members.iter().take(ELSEWHERE_MAX) {
            let unknown = !self.swim.peers().is_live_at(*addr) && *addr != self.identity.addr;
            // A single answer must not make this agent send to many addresses repeatedly.
            if unknown && self.join.may_follow(now) {
                self.send_join_request(*addr);
            }
        }
    }

    fn judge_join(&mut self, key: NodeKey, request: &JoinRequest, now: Instant) -> JoinReply {
        if let Some(p) = self.swim.peers().get(key) {
            if p.state.is_live() && p.addr != request.addr && !request.name_checked {
                self.diagnostics.unknown_senders.note(request.addr, "name_taken", Some(&request.name), now);
                return JoinReply::NameHeld { holder: p.addr, epoch: p.epoch };
            }
            let over = p.epoch == request.epoch && (!p.state.is_live() || p.addr != request.addr);
            if p.epoch > request.epoch || over {
                return JoinReply::Remembered { epoch: p.epoch };
            }
        }
        let generation = request.epoch.generation();
        if let Some(table) = self.catalog.table(key)
            && (table.generation > generation || self.catalog.left_in(key) == Some(generation))
        {
            return JoinReply::Remembered { epoch: crate::wire::frame::Epoch::first_of(table.generation) };
        }
        let update = MemberUpdate {
            key,
            epoch: request.epoch,
            incarnation: request.incarnation,
            state: Liveness::Alive,
            addr: request.addr,
        };
        if self.swim.welcome(&update, now) {
            JoinReply::Welcome { from: self.own }
        } else {
            self.drop_counted("join_refused");
            JoinReply::Remembered { epoch: request.epoch }
        }
    }

    pub(super) fn handle_join_reply(
        &mut self,
        from: SocketAddr,
        reply: JoinReply,
        token: Option<Digest>,
        now: Instant,
    ) {
        let Some(from) = self.asked_to_join(from, token) else {
            return self.drop_counted("join_reply_unasked");
        };
        self.join.unreached = None;
        match reply {
            JoinReply::Welcome { .. } => {
                self.proofs.note_admission(from, token.map(|token| token.0));
                let joining = !self.join.is_joined();
                self.join.name_checked = false;
                if self.gossip.repair.begin(from, joining, self.gossip.tree.has_only(self.own)) {
                    self.join.settled(from);
                    if joining {
                        self.gossip.repair.look_again(now);
                    }
                }
            }
            JoinReply::NameHeld { .. } if self.join.only_leaves => self.end_farewell(),
            JoinReply::NameHeld { holder, epoch } => {
                self.begin_contest(epoch > self.swim.epoch(), now);
                self.join.name_held(holder, epoch, now);
            }
            JoinReply::Remembered { epoch } => {
                self.renew_after(epoch, now);
                // Without a later epoch the answer would be the same again.
                if self.swim.epoch() > epoch {
                    self.join.again(from, now);
                    // A peer that this agent has marked failed is not among the join addresses, so ask it
                    // here.
                    self.send_join_request(from);
                }
            }
        }
    }
}
