//! Merging is a join, and deleted entries do not come back.

use super::*;
use crate::core::Settings;
use crate::core::members::swim::Peers;
use crate::core::replica::answer::RepairTables;
use crate::core::replica::digest::DigestTree;
use crate::core::replica::session::{MissingEntries, RepairProgress, RepairSession};
use crate::model::{Incarnation, InstanceId, Instant, ServiceName, ServiceRecord};
use crate::wire::frame::{Answer, Ask, Epoch, Liveness, MemberUpdate};
use crate::wire::packed::PACKED_BYTES_MAX;
use proptest::prelude::*;
use std::net::SocketAddr;

const OWNER: NodeKey = NodeKey(42);
const GENERATION: Generation = Generation(1_000);

/// A change that an owner makes to its table.
#[derive(Debug, Clone)]
enum Op {
    Put(u8, u8),
    Delete(u8),
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let op = prop_oneof![3 => (0..6u8, any::<u8>()).prop_map(|(k, v)| Op::Put(k, v)), 2 => (0..6u8).prop_map(Op::Delete)];
    prop::collection::vec(op, 1..40)
}

fn key(k: u8) -> EntryKey {
    // A kind that this version does not know. Its bodies are not decoded, so any bytes will do.
    EntryKey::Other(9, format!("k{k}").into())
}

fn catalog() -> Catalog {
    Catalog::new(Config::new(Settings::lan()).expect("valid"))
}

/// The records that an owner wrote, and its own table at the end.
fn history(ops: &[Op]) -> (Vec<Record>, Catalog) {
    let mut own = catalog();
    let records = ops
        .iter()
        .map(|op| {
            let (k, body) = match op {
                Op::Put(k, v) => (*k, Some(Bytes::from(vec![*k, *v]))),
                Op::Delete(k) => (*k, None),
            };
            own.write_own(OWNER, GENERATION, key(k), body)
        })
        .collect();
    (records, own)
}

/// A record without the digest of the owner's table, to test the merge alone.
fn bare(r: &Record) -> Record {
    Record { head: Head { digest: u64::MAX, ..r.head }, ..r.clone() }
}

fn contents(c: &Catalog) -> Vec<(EntryKey, Version, Bytes)> {
    let Some(owner) = c.owner(OWNER) else { return Vec::new() };
    let mut list: Vec<_> = owner
        .keys()
        .filter_map(|k| owner.entry(&k).map(|(_, v, e)| (k.clone(), v, record::body(e))))
        .map(|(k, v, b)| (k, v, b.expect("it is live")))
        .collect();
    list.sort();
    list
}

fn own_update() -> MemberUpdate {
    MemberUpdate {
        key: NodeKey(1),
        epoch: Epoch(1),
        incarnation: Incarnation::default(),
        state: Liveness::Alive,
        addr: SocketAddr::from(([10, 0, 0, 1], 1)),
    }
}

/// So little that the lists often end before the table does.
const HELD_BYTES: usize = 60;

/// Pulls `OWNER`'s table from `from` into `to` in a real repair session.
fn pull(from: &Catalog, to: &mut Catalog, room: usize) {
    assert!(pull_rounds(from, to, room, 10_000), "the pages never ended");
}

/// The same, but ends after `rounds` rounds. Returns whether the session was finished.
fn pull_rounds(from: &Catalog, to: &mut Catalog, room: usize, rounds: usize) -> bool {
    let (tree, peers) = (DigestTree::default(), Peers::default());
    let table = to.table(OWNER);
    let (generation, have) = table.map_or((Generation(0), Version(0)), |t| (t.generation, t.complete_to));
    let mut exchange = RepairSession::targeted(own_update().addr, 7);
    let want = Want { owner: OWNER, generation, have, cursor: None };
    exchange.want(MissingEntries { want, upto: (GENERATION, Version(u64::MAX)) });
    for _ in 0..rounds {
        for (id, ask) in exchange.questions(Instant::START, |_| false) {
            let held = match &ask {
                Ask::Records(wants) => to.held(wants, HELD_BYTES),
                _ => Vec::new(),
            };
            let known =
                RepairTables { tree: &tree, peers: &peers, own: own_update(), catalog: from, held: &held };
            let progress = match received(known.answer(&ask, room)) {
                Answer::Records(pages) => exchange.on_records(id, pages, 16_384),
                Answer::Chunk { total, bytes } => exchange.on_chunk(id, total, &bytes),
                Answer::Digests(_) | Answer::Rows { .. } => panic!("not asked for"),
            };
            for step in progress {
                match step {
                    RepairProgress::Page(page) => to.apply_page(&page).map(drop),
                    RepairProgress::Item(owner, generation, item) => {
                        to.apply_item(owner, generation, &item).map(drop)
                    }
                    RepairProgress::LacksValues(pulled) => {
                        to.settle_without_values(&pulled);
                        Ok(())
                    }
                    RepairProgress::Complete(pulled) => {
                        to.complete(&pulled);
                        Ok(())
                    }
                }
                .expect("accepted");
            }
        }
        if exchange.is_done() {
            return true;
        }
    }
    false
}

