//! What a node tells the others about the migration for which it is configured.

use super::{KeyId, NodeRecord, node_field};

/// A deadline that is further away than this, 30 days, is reported as a likely mistake.
pub const MIGRATION_MS_MAX: u64 = 30 * 24 * 3_600_000;

const CHANGES_KEYS: u8 = 1;
const CHANGES_NAME: u8 = 2;
const IS_MISMATCHED: u8 = 4;

/// A node's `former_` settings, without the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationNotice {
    /// The name of the cluster after the migration.
    pub cluster: String,
    /// Whether it had another name before.
    pub changes_name: bool,
    /// Whether it had other keys before, or none.
    pub changes_keys: bool,
    /// Whether the settings describe another cluster than the one in the node's data directory.
    pub is_mismatched: bool,
    /// The deadline, in milliseconds since 1970.
    pub until_unix_ms: u64,
}

impl MigrationNotice {
    /// Reads the notice of a node, if it has a valid one.
    pub fn of(node: &NodeRecord) -> Option<Self> {
        let (until, rest) = node.extensions.get(&node_field::MIGRATION)?.split_first_chunk()?;
        let (flags, name) = rest.split_first()?;
        Some(Self {
            cluster: String::from_utf8(name.to_vec()).ok()?,
            changes_name: flags & CHANGES_NAME != 0,
            changes_keys: flags & CHANGES_KEYS != 0,
            is_mismatched: flags & IS_MISMATCHED != 0,
            until_unix_ms: u64::from_le_bytes(*until),
        })
    }

    /// Whether `node` has migrated from the keys `own` to others, which include `key`. A keyring with `own` must not get
    /// that key, because it would send it under a key that may have leaked.
    pub fn is_replacement(node: &NodeRecord, own: &[KeyId], key: KeyId) -> bool {
        let theirs = node.keys().unwrap_or_default();
        let has_migrated = Self::of(node).is_some_and(|notice| notice.changes_keys);
        has_migrated && !own.is_empty() && theirs.contains(&key) && !theirs.iter().any(|id| own.contains(id))
    }

    /// Adds the notice to a node's record.
    pub(crate) fn add_to(&self, node: &mut NodeRecord) {
        let flags = u8::from(self.changes_keys) * CHANGES_KEYS
            + u8::from(self.changes_name) * CHANGES_NAME
            + u8::from(self.is_mismatched) * IS_MISMATCHED;
        let bytes = [&self.until_unix_ms.to_le_bytes()[..], &[flags], self.cluster.as_bytes()].concat();
        node.extensions.insert(node_field::MIGRATION, bytes);
    }
}
