//! The writes of a table that readers do not see yet.
//!
//! Writes arrive in any order, and a missing one may be the drain that makes a later "passing" meaningless. One rule keeps
//! readers from seeing an instance healthier than its owner ever had it: **bad news shows at once, and good news when the
//! table is settled up to it.** Good news is a write that could send callers somewhere ([`is_good_news`]). Until it shows,
//! readers see the entry that it replaces.
//!
//! A table is *settled* at a version if the owner's table really stood at that version, and nothing before it is missing.
//! That holds for a head whose writes have all arrived, and at the end of a pull, even while it still fetches large values.
//! It does not hold between two pages, or within the first writes of a generation, because these have all instances
//! before all checks.
//!
//! A pull skips writes that were replaced. If the replacement comes after a gap, the instance's state at the settled version
//! is unknown, so its good news waits for that gap too. Other instances do not wait.
//!
//! A new generation withholds the end of all earlier entries in the same way, until it has settled for the first time.

use super::table::EntryTable;
use crate::model::{EntryKey, Generation, PackedEntry, Version, entry_kind};
use crate::wire::record;
use std::collections::{BTreeMap, BTreeSet};

/// An entry with the generation and version of its write.
pub(super) type StampedEntry = (Generation, Version, PackedEntry);

/// Whether replacing `shown` by `new` could send callers somewhere. `new` may be a deletion.
pub(super) fn is_good_news(shown: Option<&PackedEntry>, new: &PackedEntry) -> bool {
    match new.kind() {
        entry_kind::SERVICE | entry_kind::RETURN_MARK => !new.is_deleted() && shown != Some(new),
        entry_kind::CHECK => shown.and_then(record::unpack_check).is_some_and(|old| {
            record::unpack_check(new)
                .is_none_or(|new| new.status() < old.status() || new.service_id() != old.service_id())
        }),
        // Instances move with their node.
        _ => match (shown.and_then(record::unpack_node), record::unpack_node(new)) {
            (Some(old), Some(new)) => old.addr != new.addr && !new.left,
            _ => false,
        },
    }
}

/// The instances whose health depends on an entry.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    Instance(String),
    /// It is a check of the node, or its instance is not known.
    All,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct WithheldWrites {
    /// What readers see instead of each withheld write; `None` if the entry is new.
    shown: BTreeMap<EntryKey, Option<StampedEntry>>,
    /// The size of those entries.
    bytes: usize,
    settled_to: Version,
    /// Every write up to this version has arrived or is accounted for.
    arrived_to: Version,
    /// The head at which the table settles next. Waiting for the newest head might never end while the owner writes.
    awaited_head: Option<Version>,
    /// A pull of a table that is complete up to this version has delivered only a part of it.
    awaited_pages: Option<Version>,
}

impl WithheldWrites {
    /// `None` if readers see what the table has.
    pub(super) fn instead_of(&self, key: &EntryKey) -> Option<&Option<StampedEntry>> {
        self.shown.get(key)
    }

