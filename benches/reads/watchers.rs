//! Many blocking queries with the same question.

use crate::client::{call, quantile, register, us, whole_length};
use crate::usage::cpu_seconds;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

const INSTANCES: usize = 1_000;
const CHANGES: usize = 20;

/// Sends blocking queries for the service, one after the other, and reports each answer.
async fn watch(socket: PathBuf, number: usize, answered: mpsc::UnboundedSender<usize>) {
    let mut stream = tokio::net::UnixStream::connect(&socket).await.expect("the agent listens");
    let mut buffer = vec![0; 64 << 10];
    let mut index = 0_u64;
    loop {
        let wait = 300 + number;
        let query =
            format!("GET /v1/health/service/big?index={index}&wait={wait}s HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(query.as_bytes()).await.expect("is sent");
        // The body is read and dropped.
        let (mut have, mut whole) = (0, None);
        while whole.is_none_or(|whole| have < whole) {
            let from = if whole.is_some() { 0 } else { have };
            let n = stream.read(&mut buffer[from..]).await.expect("it answers");
            assert!(n > 0, "the agent closed");
            have += n;
            if whole.is_none() {
                whole = whole_length(&buffer[..have]);
                let head = String::from_utf8_lossy(&buffer[..have.min(1_024)]);
                let line = head.lines().find(|l| l.to_ascii_lowercase().starts_with("x-consul-index:"));
                index = line.and_then(|l| l.split(':').nth(1)?.trim().parse().ok()).unwrap_or(index);
            }
        }
        answered.send(have).expect("the bench still receives");
    }
}

/// Sends heartbeats for one instance until `stop` says so, and returns how long each took.
fn heartbeats(socket: &Path, stop: &std::sync::mpsc::Receiver<()>) -> Vec<Duration> {
    let mut times = Vec::new();
    while stop.recv_timeout(Duration::from_millis(5)).is_err() {
        let start = Instant::now();
        call(
            socket,
            "PUT /v1/agent/check/pass/service:big-0 HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n",
        );
        times.push(start.elapsed());
    }
    times.sort_unstable();
    times
}

/// What one change of a service costs the agent while `watchers` requests wait for it.
pub(crate) async fn watchers(pid: u32, socket: PathBuf, watchers: usize) {
    for n in 0..INSTANCES {
        register(&socket, "big", &format!("big-{n}"), 10_000 + n);
    }
    let (answered, mut answers) = mpsc::unbounded_channel();
    for number in 0..watchers {
        tokio::spawn(watch(socket.clone(), number, answered.clone()));
    }
    let mut bytes = 0;
    for _ in 0..watchers {
        bytes = answers.recv().await.expect("watchers run");
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    let (stop, stopped) = std::sync::mpsc::channel();
    let beating = std::thread::spawn({
        let socket = socket.clone();
        move || heartbeats(&socket, &stopped)
    });
    let (mut costs, mut times) = (Vec::new(), Vec::new());
    for change in 0..CHANGES {
        let (before, start) = (cpu_seconds(pid), Instant::now());
        let path = socket.clone();
        let changed = tokio::task::spawn_blocking(move || register(&path, "big", "big-1", 20_000 + change));
        for _ in 0..watchers {
            let next = tokio::time::timeout(Duration::from_secs(60), answers.recv()).await;
            next.expect("woken within a minute").expect("watchers run");
        }
        times.push(start.elapsed());
        changed.await.expect("no panic");
        costs.push(Duration::from_secs_f64(cpu_seconds(pid) - before));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop.send(()).expect("heartbeats are sent");
    let beats = beating.join().expect("no panic");
    costs.sort_unstable();
    times.sort_unstable();
    println!(
        "{watchers} watchers of a service with {INSTANCES} instances ({bytes} bytes): a change takes {:.0} ms of the \
         agent's CPU time, and {:.0} ms until all have the answer (medians of {CHANGES}); heartbeats beside it \
         p50 {:.1} ms, slowest {:.0} ms",
        us(quantile(&costs, 0.5)) / 1e3,
        us(quantile(&times, 0.5)) / 1e3,
        us(quantile(&beats, 0.5)) / 1e3,
        us(quantile(&beats, 1.0)) / 1e3,
    );
}
