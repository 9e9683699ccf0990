//! Opens a received datagram, sorts its frames and finds out who sent it.

use super::detours::Detours;
use super::{JoinSender, PeerTransport, refuse};
use crate::core::config::DATAGRAM_BYTES_MIN;
use crate::core::context::Cx;
use crate::core::keys::{KeyEvidence, Keys};
use crate::core::lifecycle::Phase;
use crate::core::members::{MemberFrames, Peers};
use crate::model::NodeKey;
use crate::wire::Dropped;
use crate::wire::callers::{CallerRequest, CallerResponse, ConnectionRow};
use crate::wire::codec::Malformed;
use crate::wire::datagram::Frames;
use crate::wire::frame::{Digest, Frame, Held, Record};
use crate::wire::packed::Packed;
use crate::wire::readiness::CatalogReadiness;
use crate::wire::seal::SEAL_BYTES;
use crate::wire::tree::{Branch, BranchReceipt};
use std::net::SocketAddr;

/// Frames that are processed in one datagram.
const FRAMES_MAX: usize = 64;

/// A datagram that is let in. Give it back to [`PeerTransport::reuse`].
pub(crate) struct Inbound {
    /// The address by which its sender is known.
    pub(crate) from: SocketAddr,
    /// The address that it came from. A translated port makes this differ from `from`.
    pub(crate) source: SocketAddr,
    /// Its size in bytes, without the seal.
    pub(crate) plain_bytes: usize,
    /// Whether it is sealed and names no receiver, so that it may be a recording of one for another member.
    pub(crate) may_be_replayed: bool,
    pub(crate) frames: SortedFrames,
}

impl Inbound {
    pub(crate) const fn join_sender(&self) -> JoinSender {
        JoinSender { addr: self.from, token: self.frames.join_token }
    }
}

/// The frames of one datagram. If a kind that has an `Option` here occurs several times, the last frame counts.
#[derive(Default)]
pub(crate) struct SortedFrames {
    pub(crate) members: MemberFrames,
    /// The ages of the records, or of the rows in an answer.
    pub(crate) ages: Vec<u32>,
    /// What the sender has of the tables that it asks for or lists. Without this frame, the answer is not packed.
    pub(crate) held: Option<Vec<Held>>,
    pub(crate) branch: Option<Branch>,
    pub(crate) branch_ack: Option<BranchReceipt>,
    pub(crate) callers_request: Option<CallerRequest>,
    pub(crate) callers_response: Option<Box<CallerResponse>>,
    pub(crate) connections: Vec<ConnectionRow>,
    /// How ready the agent is that admits this node, if it says so.
    pub(crate) readiness: Option<CatalogReadiness>,
    /// The frames that stand for themselves.
    pub(crate) others: Vec<Frame>,
    /// The token of the join request in this datagram, or of the request that it answers.
    join_token: Option<Digest>,
    /// The intended receiver, if the datagram names one.
    meant_for: Option<NodeKey>,
    /// The size in bytes of the largest datagram that reaches the sender.
    size_limit: Option<u16>,
    has_packed: bool,
}

impl SortedFrames {
    /// Removes the first frame of records, to which a branch refers.
    pub(crate) fn take_records(&mut self) -> Vec<Record> {
        let at = self.others.iter().position(|frame| matches!(frame, Frame::Records(_)));
        match at.map(|at| self.others.remove(at)) {
            Some(Frame::Records(records)) => records,
            _ => Vec::new(),
        }
    }

    fn clear(&mut self) {
        (self.members.swim, self.members.location, self.meant_for) = (None, None, None);
        (self.join_token, self.size_limit, self.held) = (None, None, None);
        (self.branch, self.branch_ack, self.readiness) = (None, None, None);
        (self.callers_request, self.callers_response, self.has_packed) = (None, None, false);
        self.members.updates.clear();
        self.ages.clear();
        self.connections.clear();
        self.others.clear();
    }

