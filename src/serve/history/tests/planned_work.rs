//! Planned work yields no problem event, however the host goes down. The same work on an undrained host does.

use super::*;
use crate::model::{Member, NODE_MAINTENANCE, PRIORITY_KEY, SERVICE_MAINTENANCE_PREFIX, Silence};
use crate::serve::history::format::{RecordKind, records};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// The instances on n1: a service's only one, one of two, and a primary that has a standby.
const INSTANCES: [&str; 3] = ["wiki", "web", "db"];

/// What a reader of the API takes for a problem, such as the dashboard's "Only problems".
fn is_problem(entry: &HistoryEntry) -> bool {
    let (status, reason) = (entry.status.as_deref().unwrap_or(""), entry.reason.as_deref().unwrap_or(""));
    let is_bad = match entry.event.as_str() {
        "member-silent" | "member-flapping" => true,
        event if event.starts_with("service-") => !["", "healthy"].contains(&status),
        _ => ["warning", "critical", "suspect", "failed"].contains(&status) || reason == "crashed",
    };
    is_bad && reason != "maintenance"
}

fn problems(entries: impl IntoIterator<Item = HistoryEntry>) -> Vec<String> {
    entries.into_iter().filter(is_problem).map(|entry| format!("{} {}", entry.subject, entry.text)).collect()
}

fn problems_since(bench: &Bench, since_ms: u64) -> Vec<String> {
    let events = query::events(&bench.segments, &EventFilter { since_ms, ..everything() });
    problems(events.into_iter().map(HistoryEntry::from))
}

fn shop(has_disk: bool) -> Bench {
    let mut bench = Bench::new(has_disk, 16 << 20);
    for id in INSTANCES {
        bench.set_check("n1", id, CheckStatus::Passing, "");
        bench.register("n1", id, id);
    }
    bench.register("n2", "web", "web");
    bench.record();
    let mut standby = service_record("db", "db", &[], 80);
    standby.meta.insert(PRIORITY_KEY.to_owned(), "1".to_owned());
    bench.builder.put_service(key("n2"), PackedService::new(&standby));
    bench.record();
    bench
}

fn drain_id() -> CheckId {
    CheckId::new(NODE_MAINTENANCE).expect("valid")
}

fn drain(bench: &mut Bench) {
    let check = CheckRecord::new(drain_id(), None, CheckStatus::Critical);
    bench
        .builder
        .put_check(key("n1"), PackedCheck::new(&CheckRecord { notes: "kernel".to_owned(), ..check }));
}

fn end_drain(bench: &mut Bench) {
    bench.builder.set_check(key("n1"), &drain_id(), None);
    bench.record();
}

fn set_status(bench: &mut Bench, status: MemberStatus) {
    bench.builder.set_member(member("n1", 1, status));
    bench.record();
}

fn set_checks(bench: &mut Bench, status: CheckStatus) {
    for id in INSTANCES {
        bench.set_check("n1", id, status, "");
    }
    bench.record();
}

/// Takes n1 down in one of several ways, and brings it and its servers back.
fn reboot(bench: &mut Bench, rng: &mut SmallRng) {
    if rng.random_bool(0.5) {
        set_checks(bench, CheckStatus::Critical);
    }
    if rng.random_bool(0.5) {
        set_status(bench, MemberStatus::Left);
    } else {
        let silent = Member { silence: Some(Silence::Host), ..member("n1", 1, MemberStatus::Alive) };
        bench.builder.set_member(silent);
        bench.record();
        set_status(bench, MemberStatus::Suspect);
        set_status(bench, MemberStatus::Failed);
    }
    if rng.random_bool(0.2) {
        bench.stop();
        bench.start();
    }
    set_status(bench, MemberStatus::Alive);
    for status in [CheckStatus::Critical, CheckStatus::Warning] {
        if rng.random_bool(0.5) {
            set_checks(bench, status);
        }
    }
    set_checks(bench, CheckStatus::Passing);
}

