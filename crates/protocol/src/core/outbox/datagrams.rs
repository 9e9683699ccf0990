//! Datagrams that wait to be sent, and the buffers and sizes that they are built with.
//!
//! New datagrams are built in the buffers of sent ones, so that an idle agent allocates none.

use crate::core::config::{Config, DATAGRAM_BYTES_MIN};
use crate::core::outbox::path_size::PathSizes;
use crate::wire::{ClusterHash, DatagramBuilder, Frame};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Buffers that are kept for reuse. The busiest gossip round sends about as many datagrams at once.
const SPARE_MAX: usize = 32;

/// A datagram to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    /// The destination.
    pub to: SocketAddr,
    /// The content, at most `max_datagram_bytes` long.
    pub bytes: Vec<u8>,
}

pub(crate) struct Datagrams {
    pub(crate) cluster: ClusterHash,
    config: Config,
    outgoing: VecDeque<Outgoing>,
    /// Buffers of sent datagrams.
    spare: Vec<Vec<u8>>,
    pub(crate) path_sizes: PathSizes,
}

impl Datagrams {
    pub(crate) fn new(cluster: ClusterHash, config: Config) -> Self {
        Self {
            cluster,
            config,
            outgoing: VecDeque::new(),
            spare: Vec::new(),
            path_sizes: PathSizes::default(),
        }
    }

    // ---- building

    /// An empty datagram of at most `max` bytes before it is sealed.
    pub(crate) fn build(&mut self, max: usize) -> DatagramBuilder {
        let room = self.config.max_datagram_bytes;
        let buffer = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(room));
        DatagramBuilder::reusing(buffer, self.cluster, max)
    }

    /// The size in bytes, before sealing, of the largest datagram that reaches `to`.
    pub(crate) fn plain_bytes_to(&self, to: SocketAddr) -> usize {
        self.config.plain_bytes(self.path_sizes.max_to(to, &self.config))
    }

    /// Asks the receiver for datagrams that every path carries, if full-sized ones are larger.
    pub(crate) fn size_limit(&self) -> Option<Frame> {
        let least = u16::try_from(DATAGRAM_BYTES_MIN).expect("is a datagram's size");
        (self.config.max_datagram_bytes > DATAGRAM_BYTES_MIN).then_some(Frame::SizeLimit(least))
    }

    // ---- sending

    /// Sends `frames` in one datagram. They cannot be split, so they are sent even if the path may not carry
    /// a datagram of that size. Returns the size of the datagram in bytes, before sealing.
    pub(crate) fn send(&mut self, to: SocketAddr, frames: &[Frame]) -> usize {
        let mut datagram = self.build(self.config.plain_bytes_max());
        for frame in frames {
            let fits = datagram.push(frame);
            debug_assert!(fits, "a {} frame is made to fit", frame.kind());
        }
        let is_empty = datagram.is_empty();
        let bytes = datagram.finish();
        if is_empty {
            self.recycle(bytes);
            return 0;
        }
        let size = bytes.len();
        self.push(Outgoing { to, bytes });
        size
    }

    pub(crate) fn push(&mut self, out: Outgoing) {
        self.outgoing.push_back(out);
    }

    pub(crate) fn len(&self) -> usize {
        self.outgoing.len()
    }

    pub(crate) fn pop(&mut self) -> Option<Outgoing> {
        self.outgoing.pop_front()
    }

    /// Drops what waits to be sent.
    pub(crate) fn clear(&mut self) {
        self.outgoing.clear();
    }

    /// Keeps the buffer of a sent datagram, unless there are enough. A buffer that is too small was not made
    /// here and is dropped.
    pub(crate) fn recycle(&mut self, mut buffer: Vec<u8>) {
        if self.spare.len() < SPARE_MAX && buffer.capacity() >= self.config.max_datagram_bytes {
            buffer.clear();
            self.spare.push(buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_a_bounded_number_of_buffers() {
        let config = Config::default();
        let max = config.max_datagram_bytes;
        let mut datagrams = Datagrams::new(ClusterHash::of("test"), config);
        let first = datagrams.build(max).finish();
        let at = first.as_ptr();
        datagrams.recycle(first);
        let again = datagrams.build(max).finish();
        assert_eq!(again.as_ptr(), at);
        datagrams.recycle(vec![1]);
        assert!(datagrams.spare.is_empty(), "one that is too small is let go");
        (0..SPARE_MAX + 5).for_each(|_| datagrams.recycle(Vec::with_capacity(max)));
        assert_eq!(datagrams.spare.len(), SPARE_MAX);
    }
}
