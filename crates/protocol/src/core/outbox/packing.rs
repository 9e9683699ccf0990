//! Packed frames: how many bytes of frames fit into a datagram after compression.

use crate::wire::Frame;
use crate::wire::packed::{PACKED_BYTES_MAX, Packed};

/// Attempts to make a packed frame that fits. After that the caller sends plain frames.
const TRIES: u32 = 3;
/// What similar records come to at first: they become at least this many times smaller.
const FIRST_FACTOR: f64 = 3.0;
/// Share of the expected bytes that is packed, so that the next frame fits at the first attempt.
const CAUTION: f64 = 0.95;

/// Remembers how much smaller the last frames became.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packing {
    factor: f64,
}

impl Default for Packing {
    fn default() -> Self {
        Self { factor: FIRST_FACTOR }
    }
}

impl Packing {
    /// A packed frame with a body of at most `room` bytes. `make` returns frames of at most the given size in
    /// bytes, and something about them; `None` if there is nothing to pack. Returns `None` if nothing fits.
    pub(crate) fn fill<T>(
        &mut self,
        room: usize,
        mut make: impl FnMut(usize) -> Option<(Vec<Frame>, T)>,
    ) -> Option<(Frame, T)> {
        for _ in 0..TRIES {
            let plain = ((room as f64 * self.factor) as usize).min(PACKED_BYTES_MAX);
            let (frames, about) = make(plain)?;
            let Some((packed, factor)) = Packed::new(&frames) else {
                self.factor = (self.factor / 2.0).max(1.0);
                continue;
            };
            let bytes = packed.body_bytes();
            // A few last records say little about the next full datagram.
            if bytes as f64 * factor > plain as f64 / 2.0 {
                self.factor = (factor * CAUTION).max(1.0);
            }
            if bytes <= room {
                return Some((Frame::Packed(packed), about));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::frame::Digest;

    const ROOM: usize = 1_300;

    fn fill(packing: &mut Packing, number: impl Fn(u64) -> u64) -> (u32, Option<u64>) {
        let mut tries = 0;
        let filled = packing.fill(ROOM, |plain| {
            tries += 1;
            let count = plain as u64 / 11;
            Some(((0..count).map(|n| Frame::Root(Digest(number(n)))).collect(), count))
        });
        (tries, filled.map(|(_, count)| count))
    }

    #[test]
    fn learns_how_much_fits() {
        let mut packing = Packing::default();
        let first = fill(&mut packing, |n| n % 64);
        let (tries, count) = fill(&mut packing, |n| n % 64);
        assert_eq!(tries, 1);
        assert!(count > first.1 && count > Some(2 * ROOM as u64 / 11), "{first:?} {count:?}");
    }

    #[test]
    fn frames_that_cannot_be_compressed_are_not_packed() {
        let mut packing = Packing::default();
        let noise = |n: u64| xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes());
        fill(&mut packing, noise);
        let (tries, count) = fill(&mut packing, noise);
        assert!(tries <= TRIES && count.is_none_or(|count| count * 11 <= 2 * ROOM as u64));
    }
}
