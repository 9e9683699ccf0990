//! How long readers of one agent wait, over its Unix socket.
//!
//! - *one reader*: the time of `GET /v1/health/service/web?passing` with ten instances, on one persistent
//!   connection.
//! - *sixteen readers*: the number of these answers in a second, on sixteen connections.
//! - *blocked queries*: 9,000 blocking queries for a thousand services. Measured are the resident
//!   memory of each, the time from a change of one service until those who wait for it have their answers,
//!   and whether any others were woken.
//! - *watchers*: 300 blocking queries for one service with a thousand instances. Measured are the agent's
//!   CPU time for each change, the time until all have their answers, and how long heartbeats take
//!   meanwhile.
//! - *others*: the agent's CPU time for a change while many requests wait for other services.
//! - *streams*: the agent's memory while ten event streams begin, over 10,000 instances.
//! - *over TCP*: the same readers at the address of `--http`.
//! - *floor*: a server that has the same answer in memory and does nothing else, on the same library. No
//!   agent with this API can be faster.
//! - *DNS*: the addresses of the same ten instances, over UDP. Sixteen readers each send one question after
//!   the other.
//! - *etcd*, if it is installed: a range read of ten keys through its JSON gateway, with one and with sixteen
//!   readers, on a server of its own in the same run. Its store can serve linearizable reads, and is asked
//!   for serializable ones here. So etcd does more, and the comparison is about how long a reader on a host
//!   waits.
//!
//! Run with `cargo bench -p benches --bench reads`; `SECONDS=1 BLOCKED=1000` makes a quick run, and `ONLY=watchers`,
//! `ONLY=others` or `ONLY=streams` runs that part alone. Agent and readers share the machine's processors. The agent is the
//! `shoal` binary of the same build, or the one at `AGENT`.

#![allow(clippy::print_stdout, clippy::disallowed_methods, reason = "a bench reads clocks and prints")]
#![allow(missing_docs)]

mod blocked;
mod client;
mod dns;
mod etcd;
mod floor;
mod others;
mod streams;
#[path = "../peers/usage.rs"]
#[allow(dead_code, reason = "only CPU time is needed")]
mod usage;
mod watchers;

use blocked::{SERVICES, blocked_queries};
use client::{
    CONNECTIONS, INSTANCES, Load, QUERY, Waits, call, read_over, read_over_tcp, register, start_agent,
};

fn number(name: &str, default: usize) -> usize {
    let given = std::env::var(name).ok();
    given.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text}: expected a number")))
}

fn print(what: &str, (waits, Load { rate, each_us }): (Waits, Load)) {
    println!("{what}, one reader: {waits}");
    println!(
        "{what}, {CONNECTIONS} readers: {rate:.0} answers/s, {each_us:.1} us of the server's processor for each"
    );
}

/// Measures watchers, on an agent of their own.
fn watch() {
    let dir = tempfile::tempdir().expect("a directory");
    let (agent, socket) = start_agent(dir.path(), &[]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("builds");
    runtime.block_on(watchers::watchers(agent.0.id(), socket, number("WATCHERS", 300)));
    runtime.shutdown_background();
}

/// Measures event streams, on an agent of their own.
fn stream() {
    let dir = tempfile::tempdir().expect("a directory");
    let (agent, socket) = start_agent(dir.path(), &[]);
    streams::streams(agent.0.id(), &socket);
}

fn main() {
    floor::run_if_asked();
    benches::build_agent();
    match std::env::var("ONLY").as_deref() {
        Ok("watchers") => return watch(),
        Ok("streams") => return stream(),
        Ok("others") => return others::others(),
        Ok(other) => panic!("ONLY={other}: expected watchers, others or streams"),
        Err(_) => {}
    }
    let seconds = number("SECONDS", 5);
    // Below the 10,000 connections at which the agent starts to evict some.
    let blocked = number("BLOCKED", 9_000);
    let dir = tempfile::tempdir().expect("a directory");
    let (dns_at, http_at) = (client::free_udp_addr(), client::free_udp_addr());
    let flags = ["--dns", &dns_at.to_string(), "--http", &http_at.to_string()];
    let (agent, socket) = start_agent(dir.path(), &flags);
    let pid = agent.0.id();
    for n in 0..INSTANCES {
        register(&socket, "web", &format!("web-{n}"), 8_000 + n);
    }
    let answer = call(&socket, QUERY);
    println!("one answer has {INSTANCES} instances and {} bytes, head included", answer.len());
    print("shoal", read_over(pid, &socket, QUERY.as_bytes(), seconds));
    print("shoal over TCP", read_over_tcp(pid, http_at, QUERY.as_bytes(), seconds));
    let (_, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
    let [floor, floor_over_tcp] = floor::floor(dir.path(), body, QUERY.as_bytes(), seconds);
    print("floor", floor);
    print("floor over TCP", floor_over_tcp);
    print("shoal by DNS", dns::dns(pid, dns_at, "web.service.consul", INSTANCES, seconds));

    for n in 0..SERVICES {
        register(&socket, &format!("s{n}"), &format!("s{n}-0"), 9_000);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("builds");
    runtime.block_on(blocked_queries(pid, socket, blocked));
    runtime.shutdown_background();
    drop(agent);
    watch();
    others::others();
    stream();
    // One instance of the agent's answer, so that the same amount of data is read.
    let instance = &answer[answer.len() - (answer.len() - 400) / INSTANCES..];
    match etcd::etcd(dir.path(), instance, seconds) {
        Some(read) => print("etcd", read),
        None => println!("etcd is not installed (Debian: etcd-server): not compared"),
    }
}
