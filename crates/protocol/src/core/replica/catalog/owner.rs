//! One owner's table: its entries with their versions, and how much of the owner's history is known.
//!
//! The known history is a prefix: all writes up to `complete_to` are accounted for. If a write in the prefix
//! is not in the table, it was deleted or replaced. So deletions must be remembered only above the prefix,
//! and a write that arrives late cannot undo a deletion. This is the causal context of a delta-state CRDT
//! (Almeida, Shoker, Baquero 2016) for a single writer.

use super::MergeRefusal;
use super::arrivals::ArrivedVersions;
use super::table::EntryTable;
use crate::model::{CheckStatus, EntryKey, Generation, InstanceId, NodeKey, PackedEntry, Version};
use crate::wire::frame::Held;
use crate::wire::record::{self, CHECK_KIND, SERVICE_KIND};
use crate::wire::value::VALUE_KIND;
use std::collections::BTreeSet;

/// The part of a live entry in its owner's digest: a hash of its key, version and body.
fn digest_of(owner: NodeKey, version: Version, entry: &PackedEntry, body: u64) -> u64 {
    use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
    let id = xxh3_64_with_seed(entry.id().as_bytes(), owner.0 ^ u64::from(entry.kind()));
    let mut parts = [0u8; 24];
    parts[..8].copy_from_slice(&id.to_le_bytes());
    parts[8..16].copy_from_slice(&version.0.to_le_bytes());
    parts[16..].copy_from_slice(&body.to_le_bytes());
    xxh3_64(&parts)
}

/// The hash of a body in a digest.
pub(super) fn body_hash(body: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(body)
}

/// The same for a stored entry. Deletions are not part of a digest.
fn kept_hash(entry: &PackedEntry) -> u64 {
    record::with_body(entry, body_hash).unwrap_or_default()
}

/// Whether readers see a difference when `new` replaces `known`. Of a value they see the version as well.
fn differs_visibly(known: &PackedEntry, new: &PackedEntry) -> bool {
    known != new || new.kind() == VALUE_KIND
}

/// The effect of a merge on an owner's table.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MergeOutcome {
    /// The merge brought something new.
    pub(crate) news: bool,
    /// The owner is known to have written more than this agent has.
    pub(crate) behind: bool,
    /// Entries whose content changed.
    pub(crate) changed: Vec<EntryKey>,
    /// Why an entry was refused, if one was.
    pub(crate) refused: Option<MergeRefusal>,
}

impl MergeOutcome {
    /// Adds entries that changed before the merge itself.
    pub(super) fn with_changed(mut self, mut keys: Vec<EntryKey>) -> Self {
        keys.append(&mut self.changed);
        Self { changed: keys, ..self }
    }
}

/// What the node's own record says. It is read for every record that arrives, so it is decoded only once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct NodeFacts {
    left: bool,
}

impl NodeFacts {
    fn of(entry: &PackedEntry) -> Self {
        record::unpack_node(entry).map(|node| Self { left: node.left }).unwrap_or_default()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    generation: Generation,
    complete_to: Version,
    table: EntryTable,
    /// The versions of remembered deletions.
    deletions: BTreeSet<Version>,
    digest: u64,
    bytes: usize,
    live: usize,
    /// The number of live entries besides the node's record, services and checks.
    other: usize,
    /// The number of live entries that this version cannot show.
    hidden: usize,
    /// Why entries of this generation were refused, as long as some may be missing here. The table is still
    /// shown and kept up to date, but not passed on: an agent that pulled it would delete the missing
    /// entries.
    refused: Option<MergeRefusal>,
    node: NodeFacts,
    arrivals: ArrivedVersions,
    /// Deleted checks that readers still see, because they failed and an earlier write is missing. It may have deleted
    /// their instance, which would pass without them.
    late_deletions: BTreeSet<EntryKey>,
    /// The newest version that the owner has announced, with the digest of its table at that version.
    claim: Option<(Version, u64)>,
    /// The highest write that may have been a deletion and is not remembered as one.
    forgotten_to: Version,
    /// Entries were dropped because the owner was marked as left, although its own record does not say so. Such a
    /// table is not passed on: an agent that pulled it would delete the entries as well.
    is_trimmed: bool,
    /// The table of the previous generation. It is shown until the current one is complete.
    before: Option<Box<Self>>,
}

impl Owner {
    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    pub(crate) fn complete_to(&self) -> Version {
        self.complete_to
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Bytes of entries in the current and the previous generation.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.before.as_ref().map_or(0, |b| b.bytes)
    }

