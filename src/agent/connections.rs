//! Divides the file descriptors among the pools of connections: half for the API, a quarter for DNS, and a few for metrics.
//!
//! Without a limit, callers could use up the memory and the file descriptors that the agent needs to save registrations.

use crate::serve::pools::{FairPool, PoolMeters, PoolName};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::Arc;

/// The limit if enough file descriptors are available: the maximum number of blocking queries, and some more.
const CONNECTIONS_MAX: usize = 16_384 + 1_024;
/// The limit if hardly any file descriptors are available.
const CONNECTIONS_MIN: usize = 16;
/// The most that is reserved for the Unix socket. TCP clients keep enough for the maximum number of blocking queries.
const RESERVED_MAX: usize = 256;
const DNS_MAX: usize = 256;
const METRICS_MAX: usize = 32;

/// Raises the limit of open files if necessary and possible. Returns the maximum number of API connections,
/// which leaves half of the descriptors for other uses.
pub(super) fn allowed() -> usize {
    let limit = getrlimit(Resource::RLIMIT_NOFILE).map(|(soft, hard)| {
        let wanted = hard.min(2 * CONNECTIONS_MAX as u64);
        let raised = soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
        if raised { wanted } else { soft }
    });
    let limit = limit.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot read the limit of open files");
        0
    });
    usize::try_from(limit / 2).unwrap_or(usize::MAX).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX)
}

/// The maximum number of DNS connections.
pub(super) fn allowed_for_dns() -> usize {
    (allowed() / 2).min(DNS_MAX)
}

/// The maximum number of connections to the address for metrics.
pub(super) fn allowed_for_metrics() -> usize {
    (allowed() / 16).min(METRICS_MAX)
}

/// A pool of `limit` connections, of which a sixteenth is reserved for the Unix socket.
pub(super) fn connection_pool(meters: &PoolMeters, limit: usize) -> Arc<FairPool> {
    FairPool::of_connections(meters.get(PoolName::ApiConnections), limit, RESERVED_MAX.min(limit / 16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_use_at_most_half_of_the_open_files() {
        let allowed = allowed();
        let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE).expect("is known");
        assert!((CONNECTIONS_MIN..=CONNECTIONS_MAX).contains(&allowed));
        assert!(allowed == CONNECTIONS_MIN || allowed as u64 <= soft / 2, "{allowed} of {soft}");
    }
}
