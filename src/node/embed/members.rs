//! Snapshots of the members, and the instances that can be used.

use crate::client::Endpoint;
use crate::model::MemberStatus;
use crate::view::{FoundInstance, LookupRequest, MemberView, View};
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The members at one moment, including failed ones and those that left lately. It never changes, and is cheap to
/// clone.
#[derive(Clone)]
pub struct Members {
    view: Arc<View>,
}

/// A member at one moment. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Member {
    view: Arc<MemberView>,
}

impl Members {
    pub(super) const fn new(view: Arc<View>) -> Self {
        Self { view }
    }

    /// All members, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = Member> {
        self.view.members().map(Member::new)
    }

    /// The members that are alive or only suspect, in the order of their names.
    pub fn live(&self) -> impl Iterator<Item = Member> {
        self.iter().filter(Member::is_live)
    }

    /// The number of members that are alive or only suspect.
    pub fn live_count(&self) -> usize {
        self.live().count()
    }

    /// The live member with the lowest name. Nodes with the same members find the same one.
    pub fn first_live(&self) -> Option<Member> {
        self.live().next()
    }

    /// Whether this node reaches more than half of the members that it knows and that have not left.
    ///
    /// A node that has not found its cluster yet knows only itself, and is a majority of one. Prefer
    /// [`has_majority_of`](Self::has_majority_of) if the size of the cluster is known.
    pub fn has_majority(&self) -> bool {
        self.has_majority_of(self.iter().filter(|member| member.status() != MemberStatus::Left).count())
    }

    /// Whether this node reaches more than half of `size` members, itself included. Suspects do not count, so that the
    /// smaller side of a cut usually stops before the larger one takes over.
    pub fn has_majority_of(&self, size: usize) -> bool {
        self.iter().filter(|member| member.status() == MemberStatus::Alive).count() > size / 2
    }

    /// Finds a member by name, ignoring case.
    pub fn get(&self, name: &str) -> Option<Member> {
        self.view.member(name).map(Member::new)
    }

    /// The live member that is responsible for `key`; see [`owner`].
    pub fn owner(&self, key: &str) -> Option<Member> {
        owner(self.live(), key)
    }
}

/// Chooses one of `members` for `key`, by rendezvous hashing. Nodes with the same members choose the same one.
/// When a member comes or goes, only the keys of that member move.
///
/// Nodes learn of a change at slightly different times. Until then two of them can each consider itself
/// responsible for a key, or none.
pub fn owner(members: impl IntoIterator<Item = Member>, key: &str) -> Option<Member> {
    // All versions must choose the same member, so these hashes must never change.
    let seed = xxh3_64(key.as_bytes());
    let rank = |member: &Member| {
        let name = member.name().to_ascii_lowercase();
        (xxh3_64_with_seed(name.as_bytes(), seed), name)
    };
    members.into_iter().max_by_key(rank)
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Member {
    pub(super) fn new(view: &Arc<MemberView>) -> Self {
        Self { view: Arc::clone(view) }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        self.view.record.name.as_str()
    }

    /// Where it receives gossip.
    pub fn addr(&self) -> SocketAddr {
        self.view.member.addr
    }

    /// Its status.
    pub fn status(&self) -> MemberStatus {
        self.view.member.status
    }

    /// Whether it is alive or only suspect. A suspect member has not answered lately, and fails unless it does.
    pub fn is_live(&self) -> bool {
        self.status().is_live()
    }

    /// Its tags.
    pub fn tags(&self) -> &BTreeMap<String, String> {
        &self.view.record.tags
    }

    /// One of its tags.
    pub fn tag(&self, name: &str) -> Option<&str> {
        self.tags().get(name).map(String::as_str)
    }

    /// Identifies the run of the member. A later run has a greater number.
    pub fn generation(&self) -> u64 {
        self.view.member.generation.0
    }

    /// The round-trip time of this node's probes; `None` before the first measurement.
    pub fn rtt(&self) -> Option<Duration> {
        self.view.member.rtt
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.name(), self.status().as_str(), self.addr())
    }
}

/// The best group of a service, passing before warning and nearest first; see [`LookupRequest::prefers_passing`].
pub(crate) fn endpoints(view: &View, service: &str, prefers_passing: bool) -> Vec<Endpoint> {
    let mut request = LookupRequest::new(service, Some(view.scope_for(None)));
    request.near.push_str("_agent");
    request.prefers_passing = prefers_passing;
    let mut endpoints: Vec<_> = view.lookup(&request).preferred().map(|it| endpoint(&it)).collect();
    endpoints.sort_by_key(|it| it.health);
    endpoints
}

/// One instance of the best group, at random by weight.
pub(crate) fn choice(view: &View, service: &str) -> Option<Endpoint> {
    Endpoint::choose_by_weight(&endpoints(view, service, true)).cloned()
}

fn endpoint(found: &FoundInstance<'_>) -> Endpoint {
    let record = found.instance.record.unpack();
    let node = &found.node.record;
    Endpoint {
        address: if record.address.is_empty() { node.addr.ip().to_string() } else { record.address },
        port: record.port,
        node: node.name.to_string(),
        id: record.id.to_string(),
        tags: record.tags,
        meta: record.meta,
        weight: found.weight.into(),
        health: found.health,
    }
}
