//! Collects what the saved catalog lacks. Its work follows the changes: it shares entries, and leaves their encoding to the
//! thread that writes them.

use super::Agent;
use crate::core::saved::{SavedMember, SavedRecord};
use crate::model::{EntryKey, Generation, Instant, NodeKey, PackedEntry, Version};
use crate::wire::frame::{Body, Item};
use crate::wire::record;
use serde::{Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// An entry on its way into the saved catalog.
#[derive(Debug)]
pub struct UnsavedEntry(Version, PackedEntry);

impl Serialize for UnsavedEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(version, entry) = self;
        let body = record::body(entry).map_or(Body::Deleted, Body::Bytes);
        Item { version: *version, kind: entry.kind(), id: entry.id().to_owned(), body }.serialize(serializer)
    }
}

/// What has been saved about a node.
#[derive(Debug, Default)]
struct SavedNode {
    /// Without what changes all the time.
    member: Option<SavedMember>,
    has_table: bool,
    /// The generation whose versions the saved entries have. A new one renumbers entries without any event.
    numbered_in: Option<Generation>,
}

/// The members and entries that have changed since the catalog was last saved.
#[derive(Debug, Default)]
pub struct UnsavedChanges {
    saved: BTreeMap<NodeKey, SavedNode>,
    changed: BTreeMap<NodeKey, BTreeSet<EntryKey>>,
    /// Tables that were saved with a gap, which can close without any event.
    incomplete: BTreeSet<NodeKey>,
}

impl UnsavedChanges {
    /// For an empty file, or with `is_restored` for the file that `agent` has just been restored from.
    pub fn new(agent: &Agent, is_restored: bool) -> Self {
        let mut changes = Self::default();
        if is_restored {
            for (key, table) in agent.catalog().owners() {
                let head = table.saved_head(key);
                let numbered_in = head.digest.map(|_| head.generation);
                changes.saved.insert(key, SavedNode { member: None, has_table: true, numbered_in });
            }
        }
        changes.note_all(agent);
        changes
    }

    /// Whether [`Self::take`] may have something that readers have seen.
    pub fn is_pending(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Has every member and the head of every table looked at.
    pub fn note_all(&mut self, agent: &Agent) {
        let peers = agent.peers().iter().map(|(key, _)| key);
        for key in peers.chain(agent.restored_members()) {
            self.changed.entry(key).or_default();
        }
    }

    /// A member has changed or was removed, or one of its entries has changed.
    pub fn note(&mut self, key: NodeKey, entry: Option<&EntryKey>, agent: &Agent) {
        if key != agent.identity().name.key() {
            self.changed.entry(key).or_default().extend(entry.cloned());
        }
    }

    /// Returns the records that bring the file up to date.
    pub fn take(&mut self, agent: &Agent, now: Instant) -> Vec<SavedRecord<UnsavedEntry>> {
        let mut records = Vec::new();
        for key in &self.incomplete {
            self.changed.entry(*key).or_default();
        }
        for (key, entries) in std::mem::take(&mut self.changed) {
            let was_incomplete = self.incomplete.remove(&key);
            let table = agent.catalog().owner(key);
            let member = agent.member_to_save(key, now);
            let is_lost = |saved: &SavedNode| member.is_none() || (saved.has_table && table.is_none());
            if self.saved.get(&key).is_some_and(is_lost) {
                self.saved.remove(&key);
                records.push(SavedRecord::Forgotten(key));
            }
            let Some(member) = member else { continue };
            let saved = self.saved.entry(key).or_default();
            let steady =
                Some(SavedMember { rtt: None, fails_in_ms: member.fails_in_ms.map(|_| 0), ..member.clone() });
            if saved.member != steady {
                saved.member = steady;
                let notes = member.ports.notes().into_iter();
                records.push(SavedRecord::Member(Box::new(member)));
                records.extend(
                    notes.map(|note| SavedRecord::Entry(Generation(0), UnsavedEntry(Version(0), note))),
                );
            }

            let Some(table) = table else { continue };
            let mut head = table.saved_head(key);
            let is_whole = head.digest.is_some();
            head.lists_all = !std::mem::replace(&mut saved.has_table, true);
            if is_whole {
                head.lists_all |= saved.numbered_in.replace(head.generation) != Some(head.generation);
            } else {
                self.incomplete.insert(key);
            }
            if head.lists_all || !entries.is_empty() || (was_incomplete && is_whole) {
                records.push(SavedRecord::Table(Box::new(head)));
            }
            let to_record = |(generation, version, entry): (_, _, &PackedEntry)| {
                SavedRecord::Entry(generation, UnsavedEntry(version, entry.clone()))
            };
            if head.lists_all {
                records.extend(table.stamped_entries().map(to_record));
                continue;
            }
            for entry in &entries {
                let (kind, id) = record::key_parts(entry);
                records.push(match table.entry(entry) {
                    Some(shown) => to_record(shown),
                    None => to_record((head.generation, head.newest, &PackedEntry::deleted(kind, id))),
                });
            }
        }
        records
    }
}
