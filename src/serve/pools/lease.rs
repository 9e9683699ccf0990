//! One slot of a [`FairPool`], and what its holder is doing with it.
//!
//! A connection reports every request, so its activity is kept in atomics of its own. The pool reads them only when it is full.

use super::{FairPool, PoolClient};
use futures_util::task::AtomicWaker;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::task::{Context, Poll};
use tokio::time::Instant;

const EVICTED: u32 = 1 << 31;
const CHANGING: u32 = 1 << 30;

/// A slot, which becomes free when this value is dropped. The holder must drop it soon after an eviction.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(super) pool: Arc<FairPool>,
    pub(super) client: PoolClient,
    pub(super) number: u64,
    pub(super) activity: Arc<LeaseActivity>,
}

impl Lease {
    pub(crate) const fn client(&self) -> PoolClient {
        self.client
    }

    pub(crate) const fn activity(&self) -> &Arc<LeaseActivity> {
        &self.activity
    }

    /// Ready once the pool has given the slot to somebody else. Only the task that polled last is woken.
    pub(crate) fn poll_evicted(&self, cx: &Context<'_>) -> Poll<()> {
        self.activity.waker.register(cx.waker());
        if self.activity.state.load(Acquire) & EVICTED == 0 { Poll::Pending } else { Poll::Ready(()) }
    }

    pub(crate) fn evicted(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|cx| self.poll_evicted(cx))
    }

    /// Like [`Self::evicted`], for a stream that owns the future.
    pub(crate) fn into_evicted(self) -> impl Future<Output = ()> {
        std::future::poll_fn(move |cx| self.poll_evicted(cx))
    }

    /// Runs `work`, or returns `None` at an eviction. `work` is polled first, so a response that is ready is still sent.
    ///
    /// The caller pins `work`, because an `async fn` that did so would hold two copies of it.
    pub(crate) fn unless_evicted<T>(
        &self,
        mut work: impl Future<Output = T> + Unpin,
    ) -> impl Future<Output = Option<T>> {
        std::future::poll_fn(move |cx| match Pin::new(&mut work).poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending => self.poll_evicted(cx).map(|()| None),
        })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.pool.release(self.client, self.number);
    }
}

/// What a connection is doing. Within one process, earlier variants are evicted first, unless its client has too many idle
/// connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ConnectionUse {
    /// A read is open, such as a blocking query or a stream. The client can repeat it.
    Reading,
    /// The agent is waiting for the client: for a handshake, a request, or the rest of one.
    Idle,
    /// A change is being executed.
    Changing,
}

/// Where a connection reports its requests.
#[derive(Debug)]
pub(crate) struct LeaseActivity {
    /// The two flags, and the number of open reads.
    state: AtomicU32,
    /// When the last request ended, or else when the lease began, in microseconds since `epoch`.
    last_used_us: AtomicU64,
    epoch: Instant,
    waker: AtomicWaker,
}

impl LeaseActivity {
    pub(super) fn new(epoch: Instant) -> Self {
        let activity = Self {
            state: AtomicU32::new(0),
            last_used_us: AtomicU64::new(0),
            epoch,
            waker: AtomicWaker::new(),
        };
        activity.touch();
        activity
    }

    /// Notes that a request has ended.
    pub(crate) fn touch(&self) {
        self.last_used_us.store(self.epoch.elapsed().as_micros() as u64, Relaxed);
    }

    /// Notes a read, which lasts until the result is dropped.
    pub(crate) fn begin_read(self: &Arc<Self>) -> OpenRequest {
        self.state.fetch_add(1, Relaxed);
        OpenRequest(Arc::clone(self))
    }

    /// Protects the connection until [`Self::end_change`]. Returns `false` if it is already evicted, in which case the change
    /// must not begin.
    pub(crate) fn begin_change(&self) -> bool {
        self.state.fetch_or(CHANGING, AcqRel) & EVICTED == 0
    }

    pub(crate) fn end_change(&self) {
        self.state.fetch_and(!CHANGING, AcqRel);
    }

    pub(super) fn current_use(&self) -> ConnectionUse {
        match self.state.load(Relaxed) {
            0 => ConnectionUse::Idle,
            state if state & CHANGING == 0 => ConnectionUse::Reading,
            _ => ConnectionUse::Changing,
        }
    }

    pub(super) fn last_used_us(&self) -> u64 {
        self.last_used_us.load(Relaxed)
    }

    /// Returns `false` if a change has begun since the pool saw the connection in the state `seen`.
    pub(super) fn evict(&self, seen: ConnectionUse) -> bool {
        let mark = |state| {
            if state & CHANGING != 0 && seen != ConnectionUse::Changing {
                None
            } else {
                Some(state | EVICTED)
            }
        };
        let is_evicted = self.state.try_update(AcqRel, Acquire, mark).is_ok();
        if is_evicted {
            self.waker.wake();
        }
        is_evicted
    }
}

/// Keeps a connection from counting as idle.
#[derive(Debug)]
pub(crate) struct OpenRequest(Arc<LeaseActivity>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.touch();
        self.0.state.fetch_sub(1, Relaxed);
    }
}
