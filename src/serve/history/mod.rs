//! The history: what this agent observed, and which instances its callers got at any time.
//!
//! Every change passes every agent anyway, so the history needs no server and no traffic. It holds *events*, for
//! `shoal history`, and *states* of instances with their routing, for `shoal services --at`.
//!
//! ```text
//! loop ─► feed ─► inbox ─► recorder thread ─► store ◄─ query ◄─ API
//!          ▲               (narrator, states)   │
//! API ─► authors                                └─► files
//! ```
//!
//! The loop only moves pointers into a bounded [`inbox`]. The [`recorder`] does all the work, and is the only one that
//! waits for the disk. It keeps no copy of the catalog, but compares two views, which share their structure.
//!
//! The [`store`] is a ring of segments. Each begins with a snapshot of all states, so it can be read without any other.
//! Most gaps are not recorded, because an agent that crashes cannot write one: a [`query`] derives them from where a
//! segment ends and the next begins.

mod authors;
mod difference;
mod event;
mod feed;
mod fold;
mod format;
mod inbox;
mod narrator;
mod planned;
mod query;
mod recorder;
mod resume;
mod state;
mod store;
#[cfg(test)]
mod tests;
pub mod when;

pub use crate::view::EventName;
pub(crate) use authors::{ChangeAuthor, ChangeTarget, PendingChange};
pub(crate) use event::HistoryEvent;
pub(crate) use fold::fold_events;
pub(crate) use query::{EventFilter, NotCovered};
pub(crate) use state::{InstanceState, port_finding, routing_of};

use crate::host::edge::task::TaskThread;
use crate::node::ViewObserver;
use crate::view::{Exposition, ViewReader};
use authors::PendingChanges;
use feed::HistoryFeed;
use inbox::HistoryInbox;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use store::{SegmentList, SegmentStore};

/// How long a query or the end of the agent waits for the recorder, whose disk may hang.
const RECORDER_PATIENCE: Duration = Duration::from_secs(1);

/// The history of one agent. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct History {
    inbox: Arc<HistoryInbox>,
    segments: Arc<SegmentList>,
    pending: Arc<PendingChanges>,
}

impl History {
    /// Does no I/O. Without a `data_dir` the history is in memory.
    pub(crate) fn new(data_dir: Option<&Path>) -> Self {
        Self {
            inbox: Arc::default(),
            segments: Arc::new(SegmentList::new(data_dir)),
            pending: Arc::default(),
        }
    }

    /// Starts to record at most `bytes_max` bytes, from the current view on. Returns the end that the loop feeds.
    pub(crate) fn start(&self, bytes_max: u64, view: ViewReader) -> io::Result<Box<dyn ViewObserver>> {
        let (first, now_ms) = (view.load(), crate::node::clock::unix_millis());
        let feed = HistoryFeed::new(Arc::clone(&self.inbox), Arc::clone(&self.pending), view);
        let (inbox, segments) = (Arc::clone(&self.inbox), Arc::clone(&self.segments));
        let record = async move {
            recorder::run(&inbox, SegmentStore::open(segments, bytes_max), first, now_ms).await
        };
        TaskThread::new("shoal-history")?.start(record, drop)?;
        Ok(Box::new(feed))
    }

    /// Attributes changes of `target` to `author` until the result is dropped.
    pub(crate) fn expect_change(
        &self,
        target: ChangeTarget,
        author: ChangeAuthor,
        reason: Option<&str>,
    ) -> PendingChange<'_> {
        self.pending.add(target, author, reason)
    }

    /// Returns when everything that readers of the view can see is recorded.
    pub(crate) async fn settled(&self) {
        // A history that lags is better than none.
        let _ = tokio::time::timeout(RECORDER_PATIENCE, self.inbox.request_flush()).await;
    }

    /// The newest events that match, oldest first. Blocks on the disk.
    pub(crate) fn events(&self, filter: &EventFilter) -> Vec<HistoryEvent> {
        query::events(&self.segments, filter)
    }

    /// The instances of a service at a time, and the gap in which this agent was cut off then. Blocks on the disk.
    pub(crate) fn states_at(
        &self,
        service: &str,
        at_ms: u64,
    ) -> Result<(query::PastService, Option<HistoryEvent>), NotCovered> {
        query::states_at(&self.segments, service, at_ms)
    }

    pub(crate) fn expose(&self, out: &mut Exposition) {
        let (saved, unsaved) = self.segments.sizes();
        out.value("shoal_history_bytes", saved + unsaved);
        out.value("shoal_history_unsaved_bytes", unsaved);
    }
}
