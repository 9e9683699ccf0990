//! Five hundred real agents on loopback, each with an instance of one service: a start, changes, a kill and a rolling restart.
//!
//! The times include one round of requests to all agents. The bench also counts the false verdicts in their logs, and the lookups
//! that lack an instance during the restart.
//!
//! Run with `cargo bench -p benches --bench fleet [-- AGENTS]`. It needs about 4 GB of memory.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

#[path = "../tests/support/agent_process.rs"]
mod support;

use std::time::{Duration, Instant};
use support::{Agent, Place, poll};

const AGENTS: usize = 500;
const CHANGES: usize = 20;
const PATIENCE: Duration = Duration::from_secs(120);

fn length(agent: &Agent, path: &str) -> usize {
    agent.get(path).json().as_array().map_or(0, Vec::len)
}

fn passing(agent: &Agent, service: &str) -> usize {
    length(agent, &format!("/v1/health/service/{service}?passing"))
}

fn register(agent: &Agent, service: &str) {
    let body = format!(r#"{{"Name": "{service}", "Port": 9}}"#);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
}

/// The time from `since` until `holds` is true of every agent.
fn until_all(agents: &[Agent], since: Instant, holds: impl Fn(&Agent) -> bool) -> Duration {
    for agent in agents {
        poll(PATIENCE, || holds(agent).then_some(())).expect("the condition holds in time");
    }
    since.elapsed()
}

/// How often agents have marked another member than `dead` as failed.
fn false_verdicts(agents: &[Agent], dead: &str) -> usize {
    let is_false = |line: &&str| line.contains("a member failed") && !line.contains(&format!("\"{dead}\""));
    agents.iter().map(|agent| agent.log().lines().filter(is_false).count()).sum()
}

fn main() {
    benches::build_agent();
    let count: usize = std::env::args().find_map(|arg| arg.parse().ok()).unwrap_or(AGENTS);
    let places: Vec<Place> = (0..count).map(|_| Place::new()).collect();
    let (mut agents, began) = (Vec::<Agent>::new(), Instant::now());
    for (number, place) in places.iter().enumerate() {
        let contact = agents.first().map(Agent::gossip);
        let flags: Vec<&str> = contact.iter().flat_map(|addr| ["--join", addr.as_str()]).collect();
        agents.push(place.start(&format!("n{number}"), &flags));
        register(&agents[number], "web");
    }
    let started = began.elapsed();
    let has_all = |agent: &Agent| agent.get("/v1/shoal/status").json()["catalog"]["instances"] == count;
    let known = until_all(&agents, Instant::now(), has_all);
    println!(
        "start: {count} agents in {started:.1?}, all instances everywhere {known:.1?} later; {} false verdicts",
        false_verdicts(&agents, "")
    );

    let change = |number| {
        let (service, began) = (format!("s{number}"), Instant::now());
        register(&agents[count - 1 - number * 7 % count], &service);
        until_all(&agents, began, |agent| passing(agent, &service) == 1)
    };
    let mut times: Vec<Duration> = (0..CHANGES).map(change).collect();
    times.sort_unstable();
    let round = until_all(&agents, Instant::now(), |agent| passing(agent, "s0") == 1);
    println!(
        "change: median {:.0?}, longest {:.0?}; a round of requests takes {round:.0?}",
        times[CHANGES / 2],
        times[CHANGES - 1]
    );

    let (dead, began) = (format!("n{}", count - 1), Instant::now());
    agents.pop().expect("there are agents").kill();
    let has_failed =
        |agent: &Agent| agent.get(&format!("/v1/health/node/{dead}")).json()[0]["Status"] == "critical";
    println!("kill: failed everywhere after {:.1?}", until_all(&agents, began, has_failed));

    let (live, began, mut incomplete) = (agents.len(), Instant::now(), 0);
    for at in 0..live {
        assert_eq!(agents[at].put("/v1/shoal/stop", "").status, 200);
        assert_eq!(agents[at].exit_code(PATIENCE), 0);
        agents[at] = places[at].start_at(&format!("n{at}"), &agents[at].gossip(), &[]);
        incomplete += [at, (at + live / 2) % live]
            .into_iter()
            .filter(|asked| passing(&agents[*asked], "web") != live)
            .count();
    }
    println!(
        "rolling restart: {:.1?}; {incomplete} of {} lookups were incomplete; {} false verdicts in all",
        began.elapsed(),
        2 * live,
        false_verdicts(&agents, &dead)
    );
}
