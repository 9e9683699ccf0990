//! What the history costs, as ratios of agents with and without it in one run, and how fast a full one is read.
//!
//! Each round starts two clusters of two agents, one with `history_max_mb = 0`. Their work alternates in short slices, so
//! that a noisy machine slows both alike. The next slice waits until the history has recorded the last one.
//!
//! Run with `cargo bench -p benches --bench history`; `ROUNDS` (9) changes the number of rounds.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

#[path = "checks/process.rs"]
#[allow(dead_code, reason = "another bench uses the rest")]
mod process;
#[path = "../tests/support/agent_process.rs"]
mod support;

use process::{Connection, anonymous_kb, quantile, resident_mb};
use serde_json::json;
use std::time::{Duration, Instant};
use support::{Agent, Answer, Place, finish, poll};

const CALLERS: usize = 32;
const SERVICES: usize = 200;
const SLICES: usize = 4;
const REGISTRATIONS_PER_SLICE: usize = 5_000;
const READS_PER_SLICE: usize = 20_000;
const CHANGES_PER_SLICE: usize = 50;

struct Host {
    agent: Agent,
    place: Place,
}

impl Host {
    fn start(node: &str, history_mb: u32, join: Option<&Self>) -> Self {
        let place = Place::new();
        let join = join.map(|host| format!("join = ['{}']", host.agent.gossip())).unwrap_or_default();
        let config = format!(
            "history_max_mb = {history_mb}\ncheck_hold_min = '0s'\nmax_entries_per_node = 50000\n{join}"
        );
        std::fs::write(place.path("shoal.toml"), config).expect("is writable");
        Self {
            agent: place.start(node, &["--config", &place.path("shoal.toml").display().to_string()]),
            place,
        }
    }

    /// Seconds until `CALLERS` connections have made these requests, and seconds until the history has recorded them.
    fn time(
        &self,
        numbers: std::ops::Range<usize>,
        request: impl Fn(&mut Connection, usize) -> u16 + Sync,
    ) -> [f64; 2] {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for caller in 0..CALLERS {
                let (numbers, request) = (numbers.clone().skip(caller).step_by(CALLERS), &request);
                let mut line = Connection::open(self.agent.socket());
                scope.spawn(move || numbers.for_each(|n| assert_eq!(request(&mut line, n), 200)));
            }
        });
        let seconds = began.elapsed().as_secs_f64();
        self.agent.get("/v1/shoal/history?limit=1");
        [seconds, began.elapsed().as_secs_f64()]
    }

    fn history_bytes(&self) -> u64 {
        let files = std::fs::read_dir(self.place.path("data/history")).into_iter().flatten().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|about| about.len()).sum()
    }

    /// The bytes that the process has sent to the disk.
    fn written_bytes(&self) -> u64 {
        let io = std::fs::read_to_string(format!("/proc/{}/io", self.agent.pid())).expect("it runs");
        io.lines()
            .find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
            .expect("Linux has this line")
    }
}

fn register(line: &mut Connection, n: usize, check: Option<&str>) -> u16 {
    let body = json!({
        "ID": format!("web-{n}"), "Name": format!("web{}", n % SERVICES), "Port": 1 + n % 60_000, "Tags": ["v1", "blue"],
        "Check": check.map(|ttl| json!({"TTL": ttl, "Status": "passing"})),
    });
    line.put("/v1/agent/service/register", &body.to_string())
}

/// Seconds from a change on one host to the response of a blocking query on the other.
fn propagation(owner: &Host, other: &Host, n: usize) -> f64 {
    const QUERY: &str = "/v1/health/service/web0";
    let waiting = other.agent.send("GET", &format!("{QUERY}?index={}", other.agent.get_index(QUERY)), "");
    // Waiting requests get at most one response in 20 ms.
    std::thread::sleep(Duration::from_millis(25));
    let began = Instant::now();
    owner.agent.put(&format!("/v1/agent/check/{}/service:web-0", ["fail", "pass"][n % 2]), "");
    assert_eq!(Answer::read(waiting).status, 200);
    began.elapsed().as_secs_f64()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    quantile(&values, 0.5)
}

