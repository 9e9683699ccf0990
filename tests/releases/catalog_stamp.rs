//! Makes a recorded `catalog` look as if it had just been written on this host.
//!
//! An agent ignores a catalog that is old or from another boot. Only the boot ID and the timestamps are replaced, so the
//! records reach the agent as the release encoded them.

use serde::{Deserialize, Serialize};
use shoal_protocol::wire::codec;
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

const MAGIC: &[u8] = b"SHOALCT1";
const STAMP_END: usize = 160;

/// The header of the released format.
#[derive(Serialize, Deserialize)]
struct ReleasedStamp {
    bytes: usize,
    listing_bytes: usize,
    node: u64,
    boot: u64,
    key: Option<u32>,
    generation: u64,
    uptime: Duration,
    unix_time: Duration,
    age: Duration,
}

pub(crate) fn renew(path: &Path) {
    let file = fs::read(path).expect("is readable");
    let (payload, _) = split_frame(file.strip_prefix(MAGIC).expect("has a known format"));
    let mut stamp: ReleasedStamp = codec::decode(payload).expect("is a stamp");
    stamp.boot = xxh3_64(&fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default());
    stamp.uptime = nix::time::ClockId::CLOCK_MONOTONIC.now().expect("the clock exists").into();
    stamp.unix_time = UNIX_EPOCH.elapsed().expect("is after 1970");

    let uptime = codec::encode(&stamp.uptime);
    let mut blocks = Vec::new();
    let mut rest = &file[STAMP_END..stamp.bytes];
    while !rest.is_empty() {
        let (block, after) = split_frame(rest);
        let (_, records) = codec::decode_prefix::<Duration, STAMP_END>(block).expect("starts with an uptime");
        blocks.extend(frame(&[&uptime, records].concat()));
        rest = after;
    }
    stamp.bytes = STAMP_END + blocks.len();
    stamp.listing_bytes = stamp.listing_bytes.min(stamp.bytes);

    let mut header = [MAGIC, &frame(&codec::encode(&stamp))].concat();
    header.resize(STAMP_END, 0);
    fs::write(path, [header, blocks].concat()).expect("is written");
}

/// A frame is the payload's length, the complement of the length, the payload and a checksum.
pub(crate) fn frame(payload: &[u8]) -> Vec<u8> {
    let length = payload.len() as u32;
    let mut bytes = [&length.to_le_bytes(), &(!length).to_le_bytes(), payload].concat();
    bytes.extend(xxh3_128(&bytes).to_le_bytes());
    bytes
}

/// Returns the payload of the first frame, and the bytes after that frame.
pub(crate) fn split_frame(bytes: &[u8]) -> (&[u8], &[u8]) {
    let length = u32::from_le_bytes(*bytes.first_chunk().expect("has a length"));
    let payload = &bytes[8..][..length as usize];
    (payload, bytes.strip_prefix(frame(payload).as_slice()).expect("the frame is intact"))
}
