//! Random scenarios from a seed: nodes, network conditions, faults and load, all combined.
//!
//! While faults are active, the oracle checks only invariants. Then all faults end, most of the stopped nodes are
//! started again, and the cluster must converge within a bounded time.

use super::network::{Conditions, Impairment, Latency, Links};
use super::scenario::{Expectation, Load, LoadKind, Scenario};
use super::seed;
use super::world::applications::ApplicationSpec;
use super::{Action, HostId, NodeSpec};
use crate::core::{Config, Settings};
use crate::model::ValueKey;
use bytes::Bytes;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::time::Duration;

/// Largest number of nodes, not counting a second node with a name that is taken.
const NODES_MAX: usize = 40;
/// Most runs have at most this many, because the cost of a run grows with the square of its size.
const FEW_NODES_MAX: usize = 12;
/// The time at which all faults end.
const FAULTS_LAST: Duration = Duration::from_secs(90);
/// Longest time from the end of all faults to convergence.
const LIVENESS: Duration = Duration::from_secs(30);

const LOADS: [LoadKind; 6] = [
    LoadKind::Register,
    LoadKind::Deregister,
    LoadKind::Flap,
    LoadKind::Heartbeat,
    LoadKind::Change,
    LoadKind::Tags,
];

/// Builds the scenario of `seed`. `name` is the test that replays it. Run the scenario with the same seed.
pub fn swarm(name: &str, seed: u64) -> Scenario {
    // The name of a stream determines its numbers, so a new name changes the scenario of every seed.
    let mut nodes = seed::stream(seed, "swarm nodes", 0);
    let mut network = seed::stream(seed, "swarm weather", 0);
    let mut faults = seed::stream(seed, "swarm faults", 0);
    let mut load = seed::stream(seed, "swarm load", 0);

    let mut sizes = seed::stream(seed, "swarm sizes", 0);
    let few = nodes.random_range(2..=FEW_NODES_MAX);
    let count = if sizes.random_bool(0.06) { sizes.random_range(FEW_NODES_MAX..=NODES_MAX) } else { few };
    let settings = if nodes.random_bool(0.5) { Settings::lan() } else { Settings::local() };
    let config = Config::new(settings).expect("presets are valid");
    let apart = millis(&mut nodes, 0..2_000) * few as u32 / count as u32;
    let mut scenario = Scenario::new(name)
        .conditions(draw_conditions(&mut network))
        .nodes(count, &config, apart)
        .services_each(nodes.random_range(0..4));

    scenario = draw_applications(scenario, seed);

    for _ in 0..load.random_range(0..5) {
        let hosts = (0..count).map(HostId).filter(|_| load.random_bool(0.5)).collect();
        let kind = LOADS[load.random_range(0..LOADS.len())];
        let every = millis(&mut load, 20..5_000);
        let from = millis(&mut load, 0..60_000);
        let lasts = millis(&mut load, 1_000..30_000);
        scenario = scenario.at(from, Action::Load(Load { hosts, kind, every, lasts, at_once: 1 }));
    }
    let contact;
    (scenario, contact) = draw_names_and_links(scenario, seed, count, &config);
    let values = draw_values(seed, count);
    let all = scenario.len();
    for number in 0..faults.random_range(0..8) {
        scenario = draw_fault(scenario, &mut faults, count, number);
    }
    if network.random_bool(0.3) {
        let change = millis(&mut network, 0..80_000);
        let conditions = draw_conditions(&mut network);
        scenario = scenario.at(change, Action::SetConditions(conditions));
    }

    scenario =
        scenario.at(FAULTS_LAST, Action::Heal).at(FAULTS_LAST, Action::SetConditions(Conditions::default()));
    for host in (0..all).map(HostId) {
        let ends = [Action::Resume(host), Action::Unblock(host), Action::Unclog(host), Action::Feed(host)];
        for ended in ends {
            scenario = scenario.at(FAULTS_LAST, ended);
        }
        scenario = scenario.at(FAULTS_LAST, Action::SlowCpu(host, Duration::ZERO));
        // Some nodes may stay down, but not one through which others join.
        let starts = host == HostId(0) || faults.random_bool(0.8);
        if starts || contact == Some(host) {
            // Two nodes with the same name that start in the same millisecond would choose the same
            // generation.
            let after = Duration::from_millis(u64::from(host.index() >= count));
            scenario = scenario.at(FAULTS_LAST + after, Action::Start(host));
        }
    }
    for (time, put) in values {
        scenario = scenario.at(time, put);
    }
    scenario
        .calm_from(FAULTS_LAST)
        .lasts(FAULTS_LAST + LIVENESS + Duration::from_secs(10))
        .without_stimuli()
        .expect(Expectation::ConvergedWithin(LIVENESS))
}

