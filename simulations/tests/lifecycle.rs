//! Restarts: with and without the disk, with a wrong clock, at another address, and of all nodes.

use crate::{
    add, converge, deregister, each_seed, ms, no_false_failures, register, secs, sent, settled,
    stays_converged,
};
use shoal_protocol::core::Config;
use shoal_protocol::model::MemberStatus;
use shoal_simulator::scenario::cluster;
use shoal_simulator::{Conditions, HostId, World};
use std::cell::RefCell;
use std::time::Duration;

/// Restarts one host after it was down for `down`. It must rejoin the cluster quickly and with little
/// traffic.
fn comes_back(world: &mut World, host: HostId, down: Duration, prepare: impl FnOnce(&mut World)) {
    world.crash(host);
    world.run_for(down);
    prepare(world);
    let before = sent(world);
    world.start(host);
    converge(world, secs(3));
    world.run_for(secs(10));
    let nodes = world.hosts().len() as f64;
    let per_second = (sent(world) - before) as f64 / nodes / 10.0;
    assert!(per_second < 50.0, "{per_second} datagrams per node and second\nreplay: {}", world.replay());
    stays_converged(world, secs(10));
    no_false_failures(world);
}

#[test]
fn restart_with_disk_restores_all_registrations() {
    each_seed(5, |seed| {
        for (count, down) in [(2, 0), (3, 0), (5, 1), (5, 30), (10, 300)] {
            let name = "lifecycle::restart_with_disk";
            let (mut world, hosts) = settled(name, seed, count, 3, Conditions::default());
            world.command(hosts[1], &register("late")).expect("accepted");
            world.command(hosts[1], &deregister("web-1")).expect("accepted");
            comes_back(&mut world, hosts[1], secs(down), |_| {});
        }
    });
}

#[test]
fn first_answer_after_a_restart_lists_all_instances() {
    each_seed(20, |seed| {
        let name = "lifecycle::first_answer_after_a_restart_lists_all_instances";
        let (mut world, hosts) = settled(name, seed, 5, 2, Conditions::default());
        for host in [hosts[0], hosts[3]] {
            world.crash(host);
            world.run_for(ms(50 + seed % 7 * 400));
            world.start(host);
            let first = loop {
                world.run_for(ms(1));
                if let Some(mut found) = world.given_out(host) {
                    break found.remove("web").unwrap_or_default();
                }
            };
            assert_eq!(first.len(), 10, "{first:?}\nreplay: {}", world.replay());
        }
    });
}

/// Measures how long it takes until all others show a joining node as alive, with its name and services. The
/// limit is the time that any change needs to reach all agents (each agent sends it twelve times), plus four
/// round trips: two to prove the node's address and be admitted, and two to learn the members.
#[test]
fn joining_node_is_known_to_all_within_25_ms() {
    let took: RefCell<Vec<Duration>> = RefCell::default();
    each_seed(8, |seed| {
        let name = "lifecycle::joining_node_is_known";
        let mut world = World::new(name, seed, Conditions::default());
        let hosts = add(&mut world, cluster(50, &Config::default()), 2);
        let (joining, others) = hosts.split_last().expect("fifty");
        others.iter().for_each(|host| world.start(*host));
        converge(&mut world, secs(30));
        world.run_for(secs(1));
        let started = world.now();
        world.start(*joining);
        let key = world.name_of(*joining).key();
        let knows = |world: &World, host: HostId| {
            let agent = world.agent(host).expect("it runs");
            agent
                .member(key)
                .is_some_and(|m| m.status == MemberStatus::Alive && agent.entry_keys(key).count() == 5)
        };
        while !others.iter().all(|host| knows(&world, *host)) {
            assert!(world.now().since(started) < secs(2), "replay: {}", world.replay());
            world.run_for(Duration::from_micros(250));
        }
        took.borrow_mut().push(world.now().since(started));
        converge(&mut world, secs(2));
        stays_converged(&mut world, secs(1));
    });
    let mut took = took.into_inner();
    took.sort();
    let median = took[took.len() / 2];
    println!("{took:?}");
    assert!(median < ms(25), "{median:?}");
}

