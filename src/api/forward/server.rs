//! One of Consul's servers: its connections, and whether it still responds.

use crate::outbound::{ConnectionPool, OutboundError, ServerUrl, TlsSettings, read_body};
use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

/// Requests in progress. By default Consul accepts as many connections from one address.
pub(super) const REQUESTS_MAX: usize = 200;
/// Blocking queries among them. The rest keeps the renewals of sessions going.
pub(super) const WATCHES_MAX: usize = 180;
/// How often a server that holds blocking queries is asked whether it still runs, and how long it has to respond.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct ConsulServer {
    pub(super) url: ServerUrl,
    pool: ConnectionPool,
    requests: Arc<Semaphore>,
    watches: Arc<Semaphore>,
    /// Locked during a probe.
    probed_at: Mutex<Option<Instant>>,
    has_frozen: Notify,
}

/// Room for one request, which is to be kept until the end of its response.
pub(super) struct RequestPermit {
    _request: OwnedSemaphorePermit,
    watch: Option<OwnedSemaphorePermit>,
}

impl ConsulServer {
    pub(super) fn new(url: ServerUrl, tls: TlsSettings) -> Self {
        Self {
            pool: ConnectionPool::new(url.clone(), tls),
            url,
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            probed_at: Mutex::new(None),
            has_frozen: Notify::new(),
        }
    }

    pub(super) fn permit(&self, is_watch: bool) -> Option<RequestPermit> {
        let acquire = |from: &Arc<Semaphore>| Arc::clone(from).try_acquire_owned().ok();
        let watch = if is_watch { Some(acquire(&self.watches)?) } else { None };
        Some(RequestPermit { _request: acquire(&self.requests)?, watch })
    }

    /// A blocking query also ends when the server has frozen.
    pub(super) async fn send(
        &self,
        request: Request<Bytes>,
        permit: &RequestPermit,
        patience: Duration,
    ) -> Result<Response<Incoming>, OutboundError> {
        tokio::select! {
            response = self.pool.send(request) => response,
            () = sleep(patience) => Err(OutboundError::Broken(format!("no answer within {} s", patience.as_secs()))),
            () = self.has_frozen.notified(), if permit.watch.is_some() => Err(frozen()),
            () = self.probe_until_silent(), if permit.watch.is_some() => Err(frozen()),
        }
    }

    /// Whether it responds at all. A refusal counts, because the probe has no token.
    pub(super) async fn responds(&self) -> bool {
        let request = Request::get("/v1/status/leader").body(Bytes::new()).expect("is valid");
        let probe = async { read_body(self.pool.send(request).await?.into_body(), 64 << 10).await };
        matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
    }

    /// All blocking queries run this, and share one probe in each interval.
    async fn probe_until_silent(&self) {
        loop {
            sleep(PROBE_INTERVAL).await;
            let Ok(mut probed_at) = self.probed_at.try_lock() else { continue };
            if probed_at.is_some_and(|at| at.elapsed() < PROBE_INTERVAL) {
                continue;
            }
            *probed_at = Some(Instant::now());
            if !self.responds().await {
                return self.has_frozen.notify_waiters();
            }
        }
    }
}

fn frozen() -> OutboundError {
    OutboundError::Broken("it has stopped responding".to_owned())
}
