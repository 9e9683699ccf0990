//! When an agent counts as having its cluster's catalog: examples, and a swarm of random starts.
//!
//! `SIM_SEEDS=3000` runs that many seeds of the swarm, and `SIM_SEED=7` only that one.

use super::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
/// An address without an agent.
const DEAD: u16 = 99;

/// How a host starts.
#[derive(Debug, Clone, Default)]
struct Boot {
    names: Vec<u16>,
    /// What its join program prints, and how long that takes.
    program: Option<(Vec<u16>, Duration)>,
    remembered: Vec<RememberedMember>,
    book: Vec<SocketAddr>,
}

impl Boot {
    fn joining(names: &[u16]) -> Self {
        Self { names: names.to_vec(), ..Self::default() }
    }

    fn sources(&self) -> impl Iterator<Item = u16> {
        self.names.iter().chain(self.program.iter().flat_map(|(printed, _)| printed)).copied()
    }
}

/// The hosts whose instances an agent had at the moment when it became ready.
type ReadyAt = BTreeMap<u16, (Instant, BTreeSet<u16>)>;

/// Agents that start as real ones do.
struct Hosts {
    net: Net,
    boots: BTreeMap<u16, Boot>,
    programs_end: BTreeMap<u16, Instant>,
    ready: Rc<RefCell<ReadyAt>>,
    instances: usize,
}

impl Hosts {
    /// Each host will have this many instances.
    fn new(instances: usize) -> Self {
        let (mut net, ready) = (Net::of(0), Rc::new(RefCell::new(ReadyAt::new())));
        let seen = Rc::clone(&ready);
        net.observer = Box::new(move |agent, now| {
            let (own, mut seen) = (agent.identity().addr.port(), seen.borrow_mut());
            let is_ready = agent.catalog_state().is_confirmed();
            assert!(is_ready || !seen.contains_key(&own), "n{own} was ready before");
            if is_ready && !seen.contains_key(&own) {
                let has_all =
                    |n: &u16| (0..instances).all(|i| Net::has_service(agent, *n, &format!("web-{i}")));
                seen.insert(own, (now, (1..20).filter(has_all).collect()));
            }
        });
        Self { net, boots: BTreeMap::new(), programs_end: BTreeMap::new(), ready, instances }
    }

    /// Hosts 1 to `size`, which have been a cluster for a while.
    fn established(size: u16, instances: usize) -> Self {
        let mut hosts = Self::new(instances);
        (1..=size).for_each(|n| hosts.start(n, Boot::joining(&[1])));
        hosts.run(CatalogState::BOOT_TIME + 2 * SECOND);
        hosts
    }

    fn start(&mut self, n: u16, boot: Boot) {
        let (now, config) = (self.net.now, Config::default().with_join_program(boot.program.is_some()));
        let identity = identity(n, 1_000 + now.since_start().as_millis() as u64);
        let seed = u64::from(n) ^ identity.generation.0 << 8;
        let mut agent = Agent::new(identity, config, LocalState::default(), boot.book.clone(), seed, now);
        (0..self.instances).for_each(|i| agent.apply(&service(&format!("web-{i}")), now).expect("is valid"));
        agent.handle_search(SearchInput::Begin { members: &boot.remembered, has_names: true }, now);
        let addrs = Vec::from_iter(boot.names.iter().copied().map(addr));
        agent.join(&addrs, now);
        agent.handle_search(SearchInput::Resolved { addrs: &addrs, failures: 0 }, now);
        self.net.agents.insert(addr(n), agent);
        self.net.drain(addr(n));
        self.boots.insert(n, boot);
    }

    /// Kills an agent. Returns how it starts again with its disk.
    fn kill(&mut self, n: u16) -> Boot {
        let agent = self.net.agents.remove(&addr(n)).expect("it runs");
        self.ready.borrow_mut().remove(&n);
        self.programs_end.remove(&n);
        let boot = self.boots.remove(&n).expect("it has started");
        Boot { remembered: agent.members_to_remember(), book: agent.address_book(), ..boot }
    }

