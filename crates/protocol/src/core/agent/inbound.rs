//! Received datagrams: opens them and passes each frame to the part that it concerns.

use super::Agent;
use crate::core::config::DATAGRAM_BYTES_MIN;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::core::members::MemberFrames;
use crate::core::replica::Question;
use crate::model::{Instant, NodeKey};
use crate::wire::Dropped;
use crate::wire::codec::Malformed;
use crate::wire::datagram::{self, Frames};
use crate::wire::frame::Answer;
use crate::wire::frame::{Digest, Frame, Held, JoinReply};
use crate::wire::packed::Packed;
use std::net::SocketAddr;

/// The memory in which a received datagram is decrypted and sorted.
#[derive(Default)]
pub(crate) struct Received {
    opened: Vec<u8>,
    sorted: SortedFrames,
}

/// The frames of one datagram, sorted. A SWIM frame is processed together with the member updates beside it.
#[derive(Default)]
struct SortedFrames {
    members: MemberFrames,
    /// The intended receiver, if the datagram names one.
    meant_for: Option<NodeKey>,
    /// The ages of the records.
    ages: Vec<u32>,
    /// What the sender has of the tables that it asks for. `None` if it reads no packed answers.
    held: Option<Vec<Held>>,
    /// The token of the join request in this datagram, or of the request that it answers.
    join_token: Option<Digest>,
    /// The size in bytes of the largest datagram that reaches the sender.
    size_limit: Option<u16>,
    /// Whether a packed frame was unpacked.
    unpacked: bool,
    /// Whether it came with the cluster's former name or keys.
    is_former: bool,
    others: Vec<Frame>,
}

impl SortedFrames {
    fn clear(&mut self) {
        (self.members.swim, self.members.location, self.meant_for) = (None, None, None);
        (self.join_token, self.size_limit, self.held) = (None, None, None);
        self.unpacked = false;
        self.members.updates.clear();
        self.ages.clear();
        self.others.clear();
    }
}

/// Frames that are processed in one datagram.
const FRAMES_MAX: usize = 64;

impl Agent {
    /// Handles a datagram that arrived from `from`. Errors are counted, and the rest of an invalid datagram
    /// is dropped.
    pub fn handle_datagram(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) {
        self.cx.at(now);
        self.cx.out.stats.datagrams_received += 1;
        self.cx.out.stats.bytes_received += bytes.len() as u64;
        if self.cx.own.phase() == Phase::Stopped || self.scout_takes(from, bytes, now) {
            return;
        }
        let mut received = std::mem::take(&mut self.cx.out.datagrams.received);
        received.sorted.clear();
        let max = self.cx.config.max_datagram_bytes;
        let former = self.keys.transition.as_mut().filter(|it| it.recognises(bytes, max, now));
        received.sorted.is_former = former.is_some();
        let peer = self.detours.peer_at(from);
        let opened = match former {
            Some(transition) => transition.open(peer, bytes, &mut received.opened, now),
            None => self.open(peer, bytes, &mut received.opened, now),
        };
        match opened {
            Ok(frames) => self.handle_frames(from, (frames, bytes.len()), &mut received.sorted, now),
            Err(why) => self.drop_from(why, from, now),
        }
        self.cx.out.datagrams.received = received;
    }

