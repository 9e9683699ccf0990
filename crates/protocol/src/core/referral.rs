//! Answers join requests for a cluster that this host is no member of.
//!
//! A link between two clusters is a small cluster of its own, of a few hosts on each side. Users give the address
//! of any host on the other side. If that host is none of the few, it names them.

use crate::core::Outgoing;
use crate::core::bucket::{Bucket, Rate};
use crate::core::keys::keyring::Keyring;
use crate::core::keys::sealing::Sealing;
use crate::model::{Instant, KeyMaterial};
use crate::wire::datagram::{self, Frames};
use crate::wire::{ClusterHash, DatagramBuilder, Frame};
use std::net::SocketAddr;

/// Members that an answer names.
const MEMBERS_MAX: usize = 3;
/// Rate limit of answers.
const ANSWERS: Rate = Rate { at_once: 50.0, per_s: 20.0 };

/// Answers the join requests of one link, at a limited rate.
pub struct Referrer {
    cluster: ClusterHash,
    sealing: Option<Sealing>,
    datagram_bytes_max: usize,
    answers: Bucket,
}

impl Referrer {
    /// Answers for `cluster`. Without keys its datagrams are not sealed. `nonces` are 32 unpredictable bytes.
    pub fn new(
        cluster: &str,
        keys: &[KeyMaterial],
        nonces: [u8; 32],
        datagram_bytes_max: usize,
        now: Instant,
    ) -> Self {
        let sealing = Keyring::new(keys).map(|ring| Sealing::new(ring, cluster, nonces));
        let cluster = ClusterHash::of(cluster);
        Self { cluster, sealing, datagram_bytes_max, answers: Bucket::new(ANSWERS, now) }
    }

    /// The answer to a datagram from `from`, if it is a join request. `members` are those that can admit the
    /// sender.
    pub fn answer(
        &mut self,
        from: SocketAddr,
        bytes: &[u8],
        members: &[SocketAddr],
        now: Instant,
    ) -> Option<Outgoing> {
        let mut opened = Vec::new();
        let (header, body) = datagram::read(bytes, self.cluster, self.datagram_bytes_max).ok()?;
        let frames = match &mut self.sealing {
            Some(sealing) => {
                sealing.open(from, false, header, bytes, &mut opened, now).ok()?;
                Frames::new(&opened)
            }
            None if header.key.is_none() => Frames::new(body),
            None => return None,
        };
        let (mut is_request, mut token) = (false, None);
        for frame in frames.flatten() {
            match frame {
                Frame::Join(_) => is_request = true,
                Frame::JoinToken(digest) => token = Some(digest),
                _ => {}
            }
        }
        if !is_request || members.is_empty() || !self.answers.take(ANSWERS, now) {
            return None;
        }
        let mut answer = DatagramBuilder::new(self.cluster, self.datagram_bytes_max);
        answer.push(&Frame::JoinElsewhere(members.iter().take(MEMBERS_MAX).copied().collect()));
        if let Some(token) = token {
            answer.push(&Frame::JoinToken(token));
        }
        let mut bytes = answer.finish();
        if let Some(sealing) = &mut self.sealing {
            sealing.seal(from, &mut bytes);
        }
        Some(Outgoing { to: from, bytes })
    }
}
