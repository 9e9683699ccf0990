//! The health of a service says what lookups return, and a single writer is returned only while it passes alone.

use super::*;
use crate::model::{CatalogState, CrashCause, PRIORITY_KEY, SINGLE_WRITER_KEY, ServiceHealth, Silence};
use crate::view::builder::late_crashes::UNEXPLAINED_MAX;
use crate::view::losses::LOSSES_MAX;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::time::Duration;

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];
const SERVICES: [&str; 2] = ["db", "web"];
const MINUTE_MS: u64 = 60_000;

fn database(id: &str) -> ServiceRecord {
    let mut record = service_record(id, "db", &[], 5432);
    record.meta.insert(SINGLE_WRITER_KEY.to_owned(), "true".to_owned());
    record
}

fn returned(view: &View, service: &str) -> Vec<String> {
    let request = LookupRequest::new(service, Some(PreferenceScope::Zone));
    view.lookup(&request).preferred().map(|found| found.node.record.name.to_string()).collect()
}

fn report(world: &mut World, service: &str) -> Option<String> {
    world.publish().health_report(service).map(|report| format!("{}: {}", report.health, report.reason))
}

fn change(world: &mut World, random: &mut SmallRng) {
    let node = NODES[random.random_range(0..NODES.len())];
    let id = &format!("i{}", random.random_range(0..2));
    let status =
        [CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical][random.random_range(0..3)];
    match random.random_range(0..19) {
        0..=2 => {
            let service = SERVICES[random.random_range(0..2)];
            let mut record = service_record(id, service, &[], random.random_range(0..2));
            let is_writer = service == "db" && random.random();
            record.address = if random.random_bool(0.15) { "127.0.0.1" } else { "" }.to_owned();
            record.meta.insert(PRIORITY_KEY.to_owned(), random.random_range(0..2).to_string());
            record.meta.insert(SINGLE_WRITER_KEY.to_owned(), is_writer.to_string());
            world.service(node, record);
        }
        3 | 4 => world.no_service(node, id),
        5 | 6 => world.check(node, check_record(id, Some(id), status, "")),
        7 => world.no_check(node, id),
        8 => world.check(node, check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, "")),
        9 | 10 => world.no_check(node, NODE_MAINTENANCE),
        16 | 17 => world.check(node, check_record("disk", None, status, "")),
        18 => world.no_check(node, "disk"),
        11 => {
            let state =
                if random.random_bool(0.2) { CatalogState::Unreached } else { CatalogState::Complete };
            world.builder.set_catalog_state(state, Vec::new());
        }
        _ => {
            use MemberStatus::{Alive, Failed, Left};
            let status = [Alive, Alive, Alive, Failed, Failed, Left][random.random_range(0..6)];
            let member = Member {
                flapping: random.random_bool(0.1),
                held: status == Failed && random.random_bool(0.3),
                silence: (status == Alive && random.random_bool(0.2))
                    .then(|| if random.random() { Silence::Host } else { Silence::Agent }),
                open_ports: (status == Failed && random.random_bool(0.3)).then(|| Arc::new([(1, 1)].into())),
                ..member(node, status)
            };
            world.builder.set_checked_member(member, Duration::ZERO, random_troubles(random));
        }
    }
}

/// The instances that pass by their own checks, with a live agent.
fn passing<'a>(view: &'a View, service: &str) -> Vec<&'a Arc<Instance>> {
    let passes = |(node, instance): &(&Arc<Node>, &Arc<Instance>)| {
        let own: Vec<_> = instance.checks.values().filter(|check| !check.is_veto()).collect();
        let is_harmless =
            |health| health == Health::Passing || (health == Health::Warning && !own.is_empty());
        own.iter().all(|check| check.health() == Health::Passing)
            && node.serf.health() == Health::Passing
            && node.node_checks().all(|check| is_harmless(check.health()))
    };
    view.instances_of(service).filter(passes).map(|(_, instance)| instance).collect()
}

