//! A change reaches each host once, along a tree, and still reaches all of them soon when the tree meets a fault.
//!
//! `SIM_NODES` sets the size of the large clusters. With `--nocapture` the tests print what they measure.

use crate::scale::nodes;
use crate::{
    add, converge, deregister, each_seed, each_seed_with, known_failures, most_seeds, ms, no_false_failures,
    register, secs,
};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::Config;
use shoal_protocol::model::{EntryKey, InstanceId};
use shoal_simulator::scenario::cluster;
use shoal_simulator::{
    Conditions, Contact, GroupLatency, HostId, Impairment, Latency, Links, NodeSpec, World,
};
use std::time::Duration;

/// A settled cluster whose hosts are in `zones` zones in turn, and have measured some round trips.
fn calm(name: &str, seed: u64, count: usize, zones: usize, conditions: Conditions) -> (World, Vec<HostId>) {
    let mut world = World::new(&format!("trees::{name}"), seed, conditions);
    let mut specs = cluster(count, &Config::default());
    for (number, spec) in specs.iter_mut().enumerate() {
        spec.tags.insert("zone".to_owned(), format!("z{}", number % zones));
    }
    let hosts = add(&mut world, specs, 0);
    world.settle(&hosts);
    world.run_for(secs(5));
    (world, hosts)
}

/// Datagrams and bytes that all hosts have sent so far.
fn traffic(world: &World) -> [f64; 2] {
    let all = || world.hosts().map(|host| world.traffic(host));
    [all().map(|it| it.datagrams_sent as f64).sum(), all().map(|it| it.bytes_sent as f64).sum()]
}

/// Frames of one kind that the running agents have sent.
fn frames_sent(world: &World, kind: &str) -> u64 {
    let stats = world.hosts().filter_map(|host| world.stats(host));
    stats.filter_map(|it| it.frames_sent.iter().find(|(word, ..)| *word == kind).map(|it| it.1)).sum()
}

/// Registers 40 instances, one every 50 ms. Returns by how much each of the `counters` has grown for one change, above idle
/// and with all repair.
fn cost_of_a_change<const N: usize>(
    world: &mut World,
    hosts: &[HostId],
    counters: impl Fn(&World) -> [f64; N],
) -> [f64; N] {
    let start = counters(world);
    world.run_for(secs(6));
    let idle = counters(world);
    for number in 0..40 {
        let host = hosts[number * 7 % hosts.len()];
        world.command(host, &register(&format!("c{}-{number}", world.steps()))).expect("it runs");
        world.run_for(ms(50));
    }
    world.run_for(secs(4));
    world.converged().expect("all changes have arrived");
    let busy = counters(world);
    std::array::from_fn(|at| ((busy[at] - idle[at]) - (idle[at] - start[at])) / 40.0)
}

/// Registers an instance on `owner`. Returns when each of the `readers` had it, in ascending order.
#[track_caller]
fn arrivals(world: &mut World, owner: HostId, readers: &[HostId]) -> Vec<Duration> {
    let id = format!("a{}", world.steps());
    world.command(owner, &register(&id)).expect("it runs");
    let (began, key) = (world.now(), world.name_of(owner).key());
    let entry = EntryKey::Service(InstanceId::new(id).expect("a valid id"));
    let (mut waiting, mut times) = (readers.to_vec(), Vec::new());
    while !waiting.is_empty() {
        assert!(world.now().since(began) < secs(30), "{waiting:?} never had it\nreplay: {}", world.replay());
        world.run_for(ms(1));
        waiting.retain(|host| world.agent(*host).expect("it runs").entry(key, &entry).is_none());
        times.resize(readers.len() - waiting.len(), world.now().since(began));
    }
    times
}

/// The times in which five changes of different owners reach 99 % of the `readers`, and the last one.
#[track_caller]
fn spread(world: &mut World, readers: &[HostId]) -> (Duration, Duration) {
    let mut times = Vec::new();
    for number in 0..5 {
        times.extend(arrivals(world, readers[number * 13 % readers.len()], readers));
        world.run_for(ms(20));
    }
    times.sort_unstable();
    let found = (times[times.len() * 99 / 100], times[times.len() - 1]);
    println!("99 % after {:?}, all after {:?}", found.0, found.1);
    found
}

#[test]
fn change_costs_each_agent_a_datagram_and_its_acknowledgement() {
    each_seed(2, |seed| {
        for count in [3, 60, nodes()] {
            let (mut world, hosts) = calm("change_costs", seed, count, 1, Conditions::with_loss(0.01));
            let [datagrams, bytes] =
                cost_of_a_change(&mut world, &hosts, traffic).map(|it| it / count as f64);
            println!("{count} hosts: {datagrams:.2} datagrams and {bytes:.0} bytes for a change and agent");
            assert!(datagrams <= 3.0 && bytes <= 500.0, "{count} hosts: {datagrams}, {bytes} bytes");
        }
    });
}

