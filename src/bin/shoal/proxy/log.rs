//! Writes the proxy's log on a thread of its own, so that a reader who stalls delays neither a byte nor a failover.

use crate::console::output::Output;
use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use tokio::sync::oneshot;

/// Further lines are dropped.
const LINES_MAX: usize = 256;
const FINISH_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Clone)]
pub(super) struct ProxyLog(SyncSender<String>);

pub(super) struct LogThread(oneshot::Receiver<()>);

impl ProxyLog {
    pub(super) fn start() -> io::Result<(Self, LogThread)> {
        let ((sender, lines), (ended, end)) = (sync_channel::<String>(LINES_MAX), oneshot::channel());
        std::thread::Builder::new().name("shoal-log".to_owned()).spawn(move || {
            let (mut out, mut err) = (io::sink(), io::LineWriter::new(io::stderr()));
            let mut output = Output::new(&mut out, &mut err);
            lines.into_iter().for_each(|line| output.error(line));
            ended.send(()).ok();
        })?;
        Ok((Self(sender), LogThread(end)))
    }

    pub(super) fn line(&self, line: String) {
        self.0.try_send(line).ok();
    }
}

impl LogThread {
    /// Waits a moment for the last lines. Call this when every [`ProxyLog`] is dropped.
    pub(super) async fn finish(self) {
        tokio::time::timeout(FINISH_WITHIN, self.0).await.ok();
    }
}
