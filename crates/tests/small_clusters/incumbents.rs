//! A host that starts under the name of a member that still wants it.

#![allow(clippy::print_stdout, reason = "a failed test shows its story")]

use super::*;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

const JOIN_HOST: u16 = 1;
const INCUMBENT: u16 = 2;
const READER: u16 = 3;
const RENAMED: u16 = 4;
const NEW_HOST: u16 = 9;

#[derive(Debug, Clone, Copy, PartialEq)]
enum NameMistake {
    /// At an address that members still probe.
    Renamed,
    /// At an address through which members try to join.
    RenamedJoinHost,
    DuringRestart,
    DuringPause,
}

use NameMistake::*;

struct NameContest {
    net: Net,
    rng: SmallRng,
}

impl NameContest {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut contest = Self { net: Net::of(rng.random_range(4..8)), rng };
        let mut last = BTreeMap::new();
        contest.net.observer = Box::new(move |agent, now| {
            let (at, member) = (agent.identity().addr.port(), agent.member(key(INCUMBENT)));
            let state = (
                member.map(|member| (member.addr.port(), member.status)),
                agent.epoch_of(key(INCUMBENT)).map(|(epoch, _)| epoch.generation()),
                agent.name_holder(),
            );
            if (at == READER || agent.identity().name.key() == key(INCUMBENT))
                && last.insert(at, state) != Some(state)
            {
                println!("{:?} host {at}: {state:?}", now.since_start());
            }
        });
        contest.wait_ms(2_000..40_000);
        contest
    }

    fn wait_ms(&mut self, range: std::ops::Range<u64>) {
        self.net.run(Duration::from_millis(self.rng.random_range(range)));
    }

    /// Starts an agent with the incumbent's name. `saved` is the generation in its data directory.
    fn start(&mut self, at: u16, joins: bool, saved: Option<Generation>) {
        let now = self.net.now;
        let generation = 1_000 + now.since_start().as_millis() as u64;
        let identity = Identity { name: identity(INCUMBENT, 0).name, ..identity(at, generation) };
        let book = if joins { vec![addr(READER)] } else { Vec::new() };
        let mut agent =
            Agent::new(identity, Config::default(), LocalState::default(), book, self.rng.random(), now);
        if let Some(generation) = saved {
            agent.handle_search(
                SearchInput::Begin { members: &[RememberedMember::at(addr(READER))], has_names: false },
                now,
            );
            agent.handle_search(SearchInput::Resume { generation, waits_briefly: false }, now);
        }
        self.net.agents.insert(addr(at), agent);
        self.net.drain(addr(at));
    }

    fn stop(&mut self, at: u16, announces: bool) -> Agent {
        if announces {
            self.net.with(at, Agent::announce_restart);
            self.wait_ms(5..20);
        }
        self.net.agents.remove(&addr(at)).expect("runs")
    }

    /// Whether the name belongs to this host after a few seconds, and stays there.
    fn settles_on(&mut self, host: u16) -> bool {
        self.wait_ms(8_000..8_001);
        (0..200).all(|_| {
            self.wait_ms(200..201);
            let member = self.net.agent(READER).member(key(INCUMBENT)).expect("is known");
            member.addr == addr(host) && member.status.is_live()
        })
    }
}

