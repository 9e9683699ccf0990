//! The bodies of the frames with which records spread along a tree.

use super::codec::fixed64;
use crate::model::NodeKey;
use serde::{Deserialize, Serialize};

/// The position of a member in the order that trees divide: by zone, and then by key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TreePosition {
    /// See [`zone_number`].
    pub zone: u32,
    /// The member's key.
    pub key: NodeKey,
}

/// The positions from `first` to `last`, including both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRange {
    /// The lowest position.
    pub first: TreePosition,
    /// The highest position.
    pub last: TreePosition,
}

/// Asks the receiver to deliver the records of this datagram to all members in a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// What the receiver returns if it takes the range over.
    pub receipt: BranchReceipt,
    /// Identifies the records. Their owner draws it at random.
    #[serde(with = "fixed64")]
    pub broadcast: u64,
    /// Where to deliver.
    pub range: TreeRange,
    /// The number of members that the sender knows in the range.
    pub members: u32,
}

/// Identifies one transmission of a [`Branch`]. Only its sender interprets the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BranchReceipt {
    /// The same in all attempts for one range.
    pub number: u32,
    /// The sender's clock in microseconds, modulo 2^32. So each acknowledgement is a sample of the round-trip time, also one
    /// for an earlier attempt (RFC 7323).
    pub sent_us: u32,
}

/// The number of the zone that a node's tags name. The region has the upper half, so that its zones are adjacent. Zones with
/// the same number merely count as one.
pub fn zone_number(region: &str, zone: &str) -> u32 {
    let half = |name: &str| match name {
        "" => 0,
        name => (xxhash_rust::xxh3::xxh3_64(name.as_bytes()) >> 48) as u32,
    };
    (half(region) << 16) | half(zone)
}
