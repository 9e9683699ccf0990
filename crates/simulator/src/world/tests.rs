//! Tests of faults, and of how the world and the oracle record them.

use super::*;
use crate::calls::{Reach, Surroundings};
use crate::core::{Agent, Config};
use crate::model::ValueKey;
use crate::scenario::cluster;
use crate::{Action, Caller, DepartureKind, HostileKind, Scenario};
use crate::{Impairment, Links};
use bytes::Bytes;

fn settled(count: usize) -> World {
    let mut world = World::new("world", 1, Conditions::default());
    let hosts: Vec<HostId> =
        cluster(count, &Config::default()).into_iter().map(|spec| world.add_host(spec)).collect();
    for host in hosts {
        world.start(host);
    }
    world.run_for(Duration::from_secs(25));
    assert_eq!(world.converged(), Ok(()));
    world.reset_metrics();
    world
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

#[test]
fn detection_of_a_paused_node_is_measured_until_the_pause_ends() {
    let mut world = settled(5);
    world.pause(HostId(2));
    world.block(HostId(2));
    assert!(!world.is_live(HostId(2)) && world.is_faulty(HostId(2)));
    world.run_for(secs(30));
    world.resume(HostId(2));
    assert!(!world.is_live(HostId(2)), "still blocked");
    world.unblock(HostId(2));
    assert!(world.is_live(HostId(2)));
    world.run_for(secs(20));
    let metrics = world.metrics();
    let [departure] = &metrics.departures[..] else { panic!("{:?}", metrics.departures) };
    assert_eq!((departure.kind, departure.observers), (DepartureKind::Silenced, 4));
    assert_eq!(metrics.full_silenced().len(), 1);
    let about = metrics.verdicts.iter().filter(|v| v.subject == HostId(2));
    assert!(about.clone().all(|v| v.subject_faulty && !v.observer_faulty && v.excused));
    assert_eq!(about.count(), 4);
    assert!(metrics.false_failures.is_empty());
    let cycles = metrics.oscillations.iter().filter(|((_, subject), _)| *subject == HostId(2));
    assert_eq!(cycles.map(|(_, count)| *count).collect::<Vec<u32>>(), [1; 4]);
    assert_eq!(world.converged(), Ok(()));
}

#[test]
fn values_of_a_node_are_seen_until_its_process_ends() {
    let mut world = settled(3);
    let key = ValueKey::new("shard/7").expect("valid");
    let seen = |world: &mut World, by: HostId| {
        let now = world.now();
        let agent = world.engine.host(by).process.as_ref().and_then(HostProgram::agent).expect("it runs");
        let view = world.value_views.window(by, agent, now).view();
        view.value("n1", key.as_str()).map(|value| value.bytes().to_vec())
    };
    world.put_value(HostId(1), &key, Some(Bytes::from_static(b"mine"))).expect("accepted");
    world.run_for(secs(1));
    world.verify();
    assert_eq!(seen(&mut world, HostId(2)).as_deref(), Some(&b"mine"[..]));
    world.crash(HostId(1));
    world.run_for(secs(20));
    assert_eq!(seen(&mut world, HostId(2)), None);
    world.start(HostId(1));
    assert_eq!(world.run_until_converged(secs(10)).err(), None);
    world.verify();
    assert_eq!(seen(&mut world, HostId(2)), None);
}

#[test]
#[should_panic(expected = "shows values")]
fn missing_value_is_a_violation() {
    let mut world = settled(3);
    let key = ValueKey::new("shard/7").expect("valid");
    world.put_value(HostId(1), &key, Some(Bytes::from_static(b"mine"))).expect("accepted");
    // No time passes, so the other agents do not know the value yet.
    world.verify();
}

/// Makes a change at an agent whose events nobody reads, so that the world does not learn of the change.
fn unreported(change: impl FnOnce(&mut Agent, Instant)) {
    let mut world = settled(3);
    let now = world.now();
    let agent = world.engine.process_mut(HostId(1)).and_then(HostProgram::agent_mut);
    change(agent.expect("it runs"), now);
    world.verify();
}

#[test]
#[should_panic(expected = "but never reported it")]
fn unreported_entry_is_a_violation() {
    let key = ValueKey::new("shard/7").expect("valid");
    unreported(|agent, now| agent.put_value(&key, Some(Bytes::from_static(b"mine")), now).expect("accepted"));
}

#[test]
#[should_panic(expected = "but last reported")]
fn unreported_change_of_an_entry_is_a_violation() {
    let tags = std::iter::once(("zone".to_owned(), "b".to_owned())).collect();
    unreported(|agent, now| agent.set_tags(tags, now).expect("valid"));
}

#[test]
fn programs_go_on_without_the_agent_and_end_with_the_power() {
    let mut world = World::new("world", 1, Conditions::default());
    let hosts: Vec<HostId> = cluster(2, &Config::default())
        .into_iter()
        .map(|spec| {
            let services = vec![crate::scenario::service_without_check("web", "web")];
            world.add_host(NodeSpec { services, ..spec })
        })
        .collect();
    world.settle(&hosts);
    let at = SocketAddr::new(world.addr(HostId(1)).ip(), 8_080);
    let reach = |world: &World| world.reach(HostId(0), at);
    let open = Reach::Open(HostId(1), Instant::START);
    world.crash(HostId(1));
    assert_eq!(reach(&world), open);
    let cut = world.partition(&[&[HostId(0)], &[HostId(1)]]);
    assert_eq!(reach(&world), Reach::Cut);
    world.lift(cut);
    world.end_programs(HostId(1), Some("other"));
    assert_eq!(reach(&world), open);
    world.end_programs(HostId(1), Some("web"));
    assert_eq!(reach(&world), Reach::Refused);
    world.start_programs(HostId(1), None);
    assert_eq!(reach(&world), open);
    world.power_off(HostId(1));
    assert_eq!(reach(&world), Reach::Dead);
}

#[test]
fn callers_change_nothing_at_the_agents() {
    let scenario = Scenario::new("callers")
        .nodes(4, &Config::default(), Duration::from_millis(50))
        .services_each(1)
        .at(secs(10), Action::Crash(HostId(2)));
    let caller = Caller {
        service: "web".to_owned(),
        hosts: vec![HostId(0), HostId(1)],
        per_s: 50.0,
        from: secs(1),
        lasts: secs(50),
        timeout: secs(1),
        retries: 1,
        retry_after: Duration::from_millis(100),
        remembers: Duration::ZERO,
    };
    let (without, with) = (scenario.clone().run(1), scenario.clone().caller(caller.clone()).run(1));
    assert_eq!((&without.traffic, &without.metrics), (&with.traffic, &with.metrics));
    assert!(without.requests.is_none() && without.figure("requests").is_none());
    assert!(with.requests.is_some_and(|requests| requests.all() > 2_000));
    assert_eq!(
        with.trace_hash,
        scenario.caller(caller).run(1).trace_hash,
        "the same seed, the same requests"
    );
}

#[test]
fn paused_nodes_are_not_observers_of_each_other() {
    let mut world = settled(6);
    world.pause(HostId(1));
    world.pause(HostId(2));
    world.run_for(secs(30));
    let metrics = world.metrics();
    let observers: Vec<usize> = metrics.departures.iter().map(|d| d.observers).collect();
    assert_eq!(observers, [4, 4]);
    assert_eq!(metrics.full_silenced().len(), 2);
}

#[test]
fn crashed_nodes_are_not_observers_of_each_other() {
    let mut world = settled(6);
    world.crash(HostId(1));
    world.crash(HostId(2));
    world.run_for(secs(30));
    let observers: Vec<usize> = world.metrics().departures.iter().map(|d| d.observers).collect();
    assert_eq!(observers, [4, 4]);
    assert_eq!(world.metrics().full_detection().len(), 2);
    assert_eq!(world.members_alive_min(), Some(4));
    // The two changes may come in one batch or in two, depending on when each node was probed.
    assert!(world.metrics().batches.values().all(|b| (1..=2).contains(b)), "{:?}", world.metrics().batches);
}

#[test]
fn starvation_applies_to_a_new_process_on_the_host() {
    let mut world = settled(3);
    world.starve(HostId(1), 0.5, Duration::from_millis(5));
    world.restart(HostId(1));
    assert!(world.is_starved(HostId(1)) && !world.is_live(HostId(1)));
    world.run_for(secs(10));
    world.feed(HostId(1));
    world.run_for(secs(10));
    assert!(world.is_live(HostId(1)));
    assert_eq!(world.converged(), Ok(()));
}

#[test]
fn impairment_marks_affected_hosts_and_minorities_as_faulty() {
    let faulty = |links: Links| {
        let mut world = settled(5);
        world.impair(&links, Impairment::loss(0.1));
        world.hosts().filter(|h| world.is_faulty(*h)).map(HostId::index).collect::<Vec<usize>>()
    };
    let hosts = |ids: &[usize]| ids.iter().copied().map(HostId).collect::<Vec<HostId>>();
    assert_eq!(faulty(Links::Into(hosts(&[3]))), [3]);
    assert_eq!(faulty(Links::OneWay(hosts(&[0]), hosts(&[4]))), [0, 4]);
    assert_eq!(faulty(Links::Between(vec![hosts(&[0, 1])])), [0, 1]);
    assert_eq!(faulty(Links::Between(vec![hosts(&[0, 1, 2])])), [3, 4]);
    assert_eq!(faulty(Links::Between(vec![hosts(&[0, 1]), hosts(&[2, 3])])), [0, 1, 2, 3, 4]);
}

#[test]
fn logged_error_ends_the_run_and_names_the_replay_command() {
    let scenario = || {
        Scenario::new("errors")
            .nodes(2, &Config::default(), Duration::from_millis(10))
            .lasts(secs(5))
            .replayed_by("shoal simulate errors.toml --seed {seed}")
    };
    assert!(scenario().try_run(3).is_ok());
    let errors = Errors::default();
    let mut world = World::new("errors", 3, Conditions::default())
        .watching(errors.clone())
        .replayed_by("shoal simulate errors.toml --seed 3".to_owned());
    for spec in cluster(1, &Config::default()) {
        let host = world.add_host(spec);
        world.start(host);
    }
    tracing::subscriber::with_default(errors, || tracing::error!(timers = 0, "no probe is scheduled"));
    let run = std::panic::AssertUnwindSafe(|| world.run_for(secs(5)));
    let payload = std::panic::catch_unwind(run).expect_err("the error is noticed");
    let text = payload.downcast_ref::<String>().expect("a message");
    assert!(text.contains("n0 (HostId(0)) logged an error: no probe is scheduled timers=0"), "{text}");
    assert!(text.ends_with("\nreplay: shoal simulate errors.toml --seed 3"), "{text}");
}

#[test]
fn hostile_senders_stop_at_the_end_of_their_time() {
    for kind in [HostileKind::Random, HostileKind::Mutated, HostileKind::Replayed, HostileKind::OtherCluster]
    {
        let mut world = settled(3);
        let (every, lasts) = (Duration::from_millis(10), secs(5));
        world.act(&Action::Hostile { target: HostId(1), kind, every, lasts });
        world.run_for(secs(3));
        let dropped =
            |world: &World| -> u64 { world.stats(HostId(1)).map_or(0, |s| s.dropped.values().sum()) };
        let during = dropped(&world);
        assert!(during > 0 || kind == HostileKind::Replayed, "{kind:?}");
        world.run_for(secs(3));
        let after = dropped(&world);
        world.run_for(secs(10));
        assert_eq!(dropped(&world), after, "{kind:?}");
        assert_eq!(world.converged(), Ok(()));
    }
}
