//! Kept lookups agree with new ones after any changes, and read little for a small change.

use super::*;
use crate::model::{ALL_INSTANCES_KEY, PRIORITY_KEY, Silence};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const NODES: usize = 12;

/// Everything that a response can show of an instance.
fn describe(all: &[FoundInstance<'_>]) -> Vec<impl PartialEq + std::fmt::Debug + use<>> {
    let one = |found: &FoundInstance<'_>| {
        let uses_last_resorts = found.concession == Some(LookupConcession::LastResort);
        let checks: Vec<_> = found.node.checks_for(found.instance, uses_last_resorts).cloned().collect();
        let place =
            (found.verdict, found.concession, found.health, found.is_usable, found.rank, found.weight);
        (Arc::clone(found.instance), Arc::clone(&found.node.record), checks, place)
    };
    all.iter().map(one).collect()
}

/// `failing` is the share of the agents that fail.
fn change(world: &mut World, kind: u32, failing: f64, random: &mut SmallRng) {
    let node = &format!("n{}", random.random_range(0..NODES));
    let id = &format!("i{}", random.random_range(0..25));
    let status =
        [CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical][random.random_range(0..3)];
    let output = &random.random::<u8>().to_string();
    match kind {
        0..=2 => {
            let tag = if random.random_bool(0.1) { "rare" } else { "common" };
            let mut record = service_record(id, "web", &[tag], random.random_range(0..2));
            record.address = ["", "", "::1"][random.random_range(0..3)].to_owned();
            record.weights.passing = random.random_range(0..3);
            record.meta.insert(PRIORITY_KEY.to_owned(), random.random_range(0..2).to_string());
            record.meta.insert(ALL_INSTANCES_KEY.to_owned(), random.random_bool(0.001).to_string());
            world.service(node, record);
        }
        3 => world.no_service(node, id),
        4 => world.check(node, check_record(id, Some(id), status, output)),
        5 => world.check(node, check_record("disk", None, status, output)),
        6 => {
            let mut record = node_record(node, output);
            record
                .tags
                .extend(random.random_bool(0.8).then(|| ("zone".to_owned(), status.as_str().to_owned())));
            world.builder.set_node(key(node), versioned(record));
        }
        _ => world.builder.set_checked_member(
            Member {
                flapping: random.random_bool(0.2),
                held: random.random_bool(0.2),
                silence: random.random_bool(0.3).then_some(Silence::Host),
                open_ports: random.random_bool(0.1).then(|| Arc::new([(1, 1)].into())),
                ..member(
                    node,
                    if random.random_bool(failing) { MemberStatus::Failed } else { MemberStatus::Alive },
                )
            },
            Duration::ZERO,
            random_troubles(random),
        ),
    }
}

fn requests() -> Vec<LookupRequest> {
    let scopes = [None, Some(PreferenceScope::Silence), Some(PreferenceScope::Flapping)];
    let mut all = Vec::from(scopes.map(|scope| LookupRequest::new("web", scope)));
    all.extend(
        ["web", "rare.web", "rare.web"].map(|name| LookupRequest::dotted(name, PreferenceScope::Zone)),
    );
    all[1].only_passing = true;
    all[2].prefers_passing = true;
    all[5].family = AddressFamily::Ipv6;
    all
}

/// The instances that are routed differently, and whether any is returned both times.
fn differences(
    before: &[RoutedInstance],
    after: &[RoutedInstance],
) -> (Vec<impl PartialEq + std::fmt::Debug + use<>>, bool) {
    let state = |routed: &RoutedInstance| {
        (Arc::clone(&routed.instance), routed.health, routed.exclusion, routed.cause, routed.weight)
    };
    let changed = pair_instances(before, after)
        .map(|(old, new)| (old.map(state), new.map(state)))
        .filter(|(old, new)| old != new);
    let mut in_both = pair_instances(before, after).filter_map(|(old, new)| old.zip(new));
    (changed.collect(), in_both.any(|(old, new)| old.is_returned() && new.is_returned()))
}