fn run(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut bench = shop(true);
    for _ in 0..8 {
        let since_ms = bench.now_ms;
        if rng.random_bool(0.3) {
            reboot(&mut bench, &mut rng);
            assert!(!problems_since(&bench, since_ms).is_empty(), "seed {seed}: nobody drained the host");
            continue;
        }
        drain(&mut bench);
        bench.record();
        for _ in 0..rng.random_range(0..5) {
            reboot(&mut bench, &mut rng);
        }
        end_drain(&mut bench);
        let events = query::events(&bench.segments, &EventFilter { since_ms, ..everything() });
        assert_eq!(problems_since(&bench, since_ms), [""; 0], "seed {seed}");
        assert_eq!(problems(fold_events(events)), [""; 0], "seed {seed}: folded");
    }
}

#[test]
fn only_an_undrained_host_has_problems_when_it_goes_down() {
    shoal_testkit::seeds(0..24).for_each(run);
}

#[test]
fn outage_that_outlasts_its_maintenance_becomes_a_problem() {
    let mut bench = shop(false);
    let since_ms = bench.now_ms;
    drain(&mut bench);
    bench.record();
    bench.set_check("n1", "wiki", CheckStatus::Critical, "");
    bench.record();
    end_drain(&mut bench);

    assert_eq!(problems_since(&bench, since_ms), ["wiki became critical", "wiki is unavailable"]);
}

/// A leave withdraws the instances of n1, and they do not return with it.
fn lose_instances(bench: &mut Bench) {
    set_status(bench, MemberStatus::Left);
    for id in INSTANCES {
        bench.builder.remove_service(key("n1"), &InstanceId::new(id).expect("valid"));
    }
    set_status(bench, MemberStatus::Alive);
}

#[test]
fn losses_on_a_drained_host_become_problems_when_its_drain_ends() {
    let mut bench = shop(false);
    let since_ms = bench.now_ms;
    drain(&mut bench);
    bench.record();
    lose_instances(&mut bench);
    assert_eq!(problems_since(&bench, since_ms), [""; 0]);

    end_drain(&mut bench);

    assert_eq!(problems_since(&bench, since_ms), ["db is on a standby", "wiki has vanished"]);
}

#[test]
fn primary_that_deregisters_on_a_drained_host_is_a_problem_only_after_the_drain() {
    let mut bench = shop(false);
    let since_ms = bench.now_ms;
    drain(&mut bench);
    bench.record();
    bench.builder.remove_service(key("n1"), &InstanceId::new("db").expect("valid"));
    bench.record();
    assert_eq!(problems_since(&bench, since_ms), [""; 0]);

    end_drain(&mut bench);

    assert_eq!(problems_since(&bench, since_ms), ["db is on a standby"]);
}

#[test]
fn failover_that_outlasts_its_maintenance_becomes_a_problem() {
    let mut bench = shop(false);
    let since_ms = bench.now_ms;
    drain(&mut bench);
    bench.record();
    bench.set_check("n1", "db", CheckStatus::Critical, "");
    bench.record();
    end_drain(&mut bench);

    assert_eq!(problems_since(&bench, since_ms), ["db became critical", "db is on a standby"]);
}

#[test]
fn drained_standby_does_not_explain_the_loss_of_a_primary() {
    let mut bench = shop(false);
    let mut last = service_record("db-2", "db", &[], 81);
    last.meta.insert(PRIORITY_KEY.to_owned(), "2".to_owned());
    bench.builder.put_service(key("n2"), PackedService::new(&last));
    let drain = CheckId::new(format!("{SERVICE_MAINTENANCE_PREFIX}db")).expect("valid");
    let check = CheckRecord::new(drain, Some(InstanceId::new("db").expect("valid")), CheckStatus::Critical);
    bench.builder.put_check(key("n2"), PackedCheck::new(&check));
    bench.record();
    let since_ms = bench.now_ms;

    set_status(&mut bench, MemberStatus::Left);

    assert!(problems_since(&bench, since_ms).contains(&"db is on a standby".to_owned()));
}

#[test]
fn drain_of_one_instance_does_not_explain_the_end_of_the_other() {
    let mut bench = shop(false);
    bench.register("n2", "db", "db-2");
    drain(&mut bench);
    bench.record();
    let since_ms = bench.now_ms;

    for id in ["db-2", "web"] {
        bench.builder.remove_service(key("n2"), &InstanceId::new(id).expect("valid"));
    }
    bench.record();

    assert_eq!(problems_since(&bench, since_ms), ["db is on a standby", "web is unavailable"]);
}

