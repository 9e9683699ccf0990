//! The limited resources that clients share, such as connections and waiting requests.
//!
//! Each pool has a [`PoolMeter`], so all pools appear in the same metrics and one alert covers them. A pool that a single
//! client could hold for long is a [`FairPool`]: when it is full, it evicts from the client that holds the most instead of
//! refusing the next one. A quota per client would be simpler, but most hosts have one large client, such as a proxy,
//! which needs nearly the whole pool.

mod fair;
mod lease;
#[cfg(test)]
mod tests;

pub(crate) use fair::{FairPool, PoolClient};
pub(crate) use lease::{Lease, LeaseActivity, OpenRequest};

use crate::view::Exposition;
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between two warnings about the same pool.
const WARNING_GAP: Duration = Duration::from_secs(60);

macro_rules! pool_names {
    ($($variant:ident = $label:literal,)*) => {
        /// The pools of an agent. `docs/reference/limits.md` describes them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum PoolName {
            $($variant,)*
        }

        /// The values of the label `pool`, in the order of [`PoolName`].
        const LABELS: &[&str] = &[$($label,)*];
    };
}

pool_names! {
    ApiConnections = "api_connections",
    WaitingRequests = "waiting_requests",
    UnreadBytes = "unread_bytes",
    LogStreams = "log_streams",
    ConsulRequests = "consul_requests",
    ConsulWatches = "consul_watches",
    RelayedRequests = "relayed_requests",
    XdsNames = "xds_names",
    MetricsConnections = "metrics_connections",
    DnsConnections = "dns_connections",
    DnsSlowQueries = "dns_slow_queries",
    DnsHeldQueries = "dns_held_queries",
}

/// The meters of one agent's pools. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct PoolMeters(Arc<[Arc<PoolMeter>]>);

impl Default for PoolMeters {
    fn default() -> Self {
        Self(LABELS.iter().map(|label| Arc::new(PoolMeter { label, ..PoolMeter::default() })).collect())
    }
}

impl PoolMeters {
    pub(crate) fn get(&self, name: PoolName) -> &Arc<PoolMeter> {
        &self.0[name as usize]
    }

    /// Appends the metrics. A pool without a limit belongs to a feature that is off, and is omitted.
    pub(crate) fn expose(&self, out: &mut Exposition) {
        let meters: Vec<_> = self.0.iter().filter(|meter| meter.limit.load(Relaxed) > 0).collect();
        for meter in &meters {
            out.labelled("shoal_pool_used", &[("pool", meter.label)], meter.used.load(Relaxed));
        }
        for meter in &meters {
            out.labelled("shoal_pool_limit", &[("pool", meter.label)], meter.limit.load(Relaxed));
        }
        for meter in &meters {
            for (action, count) in [("refused", &meter.refused), ("evicted", &meter.evicted)] {
                let labels = [("pool", meter.label), ("action", action)];
                out.labelled("shoal_pool_refusals_total", &labels, count.load(Relaxed));
            }
        }
    }
}

/// The use and the refusals of one pool.
#[derive(Debug, Default)]
pub(crate) struct PoolMeter {
    label: &'static str,
    used: AtomicUsize,
    limit: AtomicUsize,
    refused: AtomicU64,
    evicted: AtomicU64,
    warned_at: Mutex<Option<Instant>>,
}

impl PoolMeter {
    /// Reports the use of a pool that keeps its own count. A [`FairPool`] updates its meter itself.
    pub(crate) fn set(&self, used: usize, limit: usize) {
        self.used.store(used, Relaxed);
        self.limit.store(limit, Relaxed);
    }

    /// Reports the combined size of several [`FairPool`]s that share this meter.
    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Relaxed);
    }

    /// Counts that `client` got nothing because the pool was full.
    pub(crate) fn count_refusal(&self, client: impl Display) {
        self.refused.fetch_add(1, Relaxed);
        self.warn("refused", &client);
    }

    /// Counts that `client` lost something that it held.
    pub(crate) fn count_eviction(&self, client: impl Display) {
        self.evicted.fetch_add(1, Relaxed);
        self.warn("evicted", &client);
    }

    fn warn(&self, action: &str, client: &dyn Display) {
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_some_and(|at| at.elapsed() < WARNING_GAP) {
            return;
        }
        *warned_at = Some(Instant::now());
        drop(warned_at);
        let (pool, limit) = (self.label, self.limit.load(Relaxed));
        tracing::warn!(pool, limit, action, client = client.to_string(), "a pool that clients share is full");
    }
}
