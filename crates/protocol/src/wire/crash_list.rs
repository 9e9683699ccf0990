//! The entry in which a node lists the instances that it removed because their process crashed.
//!
//! A deletion has no body, so readers could not tell it from a deregistration. Making the instance critical first would not
//! help, because gossip and pulls skip writes that have been replaced.

use crate::model::{CrashCause, EntryKey};
use xxhash_rust::xxh3::xxh3_64;

/// The entry's kind. Its id is empty.
pub const CRASH_LIST_KIND: u8 = 9;
/// This many hashes and causes fit into the smallest `max_record_bytes`.
const ELEMENTS_MAX: usize = 32;
/// Begins an element that is no hash, but the cause of the crash before it.
const CAUSE_MARK: [u8; 6] = [0xff; 6];
const STATUS: u8 = 1;
const SIGNAL: u8 = 2;

/// The entry's key.
pub fn key() -> EntryKey {
    EntryKey::from_parts(CRASH_LIST_KIND, "")
}

fn hash(id: &str) -> [u8; 8] {
    xxh3_64(id.as_bytes()).to_le_bytes()
}

/// `None` unless `body` lists the instance `id`.
pub fn cause_of(body: &[u8], id: &str) -> Option<CrashCause> {
    let elements = body.as_chunks().0;
    let position = elements.iter().position(|element| *element == hash(id))?;
    Some(match elements.get(position + 1).and_then(|next| next.strip_prefix(&CAUSE_MARK)) {
        Some([STATUS, status]) => CrashCause::Status(*status),
        Some([SIGNAL, signal]) => CrashCause::Signal(*signal),
        _ => CrashCause::Unknown,
    })
}

/// `body` with or without a `crash` of the instance `id`. A full list drops its oldest instance.
pub(crate) fn updated(body: &[u8], id: &str, crash: Option<CrashCause>) -> Vec<u8> {
    let crashes = body.as_chunks::<8>().0.chunk_by(|_, next| next.starts_with(&CAUSE_MARK));
    let mut body = crashes.filter(|crash| crash[0] != hash(id)).collect::<Vec<_>>().concat().into_flattened();
    body.extend(crash.iter().flat_map(|_| hash(id)));
    match crash {
        Some(CrashCause::Status(status)) => body.extend(CAUSE_MARK.into_iter().chain([STATUS, status])),
        Some(CrashCause::Signal(signal)) => body.extend(CAUSE_MARK.into_iter().chain([SIGNAL, signal])),
        Some(CrashCause::Unknown | CrashCause::NoHeartbeat) | None => {}
    }
    let kept = &body[body.len().saturating_sub(8 * ELEMENTS_MAX)..];
    kept[if kept.starts_with(&CAUSE_MARK) { 8 } else { 0 }..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_list_keeps_the_latest_instances() {
        let cause = |id: u8| {
            [CrashCause::Status(id), CrashCause::Signal(id), CrashCause::Unknown][usize::from(id % 3)]
        };
        let body = (0..40).fold(Vec::new(), |body, id| updated(&body, &id.to_string(), Some(cause(id))));
        let body = updated(&body, "30", None);
        assert!(
            (0..40)
                .filter(|id| cause_of(&body, &id.to_string()) == Some(cause(*id)))
                .eq((21..30).chain(31..40))
        );
    }
}
