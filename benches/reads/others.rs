//! What a change costs while requests wait for other services.

use crate::client::{call, register, start_agent};
use crate::usage::cpu_seconds;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

const CHANGES: usize = 500;
/// After this time, requests that wait take no CPU time by themselves.
const SETTLED: Duration = Duration::from_secs(2);

fn index_of(socket: &Path, name: &str) -> String {
    let answer = call(socket, &format!("GET /v1/health/service/{name} HTTP/1.1\r\nHost: x\r\n\r\n"));
    let line = answer.lines().find_map(|line| line.strip_prefix("X-Consul-Index: "));
    line.expect("reads have an index").trim().to_owned()
}

/// The agent's CPU time for one change of a service, in microseconds, while `waiting` requests wait for services
/// of their own. `target` returns the path of a request.
fn measure(waiting: usize, target: &dyn Fn(usize, &str) -> String) -> f64 {
    let dir = tempfile::tempdir().expect("a directory");
    let (agent, socket) = start_agent(dir.path(), &[]);
    register(&socket, "web", "web-1", 1);
    let index = index_of(&socket, "other");
    let open = |n: usize| {
        let mut stream = UnixStream::connect(&socket).expect("the agent listens");
        let request = format!("GET {} HTTP/1.1\r\nHost: x\r\n\r\n", target(n, &index));
        stream.write_all(request.as_bytes()).expect("is sent");
        stream
    };
    let streams: Vec<UnixStream> = (0..waiting).map(open).collect();
    std::thread::sleep(SETTLED);
    let before = cpu_seconds(agent.0.id());
    for change in 0..CHANGES {
        register(&socket, "web", "web-1", 2 + change);
    }
    let spent = cpu_seconds(agent.0.id()) - before;
    drop(streams);
    spent * 1e6 / CHANGES as f64
}

pub(crate) fn others() {
    println!(
        "| requests that wait for other services | processor of the agent for a change, us |\n|---|---:|"
    );
    println!("| none | {:.0} |", measure(0, &|_, _| String::new()));
    let query = |n: usize, index: &str| format!("/v1/health/service/other-{n}?index={index}&wait=10m");
    let stream = |n: usize, _: &str| format!("/v1/shoal/watch?service=other-{n}&snapshot=members");
    for waiting in [500, 5_000] {
        println!("| {waiting} blocking queries | {:.0} |", measure(waiting, &query));
        println!("| {waiting} event streams | {:.0} |", measure(waiting, &stream));
    }
}
