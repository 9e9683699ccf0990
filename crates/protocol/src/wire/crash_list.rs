//! The entry in which a node lists the instances that it removed because their process crashed.
//!
//! A deletion has no body, so readers could not tell it from a deregistration. Making the instance critical first would not
//! help, because gossip and pulls skip writes that have been replaced.
//!
//! A list that does not fit into a record loses its causes before its hashes. If that is not enough, it says that it has
//! overflowed, and readers then count every deletion of the node as a crash.

use crate::model::{CrashCause, EntryKey, entry_kind};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The size of a hash, of a cause, and of [`OVERFLOW`].
pub(crate) const ELEMENT_BYTES: usize = 8;
/// Begins an element that is no hash, but the cause of the crash before it.
const CAUSE_MARK: [u8; 6] = [0xff; 6];
const STATUS: u8 = 1;
const SIGNAL: u8 = 2;
/// The first element of a list that lacks recent crashes.
const OVERFLOW: [u8; ELEMENT_BYTES] = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 3, 0];

/// Stands for the ID of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CrashHash([u8; ELEMENT_BYTES]);

impl CrashHash {
    pub(crate) fn of(id: &str) -> Self {
        Self(xxh3_64(id.as_bytes()).to_le_bytes())
    }
}

/// The entry's key.
pub fn key() -> EntryKey {
    EntryKey::from_parts(entry_kind::CRASH_LIST, "")
}

fn crashes(body: &[u8]) -> impl Iterator<Item = (CrashHash, CrashCause)> {
    body.as_chunks().0.chunk_by(|_, next| next.starts_with(&CAUSE_MARK)).map(|elements| {
        let cause = match elements.get(1).and_then(|next| next.strip_prefix(&CAUSE_MARK)) {
            Some([STATUS, status]) => CrashCause::Status(*status),
            Some([SIGNAL, signal]) => CrashCause::Signal(*signal),
            _ => CrashCause::Unknown,
        };
        (CrashHash(elements[0]), cause)
    })
}

fn cause_of_unlisted(body: &[u8]) -> Option<CrashCause> {
    body.starts_with(&OVERFLOW).then_some(CrashCause::Unknown)
}

/// `None` unless `body` says that the instance `id` has crashed.
pub fn cause_of(body: &[u8], id: &str) -> Option<CrashCause> {
    let wanted = CrashHash::of(id);
    crashes(body).find(|(hash, _)| *hash == wanted).map(|(_, cause)| cause).or(cause_of_unlisted(body))
}

/// Like [`cause_of`], for many instances.
pub fn causes(body: &[u8]) -> impl Fn(&str) -> Option<CrashCause> {
    let listed = std::cell::LazyCell::new(|| crashes(body).collect::<BTreeMap<_, _>>());
    move |id| listed.get(&CrashHash::of(id)).copied().or(cause_of_unlisted(body))
}

/// Lists `crashes`, the oldest first. Only the latest get their causes if the list would otherwise exceed `bytes_max`.
pub(crate) fn encode(crashes: &[(CrashHash, CrashCause)], has_overflowed: bool, bytes_max: usize) -> Vec<u8> {
    let mut room = (bytes_max / ELEMENT_BYTES).saturating_sub(crashes.len() + usize::from(has_overflowed));
    let mut elements = Vec::new();
    for (hash, cause) in crashes.iter().rev() {
        let detail = match *cause {
            CrashCause::Status(status) => Some([STATUS, status]),
            CrashCause::Signal(signal) => Some([SIGNAL, signal]),
            CrashCause::Unknown | CrashCause::NoHeartbeat => None,
        };
        if let Some([kind, number]) = detail
            && room > 0
        {
            room -= 1;
            elements.push([0xff, 0xff, 0xff, 0xff, 0xff, 0xff, kind, number]);
        }
        elements.push(hash.0);
    }
    elements.extend(has_overflowed.then_some(OVERFLOW));
    elements.reverse();
    elements.into_flattened()
}