    /// The number of entries and remembered deletions.
    pub(crate) fn slot_count(&self) -> usize {
        self.table.len()
    }

    /// The number of live entries.
    pub(crate) fn live_count(&self) -> usize {
        self.live
    }

    /// The number of live entries besides the node's record, services and checks: values, port reports, and
    /// parts of large services.
    pub(crate) fn other_count(&self) -> usize {
        self.other
    }

    /// The number of live entries of this generation that this version cannot show.
    pub(crate) fn hidden_count(&self) -> usize {
        self.hidden
    }

    /// Why entries of this generation were refused, as long as some may be missing here.
    pub(crate) fn refused(&self) -> Option<MergeRefusal> {
        self.refused
    }

    /// An entry of the current generation or, while its table is incomplete, of the previous one.
    pub(crate) fn entry(&self, key: &EntryKey) -> Option<(Generation, Version, &PackedEntry)> {
        let (kind, id) = record::key_parts(key);
        self.shown(kind, id)
    }

    fn shown(&self, kind: u8, id: &str) -> Option<(Generation, Version, &PackedEntry)> {
        match self.table.get(kind, id) {
            Some((_, entry)) if entry.is_deleted() => None,
            Some((version, entry)) => Some((self.generation, version, entry)),
            None => self.before.as_ref().and_then(|b| b.shown(kind, id)),
        }
    }

    /// Whether an instance is new here and its checks may not have arrived yet.
    pub(super) fn awaits_checks(&self, id: &InstanceId) -> bool {
        self.is_waiting(SERVICE_KIND, id.as_str())
    }

    fn is_waiting(&self, kind: u8, id: &str) -> bool {
        match self.table.get(kind, id) {
            Some((version, _)) => self.arrivals.is_waiting(version),
            None => self.before.as_ref().is_some_and(|b| b.is_waiting(kind, id)),
        }
    }

    /// The generation and the content of the node's record that [`Self::entry`] returns.
    fn node(&self) -> Option<(Generation, NodeFacts)> {
        let (kind, id) = record::key_parts(&EntryKey::Node);
        match self.table.get(kind, id) {
            Some((_, entry)) if entry.is_deleted() => None,
            Some(_) => Some((self.generation, self.node)),
            None => self.before.as_ref().and_then(|b| b.node()),
        }
    }

    /// The generation in which the owner left, if its latest node record says that it did.
    pub(crate) fn left_in(&self) -> Option<Generation> {
        // This is asked for each record that arrives, and the search in the table is rarely needed.
        if !self.node.left && self.before.is_none() {
            return None;
        }
        self.node().filter(|(_, node)| node.left).map(|(generation, _)| generation)
    }

    /// Whether this agent has everything that the owner wrote until `version`, and knows of no later write. A
    /// record or head of that version then changes nothing.
    pub(super) fn covers(&self, generation: Generation, version: Version) -> bool {
        generation == self.generation && version <= self.complete_to && self.claim.is_none()
    }

    /// All entries that [`Self::entry`] returns.
    fn entries(&self) -> impl Iterator<Item = &PackedEntry> {
        let there = self.before.iter().flat_map(|b| b.table.live());
        self.table.live().chain(there.filter(|e| self.table.get(e.kind(), e.id()).is_none()))
    }

