//! The tree is never clearly slower than the gossip that it replaces, at the healthy hosts and under any conditions.
//!
//! Each seed draws a cluster, faults and a kind of change, and runs them once with each protocol. With `--nocapture` the test prints
//! both tails.

use crate::{add, each_seed, most_seeds, ms, register, secs};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::Config;
use shoal_protocol::model::{EntryKey, InstanceId, LocalCommand};
use shoal_simulator::scenario::cluster;
use shoal_simulator::{Conditions, GroupLatency, HostId, Impairment, Latency, Links, World};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq)]
enum TailFault {
    None,
    /// A tenth of the hosts pause again and again, are starved of CPU time, or have just died.
    Pauses,
    SlowHosts,
    DeadHosts,
    /// The first site cannot send to the last.
    BrokenLink,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum TailLoad {
    Single,
    /// Many hosts write at once.
    Burst,
    /// A small record follows after 3 ms.
    LargeRecord,
}

#[derive(Debug, Clone, Copy)]
struct TailCase {
    hosts: usize,
    changes: usize,
    /// How many of the slowest changes do not count.
    outliers: usize,
    /// The latency between the three sites, in milliseconds.
    distance: u64,
    has_zones: bool,
    loss: f64,
    fault: TailFault,
    load: TailLoad,
}

impl TailCase {
    const CALM: Self = Self {
        hosts: 99,
        changes: 20,
        outliers: 2,
        distance: 0,
        has_zones: true,
        loss: 0.0,
        fault: TailFault::None,
        load: TailLoad::Single,
    };

    fn draw(seed: u64) -> Self {
        use TailFault::{BrokenLink, DeadHosts, Pauses, SlowHosts};
        let random = &mut SmallRng::seed_from_u64(seed);
        Self {
            hosts: random.random_range(6..shoal_testkit::sized(50, 100) as usize),
            distance: *[0, 0, 10, 40].choose(random).expect("there are choices"),
            has_zones: random.random_bool(0.7),
            loss: *[0.0, 0.01, 0.05].choose(random).expect("there are choices"),
            fault: *[TailFault::None, Pauses, SlowHosts, DeadHosts, BrokenLink]
                .choose(random)
                .expect("there are choices"),
            load: *[TailLoad::Single, TailLoad::Single, TailLoad::Burst, TailLoad::LargeRecord]
                .choose(random)
                .expect("there are choices"),
            ..Self::CALM
        }
    }

    fn build(self, seed: u64, uses_tree: bool) -> (World, Vec<HostId>) {
        let mut world = World::new("tails::", seed, Conditions::with_loss(self.loss));
        let config = if uses_tree { Config::default() } else { Config::default().without_trees() };
        let mut specs = cluster(self.hosts, &config);
        if self.has_zones {
            for (number, spec) in specs.iter_mut().enumerate() {
                spec.tags.insert("zone".to_owned(), format!("z{}", number % 3));
            }
        }
        let hosts = add(&mut world, specs, 0);
        let site = |number| hosts.iter().copied().skip(number).step_by(3).collect::<Vec<_>>();
        if self.distance > 0 {
            let latency = Latency::Uniform { min: ms(self.distance), max: ms(self.distance + 2) };
            for (a, b) in [(0, 1), (0, 2), (1, 2)] {
                world.add_latency(&GroupLatency { between: [site(a), site(b)], latency });
            }
        }
        world.settle(&hosts);
        world.run_for(secs(15));
        if self.fault == TailFault::BrokenLink {
            world.impair(&Links::OneWay(site(0), site(2)), Impairment::CUT);
        }
        (world, hosts)
    }

    /// The time in which the changes reach the last healthy host, and the datagrams for each agent and change.
    fn measure(self, seed: u64, uses_tree: bool) -> (Duration, f64) {
        let (mut world, mut healthy) = self.build(seed, uses_tree);
        let sent = |world: &World| world.hosts().map(|host| world.traffic(host).datagrams_sent).sum::<u64>();
        let (before, faulty) = (sent(&world), healthy.split_off(self.hosts - self.hosts.div_ceil(10)));
        let mut times = Vec::new();
        for number in 0..self.changes {
            for &host in &faulty {
                match self.fault {
                    TailFault::Pauses if number % 7 == 0 => world.pause(host),
                    TailFault::Pauses if number % 7 == 6 => world.resume(host),
                    TailFault::SlowHosts if number == 0 => world.starve(host, 0.12, ms(30)),
                    TailFault::DeadHosts if number == 0 => world.power_off(host),
                    _ => {}
                }
            }
            times.push(self.change(&mut world, &healthy, number));
            world.run_for(ms(if self.load == TailLoad::Burst { 200 } else { 30 }));
        }
        times.sort_unstable();
        (
            times[self.changes - 1 - self.outliers],
            (sent(&world) - before) as f64 / (self.changes * self.hosts) as f64,
        )
    }

