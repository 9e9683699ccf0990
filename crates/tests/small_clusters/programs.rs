//! Join programs: how often they run, and which of their addresses are asked.

use super::*;
use std::cell::RefCell;
use std::rc::Rc;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Agents with a join program, and the runs of it.
struct Fleet {
    net: Net,
    runs: Vec<u16>,
}

impl Fleet {
    /// The clock of each host is `skew_ms` ahead of the one before.
    fn of(size: u16, skew_ms: u64) -> Self {
        let mut net = Net::of(0);
        for n in 1..=size {
            let (identity, config) =
                (identity(n, 1_000 + skew_ms * u64::from(n)), Config::default().with_join_program(true));
            net.agents.insert(
                addr(n),
                Agent::new(identity, config, LocalState::default(), Vec::new(), n.into(), net.now),
            );
        }
        Self { net, runs: Vec::new() }
    }

    /// Runs for `time`, and returns the hosts that ran their program. `program` returns what it prints on a host, or
    /// `None` if it hangs.
    fn run(&mut self, time: Duration, program: impl Fn(u16) -> Option<Vec<u16>>) -> Vec<u16> {
        let (end, before) = (self.net.now + time, self.runs.len());
        while self.net.now < end {
            for n in Vec::from_iter(self.net.agents.keys().map(SocketAddr::port)) {
                if self.net.with(n, |agent, _| agent.poll_join_program()) {
                    self.runs.push(n);
                    let Some(printed) = program(n) else { continue };
                    let printed = Vec::from_iter(printed.into_iter().map(addr));
                    self.net.with(n, |agent, now| {
                        agent.handle_search(SearchInput::ProgramsEnded { addrs: &printed, failures: 0 }, now)
                    });
                }
            }
            self.net.run(SECOND / 4);
            self.net.events.clear();
        }
        self.runs[before..].to_vec()
    }
}

fn hosts(last: u16) -> impl Fn(u16) -> Option<Vec<u16>> {
    move |_| Some((1..=last).collect())
}

#[test]
fn hosts_take_turns_once_a_minute_whatever_their_clocks_say() {
    for skew_ms in [0, 7_000, 60_000, 3_333_333] {
        let mut fleet = Fleet::of(6, skew_ms);
        assert_eq!(fleet.run(10 * SECOND, hosts(6)), [1, 2, 3, 4, 5, 6]);
        assert!(fleet.net.see_each_other() && fleet.net.all(Agent::has_joined));
        fleet.run(MINUTE, hosts(6));
        let mut runs = fleet.run(12 * MINUTE, hosts(6));
        runs.sort_unstable();
        assert_eq!(runs, [1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 6, 6], "{skew_ms}");
    }
}

#[test]
fn hosts_on_which_the_program_fails_block_nobody_and_come_back() {
    let mut fleet = Fleet::of(6, 0);
    let only_on_two = |n| Some(if n == 2 { (1..=6).collect() } else { Vec::new() });
    fleet.run(MINUTE, only_on_two);
    assert!(fleet.net.see_each_other());
    let runs = fleet.run(10 * MINUTE, only_on_two);
    assert_eq!((runs.iter().filter(|n| **n == 2).count(), runs.len()), (10, 15), "{runs:?}");
    fleet.run(30 * MINUTE, hosts(6));
    let mut runs = fleet.run(6 * MINUTE, hosts(6));
    runs.sort_unstable();
    assert_eq!(runs, [1, 2, 3, 4, 5, 6]);
}

#[test]
fn lone_agent_backs_off_and_asks_a_few_addresses_at_a_time() {
    let mut fleet = Fleet::of(1, 0);
    let asked = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&asked);
    fleet.net.router = Box::new(move |_, out, _| {
        seen.borrow_mut().push(out.to);
        None
    });
    fleet.run(SECOND / 4, hosts(200));
    assert_eq!(asked.borrow().len(), 3);
    assert_eq!(fleet.run(20 * SECOND, hosts(200)).len(), 2);
    assert!(asked.borrow().len() < 60, "{}", asked.borrow().len());
    fleet.run(2 * MINUTE, hosts(200));
    assert!((8..=12).contains(&fleet.run(10 * MINUTE, hosts(200)).len()));
    assert!((2..=200).all(|n| asked.borrow().contains(&addr(n))) && !asked.borrow().contains(&addr(1)));
}

#[test]
fn groups_that_never_met_merge_although_most_printed_hosts_have_no_agent() {
    let mut fleet = Fleet::of(6, 0);
    fleet.net.lost = Box::new(|from, to, _| (from.port() <= 3) != (to.port() <= 3));
    fleet.run(2 * MINUTE, hosts(20));
    assert!(fleet.net.all(|agent| agent.live_count() == 3));
    let runs = fleet.run(6 * MINUTE, hosts(20));
    assert_eq!((runs.iter().filter(|n| **n <= 3).count(), runs.len()), (6, 12), "once a minute on each side");
    fleet.net.lost = Box::new(|_, _, _| false);
    fleet.run(80 * SECOND, hosts(20));
    assert!(fleet.net.see_each_other());
}
