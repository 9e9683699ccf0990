//! Takes a table into the [saved catalog](crate::core::saved), and out of it.
//!
//! Only what readers see is saved. If that is the owner's whole table, the next run continues at its version. Otherwise the
//! table is pulled from its start, and shows no good news until it is as new as it was.

use super::{Owner, body_hash};
use crate::core::saved::SavedHead;
use crate::model::{EntryKey, Generation, NodeKey, PackedEntry, Version};
use crate::wire::frame::{Body, Item};
use crate::wire::record;

impl Owner {
    /// Whether the table comes from an earlier run, and has not caught up with any peer's copy yet.
    pub(crate) const fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed
    }

    /// The table has caught up with a peer's copy. Returns the entries that only count from now on, such as port reports.
    pub(super) fn confirm(&mut self) -> Vec<EntryKey> {
        if !std::mem::take(&mut self.is_unconfirmed) {
            return Vec::new();
        }
        let others = self.entries().filter(|entry| record::is_other(entry)).map(PackedEntry::key);
        [EntryKey::Node].into_iter().chain(others).collect()
    }

    fn newest_awaited(&self) -> Version {
        self.newest().max(self.withheld.awaited_pages().unwrap_or_default())
    }

    /// Whether readers see exactly what the owner had at one version.
    pub(crate) fn is_whole(&self) -> bool {
        self.newest_awaited() == self.complete_to
            && self.withheld.has_settled()
            && !self.withholds()
            && self.refused.is_none()
            && !self.is_trimmed
    }

    pub(crate) fn saved_head(&self, owner: NodeKey) -> SavedHead {
        let (newest, digest) = (self.newest_awaited(), self.is_whole().then_some(self.digest));
        SavedHead { owner, generation: self.generation, newest, digest, lists_all: false }
    }

    pub(crate) fn replay_head(&mut self, head: &SavedHead) {
        if head.lists_all {
            *self = Self::default();
        }
        if self.generation != head.generation {
            self.begin(head.generation, usize::MAX);
        }
    }

    pub(crate) fn replay_entry(&mut self, owner: NodeKey, generation: Generation, item: &Item) {
        let Ok(key) = item.key() else { return };
        self.withheld.reveal(&key);
        let Body::Bytes(body) = &item.body else {
            self.drop_entry(owner, item.kind, &item.id);
            return;
        };
        let entry = record::pack_or_hide(owner, &key, body);
        if generation == self.generation {
            self.store(owner, item.version, entry, body_hash(body));
        } else {
            self.withheld.withhold(key, Some((generation, item.version, entry)));
        }
    }

    pub(crate) fn end_replay(&mut self, head: &SavedHead) {
        if head.digest == Some(self.digest) && !self.withholds() {
            self.complete(head.newest);
        } else if head.newest > Version(0) {
            self.await_pages(head.newest);
        }
        self.is_unconfirmed = true;
    }
}
