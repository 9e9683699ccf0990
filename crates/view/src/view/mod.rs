//! The published view: an immutable snapshot of members and catalog.
//!
//! All queries are answered from a [`View`]. It contains the tables, their change indexes and a log of recent
//! changes. The agent's loop prepares the next view with [`ViewBuilder`], which shares all unchanged
//! structure with the previous one, and publishes it with a single pointer swap. Readers and the builder
//! never wait for each other.
//!
//! This module contains no protocol logic. The core has already decided which entries are newer, which are
//! deleted and which members are alive. It depends on [`crate::model`] only.
//!
//! # What is visible
//!
//! The catalog contains a node if the node is a member that has not left and its record is known. The records
//! of a node may arrive in any order: the builder keeps them and shows them together with the node. A failed
//! node stays in the catalog, with a critical `serfHealth` check. A node that left disappears from the
//! catalog with all its entries, but stays in the list of members.
//!
//! Values are state of a running node, so they are stricter: readers see those of members that are alive or
//! suspect. The values of a node that failed, left or announced a restart disappear at once. They come back when
//! the same run of the node returns, but a new run starts without values.
//!
//! # Change indexes
//!
//! Each publish with a visible change raises the index to the next multiple of 100.
//! The first index is the seed given at the start.
//! It is the time in Unix microseconds, so that indexes rise across restarts and stay below 2^53. Each list,
//! node and service name stores the index of its last visible change. Therefore a blocking query wakes up
//! only for changes of what it asked for. Values have no index, because no blocking query returns them.
//! [`View::values_revision`] tells whether they changed.

mod builder;
mod downtime;
mod events;
mod gone;
mod health;
mod index;
mod key_status;
mod keyed;
mod linked;
mod log;
mod lookup;
mod losses;
pub mod metrics;
mod preference;
mod protection;
mod queries;
mod reader;
mod routing;
mod sorted;
mod startup;
mod table;
#[cfg(test)]
mod tests;
mod touched;
mod values;
mod verdict;
mod zones;

pub use builder::{LastResorts, ViewBuilder, WITHDRAW_MAX};
pub use downtime::ServiceDowntime;
pub use events::{EventName, Observation, ObservationScope, ReplacedRecord};
pub use index::{INDEX_STEP, index_after};
pub use key_status::{KeyStatus, KeyWarning};
pub use keyed::{ById, ByPlace, Checks, IdSet, PlaceSet};
pub use linked::LinkedCluster;
pub use log::{CHANGES_MAX, Change, ChangeKind, ChangeLog};
pub(crate) use lookup::needs_last_resorts;
pub(crate) use lookup::writer::EXPORTED_PREFIX;
pub use lookup::{
    AddressFamily, ClusterFailover, FoundInstance, InstanceAddress, InstanceFilter, KeptLookup,
    LookupConcession, LookupRequest, LookupResult,
};
pub use losses::{
    CrashState, InstanceCrash, LossLedger, LostPrimary, OutageOrigin, ServiceCrashes, ServiceLosses,
    VanishedService,
};
pub use metrics::Exposition;
pub use preference::{InstanceRank, PreferenceScope, PreferenceSettings, ZoneCallers};
pub use protection::{ProtectedEntries, ProtectedEntry, ProtectionFault};
pub use reader::{Closed, FIRST_ANSWERS_WITHIN, ViewReader, ViewWaiter};
pub use routing::{RoutedInstance, RoutingChange, RoutingTracker, pair_instances};
pub use sorted::{Order, Sorted, Values};
pub use startup::ReadKind;
pub use table::{Check, Folded, Instance, MemberView, Node, SERF_HEALTH, Service, Substitute, fold};
pub use touched::Touched;
pub use values::Value;
pub use verdict::{CallerPlace, HostDoubt, InstanceVerdict};

