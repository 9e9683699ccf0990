//! The bodies of frames. [`super::frame`] lists which frame has which body.

use super::codec::{Malformed, fixed64};
use super::coordinate::PackedCoordinate;
use crate::model::{EntryKey, Generation, Incarnation, NodeId, NodeKey, NodeName, Version};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::net::SocketAddr;

/// Identifies one period of a node's membership. The upper 48 bits are its generation. The lower 16 bits are
/// the number of earlier epochs in that generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(#[serde(with = "fixed64")] pub u64);

impl Epoch {
    /// The first epoch of a generation.
    pub const fn first_of(generation: Generation) -> Self {
        Self(generation.0 << 16)
    }

    /// The generation it belongs to.
    pub const fn generation(self) -> Generation {
        Generation(self.0 >> 16)
    }

    /// The epoch after this one.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Whether a node may have this epoch's generation.
    pub(crate) const fn is_plausible(self) -> bool {
        self.generation().0 <= Generation::MAX.0
    }
}

/// State of a member in an update, as in SWIM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Liveness {
    /// Answers probes.
    Alive,
    /// Did not answer a probe, and may still refute the suspicion.
    Suspect,
    /// Did not refute the suspicion in time.
    Down,
    /// Left the cluster, or was removed from it.
    Left,
}

impl Liveness {
    /// Alive or suspect.
    pub const fn is_live(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// The state of one member, as it is spread in rumours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberUpdate {
    /// The member.
    pub key: NodeKey,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its incarnation in that epoch.
    pub incarnation: Incarnation,
    /// Its state.
    pub state: Liveness,
    /// The address at which it receives datagrams.
    pub addr: SocketAddr,
}

/// A SWIM message between two members (Das et al. 2002, section 3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwimFrame {
    /// Sender.
    pub from: NodeKey,
    /// Sender's epoch.
    pub from_epoch: Epoch,
    /// Sender's incarnation.
    pub from_incarnation: Incarnation,
    /// Receiver.
    pub to: NodeKey,
    /// Receiver's epoch. Messages to an earlier epoch are ignored.
    pub to_epoch: Epoch,
    /// The sender's advertised address, if the datagram comes from another one.
    pub from_addr: Option<SocketAddr>,
    /// The message.
    pub message: SwimMessage,
}

/// Another member named inside a SWIM message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Third {
    /// The member.
    pub key: NodeKey,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its address.
    pub addr: SocketAddr,
}

/// The message in a SWIM frame. The number of an answer is that of its probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwimMessage {
    /// A probe of the receiver.
    Ping(u8),
    /// Answers a ping.
    Ack(u8),
    /// Asks the receiver to probe that member.
    PingRequest(Third, u8),
    /// A probe of the receiver on behalf of that member.
    IndirectPing(Third, u8),
    /// Answers an indirect ping, for that member.
    IndirectAck(Third, u8),
    /// Forwards the answer of that member to the one that asked for the probe.
    ForwardedAck(Third, u8),
    /// No message of its own: only the other frames of the datagram matter.
    Gossip,
    /// The sender has marked the receiver failed.
    TurnUndead,
}

/// Tells a member that asked for an indirect probe that the helper is alive, but the target has not answered
/// so far (Dadgar et al. 2018, "LHA Probe").
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nack {
    /// The helper.
    pub from: NodeKey,
    /// Epoch of the member that asked.
    pub to_epoch: Epoch,
    /// The member that has not answered.
    pub target: NodeKey,
    /// Number of the request.
    pub number: u8,
}

/// The network coordinate of the sender of a probe or an answer. It is sent alongside a SWIM frame, which names
/// the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CoordinateMessage {
    /// Asks for the receiver's coordinate in the answer to this probe.
    Wanted,
    /// The sender's coordinate.
    Told(PackedCoordinate),
}

/// The state of an owner's table after its write `version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Owner of the table.
    pub owner: NodeKey,
    /// The owner's generation.
    pub generation: Generation,
    /// Version of the last write.
    pub version: Version,
    /// Digest of the owner's live entries after that write.
    #[serde(with = "fixed64")]
    pub digest: u64,
}

