//! Fleets without lasting hosts: join programs, and members that come and go. `SIM_NODES` sets the size of the large one.

use crate::{converge, each_seed, ms, no_false_failures, scale, secs, settled_with};
use shoal_protocol::core::{Config, Settings};
use shoal_protocol::model::MemberStatus;
use shoal_simulator::scenario::service;
use shoal_simulator::{Conditions, Contact, HostId, NodeSpec, World};

fn runs(world: &World) -> u64 {
    world.hosts().map(|host| world.join_program_runs(host)).sum()
}

/// Starts a host with a new name that joins through `contact`.
fn launch(world: &mut World, config: &Config, contact: HostId) -> HostId {
    let name = format!("spot-{}", world.hosts().len());
    let (join, services) = (vec![Contact::Host(contact)], vec![service("web", "web")]);
    let host = world.add_host(NodeSpec { config: config.clone(), join, services, ..NodeSpec::named(&name) });
    world.start(host);
    host
}

#[test]
fn hosts_that_know_only_a_program_form_one_cluster_and_then_run_it_once_a_minute() {
    each_seed(1, |seed| {
        let count = scale::nodes_at_depth();
        let mut world = World::new("fleets::hosts_that_know_only_a_program", seed, Conditions::default());
        let config = Config::default().with_join_program(true);
        let spec = |n| NodeSpec { config: config.clone(), ..NodeSpec::named(&format!("n{n}")) };
        let hosts: Vec<HostId> = (0..count).map(|n| world.add_host(spec(n))).collect();
        for host in &hosts {
            world.start(*host);
            world.run_for(ms(10));
        }
        let took = converge(&mut world, secs(60));
        let most = hosts.iter().map(|host| world.join_program_runs(*host)).max();
        world.run_for(secs(30));
        let at_start = runs(&world);
        world.run_for(secs(240));
        let at_rest = runs(&world) - at_start;
        println!(
            "{count} hosts: one cluster after {took:?}, at most {most:?} runs each; {at_rest} runs in 4 minutes at rest"
        );
        assert!(most <= Some(3) && (2..=8).contains(&at_rest), "replay: {}", world.replay());
        no_false_failures(&world);
    });
}

#[test]
fn each_host_of_a_fleet_has_its_whole_view_within_seconds_whichever_starts_first() {
    each_seed(20, |seed| {
        let mut world = World::new("fleets::each_host_has_its_whole_view", seed, Conditions::default());
        let config = Config::default().with_join_program(true);
        let spec = |n| NodeSpec { config: config.clone(), ..NodeSpec::named(&format!("n{n}")) };
        let hosts: Vec<HostId> = (0..2 + seed % 4).map(|n| world.add_host(spec(n))).collect();
        for host in &hosts {
            world.start(*host);
            world.run_for(ms(seed * 97 % 1_500));
        }
        world.run_for(secs(5));
        for host in hosts {
            let is_whole = world.agent(host).is_some_and(|agent| agent.has_all_tables());
            assert!(is_whole, "{host:?} still catches up\nreplay: {}", world.replay());
        }
    });
}

#[test]
fn partition_heals_within_seconds_after_hundreds_of_hosts_have_vanished() {
    each_seed(3, |seed| {
        let (config, name) = (Config::default(), "fleets::partition_heals_within_seconds");
        let (mut world, seeds) = settled_with(&config, name, seed, 1, 0, Conditions::default());
        let hosts: Vec<HostId> = (0..4).map(|_| launch(&mut world, &config, seeds[0])).collect();
        world.run_for(secs(2));
        world.power_off(seeds[0]);
        for batch in 0..shoal_testkit::sized(70, 100) as usize {
            let spots: Vec<HostId> = (0..3).map(|_| launch(&mut world, &config, hosts[batch % 4])).collect();
            world.run_for(secs(1));
            spots.into_iter().for_each(|spot| world.power_off(spot));
            world.run_for(secs(5));
        }
        converge(&mut world, secs(60));
        for _ in 0..shoal_testkit::sized(1, 4) {
            let cut = world.partition(&[&hosts[..2], &hosts[2..]]);
            world.run_for(secs(300));
            world.lift(cut);
            converge(&mut world, secs(12));
            world.run_for(secs(300));
        }
    });
}

#[test]
fn names_are_forgotten_on_time_although_no_host_lives_that_long() {
    each_seed(3, |seed| {
        let config = Config::new(Settings { reap_after: secs(300), ..Settings::lan() }).expect("valid");
        let (mut world, mut hosts) =
            settled_with(&config, "fleets::names_are_forgotten", seed, 5, 1, Conditions::default());
        let mut ended = Vec::new();
        for round in 0..60 {
            let new = launch(&mut world, &config, hosts[hosts.len() - 1]);
            hosts.push(new);
            world.run_for(secs(5));
            let old = hosts.remove(0);
            if (round + seed) % 3 == 0 {
                world.leave(old)
            } else {
                world.power_off(old)
            }
            ended.push((old, world.now()));
            world.run_for(secs(25));
            for (host, (gone, at)) in hosts.iter().flat_map(|host| ended.iter().map(move |it| (*host, it))) {
                let (age, status) = (world.now().since(*at), world.status(host, *gone));
                let is_right = match age.as_secs() {
                    0..290 => {
                        status == Some(MemberStatus::Failed)
                            || status == Some(MemberStatus::Left)
                            || (world.left_acknowledged_by(*gone).is_some() && status.is_none())
                    }
                    290..330 => true,
                    _ => status.is_none(),
                };
                assert!(
                    is_right,
                    "{gone:?} is {status:?} at {host:?} after {age:?}\nreplay: {}",
                    world.replay()
                );
            }
        }
    });
}
