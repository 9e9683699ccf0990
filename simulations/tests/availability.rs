//! What callers get while a host's agent is down. With `--nocapture` the timed tests print their measurements.

use crate::silence::time_until;
use crate::{add, each_seed, ms, secs};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use shoal_protocol::core::Config;
use shoal_protocol::model::{HANDSHAKE_ONLY, LocalCommand, MemberStatus, PORT_CHECK_KEY};
use shoal_simulator::scenario::{cluster, service};
use shoal_simulator::{Conditions, HostId, Impairment, Links, World};
use std::time::Duration;

/// The port of every instance.
const PORT: u16 = 8080;

/// A cluster of random size, whose members have all probed each other.
struct Site {
    world: World,
    owner: HostId,
    readers: Vec<HostId>,
    rng: SmallRng,
}

impl Site {
    fn new(name: &str, seed: u64) -> Self {
        Self::with_icmp(name, seed, None)
    }

    /// With `None`, the seed decides whether ICMP errors arrive.
    fn with_icmp(name: &str, seed: u64, has_icmp: Option<bool>) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let unreachable_reports = has_icmp.unwrap_or(rng.random());
        let conditions = Conditions { unreachable_reports, ..Conditions::default() };
        let mut world = World::new(&format!("availability::{name}"), seed, conditions);
        let count = *[5, 8, 25].choose(&mut rng).expect("there are sizes");
        let mut readers = add(&mut world, cluster(count, &Config::default()), 1);
        world.settle(&readers);
        world.run_for(secs(4 * count as u64) + ms(rng.random_range(0..3_000)));
        readers[1..].shuffle(&mut rng);
        Self { world, owner: readers.pop().expect("there are hosts"), readers, rng }
    }

    fn time(&mut self, seconds: std::ops::Range<u64>) -> Duration {
        ms(self.rng.random_range(seconds.start * 1_000..seconds.end * 1_000))
    }

    /// The readers for which the owner's instance is usable.
    fn returning(&self) -> Vec<HostId> {
        let owner = self.world.name_of(self.owner).key();
        let returns = |reader: &HostId| {
            let member =
                self.world.agent(*reader).and_then(|agent| agent.member(owner)).expect("the reader runs");
            member.status.is_live() || member.open_ports.is_some()
        };
        self.readers.iter().copied().filter(returns).collect()
    }

    /// Runs for a random time, during which all readers must return the owner's instance, or none.
    #[track_caller]
    fn assert_stays(&mut self, is_returned: bool, seconds: std::ops::Range<u64>) {
        let end = self.world.now() + self.time(seconds);
        while self.world.now() < end {
            self.world.run_for(ms(20));
            let found = self.returning();
            let expected = if is_returned { self.readers.len() } else { 0 };
            assert_eq!(
                found.len(),
                expected,
                "{found:?} at {:?}\nreplay: {}",
                self.world.now(),
                self.world.replay()
            );
        }
    }

    /// Takes one reader away for a while. The others must not change their minds, and afterwards it must agree.
    #[track_caller]
    fn disturb_a_reader(&mut self, is_returned: bool) {
        let away = self.readers.swap_remove(self.rng.random_range(1..self.readers.len()));
        match self.rng.random_range(0..4) {
            0 => self.world.crash(away),
            1 => self.world.end_for_restart(away),
            2 => self.world.pause(away),
            _ => drop(self.world.partition(&[&[away]])),
        }
        self.assert_stays(is_returned, 1..25);
        self.world.heal();
        self.world.resume(away);
        if self.world.agent(away).is_none() {
            self.world.start(away);
        }
        self.assert_stays(is_returned, 15..16);
        self.readers.push(away);
    }

    fn time_to_withdraw(&mut self) -> Duration {
        let began = self.world.now();
        while !self.returning().is_empty() {
            assert!(self.world.now().since(began) < secs(15), "replay: {}", self.world.replay());
            self.world.run_for(ms(20));
        }
        self.world.now().since(began)
    }
}

#[test]
fn instance_of_a_crashed_agent_stays_until_its_host_dies_whatever_happens_to_deputies() {
    each_seed(10, |seed| {
        let mut site = Site::new("instance_of_a_crashed_agent", seed);
        site.world.crash(site.owner);
        site.assert_stays(true, 3..20);
        for _ in 0..3 {
            site.disturb_a_reader(true);
        }

        site.world.power_off(site.owner);

        println!("withdrawn after {:?}", site.time_to_withdraw());
    });
}

