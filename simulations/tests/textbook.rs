//! Validation of the simulator. It must reproduce the figures that papers and measurements report for known
//! protocols. Otherwise its results for Shoal would mean little.
//!
//! Every tolerance is several standard errors of the measured mean.

use crate::{ms, secs};
use shoal_protocol::core::{Config, Settings};
use shoal_protocol::model::MemberStatus;
use shoal_simulator::scenario::cluster;
use shoal_simulator::{Conditions, Contact, HostId, Mode, NodeSpec, World, seed as seeds};
use std::time::Duration;

/// A settled cluster without services.
fn settled(
    name: &str,
    seed: u64,
    mode: Mode,
    count: usize,
    config: &Config,
    loss: f64,
) -> (World, Vec<HostId>) {
    let mut world = World::new(name, seed, Conditions::with_loss(loss)).mode(mode);
    let specs = cluster(count, config);
    let hosts: Vec<HostId> = specs
        .into_iter()
        .map(|spec| world.add_host(NodeSpec { join: vec![Contact::Host(HostId(0))], ..spec }))
        .collect();
    world.settle(&hosts);
    (world, hosts)
}

fn period_of(period: Duration) -> Config {
    let settings = Settings { probe_interval: period, probe_timeout: period / 4, ..Settings::lan() };
    Config::new(settings).expect("a valid configuration")
}