/// The health as `docs/reference/service-health.md` defines it, from a lookup.
fn health_from_lookup(view: &View, service: &str) -> ServiceHealth {
    let request = LookupRequest::new(service, Some(PreferenceScope::Zone));
    let found = view.lookup(&request).instances;
    let usable: Vec<_> = found.iter().filter(|found| found.is_usable).collect();
    let sure: Vec<_> = usable.iter().filter(|found| !found.node.is_held(found.instance)).collect();
    let has_problem = |found: &FoundInstance<'_>| match found.health {
        Health::Maintenance => false,
        Health::Critical => !view.has_single_writer(service),
        _ if !found.is_usable => false,
        Health::Warning => true,
        Health::Passing => {
            found.node.flapping
                || found.node.is_unchecked()
                || found.node.is_silent_for(found.instance)
                || found.node.serf.health() != Health::Passing
        }
    };
    if view.has_single_writer(service) && passing(view, service).len() > 1 {
        ServiceHealth::Conflict
    } else if usable.is_empty() {
        ServiceHealth::Unavailable
    } else if sure.is_empty() {
        ServiceHealth::LastResort
    } else if usable.iter().all(|found| found.instance.record.priority() > 0)
        || sure.iter().all(|found| found.instance.record.priority() > 0)
    {
        ServiceHealth::Standby
    } else if found.iter().any(has_problem) {
        ServiceHealth::Degraded
    } else {
        ServiceHealth::Healthy
    }
}

/// A request for passing instances gets no worse priority than an instance has whose only warning is its node's.
fn assert_no_failover_for_a_node_warning(view: &View, service: &str, context: &str) {
    let mut request = LookupRequest::new(service, Some(PreferenceScope::Silence));
    let has_only_node_warning = |found: &&FoundInstance<'_>| {
        found.is_usable
            && found.health == Health::Warning
            && !found.node.is_held(found.instance)
            && found.instance.checks.values().all(|check| check.health() == Health::Passing)
    };
    let priority = |found: &FoundInstance<'_>| found.instance.record.priority();
    let all = view.lookup(&request).instances;
    let Some(warned) = all.iter().filter(has_only_node_warning).map(priority).min() else { return };
    request.only_passing = true;
    match view.lookup(&request).preferred().next() {
        Some(found) => assert!(priority(&found) <= warned, "{context}: a failover"),
        None => assert!(!view.has_single_writer(service), "{context}: the writer is lost"),
    }
}

#[test]
fn health_agrees_with_lookups_after_random_changes() {
    let mut seen = BTreeSet::new();
    for seed in shoal_testkit::seeds(0..40) {
        let (random, mut world) = (&mut SmallRng::seed_from_u64(seed), World::with_nodes(&NODES));
        let mut earlier = world.publish();
        world.builder.set_observed(ObservationScope::Everything);
        let mut down_ms = BTreeMap::<&str, u64>::new();
        for step in 1..300 {
            world.builder.set_clock(step);
            // An agent publishes every second, even if nothing has changed.
            world.builder.set_unsaved_keys(&[]);
            (0..random.random_range(1..4)).for_each(|_| change(&mut world, random));
            let view = world.publish();
            for service in SERVICES {
                let context = format!("seed {seed}, step {step}, {service}");
                let Some((health, since_ms)) = view.health(service) else {
                    assert_eq!(view.size_of(service), 0, "{context}");
                    assert_eq!(view.downtime(service), None, "{context}");
                    let is_noticed = view.rerouted_since(&earlier).contains(service);
                    assert!(earlier.health(service).is_none() || is_noticed, "{context}");
                    down_ms.remove(service);
                    continue;
                };
                let (downtime, expected_ms) =
                    (view.downtime(service).unwrap_or_default(), down_ms.entry(service).or_default());
                assert_eq!(downtime.failure_ms + downtime.maintenance_ms, *expected_ms, "{context}");
                *expected_ms +=
                    u64::from(view.catalog_state().is_ready() && returned(&view, service).is_empty());
                seen.insert(health);
                if view.service(service).is_some() {
                    assert_eq!(health, health_from_lookup(&view, service), "{context}");
                }
                assert_eq!(health.is_available(), !returned(&view, service).is_empty(), "{context}");
                assert_no_failover_for_a_node_warning(&view, service, &context);
                let before = earlier.health(service).filter(|(before, _)| *before == health);
                if health != ServiceHealth::Vanished {
                    assert_eq!(since_ms, before.map_or(step, |(_, since_ms)| since_ms), "{context}");
                }
                assert!(before.is_some() || view.rerouted_since(&earlier).contains(service), "{context}");
                assert_eq!(view.health_report(service).unwrap().instances as usize, view.size_of(service));
            }
            for Observation { event, change, cause, .. } in world.builder.take_observations() {
                if let (EventName::InstanceHealth, Some(veto)) = (event, cause.filter(Check::is_veto))
                    && let Some(node) = view.node(change.node.as_str())
                    && let Some(instance) = node.instances.get(veto.record.service_id().unwrap())
                {
                    assert!(
                        instance.checks.values().any(|check| check.record == veto.record),
                        "seed {seed}, step {step}"
                    );
                }
            }
            let request = LookupRequest::new("db", None);
            let usable = view.lookup(&request).instances.into_iter().filter(|found| found.is_usable);
            if view.has_single_writer("db") {
                let mut writer = passing(&view, "db");
                writer.retain(|_| passing(&view, "db").len() == 1 && view.catalog_state().is_confirmed());
                writer
                    .retain(|instance| instance.record.read().address.is_empty() || &**instance.node == "n1");
                assert!(usable.map(|found| found.instance).eq(writer), "seed {seed}, step {step}");
            } else {
                assert!(view.instances_of("db").all(|(_, it)| !it.checks.values().any(Check::is_veto)));
            }
            earlier = view;
        }
    }
    assert!(seen.into_iter().eq(ServiceHealth::ALL), "every state has occurred");
}

