//! Read access to the view: load the current one, or wait for the next one.

use super::View;
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long after the start of an agent its first readers wait for the catalog of the cluster. Without a
/// limit, an agent whose peers are all down would not answer.
pub const FIRST_ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// The same for an agent that searches for its peers. The tools of cloud providers take a few seconds.
const SEARCH_MAX: Duration = Duration::from_secs(8);

/// Loads the current view. Cheap to clone, and never blocks.
#[derive(Debug, Clone)]
pub struct ViewReader {
    pub(super) shared: Arc<ArcSwap<View>>,
    pub(super) wake: watch::Receiver<u64>,
    /// Whether the published status says that the agent is catching up.
    pub(super) behind: watch::Receiver<bool>,
    pub(super) created: Instant,
    /// Closed when the agent's search for peers is over; see [`Self::wait_for_search`].
    pub(super) search: Option<watch::Receiver<()>>,
}

impl ViewReader {
    /// The current view.
    pub fn load(&self) -> Arc<View> {
        self.shared.load_full()
    }

    /// Returns once the agent has caught up with its cluster, or [`FIRST_ANSWERS_WITHIN`] after its start.
    /// Readers that list instances wait for this, because their callers would take missing instances for
    /// deregistered ones.
    pub async fn caught_up(&self) {
        let mut behind = self.behind.clone();
        let caught_up = behind.wait_for(|behind| !behind);
        // Answer anyway if the time is over, or if the agent has ended.
        let mut caught_up = std::pin::pin!(caught_up);
        if tokio::time::timeout_at(self.created + FIRST_ANSWERS_WITHIN, &mut caught_up).await.is_ok() {
            return;
        }
        let Some(mut search) = self.search.clone() else { return };
        let _ = tokio::time::timeout_at(self.created + SEARCH_MAX, async {
            tokio::select! {
                _ = caught_up => {}
                _ = search.changed() => {}
            }
        })
        .await;
    }

    /// Whether the agent has ended before it had caught up. Its last view then says nothing about what exists.
    #[doc(hidden)]
    pub fn has_ended_early(&self) -> bool {
        self.behind.has_changed().is_err() && *self.behind.borrow()
    }

    /// Makes [`Self::caught_up`] wait longer, for an agent that first has to search for its peers: until the returned value is
    /// dropped, or for eight seconds. Only later clones of this reader do so too.
    #[doc(hidden)]
    pub fn wait_for_search(&mut self) -> watch::Sender<()> {
        let (sender, search) = watch::channel(());
        self.search = Some(search);
        sender
    }

    /// Like [`Self::caught_up`], but without that limit, for readers that have an older answer to go on with. An agent
    /// whose peers are all down still stops catching up after a while.
    pub async fn complete(&self) {
        let mut behind = self.behind.clone();
        // An agent that has ended publishes nothing more.
        let _ = behind.wait_for(|behind| !behind).await;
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
