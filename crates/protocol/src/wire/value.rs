//! Values: state that a program publishes for its own node.
//!
//! A value is an entry in the table of its node, with a kind of its own. The id of the entry is the value's
//! key, and the body is exactly the bytes that the program gave. So a value can be as large as any entry, and
//! agents that do not know the kind relay it.

use crate::model::{EntryKey, ValueKey, entry_kind};
use std::sync::Arc;

/// The key of the entry that holds the value with this key.
pub fn entry_key(key: &ValueKey) -> EntryKey {
    EntryKey::Other(entry_kind::VALUE, Arc::from(key.as_str()))
}

/// The key of the value in this entry; `None` if it is not the entry of a value.
pub fn key_of(entry: &EntryKey) -> Option<ValueKey> {
    let EntryKey::Other(entry_kind::VALUE, id) = entry else { return None };
    ValueKey::new(id).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_other_kinds_or_with_invalid_keys_hold_no_value() {
        let key = ValueKey::new("shard/7").expect("valid");
        assert_eq!(key_of(&entry_key(&key)), Some(key));
        for id in ["", "a\nb", &"x".repeat(257)] {
            assert_eq!(key_of(&EntryKey::Other(entry_kind::VALUE, Arc::from(id))), None, "{id:?}");
        }
        assert_eq!(key_of(&EntryKey::Other(4, Arc::from("shard/7"))), None);
        assert_eq!(key_of(&EntryKey::Node), None);
    }
}
