//! The entry with which a node marks its return in its own table.
//!
//! A node writes it whenever it begins an epoch or an incarnation. A reader whose table is complete up to this write has
//! everything that the node wrote while it was away. A frame could say the same, but an entry is also repaired, and agents
//! that do not know its kind relay it.

use super::codec;
use super::frame::Epoch;
use crate::model::{EntryKey, Incarnation, entry_kind};

/// The epoch and incarnation that the node has begun.
pub(crate) type ReturnMark = (Epoch, Incarnation);

pub(crate) fn key() -> EntryKey {
    EntryKey::from_parts(entry_kind::RETURN_MARK, "")
}

pub(crate) fn encode(mark: ReturnMark) -> Vec<u8> {
    codec::encode(&mark)
}

pub(crate) fn decode(body: &[u8]) -> Option<ReturnMark> {
    codec::decode(body).ok()
}