/// The answer after its way over the network.
fn received(answer: Answer) -> Answer {
    crate::wire::codec::decode(&crate::wire::codec::encode(&answer)).expect("the receiver accepts it")
}

#[test]
fn long_list_of_held_entries_is_accepted() {
    let (mut own, mut other) = (catalog(), catalog());
    for n in 0..20_000 {
        let key = EntryKey::Service(InstanceId::new(format!("s{n}")).expect("valid"));
        let record = own.write_own(OWNER, GENERATION, key, Some(Bytes::new()));
        if n != 1 && n != 15_000 {
            other.apply_record(&record).expect("accepted");
        }
    }
    pull(&own, &mut other, PACKED_BYTES_MAX);
    assert!(own.owner(OWNER).expect("known").same_state(other.owner(OWNER).expect("known")));
}

#[test]
fn pull_transfers_only_what_is_missing() {
    let mut own = catalog();
    let records: Vec<Record> =
        (0..100).map(|k| own.write_own(OWNER, GENERATION, key(k), Some(Bytes::from(vec![k; 20])))).collect();
    let mut other = catalog();
    for record in records.iter().enumerate().filter(|(n, _)| n % 10 > 2).map(|(_, record)| record) {
        other.apply_record(record).expect("accepted");
    }
    let want = Want { owner: OWNER, generation: GENERATION, have: Version(0), cursor: None };
    let held = other.held(&[want], 900);
    assert_eq!(held[0].runs[..4], [0, 3, 7, 3]);
    let (tree, peers) = (DigestTree::default(), Peers::default());
    let known = RepairTables { tree: &tree, peers: &peers, own: own_update(), catalog: &own, held: &held };
    let Answer::Records(pages) = known.answer(&Ask::Records(vec![want]), 10_000) else { panic!("records") };
    assert_eq!((pages[0].items.len(), pages[0].survivors.len(), pages[0].next), (30, 70, None));
    pull(&own, &mut other, 300);
    assert!(own.owner(OWNER).expect("known").same_state(other.owner(OWNER).expect("known")));
}

#[test]
fn interrupted_pull_keeps_its_progress_and_removes_nothing() {
    let mut own = catalog();
    for k in 0..100 {
        own.write_own(OWNER, GENERATION, key(k), Some(Bytes::from(vec![k; 20])));
    }
    let mut other = catalog();
    assert!(!pull_rounds(&own, &mut other, 300, 5));
    let reached = other.table(OWNER).expect("it has some").complete_to;
    assert!(reached > Version(0) && reached < Version(100), "{reached:?}");
    pull(&own, &mut other, 300);
    assert_eq!(contents(&other), contents(&own));
    // An entry that a later page replaces is shown until the replacement arrives.
    let before = other;
    let shown = contents(&before).len();
    for k in 0..100 {
        own.write_own(OWNER, GENERATION, key(k), Some(Bytes::from(vec![k; 21])));
    }
    for rounds in 1..30 {
        let mut late = catalog();
        pull(&before, &mut late, 300);
        pull_rounds(&own, &mut late, 300, rounds);
        assert_eq!(contents(&late).len(), shown, "after {rounds} rounds");
    }
}

