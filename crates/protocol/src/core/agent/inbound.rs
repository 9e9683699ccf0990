//! Received datagrams: opens them and passes each frame to the part that it concerns.

use super::Agent;
use crate::core::replica::Question;
use crate::core::transport::Inbound;
use crate::model::Instant;
use crate::wire::frame::Answer;
use crate::wire::frame::{Digest, Frame, JoinReply};
use std::net::SocketAddr;

impl Agent {
    /// Handles a datagram that arrived from `from`. Errors are counted, and the rest of an invalid datagram
    /// is dropped.
    pub fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) {
        self.cx.at(now);
        let received =
            self.with_keys(|keys, transport, cluster, cx| transport.receive(from, bytes, keys, cluster, cx));
        let Some(mut datagram) = received else { return };
        let (from, sender) = (datagram.from, datagram.frames.members.swim.map(|swim| swim.from));
        if datagram.is_from_packed_reader() {
            self.replica.note_packed_reader(from, self.members.peers());
        }
        // A former member may have had this address. What is sent to it comes back, and says nothing about others.
        if from != self.cx.own.addr() {
            self.cx.out.stats.last_heard = Some(now);
            self.members.note_heard(now);
        }
        self.cx.sender = sender;
        if self.cx.own.is_running() {
            self.members.handle_frames(
                from,
                &mut datagram.frames.members,
                self.replica.catalog(),
                &mut self.cx,
            );
            self.drain(now);
            self.members.end_frames();
        }
        let mut others = std::mem::take(&mut datagram.frames.others);
        for frame in others.drain(..) {
            self.cx.sender = sender;
            self.handle_frame(frame, &datagram, now);
            self.drain(now);
        }
        datagram.frames.others = others;
        self.transport.reuse(datagram);
        self.replica.run_pulls(self.members.peers(), &mut self.cx);
        self.settle(now);
    }

    /// Passes a frame that stands for itself to its part. `source` and `bytes` are those of its datagram.
    ///
    /// The arms are in the order of the phases in which they apply: each guard `_ if` ends the frames of one phase.
    fn handle_frame(&mut self, frame: Frame, datagram: &Inbound, now: Instant) {
        let (from, token) = (datagram.from, datagram.join_sender().token);
        let peers = self.members.peers();
        match frame {
            Frame::Exam(exam) => {
                self.link_tests.handle_exam(datagram.source, &exam, datagram.plain_bytes, peers, &mut self.cx)
            }
            Frame::Ask(id, ask) if !self.cx.own.is_displaced() => {
                if self.transport.admits_question(datagram, peers, &mut self.cx) {
                    let question = Question { id, ask: &ask, held: datagram.frames.held.as_deref() };
                    self.replica.answer(from, question, &self.members, &mut self.cx);
                }
            }
            Frame::LeaveAck(by, generation) => {
                if generation == self.cx.own.generation()
                    && let Some(leave) = &mut self.leave
                {
                    leave.handle_ack(by);
                    self.run_leave(now);
                }
            }

            // An agent that ends merges nothing, admits no nodes and sends no requests.
            _ if !self.cx.own.serves_host() => {}
            Frame::Join(request) => self.handle_join(from, &request, token, now),
            Frame::Challenge(cookie) => self.handle_challenge(from, cookie, token, now),
            Frame::NameClaim(claim) => self.handle_name_claim(&claim, now),
            Frame::Keyring(shared) => {
                let is_vouched_for = self.transport.proofs().is_vouched_for(from, peers, now);
                self.keys.handle_keyring(from, &shared, is_vouched_for, &self.members, &mut self.cx);
            }
            Frame::KeyringDigest(theirs) => {
                let is_vouched_for = self.transport.proofs().is_vouched_for(from, peers, now);
                self.keys.handle_digest(from, theirs, is_vouched_for, &mut self.cx);
            }
            Frame::Answer(id, answer) => self.handle_answer(from, id, answer, now),

            // A displaced agent only pulls tables, and takes no part in the cluster.
            _ if self.cx.own.is_displaced() => {}
            Frame::JoinReply(reply) => {
                let Some(asked) = self.asked_to_join(from, token) else { return };
                if matches!(reply, JoinReply::Welcome { .. }) {
                    self.transport.note_admission(asked, token);
                }
                let step = self.join.handle_reply(asked, reply, now);
                self.take_join_step(step, now);
            }
            Frame::JoinElsewhere(members) => {
                if self.asked_to_join(from, token).is_some() {
                    for step in
                        self.join.handle_elsewhere(&members, self.cx.own.addr(), self.members.peers(), now)
                    {
                        self.take_join_step(step, now);
                    }
                }
            }
            Frame::JoinUnreached(seen) => {
                let Some(asked) = self.asked_to_join(from, token) else { return };
                self.join.handle_unreached(asked, seen);
                self.transport.note_seen_at(seen, &self.cx);
            }
            Frame::Records(records) => {
                self.replica.handle_records(from, records, &datagram.frames.ages, &self.members, &mut self.cx)
            }
            Frame::Heads(heads) => self.replica.handle_heads(from, &heads, &self.members, &mut self.cx),
            Frame::Root(theirs) => self.replica.handle_root(from, theirs, &self.cx),
            Frame::DownNotice(key, epoch) => {
                if key == self.cx.own.key() {
                    self.handle_down_notice(epoch, now);
                }
            }
            Frame::Leave(record) => self.replica.handle_leave(from, record, &self.members, &mut self.cx),
            Frame::Accusations(charges) => self.members.handle_charges(&charges, &self.cx),
            Frame::Silent(notice) => self.members.handle_silence(notice, &mut self.cx),
            Frame::Absent(list) => self.members.handle_absent(from, &list, &self.cx),
            Frame::Nack(nack) => self.members.handle_nack(&nack),
            Frame::Restarting(notice) => self.members.handle_restarting(from, notice, &mut self.cx),
            Frame::UserEvent(event, age) => {
                self.user_events.handle_event(from, event, age, peers, &mut self.cx)
            }
            other => debug_assert!(false, "a {} frame has a handler, or a field of `Sorted`", other.kind()),
        }
    }

    fn handle_answer(&mut self, from: SocketAddr, id: u32, answer: Answer, now: Instant) {
        let Some(content) = self.replica.handle_answer(from, id, answer, &mut self.cx) else { return };
        for row in &content.rows {
            if row.key != self.cx.own.key() || !self.handle_holder_row(row.member, now) {
                self.members.handle_row(content.peer, row, self.replica.catalog(), &self.cx);
                self.drain(now);
                self.replica.handle_row(content.peer, row, &mut self.cx);
            }
            self.drain(now);
        }
        for progress in content.progress {
            self.replica.handle_progress(content.peer, progress, &self.members, &mut self.cx);
            self.drain(now);
        }
    }

    /// The address that was asked, for an answer to a join request. Other answers are counted as dropped.
    fn asked_to_join(&mut self, from: SocketAddr, token: Option<Digest>) -> Option<SocketAddr> {
        let asked = self.join.asked_for(from, token, self.transport.proofs());
        if asked.is_none() {
            self.cx.out.count_drop("join_reply_unasked");
        }
        asked
    }

    /// Another agent asks for proof that this one receives here. Returns the cookie and repeats the message
    /// that was refused.
    fn handle_challenge(&mut self, from: SocketAddr, cookie: Digest, token: Option<Digest>, now: Instant) {
        let asked = self.join.asked_for(from, token, self.transport.proofs());
        if asked.is_none() && !self.transport.proofs().is_contact(from) {
            return self.cx.out.count_drop("challenge_unasked");
        }
        let from = asked.unwrap_or(from);
        let mut frames = vec![Frame::Echo(cookie, self.cx.own.addr())];
        if self.cx.own.is_running() && asked.is_some() {
            frames.extend(self.join_frames(from));
        }
        if self.naming.has_claimed(now) {
            frames.push(Frame::NameClaim(self.own_claim(now)));
        }
        self.cx.out.send(from, &frames);
        self.members.handle_refusal(from, now);
        self.replica.ask_again(from, now);
    }
}
