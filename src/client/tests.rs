use super::*;
use crate::agent::testing::{Script, TestAgent};
use crate::model::{CheckStatus, MemberStatus};
use std::time::Duration;

async fn within_20_seconds<T>(wait: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), wait).await.expect("should not take that long")
}

/// An agent that knows one other node.
fn agent_of_two() -> TestAgent {
    let agent = TestAgent::start();
    agent.world().node("n2", 2, MemberStatus::Alive);
    agent
}

fn client(agent: &TestAgent) -> Client {
    Client::connect(agent.socket()).expect("a path")
}

#[tokio::test]
async fn heartbeats_update_the_check_of_a_registration() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    let web = shoal.register(Service::new("web").port(8080).ttl("10s")).await.expect("registers");
    assert_eq!(web.id(), "web");
    assert_eq!(shoal.local_checks().await.expect("checks")["service:web"].status, CheckStatus::Passing);
    web.heartbeat_with(CheckStatus::Warning, "slow").await.expect("heartbeat succeeds");
    let check = shoal.local_checks().await.expect("checks").remove("service:web").expect("there");
    assert_eq!((check.status, check.output.as_str()), (CheckStatus::Warning, "slow"));
    // Registering again counts as a heartbeat, although the agent keeps the status of an existing check.
    let web = shoal.register(Service::new("web").port(8080).ttl("10s")).await.expect("registers");
    assert_eq!(shoal.local_checks().await.expect("checks")["service:web"].status, CheckStatus::Passing);
    let again = web.clone();
    web.deregister().await.expect("deregisters");
    let e = again.heartbeat().await.expect_err("it is gone");
    assert!(e.is_unknown(), "{e}");
}

#[tokio::test]
async fn heartbeat_target_may_be_an_instance_a_check_or_a_service() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    for id in ["web-1", "web-2"] {
        shoal.register(Service::new("web").id(id).ttl("10s")).await.expect("registers");
    }
    let heartbeat = async |target: &str| shoal.heartbeat(target, CheckStatus::Passing, "").await;
    assert_eq!(heartbeat("web-1").await.expect("an instance"), ["service:web-1"]);
    assert_eq!(heartbeat("service:web-2").await.expect("a check"), ["service:web-2"]);
    assert_eq!(heartbeat("web").await.expect("a service"), ["service:web-1", "service:web-2"]);
    assert!(heartbeat("nope").await.expect_err("unknown").is_unknown());
}

/// Waits until `agent` has got `count` more heartbeats from holders.
async fn more_heartbeats(agent: &TestAgent, count: usize) {
    let heartbeats = || agent.asked("PUT /v1/shoal/holders/");
    let enough = heartbeats() + count;
    until(|| heartbeats() >= enough).await;
}

async fn until(mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within_20_seconds(wait).await;
}

/// An instance that sends a heartbeat every 20 ms.
fn web() -> Service {
    Service::new("web").port(8080).ttl("60ms")
}

#[tokio::test]
async fn keep_alive_sends_heartbeats_until_it_is_closed_or_dropped() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    let kept = shoal.keep_alive(web()).await.expect("registers");
    assert_eq!(kept.id(), "web");
    more_heartbeats(&agent, 3).await;
    kept.close().await.expect("deregisters");
    assert_eq!(agent.local().services.len(), 0);

    let kept = shoal.keep_alive(web()).await.expect("registers");
    assert_eq!(agent.local().services.len(), 1);
    drop(kept);
    until(|| agent.local().services.is_empty()).await;
}

#[tokio::test]
async fn instance_stays_until_the_last_keep_alive_is_closed() {
    let agent = TestAgent::start();
    // A holder counts only while its heartbeats are in time.
    let web = || web().ttl("1m");
    let (old, new) = (client(&agent).keep_alive(web()).await, client(&agent).keep_alive(web()).await);
    old.expect("registers").close().await.expect("leaves the instance to the other");
    assert_eq!(agent.local().services.len(), 1);
    new.expect("registers").close().await.expect("deregisters");
    assert_eq!(agent.local().services.len(), 0);
}

#[tokio::test]
async fn keep_alive_registers_again_after_the_agent_lost_the_instance() {
    let agent = TestAgent::start();
    let kept = client(&agent).keep_alive(web()).await.expect("registers");
    agent.restart_empty();
    until(|| agent.local().services.len() == 1).await;
    agent.stop();
    assert!(kept.close().await.expect_err("no agent is running").is_unreachable());
}

#[tokio::test]
async fn keep_alive_fails_if_the_server_lacks_the_route_for_claims() {
    let agent = TestAgent::start();
    agent.set_claim_status(Some(404));
    let error = client(&agent).keep_alive(web()).await.expect_err("is refused").to_string();
    let socket = agent.socket().display().to_string();
    assert!(error.contains(&socket) && error.contains("expected a Shoal agent of version 0.8.0"), "{error}");
    assert_eq!(agent.asked(""), 1);
}

