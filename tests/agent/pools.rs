//! A client that leaks connections or requests to a real agent does not starve the others.

use crate::support::{Agent, Answer, PATIENCE, Place, poll, write_request};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

/// Half of these are for connections, and a sixteenth of those only for the Unix socket.
const FILES: usize = 192;
const TCP_MAX: usize = 90;
const LEAKS: usize = 120;
const HEARTBEAT: &str = "/v1/agent/check/pass/service:db";

pub(crate) fn start_with_few_files(place: &Place, more: &[&str]) -> Agent {
    let mut command = Command::new("/bin/sh");
    command.env_clear().args([
        "-c",
        &format!("ulimit -n {FILES} && exec \"$0\" \"$@\""),
        env!("CARGO_BIN_EXE_shoal"),
    ]);
    let mut flags = place.flags("one");
    flags.extend(["--http", "127.0.0.1:0"].iter().chain(more).map(|flag| (*flag).to_owned()));
    let agent = Agent::start(command, &flags, place.path("log"));
    let db = r#"{"Name": "db", "Port": 5432, "Check": {"TTL": "1h"}}"#;
    assert_eq!(agent.put("/v1/agent/service/register", db).status, 200);
    agent
}

fn address(agent: &Agent, name: &str) -> SocketAddr {
    let printed = agent.printed.iter().find_map(|line| line.strip_prefix(&format!("{name} ")));
    printed
        .expect("is printed")
        .trim()
        .trim_start_matches("http://")
        .trim_end_matches("/metrics")
        .parse()
        .expect("an address")
}

fn send(addr: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(addr).expect("connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("is set");
    // The agent may have closed the connection already.
    stream.write_all(bytes).ok();
    stream
}

fn wait_for_metric(agent: &Agent, series: &str, is_reached: impl Fn(usize) -> bool) {
    let reached = poll(PATIENCE, || {
        let metrics = agent.get("/metrics").body;
        let value = metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())?;
        is_reached(value).then_some(())
    });
    assert!(reached.is_some(), "{series}\n{}\n{}", agent.get("/metrics").body, agent.log());
}

fn evictions(pool: &str) -> String {
    format!("shoal_pool_refusals_total{{pool=\"{pool}\",action=\"evicted\"}}")
}

fn get(target: &str) -> String {
    format!("GET {target} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

fn blocking_query(agent: &Agent) -> String {
    format!("/v1/catalog/services?index={}", agent.get_index("/v1/catalog/services"))
}

#[test]
fn leaks_on_all_listeners_together_leave_descriptors_for_registrations() {
    let place = Place::new();
    std::fs::write(place.path("metrics.toml"), "metrics = '127.0.0.1:0'").expect("writes");
    let config = place.path("metrics.toml").display().to_string();
    let agent = start_with_few_files(&place, &["--dns", "127.0.0.1:0", "--config", &config]);
    let mut leaked = Vec::new();
    for (listener, pool) in
        [("http", "api_connections"), ("dns", "dns_connections"), ("metrics", "metrics_connections")]
    {
        leaked.extend((0..LEAKS).map(|_| send(address(&agent, listener), b"")));
        wait_for_metric(&agent, &evictions(pool), |count| count > 0);
    }
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 200);
}

#[test]
fn heartbeats_pass_whatever_a_client_leaks() {
    let leaks: [fn(&Agent) -> String; 7] = [
        |_| String::new(),
        |_| get("/v1/status/leader"),
        |_| "GET /v1/status/lea".to_owned(),
        |_| {
            "PUT /v1/agent/service/register HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n{"
                .to_owned()
        },
        |agent| get(&blocking_query(agent)),
        |_| get("/v1/shoal/watch"),
        |_| "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_owned(),
    ];
    for leak in leaks {
        let place = Place::new();
        let agent = start_with_few_files(&place, &[]);
        let (http, text) = (address(&agent, "http"), leak(&agent));
        let _leaked: Vec<TcpStream> = (0..LEAKS).map(|_| send(http, text.as_bytes())).collect();
        wait_for_metric(&agent, &evictions("api_connections"), |count| count >= LEAKS - TCP_MAX);

        assert_eq!(agent.put(HEARTBEAT, "").status, 200, "on the socket, after {text:?}");
        let mut same_address = send(http, b"");
        write_request(&mut same_address, "PUT", HEARTBEAT, "");
        assert_eq!(Answer::read(same_address).status, 200, "over TCP, after {text:?}");
        assert!(agent.log().contains("a pool that clients share is full"), "{}", agent.log());
    }
}

#[test]
fn idle_connections_go_before_a_blocking_query_from_the_same_address() {
    let place = Place::new();
    let agent = start_with_few_files(&place, &[]);
    let http = address(&agent, "http");
    let mut query = send(http, b"");
    write_request(&mut query, "GET", &blocking_query(&agent), "");
    wait_for_metric(&agent, "shoal_pool_used{pool=\"waiting_requests\"}", |count| count == 1);

    let mut leaked: Vec<TcpStream> = (0..LEAKS).map(|_| send(http, b"")).collect();
    wait_for_metric(&agent, &evictions("api_connections"), |count| count == LEAKS + 1 - TCP_MAX);
    assert_eq!(leaked[0].read(&mut [0]).expect("is closed"), 0);
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 200);
    assert!(Answer::read(query).body.contains("web"));
}

/// Only Linux has more than one loopback address without setup.
#[cfg(target_os = "linux")]
#[test]
fn leaked_dns_connections_leave_another_address_its_older_one() {
    use socket2::{Domain, Socket, Type};
    let place = Place::new();
    let agent = place.start("one", &["--dns", "127.0.0.1:0"]);
    let dns = address(&agent, "dns");
    let other = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    other.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).expect("binds");
    other.connect(&dns.into()).expect("connects");
    other.set_read_timeout(Some(PATIENCE)).expect("is set");

    let _leaked: Vec<TcpStream> = (0..260).map(|_| send(dns, b"")).collect();
    wait_for_metric(&agent, &evictions("dns_connections"), |count| count == 5);
    let query = b"\0\x21\0\x01\0\0\0\x01\0\0\0\0\0\0\x03one\x04node\x06consul\0\0\x01\0\x01";
    for mut stream in [TcpStream::from(other), send(dns, b"")] {
        stream.write_all(query).expect("is sent");
        stream.read_exact(&mut [0; 14]).expect("is answered");
    }
}

#[test]
fn client_with_all_blocking_queries_to_consul_makes_room_for_another() {
    let consul = crate::support::http_server::ScriptedServer::start(|request| {
        while request.line.contains("leaked") {
            std::thread::park();
        }
        Some((200, String::new()))
    });
    let place = Place::new();
    let config = place.path("consul.toml");
    std::fs::write(&config, format!("consul = [\"{}\"]", consul.addr)).expect("writes");
    let agent = place.start("one", &["--config", &config.display().to_string(), "--http", "127.0.0.1:0"]);
    let leak = || agent.send("GET", "/v1/kv/leaked?index=7", "");
    let used = "shoal_pool_used{pool=\"consul_watches\"}";
    let oldest = leak();
    wait_for_metric(&agent, used, |count| count == 1);
    let _leaked: Vec<_> = (1..180).map(|_| leak()).collect();
    wait_for_metric(&agent, used, |count| count == 180);

    let mut other = send(address(&agent, "http"), b"");
    write_request(&mut other, "GET", "/v1/kv/lock?index=7", "");
    assert_eq!((Answer::read(other).status, Answer::read(oldest).status), (200, 429));
}
