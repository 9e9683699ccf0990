use crate::core::Config;
use crate::core::replica::answer::page;
use crate::core::replica::catalog::{Catalog, Pulled, ServiceState};
use crate::core::replica::pull::Pull;
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Entry, EntryKey, Generation, InstanceId, NodeKey, ServiceName,
    ServiceRecord, Version, entry_kind,
};
use crate::wire::frame::{Record, Want};
use crate::wire::record;
use bytes::Bytes;
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use std::collections::BTreeSet;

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

fn value_key() -> EntryKey {
    EntryKey::from_parts(entry_kind::VALUE, "key")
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
    let mut large = Vec::new();
    for number in 0..pages {
        let page = page(table, &want, None, room);
        large.extend(pull.add_page(&page, usize::MAX));
        reader.apply_page(&page).expect("accepted");
        let pulled = match page.next {
            Some(next) => pull.completed_before(next, OWNER, page.generation),
            None if large.is_empty() => Some(pull.to_pulled(OWNER, page.generation)),
            None => {
                let pulled = pull.to_pulled(OWNER, page.generation);
                reader.settle_without_values(&pulled);
                // The body takes as long as a page.
                (number + 1 < pages).then(|| {
                    let value = peer.record(OWNER, &value_key()).expect("only the value is large");
                    reader.apply_item(OWNER, page.generation, &value.item).expect("accepted");
                    pulled
                })
            }
        };
        pulled.iter().for_each(|pulled| drop(reader.complete(pulled)));
        for n in (0..6).filter(|n| is_shown(reader, *n)) {
            assert!(reader.packed(OWNER, &check(n).0).is_some(), "web{n} has no check after page {number}");
        }
        want.cursor = page.next;
        if want.cursor.is_none() {
            break;
        }
    }
}

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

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

    /// The owner crashes while a peer fetches a large value. A reader has only rumours, of which it may have lost some.
    #[test]
    fn reader_with_the_same_entries_settles_where_its_peer_has(before_value in 1..6_usize, lost in 0..24_usize) {
        let (mut own, mut records) = written((0..before_value).flat_map(|n| [check(n), service(n)]));
        own.write_own(OWNER, Generation(1), value_key(), Some(Bytes::from(vec![7; 5_000])));
        for (key, entry) in (before_value..6).flat_map(|n| [check(n), service(n)]) {
            records.push(own.write_own(OWNER, Generation(1), key, Some(Bytes::from(record::encode(&entry)))));
        }
        let [mut peer, mut reader] = [(); 2].map(|()| Catalog::new(Config::default()));
        for (number, record) in records.iter().enumerate() {
            peer.apply_record(record).expect("accepted");
            if number != lost {
                reader.apply_record(record).expect("accepted");
            }
        }
        pull(&mut peer, &own, 1_200, 1);
        prop_assert!(is_shown(&peer, 5) && !is_shown(&reader, 5));

        let writes = peer.owner(OWNER).expect("known").settled_above_prefix();
        reader.settle_like_peer(OWNER, &peer.table(OWNER).expect("listed"), writes);

        prop_assert_eq!(is_shown(&reader, 5), lost >= records.len());
        pull(&mut reader, &own, 1_200, usize::MAX);
        prop_assert!(reader.packed(OWNER, &value_key()).is_some(), "the value still arrives if its owner returns");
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

/// An owner may write an instance before its check. When it is sent with the present state of the table, as to a node
/// that lacks it, the reader knows that more is to come.
#[test]
fn instance_that_precedes_its_check_waits_for_what_its_owner_had_written() {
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
    let [service, check] =
        [service(0).0, check(0).0].map(|key| (own.write_own(OWNER, Generation(1), key.clone(), None), key));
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

/// The peer has the deletion of the check, but not yet the deletion of its instance.
#[test]
fn pulled_instance_waits_if_its_check_may_have_been_deleted() {
    let (mut own, records) = written([check(0), service(0)]);
    let [_, deletion] = [service(0).0, check(0).0].map(|key| own.write_own(OWNER, Generation(1), key, None));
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

#[test]
fn gap_delays_neither_bad_news_nor_other_entries() {
    let (mut own, records) = written([service(0), service(1), service(2)]);
    let mut reader = Catalog::new(Config::default());
    records[..2].iter().for_each(|record| drop(reader.apply_record(record)));
    let failure = Bytes::from(record::encode(&check(1).1));
    for (key, body) in [(service(0).0, None), (check(1).0, Some(failure)), (value_key(), Some(Bytes::new()))]
    {
        let record = own.write_own(OWNER, Generation(1), key.clone(), body);
        assert_eq!(reader.apply_record(&record).expect("accepted").changed, [key]);
    }
}

#[test]
fn large_value_delays_no_instance_and_is_replaced_without_a_gap() {
    for generation in [Generation(1), Generation(2)] {
        let (mut own, _) = written([check(0), service(0)]);
        let mut reader = Catalog::new(Config::default());
        own.write_own(OWNER, Generation(1), value_key(), Some(Bytes::from_static(b"old")));
        pull(&mut reader, &own, 300, usize::MAX);
        for (key, entry) in [check(1), service(1)] {
            own.write_own(OWNER, generation, key, Some(record::encode(&entry).into()));
        }
        own.write_own(OWNER, generation, value_key(), Some(vec![0; 8_000].into()));
        pull(&mut reader, &own, 300, 2);
        assert!(is_shown(&reader, 1));
        assert_eq!(reader.bytes(OWNER, &value_key()), Some(&b"old"[..]));
        pull(&mut reader, &own, 300, usize::MAX);
        assert_eq!(reader.head(OWNER), own.head(OWNER));
    }
}

#[test]
fn generations_that_never_settle_do_not_pile_up() {
    let mut owner = crate::core::replica::catalog::Owner::default();
    for generation in 1..100 {
        owner.begin(Generation(generation), 10);
        owner.write(OWNER, Version(2), crate::model::PackedEntry::raw(9, &generation.to_string(), b""), 0);
        assert!((1..=11).contains(&owner.keys().count()));
    }
}

/// The instances that a catalog shows without a critical check, with their ports.
fn usable(catalog: &Catalog) -> BTreeSet<(InstanceId, u16)> {
    let entries: Vec<Entry> =
        catalog.keys_of(OWNER).filter_map(|key| Some(catalog.entry(OWNER, &key)?.2)).collect();
    let fails = |id: &InstanceId| {
        entries.iter().any(|entry| match entry {
            Entry::Check(check) => {
                check.status == CheckStatus::Critical && check.service_id.iter().all(|of| of == id)
            }
            _ => false,
        })
    };
    let instances = entries.iter().filter_map(|entry| match entry {
        Entry::Service(service) if !fails(&service.id) => Some((service.id.clone(), service.port)),
        _ => None,
    });
    instances.collect()
}

/// The writes of a random change, in the owner's order. A registration gets the port `step`.
fn random_change(own: &Catalog, step: u16, rng: &mut SmallRng) -> Vec<(EntryKey, Option<Entry>)> {
    let n = rng.random_range(0..3);
    let put_check = |name: String, of, status| {
        let id = CheckId::new(name).expect("valid");
        (EntryKey::Check(id.clone()), Some(Entry::Check(CheckRecord::new(id, of, status))))
    };
    let status = if rng.random() { CheckStatus::Passing } else { CheckStatus::Critical };
    let result = put_check(format!("service:web{n}"), Some(id(n)), status);
    let drain = put_check(format!("drain:web{n}"), Some(id(n)), CheckStatus::Critical);
    let toggle = |(key, entry): (EntryKey, Option<Entry>)| match own.packed(OWNER, &key) {
        Some(_) => vec![(key, None)],
        None => vec![(key, entry)],
    };
    let record =
        ServiceRecord { port: step, ..ServiceRecord::new(id(n), ServiceName::new("web").expect("valid")) };
    let registration = (service(n).0, Some(Entry::Service(record)));
    match rng.random_range(0..10) {
        _ if !is_shown(own, n) => vec![result, registration],
        0..3 => vec![result],
        3..6 => toggle(drain),
        6 => toggle(put_check("drain".to_owned(), None, CheckStatus::Critical)),
        7 | 8 => vec![registration],
        _ => vec![(registration.0, None), (result.0, None), (drain.0, None)],
    }
}

/// Rumours arrive in any order or never, pulls break off, and readers pull from each other.
#[test]
fn reader_never_shows_an_instance_healthier_than_its_owner_had_it() {
    for seed in shoal_testkit::seeds(0..500) {
        println!("seed {seed}");
        let mut rng = SmallRng::seed_from_u64(seed);
        let [mut own, mut first, mut second] = [(); 3].map(|()| Catalog::new(Config::default()));
        let (mut generation, mut rumours, mut offered) = (Generation(1), Vec::new(), BTreeSet::new());
        // It stands for the node's record, without which a table could be empty.
        rumours.push(own.write_own(OWNER, generation, EntryKey::from_parts(9, ""), Some(Bytes::new())));
        for step in 0..80 {
            match rng.random_range(0..40) {
                0 => {
                    generation.0 += 1;
                    own.adopt_own(OWNER, generation);
                }
                1..4 if seed % 2 == 1 => {
                    drop(own.write_own(OWNER, generation, value_key(), Some(vec![0; 999].into())))
                }
                1..15 => {
                    for (key, entry) in random_change(&own, step, &mut rng) {
                        let body = entry.map(|entry| Bytes::from(record::encode(&entry)));
                        rumours.push(own.write_own(OWNER, generation, key, body));
                    }
                    offered.extend(usable(&own));
                }
                15..32 => {
                    let recent = rng.random_range(rumours.len().saturating_sub(5)..rumours.len());
                    first.apply_record(&rumours[recent]).expect("accepted");
                }
                kind => {
                    let peer = if kind < 36 { &own } else { &second };
                    pull(&mut first, peer, rng.random_range(80..300), rng.random_range(1..6));
                }
            }
            let shown = usable(&first);
            assert!(
                shown.is_subset(&offered),
                "seed {seed}, step {step}: {:?}",
                Vec::from_iter(shown.difference(&offered))
            );
            if rng.random() {
                std::mem::swap(&mut first, &mut second);
            }
        }
        pull(&mut first, &own, 300, usize::MAX);
        assert_eq!(usable(&first), usable(&own), "seed {seed}");
    }
}
