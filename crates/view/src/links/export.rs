//! Describes the services and nodes of this cluster for others.
//!
//! For each service, a linked cluster gets a summary: the instance counts by health, and a sample of the most preferred
//! instances. That is enough to choose a cluster and to send it the first requests. All instances are exported only
//! while a host in that cluster subscribes to the service.

use crate::model::{
    ALL_INSTANCES_KEY, CheckStatus, Health, InstanceCause, NodeKey, PRIORITY_KEY, SINGLE_WRITER_KEY,
    Usability,
};
use crate::view::{
    CallerPlace, Check, EXPORTED_PREFIX, Instance, InstanceVerdict, Node, View, needs_last_resorts,
};
use crate::wire::linked::{LinkedCheck, LinkedInstance, LinkedNode, LinkedService, encode};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Instances in the description of a service.
const SAMPLE_MAX: usize = 4;
/// Size up to which instances are added to a description, in bytes. Larger entries are not sent at once, but
/// fetched by their receivers.
const SAMPLE_BYTES_MAX: usize = 800;
/// Tags in the description of a service.
const TAGS_MAX: usize = 32;
/// Largest description of an instance, in bytes. One that is larger is described without its metadata.
const INSTANCE_BYTES_MAX: usize = 12 * 1024;
/// ID of the synthetic check on an instance whose agent and port are both unresponsive.
const AGENT_CHECK: &str = "shoal:agent";

/// The services that a cluster may see.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exports(Vec<String>);

impl Exports {
    /// Allows services by name, ignoring case. A `*` at the end of a name stands for any further characters.
    pub fn new(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().map(|name| name.to_lowercase()).collect())
    }

    /// The names, in lower case.
    pub fn names(&self) -> &[String] {
        &self.0
    }

    /// Whether the cluster may see the service with this lower-case name.
    pub fn allows(&self, service: &str) -> bool {
        self.0.iter().any(|name| match name.strip_suffix('*') {
            Some(start) => service.starts_with(start),
            None => name == service,
        })
    }
}

/// Identifies an instance within its service. Every host computes the same hash.
fn instance_hash(node: &Node, instance: &Instance) -> u64 {
    xxh3_64_with_seed(instance.record.id_bytes(), node.key.0)
}

/// It is the same on every gateway, because the callers of another cluster are on none of this cluster's hosts.
fn verdict_for_links(node: &Node, instance: &Instance) -> InstanceVerdict {
    InstanceVerdict::new(node, instance, CallerPlace::OtherHost)
}

/// Whether a lookup without conditions needs the last resorts of a service.
fn uses_last_resorts(view: &View, name: &str) -> bool {
    let all = view.instances_of(name);
    let all = Vec::from_iter(all.map(|(node, it)| (verdict_for_links(node, it), it.record.priority())));
    let with = |usability| all.iter().filter(move |(verdict, _)| verdict.usability() == usability);
    needs_last_resorts(
        with(Usability::LastResort).map(|(_, priority)| *priority),
        with(Usability::Usable).map(|(verdict, priority)| (verdict.health(false), *priority)),
    )
}

/// Describes a service. `None` if there is none.
pub(super) fn service(view: &View, name: &str) -> Option<LinkedService> {
    let service = view.service(name)?;
    let last_resort = uses_last_resorts(view, name);
    let mut described = LinkedService {
        name: service.name.clone(),
        passing: 0,
        warning: 0,
        critical: 0,
        weight: 0,
        tags: service.tags.keys().take(TAGS_MAX).cloned().collect(),
        instances: Vec::new(),
    };
    // The sample, most preferred first.
    let mut sample = Vec::new();
    for (node, instance) in view.instances_of(name) {
        let verdict = verdict_for_links(node, instance);
        let health = verdict.health(last_resort);
        let weight = instance.record.read().weights.passing;
        match health {
            Health::Passing => {
                described.passing += 1;
                described.weight = described.weight.saturating_add(weight.into());
            }
            Health::Warning => described.warning += 1,
            Health::Critical | Health::Maintenance => described.critical += 1,
        }
        // One instance in conflict is enough to show the conflict.
        let is_excluded = !health.is_usable() || verdict.barred_by.is_some();
        let usability =
            (is_excluded, verdict.cause != Some(InstanceCause::Conflict), instance.record.priority(), health);
        let rank = (usability, node.flapping, u16::MAX - weight, instance_hash(node, instance));
        let at = sample.partition_point(|(other, _, _)| *other < rank);
        if at < SAMPLE_MAX {
            sample.insert(at, (rank, node, instance));
            sample.truncate(SAMPLE_MAX);
        }
    }
    let mut size = encode(&described).len();
    for (_, node, instance) in sample {
        let instance = describe(node, instance, last_resort);
        size += encode(&instance).len();
        if size > SAMPLE_BYTES_MAX && !described.instances.is_empty() {
            break;
        }
        described.instances.push(instance);
    }
    Some(described)
}

