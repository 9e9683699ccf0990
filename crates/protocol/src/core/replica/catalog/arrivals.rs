//! Which writes of a table have arrived, and which new instances readers do not see for that reason.
//!
//! A table arrives in several datagrams. An instance without its checks would count as passing until the rest is there.
//! So a new instance waits until everything has arrived that its owner had written when the instance came: its checks
//! are among that. Owners write the checks of an instance first. Releases 3611a43 and 0663c49 write them right after it,
//! and a table that is pulled has all instances before all checks. Its first pages do not tell how much the owner has
//! written, so new instances also wait for its last page.

use super::table::EntryTable;
use crate::model::{EntryKey, Version};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ArrivedVersions {
    /// Every write up to this version has arrived or is accounted for.
    complete_to: Version,
    /// The versions of waiting instances, each with the version up to which all writes must have arrived.
    waiting: BTreeMap<Version, Version>,
    /// The same, by the version up to which writes must have arrived: thousands can wait while a table arrives.
    by_upto: BTreeSet<(Version, Version)>,
    /// The last deletion of a check that never arrived. An earlier write may have deleted its instance.
    unseen_check: Version,
    /// A pull has delivered only a part of the table so far.
    awaits_pages: bool,
}

impl ArrivedVersions {
    /// The write `version` is in the table. If it is a new instance, `newest` is the last write of its owner that is
    /// known.
    pub(super) fn arrived(&mut self, version: Version, new_instance: Option<Version>, table: &EntryTable) {
        if version.0 == self.complete_to.0 + 1 {
            self.accounted_to(version, table);
        }
        if let Some(newest) = new_instance.filter(|newest| self.awaits_pages || *newest > self.complete_to) {
            self.removed(version);
            self.waiting.insert(version, newest);
            self.by_upto.insert((newest, version));
        }
    }

    /// All writes up to `version` are accounted for.
    pub(super) fn accounted_to(&mut self, version: Version, table: &EntryTable) {
        if version > self.complete_to {
            let next =
                (version.0 + 1..).zip(table.after(version)).take_while(|(next, (at, _))| at.0 == *next);
            self.complete_to = Version(version.0 + next.count() as u64);
        }
    }

    /// The write `version` deletes a check that never arrived, and whose instance is therefore not known.
    pub(super) fn deleted_unseen_check(&mut self, version: Version) {
        self.unseen_check = self.unseen_check.max(version);
    }

    /// More pages of a pull are to come, or the table is whole again.
    pub(super) const fn set_awaits_pages(&mut self, awaits_pages: bool) {
        self.awaits_pages = awaits_pages;
    }

    /// Whether an instance waits for later pages. An agent that pulled the table now would assume that it is complete.
    pub(super) fn has_half_pulled_instances(&self) -> bool {
        self.awaits_pages && !self.waiting.is_empty()
    }

    /// The write is not in the table any more.
    pub(super) fn removed(&mut self, version: Version) {
        if let Some(upto) = self.waiting.remove(&version) {
            self.by_upto.remove(&(upto, version));
        }
    }

    pub(super) fn is_waiting(&self, version: Version) -> bool {
        self.waiting.contains_key(&version)
    }

