//! The transport: which datagrams are let in, and how those in the outbox leave.
//!
//! `inbound` opens a datagram and sorts its frames. Probes, questions and join requests count only from a member or after
//! a [`proof`] of the sender's address, and a claim that wins this node's name always needs one. Rumours, down notices and
//! losing claims need none: whoever can send a datagram that opens is trusted with them. [`detours`] follow a member whose
//! port is translated, and [`unknown_senders`] remembers whose datagrams were dropped.

mod detours;
mod inbound;
pub(crate) mod proof;
#[cfg(test)]
mod tests;
pub(crate) mod unknown_senders;

pub(crate) use inbound::{Inbound, SortedFrames};

use crate::core::Outgoing;
use crate::core::config::DATAGRAM_BYTES_MIN;
use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::keys::{KeyEvidence, Keys};
use crate::core::members::{MemberList, Peers};
use crate::core::signal::OutgoingSwim;
use crate::model::{Instant, NodeName};
use crate::wire::Frame;
use crate::wire::datagram::frames_of_plain;
use crate::wire::frame::{Digest, SwimMessage};
use crate::wire::readiness::CatalogReadiness;
use detours::Detours;
use proof::{ProofRefusal, Proofs};
use std::net::SocketAddr;
use unknown_senders::{UnknownSender, UnknownSenders};

/// What this agent knows about the addresses that it exchanges datagrams with.
pub(crate) struct PeerTransport {
    proofs: Proofs,
    detours: Detours,
    unknown_senders: UnknownSenders,
    /// The memory in which each received datagram is decrypted.
    opened: Vec<u8>,
    /// The memory in which its frames are sorted.
    sorted: SortedFrames,
}

/// Where the answer to a join request goes.
#[derive(Clone, Copy)]
pub(crate) struct JoinSender {
    pub(crate) addr: SocketAddr,
    /// The token of the request, which the answer repeats.
    pub(crate) token: Option<Digest>,
}

impl JoinSender {
    pub(crate) fn answer(self, answer: Frame, cx: &mut Cx) {
        self.answer_as(CatalogReadiness::Complete, answer, cx);
    }

    /// Like [`Self::answer`], and says how ready this agent is unless it is complete.
    pub(crate) fn answer_as(self, readiness: CatalogReadiness, answer: Frame, cx: &mut Cx) {
        let mut frames = vec![answer];
        frames.extend(self.token.map(Frame::JoinToken));
        if readiness != CatalogReadiness::Complete {
            frames.push(Frame::Readiness(readiness));
        }
        cx.out.send(self.addr, &frames);
    }
}

impl PeerTransport {
    /// `secret` is that of cookies and tokens.
    pub(crate) fn new(secret: &[u8; 32]) -> Self {
        Self {
            proofs: Proofs::new(secret),
            detours: Detours::default(),
            unknown_senders: UnknownSenders::default(),
            opened: Vec::new(),
            sorted: SortedFrames::default(),
        }
    }

    pub(crate) const fn proofs(&self) -> &Proofs {
        &self.proofs
    }

    pub(crate) fn unknown_senders(&self) -> impl Iterator<Item = &UnknownSender> {
        self.unknown_senders.iter()
    }

    // ---- admitting messages. Each method asks the sender for a proof if that helps.

    /// Whether to answer a repair request.
    pub(crate) fn admits_question(&mut self, datagram: &Inbound, peers: &Peers, cx: &mut Cx) -> bool {
        let verdict = self.proofs.handle_ask(datagram.from, datagram.may_be_replayed, peers, cx.now);
        verdict.map_err(|refusal| refuse(refusal, None, cx)).is_ok()
    }

    /// Whether to answer the join request of a node that advertises this address.
    pub(crate) fn admits_join(
        &mut self,
        sender: JoinSender,
        advertised: SocketAddr,
        peers: &Peers,
        cx: &mut Cx,
    ) -> bool {
        if peers.is_live_at(advertised) {
            return true;
        }
        let Err(refusal) = self.proofs.require(advertised, cx.now) else { return true };
        refuse(refusal, sender.token, cx);
        if sender.addr != advertised {
            sender.answer(Frame::JoinUnreached(sender.addr), cx);
        }
        false
    }

    /// Counts a join request, and returns whether its source is within the rate limit.
    pub(crate) fn is_within_rate(&mut self, sender: JoinSender, cx: &mut Cx) -> bool {
        self.proofs
            .count_request(sender.addr, cx.now)
            .map_err(|refusal| refuse(refusal, sender.token, cx))
            .is_ok()
    }

    /// Whether a node has lately proven that it receives at `addr`.
    pub(crate) fn is_proven(&mut self, addr: SocketAddr, cx: &mut Cx) -> bool {
        self.proofs.require(addr, cx.now).map_err(|refusal| refuse(refusal, None, cx)).is_ok()
    }