#[test]
fn two_writers_are_in_conflict_until_one_is_drained() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", database("a"));
    world.service("n3", database("b"));
    world.check("n3", check_record("leader", Some("b"), CheckStatus::Critical, ""));
    assert_eq!(
        report(&mut world, "db").unwrap(),
        "healthy: the writer is a on n2: 1 of 2 returned, 1 not the writer"
    );
    let index = world.publish().service_index("db");

    world.check("n3", check_record("leader", Some("b"), CheckStatus::Passing, ""));
    let reason = "in conflict: more than one instance passes, so lookups return none: a on n2, b on n3; \
                  the last writer that this agent saw was a on n2";
    assert_eq!(report(&mut world, "db").unwrap(), reason);
    let view = world.publish();
    assert!(view.service_index("db") > index && view.withholds_writer(&LookupRequest::new("db", None)));

    world.check("n2", check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, ""));
    assert_eq!(returned(&world.publish(), "db"), ["n3"]);
    assert_eq!(world.publish().check_count(), NODES.len() + 2, "no veto is left");
}

#[test]
fn warning_about_a_node_neither_stops_its_writer_nor_hides_a_second_one() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", database("a"));
    world.check("n2", check_record("disk", None, CheckStatus::Warning, ""));
    assert!(returned(&world.publish(), "db").is_empty(), "only the node's checks tell its role");
    world.check("n2", check_record("leader", Some("a"), CheckStatus::Passing, ""));
    assert_eq!(returned(&world.publish(), "db"), ["n2"]);

    world.service("n3", database("b"));

    assert_eq!(world.publish().health("db").unwrap().0, ServiceHealth::Conflict);
}

#[test]
fn writer_is_unknown_until_the_agent_has_the_catalog() {
    let mut world = World::with_nodes(&["n1"]);
    world.service("n1", database("a"));
    let request = LookupRequest::new("db", None);
    for state in [CatalogState::Unreached, CatalogState::Partial, CatalogState::Restored] {
        world.builder.set_catalog_state(state, Vec::new());
        let view = world.publish();
        assert!(!view.can_answer_lookup(&request) && returned(&view, "db").is_empty(), "{state:?}");
    }
    world.builder.set_catalog_state(CatalogState::Complete, Vec::new());
    assert_eq!(returned(&world.publish(), "db"), ["n1"]);
}

#[test]
fn restored_agent_returns_the_writer_once_all_hosts_of_the_service_are_current() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", database("a"));
    world.service("n3", database("b"));
    world.check("n3", check_record("leader", Some("b"), CheckStatus::Critical, ""));
    world.builder.set_stale_hosts(["n2", "n3", "n4"].map(key).into());
    world.builder.set_catalog_state(CatalogState::Restored, Vec::new());

    for host in ["n2", "n3"] {
        let view = world.publish();
        assert!(returned(&view, "db").is_empty() && view.unconfirmed_writers() == ["db"], "before {host}");
        world.builder.confirm_hosts(&|current| current == key(host));
    }
    let view = world.publish();
    assert_eq!(returned(&view, "db"), ["n2"]);
    assert!(view.can_answer_lookup(&LookupRequest::new("db", None)));
}

