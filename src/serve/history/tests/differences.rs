//! An update names what changed, and nothing else.

use super::*;
use crate::model::{NamedPort, OnAgentFailure, PRIORITY_KEY, ServiceLocality, ServiceRecord};
use crate::serve::history::difference::DIFFERENCE_BYTES_MAX;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeSet;

type RecordEdit = fn(&mut ServiceRecord);

fn set_meta(record: &mut ServiceRecord, key: &str, value: &str) {
    record.meta.insert(key.to_owned(), value.to_owned());
}

const EDITS: &[(&str, RecordEdit)] = &[
    ("priority 0 -> 2", |record| set_meta(record, PRIORITY_KEY, "2")),
    ("address \"\" -> db.example", |record| record.address.push_str("db.example")),
    ("port 80 -> 81", |record| record.port = 81),
    ("weight 1 -> 9", |record| record.weights.passing = 9),
    ("warning weight 1 -> 0", |record| record.weights.warning = 0),
    ("tag canary added", |record| record.tags.push("canary".to_owned())),
    ("tag old removed", |record| record.tags.retain(|tag| tag != "old")),
    ("meta.version 14.2 -> 15.0", |record| set_meta(record, "version", "15.0")),
    ("meta.db_pass changed (masked)", |record| set_meta(record, "db_pass", "new")),
    ("meta.api_key (none) -> ***", |record| set_meta(record, "api_key", "new")),
    ("meta.dsn (none) -> Server=db;Pwd=***", |record| set_meta(record, "dsn", "Server=db;Pwd=a b")),
    ("on_agent_failure verify -> critical", |record| record.set_on_agent_failure(OnAgentFailure::Critical)),
    ("zone (none) -> b", |record| {
        record.set_locality(&ServiceLocality { region: String::new(), zone: "b".to_owned() })
    }),
    ("port.admin (none) -> 9", |record| {
        record.set_named_ports(&[NamedPort { name: "admin".to_owned(), port: 9, is_default: false }])
    }),
];

fn details(bench: &Bench, name: EventName) -> Vec<String> {
    let events = bench.events(None).into_iter().filter(|event| event.name == name);
    events.filter_map(|event| HistoryEntry::from(event).detail).collect()
}

/// The difference on another host, which gets both records in one batch.
fn difference(old: &ServiceRecord, new: &ServiceRecord) -> String {
    let mut bench = Bench::new(false, 8 << 20);
    for record in [old, new] {
        bench.builder.put_service(key("n1"), PackedService::new(record));
    }
    bench.record();
    details(&bench, EventName::InstanceUpdated).concat()
}

#[test]
fn update_lists_exactly_the_edits() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut old = service_record("db", "db", &["eu", "old"], 80);
    set_meta(&mut old, "version", "14.2");
    set_meta(&mut old, "db_pass", "old");
    for _ in 0..200 {
        let mut new = old.clone();
        let mut want = BTreeSet::new();
        for (words, edit) in EDITS {
            if rng.random_bool(0.3) {
                edit(&mut new);
                want.insert(*words);
            }
        }
        assert_eq!(difference(&old, &new).split_terminator("; ").collect::<BTreeSet<_>>(), want);
    }
}

#[test]
fn large_update_is_bounded_and_shows_where_long_values_differ() {
    let [old, new] = [1, 2].map(|version| {
        let mut record = service_record("db", "db", &[], version);
        for n in 0..60 {
            set_meta(&mut record, &format!("m{n}"), &format!("{0}v{version}{0}", "ä".repeat(100)));
        }
        record
    });
    let text = difference(&old, &new);
    assert!(text.starts_with("port 1 -> 2; ") && text.contains("äv1ä") && text.contains("äv2ä"), "{text}");
    assert!(text.ends_with("; and 58 more") && text.len() < DIFFERENCE_BYTES_MAX + 20, "{text}");
}

#[test]
fn new_status_does_not_hide_the_redefinition_of_a_check() {
    let mut bench = Bench::new(false, 1 << 20);
    for (interval, status) in
        [("1s", CheckStatus::Passing), ("2s", CheckStatus::Passing), ("3s", CheckStatus::Critical)]
    {
        let record = CheckRecord {
            interval: interval.to_owned(),
            ..CheckRecord::new(CheckId::new("disk").unwrap(), None, status)
        };
        bench.builder.put_check(key("n1"), PackedCheck::new(&record));
    }
    bench.record();
    assert_eq!(details(&bench, EventName::CheckUpdated), ["interval 1s -> 2s", "interval 2s -> 3s"]);
}

#[test]
fn new_status_does_not_hide_an_update_while_the_agent_was_down() {
    let mut bench = Bench::new(true, 1 << 20);
    bench.register("n1", "web", "web");
    bench.record();
    bench.stop();
    bench.builder.put_service(key("n1"), PackedService::new(&service_record("web", "web", &[], 81)));
    bench.set_check("n1", "web", CheckStatus::Critical, "refused");
    bench.start();
    assert_eq!(details(&bench, EventName::InstanceUpdated), ["port 80 -> 81"]);
    assert_eq!(details(&bench, EventName::InstanceHealth), ["refused"]);
}

#[test]
fn new_tags_do_not_hide_the_upgrade_of_a_member() {
    let mut bench = Bench::new(false, 1 << 20);
    let mut record = NodeRecord::clone(&bench.view.load().member("n1").unwrap().record);
    record.tags.insert("zone".to_owned(), "b".to_owned());
    record.agent_version = "9".to_owned();
    bench.builder.set_node(key("n1"), Some((Generation(1), Version(2), record)));
    bench.record();
    assert_eq!(details(&bench, EventName::MemberTags), ["zone 0 -> b"]);
    assert!(details(&bench, EventName::MemberVersion).concat().ends_with(" -> 9"));
}
