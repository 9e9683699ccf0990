//! Checks that agents run, and when they lead to the removal of an instance.

use super::*;
use CheckStatus::{Critical, Passing};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::sync::Arc;

const MINUTE: Duration = Duration::from_secs(60);

fn definition(id: &str, service: Option<&str>, kind: CheckKind) -> CheckDefinition {
    CheckDefinition {
        deregister_critical_after: service.map(|_| MINUTE),
        ..CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            service.map(|s| InstanceId::new(s).expect("valid")),
            kind,
        )
    }
}

fn probe() -> CheckKind {
    CheckKind::ActiveCheck(Arc::new(ActiveCheck {
        target: CheckTarget::Tcp { address: "127.0.0.1:1".to_owned(), tls: None },
        interval: Duration::from_secs(20),
        timeout: Duration::from_secs(10),
        successes_before_passing: 1,
        failures_before_warning: 1,
        failures_before_critical: 1,
        output_bytes_max: 4_096,
    }))
}

fn with_checks(id: &str, checks: Vec<CheckDefinition>) -> LocalCommand {
    let LocalCommand::RegisterService { mut definition, .. } = service(id) else { unreachable!() };
    definition.checks = checks;
    LocalCommand::RegisterService { definition, replace_existing_checks: false }
}

fn apply(net: &mut Net, command: &LocalCommand) {
    net.with(1, |a, now| a.apply(command, now)).expect("accepted");
}

/// Ends all requested runs with this status. Returns their number.
fn answer(net: &mut Net, status: CheckStatus) -> usize {
    let mut runs = Vec::new();
    for (_, event) in std::mem::take(&mut net.events) {
        if let Event::CheckDue { id, number, .. } = event {
            runs.push((id, number));
        }
    }
    for (id, number) in &runs {
        net.with(1, |a, now| a.handle_finding(id, *number, status, "an answer", now));
    }
    runs.len()
}

/// Lets time pass, and ends every run with this status.
fn pass(net: &mut Net, time: Duration, status: CheckStatus) {
    let end = net.now + time;
    while net.now < end {
        net.run(Duration::from_millis(500).min(end.since(net.now)));
        answer(net, status);
    }
}

fn is_registered(net: &Net, id: &str) -> bool {
    net.agent(1).local().services.contains_key(id)
}

#[test]
fn instance_is_removed_when_its_check_was_critical_for_long_enough() {
    let mut net = Net::of(1);
    apply(&mut net, &with_checks("web", vec![definition("http", Some("web"), probe())]));
    // The first run does not end, so nothing is known about the instance.
    net.run(3 * MINUTE);
    assert!(is_registered(&net, "web"));
    assert_eq!(answer(&mut net, Critical), 1);
    pass(&mut net, MINUTE - Duration::from_secs(1), Critical);
    assert!(is_registered(&net, "web"));
    pass(&mut net, Duration::from_secs(2), Critical);
    assert!(!is_registered(&net, "web"));
}

#[test]
fn registering_again_restarts_the_time_until_removal() {
    let mut net = Net::of(1);
    let kinds = [("http", probe()), ("ttl", CheckKind::Ttl { ttl: Duration::from_secs(5) })];
    for (id, kind) in kinds {
        let register = with_checks("web", vec![definition(id, Some("web"), kind)]);
        apply(&mut net, &register);
        pass(&mut net, Duration::from_secs(50), Critical);
        assert!(is_registered(&net, "web"), "{id}");
        apply(&mut net, &register);
        pass(&mut net, Duration::from_secs(50), Critical);
        assert!(is_registered(&net, "web"), "{id}");
        pass(&mut net, Duration::from_secs(40), Critical);
        assert!(!is_registered(&net, "web"), "{id}");
    }
}