    /// Handles the frames of a datagram, given with its size in bytes.
    fn handle_frames(
        &mut self,
        from: SocketAddr,
        (frames, bytes): (Frames<'_>, usize),
        sorted: &mut SortedFrames,
        now: Instant,
    ) {
        self.cx.out.stats.frames_received.add(frames.sizes().take(FRAMES_MAX));
        for frame in frames.take(FRAMES_MAX) {
            match frame {
                Ok(Frame::Swim(swim)) => sorted.members.swim = Some(swim),
                Ok(Frame::Members(updates)) => sorted.members.updates.extend(updates),
                Ok(Frame::Coordinate(message)) => sorted.members.location = Some(message),
                Ok(Frame::Ages(ages)) => sorted.ages = ages,
                Ok(Frame::For(key)) => sorted.meant_for = Some(key),
                Ok(Frame::Echo(cookie, own)) => {
                    if !self.proofs.handle_echo(from, cookie.0, own, now) {
                        self.cx.out.count_drop("cookie_refused");
                    }
                }
                Ok(Frame::Padding(_)) => {}
                Ok(Frame::Keyring(_) | Frame::KeyringDigest(_)) if sorted.is_former => {}
                Ok(Frame::JoinToken(token)) => sorted.join_token = Some(token),
                Ok(Frame::SizeLimit(bytes)) => sorted.size_limit = Some(bytes),
                Ok(Frame::Held(held)) => sorted.held = Some(held),
                // One at most, so that a small datagram cannot contain much more work than a full plain one.
                Ok(Frame::Packed(packed)) if !sorted.unpacked => {
                    sorted.unpacked = true;
                    if unpack(&packed, sorted).is_err() {
                        self.drop_from(Dropped::Malformed, from, now);
                    }
                }
                Ok(Frame::Packed(_)) | Err(_) => {
                    self.drop_from(Dropped::Malformed, from, now);
                    break;
                }
                Ok(other) => sorted.others.push(other),
            }
        }
        if sorted.meant_for.is_some_and(|key| key != self.cx.own.key()) {
            return self.cx.out.count_drop("misaddressed");
        }
        let source = from;
        let from =
            self.follow_detour(source, sorted.members.swim.as_ref(), &sorted.others, sorted.join_token, now);
        if let Some(transition) = &mut self.keys.transition {
            transition.note(from, !sorted.is_former);
        }
        if sorted.held.is_some() || sorted.unpacked {
            self.replica.note_packed_reader(from, self.members.peers());
        }
        if let Some(bytes) = sorted.size_limit {
            // Probes are answered at the address that their sender gives.
            let given = sorted.members.swim.as_ref().and_then(|swim| swim.from_addr);
            self.cx.out.datagrams.path_sizes.limit(given.unwrap_or(from), bytes, now);
        }
        if bytes > DATAGRAM_BYTES_MIN {
            self.cx.out.datagrams.path_sizes.note_large(from);
        }
        // A former member may have had this address. What is sent to it comes back, and says nothing about others.
        if from != self.cx.own.addr() {
            self.cx.out.stats.last_heard = Some(now);
            self.members.note_heard(now);
        }
        if self.cx.own.is_displaced() {
            sorted.members.swim = None;
        }
        // A sender with this node's own name is handled by its name claim.
        if let Some(swim) = sorted.members.swim.filter(|swim| swim.from != self.cx.own.key())
            && let Err(refusal) = self.proofs.handle_swim(from, &swim, self.members.peers(), now)
        {
            self.refuse(refusal, None);
            sorted.members.swim = None;
            // Only members may report about others.
            tracing::debug!(
                target: "shoal::core::agent",
                %from, key = swim.from.0, "an unknown sender must prove its address first"
            );
            sorted.members.updates.clear();
        }
        let sender = sorted.members.swim.as_ref().map(|s| s.from);
        self.cx.sender = sender;
        if self.cx.own.is_running() {
            self.members.handle_frames(from, &mut sorted.members, self.replica.catalog(), &mut self.cx);
            self.drain(now);
            self.members.end_frames();
        }
        let mut others = std::mem::take(&mut sorted.others);
        for frame in others.drain(..) {
            self.cx.sender = sender;
            self.handle_frame(from, frame, sorted, (source, bytes), now);
            self.drain(now);
        }
        sorted.others = others;
        self.replica.run_pulls(self.members.peers(), &mut self.cx);
        self.settle(now);
    }

    /// Returns the frames of a datagram. If it is sealed, they are decrypted into `opened`.
    fn open<'a>(
        &mut self,
        from: SocketAddr,
        bytes: &'a [u8],
        opened: &'a mut Vec<u8>,
        now: Instant,
    ) -> Result<Frames<'a>, Dropped> {
        let (header, body) =
            datagram::read(bytes, self.cx.out.datagrams.cluster, self.cx.config.max_datagram_bytes)?;
        match (&mut self.keys.sealing, header.key) {
            (Some(sealing), _) => {
                let is_member = self.members.peers().is_live_at(from);
                sealing.open((from, is_member), header, bytes, opened, now)?;
                Ok(Frames::new(opened))
            }
            (None, None) => Ok(Frames::new(body)),
            (None, Some(_)) => Err(Dropped::UnknownKey),
        }
    }

    fn drop_from(&mut self, why: Dropped, from: SocketAddr, now: Instant) {
        self.cx.out.count_drop(why.as_str());
        self.note_unknown_sender(from, why, now);
        if why == Dropped::UnknownKey
            && let Some(missing) = self.keys.sealing.as_mut().and_then(|s| s.missing_to_report(now))
        {
            self.cx.out.emit(Event::KeyMissing(missing));
        }
    }

    /// Passes a frame that stands for itself to its part. `source` and `bytes` are those of its datagram.
    ///
    /// The arms are in the order of the phases in which they apply: each guard `_ if` ends the frames of one phase.
    fn handle_frame(
        &mut self,
        from: SocketAddr,
        frame: Frame,
        beside: &SortedFrames,
        (source, bytes): (SocketAddr, usize),
        now: Instant,
    ) {
        let token = beside.join_token;
        match frame {
            Frame::Exam(exam) => self.handle_diagnostic(source, &exam, bytes, now),
            Frame::Ask(id, ask) if !self.cx.own.is_displaced() => {
                let may_be_replayed =
                    self.keys.sealing.is_some() && beside.meant_for != Some(self.cx.own.key());
                match self.proofs.handle_ask(from, may_be_replayed, self.members.peers(), now) {
                    Ok(()) => self.replica.answer(
                        from,
                        Question { id, ask: &ask, held: beside.held.as_deref() },
                        &self.members,
                        &mut self.cx,
                    ),
                    Err(refusal) => self.refuse(refusal, None),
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
            Frame::Keyring(shared) => self.handle_keyring(from, &shared, now),
            Frame::KeyringDigest(theirs) => self.handle_keyring_digest(from, theirs, now),
            Frame::Answer(id, answer) => self.handle_answer(from, id, answer, now),

            // A displaced agent only pulls tables, and takes no part in the cluster.
            _ if self.cx.own.is_displaced() => {}
            Frame::JoinReply(reply) => {
                let Some(asked) = self.asked_to_join(from, token) else { return };
                if matches!(reply, JoinReply::Welcome { .. }) {
                    self.proofs.note_admission(asked, token.map(|token| token.0));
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
                self.note_seen_at(seen, now);
            }
            Frame::Records(records) => {
                self.replica.handle_records(from, records, &beside.ages, &self.members, &mut self.cx)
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
            Frame::UserEvent(event, age) => self.handle_user_event(from, event, age, now),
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
        let asked = self.join.asked_for(from, token, &self.proofs);
        if asked.is_none() {
            self.cx.out.count_drop("join_reply_unasked");
        }
        asked
    }

    /// Another agent asks for proof that this one receives here. Returns the cookie and repeats the message
    /// that was refused.
    fn handle_challenge(&mut self, from: SocketAddr, cookie: Digest, token: Option<Digest>, now: Instant) {
        let asked = self.join.asked_for(from, token, &self.proofs);
        if asked.is_none() && !self.proofs.is_contact(from) {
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

/// Sorts the frames inside a packed one. Those of kinds that are never packed are ignored, because a later
/// version may pack them. Frames before an invalid one count, as in a plain datagram.
fn unpack(packed: &Packed, sorted: &mut SortedFrames) -> Result<(), Malformed> {
    let mut room = Vec::new();
    for frame in packed.unpack(&mut room)?.take(FRAMES_MAX) {
        match frame? {
            Frame::Ages(ages) => sorted.ages = ages,
            frame @ (Frame::Records(_) | Frame::Heads(_) | Frame::Restarting(_) | Frame::Answer(..)) => {
                sorted.others.push(frame);
            }
            Frame::Packed(_) => return Err(Malformed),
            _ => {}
        }
    }
    Ok(())
}
