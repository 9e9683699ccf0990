//! What one host remembers about its keys beyond the replicated keyring, to judge a key file by.

use super::keyring::Keyring;
use crate::model::{KeyId, KeyMaterial};
use serde::{Deserialize, Serialize};

/// Retired keys that are remembered. With a rotation every day, that covers more than ten years.
const RETIRED_MAX: usize = 4_096;

/// The keys that this host's cluster has retired, and whether the host has been in a cluster at all.
///
/// The keyring remembers only a few removals, because it has to fit into a datagram. Without this list, a key file that
/// nobody has updated would look new after enough rotations, and the cluster would switch back to its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The oldest first.
    retired: Vec<u32>,
    /// The keys of a file that may have been retired before the history began.
    doubtful: Vec<u32>,
    has_had_peer: bool,
}

impl KeyHistory {
    /// Whether this host has ever known another member of its present cluster.
    pub const fn has_had_peer(&self) -> bool {
        self.has_had_peer
    }

    /// Whether `ring` accepts one of the `keys` of a file, or this host has seen one of them removed.
    pub fn is_related(&self, ring: &Keyring, keys: &[KeyMaterial]) -> bool {
        ring.is_related_to(keys) || keys.iter().any(|key| self.is_retired(key.id()))
    }

    pub(crate) fn is_retired(&self, id: KeyId) -> bool {
        self.retired.contains(&id.0)
    }

    pub(crate) fn is_doubtful(&self, id: KeyId) -> bool {
        self.doubtful.contains(&id.0)
    }

    pub(crate) fn set_doubtful(&mut self, keys: &[KeyMaterial]) {
        self.doubtful = keys.iter().map(|key| key.id().0).collect();
    }

    pub(crate) const fn set_has_had_peer(&mut self, has_had_peer: bool) {
        self.has_had_peer = has_had_peer;
    }

    fn retire(&mut self, id: KeyId) {
        if !self.is_retired(id) {
            self.retired.push(id.0);
            self.retired.drain(..self.retired.len().saturating_sub(RETIRED_MAX));
        }
    }

    /// Call this for every keyring that the host uses. An operator can install a retired key again.
    pub(crate) fn follow(&mut self, ring: &Keyring) {
        let accepted = ring.ids();
        self.retired.retain(|id| !accepted.contains(&KeyId(*id)));
        ring.removed().for_each(|id| self.retire(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::NodeKey;

    #[test]
    fn file_stays_related_after_the_keyring_has_forgotten_its_key() {
        let key = |n| KeyMaterial::from_bytes([n; 32]);
        let (mut ring, mut history) = (Keyring::new(&[key(0)]).expect("has a key"), KeyHistory::default());
        for n in 1..40 {
            ring.replace_all(&[key(n)], NodeKey(1));
            history.follow(&ring);
        }
        assert!(!ring.is_related_to(&[key(0)]));
        assert!(history.is_related(&ring, &[key(0)]));
        assert!(!history.is_related(&ring, &[key(40)]));
    }

    #[test]
    fn forgets_the_oldest_keys_beyond_its_limit() {
        let mut history = KeyHistory::default();
        (0..5_000).for_each(|id| history.retire(KeyId(id)));
        assert_eq!(history.retired.len(), RETIRED_MAX);
        assert!(!history.is_retired(KeyId(0)) && history.is_retired(KeyId(4_999)));
    }
}