#[test]
fn change_enters_each_zone_once() {
    each_seed(2, |seed| {
        let (mut world, hosts) = calm("change_enters", seed, nodes(), 3, Conditions::default());
        let [bytes] = cost_of_a_change(&mut world, &hosts, |world| [world.zone_bytes() as f64]);
        println!("{bytes:.0} bytes between zones for a change");
        assert!(bytes <= 20.0 * hosts.len() as f64, "{bytes}");
    });
}

#[test]
fn lost_datagrams_and_dead_hosts_delay_nobody_for_long() {
    each_seed(3, |seed| {
        let (mut world, mut hosts) = calm("lost_datagrams", seed, nodes(), 1, Conditions::with_loss(0.01));
        let (most, all) = spread(&mut world, &hosts);
        assert!(most <= ms(20) && all <= ms(30), "{most:?}, {all:?}");
        // Nobody suspects them yet.
        hosts.split_off(hosts.len() - 10).into_iter().for_each(|host| world.power_off(host));
        let (most, all) = spread(&mut world, &hosts);
        assert!(most <= ms(25) && all <= ms(100), "with dead hosts: {most:?}, {all:?}");
    });
}

#[test]
fn host_that_cannot_hear_its_own_zone_is_reached_through_another() {
    each_seed(10, |seed| {
        let (mut world, hosts) = calm("host_that_cannot_hear", seed, 20, 2, Conditions::default());
        let own_zone = hosts.iter().copied().step_by(2).skip(1).collect();
        world.impair(&Links::OneWay(own_zone, vec![hosts[0]]), Impairment::CUT);
        let (_, all) = spread(&mut world, &hosts);
        assert!(all <= ms(60), "{all:?}\nreplay: {}", world.replay());
    });
}

#[test]
fn distant_zones_cause_no_repetitions() {
    each_seed(2, |seed| {
        let (mut world, hosts) = calm("distant_zones", seed, 90, 3, Conditions::default());
        let zone = |number| hosts.iter().copied().skip(number).step_by(3).collect::<Vec<_>>();
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            world.add_latency(&GroupLatency { between: [zone(a), zone(b)], latency: Latency::WAN });
        }
        world.run_for(secs(60));
        let [datagrams, _] = cost_of_a_change(&mut world, &hosts, traffic).map(|it| it / 90.0);
        let (_, all) = spread(&mut world, &hosts);
        println!("{datagrams:.2} datagrams for a change and agent");
        assert!(datagrams <= 3.0 && all <= ms(300), "{datagrams}, {all:?}");
    });
}

#[test]
fn slow_network_without_zones_gets_each_change_twice() {
    most_seeds(80, 2, |seed| {
        let conditions = Conditions { latency: Latency::WAN, ..Conditions::with_loss(0.01) };
        let (mut world, hosts) = calm("slow_network", seed, 100, 1, conditions);
        world.run_for(secs(30));
        let [datagrams, _] = cost_of_a_change(&mut world, &hosts, traffic).map(|it| it / 100.0);
        let (most, _) = spread(&mut world, &hosts);
        println!("{datagrams:.2} datagrams for a change and agent");
        assert!(datagrams <= 4.0 && most <= ms(400), "{datagrams}, {most:?}");
        most <= ms(300)
    });
}

#[test]
fn agents_gossip_while_a_live_member_does_not_relay() {
    each_seed(2, |seed| {
        let (mut world, mut hosts) = calm("agents_gossip_while", seed, 40, 2, Conditions::default());
        let config = Config::default().without_trees();
        let gossiper = world.add_host(NodeSpec {
            config,
            join: vec![Contact::Host(hosts[0])],
            ..NodeSpec::named("gossiper")
        });
        world.start(gossiper);
        converge(&mut world, secs(2));
        hosts.push(gossiper);
        let before = frames_sent(&world, "branch");
        assert!(spread(&mut world, &hosts).1 <= ms(30));
        assert_eq!(frames_sent(&world, "branch"), before);

        world.power_off(gossiper);
        hosts.pop();
        converge(&mut world, secs(10));
        let [datagrams, _] = cost_of_a_change(&mut world, &hosts, traffic).map(|it| it / 40.0);
        assert!(datagrams <= 3.0, "{datagrams}");
    });
}

#[test]
fn sudden_heavy_loss_is_left_to_gossip() {
    each_seed_with(known_failures::SUDDEN_LOSS, 5, |seed| {
        let (mut world, hosts) = calm("sudden_heavy_loss", seed, 100, 1, Conditions::default());
        // Probes have not shown it yet.
        world.set_conditions(Conditions::with_loss(0.5));
        let (most, all) = spread(&mut world, &hosts);
        assert!(most <= ms(100), "99 % of the agents had the changes after {most:?}");
        assert!(all <= ms(1_500), "the last agent had a change after {all:?}");
    });
}