    // ---- what the lifecycle learns

    pub(crate) fn note_admission(&mut self, by: SocketAddr, token: Option<Digest>) {
        self.proofs.note_admission(by, token.map(|token| token.0));
    }

    /// The node at `addr` uses a name that another one has.
    pub(crate) fn note_name_taken(&mut self, addr: SocketAddr, name: &NodeName, now: Instant) {
        self.unknown_senders.note(addr, "name_taken", Some(name), now);
    }

    /// A member receives this agent's datagrams from `seen`.
    pub(crate) fn note_seen_at(&mut self, seen: SocketAddr, cx: &Cx) {
        if Detours::is_other_port(cx.own.addr(), seen) && self.detours.begin_greetings(cx.now) {
            tracing::info!(
                target: "shoal::core::agent",
                %seen,
                "datagrams of this agent leave its host from another port; if its container was replaced, the host's \
                 connection tracking still leads the published port to the former one"
            );
        }
    }

    // ---- sending

    /// Sends a SWIM frame with as many rumours as fit. Probes and their answers carry the digests too.
    pub(crate) fn send_swim(
        &mut self,
        swim: OutgoingSwim,
        root: Digest,
        keys: &Keys,
        members: &MemberList,
        cx: &mut Cx,
    ) {
        let OutgoingSwim { to, frame, is_repeated, update, location } = swim;
        if is_repeated {
            // A replayed datagram may have begun the detour.
            self.detours.end(to);
        }
        let datagrams = &mut cx.out.datagrams;
        let max = if is_repeated {
            cx.config.plain_bytes(DATAGRAM_BYTES_MIN)
        } else {
            datagrams.plain_bytes_to(to)
        };
        let mut datagram = datagrams.build(max);
        datagram.push(&Frame::Swim(frame));
        if let Some(update) = update {
            datagram.push(&Frame::Members(vec![update]));
        }
        if matches!(frame.message, SwimMessage::Ping(_) | SwimMessage::Ack(_)) {
            // Each peer that sees another root starts a comparison, which a late agent has no time for.
            if !cx.pace.holds_back(cx.now) {
                datagram.push(&Frame::Root(root));
            }
            if let Some(digest) = keys.digest_frame() {
                datagram.push(&digest);
            }
        }
        if is_repeated && let Some(limit) = datagrams.size_limit() {
            datagram.push(&limit);
        }
        if let Some(location) = location {
            datagram.push(&Frame::Coordinate(location));
        }
        cx.dissemination.fill(&mut datagram, frame.to, members.need(), cx.now);
        datagrams.push(Outgoing { to, bytes: datagram.finish() });
    }

    /// Takes the next datagram from the outbox, seals it and gives it its route.
    pub(crate) fn poll_datagram(
        &mut self,
        keys: &mut Keys,
        cluster: KeyEvidence<'_>,
        cx: &mut Cx,
    ) -> Option<Outgoing> {
        let Some(mut datagram) = cx.out.datagrams.pop() else { return keys.poll_key_search() };
        self.proofs.note_contact(datagram.to);
        cx.out.stats.frames_sent.add(frames_of_plain(&datagram.bytes).sizes());
        keys.seal(datagram.to, &mut datagram.bytes, cluster);
        datagram.to = self.detours.route(datagram.to);
        cx.out.stats.datagrams_sent += 1;
        cx.out.stats.bytes_sent += datagram.bytes.len() as u64;
        Some(datagram)
    }

    // ---- time

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        self.detours.next_greeting().filter(|_| cx.own.is_running()).map(|at| (at, AgentTimer::Greeting))
    }

    pub(crate) fn handle_timeout(&mut self, members: &MemberList, cx: &mut Cx) {
        cx.out.datagrams.path_sizes.expire(cx.now);
        self.detours.expire(cx.now);
        if !cx.own.is_running() {
            return;
        }
        // A greeting shows a member the port that leads to this agent.
        for key in self.detours.due_greetings(members.peers().live(), cx.now) {
            if let Some((addr, ping)) = members.plain_ping(key) {
                cx.out.send(addr, &[ping]);
            }
        }
    }
}

/// Drops a message, and asks for a proof if that helps. `token` is that of the join request that needs it.
fn refuse(refusal: ProofRefusal, token: Option<Digest>, cx: &mut Cx) {
    match refusal {
        ProofRefusal::OverRate => cx.out.count_drop("over_rate"),
        ProofRefusal::Unproven { addr, cookie } => {
            cx.out.count_drop("unproved");
            JoinSender { addr, token }.answer(Frame::Challenge(Digest(cookie)), cx);
        }
    }
}
