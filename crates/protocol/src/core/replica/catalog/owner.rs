//! One owner's table: its entries with their versions, and how much of the owner's history is known.
//!
//! The known history is a prefix: all writes up to `complete_to` are accounted for. If a write in the prefix
//! is not in the table, it was deleted or replaced. So deletions must be remembered only above the prefix,
//! and a write that arrives late cannot undo a deletion. This is the causal context of a delta-state CRDT
//! (Almeida, Shoker, Baquero 2016) for a single writer.

mod saved;

use super::table::EntryTable;
use super::withheld::{StampedEntry, WithheldWrites, is_good_news};
use super::{MergeRefusal, Pulled};
use crate::model::{EntryKey, Generation, NodeKey, PackedEntry, Version, entry_kind};
use crate::wire::frame::{Epoch, Held, RowTable};
use crate::wire::record;
use crate::wire::return_mark::{self, ReturnMark};
use std::collections::BTreeSet;

/// Deletions that a table keeps within its prefix.
const DELETIONS_KEPT: usize = 64;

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
    /// The generation of the node's latest record, if that says that the node left. It is read for every record that
    /// arrives, so it is decoded only once.
    left_in: Option<Generation>,
    withheld: WithheldWrites,
    /// The newest version that the owner has announced, with the digest of its table at that version.
    claim: Option<(Version, u64)>,
    /// The highest write that may have been a deletion and is not remembered as one.
    forgotten_to: Version,
    /// Entries were dropped because the owner was marked as left, although its own record does not say so. Such a
    /// table is not passed on: an agent that pulled it would delete the entries as well.
    is_trimmed: bool,
    is_unconfirmed: bool,
}

impl Owner {
    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    pub(crate) fn complete_to(&self) -> Version {
        self.complete_to
    }