/// Adds zones, a service with primaries and standbys, reboots and planned restarts.
fn draw_applications(mut scenario: Scenario, seed: u64) -> Scenario {
    let mut rng = seed::stream(seed, "swarm applications", 0);
    let count = scenario.len();
    if rng.random_bool(0.5) {
        for node in &mut scenario.nodes {
            node.tags.insert("zone".to_owned(), format!("z{}", rng.random_range(0..3)));
        }
    }
    let hosts = rng.random_range(2..=count.min(6));
    let hosts = rand::seq::index::sample(&mut rng, count, hosts);
    for (number, host) in hosts.into_iter().map(HostId).enumerate() {
        let priority = u16::from(number > 0 && rng.random_bool(0.7));
        let is_holder = rng.random_bool(0.5);
        scenario.applications.push(ApplicationSpec { host, priority, is_holder, calm_from: FAULTS_LAST });
        let stop = match rng.random_range(0..8) {
            0 | 1 => Action::PowerOff(host),
            2 => Action::EndForRestart(host),
            _ => continue,
        };
        let (from, lasts) = (millis(&mut rng, 10_000..70_000), millis(&mut rng, 100..20_000));
        scenario = scenario.at(from, stop).at(from + lasts, Action::Start(host));
    }
    scenario
}

/// Adds faults that draw from streams of their own: two clusters that merge, a second node with a name that
/// is taken, and a link that keeps dropping. Also returns the only node through which that second node joins.
fn draw_names_and_links(
    mut scenario: Scenario,
    seed: u64,
    count: usize,
    config: &Config,
) -> (Scenario, Option<HostId>) {
    let mut names = seed::stream(seed, "swarm names", 0);
    let mut links = seed::stream(seed, "swarm links", 0);
    let cut = |label: &str, hosts: &[HostId]| Action::Impair {
        label: label.to_owned(),
        links: Links::Between(vec![hosts.to_vec()]),
        impairment: Impairment::CUT,
    };

    let (clash, merge) = (names.random_bool(0.3), names.random_bool(0.2));
    let mut second: Vec<HostId> = (count / 2..count).map(HostId).collect();
    let mut only_contact = None;
    if clash {
        // A replacement or a clone: a second node with the name of an existing one, which may be cut off for
        // a while.
        let (first, twin) = (HostId(names.random_range(0..count)), HostId(count));
        let node = NodeSpec { config: config.clone(), ..NodeSpec::named(&format!("n{}", first.index())) };
        let contact = HostId((first.index() + 1) % count);
        only_contact = Some(contact);
        scenario = scenario.node(node).joins(twin, &[contact]);
        let (from, lasts) = (millis(&mut names, 0..50_000), millis(&mut names, 0..40_000));
        if names.random_bool(0.7) {
            scenario = scenario.at(from, cut("replaced", &[first]));
            scenario = scenario.at(from + lasts, Action::Lift("replaced".to_owned()));
        }
        let after = millis(&mut names, 0..15_000);
        scenario = scenario.at(from + after, Action::Start(twin));
        if names.random_bool(0.3) {
            scenario = scenario.at(from + after + lasts, Action::Leave(twin));
        }
        second.push(twin);
    }
    if merge {
        let contact = [second[0]];
        for host in &second {
            scenario = scenario.joins(*host, &contact);
        }
        scenario = scenario.at(Duration::ZERO, cut("merged", &second));
        scenario = scenario.at(millis(&mut names, 10_000..80_000), Action::Lift("merged".to_owned()));
    }
    if links.random_bool(0.3) {
        let host = [HostId(links.random_range(0..count))];
        let mut at = millis(&mut links, 5_000..20_000);
        while at < FAULTS_LAST {
            scenario = scenario.at(at, cut("flapping", &host));
            at += millis(&mut links, 500..25_000);
            scenario = scenario.at(at.min(FAULTS_LAST), Action::Lift("flapping".to_owned()));
            at += millis(&mut links, 500..10_000);
        }
    }
    (scenario, only_contact)
}