fn incumbent_wins(mistake: NameMistake, seed: u64) -> bool {
    println!("{mistake:?}");
    let mut contest = NameContest::new(seed);
    match mistake {
        Renamed | RenamedJoinHost => {
            let host = if mistake == Renamed { RENAMED } else { JOIN_HOST };
            let (announces, joins): (bool, bool) = contest.rng.random();
            contest.stop(host, announces);
            contest.wait_ms(0..6_000);
            contest.start(host, joins, None);
            // Members try a failed address only every few seconds.
            contest.wait_ms(10_000..10_001);
        }
        DuringRestart => {
            let saved = contest.stop(INCUMBENT, true).identity().generation;
            contest.wait_ms(0..8_000);
            contest.start(NEW_HOST, true, None);
            contest.wait_ms(1..2 << (seed % 14));
            contest.start(INCUMBENT, true, Some(saved));
        }
        DuringPause => {
            let paused = contest.stop(INCUMBENT, false);
            contest.start(NEW_HOST, true, None);
            contest.wait_ms(0..20_000);
            contest.net.agents.insert(addr(INCUMBENT), paused);
        }
    }
    if !contest.settles_on(INCUMBENT) {
        return false;
    }

    // A displaced newcomer still waits for the name.
    let saved = contest.stop(INCUMBENT, true).identity().generation;
    contest.wait_ms(0..25_000);
    contest.start(INCUMBENT, true, Some(saved));
    contest.settles_on(INCUMBENT)
}

#[test]
fn incumbent_that_answers_keeps_its_name() {
    let mistakes = [Renamed, RenamedJoinHost, DuringRestart, DuringPause];
    let runs = shoal_testkit::seeds(0..200).flat_map(|seed| mistakes.map(|mistake| (mistake, seed)));
    assert_eq!(runs.filter(|(mistake, seed)| !incumbent_wins(*mistake, *seed)).collect::<Vec<_>>(), []);
}

#[test]
fn replacement_takes_the_name_at_once_and_keeps_it_from_a_late_or_empty_host() {
    for seed in shoal_testkit::seeds(0..100) {
        let mut contest = NameContest::new(seed);
        let (announces, has_data): (bool, bool) = contest.rng.random();
        let saved = contest.stop(INCUMBENT, announces).identity().generation;
        let grace_end = contest.net.now + Duration::from_secs(36);
        contest.wait_ms(0..40_000);

        contest.start(NEW_HOST, true, None);

        contest.net.until(Duration::from_millis(1_300), |net| net.agent(NEW_HOST).has_joined());
        contest.wait_ms(100..2_000);
        if has_data {
            contest.net.run(grace_end.since(contest.net.now));
        }
        contest.start(INCUMBENT, true, has_data.then_some(saved));
        assert!(contest.settles_on(NEW_HOST));
    }
}

#[test]
fn replacement_of_a_crashed_host_is_never_displaced_by_it() {
    for seed in shoal_testkit::seeds(0..200) {
        let mut contest = NameContest::new(seed);
        let mut saved = contest.stop(INCUMBENT, false).identity().generation;
        contest.wait_ms(0..1_000 << (seed % 5));
        contest.start(NEW_HOST, true, None);
        contest.net.until(Duration::from_millis(1_300), |net| net.agent(NEW_HOST).has_joined());

        for _ in 0..4 {
            contest.wait_ms(500..1_000 << (seed % 4));
            contest.start(INCUMBENT, true, Some(saved));
            contest.wait_ms(100..5_000);
            assert_eq!(contest.net.agent(NEW_HOST).name_holder(), None);
            saved = contest.stop(INCUMBENT, false).identity().generation;
        }

        assert!(contest.settles_on(NEW_HOST));
    }
}

#[test]
fn host_that_keeps_crashing_loses_its_name_to_its_replacement() {
    let keeps_name = |seed| {
        let mut contest = NameContest::new(seed);
        let mut saved = contest.stop(INCUMBENT, seed % 2 == 0).identity().generation;
        contest.wait_ms(0..8_000);
        contest.start(NEW_HOST, true, None);
        contest.wait_ms(2_000..15_000);
        contest.start(INCUMBENT, true, Some(saved));
        contest.wait_ms(500..25_000);

        saved = contest.stop(INCUMBENT, false).identity().generation;
        contest.wait_ms(12_000..28_000);
        contest.start(INCUMBENT, true, Some(saved));

        contest.settles_on(NEW_HOST)
    };
    assert_eq!(shoal_testkit::seeds(0..200).filter(|seed| !keeps_name(*seed)).collect::<Vec<_>>(), [0; 0]);
}