#[test]
fn critical_alias_check_removes_its_instance() {
    let mut net = Net::of(1);
    apply(&mut net, &service("db"));
    let of_db = Alias { node: None, service: Some(InstanceId::new("db").expect("valid")) };
    let register =
        with_checks("web", vec![definition("of-db", Some("web"), CheckKind::Alias(Arc::new(of_db)))]);
    apply(&mut net, &register);
    apply(&mut net, &LocalCommand::DeregisterService(InstanceId::new("db").expect("valid")));
    pass(&mut net, Duration::from_secs(50), Passing);
    apply(&mut net, &register);
    pass(&mut net, Duration::from_secs(50), Passing);
    assert!(is_registered(&net, "web"));
    pass(&mut net, Duration::from_secs(11), Passing);
    assert!(!is_registered(&net, "web"));
}

#[test]
fn node_check_counts_once_it_has_a_result() {
    let mut net = Net::of(2);
    net.run(Duration::from_secs(3));
    let known = |net: &Net, id: &str| {
        let entry = net.agent(2).entry(key(1), &EntryKey::Check(CheckId::new(id).expect("valid")));
        match entry {
            Some((_, _, Entry::Check(check))) => Some(check.status),
            _ => None,
        }
    };
    apply(&mut net, &service("db"));
    let of_db = Alias { node: None, service: Some(InstanceId::new("db").expect("valid")) };
    apply(
        &mut net,
        &with_checks("web", vec![definition("of-db", Some("web"), CheckKind::Alias(of_db.into()))]),
    );
    let checks = [("disk", probe()), ("beat", CheckKind::Ttl { ttl: Duration::from_secs(10) })];
    for (id, kind) in checks {
        apply(&mut net, &LocalCommand::RegisterCheck(Box::new(definition(id, None, kind))));
    }
    net.run(Duration::from_secs(2));
    assert_eq!((known(&net, "disk"), known(&net, "beat")), (None, None));
    assert_eq!(known(&net, "of-db"), Some(Passing));
    answer(&mut net, Critical);
    net.run(Duration::from_secs(1));
    assert_eq!((known(&net, "disk"), known(&net, "of-db")), (Some(Critical), Some(Critical)));
    // A missing heartbeat is a result as well, once the TTL is over.
    net.run(Duration::from_secs(10));
    assert_eq!(known(&net, "beat"), Some(Critical));
    let told = CheckDefinition { initial_status: Some(Critical), ..definition("told", None, probe()) };
    apply(&mut net, &LocalCommand::RegisterCheck(Box::new(told)));
    net.run(Duration::from_millis(100));
    assert_eq!(known(&net, "told"), Some(Critical), "its caller said so");
}

/// The status, output and version of a check of the first node, as another node has it.
fn seen(net: &Net, by: u16, id: &str) -> Option<(CheckStatus, String, Version)> {
    match net.agent(by).entry(key(1), &EntryKey::Check(CheckId::new(id).expect("valid"))) {
        Some((_, version, Entry::Check(check))) => Some((check.status, check.output, version)),
        _ => None,
    }
}

fn report(net: &mut Net, id: &str, status: CheckStatus, output: &str) {
    let id = CheckId::new(id).expect("valid");
    apply(net, &LocalCommand::UpdateCheck { id, status, output: output.to_owned() });
}

fn add_beats(net: &mut Net, ids: impl IntoIterator<Item = String>) {
    for id in ids {
        let beat = definition(&id, None, CheckKind::Ttl { ttl: Duration::from_secs(3_600) });
        apply(net, &LocalCommand::RegisterCheck(Box::new(beat)));
    }
}

#[test]
fn other_nodes_learn_the_new_reason_of_a_failing_check_within_a_minute() {
    let mut net = Net::of(3);
    add_beats(&mut net, ["disk".to_owned()]);
    report(&mut net, "disk", Critical, "connection refused");
    net.run(Duration::from_secs(5));
    report(&mut net, "disk", Critical, "the disk is full");
    let current = net.agent(1).current_check(&CheckId::new("disk").expect("valid"));
    assert_eq!(
        current.map(|check| check.output).as_deref(),
        Some("the disk is full"),
        "the local host sees it at once"
    );
    let has_reason =
        |net: &Net| seen(net, 3, "disk").is_some_and(|(_, output, _)| output == "the disk is full");
    assert!(!has_reason(&net));
    net.until(MINUTE, has_reason);
    report(&mut net, "disk", Passing, "");
    net.run(Duration::from_secs(5));
    let passing = seen(&net, 3, "disk");
    report(&mut net, "disk", Passing, "17 % used");
    net.run(3 * MINUTE);
    assert_eq!(seen(&net, 3, "disk"), passing, "the output of a passing check is not sent");
}