    /// How far the table is complete, comparable across generations.
    pub(crate) const fn position(&self) -> (Generation, Version) {
        (self.generation, self.complete_to)
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Bytes of entries, including the replaced ones that readers still see.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.withheld.bytes()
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
    /// parts of large services. The return mark and the crash list do not count against the limit on registrations.
    pub(crate) fn other_count(&self) -> usize {
        let is_live = |kind: &&u8| self.table.get(**kind, "").is_some_and(|(_, entry)| !entry.is_deleted());
        self.other
            .saturating_sub([entry_kind::RETURN_MARK, entry_kind::CRASH_LIST].iter().filter(is_live).count())
    }

    /// The number of live entries of this generation that this version cannot show.
    pub(crate) fn hidden_count(&self) -> usize {
        self.hidden
    }

    /// Why entries of this generation were refused, as long as some may be missing here.
    pub(crate) fn refused(&self) -> Option<MergeRefusal> {
        self.refused
    }

    /// An entry as readers see it; see [`super::withheld`].
    pub(crate) fn entry(&self, key: &EntryKey) -> Option<(Generation, Version, &PackedEntry)> {
        if let Some(shown) = self.withheld.instead_of(key) {
            return shown.as_ref().map(|(generation, version, entry)| (*generation, *version, entry));
        }
        let (kind, id) = record::key_parts(key);
        let (version, entry) = self.table.get(kind, id).filter(|(_, entry)| !entry.is_deleted())?;
        Some((self.generation, version, entry))
    }

    /// Whether an absent entry may have been deleted in this generation, as opposed to never written in it.
    pub(crate) fn may_have_deleted(&self, key: &EntryKey) -> bool {
        let (kind, id) = record::key_parts(key);
        self.table.get(kind, id).is_some() || self.deletions.len() >= DELETIONS_KEPT
    }

    /// Whether some writes wait until the table is settled.
    pub(crate) fn withholds(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Whether readers see what the owner had written when it began this epoch and incarnation.
    /// A table that is too large never gets there, so nobody waits for it.
    pub(crate) fn is_as_new_as(&self, wanted: ReturnMark) -> bool {
        let mark =
            self.entry(&return_mark::key()).and_then(|(.., entry)| return_mark::decode(entry.raw_body()?));
        let reached = mark.max(Some((Epoch::first_of(self.generation), 0)));
        // The write that replaced such an instance first may be older than the mark.
        let shows_replaced =
            || self.withheld.replaced().any(|(.., entry)| entry.kind() == entry_kind::SERVICE);
        (self.withheld.has_settled() && !self.is_unconfirmed && !shows_replaced() && reached >= Some(wanted))
            || self.refused == Some(MergeRefusal::Full)
    }

    /// The generation in which the owner left, if its latest node record says that it did.
    pub(crate) const fn left_in(&self) -> Option<Generation> {
        self.left_in
    }

    /// Whether this agent has everything that the owner wrote until `version`, and knows of no later write. A
    /// record or head of that version then changes nothing.
    pub(super) fn covers(&self, generation: Generation, version: Version) -> bool {
        generation == self.generation && version <= self.complete_to && self.claim.is_none()
    }

    /// All entries that [`Self::entry`] returns.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &PackedEntry> {
        self.stamped_entries().map(|(.., entry)| entry)
    }

    /// The same, each with the generation and the version of its write.
    pub(crate) fn stamped_entries(&self) -> impl Iterator<Item = (Generation, Version, &PackedEntry)> {
        let is_shown = |(_, entry): &(Version, &PackedEntry)| {
            !entry.is_deleted() && (!self.withholds() || self.withheld.instead_of(&entry.key()).is_none())
        };
        let written =
            self.table.by_key().filter(is_shown).map(|(version, entry)| (self.generation, version, entry));
        written.chain(
            self.withheld.replaced().map(|(generation, version, entry)| (*generation, *version, entry)),
        )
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
        !self.is_unconfirmed && self.is_intact()
    }

    /// The same, but the table may come from an earlier run.
    pub(crate) fn is_intact(&self) -> bool {
        self.refused.is_none() && !self.is_trimmed && !self.withheld.is_half_pulled()
    }

    /// Whether other agents may learn that this one has the table.
    pub(super) const fn is_listed(&self) -> bool {
        self.refused.is_none() && !self.is_unconfirmed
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

    /// Starts a new generation. Readers see the old entries until it has settled, unless generations that never did have
    /// left more than `entries_max` of them. Returns the entries that readers see differently from now on.
    pub(super) fn begin(&mut self, generation: Generation, entries_max: usize) -> Vec<EntryKey> {
        let mut new = Self {
            generation,
            left_in: self.left_in,
            is_unconfirmed: self.is_unconfirmed,
            ..Self::default()
        };
        let mut keys: Vec<EntryKey> = self.keys().collect();
        if keys.len() <= entries_max {
            for key in keys.drain(..) {
                let shown = self.stamped(&key);
                new.withheld.withhold(key, shown);
            }
        }
        *self = new;
        keys
    }

    fn stamped(&self, key: &EntryKey) -> Option<StampedEntry> {
        self.entry(key).map(|(generation, version, entry)| (generation, version, entry.clone()))
    }

    /// The live entries in key order, numbered as the first writes of a new generation. That needs no return mark.
    fn renumbered(&self) -> impl Iterator<Item = (Version, &PackedEntry)> {
        (1u64..).map(Version).zip(self.table.live().filter(|entry| entry.kind() != entry_kind::RETURN_MARK))
    }

    /// Turns the known table into the first writes of a new generation. An owner that restarted unchanged and
    /// all agents that know its table number the entries in the same way. Returns the entries that readers see
    /// differently from now on.
    pub(super) fn adopt(&mut self, owner: NodeKey, generation: Generation) -> Vec<EntryKey> {
        let mut changed = self.withheld.reveal_where(|_, _| true);
        // Readers see the version of a value.
        let differing = self
            .table
            .live()
            .filter(|entry| [entry_kind::VALUE, entry_kind::RETURN_MARK].contains(&entry.kind()));
        changed.extend(differing.map(PackedEntry::key));
        changed.extend(self.confirm());
        let mut new = Self { generation, ..Self::default() };
        for (version, entry) in self.renumbered() {
            new.store(owner, version, entry.clone(), kept_hash(entry));
        }
        new.complete(new.newest());
        *self = new;
        changed
    }

    /// Whether [`Self::adopt`] would produce the table that `version` and `digest` describe.
    pub(super) fn would_adopt(&self, owner: NodeKey, version: Version, digest: u64) -> bool {
        self.renumbered().last().is_some_and(|(last, _)| last == version)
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
        // Only a value can be missing from the settled part of the table.
        let is_known = version <= self.complete_to
            || (kind != entry_kind::VALUE && version <= self.withheld.settled_to());
        if is_known || self.table.get(kind, id).is_some_and(|(v, _)| v >= version) {
            return MergeOutcome { behind: self.is_behind(), ..MergeOutcome::default() };
        }
        let changed = self.show_or_withhold(&entry).into_iter().collect();
        self.store(owner, version, entry, body);
        MergeOutcome { news: true, changed, ..MergeOutcome::default() }
    }

    /// Call this before `new` goes into the table. Returns its key if readers see a difference at once.
    fn show_or_withhold(&mut self, new: &PackedEntry) -> Option<EntryKey> {
        let key = new.key();
        let shown = self.stamped(&key);
        // A table with refused entries may never settle.
        if self.refused.is_none() && is_good_news(shown.as_ref().map(|(.., entry)| entry), new) {
            self.withheld.withhold(key, shown);
            return None;
        }
        self.withheld.reveal(&key);
        let differs = match shown {
            // A new generation repeats most entries. Readers see the version of a value as well.
            Some((generation, _, old)) => {
                generation == self.generation || old != *new || new.kind() == entry_kind::VALUE
            }
            None => !new.is_deleted(),
        };
        differs.then_some(key)
    }

    fn store(&mut self, owner: NodeKey, version: Version, entry: PackedEntry, body: u64) {
        let (kind, id) = (entry.kind(), entry.id());
        self.drop_entry(owner, kind, id);
        if entry.is_deleted() {
            self.deletions.insert(version);
        } else {
            self.digest = self.digest.wrapping_add(digest_of(owner, version, &entry, body));
            self.live += 1;
            self.other += usize::from(record::is_other(&entry));
            self.hidden += usize::from(entry.is_hidden());
        }
        if kind == entry_kind::NODE {
            self.left_in = super::is_left_record(&entry).then_some(self.generation);
        }
        self.bytes += entry.size();
        self.table.insert(version, entry);
    }

    fn drop_entry(&mut self, owner: NodeKey, kind: u8, id: &str) -> Option<Version> {
        let (version, entry) = self.table.remove(kind, id)?;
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

    /// Notes that an entry of this generation was refused. Returns the writes that no longer wait for it.
    pub(super) fn note_refused(&mut self, why: MergeRefusal) -> Vec<EntryKey> {
        if self.refused.replace(why).is_some() {
            return Vec::new();
        }
        self.withheld.reveal_where(|_, key| {
            let (kind, id) = record::key_parts(key);
            self.table.get(kind, id).is_some()
        })
    }

    /// Notes that a pull has more to deliver, of a table that is complete up to `version`.
    pub(super) fn await_pages(&mut self, version: Version) {
        self.withheld.await_pages(version);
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

    /// Completes the table if it matches the owner's announcement. Returns the entries that readers see differently.
    pub(super) fn settle(&mut self) -> Vec<EntryKey> {
        match self.claim {
            Some((version, digest))
                if digest == self.digest && self.table.last_version() <= Some(version) =>
            {
                self.refused = None;
                self.complete(version)
            }
            Some((version, _)) => self.withheld.follow_arrivals(version, self.complete_to, &self.table),
            None => Vec::new(),
        }
    }

    /// Marks all writes up to `version` as accounted for, and settles the table there. Returns the entries that readers see
    /// differently.
    pub(super) fn complete(&mut self, version: Version) -> Vec<EntryKey> {
        self.complete_partly(version);
        self.claim.take_if(|(claimed, _)| *claimed <= self.complete_to);
        let mut changed = self.withheld.settle(version, self.complete_to, &self.table);
        changed.extend(self.confirm());
        changed
    }

    /// Settles the table where a pull ends, although the bodies of some values are missing. Readers keep the earlier ones.
    pub(super) fn settle_without_values(&mut self, pulled: &Pulled) -> Vec<EntryKey> {
        if pulled.generation != self.generation || self.may_be_half_pulled_at(pulled.complete_to) {
            return Vec::new();
        }
        let mut changed = self.keep_only(pulled, |entry| entry.kind() == entry_kind::VALUE);
        changed.extend(self.withheld.settle(pulled.complete_to, self.complete_to, &self.table));
        changed
    }

    /// The number of versions after `complete_to` of which only the bodies of values are missing.
    pub(crate) const fn settled_above_prefix(&self) -> u64 {
        self.withheld.settled_to().0.saturating_sub(self.complete_to.0)
    }

    /// See [`Catalog::settle_like_peer`](super::Catalog::settle_like_peer).
    pub(super) fn settle_like_peer(&mut self, peers: &RowTable, writes: u64) -> Vec<EntryKey> {
        if (peers.generation, peers.digest) != (self.generation, self.digest) || !self.withholds() {
            return Vec::new();
        }
        let version = Version(peers.complete_to.0.saturating_add(writes)).min(self.newest());
        self.withheld.settle(version, self.complete_to, &self.table)
    }

    /// Whether a peer that is complete up to `version` may still be pulling this generation itself.
    fn may_be_half_pulled_at(&self, version: Version) -> bool {
        let shows_previous = !self.withheld.has_settled() && self.withheld.replaced().next().is_some();
        shows_previous && self.newest() > version
    }

    /// Marks all writes up to `version` as accounted for, as they are at a peer. While the owner is known to have written
    /// more, the entries of the previous generation stay.
    pub(super) fn complete_as_peer(&mut self, version: Version) -> Vec<EntryKey> {
        if self.may_be_half_pulled_at(version) {
            self.complete_partly(version);
            return Vec::new();
        }
        self.complete(version)
    }

    /// Marks all writes up to `version` as accounted for while more is to come.
    pub(super) fn complete_partly(&mut self, version: Version) {
        if version > self.complete_to {
            self.note_unseen(version);
            self.complete_to = version;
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
        while self.deletions.len() > DELETIONS_KEPT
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

    /// Drops the live writes that a pull accounts for and does not list, unless they are `spared`. Returns the entries that
    /// readers see differently.
    pub(super) fn keep_only(
        &mut self,
        pulled: &Pulled,
        spared: impl Fn(&PackedEntry) -> bool,
    ) -> Vec<EntryKey> {
        let gone: Vec<PackedEntry> = self
            .after(pulled.from)
            .take_while(|(version, _)| *version <= pulled.complete_to)
            .filter(|(version, e)| {
                !e.is_deleted() && !spared(e) && pulled.standing.binary_search(version).is_err()
            })
            .map(|(_, e)| e.clone())
            .collect();
        let mut changed = Vec::new();
        for entry in &gone {
            changed.extend(self.show_or_withhold(&PackedEntry::deleted(entry.kind(), entry.id())));
            if let Some(version) = self.drop_entry(pulled.owner, entry.kind(), entry.id()) {
                self.forgotten_to = self.forgotten_to.max(version);
            }
        }
        changed
    }

    /// Drops all entries except the node's own record, because the owner left.
    pub(super) fn keep_only_node(&mut self, owner: NodeKey, has_left: bool) -> Vec<EntryKey> {
        let mut gone: Vec<EntryKey> = self.keys().filter(|k| *k != EntryKey::Node).collect();
        gone.extend(self.withheld.reveal_where(|_, key| *key != EntryKey::Node));
        gone.sort_unstable();
        gone.dedup();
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
            self.withheld.restart();
        }
    }
}