#[tokio::test]
async fn keep_alive_keeps_claiming_after_a_404() {
    let agent = TestAgent::start();
    let kept = client(&agent).keep_alive(web()).await.expect("registers");
    agent.set_claim_status(Some(404));
    agent.restart_empty();
    more_heartbeats(&agent, 3).await;
    assert_eq!(agent.local().services.len(), 0);
    agent.set_claim_status(None);
    until(|| agent.local().services.len() == 1).await;
    kept.close().await.expect("deregisters");
}

#[tokio::test]
async fn client_waits_once_for_an_agent_that_has_answered() {
    use futures_util::FutureExt as _;
    let agent = TestAgent::start();
    let shoal = client(&agent);
    shoal.resolve("web").await.expect("answers");
    agent.stop();
    let mut lookup = std::pin::pin!(shoal.resolve("web"));
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut lookup).await.is_err());
    agent.restart();
    lookup.await.expect("has waited");

    agent.stop();
    assert!(shoal.resolve("web").await.is_err());
    assert!(matches!(shoal.resolve("web").now_or_never(), Some(Err(Error::NoAgent { .. }))));
}

#[tokio::test]
async fn release_that_a_stopping_agent_refuses_is_repeated() {
    let agent = TestAgent::start();
    let kept = client(&agent).keep_alive(web()).await.expect("registers");
    agent.refuse_releases(3);
    kept.close().await.expect("the fourth try succeeds");
    assert_eq!(agent.local().services.len(), 0);
}

#[tokio::test]
async fn agent_that_does_not_answer_delays_close_by_two_seconds() {
    let agent = TestAgent::start();
    let kept = client(&agent).keep_alive(web()).await.expect("registers");
    agent.stop();
    // It accepts connections, and never reads from them.
    let _silent = std::os::unix::net::UnixListener::bind(agent.socket()).expect("the path is free");
    let e = within_20_seconds(kept.close()).await.expect_err("there is no answer");
    assert!(matches!(&e, Error::Timeout { after, .. } if after.as_secs() == 2), "{e}");
}

#[tokio::test]
async fn keep_alive_leaves_a_deregistered_instance_alone_across_restarts_of_the_agent() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    let kept = shoal.keep_alive(web()).await.expect("registers");
    // The agent keeps the instance, so no heartbeat fails.
    agent.restart();
    more_heartbeats(&agent, 3).await;
    shoal.deregister("web").await.expect("is registered");
    more_heartbeats(&agent, 3).await;
    agent.restart();
    more_heartbeats(&agent, 3).await;
    assert_eq!(agent.local().services.len(), 0);
    kept.close().await.expect("there is nothing to do");
}

#[tokio::test]
async fn chooses_an_instance() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    assert_eq!(shoal.choose("web").await.expect("answers"), None);
    shoal.register(Service::new("web").port(8080)).await.expect("registers");
    let chosen = shoal.choose("web").await.expect("answers").expect("there is one");
    assert_eq!((chosen.id.as_str(), chosen.port), ("web", 8080));
}

#[tokio::test]
async fn instance_without_a_weight_is_never_chosen_and_does_not_affect_the_choice() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    for (id, status, chosen) in [
        ("down", CheckStatus::Critical, None),
        ("slow", CheckStatus::Warning, Some("slow")),
        ("well", CheckStatus::Passing, Some("well")),
    ] {
        shoal.register(Service::new("web").id(id).ttl("1m").status(status)).await.expect("registers");
        for ranked in shoal.ranked("web", &Query::default(), None).await.expect("answers") {
            assert_eq!(ranked.weight.is_none(), ranked.instance.service.id == "down");
        }
        for _ in 0..20 {
            let endpoint = shoal.choose("web").await.expect("answers");
            assert_eq!(endpoint.map(|endpoint| endpoint.id).as_deref(), chosen);
        }
    }
}

#[tokio::test]
async fn reconnects_after_the_agent_restarts() {
    let agent = agent_of_two();
    let shoal = client(&agent);
    shoal.register(Service::new("web").port(8080)).await.expect("registers");
    for _ in 0..3 {
        agent.restart();
        assert_eq!(shoal.resolve("web").await.expect("asks again").len(), 1);
    }
    agent.stop();
    let e = shoal.members().await.expect_err("no agent is running");
    assert!(
        matches!(&e, Error::NoAgent { path, .. } if *path == agent.socket().display().to_string()),
        "{e}"
    );
    agent.restart();
    assert_eq!(shoal.members().await.expect("back").len(), 2);
}

#[tokio::test]
async fn concurrent_calls_succeed() {
    let agent = agent_of_two();
    let shoal = client(&agent);
    let calls = (0..16).map(|_| {
        let shoal = shoal.clone();
        tokio::spawn(async move { shoal.members().await })
    });
    for call in calls.collect::<Vec<_>>() {
        assert_eq!(call.await.expect("no panic").expect("answers").len(), 2);
    }
}

