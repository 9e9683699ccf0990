//! The bounded queue from the agent's loop to the recorder.

use super::authors::ChangeAuthor;
use super::event::{GapReason, HistoryEvent};
use crate::host::edge::task::block_for;
use crate::view::{Observation, View};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Observations that wait for the recorder. Further ones become a gap.
pub(super) const WAITING_MAX: usize = 131_072;
/// Views in one batch. Each keeps the parts alive that later ones have replaced.
const VIEWS_MAX: usize = 64;
/// Callers that wait for the recorder. Further ones go on at once.
const FLUSHES_MAX: usize = 64;

/// What the loop tells the recorder, in order.
#[derive(Debug)]
pub(super) enum FeedItem {
    Observed(Observation, Option<Arc<ChangeAuthor>>),
    /// An event about the agent itself.
    Noted(Box<HistoryEvent>, Option<Arc<ChangeAuthor>>),
    /// The view has changed at this time without an observation, as when a vanished service is forgotten.
    Aged(u64),
    /// The view that results from the items so far, if the recorder has time for it.
    Published(Arc<View>),
}

/// What has arrived since the recorder last looked.
#[derive(Debug, Default)]
pub(super) struct FeedBatch {
    pub(super) items: Vec<FeedItem>,
    /// The view that results from the items.
    pub(super) view: Option<Arc<View>>,
    /// The views that have become items, or `VIEWS_MAX` if the recorder has no time for any.
    views: usize,
    /// The times of the first and the last item that had no room.
    dropped: Option<(u64, u64)>,
    /// The registrations could not be saved, perhaps for lack of space.
    pub(super) needs_room: bool,
    pub(super) flushes: Vec<oneshot::Sender<()>>,
    /// Nothing more will arrive.
    pub(super) is_closed: bool,
}

impl FeedBatch {
    const fn is_urgent(&self) -> bool {
        !self.flushes.is_empty() || self.is_closed
    }

    const fn has_work(&self) -> bool {
        self.view.is_some() || self.needs_room || self.is_urgent()
    }
}

#[derive(Debug, Default)]
pub(super) struct HistoryInbox {
    batch: Mutex<FeedBatch>,
    work: Notify,
    urgency: Notify,
}

impl HistoryInbox {
    fn lock(&self) -> MutexGuard<'_, FeedBatch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The recorder sleeps on until [`Self::announce`].
    pub(super) fn push(&self, items: Vec<FeedItem>, view: Arc<View>) {
        let mut batch = self.lock();
        for item in items {
            let at_ms = match &item {
                FeedItem::Observed(observation, _) => observation.change.at_unix_ms,
                FeedItem::Noted(event, _) => event.at_ms,
                FeedItem::Aged(at_ms) => *at_ms,
                FeedItem::Published(_) => continue,
            };
            // The few events about the agent itself still fit after a burst of changes.
            let room = if matches!(item, FeedItem::Noted(..)) { WAITING_MAX + 1_024 } else { WAITING_MAX };
            if batch.items.len() < room {
                batch.items.push(item);
            } else {
                batch.dropped.get_or_insert((at_ms, at_ms)).1 = at_ms;
            }
        }
        if batch.views < VIEWS_MAX {
            batch.views += 1;
            batch.items.push(FeedItem::Published(Arc::clone(&view)));
        }
        batch.view = Some(view);
    }

    pub(super) fn announce(&self) {
        if self.lock().has_work() {
            self.work.notify_one();
        }
    }

    pub(super) fn request_room(&self) {
        self.interrupt(|batch| batch.needs_room = true);
    }

    /// The receiver returns when everything so far is recorded.
    pub(super) fn request_flush(&self) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        self.interrupt(|batch| {
            if batch.flushes.len() < FLUSHES_MAX {
                batch.flushes.push(done);
            }
        });
        receiver
    }

    pub(super) fn close(&self) {
        self.interrupt(|batch| batch.is_closed = true);
    }

    fn interrupt(&self, edit: impl FnOnce(&mut FeedBatch)) {
        edit(&mut self.lock());
        self.work.notify_one();
        self.urgency.notify_one();
    }

    /// Waits until there is work, and then for `pause` to collect a batch.
    /// `limit` ends both waits, and so does a caller that waits for the recorder.
    pub(super) async fn wait(&self, pause: Duration, limit: Option<Duration>) {
        let work = self.until(&self.work, FeedBatch::has_work);
        match limit {
            Some(limit) => block_for(limit.saturating_sub(pause), work).await,
            None => work.await,
        }
        block_for(pause, self.until(&self.urgency, |batch| batch.is_urgent() || batch.needs_room)).await;
    }

    async fn until(&self, signal: &Notify, holds: fn(&FeedBatch) -> bool) {
        while !holds(&self.lock()) {
            signal.notified().await;
        }
    }

    /// With `wants_views`, the next batch has the view of each publication, not only the last one.
    pub(super) fn take(&self, wants_views: bool) -> FeedBatch {
        let next = FeedBatch { views: if wants_views { 0 } else { VIEWS_MAX }, ..FeedBatch::default() };
        let mut taken = std::mem::replace(&mut *self.lock(), next);
        if let Some((from, until)) = taken.dropped.take() {
            let gap = HistoryEvent::gap(GapReason::Overloaded, from, Some(until));
            taken.items.push(FeedItem::Noted(Box::new(gap), None));
        }
        taken
    }
}