    fn run(&mut self, time: Duration) {
        let end = self.net.now + time;
        while self.net.now < end {
            for (n, boot) in &self.boots {
                let (Some((printed, takes)), now) = (&boot.program, self.net.now) else { continue };
                if self.net.with(*n, |agent, _| agent.poll_join_program()) {
                    self.programs_end.insert(*n, now + *takes);
                }
                if self.programs_end.get(n).is_some_and(|at| *at <= now) {
                    self.programs_end.remove(n);
                    let addrs = Vec::from_iter(printed.iter().copied().map(addr));
                    let input = SearchInput::ProgramsEnded { addrs: &addrs, failures: 0 };
                    self.net.with(*n, |agent, now| agent.handle_search(input, now));
                }
            }
            self.net.run(end.since(self.net.now).min(100 * MS));
            self.net.events.clear();
        }
    }

    fn state(&self, n: u16) -> CatalogState {
        self.net.agent(n).catalog_state()
    }

    fn are_ready(&self) -> bool {
        self.boots.keys().all(|n| self.state(*n).is_confirmed())
    }

    fn are_unreached(&self) -> bool {
        self.boots.keys().all(|n| self.state(*n) == CatalogState::Unreached)
    }
}

#[test]
fn agent_with_nobody_to_wait_for_is_ready_at_once() {
    for names in [&[][..], &[1]] {
        let mut hosts = Hosts::new(1);
        hosts.start(1, Boot::joining(names));
        assert_eq!(hosts.state(1), CatalogState::FirstHost);
    }
}

#[test]
fn join_address_that_leads_to_this_agent_is_no_other_host() {
    let mut hosts = Hosts::new(1);
    hosts.net.aliases.insert(addr(50), addr(1));
    hosts.start(1, Boot::joining(&[50]));
    hosts.run(10 * MS);
    assert_eq!(hosts.state(1), CatalogState::FirstHost);
}

#[test]
fn agent_that_reaches_nobody_serves_what_it_knows_but_only_an_operator_completes_it() {
    for is_returning in [false, true] {
        let mut hosts = Hosts::established(2, 1);
        let (_, boot) = (hosts.kill(1), hosts.kill(2));
        hosts.start(2, if is_returning { boot } else { Boot::joining(&[1]) });
        assert_eq!(hosts.state(2), CatalogState::Searching);
        hosts.run(SECOND);
        assert!(hosts.are_unreached());
        hosts.run(Config::default().verify_max - 2 * SECOND);
        assert!(hosts.are_unreached());
        for time in [SECOND, Config::default().verify_max] {
            hosts.run(time);
            assert_eq!(hosts.state(2), CatalogState::CutOff);
        }
        let remembered = hosts.net.agent(2).members_to_remember();
        assert_eq!(remembered.len(), usize::from(is_returning), "the next run waits too");
        hosts.net.with(2, |agent, now| agent.handle_search(SearchInput::StopWaiting, now));
        assert_eq!(hosts.state(2), CatalogState::FirstHost);
        assert_eq!(hosts.net.agent(2).members_to_remember(), []);
    }
}

#[test]
fn ready_contact_that_dies_during_the_pull_is_not_waited_for() {
    for half_ms in 1..12 {
        let mut hosts = Hosts::established(3, 1);
        let (second, third) = (hosts.kill(2), hosts.kill(3));
        hosts.start(3, third);
        hosts.run(half_ms * MS / 2);
        let first = hosts.kill(1);
        hosts.run(10 * SECOND);
        hosts.start(2, second);
        hosts.start(1, first);
        hosts.run(10 * SECOND);
        assert!(hosts.are_ready(), "after {half_ms} half milliseconds");
    }
}

#[test]
fn missing_members_count_as_failed_sooner_if_most_have_responded() {
    let config = Config::default();
    for (back, wait) in [(3, config.restart_grace), (2, config.verify_max), (1, config.verify_max)] {
        let mut hosts = Hosts::established(5, 1);
        let boots = Vec::from_iter((1..=5).map(|n| hosts.kill(n)));
        (1..=back).zip(boots).for_each(|(n, boot)| hosts.start(n, boot));
        hosts.run(wait - SECOND);
        assert!((1..=back).all(|n| !hosts.state(n).is_confirmed()), "{back}");
        assert_eq!(hosts.net.agent(1).missing_members().count(), usize::from(5 - back));
        hosts.run(3 * SECOND);
        assert!(hosts.are_ready(), "{back}");
    }
}