#[test]
fn outages_that_outlast_their_drains_fold_into_one_problem() {
    let mut bench = shop(false);
    let since_ms = bench.now_ms;
    for _ in 0..3 {
        drain(&mut bench);
        set_checks(&mut bench, CheckStatus::Critical);
        end_drain(&mut bench);
        set_checks(&mut bench, CheckStatus::Passing);
    }

    let lines = fold_events(bench.events(Some("wiki"))).into_iter();
    let lines = lines.filter(|line| {
        line.event.starts_with("service-") && line.until_unix_ms.unwrap_or(line.at_unix_ms) >= since_ms
    });
    assert_eq!(
        Vec::from_iter(lines.map(|line| (line.status, line.reason))),
        [(Some("healthy".to_owned()), None)]
    );
}

#[test]
fn folded_history_ends_in_the_same_state_as_its_events() {
    for seed in shoal_testkit::seeds(0..200) {
        let (mut rng, mut bench) = (SmallRng::seed_from_u64(seed), shop(false));
        for _ in 0..rng.random_range(5..40) {
            match rng.random_range(0..6) {
                0 => {
                    drain(&mut bench);
                    bench.record();
                }
                1 => end_drain(&mut bench),
                2 | 3 => set_checks(&mut bench, CheckStatus::Critical),
                _ => set_checks(&mut bench, CheckStatus::Passing),
            }
        }

        for (service, prefix) in [("wiki", "service-"), ("wiki", "check-"), ("db", "service-")] {
            let end = |lines: Vec<HistoryEntry>| {
                lines.into_iter().rfind(|line| line.event.starts_with(prefix)).map(|line| line.status)
            };
            let events = bench.events(Some(service));
            let expected = end(events.iter().cloned().map(HistoryEntry::from).collect());
            assert_eq!(end(fold_events(events)), expected, "seed {seed}: {service}");
        }
    }
}

#[test]
fn leave_names_the_drain_even_if_both_are_in_one_batch() {
    let mut bench = shop(false);
    drain(&mut bench);
    bench.publish();
    set_status(&mut bench, MemberStatus::Left);

    let leave = bench.events(None).into_iter().find(|event| event.name == EventName::MemberLeft).unwrap();
    assert_eq!((leave.reason.as_str(), leave.detail.as_str()), ("maintenance", "kernel"));
}

#[test]
fn folding_does_not_hide_failures_among_planned_events() {
    let mut bench = shop(false);
    for is_drained in [false, true] {
        if is_drained {
            drain(&mut bench);
            bench.record();
        }
        for _ in 0..3 {
            set_checks(&mut bench, CheckStatus::Critical);
            set_checks(&mut bench, CheckStatus::Passing);
        }
    }

    let lines = fold_events(bench.events(Some("wiki"))).into_iter();
    let flaps = lines.filter(|line| line.check.as_deref() == Some("service:wiki"));
    let flaps: Vec<(usize, Option<String>)> = flaps.map(|line| (line.count, line.reason)).collect();
    assert_eq!(flaps, [(12, None)]);
}

#[test]
fn earlier_versions_read_no_reason_for_a_check_during_maintenance() {
    let mut bench = shop(true);
    drain(&mut bench);
    bench.record();
    bench.set_check("n1", "wiki", CheckStatus::Critical, "");
    bench.record();
    bench.stop();

    let is_failure = |event: &HistoryEvent| event.name == EventName::CheckCritical;
    let bytes = std::fs::read(&bench.files()[0]).unwrap();
    let stored = records(&bytes).flatten().filter(|record| record.is(RecordKind::Event));
    let as_earlier = stored.filter_map(|record| record.decode::<HistoryEvent>()).find(is_failure).unwrap();
    assert_eq!(as_earlier.text(), "check service:wiki is critical");
    let as_current = bench.events(None).into_iter().find(is_failure).unwrap();
    assert_eq!(as_current.text(), "check service:wiki is critical during maintenance");
}