#[test]
fn instance_that_one_side_of_a_partition_kept_checking_survives_the_heal() {
    each_seed(10, |seed| {
        let mut site = Site::new("instance_that_one_side", seed);
        site.world.crash(site.owner);
        site.assert_stays(true, 10..11);
        let count = site.rng.random_range(1..3);
        let side = [&site.readers[..count], &[site.owner]].concat();
        let lasts = site.time(20..120);
        site.world.partition(&[&side]);
        site.world.run_for(lasts);
        assert!(site.returning().contains(&side[0]), "replay: {}", site.world.replay());

        site.world.heal();
        site.world.run_for(secs(15));

        site.assert_stays(true, 20..21);
    });
}

#[test]
fn port_that_opens_after_a_break_is_returned_only_if_its_server_outlived_the_agent() {
    each_seed(10, |seed| {
        let mut site = Site::new("port_that_opens_after_a_break", seed);
        site.world.crash(site.owner);
        let is_reached = site.rng.random();
        if is_reached {
            let wait = site.time(4..20);
            site.world.run_for(wait);
        }
        site.world.end_programs(site.owner, None);
        site.time_to_withdraw();
        site.world.run_for(secs(4));

        site.world.start_programs(site.owner, None);

        if is_reached {
            site.world.run_for(secs(11));
        }
        for _ in 0..3 {
            site.disturb_a_reader(is_reached);
        }
        site.assert_stays(is_reached, 10..11);
    });
}

/// Deputies cannot tell a healed cut from another machine at the same address.
#[test]
fn port_that_was_closed_for_minutes_reopens_only_if_its_host_kept_responding() {
    each_seed(20, |seed| {
        let mut site = Site::new("port_that_was_closed_for_minutes", seed);
        site.world.crash(site.owner);
        site.assert_stays(true, 4..20);
        let responds = seed.is_multiple_of(2);
        site.world.end_programs(site.owner, None);
        if !responds {
            site.world.partition(&[&[site.owner]]);
        }
        site.time_to_withdraw();
        site.assert_stays(false, 75..200);

        site.world.heal();
        site.world.start_programs(site.owner, None);

        site.world.run_for(secs(11));
        site.disturb_a_reader(responds);
        site.assert_stays(responds, 10..11);
    });
}

/// To deputies, a new machine at the address is a host whose network works before its server does.
#[test]
fn unreachable_host_comes_back_only_if_its_server_kept_running() {
    each_seed(40, |seed| {
        let mut site = Site::new("unreachable_host_comes_back", seed);
        site.world.crash(site.owner);
        site.assert_stays(true, 4..20);
        let is_same_machine = seed.is_multiple_of(4);
        if !is_same_machine {
            site.world.end_programs(site.owner, None);
            let shutdown = site.time(0..15) * site.rng.random_range(0..2);
            site.world.run_for(shutdown);
        }
        site.world.partition(&[&[site.owner]]);
        site.world.run_for(secs(15));
        site.assert_stays(false, 1..30);

        site.world.heal();
        if is_same_machine {
            site.world.run_for(secs(11));
        } else {
            site.assert_stays(false, 1..8);
            site.world.start_programs(site.owner, None);
        }

        site.disturb_a_reader(is_same_machine);
        site.assert_stays(is_same_machine, 10..11);
    });
}

/// Connections to a full queue time out like those to a dead host, and a restart refuses them like a new machine.
#[test]
fn server_with_a_full_queue_comes_back_unless_its_host_was_replaced() {
    each_seed(60, |seed| {
        let mut site = Site::with_icmp("server_with_a_full_queue", seed, Some(true));
        site.world.crash(site.owner);
        site.assert_stays(true, 4..20);
        site.world.freeze_program_at(site.owner, PORT, true);
        site.world.fill_queue_at(site.owner, PORT);
        site.time_to_withdraw();
        site.assert_stays(false, 1..120);

        let is_replaced = seed.is_multiple_of(3);
        if is_replaced {
            site.world.partition(&[&[site.owner]]);
            site.assert_stays(false, 15..40);
            site.world.heal();
        }
        if is_replaced || site.rng.random() {
            site.world.end_programs(site.owner, None);
            site.assert_stays(false, 1..8);
            site.world.start_programs(site.owner, None);
        } else {
            site.world.freeze_program_at(site.owner, PORT, false);
        }

        site.world.run_for(secs(11));
        site.assert_stays(!is_replaced, 10..11);
    });
}

#[test]
fn frozen_server_is_out_of_use_until_it_thaws_whatever_happens_to_deputies() {
    each_seed(10, |seed| {
        let mut site = Site::new("frozen_server_is_out_of_use", seed);
        site.world.pause(site.owner);
        site.world.freeze_program_at(site.owner, PORT, true);
        site.assert_stays(true, 6..7);
        assert!(site.time_to_withdraw() < secs(4));
        for _ in 0..2 {
            site.disturb_a_reader(false);
        }

        site.world.freeze_program_at(site.owner, PORT, false);

        site.world.run_for(secs(2));
        site.assert_stays(true, 12..13);
    });
}

