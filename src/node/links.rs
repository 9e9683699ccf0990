//! Links with other clusters, as the driver loop runs them: name resolution and waiting readers around
//! [`crate::links`].

pub(crate) use crate::links::{Bounds, Exports, LinkSpec};

use super::clock;
use super::joining::join::lookup;
use super::net::address::JoinAddress;
use crate::core::{Agent, Identity};
use crate::host::edge;
use crate::links::Links;
use crate::model::{CatalogState, ClusterPart, Instant};
use crate::node::request::{Reply, RequestError};
use crate::view::ViewReader;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a reader waits for the whole of what it asked for. Afterwards it gets what is known.
const READ_WITHIN: Duration = Duration::from_millis(1_500);
/// Readers that can wait at the same time. Others get what is known.
const READERS_MAX: usize = 1_024;
/// Pauses between two resolutions of the names of a cluster that does not answer.
const RESOLVE_FIRST: Duration = Duration::from_secs(1);
const RESOLVE_LAST: Duration = Duration::from_secs(30);

/// The links of a node, as configured.
#[derive(Debug, Clone, Default)]
pub(crate) struct LinkSetup {
    /// The links, with addresses of hosts in the other cluster.
    pub(crate) links: Vec<(LinkSpec, Vec<JoinAddress>)>,
    /// Whether this node may exchange datagrams with other clusters.
    pub(crate) speaks: bool,
    /// The address at which other clusters reach this node, if it is another one than for its own cluster.
    pub(crate) advertise: Option<SocketAddr>,
}

/// A reader that waits until a part of a cluster is complete.
struct WaitingReader {
    cluster: String,
    part: Option<ClusterPart>,
    until: Instant,
    reply: Reply<ViewReader>,
}

/// A reader that is answered now.
pub(super) type Answered = (Reply<ViewReader>, Result<ViewReader, RequestError>);

pub(super) struct NodeLinks {
    pub(super) links: Links,
    names: BTreeMap<String, Vec<JoinAddress>>,
    resolve_at: Instant,
    pause: Duration,
    waiting: Vec<WaitingReader>,
    view: ViewReader,
}

impl NodeLinks {
    pub(super) fn new(setup: LinkSetup, identity: &Identity, view: ViewReader, now: Instant) -> Self {
        let addr = setup.advertise.unwrap_or(identity.addr);
        let names = setup.links.iter().map(|(spec, join)| (spec.cluster.clone(), join.clone())).collect();
        let specs = setup.links.into_iter().map(|(spec, _)| spec);
        let identity = Identity { addr, ..identity.clone() };
        Self {
            links: Links::new(identity, setup.speaks, specs, edge::random(), now),
            names,
            resolve_at: now,
            pause: RESOLVE_FIRST,
            waiting: Vec::new(),
            view,
        }
    }

    pub(super) fn next_wake(&self) -> Option<Instant> {
        let resolve = self.links.missing().next().map(|_| self.resolve_at);
        let reader = self.waiting.iter().map(|waiting| waiting.until);
        reader.chain(resolve).chain(self.links.poll_timeout()).min()
    }

    /// The highest index that readers have seen, of this cluster or of another.
    pub(super) fn highest_index(&self) -> u64 {
        self.links.highest_index().max(self.view.load().index())
    }

    /// The names to resolve now: those of clusters that do not answer.
    pub(super) fn due(&mut self, now: Instant) -> Vec<(String, Vec<JoinAddress>)> {
        if self.resolve_at > now {
            return Vec::new();
        }
        let missing: Vec<(String, Vec<JoinAddress>)> = self
            .links
            .missing()
            .filter_map(|cluster| Some((cluster.to_owned(), self.names.get(cluster)?.clone())))
            .collect();
        self.pause = if missing.is_empty() { RESOLVE_FIRST } else { (self.pause * 2).min(RESOLVE_LAST) };
        self.resolve_at = now + if missing.is_empty() { RESOLVE_FIRST } else { self.pause };
        missing
    }

    /// Reads a part of another cluster.
    pub(super) fn read(
        &mut self,
        cluster: String,
        part: Option<ClusterPart>,
        reply: Reply<ViewReader>,
        now: Instant,
    ) {
        let wait = if self.waiting.len() < READERS_MAX { READ_WITHIN } else { Duration::ZERO };
        self.waiting.push(WaitingReader { cluster, part, until: now + wait, reply });
    }

    /// Carries changes between the clusters. Returns readers whose answer is ready.
    pub(super) fn run(&mut self, agent: &mut Agent, now: Instant) -> Vec<Answered> {
        let unix_ms = clock::unix_millis();
        self.links.run(agent, &self.view.load(), unix_ms, now);
        let mut answered = Vec::new();
        for waiting in std::mem::take(&mut self.waiting) {
            let read = self.links.read(&waiting.cluster, waiting.part.clone(), unix_ms, now);
            let is_ready = agent.catalog_state().is_confirmed();
            let exports_nothing =
                || self.view.load().cluster(&waiting.cluster).is_some_and(|cluster| cluster.services == 0);
            let state = match self.links.catalog_state(&waiting.cluster, now) {
                // Nothing has arrived in time, which does not mean that there is nothing.
                CatalogState::Pulling if waiting.until <= now && !(is_ready && exports_nothing()) => {
                    CatalogState::Unreached
                }
                state => state,
            };
            match read {
                None => {
                    let error = RequestError::UnknownCluster(waiting.cluster);
                    answered.push((waiting.reply, Err(error)));
                }
                Some(_) if matches!(state, CatalogState::Searching | CatalogState::Unreached) => {
                    if state.holds_lookups() && self.waiting.len() < READERS_MAX {
                        self.waiting.push(WaitingReader { until: now + READ_WITHIN, ..waiting });
                        continue;
                    }
                    let error = RequestError::Busy(if is_ready {
                        "the linked cluster does not respond, and this agent has no earlier state of it"
                    } else {
                        "the agent is still catching up with its own cluster, through which it reads the \
                         linked cluster"
                    });
                    answered.push((waiting.reply, Err(error)));
                }
                Some((reader, is_whole)) if is_whole || waiting.until <= now => {
                    answered.push((waiting.reply, Ok(reader)));
                }
                Some(_) => self.waiting.push(waiting),
            }
        }
        answered
    }
}

/// Resolves the names of hosts in other clusters.
pub(super) async fn resolve(names: Vec<(String, Vec<JoinAddress>)>) -> Vec<(String, Vec<SocketAddr>)> {
    let each = names.into_iter().map(async |(cluster, names)| {
        let found = futures_util::future::join_all(names.iter().map(lookup)).await;
        for (name, found) in names.iter().zip(&found) {
            if let Err(error) = found {
                tracing::warn!(%cluster, %name, %error, "cannot resolve a host of a linked cluster");
            }
        }
        (cluster, found.into_iter().flatten().flatten().collect())
    });
    futures_util::future::join_all(each).await
}
