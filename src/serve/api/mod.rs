//! The HTTP API: Consul's dialect and Shoal's own endpoints. Over HTTP/2 it answers gRPC clients and Envoy (`xds`).
//!
//! This module defines paths, parameters, JSON formats, headers and error texts. It answers reads from the
//! view, without the agent's loop. It sends changes to the loop as a `Request`, and answers the
//! caller after the loop has replied. The agent owns the sockets and serves [`Api`] on them. The core decides
//! everything about membership and the catalog.
//!
//! The resources that callers can use are limited: the size of request bodies (`Limits::body_bytes_max`), and the number
//! of waiting requests and streams (`Limits::waiters_max`).
//!
//! A request passes the folders in one direction, and none uses an earlier one:
//!
//! ```text
//! pipeline ─► { xds, ui, shoal ─► consul } ─► reads ─► call ─► access
//! ```
//!
//! `pipeline::routes` has one row for each endpoint.

pub(crate) mod access;
mod call;
mod consul;
pub(crate) mod fuzzing;
mod pipeline;
mod reads;
mod shoal;
pub mod testing;
#[cfg(test)]
mod tests;
mod ui;
mod xds;

pub(crate) use call::certificates::WatchedCertificates;
pub(crate) use consul::forward::ConsulServers;
pub use consul::monitor::{LogFeed, LogStyle};
pub(crate) use pipeline::routes::is_forwarded;
pub(crate) use reads::pieces::SharedBuffers;
pub(crate) use shoal::history::HistoryReader;
pub(crate) use shoal::service_metrics::ServiceMetrics;
#[cfg(test)]
pub(crate) use xds::tests::first_priority;

use crate::model::{NodeId, NodeName};
use crate::node::clock;
use crate::node::request::Request;
use crate::serve::callers::{CallerRecorder, CallerSurveyor};
use crate::serve::clusters::ClusterReader;
use crate::serve::pools::{FairPool, PoolMeters, PoolName};
use crate::view::{Exposition, ViewReader};
use access::Access;
use arc_swap::ArcSwap;
use axum::body::{Body, HttpBody};
use bytes::Bytes;
use call::refusals::RefusalRecord;
use consul::{forward, relay};
use futures_util::future::{Either, Ready};
use pipeline::counts;
use reads::{clusters, rendered, topics};
use shoal::diagnostics;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The version of Consul whose API this is. Some clients evaluate it.
pub(crate) const CONSUL_VERSION: &str = "1.21.4";

/// Limits on the resources that callers can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Maximum size of a request body in bytes. Larger bodies are answered with 413.
    pub(crate) body_bytes_max: usize,
    /// Maximum number of requests that wait for a change at the same time, including event streams. Further
    /// ones are answered with 429, unless they displace a request of a client that has more.
    pub(crate) waiters_max: usize,
    /// Wait time of a blocking query that does not specify one.
    pub(crate) wait_default: Duration,
    /// Maximum wait time of a blocking query.
    pub(crate) wait_max: Duration,
    /// How long a change may take. After that the caller is told that the outcome is unknown.
    pub(crate) request_timeout: Duration,
    /// Minimum time between two answers to requests that wait for the same thing, while changes continue. The
    /// first change is answered at once.
    pub(crate) coalesce: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes_max: 1 << 20,
            waiters_max: 16_384,
            wait_default: Duration::from_secs(300),
            wait_max: Duration::from_secs(600),
            request_timeout: Duration::from_secs(30),
            coalesce: Duration::from_millis(20),
        }
    }
}

