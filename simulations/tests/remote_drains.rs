//! What remote drains cost in a large cluster. `SIM_NODES` sets its size. Whole agents are judged in virtual time.

use crate::scale::{bytes, nodes_at_depth, settled};
use crate::{each_seed, register, secs};
use shoal_protocol::model::NodeName;
use shoal_protocol::model::remote_drains::{DrainState, RemoteDrain};
use shoal_protocol::wire::remote_drain;
use shoal_simulator::{HostId, World, remote_drains};

/// The targets are absent, because the oracle allows only registered checks. A running one adds one record.
fn drain(world: &mut World, issuer: HostId, id: u64) {
    let drain = RemoteDrain {
        node: NodeName::new(format!("db-{id}")).expect("valid"),
        service: None,
        reason: "old primary".to_owned(),
        by: "alice@web-1".to_owned(),
        since_unix_ms: 1_800_000_000_000,
    };
    assert!(remote_drains::issue(world, issuer, id, &DrainState::Active(drain.into())));
}

/// The bytes that an average host sends during `action` and the next `seconds`.
fn cost(world: &mut World, seconds: u64, action: impl FnOnce(&mut World)) -> u64 {
    let hosts: Vec<HostId> = world.hosts().collect();
    let before = bytes(world, &hosts);
    action(world);
    world.run_for(secs(seconds));
    (bytes(world, &hosts) - before) / hosts.len() as u64
}

fn assert_known_with_two_carriers(world: &World, hosts: &[HostId], drains: u64) {
    let agents = || hosts.iter().map(|host| world.agent(*host).expect("runs"));
    assert!(agents().all(|agent| agent.drains().active().map(|(id, _)| id).eq(0..drains)));
    for key in (0..drains).map(remote_drain::key) {
        let carriers =
            agents().filter(|agent| agent.packed_entry(agent.identity().name.key(), &key).is_some());
        assert_eq!(carriers.count(), 2, "{key:?}");
    }
}

#[test]
fn drain_costs_a_few_registrations_and_nothing_afterwards() {
    each_seed(1, |seed| {
        let (mut world, hosts) = settled("remote_drains::drain_costs", seed, nodes_at_depth());
        world.run_for(secs(30));
        let idle = cost(&mut world, 20, |_| ());
        let registration =
            cost(&mut world, 20, |world| world.command(hosts[7], &register("new")).expect("runs"));
        let one = cost(&mut world, 20, |world| drain(world, hosts[7], 0));
        cost(&mut world, 30, |world| (1..100).for_each(|id| drain(world, hosts[7], id)));
        let idle_after = cost(&mut world, 20, |_| ());

        println!(
            "bytes per host in 20 s: idle {idle}, registration {registration}, drain {one}, idle with 100 {idle_after}"
        );
        assert_known_with_two_carriers(&world, &hosts, 100);
        assert!(one < idle + 2_000);
        assert!(idle_after * 100 <= idle * 103);
    });
}

#[test]
fn each_side_of_a_partition_has_two_carriers_and_healing_leaves_two() {
    each_seed(1, |seed| {
        let [without, with] = [0, 100].map(|drains| {
            let (mut world, hosts) = settled("remote_drains::each_side", seed, nodes_at_depth());
            let (left, right) = hosts.split_at(hosts.len() / 2);
            cost(&mut world, 10, |world| (0..drains / 2).for_each(|id| drain(world, left[0], id)));
            world.partition(&[left, right]);
            world.run_for(secs(90));
            cost(&mut world, 20, |world| (drains / 2..drains).for_each(|id| drain(world, left[0], id)));
            assert_known_with_two_carriers(&world, left, drains);
            assert_known_with_two_carriers(&world, right, drains / 2);

            let healing = cost(&mut world, 90, World::heal);

            assert_known_with_two_carriers(&world, &hosts, drains);
            healing
        });
        println!("bytes per host in 90 s of healing: {without} without drains, {with} with 100");
        assert!(with < 2 * without + 50_000);
    });
}
