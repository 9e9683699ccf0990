use super::*;
use crate::demo::sales::{SaleError, SaleRequest};
use crate::demo::script::MaintenanceTarget;

fn host(name: &str) -> DemoHost {
    DemoHost::named(name).expect("is there")
}

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Reports to the board that all running agents see the real state.
fn update_all_agents(board: &mut DemoModel, now: Duration) {
    for ((observer, thing), state) in board.truth.expected() {
        match (thing, state) {
            (Thing::Host(host), ObservedState::Member(status)) => {
                board.take(DemoEvent::Member { observer, host, status }, now);
            }
            (Thing::Instance(instance), ObservedState::Instance(health)) => {
                let health = BTreeMap::from([(instance, health)]);
                board.take(DemoEvent::Instances { observer, health }, now);
            }
            (Thing::Instance(instance), _) => {
                let health = BTreeMap::from([(instance, Health::Critical)]);
                board.take(DemoEvent::Instances { observer, health }, now);
            }
            (Thing::Host(_), _) => unreachable!("a host is a member"),
        }
    }
}

/// Ends as many requests as a summary waits for.
fn end_requests(board: &mut DemoModel, at: Duration, outcome: Result<(), SaleError>) {
    for _ in 0..QUIET_REQUESTS {
        board.sales.take(SaleRequest { at, service: 0, instance: None, outcome });
    }
}

fn open() -> DemoModel {
    let mut board = DemoModel::new(ms(0));
    update_all_agents(&mut board, ms(900));
    board.tick(ms(900) + QUIET);
    assert!(board.is_settled(), "{:?}", board.lines);
    board
}

fn texts(board: &DemoModel) -> Vec<&str> {
    board.lines().map(|line| line.text.as_str()).collect()
}

#[test]
fn shop_opens_when_all_agents_know_everything() {
    let mut board = DemoModel::new(ms(0));
    board.tick(ms(5_000));
    assert!(!board.is_settled());
    let board = open();
    let last = *texts(&board).last().expect("has a line");
    assert_eq!(last, "the shop is open: all 5 agents agree after 0.90 s on 5 hosts and 14 instances");
}

#[test]
fn reports_a_kill_with_times_and_failed_requests() {
    let mut board = open();
    board.act(&Act::Kill(host("n3")), ms(10_000)).expect("makes sense");
    let see = |board: &mut DemoModel, by: &str, status, at| {
        board.take(DemoEvent::Member { observer: host(by), host: host("n3"), status }, at);
    };
    see(&mut board, "n4", MemberStatus::Suspect, ms(10_610));
    see(&mut board, "n1", MemberStatus::Suspect, ms(10_620));
    for (at, outcome) in
        [(10_100, Ok(())), (10_500, Err(SaleError::Refused)), (11_900, Err(SaleError::Refused))]
    {
        let instance = DemoInstance::named("payment-2");
        board.sales.take(SaleRequest { at: ms(at), service: 3, instance, outcome });
    }
    see(&mut board, "n2", MemberStatus::Failed, ms(12_100));
    update_all_agents(&mut board, ms(12_300));
    assert!(!board.is_settled());
    board.tick(ms(12_300) + QUIET + BUSY_MAX);
    assert!(board.is_settled());
    let lines = texts(&board);
    let wanted = [
        "n4 suspects n3 after 0.61 s",
        "n2 marks n3 as failed after 2.10 s",
        "all 4 agents agree after 2.30 s",
        "n3, host of payment-2 and inventory-2, was killed: n3 suspected by n4 after 0.61 s, n3 failed after \
         2.10 s, all 4 agents agree after 2.30 s, 2 of 3 requests failed (connection refused), the last after 1.90 s",
    ];
    assert!(lines.ends_with(&wanted), "{lines:#?}");
    assert!(!lines.iter().any(|line| line.contains("n1 suspects")), "only the first suspicion is reported");
}

#[test]
fn drain_ends_when_all_agents_agree() {
    let mut board = open();
    board.act(&Act::Drain(MaintenanceTarget::Host(host("n2"))), ms(5_000)).expect("makes sense");
    update_all_agents(&mut board, ms(5_020));
    end_requests(&mut board, ms(5_020), Ok(()));
    board.tick(ms(6_000));
    let last = board.lines().next_back().expect("has a line");
    assert_eq!(last.text, "n2 drained: all 5 agents agree after 0.02 s, 0 of 20 requests failed");
    assert_eq!(last.tone, Tone::Good);
}

