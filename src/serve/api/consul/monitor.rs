//! `agent/monitor`: streams the agent's log to clients that need more or other lines than those on standard
//! error.
//!
//! Each reader has a bounded queue, so logging never waits. If a queue is full, its reader loses lines. It
//! receives their number in their place, and a metric counts them. This module does no formatting:
//! [`LogFeed::publish`] receives complete lines.

use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, HttpReply, text};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use std::convert::Infallible;
use std::fmt;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc;
use tracing::Level;

/// Maximum number of lines in the queue of a reader. Beyond that, the reader loses lines.
const LINES_MAX: usize = 512;
/// Maximum number of readers.
pub(crate) const READERS_MAX: usize = 16;

/// The format of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStyle {
    /// Text for people.
    Text,
    /// A JSON object.
    Json,
}

struct LogReader {
    number: u64,
    level: Level,
    style: LogStyle,
    lines: mpsc::Sender<Bytes>,
    /// Number of lost lines that were not reported to the reader yet.
    lost: Arc<AtomicU64>,
}

#[derive(Default)]
struct LogFeedInner {
    readers: Mutex<Vec<LogReader>>,
    /// The most detailed level that is read in each style, as a [`rank`]; 0 if there is no reader.
    levels: [AtomicU8; 2],
    numbers: AtomicU64,
    lost: AtomicU64,
}

/// Distributes log lines to readers. The logger and the API share it. Cheap to clone.
#[derive(Clone, Default)]
pub struct LogFeed(Arc<LogFeedInner>);

impl fmt::Debug for LogFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogFeed").field("lost", &self.lost()).finish_non_exhaustive()
    }
}

/// Numbers the levels from 1 (errors only) to 5 (everything).
fn rank(level: Level) -> u8 {
    match level {
        Level::ERROR => 1,
        Level::WARN => 2,
        Level::INFO => 3,
        Level::DEBUG => 4,
        Level::TRACE => 5,
    }
}

impl LogFeed {
    fn level_of(&self, style: LogStyle) -> &AtomicU8 {
        match style {
            LogStyle::Text => &self.0.levels[0],
            LogStyle::Json => &self.0.levels[1],
        }
    }

    /// The most detailed level that is currently read in this style; `None` if there is no reader.
    pub fn wanted(&self, style: LogStyle) -> Option<Level> {
        match self.level_of(style).load(Ordering::Relaxed) {
            0 => None,
            1 => Some(Level::ERROR),
            2 => Some(Level::WARN),
            3 => Some(Level::INFO),
            4 => Some(Level::DEBUG),
            _ => Some(Level::TRACE),
        }
    }