    /// The keys of all entries that [`Self::entry`] returns.
    pub(crate) fn keys(&self) -> impl Iterator<Item = EntryKey> {
        self.entries().map(PackedEntry::key)
    }

    /// The owner's newest known version, complete or not.
    pub(crate) fn newest(&self) -> Version {
        let written = self.table.last_version().unwrap_or(self.complete_to);
        written.max(self.complete_to).max(self.claim.map_or(self.complete_to, |(v, _)| v))
    }

    /// Whether the table may be passed on: everything up to `complete_to` is here, with the checks of its instances.
    pub(crate) fn is_reliable(&self) -> bool {
        self.refused.is_none() && !self.is_trimmed && !self.arrivals.has_half_pulled_instances()
    }

    /// Whether a write of the owner is known to be missing.
    pub(crate) fn is_behind(&self) -> bool {
        self.newest() > self.complete_to
    }

    /// Entries and deletions after `cursor`, ordered by version.
    pub(crate) fn after(&self, cursor: Version) -> impl Iterator<Item = (Version, &PackedEntry)> {
        self.table.after(cursor)
    }

    /// The entries after `from`, in a list of at most `room` bytes. Later ones are left out.
    pub(crate) fn held_after(&self, from: Version, room: &mut usize) -> Held {
        let bytes = |number: u64| match number {
            0..=250 => 1,
            251..=0xffff => 3,
            _ => 9,
        };
        let (mut runs, mut last, mut run) = (Vec::new(), from, 0);
        for (version, _) in self.after(from) {
            // Forged records can have the same version.
            let Some(gap) = (version.0 - last.0).checked_sub(1) else { continue };
            if gap > 0 {
                // Both numbers must fit, and the run that begins here.
                let Some(left) = room.checked_sub(bytes(run) + bytes(gap) + 9) else {
                    return Held { runs };
                };
                *room = left + 9;
                runs.extend([run, gap]);
                run = 0;
            }
            (run, last) = (run + 1, version);
        }
        if run > 0 && *room >= bytes(run) {
            *room -= bytes(run);
            runs.push(run);
        }
        Held { runs }
    }

    /// Versions of live entries in `(from, to]`, oldest first.
    pub(crate) fn live_versions(&self, from: Version, to: Version) -> impl Iterator<Item = Version> {
        self.after(from)
            .take_while(move |(version, _)| *version <= to)
            .filter(|(_, entry)| !entry.is_deleted())
            .map(|(version, _)| version)
    }

    pub(crate) fn forgotten_to(&self) -> Version {
        self.forgotten_to
    }

    /// Whether two tables of the same owner are equal.
    #[cfg(test)]
    pub(crate) fn same_state(&self, other: &Self) -> bool {
        self.generation == other.generation
            && self.complete_to == other.complete_to
            && self.table.by_key().eq(other.table.by_key())
    }

    // ---- writes

    /// Starts a new generation. The old table stays readable until the new one is complete. Returns the
    /// entries that readers see differently from now on.
    pub(super) fn begin(&mut self, generation: Generation) -> Vec<EntryKey> {
        let mut before = std::mem::replace(self, Self { generation, ..Self::default() });
        let mut changed: Vec<EntryKey> = std::mem::take(&mut before.late_deletions).into_iter().collect();
        // The previous generation was not complete, so readers saw entries of two tables. Only one is kept.
        if let Some(older) = before.before.take() {
            if before.complete_to == Version(0) {
                let shown = |e: &PackedEntry| (!e.is_deleted()).then(|| e.clone());
                let again = |e: &PackedEntry| older.shown(e.kind(), e.id()).map(|(_, _, e)| e.clone());
                let differs = |e: &PackedEntry| match (shown(e), again(e)) {
                    (Some(known), Some(new)) => differs_visibly(&known, &new),
                    (known, new) => known != new,
                };
                changed.extend(before.table.by_key().filter(|(_, e)| differs(e)).map(|(_, e)| e.key()));
                before = *older;
            } else {
                let gone = older.table.live().filter(|e| before.table.get(e.kind(), e.id()).is_none());
                changed.extend(gone.map(PackedEntry::key));
            }
        }
        if before.live > 0 {
            self.before = Some(Box::new(before));
        }
        changed
    }

