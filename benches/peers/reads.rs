//! How long a reader on one host waits: for Shoal's socket and DNS, for the fastest possible server, for Consul
//! and for etcd.

use crate::client::{self, CONNECTIONS, INSTANCES, Load, QUERY, Waits, us};
use crate::http::Api;
use crate::process::Process;
use crate::system::{Seat, System};
use crate::{consul, dns, etcd, floor, ports};
use std::fmt::Write as _;
use std::path::Path;

/// The results of one server: the times of one reader, and what it does for sixteen.
pub(crate) type Read = (&'static str, Waits, Load);

/// Measures each server for `seconds`, one after the other. Consul and etcd are skipped if they are not installed.
pub(crate) fn measure(seconds: usize) -> Vec<Read> {
    let dir = tempfile::tempdir().expect("a directory");
    let (dns_at, http_at) = (client::free_udp_addr(), client::free_udp_addr());
    let flags = ["--dns", &dns_at.to_string(), "--http", &http_at.to_string()];
    let (agent, socket) = client::start_agent(dir.path(), &flags);
    let pid = agent.0.id();
    for n in 0..INSTANCES {
        client::register(&socket, "web", &format!("web-{n}"), 8_000 + n);
    }
    let answer = client::call(&socket, QUERY);
    let (_, body) = answer.split_once("\r\n\r\n").expect("an answer has a head");
    let of = |name, (waits, load)| (name, waits, load);
    let query = QUERY.as_bytes();
    let shoal = client::read_over(pid, &socket, query, seconds);
    let over_tcp = client::read_over_tcp(pid, http_at, query, seconds);
    let [floor, floor_over_tcp] = floor::floor(dir.path(), body, query, seconds);
    let mut all = vec![
        of("Shoal, Unix socket", shoal),
        of("the same answer from a server that does nothing else", floor),
        of("Shoal, TCP", over_tcp),
        of("the same answer over TCP from a server that does nothing else", floor_over_tcp),
        of("Shoal, DNS over UDP", dns::dns(pid, dns_at, "web.service.consul", INSTANCES, seconds)),
    ];
    drop(agent);
    match System::Consul.version() {
        Some(_) => all.extend(read_consul(dir.path(), seconds)),
        None => eprintln!("Consul is not installed: skipped"),
    }
    // One instance of the agent's answer, so that the same amount of data is read.
    let instance = &body[..body.len() / INSTANCES];
    match etcd::etcd(dir.path(), instance, seconds) {
        Some(read) => all.push(of("etcd, range read by its JSON gateway", read)),
        None => eprintln!("etcd is not installed: skipped"),
    }
    all
}

/// Reads from a client agent of Consul. The CPU time is the client agent's alone, without the servers'.
fn read_consul(directory: &Path, seconds: usize) -> [Read; 3] {
    const CACHED: &str = "GET /v1/health/service/web?passing&cached HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let servers = consul::Servers::start(directory);
    let seat =
        Seat { number: 0, port: ports::free(), rpc_port: ports::free(), directory: directory.to_owned() };
    let dns_at = client::free_udp_addr();
    let agent = Process::start(&consul::client(&seat, Some(servers.first()), Some(dns_at)), |_| ());
    let api = Api::Tcp(seat.rpc_address());
    client::poll("Consul's client agent", || api.get("/v1/catalog/services").ok());
    for n in 0..INSTANCES {
        api.put("/v1/agent/service/register", &client::registration("web", &format!("web-{n}"), 8_000 + n));
    }
    client::poll("the instances in Consul's catalog", || {
        let response = api.get("/v1/health/service/web?passing").ok()?;
        (response.body.matches("\"Service\":{").count() == INSTANCES).then_some(())
    });
    let http_at = seat.rpc_address().parse().expect("is an address");
    let over_tcp =
        |query: &'static str| client::read_over_tcp(agent.id(), http_at, query.as_bytes(), seconds);
    let of = |name, (waits, load)| (name, waits, load);
    [
        of("Consul, TCP", over_tcp(QUERY)),
        of("Consul, TCP, `?cached`", over_tcp(CACHED)),
        of("Consul, DNS over UDP", dns::dns(agent.id(), dns_at, "web.service.consul", INSTANCES, seconds)),
    ]
}

/// Formats the results as Markdown. Ratios are relative to the first one.
pub(crate) fn table(reads: &[Read]) -> String {
    let mut text = format!(
        "Ten instances of one service, read on one host without pauses, on one connection and then on \
         {CONNECTIONS}.\n\n\
         | server | one reader, p50 us | p99 us | answers/s to {CONNECTIONS} | answers/s, Shoal's socket = 1 | \
         processor of the server, us an answer |\n\
         |---|---:|---:|---:|---:|---:|\n"
    );
    let first = reads.first().map_or(1.0, |(_, _, load)| load.rate);
    for (name, waits, Load { rate, each_us }) in reads {
        let (p50, p99) = (us(waits.p50), us(waits.p99));
        writeln!(text, "| {name} | {p50:.1} | {p99:.1} | {rate:.0} | {:.2} | {each_us:.1} |", rate / first)
            .expect("a string takes all");
    }
    text
}
