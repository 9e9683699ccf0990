//! A survey returns every member's callers, or names the member.
//!
//! `SIM_NODES` sets the size of the large cluster. With `--nocapture` the test prints how long its surveys take.

use crate::{add, each_seed, no_false_failures, secs};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::Config;
use shoal_protocol::core::callers::{
    CallerIdentity, CallerQuery, CallerSelection, LookupInterface, ServiceHash, ServiceLookup, SurveyOutcome,
};
use shoal_protocol::model::KeyMaterial;
use shoal_simulator::scenario::cluster;
use shoal_simulator::surveys::{record, survey};
use shoal_simulator::{Conditions, HostId, World};

const ALL: CallerQuery = CallerQuery { selection: CallerSelection::All, within_ms: u64::MAX };

fn sealed_world(name: &str, seed: u64, count: usize, conditions: Conditions) -> (World, Vec<HostId>) {
    let mut world = World::new(&format!("callers::{name}"), seed, conditions);
    let mut specs = cluster(count, &Config::default());
    specs.iter_mut().for_each(|spec| spec.keys = vec![KeyMaterial::from_bytes([7; 32])]);
    let hosts = add(&mut world, specs, 0);
    world.settle(&hosts);
    world.run_for(secs(2));
    (world, hosts)
}

/// One program on the host looks up the services `service-0` and so on.
fn look_up(world: &mut World, host: HostId, services: usize) {
    let (names, program): (Vec<String>, _) =
        ((0..services).map(|n| format!("service-{n}")).collect(), world.name_of(host).to_string());
    let lookups = names.iter().map(|service| ServiceLookup {
        service,
        cluster: "",
        interface: LookupInterface::Http,
        caller: CallerIdentity { uid: Some(1_000), program: &program, ..CallerIdentity::default() },
        is_registered: true,
        has_returned: Some(true),
        is_counted: true,
    });
    record(world, host, &lookups.collect::<Vec<_>>());
}

#[test]
fn thousand_members_answer_within_five_seconds_also_with_loss() {
    let count = std::env::var("SIM_NODES").map_or(1_000, |text| text.parse().expect("a number"));
    each_seed(1, |seed| {
        let name = "thousand_members_answer_within_five_seconds_also_with_loss";
        let (mut world, hosts) = sealed_world(name, seed, count, Conditions::default());
        hosts.iter().for_each(|host| look_up(&mut world, *host, 50));
        let one = CallerQuery { selection: CallerSelection::Service(ServiceHash::of("service-7")), ..ALL };
        for (loss, query, rows) in [(0.0, one, 1), (0.0, ALL, 50), (0.1, one, 1), (0.1, ALL, 50)] {
            world.set_conditions(Conditions { loss, ..Conditions::default() });
            let (took, members) = survey(&mut world, hosts[3], query).expect("it runs");
            println!("{count} members with {rows} rows each at {loss} loss: {took:?}");
            let is_whole = |it: &&shoal_protocol::core::callers::MemberCallers| {
                it.outcome == SurveyOutcome::Complete && it.rows.len() == rows
            };
            assert_eq!(members.iter().filter(is_whole).count(), count - 1, "replay: {}", world.replay());
            assert!(took < secs(5), "{took:?}\nreplay: {}", world.replay());
        }
        no_false_failures(&world);
    });
}

#[test]
fn repeated_request_asks_for_the_same_period() {
    each_seed(10, |seed| {
        let name = "repeated_request_asks_for_the_same_period";
        let (mut world, hosts) = sealed_world(name, seed, 25, Conditions::default());
        hosts.iter().for_each(|host| look_up(&mut world, *host, 1));
        world.set_conditions(Conditions { loss: 0.3, ..Conditions::default() });
        let (_, members) =
            survey(&mut world, hosts[0], CallerQuery { within_ms: 20, ..ALL }).expect("it runs");
        let rows = members.iter().filter(|it| it.outcome == SurveyOutcome::Complete).map(|it| it.rows.len());
        assert_eq!(rows.min(), Some(1), "replay: {}", world.replay());
    });
}

#[test]
fn member_that_counts_as_complete_has_sent_exactly_its_callers() {
    each_seed(20, |seed| {
        let mut rng = SmallRng::seed_from_u64(seed);
        let (mut world, hosts) = sealed_world(
            "member_that_counts_as_complete_has_sent_exactly_its_callers",
            seed,
            25,
            Conditions::default(),
        );
        let loss = [0.0, 0.1, 0.5][rng.random_range(0..3)];
        world.set_conditions(Conditions { loss, duplicate: 0.1, ..Conditions::default() });
        let mut expected = Vec::new();
        for host in hosts[1..].iter().copied() {
            let (rows, fate) = (rng.random_range(0..150), rng.random_range(0..10));
            if fate > 0 {
                look_up(&mut world, host, rows);
            }
            match fate {
                0 => expected.push((host, SurveyOutcome::NotRecording, 0)),
                1 | 2 => expected.push((host, SurveyOutcome::Silent, fate)),
                _ => expected.push((host, SurveyOutcome::Complete, rows)),
            }
        }
        for (host, _, fate) in expected.iter().filter(|it| it.1 == SurveyOutcome::Silent) {
            if *fate == 1 { world.crash(*host) } else { world.power_off(*host) }
        }
        let (_, members) = survey(&mut world, hosts[0], ALL).expect("it runs");
        assert_eq!(members.len(), expected.len());
        for (host, outcome, rows) in expected {
            let name = world.name_of(host);
            let member = members.iter().find(|it| it.node == name.key()).expect("is listed");
            let has_given_up =
                loss > 0.1 && matches!(member.outcome, SurveyOutcome::Silent | SurveyOutcome::Truncated);
            assert!(
                member.outcome == outcome || has_given_up,
                "{name}: {:?}\nreplay: {}",
                member.outcome,
                world.replay()
            );
            if member.outcome == SurveyOutcome::Complete {
                let mut services: Vec<usize> =
                    member.rows.iter().map(|row| row.service[8..].parse().unwrap()).collect();
                services.sort_unstable();
                assert_eq!(services, Vec::from_iter(0..rows), "{name}\nreplay: {}", world.replay());
                assert!(member.rows.iter().all(|row| row.caller.program == name.as_str()));
            }
        }
    });
}