#[test]
fn kept_lookups_agree_with_new_ones_after_random_changes() {
    let mut with_last_resorts = 0;
    for seed in shoal_testkit::seeds(0..12) {
        let random = &mut SmallRng::seed_from_u64(seed);
        let names: Vec<_> = (0..NODES).map(|number| format!("n{number}")).collect();
        let mut world = World::with_nodes(&Vec::from_iter(names.iter().map(String::as_str)));
        (0..seed * 30).for_each(|_| change(&mut world, 0, 0.0, random));
        let mut all: Vec<_> =
            requests().into_iter().map(|request| (request, KeptLookup::default())).collect();
        let (mut tracker, mut earlier) = (RoutingTracker::default(), world.publish());
        for step in 0..150 {
            for _ in 0..random.random_range(1..3) {
                change(&mut world, random.random_range(0..10), if step < 75 { 0.2 } else { 0.9 }, random);
            }
            let view = world.publish();
            for (number, (request, kept)) in all.iter_mut().enumerate() {
                *kept = kept.update(&view, request, usize::MAX, describe).unwrap();
                let new = view.lookup(request);
                let expected = describe(&new.instances);
                assert!(kept.pieces().flatten().eq(&expected), "seed {seed}, step {step}, request {number}");
                assert_eq!(view.has_usable(request), new.has_usable, "seed {seed}, step {step}");
                with_last_resorts += usize::from(new.instances.iter().any(FoundInstance::is_last_resort));
            }
            let tracked = tracker.compare(&fold("web"), &earlier, &view);
            let (changed, has_stayed) = differences(&tracked.before, &tracked.after);
            let expected = differences(&earlier.routing("web"), &view.routing("web"));
            assert_eq!(
                (changed, has_stayed || tracked.returns_omitted),
                expected,
                "seed {seed}, step {step}"
            );
            earlier = view;
        }
    }
    assert!(with_last_resorts > 100);
}

#[test]
fn change_of_an_instance_or_a_host_is_read_with_a_few_neighbours() {
    let names: Vec<_> = (0..500).map(|number| format!("n{number}")).collect();
    let mut world = World::with_nodes(&Vec::from_iter(names.iter().map(String::as_str)));
    for node in &names {
        ["a", "b", "c"].iter().for_each(|id| world.service(node, service_record(id, "web", &[], 80)));
    }
    let request = LookupRequest::new("web", Some(PreferenceScope::Zone));
    let count = |found: &[FoundInstance<'_>]| found.iter().filter(|found| found.is_preferred()).count();
    let mut kept = KeptLookup::default().update(&world.publish(), &request, 1_500, count).unwrap();
    let mut preferred = |world: &mut World| {
        kept = kept.update(&world.publish(), &request, 48, count).expect("two leaves are enough");
        kept.pieces().sum::<usize>()
    };
    world.no_service("n7", "a");
    assert_eq!(preferred(&mut world), 1_499);
    for (silent, node) in (1..).zip(&names[100..200]) {
        world
            .builder
            .set_member(Member { silence: Some(Silence::Host), ..member(node, MemberStatus::Suspect) });
        assert_eq!(preferred(&mut world), 1_499 - 3 * silent);
    }
}

#[test]
fn outdated_lookup_keeps_no_instance_alive() {
    let mut world = World::with_nodes(&["n0"]);
    world.service("n0", service_record("a", "web", &[], 80));
    let request = LookupRequest::new("web", None);
    let first = |found: &[FoundInstance<'_>]| Arc::downgrade(found[0].instance);
    let kept = KeptLookup::default().update(&world.publish(), &request, 1, first).unwrap();
    drop(world);
    assert_eq!(Vec::from_iter(kept.pieces().map(std::sync::Weak::strong_count)), [0]);
}
