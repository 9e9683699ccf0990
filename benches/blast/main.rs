//! An attacker floods one of five real agents that seal.
//!
//! There are three kinds of datagrams, one after the other: meaningless bytes; datagrams correctly sealed
//! with a key that no agent has; and replays. A member recorded these while one of the five failed, another
//! left and both came back, and they are sent from another address. Replays are sent twice: to an agent that
//! remembers what it opened, and to one that was restarted and does not.
//!
//! The results are what users notice: which members the five see as alive and in which generation, how fast
//! the agent answers reads and heartbeats, and how much memory and CPU time it takes. Before that, the
//! bench prints the share of sealing in the CPU time of an idle and of a busy agent.
//!
//! Run with `cargo bench -p benches --bench blast`. `RATE` sets the datagrams per second (100,000), and `SECONDS` the
//! time for each kind (60; with 0 only the share of sealing is measured). `PLAIN=1` leaves the keys out.
//! Everything is on loopback, and the attacker and the agents share the machine. So the bench also prints how
//! many datagrams were sent, and how many reached the agent before its kernel buffer was full.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

mod kinds;
mod look;
#[path = "../checks/process.rs"]
#[allow(dead_code, reason = "each bench uses its own part")]
mod process;
#[path = "../../tests/support/recorder.rs"]
mod recorder;
mod share;
#[path = "../../tests/support/agent_process.rs"]
mod support;

use look::{Views, all_alive, counters, views};
use nix::sys::signal::Signal;
use process::{Connection, cpu, quantile, resident_mb};
use shoal_protocol::core::Settings;
use shoal_protocol::model::KeyMaterial;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use support::{Agent, Place, poll};

const AGENTS: usize = 5;
const READ: &str = "/v1/health/service/web";
const BEAT: &str = "/v1/agent/check/pass/service:web";
/// Maximum time until a failure is detected or an agent is back, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// The five agents with their directories and their key.
struct Cluster {
    places: Vec<Place>,
    key: Option<KeyMaterial>,
    agents: Vec<Agent>,
}

impl Cluster {
    fn start(key: Option<KeyMaterial>) -> Self {
        let places: Vec<Place> = (0..AGENTS).map(|_| Place::new()).collect();
        let mut cluster = Self { places, key, agents: Vec::new() };
        for n in 0..AGENTS {
            let via = cluster.agents.first().map(Agent::gossip);
            let agent = cluster.run(n, via.as_deref());
            cluster.agents.push(agent);
        }
        cluster.settle();
        cluster
    }

    fn run(&self, n: usize, via: Option<&str>) -> Agent {
        let file = self.places[n].path("keys");
        let text = file.display().to_string();
        let mut flags = Vec::new();
        if let Some(key) = &self.key {
            std::fs::write(&file, key.to_base64()).expect("writes");
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600))
                .expect("the file is ours");
            flags.extend(["--key-file", text.as_str()]);
        }
        flags.extend(via.iter().flat_map(|via| ["--join", via]));
        self.places[n].start(&format!("n{n}"), &flags)
    }

    /// Kills an agent if it still runs, and starts it again.
    fn restart(&mut self, n: usize) {
        self.agents.remove(n).kill();
        let agent = self.run(n, Some(&self.agents[0].gossip()));
        self.agents.insert(n, agent);
        self.settle();
    }

    fn settle(&self) {
        let done = poll(PATIENCE, || all_alive(&views(&self.agents)).then_some(()));
        done.expect("all agents see all others as alive");
    }

    fn until(&self, by: usize, of: &str, status: &str) {
        let seen = || views(&self.agents[by..=by])[0].get(of).is_some_and(|b| b.0 == status).then_some(());
        poll(PATIENCE, seen).unwrap_or_else(|| panic!("n{by} never shows {of} as {status}"));
    }

    fn target(&self) -> SocketAddr {
        self.agents[0].gossip().parse().expect("an address")
    }

    /// Records what a member receives while one of the five fails, another leaves, and both come back.
    fn recorded(&mut self) -> Vec<Vec<u8>> {
        let (stop, via, key) = (AtomicBool::new(false), self.target(), self.key.clone());
        std::thread::scope(|scope| {
            let recorder =
                scope.spawn(|| recorder::record_until_stopped(via, Settings::lan(), key.as_ref(), &stop));
            std::thread::sleep(Duration::from_secs(3));
            self.agents[4].signal(Signal::SIGKILL);
            self.until(0, "n4", "failed");
            self.restart(4);
            self.agents[3].signal(Signal::SIGTERM);
            self.agents[3].exit_code(PATIENCE);
            self.until(0, "n3", "left");
            self.restart(3);
            stop.store(true, Ordering::Relaxed);
            recorder.join().expect("records without a panic")
        })
    }
}

/// Measures the times of answers, in milliseconds, until told to stop.
fn ask(socket: &Path, method: &str, target: &str, stop: &AtomicBool) -> Vec<f64> {
    let mut line = Connection::open(socket);
    let mut times = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let asked = Instant::now();
        assert_eq!(line.ask(method, target, ""), 200, "{method} {target}");
        times.push(asked.elapsed().as_secs_f64() * 1e3);
        std::thread::sleep(Duration::from_millis(10));
    }
    times
}