/// Information that does not change while the agent runs.
#[derive(Debug, Clone)]
pub(crate) struct StaticInfo {
    /// This node's name.
    pub(crate) node: NodeName,
    /// This node's identifier.
    pub(crate) node_id: NodeId,
    /// The cluster's name, which Consul calls datacenter.
    pub(crate) datacenter: String,
    /// Version of this program, as in [`crate::VERSION`].
    pub(crate) agent_version: String,
    /// When the agent started, in milliseconds since the Unix epoch.
    pub(crate) started_unix_ms: u64,
    /// Limits on the resources that callers can use.
    pub(crate) limits: Limits,
    /// The effective configuration without secrets, returned as `DebugConfig`. A JSON object.
    pub(crate) config: serde_json::Value,
    /// Whether callers may register checks that run programs.
    pub(crate) script_checks: bool,
    /// The profile, and the value of each timing constant and limit.
    pub(crate) settings: serde_json::Value,
}

/// Everything that the API needs from the agent.
#[derive(Clone)]
pub struct Context {
    /// The published view, for reads.
    pub view: ViewReader,
    /// The queue of the agent's loop, for changes.
    pub(crate) requests: mpsc::Sender<Request>,
    pub(crate) info: StaticInfo,
    pub(crate) more_metrics: MoreMetrics,
    /// The agent's log; `None` if the program around the agent has its own log.
    pub(crate) logs: Option<LogFeed>,
    pub(crate) access: Arc<Access>,
    pub(crate) reloaded: Arc<ReloadedParts>,
    /// `None` if the history is off.
    pub(crate) history: Option<HistoryReader>,
    pub(crate) callers: CallerSurveyor,
    pub(crate) service_metrics: ServiceMetrics,
    pub(crate) forecast_restart: diagnostics::ForecastRestart,
}

/// Appends the metrics of other parts of the agent to those of `GET /metrics`.
pub(crate) type MoreMetrics = Arc<dyn Fn(&mut Exposition) + Send + Sync>;

/// What a reload changes in the API, besides its [`Access`].
#[derive(Default)]
pub(crate) struct ReloadedParts {
    /// What the operator should know about the last reload.
    pub(crate) warnings: ArcSwap<Vec<String>>,
    pub(crate) consul: forward::ConsulSetting,
    pub(crate) certificates: ArcSwap<WatchedCertificates>,
    /// The warnings about the configuration in effect.
    pub(crate) remarks: ArcSwap<Vec<String>>,
    /// The files and directories that a reload reads.
    pub(crate) sources: Vec<String>,
    /// Why the last reload failed.
    pub(crate) failure: ArcSwap<Option<String>>,
}

/// The internal state of the API. Handlers reach the fields of the [`Context`] through it.
pub(crate) struct App {
    context: Context,
    /// When the API was created, for the current time and for rates.
    started: tokio::time::Instant,
    counts: counts::RequestCounts,
    pools: PoolMeters,
    /// One lease per request that waits for a change.
    waiters: Arc<FairPool>,
    log_streams: Arc<FairPool>,
    /// Wakes waiting requests after a change.
    topics: topics::Topics,
    /// Cache of rendered answers.
    rendered: rendered::Rendered,
    lanes: Arc<crate::host::edge::lanes::WorkLanes>,
    consul_presence: relay::ConsulPresence,
    /// What answers for linked clusters.
    clusters: clusters::Clusters,
    /// The streams of gRPC clients and Envoy.
    xds: xds::XdsState,
    refusals: RefusalRecord,
    /// Spreads the ends of wait times.
    jitter: std::sync::atomic::AtomicU64,
    /// Two concurrent remote drains must not each rely on the other's instance.
    drain_turn: tokio::sync::Mutex<()>,
}

impl std::ops::Deref for App {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.context
    }
}

