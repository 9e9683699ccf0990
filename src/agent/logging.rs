//! Writes log lines to standard error and to readers of the log through the API.
//!
//! A process that runs one agent installs its subscriber here, and can change the log level later. An agent
//! inside a larger program, such as a test, uses the subscriber of that program.

use super::config::LogFormat;
use super::log_fields::{SafeJson, TextFields};
use super::log_queue::LOG_QUEUE;
use crate::serve::api::{LogFeed, LogStyle};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal, Write};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, Filter, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

/// Changes the log level and provides access to the log.
#[derive(Debug, Clone)]
pub struct LogControl {
    filter: reload::Handle<EnvFilter, Registry>,
    feed: LogFeed,
}

impl LogControl {
    /// Installs a subscriber that logs to standard error. Returns `None` if the process already has a
    /// subscriber. Logging never blocks, so the caller has to drain [`LOG_QUEUE`] before the process exits.
    pub fn install(level: &str, format: LogFormat) -> io::Result<Option<Self>> {
        let Some(control) = Self::subscribe(level, format) else {
            return Ok(None);
        };
        LOG_QUEUE.start()?;
        if format == LogFormat::Text {
            std::panic::set_hook(Box::new(print_panic));
        }
        Ok(Some(control))
    }

    /// Adds `last_words` to the queued log, and waits briefly until all of it is written.
    #[cfg(target_os = "linux")]
    pub fn finish(last_words: &str) {
        io::Write::write_all(&mut &LOG_QUEUE, last_words.as_bytes()).ok();
        LOG_QUEUE.drain();
    }

    fn subscribe(level: &str, format: LogFormat) -> Option<Self> {
        let (filter, handle) = reload::Layer::new(filter(level));
        let feed = LogFeed::default();
        let lines =
            tracing_subscriber::fmt::layer().with_writer(|| &LOG_QUEUE).with_ansi(io::stderr().is_terminal());
        let lines = match format {
            LogFormat::Text => lines.fmt_fields(TextFields).with_filter(filter).boxed(),
            LogFormat::Json => {
                lines.json().flatten_event(true).map_event_format(SafeJson).with_filter(filter).boxed()
            }
        };
        let installed = tracing_subscriber::registry().with(lines).with(tails(&feed)).try_init();
        if installed.is_ok() && format == LogFormat::Json {
            std::panic::set_hook(Box::new(log_panic));
        }
        installed.is_ok().then_some(Self { filter: handle, feed })
    }

    /// The feed from which the log can be read.
    pub(super) fn feed(&self) -> LogFeed {
        self.feed.clone()
    }

    /// Changes the log level.
    pub(super) fn set(&self, level: &str) {
        if let Err(error) = self.filter.reload(filter(level)) {
            tracing::warn!(%error, "cannot change the log level");
        }
    }
}

/// Logs a panic as a regular line. The default hook would write plain text between the JSON lines.
fn log_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string);
    tracing::error!(panic = panic.payload_as_str(), place, "a thread panicked");
    LOG_QUEUE.drain();
}

/// Replaces the default hook, which would wait for the log's reader for ever.
fn print_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    LOG_QUEUE.push(format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>")).as_bytes());
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        LOG_QUEUE.push(backtrace.to_string().as_bytes());
    }
    LOG_QUEUE.drain();
}

fn filter(level: &str) -> EnvFilter {
    // The configuration has already checked the level.
    EnvFilter::try_new(with_node(level)).unwrap_or_else(|_| EnvFilter::new("info"))
}

/// Repeats levels of `shoal::agent` for `shoal::node`, so that one word selects all lines of an agent.
fn with_node(level: &str) -> String {
    let of_node = level.split(',').map(str::trim).filter(|part| part.starts_with("shoal::agent"));
    let of_node = of_node.map(|part| part.replacen("shoal::agent", "shoal::node", 1));
    // A later directive for the same target wins, so those that the user has written come last.
    of_node.chain([level.to_owned()]).collect::<Vec<_>>().join(",")
}

/// The layers for readers of the log. They cost nothing while nobody reads it.
fn tails<S>(feed: &LogFeed) -> Vec<Box<dyn Layer<S> + Send + Sync>>
where
    S: Subscriber + for<'a> tracing_subscriber::registry::LookupSpan<'a>,
{
    let tail = |style| Tail { feed: feed.clone(), style };
    let lines = |style| tracing_subscriber::fmt::layer().with_ansi(false).with_writer(tail(style));
    vec![
        lines(LogStyle::Text).fmt_fields(TextFields).with_filter(tail(LogStyle::Text)).boxed(),
        lines(LogStyle::Json)
            .json()
            .flatten_event(true)
            .map_event_format(SafeJson)
            .with_filter(tail(LogStyle::Json))
            .boxed(),
    ]
}

/// Writes lines of one style to the feed, and enables only the levels that its readers need.
#[derive(Clone)]
struct Tail {
    feed: LogFeed,
    style: LogStyle,
}

impl Tail {
    fn wants(&self, meta: &Metadata<'_>) -> bool {
        self.feed.wanted(self.style).is_some_and(|wanted| *meta.level() <= wanted)
    }
}

impl<S> Filter<S> for Tail {
    fn enabled(&self, meta: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        self.wants(meta)
    }

    // Called again whenever a reader connects or disconnects.
    fn callsite_enabled(&self, meta: &'static Metadata<'static>) -> Interest {
        if self.wants(meta) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.feed.wanted(self.style).map_or(LevelFilter::OFF, LevelFilter::from_level))
    }
}

/// A line that is being written to the feed.
struct LogLine<'a> {
    tail: &'a Tail,
    level: Level,
    bytes: Vec<u8>,
}

impl Write for LogLine<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogLine<'_> {
    fn drop(&mut self) {
        if !self.bytes.is_empty() {
            self.tail.feed.publish(self.level, self.tail.style, &self.bytes);
        }
    }
}

impl<'a> MakeWriter<'a> for Tail {
    type Writer = LogLine<'a>;

    fn make_writer(&'a self) -> LogLine<'a> {
        LogLine { tail: self, level: Level::INFO, bytes: Vec::new() }
    }

    fn make_writer_for(&'a self, meta: &Metadata<'_>) -> LogLine<'a> {
        LogLine { tail: self, level: *meta.level(), bytes: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_of_the_agent_includes_its_node() {
        assert_eq!(with_node("info"), "info");
        assert_eq!(with_node("info, shoal::agent=debug"), "shoal::node=debug,info, shoal::agent=debug");
    }
}
