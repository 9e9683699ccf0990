//! What the record of callers costs, as ratios of agents with and without it in one run, and how long a survey takes.
//!
//! The two agents of a round take turns in short slices, so that a noisy machine slows both alike.
//!
//! Run with `cargo bench -p benches --bench callers`; `ROUNDS` (9) changes the number of rounds.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

#[path = "checks/process.rs"]
#[allow(dead_code, reason = "another bench uses the rest")]
mod process;
#[path = "../tests/support/agent_process.rs"]
mod support;

use process::{Connection, anonymous_kb, quantile};
use serde_json::json;
use std::net::UdpSocket;
use std::ops::Range;
use std::time::Instant;
use support::{Agent, PATIENCE, Place, finish};

const CLIENTS: usize = 16;
const SERVICES: usize = 100;
const SLICES: usize = 30;
const LOOKUPS_PER_SLICE: usize = 4_000;
const FLOOD: usize = 1_000_000;
const MEMBERS: usize = 50;

#[derive(Debug, Clone, Copy)]
enum Interface {
    Socket,
    Dns,
}

struct Host {
    agent: Agent,
    _place: Place,
}

impl Host {
    fn start(node: &str, config: &str) -> Self {
        let place = Place::new();
        let file = place.path("shoal.toml");
        std::fs::write(&file, config).expect("is writable");
        Self {
            agent: place.start(node, &["--config", &file.display().to_string(), "--dns", "127.0.0.1:0"]),
            _place: place,
        }
    }

    /// An agent whose services have ten instances each.
    fn with_services(node: &str, is_recording: bool) -> Self {
        let host = Self::start(node, &format!("record_callers = {is_recording}"));
        let mut line = Connection::open(host.agent.socket());
        for n in 0..10 * SERVICES {
            let address = format!("10.0.0.{}", n / SERVICES + 1);
            let body = json!({"ID": format!("i{n}"), "Name": service(n), "Address": address, "Port": 80});
            assert_eq!(line.put("/v1/agent/service/register", &body.to_string()), 200);
        }
        host
    }

    /// Seconds until all clients together have looked up these names.
    fn look_up(&self, interface: Interface, numbers: Range<usize>, name: fn(usize) -> String) -> f64 {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let names = numbers.clone().skip(client).step_by(CLIENTS).map(name);
                scope.spawn(move || match interface {
                    Interface::Socket => self.read(names),
                    Interface::Dns => self.dig(names),
                });
            }
        });
        began.elapsed().as_secs_f64()
    }

    fn read(&self, names: impl Iterator<Item = String>) {
        let mut line = Connection::open(self.agent.socket());
        names.for_each(|name| {
            assert_eq!(line.ask("GET", &format!("/v1/health/service/{name}?passing"), ""), 200)
        });
    }

    fn dig(&self, names: impl Iterator<Item = String>) {
        let server =
            self.agent.printed.iter().find_map(|line| line.strip_prefix("dns ")).expect("is printed");
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        socket.connect(server.trim()).and_then(|()| socket.set_read_timeout(Some(PATIENCE))).expect("is set");
        for name in names {
            let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, u8::try_from(name.len()).expect("is a label")];
            socket
                .send(&[&head, name.as_bytes(), b"\x07service\x06consul\0\0\x01\0\x01"].concat())
                .expect("is sent");
            socket.recv(&mut [0; 1_500]).expect("is answered");
        }
    }

    fn heap_mb(&self) -> f64 {
        anonymous_kb(self.agent.pid().as_raw()) / 1_000.0
    }
}

fn service(n: usize) -> String {
    format!("web{}", n % SERVICES)
}

fn random_name(n: usize) -> String {
    format!("{:032x}", (n as u128).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// The median, followed by the range.
fn summary(mut values: Vec<f64>, digits: usize) -> String {
    values.sort_by(f64::total_cmp);
    let [median, least, most] = [0.5, 0.0, 1.0].map(|share| quantile(&values, share));
    format!("{median:.digits$} ({least:.digits$} to {most:.digits$})")
}

fn throughput(rounds: usize) {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let hosts = [false, true].map(|is_recording| Host::with_services("n", is_recording));
        for (interface, rates) in [Interface::Socket, Interface::Dns].into_iter().zip(&mut rates) {
            let mut seconds = [0.0; 2];
            for slice in 0..SLICES {
                for at in [(round + slice) % 2, (round + slice + 1) % 2] {
                    seconds[at] += hosts[at].look_up(interface, 0..LOOKUPS_PER_SLICE, service);
                }
            }
            rates.push(seconds.map(|seconds| (SLICES * LOOKUPS_PER_SLICE) as f64 / seconds));
        }
    }
    for (name, rates) in ["reads", "DNS queries"].into_iter().zip(rates) {
        let [without, with] = [0, 1].map(|at| summary(rates.iter().map(|it| it[at]).collect(), 0));
        let ratio = summary(rates.iter().map(|it| it[1] / it[0]).collect(), 3);
        println!("{name} a second: {without} without, {with} with; ratio {ratio}");
    }
}

fn flood() {
    for interface in [Interface::Socket, Interface::Dns] {
        let [without, with] = [false, true].map(|is_recording| {
            let host = Host::with_services("n", is_recording);
            host.look_up(interface, 0..LOOKUPS_PER_SLICE, service);
            let before = host.heap_mb();
            host.look_up(interface, 0..FLOOD, random_name);
            let grown = host.heap_mb() - before;
            assert!(
                !is_recording || host.agent.get("/v1/shoal/callers/unused").json()["unused"] == json!([])
            );
            grown
        });
        println!(
            "{FLOOD} random names through {interface:?}: the agent grows by {without:.1} MB without, {with:.1} MB with"
        );
    }
}

fn survey(rounds: usize) {
    let mut hosts = vec![Host::with_services("n0", true)];
    let join = format!("join = ['{}']", hosts[0].agent.gossip());
    hosts.extend((1..MEMBERS).map(|n| Host::start(&format!("n{n}"), &join)));
    for host in &hosts {
        let is_ready = |it: &serde_json::Value| {
            it["members"]["alive"] == MEMBERS && it["catalog"]["instances"] == 10 * SERVICES
        };
        host.agent.get_until("/v1/shoal/status", is_ready);
        host.read((0..SERVICES).map(service));
    }
    for (listing, field, rows) in [("web7", "callers", MEMBERS), ("--unused", "unused", 0)] {
        let time = |round: usize| {
            let socket = hosts[round % MEMBERS].agent.socket().display().to_string();
            let began = Instant::now();
            let printed =
                finish(&["callers", listing, "--format", "json", "--socket", &socket].map(str::to_owned));
            let report: serde_json::Value = serde_json::from_str(&printed.out).expect("is JSON");
            assert!(
                report["members_answered"] == MEMBERS && report[field].as_array().map(Vec::len) == Some(rows)
            );
            began.elapsed().as_secs_f64() * 1_000.0
        };
        println!(
            "shoal callers {listing} with {MEMBERS} agents: {} ms",
            summary((0..rounds).map(time).collect(), 0)
        );
    }
}

fn main() {
    benches::build_agent();
    let rounds = std::env::var("ROUNDS").map_or(9, |text| text.parse().expect("ROUNDS is a number"));
    throughput(rounds);
    flood();
    survey(rounds);
}
