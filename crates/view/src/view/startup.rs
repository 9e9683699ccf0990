//! What readers get until the agent has its cluster's catalog.
//!
//! "I don't know" must never look like "there is none", because callers drop the addresses that they have, or move to a
//! standby. After an error they keep both.
//!
//! | read                   | searching, pulling | unreached                                    | complete, first host |
//! |------------------------|--------------------|----------------------------------------------|----------------------|
//! | [`ReadKind::Lookup`]   | waits, then fails  | returns what is known, if that has a primary | returns              |
//! | [`ReadKind::Listing`]  | waits, then fails  | fails                                        | returns              |
//! | [`ReadKind::Overview`] | waits, then returns what is known | returns what is known         | returns              |
//!
//! An agent that answers from its saved catalog counts as complete here.
//! [`ViewReader::settled`](super::ViewReader::settled) is the wait, and [`View::can_answer`] decides afterwards.

use super::{FoundInstance, LookupRequest, View};
use crate::model::CatalogState;
use std::net::SocketAddr;
use std::sync::Arc;

/// What a reader concludes from an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadKind {
    /// It uses the instances, or the node, that it gets.
    Lookup {
        /// Whether the answer has that node, or an instance that is no standby.
        has_primary: bool,
    },
    /// It removes whatever the answer lacks: a list of all services, a template, or an update of an earlier answer.
    Listing,
    /// Nothing: it shows the agent's view to people.
    Overview,
}

impl ReadKind {
    /// The kind of a lookup that returns these instances.
    pub fn returning<'a, 'v: 'a>(instances: impl IntoIterator<Item = &'a FoundInstance<'v>>) -> Self {
        Self::Lookup { has_primary: instances.into_iter().any(|found| found.instance.record.priority() == 0) }
    }
}

/// How far the agent has come.
#[derive(Debug, Clone, Default)]
pub(super) struct CatalogProgress {
    pub(super) state: CatalogState,
    pub(super) missing: Arc<[SocketAddr]>,
    /// The index of the last view before the agent began to wait for a catalog.
    pub(super) since_index: u64,
    pub(super) saved_age_ms: Option<u64>,
}

impl View {
    /// Whether the agent has its cluster's catalog.
    #[doc(hidden)]
    pub fn catalog_state(&self) -> CatalogState {
        self.progress.state
    }

    /// The age of the saved catalog in milliseconds, while the view is made from it.
    #[doc(hidden)]
    pub const fn saved_age_ms(&self) -> Option<u64> {
        self.progress.saved_age_ms
    }

    /// That age, or else the time since the last datagram from a peer.
    #[doc(hidden)]
    pub fn age_ms(&self) -> Option<u64> {
        self.saved_age_ms().or(self.status().since_heard_ms)
    }

    /// Whether the agent takes part in its cluster, and has the catalog from there.
    #[doc(hidden)]
    pub fn is_agent_ready(&self) -> bool {
        self.status().is_ready() && self.progress.state.is_confirmed()
    }

    /// The last addresses of the remembered members that the agent still waits for.
    #[doc(hidden)]
    pub fn missing_members(&self) -> &[SocketAddr] {
        &self.progress.missing
    }

    /// Whether a read gets an answer from this view, instead of an error. `kind` is not called once the agent is ready.
    #[doc(hidden)]
    pub fn can_answer(&self, kind: impl FnOnce() -> ReadKind) -> bool {
        let state = self.progress.state;
        state.is_ready()
            || match kind() {
                ReadKind::Lookup { has_primary } => has_primary && !state.holds_lookups(),
                ReadKind::Listing => false,
                ReadKind::Overview => true,
            }
    }

    /// Like [`Self::can_answer`], for the usable instances of `request`.
    #[doc(hidden)]
    pub fn can_answer_lookup(&self, request: &LookupRequest) -> bool {
        self.can_answer(|| {
            ReadKind::returning(self.lookup(request).instances.iter().filter(|it| it.rank.is_some()))
        })
    }

    /// Whether a reader that has an answer with this index may know more than this view does.
    #[doc(hidden)]
    pub fn is_behind_index(&self, index: u64) -> bool {
        !self.progress.state.is_ready() && (index <= self.progress.since_index || index > self.index)
    }
}
