//! The values in a view: members, nodes, services, instances and checks.
//!
//! They are plain values that share structure with earlier and later views. Only [`super::ViewBuilder`] changes
//! the tables.

use super::builder::AgentState;
use super::health::VerdictCounts;
use super::keyed::{Checks, IdSet, PlaceSet};
use super::lookup::evidence::Substitutes;
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{
    ALL_INSTANCES_KEY, CheckId, CheckRecord, CheckStatus, Health, InstanceCause, LISTENER_CHECK_PREFIX,
    Member, NodeKey, NodeRecord, PackedCheck, PackedService, SINGLE_WRITER_KEY, ServiceHealth, ServiceName,
};
use imbl::OrdMap;
use std::sync::Arc;

/// A name in lower case. It is the key of tables that ignore case.
pub type Folded = Arc<str>;

/// Id of the check that every node has. It reports whether the node's agent is alive.
pub const SERF_HEALTH: &str = "serfHealth";

/// The lower-case form of the name of a service or node.
pub fn fold(name: &str) -> Folded {
    Arc::from(name.to_lowercase())
}

/// A member whose name is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// The state from membership. `status` is also `left` if only the node's record says so.
    pub member: Member,
    /// The record that the node publishes about itself.
    pub record: Arc<NodeRecord>,
    /// When this agent learned of its status, in milliseconds since 1970 by its clock.
    pub since_unix_ms: u64,
}

impl MemberView {
    /// Whether the difference to `other` is a visible change. Round-trip times, coordinates and refutations
    /// are not.
    pub(super) fn differs_visibly(&self, other: &Self) -> bool {
        self.member.status != other.member.status
            || self.member.addr != other.member.addr
            || self.member.generation != other.member.generation
            || self.member.flapping != other.member.flapping
            || self.member.restarting != other.member.restarting
            || self.member.open_ports != other.member.open_ports
            || self.member.silence != other.member.silence
            || self.record != other.record
    }
}

/// A check with its change indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The check.
    pub record: PackedCheck,
    /// Index of the change that made it visible.
    pub create_index: u64,
    /// Index of its last visible change.
    pub modify_index: u64,
}

impl Check {
    /// The health that results from this check.
    pub fn health(&self) -> Health {
        Health::of_check(self.record.id(), self.record.status())
    }

    /// Whether its heartbeats have stopped. Other kinds of checks can have any output, because their servers write it.
    pub(super) fn has_expired(&self) -> bool {
        if self.record.status() != CheckStatus::Critical {
            return false;
        }
        let record = self.record.read();
        record.kind == "ttl" && record.output.starts_with(TTL_EXPIRED)
    }

    /// Whether it has been critical ever since it was added.
    fn has_never_passed(&self) -> bool {
        self.health() == Health::Critical
            && self.create_index == self.modify_index
            && !self.is_veto()
            && !self.record.id().starts_with(LISTENER_CHECK_PREFIX)
    }

    /// Creates a `serfHealth` check.
    pub(super) fn serf(status: CheckStatus, output: &str, create_index: u64, modify_index: u64) -> Self {
        let id = CheckId::new(SERF_HEALTH).expect("the id is short and printable");
        let (name, output) = ("Serf Health Status".to_owned(), output.to_owned());
        let record = CheckRecord { name, output, ..CheckRecord::new(id, None, status) };
        Self { record: PackedCheck::new(&record), create_index, modify_index }
    }
}

/// A service instance with its own checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The instance.
    pub record: PackedService,
    /// The lower-case name of the node, shared by all its instances. `Arc<Folded>` is half the size of
    /// `Folded`.
    pub node: Arc<Folded>,
    /// The checks of the instance. Those of its node affect its health as well; see [`Node::checks`].
    pub checks: Checks,
    /// Index of the change that made it visible.
    pub create_index: u64,
    /// Index of its last visible change, without its checks.
    pub modify_index: u64,
}

impl Instance {
    /// Whether it has got through its start, and still sends its heartbeats. Only such an instance can crash or replace a crash.
    pub(super) fn is_established(&self) -> bool {
        !self.checks.values().any(|check| check.has_never_passed() || check.has_expired())
    }
}

/// Replaces the `serfHealth` check for one instance while the agent of its node does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Substitute {
    /// The check.
    pub check: Check,
    /// Why the instance is only a last resort. `None` if its port shows that it works.
    pub last_resort: Option<InstanceCause>,
}