    /// The live entries in key order, numbered as the first writes of a new generation.
    fn renumbered(&self) -> impl Iterator<Item = (Version, &PackedEntry)> {
        (1u64..).map(Version).zip(self.table.live())
    }

    /// Turns the known table into the first writes of a new generation. An owner that restarted unchanged and
    /// all agents that know its table number the entries in the same way. Returns the entries that readers see
    /// differently from now on.
    pub(super) fn adopt(&mut self, owner: NodeKey, generation: Generation) -> Vec<EntryKey> {
        let mut changed = self.arrivals.release(true, &self.table);
        changed.extend(std::mem::take(&mut self.late_deletions));
        let mut new = Self { generation, ..Self::default() };
        for (version, entry) in self.renumbered() {
            new.write(owner, version, entry.clone(), kept_hash(entry));
            new.complete_to = version;
        }
        *self = new;
        changed.extend(self.table.live().filter(|entry| differs_visibly(entry, entry)).map(PackedEntry::key));
        changed
    }

    /// Whether [`Self::adopt`] would produce the table that `version` and `digest` describe.
    pub(super) fn would_adopt(&self, owner: NodeKey, version: Version, digest: u64) -> bool {
        self.before.is_none()
            && self.live as u64 == version.0
            && self.live > 0
            && self
                .renumbered()
                .fold(0u64, |sum, (v, e)| sum.wrapping_add(digest_of(owner, v, e, kept_hash(e))))
                == digest
    }

    /// Merges one write of this generation: an entry with the hash of its body, or a deletion. The caller has
    /// checked the generation.
    pub(super) fn write(
        &mut self,
        owner: NodeKey,
        version: Version,
        entry: PackedEntry,
        body: u64,
    ) -> MergeOutcome {
        let (kind, id) = (entry.kind(), entry.id());
        if version <= self.complete_to || self.table.get(kind, id).is_some_and(|(v, _)| v >= version) {
            return MergeOutcome { behind: self.is_behind(), ..MergeOutcome::default() };
        }
        let shown = self.shown(kind, id).map(|(_, _, e)| e);
        let is_new_instance =
            kind == SERVICE_KIND && !entry.is_deleted() && (shown.is_none() || self.is_waiting(kind, id));
        let differs = match shown {
            Some(known) => is_new_instance || differs_visibly(known, &entry),
            None => !entry.is_deleted(),
        };
        let failed =
            |known| record::unpack_check(known).is_some_and(|it| it.status() != CheckStatus::Passing);
        let is_late = entry.is_deleted() && shown.is_some_and(failed);
        let key = (differs && !is_late).then(|| entry.key());
        if kind == CHECK_KIND && entry.is_deleted() && shown.is_none() {
            self.arrivals.deleted_unseen_check(version);
        }
        if is_late {
            self.late_deletions.insert(entry.key());
        } else if !entry.is_deleted() && !self.late_deletions.is_empty() {
            self.late_deletions.remove(&entry.key());
        }
        self.drop_entry(owner, kind, id);
        if entry.is_deleted() {
            self.deletions.insert(version);
        } else {
            self.digest = self.digest.wrapping_add(digest_of(owner, version, &entry, body));
            self.live += 1;
            self.other += usize::from(record::is_other(&entry));
            self.hidden += usize::from(entry.is_hidden());
        }
        if kind == record::key_parts(&EntryKey::Node).0 {
            self.node = NodeFacts::of(&entry);
        }
        self.bytes += entry.size();
        self.table.insert(version, entry);
        let newest = is_new_instance.then(|| self.newest());
        self.arrivals.arrived(version, newest, &self.table);
        // An instance that waits is reported when it is released, after its checks. Readers handle reports in order.
        let changed = key.filter(|_| !self.arrivals.is_waiting(version)).into_iter().collect();
        MergeOutcome { news: true, changed, ..MergeOutcome::default() }
    }

