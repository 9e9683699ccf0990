//! Hosts that come back: nothing that they withdrew meanwhile comes back with them, and nothing that served has a gap.

use crate::{add, deregister, each_seed, ms, register, secs};
use shoal_protocol::core::Config;
use shoal_protocol::model::{InstanceId, LocalCommand};
use shoal_simulator::scenario::cluster;
use shoal_simulator::{Conditions, HostId, World};
use std::collections::BTreeSet;
use std::time::Duration;

/// Seven hosts with one instance each, which have all probed each other.
fn calm(name: &str, seed: u64) -> (World, Vec<HostId>) {
    let mut world = World::new(&format!("returns::{name}"), seed, Conditions::default());
    let hosts = add(&mut world, cluster(7, &Config::default()), 1);
    world.settle(&hosts);
    world.run_for(secs(25) + ms(seed * 377 % 1_000));
    (world, hosts)
}

/// The `readers` that return an instance of `owner`.
fn returning(world: &World, readers: &[HostId], owner: HostId) -> BTreeSet<HostId> {
    let returns = |reader: &HostId| {
        let given = world.usable(*reader).expect("the agent runs");
        given.values().flatten().any(|addr| addr.ip() == world.addr(owner).ip())
    };
    readers.iter().copied().filter(returns).collect()
}

fn heal_without_return(world: &mut World, readers: &[HostId], owner: HostId) {
    world.heal();
    for _ in 0..3_000 {
        world.run_for(ms(2));
        assert_eq!(
            returning(world, readers, owner),
            [].into(),
            "a withdrawn instance is back at {:?}\nreplay: {}",
            world.now(),
            world.replay()
        );
    }
}

/// Deregisters an instance behind a cut. No reader that has stopped returning it may begin again.
fn withdraw_behind_a_cut(mut world: World, hosts: &[HostId], lasts: Duration) {
    let (owner, readers) = (hosts[0], &hosts[1..]);
    world.partition(&[&[owner]]);
    world.command(owner, &deregister("web-0")).expect("the agent runs");
    while !returning(&world, readers, owner).is_empty() {
        assert!(world.now().since_start() < secs(40), "the host is never avoided");
        world.run_for(ms(50));
    }
    world.run_for(lasts);
    heal_without_return(&mut world, readers, owner);
    world.command(owner, &register("web-0")).expect("the agent runs");
    world.run_for(secs(1));
    assert_eq!(returning(&world, readers, owner).len(), readers.len());
}

#[test]
fn healed_host_brings_back_nothing_whether_it_was_silent_or_failed() {
    each_seed(12, |seed| {
        let (world, hosts) = calm("healed_host", seed);
        withdraw_behind_a_cut(world, &hosts, ms(seed % 12 * 500));
    });
}

#[test]
fn open_port_does_not_bring_back_what_a_crashed_agent_withdrew_behind_a_partition() {
    each_seed(10, |seed| {
        let (mut world, hosts) = calm("open_port", seed);
        let (owner, (far, readers)) = (hosts[0], hosts.split_at(3));
        world.partition(&[far]);
        world.run_for(secs(10));
        let id = InstanceId::new("web-0").expect("valid");
        let drain = LocalCommand::ServiceMaintenance { id, enable: true, reason: String::new() };
        world.command(owner, &drain).expect("the agent runs");
        world.run_for(secs(2));
        world.crash(owner);
        world.run_for(secs(10));
        heal_without_return(&mut world, readers, owner);
        world.run_for(secs(10));
        for reader in readers {
            let member = world.agent(*reader).and_then(|agent| agent.member(world.name_of(owner).key()));
            assert!(member.is_some_and(|member| member.open_ports.is_some()), "the report counts in the end");
        }
    });
}

#[test]
fn port_that_one_side_of_a_partition_could_not_reach_is_in_use_after_the_heal() {
    each_seed(8, |seed| {
        let (mut world, hosts) = calm("port_that_one_side", seed);
        let (owner, readers, far) = (hosts[0], &hosts[1..], &hosts[4..]);
        world.crash(owner);
        world.run_for(secs(6));
        world.partition(&[far]);
        while !returning(&world, far, owner).is_empty() {
            assert!(world.now().since_start() < secs(150), "the port is never checked again");
            world.run_for(ms(100));
        }
        world.heal();
        world.run_for(secs(15));
        assert_eq!(returning(&world, readers, owner).len(), readers.len(), "replay: {}", world.replay());
    });
}

#[test]
fn instance_at_an_open_port_has_no_gap_when_its_flapping_agent_returns() {
    each_seed(3, |seed| {
        let (mut world, hosts) = calm("instance_at_an_open_port", seed);
        let (owner, readers) = (hosts[0], &hosts[1..]);
        for _ in 0..3 {
            world.pause(owner);
            world.run_for(secs(9));
            world.resume(owner);
            for step in 0..200 {
                world.run_for(ms(if step < 100 { 1 } else { 100 }));
                assert_eq!(
                    returning(&world, readers, owner).len(),
                    readers.len(),
                    "replay: {}",
                    world.replay()
                );
            }
        }
    });
}