/// Advances virtual time in steps until `done`. Returns how long that took.
fn until(world: &mut World, step: Duration, most: Duration, done: impl Fn(&World) -> bool) -> Duration {
    let began = world.now();
    while !done(world) {
        world.run_for(step);
        assert!(world.now().since(began) <= most, "not within {most:?}\nreplay: {}", world.replay());
    }
    world.now().since(began)
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

#[track_caller]
fn near(what: &str, is: f64, known: f64, tolerance: f64) {
    println!("{what}: {is:.3} (known: {known:.3} +- {tolerance:.3})");
    assert!((is - known).abs() <= tolerance, "{what}: {is:.3}: expected {known:.3} +- {tolerance:.3}");
}

/// SWIM (Das et al. 2002, section 3.1 and figure 2): every member probes one random other member per period.
/// The time until a crashed member misses its first ping is exponentially distributed with a mean of one
/// period, whatever the cluster size. In whole periods the mean is e/(e-1). The suspicion follows one period
/// after that ping.
#[test]
fn first_unanswered_ping_comes_after_one_period_at_any_size() {
    let period = secs(2);
    let config = period_of(period);
    let mut by_size = Vec::new();
    let (mut pings, mut whole, mut verdicts) = (Vec::new(), Vec::new(), Vec::new());
    for count in [8, 24, 56] {
        let first = pings.len();
        for seed in 1..=120 {
            let (mut world, hosts) =
                settled("textbook::first_unanswered_ping", seed, Mode::Swim, count, &config, 0.0);
            let mut phases = seeds::stream(seed, "moment of the crash", 0);
            let victim = hosts[rand::RngExt::random_range(&mut phases, 0..count)];
            world.run_for(period * 3 + ms(rand::RngExt::random_range(&mut phases, 0..2_000)));
            world.crash(victim);
            // Answers to the victim's own last probe may still be in flight.
            world.run_for(ms(5));
            let before = world.traffic(victim).datagrams_unheard;
            let ping = ms(5)
                + until(&mut world, ms(5), period * 30, |w| w.traffic(victim).datagrams_unheard > before);
            let suspected = |w: &World| {
                hosts.iter().any(|h| *h != victim && w.status(*h, victim) == Some(MemberStatus::Suspect))
            };
            let verdict = ping + until(&mut world, ms(10), period * 3, suspected);
            pings.push(ping.as_secs_f64() / period.as_secs_f64());
            whole.push((ping.as_secs_f64() / period.as_secs_f64()).ceil());
            verdicts.push(verdict.as_secs_f64() / period.as_secs_f64());
        }
        by_size.push(mean(&pings[first..]));
    }
    near("periods to the first unanswered ping", mean(&pings), 1.0, 0.15);
    near("the same in whole periods", mean(&whole), 1.582, 0.15);
    near("periods to the first suspicion", mean(&verdicts), 2.0, 0.15);
    for size in by_size {
        near("the same at one size", size, 1.0, 0.3);
    }
}

/// The load of SWIM (Das et al. 2002, section 5.1): each member sends one ping and one ack per period, and
/// receives as many. Without changes to spread, Shoal sends no more.
#[test]
fn members_send_and_receive_two_messages_per_period() {
    let period = secs(2);
    for mode in [Mode::Swim, Mode::Shoal, Mode::Foca] {
        for count in [8, 56] {
            let config = period_of(period);
            let (mut world, hosts) =
                settled("textbook::members_send_and_receive", 1, mode, count, &config, 0.0);
            let at = |w: &World| {
                let traffic = hosts.iter().map(|h| w.traffic(*h));
                traffic.fold((0, 0), |(s, r), t| (s + t.datagrams_sent, r + t.datagrams_received))
            };
            world.run_for(period * 2);
            let (sent, received) = at(&world);
            world.run_for(period * 40);
            let (sent, received) = (at(&world).0 - sent, at(&world).1 - received);
            let per = |n: u64| n as f64 / 40.0 / count as f64;
            // Foca occasionally announces itself to another member.
            let tolerance = if mode == Mode::Foca { 0.2 } else { 0.03 };
            near(&format!("{} sends with {count} members", mode.word()), per(sent), 2.0, tolerance);
            near(&format!("{} receives with {count} members", mode.word()), per(received), 2.0, tolerance);
        }
    }
}

/// If agents gossip at a fixed interval (every 200 ms to three members), a rumour spreads like an epidemic.
/// The share of members that know it follows the logistic curve with three contacts per interval (Demers et
/// al. 1987; Das et al. 2002, section 4.1).
#[test]
fn rumours_follow_the_logistic_curve() {
    let count = 300;
    let rate = 3.0 / 0.2;
    let mut times = [0.25, 0.5, 0.9].map(|share| (share, Vec::new()));
    for seed in 1..=shoal_testkit::scaled(30).clamp(10, 30) {
        let (mut world, hosts) =
            settled("textbook::rumours_follow", seed, Mode::Swim, count, &Config::default(), 0.0);
        world.run_for(secs(2));
        world.reset_metrics();
        world.command(hosts[seed as usize], &crate::register("new")).expect("accepted");
        world.run_for(secs(5));
        let known = &world.metrics().propagation;
        assert!(known.len() >= count - 1, "replay: {}", world.replay());
        for (share, times) in &mut times {
            times.push(known.quantile(*share).as_secs_f64());
        }
    }
    for (share, times) in times {
        let logistic = ((count as f64 - 1.0) * share / (1.0 - share)).ln() / rate;
        near(&format!("seconds until {share} know"), mean(&times), logistic, logistic * 0.1);
    }
}

struct Churn {
    renewals_per_node_hour: f64,
    ends_alone: usize,
}

/// Simulates `runs` runs of `hours` hours each.
fn churn(mode: Mode, count: usize, loss: f64, runs: u64, hours: f64) -> Churn {
    let (mut renewals, mut ends_alone) = (0, 0);
    for seed in 1..=runs {
        let (mut world, hosts) = settled("textbook::foca", seed, mode, count, &Config::default(), loss);
        world.run_for(Duration::from_secs_f64(hours * 3_600.0));
        renewals += world.rejoins();
        let alone = |host: &HostId| {
            let failed = |o: &HostId| world.status(*host, *o) == Some(MemberStatus::Failed);
            hosts.iter().all(|o| o == host || failed(o))
        };
        ends_alone += usize::from(hosts.iter().any(alone));
    }
    let renewals_per_node_hour = renewals as f64 / hours / runs as f64 / count as f64;
    println!(
        "{} n={count} loss={loss}: {renewals_per_node_hour:.2} renewals per node and hour; {ends_alone} of {runs} \
         runs of {hours} h end with somebody alone",
        mode.word()
    );
    Churn { renewals_per_node_hour, ends_alone }
}

/// With plain foca, a member can renew its identity although its suspicion was refuted in time. The known
/// figures were measured with the released library, outside this simulator.
#[test]
fn foca_renews_identities_under_loss_and_shoal_does_not() {
    for (count, loss, known, tolerance) in
        [(2, 0.01, 57.0, 12.0), (3, 0.05, 52.0, 12.0), (10, 0.05, 2.1, 1.2)]
    {
        let foca = churn(Mode::Foca, count, loss, 10, 0.2);
        near("renewals of plain foca", foca.renewals_per_node_hour, known, tolerance);
        let shoal = churn(Mode::Shoal, count, loss, 10, 0.2);
        assert!(shoal.renewals_per_node_hour < 0.1, "{}", shoal.renewals_per_node_hour);
    }
}

/// With plain foca, two nodes that have declared each other down both wait for the other to send first,
/// forever.
#[test]
fn foca_isolates_two_nodes_under_loss_and_shoal_does_not() {
    let foca = churn(Mode::Foca, 2, 0.01, 10, 1.0);
    assert!(foca.ends_alone >= 4, "{} of 10: known are 6", foca.ends_alone);
    let shoal = churn(Mode::Shoal, 2, 0.01, 10, 1.0);
    assert_eq!(shoal.ends_alone, 0);
}
