//! The replicated catalog: the entries of all owners.
//!
//! Each owner writes only its own entries, and all other nodes relay them. An owner's writes are ordered by
//! `(generation, version)`. Merging is a join: the result does not depend on the order in which writes
//! arrive, or how often. [`owner::Owner`] holds the rules. This module keeps the owners and limits what is
//! accepted. It does not know how records travel.
//!
//! # Design
//!
//! `docs/internals/protocol.md` (section 14) specifies tables and digests.
//!
//! **Deletions are not remembered for ever.** A table holds the entries, each with the version of its write,
//! and `complete_to`: all writes up to that version are accounted for. A write at or below it that is missing
//! was replaced or deleted, so a late copy cannot bring it back. This is the causal context of a CRDT with a
//! single writer. 64 deletions below `complete_to` are kept to make small pulls cheap.
//!
//! **`complete_to` advances in two ways.** Every record carries the owner's digest after that write, and a
//! table with the same digest misses nothing. A pull ends with the sender's `complete_to` and the list of
//! writes that still stand. A table that was completed without seeing every write cannot name the deletions
//! in between, so it sends that list instead.
//!
//! **Digests cover the version of an entry as well as its content.** With content alone, a table passed for
//! complete when it held an old entry under a version that the entry no longer had.
//!
//! **Readers see good news only when nothing before it is missing**, and the old generation's entries until the new one
//! is complete ([`withheld`]).
//!
//! **An unchanged table is not sent again.** After a restart an owner numbers unchanged
//! entries in the order of their keys, and every reader does the
//! same. An unchanged restart therefore costs one head of 30 bytes and no record.
//!
//! **Memory decides the layout**, because every agent may hold a million instances. Catalog and view share
//! each record, packed into one allocation (`model::packed`). A record that this version would encode
//! differently, such as one of a newer version, is kept as it came: a relay always passes on the owner's
//! bytes.

mod owner;
mod places;
mod pulled;
mod table;
#[cfg(test)]
mod tests;
mod withheld;

pub(crate) use owner::{MergeOutcome, Owner};
pub(crate) use pulled::Pulled;

use crate::core::config::Config;
use crate::model::NodeRecord;
use crate::model::{Entry, EntryKey, Generation, InstanceId, NodeKey, PackedEntry, PackedService, Version};
use crate::wire::frame::{Body, Head, Held, Item, Page, Record, RowTable, Want};
use crate::wire::{large, record};
use bytes::Bytes;
use imbl::OrdMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why something about an owner's table was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergeRefusal {
    /// It contradicts itself, or its id is too long.
    Malformed,
    /// It exceeds the size limit of a record.
    Oversize,
    /// The owner, or all owners together, have reached a limit.
    Full,
}

impl MergeRefusal {
    /// The name under which refusals are counted.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "record_malformed",
            Self::Oversize => "record_oversize",
            Self::Full => "record_full",
        }
    }
}

/// What is known about a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceState {
    /// There is no such service, or this version cannot show it.
    Absent,
    /// Its record has arrived, but some of its parts may not have.
    Incomplete,
    /// All of it has arrived.
    Whole(PackedService),
}

/// Limit on the bytes of entries in all tables together.
const CATALOG_BYTES_MAX: usize = 1 << 30;

/// Sums over the tables of several owners.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Bytes of entries.
    bytes: usize,
    /// Live entries that this version cannot show.
    hidden: usize,
}

impl Totals {
    fn of(owner: &Owner) -> Self {
        Self { bytes: owner.bytes(), hidden: owner.hidden_count() }
    }

    /// Adds a table.
    pub(crate) fn add(&mut self, owner: &Owner) {
        self.replace(Self::default(), Self::of(owner));
    }

    const fn replace(&mut self, before: Self, after: Self) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        self.hidden = self.hidden + after.hidden - before.hidden;
    }
}

