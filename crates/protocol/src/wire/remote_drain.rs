//! A remote drain, or its end, as an entry in the table of any member that carries it.

use super::codec;
use crate::model::remote_drains::{DrainId, DrainState, TEXT_BYTES_MAX};
use crate::model::{EntryKey, entry_kind};

/// The entry's key.
pub fn key(id: DrainId) -> EntryKey {
    EntryKey::from_parts(entry_kind::REMOTE_DRAIN, &format!("{id:016x}"))
}

pub(crate) fn id_of(entry: &EntryKey) -> Option<DrainId> {
    let EntryKey::Other(entry_kind::REMOTE_DRAIN, id) = entry else { return None };
    DrainId::from_str_radix(id, 16).ok()
}

pub(crate) fn decode(body: &[u8]) -> Option<DrainState> {
    let state = codec::decode(body).ok()?;
    let longest = match &state {
        DrainState::Active(drain) => drain.reason.len().max(drain.by.len()),
        DrainState::Ended(end) => end.by.len(),
    };
    (longest <= TEXT_BYTES_MAX).then_some(state)
}
