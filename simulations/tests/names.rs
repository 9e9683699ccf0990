//! Two live nodes with the same name: a host and its replacement, or nodes of clusters that are merged.

use crate::{add, converge, each_seed, ms, secs, sent, settled, stays_converged};
use shoal_protocol::core::Config;
use shoal_protocol::model::{MemberStatus, NodeName};
use shoal_simulator::scenario::{cluster, service};
use shoal_simulator::{Conditions, Contact, HostId, NodeSpec, World};
use std::time::Duration;

/// A cluster whose last node was cut off for `cut`. Meanwhile a replacement with the same name has started.
fn replaced(name: &str, seed: u64, count: usize, cut: Duration) -> (World, Vec<HostId>, HostId) {
    let (mut world, hosts) = settled(name, seed, count, 2, Conditions::default());
    let old = hosts[count - 1];
    let others: Vec<HostId> = hosts.iter().copied().filter(|host| *host != old).collect();
    let new = world.add_host(NodeSpec {
        join: vec![Contact::Host(hosts[0])],
        services: vec![service("new", "web")],
        ..NodeSpec::named(world.name_of(old).as_str())
    });
    world.run_for(secs(10));
    let began = world.now();
    let cable = world.partition(&[&[old], &[others.as_slice(), &[new]].concat()]);
    let failed = |world: &World| others.iter().all(|o| world.status(*o, old) == Some(MemberStatus::Failed));
    while !failed(&world) {
        world.run_for(ms(100));
        assert!(world.now().since(began) < secs(20), "replay: {}", world.replay());
    }
    world.start(new);
    world.run_for(secs(1).max(cut.saturating_sub(world.now().since(began))));
    world.lift(cable);
    (world, hosts, new)
}

#[test]
fn returning_host_with_a_replacement_is_displaced() {
    each_seed(5, |seed| {
        // After a long partition the host has marked the others failed, and contacts them only every three
        // seconds.
        for (count, cut, within) in [(3, 6, 2), (3, 15, 2), (10, 10, 2), (5, 40, 6)] {
            let name = "names::returning_host_with_a_replacement";
            let (mut world, hosts, new) = replaced(name, seed, count, secs(cut));
            let old = hosts[count - 1];
            let (before, rejoins) = (sent(&world), world.rejoins());
            world.run_for(secs(within));
            let replay = world.replay();
            assert!(world.is_displaced(old), "the old one is told\nreplay: {replay}");
            assert!(world.is_live(new), "the cluster's node keeps the name\nreplay: {replay}");
            converge(&mut world, secs(5));
            world.run_for(secs(20));
            let per_second = (sent(&world) - before) as f64 / 22.0 / (count + 1) as f64;
            assert!(per_second < 50.0, "{per_second} datagrams per node and second\nreplay: {replay}");
            assert!(
                world.rejoins() - rejoins < 10,
                "{} renewals\nreplay: {replay}",
                world.rejoins() - rejoins
            );
            stays_converged(&mut world, secs(20));
        }
    });
}

#[test]
fn displaced_node_serves_its_host_and_regains_the_name() {
    each_seed(5, |seed| {
        for leaves in [true, false] {
            let name = "names::displaced_node_serves";
            let (mut world, hosts, new) = replaced(name, seed, 4, secs(10));
            let old = hosts[3];
            world.run_for(secs(30));
            assert!(world.is_displaced(old), "replay: {}", world.replay());
            let agent = world.agent(old).expect("it runs");
            assert_eq!((agent.local().services.len(), agent.name_holder()), (2, Some(world.addr(new))));
            world.crash(hosts[1]);
            world.run_for(secs(15));
            let seen = world.status(old, hosts[1]);
            assert_eq!(
                seen,
                Some(MemberStatus::Failed),
                "it follows the cluster\nreplay: {}",
                world.replay()
            );
            if leaves {
                world.leave(new);
            } else {
                world.crash(new);
            }
            // Members need some seconds to mark a crashed node failed. They learn at once of one that leaves.
            world.run_for(secs(if leaves { 8 } else { 20 }));
            assert!(world.is_live(old), "leaves {leaves}\nreplay: {}", world.replay());
            converge(&mut world, secs(5));
            stays_converged(&mut world, secs(20));
        }
    });
}

