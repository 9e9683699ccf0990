//! Packed frames: several frames of one datagram, compressed together.
//!
//! Records of one owner resemble each other, so four to five times as many fit into a datagram.
//!
//! Compressed texts reveal by their length how similar they are. That tells nobody anything new here: who may
//! register text at one agent can read the records of all.

use super::codec::Malformed;
use super::datagram::Frames;
use super::frame::{Frame, Record};
use super::messages::raw_bytes;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum size of the frames inside a packed frame, in bytes before compression.
pub(crate) const PACKED_BYTES_MAX: usize = 16 * 1024;

/// Frames that are encoded one after the other and compressed as one LZ4 block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packed(#[serde(with = "raw_bytes")] Bytes);

impl Packed {
    /// Packs `frames`. `None` if they have more than `PACKED_BYTES_MAX` bytes together. Also returns by what
    /// factor they became smaller.
    pub fn new(frames: &[Frame]) -> Option<(Self, f64)> {
        let mut plain = Vec::with_capacity(PACKED_BYTES_MAX / 2);
        for frame in frames {
            frame.encode_into(&mut plain);
            if plain.len() > PACKED_BYTES_MAX {
                return None;
            }
        }
        let packed = lz4_flex::block::compress(&plain);
        let factor = plain.len() as f64 / packed.len() as f64;
        Some((Self(Bytes::from(packed)), factor))
    }

    /// A packed frame with this LZ4 block.
    pub const fn from_block(block: Bytes) -> Self {
        Self(block)
    }

    /// Size of the body of the frame, in bytes.
    pub(crate) fn body_bytes(&self) -> usize {
        self.0.len() + if self.0.len() < 251 { 1 } else { 3 }
    }

    /// Unpacks the frames into `room`.
    pub fn unpack<'a>(&self, room: &'a mut Vec<u8>) -> Result<Frames<'a>, Malformed> {
        room.resize(PACKED_BYTES_MAX, 0);
        let length = lz4_flex::block::decompress_into(&self.0, room).map_err(|_| Malformed)?;
        Ok(Frames::new(&room[..length]))
    }
}

/// Gives all records of one owner the newest head among them. It is as true as their own, and equal heads
/// take no room when they are packed.
pub(crate) fn share_heads(records: &mut [Record]) {
    let mut newest: Vec<super::frame::Head> = Vec::new();
    for Record { head, .. } in records.iter() {
        match newest.iter_mut().find(|h| (h.owner, h.generation) == (head.owner, head.generation)) {
            Some(known) if known.version < head.version => *known = *head,
            Some(_) => {}
            None => newest.push(*head),
        }
    }
    for Record { head, .. } in records {
        let same = newest.iter().find(|h| (h.owner, h.generation) == (head.owner, head.generation));
        *head = same.copied().unwrap_or(*head);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Generation, NodeKey, Version};
    use crate::wire::frame::{Body, Head, Item};
    use proptest::prelude::*;

    fn record(owner: u64, version: u64) -> Record {
        let (generation, digest) = (Generation(1), version.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Record {
            head: Head { owner: NodeKey(owner), generation, version: Version(version), digest },
            item: Item {
                version: Version(version),
                kind: 2,
                id: format!("service:web-{version}"),
                body: Body::Bytes(Bytes::from(format!("heartbeat of web-{version}"))),
            },
        }
    }

    #[test]
    fn similar_records_take_a_quarter_of_the_room() {
        let mut records: Vec<Record> = (1..100).map(|version| record(7, version)).collect();
        share_heads(&mut records);
        assert!(records.iter().all(|r| r.head == record(7, 99).head && r.item.version <= r.head.version));
        let frames = [Frame::Records(records), Frame::Ages(vec![1_000_000; 99])];
        let (packed, factor) = Packed::new(&frames).expect("is not too large");
        assert!(factor > 4.0, "{factor}");
        let mut body = Vec::new();
        Frame::Packed(packed.clone()).encode_into(&mut body);
        assert_eq!(body.len(), 3 + packed.body_bytes());
        let mut room = Vec::new();
        let unpacked: Result<Vec<Frame>, Malformed> = packed.unpack(&mut room).expect("unpacks").collect();
        assert_eq!(unpacked.as_deref(), Ok(&frames[..]));
    }

    #[test]
    fn heads_of_different_owners_stay_apart() {
        let mut records = vec![record(1, 5), record(2, 9), record(1, 3)];
        share_heads(&mut records);
        let heads: Vec<(u64, u64)> = records.iter().map(|r| (r.head.owner.0, r.head.version.0)).collect();
        assert_eq!(heads, [(1, 5), (2, 9), (1, 5)]);
    }

    #[test]
    fn frames_beyond_the_limit_are_neither_packed_nor_unpacked() {
        assert_eq!(Packed::new(&[Frame::Padding(u16::MAX)]), None);
        let bomb = Packed(Bytes::from(lz4_flex::block::compress(&vec![0; PACKED_BYTES_MAX + 1])));
        assert!(bomb.body_bytes() < 100 && bomb.unpack(&mut Vec::new()).is_err());
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn any_block_is_unpacked_or_refused(block in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut room = Vec::new();
            if let Ok(frames) = Packed(Bytes::from(block)).unpack(&mut room) {
                frames.for_each(drop);
            }
        }
    }
}
