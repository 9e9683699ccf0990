//! A cluster whose agents are short of CPU time recovers from each kind of trigger by itself.
//!
//! Each test runs 30 hosts. Depth 100 adds 100 and 300, and the deep run 1,000. With `--nocapture` each run prints its measurements.

use crate::known_failures::SLOW_RACK;
use crate::silence::{opinions, time_until};
use crate::{add, each_seed, most_seeds, ms, secs, sent};
use shoal_protocol::core::Config;
use shoal_protocol::model::{EntryKey, LocalCommand, MemberStatus};
use shoal_simulator::scenario::{cluster, service};
use shoal_simulator::{Conditions, HostId, World};
use std::time::Duration;

/// Datagrams that an idle agent sends and receives in a second.
const IDLE_RATE: f64 = 2.0;

struct SlowCluster {
    hosts: usize,
    /// The share of each agent's CPU time that idle traffic takes.
    idle_load: f64,
    /// The lowest `TEST_DEPTH` that runs it.
    depth: u64,
    seeds: u64,
}

const CLUSTERS: [SlowCluster; 4] = [
    SlowCluster { hosts: 30, idle_load: 0.10, depth: 0, seeds: 3 },
    SlowCluster { hosts: 100, idle_load: 0.04, depth: 100, seeds: 1 },
    SlowCluster { hosts: 300, idle_load: 0.02, depth: 100, seeds: 1 },
    SlowCluster { hosts: 1_000, idle_load: 0.01, depth: 1_000, seeds: 1 },
];

fn calm(name: &str, seed: u64, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(&format!("recovery::{name}"), seed, Conditions::default());
    // The judge compares all pairs of hosts, which is too slow for the larger clusters.
    if count == CLUSTERS[0].hosts {
        world.judge_answers();
    }
    let hosts = add(&mut world, cluster(count, &Config::default()), 1);
    world.settle(&hosts);
    world.run_for(secs(8) + ms(seed * 377 % 3_000));
    (world, hosts)
}

/// Runs for `time`, and returns the datagrams per agent and second.
fn rate(world: &mut World, time: Duration) -> f64 {
    let before = sent(world);
    world.run_for(time);
    (sent(world) - before) as f64 / world.hosts().len() as f64 / time.as_secs_f64()
}

fn pause(world: &mut World, hosts: &[HostId], time: Duration) {
    hosts.iter().for_each(|host| world.pause(*host));
    world.run_for(time);
    hosts.iter().for_each(|host| world.resume(*host));
}

fn time_to_drain(world: &mut World, host: HostId) -> Duration {
    let owner = world.name_of(host).key();
    let checks = |world: &World, at| {
        let keys = world.agent(at).expect("all agents run").entry_keys(owner);
        keys.filter(|key| matches!(key, EntryKey::Check(_))).count()
    };
    let before = checks(world, host);
    world
        .command(host, &LocalCommand::NodeMaintenance { enable: true, reason: String::new() })
        .expect("accepted");
    time_until(world, |world| world.hosts().all(|at| checks(world, at) > before))
}

fn time_to_fail(world: &mut World, host: HostId) -> Duration {
    world.power_off(host);
    time_until_failed(world, host)
}

fn time_until_failed(world: &mut World, host: HostId) -> Duration {
    time_until(world, |world| {
        world.hosts().all(|by| by == host || world.status(by, host) == Some(MemberStatus::Failed))
    })
}

/// Call this at the end of a trigger, during which the `absent` hosts and the others may rightly have lost each other. Returns
/// whether the recovery was as fast as usual.
fn assert_recovers(world: &mut World, hosts: &[HostId], absent: &[HostId]) -> bool {
    // Repairs take longer in a larger cluster.
    world.run_for(secs(if hosts.len() < 1_000 { 25 } else { 30 }));
    let recovered_at = world.now();
    let mut datagrams = rate(world, secs(5));
    let is_calm = datagrams < 2.0 * IDLE_RATE;
    if !is_calm {
        world.run_for(secs(10));
        datagrams = rate(world, secs(5));
    }
    let context = format!("{} hosts\nreplay: {}", hosts.len(), world.replay());
    assert!(datagrams < 2.0 * IDLE_RATE, "{datagrams:.1} datagrams a second, {context}");

    let drained = time_to_drain(world, hosts[hosts.len() - 1]);
    let failed = time_to_fail(world, hosts[hosts.len() / 2]);
    println!(
        "{} hosts: {datagrams:.1} datagrams a second, drained in {drained:?}, failed in {failed:?}",
        hosts.len()
    );
    assert!(
        drained <= secs(2) && failed <= secs(12),
        "drained in {drained:?}, failed in {failed:?}, {context}"
    );
    for verdict in &world.metrics().verdicts {
        let was_separated = absent.contains(&verdict.observer) || absent.contains(&verdict.subject);
        assert!(was_separated && verdict.at < recovered_at, "{verdict:?}, {context}");
    }
    is_calm && drained <= secs(1)
}