/// A table that changes in the first moments is pulled again by every member.
#[test]
fn first_output_of_a_check_waits_after_a_restart() {
    let mut net = Net::of(2);
    apply(&mut net, &with_checks("web", vec![definition("c", Some("web"), probe())]));
    net.run(Duration::from_secs(1));
    let before = seen(&net, 2, "c");
    let local = net.agent(1).local().clone();
    let again = Agent::new(identity(1, 2_000), Config::default(), local, vec![addr(2)], 7, net.now);
    net.agents.insert(addr(1), again);
    net.drain(addr(1));
    pass(&mut net, Duration::from_secs(15), Critical);
    assert_eq!(seen(&net, 2, "c").map(|(_, output, _)| output), Some(String::new()), "it was {before:?}");
    pass(&mut net, Duration::from_secs(30), Critical);
    assert_eq!(seen(&net, 2, "c").map(|(_, output, _)| output).as_deref(), Some("an answer"));
}

#[test]
fn output_that_changes_every_second_is_sent_twice_a_minute() {
    let mut net = Net::of(2);
    add_beats(&mut net, ["clock".to_owned()]);
    report(&mut net, "clock", Critical, "0 s late");
    net.run(Duration::from_secs(5));
    let (_, _, before) = seen(&net, 2, "clock").expect("it is known");
    for second in 1..=600 {
        report(&mut net, "clock", Critical, &format!("{second} s late"));
        net.run(Duration::from_secs(1));
    }
    let (_, _, after) = seen(&net, 2, "clock").expect("it is known");
    assert!((15..=30).contains(&(after.0 - before.0)), "{} writes in 10 minutes", after.0 - before.0);
}

#[test]
fn many_outputs_are_sent_slowly() {
    const CHECKS: u64 = 2_000;
    let mut net = Net::of(3);
    add_beats(&mut net, (0..CHECKS).map(|n| format!("c{n}")));
    let fail = |net: &mut Net, second: u64| {
        (0..CHECKS).for_each(|n| report(net, &format!("c{n}"), Critical, &format!("{second} s late")));
    };
    let written =
        |net: &Net| (0..CHECKS).filter_map(|n| seen(net, 2, &format!("c{n}"))).map(|(_, _, v)| v.0).max();
    fail(&mut net, 0);
    net.run(Duration::from_secs(10));
    let before = written(&net).expect("they are known");
    for second in 1..=12 {
        fail(&mut net, second);
        net.run(Duration::from_secs(10));
    }
    let writes = written(&net).expect("they are known") - before;
    assert!((CHECKS / 4..120 * 60).contains(&writes), "{writes} writes in 2 minutes");
}

/// Makes the definition files define `web` with this check.
fn define(net: &mut Net, check: CheckDefinition) {
    let LocalCommand::RegisterService { mut definition, .. } = service("web") else { unreachable!() };
    definition.checks = vec![check];
    let files = FileDefinitions { services: vec![*definition], checks: Vec::new() };
    apply(net, &LocalCommand::TakeFiles(Arc::new(files)));
}