    /// Sorts the frames inside a packed one. Those of kinds that are never packed are ignored, because a later
    /// version may pack them. Frames before an invalid one count, as in a plain datagram.
    fn unpack(&mut self, packed: &Packed) -> Result<(), Malformed> {
        self.has_packed = true;
        let mut room = Vec::new();
        for frame in packed.unpack(&mut room)?.take(FRAMES_MAX) {
            match frame? {
                Frame::Ages(ages) => self.ages = ages,
                frame @ (Frame::Records(_) | Frame::Heads(_) | Frame::Restarting(_) | Frame::Answer(..)) => {
                    self.others.push(frame);
                }
                Frame::Packed(_) => return Err(Malformed),
                _ => {}
            }
        }
        Ok(())
    }
}

impl PeerTransport {
    /// Returns `None` if the datagram is dropped. Errors are counted. A malformed frame ends the datagram, or the
    /// packed frame that it is in.
    pub(crate) fn receive(
        &mut self,
        source: SocketAddr,
        bytes: &[u8],
        keys: &mut Keys,
        cluster: KeyEvidence<'_>,
        cx: &mut Cx,
    ) -> Option<Inbound> {
        cx.out.stats.datagrams_received += 1;
        cx.out.stats.bytes_received += bytes.len() as u64;
        if cx.own.phase() == Phase::Stopped || keys.key_search_handles(source, bytes, cluster, cx.now) {
            return None;
        }
        let is_former = keys.is_former(bytes, cx);
        let mut opened = std::mem::take(&mut self.opened);
        let frames = keys.open(self.detours.peer_at(source), bytes, &mut opened, cluster.members, cx);
        let verdict = frames.map(|frames| self.sort(source, frames, is_former, cx));
        self.opened = opened;
        if let Err(why) = verdict {
            self.drop_from(source, why, cx);
            if why == Dropped::UnknownKey {
                keys.report_missing(cx);
            }
            return None;
        }
        if self.sorted.meant_for.is_some_and(|key| key != cx.own.key()) {
            cx.out.count_drop("misaddressed");
            return None;
        }
        let peers = cluster.members.peers();
        let from = self.follow_detour(source, peers, cx);
        keys.note_envelope(from, is_former);
        self.note_sizes(from, bytes.len(), cx);
        self.screen_swim(from, peers, cx);
        let is_sealed = keys.keyring().is_some();
        Some(Inbound {
            from,
            source,
            plain_bytes: bytes.len().saturating_sub(if is_sealed { SEAL_BYTES } else { 0 }),
            may_be_replayed: is_sealed && self.sorted.meant_for.is_none(),
            frames: std::mem::take(&mut self.sorted),
        })
    }

    /// Keeps the memory of a datagram for the next one, so that an idle agent allocates none.
    pub(crate) fn reuse(&mut self, datagram: Inbound) {
        self.sorted = datagram.frames;
    }

    fn sort(&mut self, source: SocketAddr, frames: Frames<'_>, is_former: bool, cx: &mut Cx) {
        self.sorted.clear();
        cx.out.stats.frames_received.add(frames.sizes().take(FRAMES_MAX));
        for frame in frames.take(FRAMES_MAX) {
            let Ok(frame) = frame else { return self.drop_from(source, Dropped::Malformed, cx) };
            let sorted = &mut self.sorted;
            match frame {
                Frame::Swim(swim) => sorted.members.swim = Some(swim),
                Frame::Members(updates) => sorted.members.updates.extend(updates),
                Frame::Coordinate(message) => sorted.members.location = Some(message),
                Frame::Ages(ages) => sorted.ages = ages,
                Frame::For(key) => sorted.meant_for = Some(key),
                Frame::Echo(cookie, own) => {
                    if !self.proofs.handle_echo(source, cookie.0, own, cx.now) {
                        cx.out.count_drop("cookie_refused");
                    }
                }
                Frame::Padding(_) => {}
                Frame::Keyring(_) | Frame::KeyringDigest(_) if is_former => {}
                Frame::JoinToken(token) => sorted.join_token = Some(token),
                Frame::SizeLimit(bytes) => sorted.size_limit = Some(bytes),
                Frame::Branch(branch) => sorted.branch = Some(branch),
                Frame::BranchAck(receipt) => sorted.branch_ack = Some(receipt),
                Frame::CallersRequest(request) => sorted.callers_request = Some(request),
                Frame::CallersResponse(response) => sorted.callers_response = Some(response),
                Frame::Connections(rows) => sorted.connections = rows,
                Frame::Readiness(readiness) => sorted.readiness = Some(readiness),
                Frame::Held(held) => sorted.held = Some(held),
                // One at most, so that a small datagram cannot contain much more work than a full plain one.
                Frame::Packed(packed) if !sorted.has_packed => {
                    if sorted.unpack(&packed).is_err() {
                        self.drop_from(source, Dropped::Malformed, cx);
                    }
                }
                Frame::Packed(_) => return self.drop_from(source, Dropped::Malformed, cx),
                other => sorted.others.push(other),
            }
        }
    }