/// One write of an owner: an entry's new body, or its deletion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// State of the owner's table after this write.
    pub head: Head,
    /// The entry that was written.
    pub item: Item,
}

/// An entry inside a record or a page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Version of the write.
    pub version: Version,
    /// Kind of the entry, see [`crate::model::entry_kind`].
    pub kind: u8,
    /// Id of the entry.
    pub id: String,
    /// Content of the entry.
    pub body: Body,
}

/// Content of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// The entry was deleted.
    Deleted,
    /// The encoded body.
    Bytes(#[serde(with = "raw_bytes")] Bytes),
    /// The body is too large for this datagram and must be fetched in chunks. This is its size in bytes.
    Large(u32),
}

impl Item {
    /// The entry's key.
    pub fn key(&self) -> Result<EntryKey, Malformed> {
        super::record::key_from_parts(self.kind, &self.id)
    }
}

/// A request to join the cluster. Its sender may know nothing of the receiver but the address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Name of the joining node.
    pub name: NodeName,
    /// Its identifier.
    pub id: NodeId,
    /// Its current epoch.
    pub epoch: Epoch,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The address at which it receives datagrams.
    pub addr: SocketAddr,
    /// The joining node has tried to reach the node that has its name, and got no answer.
    pub name_checked: bool,
}

/// The answer to a [`JoinRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinReply {
    /// The joining node is a member now. It can pull the tables from the sender.
    Welcome {
        /// The member that answers.
        from: NodeKey,
    },
    /// Another node is known by this name. The joining node should ask it whether it is alive.
    NameHeld {
        /// Address of the other node.
        holder: SocketAddr,
        /// Its epoch.
        epoch: Epoch,
    },
    /// An equal or later epoch of the joining node is known to have ended. The node should join again with a
    /// later one.
    Remembered {
        /// The epoch that is known.
        epoch: Epoch,
    },
}

/// A claim to a node name, exchanged by two nodes that both use it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameClaim {
    /// The name.
    pub name: NodeName,
    /// The claimant's current epoch.
    pub epoch: Epoch,
    /// The generation with which the claimant started.
    pub started: Generation,
    /// The address at which the claimant receives datagrams.
    pub addr: SocketAddr,
    /// Whether the claimant is already a member of a cluster.
    pub joined: bool,
}

/// One node in a list of rows: its membership and the state of its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The node.
    pub key: NodeKey,
    /// Its membership, if it is a member.
    pub member: Option<RowMember>,
    /// The state of its table, if it has one.
    pub table: Option<RowTable>,
}

/// The membership of a node in a [`Row`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowMember {
    /// Its epoch.
    pub epoch: Epoch,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// Its state.
    pub state: Liveness,
    /// Its address.
    pub addr: SocketAddr,
}

/// The state of a node's table in a [`Row`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowTable {
    /// The generation that wrote it.
    pub generation: Generation,
    /// The sender has everything up to this write.
    pub complete_to: Version,
    /// The newest write that the sender knows to exist. It may not have the entry yet.
    pub newest: Version,
    /// Digest of the live entries.
    #[serde(with = "fixed64")]
    pub digest: u64,
}

/// A question of a repair session. The receiver answers it from its own tables and keeps no state about the
/// session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// The digests of all buckets.
    Buckets,
    /// The digests of the parts of one bucket.
    Parts {
        /// The bucket.
        bucket: u8,
    },
    /// The rows of one bucket, or of one of its parts, after a key.
    Rows {
        /// The bucket.
        bucket: u8,
        /// The part of the bucket; `None` for all of it.
        part: Option<u8>,
        /// The rows after this key; `None` to begin at the start.
        after: Option<NodeKey>,
    },
    /// The missing entries of some owners' tables.
    Records(Vec<Want>),
    /// A piece of a large body.
    Chunk {
        /// Owner of the table.
        owner: NodeKey,
        /// The owner's generation.
        generation: Generation,
        /// Version of the write.
        version: Version,
        /// Offset of the piece in the body, in bytes.
        offset: u32,
    },
    /// The rows of all nodes in a range of keys, for an agent that has no table to compare.
    Range {
        /// The rows after this key; `None` to begin with the first.
        after: Option<NodeKey>,
        /// The last key of the range.
        until: NodeKey,
    },
}

