//! Limits the number of API connections.
//!
//! At the limit a new connection is closed at once and counted. Otherwise callers could use up the memory and
//! the file descriptors that the agent needs to save registrations.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit if enough file descriptors are available: the maximum number of blocking queries, and some more.
const CONNECTIONS_MAX: usize = 16_384 + 1_024;
/// The limit if hardly any file descriptors are available.
const CONNECTIONS_MIN: usize = 16;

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

/// The slots for connections, shared by all listeners.
#[derive(Debug, Clone)]
pub(super) struct ConnectionSlots {
    free: Arc<Semaphore>,
    refused: Arc<AtomicU64>,
}

impl ConnectionSlots {
    pub(super) fn new(most: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(most)), refused: Arc::default() }
    }

    /// Returns a slot for another connection, which becomes free when it is dropped. Returns `None` at the
    /// limit.
    pub(super) fn take(&self) -> Option<OwnedSemaphorePermit> {
        let place = Arc::clone(&self.free).try_acquire_owned().ok();
        if place.is_none() {
            let refused = self.refused.fetch_add(1, Ordering::Relaxed) + 1;
            if refused.is_power_of_two() {
                tracing::warn!(
                    refused,
                    "the API has reached its limit of connections; further ones are closed"
                );
            }
        }
        place
    }

    /// The number of rejected connections.
    #[cfg(test)]
    pub(super) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }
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