/// `trigger` returns the hosts that it has kept away for long enough to be marked as failed.
fn recovers_from(name: &str, trigger: impl for<'a> Fn(&mut World, &'a [HostId]) -> &'a [HostId]) {
    for size in CLUSTERS.iter().filter(|size| shoal_testkit::scaled(100) >= size.depth) {
        most_seeds(85, size.seeds, |seed| {
            let (mut world, hosts) = calm(name, seed, size.hosts);
            for host in &hosts {
                world.slow_cpu(*host, Duration::from_secs_f64(size.idle_load / IDLE_RATE));
            }
            world.run_for(secs(2));
            let absent = trigger(&mut world, &hosts);
            assert_recovers(&mut world, &hosts, absent)
        });
    }
}

#[test]
fn after_packet_loss() {
    recovers_from("after_packet_loss", |world, _| {
        world.set_conditions(Conditions { loss: 0.3, ..Conditions::default() });
        world.run_for(secs(20));
        world.set_conditions(Conditions::default());
        &[]
    });
}

#[test]
fn after_one_pause() {
    recovers_from("after_one_pause", |world, hosts| {
        pause(world, &hosts[1..2], ms(1_200));
        &[]
    });
}

/// The rack's sockets fill and its ports stay open, which costs more than if its network froze too.
#[test]
fn after_a_frozen_rack() {
    recovers_from("after_a_frozen_rack", |world, hosts| {
        let rack = &hosts[..hosts.len() / 10];
        pause(world, rack, secs(10));
        rack
    });
}

#[test]
fn after_a_pause_of_all() {
    recovers_from("after_a_pause_of_all", |world, hosts| {
        pause(world, hosts, secs(10));
        &[]
    });
}

#[test]
fn after_a_healed_partition() {
    recovers_from("after_a_healed_partition", |world, hosts| {
        let (few, most) = hosts.split_at(hosts.len() / 3);
        world.partition(&[few, most]);
        world.run_for(secs(20));
        world.heal();
        few
    });
}

#[test]
fn after_a_joint_restart() {
    recovers_from("after_a_joint_restart", |world, hosts| {
        hosts.iter().for_each(|host| world.end_for_restart(*host));
        time_until(world, |world| {
            hosts.iter().all(|host| !world.is_live(*host) && world.agent(*host).is_none())
        });
        hosts.iter().for_each(|host| world.start(*host));
        &[]
    });
}

/// Fast agents do not hold back, so only the limit on gossip protects the slow ones.
#[test]
fn slow_rack_among_fast_hosts_comes_back() {
    most_seeds(85, 2, |seed| {
        let (mut world, hosts) = calm("slow_rack_among_fast_hosts", seed, 60);
        let rack = &hosts[..6];
        rack.iter().for_each(|host| world.slow_cpu(*host, ms(20)));
        pause(&mut world, rack, secs(10));
        SLOW_RACK.check(seed, || assert_recovers(&mut world, &hosts, rack)).unwrap_or(false)
    });
}

#[test]
fn agents_that_are_always_late_find_a_dead_host() {
    each_seed(10, |seed| {
        let (mut world, hosts) = calm("agents_that_are_always_late", seed, 50);
        hosts.iter().for_each(|host| world.starve(*host, 0.1, ms(10)));
        world.run_for(secs(15));

        let took = time_to_fail(&mut world, hosts[seed as usize % hosts.len()]);

        assert!(took <= secs(12), "{took:?}\nreplay: {}", world.replay());
        assert_eq!(world.metrics().verdicts, []);
    });
}

/// Its ports stay open, so starved agents give it extra time.
#[test]
fn agents_that_are_always_late_find_a_frozen_host() {
    each_seed(20, |seed| {
        let (mut world, hosts) = calm("agents_that_are_always_late_find_a_frozen", seed, 50);
        hosts.iter().for_each(|host| world.starve(*host, 0.1, ms(10)));
        world.run_for(secs(15));
        let frozen = hosts[seed as usize % hosts.len()];

        world.pause(frozen);
        let took = time_until_failed(&mut world, frozen);

        println!("failed in {took:?}");
        assert!(took <= secs(12), "{took:?}\nreplay: {}", world.replay());
    });
}