/// A node of the catalog: alive, suspect or failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Represents the node's name.
    pub key: NodeKey,
    /// The record that the node publishes about itself.
    pub record: Arc<NodeRecord>,
    /// The `serfHealth` check, derived from membership. It is not in `checks`.
    pub serf: Check,
    /// The node keeps failing and coming back. Answers prefer the instances of other nodes.
    pub flapping: bool,
    /// The state of its agent, as far as it matters for the instances.
    pub(super) agent: AgentState,
    /// What replaces `serf` for single instances.
    pub(super) substitutes: Option<Arc<Substitutes>>,
    /// It has failed, and is one of many hosts that come and go.
    pub is_gone: bool,
    /// The other checks of the node itself.
    pub checks: IdSet<Check>,
    /// The instances on the node.
    pub instances: IdSet<Arc<Instance>>,
    /// The lower-case name of the node, shared with its instances.
    pub(super) folded: Arc<Folded>,
    /// Index of the change that made it visible.
    pub create_index: u64,
    /// Index of the last visible change of its record.
    pub modify_index: u64,
    /// Index of the last visible change of anything on the node.
    pub index: u64,
    /// Index of the last change of its silence, or 0.
    pub silence_index: u64,
}

impl Node {
    /// The checks of the node itself, starting with `serfHealth`.
    pub fn node_checks(&self) -> impl Iterator<Item = &Check> {
        std::iter::once(&self.serf).chain(self.checks.values())
    }

    /// Health of the node itself.
    pub fn health(&self) -> Health {
        Health::worst(self.node_checks().map(|c| c.health()))
    }

    /// The worst check of an instance and its node, which Consul's API and the streams show. A last resort counts as critical.
    /// Only the [verdict](super::View::verdict) says whether the instance is usable.
    pub fn instance_health(&self, instance: &Instance) -> Health {
        Health::worst(self.checks_for(instance, false).chain(instance.checks.values()).map(Check::health))
    }
}

/// All instances with the same service name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The name, in the spelling of the first instance.
    pub name: ServiceName,
    /// The instances, by lower-case node name and id.
    pub instances: PlaceSet,
    /// Number of instances with each tag.
    pub tags: OrdMap<String, usize>,
    /// Index of the last visible change of the instances, their checks or their nodes.
    pub index: u64,
    /// Number of changes logged under this name; see [`super::Change::service_sequence`].
    pub sequence: u64,
    /// [`super::View::outputs_revision`] when the output of a check of an instance or its node last changed.
    pub(super) outputs_revision: u64,
    /// Index at which the node of an instance last fell silent, answered again, or came to count as gone.
    pub(super) silence_index: u64,
    /// Number of instances that ask for all instances to be returned.
    pub(super) asking_for_all: usize,
    /// Number of instances with the option `single_writer`.
    pub(super) single_writers: usize,
    /// Whether there were any at the last publish.
    pub(super) may_have_vetoes: bool,
    /// These three are set at each publish.
    pub(super) verdicts: VerdictCounts,
    pub(super) health: ServiceHealth,
    pub(super) health_since_ms: u64,
}

impl Service {
    pub(super) fn new(name: ServiceName, sequence: u64) -> Self {
        Self {
            name,
            instances: PlaceSet::new(),
            tags: OrdMap::new(),
            index: 0,
            sequence,
            outputs_revision: 0,
            silence_index: 0,
            asking_for_all: 0,
            single_writers: 0,
            may_have_vetoes: false,
            verdicts: VerdictCounts::default(),
            health: ServiceHealth::Healthy,
            health_since_ms: 0,
        }
    }

    pub(super) fn put(&mut self, instance: &Arc<Instance>, stamp: u64) {
        self.instances.insert(Arc::clone(instance));
        self.index = stamp;
    }

    /// Adds `record` to the counts.
    pub(super) fn count(&mut self, record: &PackedService) {
        self.asking_for_all += usize::from(has_option(record, ALL_INSTANCES_KEY));
        self.single_writers += usize::from(has_option(record, SINGLE_WRITER_KEY));
        for tag in record.tags() {
            match self.tags.get_mut(tag) {
                Some(count) => *count += 1,
                None => {
                    self.tags.insert(tag.to_owned(), 1);
                }
            }
        }
    }

    /// Removes `record` from the counts.
    pub(super) fn discount(&mut self, record: &PackedService) {
        self.asking_for_all -= usize::from(has_option(record, ALL_INSTANCES_KEY));
        self.single_writers -= usize::from(has_option(record, SINGLE_WRITER_KEY));
        for tag in record.tags() {
            let Some(count) = self.tags.get_mut(tag) else { continue };
            *count -= 1;
            if *count == 0 {
                self.tags.remove(tag);
            }
        }
    }
}

fn has_option(record: &PackedService, key: &str) -> bool {
    record.meta(key) == Some("true")
}
