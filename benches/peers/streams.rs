//! The event streams of Shoal's agents, read by one thread, which show when a change reaches each agent.
//!
//! Polling fifty agents in turn takes longer than the spread of a change, and takes CPU time from the
//! agents that spread it. A stream is opened once, and costs an agent one write for each change. On two
//! processors with other work as well, the thread that reads all streams waited a tenth of a millisecond for
//! a processor on average. The streams delayed the spread of a change by one or two milliseconds, and each
//! further set of streams by as much again.

use crate::system::Seat;
use crate::views::{Event, Status};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::JoinSet;

/// Maximum time until fifty agents begin their streams, on a busy machine.
const OPEN_PATIENCE: Duration = Duration::from_secs(30);
/// HTTP 1.0, so that the stream is not chunked.
const REQUEST: &[u8] = b"GET /v1/shoal/watch HTTP/1.0\r\nAccept: text/event-stream\r\n\r\n";

/// The streams of all agents. They end with the agents, which must be dropped first.
pub(crate) struct Streams {
    reader: Option<JoinHandle<()>>,
}

impl Streams {
    /// Returns when every agent has sent what it already knows. All later changes are sent to `sender`.
    pub(crate) fn open(seats: &[Seat], sender: &Sender<Event>) -> Self {
        let (ready, opened) = mpsc::channel();
        let sockets: Vec<PathBuf> = seats.iter().map(Seat::socket).collect();
        let sender = sender.clone();
        let reader = std::thread::spawn(move || read_all(sockets, &sender, &ready));
        for _ in seats {
            opened.recv_timeout(OPEN_PATIENCE).expect("all agents open their streams");
        }
        Self { reader: Some(reader) }
    }
}

impl Drop for Streams {
    fn drop(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.join().ok();
        }
    }
}

fn read_all(sockets: Vec<PathBuf>, sender: &Sender<Event>, ready: &Sender<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build();
    runtime.expect("a runtime for streams").block_on(async {
        let mut readers = JoinSet::new();
        for (observer, socket) in sockets.into_iter().enumerate() {
            let (sender, ready) = (sender.clone(), ready.clone());
            readers.spawn(async move {
                if let Err(e) = read(observer, &socket, &sender, &ready).await {
                    eprintln!("stream of agent {observer}: {e}");
                }
            });
        }
        readers.join_all().await;
    });
}

async fn read(observer: usize, socket: &Path, sender: &Sender<Event>, ready: &Sender<()>) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket).await?;
    stream.write_all(REQUEST).await?;
    let mut lines = BufReader::new(stream).lines();
    let mut begun = false;
    while let Some(line) = lines.next_line().await? {
        let at = Instant::now();
        let Some(data) = line.strip_prefix("data:") else { continue };
        if !begun {
            // The first event is the snapshot.
            begun = true;
            ready.send(()).ok();
        } else if let Some(subject) = new_instance(data) {
            // This fails while the cluster is being dropped.
            sender.send(Event { at, observer, subject, status: Status::Changed }).ok();
        }
    }
    Ok(())
}

/// The agent on which an instance was added, if that is the event:
/// `{.., "kind": "instance-added", "node": "n7"}`.
fn new_instance(data: &str) -> Option<usize> {
    let change: Value = serde_json::from_str(data).ok()?;
    if change["kind"] != "instance-added" {
        return None;
    }
    change["node"].as_str()?.strip_prefix('n')?.parse().ok()
}