    /// Counts a dropped datagram. Records its sender too, if the reason says something about the configuration of this
    /// host or the sender's.
    pub(crate) fn drop_from(&mut self, source: SocketAddr, why: Dropped, cx: &mut Cx) {
        cx.out.count_drop(why.as_str());
        match why {
            Dropped::Oversize
            | Dropped::Version
            | Dropped::UnknownKey
            | Dropped::OtherCluster
            | Dropped::Unsealed
            | Dropped::Malformed
            | Dropped::OtherUser
            | Dropped::Forged => self.unknown_senders.note(source, why.as_str(), None, cx.now),
            Dropped::Replayed => {}
        }
    }

    /// Returns the address by which the sender is known; see [`super::detours`].
    fn follow_detour(&mut self, source: SocketAddr, peers: &Peers, cx: &mut Cx) -> SocketAddr {
        let join = self.sorted.others.iter().find_map(|frame| match frame {
            Frame::Join(request) => Some((request.name.key(), request.epoch, request.addr)),
            _ => None,
        });
        let swim = self.sorted.members.swim.filter(|it| it.to == cx.own.key());
        let probe = swim.and_then(|it| Some((it.from, it.from_epoch, it.from_addr?)));
        // An address that never was a member's has to prove that it works: its port may not be published at all.
        let translated = join.or(probe).filter(|(key, epoch, addr)| {
            Detours::is_other_port(*addr, source)
                && peers.at(*addr).next().is_some()
                && !peers.is_live_at(source)
                && peers.get(*key).is_none_or(|known| known.epoch <= *epoch)
        });
        let addr = translated.map_or_else(|| self.detours.peer_at(source), |(_, _, addr)| addr);
        self.detours.note(addr, source, cx.now);
        if translated.is_some() && join.is_some() && cx.own.is_running() {
            JoinSender { addr, token: self.sorted.join_token }.answer(Frame::JoinUnreached(source), cx);
        }
        addr
    }

    /// Notes what a datagram of `bytes` bytes says about the size that the path carries.
    fn note_sizes(&self, from: SocketAddr, bytes: usize, cx: &mut Cx) {
        let sizes = &mut cx.out.datagrams.path_sizes;
        if let Some(limit) = self.sorted.size_limit {
            // Probes are answered at the address that their sender gives.
            let given = self.sorted.members.swim.and_then(|swim| swim.from_addr);
            sizes.limit(given.unwrap_or(from), limit, cx.now);
        }
        if bytes > DATAGRAM_BYTES_MIN {
            sizes.note_large(from);
        }
    }

    /// Removes the SWIM frame if this agent is displaced, or if the sender has to prove its address first.
    fn screen_swim(&mut self, from: SocketAddr, peers: &Peers, cx: &mut Cx) {
        let frames = &mut self.sorted.members;
        if cx.own.is_displaced() {
            frames.swim = None;
        }
        // A sender with this node's own name is handled by its name claim.
        if let Some(swim) = frames.swim.filter(|swim| swim.from != cx.own.key())
            && let Err(refusal) = self.proofs.handle_swim(from, &swim, peers, cx.now)
        {
            refuse(refusal, None, cx);
            tracing::debug!(
                target: "shoal::core::agent",
                %from, key = swim.from.0, "an unknown sender must prove its address first"
            );
            frames.swim = None;
            // The updates alongside a refused probe are dropped with it.
            frames.updates.clear();
        }
    }
}