#[test]
fn service_vanishes_with_its_host_for_an_hour() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", service_record("a", "Web", &[], 80));
    world.publish();
    world.builder.set_member(member("n2", MemberStatus::Left));
    let vanished = "vanished: n2 left the cluster with the last instance";
    assert_eq!(report(&mut world, "web").unwrap(), vanished);

    for (minutes, expected) in [(59, Some(vanished)), (60, None)] {
        world.builder.set_clock(minutes * MINUTE_MS);
        world.builder.expire_held(0);
        assert_eq!(report(&mut world, "web").as_deref(), expected);
    }
}

#[test]
fn service_that_appears_and_vanishes_between_two_views_counts_as_rerouted() {
    let mut world = World::with_nodes(&NODES);
    let earlier = world.publish();

    world.service("n2", service_record("a", "web", &[], 80));
    world.builder.set_member(member("n2", MemberStatus::Left));

    assert!(world.publish().rerouted_since(&earlier).contains("web"));
}

#[test]
fn only_a_deregistration_ends_a_service_at_once() {
    let remove = |critical_minutes: u64, remove: fn(&mut World)| {
        let mut world = World::with_nodes(&NODES);
        let mut check = check_record("ttl", Some("a"), CheckStatus::Critical, "");
        check.set_removal_delay(Duration::from_secs(120));
        world.service("n2", service_record("a", "web", &[], 80));
        world.check("n2", check);
        world.publish();
        world.builder.set_clock(critical_minutes * MINUTE_MS);
        remove(&mut world);
        report(&mut world, "web")
    };
    let lose = |world: &mut World| {
        world.builder.lose_service(key("n2"), &InstanceId::new("a").unwrap(), Generation(1))
    };
    assert_eq!(remove(1, |world| world.no_service("n2", "a")), None);
    assert_eq!(
        remove(2, |world| world.no_service("n2", "a")).unwrap(),
        "vanished: n2 removed the last instance, because it stayed critical"
    );
    assert_eq!(remove(1, lose).unwrap(), "vanished: n2 restarted without the last instance");
    assert_eq!(remove(1, |world| world.builder.remove_member(key("n2"))), None, "a move to another cluster");
    let reap = |world: &mut World| {
        world.builder.set_member(member("n2", MemberStatus::Failed));
        world.publish();
        world.no_service("n2", "a");
        world.builder.remove_member(key("n2"));
    };
    assert_eq!(remove(1, reap).unwrap(), "vanished: n2 was removed from the cluster with the last instance");
}

#[test]
fn number_of_vanished_services_is_limited() {
    let mut world = World::with_nodes(&NODES);
    let mut ledger = LossLedger::default();
    for name in (1_000..LOSSES_MAX / 2).map(|n| n.to_string()) {
        let vanished = Some(VanishedService { name: name.clone(), since_unix_ms: 0, reason: String::new() });
        let primary = Some(LostPrimary { priority: 0, since_unix_ms: 0 });
        ledger.set(&fold(&name), ServiceLosses { vanished, primary, ..ServiceLosses::default() });
    }
    world.builder.restore_losses(ledger);
    (0..1_000).for_each(|n| world.service("n2", service_record(&n.to_string(), &n.to_string(), &[], 80)));
    world.service("n3", service_record("a", "web", &[], 80));
    for (at_ms, node) in [(1, "n2"), (2, "n3")] {
        world.publish();
        world.builder.set_clock(at_ms);
        world.builder.set_member(member(node, MemberStatus::Left));
    }
    let view = world.publish();
    let kept = LOSSES_MAX - LOSSES_MAX / 100;
    assert_eq!((view.losses().size(), view.health("web")), (kept, Some((ServiceHealth::Vanished, 2))));
    assert_eq!(view.losses_of("web").unwrap().primary.map(|lost| lost.priority), Some(0));
    assert!((0..1_000).all(|n| view.health(&n.to_string()).is_some()), "only the oldest are forgotten");
}