    fn drop_entry(&mut self, owner: NodeKey, kind: u8, id: &str) -> Option<Version> {
        let (version, entry) = self.table.remove(kind, id)?;
        self.arrivals.removed(version);
        self.bytes -= entry.size();
        if entry.is_deleted() {
            self.deletions.remove(&version);
        } else {
            let part = digest_of(owner, version, &entry, kept_hash(&entry));
            self.digest = self.digest.wrapping_sub(part);
            self.live -= 1;
            self.other -= usize::from(record::is_other(&entry));
            self.hidden -= usize::from(entry.is_hidden());
        }
        Some(version)
    }

    /// Notes that an entry of this generation was refused.
    pub(super) fn note_refused(&mut self, why: MergeRefusal) {
        self.refused = Some(why);
    }

    /// Notes that a pull has more to deliver. New instances wait until it ends, or until the digest matches.
    pub(super) const fn await_pages(&mut self) {
        self.arrivals.set_awaits_pages(true);
    }

    /// Notes the owner's announcement that its live entries have this digest after write `version`. If the
    /// local digest is the same, nothing is missing. Returns whether the announcement is new.
    pub(super) fn claim(&mut self, version: Version, digest: u64) -> bool {
        if version <= self.complete_to || self.claim.is_some_and(|(v, _)| v >= version) {
            return false;
        }
        self.claim = Some((version, digest));
        true
    }

    /// Completes the table if it matches the owner's announcement. Returns the entries that disappear with
    /// the previous generation.
    pub(super) fn settle(&mut self) -> Vec<EntryKey> {
        match self.claim {
            Some((version, digest)) if digest == self.digest && self.has_nothing_after(version) => {
                self.refused = None;
                self.arrivals.set_awaits_pages(false);
                self.complete(version)
            }
            _ => Vec::new(),
        }
    }

    fn has_nothing_after(&self, version: Version) -> bool {
        self.table.last_version().is_none_or(|v| v <= version)
    }

    /// Returns the instances that readers see from now on, because their checks have arrived or never will, and the
    /// failed checks that they do not see any more.
    pub(super) fn release(&mut self) -> Vec<EntryKey> {
        let mut released = self.arrivals.release(self.refused.is_some(), &self.table);
        if !self.late_deletions.is_empty() && (self.refused.is_some() || !self.is_behind()) {
            released.extend(std::mem::take(&mut self.late_deletions));
        }
        released
    }

    /// Marks all writes up to `version` as accounted for. Returns the entries that disappear with the
    /// previous generation.
    pub(super) fn complete(&mut self, version: Version) -> Vec<EntryKey> {
        if version <= self.complete_to && self.before.is_none() {
            return Vec::new();
        }
        self.note_unseen(version);
        self.complete_to = self.complete_to.max(version);
        self.arrivals.accounted_to(self.complete_to, &self.table);
        if self.claim.is_some_and(|(v, _)| v <= self.complete_to) {
            self.claim = None;
        }
        self.forget_deletions();
        let Some(before) = self.before.take() else { return Vec::new() };
        before.entries().filter(|e| self.shown(e.kind(), e.id()).is_none()).map(PackedEntry::key).collect()
    }

    /// Marks all writes up to `version` as accounted for, as they are at a peer. The peer may still be pulling
    /// this generation itself. So while the owner is known to have written more, the entries of the previous
    /// generation stay.
    pub(super) fn complete_as_peer(&mut self, version: Version) -> Vec<EntryKey> {
        self.arrivals.set_awaits_pages(false);
        if self.before.is_some() && self.newest() > version.max(self.complete_to) {
            self.complete_partly(version);
            return Vec::new();
        }
        self.complete(version)
    }

