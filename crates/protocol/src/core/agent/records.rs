//! Read access to the catalog entries of all nodes.

use super::Agent;
use crate::core::replica::catalog::{MergeRefusal, ServiceState};
use crate::model::{Entry, EntryKey, Generation, InstanceId, NodeKey, PackedEntry, Version};

impl Agent {
    /// A decoded entry, with the generation and the version in which it was written.
    pub fn entry(&self, owner: NodeKey, key: &EntryKey) -> Option<(Generation, Version, Entry)> {
        self.catalog.entry(owner, key)
    }

    /// A packed entry, which can be shared without a copy, with its generation and version.
    pub fn packed_entry(
        &self,
        owner: NodeKey,
        key: &EntryKey,
    ) -> Option<(Generation, Version, &PackedEntry)> {
        self.catalog.packed(owner, key)
    }

    /// A service, with the content of all its parts.
    pub fn service(&self, owner: NodeKey, id: &InstanceId) -> ServiceState {
        self.catalog.service(owner, id)
    }

    /// Nodes with records that are not shown here: the number of hidden records, and the reason if others
    /// were refused.
    pub fn unshown_records(&self) -> impl Iterator<Item = (NodeKey, usize, Option<&'static str>)> + '_ {
        let all = self
            .catalog
            .owners()
            .map(|(key, o)| (key, o.hidden_count(), o.refused().map(MergeRefusal::as_str)));
        all.filter(|(_, hidden, refused)| *hidden > 0 || refused.is_some())
    }

    /// The keys of an owner's entries.
    pub fn entry_keys(&self, owner: NodeKey) -> impl Iterator<Item = EntryKey> + '_ {
        self.catalog.owner(owner).into_iter().flat_map(|o| o.keys())
    }

    /// Identifies the memory of an owner's table. Agents of a settled cluster share tables until they change.
    #[doc(hidden)]
    pub fn table_address(&self, owner: NodeKey) -> Option<usize> {
        self.catalog.owner(owner).map(|o| std::ptr::from_ref(o).addr())
    }

    /// All nodes with known entries, ordered by key.
    pub fn owners(&self) -> impl Iterator<Item = NodeKey> + '_ {
        self.catalog.owners().map(|(key, _)| key)
    }

    /// The number of entries of all owners, including their node records.
    pub fn entry_count(&self) -> usize {
        self.catalog.owners().map(|(_, o)| o.live_count()).sum()
    }
}
