//! Five hundred real agents on loopback, each with an instance of one service: a start, changes, a kill and a rolling restart.
//!
//! The times include one round of requests to all agents. The bench also counts the false verdicts in their logs, and the lookups
//! that fail or are wrong during the restart.
//!
//! Run with `[PROFILE=wan] cargo bench -p benches --bench fleet [-- AGENTS]`. It needs a core and 600 MB for every 100 agents.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

#[path = "../tests/support/agent_process.rs"]
mod support;

use std::net::TcpListener;
use std::sync::LazyLock;
use std::time::{Duration, Instant};
use support::{Agent, Place, poll};

const AGENTS: usize = 500;
/// The number of agents that start or restart together.
const BATCH: usize = 10;
const CHANGES: usize = 20;
const PATIENCE: Duration = Duration::from_secs(120);

/// `None` if the lookup fails.
fn passing(agent: &Agent, service: &str) -> Option<usize> {
    let answer = agent.get(&format!("/v1/health/service/{service}?passing"));
    (answer.status == 200).then(|| answer.json().as_array().map_or(0, Vec::len))
}

/// The port of all instances. Peers connect to it while an instance's agent is away.
static PORT: LazyLock<u16> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("is bound").port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    port
});

fn register(agent: &Agent, service: &str) {
    let body = format!(r#"{{"Name": "{service}", "Port": {}}}"#, *PORT);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
}

/// The time from `since` until `holds` is true of every agent.
fn until_all(agents: &[Agent], since: Instant, holds: impl Fn(&Agent) -> bool) -> Duration {
    for agent in agents {
        poll(PATIENCE, || holds(agent).then_some(())).expect("the condition holds in time");
    }
    since.elapsed()
}

/// Waits until a batch has caught up, and the gossip about it has ended. Otherwise the work for the shared cores would pile up.
fn settle(batch: &[Agent]) {
    let is_calm = |agent: &Agent| {
        agent.get("/v1/shoal/status").json()["catching_up"] == false
            && agent.get("/metrics").body.contains("\nshoal_rumours_waiting 0\n")
    };
    until_all(batch, Instant::now(), is_calm);
}

/// Calls `work` for all items, each on a thread of its own.
fn at_once<I: Send, O: Send>(items: impl Iterator<Item = I>, work: impl Fn(I) -> O + Sync) -> Vec<O> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.map(|item| scope.spawn(|| work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("does not panic")).collect()
    })
}

fn is_verdict(line: &str) -> bool {
    line.contains("a member failed")
}

/// How often agents have marked another member than `dead` as failed.
fn false_verdicts(agents: &[Agent], dead: &str) -> usize {
    let is_false = |line: &&str| is_verdict(line) && !line.contains(&format!("\"{dead}\""));
    agents.iter().map(|agent| agent.log().lines().filter(is_false).count()).sum()
}

fn main() {
    benches::build_agent();
    let count: usize = std::env::args().find_map(|arg| arg.parse().ok()).unwrap_or(AGENTS);
    let profile = &std::env::var("PROFILE").unwrap_or_else(|_| "lan".to_owned());
    let places: Vec<Place> = (0..count).map(|_| Place::new()).collect();
    let (mut agents, began) = (Vec::<Agent>::new(), Instant::now());
    agents.push(places[0].start("n0", &["--profile", profile]));
    register(&agents[0], "web");
    let contact = agents[0].gossip();
    for first in (1..count).step_by(BATCH) {
        agents.extend(at_once(first..count.min(first + BATCH), |number| {
            let agent =
                places[number].start(&format!("n{number}"), &["--join", &contact, "--profile", profile]);
            register(&agent, "web");
            agent
        }));
        let has_all =
            |agent: &Agent| agent.get("/v1/shoal/status").json()["catalog"]["instances"] == agents.len();
        settle(&agents[first..]);
        until_all(&agents, began, has_all);
    }
    println!(
        "start: {count} agents in {:.1?}; {} false verdicts",
        began.elapsed(),
        false_verdicts(&agents, "")
    );

    let change = |number| {
        let (service, began) = (format!("s{number}"), Instant::now());
        register(&agents[count - 1 - number * 7 % count], &service);
        until_all(&agents, began, |agent| passing(agent, &service) == Some(1))
    };
    let mut times: Vec<Duration> = (0..CHANGES).map(change).collect();
    times.sort_unstable();
    let round = until_all(&agents, Instant::now(), |agent| passing(agent, "s0") == Some(1));
    println!(
        "change: median {:.0?}, longest {:.0?}; a round of requests takes {round:.0?}",
        times[CHANGES / 2],
        times[CHANGES - 1]
    );

    assert_eq!(agents[count - 1].put("/v1/agent/service/deregister/web", "").status, 200);
    until_all(&agents, began, |agent| passing(agent, "web") == Some(count - 1));
    let (dead, began) = (format!("n{}", count - 1), Instant::now());
    agents.pop().expect("there are agents").kill();
    let has_failed = |agent: &Agent| {
        agent.log().lines().any(|line| is_verdict(line) && line.contains(&format!("\"{dead}\"")))
    };
    println!("kill: failed everywhere after {:.1?}", until_all(&agents, began, has_failed));

    let (live, began, mut lookups) = (agents.len(), Instant::now(), Vec::new());
    for first in (0..live).step_by(BATCH) {
        let batch = first..live.min(first + BATCH);
        at_once(batch.clone().zip(&mut agents[batch.clone()]), |(number, agent)| {
            assert_eq!(agent.put("/v1/shoal/stop", "").status, 200);
            assert_eq!(agent.exit_code(PATIENCE), 0);
            *agent = places[number].start_at(&format!("n{number}"), &agent.gossip(), &["--profile", profile]);
        });
        let asked = batch.clone().flat_map(|number| [number, (number + live / 2) % live]);
        lookups.extend(asked.map(|number| passing(&agents[number], "web")));
        settle(&agents[batch]);
    }
    println!(
        "rolling restart: {:.1?}; of {} lookups, {} failed and {} were wrong; {} false verdicts in all",
        began.elapsed(),
        lookups.len(),
        lookups.iter().filter(|found| found.is_none()).count(),
        lookups.iter().flatten().filter(|found| **found != live).count(),
        false_verdicts(&agents, &dead)
    );
}