#[test]
fn members_that_had_failed_or_left_are_not_waited_for() {
    let mut hosts = Hosts::established(4, 1);
    hosts.kill(4);
    hosts.net.with(3, |agent, now| agent.leave(now));
    hosts.run(20 * SECOND);
    hosts.kill(3);
    for (n, boot) in [(1, hosts.kill(1)), (2, hosts.kill(2))] {
        hosts.start(n, boot);
    }
    hosts.run(SECOND / 2);
    assert!(hosts.are_ready());
}

#[test]
fn new_hosts_that_list_each_other_form_a_cluster_at_once() {
    for size in [2, 3, 9] {
        let (mut hosts, all) = (Hosts::new(1), Vec::from_iter(1..=size));
        for n in 1..=size {
            hosts.run(20 * MS);
            hosts.start(n, Boot::joining(&all));
        }
        hosts.run(300 * MS);
        assert!(hosts.are_ready(), "{size}");
    }
}

#[test]
fn new_hosts_do_without_a_few_listed_ones_but_not_without_most() {
    for (names, wait) in [(&[1, 2, 3][..], 2 * SECOND), (&[1, 2, 3, 4, 5], Config::default().verify_max)] {
        let mut hosts = Hosts::new(1);
        (1..=2).for_each(|n| hosts.start(n, Boot::joining(names)));
        hosts.run(wait - 100 * MS);
        assert!(hosts.are_unreached());
        hosts.run(SECOND);
        assert!(hosts.are_ready());
    }
}

#[test]
fn dead_join_address_does_not_matter_once_a_complete_member_has_found_the_agent() {
    let mut hosts = Hosts::established(3, 1);
    hosts.kill(3);
    hosts.start(3, Boot::joining(&[DEAD]));
    hosts.net.until(10 * SECOND, |net| net.agent(3).live_count() > 1);
    hosts.run(100 * MS);
    assert_eq!(hosts.state(3), CatalogState::Complete);
}

#[test]
fn new_host_waits_for_a_contact_whose_program_may_find_an_old_cluster() {
    let mut hosts = Hosts::established(2, 1);
    hosts.start(3, Boot { program: Some((vec![1], 5 * SECOND)), ..Boot::default() });
    hosts.start(4, Boot::joining(&[3]));
    hosts.start(5, Boot::joining(&[3, 4]));
    hosts.run(7 * SECOND);
    assert!((3..=5).all(|n| hosts.ready.borrow()[&n].1.is_superset(&BTreeSet::from([1, 2]))));
}

#[test]
fn first_host_that_has_lost_its_disk_does_not_vouch_for_the_old_cluster() {
    let mut hosts = Hosts::established(3, 1);
    let (_, boot) = (hosts.kill(1), hosts.kill(2));
    hosts.net.lost = Box::new(|from, to, _| from == addr(3) || to == addr(3));
    hosts.start(1, Boot::joining(&[1]));
    hosts.start(2, boot);
    hosts.run(10 * SECOND);
    assert_eq!((hosts.state(1), hosts.state(2)), (CatalogState::FirstHost, CatalogState::Unreached));
}

#[test]
fn agent_whose_name_is_taken_gets_the_catalog_too() {
    let mut hosts = Hosts::established(3, 1);
    let (twin, now) =
        (Identity { addr: addr(9), id: NodeId::from_random(9), ..identity(2, 500) }, hosts.net.now);
    let mut agent = Agent::new(twin, Config::default(), LocalState::default(), Vec::new(), 9, now);
    let members = [RememberedMember::at(addr(1))];
    agent.handle_search(SearchInput::Begin { members: &members, has_names: false }, now);
    hosts.net.agents.insert(addr(9), agent);
    // An agent that has never had a member would stop instead.
    hosts.start(8, Boot::joining(&[9]));
    hosts.run(SECOND);
    hosts.net.with(9, |agent, now| agent.join(&[addr(1)], now));
    hosts.run(3 * SECOND);
    hosts.net.with(8, |agent, now| agent.join(&[addr(1)], now));
    hosts.run(20 * SECOND);
    assert!(hosts.net.agent(9).name_holder().is_some());
    assert!(hosts.ready.borrow()[&9].1.is_superset(&BTreeSet::from([1, 3])));
}

