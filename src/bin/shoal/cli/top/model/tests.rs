use super::super::testing::{busy, change};
use super::*;
use serde_json::json;

#[test]
fn computes_rates_between_answers_but_not_after_a_restart() {
    let rates_of = |before: u64, after: u64, seconds: u64| {
        let counters = |n: u64| read_or_default(&json!({"counters": {"shoal_datagrams_sent_total": n}}));
        rates(&counters(before), &counters(after), Duration::from_secs(seconds)).map(|rates| rates.sent)
    };
    assert_eq!(rates_of(100, 150, 10), Some(5.0));
    assert_eq!(rates_of(150, 10, 10), None);
    assert_eq!(rates_of(1, 2, 0), None);
}

#[test]
fn change_of_an_instance_asks_the_agent_for_new_verdicts() {
    let mut model = busy();
    assert!(model.apply_event(&change(json!({"index": 6, "kind": "instance-removed", "node": "n2",
        "instance": {"node": "n2", "service": {"ID": "web", "Service": "web"}}}))));
    assert!(model.apply_event(&change(json!({"index": 7, "kind": "instance-added", "node": "n1",
        "instance": {"node": "n1", "status": "passing", "service": {"ID": "db", "Service": "db"}}}))));
    assert_eq!(model.events[0].text, "instance-added db on n1 passing");
}

#[test]
fn sort_cycles_through_orders_and_reverse_inverts_them() {
    let mut model = busy();
    let names = |model: &Model| model.members.iter().map(|m| m.name.as_str()).collect::<Vec<_>>().join(" ");
    assert_eq!((model.order(), names(&model).as_str()), (RowOrder::Status, "n3 n2 n1 n4"));
    model.press(TopAction::Sort);
    assert_eq!((model.order(), names(&model).as_str()), (RowOrder::Name, "n1 n2 n3 n4"));
    model.press(TopAction::Reverse);
    assert_eq!(names(&model), "n4 n3 n2 n1");
    model.press(TopAction::Reverse);
    model.press(TopAction::Sort);
    assert_eq!((model.order(), names(&model).as_str()), (RowOrder::Rtt, "n4 n2 n1 n3"));
    model.press(TopAction::Sort);
    assert_eq!(model.order(), RowOrder::Status);
    model.press(TopAction::PreviousTab);
    assert_eq!(model.tab, Tab::Events);
    assert!(!model.press(TopAction::Quit));
}

#[test]
fn keeps_500_events_and_the_scroll_position() {
    let mut model = busy();
    model.press(TopAction::Show(Tab::Events));
    for n in 0..EVENTS_MAX + 10 {
        model.apply_event(&change(
            json!({"index": n, "kind": "member-changed", "node": "n9", "member": {"status": "failed"}}),
        ));
    }
    assert_eq!((model.events.len(), model.offset), (EVENTS_MAX, 0));
    assert_eq!(model.events[0].text, "member-changed n9 failed");
    (model.page, model.offset) = (10, 5);
    model.apply_event(&WatchEvent::Resumed);
    assert_eq!(model.offset, 6);
}