    /// Marks all writes up to `version` as accounted for while more of this generation is to come. Until then
    /// the entries of the previous generation are shown.
    pub(super) fn complete_partly(&mut self, version: Version) {
        if version > self.complete_to {
            self.note_unseen(version);
            self.complete_to = version;
            self.arrivals.accounted_to(version, &self.table);
            self.forget_deletions();
        }
    }

    /// Notes writes that are accounted for but were never received. They may have been deletions, which
    /// cannot be sent to others one by one.
    fn note_unseen(&mut self, version: Version) {
        if version > self.complete_to {
            let seen = self.after(self.complete_to).take_while(|(v, _)| *v <= version).count() as u64;
            if seen < version.0 - self.complete_to.0 {
                self.forgotten_to = self.forgotten_to.max(version);
            }
        }
    }

    /// Forgets deletions within the prefix, where they protect nothing any more. A few are kept, so that
    /// peers that are only slightly behind can be updated without a list of the remaining entries.
    fn forget_deletions(&mut self) {
        const KEPT: usize = 64;
        while self.deletions.len() > KEPT
            && let Some(version) = self.deletions.first().copied()
            && version <= self.complete_to
        {
            self.deletions.remove(&version);
            if let Some((_, mark)) = self.table.remove_deletion(version) {
                self.bytes -= mark.size();
            }
            self.forgotten_to = self.forgotten_to.max(version);
        }
    }

    /// Whether `standing` (sorted) contains all live writes in `(from, to]`.
    pub(super) fn has_only(&self, from: Version, to: Version, standing: &[Version]) -> bool {
        let mine = self.after(from).take_while(|(version, _)| *version <= to);
        mine.filter(|(_, e)| !e.is_deleted()).all(|(version, _)| standing.binary_search(&version).is_ok())
    }

    /// Drops the live writes in `(from, to]` that are not in `standing` (sorted). Returns their keys.
    pub(super) fn keep_only(
        &mut self,
        owner: NodeKey,
        from: Version,
        to: Version,
        standing: &[Version],
    ) -> Vec<EntryKey> {
        let gone: Vec<PackedEntry> = self
            .after(from)
            .take_while(|(version, _)| *version <= to)
            .filter(|(version, e)| !e.is_deleted() && standing.binary_search(version).is_err())
            .map(|(_, e)| e.clone())
            .collect();
        for entry in &gone {
            if let Some(version) = self.drop_entry(owner, entry.kind(), entry.id()) {
                self.forgotten_to = self.forgotten_to.max(version);
            }
        }
        gone.iter().map(PackedEntry::key).collect()
    }

    /// Drops all entries except the node's own record, because the owner left.
    pub(super) fn keep_only_node(&mut self, owner: NodeKey, has_left: bool) -> Vec<EntryKey> {
        let mut gone: Vec<EntryKey> = self.keys().filter(|k| *k != EntryKey::Node).collect();
        gone.extend(std::mem::take(&mut self.late_deletions));
        self.before = None;
        let mine: Vec<PackedEntry> =
            self.table.by_key().map(|(_, e)| e.clone()).filter(|e| e.key() != EntryKey::Node).collect();
        for entry in mine {
            self.drop_entry(owner, entry.kind(), entry.id());
        }
        self.is_trimmed |= !has_left && !gone.is_empty();
        gone
    }

    pub(super) const fn is_trimmed(&self) -> bool {
        self.is_trimmed
    }

    /// The owner is live in this generation after all, so the dropped entries have to be pulled again.
    pub(super) fn untrim(&mut self) {
        if std::mem::take(&mut self.is_trimmed) {
            self.complete_to = Version(0);
            self.arrivals = ArrivedVersions::default();
        }
    }
}
