//! Folding, and the manual's list of events.

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

fn result(second: u64, node: &str, status: CheckStatus, output: &str) -> HistoryEvent {
    HistoryEvent {
        node: node.to_owned(),
        service: "web".to_owned(),
        id: "web".to_owned(),
        check: format!("of-{node}"),
        status: status.as_str().to_owned(),
        detail: output.to_owned(),
        ..HistoryEvent::new(EventName::of_status(status), second * 1_000)
    }
}

fn lines(events: Vec<HistoryEvent>) -> Vec<String> {
    let line = |it: HistoryEntry| format!("{} {}: {}", it.subject, it.text, it.detail.unwrap_or_default());
    fold_events(events).into_iter().map(line).collect()
}

#[test]
fn flapping_check_is_one_line_with_its_end_and_its_outputs() {
    let flap = |n: u64| {
        [
            result(30 * n, "n1", CheckStatus::Critical, &format!("error {n}")),
            result(30 * n + 10, "n1", CheckStatus::Passing, ""),
        ]
    };
    assert_eq!(lines((0..2).flat_map(flap).collect()).len(), 4, "two outages are listed as they were");
    let mut events: Vec<HistoryEvent> = (0..20).flat_map(flap).collect();
    events.push(result(5_000, "n1", CheckStatus::Critical, "later"));
    assert_eq!(
        lines(events),
        [
            "web check of-n1 flapped: it failed 20 times in 9m40s, for 3m20s in all, and then was passing: first error 0; last error 19",
            "web check of-n1 is critical: later"
        ]
    );
}

#[test]
fn mass_event_is_one_line_that_names_some() {
    let events =
        (0..40).map(|n| result(n / 10, &format!("n{n:02}"), CheckStatus::Critical, &format!("error {n}")));
    assert_eq!(
        lines(events.collect()),
        [
            "each of 40 instances has a check that is critical (web on n00, n01, n02, n03 and 36 more): for example error 0"
        ]
    );
}

#[test]
fn lines_account_for_every_event_and_keep_their_order() {
    for seed in shoal_testkit::seeds(0..200) {
        let (mut rng, mut at_ms) = (SmallRng::seed_from_u64(seed), 0);
        let names: Vec<EventName> =
            (0..4).map(|_| EventName::ALL[rng.random_range(0..EventName::ALL.len())]).collect();
        let event = |_| {
            at_ms += rng.random_range(0..1_500);
            let node = format!("n{}", rng.random_range(0..8));
            HistoryEvent {
                at_ms,
                name: names[rng.random_range(0..4)],
                ..result(0, &node, CheckStatus::Critical, "")
            }
        };
        let lines = fold_events((0..200).map(event).collect());
        assert_eq!(lines.iter().map(|it| it.count).sum::<usize>(), 200, "seed {seed}");
        assert!(lines.is_sorted_by_key(|it| it.at_unix_ms), "seed {seed}");
    }
}

#[test]
fn manual_lists_every_event() {
    let page = include_str!("../../../../docs/reference/history.md");
    let missing: Vec<_> =
        EventName::ALL.iter().filter(|name| !page.contains(&format!("`{}`", name.as_str()))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