proptest! {
    #![proptest_config(shoal_testkit::cases(256))]

    #[test]
    fn records_merge_to_the_same_table_in_any_order(ops in ops(), order in any::<u64>(), repeat in any::<u64>()) {
        let (records, own) = history(&ops);
        let mut forward = catalog();
        for r in &records {
            forward.apply_record(&bare(r)).expect("accepted");
        }
        let mut shuffled: Vec<&Record> = records.iter().collect();
        shuffled.sort_by_key(|r| (r.head.version.0.wrapping_mul(order | 1)).rotate_left(17));
        let mut other = catalog();
        for (n, r) in shuffled.iter().enumerate() {
            other.apply_record(&bare(r)).expect("accepted");
            if (repeat >> (n % 64)) & 1 == 1 {
                let again = other.apply_record(&bare(r)).expect("accepted");
                prop_assert!(!again.news, "applying twice is applying once");
            }
        }
        prop_assert_eq!(contents(&forward), contents(&other));
        prop_assert_eq!(contents(&forward), contents(&own));
        prop_assert!(forward.owner(OWNER).expect("known").same_state(other.owner(OWNER).expect("known")));
    }

    #[test]
    fn merging_tables_is_commutative_and_idempotent(ops in ops(), a_has in any::<u64>(), b_has in any::<u64>(), room in 200..1_300usize) {
        let (records, _) = history(&ops);
        let part = |mask: u64| {
            let mut c = catalog();
            for (n, r) in records.iter().enumerate() {
                if (mask >> (n % 64)) & 1 == 1 {
                    c.apply_record(r).expect("accepted");
                }
            }
            c
        };
        let (mut ab, b) = (part(a_has), part(b_has));
        pull(&b, &mut ab, room);
        let (mut ba, a) = (part(b_has), part(a_has));
        pull(&a, &mut ba, room);
        // Each side may still lack writes that only the other has above its own prefix, so they exchange once
        // more.
        let (ab_before, ba_before) = (ab, ba);
        let mut left = part(a_has);
        pull(&ba_before, &mut left, room);
        let mut right = part(b_has);
        pull(&ab_before, &mut right, room);
        pull(&right, &mut left, room);
        pull(&left, &mut right, room);
        prop_assert_eq!(contents(&left), contents(&right));
        let before = contents(&left);
        pull(&right, &mut left, room);
        prop_assert_eq!(before, contents(&left), "once more changes nothing");
    }

    #[test]
    fn pull_ends_with_the_owners_table_from_any_start(ops in ops(), has in any::<u64>(), room in 200..1_300usize) {
        let (records, own) = history(&ops);
        let mut peer = catalog();
        for (n, r) in records.iter().enumerate() {
            if (has >> (n % 64)) & 1 == 1 {
                peer.apply_record(r).expect("accepted");
            }
        }
        pull(&own, &mut peer, room);
        prop_assert_eq!(contents(&peer), contents(&own));
        prop_assert_eq!(peer.table(OWNER), own.table(OWNER));
        // Records that arrive late change nothing.
        for r in &records {
            prop_assert!(!peer.apply_record(r).expect("accepted").news);
        }
        prop_assert_eq!(contents(&peer), contents(&own));
    }

    #[test]
    fn owners_digest_completes_a_table_that_has_all_entries(ops in ops(), order in any::<u64>()) {
        let (records, own) = history(&ops);
        let mut peer = catalog();
        let mut shuffled: Vec<&Record> = records.iter().collect();
        shuffled.sort_by_key(|r| (r.head.version.0.wrapping_mul(order | 1)).rotate_left(29));
        for r in shuffled {
            peer.apply_record(r).expect("accepted");
        }
        prop_assert_eq!(contents(&peer), contents(&own));
        prop_assert!(!peer.owner(OWNER).expect("known").is_behind());
    }

    #[test]
    fn reports_every_entry_that_readers_see_differently(ops in ops(), order in any::<u64>(), takes in any::<u64>()) {
        // A reader receives some records of three generations, many of them without the end of their tables.
        let (records, _) = history(&ops);
        let mut reader = catalog();
        for generation in 0..3 {
            for (n, r) in records.iter().enumerate() {
                if (takes >> ((n + 21 * generation) % 64)) & 1 == 0 {
                    continue;
                }
                let head = Head { generation: Generation(1_000 + generation as u64), ..r.head };
                let body = match &r.item.body {
                    Body::Bytes(_) => Body::Bytes(Bytes::from(vec![generation as u8, (order >> (n % 60)) as u8 & 1])),
                    other => other.clone(),
                };
                let record = Record { head, item: Item { body, ..r.item.clone() } };
                let record = if n % 2 == 0 { bare(&record) } else { record };
                let before = contents(&reader);
                let outcome = reader.apply_record(&record).expect("accepted");
                let after = contents(&reader);
                for key in (0..6).map(key) {
                    let body = |all: &[(EntryKey, Version, Bytes)]| {
                        all.iter().find(|(k, _, _)| *k == key).map(|(_, _, body)| body.clone())
                    };
                    prop_assert!(body(&before) == body(&after) || outcome.changed.contains(&key), "{key:?}");
                }
            }
        }
    }

    #[test]
    fn new_generation_replaces_the_previous_one_without_a_gap(ops in ops(), later in ops()) {
        let (records, _) = history(&ops);
        let mut peer = catalog();
        for r in &records {
            peer.apply_record(r).expect("accepted");
        }
        let before = contents(&peer);
        // The next generation holds `later`. The peer receives its head first.
        let mut own = catalog();
        for op in &later {
            let (k, body) = match op {
                Op::Put(k, v) => (*k, Some(Bytes::from(vec![*k, *v]))),
                Op::Delete(k) => (*k, None),
            };
            own.write_own(OWNER, Generation(2_000), key(k), body);
        }
        let head = own.head(OWNER).expect("written");
        peer.apply_head(&head).expect("accepted");
        if peer.owner(OWNER).expect("known").is_behind() {
            let shown: Vec<_> = contents(&peer).into_iter().map(|(k, _, b)| (k, b)).collect();
            let was: Vec<_> = before.into_iter().map(|(k, _, b)| (k, b)).collect();
            prop_assert_eq!(shown, was, "the old table stays until the new one is complete");
            pull(&own, &mut peer, 1_300);
        }
        let strip = |c: &Catalog| contents(c).into_iter().map(|(k, _, b)| (k, b)).collect::<Vec<_>>();
        prop_assert_eq!(strip(&peer), strip(&own));
        for r in &records {
            prop_assert!(!peer.apply_record(r).expect("accepted").news, "the old run is over");
        }
    }
}