/// With this seed, independent random choices would be the crashed member several times in a row.
#[test]
fn displaced_node_compares_tables_with_another_member_each_time() {
    let (mut world, hosts, _) = replaced("names::displaced_node_compares", 17, 4, secs(10));
    world.run_for(secs(30));
    world.crash(hosts[1]);
    world.run_for(secs(12));
    assert_eq!(world.status(hosts[3], hosts[1]), Some(MemberStatus::Failed));
}

#[test]
fn displaced_node_refers_joining_nodes_to_members() {
    each_seed(5, |seed| {
        let (mut world, hosts, _) = replaced("names::displaced_node_refers", seed, 4, secs(10));
        world.run_for(secs(20));
        assert!(world.is_displaced(hosts[3]), "replay: {}", world.replay());
        let joining =
            world.add_host(NodeSpec { join: vec![Contact::Host(hosts[3])], ..NodeSpec::named("late") });
        world.start(joining);
        world.run_for(secs(2));
        assert_eq!(world.status(hosts[0], joining), Some(MemberStatus::Alive), "replay: {}", world.replay());
        converge(&mut world, secs(5));
    });
}

#[test]
fn merged_clusters_displace_one_of_two_nodes_with_the_same_name() {
    each_seed(5, |seed| {
        let mut world = World::new("names::merged_clusters_displace", seed, Conditions::default());
        let first = add(&mut world, cluster(4, &Config::default()), 1);
        let second: Vec<HostId> = (0..4)
            .map(|number| {
                let name = if number == 3 { "n3".to_owned() } else { format!("m{number}") };
                let join = if number == 0 { Vec::new() } else { vec![Contact::Host(HostId(4))] };
                world.add_host(NodeSpec { join, ..NodeSpec::named(&name) })
            })
            .collect();
        for host in first.iter().chain(&second) {
            world.start(*host);
            world.run_for(ms(200));
        }
        world.run_for(secs(20));
        world.join(second[1], &[Contact::Host(first[1])]);
        world.run_for(secs(5));
        let told = [first[3], second[3]].map(|host| world.is_displaced(host));
        assert!(told[0] != told[1], "one of the two: {told:?}\nreplay: {}", world.replay());
        converge(&mut world, secs(10));
        stays_converged(&mut world, secs(20));
        let name = NodeName::new("n3").expect("valid");
        assert!(world.force_leave(first[0], &name, false).is_err(), "the name is a live node's");
    });
}

#[test]
fn parts_of_a_cluster_meet_again_after_their_common_join_host_moved() {
    each_seed(5, |seed| {
        let mut world = World::new("names::parts_of_a_cluster_meet_again", seed, Conditions::default());
        let hosts = add(&mut world, cluster(6, &Config::default()), 1);
        // The second half can reach only its own hosts. Of the others it knows the name of the first host.
        for host in &hosts[4..] {
            world.set_spec(*host, |spec| spec.join.push(Contact::Host(hosts[3])));
        }
        let cut = world.partition(&[&hosts[..3], &hosts[3..]]);
        for host in &hosts {
            world.start(*host);
        }
        world.run_for(secs(10));
        world.crash(hosts[0]);
        world.readdress(hosts[0]);
        world.start(hosts[0]);
        world.run_for(secs(20));
        world.lift(cut);
        converge(&mut world, secs(30));
        stays_converged(&mut world, secs(20));
    });
}

/// Two nodes with one name may do so at once. If both wrote the same generation, others would mix their tables.
#[test]
fn node_that_takes_its_name_back_begins_a_random_later_generation() {
    each_seed(5, |seed| {
        let (mut world, hosts, new) = replaced("names::node_that_takes_its_name_back", seed, 4, secs(10));
        let old = hosts[3];
        world.run_for(secs(20));
        assert!(world.is_displaced(old), "replay: {}", world.replay());
        let generation = |world: &World, host| world.agent(host).expect("it runs").identity().generation.0;
        let replaced = generation(&world, new);
        world.crash(new);
        world.run_for(secs(20));
        assert!(world.is_live(old), "replay: {}", world.replay());
        let step = generation(&world, old) - replaced;
        assert!((2..=1_000).contains(&step), "{step} generations, replay: {}", world.replay());
    });
}