/// The faults begin just before the change, so that no member list shows them. Anti-entropy would take seconds.
#[test]
fn change_passes_random_faults_without_anti_entropy() {
    each_seed(60, |seed| {
        let mut random = SmallRng::seed_from_u64(seed);
        let (count, zones) = (random.random_range(6..70), random.random_range(1..5));
        let conditions = Conditions { duplicate: 0.02, reorder: 0.02, ..Conditions::with_loss(0.02) };
        let (mut world, mut hosts) = calm("change_passes_random_faults", seed, count, zones, conditions);
        hosts.shuffle(&mut random);
        for _ in 0..random.random_range(1..=count / 4) {
            let host = hosts.pop().expect("most hosts are left");
            match random.random_range(0..7) {
                0 => world.power_off(host),
                1 => world.crash(host),
                2 => world.pause(host),
                3 => world.restart(host),
                4 => world.leave(host),
                5 => drop(world.impair(&Links::OutOf(vec![host]), Impairment::CUT)),
                _ => {
                    let some = hosts.sample(&mut random, hosts.len() / 4).copied().collect();
                    world.impair(&Links::OneWay(some, vec![host]), Impairment::CUT);
                    hosts.insert(0, host);
                }
            }
        }
        let (_, all) = spread(&mut world, &hosts);
        assert!(all <= ms(600), "{count} hosts in {zones} zones: {all:?}\nreplay: {}", world.replay());
    });
}

#[test]
fn last_change_before_a_restart_reaches_everybody() {
    each_seed(10, |seed| {
        let (mut world, hosts) = calm("last_change_before", seed, 50, 2, Conditions::with_loss(0.1));
        let (owner, readers) = (hosts[0], &hosts[1..]);
        arrivals(&mut world, owner, readers);
        world.command(owner, &register("gone")).expect("it runs");
        world.run_for(secs(1));
        world.command(owner, &deregister("gone")).expect("it runs");
        world.end_for_restart(owner);
        world.run_for(ms(600));
        let (key, entry) =
            (world.name_of(owner).key(), EntryKey::Service(InstanceId::new("gone").expect("valid")));
        let is_stale = |host: &&HostId| world.agent(**host).expect("it runs").entry(key, &entry).is_some();
        assert_eq!(readers.iter().find(is_stale), None, "replay: {}", world.replay());
    });
}

#[test]
fn contact_hands_a_flood_of_joins_on() {
    each_seed(2, |seed| {
        let mut world = World::new("trees::contact_hands_a_flood", seed, Conditions::default());
        let contact = world.add_host(NodeSpec::named("contact"));
        world.start(contact);
        world.run_for(secs(5));
        let joiner = |n| NodeSpec { join: vec![Contact::Host(contact)], ..NodeSpec::named(&format!("n{n}")) };
        let hosts = add(&mut world, (0..nodes()).map(joiner).collect(), 1);
        hosts.iter().for_each(|host| world.start(*host));
        let took = converge(&mut world, secs(5));
        world.run_for(secs(5));
        let bytes = traffic(&world)[1] / (hosts.len() * hosts.len()) as f64;
        let (of_contact, mean) = (world.traffic(contact).bytes_sent as f64, bytes * hosts.len() as f64);
        println!(
            "converged after {took:?}; {bytes:.0} bytes for each member learned; contact {of_contact}, mean {mean}"
        );
        assert!(bytes <= 700.0 && of_contact <= 10.0 * mean, "{bytes}, {of_contact}");
        no_false_failures(&world);
    });
}

/// The records of a flood get only one round, so the members that were there before have to fetch what is lost.
#[test]
fn running_cluster_learns_a_flood_of_members_within_two_seconds() {
    most_seeds(90, 3, |seed| {
        let conditions = Conditions::with_loss([0.0, 0.01, 0.05][seed as usize % 3]);
        let (mut world, old) = calm("running_cluster_learns", seed, 80, 3, conditions);
        let joiner = |n: usize| NodeSpec {
            join: vec![Contact::Host(old[n % 3])],
            ..NodeSpec::named(&format!("new{n}"))
        };
        let new = add(&mut world, (0..80).map(joiner).collect(), 1);
        new.iter().for_each(|host| world.start(*host));
        world.run_for(ms(20));
        let times = arrivals(&mut world, old[5], &old);
        let (most, all) = (times[times.len() * 9 / 10], times[times.len() - 1]);
        assert!(most <= ms(50) && all <= secs(1), "a change during the flood took {most:?}, {all:?}");
        let is_joined =
            |world: &World| new.iter().all(|host| world.agent(*host).is_some_and(|it| it.has_joined()));
        while !is_joined(&world) {
            assert!(world.now().since_start() < secs(30), "replay: {}", world.replay());
            world.run_for(ms(10));
        }
        let took = converge(&mut world, secs(4));
        println!("converged {took:?} after the last join");
        no_false_failures(&world);
        took <= secs(2)
    });
}