    /// Sends a complete line, including its newline, to all readers of this level and style.
    pub fn publish(&self, level: Level, style: LogStyle, line: &[u8]) {
        if rank(level) > self.level_of(style).load(Ordering::Relaxed) {
            return;
        }
        let line = Bytes::copy_from_slice(line);
        let readers = self.0.readers.lock().unwrap_or_else(PoisonError::into_inner);
        for reader in readers.iter().filter(|r| r.style == style && level <= r.level) {
            if let Err(mpsc::error::TrySendError::Full(_)) = reader.lines.try_send(line.clone()) {
                reader.lost.fetch_add(1, Ordering::Relaxed);
                self.0.lost.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Total number of lines that readers lost because they were too slow.
    pub(crate) fn lost(&self) -> u64 {
        self.0.lost.load(Ordering::Relaxed)
    }

    fn change(&self, change: impl FnOnce(&mut Vec<LogReader>)) {
        let mut readers = self.0.readers.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut readers);
        for style in [LogStyle::Text, LogStyle::Json] {
            let lowest = readers.iter().filter(|r| r.style == style).map(|r| rank(r.level)).max();
            self.level_of(style).store(lowest.unwrap_or(0), Ordering::Relaxed);
        }
        drop(readers);
        // Call sites of the log macros cache whether anybody reads their level.
        tracing::callsite::rebuild_interest_cache();
    }

    /// Adds a reader for this level and all more important ones.
    fn read(&self, level: Level, style: LogStyle) -> Reading {
        let (lines, received) = mpsc::channel(LINES_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let number = self.0.numbers.fetch_add(1, Ordering::Relaxed);
        let reader = LogReader { number, level, style, lines, lost: Arc::clone(&lost) };
        self.change(|readers| readers.push(reader));
        Reading { feed: self.clone(), number, style, lines: received, lost }
    }
}

/// The receiving end of a reader. Dropping it removes the reader.
struct Reading {
    feed: LogFeed,
    number: u64,
    style: LogStyle,
    lines: mpsc::Receiver<Bytes>,
    lost: Arc<AtomicU64>,
}

impl Reading {
    async fn next(&mut self) -> Option<Bytes> {
        match self.lost.swap(0, Ordering::Relaxed) {
            0 => self.lines.recv().await,
            lost => Some(Bytes::from(match self.style {
                LogStyle::Text => format!("{lost} lines were lost here: this reader was too slow\n"),
                LogStyle::Json => format!(
                    "{{\"level\":\"WARN\",\"message\":\"lines were lost here: this reader was too slow\",\"lost\":{lost}}}\n"
                ),
            })),
        }
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        let number = self.number;
        self.feed.change(|readers| readers.retain(|reader| reader.number != number));
    }
}

fn parse_level(word: &str) -> Result<Level, Failure> {
    match word.to_ascii_lowercase().as_str() {
        "trace" => Ok(Level::TRACE),
        "debug" => Ok(Level::DEBUG),
        "" | "info" => Ok(Level::INFO),
        "warn" => Ok(Level::WARN),
        "err" | "error" => Ok(Level::ERROR),
        _ => Err(Failure::bad(format!("Unknown log level: {word}"))),
    }
}

pub(crate) fn stream(call: &Call) -> HandlerResult {
    let level = parse_level(call.query.get("loglevel"))?;
    let wants_json = call.query.has("logjson") && !matches!(call.query.get("logjson"), "0" | "false");
    let style = if wants_json { LogStyle::Json } else { LogStyle::Text };
    let Some(feed) = &call.app.logs else {
        let text = "agent/monitor is not supported: this agent is part of a program with a log of its own";
        return Err(Failure::new(StatusCode::NOT_IMPLEMENTED, text));
    };
    let lease = call.app.log_streams.take(call.caller.peer.pool_client()).ok_or_else(|| {
        let text = format!("Too many readers of the log: expected at most {READERS_MAX}");
        Failure::new(StatusCode::TOO_MANY_REQUESTS, text)
    })?;
    let lines = stream::unfold(feed.read(level, style), |mut reading| async move {
        let line = reading.next().await?;
        Some((Ok::<Bytes, Infallible>(line), reading))
    });
    let lines = lines.take_until(lease.into_evicted());
    let mut reply: HttpReply = text(StatusCode::OK, "").map(|_: Body| Body::from_stream(lines));
    if wants_json {
        reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    }
    crate::serve::api::call::reply::set_header(&mut reply, "x-accel-buffering", "no");
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn log_readers_get_their_levels_and_the_number_of_lost_lines() {
        let feed = LogFeed::default();
        assert_eq!(feed.wanted(LogStyle::Text), None);
        feed.publish(Level::ERROR, LogStyle::Text, b"nobody reads\n");
        let mut info = feed.read(Level::INFO, LogStyle::Text);
        let mut json = feed.read(Level::TRACE, LogStyle::Json);
        assert_eq!(feed.wanted(LogStyle::Text), Some(Level::INFO));
        feed.publish(Level::WARN, LogStyle::Text, b"warned\n");
        feed.publish(Level::DEBUG, LogStyle::Text, b"too detailed\n");
        feed.publish(Level::TRACE, LogStyle::Json, b"{}\n");
        assert_eq!(info.next().await.as_deref(), Some(&b"warned\n"[..]));
        assert_eq!(json.next().await.as_deref(), Some(&b"{}\n"[..]));
        for n in 0..LINES_MAX + 7 {
            feed.publish(Level::INFO, LogStyle::Text, format!("line {n}\n").as_bytes());
        }
        assert_eq!(feed.lost(), 7);
        let line = info.next().await.expect("it goes on");
        assert!(line.starts_with(b"7 lines were lost"), "{line:?}");
        for n in 0..LINES_MAX {
            assert_eq!(info.next().await, Some(Bytes::from(format!("line {n}\n"))));
        }
        drop(info);
        assert_eq!((feed.wanted(LogStyle::Text), feed.wanted(LogStyle::Json)), (None, Some(Level::TRACE)));
    }

    #[tokio::test]
    async fn limits_the_number_of_log_readers() {
        let world = crate::serve::api::testing::World::new();
        let api = world.api();
        let open = async |pid| {
            let mut request = http::Request::get("/v1/agent/monitor").body(Body::empty()).expect("is valid");
            request.extensions_mut().insert(crate::serve::api::access::Caller::Unix {
                uid: 0,
                gid: 0,
                pid: Some(pid),
            });
            let Ok(response) = api.answer(request).await;
            response
        };
        let mut readers = Vec::new();
        for _ in 0..READERS_MAX {
            readers.push(open(1).await);
        }
        assert!(readers.iter().all(|reader| reader.status() == 200));
        assert_eq!(open(1).await.status(), 429);
        assert_eq!(open(2).await.status(), 200, "another process displaces the oldest reader");
        axum::body::to_bytes(readers.remove(0).into_body(), 1 << 20).await.expect("ends");
        assert_eq!(open(1).await.status(), 200, "the other process has left");
    }
}
