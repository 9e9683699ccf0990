//! Writes the proxy's log on a thread of its own, so that a reader who stalls delays neither a byte nor a failover.

use crate::console::output::Output;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use tokio::sync::oneshot;

/// Further lines are dropped.
const LINES_MAX: usize = 256;
const FINISH_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(super) struct ProxyLog {
    entries: SyncSender<LogEntry>,
    /// Stands before each line.
    subject: Arc<str>,
}

#[derive(Debug)]
enum LogEntry {
    Line(String),
    Flush(oneshot::Sender<()>),
}

impl ProxyLog {
    pub(super) fn to_stderr() -> io::Result<Self> {
        Self::start(|line| Output::new(&mut io::sink(), &mut io::LineWriter::new(io::stderr())).error(line))
    }

    pub(super) fn start(write: impl Fn(&str) + Send + 'static) -> io::Result<Self> {
        let (entries, received) = sync_channel(LINES_MAX);
        std::thread::Builder::new().name("shoal-log".to_owned()).spawn(move || {
            for entry in received {
                match entry {
                    LogEntry::Line(line) => write(&line),
                    LogEntry::Flush(done) => drop(done),
                }
            }
        })?;
        Ok(Self { entries, subject: "".into() })
    }

    /// The same log, for the lines about one name.
    pub(super) fn about(&self, name: &str) -> Self {
        Self { entries: self.entries.clone(), subject: format!("{name}: ").into() }
    }

    pub(super) fn line(&self, mut line: String) {
        line.insert_str(0, &self.subject);
        self.entries.try_send(LogEntry::Line(line)).ok();
    }

    /// Waits a moment for the last lines.
    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        self.entries.try_send(LogEntry::Flush(done)).ok();
        tokio::time::timeout(FINISH_WITHIN, flushed).await.ok();
    }
}