#[tokio::test]
async fn encodes_special_characters_in_ids() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    let odd = "a/b c?d=1&é%#";
    shoal
        .register(Service::new("odd").id(odd).ttl("5s"))
        .await
        .expect("registers")
        .heartbeat()
        .await
        .expect("heartbeat succeeds");
    shoal.deregister(odd).await.expect("deregisters");
    assert_eq!(agent.local().services.len(), 0);
}

#[tokio::test]
async fn returns_the_agents_error_text() {
    let agent = TestAgent::start();
    let e = client(&agent).deregister("nope").await.expect_err("unknown");
    assert!(matches!(&e, Error::Api { status: 404, message } if message.contains("nope")), "{e}");
}

fn snapshot(index: u64) -> String {
    format!("id: {index}\nevent: snapshot\ndata: {{\"index\":{index},\"members\":[],\"instances\":[]}}\n\n")
}

fn change(index: u64) -> String {
    format!("id: {index}\nevent: change\ndata: {{\"index\":{index},\"kind\":\"check\"}}\n\n")
}

/// Returns the indexes of the next `count` snapshots and changes. Those of snapshots are negative.
async fn next_indexes(watch: &mut Watch, count: usize) -> Vec<i64> {
    let mut indexes = Vec::new();
    while indexes.len() < count {
        match within_20_seconds(watch.next()).await.expect("the watch continues").expect("no error") {
            WatchEvent::Snapshot(snapshot) => indexes.push(-i64::try_from(snapshot.index).expect("small")),
            WatchEvent::Change(change) => indexes.push(i64::try_from(change.index).expect("small")),
            _ => {}
        }
    }
    indexes
}

#[tokio::test]
async fn watch_resumes_after_the_last_event_without_repeats() {
    let agent = TestAgent::start();
    agent.script_watches([
        Script::Broken(snapshot(10) + &change(11) + &change(12)),
        Script::Broken(change(12) + ": still here\n\n" + &change(13)),
        Script::Open(snapshot(5) + &change(6)),
    ]);
    let mut watch = client(&agent).watch("web").await.expect("opens");
    assert_eq!(next_indexes(&mut watch, 6).await, [-10, 11, 12, 13, -5, 6]);
    assert_eq!(agent.resumed_from(), [None, Some("12".to_owned()), Some("13".to_owned())]);
}

#[tokio::test]
async fn watch_begins_anew_after_it_missed_changes() {
    let agent = TestAgent::start();
    agent.script_watches([
        Script::Open(snapshot(10) + &change(11) + "event: gone\n\n"),
        Script::Broken(snapshot(20)),
        Script::Open("id: 21\nevent: change\ndata: not json\n\n".to_owned()),
        Script::Open(snapshot(30)),
    ]);
    let mut watch = client(&agent).watch_all().await.expect("opens");
    assert_eq!(next_indexes(&mut watch, 4).await, [-10, 11, -20, -30]);
    assert_eq!(agent.resumed_from(), [None, None, Some("20".to_owned()), None]);
}

#[tokio::test]
async fn watch_survives_an_agent_restart() {
    let agent = TestAgent::start();
    let mut watch = client(&agent).watch_all().await.expect("opens");
    let first = next_indexes(&mut watch, 1).await[0];
    agent.stop();
    assert!(matches!(within_20_seconds(watch.next()).await, Some(Ok(WatchEvent::Interrupted(_)))));
    agent.restart();
    assert!(matches!(within_20_seconds(watch.next()).await, Some(Ok(WatchEvent::Resumed))));
    let second = next_indexes(&mut watch, 1).await[0];
    assert!(second < first && first < 0, "two snapshots with rising indexes: {first}, {second}");
}

#[tokio::test]
async fn opening_a_watch_fails_without_an_agent() {
    let agent = TestAgent::start();
    agent.stop();
    assert!(matches!(client(&agent).watch("web").await, Err(Error::NoAgent { .. })));
}

#[tokio::test]
async fn balancer_follows_a_service_and_avoids_an_instance_unless_it_is_the_last() {
    let agent = TestAgent::start();
    let shoal = client(&agent);
    let web = shoal.follow("web").await.expect("follows");
    let has = async |count: usize| {
        while web.endpoints().len() != count {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert_eq!(web.choose(), None);
    for port in [1, 2] {
        shoal.register(Service::new("web").id(format!("web-{port}")).port(port)).await.expect("registers");
    }
    within_20_seconds(has(2)).await;
    let [failed, other] = web.endpoints().try_into().expect("are two");
    web.avoid(&failed, Duration::MAX);
    web.avoid(&other, Duration::ZERO);
    assert!((0..50).all(|_| web.choose().as_ref() == Some(&other)));
    shoal.deregister(&other.id).await.expect("deregisters");
    within_20_seconds(has(1)).await;
    assert_eq!(web.choose(), Some(failed));
}
