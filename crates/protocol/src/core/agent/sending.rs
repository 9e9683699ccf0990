//! Sending frames, and what accompanies probes.

use super::Agent;
use crate::wire::Frame;
use crate::wire::frame::Digest;
use std::net::SocketAddr;

impl Agent {
    pub(super) fn send_join_request(&mut self, to: SocketAddr) {
        self.join.note_asked(to);
        let frames = self.join_frames(to);
        self.cx.out.send(to, &frames);
    }

    /// The frames of a join request to `to`. They include the digest of this node's keyring, because the node
    /// may need the current keyring first.
    pub(super) fn join_frames(&self, to: SocketAddr) -> Vec<Frame> {
        let token = Frame::JoinToken(Digest(self.transport.proofs().join_token(to)));
        let request = self.join.request(self.cx.own.identity(), &self.members.own_update());
        [Frame::Join(request), token].into_iter().chain(self.keys.digest_frame()).collect()
    }
}
