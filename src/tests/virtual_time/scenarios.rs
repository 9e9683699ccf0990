//! Days that are written by hand: the shrunk schedules of bugs, and tests that would otherwise wait in real time.

mod failed_writes;
mod impostor;
mod outages;
mod port_checks;
mod publication;
mod remote_drains;
mod restarts;

use super::applications;
use super::callers::health_path;
use super::day::{Day, run_with};
use super::disk::DiskFault::{Full, ReadOnly};
use super::machine::ip_of;
use super::plan::DayAction::{self, Deploy, Disk, Drain, Freeze, Outage, Partition, Register, StepClock};
use super::plan::OutageKind::{Kill, Leave, PowerCut, Stop};
use super::plan::OutageTiming::{AfterWrite, AlsoInStart, AtOnce};
use super::plan::{DayEvent, DayPlan, JoinStyle, Workload};
use super::requests::{dig, get, get_json, insist};
use super::timeline::{Timeline, now};
use crate::sim::HostId;
use serde_json::{Value, json};
use shoal_testkit::{sample, scaled};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

const FIRST: HostId = HostId(0);
const REGISTER: &str = "/v1/agent/service/register";
const PASSING: &str = "/v1/health/service/cart?passing";

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Asserts that the day breaks no rule, and that each of its faults has struck.
fn passes(plan: &DayPlan, epilogue: impl AsyncFnOnce(&Rc<Day>) + Send) -> Timeline {
    let timeline = run_with(plan, epilogue);
    assert!(timeline.broken.is_none(), "{}", timeline.text);
    assert!(timeline.missed_faults.is_empty(), "{}missed: {:?}", timeline.text, timeline.missed_faults);

    timeline
}

/// Has the judge watch these events on the second of two hosts. Each has its start and its duration in seconds.
fn judge(events: &[(u64, DayAction, u64)]) -> Timeline {
    let event =
        |&(at, action, lasts)| DayEvent { at: seconds(at), host: HostId(1), action, lasts: seconds(lasts) };
    passes(&DayPlan { events: events.iter().map(event).collect(), ..DayPlan::calm(2) }, async |_| ())
}

/// Asserts that the fault has reached the code that a scenario is about.
fn assert_logged(timeline: &Timeline, text: &str) {
    assert!(timeline.text.contains(text), "{}expected: {text}", timeline.text);
}

/// Runs a script on a cluster that has settled. The script judges lookups itself.
fn script(plan: &DayPlan, script: impl AsyncFnOnce(&Rc<Day>) + Send) -> Timeline {
    passes(plan, async |day| {
        day.judge.borrow_mut().retire();
        script(day).await;
    })
}

/// Begins an event. The result can be awaited for its end.
fn begin(day: &Rc<Day>, host: usize, action: DayAction, lasts: u64) -> tokio::task::JoinHandle<()> {
    let event = DayEvent { at: now(), host: HostId(host), action, lasts: seconds(lasts) };
    day.spawn(async move |day| day.carry_out(event).await)
}

async fn list(path: &str) -> Vec<Value> {
    serde_json::from_value(get_json(FIRST, path).await.unwrap()).unwrap()
}

#[test]
fn rendered_file_catches_up_after_a_full_disk() {
    let timeline = judge(&[(10, Disk(Full(0)), 20), (11, Deploy, 0)]);
    assert_logged(&timeline, "a template failed");
}

#[test]
fn clean_stop_on_a_full_disk_is_no_crash() {
    let timeline = judge(&[(10, Disk(Full(0)), 5), (11, Outage(Stop, AtOnce), 5)]);
    assert_logged(&timeline, "cannot write the state file while shutting down");
}

#[test]
fn drain_on_a_full_disk_survives_every_kind_of_restart() {
    let drains = [None, Some(Workload::Web), Some(Workload::Api)].map(|subject| (11, Drain(subject), 20));
    let restarts =
        [(15, Stop), (18, Kill), (21, PowerCut), (33, Kill)].map(|(at, kind)| (at, Outage(kind, AtOnce), 1));
    let timeline = judge(&[&[(10, Disk(Full(0)), 15)], &drains[..], &restarts[..]].concat());
    assert_logged(&timeline, "200 not saved yet");
}

#[test]
fn index_keeps_rising_when_the_clock_goes_back() {
    let timeline = judge(&[
        (5, StepClock { ms: -3_600_000 }, 0),
        (6, Outage(Kill, AtOnce), 0),
        (9, Outage(PowerCut, AtOnce), 1),
    ]);
    assert_logged(&timeline, "the wall clock was set");
}

#[test]
fn run_that_cannot_save_its_generation_does_not_share_it_with_the_next() {
    let timeline = judge(&[
        (9, StepClock { ms: -3_600_000 }, 0),
        (10, Disk(ReadOnly), 20),
        (11, Outage(Kill, AtOnce), 0),
        (12, Deploy, 0),
        (24, Outage(Kill, AtOnce), 40),
        (65, Register, 0),
    ]);
    assert_logged(&timeline, "continuing with the saved state");
}