/// Each measurement without and with the history.
fn round(number: usize) -> [[f64; 2]; 6] {
    let order = |slice: usize| if (number + slice).is_multiple_of(2) { [0, 1] } else { [1, 0] };
    let owners = [0, 64].map(|mb| Host::start("owner", mb, None));
    let others = [(0, 0), (1, 64)].map(|(at, mb)| Host::start("other", mb, Some(&owners[at])));
    for (owner, other) in owners.iter().zip(&others) {
        register(&mut Connection::open(owner.agent.socket()), 0, Some("1h"));
        other.agent.get_until("/v1/health/checks/web0", |checks| checks[0].is_object());
    }
    std::thread::sleep(Duration::from_secs(2));
    let memory = others.each_ref().map(|host| resident_mb(host.agent.pid().as_raw()));
    let heap = others.each_ref().map(|host| anonymous_kb(host.agent.pid().as_raw()) / 1024.0);
    let mut spread = [Vec::new(), Vec::new()];
    for n in 0..SLICES * CHANGES_PER_SLICE {
        order(n / 2).into_iter().for_each(|at| spread[at].push(propagation(&owners[at], &others[at], n)));
    }
    drop((owners, others));
    let hosts = [0, 64].map(|mb| Host::start("alone", mb, None));
    let (mut registering, mut recording, mut reading) = ([0.0; 2], [0.0; 2], [0.0; 2]);
    for (slice, at) in (0..SLICES).flat_map(|slice| order(slice).map(|at| (slice, at))) {
        let numbers = slice * REGISTRATIONS_PER_SLICE..(slice + 1) * REGISTRATIONS_PER_SLICE;
        let [answered, recorded] = hosts[at].time(numbers, |line, n| register(line, n, None));
        registering[at] += answered;
        recording[at] += recorded;
        reading[at] += hosts[at]
            .time(0..READS_PER_SLICE, |line, _| line.ask("GET", "/v1/health/service/web1?passing", ""))[0];
    }
    let rate = |count: usize, seconds: [f64; 2]| seconds.map(|seconds| (SLICES * count) as f64 / seconds);
    [
        rate(REGISTRATIONS_PER_SLICE, registering),
        rate(REGISTRATIONS_PER_SLICE, recording),
        rate(READS_PER_SLICE, reading),
        spread.map(|it| median(it) * 1e3),
        memory,
        heap,
    ]
}

fn idle_writes() {
    let first = Host::start("first", 64, None);
    let second = Host::start("second", 64, Some(&first));
    register(&mut Connection::open(first.agent.socket()), 0, Some("1h"));
    // The first writes and their syncs.
    std::thread::sleep(Duration::from_secs(15));
    let written = || first.written_bytes() + second.written_bytes();
    let before = written();
    std::thread::sleep(Duration::from_secs(30));
    println!("\nTwo idle agents wrote {} bytes in 30 s.", written() - before);
}

fn full_history() {
    const INSTANCES: usize = 2_000;
    let host = Host::start("full", 64, None);
    host.time(0..INSTANCES, |line, n| register(line, n, Some("1h")));
    let mut changes = 0;
    let is_full = || {
        let before = host.history_bytes();
        let status = ["fail", "pass"][changes / INSTANCES % 2];
        host.time(0..INSTANCES, |line, n| {
            line.put(&format!("/v1/agent/check/{status}/service:web-{n}?note=connection+refused"), "")
        });
        changes += INSTANCES;
        (host.history_bytes() < before).then_some(before)
    };
    let bytes = poll(Duration::from_secs(600), is_full).expect("the history fills");
    println!(
        "{changes} changes of checks filled {:.1} MB. Commands, median and longest of 9:",
        bytes as f64 / 1e6
    );
    let socket = host.agent.socket().display().to_string();
    for line in ["history web7", "history web7 --format json", "services web7 --at 3s", "history"] {
        let args: Vec<String> = line.split(' ').chain(["--socket", &socket]).map(str::to_owned).collect();
        let run = |_| {
            let began = Instant::now();
            let status = support::shoal().args(&args).output().expect("it runs").status;
            assert!(status.success(), "{line}: {}", finish(&args).err);
            began.elapsed().as_secs_f64()
        };
        let times: Vec<f64> = (0..9).map(run).collect();
        println!(
            "  shoal {line}: {:.3} s, {:.3} s",
            median(times.clone()),
            times.into_iter().fold(0.0, f64::max)
        );
    }
}

fn main() {
    benches::build_agent();
    let rounds: Vec<_> =
        (0..std::env::var("ROUNDS").map_or(9, |text| text.parse().expect("a number"))).map(round).collect();
    println!(
        "| median of {} rounds | off | on | on / off | range of that ratio |\n|---|---:|---:|---:|---:|",
        rounds.len()
    );
    let names = [
        "registrations a second",
        "the same, until all are recorded",
        "reads a second",
        "propagation, ms",
        "idle: resident memory, MB",
        "idle: of it not mapped from files",
    ];
    for (at, name) in names.into_iter().enumerate() {
        let [off, on] = [0, 1].map(|side| median(rounds.iter().map(|round| round[at][side]).collect()));
        let mut ratios: Vec<f64> = rounds.iter().map(|round| round[at][1] / round[at][0]).collect();
        ratios.sort_by(f64::total_cmp);
        let [least, middle, most] = [0.0, 0.5, 1.0].map(|share| quantile(&ratios, share));
        println!("| {name} | {off:.2} | {on:.2} | {middle:.3} | {least:.3} to {most:.3} |");
    }
    idle_writes();
    full_history();
}
