//! What readers get until the agent has its cluster's catalog.
//!
//! "I don't know" must never look like "there is none", because callers drop the addresses that they have, or move to a
//! standby. After an error they keep both.
//!
//! | read                   | searching, pulling  | unreached                    | cut off | restored, partial | complete, first host |
//! |------------------------|---------------------|------------------------------|---------|-------------------|----------------------|
//! | [`ReadKind::Unknown`]  | waits, then fails   | fails                        | fails   | fails             | returns nothing      |
//! | [`ReadKind::Listing`]  | waits, then fails   | fails                        | fails   | returns           | returns              |
//! | [`ReadKind::Update`]   | waits, then fails   | fails                        | returns | returns           | returns              |
//! | [`ReadKind::Lookup`]   | waits, then fails   | returns, if it has a primary | returns | returns           | returns              |
//! | [`ReadKind::Overview`] | waits, then returns | returns                      | returns | returns           | returns              |
//!
//! [`ViewReader::settled`](super::ViewReader::settled) is the wait, and [`View::can_answer`] decides afterwards.
//!
//! The wait lasts up to 8 s, and requests that still wait when the agent exits fail with SERVFAIL or status 503. Failover to a linked
//! cluster waits and fails in the same way, because the local cluster may have instances. Clusters that are linked through this host
//! keep their last known state meanwhile.
//!
//! A lookup in a linked cluster also waits until the agent knows which clusters are linked.

use super::{FoundInstance, LookupRequest, View, fold};
use crate::model::{CatalogState, NodeKey};
use std::collections::BTreeSet;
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
    /// It removes whatever the answer lacks: a list of all services or nodes, or a template's lookup that finds nothing.
    Listing,
    /// It replaces the instances that it has of one known service, as a template or a resumed watch does.
    Update,
    /// Nothing: it shows the agent's view to people.
    Overview,
    /// That the name does not exist, because the agent does not know it.
    Unknown,
}

impl ReadKind {
    /// The kind of a lookup of a node or a query.
    pub const fn finding(is_found: bool) -> Self {
        if is_found { Self::Lookup { has_primary: true } } else { Self::Unknown }
    }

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
    /// The hosts whose tables are known only from the saved catalog. `None` without a saved catalog.
    pub(super) stale_hosts: Option<Arc<BTreeSet<NodeKey>>>,
}

impl CatalogProgress {
    /// Changes whenever the agent may have become able to tell another writer. Stale hosts only ever become fewer.
    pub(super) fn writer_evidence(&self) -> (CatalogState, Option<usize>) {
        (self.state, self.stale_hosts.as_ref().map(|hosts| hosts.len()))
    }
}

impl View {
    /// Whether the agent has its cluster's catalog.
    pub fn catalog_state(&self) -> CatalogState {
        self.progress.state
    }

    /// The age of the saved catalog in milliseconds, while the view is made from it.
    pub const fn saved_age_ms(&self) -> Option<u64> {
        self.progress.saved_age_ms
    }

    /// That age, or else the time since the last datagram from a peer.
    pub fn age_ms(&self) -> Option<u64> {
        self.saved_age_ms().or(self.status().since_heard_ms)
    }

    /// Whether the agent takes part in its cluster, and has the catalog from there.
    pub fn is_agent_ready(&self) -> bool {
        self.status().is_ready() && self.progress.state.is_confirmed()
    }

    /// The last addresses of the remembered members that the agent still waits for.
    pub fn missing_members(&self) -> &[SocketAddr] {
        &self.progress.missing
    }

    /// Whether a read gets an answer from this view, instead of an error. `kind` is not called once the agent is complete.
    pub fn can_answer(&self, kind: impl FnOnce() -> ReadKind) -> bool {
        let state = self.progress.state;
        state.is_confirmed()
            || match kind() {
                ReadKind::Unknown => false,
                ReadKind::Lookup { has_primary } => {
                    state.is_ready() || (has_primary && !state.holds_lookups())
                }
                ReadKind::Listing => state.can_list(),
                ReadKind::Update => state.is_ready(),
                ReadKind::Overview => true,
            }
    }

    /// The kind of a lookup whose reader uses these of its instances.
    pub fn read_kind(
        &self,
        request: &LookupRequest,
        is_used: impl Fn(&&FoundInstance<'_>) -> bool,
    ) -> ReadKind {
        if request.services().any(|name| self.knows_service(name)) {
            ReadKind::returning(self.lookup(request).instances.iter().filter(is_used))
        } else {
            ReadKind::Unknown
        }
    }

    /// The kind of a template's lookup. Knowing a local replica says nothing about the instances with another tag.
    pub fn template_read_kind(&self, request: &LookupRequest) -> ReadKind {
        let has_ended = request.services().any(|name| self.services_gone.contains(&fold(name)));
        if has_ended || !self.lookup(request).instances.is_empty() {
            ReadKind::Update
        } else {
            ReadKind::Listing
        }
    }

    /// Whether the service has an instance here, or has lately lost its last one, which callers would keep after an error.
    /// A service with a single writer is known only if all of its candidates are.
    pub fn knows_service(&self, name: &str) -> bool {
        (self.service(name).is_some() || self.services_gone.contains(&fold(name)))
            && !self.awaits_writer(name)
    }

    /// Like [`Self::can_answer`], for the usable instances of `request`.
    pub fn can_answer_lookup(&self, request: &LookupRequest) -> bool {
        self.can_answer(|| self.read_kind(request, |found| found.rank.is_some()))
    }

    /// Whether a reader that has an answer with this index may know more than this view does.
    pub fn is_behind_index(&self, index: u64) -> bool {
        !self.progress.state.is_ready() && (index <= self.progress.since_index || index > self.index)
    }
}