#[test]
fn busy_hosts_delay_the_verdict_on_a_single_frozen_host_by_about_a_second() {
    most_seeds(85, 20, |seed| {
        let (mut world, hosts) = calm("busy_hosts_delay_the_verdict", seed, 5);
        hosts.iter().for_each(|host| world.starve(*host, 0.3, ms(10)));
        world.run_for(secs(15));
        let frozen = hosts[seed as usize % hosts.len()];

        world.pause(frozen);
        let took = time_until_failed(&mut world, frozen);

        println!("failed in {took:?}");
        assert!(took <= secs(7), "{took:?}\nreplay: {}", world.replay());
        // Without any extra time, it takes up to 4.6 s.
        took <= ms(5_600)
    });
}

/// As in `benches/overload`, each agent waits about a second for the CPU, so refutations trail accusations by seconds.
#[test]
fn agents_that_stall_for_seconds_mark_no_live_host_as_failed_under_loss() {
    most_seeds(75, 4, |seed| {
        let (mut world, hosts) = calm("agents_that_stall_for_seconds", seed, 100);
        hosts.iter().for_each(|host| world.starve(*host, 0.01, ms(10)));
        world.run_for(secs(15));

        world.set_conditions(Conditions { loss: 0.3, ..Conditions::default() });
        world.run_for(secs(20));
        world.set_conditions(Conditions::default());
        world.run_for(secs(20));

        let wrong = world.metrics().verdicts.len();
        println!("{wrong} wrong verdicts");
        assert!(wrong <= 5, "{wrong} wrong verdicts\nreplay: {}", world.replay());
        wrong == 0
    });
}

#[test]
fn busy_hosts_do_not_delay_a_failover_after_a_power_cut() {
    each_seed(20, |seed| {
        let (mut world, hosts) = calm("busy_hosts_do_not_delay", seed, 5);
        hosts.iter().for_each(|host| world.starve(*host, 0.3, ms(10)));
        world.run_for(secs(15));

        let took = time_to_fail(&mut world, hosts[seed as usize % hosts.len()]);

        println!("failed in {took:?}");
        // A probe and a doubled suspicion would take longer.
        assert!(took < secs(5), "{took:?}\nreplay: {}", world.replay());
        assert_eq!(world.metrics().verdicts, []);
    });
}

#[test]
fn starved_cluster_tells_a_pause_from_a_power_cut_without_checking_service_ports() {
    most_seeds(85, 40, |seed| {
        let (mut world, hosts) = calm("starved_cluster_tells", seed, 8);
        let (host, mut definition) = (hosts[1], Box::new(service("web-0", "web")));
        match seed % 2 {
            0 => definition.service.port = 0,
            _ => definition.service.address = "10.200.0.1".to_owned(),
        }
        world
            .command(host, &LocalCommand::RegisterService { definition, replace_existing_checks: true })
            .expect("accepted");
        hosts.iter().for_each(|host| world.slow_cpu(*host, ms(50)));
        world.run_for(secs(20));

        pause(&mut world, &[host], secs(2));
        world.run_for(secs(30));
        let took = time_to_fail(&mut world, host);

        println!("failed in {took:?}");
        assert!(took <= secs(12), "{took:?}\nreplay: {}", world.replay());
        assert_eq!(world.metrics().verdicts, []);
        took < ms(5_500)
    });
}

#[test]
fn busy_caller_marks_a_frozen_host_as_failed_together_with_the_calm_ones() {
    most_seeds(85, 20, |seed| {
        let (mut world, hosts) = calm("busy_caller", seed, [3, 4, 10, 50][seed as usize % 4]);
        let (busy, frozen, others) = (hosts[0], hosts[1], &hosts[2..]);
        world.starve(busy, 0.2, ms(10));
        world.run_for(secs(15));
        let has_judged = |world: &World, by| world.status(by, frozen) == Some(MemberStatus::Failed);

        world.pause(frozen);
        time_until(&mut world, |world| others.iter().all(|by| has_judged(world, *by)));
        let delay = time_until(&mut world, |world| has_judged(world, busy));

        println!("delayed by {delay:?}");
        assert!(delay < secs(4), "{delay:?}\nreplay: {}", world.replay());
        delay < ms(700)
    });
}

#[test]
fn heavy_loss_costs_at_most_ten_times_the_idle_traffic() {
    each_seed(5, |seed| {
        let (mut world, hosts) = calm("heavy_loss_costs", seed, 100);
        world.set_conditions(Conditions { loss: 0.3, ..Conditions::default() });

        let rate = rate(&mut world, secs(20));
        let dead = hosts[seed as usize % hosts.len()];
        world.power_off(dead);
        let took = time_until(&mut world, |world| opinions(world, &hosts, &[dead]).all(|avoids| avoids));

        println!("{rate:.1} datagrams a second, avoided in {took:?}");
        assert!(
            rate <= 10.0 * IDLE_RATE && took <= secs(4),
            "{rate:.1}, {took:?}\nreplay: {}",
            world.replay()
        );
    });
}