#[test]
fn agent_that_leaves_unheard_does_not_spin() {
    let timeline = judge(&[(10, Partition(HostId(1)), 10), (11, Outage(Leave, AtOnce), 1)]);
    assert_logged(&timeline, "a member failed");
}

#[test]
fn frozen_agent_does_not_blame_its_holders() {
    let timeline = script(&DayPlan::calm(1), async |day| {
        insist(
            FIRST,
            "/v1/shoal/holders/1",
            &json!({"Service": {"Name": "cart", "Port": 80, "Check": {"TTL": "2s"}}}),
        )
        .await;
        begin(day, 0, Freeze, 4).await.unwrap();
        sleep(Duration::from_millis(100)).await;
        assert_eq!(list(PASSING).await[0]["Service"]["Port"], 80);
        sleep(seconds(2)).await;
        assert!(list(PASSING).await.is_empty());
    });
    assert!(timeline.text.contains("did not run"));
}

#[test]
fn ttl_that_ended_while_the_agent_was_down_is_logged_once_and_listed_as_late() {
    let timeline = script(&DayPlan::calm(1), async |day| {
        insist(FIRST, REGISTER, &json!({"Name": "cart", "Check": {"TTL": "2s", "Status": "passing"}})).await;
        for _ in 0..2 {
            begin(day, 0, Outage(Stop, AtOnce), 3).await.unwrap();
            sleep(seconds(1)).await;
            let events = list("/v1/shoal/history?service=cart").await;
            let expiries = events.iter().filter(|event| event["event"] == "check-critical");
            assert_eq!(Vec::from_iter(expiries.map(|event| &event["detail"])), ["TTL expired"]);
            let mut since_start = events.iter().rev().take_while(|event| event["event"] != "agent-started");
            assert!(since_start.all(|event| event["late"] == true), "{events:?}");
        }
    });
    assert_eq!(timeline.text.matches(r#"a check is critical check="service:cart""#).count(), 1);
}

#[test]
fn instances_that_nobody_can_check_are_a_last_resort() {
    script(&DayPlan::calm(4), async |day| {
        for host in [1, 2] {
            insist(HostId(host), REGISTER, &json!({"Name": "cart"})).await;
        }
        sleep(seconds(1)).await;
        assert_eq!(list(PASSING).await.len(), 2);
        // The first failure withdraws half of the instances, so the second withdraws none.
        for (host, status) in [(1, "passing"), (2, "warning")] {
            begin(day, host, Outage(Kill, AtOnce), 60);
            sleep(seconds(10)).await;
            let [only] = &list(PASSING).await[..] else { panic!("expected one instance") };
            let check = &only["Checks"][0];
            assert_eq!(
                [&only["Node"]["Node"], &check["CheckID"], &check["Status"]],
                ["h2", "serfHealth", status]
            );
        }
        let metrics = get(FIRST, "/metrics").await.unwrap().body;
        assert!(String::from_utf8_lossy(&metrics).contains("\nshoal_catalog_instances_last_resort 1\n"));
    });
}

#[test]
fn failover_returns_an_error_until_a_cluster_that_was_never_heard_is_skipped() {
    script(&DayPlan { has_link: true, ..DayPlan::calm(1) }, async |day| {
        let anywhere =
            async |name| get(FIRST, &format!("/v1/health/service/{name}?passing&dc=any")).await.unwrap();
        day.host(FIRST)
            .write("services.toml", "[[query]]\nname = 'q'\nservice = 'far'\nfailover = { nearest_n = 1 }");
        begin(day, 1, Outage(PowerCut, AtOnce), 60);
        begin(day, 0, Outage(Stop, AtOnce), 1).await.unwrap();
        assert_eq!(anywhere("web").await.instances().unwrap().len(), 1);
        assert_eq!(anywhere("far").await.status, 503);
        assert_eq!(get(FIRST, "/v1/query/q/execute").await.unwrap().status, 503);
        assert_eq!(dig(FIRST, "far.service.any.consul").await, Some(Err("SERVFAIL".to_owned())));
        sleep(seconds(10)).await;
        assert_eq!(anywhere("far").await.instances(), Ok([].into()));
    });
}

#[test]
fn linked_cluster_excludes_each_closed_port_of_a_crashed_agent() {
    script(&DayPlan { has_link: true, ..DayPlan::calm(2) }, async |day| {
        let (crashed, west) = (HostId(1), day.plan.west().unwrap());
        let is_returned = async |workload| {
            let response = get(west, &format!("{}&ranked&dc=east", health_path(workload))).await.unwrap();
            response.instances().unwrap().iter().any(|addr| addr.ip() == ip_of(crashed))
        };
        sleep(seconds(10)).await;
        begin(day, crashed.index(), Outage(Kill, AtOnce), 60);
        for workload in [Workload::Db, Workload::Web] {
            sleep(seconds(5)).await;
            assert!(is_returned(workload).await);
            applications::crash(day.host(crashed), workload, Duration::MAX);
            sleep(seconds(20)).await;
        }
        assert!(is_returned(Workload::Job).await);
        assert!(!is_returned(Workload::Web).await);
        assert!(!is_returned(Workload::Db).await, "the second closed port has brought back the first");
    });
}

#[test]
fn restarted_gateway_returns_an_error_until_it_has_the_linked_services() {
    script(&DayPlan { has_link: true, ..DayPlan::calm(1) }, async |day| {
        for silence in [0, 45] {
            if silence > 0 {
                begin(day, 0, Partition(FIRST), silence);
            }
            begin(day, 0, Outage(Kill, AtOnce), 0).await.unwrap();
            let deadline = now() + seconds(120);
            let first = loop {
                assert!(now() < deadline, "the link does not recover");
                match get(FIRST, "/v1/health/service/far?dc=west").await.unwrap().instances() {
                    Ok(instances) => break instances,
                    Err(_) => sleep(Duration::from_millis(50)).await,
                }
            };
            assert_eq!(first.len(), 1);
        }
    });
}

#[test]
fn agent_that_hears_nobody_records_a_gap() {
    script(&DayPlan::calm(3), async |day| {
        let gap = async || {
            list("/v1/shoal/history").await.into_iter().rfind(|event| event["reason"] == "cut-off").unwrap()
        };
        begin(day, 0, Partition(FIRST), 20);
        sleep(seconds(18)).await;
        let open = gap().await;
        assert_eq!(open["until_unix_ms"], Value::Null);
        sleep(seconds(30)).await;
        let closed = gap().await;
        assert!(closed["until_unix_ms"].is_u64() && closed["at"] == open["at"], "{closed}");
    });
}

#[test]
fn join_program_that_failed_is_run_again_although_a_peer_has_joined() {
    script(&DayPlan { join: JoinStyle::Program, ..DayPlan::calm(2) }, async |day| {
        begin(day, 1, Outage(Leave, AtOnce), 3);
        sleep(seconds(1)).await;
        begin(day, 0, DayAction::BreakResolver, 2);
        begin(day, 0, Outage(Leave, AtOnce), 1).await.unwrap();
        sleep(seconds(17)).await;
        assert_eq!(get_json(FIRST, "/v1/shoal/status").await.unwrap()["catalog_state"], "complete");
    });
}

#[test]
fn movers_leave_their_cluster_even_if_one_first_started_on_a_nearly_full_disk() {
    let full = DayEvent { at: seconds(1), host: HostId(3), action: Disk(Full(8 << 10)), lasts: seconds(10) };
    let boots = [0, 0, 0, 2].map(seconds).into();
    let plan =
        DayPlan { boots, events: vec![full], split: Some(Duration::from_millis(20)), ..DayPlan::calm(4) };
    let timeline = super::day::run(&plan);
    assert_eq!((timeline.broken, timeline.missed_faults), (None, Vec::new()));
}

/// Has the judge watch a shrunk day. Each event has its start, its host, and its duration, in milliseconds.
fn replay(plan: DayPlan, events: &[(u64, usize, DayAction, u64)]) -> Timeline {
    let event = |&(at, host, action, lasts)| DayEvent {
        at: Duration::from_millis(at),
        host: HostId(host),
        action,
        lasts: Duration::from_millis(lasts),
    };
    passes(&DayPlan { events: events.iter().map(event).collect(), ..plan }, async |_| ())
}

/// Hosts that boot at these times and run a join program, on a network that reports no closed ports.
fn cloud(seed: u64, boots_ms: &[u64]) -> DayPlan {
    let boots = boots_ms.iter().copied().map(Duration::from_millis).collect();
    DayPlan { seed, boots, join: JoinStyle::Program, reports_closed_ports: false, ..DayPlan::calm(0) }
}

#[test]
fn gateway_that_is_cut_off_right_after_the_first_contact_denies_nothing() {
    replay(DayPlan { has_link: true, ..cloud(5816, &[0, 7_035]) }, &[(9_566, 0, Partition(FIRST), 26_974)]);
}

#[test]
fn restarted_agent_soon_replaces_a_contact_that_leaves_during_the_pull() {
    let events = [
        (4_524, 1, DayAction::Crash(Workload::Api), 14_984),
        (22_474, 1, Outage(Kill, AtOnce), 1_718),
        (22_528, 2, Register, 35_286),
        (22_851, 0, Outage(Kill, AlsoInStart(Duration::from_millis(24))), 286),
        (24_032, 0, Outage(Leave, AfterWrite(Duration::from_millis(4))), 15_010),
    ];
    // The leave hits the pull only in some seeds, and every new call to the disk changes which. Each day must pass.
    let mut days = (3440..3480).map(|seed| replay(cloud(seed, &[0, 534, 6_748]), &events));
    assert!(days.any(|timeline| timeline.text.contains("answers from the saved catalog")));
}