#[test]
fn hosts_that_came_and_went_stop_degrading_their_service() {
    let hosts = ["n1", "s1", "s2", "s3", "s4"];
    let mut world = World::with_nodes(&hosts);
    hosts.iter().for_each(|host| world.service(host, service_record("a", "web", &[], 80)));
    hosts[1..].iter().for_each(|host| world.builder.set_member(member(host, MemberStatus::Failed)));
    assert_eq!(report(&mut world, "web").unwrap(), "degraded: 1 of 5 returned, 4 on a failed host");
    let earlier = world.publish();

    world.builder.set_clock(4 * MINUTE_MS);
    world.builder.expire_held(0);
    assert!(world.publish().nodes().all(|node| !node.is_gone), "they still need attention");
    world.builder.set_clock(6 * MINUTE_MS);
    world.builder.expire_held(0);
    assert_eq!(report(&mut world, "web").unwrap(), "healthy: 1 of 5 returned, 4 on a host that is gone");
    assert!(world.publish().rerouted_since(&earlier).contains("web"), "the history notices it");
}

#[test]
fn few_hosts_and_long_lived_ones_never_count_as_gone() {
    for (failed, life_ms, gone) in [(3, 0, 0), (4, 0, 4), (4, 25 * 60 * MINUTE_MS, 0)] {
        let hosts = ["n1", "s1", "s2", "s3", "s4"];
        let mut world = World::with_nodes(&hosts);
        world.builder.set_clock(life_ms);
        hosts[1..=failed]
            .iter()
            .for_each(|host| world.builder.set_member(member(host, MemberStatus::Failed)));

        world.builder.set_clock(life_ms + 6 * MINUTE_MS);
        world.builder.expire_held(0);

        assert_eq!(world.publish().nodes().filter(|node| node.is_gone).count(), gone);
    }
}

#[test]
fn late_crash_list_explains_only_the_latest_removals() {
    let mut world = World::with_nodes(&NODES);
    for name in (0..UNEXPLAINED_MAX + 6).map(|n| n.to_string()) {
        world.service("n2", service_record(&name, &name, &[], 80));
        world.publish();
        world.no_service("n2", &name);
    }
    world.builder.note_late_crashes(key("n3"), &|_| Some(CrashCause::Unknown));
    assert!(world.publish().losses().vanished().next().is_none());
    world.builder.note_late_crashes(key("n2"), &|id| (id != "69").then_some(CrashCause::Unknown));
    assert_eq!(world.publish().losses().vanished().count(), UNEXPLAINED_MAX - 1);
    assert_eq!(
        report(&mut world, "68").unwrap(),
        "vanished: n2 lost the last instance, because its process failed"
    );
}

#[test]
fn lowest_priority_marks_the_primaries_and_a_lost_primary_counts_for_an_hour() {
    const HOSTS: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
    for seed in shoal_testkit::seeds(0..100) {
        let (random, mut world) = (&mut SmallRng::seed_from_u64(seed), World::with_nodes(&HOSTS));
        let mut registered = std::collections::BTreeMap::<&str, (u16, bool)>::new();
        let (mut lost, mut minute) = (None::<(u16, u64)>, 0);
        for step in 0..200 {
            minute += random.random_range(0..15);
            world.builder.set_clock(minute * MINUTE_MS);
            world.builder.expire_held(0);
            lost.take_if(|(_, since)| minute - *since >= 60);
            let host = HOSTS[random.random_range(1..HOSTS.len())];
            if random.random_bool(0.6) {
                let (priority, passes) = (random.random_range(0..5) * 10, random.random_bool(0.8));
                let mut record = service_record("a", "db", &[], 80);
                record.meta.insert(PRIORITY_KEY.to_owned(), priority.to_string());
                world.builder.set_member(member(host, MemberStatus::Alive));
                world.service(host, record);
                let status = if passes { CheckStatus::Passing } else { CheckStatus::Critical };
                world.check(host, check_record("ttl", Some("a"), status, ""));
                registered.insert(host, (priority, passes));
                lost.take_if(|(lost, _)| priority <= *lost);
            } else if let Some((priority, _)) = registered.remove(host) {
                let cause = random.random_range(0..4);
                match cause {
                    0 => world.builder.set_member(member(host, MemberStatus::Left)),
                    1 => world.builder.remove_crashed(
                        key(host),
                        &InstanceId::new("a").unwrap(),
                        CrashCause::Unknown,
                    ),
                    _ => {}
                }
                world.no_service(host, "a");
                let was_last_primary = registered.values().all(|(other, _)| *other > priority);
                if cause < 2 && was_last_primary {
                    lost = lost.or(Some((priority, minute)));
                } else if registered.is_empty() {
                    lost = None;
                }
            }
            let mut priorities: BTreeSet<u16> = registered.values().map(|(priority, _)| *priority).collect();
            priorities.extend(lost.map(|(priority, _)| priority));
            let primary = if priorities.len() > 1 { *priorities.first().unwrap() } else { 0 };
            let served =
                registered.values().filter(|(_, passes)| *passes).map(|(priority, _)| *priority).min();
            let is_on_standby =
                world.publish().health("db").is_some_and(|(health, _)| health == ServiceHealth::Standby);
            assert_eq!(
                is_on_standby,
                served > Some(primary),
                "seed {seed}, step {step}: {registered:?} {lost:?}"
            );
        }
    }
}