#[test]
fn server_that_keeps_pausing_for_less_than_seven_seconds_stays_in_use() {
    each_seed(5, |seed| {
        let mut site = Site::new("server_that_keeps_pausing", seed);
        site.world.crash(site.owner);
        for _ in 0..12 {
            site.world.freeze_program_at(site.owner, PORT, true);
            site.assert_stays(true, 2..6);
            site.world.freeze_program_at(site.owner, PORT, false);
            site.world.run_for(ms(150));
        }
    });
}

#[test]
fn server_that_asks_for_checks_of_the_handshake_needs_no_sign_of_life() {
    each_seed(3, |seed| {
        let mut site = Site::new("server_that_asks_for_checks", seed);
        let mut definition = Box::new(service("web-0", "web"));
        definition.service.meta.insert(PORT_CHECK_KEY.to_owned(), HANDSHAKE_ONLY.to_owned());
        let command = LocalCommand::RegisterService { definition, replace_existing_checks: true };
        site.world.command(site.owner, &command).expect("the agent runs");
        site.world.run_for(secs(2));

        site.world.freeze_program_at(site.owner, PORT, true);
        site.world.crash(site.owner);

        site.assert_stays(true, 30..31);
    });
}

#[test]
fn host_that_dies_in_its_restart_grace_is_withdrawn_for_good() {
    each_seed(10, |seed| {
        let mut site = Site::new("host_that_dies_in_its_restart_grace", seed);
        site.world.end_for_restart(site.owner);
        site.assert_stays(true, 2..20);

        site.world.power_off(site.owner);

        assert!(site.time_to_withdraw() < secs(7));
        site.assert_stays(false, 35..36);
    });
}

#[test]
fn network_outage_in_a_restart_grace_leaves_no_lasting_harm() {
    each_seed(10, |seed| {
        let mut site = Site::new("network_outage_in_a_restart_grace", seed);
        site.world.end_for_restart(site.owner);
        site.assert_stays(true, 2..8);
        site.world.partition(&[&[site.owner]]);
        let lasts = site.time(1..15);
        site.world.run_for(lasts);

        site.world.heal();

        site.world.run_for(secs(4));
        site.assert_stays(true, 35..36);
    });
}

#[test]
fn one_watcher_with_a_broken_link_ends_no_restart_grace() {
    each_seed(10, |seed| {
        let mut site = Site::new("one_watcher_with_a_broken_link", seed);
        site.world.end_for_restart(site.owner);
        site.assert_stays(true, 2..8);

        site.world.impair(&Links::OneWay(vec![site.readers[1]], vec![site.owner]), Impairment::CUT);

        site.assert_stays(true, 40..41);
    });
}

#[test]
fn flapping_host_keeps_its_rank_while_it_is_failed_with_open_ports() {
    each_seed(3, |seed| {
        let mut site = Site::new("flapping_host_keeps_its_rank", seed);
        let owner = site.world.name_of(site.owner).key();
        let seen = |site: &Site| {
            let member =
                site.world.agent(site.readers[0]).and_then(|agent| agent.member(owner)).expect("is known");
            (member.status, member.flapping)
        };
        for _ in 0..3 {
            site.world.resume(site.owner);
            site.world.run_for(secs(2));
            site.world.pause(site.owner);
            site.world.run_for(secs(12));
        }
        assert_eq!(seen(&site), (MemberStatus::Failed, true));

        site.world.power_off(site.owner);
        site.time_to_withdraw();

        assert_eq!(seen(&site), (MemberStatus::Failed, false));
    });
}

#[test]
fn restart_that_never_ends_leaves_no_gap() {
    each_seed(5, |seed| {
        let mut site = Site::new("restart_that_never_ends", seed);
        site.world.end_for_restart(site.owner);
        site.assert_stays(true, 35..36);
    });
}

#[test]
fn host_that_was_away_soon_agrees_about_a_dead_one() {
    each_seed(10, |seed| {
        let mut site = Site::new("host_that_was_away", seed);
        let (away, dead, wait) = (site.readers[1], site.owner, site.time(10..30));
        let world = &mut site.world;
        world.partition(&[&[away]]);
        world.pause(away);
        world.run_for(secs(6));
        world.power_off(dead);
        world.run_for(wait);

        world.heal();
        world.resume(away);
        let took = time_until(world, |world| world.status(away, dead) == Some(MemberStatus::Failed));

        println!("agrees after {took:?}");
        assert!(took <= secs(3), "{took:?}\nreplay: {}", world.replay());
    });
}
