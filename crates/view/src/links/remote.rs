//! The view of a linked cluster, for local applications that look up its services.
//!
//! The same code builds the local cluster's view, so lookups behave the same in both. Most hosts never query another
//! cluster. So a view is built on demand, from the imported entries that every agent has, and is dropped when idle.

use crate::model::protection::Protection;
use crate::model::{
    CatalogState, CheckId, CheckRecord, ClusterPart, Generation, InstanceId, Instant, Member, MemberStatus,
    NodeKey, NodeRecord, PackedCheck, PackedService, Version,
};
use crate::view::{AgentStatus, PreferenceSettings, View, ViewBuilder, ViewReader};
use crate::wire::linked::{LinkedCheck, LinkedInstance, LinkedKey, LinkedNode, LinkedService, decode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The generation of all nodes in the view, because clusters do not export generations.
const GENERATION: Generation = Generation(1);

/// The node of an instance, and the instance's id.
type InstanceKey = (NodeKey, InstanceId);

/// A node or an instance in the view.
#[derive(Default)]
struct RemoteEntry {
    /// The entries that describe this node or instance, which is removed with the last of them.
    sources: BTreeSet<LinkedKey>,
    checks: BTreeSet<CheckId>,
}

pub(super) struct Remote {
    builder: ViewBuilder,
    reader: ViewReader,
    /// What each entry describes.
    entries: BTreeMap<LinkedKey, (BTreeSet<NodeKey>, BTreeSet<InstanceKey>)>,
    nodes: BTreeMap<NodeKey, (RemoteEntry, Member)>,
    instances: BTreeMap<InstanceKey, RemoteEntry>,
    /// Number of instances that the cluster has of each service, by lower-case name.
    totals: BTreeMap<Arc<str>, usize>,
    /// Whether nothing counts as passing, because the cluster has been silent for too long.
    is_stale: bool,
    pub(super) protection: Arc<Protection>,
    pub(super) state: CatalogState,
    pub(super) used_at: Instant,
}

impl Remote {
    /// An empty view. `seed` is its first index, as for [`ViewBuilder::new`].
    pub(super) fn new(cluster: &str, preference: PreferenceSettings, seed: u64, now: Instant) -> Self {
        // No node has this key, so readers are on none of the nodes.
        let (mut builder, reader) = ViewBuilder::new(cluster.to_owned(), NodeKey(0), seed);
        builder.set_preference(preference);
        // Last resorts would never expire here, and would depend on whether this view existed when their node failed.
        builder.set_withdraw_max(100);
        builder.ignore_losses();
        Self {
            builder,
            reader,
            entries: BTreeMap::new(),
            nodes: BTreeMap::new(),
            instances: BTreeMap::new(),
            totals: BTreeMap::new(),
            is_stale: false,
            protection: Arc::default(),
            state: CatalogState::Searching,
            used_at: now,
        }
    }

    /// Reads the view.
    pub(super) fn reader(&self) -> ViewReader {
        self.reader.clone()
    }

    /// The view as it was last published.
    pub(super) fn view(&self) -> Arc<View> {
        self.reader.load()
    }

    /// Sets how long the cluster has been silent, in milliseconds.
    pub(super) fn set_silent(&mut self, silent_ms: u64) {
        self.builder.set_status(AgentStatus { since_heard_ms: Some(silent_ms), ..AgentStatus::default() });
    }

    /// Sets the time of the following changes.
    pub(super) fn set_clock(&mut self, unix_ms: u64) {
        self.builder.set_clock(unix_ms);
    }

    /// Makes all changes since the last call visible. `unix_ms` is the wall clock, in milliseconds since 1970.
    pub(super) fn publish(&mut self, unix_ms: u64) {
        self.set_clock(unix_ms);
        self.builder.publish();
    }

    /// Readers do not get the view before it is partial or complete, so it shows only these two states.
    pub(super) fn set_state(&mut self, state: CatalogState, unix_ms: u64) {
        if std::mem::replace(&mut self.state, state) != state && state.is_ready() {
            self.builder.set_catalog_state(state, Vec::new());
            self.publish(unix_ms);
        }
    }

    /// All entries were applied again under the current rules.
    pub(super) fn end_judging(&mut self) {
        if self.protection.enforces_any() {
            self.builder.clear_log();
        }
    }

    pub(super) fn service_count(&self) -> usize {
        self.totals.len()
    }

    /// Whether nothing about the cluster has arrived.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the published view has all of `part` that the cluster has.
    pub(super) fn has_all_of(&self, part: &ClusterPart) -> bool {
        match part {
            ClusterPart::Nodes => self.entries.keys().any(|key| matches!(key, LinkedKey::Node(..))),
            ClusterPart::Service(name) => {
                let total = self.totals.get(name).copied().unwrap_or_default();
                self.view().instances_of(name).count() >= total || self.protection.hides_linked(name)
            }
        }
    }

    /// Applies an imported entry, or its deletion. A malformed entry counts as deleted.
    pub(super) fn apply(&mut self, key: &LinkedKey, body: Option<&[u8]>) {
        let (mut nodes, mut instances) = (Vec::<LinkedNode>::new(), Vec::<LinkedInstance>::new());
        match key {
            LinkedKey::Service(_, name) => {
                let service = body.and_then(|body| decode::<LinkedService>(body).ok());
                match service {
                    Some(service) => {
                        self.totals.insert(Arc::clone(name), service.total());
                        instances = service.instances;
                    }
                    None => {
                        self.totals.remove(name);
                    }
                }
            }
            LinkedKey::Instance(..) => instances.extend(body.and_then(|body| decode(body).ok())),
            LinkedKey::Node(..) => nodes.extend(body.and_then(|body| decode(body).ok())),
            LinkedKey::Speaker | LinkedKey::State(_) | LinkedKey::Wanted(..) | LinkedKey::Silence(_) => {
                return;
            }
        }
        let mut described = (BTreeSet::new(), BTreeSet::new());
        described.0.extend(nodes.iter().filter_map(|node| self.put_node(key, node, None)));
        for instance in &instances {
            let of_node = instance.checks.iter().filter(|check| check.is_of_node);
            let Some(node) = self.put_node(key, &instance.node, Some(&of_node.collect::<Vec<_>>())) else {
                continue;
            };
            described.0.insert(node);
            described.1.extend(self.put_instance(key, node, instance));
        }
        let has_any = !described.0.is_empty();
        let (old_nodes, old_instances) = self.entries.remove(key).unwrap_or_default();
        old_instances
            .difference(&described.1)
            .for_each(|instance_key| self.release_instance(key, instance_key));
        old_nodes.difference(&described.0).for_each(|node| self.release_node(key, *node));
        if has_any {
            self.entries.insert(key.clone(), described);
        }
    }

    /// Sets whether everything counts as critical, because the cluster has been silent for too long.
    pub(super) fn set_stale(&mut self, is_stale: bool) {
        if std::mem::replace(&mut self.is_stale, is_stale) != is_stale {
            for (_, member) in self.nodes.values() {
                self.builder.set_member(visible_member(member, is_stale));
            }
        }
    }

    fn put_node(
        &mut self,
        source: &LinkedKey,
        node: &LinkedNode,
        checks: Option<&[&LinkedCheck]>,
    ) -> Option<NodeKey> {
        let record: NodeRecord = node.node().ok()?;
        let key = record.name.key();
        let status = if node.is_alive { MemberStatus::Alive } else { MemberStatus::Failed };
        let member = Member::new(key, GENERATION, status, record.addr);
        let is_stale = self.is_stale;
        let (known, last) = self.nodes.entry(key).or_insert_with(|| (RemoteEntry::default(), member.clone()));
        known.sources.insert(source.clone());
        *last = member.clone();
        self.builder.set_member(visible_member(&member, is_stale));
        self.builder.set_node(key, Some((GENERATION, Version(1), record)));
        if let Some(checks) = checks {
            put_checks(&mut self.builder, key, None, known, checks);
        }
        Some(key)
    }

    fn put_instance(
        &mut self,
        source: &LinkedKey,
        node: NodeKey,
        instance: &LinkedInstance,
    ) -> Option<InstanceKey> {
        let record = instance.service().ok().filter(|record| !self.protection.hides_linked(record.name()))?;
        self.builder.put_service(node, record);
        let instance_key = (node, instance.id.clone());
        let known = self.instances.entry(instance_key.clone()).or_default();
        known.sources.insert(source.clone());
        let own: Vec<&LinkedCheck> = instance.checks.iter().filter(|check| !check.is_of_node).collect();
        put_checks(&mut self.builder, node, Some(&instance.id), known, &own);
        Some(instance_key)
    }

    fn release_instance(&mut self, source: &LinkedKey, instance_key: &InstanceKey) {
        let Some(known) = self.instances.get_mut(instance_key) else { return };
        known.sources.remove(source);
        if known.sources.is_empty() {
            put_checks(&mut self.builder, instance_key.0, Some(&instance_key.1), known, &[]);
            self.instances.remove(instance_key);
        }
        // Another entry may still describe this instance, under an unprotected name.
        let is_hidden = |record: PackedService| self.protection.hides_linked(record.name());
        if !self.instances.contains_key(instance_key)
            || self.builder.record_of(instance_key.0, &instance_key.1).is_some_and(is_hidden)
        {
            self.builder.remove_service(instance_key.0, &instance_key.1);
        }
    }

    fn release_node(&mut self, source: &LinkedKey, node: NodeKey) {
        let Some((known, _)) = self.nodes.get_mut(&node) else { return };
        known.sources.remove(source);
        if known.sources.is_empty() {
            put_checks(&mut self.builder, node, None, known, &[]);
            self.nodes.remove(&node);
            self.builder.set_node(node, None);
            self.builder.remove_member(node);
        }
    }
}

/// What readers see of a member.
fn visible_member(member: &Member, is_stale: bool) -> Member {
    let status = if is_stale { MemberStatus::Failed } else { member.status };
    Member { status, ..member.clone() }
}

/// Replaces the checks of a node or of one of its instances.
///
/// Several instances of a node can have a check with the same id. While an agent is down, each of its excluded instances
/// has `shoal:agent`. And if a check moves, the entry of its new instance can arrive before the old one is updated.
fn put_checks(
    builder: &mut ViewBuilder,
    node: NodeKey,
    instance: Option<&InstanceId>,
    known: &mut RemoteEntry,
    checks: &[&LinkedCheck],
) {
    let mut ids = BTreeSet::new();
    for check in checks {
        let Ok(id) = CheckId::new(&check.id) else { continue };
        let record = CheckRecord::new(id.clone(), instance.cloned(), check.status());
        let record = CheckRecord { name: check.name.clone(), ..record };
        builder.put_scoped_check(node, PackedCheck::new(&record));
        ids.insert(id);
    }
    for id in known.checks.difference(&ids) {
        builder.delete_scoped_check(node, id.as_str(), instance.map(InstanceId::as_str));
    }
    known.checks = ids;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckStatus, Health, NodeId, NodeName, ServiceName, ServiceRecord};
    use std::net::SocketAddr;

    fn instance(node: &str, id: &str, status: CheckStatus) -> LinkedInstance {
        let addr = SocketAddr::from(([10, 0, 0, 1], 7946));
        let node = NodeRecord::new(NodeName::new(node).expect("valid"), NodeId([1; 16]), addr);
        let service =
            ServiceRecord::new(InstanceId::new(id).expect("valid"), ServiceName::new("Web").expect("valid"));
        let check = LinkedCheck::new(format!("service:{id}"), "up".to_owned(), status, false);
        let of_node = LinkedCheck::new("disk".to_owned(), "disk".to_owned(), CheckStatus::Passing, true);
        LinkedInstance::new(LinkedNode::new(&node, true), service, vec![of_node, check])
    }

    fn service(total: u32, instances: Vec<LinkedInstance>) -> Vec<u8> {
        let name = ServiceName::new("Web").expect("valid");
        let (tags, weight) = (Vec::new(), total);
        let service =
            LinkedService { name, passing: total, warning: 0, critical: 0, weight, tags, instances };
        crate::wire::linked::encode(&service)
    }

    #[test]
    fn failed_nodes_leave_no_last_resorts() {
        let mut remote = Remote::new("eu", PreferenceSettings::default(), 1, Instant::START);
        let instances = ["n1", "n2", "n3"].map(|node| instance(node, "a", CheckStatus::Passing));
        remote.apply(&LinkedKey::Service("eu".into(), "web".into()), Some(&service(3, instances.to_vec())));
        remote.set_stale(true);
        assert_eq!(seen(&mut remote).len(), 3);
        assert_eq!(remote.view().substitute_counts(), (0, 0));
    }

    fn seen(remote: &mut Remote) -> Vec<(String, String, Health)> {
        remote.publish(1);
        let view = remote.view();
        view.instances_of("web")
            .map(|(node, it)| {
                (node.record.name.to_string(), it.record.id().to_owned(), node.instance_health(it))
            })
            .collect()
    }

    #[test]
    fn instances_stay_as_long_as_an_entry_describes_them() {
        let mut remote = Remote::new("eu", PreferenceSettings::default(), 1, Instant::START);
        let summary = LinkedKey::Service("eu".into(), "web".into());
        let single = |at| LinkedKey::Instance("eu".into(), "web".into(), at);
        let web = ClusterPart::Service("web".into());
        let one = || instance("n1", "a", CheckStatus::Passing);
        let two = || instance("n2", "b", CheckStatus::Critical);
        remote.apply(&summary, Some(&service(2, vec![one()])));
        let first = ("n1".to_owned(), "a".to_owned(), Health::Passing);
        assert_eq!(seen(&mut remote), std::slice::from_ref(&first));
        assert!(!remote.has_all_of(&web), "one of two");
        remote.apply(&single(1), Some(&crate::wire::linked::encode(&one())));
        remote.apply(&single(2), Some(&crate::wire::linked::encode(&two())));
        let second = ("n2".to_owned(), "b".to_owned(), Health::Critical);
        assert_eq!(seen(&mut remote), [first.clone(), second.clone()]);
        assert!(remote.has_all_of(&web));
        remote.apply(&summary, Some(&service(2, vec![two()])));
        assert_eq!(seen(&mut remote), [first, second.clone()], "an entry of its own describes the first");
        remote.apply(&single(1), None);
        assert_eq!(seen(&mut remote), [second]);
        remote.apply(&single(2), None);
        remote.apply(&summary, None);
        assert_eq!(seen(&mut remote), []);
        assert_eq!(
            (remote.view().node_count(), remote.view().check_count()),
            (0, 0),
            "nothing is left behind"
        );
    }

    #[test]
    fn nothing_passes_in_a_cluster_that_was_silent_for_too_long() {
        let mut remote = Remote::new("eu", PreferenceSettings::default(), 1, Instant::START);
        let key = LinkedKey::Service("eu".into(), "web".into());
        remote.apply(&key, Some(&service(1, vec![instance("n1", "a", CheckStatus::Passing)])));
        remote.set_stale(true);
        assert_eq!(seen(&mut remote)[0].2, Health::Critical);
        remote.set_stale(false);
        assert_eq!(seen(&mut remote)[0].2, Health::Passing);
    }
}
