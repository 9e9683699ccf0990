//! Blocking queries: a request waits until its answer changes.
//!
//! The caller sends the index (or hash) of the answer that it has. The request waits while the current index
//! is equal to it. Any other index, higher or lower, is answered at once. So a caller that comes from another
//! agent starts over instead of waiting for an index that never comes. When a connection closes, its waiting
//! request is dropped.
//!
//! Requests that wait for the same thing share a [`topic`](super::topics). A change wakes only the topics
//! that it affects.

use super::topics::IndexScope;
use crate::serve::api::App;
use crate::serve::api::access::Caller;
use crate::serve::api::call::reply::Failure;
use crate::serve::pools::Lease;
use crate::view::View;
use http::StatusCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

impl App {
    /// Acquires the permit to wait, which a client with fewer waiting requests can take away. Fails with 429 if there are too
    /// many.
    pub(crate) fn waiter_permit(&self, caller: Caller) -> Result<Lease, Failure> {
        self.waiters.take(caller.pool_client()).ok_or_else(|| self.too_many_waiters())
    }

    /// Waits for `event`. Fails with 429 if the request loses its `permit` first.
    pub(crate) async fn wait_with<T>(
        &self,
        permit: &Lease,
        event: impl Future<Output = T> + Unpin,
    ) -> Result<T, Failure> {
        permit.unless_evicted(event).await.ok_or_else(|| self.too_many_waiters())
    }

    pub(crate) fn too_many_waiters(&self) -> Failure {
        let most = self.info.limits.waiters_max;
        let text = format!("Too many requests wait for changes: expected at most {most}");
        Failure::new(StatusCode::TOO_MANY_REQUESTS, text)
    }

    /// Returns the view when the index of `question` is no longer `known`, or when `wait` is over. Returns at
    /// once if `known` is 0.
    pub(crate) async fn view_after(
        &self,
        caller: Caller,
        known: u64,
        wait: Duration,
        question: IndexScope<'_>,
    ) -> Result<Arc<View>, Failure> {
        let view = self.view.load();
        if known == 0 || question.index(&view) != known {
            return Ok(view);
        }
        drop(view);
        self.view_when(caller, wait, question, |view| question.index(view) != known).await
    }

    /// Returns the view when `ready` accepts it, or when `wait` is over. The result of `ready` may only change with the
    /// index of `question`.
    pub(crate) async fn view_when(
        &self,
        caller: Caller,
        wait: Duration,
        question: IndexScope<'_>,
        ready: impl Fn(&View) -> bool,
    ) -> Result<Arc<View>, Failure> {
        let permit = self.waiter_permit(caller)?;
        let deadline = Instant::now() + self.shorten(wait);
        let seat = self.topics.register(question, &self.view);
        loop {
            // Register for the wake-up before loading the view. Otherwise a view between the two steps would
            // be missed.
            let woken = seat.woken();
            tokio::pin!(woken);
            woken.as_mut().enable();
            let view = self.view.load();
            if ready(&view) || seat.is_closed() {
                return Ok(view);
            }
            drop(view);
            if self
                .wait_with(&permit, std::pin::pin!(tokio::time::timeout_at(deadline, woken)))
                .await?
                .is_err()
            {
                return Ok(self.view.load());
            }
        }
    }

    /// Shortens a wait by up to a sixteenth, so that requests do not all end at the same moment. At least one
    /// client gives up exactly after the time that it asked for.
    pub(crate) fn shorten(&self, wait: Duration) -> Duration {
        let count = self.jitter.fetch_add(1, Ordering::Relaxed);
        let spread = xxhash_rust::xxh3::xxh3_64(&count.to_le_bytes()) % 1_000;
        let part = u32::try_from(spread).unwrap_or(0);
        wait - wait / 16 * part / 1_000
    }
}