#[derive(Debug)]
pub(crate) struct Catalog {
    /// Simulated agents that start with the same tables share them, and copy a table when it changes. A real
    /// agent shares none.
    owners: OrdMap<NodeKey, Arc<Owner>>,
    /// Owners whose tables were dropped, with the generation of the table. Nothing of that generation or an
    /// earlier one is accepted again.
    dropped: BTreeMap<NodeKey, Generation>,
    /// Bytes and hidden entries of all tables. Counting them again would visit every owner.
    totals: Totals,
    bytes_max: usize,
    config: Config,
    pub(crate) refused: u64,
    /// Tables of higher generations are refused.
    pub(crate) generation_max: Generation,
}

impl Catalog {
    pub(crate) fn new(config: Config) -> Self {
        let bytes_max = CATALOG_BYTES_MAX;
        let totals = Totals::default();
        Self {
            owners: OrdMap::new(),
            dropped: BTreeMap::new(),
            totals,
            bytes_max,
            config,
            refused: 0,
            generation_max: Generation::MAX,
        }
    }

    // ---- getters

    pub(crate) fn owner(&self, key: NodeKey) -> Option<&Owner> {
        self.owners.get(&key).map(Arc::as_ref)
    }

    pub(crate) fn owners(&self) -> impl Iterator<Item = (NodeKey, &Owner)> {
        self.owners.iter().map(|(k, o)| (*k, o.as_ref()))
    }

    /// The decoded entry. `None` if there is none or its kind is unknown.
    pub(crate) fn entry(&self, owner: NodeKey, key: &EntryKey) -> Option<(Generation, Version, Entry)> {
        let (generation, version, entry) = self.owners.get(&owner)?.entry(key)?;
        record::unpack(entry).ok().map(|entry| (generation, version, entry))
    }

    /// The bytes of an entry that the core does not read.
    pub(crate) fn bytes(&self, owner: NodeKey, key: &EntryKey) -> Option<&[u8]> {
        self.packed(owner, key)?.2.raw_body()
    }

