//! The rollout of a key file while hosts are cut off or down.

use super::*;
use crate::core::{RotationObstacle, SearchInput};
use crate::{Impairment, Links};
use rand::seq::SliceRandom as _;

const FLEET: [u16; 5] = [1, 3, 4, 5, 6];

impl TwoClusters {
    /// The first cluster has the hosts of [`FLEET`], and a new key file that no agent has read. Returns the old and the new key.
    fn before_rollout(seed: u64) -> (Self, KeyId, KeyId) {
        let mut world = Self::new(seed);
        for n in [4, 6, LISTENER] {
            world.with(n, Agent::leave);
        }
        world.pass(3);
        for n in [4, 6] {
            world.hosts.insert(n, MovingHost::default());
            world.start(n);
        }
        world.pass(10);
        let (old, new) = world.replace_key_file();
        (world, old, new)
    }

    fn cut_off(&mut self, hosts: &[u16]) {
        let (inside, outside): (Vec<u16>, Vec<u16>) = FLEET.iter().partition(|n| hosts.contains(n));
        let groups = [inside, outside].map(|group| group.into_iter().map(host_id).collect());
        self.engine.network.impair(&Links::Between(groups.into()), Impairment::CUT);
        self.log.push(format!("{hosts:?} are cut off"));
    }

    fn restart_each(&mut self, hosts: &[u16]) {
        for n in hosts {
            self.log.push(format!("n{n} restarts"));
            self.start(*n);
            self.pass(3);
        }
    }

    fn assert_together_with(&self, hosts: &[u16], id: KeyId) {
        for n in hosts {
            assert_eq!(self.keys_of(*n), [id], "n{n}\n{}", self.story());
        }
        for n in hosts {
            let is_alive = |m: &u16| self.agent(*n).member(key(*m)).is_some_and(|peer| peer.status.is_live());
            assert!(hosts.iter().all(is_alive), "n{n} misses a member\n{}", self.story());
        }
    }
}

#[test]
fn outages_during_a_rollout_lock_no_host_out() {
    // In seed 41, an agent reviews the rollout while the return of a member is not shown yet.
    for seed in shoal_testkit::seeds(0..200).chain([41]) {
        let (mut world, old, new) = TwoClusters::before_rollout(seed);
        let mut order = FLEET;
        order.shuffle(&mut world.rng);
        let (early, late) = order.split_at(world.rng.random_range(3..FLEET.len()));
        // These agents restart before the outage, and the other early ones during it.
        let (before, during) = early.split_at(world.rng.random_range(0..=early.len()));
        world.restart_each(before);
        let neighbours = world.rng.random_range(0..2);
        world.cut_off(&[late, &early[..neighbours]].concat());
        let seconds = world.rng.random_range(0..30);
        world.pass(seconds);
        // After a joint restart, the agents cannot tell a silent seed from one that was retired long ago.
        if world.rng.random() && late != [ANCHORS[0]] {
            world.log.push(format!("{during:?} restart together"));
            during.iter().for_each(|n| world.start(*n));
        } else {
            world.restart_each(during);
        }
        let seconds = [10, 60, 600][world.rng.random_range(0..3)];
        world.pass(seconds);

        world.engine.network.lift_all();
        world.pass(90);
        world.assert_together_with(&FLEET, old);

        world.restart_each(late);
        world.pass(30);
        world.assert_together_with(&FLEET, new);
    }
}

#[test]
fn failed_member_holds_up_the_switch_for_15_minutes_or_until_an_operator_ends_the_wait() {
    for is_ended in [false, true] {
        let (mut world, old, new) = TwoClusters::before_rollout(0);
        let (survivors, failed) = FLEET.split_at(4);
        world.engine.kill(host_id(failed[0]));
        // The agents that restart later learn from the others how long ago that was.
        world.pass(5 * 60);
        world.restart_each(survivors);
        world.pass(9 * 60);

        world.assert_together_with(survivors, old);
        let obstacle = world.agent(1).rotation_obstacle();
        assert!(
            matches!(obstacle, Some(RotationObstacle::SilentHosts { names, left }) if names == &["n6"] && left.as_secs() < 90),
            "{obstacle:?}"
        );
        if is_ended {
            world.with(1, |agent, now| agent.handle_search(SearchInput::StopWaiting, now));
        }
        world.pass(if is_ended { 5 } else { 90 });
        world.assert_together_with(survivors, new);
    }
}

#[test]
fn failed_members_keep_new_hosts_out_for_two_minutes_at_most() {
    for seed in shoal_testkit::seeds(0..50) {
        let (mut world, _, new) = TwoClusters::before_rollout(seed);
        let mut others = FLEET[1..].to_vec();
        others.shuffle(&mut world.rng);
        let (survivors, (failed, added)) = (&FLEET[..1], others.split_at(2));
        for n in failed {
            world.engine.kill(host_id(*n));
        }
        world.restart_each(survivors);
        for n in added {
            world.hosts.insert(*n, MovingHost::default());
            world.start(*n);
        }

        world.pass(120);

        world.assert_together_with(&[survivors, added].concat(), new);
    }
}

#[test]
fn failed_member_that_has_the_file_holds_nothing_up_and_follows_when_it_returns() {
    let (mut world, _, new) = TwoClusters::before_rollout(0);
    world.restart_each(&[6]);
    world.pass(5);
    world.cut_off(&[6]);
    world.restart_each(&FLEET[..4]);
    world.pass(30);
    world.assert_together_with(&FLEET[..4], new);

    world.engine.network.lift_all();
    world.pass(60);
    world.assert_together_with(&FLEET, new);
}

#[test]
fn host_that_is_cut_off_with_a_reinstalled_one_stays_in_its_cluster() {
    let (mut world, old, _) = TwoClusters::before_rollout(0);
    world.restart_each(&[5]);
    world.hosts.insert(6, MovingHost::default());
    world.start(6);
    world.pass(30);

    world.cut_off(&[5, 6]);
    world.pass(60);
    world.engine.network.lift_all();
    world.pass(60);

    world.assert_together_with(&FLEET[..4], old);
}