#[test]
fn new_host_with_mostly_dead_addresses_does_not_wait_long_for_a_first_host() {
    let mut hosts = Hosts::new(1);
    hosts.start(1, Boot { program: Some((vec![1], SECOND)), ..Boot::default() });
    hosts.start(2, Boot::joining(&[1, DEAD, DEAD + 1, DEAD + 2]));
    hosts.run(SECOND + 200 * MS);
    assert!(hosts.state(1).is_confirmed(), "it does not wait for the host that has joined it");
    hosts.run(2 * SECOND);
    assert!(hosts.are_ready());
}

#[test]
fn all_are_ready_a_moment_after_the_last_member_is_back() {
    for late_ms in [10_000, 10_300, 10_600] {
        let mut hosts = Hosts::established(3, 1);
        let [first, second, third] = [1, 2, 3].map(|n| hosts.kill(n));
        hosts.start(1, first);
        hosts.start(2, second);
        hosts.run(late_ms * MS);
        hosts.start(3, third);
        hosts.run(200 * MS);
        assert!(hosts.are_ready(), "{late_ms}");
    }
}

#[test]
fn contact_that_fails_while_it_waits_holds_nobody_back() {
    let mut hosts = Hosts::new(1);
    hosts.start(1, Boot { program: Some((Vec::new(), 1_000 * SECOND)), ..Boot::default() });
    (2..=3).for_each(|n| hosts.start(n, Boot::joining(&[1, 2, 3])));
    hosts.run(5 * SECOND);
    assert!(!hosts.state(2).is_confirmed() && !hosts.state(3).is_confirmed());
    hosts.kill(1);
    hosts.run(20 * SECOND);
    assert!(hosts.are_ready());
}

#[test]
fn member_that_is_cut_off_before_the_pull_is_still_waited_for() {
    let mut hosts = Hosts::established(2, 1);
    let [first, second] = [1, 2].map(|n| hosts.kill(n));
    hosts.start(1, first);
    hosts.run(SECOND);
    hosts.start(2, second);
    hosts.net.until(SECOND, |net| net.agent(1).live_count() == 2);
    hosts.kill(2);
    hosts.net.flying.clear();
    hosts.run(60 * SECOND);
    assert!(hosts.are_unreached());
}

#[test]
fn host_whose_pull_keeps_failing_vouches_for_nothing() {
    // The smaller limit also stops the list of members.
    for bytes_max in [70, 150] {
        let mut hosts = Hosts::established(2, 40);
        hosts.net.lost = Box::new(move |from, to, bytes| {
            from.port() <= 2 && (to == addr(4) || (to == addr(3) && bytes > bytes_max))
        });
        hosts.start(3, Boot::joining(&[1, 4]));
        hosts.start(4, Boot::joining(&[3]));
        hosts.run(60 * SECOND);
        assert!(!hosts.state(3).is_confirmed() && !hosts.state(4).is_confirmed(), "{bytes_max}");
    }
}

#[test]
fn host_that_ran_alone_serves_what_it_knows_after_half_a_minute() {
    let mut hosts = Hosts::new(1);
    hosts.start(1, Boot::joining(&[DEAD]));
    let input = SearchInput::Resume { generation: Generation(1), waits_briefly: true };
    hosts.net.with(1, |agent, now| agent.handle_search(input, now));
    hosts.run(29 * SECOND);
    assert!(hosts.are_unreached());
    hosts.run(SECOND);
    assert_eq!(hosts.state(1), CatalogState::Partial);
}

#[test]
fn host_that_expects_nobody_still_asks_the_addresses_that_it_knows() {
    let mut hosts = Hosts::established(2, 1);
    hosts.start(3, Boot { book: vec![addr(2)], ..Boot::default() });
    hosts.start(4, Boot { book: vec![addr(DEAD)], ..Boot::default() });
    hosts.run(SECOND);
    assert!(hosts.ready.borrow()[&3].1.contains(&1));
    assert_eq!(hosts.state(4), CatalogState::FirstHost);
}