    /// The entries that readers see although the table no longer has them.
    pub(super) fn replaced(&self) -> impl Iterator<Item = &StampedEntry> {
        self.shown.values().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shown.is_empty()
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn settled_to(&self) -> Version {
        self.settled_to
    }

    pub(super) const fn awaited_pages(&self) -> Option<Version> {
        self.awaited_pages
    }

    pub(super) fn has_settled(&self) -> bool {
        self.settled_to > Version(0)
    }

    /// Whether good news waits for later pages. An agent that pulled the table now would take it as settled.
    pub(super) fn is_half_pulled(&self) -> bool {
        self.awaited_pages.is_some() && !self.is_empty()
    }

    /// Readers go on seeing `shown` under this key.
    pub(super) fn withhold(&mut self, key: EntryKey, shown: Option<StampedEntry>) {
        self.reveal(&key);
        self.bytes += shown.as_ref().map_or(0, |(.., entry)| entry.size());
        self.shown.insert(key, shown);
    }

    /// Readers see what the table has under this key.
    pub(super) fn reveal(&mut self, key: &EntryKey) {
        if let Some(Some((.., entry))) = self.shown.remove(key) {
            self.bytes -= entry.size();
        }
    }

    /// Reveals the keys that `select` accepts, and returns them. Instances come before checks.
    pub(super) fn reveal_where(&mut self, select: impl Fn(&Self, &EntryKey) -> bool) -> Vec<EntryKey> {
        let keys: Vec<EntryKey> = self.shown.keys().filter(|key| select(self, key)).cloned().collect();
        keys.iter().for_each(|key| self.reveal(key));
        keys
    }

    /// The table begins again at version 0. Readers see the same as before.
    pub(super) fn restart(&mut self) {
        *self = Self { shown: std::mem::take(&mut self.shown), bytes: self.bytes, ..Self::default() };
    }

    /// A pull has more to deliver, of a table that is complete up to `version`.
    pub(super) fn await_pages(&mut self, version: Version) {
        self.awaited_pages.get_or_insert(version);
    }

    /// Settles the table if all writes up to a head have arrived. `newest` is the newest head that is known. Returns the
    /// keys that readers see differently.
    pub(super) fn follow_arrivals(
        &mut self,
        newest: Version,
        complete_to: Version,
        table: &EntryTable,
    ) -> Vec<EntryKey> {
        for (version, _) in table.after(self.arrived_to) {
            if version.0 - 1 != self.arrived_to.0 {
                break;
            }
            self.arrived_to = version;
        }
        let awaited = *self.awaited_head.get_or_insert(newest);
        let reached = [newest, awaited].into_iter().find(|head| *head <= self.arrived_to);
        match reached {
            Some(head) if self.awaited_pages.is_none() => self.settle(head, complete_to, table),
            _ => Vec::new(),
        }
    }

    /// The table is settled at `version`, and has all values up to `complete_to`. Returns the keys that readers see differently.
    pub(super) fn settle(
        &mut self,
        version: Version,
        complete_to: Version,
        table: &EntryTable,
    ) -> Vec<EntryKey> {
        if version == Version(0) || self.awaited_pages.is_some_and(|awaited| version < awaited) {
            return Vec::new();
        }
        self.awaited_pages = None;
        self.settled_to = self.settled_to.max(version);
        self.arrived_to = self.arrived_to.max(version);
        self.awaited_head.take_if(|head| *head <= self.settled_to);
        if self.is_empty() {
            return Vec::new();
        }
        let later = table.after(self.settled_to).map(|(_, entry)| entry.key());
        let unsettled: BTreeSet<Concern> = later.filter_map(|key| self.concern(&key, table)).collect();
        let concerns_all = |key| self.concern(key, table) == Some(Concern::All);
        let are_all_unsettled = unsettled.contains(&Concern::All)
            || (!unsettled.is_empty() && self.shown.keys().any(concerns_all));
        self.reveal_where(|withheld, key| {
            let (kind, id) = record::key_parts(key);
            match table.get(kind, id) {
                Some((version, _)) if version > withheld.settled_to => false,
                // The new generation does not have this instance.
                None if kind == entry_kind::SERVICE => true,
                None if kind == entry_kind::VALUE => complete_to >= withheld.settled_to,
                _ if unsettled.is_empty() => true,
                _ => withheld
                    .concern(key, table)
                    .is_none_or(|of| !are_all_unsettled && !unsettled.contains(&of)),
            }
        })
    }

    fn concern(&self, key: &EntryKey, table: &EntryTable) -> Option<Concern> {
        match key {
            EntryKey::Service(id) => Some(Concern::Instance(id.to_string())),
            EntryKey::Check(id) => {
                let shown = self.shown.get(key).into_iter().flatten().map(|(.., entry)| entry);
                let written = table.get(entry_kind::CHECK, id.as_str()).map(|(_, entry)| entry);
                let checks = shown.chain(written).filter_map(record::unpack_check);
                let mut instances: Vec<_> =
                    checks.map(|check| check.service_id().map(str::to_owned)).collect();
                instances.dedup();
                Some(match instances.pop() {
                    Some(Some(only)) if instances.is_empty() => Concern::Instance(only),
                    _ => Concern::All,
                })
            }
            EntryKey::Node | EntryKey::Other(..) => None,
        }
    }
}

#[cfg(test)]
mod tests;