    /// Returns when the last of `hosts` had the change.
    fn change(self, world: &mut World, hosts: &[HostId], number: usize) -> Duration {
        let (id, began) = (format!("c{number}"), world.now());
        let owners =
            if self.load == TailLoad::Burst { &hosts[..hosts.len() / 4] } else { &hosts[number % 2..][..1] };
        let mut command = register(&id);
        if let (TailLoad::LargeRecord, LocalCommand::RegisterService { definition, .. }) =
            (self.load, &mut command)
        {
            definition.service.meta = (0..6).map(|key| (format!("k{key}"), "x".repeat(500))).collect();
        }
        let mut waiting = Vec::new();
        for owner in owners {
            world.command(*owner, &command).expect("it runs");
            waiting.extend(hosts.iter().map(|host| (*host, world.name_of(*owner).key())));
        }
        if self.load == TailLoad::LargeRecord {
            world.run_for(ms(3));
            world.command(owners[0], &register(&format!("small{number}"))).expect("it runs");
        }
        let entry = EntryKey::Service(InstanceId::new(id).expect("a valid ID"));
        while let Some((host, owner)) = waiting.pop() {
            while world.agent(host).expect("it runs").entry(owner, &entry).is_none() {
                assert!(world.now().since(began) < secs(60), "{self:?}\nreplay: {}", world.replay());
                world.run_for(ms(1));
            }
        }
        world.now().since(began)
    }
}

#[test]
fn tree_is_not_clearly_slower_than_gossip() {
    most_seeds(95, 16, |seed| {
        let case = TailCase::draw(seed);
        let [(tree, cost), (gossip, gossip_cost)] =
            [true, false].map(|uses_tree| case.measure(seed, uses_tree));
        println!("tree {tree:?} with {cost:.1} datagrams, gossip {gossip:?} with {gossip_cost:.1}: {case:?}");
        assert!(tree <= gossip + secs(8), "{tree:?}, but gossip needs {gossip:?}: {case:?}");
        // On a LAN, a few retries cost more than gossip's copies, but nobody notices.
        tree <= gossip * 3 / 2 + ms(30)
    });
}

#[test]
fn lossy_wan_needs_neither_retries_nor_many_datagrams() {
    most_seeds(80, 3, |seed| {
        let (tail, datagrams) = TailCase { distance: 40, loss: 0.05, ..TailCase::CALM }.measure(seed, true);
        println!("{tail:?}, {datagrams:.2} datagrams with the probes");
        assert!(tail < ms(100) && datagrams <= 12.0, "{tail:?}, {datagrams}");
        datagrams <= 4.0
    });
}

#[test]
fn bad_luck_on_a_lossy_wan_rarely_costs_a_detour_or_much_gossip() {
    let case = TailCase { distance: 40, loss: 0.05, changes: 100, outliers: 0, ..TailCase::CALM };
    let (mut tails, datagrams): (Vec<_>, Vec<_>) =
        (1..=shoal_testkit::scaled(9).max(3)).map(|seed| case.measure(seed, true)).unzip();
    println!("{tails:?}, {datagrams:.2?} datagrams with the probes");
    tails.sort_unstable();
    // Gossip needs three hops between the sites.
    assert!(tails[tails.len() / 2] < ms(120), "{tails:?}");
    assert!(datagrams.iter().sum::<f64>() / datagrams.len() as f64 <= 4.0, "{datagrams:?}");
}

#[test]
fn small_write_does_not_stall_a_large_record() {
    each_seed(1, |seed| {
        let (tail, _) =
            TailCase { hosts: 200, load: TailLoad::LargeRecord, ..TailCase::CALM }.measure(seed, true);
        assert!(tail < ms(150), "{tail:?}");
    });
}
