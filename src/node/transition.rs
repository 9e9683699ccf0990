//! What a node starts with while its cluster changes its name or its key; see [`FormerEnvelope`].

use super::clock::{self, ClockReading};
use super::keys;
use crate::core::{FormerEnvelope, Keyring};
use crate::model::KeyMaterial;
use jiff::Timestamp;
use std::time::Duration;

/// How long a host that gets its first key accepts unencrypted gossip, if the configuration states no time.
const FIRST_KEY_MS: u64 = 3_600_000;

/// What the cluster was like before, and until when members may still be like that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TransitionPlan {
    /// `None` if the name stays.
    pub(crate) cluster: Option<String>,
    /// `None` if the keys stay; empty if there were none.
    pub(crate) keys: Option<Vec<KeyMaterial>>,
    pub(crate) until: Timestamp,
}

impl TransitionPlan {
    /// For a member of an unencrypted cluster that starts with a key, and still has `allow_plaintext`.
    pub(super) fn for_first_key() -> Self {
        let until = i64::try_from((clock::unix_millis() + FIRST_KEY_MS) / 1_000).ok();
        let until = until.and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or_default();
        Self { cluster: None, keys: Some(Vec::new()), until }
    }

    fn until_unix_ms(&self) -> u64 {
        u64::try_from(self.until.as_millisecond()).unwrap_or(0)
    }

    /// Returns the keyring of this run and the former one, given the `saved` one and the keys of the key file.
    pub(super) fn keyrings(
        &self,
        saved: Option<Keyring>,
        file: &[KeyMaterial],
    ) -> (Option<Keyring>, Option<Keyring>) {
        let Some(former) = self.keys.as_deref().filter(|keys| !keys.is_empty()) else {
            let ring = keys::at_start(saved, file);
            return (ring.clone(), ring.filter(|_| self.keys.is_none()));
        };
        let accepts =
            |ring: &Keyring, keys: &[KeyMaterial]| keys.iter().any(|key| ring.ids().contains(&key.id()));
        let knows_new =
            |ring: &Keyring| accepts(ring, file) || file.iter().any(|key| ring.was_removed(key.id()));
        if let Some(ring) = saved.as_ref().filter(|ring| knows_new(ring)) {
            if !accepts(ring, former) {
                // An earlier run has replaced it.
                return (keys::at_start(saved, file), Keyring::new(former));
            }
            tracing::error!(
                "the new key was in one keyring with the former one, so a holder of that one may know it"
            );
        }
        // Any key of the saved keyring may have travelled under a former one.
        (Keyring::replacing(former, file, self.until_unix_ms().max(1)), keys::at_start(saved, former))
    }

    /// `None` if the time is over.
    pub(super) fn envelope(
        &self,
        cluster: &str,
        keyring: Option<Keyring>,
        moment: ClockReading,
    ) -> Option<FormerEnvelope> {
        let left = self.until_unix_ms().checked_sub(moment.unix_ms)?;
        tracing::warn!(former = self.describe(), until = %self.until, "datagrams of the former kind are accepted");
        let cluster = self.cluster.as_deref().unwrap_or(cluster).to_owned();
        Some(FormerEnvelope { cluster, keyring, until: moment.now + Duration::from_millis(left) })
    }

    /// The former datagrams, in words.
    pub(super) fn describe(&self) -> String {
        let keys = self.keys.as_ref().map(|keys| match keys.first() {
            None => "without encryption".to_owned(),
            Some(key) => format!("with the former key {}", key.id()),
        });
        let cluster = self.cluster.as_ref().map(|name| format!("of cluster {name}"));
        cluster.into_iter().chain(keys).collect::<Vec<_>>().join(" ")
    }
}