#[test]
fn rejects_impossible_actions_and_remarks_on_unprovoked_suspicions() {
    let mut board = open();
    let before = board.written;
    assert!(board.act(&Act::Heal(None), ms(5_000)).is_err());
    assert_eq!((board.written, board.is_settled()), (before, true));
    let (observer, n5) = (host("n1"), host("n5"));
    board.take(DemoEvent::Member { observer, host: n5, status: MemberStatus::Suspect }, ms(6_000));
    assert!(texts(&board).last().expect("has a line").contains("although that host has no fault"));
}

#[test]
fn giving_up_names_the_remaining_differences() {
    let mut board = open();
    board.act(&Act::Kill(host("n3")), ms(5_000)).expect("makes sense");
    board.tick(ms(60_000));
    assert!(!board.is_settled());
    board.give_up(ms(60_000));
    assert!(board.is_settled() && board.unsettled);
    let last = *texts(&board).last().expect("has a line");
    assert!(last.starts_with("not all agents agree: n1 sees n3 as alive, expected failed, "), "{last}");
}

#[test]
fn bounds_lines_and_episodes_and_returns_new_lines_once() {
    let mut board = open();
    let (_, seen) = board.lines_after(0);
    for n in 0..LINES_MAX + 50 {
        board.say(ms(n as u64), Tone::Remark, "x");
    }
    let (new, all) = board.lines_after(seen);
    assert_eq!((new.count(), all), (LINES_MAX, seen + LINES_MAX + 50));
    assert_eq!(board.lines_after(all).0.count(), 0);
    for n in 0..40 {
        let act = if n % 2 == 0 { Act::Partition(vec![host("n1")]) } else { Act::Heal(None) };
        board.act(&act, ms(n)).expect("makes sense");
    }
    assert_eq!(board.episodes.len(), EPISODES_MAX);
}

#[test]
fn change_from_another_terminal_is_no_disagreement() {
    let mut board = open();
    board.act(&Act::Kill(host("n3")), ms(5_000)).expect("makes sense");
    board.act(&Act::Heal(None), ms(6_000)).expect("makes sense");
    // The agents see a drain that the demo has not ordered.
    let (truth, drained) = (board.truth.clone(), DemoInstance::named("catalog-1").expect("is there"));
    board.truth.apply(&Act::Drain(MaintenanceTarget::Instance(drained))).expect("makes sense");
    update_all_agents(&mut board, ms(7_000));
    board.truth = truth;
    board.tick(ms(6_000) + LONG);
    board.tick(ms(6_000) + LONG + QUIET + BUSY_MAX);
    let story = texts(&board).join("\n");
    assert!(
        story.contains("catalog-1 is not passing on its own host") && !story.contains("not all agents agree"),
        "{story}"
    );
    assert!(board.is_settled() && !board.unsettled, "{story}");
}

#[test]
fn request_that_a_fault_interrupts_counts_among_its_failures() {
    let mut board = open();
    board.act(&Act::Unplug(host("n3")), ms(5_000)).expect("makes sense");
    let request =
        SaleRequest { at: ms(4_998), service: 0, instance: None, outcome: Err(SaleError::Unanswered) };
    board.take_request(request, ms(5_500));
    update_all_agents(&mut board, ms(7_000));
    board.tick(ms(7_000) + QUIET + BUSY_MAX);
    let last = *texts(&board).last().expect("has a line");
    assert!(last.contains("1 of 1 requests failed"), "{last}");
}

#[test]
fn summary_waits_for_requests_that_a_busy_machine_delays() {
    let mut board = open();
    board.act(&Act::Unplug(host("n1")), ms(5_000)).expect("makes sense");
    update_all_agents(&mut board, ms(7_000));
    board.tick(ms(7_000) + QUIET);
    assert!(!board.is_settled());
    end_requests(&mut board, ms(8_000), Err(SaleError::Unanswered));
    board.tick(ms(8_500));
    let last = *texts(&board).last().expect("has a line");
    assert!(last.ends_with("20 of 20 requests failed (no answer), and more keep failing"), "{last}");
}