#[test]
fn removed_instance_of_a_definition_file_returns_when_its_check_passes() {
    let mut net = Net::of(2);
    let check = definition("tcp", Some("web"), probe());
    define(&mut net, check.clone());
    let is_listed = |net: &Net| Net::has_service(net.agent(2), 1, "web") && seen(net, 2, "tcp").is_some();
    pass(&mut net, MINUTE - Duration::from_secs(5), Critical);
    assert!(is_listed(&net));
    pass(&mut net, Duration::from_secs(25), Critical);
    assert!(!is_listed(&net) && is_registered(&net, "web"));
    // Neither a reload nor a restart of the agent brings it back.
    define(&mut net, check.clone());
    pass(&mut net, 2 * MINUTE, Critical);
    assert!(!is_listed(&net) && is_registered(&net, "web"));
    let local = net.agent(1).local().clone();
    let restarted = Agent::new(identity(1, 2_000), Config::default(), local, vec![addr(2)], 7, net.now);
    net.agents.insert(addr(1), restarted);
    pass(&mut net, 2 * MINUTE, Critical);
    assert!(!is_listed(&net) && is_registered(&net, "web"));
    pass(&mut net, Duration::from_secs(25), Passing);
    assert!(is_listed(&net), "no reload was needed");
    assert_eq!(seen(&net, 2, "tcp").map(|(status, ..)| status), Some(Passing));
    // It can be removed again.
    pass(&mut net, 2 * MINUTE, Critical);
    assert!(!is_listed(&net));
    // Without the check, nothing speaks against the instance.
    define(&mut net, CheckDefinition { deregister_critical_after: None, ..check });
    net.run(Duration::from_secs(1));
    assert!(is_listed(&net));
}

#[test]
fn heartbeat_brings_back_a_removed_instance_of_a_definition_file() {
    let mut net = Net::of(2);
    define(&mut net, definition("beat", Some("web"), CheckKind::Ttl { ttl: Duration::from_secs(10) }));
    net.run(3 * MINUTE);
    assert!(!Net::has_service(net.agent(2), 1, "web"));
    report(&mut net, "beat", Passing, "");
    net.run(Duration::from_secs(1));
    assert!(Net::has_service(net.agent(2), 1, "web"));
}

#[test]
fn caller_can_replace_or_remove_a_removed_instance_of_a_definition_file() {
    let mut net = Net::of(2);
    let check = definition("tcp", Some("web"), probe());
    define(&mut net, check.clone());
    pass(&mut net, 2 * MINUTE, Critical);
    assert!(!Net::has_service(net.agent(2), 1, "web"));
    let check = CheckDefinition { initial_status: Some(Passing), ..check };
    apply(&mut net, &with_checks("web", vec![check.clone()]));
    net.run(Duration::from_secs(1));
    assert_eq!(seen(&net, 2, "tcp").map(|(status, ..)| status), Some(Passing), "as for a new instance");
    pass(&mut net, 2 * MINUTE, Critical);
    assert!(!is_registered(&net, "web"), "it belongs to the caller now");
    define(&mut net, CheckDefinition { initial_status: None, ..check });
    pass(&mut net, 2 * MINUTE, Critical);
    apply(&mut net, &LocalCommand::DeregisterService(InstanceId::new("web").expect("valid")));
    assert!(!is_registered(&net, "web"));
    pass(&mut net, MINUTE, Passing);
    assert!(!Net::has_service(net.agent(2), 1, "web"));
}

#[test]
fn result_counts_only_for_the_port_and_target_that_it_measured() {
    for seed in shoal_testkit::seeds(0..20) {
        let (mut rng, mut net) = (SmallRng::seed_from_u64(seed), Net::of(1));
        let (mut subject, mut has_passed) = ((0, 0), false);
        for step in 0..50 {
            let (port, target) = (rng.random_range(80..82), rng.random_range(80..82));
            let CheckKind::ActiveCheck(mut active) = probe() else { unreachable!() };
            Arc::make_mut(&mut active).target =
                CheckTarget::Tcp { address: format!("127.0.0.1:{target}"), tls: None };
            Arc::make_mut(&mut active).timeout = Duration::from_secs(rng.random_range(1..3));
            let mut command =
                with_checks("web", vec![definition("c", Some("web"), CheckKind::ActiveCheck(active))]);
            let LocalCommand::RegisterService { definition, .. } = &mut command else { unreachable!() };
            definition.service.port = port;
            definition.service.tags = vec![step.to_string()];
            apply(&mut net, &command);
            has_passed &= std::mem::replace(&mut subject, (port, target)) == subject;
            if rng.random() {
                pass(&mut net, Duration::from_secs(1), Passing);
                has_passed = true;
            }

            assert_eq!(published_status(&net, 1) == Passing, has_passed, "seed {seed}, step {step}");
        }
    }
}