    pub(crate) fn keys_of(&self, owner: NodeKey) -> impl Iterator<Item = EntryKey> + use<'_> {
        self.owner(owner).into_iter().flat_map(Owner::keys)
    }

    /// A node's record of itself.
    pub(crate) fn node_record(&self, owner: NodeKey) -> Option<NodeRecord> {
        self.packed(owner, &EntryKey::Node).and_then(|(_, _, entry)| record::unpack_node(entry))
    }

    /// The packed entry.
    pub(crate) fn packed(
        &self,
        owner: NodeKey,
        key: &EntryKey,
    ) -> Option<(Generation, Version, &PackedEntry)> {
        self.owners.get(&owner)?.entry(key)
    }

    /// A service, with the content of its parts.
    pub(crate) fn service(&self, owner: NodeKey, id: &InstanceId) -> ServiceState {
        let entry = self.packed(owner, &EntryKey::Service(id.clone()));
        let Some(service) = entry.and_then(|(_, _, entry)| record::unpack_service(entry)) else {
            return ServiceState::Absent;
        };
        let keys = large::parts_of(&service);
        if keys.is_empty() {
            return ServiceState::Whole(service);
        }
        let parts: Vec<&[u8]> =
            keys.iter().filter_map(|key| self.packed(owner, key)?.2.relayed_body()).collect();
        if parts.len() < keys.len() {
            // Refused parts will not arrive, so the service is shown without them.
            let refused = self.owners.get(&owner).is_some_and(|o| o.refused().is_some());
            return if refused { ServiceState::Whole(service) } else { ServiceState::Incomplete };
        }
        match large::join(&service, parts.into_iter()) {
            Ok(whole) if whole.check_texts().is_ok() => ServiceState::Whole(PackedService::new(&whole)),
            Ok(_) | Err(_) => ServiceState::Absent,
        }
    }

    /// An entry, with the head of its owner's table, to be sent to others.
    pub(crate) fn record(&self, owner: NodeKey, key: &EntryKey) -> Option<Record> {
        let (_, version, entry) = self.packed(owner, key)?;
        let body = Body::Bytes(record::body(entry)?);
        let item = Item { version, kind: entry.kind(), id: entry.id().to_owned(), body };
        Some(Record { head: self.head(owner)?, item })
    }

    /// The generation in which `owner` left, if its latest node record says that it did.
    pub(crate) fn left_in(&self, owner: NodeKey) -> Option<Generation> {
        self.owners.get(&owner)?.left_in()
    }

    /// The outcome for a record or head that repeats what is known here; `None` if it may hold something new.
    pub(crate) fn repeated(&self, head: &Head) -> Option<MergeOutcome> {
        let owner = self.owners.get(&head.owner).filter(|o| o.covers(head.generation, head.version))?;
        Some(MergeOutcome { behind: owner.is_behind(), ..MergeOutcome::default() })
    }

    /// The number of live entries that this version cannot show.
    pub(crate) const fn hidden_count(&self) -> usize {
        self.totals.hidden
    }

    /// The state of `owner`'s table, for a row. Also `None` if entries of the table were refused: other
    /// agents would consider them deleted. A saved table has none until it is confirmed.
    pub(crate) fn table(&self, owner: NodeKey) -> Option<RowTable> {
        self.owners.get(&owner).filter(|o| o.is_listed()).map(|o| RowTable {
            generation: o.generation(),
            complete_to: o.complete_to(),
            newest: o.newest(),
            digest: o.digest(),
        })
    }

    /// The state of `owner`'s table, for a rumour. `None` in the same cases as [`Self::table`].
    pub(crate) fn head(&self, owner: NodeKey) -> Option<Head> {
        self.owners.get(&owner).filter(|o| o.is_listed()).map(|o| Head {
            owner,
            generation: o.generation(),
            version: o.complete_to(),
            digest: o.digest(),
        })
    }

    /// What is here above the gaps of the tables that `wants` asks for, in lists of at most `room` bytes.
    pub(crate) fn held(&self, wants: &[Want], mut room: usize) -> Vec<Held> {
        let mut held = |want: &Want| {
            let owner = self.owners.get(&want.owner).filter(|o| o.generation() == want.generation)?;
            Some(owner.held_after(want.have.max(want.cursor.unwrap_or_default()), &mut room))
        };
        wants.iter().map(|want| held(want).unwrap_or_default()).collect()
    }

    /// Whether a peer's table in this state holds something that is missing here.
    pub(crate) fn wants(&self, owner: NodeKey, table: &RowTable) -> bool {
        if table.generation > self.generation_max || self.was_dropped(owner, table.generation) {
            return false;
        }
        let Some(known) = self.owners.get(&owner) else { return true };
        match table.generation.cmp(&known.generation()) {
            std::cmp::Ordering::Greater => true,
            std::cmp::Ordering::Less => false,
            // The peer accounts for more writes, or has writes above the local prefix that may be missing
            // here.
            std::cmp::Ordering::Equal => {
                table.complete_to > known.complete_to()
                    || (table.digest != known.digest() && table.newest > known.complete_to())
            }
        }
    }

    /// Whether this generation of `owner` was forgotten here.
    pub(crate) fn was_dropped(&self, owner: NodeKey, generation: Generation) -> bool {
        self.dropped.get(&owner).is_some_and(|g| generation <= *g)
    }

    // ---- writes of this node

    /// Writes or deletes an entry of this node. Returns the record to send to others.
    pub(crate) fn write_own(
        &mut self,
        own: NodeKey,
        generation: Generation,
        key: EntryKey,
        body: Option<Bytes>,
    ) -> Record {
        let owner = Arc::make_mut(self.owners.entry(own).or_default());
        let before = Totals::of(owner);
        if owner.generation() != generation {
            owner.begin(generation, 0);
        }
        let version = Version(owner.newest().0 + 1);
        let (kind, id) = record::key_parts(&key);
        let entry = match &body {
            Some(body) => record::pack_or_hide(own, &key, body),
            None => PackedEntry::deleted(kind, id),
        };
        owner.write(own, version, entry, body.as_deref().map_or(0, owner::body_hash));
        // The caller reports what it writes.
        owner.complete(version);
        self.totals.replace(before, Totals::of(owner));
        Record {
            head: Head { owner: own, generation, version, digest: owner.digest() },
            item: Item { version, kind, id: id.to_owned(), body: body.map_or(Body::Deleted, Body::Bytes) },
        }
    }

    /// Carries this node's table over into a later generation. Returns the entries that readers see differently
    /// for that.
    pub(crate) fn adopt_own(&mut self, own: NodeKey, generation: Generation) -> Vec<EntryKey> {
        self.with_owner(own, |o| o.adopt(own, generation)).unwrap_or_default()
    }

    // ---- tables that simulated agents share

    /// The table of a node, shared without a copy.
    pub(crate) fn shared_owner(&self, key: NodeKey) -> Option<Arc<Owner>> {
        self.owners.get(&key).map(Arc::clone)
    }

    /// Replaces the table of a node by an equal one.
    pub(crate) fn share_owner(&mut self, key: NodeKey, equal: Arc<Owner>) {
        self.owners.insert(key, equal);
    }

    /// Takes over the tables of a settled cluster, including that of `own`.
    pub(crate) fn adopt_all(&mut self, own: NodeKey, owners: OrdMap<NodeKey, Arc<Owner>>, totals: Totals) {
        debug_assert!(
            self.owners.keys().all(|k| *k == own) && owners.contains_key(&own),
            "this node is one of the settled cluster, and has met nobody before"
        );
        self.owners = owners;
        self.totals = totals;
    }

    // ---- saved tables

    pub(crate) fn restore(&mut self, key: NodeKey, table: Arc<Owner>) {
        if !self.owners.contains_key(&key) {
            self.totals.add(&table);
            self.owners.insert(key, table);
        }
    }

    /// A peer's copy has nothing that is missing here. `None` unless that confirms a saved table.
    pub(crate) fn confirm(&mut self, key: NodeKey) -> Option<MergeOutcome> {
        self.owner(key).filter(|table| table.is_unconfirmed())?;
        Some(
            MergeOutcome::default()
                .with_changed(self.with_owner(key, |table| table.complete(table.complete_to()))?),
        )
    }

    /// Finishes the pull of a table that the peer may only have saved too. It stays unsettled, so its good news does not show.
    pub(crate) fn take_withdrawals(&mut self, pulled: &Pulled) -> MergeOutcome {
        let changed = self.with_owner(pulled.owner, |table| {
            if table.generation() != pulled.generation {
                return Vec::new();
            }
            let changed = table.keep_only(pulled, |_| false);
            table.complete_partly(pulled.complete_to);
            changed
        });
        MergeOutcome::default().with_changed(changed.unwrap_or_default())
    }

    /// Drops a table that no peer has confirmed, as if it had never been here. Returns the keys of its entries.
    pub(crate) fn discard_unconfirmed(&mut self, key: NodeKey) -> Vec<EntryKey> {
        if !self.owner(key).is_some_and(Owner::is_unconfirmed) {
            return Vec::new();
        }
        let keys = self.forget(key);
        self.dropped.remove(&key);
        keys
    }

    // ---- data from other nodes

    /// Merges one write. If its entry is refused, the owner's statement about its table still counts.
    pub(crate) fn apply_record(&mut self, r: &Record) -> Result<MergeOutcome, MergeRefusal> {
        let head = &r.head;
        if r.item.version > head.version {
            return self.refuse(MergeRefusal::Malformed);
        }
        if let Some(changed) = self.adopt_same(head) {
            return Ok(MergeOutcome { news: true, changed, ..MergeOutcome::default() });
        }
        let Some(uncovered) = self.prepare(head.owner, head.generation)? else {
            return Ok(MergeOutcome::default());
        };
        let entry = match self.check_item(head.owner, &r.item) {
            Ok(Some(entry)) => entry,
            Ok(None) => return Ok(self.claim(head).with_changed(uncovered)),
            Err(why) => {
                let refused = self.note_refused(head.owner, &r.item, why);
                let claimed = self.claim(head);
                let outcome = MergeOutcome { news: false, behind: claimed.behind, ..refused };
                return Ok(outcome.with_changed(uncovered));
            }
        };
        let (owner, version, claim) = (head.owner, r.item.version, (head.version, head.digest));
        let left = is_left_record(&entry);
        let body = hash_of(&r.item);
        let outcome = self.with_owner(owner, |o| {
            o.claim(claim.0, claim.1);
            let mut outcome = o.write(owner, version, entry, body);
            if left && outcome.news {
                outcome.changed.extend(o.keep_only_node(owner, true));
            }
            outcome.changed.extend(o.settle());
            outcome.behind = o.is_behind();
            outcome
        });
        Ok(outcome.unwrap_or_default().with_changed(uncovered))
    }

    /// Merges the state of an owner's table.
    pub(crate) fn apply_head(&mut self, head: &Head) -> Result<MergeOutcome, MergeRefusal> {
        if let Some(changed) = self.adopt_same(head) {
            return Ok(MergeOutcome { news: true, changed, ..MergeOutcome::default() });
        }
        let Some(uncovered) = self.prepare(head.owner, head.generation)? else {
            return Ok(MergeOutcome::default());
        };
        Ok(self.claim(head).with_changed(uncovered))
    }

    /// Carries an owner's known table over into its new generation, if the owner restarted with an unchanged
    /// table. Returns the entries that readers see differently for that.
    fn adopt_same(&mut self, head: &Head) -> Option<Vec<EntryKey>> {
        let same = self.owners.get(&head.owner).is_some_and(|owner| {
            head.generation > owner.generation()
                && head.generation <= self.generation_max
                && owner.would_adopt(head.owner, head.version, head.digest)
        });
        same.then(|| self.with_owner(head.owner, |o| o.adopt(head.owner, head.generation)))?
    }

    fn claim(&mut self, head: &Head) -> MergeOutcome {
        self.with_owner(head.owner, |o| {
            let news = o.claim(head.version, head.digest);
            let changed = o.settle();
            MergeOutcome { news, behind: o.is_behind(), changed, refused: None }
        })
        .unwrap_or_default()
    }

    /// Merges a page that was requested. A refused entry is skipped and noted in the outcome; the others are
    /// merged. Large bodies are skipped as well: the caller fetches them and then calls [`Self::apply_item`].
    pub(crate) fn apply_page(&mut self, page: &Page) -> Result<MergeOutcome, MergeRefusal> {
        let Some(uncovered) = self.prepare(page.owner, page.generation)? else {
            return Ok(MergeOutcome::default());
        };
        if page.next.is_some() || page.items.iter().any(|item| matches!(item.body, Body::Large(_))) {
            self.with_owner(page.owner, |owner| owner.await_pages(page.complete_to));
        }
        let mut outcome = MergeOutcome::default().with_changed(uncovered);
        for item in &page.items {
            let one = self.apply_item(page.owner, page.generation, item)?;
            outcome.news |= one.news;
            outcome.changed.extend(one.changed);
            outcome.refused = outcome.refused.or(one.refused);
        }
        Ok(outcome)
    }

    /// Merges one entry of a page. If the entry is refused, the outcome says why.
    pub(crate) fn apply_item(
        &mut self,
        owner: NodeKey,
        generation: Generation,
        item: &Item,
    ) -> Result<MergeOutcome, MergeRefusal> {
        let Some(uncovered) = self.prepare(owner, generation)? else {
            return Ok(MergeOutcome::default());
        };
        let entry = match self.check_item(owner, item) {
            Ok(Some(entry)) => entry,
            Ok(None) => return Ok(MergeOutcome::default().with_changed(uncovered)),
            Err(why) => return Ok(self.note_refused(owner, item, why).with_changed(uncovered)),
        };
        let left = is_left_record(&entry);
        let (version, body) = (item.version, hash_of(item));
        let outcome = self.with_owner(owner, |o| {
            let mut outcome = o.write(owner, version, entry, body);
            if left && outcome.news {
                outcome.changed.extend(o.keep_only_node(owner, true));
            }
            outcome
        });
        Ok(outcome.unwrap_or_default().with_changed(uncovered))
    }

    /// Finishes a pull whose pages were merged. Entries that the peer accounts for but does not list were
    /// deleted.
    pub(crate) fn complete(&mut self, pulled: &Pulled) -> MergeOutcome {
        let owner = pulled.owner;
        if self.owners.get(&owner).is_none_or(|o| o.generation() != pulled.generation) {
            return MergeOutcome::default();
        }
        self.with_owner(owner, |o| {
            if !pulled.whole {
                // A later page brings the replacement. Until then the old entry is shown, and the prefix has
                // to wait.
                let joins = pulled.from <= o.complete_to();
                if joins && o.has_only(pulled.from, pulled.complete_to, &pulled.standing) {
                    o.complete_partly(pulled.complete_to);
                }
                return MergeOutcome { behind: o.is_behind(), ..MergeOutcome::default() };
            }
            let digest = o.digest();
            let mut changed = o.keep_only(pulled, |_| false);
            let news = o.digest() != digest;
            changed.extend(o.complete_as_peer(pulled.complete_to));
            changed.extend(o.settle());
            MergeOutcome { news, behind: o.is_behind(), changed, refused: None }
        })
        .unwrap_or_default()
    }

    /// Shows the instances of a pull that only waits for the bodies of values, which can take many round trips.
    pub(crate) fn settle_without_values(&mut self, pulled: &Pulled) -> MergeOutcome {
        let settle = |table: &mut Owner| {
            let changed = table.settle_without_values(pulled);
            MergeOutcome { behind: true, changed, ..MergeOutcome::default() }
        };
        self.with_owner(pulled.owner, settle).unwrap_or_default()
    }

    /// Settles a table `writes` versions after a peer's `complete_to`, as that peer has, if both have the same entries.
    pub(crate) fn settle_like_peer(&mut self, owner: NodeKey, peers: &RowTable, writes: u64) -> MergeOutcome {
        let changed = self.with_owner(owner, |table| table.settle_like_peer(peers, writes));
        MergeOutcome::default().with_changed(changed.unwrap_or_default())
    }

    /// Forgets an owner and blocks old data about it from coming back. Returns the keys of its entries.
    pub(crate) fn forget(&mut self, owner: NodeKey) -> Vec<EntryKey> {
        let Some(old) = self.owners.remove(&owner) else { return Vec::new() };
        self.totals.replace(Totals::of(&old), Totals::default());
        if self.dropped.len() >= self.config.max_members {
            self.dropped.pop_first();
        }
        self.dropped.insert(owner, old.generation());
        old.keys().collect()
    }

    /// An owner is live in `generation`. If it was forgotten, or was taken to have left, in that generation, its
    /// data is accepted again. Data of an earlier generation stays away: the owner did leave in that one.
    pub(crate) fn readmit(&mut self, owner: NodeKey, generation: Generation) {
        if self.was_dropped(owner, generation) {
            self.dropped.remove(&owner);
        }
        if self.owners.get(&owner).is_some_and(|o| o.is_trimmed() && generation <= o.generation()) {
            self.with_owner(owner, Owner::untrim);
        }
    }

    /// Drops the services and checks of an owner that left.
    pub(crate) fn keep_only_node(&mut self, owner: NodeKey) -> Vec<EntryKey> {
        let left_in = self.left_in(owner);
        self.with_owner(owner, |o| o.keep_only_node(owner, left_in == Some(o.generation())))
            .unwrap_or_default()
    }

    // ---- internal

    fn with_owner<R>(&mut self, key: NodeKey, f: impl FnOnce(&mut Owner) -> R) -> Option<R> {
        let owner = Arc::make_mut(self.owners.get_mut(&key)?);
        let before = Totals::of(owner);
        let result = f(owner);
        self.totals.replace(before, Totals::of(owner));
        Some(result)
    }

    /// Ensures that the owner's table is of `generation`. Returns the entries that readers see differently for
    /// that, or `None` if that generation is over.
    fn prepare(
        &mut self,
        key: NodeKey,
        generation: Generation,
    ) -> Result<Option<Vec<EntryKey>>, MergeRefusal> {
        if generation > self.generation_max || generation.0 == 0 {
            return self.refuse(MergeRefusal::Malformed);
        }
        if self.was_dropped(key, generation) {
            return Ok(None);
        }
        if !self.owners.contains_key(&key) && self.owners.len() >= self.config.max_members {
            return self.refuse(MergeRefusal::Full);
        }
        let known = self.owners.get(&key).map(|o| o.generation());
        if known.is_none_or(|g| generation > g) {
            self.owners.entry(key).or_default();
            self.dropped.remove(&key);
            let entries_max = 2 * self.slots_max();
            return Ok(self.with_owner(key, |o| o.begin(generation, entries_max)));
        }
        Ok((known == Some(generation)).then(Vec::new))
    }

    /// Checks an entry against the limits and packs it. An entry that this version cannot read is kept,
    /// hidden, to be relayed. Returns `None` if the body has to be fetched separately.
    fn check_item(&self, owner: NodeKey, item: &Item) -> Result<Option<PackedEntry>, MergeRefusal> {
        let key = item.key().map_err(|_| MergeRefusal::Malformed)?;
        let max = self.config.max_record_bytes;
        let bytes = match &item.body {
            Body::Large(total) if *total as usize > max => return Err(MergeRefusal::Oversize),
            Body::Large(_) => return Ok(None),
            Body::Deleted => return Ok(Some(PackedEntry::deleted(item.kind, &item.id))),
            Body::Bytes(bytes) if bytes.len() > max => return Err(MergeRefusal::Oversize),
            Body::Bytes(bytes) => bytes,
        };
        let entry = record::pack_or_hide(owner, &key, bytes);
        let slots = self.owners.get(&owner).map_or(0, |o| o.slot_count());
        if slots >= self.slots_max() || self.totals.bytes + entry.size() > self.bytes_max {
            return Err(MergeRefusal::Full);
        }
        Ok(Some(entry))
    }

    /// Remembered deletions and the node's own record need room beyond the limit for registrations.
    fn slots_max(&self) -> usize {
        self.config.max_entries_per_node + 128
    }

    fn note_refused(&mut self, owner: NodeKey, item: &Item, why: MergeRefusal) -> MergeOutcome {
        self.refused += 1;
        let released = self.with_owner(owner, |o| o.note_refused(why));
        // A service with a refused part is shown without that part.
        let part = item.key().ok().filter(|key| large::service_of(key).is_some());
        let changed = part.into_iter().chain(released.into_iter().flatten()).collect();
        MergeOutcome { refused: Some(why), changed, ..MergeOutcome::default() }
    }

    fn refuse<T>(&mut self, why: MergeRefusal) -> Result<T, MergeRefusal> {
        self.refused += 1;
        Err(why)
    }
}

fn hash_of(item: &Item) -> u64 {
    match &item.body {
        Body::Bytes(bytes) => owner::body_hash(bytes),
        Body::Deleted | Body::Large(_) => 0,
    }
}

fn is_left_record(entry: &PackedEntry) -> bool {
    record::unpack_node(entry).is_some_and(|node| node.left)
}
