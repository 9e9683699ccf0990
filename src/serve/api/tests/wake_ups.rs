//! A gateway that watches only the lists of services and checks must learn of every change to its lookups.

use crate::model::{CheckStatus, Member, MemberStatus, SINGLE_WRITER_KEY, Silence};
use crate::serve::api::call::query::parse_index;
use crate::serve::api::testing::{World, member, service_record};
use crate::view::index_after;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

const HOSTS: u8 = 10;

/// Makes one change, and returns whether it may have added, changed or removed an instance.
fn change(world: &World, rng: &mut SmallRng) -> bool {
    let number = rng.random_range(2..=HOSTS);
    let node = format!("n{number}");
    // The other hosts only call.
    if number <= 6 && rng.random() {
        let name = *["web", "db"].choose(rng).unwrap();
        let mut record = service_record(name, name, &[], rng.random_range(80..82));
        if name == "db" {
            record.meta.insert(SINGLE_WRITER_KEY.to_owned(), "true".to_owned());
        }
        match rng.random_range(0..6) {
            0 => world.no_service(&node, name),
            1 => world.checked_service(&node, record, CheckStatus::Critical),
            2 => world.checked_service(&node, record, CheckStatus::Passing),
            _ => world.service(&node, record),
        }
        return true;
    }
    let status = if rng.random_bool(0.1) { MemberStatus::Failed } else { MemberStatus::Alive };
    let silence = *[None, None, Some(Silence::Host), Some(Silence::Agent)].choose(rng).unwrap();
    let flapping = rng.random_bool(0.1);
    world.edit(|builder| builder.set_member(Member { silence, flapping, ..member(&node, number, status) }));
    false
}

async fn upstreams(world: &World) -> Vec<String> {
    let mut upstreams = Vec::new();
    for lookup in ["web?passing", "web?preferred", "db?passing"] {
        for entry in world.get(&format!("/v1/health/service/{lookup}")).await.json().as_array().unwrap() {
            upstreams.push(format!("{lookup} {} {}", entry["Node"]["Node"], entry["Service"]["Port"]));
        }
    }
    upstreams
}

#[tokio::test(start_paused = true)]
async fn lists_announce_every_change_of_a_lookup() {
    for seed in shoal_testkit::seeds(0..8) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let world = World::new();
        (2..=HOSTS).for_each(|number| world.node(&format!("n{number}"), number, MemberStatus::Alive));
        let index = async |list: &str| world.get(&format!("/v1/{list}")).await.index();
        for step in 0..150 {
            let before = upstreams(&world).await;
            let (services, checks) = (index("catalog/services").await, index("health/state/any").await);

            let is_registration = change(&world, &mut rng);

            let services_woke = index("catalog/services").await > services;
            let checks_woke = index("health/state/any").await > checks;
            assert!(is_registration || !services_woke, "seed {seed}, step {step}");
            if !services_woke && !checks_woke {
                assert_eq!(upstreams(&world).await, before, "seed {seed}, step {step}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn silence_changes_the_lists_of_checks_only_if_the_host_has_instances() {
    let world = World::new();
    (2..=HOSTS).for_each(|number| world.node(&format!("n{number}"), number, MemberStatus::Alive));
    world.checked_service("n2", service_record("web", "web", &[], 80), CheckStatus::Passing);
    for list in ["state/any", "node/n2", "checks/web"] {
        for (number, silence) in [(2, Some(Silence::Host)), (2, None), (3, Some(Silence::Host)), (3, None)] {
            let before = world.get(&format!("/v1/health/{list}")).await;
            let host = Member { silence, ..member(&format!("n{number}"), number, MemberStatus::Alive) };

            world.edit(|builder| builder.set_member(host));

            let after = world.get(&format!("/v1/health/{list}")).await;
            assert_eq!(after.index() > before.index(), number == 2, "{list}");
            assert_eq!(
                after.body != before.body,
                number == 2 && before.body.contains("serfHealth"),
                "{list}"
            );
        }
    }
}

#[test]
fn indexes_survive_14_significant_digits() {
    let mut rng = SmallRng::seed_from_u64(1);
    for _ in 0..10_000 {
        let index = index_after(rng.random_range(1_700_000_000_000_000..9_000_000_000_000_000));
        let printed = format!("{:.13e}", index as f64);
        for exponent in ["e+", "e ", "E"] {
            assert_eq!(parse_index(&printed.replace('e', exponent)), Some(index), "{printed}");
        }
    }
    assert_eq!(parse_index("2e+15"), Some(2_000_000_000_000_000));
    assert_eq!(parse_index("18446744073709551615"), Some(u64::MAX));
    for invalid in ["1.5", "1.25e1", "1e-3", "-1e3", "e3", "1e", "2e19", "1e4294967295", "1.2.3e9", "inf"] {
        assert_eq!(parse_index(invalid), None, "{invalid}");
    }
}
