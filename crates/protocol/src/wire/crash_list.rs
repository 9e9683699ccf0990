//! The entry in which a node lists the instances that it removed because their process crashed.
//!
//! A deletion has no body, so readers could not tell it from a deregistration. Making the instance critical first would not
//! help, because gossip and pulls skip writes that have been replaced.

use crate::model::EntryKey;
use xxhash_rust::xxh3::xxh3_64;

/// The entry's kind. Its id is empty.
pub const CRASH_LIST_KIND: u8 = 9;
/// This many hashes fit into the smallest `max_record_bytes`.
const CRASHES_MAX: usize = 32;

/// The entry's key.
pub fn key() -> EntryKey {
    EntryKey::from_parts(CRASH_LIST_KIND, "")
}

fn hash(id: &str) -> [u8; 8] {
    xxh3_64(id.as_bytes()).to_le_bytes()
}

/// Whether `body` lists the instance `id`.
pub fn contains(body: &[u8], id: &str) -> bool {
    body.as_chunks().0.contains(&hash(id))
}

/// `body` with or without the instance `id`. A full list drops its oldest instance.
pub(crate) fn updated(body: &[u8], id: &str, has_crashed: bool) -> Vec<u8> {
    let mut hashes = body.as_chunks().0.to_vec();
    hashes.retain(|listed| *listed != hash(id));
    if has_crashed {
        hashes.push(hash(id));
    }
    hashes[hashes.len().saturating_sub(CRASHES_MAX)..].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_list_keeps_the_latest_instances() {
        let body = (0..40).fold(Vec::new(), |body, id| updated(&body, &id.to_string(), true));
        let body = updated(&body, "39", false);
        assert!((0..40).filter(|id| contains(&body, &id.to_string())).eq(8..39));
    }
}