#[test]
fn bounded_number_of_remembered_deletions_is_enough() {
    let mut own = catalog();
    let mut early = catalog();
    let put = |c: &mut Catalog, n: u32| {
        c.write_own(
            OWNER,
            GENERATION,
            EntryKey::Other(9, format!("{n}").into()),
            Some(Bytes::from_static(b"x")),
        )
    };
    let records: Vec<Record> = (0..1_000).map(|n| put(&mut own, n)).collect();
    for r in &records {
        early.apply_record(r).expect("accepted");
    }
    for n in 0..999u32 {
        own.write_own(OWNER, GENERATION, EntryKey::Other(9, format!("{n}").into()), None);
    }
    assert!(own.owner(OWNER).expect("known").slot_count() < 100, "deletions do not pile up");
    pull(&own, &mut early, 1_300);
    assert_eq!(contents(&early).len(), 1, "who was away for all of it still learns of it");
    for r in &records {
        assert!(!early.apply_record(r).expect("accepted").news);
    }
    assert_eq!(contents(&early), contents(&own));
}

#[test]
fn unchanged_restart_needs_one_head_and_no_records() {
    let mut own = catalog();
    for n in 0..5u8 {
        own.write_own(OWNER, GENERATION, key(n), Some(Bytes::from(vec![n])));
    }
    own.write_own(OWNER, GENERATION, key(2), None);
    let mut peer = catalog();
    pull(&own, &mut peer, 1_300);
    let mut restarted = catalog();
    for n in [0u8, 1, 3, 4] {
        restarted.write_own(OWNER, Generation(2_000), key(n), Some(Bytes::from(vec![n])));
    }
    let outcome = peer.apply_head(&restarted.head(OWNER).expect("written")).expect("accepted");
    assert!(outcome.news && !outcome.behind, "{outcome:?}");
    assert_eq!(contents(&peer), contents(&restarted), "versions included");
    assert_eq!(peer.table(OWNER), restarted.table(OWNER));
}