pub use crate::model::{Health, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

use crate::model::protection::Protection;
use crate::model::remote_drains::{DrainId, DrainLedger};
use crate::model::{CheckStatus, KeyId, LocalState, MemberStatus, NodeKey, Rtt, UserEvent};
use gone::Gone;
use imbl::OrdMap;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use touched::TouchLog;
use values::ValueSet;

/// Maximum number of user events to keep. A further one replaces the oldest.
pub const USER_EVENTS_MAX: usize = 256;

/// The part of the agent's own status that the tables do not contain. It is published with the view, at least
/// once a second.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AgentStatus {
    /// Digest of the whole catalog. It is equal on agents with equal catalogs.
    pub root_digest: u64,
    /// Milliseconds since a peer's digest last differed from this agent's; `None` if it never did.
    pub since_difference_ms: Option<u64>,
    /// Milliseconds since the last datagram from a peer; `None` if there was none.
    pub since_heard_ms: Option<u64>,
    /// The `ip:port` that this agent advertises to others.
    pub gossip_addr: String,
    /// The agent does not have its cluster's catalog yet. Clients that act on missing
    /// entries should wait.
    pub catching_up: bool,
    /// The `ip:port` of another live node that has this node's name. Until that node leaves or fails, this
    /// agent serves its own host only.
    pub name_held_by: Option<String>,
    /// The agent is leaving the cluster.
    pub leaving: bool,
    /// What to do about datagrams that this agent cannot decrypt because it lacks their key.
    pub key_advice: Option<String>,
    /// The state of its keys.
    pub keys: KeyStatus,
    /// Timings in milliseconds and counts that the agent currently uses, by name.
    pub effective: BTreeMap<&'static str, u64>,
    /// Ages of other nodes' changes on their arrival as rumours.
    pub propagation: Durations,
    /// Delays with which the agent's loop handled its timers.
    pub loop_late: Durations,
    /// The agent's counters. Names of series are formatted on demand, because the status is copied every
    /// second but read rarely.
    pub counted: Vec<Counted>,
}

impl AgentStatus {
    /// Whether other nodes see the services of this host, and this host has the catalog of the cluster.
    pub const fn is_ready(&self) -> bool {
        !self.leaving && !self.catching_up && self.name_held_by.is_none()
    }

    /// The agent's counters, by the names of their series.
    pub fn counters(&self) -> BTreeMap<String, u64> {
        self.counted.iter().map(|counted| (counted.series(), counted.value)).collect()
    }
}

/// The current value of a counter or gauge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counted {
    /// Name of the metric.
    pub name: &'static str,
    /// Label and value that select one series of the metric.
    pub label: Option<(&'static str, &'static str)>,
    /// The value.
    pub value: u64,
}

impl Counted {
    /// Creates the value of a metric without labels.
    pub const fn new(name: &'static str, value: u64) -> Self {
        Self { name, label: None, value }
    }

    /// Creates the value of one series of a metric.
    pub const fn of(name: &'static str, label: (&'static str, &'static str), value: u64) -> Self {
        Self { name, label: Some(label), value }
    }

    /// The name of the series in the notation of Prometheus.
    fn series(&self) -> String {
        match self.label {
            Some((label, value)) => format!("{}{{{label}=\"{value}\"}}", self.name),
            None => self.name.to_owned(),
        }
    }
}

/// A histogram of durations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Durations {
    /// Upper bounds in microseconds, in ascending order, each with the cumulative number of durations.
    pub buckets: Vec<(u64, u64)>,
    /// The number of all durations.
    pub count: u64,
    /// Their sum in microseconds.
    pub sum_us: u64,
}

/// Number of members in each state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemberCounts {
    /// Members that answer probes.
    pub alive: usize,
    /// Members under suspicion.
    pub suspect: usize,
    /// Members marked failed.
    pub failed: usize,
    /// Members that left.
    pub left: usize,
}

/// An immutable snapshot of members and catalog. See the [module documentation](self).
#[derive(Debug, Clone)]
pub struct View {
    datacenter: Arc<str>,
    own: NodeKey,
    own_name: Option<Folded>,
    index: u64,
    members: OrdMap<Folded, Arc<MemberView>>,
    nodes: OrdMap<Folded, Arc<Node>>,
    services: OrdMap<Folded, Arc<Service>>,
    /// When each check that is not passing got its current status, by node and id, in milliseconds since
    /// 1970. Passing checks have no entry. This saves memory, because most checks pass.
    unhealthy_since: OrdMap<(Folded, Box<str>), u64>,
    instances: usize,
    checks: usize,
    nodes_gone: Gone,
    services_gone: Gone,
    losses: LossLedger,
    downtime: downtime::DowntimeLedger,
    /// For each service with a single writer, as long as it exists or counts as vanished.
    last_writers: imbl::OrdMap<table::Folded, crate::model::WriterReport>,
    nodes_index: u64,
    services_index: u64,
    catalog_index: u64,
    checks_index: u64,
    queries_index: u64,
    outputs_revision: u64,
    preference: PreferenceSettings,
    /// The addresses of this host. Callers from them are local.
    host_addresses: Arc<BTreeSet<IpAddr>>,
    /// `None` if this host has neither zone nor region.
    zones: Option<Arc<zones::ZoneCensus>>,
    /// The share of the live hosts that are not silent, in [`preference::SHARE_STEPS`].
    answering_share: usize,
    /// Index of the last change of these two.
    census_index: u64,
    log: ChangeLog,
    touched: TouchLog,
    local: LocalState,
    protection: Arc<Protection>,
    protected: ProtectedEntries,
    drains: DrainLedger,
    unshared_drains: Arc<[DrainId]>,
    user_events: Arc<VecDeque<Arc<UserEvent>>>,
    values: ValueSet,
    values_revision: u64,
    status: Arc<AgentStatus>,
    unsaved_keys: Arc<[KeyId]>,
    progress: startup::CatalogProgress,
    clusters: Arc<[LinkedCluster]>,
    briefly_silent: Arc<[String]>,
    /// Prepared queries by their lower-case names.
    queries: OrdMap<Folded, queries::QueryDefinitions>,
}