/// The status of the check `c` of a node, as agent 1 has it.
fn published_status(net: &Net, of: u16) -> CheckStatus {
    let entry = net.agent(1).entry(key(of), &EntryKey::Check(CheckId::new("c").expect("valid")));
    let Some((.., Entry::Check(check))) = entry else { panic!("{entry:?}") };
    check.status
}

#[test]
fn damping_leaves_half_of_the_weight_however_checks_flap() {
    for seed in shoal_testkit::seeds(0..20) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let count = rng.random_range(2..=7);
        let weights: BTreeMap<u16, u16> = (1..=count).map(|n| (n, rng.random_range(1..6))).collect();
        let mut net = Net::of(count);
        for (n, weight) in &weights {
            let mut command =
                with_checks("web", vec![definition("c", Some("web"), CheckKind::Ttl { ttl: 60 * MINUTE })]);
            let LocalCommand::RegisterService { definition, .. } = &mut command else { unreachable!() };
            definition.service.weights.passing = *weight;
            net.with(*n, |agent, now| agent.apply(&command, now)).unwrap();
        }
        for blip in 0..10 {
            let hit: Vec<u16> = (1..=count).filter(|_| blip == 0 || rng.random_bool(0.8)).collect();
            for status in [Critical, Passing] {
                for n in &hit {
                    let command = LocalCommand::UpdateCheck {
                        id: CheckId::new("c").unwrap(),
                        status,
                        output: String::new(),
                    };
                    net.with(*n, |agent, now| agent.apply(&command, now)).unwrap();
                    net.run(Duration::from_millis(rng.random_range(0..200)));
                }
            }
            net.run(Duration::from_millis(1_100));

            let passing: u16 =
                (1..=count).filter(|n| published_status(&net, *n) == Passing).map(|n| weights[&n]).sum();
            assert!(
                passing * 2 >= weights.values().sum(),
                "seed {seed}, blip {blip}: {passing} of {weights:?}"
            );
        }
    }
}

#[test]
fn last_result_stands_for_a_minute_unless_the_instance_needs_its_checks() {
    for seed in shoal_testkit::seeds(0..120) {
        let (mut net, mut rng) = (Net::of(1), SmallRng::seed_from_u64(seed));
        let of_node = rng.random();
        let check = definition("tcp", if of_node { None } else { Some("web") }, probe());
        let LocalCommand::RegisterService { mut definition, .. } = service("web") else { unreachable!() };
        match seed % 4 {
            0 => definition.service.set_on_agent_failure(OnAgentFailure::Critical),
            1 => drop(definition.service.meta.insert(SINGLE_WRITER_KEY.to_owned(), "true".to_owned())),
            _ => {}
        }
        let stands_for = if seed % 4 < 2 { Duration::ZERO } else { MINUTE };
        apply(&mut net, &LocalCommand::RegisterService { definition, replace_existing_checks: false });
        apply(
            &mut net,
            &LocalCommand::RegisterCheck(Box::new(CheckDefinition {
                deregister_critical_after: None,
                ..check
            })),
        );
        for _ in 0..5 {
            let last = if rng.random_bool(0.7) { Passing } else { Critical };
            pass(&mut net, Duration::from_secs(25), last);
            let mut first_skip = None;
            for _ in 0..rng.random_range(20..120) {
                net.run(Duration::from_secs(1));
                for (_, event) in std::mem::take(&mut net.events) {
                    let Event::CheckDue { id, number, .. } = event else { continue };
                    first_skip.get_or_insert(net.now);
                    net.with(1, |agent, now| {
                        agent.handle_trouble(AgentTrouble::CheckNotRun(&id, number, "no files"), now)
                    });
                }

                let check = net.agent(1).local().checks.get("tcp").expect("is registered");
                let stands = first_skip.is_none_or(|at| net.now < at + stands_for);
                assert_eq!(check.status, if stands { last } else { Critical });
                assert_eq!(check.output.ends_with("no files"), first_skip.is_some());
            }
        }
    }
}