#[test]
fn member_that_cannot_return_is_not_waited_for() {
    let mut net = Net::of(2);
    let config = Config::default().with_transient(true);
    let agent = Agent::new(identity(3, 1_000), config, LocalState::default(), vec![addr(1)], 3, net.now);
    net.agents.insert(addr(3), agent);
    net.run(2 * SECOND);
    assert!(net.see_each_other());
    assert_eq!(net.agent(1).members_to_remember(), [RememberedMember { key: Some(key(2)), addr: addr(2) }]);
}

#[test]
fn drain_survives_a_saved_state_only_if_that_is_from_an_earlier_run() {
    let (id, reason) = (InstanceId::new("web").unwrap(), "demoted".to_owned());
    let drains = [
        LocalCommand::ServiceMaintenance { id, enable: true, reason: reason.clone() },
        LocalCommand::NodeMaintenance { enable: true, reason },
    ];
    let is_drained =
        |agent: &Agent| agent.entry_keys(key(3)).any(|entry| matches!(entry, EntryKey::Check(_)));
    for (drain, saved_in) in drains.iter().flat_map(|drain| [(drain, 999), (drain, 1_000)]) {
        let mut net = Net::of(3);
        net.with(3, |agent, now| agent.apply(&service("web"), now)).unwrap();
        let backup = net.agent(3).local().clone();
        net.with(3, |agent, now| agent.apply(drain, now)).unwrap();
        net.run(SECOND);
        net.agents.remove(&addr(3));
        net.run(20 * SECOND);

        let mut agent = Agent::new(identity(3, 2_000), Config::default(), backup, vec![addr(1)], 3, net.now);
        agent.handle_search(
            SearchInput::Resume { generation: Generation(saved_in), waits_briefly: false },
            net.now,
        );
        net.agents.insert(addr(3), agent);
        net.observer = Box::new(move |agent, _| {
            let is_used =
                agent.member(key(3)).is_some_and(|member| member.status.is_live()) && !is_drained(agent);
            assert!(!is_used || saved_in == 1_000 || agent.identity().addr == addr(3));
        });
        net.run(5 * SECOND);

        assert!(
            net.see_each_other() && net.all(|agent| is_drained(agent) == (saved_in == 999)),
            "{drain:?} {saved_in}"
        );
    }
}

/// What happens to an established cluster in one seed of the swarm.
#[derive(Debug)]
struct StartStory {
    old: u16,
    /// Old hosts whose agents keep running.
    survivors: BTreeSet<u16>,
    starts: Vec<(Duration, u16, Boot)>,
    /// Hosts that reach only each other, and for how long.
    cut: (BTreeSet<u16>, Duration),
    /// The share of large datagrams that are lost in the first seconds, which slows pulls down.
    large_loss: f64,
}

impl StartStory {
    fn draw(rng: &mut SmallRng, hosts: &mut Hosts, old: u16) -> Self {
        let all = Vec::from_iter(1..=old + rng.random_range(0..4));
        let restarts = *[0.3, 0.7, 1.0].choose(rng).expect("there are three");
        let (mut survivors, mut starts) = (BTreeSet::new(), Vec::new());
        let spread = *[1, 50, 5_000].choose(rng).expect("there are three");
        for n in all.iter().copied() {
            if n <= old && !rng.random_bool(restarts) {
                survivors.insert(n);
                continue;
            }
            let disk = (n <= old).then(|| hosts.kill(n));
            if n <= old && rng.random_bool(0.1) {
                continue;
            }
            let mut boot = disk.filter(|_| rng.random_bool(0.85)).unwrap_or_default();
            let draw_list = |rng: &mut SmallRng| {
                Vec::from_iter(all.iter().copied().chain([DEAD, DEAD + 1]).filter(|_| rng.random_bool(0.3)))
            };
            boot.names = draw_list(rng);
            if rng.random_bool(0.3) {
                boot.program = Some((draw_list(rng), MS * rng.random_range(0..12_000)));
            }
            starts.push((MS * rng.random_range(0..spread), n, boot));
        }
        starts.sort_by_key(|(at, ..)| *at);
        let cut_off = if rng.random_bool(0.3) { 0.4 } else { 0.0 };
        let cut = (
            all.iter().copied().filter(|_| rng.random_bool(cut_off)).collect(),
            MS * rng.random_range(0..15_000),
        );
        Self { old, survivors, starts, cut, large_loss: if rng.random_bool(0.4) { 0.5 } else { 0.0 } }
    }

