//! The format of a segment of the history.
//!
//! ```text
//! segment: blocks
//! block:   magic FF 'S' 'H' '1' | length of the records u32 | XXH3-64 of the records | records
//! record:  length of the payload u32 | kind u8 | Unix time in ms u64 | name mask u64 | payload
//! ```
//!
//! Integers are little-endian, and payloads are encoded by [`codec`]. A block is written in one call. A
//! reader skips a damaged one by searching for the next magic, which users' text cannot contain because it is not UTF-8.
//!
//! The *name mask* is a Bloom filter of the services and the node that a record concerns. With it a query for one
//! service decodes only that service's records, and needs no index that could be damaged or out of date.
//!
//! The payloads are a released format. A later version adds a kind, or fields at the end of a payload that it reads
//! separately. Readers ignore unknown kinds and trailing bytes.

use crate::wire::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const MAGIC: [u8; 4] = *b"\xffSH1";
const BLOCK_HEAD_BYTES: usize = 4 + 4 + 8;
const RECORD_HEAD_BYTES: usize = 4 + 1 + 8 + 8;
/// Limits what the decoder allocates for a payload whose checksum is right by design or by accident.
const PAYLOAD_BYTES_MAX: usize = 16 << 20;

/// What a record holds. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// [`SegmentHead`]. The states of all instances follow.
    Begin = 0,
    /// [`HistoryEvent`](super::HistoryEvent).
    Event = 1,
    /// The same for a gap, which a query needs even if it began before the query's range.
    Gap = 2,
    /// [`InstanceState`](super::InstanceState), and then the word for its cause.
    State = 3,
    /// The [`InstanceKey`](super::state::InstanceKey) of an instance that is gone.
    Gone = 4,
    /// `Option<String>`: the first service for which the snapshot had no room.
    SnapshotEnd = 5,
    /// The agent has received the catalog of its cluster.
    CaughtUp = 6,
    /// The agent has stopped, or continues in the next segment.
    End = 7,
    /// [`HealthRecord`](super::state::HealthRecord). Versions before 0.4.0 wrote none.
    Health = 8,
}

/// The first record of a segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SegmentHead {
    pub(super) is_run_start: bool,
    pub(super) cluster: String,
}

/// Selects the records that may concern some names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct NameMask(u64);

impl NameMask {
    /// For a record that concerns every query.
    pub(super) const ALL: Self = Self(u64::MAX);

    /// Adds a service, in lower case.
    pub(super) fn with_service(self, name: &str) -> Self {
        self.with(xxh3_64_with_seed(name.as_bytes(), 0))
    }

    /// Adds a node, in lower case.
    pub(super) fn with_node(self, name: &str) -> Self {
        self.with(xxh3_64_with_seed(name.as_bytes(), 1))
    }

    fn with(self, hash: u64) -> Self {
        Self((0..4).fold(self.0, |mask, n| mask | 1 << (hash >> (6 * n) & 63)))
    }

    pub(super) const fn may_contain(self, wanted: Self) -> bool {
        self.0 & wanted.0 == wanted.0
    }
}

/// Collects records for one block.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder(Vec<u8>);

impl BlockBuilder {
    pub(super) fn push(&mut self, kind: RecordKind, at_ms: u64, mask: NameMask, payload: &impl Serialize) {
        let bytes = &mut self.0;
        bytes.resize(bytes.len().max(BLOCK_HEAD_BYTES), 0);
        let start = bytes.len();
        bytes.extend_from_slice(&[0, 0, 0, 0, kind as u8]);
        bytes.extend_from_slice(&at_ms.to_le_bytes());
        bytes.extend_from_slice(&mask.0.to_le_bytes());
        let payload_start = bytes.len();
        codec::encode_into(payload, bytes);
        let length = bytes.len() - payload_start;
        bytes[start..start + 4].copy_from_slice(&length_bytes(length));
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the block, unless it is empty, and begins the next.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        let mut bytes = std::mem::take(&mut self.0);
        let (head, records) = bytes.split_at_mut_checked(BLOCK_HEAD_BYTES)?;
        head[..4].copy_from_slice(&MAGIC);
        head[4..8].copy_from_slice(&length_bytes(records.len()));
        head[8..].copy_from_slice(&xxh3_64(records).to_le_bytes());
        Some(bytes)
    }
}

fn length_bytes(length: usize) -> [u8; 4] {
    u32::try_from(length)
        .expect("registrations have limits, and a block ends after a few of them")
        .to_le_bytes()
}

/// A record whose payload is not decoded yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct RawRecord<'a> {
    kind: u8,
    pub(super) at_ms: u64,
    pub(super) mask: NameMask,
    pub(super) payload: &'a [u8],
}

impl RawRecord<'_> {
    pub(super) const fn is(&self, kind: RecordKind) -> bool {
        self.kind == kind as u8
    }

    /// `None` if a later version wrote something that this one does not know.
    pub(super) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        decode(self.payload)
    }

    /// Where its payload is in the `segment` that it was read from.
    pub(super) fn place_in(&self, segment: &[u8]) -> std::ops::Range<usize> {
        let start = segment.subslice_range(self.payload).expect("it was read from that segment").start;
        start..start + self.payload.len()
    }
}

/// See [`RawRecord::decode`].
pub(super) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Option<T> {
    codec::decode_prefix::<T, PAYLOAD_BYTES_MAX>(payload).ok().map(|(value, _)| value)
}

/// The records of a segment, in order. `None` stands for bytes that are no valid block.
pub(super) fn records(mut segment: &[u8]) -> impl Iterator<Item = Option<RawRecord<'_>>> {
    let mut block: &[u8] = &[];
    std::iter::from_fn(move || {
        loop {
            if let Some(record) = next_record(&mut block) {
                return Some(Some(record));
            }
            if segment.is_empty() {
                return None;
            }
            let Some((found, rest)) = split_block(segment) else {
                let next = (1..segment.len())
                    .find(|at| segment[*at] == MAGIC[0] && split_block(&segment[*at..]).is_some());
                segment = next.map_or(&[], |at| &segment[at..]);
                return Some(None);
            };
            (block, segment) = (found, rest);
        }
    })
}

/// Whether the segment is valid up to a last block that is cut short. A kill can interrupt the write of a block.
pub(super) fn ends_mid_block(mut segment: &[u8]) -> bool {
    while let Some((_, rest)) = split_block(segment) {
        segment = rest;
    }
    match segment.strip_prefix(&MAGIC).and_then(<[u8]>::first_chunk) {
        Some(length) => segment.len().saturating_sub(BLOCK_HEAD_BYTES) < u32::from_le_bytes(*length) as usize,
        None => !segment.is_empty() && (segment.starts_with(&MAGIC) || MAGIC.starts_with(segment)),
    }
}

/// The records of the block at the start, and what follows it.
fn split_block(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk::<4>()?;
    let (checksum, rest) = rest.split_first_chunk::<8>()?;
    let (records, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    (xxh3_64(records) == u64::from_le_bytes(*checksum)).then_some((records, rest))
}

fn next_record<'a>(block: &mut &'a [u8]) -> Option<RawRecord<'a>> {
    let (head, rest) = block.split_first_chunk::<RECORD_HEAD_BYTES>()?;
    let (length, head) = head.split_first_chunk::<4>()?;
    let (kind, head) = head.split_first()?;
    let (at_ms, mask) = head.split_first_chunk::<8>()?;
    let (payload, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *block = rest;
    let mask = NameMask(u64::from_le_bytes(*mask.first_chunk()?));
    Some(RawRecord { kind: *kind, at_ms: u64::from_le_bytes(*at_ms), mask, payload })
}