/// Sends requests to the target for `time`, and checks the views of all agents once a second. Prints the
/// results.
fn watch(what: &str, agents: &[Agent], before: &Views, time: Duration) {
    let (stop, pid) = (AtomicBool::new(false), agents[0].pid().as_raw());
    let (cpu_before, started) = (cpu(pid), Instant::now());
    let (mut wrong, mut looks, mut most_mb) = (0, 0, 0.0_f64);
    std::thread::scope(|scope| {
        let [reads, beats] = [("GET", READ), ("PUT", BEAT)]
            .map(|(method, target)| scope.spawn(|| ask(agents[0].socket(), method, target, &stop)));
        while started.elapsed() < time {
            std::thread::sleep(Duration::from_secs(1));
            looks += 1;
            wrong += look::wrong(before, &views(agents));
            most_mb = most_mb.max(resident_mb(pid));
        }
        stop.store(true, Ordering::Relaxed);
        let share = (cpu(pid) - cpu_before).as_secs_f64() / started.elapsed().as_secs_f64();
        println!("{what}: {:.0} % of a processor, {most_mb:.1} MB at most", share * 100.0);
        println!(
            "{what}: {wrong} wrong views (not alive, or an earlier generation or incarnation) in {looks} \
             readings of {AGENTS} agents"
        );
        for (name, times) in [("reads", reads), ("heartbeats", beats)] {
            let mut times = times.join().expect("sends requests without a panic");
            times.sort_unstable_by(f64::total_cmp);
            let [p50, p99] = [0.5, 0.99].map(|share| quantile(&times, share));
            println!("{what}: {} {name}, p50 {p50:.2} ms, p99 {p99:.2} ms", times.len());
        }
    });
}

fn all_mb(agents: &[Agent]) -> String {
    let each: Vec<String> = agents.iter().map(|a| format!("{:.1}", resident_mb(a.pid().as_raw()))).collect();
    each.join(", ")
}

/// Sends one kind of datagrams to the first agent.
fn blast(what: &str, cluster: &Cluster, ready: &[Vec<u8>], rate: u64, time: Duration) {
    let agents = &cluster.agents;
    let wanted = |name: &str| name.contains("datagrams_received_total") || name.contains("dropped");
    let counted = || counters(&agents[0], wanted);
    let (before_mb, before, then) = (all_mb(agents), counted(), views(agents));
    let (stop, sent, began) = (AtomicBool::new(false), AtomicU64::new(0), Instant::now());
    std::thread::scope(|scope| {
        scope.spawn(|| kinds::send_until_stopped(cluster.target(), rate, ready, &stop, &sent));
        watch(what, agents, &then, time);
        stop.store(true, Ordering::Relaxed);
    });
    let sent = sent.load(Ordering::Relaxed);
    let per_second = sent as f64 / began.elapsed().as_secs_f64();
    println!("{what}: sent {sent}, {per_second:.0} a second; the agent counted:");
    for (name, value) in counted() {
        let more = value - before.get(&name).copied().unwrap_or(0.0);
        if more > 0.0 {
            println!("    {name} {more:.0}");
        }
    }
    let calm = poll(Duration::from_secs(30), || all_alive(&views(agents)).then_some(()));
    let steps = look::wrong(&then, &views(agents));
    println!(
        "{what}: all agents see all others as alive afterwards: {}; {steps} wrong views",
        calm.is_some()
    );
    println!("{what}: memory of the five agents in MB: {before_mb} before, {} after", all_mb(agents));
}

fn main() {
    benches::build_agent();
    let (rate, time) = (number("RATE", 100_000), Duration::from_secs(number("SECONDS", 60)));
    let key = (number("PLAIN", 0) == 0).then(|| KeyMaterial::from_bytes(rand::random()));
    let mut cluster = Cluster::start(key);
    if cluster.key.is_some() {
        share::print(&cluster.agents, Duration::from_secs(20));
    }
    if time.is_zero() {
        return;
    }
    let web = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}"#;
    assert_eq!(cluster.agents[0].put("/v1/agent/service/register", web).status, 200);
    let recorded = cluster.recorded();
    println!(
        "{AGENTS} agents, {} datagrams recorded; {rate} a second to one agent for {time:?}",
        recorded.len()
    );
    // By then the effects of the recording are over.
    std::thread::sleep(Duration::from_secs(5));
    watch("calm", &cluster.agents, &views(&cluster.agents), time.min(Duration::from_secs(20)));
    blast("garbage", &cluster, &kinds::noise(), rate, time);
    blast("wrong key", &cluster, &kinds::wrong_key(cluster.key.as_ref()), rate, time);
    blast("replay", &cluster, &recorded, rate, time);
    cluster.restart(0);
    blast("replay after a restart", &cluster, &recorded, rate, time);
}
