//! Sends the file's probe as a load, while a test causes faults of its own.

use super::probe::Prober;
use super::verdict::ProbeResult;
use anyhow::Context as _;
use serde_json::json;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::Instant;

/// A load ends by itself after an hour.
const PROBES_MAX: usize = 36_000;
/// A fault returns before callers notice it, so a load that stopped at once could miss all of its harm.
const PROBES_AFTER_STOP: usize = 10;

type ResultSender = oneshot::Sender<Vec<ProbeResult>>;

pub(super) struct ProbeLoad {
    starts: mpsc::UnboundedSender<oneshot::Receiver<ResultSender>>,
    /// Dropping it ends the current load without a result.
    stop: Mutex<Option<oneshot::Sender<ResultSender>>>,
}

impl ProbeLoad {
    /// The future sends the probes.
    pub(super) fn new(prober: Prober) -> (Self, impl Future<Output = ()>) {
        let (starts, mut started) = mpsc::unbounded_channel();
        let work = async move {
            while let Some(stop) = started.recv().await {
                run(&prober, stop).await;
            }
        };
        (Self { starts, stop: Mutex::default() }, work)
    }

    pub(super) async fn start(&self) {
        let (stop, stopped) = oneshot::channel();
        *self.stop.lock().await = Some(stop);
        self.starts.send(stopped).ok();
    }

    /// Returns the result as JSON.
    pub(super) async fn stop(&self) -> anyhow::Result<String> {
        let (sender, results) = oneshot::channel();
        self.stop
            .lock()
            .await
            .take()
            .context("no load is running: expected `load start` first")?
            .send(sender)
            .ok();
        let probes = results.await?;
        let rounded = |seconds: f64| (seconds * 1e3).round() / 1e3;
        let failure = |probe: &ProbeResult| {
            Some(json!({"at_s": rounded(probe.sent_s), "error": probe.error.as_ref()?}))
        };
        let summary = json!({
            "probes": probes.len(),
            "failures": Vec::from_iter(probes.iter().filter_map(failure)),
            "slowest_s": probes.iter().map(|probe| rounded(probe.took_s)).fold(0.0, f64::max),
        });
        Ok(format!("{summary}\n"))
    }
}

async fn run(prober: &Prober, mut stop: oneshot::Receiver<ResultSender>) {
    let (mut reply, mut sent_after_stop) = (None, 0);
    let is_over = async |probes: &[ProbeResult]| {
        if reply.is_none() {
            match stop.try_recv() {
                Ok(sender) => reply = Some(sender),
                Err(error) => return error == TryRecvError::Closed || probes.len() >= PROBES_MAX,
            }
        }
        sent_after_stop += 1;
        sent_after_stop > PROBES_AFTER_STOP
    };
    let probes = prober.run(Instant::now(), is_over).await;
    if reply.is_none() {
        reply = stop.await.ok();
    }
    if let Some(reply) = reply {
        reply.send(probes).ok();
    }
}