impl App {
    fn new(context: Context) -> Self {
        let info = &context.info;
        let pools = PoolMeters::default();
        let waiters = FairPool::of_requests(pools.get(PoolName::WaitingRequests), info.limits.waiters_max);
        let log_streams =
            FairPool::of_requests(pools.get(PoolName::LogStreams), consul::monitor::READERS_MAX);
        let jitter = std::sync::atomic::AtomicU64::new(info.started_unix_ms);
        Self {
            topics: topics::Topics::new(info.limits.coalesce),
            context,
            counts: counts::RequestCounts::default(),
            started: tokio::time::Instant::now(),
            pools,
            waiters,
            log_streams,
            rendered: rendered::Rendered::default(),
            lanes: Arc::default(),
            consul_presence: relay::ConsulPresence::default(),
            clusters: clusters::Clusters::default(),
            xds: xds::XdsState::default(),
            refusals: RefusalRecord::default(),
            jitter,
            drain_turn: tokio::sync::Mutex::default(),
        }
    }

    /// What answers the reads of a linked cluster. It shares this value's limits, access rules and agent.
    fn for_cluster(&self, name: &str, view: ViewReader) -> Self {
        let context = Context {
            view,
            info: StaticInfo { datacenter: name.to_owned(), ..self.info.clone() },
            logs: None,
            ..self.context.clone()
        };
        Self {
            started: self.started,
            pools: self.pools.clone(),
            waiters: Arc::clone(&self.waiters),
            lanes: Arc::clone(&self.lanes),
            ..Self::new(context)
        }
    }

    fn reader(&self) -> ClusterReader {
        ClusterReader::new(self.view.clone(), self.requests.clone())
    }

    /// Runs `work`, which reads the instances of a service or of all, without delaying other requests.
    async fn read_instances<T>(&self, service: Option<&str>, work: impl FnOnce() -> T) -> T {
        let instances = match service {
            None | Some("") => self.view.load().instance_count(),
            Some(service) => self.view.load().size_of(service),
        };
        self.lanes.run(instances, work).await
    }

    /// Microseconds since 1970 that never go back within a run, for ordering. Times that are shown or compared come from
    /// [`clock::unix_millis`], like those in the view.
    fn steady_unix_us(&self) -> u64 {
        let elapsed_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.info.started_unix_ms.saturating_mul(1_000).saturating_add(elapsed_us)
    }
}

fn wall_clock() -> jiff::Timestamp {
    let ms = i64::try_from(clock::unix_millis()).unwrap_or(i64::MAX);
    jiff::Timestamp::from_millisecond(ms).unwrap_or(jiff::Timestamp::MAX)
}

/// The API as a service for all listeners. Cheap to clone.
#[derive(Clone)]
pub struct Api(Arc<App>);

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").field("node", &self.0.info.node).finish_non_exhaustive()
    }
}

/// The future of an answer. It is ready at once if the answer was cached.
pub type Answering = Either<Ready<ApiResponse>, Pin<Box<dyn Future<Output = ApiResponse> + Send>>>;

type ApiResponse = Result<http::Response<Body>, Infallible>;

impl Api {
    pub(crate) fn new(context: Context) -> Self {
        Self(Arc::new(App::new(context)))
    }

    pub fn view(&self) -> &ViewReader {
        &self.0.view
    }

    /// The meters that `/metrics` reports, also for the pools of the agent's servers.
    pub(crate) fn pools(&self) -> &PoolMeters {
        &self.0.pools
    }

    pub(crate) fn reader(&self) -> ClusterReader {
        self.0.reader()
    }

    pub(crate) fn recorder(&self) -> Option<CallerRecorder> {
        self.0.callers.recorder().cloned()
    }

    /// Answers a request to the metrics listener.
    pub(crate) async fn answer_metrics(&self, method: http::Method, path: &str) -> http::Response<Body> {
        pipeline::answer_metrics(Arc::clone(&self.0), method, path).await
    }

    /// Answers a request.
    pub fn answer<B>(&self, request: http::Request<B>) -> Answering
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (parts, body) = request.into_parts();
        pipeline::answer(&self.0, parts, || Body::new(body))
    }
}

impl hyper::service::Service<http::Request<hyper::body::Incoming>> for Api {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answering;

    fn call(&self, request: http::Request<hyper::body::Incoming>) -> Answering {
        self.answer(request)
    }
}