    /// Removes and returns the instances that readers see from now on: those whose checks have arrived, or `all`.
    pub(super) fn release(&mut self, all: bool, table: &EntryTable) -> Vec<EntryKey> {
        let mut released: Vec<Version> = Vec::new();
        while let Some((upto, version)) = self.by_upto.first().copied() {
            if !all && (self.awaits_pages || upto.max(self.unseen_check) > self.complete_to) {
                break;
            }
            self.removed(version);
            released.push(version);
        }
        released.sort_unstable();
        let entry = |version: Version| {
            let found = table.after(Version(version.0 - 1)).next();
            found.filter(|(at, _)| *at == version).map(|(_, entry)| entry.key())
        };
        released.into_iter().filter_map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::core::Config;
    use crate::core::replica::answer::page;
    use crate::core::replica::catalog::{Catalog, Pulled, ServiceState};
    use crate::core::replica::pull::Pull;
    use crate::model::{
        CheckId, CheckRecord, CheckStatus, Entry, EntryKey, Generation, InstanceId, NodeKey, ServiceName,
        ServiceRecord, Version,
    };
    use crate::wire::frame::{Record, Want};
    use crate::wire::record;
    use bytes::Bytes;
    use proptest::prelude::*;

    const OWNER: NodeKey = NodeKey(42);

    fn id(n: usize) -> InstanceId {
        InstanceId::new(format!("web{n}")).expect("valid")
    }

    fn service(n: usize) -> (EntryKey, Entry) {
        let name = ServiceName::new("web").expect("valid");
        (EntryKey::Service(id(n)), Entry::Service(ServiceRecord::new(id(n), name)))
    }

    fn check(n: usize) -> (EntryKey, Entry) {
        let check = CheckId::new(format!("service:web{n}")).expect("valid");
        let record = CheckRecord::new(check.clone(), Some(id(n)), CheckStatus::Critical);
        (EntryKey::Check(check), Entry::Check(record))
    }

    /// What an owner sends that writes these entries.
    fn written(entries: impl IntoIterator<Item = (EntryKey, Entry)>) -> (Catalog, Vec<Record>) {
        let mut own = Catalog::new(Config::default());
        let write = |(key, entry): (EntryKey, Entry)| {
            own.write_own(OWNER, Generation(1), key, Some(Bytes::from(record::encode(&entry))))
        };
        let records = entries.into_iter().map(write).collect();
        (own, records)
    }

    fn is_shown(catalog: &Catalog, n: usize) -> bool {
        matches!(catalog.service(OWNER, &id(n)), ServiceState::Whole(_))
    }

    /// Pulls at most `pages` pages of `room` bytes. No instance may be shown without its check in between.
    fn pull(reader: &mut Catalog, peer: &Catalog, room: usize, pages: usize) {
        let Some(table) = peer.owner(OWNER).filter(|table| table.is_reliable()) else { return };
        let known = reader.owner(OWNER).map(|known| (known.generation(), known.complete_to()));
        let (generation, have) = known.unwrap_or_default();
        let (mut want, mut pull) = (Want { owner: OWNER, generation, have, cursor: None }, Pull::default());
        for number in 0..pages {
            let page = page(table, &want, None, room);
            assert!(pull.add_page(&page, usize::MAX).is_empty(), "no body is large");
            reader.apply_page(&page).expect("accepted");
            let pulled = match page.next {
                Some(next) => pull.completed_before(next, OWNER, page.generation),
                None => Some(std::mem::take(&mut pull).into_pulled(OWNER, page.generation)),
            };
            pulled.iter().for_each(|pulled| drop(reader.complete(pulled)));
            for n in (0..6).filter(|n| is_shown(reader, *n)) {
                assert!(
                    reader.packed(OWNER, &check(n).0).is_some(),
                    "web{n} has no check after page {number}"
                );
            }
            want.cursor = page.next;
            if want.cursor.is_none() {
                break;
            }
        }
    }

    proptest! {
        /// A check comes after its instance if it has changed since, or if its owner has restarted. The first pull
        /// breaks off, and a second reader pulls from the first.
        #[test]
        fn pulled_instance_appears_together_with_its_check(
            changed in prop::collection::vec(0..6_usize, 0..8),
            has_restarted: bool,
            room in 80..300_usize,
            pages in 1..8_usize,
        ) {
            let registered = (0..6).flat_map(|n| [check(n), service(n)]);
            let (mut own, _) = written(registered.chain(changed.into_iter().map(check)));
            if has_restarted {
                own.adopt_own(OWNER, Generation(2));
            }
            let [mut first, mut second] = [(); 2].map(|()| Catalog::new(Config::default()));
            pull(&mut first, &own, room, pages);
            pull(&mut second, &first, room, usize::MAX);
            pull(&mut first, &own, room, usize::MAX);
            pull(&mut second, &first, room, usize::MAX);
            prop_assert!((0..6).all(|n| is_shown(&first, n) && is_shown(&second, n)));
        }

        #[test]
        fn instance_appears_together_with_its_check(order in Just((0..12_usize).collect::<Vec<_>>()).prop_shuffle()) {
            let (_, records) = written((0..6).flat_map(|n| [check(n), service(n)]));
            let mut reader = Catalog::new(Config::default());
            let mut reported = Vec::new();
            for at in order {
                let changed = reader.apply_record(&records[at]).expect("accepted").changed;
                reported.extend(changed);
                let place = |key: EntryKey| reported.iter().position(|it| *it == key);
                for n in (0..6).filter(|n| is_shown(&reader, *n)) {
                    prop_assert!(reader.packed(OWNER, &check(n).0).is_some(), "web{n} has no check yet");
                    prop_assert!(place(service(n).0) > place(check(n).0), "web{n} is not reported after its check");
                }
            }
            prop_assert!((0..6).all(|n| is_shown(&reader, n)));
        }
    }

    /// Releases write an instance before its check. When it is sent with the present state of the table, as to a node
    /// that lacks it, the reader knows that more is to come.
    #[test]
    fn instance_of_an_earlier_release_waits_for_what_its_owner_had_written() {
        let (own, _) = written([service(0), check(0), service(1)]);
        let mut reader = Catalog::new(Config::default());
        let mut receive = |key: &EntryKey| {
            reader.apply_record(&own.record(OWNER, key).expect("written")).expect("accepted");
            [0, 1].map(|n| is_shown(&reader, n))
        };
        assert_eq!(receive(&service(0).0), [false, false]);
        assert_eq!(receive(&service(1).0), [false, false]);
        assert_eq!(receive(&check(0).0), [true, true]);
    }

    /// The instance would pass without its check until its own deletion is there.
    #[test]
    fn failed_check_stays_until_the_deletion_of_its_instance_has_arrived() {
        let (mut own, records) = written([check(0), service(0)]);
        let mut reader = Catalog::new(Config::default());
        let mut receive = |record: &Record| reader.apply_record(record).expect("accepted").changed;
        records.iter().for_each(|record| drop(receive(record)));
        let [service, check] = [service(0).0, check(0).0]
            .map(|key| (own.write_own(OWNER, Generation(1), key.clone(), None), key));
        assert_eq!(receive(&check.0), [], "readers still see the check");
        assert_eq!(receive(&service.0), [service.1, check.1]);
    }

    #[test]
    fn instance_without_checks_appears_at_once() {
        let (_, records) = written([service(0), service(1)]);
        let mut reader = Catalog::new(Config::default());
        for (n, record) in records.iter().enumerate() {
            reader.apply_record(record).expect("accepted");
            assert!(is_shown(&reader, n));
        }
    }

    /// The peer has the deletion of the check, and not yet that of its instance.
    #[test]
    fn pulled_instance_waits_if_its_check_may_have_been_deleted() {
        let (mut own, records) = written([check(0), service(0)]);
        let [_, deletion] =
            [service(0).0, check(0).0].map(|key| own.write_own(OWNER, Generation(1), key, None));
        let mut reader = Catalog::new(Config::default());
        for item in [&records[1].item, &deletion.item] {
            reader.apply_item(OWNER, Generation(1), item).expect("accepted");
        }
        let (from, complete_to) = (Version(0), Version(2));
        let standing = vec![complete_to];
        reader.complete(&Pulled {
            owner: OWNER,
            generation: Generation(1),
            from,
            complete_to,
            standing,
            whole: true,
        });
        assert!(!is_shown(&reader, 0));
    }
}
