//! Writes the proxy's log on a thread of its own, so that a reader who stalls delays neither a byte nor a failover.

use crate::console::output::Output;
use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Further lines are dropped.
const LINES_MAX: usize = 256;
/// How long the doctor hears of a problem.
const PROBLEM_LASTS: Duration = Duration::from_hours(1);
const FINISH_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(super) struct ProxyLog {
    entries: SyncSender<LogEntry>,
    /// Stands before each line.
    subject: Arc<str>,
    problems: Arc<Mutex<ProblemsByTopic>>,
}

/// The latest line about each topic, with its time.
type ProblemsByTopic = BTreeMap<&'static str, (Instant, String)>;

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
        Ok(Self { entries, subject: "".into(), problems: Arc::default() })
    }

    /// The same log, for the lines about one name.
    pub(super) fn about(&self, name: &str) -> Self {
        Self { subject: format!("{name}: ").into(), ..self.clone() }
    }

    pub(super) fn line(&self, mut line: String) {
        line.insert_str(0, &self.subject);
        self.entries.try_send(LogEntry::Line(line)).ok();
    }

    /// Logs something that an operator has to fix, and keeps it for the doctor.
    pub(super) fn problem(&self, topic: &'static str, line: String) {
        self.topics().insert(topic, (Instant::now(), format!("{}{line}", self.subject)));
        self.line(line);
    }

    /// A successor has taken over, and finds out for itself.
    pub(super) fn end_problems(&self) {
        self.topics().clear();
    }

    pub(super) fn problems(&self) -> Vec<String> {
        self.topics()
            .values()
            .filter(|(at, _)| at.elapsed() < PROBLEM_LASTS)
            .map(|(_, line)| line.clone())
            .collect()
    }

    fn topics(&self) -> MutexGuard<'_, ProblemsByTopic> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits a moment for the last lines.
    pub(super) async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        self.entries.try_send(LogEntry::Flush(done)).ok();
        tokio::time::timeout(FINISH_WITHIN, flushed).await.ok();
    }
}