#[test]
fn refuses_oversized_records_and_invalid_generations() {
    let mut c = Catalog::new(Config::new(Settings { max_members: 3, ..Settings::lan() }).expect("valid"));
    let record = |owner: u64, kind: u8, id: &str, body: Vec<u8>| Record {
        head: Head { owner: NodeKey(owner), generation: GENERATION, version: Version(1), digest: 0 },
        item: Item { version: Version(1), kind, id: id.to_owned(), body: Body::Bytes(Bytes::from(body)) },
    };
    let mut refused = |record| c.apply_record(&record).expect("its head counts").refused;
    assert_eq!(refused(record(1, 9, "x", vec![0; 17_000])), Some(MergeRefusal::Oversize));
    assert_eq!(refused(record(1, 9, &"x".repeat(513), vec![1])), Some(MergeRefusal::Malformed));
    for owner in 1..=3 {
        c.apply_record(&record(owner, 9, "x", vec![1])).expect("room for three");
    }
    assert_eq!(c.apply_record(&record(4, 9, "x", vec![1])), Err(MergeRefusal::Full));
    let mut future = record(1, 9, "x", vec![1]);
    future.head.generation = Generation(u64::MAX);
    assert_eq!(c.apply_record(&future), Err(MergeRefusal::Malformed));
    assert_eq!(c.refused, 4);
}

#[test]
fn limits_entries_per_owner_and_bytes_of_all_owners() {
    let settings = Settings { max_entries_per_node: 10, ..Settings::lan() };
    let mut c = Catalog::new(Config::new(settings).expect("valid"));
    let record = |owner: u64, n: u64, bytes: usize| Record {
        head: Head { owner: NodeKey(owner), generation: GENERATION, version: Version(n), digest: 0 },
        item: Item {
            version: Version(n),
            kind: 9,
            id: format!("{n}"),
            body: Body::Bytes(Bytes::from(vec![1; bytes])),
        },
    };
    let accepts =
        |c: &mut Catalog, record| c.apply_record(&record).is_ok_and(|outcome| outcome.refused.is_none());
    let taken = (1..=1_000).filter(|n| accepts(&mut c, record(1, *n, 1))).count();
    assert_eq!(taken, 10 + 128, "what may be registered, and room for what is only remembered");
    c.bytes_max = c.totals.bytes + 10_000;
    let taken = (1..=100).filter(|n| accepts(&mut c, record(2, *n, 1_000))).count();
    assert!((5..10).contains(&taken), "{taken} records of a thousand bytes");
    assert!(c.totals.bytes <= c.bytes_max);
    assert!(!accepts(&mut c, record(3, 1, 10_000)));
}

/// A newer version may write records that this one cannot read, and another release may accept texts that
/// this one refuses.
#[test]
fn invalid_records_are_hidden_and_relayed_unchanged() {
    let id = |id: &str| EntryKey::Service(InstanceId::new(id).expect("valid"));
    let service = |id: &str, address: &str| {
        let name = ServiceName::new("web").expect("valid");
        let record = ServiceRecord::new(InstanceId::new(id).expect("valid"), name);
        Bytes::from(record::encode(&Entry::Service(ServiceRecord { address: address.to_owned(), ..record })))
    };
    let mut own = catalog();
    own.write_own(OWNER, GENERATION, id("good"), Some(service("good", "10.0.0.1")));
    own.write_own(OWNER, GENERATION, id("text"), Some(service("text", "a;\nserver b")));
    own.write_own(OWNER, GENERATION, id("bytes"), Some(Bytes::from_static(&[255; 10])));
    own.write_own(OWNER, GENERATION, EntryKey::Other(1, "".into()), Some(Bytes::from_static(b"x")));
    own.write_own(OWNER, GENERATION, EntryKey::Node, Some(Bytes::from_static(b"somebody else")));
    own.write_own(OWNER, GENERATION, id("last"), Some(service("last", "")));
    let mut relay = catalog();
    pull(&own, &mut relay, 300);
    let mut reader = catalog();
    pull(&relay, &mut reader, 300);
    assert_eq!(contents(&reader), contents(&own));
    assert_eq!(reader.table(OWNER), own.table(OWNER));
    assert_eq!(reader.hidden_count(), 4);
    relay.forget(OWNER);
    own.write_own(OWNER, Generation(GENERATION.0 + 1), EntryKey::Node, None);
    assert_eq!((relay.hidden_count(), own.hidden_count()), (0, 0), "tables that are gone do not count");
    let shown: Vec<&str> = ["good", "text", "bytes", "last"]
        .into_iter()
        .filter(|name| reader.service(OWNER, &InstanceId::new(name).expect("valid")) != ServiceState::Absent)
        .collect();
    assert_eq!(shown, ["good", "last"]);
}

