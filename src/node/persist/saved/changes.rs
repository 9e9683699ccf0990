//! The difference between two states, as the journal holds it.

use super::{Saved, SavedCheck, SavedService, StateAuthor, read_limit, run_items, suspended};
use crate::model::{EntryKey, LocalState};
use crate::node::clock::ClockReading;
use imbl::ordmap::DiffItem;
use imbl::ordset;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Everything that a state file contains, with the changed services and checks only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::node::persist) struct StateDelta {
    now: Saved,
    /// Whether the address book has changed. If not, the one in `now` is empty.
    has_book: bool,
    services_gone: Vec<String>,
    checks_gone: Vec<String>,
}

/// What the state file and its journal contain. Cheap to clone, because states share their structure.
#[derive(Debug, Clone)]
pub(crate) struct Content {
    pub(crate) author: StateAuthor,
    pub(crate) local: LocalState,
    pub(crate) address_book: Vec<SocketAddr>,
}

impl StateDelta {
    /// Returns what changed, or `None` if nothing did. The effort depends on the number of changes only, because the
    /// states share their structure.
    pub(in crate::node::persist) fn between(
        before: &Content,
        after: &Content,
        moment: ClockReading,
    ) -> Option<Self> {
        let (old, new) = (&before.local, &after.local);
        let (mut services_gone, mut checks_gone) = (Vec::new(), Vec::new());
        let mut changed = LocalState::default();
        for item in old.services.diff(&new.services) {
            match item {
                DiffItem::Add(id, service) | DiffItem::Update { new: (id, service), .. } => {
                    changed.services.insert(id.clone(), service.clone());
                }
                DiffItem::Remove(id, _) => services_gone.push(id.to_string()),
            }
        }
        for item in old.checks.diff(&new.checks) {
            match item {
                DiffItem::Add(_, check) | DiffItem::Update { new: (_, check), .. } => {
                    changed.checks.put((**check).clone());
                }
                DiffItem::Remove(id, _) => checks_gone.push(id.to_string()),
            }
        }
        // An entry can move into the definition files, or out of them, and stay the same otherwise.
        for item in old.from_files.diff(&new.from_files) {
            let (ordset::DiffItem::Add(key) | ordset::DiffItem::Remove(key)) = item;
            match key {
                EntryKey::Service(id) => {
                    if let Some(service) = new.services.get(id) {
                        changed.services.insert(id.clone(), service.clone());
                    }
                }
                EntryKey::Check(id) => {
                    if let Some(check) = new.checks.get(id) {
                        changed.checks.put((**check).clone());
                    }
                }
                EntryKey::Node | EntryKey::Other(..) => {}
            }
        }
        for item in old.checks.suspended().diff(new.checks.suspended()) {
            let (ordset::DiffItem::Add(id) | ordset::DiffItem::Remove(id)) = item;
            if let Some(service) = new.services.get(id) {
                changed.services.insert(id.clone(), service.clone());
            }
        }
        // An instance is suspended because of its checks.
        let ids = changed.services.keys().filter(|id| new.checks.suspended().contains(*id));
        for id in ids.cloned().collect::<Vec<_>>() {
            new.checks.of(Some(&id)).for_each(|check| changed.checks.put((**check).clone()));
            changed.checks.suspend(&id);
        }
        let services = changed.services.keys().cloned().map(EntryKey::Service);
        let keys = services.chain(changed.checks.keys().cloned().map(EntryKey::Check));
        changed.from_files = keys.filter(|key| new.from_files.contains(key)).collect();
        let has_book = before.address_book != after.address_book;
        let is_same = changed.services.is_empty()
            && changed.checks.is_empty()
            && services_gone.is_empty()
            && checks_gone.is_empty();
        if is_same && !has_book && before.author == after.author {
            return None;
        }
        let book = if has_book { after.address_book.clone() } else { Vec::new() };
        let now = Saved::new(after.author.clone(), &changed, book, moment);
        Some(Self { now, has_book, services_gone, checks_gone })
    }
}

/// A saved service or check, with what stands in the lists at the end of the file.
struct SavedEntry<T> {
    saved: T,
    is_from_file: bool,
    /// The item that limits the output of a check, or says that a service is suspended.
    mark: Option<String>,
}

struct Entries {
    services: BTreeMap<String, SavedEntry<SavedService>>,
    checks: BTreeMap<String, SavedEntry<SavedCheck>>,
    /// The items that describe the run: its version, its boot and its `join`.
    version: Vec<String>,
}

impl Saved {
    /// Returns the state after these changes.
    pub(in crate::node::persist) fn with(mut self, changes: Vec<StateDelta>) -> Self {
        if changes.is_empty() {
            return self;
        }
        let mut entries = self.take_entries();
        for mut change in changes {
            change.services_gone.iter().for_each(|id| drop(entries.services.remove(id)));
            change.checks_gone.iter().for_each(|id| drop(entries.checks.remove(id)));
            let changed = change.now.take_entries();
            entries.services.extend(changed.services);
            entries.checks.extend(changed.checks);
            entries.version = changed.version;
            if !change.has_book {
                change.now.address_book = self.address_book;
            }
            self = change.now;
        }
        self.put_entries(entries);
        self
    }

    fn take_entries(&mut self) -> Entries {
        let version = run_items(self.agent_version(), self.boot_id(), self.proven_join());
        let mut services_from_files: BTreeSet<String> =
            std::mem::take(&mut self.services_from_files).into_iter().collect();
        let (mut checks_from_files, mut limits) = (BTreeSet::new(), BTreeMap::new());
        for item in std::mem::take(&mut self.checks_from_files) {
            match read_limit(&item).map(|(id, _)| id.to_owned()) {
                Some(id) => drop(limits.insert(id, item)),
                None => drop(checks_from_files.insert(item)),
            }
        }
        let services = std::mem::take(&mut self.services).into_iter().map(|saved| {
            let is_from_file = services_from_files.contains(&saved.id);
            let mark = services_from_files.take(&suspended(&saved.id));
            (saved.id.clone(), SavedEntry { saved, is_from_file, mark })
        });
        let services = services.collect();
        let checks = std::mem::take(&mut self.checks).into_iter().map(|saved| {
            let is_from_file = checks_from_files.contains(&saved.id);
            let mark = limits.remove(&saved.id);
            (saved.id.clone(), SavedEntry { saved, is_from_file, mark })
        });
        Entries { services, checks: checks.collect(), version }
    }

    fn put_entries(&mut self, entries: Entries) {
        let (mut suspended, mut limits) = (Vec::new(), Vec::new());
        for (id, entry) in entries.services {
            if entry.is_from_file {
                self.services_from_files.push(id);
            }
            suspended.extend(entry.mark);
            self.services.push(entry.saved);
        }
        for (id, entry) in entries.checks {
            if entry.is_from_file {
                self.checks_from_files.push(id);
            }
            limits.extend(entry.mark);
            self.checks.push(entry.saved);
        }
        self.services_from_files.extend(suspended);
        self.checks_from_files.extend(limits);
        self.services_from_files.extend(entries.version);
    }
}