#[test]
fn maintenance_lasts_through_a_shutdown_and_ignores_steps_of_the_clock() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", service_record("web", "web", &[], 80));
    world.check("n2", check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, ""));
    world.publish();
    world.builder.set_member(member("n2", MemberStatus::Left));
    world.publish();

    [1_000, 10 * MINUTE_MS, 2_000].into_iter().for_each(|unix_ms| world.builder.set_clock(unix_ms));
    world.service("n3", database("a"));

    let view = world.publish();
    let downtime = view.downtime("web").unwrap();
    assert_eq!((downtime.failure_ms, downtime.maintenance_ms), (0, 6_000));
    assert!(view.health_report("web").unwrap().drained);
}

#[test]
fn reason_says_what_is_known_about_the_writers_host() {
    let mut world = World::with_nodes(&NODES);
    world.service("n2", ServiceRecord { address: "192.0.2.1".to_owned(), ..database("a") });
    world.builder.set_withdraw_max(100);
    let cause = |world: &mut World| report(world, "db").unwrap().split_once("; n2: ").unwrap().1.to_owned();

    world.check("n2", check_record("disk", None, CheckStatus::Warning, ""));
    assert_eq!(cause(&mut world), "the node check disk has a warning");
    world.builder.set_member(member("n2", MemberStatus::Failed));
    assert_eq!(cause(&mut world), "its agent is down or cut off, and nobody checks whether the host answers");
    world.service("n2", service_record("read", "read", &[], 5432));
    assert_eq!(cause(&mut world), "the host is silent, or its checked ports are closed");
    let open_ports = Some(Arc::new([(5432, 3)].into()));
    world.builder.set_member(Member { open_ports, ..member("n2", MemberStatus::Failed) });
    assert_eq!(cause(&mut world), "its agent is down or cut off, but the host answers");
}

#[test]
fn waiting_agent_reports_a_standby_only_if_it_returns_it() {
    let mut world = World::with_nodes(&["n1"]);
    let mut standby = service_record("db", "db", &[], 5432);
    standby.meta.insert(PRIORITY_KEY.to_owned(), "1".to_owned());
    world.service("n1", standby);
    for state in CatalogState::ALL {
        world.builder.set_catalog_state(state, Vec::new());
        let view = world.publish();
        let is_returned = view.can_answer_lookup(&LookupRequest::new("db", None));
        let report = view.health_for_callers("db").unwrap();
        assert_eq!(
            (report.health.is_available(), report.returned == 1),
            (is_returned, is_returned),
            "{state:?}"
        );
        assert_eq!(view.routing_for_callers(&LookupRequest::new("db", None))[0].is_returned(), is_returned);
    }
}

#[test]
fn only_a_drain_of_the_last_serving_instance_is_a_planned_outage() {
    let drain = |world: &mut World, node| {
        world.check(node, check_record(NODE_MAINTENANCE, None, CheckStatus::Critical, ""))
    };
    for end in ["drained", "removed", "left"] {
        let mut world = World::with_nodes(&NODES);
        for node in ["n2", "n3"] {
            world.service(node, service_record("web", "web", &[], 80));
        }
        drain(&mut world, "n2");
        world.publish();

        match end {
            "drained" => drain(&mut world, "n3"),
            "removed" => world.no_service("n3", "web"),
            _ => world.builder.set_member(member("n3", MemberStatus::Left)),
        }
        world.publish();
        world.service("n2", service_record("web", "web", &[], 81));

        assert_eq!(world.publish().downtime("web").unwrap().is_in_maintenance(), end == "drained", "{end}");
    }
}