/// A single contact cannot send everything to 200 joining nodes at once, because its sending rate is limited.
/// The nodes learn of each other through rumours, and those that missed some ask other members.
#[test]
fn two_hundred_nodes_with_one_contact_converge_within_two_seconds() {
    each_seed(1, |seed| {
        let mut world = World::new("lifecycle::two_hundred_nodes", seed, Conditions::default());
        let hosts = add(&mut world, cluster(200, &Config::default()), 1);
        world.start(hosts[0]);
        world.run_for(secs(10));
        hosts[1..].iter().for_each(|host| world.start(*host));
        converge(&mut world, secs(2));
        no_false_failures(&world);
    });
}

#[test]
fn restart_without_disk_restores_only_new_registrations() {
    each_seed(5, |seed| {
        for (count, down) in [(2, 0), (5, 1), (5, 30)] {
            let name = "lifecycle::restart_without_disk";
            let (mut world, hosts) = settled(name, seed, count, 2, Conditions::default());
            world.command(hosts[1], &register("late")).expect("accepted");
            converge(&mut world, secs(2));
            comes_back(&mut world, hosts[1], secs(down), |world| world.lose_disk(hosts[1]));
        }
    });
}

#[test]
fn wrong_clock_at_a_restart_does_not_matter() {
    const HOUR_MS: i64 = 3_600_000;
    each_seed(5, |seed| {
        for by_ms in [-HOUR_MS, 365 * 24 * HOUR_MS] {
            for lost in [false, true] {
                let name = "lifecycle::wrong_clock_at_a_restart";
                let (mut world, hosts) = settled(name, seed, 5, 2, Conditions::default());
                comes_back(&mut world, hosts[1], secs(1), |world| {
                    world.step_clock(hosts[1], by_ms);
                    if lost {
                        world.lose_disk(hosts[1]);
                    }
                });
                // A wrong clock has no lasting effect: it can be corrected later.
                comes_back(&mut world, hosts[1], secs(1), |world| world.step_clock(hosts[1], -by_ms));
                comes_back(&mut world, hosts[2], secs(1), |_| {});
            }
        }
    });
}

#[test]
fn node_keeps_its_records_after_an_address_change() {
    each_seed(5, |seed| {
        for (count, down) in [(2, 1), (5, 0), (5, 40)] {
            let name = "lifecycle::node_keeps_its";
            let (mut world, hosts) = settled(name, seed, count, 2, Conditions::default());
            comes_back(&mut world, hosts[1], secs(down), |world| world.readdress(hosts[1]));
            let addr = world.addr(hosts[1]);
            let key = world.name_of(hosts[1]).key();
            for host in &hosts {
                let member = world.agent(*host).and_then(|a| a.member(key)).expect("known");
                assert_eq!(member.addr, addr, "replay: {}", world.replay());
            }
        }
    });
}

#[test]
fn rolling_restart_leaves_no_stale_records() {
    each_seed(3, |seed| {
        let name = "lifecycle::rolling_restart_leaves";
        let (mut world, hosts) = settled(name, seed, 10, 2, Conditions::with_loss(0.01));
        for (host, number) in hosts.iter().zip(0..) {
            world.crash(*host);
            world.run_for(secs(number % 3));
            world.start(*host);
            world.run_for(secs(2));
        }
        converge(&mut world, secs(5));
        stays_converged(&mut world, secs(20));
        no_false_failures(&world);
    });
}

#[test]
fn killing_all_agents_at_once_loses_no_registrations() {
    each_seed(3, |seed| {
        let name = "lifecycle::killing_all_agents";
        let (mut world, hosts) = settled(name, seed, 10, 2, Conditions::default());
        for host in &hosts {
            world.crash(*host);
        }
        world.run_for(secs(30));
        for host in &hosts {
            world.start(*host);
        }
        converge(&mut world, secs(5));
        stays_converged(&mut world, secs(20));
        no_false_failures(&world);
    });
}

#[test]
fn node_can_rejoin_after_leaving() {
    each_seed(3, |seed| {
        let name = "lifecycle::node_can_rejoin_after_leaving";
        let (mut world, hosts) = settled(name, seed, 5, 2, Conditions::default());
        for pause in [0, 1, 30] {
            world.leave(hosts[2]);
            converge(&mut world, secs(1));
            world.run_for(secs(5 + pause));
            world.start(hosts[2]);
            converge(&mut world, secs(3));
            stays_converged(&mut world, secs(10));
        }
    });
}
