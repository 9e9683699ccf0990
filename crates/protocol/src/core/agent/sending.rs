//! Sending frames, and what accompanies probes.

use super::Agent;
use crate::core::Outgoing;
use crate::core::config::DATAGRAM_BYTES_MIN;
use crate::core::signal::OutgoingSwim;
use crate::model::Instant;
use crate::wire::Frame;
use crate::wire::datagram::frames_of_plain;
use crate::wire::frame::{Digest, SwimMessage};
use std::net::SocketAddr;

impl Agent {
    /// Returns the next datagram to send.
    pub fn poll_datagram(&mut self) -> Option<Outgoing> {
        let Some(mut out) = self.cx.out.datagrams.pop() else {
            return self.keys.scout.as_mut()?.poll_datagram();
        };
        self.proofs.note_contact(out.to);
        self.cx.out.stats.frames_sent.add(frames_of_plain(&out.bytes).sizes());
        self.seal(out.to, &mut out.bytes);
        out.to = self.detours.route(out.to);
        self.cx.out.stats.datagrams_sent += 1;
        self.cx.out.stats.bytes_sent += out.bytes.len() as u64;
        Some(out)
    }

    /// Returns the buffer of a sent [`Outgoing`] for reuse. This is optional: without it the agent allocates
    /// new buffers.
    pub fn recycle(&mut self, bytes: Vec<u8>) {
        self.cx.out.datagrams.recycle(bytes);
    }

    /// Sends a probe or an answer, with the root digest and as many rumours as fit.
    pub(super) fn send_swim(&mut self, swim: OutgoingSwim, now: Instant) {
        let OutgoingSwim { to, frame, is_repeated: again, update, location } = swim;
        if again {
            // A replayed datagram may have begun the detour.
            self.detours.end(to);
        }
        let least = self.cx.config.plain_bytes(DATAGRAM_BYTES_MIN);
        let max = if again { least } else { self.cx.out.datagrams.plain_bytes_to(to) };
        let mut datagram = self.cx.out.datagrams.build(max);
        let receiver = frame.to;
        let probes = matches!(frame.message, SwimMessage::Ping(_) | SwimMessage::Ack(_));
        datagram.push(&Frame::Swim(frame));
        if let Some(update) = update {
            datagram.push(&Frame::Members(vec![update]));
        }
        if probes {
            datagram.push(&Frame::Root(self.replica.root()));
            if let Some(digest) = self.keyring_digest() {
                datagram.push(&digest);
            }
        }
        if again && let Some(limit) = self.cx.out.datagrams.size_limit() {
            datagram.push(&limit);
        }
        if let Some(location) = location {
            datagram.push(&Frame::Coordinate(location));
        }
        let need = self.members.need();
        self.cx.out.rumours.fill(&mut datagram, receiver, need, now);
        self.cx.out.datagrams.push(Outgoing { to, bytes: datagram.finish() });
    }

    pub(super) fn send_join_request(&mut self, to: SocketAddr) {
        self.join.note_asked(to);
        let frames = self.join_frames(to);
        self.cx.out.send(to, &frames);
    }

    /// The frames of a join request to `to`. They include the digest of this node's keyring, because the node
    /// may need the current keyring first.
    pub(super) fn join_frames(&self, to: SocketAddr) -> Vec<Frame> {
        let token = Frame::JoinToken(Digest(self.proofs.join_token(to)));
        let request = self.join.request(self.cx.own.identity(), &self.members.own_update());
        [Frame::Join(request), token].into_iter().chain(self.keyring_digest()).collect()
    }
}
