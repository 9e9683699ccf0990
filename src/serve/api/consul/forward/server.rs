//! One of Consul's servers: its connections, and whether it still responds.

use crate::host::edge::task;
use crate::host::outbound::{ConnectionPool, OutboundError, ServerUrl, TlsSettings, read_body, read_reason};
use crate::serve::pools::{FairPool, Lease, PoolClient, PoolMeters, PoolName};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use shoal_types::api::ServerDiagnosis;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Requests in progress. By default Consul accepts as many connections from one address.
pub(super) const REQUESTS_MAX: usize = 200;
/// Blocking queries among them. The rest keeps the renewals of sessions going.
pub(super) const WATCHES_MAX: usize = 180;
/// How often a server that holds reads is asked whether it still runs, and how long it has to respond.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The test for `shoal doctor` takes no longer than its other tests.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct ConsulServer {
    pub(super) url: ServerUrl,
    pool: ConnectionPool,
    requests: Arc<Semaphore>,
    /// Created by the first blocking query, because the configuration that builds the server has no meters.
    watches: OnceLock<Arc<FairPool>>,
    /// The earliest time for the next probe.
    probe_due: Mutex<Instant>,
    has_frozen: Notify,
}

/// Room for one request, which is to be kept until the end of its response.
pub(super) struct RequestPermit {
    _request: OwnedSemaphorePermit,
    watch: Option<Lease>,
}

impl RequestPermit {
    /// Returns when a blocking query has lost its slot to another client.
    pub(super) async fn evicted(&self) {
        match &self.watch {
            Some(watch) => watch.evicted().await,
            None => std::future::pending().await,
        }
    }
}

impl ConsulServer {
    pub(super) fn new(url: ServerUrl, tls: TlsSettings) -> Self {
        Self {
            pool: ConnectionPool::new(url.clone(), tls),
            url,
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
            watches: OnceLock::new(),
            probe_due: Mutex::new(Instant::now()),
            has_frozen: Notify::new(),
        }
    }

    pub(super) fn requests_in_flight(&self) -> usize {
        REQUESTS_MAX - self.requests.available_permits()
    }

    pub(super) fn has_room_for_watch(&self) -> bool {
        self.watches.get().is_none_or(|watches| !watches.is_full())
    }

    /// `watcher` is the client of a blocking query, which may displace one of a client that has more.
    pub(super) fn permit(&self, pools: &PoolMeters, watcher: Option<PoolClient>) -> Option<RequestPermit> {
        let request = Arc::clone(&self.requests).try_acquire_owned().ok()?;
        let new_pool = || FairPool::of_requests(pools.get(PoolName::ConsulWatches), WATCHES_MAX);
        let watch = match watcher {
            Some(client) => Some(self.watches.get_or_init(new_pool).take(client)?),
            None => None,
        };
        Some(RequestPermit { _request: request, watch })
    }

    pub(super) async fn send(
        &self,
        request: Request<Bytes>,
        patience: Duration,
    ) -> Result<Response<Incoming>, OutboundError> {
        let response = timeout(patience, self.pool.send(request)).await;
        response.unwrap_or_else(|_| {
            Err(OutboundError::Broken(format!("no answer within {} s", patience.as_secs())))
        })
    }

    /// Like [`Self::send`], for a request that may take long. Probes tell a slow server from a frozen one.
    pub(super) async fn send_unless_frozen(
        self: &Arc<Self>,
        request: Request<Bytes>,
        patience: Duration,
    ) -> Result<Response<Incoming>, OutboundError> {
        tokio::select! {
            response = self.send(request, patience) => response,
            () = self.has_frozen.notified() => Err(OutboundError::Broken("it has stopped responding".to_owned())),
            never = self.keep_probing() => match never {},
        }
    }

    /// Whether it responds at all. A refusal counts, because the probe has no token.
    pub(super) async fn responds(&self) -> bool {
        let probe = async { read_body(self.ask_for_leader().await?.into_body(), 64 << 10).await };
        matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Ok(_)))
    }

    /// `token` comes from `consul_token_file`.
    pub(super) async fn diagnose(&self, token: Option<&[u8]>) -> ServerDiagnosis {
        let (problem, refuses_token) = tokio::join!(
            timeout(DIAGNOSIS_TIMEOUT, self.find_problem()),
            timeout(DIAGNOSIS_TIMEOUT, self.refuses(token))
        );
        let problem =
            problem.unwrap_or_else(|_| Some(format!("no response within {} s", DIAGNOSIS_TIMEOUT.as_secs())));
        ServerDiagnosis { url: self.url.to_string(), problem, refuses_token: refuses_token.unwrap_or(false) }
    }

    /// Whether the server says that it does not know the token.
    async fn refuses(&self, token: Option<&[u8]>) -> bool {
        let Some(token) = token else { return false };
        let request = Request::get("/v1/acl/token/self").header("x-consul-token", token).body(Bytes::new());
        let Ok(request) = request else { return false };
        match self.pool.send(request).await {
            Ok(response) if response.status() == StatusCode::FORBIDDEN => {
                read_reason(response.into_body()).await.contains("ACL not found")
            }
            _ => false,
        }
    }

    async fn find_problem(&self) -> Option<String> {
        let response = match self.ask_for_leader().await {
            Ok(response) => response,
            Err(error) => return Some(error.to_string()),
        };
        let status = response.status();
        let text = read_reason(response.into_body()).await;
        match status {
            StatusCode::OK if text == r#""""# => Some("it has no leader".to_owned()),
            // A proxy may demand a token.
            StatusCode::OK | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => None,
            _ => Some(format!("it responds with {status}: {:?}", text.chars().take(200).collect::<String>())),
        }
    }

    async fn ask_for_leader(&self) -> Result<Response<Incoming>, OutboundError> {
        self.pool.send(Request::get("/v1/status/leader").body(Bytes::new()).expect("is valid")).await
    }

    /// All waiting reads run this, and share one probe in each interval.
    async fn keep_probing(self: &Arc<Self>) -> Infallible {
        sleep(PROBE_INTERVAL).await;
        loop {
            sleep_until(self.probe_if_due()).await;
        }
    }

    /// Returns when the next probe is due.
    fn probe_if_due(self: &Arc<Self>) -> Instant {
        let mut due = self.probe_due.lock().unwrap_or_else(PoisonError::into_inner);
        if *due <= Instant::now() {
            *due = Instant::now() + PROBE_INTERVAL;
            let server = Arc::clone(self);
            // In a task, because the other reads need the result even if this one's caller hangs up.
            tokio::spawn(task::inherit(async move {
                if !server.responds().await {
                    server.has_frozen.notify_waiters();
                }
            }));
        }
        *due
    }
}