/// Describes all instances of a service, each with its [`instance_hash`].
pub(super) fn instances<'a>(
    view: &'a View,
    name: &'a str,
) -> impl Iterator<Item = (u64, LinkedInstance)> + 'a {
    let last_resort = uses_last_resorts(view, name);
    view.instances_of(name)
        .map(move |(node, instance)| (instance_hash(node, instance), describe(node, instance, last_resort)))
}

/// Describes all nodes.
pub(super) fn nodes(view: &View) -> impl Iterator<Item = (NodeKey, LinkedNode)> + '_ {
    view.nodes().map(|node| (node.key, LinkedNode::new(&node.record, is_reachable(node))))
}

/// Whether the node's agent responds, or port checks by other members reach its instances.
fn is_reachable(node: &Node) -> bool {
    node.serf.record.status() == CheckStatus::Passing || node.accepts_connections()
}

/// What a check applies to.
#[derive(PartialEq, Eq)]
enum CheckSubject {
    Node,
    Instance,
}

fn describe(node: &Node, instance: &Instance, last_resort: bool) -> LinkedInstance {
    let check = |check: &Check, subject: CheckSubject| {
        let record = check.record.read();
        let prefix = if check.is_veto() { EXPORTED_PREFIX } else { "" };
        let is_of_node = subject == CheckSubject::Node;
        LinkedCheck::new(format!("{prefix}{}", record.id), record.name.to_owned(), record.status, is_of_node)
    };
    let is_reachable = is_reachable(node);
    let of_agent = node.checks_for(instance, last_resort).next();
    let agent_fails = of_agent.is_some_and(|check| check.record.status() == CheckStatus::Critical);
    let mut checks: Vec<LinkedCheck> = node.checks.values().map(|it| check(it, CheckSubject::Node)).collect();
    if is_reachable && agent_fails {
        let name = "Agent not reachable".to_owned();
        checks.push(LinkedCheck::new(AGENT_CHECK.to_owned(), name, CheckStatus::Critical, false));
    } else if verdict_for_links(node, instance).cause == Some(InstanceCause::Hung) {
        let name = "Agent not reachable, and the server hangs".to_owned();
        checks.push(LinkedCheck::new(AGENT_CHECK.to_owned(), name, CheckStatus::Warning, false));
    }
    checks.extend(instance.checks.values().map(|it| check(it, CheckSubject::Instance)));
    let build =
        |service, checks| LinkedInstance::new(LinkedNode::new(&node.record, is_reachable), service, checks);
    let whole = build(instance.record.unpack(), checks.clone());
    if encode(&whole).len() <= INSTANCE_BYTES_MAX {
        return whole;
    }
    // The worst checks decide the health.
    checks.sort_by_key(|check| std::cmp::Reverse(check.status()));
    checks.truncate(8);
    let mut service = instance.record.unpack();
    service.meta.retain(|key, value| {
        [PRIORITY_KEY, ALL_INSTANCES_KEY, SINGLE_WRITER_KEY].contains(&key.as_str()) && value.len() <= 5
    });
    service.tagged_addresses.clear();
    service.separate_tagged_urls();
    build(service, checks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_match_names_and_prefixes() {
        let exports = Exports::new(["Web".to_owned(), "api-*".to_owned()]);
        for (name, allowed) in
            [("web", true), ("web2", false), ("api-", true), ("api-v1", true), ("ap", false)]
        {
            assert_eq!(exports.allows(name), allowed, "{name}");
        }
        assert!(Exports::new(["*".to_owned()]).allows("anything"));
        assert!(!Exports::default().allows("web"));
    }
}