    fn boot(&self, n: u16) -> Option<&Boot> {
        self.starts.iter().find(|(_, host, _)| *host == n).map(|(.., boot)| boot)
    }

    fn is_returning(&self, n: u16) -> bool {
        self.boot(n).is_some_and(|boot| !boot.remembered.is_empty())
    }

    /// Whether a host has a right to the old catalog. Other new hosts may found a cluster of their own.
    fn knows_of_old_cluster(&self, n: u16) -> bool {
        let sources = Vec::from_iter(self.boot(n).into_iter().flat_map(Boot::sources).filter(|it| *it != n));
        let is_reachable = |it: &u16| self.cut.0.contains(it) == self.cut.0.contains(&n);
        let is_new = |it: &u16| self.boot(*it).is_some() && !self.is_returning(*it);
        let names_survivor = sources.iter().any(|it| self.survivors.contains(it) && is_reachable(it));
        let has_only_old_peers = !sources.is_empty() && (1..20).all(|it| it == n || !is_new(&it));
        self.is_returning(n) || names_survivor || has_only_old_peers
    }
}

fn check_starts(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let old = rng.random_range(2..=6);
    let mut hosts = Hosts::established(old, *[1, 4, 40].choose(&mut rng).expect("there are three"));
    let story = StartStory::draw(&mut rng, &mut hosts, old);
    let (began, (cut_off, cut_for), large_loss) = (hosts.net.now, story.cut.clone(), story.large_loss);
    hosts.net.router = Box::new(move |from, out, now| {
        let is_cut = cut_off.contains(&from.port()) != cut_off.contains(&out.to.port());
        let is_lost = out.bytes.len() > 300 && now < began + 10 * SECOND && rng.random_bool(large_loss);
        (!(is_lost || (is_cut && now < began + cut_for))).then_some((from, out.to))
    });
    for (at, n, boot) in &story.starts {
        hosts.run((began + *at).since(hosts.net.now));
        hosts.start(*n, boot.clone());
    }
    hosts.run(50 * SECOND);

    // An old host that has lost its disk is a member like any other, but it registers its instances anew.
    let kept = BTreeSet::from_iter(
        (1..=story.old).filter(|n| story.survivors.contains(n) || story.is_returning(*n)),
    );
    let running = (1..=story.old).filter(|n| hosts.boots.contains_key(n)).count();
    for (_, n, _) in &story.starts {
        let ready = hosts.ready.borrow().get(n).cloned();
        if let Some((at, had)) = ready.as_ref().filter(|_| story.knows_of_old_cluster(*n)) {
            let after = at.since(began);
            assert!(
                had.is_superset(&kept),
                "seed {seed}: n{n} was ready after {after:?} with {had:?}\n{story:#?}"
            );
        }
        let is_live =
            |other: &u16| hosts.net.agent(*n).member(key(*other)).is_some_and(|it| it.status.is_live());
        let are_most_back = story.is_returning(*n) && running * 2 > usize::from(story.old);
        let waits_for_new_hosts = (1..20).any(|it| story.boot(it).is_some() && !story.is_returning(it));
        let is_due = story.survivors.iter().any(is_live) || (are_most_back && !waits_for_new_hosts);
        assert!(ready.is_some() || !is_due, "seed {seed}: n{n} is {:?}\n{story:#?}", hosts.state(*n));
    }
}

/// A ready agent has every instance of the hosts that were established before it started, and an agent that can get the
/// catalog becomes ready.
#[test]
fn ready_agents_have_the_catalog_in_random_starts() {
    shoal_testkit::seeds(0..200).for_each(check_starts);
}
