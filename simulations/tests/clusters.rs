//! Clusters that are linked with each other: what one shows of the other while speakers fail and lines are cut.

use crate::{deregister, each_seed, ms, secs};
use shoal_protocol::model::{Health, LocalCommand};
use shoal_simulator::scenario::service_without_check as service;
use shoal_simulator::{Conditions, HostId, Line, NodeSpec, World};
use std::time::Duration;

const HOSTS: usize = 12;

/// Two settled clusters of [`HOSTS`] hosts with a line of 40 ms. Hosts of `eu` read the service `web` of `us`.
fn linked(name: &str, seed: u64) -> (World, Vec<HostId>, Vec<HostId>) {
    let mut world = World::new(name, seed, Conditions::default());
    let clusters = ["us".to_owned(), "eu".to_owned()];
    world.add_line(Line { clusters, latency: ms(40), loss: 0.01, bandwidth: None });
    let mut add = |cluster: &str, other: &str, first: usize, first_of_other: usize| -> Vec<HostId> {
        let hosts = (0..HOSTS).map(|number| {
            let services =
                if cluster == "us" { vec![service(&format!("web{number}"), "web")] } else { Vec::new() };
            world.add_host(NodeSpec {
                cluster: cluster.to_owned(),
                links: vec![(other.to_owned(), (first_of_other..first_of_other + 3).map(HostId).collect())],
                reads: vec!["web".to_owned()],
                join: vec![shoal_simulator::Contact::Host(HostId(first + usize::from(number == 0)))],
                services,
                ..NodeSpec::named(&format!("{cluster}{number}"))
            })
        });
        hosts.collect()
    };
    let us = add("us", "eu", 0, HOSTS);
    let eu = add("eu", "us", HOSTS, 0);
    world.settle(&[us.clone(), eu.clone()].concat());
    until(&mut world, secs(5), |world| sees(world, &eu, HOSTS, Health::Passing));
    (world, us, eu)
}

/// Do all these hosts see `count` instances of `web` in `us`, all with this health?
fn sees(world: &mut World, readers: &[HostId], count: usize, health: Health) -> bool {
    readers.iter().filter(|reader| world.is_live(**reader)).copied().collect::<Vec<_>>().iter().all(
        |reader| {
            let instances = world.linked_instances(*reader, "us", "web").unwrap_or_default();
            instances.len() == count && instances.iter().all(|(_, found)| *found == health)
        },
    )
}

/// Runs until `done` holds, and returns how long that took.
#[track_caller]
fn until(world: &mut World, within: Duration, mut done: impl FnMut(&mut World) -> bool) -> Duration {
    let begin = world.now();
    while !done(world) {
        assert!(world.now().since(begin) < within, "not within {within:?}\nreplay: {}", world.replay());
        world.run_for(ms(10));
    }
    world.now().since(begin)
}

fn register(id: &str) -> LocalCommand {
    let definition = Box::new(service(id, "web"));
    LocalCommand::RegisterService { definition, replace_existing_checks: false }
}

#[test]
fn at_most_three_hosts_of_each_cluster_speak() {
    each_seed(3, |seed| {
        let (mut world, us, eu) = linked("clusters::at_most_three_hosts", seed);
        for cluster in [us, eu] {
            let speakers = cluster.into_iter().filter(|host| world.speaks(*host)).count();
            assert_eq!(speakers, 3, "replay: {}", world.replay());
        }
    });
}

#[test]
fn changes_arrive_although_all_speakers_have_crashed() {
    each_seed(3, |seed| {
        for killed in [1, 3] {
            let (mut world, us, eu) = linked("clusters::changes_arrive_although", seed);
            let speakers: Vec<HostId> =
                us.iter().copied().filter(|host| world.speaks(*host)).take(killed).collect();
            let writer = us.iter().copied().find(|host| !speakers.contains(host)).expect("most do not speak");
            speakers.iter().for_each(|host| world.crash(*host));
            world.command(writer, &register("web-new")).expect("accepted");
            let is_seen = |world: &mut World, host: HostId| {
                let found = world.linked_instances(host, "us", "web").unwrap_or_default();
                found.iter().any(|(id, _)| id == "web-new")
            };
            let took = until(&mut world, secs(5), |world| eu.iter().all(|host| is_seen(world, *host)));
            println!("{killed} speakers crashed: the change arrived after {took:?}");
        }
    });
}

#[test]
fn line_cut_for_an_hour_heals() {
    each_seed(2, |seed| {
        let (mut world, us, eu) = linked("clusters::line_cut_for_an_hour", seed);
        let cut = world.partition(&[&us, &eu]);
        // Even the shortest cut outlasts `verify_max`.
        let half = secs(shoal_testkit::sized(360, 1_800));
        world.run_for(half);
        world.command(us[4], &register("web-new")).expect("accepted");
        world.command(us[5], &register("web-newer")).expect("accepted");
        world.command(us[6], &deregister("web6")).expect("accepted");
        world.run_for(half);
        assert!(
            sees(&mut world, &eu, HOSTS, Health::Passing),
            "the last known state stays\nreplay: {}",
            world.replay()
        );
        world.lift(cut);
        let took = until(&mut world, secs(5), |world| sees(world, &eu, HOSTS + 1, Health::Passing));
        println!("right again {took:?} after the heal");
    });
}