/// The missing part of one owner's table: all writes after `have`. If the answer has several pages, `cursor`
/// selects the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// Owner of the table.
    pub owner: NodeKey,
    /// The generation that the asking member knows. If the answering one has another, it sends everything.
    pub generation: Generation,
    /// The asking member has everything up to this version.
    pub have: Version,
    /// Where the last page ended; `None` at the start.
    pub cursor: Option<Version>,
}

/// The writes of a [`Want`] that the asking member has above its gaps. The answer names them without their
/// content.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Held {
    /// Numbers of versions that follow each other, from the first one after `have` and `cursor`: how many it
    /// has, how many it lacks, how many it has, and so on. The list may end early: the answer contains all
    /// later ones.
    pub runs: Vec<u64>,
}

/// The answer to an [`Ask`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Digest of each bucket, or of each part of the requested one, in order.
    Digests(Vec<Digest>),
    /// Rows in key order.
    Rows {
        /// The rows.
        rows: Vec<Row>,
        /// Whether there are more after the last one.
        more: bool,
    },
    /// One page for each of the first [`Want`]s. The asking member must repeat the others.
    Records(Vec<Page>),
    /// A piece of a body; empty if the write no longer exists.
    Chunk {
        /// Length of the whole body, in bytes.
        total: u32,
        /// The piece.
        #[serde(with = "raw_bytes")]
        bytes: Bytes,
    },
}

/// A member's agent ends in this epoch and starts again soon. Other members keep its instances in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarting {
    /// The member.
    pub key: NodeKey,
    /// The epoch in which its agent ends.
    pub epoch: Epoch,
    /// Milliseconds that are left for its return.
    pub grace_ms: u32,
}

/// Says that a member does not answer. The member ends this as it refutes a suspicion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilenceNotice {
    /// The member.
    pub key: NodeKey,
    /// Its epoch.
    pub epoch: Epoch,
    /// Its incarnation.
    pub incarnation: Incarnation,
}

/// A digest with a fixed length on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(#[serde(with = "fixed64")] pub u64);

/// A part of one owner's table, in order of version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Owner of the table.
    pub owner: NodeKey,
    /// The generation that wrote it; zero if the answering member does not know the owner.
    pub generation: Generation,
    /// Where this page starts. It lists every later write that was neither replaced nor deleted.
    pub from: Version,
    /// Versions of the listed writes that the asking member has, each as its distance from the one before.
    pub survivors: Vec<u64>,
    /// The writes that it lacks, and the deletions that are still remembered, oldest first.
    pub items: Vec<Item>,
    /// Where the next page continues; `None` if this is the last one.
    pub next: Option<Version>,
    /// The answering member has everything up to this version.
    pub complete_to: Version,
}

impl Serialize for NodeKey {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        fixed64::serialize(&self.0, s)
    }
}

impl<'de> Deserialize<'de> for NodeKey {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        fixed64::deserialize(d).map(NodeKey)
    }
}

pub(super) mod raw_bytes {
    use bytes::Bytes;
    use serde::{Deserializer, Serializer, de};
    use std::fmt;

    pub(in crate::wire) fn serialize<S: Serializer>(v: &Bytes, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(v)
    }

    pub(in crate::wire) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Bytes, D::Error> {
        struct Visitor;
        impl de::Visitor<'_> for Visitor {
            type Value = Bytes;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: de::Error>(self, v: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_from_slice(v))
            }
            fn visit_byte_buf<E: de::Error>(self, v: Vec<u8>) -> Result<Bytes, E> {
                Ok(Bytes::from(v))
            }
        }
        d.deserialize_byte_buf(Visitor)
    }
}
