//! What one part of the agent tells the others.
//!
//! A part can read the parts that it is shown, and change only those that it is lent. For any other one it leaves a
//! [`Signal`] in the outbox, and the agent delivers it before the input is over.

use crate::model::remote_drains::DrainId;
use crate::model::{EntryKey, Generation, NodeKey};
use crate::wire::frame::{CoordinateMessage, Epoch, Head, MemberUpdate, Record, SwimFrame};
use crate::wire::readiness::CatalogReadiness;
use bytes::Bytes;
use std::net::SocketAddr;
use std::time::Duration;

/// Something that has happened in one part and concerns another. The variants are grouped by receiver.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Signal {
    // ---- for the transport
    /// A SWIM frame has to be sent.
    SendSwim(OutgoingSwim),

    // ---- for the member list
    /// The record of a node says that it left in this generation.
    OwnerLeft(NodeKey, Generation),
    /// A member whose table readers wait for has sent it itself.
    OwnerAnswered(NodeKey),
    /// A member has changed its report about the ports of another one.
    PortReportChanged { by: NodeKey, entry: EntryKey },

    // ---- for the replica
    /// The state, the epoch or the address of a member has changed.
    MemberChanged(NodeKey),
    /// A member was forgotten. One that had failed may come back at `addr`, which the lifecycle remembers.
    MemberRemoved { key: NodeKey, addr: Option<SocketAddr> },
    /// A member that only the saved catalog had was forgotten.
    RestoredForgotten(NodeKey),
    /// Readers use the saved table of this member, and the peer at `ask` may have a later one.
    RestoredUnconfirmed { owner: NodeKey, ask: SocketAddr },
    /// A member is back, and readers wait for its table. With `from`, no rumour will bring it.
    TableAwaited { owner: NodeKey, from: Option<SocketAddr> },
    /// A probe of this member took this long.
    RoundTrip(NodeKey, Duration),
    /// This agent has a new report about the ports of a member, or withdraws it.
    PortsChecked { subject: NodeKey, report: Option<Bytes> },

    // ---- for the local registry and the member list
    /// Something has changed about this node or its table.
    NodeChanged(NodeKey),

    // ---- for the carrier of remote drains
    /// A member has changed or deleted its copy of a remote drain.
    DrainCopyChanged(NodeKey, DrainId),

    // ---- for the lifecycle
    /// Another member has this version of this node's table.
    OwnTableSeen(Head),
    /// Another member has this record of this node.
    OwnRecordSeen(Box<Record>),
    /// Other members know this epoch of this node, which is later than the present one.
    Remembered(Epoch),
    /// The node at this address uses this node's name.
    Rival(SocketAddr, Epoch),
    /// The member at this address keeps rejecting this node. A join request tells why.
    Rejected(SocketAddr),
    /// The first pull from a member that admitted this node has ended.
    FirstPullEnded { peer: SocketAddr, has_failed: bool },
    /// All tables of a peer were pulled, after it had said how ready it is.
    Pulled(SocketAddr, CatalogReadiness),
    /// The ids of the accepted keys, or the migration, have changed. Both stand in this node's record.
    KeysChanged,
    /// It is time to look for a member that uses the keys of the key file.
    KeySearchDue,
    /// It is time to see whether the cluster can rotate to the keys of the key file.
    KeyFileReviewDue,
}

/// A SWIM frame, and what the member list sends along with it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OutgoingSwim {
    pub(crate) to: SocketAddr,
    pub(crate) frame: SwimFrame,
    /// Whether an earlier attempt went unanswered. It or its answer may have been too large for the path.
    pub(crate) is_repeated: bool,
    /// What the receiver has to know about itself.
    pub(crate) update: Option<MemberUpdate>,
    pub(crate) location: Option<CoordinateMessage>,
}