/// In half of all runs, nodes publish and delete values. They draw from a stream of their own.
fn draw_values(seed: u64, count: usize) -> Vec<(Duration, Action)> {
    let mut rng = seed::stream(seed, "swarm values", 0);
    if rng.random_bool(0.5) {
        return Vec::new();
    }
    let mut put = |time: Option<Duration>| {
        let key = ValueKey::new(format!("key{}", rng.random_range(0..6))).expect("a short name");
        let bytes = match rng.random_range(0..10) {
            0..3 => None,
            3 => Some(rng.random_range(0..=16 * 1024)),
            _ => Some(rng.random_range(0..100)),
        };
        let value = bytes.map(|bytes| Bytes::from(vec![rng.random::<u8>(); bytes]));
        let time = time.unwrap_or_else(|| millis(&mut rng, 0..90_000));
        (time, Action::PutValue(HostId(rng.random_range(0..count)), key, value))
    };
    let mut puts: Vec<(Duration, Action)> = (0..60).map(|_| put(None)).collect();
    // Nodes that have just started again publish values as well.
    puts.extend((0..count).map(|_| put(Some(FAULTS_LAST + Duration::from_millis(2)))));
    puts
}

fn millis(rng: &mut SmallRng, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

fn draw_conditions(rng: &mut SmallRng) -> Conditions {
    let share = |rng: &mut SmallRng, odds: f64, max: f64| {
        let (hit, value) = (rng.random_bool(odds), rng.random::<f64>() * max);
        if hit { value } else { 0.0 }
    };
    Conditions {
        latency: if rng.random_bool(0.8) { Latency::LAN } else { Latency::WAN },
        loss: share(rng, 0.6, 0.2),
        duplicate: share(rng, 0.3, 0.3),
        reorder: share(rng, 0.3, 0.5),
        reorder_delay: millis(rng, 1..200),
        unreachable_reports: rng.random_bool(0.5),
        ..Conditions::default()
    }
}

fn draw_fault(scenario: Scenario, rng: &mut SmallRng, count: usize, number: usize) -> Scenario {
    let host = HostId(rng.random_range(0..count));
    let from = millis(rng, 0..70_000);
    // Some faults last until all faults end together.
    let (lasts, to_the_end) = (millis(rng, 10..20_000), rng.random_bool(0.3));
    let until = if to_the_end { FAULTS_LAST } else { from + lasts };
    let some: Vec<HostId> = (0..count).map(HostId).filter(|_| rng.random_bool(0.4)).collect();
    let others: Vec<HostId> = (0..count).map(HostId).filter(|h| !some.contains(h)).collect();
    let label = format!("fault {number}");
    let impair = |scenario: Scenario, links, impairment| {
        let label = label.clone();
        scenario
            .at(from, Action::Impair { label: label.clone(), links, impairment })
            .at(until, Action::Lift(label))
    };
    match rng.random_range(0..16) {
        0 | 1 => scenario.at(from, Action::Crash(host)).at(until, Action::Start(host)),
        2 => scenario.at(from, Action::Crash(host)),
        3 => scenario
            .at(from, Action::Crash(host))
            .at(from, Action::LoseDisk(host))
            .at(until, Action::Start(host)),
        4 => scenario.at(from, Action::Leave(host)).at(until + Duration::from_secs(5), Action::Start(host)),
        5 => scenario.at(from, Action::Pause(host)).at(until, Action::Resume(host)),
        6 => scenario
            .at(from, Action::Crash(host))
            .at(from, Action::Readdress(host))
            .at(until, Action::Start(host)),
        7 => {
            let by_ms = rng.random_range(-3_600_000..=86_400_000);
            scenario
                .at(from, Action::StepClock(host, by_ms))
                .at(from, Action::Crash(host))
                .at(from + Duration::from_millis(1), Action::Start(host))
        }
        8 => impair(scenario, Links::Between(vec![some]), Impairment::CUT),
        9 => impair(scenario, Links::OneWay(some, others), Impairment::CUT),
        10 => impair(scenario, Links::Into(vec![host]), Impairment::loss(rng.random())),
        11 => impair(scenario, Links::OutOf(vec![host]), Impairment::loss(rng.random())),
        12 => scenario.at(from, Action::Block(host)).at(until, Action::Unblock(host)),
        13 => scenario.at(from, Action::Clog(host)).at(until, Action::Unclog(host)),
        14 => {
            let (share, slice) = (rng.random_range(0.01..0.5), millis(rng, 1..100));
            scenario.at(from, Action::Starve { host, share, slice }).at(until, Action::Feed(host))
        }
        _ => {
            let cost = Duration::from_micros(rng.random_range(10..50_000));
            scenario.at(from, Action::SlowCpu(host, cost)).at(until, Action::SlowCpu(host, Duration::ZERO))
        }
    }
}