#[test]
fn remembers_at_most_max_members_forgotten_owners() {
    let mut c = Catalog::new(Config::new(Settings { max_members: 3, ..Settings::lan() }).expect("valid"));
    for owner in 1..=100 {
        let record = Record {
            head: Head { owner: NodeKey(owner), generation: GENERATION, version: Version(1), digest: 0 },
            item: Item { version: Version(1), kind: 9, id: "x".to_owned(), body: Body::Bytes(Bytes::new()) },
        };
        c.apply_record(&record).expect("there is room");
        c.forget(NodeKey(owner));
    }
    assert_eq!(c.dropped.len(), 3);
    assert!(c.was_dropped(NodeKey(100), GENERATION));
}

/// An unchanged restart may be announced by a record, by a head, or by both in any order. In each case
/// nothing is pulled again, and no entry changes.
#[test]
fn adopts_an_unchanged_table_after_a_restart() {
    let (records, mut own) = history(&[Op::Put(1, 1), Op::Put(2, 2), Op::Put(3, 3)]);
    let mut known = catalog();
    for record in &records {
        known.apply_record(record).expect("good");
    }
    let later = Generation(GENERATION.0 + 1);
    own.adopt_own(OWNER, later);
    let told = own.record(OWNER, &key(2)).expect("it is there");
    assert_eq!((told.head.generation, told.head.version), (later, Version(3)));
    let head = own.head(OWNER).expect("known");
    for head_first in [true, false] {
        let mut other = catalog();
        other.adopt_all(OWNER, known.owners.clone(), known.totals);
        if head_first {
            assert!(other.apply_head(&head).expect("good").news);
        }
        let outcome = other.apply_record(&told).expect("good");
        assert_eq!(outcome, MergeOutcome { news: !head_first, ..MergeOutcome::default() });
        assert!(!other.apply_head(&head).expect("good").news);
        assert!(other.owner(OWNER).expect("known").same_state(own.owner(OWNER).expect("known")));
    }
    // A record of a generation that started with another table is merged like any other.
    let mut other = catalog();
    other.adopt_all(OWNER, known.owners.clone(), known.totals);
    let changed = Record { head: Head { digest: 1, ..told.head }, ..told };
    let outcome = other.apply_record(&changed).expect("good");
    assert!(outcome.news && outcome.behind);
    assert_eq!(contents(&other).len(), 3, "what the run before had is shown until this one's is complete");
}

#[test]
fn owner_that_left_shows_its_old_services_only_if_it_is_live_in_the_same_generation() {
    let (records, own) = history(&[Op::Put(1, 1), Op::Put(2, 2)]);
    let table = own.table(OWNER).expect("known");
    for (generation, is_wanted) in [(GENERATION, true), (Generation(GENERATION.0 + 1), false)] {
        let mut known = catalog();
        for record in &records {
            known.apply_record(record).expect("good");
        }
        assert_eq!(known.keep_only_node(OWNER).len(), 2);
        known.readmit(OWNER, generation);
        assert_eq!(known.wants(OWNER, &table), is_wanted, "live in {generation:?}");
        known.forget(OWNER);
        known.readmit(OWNER, generation);
        assert_eq!(known.wants(OWNER, &table), is_wanted, "live in {generation:?}");
    }
}

/// The peer that is asked for a new generation may be pulling it at the same time, and know only the beginning.
#[test]
fn former_entries_stay_until_the_new_generation_is_complete() {
    let (records, _) = history(&[Op::Put(1, 1), Op::Put(2, 2), Op::Put(3, 3)]);
    let mut reader = catalog();
    for record in &records {
        reader.apply_record(record).expect("good");
    }
    let (later, mut own) = (Generation(GENERATION.0 + 1), catalog());
    let writes: Vec<Record> =
        (1..=3).map(|k| own.write_own(OWNER, later, key(k), Some(Bytes::from(vec![k, 9])))).collect();
    reader.apply_record(&writes[2]).expect("good");
    reader.apply_record(&writes[0]).expect("good");
    let part = Pulled {
        owner: OWNER,
        generation: later,
        complete_to: Version(1),
        from: Version(0),
        standing: vec![Version(1)],
        whole: true,
    };
    assert!(reader.complete(&part).behind);
    let shown = |reader: &Catalog| contents(reader).into_iter().map(|(key, ..)| key).collect::<Vec<_>>();
    assert_eq!(shown(&reader), [key(1), key(2), key(3)]);
    reader.apply_record(&writes[1]).expect("good");
    assert_eq!(contents(&reader), contents(&own));
}
