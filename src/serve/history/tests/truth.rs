//! Situations in which the obvious sentence would be false.

use super::*;
use crate::model::{Member, PRIORITY_KEY, Silence};
use crate::serve::history::event::GapReason;

/// The lines after the start of the agent.
fn lines(bench: &Bench) -> Vec<String> {
    let line = |entry: HistoryEntry| {
        entry.detail.iter().fold(entry.text.clone(), |text, detail| format!("{text}: {detail}"))
    };
    fold_events(bench.events(None)).into_iter().skip(2).map(line).collect()
}

#[test]
fn only_an_open_port_counts_as_a_response_of_the_host() {
    let mut bench = Bench::new(false, 1 << 20);
    let silent = |silence| Member { silence: Some(silence), ..member("n1", 1, MemberStatus::Alive) };
    let failed = member("n1", 1, MemberStatus::Failed);
    let reached = |count| Member { open_ports: Some(Arc::new([(80, count)].into())), ..failed.clone() };
    for state in [
        silent(Silence::Agent),
        silent(Silence::Host),
        failed.clone(),
        reached(1),
        reached(2),
        failed.clone(),
    ] {
        bench.builder.set_member(state);
        bench.record();
    }
    assert_eq!(
        lines(&bench),
        [
            "was reported silent",
            "was marked failed",
            "has open ports: port checks still reached its host on 80",
            "has no port that is known to be open"
        ]
    );
}

#[test]
fn change_from_behind_a_partition_is_late_before_and_after_the_return() {
    let mut bench = Bench::new(false, 1 << 20);
    for (status, id) in [(MemberStatus::Failed, "before"), (MemberStatus::Alive, "after")] {
        bench.builder.set_member(member("n1", 1, status));
        bench.record();
        bench.register("n1", "web", id);
        bench.record();
    }
    let late = bench.events(None).into_iter().filter(|event| event.is_late);
    assert_eq!(late.map(|event| event.id).collect::<Vec<_>>(), ["before", "after"]);
}

#[test]
fn promotion_is_no_failover() {
    let mut bench = Bench::new(false, 1 << 20);
    for (id, priority) in [("a", "1"), ("b", "2"), ("b", "0")] {
        let mut record = service_record(id, "db", &[], 80);
        record.meta.insert(PRIORITY_KEY.to_owned(), priority.to_owned());
        bench.builder.put_service(key("n1"), PackedService::new(&record));
        bench.record();
    }
    let demoted = "is no longer returned, because it is a standby, and an instance with a lower priority number is usable";
    assert_eq!(lines(&bench).last_chunk().unwrap(), &[demoted, "is now returned"]);
}

#[test]
fn time_that_the_clock_skipped_is_no_damage() {
    let mut bench = Bench::new(false, 1 << 20);
    let from = bench.now_ms;
    let step =
        HistoryEvent { until_ms: Some(from + 60_000), ..HistoryEvent::new(EventName::ClockStepped, from) };
    bench.deliver(vec![FeedItem::Noted(Box::new(step.clone()), None)]);
    assert_eq!(bench.ids_at("web", from + 1), Err(NotCovered::Gap(Box::new(step))));
}

#[test]
fn gap_casts_doubt_on_its_states_and_on_the_time_of_the_next_changes() {
    for reason in [GapReason::CutOff, GapReason::Stalled, GapReason::Overloaded] {
        let mut bench = Bench::new(false, 1 << 20);
        let gap = HistoryEvent::gap(reason, bench.now_ms - 500, Some(bench.now_ms));
        bench.deliver(vec![FeedItem::Noted(Box::new(gap.clone()), None)]);
        for id in ["a", "b"] {
            bench.register("n1", "web", id);
            bench.record();
            bench.tick();
        }
        let late = bench.events(None).into_iter().filter(|event| event.is_late);
        assert_eq!(late.map(|event| event.id).collect::<Vec<_>>(), ["a"]);
        assert_eq!(query::states_at(&bench.segments, "web", gap.at_ms + 1).unwrap().1, Some(gap));
    }
}

#[test]
fn folded_line_counts_no_warning_as_a_failure_and_no_absence_as_its_length() {
    let mut bench = Bench::new(false, 1 << 20);
    for _ in 0..3 {
        bench.set_check("n1", "web", CheckStatus::Passing, "");
        bench.register("n1", "web", "web");
        bench.record();
        for status in [CheckStatus::Warning, CheckStatus::Passing, CheckStatus::Warning] {
            bench.set_check("n1", "web", status, "slow");
        }
        bench.builder.remove_service(key("n1"), &InstanceId::new("web").unwrap());
        bench.record();
    }
    let want = "check service:web flapped: it got worse 6 times in 4s, and then was warning: slow";
    assert!(lines(&bench).contains(&want.to_owned()), "{:?}", lines(&bench));
}