/// The lower-case form of a name, for lookups. Names in lower-case ASCII, the usual case, need no allocation.
fn folded(name: &str) -> Cow<'_, str> {
    let is_folded = name.bytes().all(|b| b.is_ascii() && !b.is_ascii_uppercase());
    if is_folded { Cow::Borrowed(name) } else { Cow::Owned(name.to_lowercase()) }
}

impl View {
    fn new(datacenter: String, own: NodeKey, seed: u64) -> Self {
        Self {
            datacenter: Arc::from(datacenter),
            own,
            own_name: None,
            index: seed,
            members: OrdMap::new(),
            nodes: OrdMap::new(),
            services: OrdMap::new(),
            unhealthy_since: OrdMap::new(),
            instances: 0,
            checks: 0,
            nodes_gone: Gone::new(seed),
            services_gone: Gone::new(seed),
            losses: LossLedger::default(),
            downtime: downtime::DowntimeLedger::default(),
            last_writers: imbl::OrdMap::new(),
            nodes_index: seed,
            services_index: seed,
            catalog_index: seed,
            checks_index: seed,
            queries_index: seed,
            outputs_revision: 0,
            preference: PreferenceSettings::default(),
            host_addresses: Arc::default(),
            zones: None,
            answering_share: preference::SHARE_STEPS,
            census_index: 0,
            log: ChangeLog::new(seed),
            touched: TouchLog::new(seed),
            local: LocalState::default(),
            protection: Arc::default(),
            protected: ProtectedEntries::new(),
            drains: DrainLedger::default(),
            unshared_drains: Arc::default(),
            user_events: Arc::default(),
            values: ValueSet::new(),
            values_revision: 0,
            status: Arc::new(AgentStatus::default()),
            unsaved_keys: Arc::default(),
            progress: startup::CatalogProgress::default(),
            clusters: Arc::from([]),
            briefly_silent: Arc::from([]),
            queries: OrdMap::new(),
        }
    }

    /// The cluster's name, which Consul's dialect calls datacenter.
    pub fn datacenter(&self) -> &str {
        &self.datacenter
    }

    /// All remote drains, even if their host is absent.
    pub const fn drains(&self) -> &DrainLedger {
        &self.drains
    }

    /// The drains that this agent has begun or ended, until another member republishes that.
    pub fn unshared_drains(&self) -> &[DrainId] {
        &self.unshared_drains
    }

    /// Index of the last publish with a visible change; never 0.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// All members in the order of their lower-case names, including those that left.
    pub fn members(&self) -> impl Iterator<Item = &Arc<MemberView>> {
        self.members.values()
    }

    /// Number of members, including those that left.
    pub fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Finds a member by name, ignoring case.
    pub fn member(&self, name: &str) -> Option<&Arc<MemberView>> {
        self.members.get(&*folded(name))
    }

    /// This node as a member; `None` until it has published its own record.
    pub fn own_member(&self) -> Option<&Arc<MemberView>> {
        self.members.get(&**self.own_name.as_ref()?)
    }

    /// The round-trip time between two members: measured by this agent if possible, else estimated from their
    /// coordinates.
    pub fn rtt_between(&self, a: &MemberView, b: &MemberView) -> Option<Rtt> {
        Rtt::between(self.own, &a.member, &b.member)
    }

    /// Number of members in each state.
    pub fn member_counts(&self) -> MemberCounts {
        let mut counts = MemberCounts::default();
        for member in self.members.values() {
            match member.member.status {
                MemberStatus::Alive => counts.alive += 1,
                MemberStatus::Suspect => counts.suspect += 1,
                MemberStatus::Failed => counts.failed += 1,
                MemberStatus::Left => counts.left += 1,
            }
        }
        counts
    }

    /// All nodes of the catalog in the order of their lower-case names.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Finds a node by name, ignoring case.
    pub fn node(&self, name: &str) -> Option<&Arc<Node>> {
        self.nodes.get(&*folded(name))
    }

    /// Finds a node by the first characters (at least 2) of its identifier, written as a UUID. Returns `None`
    /// if no node or several nodes match.
    pub fn node_by_id_prefix(&self, prefix: &str) -> Option<&Arc<Node>> {
        let plausible = prefix.len() >= 2
            && prefix.len() <= 36
            && prefix.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-');
        if !plausible {
            return None;
        }
        let prefix = prefix.to_ascii_lowercase();
        let mut matching = self.nodes.values().filter(|n| n.record.id.to_string().starts_with(&prefix));
        let first = matching.next()?;
        matching.next().is_none().then_some(first)
    }

