//! Read access to the view: load the current one, or wait for the next one.

use super::View;
use crate::model::CatalogState;
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long after the start of an agent [`ViewReader::caught_up`] waits for the catalog of the cluster.
pub const FIRST_ANSWERS_WITHIN: Duration = CatalogState::SEARCH_TIME;

/// Loads the current view. Cheap to clone, and never blocks.
#[derive(Debug, Clone)]
pub struct ViewReader {
    pub(super) shared: Arc<ArcSwap<View>>,
    pub(super) wake: watch::Receiver<u64>,
    /// The catalog state of the published view. The channel is closed when the agent ends.
    pub(super) state: watch::Receiver<CatalogState>,
    pub(super) created: Instant,
}

impl ViewReader {
    /// The current view.
    pub fn load(&self) -> Arc<View> {
        self.shared.load_full()
    }

    /// Returns once the agent has caught up with its cluster, or [`FIRST_ANSWERS_WITHIN`] after its start.
    /// [`AgentStatus::catching_up`](super::AgentStatus::catching_up) tells which.
    pub async fn caught_up(&self) {
        drop(timeout_at(self.created + FIRST_ANSWERS_WITHIN, self.ready()).await);
    }

    /// Like [`Self::caught_up`], but waits for 30 seconds after the start, and beyond that while a catalog is arriving.
    pub async fn complete(&self) {
        if timeout_at(self.created + CatalogState::BOOT_TIME, self.ready()).await.is_err() {
            self.until(|state| state != CatalogState::Pulling).await;
        }
    }

    /// Returns once the agent has its cluster's catalog, or has ended.
    pub async fn ready(&self) {
        self.until(CatalogState::is_ready).await;
    }

    /// Like [`Self::ready`], but a saved catalog does not count.
    pub async fn confirmed(&self) {
        self.until(CatalogState::is_confirmed).await;
    }

    /// Waits for as long as a lookup does: while the catalog is expected in a moment, but not without limit.
    pub async fn settled(&self) {
        self.settled_since(Instant::now()).await;
    }

    /// Like [`Self::settled`], but the limit counts from the start of the agent.
    pub async fn settled_after_start(&self) {
        self.settled_since(self.created).await;
    }

    async fn settled_since(&self, since: Instant) {
        drop(
            timeout_at(since + CatalogState::LOOKUP_WAIT_MAX, self.until(|state| !state.holds_lookups()))
                .await,
        );
    }

    /// Returns the next state that differs from `known`, or `None` if the agent ends first.
    pub async fn state_after(&self, known: CatalogState) -> Option<CatalogState> {
        self.until(|state| state != known).await
    }

    async fn until(&self, accepts: impl Fn(CatalogState) -> bool) -> Option<CatalogState> {
        self.state.clone().wait_for(|state| accepts(*state)).await.ok().map(|state| *state)
    }

    /// Whether the agent has ended before it had caught up. Its last view then says nothing about what exists.
    pub fn has_ended_early(&self) -> bool {
        self.state.has_changed().is_err() && !self.state.borrow().is_ready()
    }

    /// Whether both read the same sequence of views.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Creates a waiter for views after the current one.
    pub fn waiter(&self) -> ViewWaiter {
        ViewWaiter { shared: Arc::clone(&self.shared), wake: self.wake.clone() }
    }
}

/// The agent's loop has ended, so no further view will be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the agent has stopped")]
pub struct Closed;

/// Waits for new views. Call [`load`](Self::load) first, then [`changed`](Self::changed): a view that is
/// published in between is not missed.
#[derive(Debug)]
pub struct ViewWaiter {
    shared: Arc<ArcSwap<View>>,
    wake: watch::Receiver<u64>,
}

impl ViewWaiter {
    /// The current view. [`ViewWaiter::changed`] waits for later ones.
    pub fn load(&mut self) -> Arc<View> {
        // Mark the current version as seen before loading. A view published between the two steps is loaded
        // now and announced once more. In the other order its announcement would be lost.
        self.wake.borrow_and_update();
        self.shared.load_full()
    }

    /// Returns after a visible change, a change of a value or of this host's service registrations, or a new
    /// user event since the last [`ViewWaiter::load`].
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.wake.changed().await.map_err(|_| Closed)
    }
}