    /// All services in the order of their lower-case names.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// Number of service names.
    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    /// Finds a service by name, ignoring case.
    pub fn service(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.get(&*folded(name))
    }

    /// Number of instances of a service.
    pub fn size_of(&self, service: &str) -> usize {
        self.service(service).map_or(0, |service| service.instances.len())
    }

    /// The instances of a service with their nodes, in the order of node name and id.
    pub fn instances_of(&self, name: &str) -> impl Iterator<Item = (&Arc<Node>, &Arc<Instance>)> {
        self.service(name).into_iter().flat_map(|service| {
            service.instances.values().map(|instance| {
                let node = self.nodes.get(&**instance.node).expect("an instance is shown only with its node");
                (node, instance)
            })
        })
    }

    /// When this agent learned the current status of a check of `node`, in milliseconds since 1970 by its own
    /// clock. `None` if the check is passing.
    pub fn trouble_since(&self, node: &Node, check: &Check) -> Option<u64> {
        if check.record.status() == CheckStatus::Passing {
            return None;
        }
        self.unhealthy_since.get(&(Folded::clone(&node.folded), check.record.id().into())).copied()
    }

    /// Number of instances.
    pub fn instance_count(&self) -> usize {
        self.instances
    }

    /// Number of checks, including one `serfHealth` check per node.
    pub fn check_count(&self) -> usize {
        self.checks + self.nodes.len()
    }

    /// Index of the list of nodes. It covers which nodes exist, and their records.
    pub fn nodes_index(&self) -> u64 {
        self.nodes_index
    }

    /// Index of the list of service names with their tags. As in Consul, it rises whenever an instance is added, changed or
    /// removed, because gateways read the instances again only then.
    pub fn services_index(&self) -> u64 {
        self.services_index
    }

    /// Index of all instances and nodes, without checks.
    pub fn catalog_index(&self) -> u64 {
        self.catalog_index
    }

    /// Index of the list of checks. It also rises when silence can change the result of a lookup.
    pub fn checks_index(&self) -> u64 {
        self.checks_index
    }

    /// A number that rises when the output of any check changes.
    pub fn outputs_revision(&self) -> u64 {
        self.outputs_revision
    }

    /// The same for the checks in answers about one service.
    pub fn outputs_revision_of(&self, service: &str) -> u64 {
        self.service(service).map_or(0, |service| service.outputs_revision)
    }

    /// Index of one service name. It covers the instances, their checks and their nodes. An absent name has
    /// an index too: that of its removal, or an older one.
    pub fn service_index(&self, name: &str) -> u64 {
        let name = folded(name);
        match self.services.get(&*name) {
            Some(service) => service.index,
            None => self.services_gone.get(&name).index,
        }
    }

    /// Index of one node and everything on it. An absent name has an index too.
    pub fn node_index(&self, name: &str) -> u64 {
        let name = folded(name);
        match self.nodes.get(&*name) {
            Some(node) => node.index,
            None => self.nodes_gone.get(&name).index,
        }
    }

    /// The services and nodes whose index may have risen since the view with this index. `None` if these were too many:
    /// then it can be any of them.
    pub fn touched_after(&self, index: u64) -> Option<impl Iterator<Item = &Touched>> {
        self.touched.after(index)
    }

    /// The log of recent changes.
    pub fn log(&self) -> &ChangeLog {
        &self.log
    }

    /// [`Change::service_sequence`] of the newest change of a service. Absent services have one too.
    pub fn service_sequence(&self, name: &str) -> u64 {
        let name = folded(name);
        match self.services.get(&*name) {
            Some(service) => service.sequence,
            None => self.services_gone.get(&name).sequence,
        }
    }

    /// The registrations of this host, with check output and TTL deadlines.
    pub fn local(&self) -> &LocalState {
        &self.local
    }

    /// User events addressed to this node, oldest first.
    pub fn user_events(&self) -> impl DoubleEndedIterator<Item = &Arc<UserEvent>> {
        self.user_events.iter()
    }

    /// The keys that this agent accepts, the primary one first. Its record omits those that it has not saved.
    pub fn own_keys(&self) -> Vec<KeyId> {
        let mut keys = self.own_member().and_then(|own| own.record.keys()).unwrap_or_default();
        keys.extend(self.unsaved_keys.iter().filter(|id| !keys.contains(id)).collect::<Vec<_>>());
        keys
    }

    /// The status of the agent itself.
    pub fn status(&self) -> &AgentStatus {
        &self.status
    }
}
