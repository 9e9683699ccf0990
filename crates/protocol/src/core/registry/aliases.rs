//! Alias checks: each has the worst status of the checks of an instance and its node.
//!
//! This module keeps the alias checks of this host and their targets. It determines the status of those with
//! a target on this host. For this it looks through other alias checks, down to checks with results of their
//! own, so that two alias checks that follow each other cannot keep each other critical. After a change it
//! looks only at the alias checks that the change can affect.
//!
//! A target that is still registered with the host's Consul agent is followed through its copy.

use super::listeners::{self, ListenerFaults};
use crate::model::consul_copy::original_id;
use crate::model::remote_drains::{self, DrainLedger};
use crate::model::{Alias, CheckId, CheckKind, CheckStatus, InstanceId, LocalCheck, LocalState, NodeKey};
use std::collections::{BTreeMap, BTreeSet};

/// The status of an alias check, and the reason for it.
pub(super) type AliasStatus = (CheckStatus, String);

/// All alias checks of this host.
#[derive(Debug)]
pub(super) struct Aliases {
    own: NodeKey,
    targets: BTreeMap<CheckId, (NodeKey, Option<InstanceId>)>,
    by_node: BTreeMap<NodeKey, BTreeSet<CheckId>>,
    /// The alias checks with a target on this host, by instance; `None` is the node itself.
    here: BTreeMap<Option<InstanceId>, BTreeSet<CheckId>>,
    /// Other nodes that have changed since their alias checks last looked at them.
    outdated: BTreeSet<NodeKey>,
}

/// A change on this host.
#[derive(Debug, Default)]
pub(super) struct Changed {
    /// Instances that were added or removed, or that have other checks or results; `None` is the node itself.
    pub(super) of: BTreeSet<Option<InstanceId>>,
    /// Checks that are new or have a new definition.
    pub(super) defined: BTreeSet<CheckId>,
}

impl Changed {
    /// A change that may affect all alias checks.
    pub(super) fn all() -> Self {
        Self { of: BTreeSet::from([None]), defined: BTreeSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.of.is_empty() && self.defined.is_empty()
    }
}

/// The target of an alias check, or `None` for any other check.
pub(super) fn alias_of(check: &LocalCheck) -> Option<&Alias> {
    match &check.definition.kind {
        CheckKind::Alias(alias) => Some(alias),
        CheckKind::Ttl { .. } | CheckKind::Maintenance | CheckKind::ActiveCheck(_) => None,
    }
}

impl Aliases {
    pub(super) const fn new(own: NodeKey) -> Self {
        Self {
            own,
            targets: BTreeMap::new(),
            by_node: BTreeMap::new(),
            here: BTreeMap::new(),
            outdated: BTreeSet::new(),
        }
    }

    fn target(&self, alias: &Alias) -> NodeKey {
        alias.node.as_ref().map_or(self.own, |name| name.key())
    }

    /// Adds or updates a check. Another node that it follows counts as changed, so that its current state is read.
    pub(super) fn put(&mut self, check: &LocalCheck) {
        let id = &check.definition.id;
        self.remove(id);
        let Some(alias) = alias_of(check) else { return };
        let node = self.target(alias);
        self.by_node.entry(node).or_default().insert(id.clone());
        if node == self.own {
            self.here.entry(alias.service.clone()).or_default().insert(id.clone());
        }
        self.targets.insert(id.clone(), (node, alias.service.clone()));
        self.note_changed(node);
    }

    pub(super) fn remove(&mut self, id: &CheckId) {
        let Some((node, service)) = self.targets.remove(id) else { return };
        remove_from(&mut self.by_node, &node, id);
        if node == self.own {
            remove_from(&mut self.here, &service, id);
        }
    }

    pub(super) fn note_changed(&mut self, node: NodeKey) {
        if node != self.own && self.by_node.contains_key(&node) {
            self.outdated.insert(node);
        }
    }

    pub(super) fn note_all_changed(&mut self) {
        self.outdated.extend(self.by_node.keys().filter(|node| **node != self.own));
    }

    /// Returns another node that is followed, and has changed since it was last returned.
    pub(super) fn take_changed(&mut self) -> Option<NodeKey> {
        self.outdated.pop_first()
    }

    /// The alias checks with a target on `node`.
    pub(super) fn of_node(&self, node: NodeKey) -> Vec<CheckId> {
        self.by_node.get(&node).into_iter().flatten().cloned().collect()
    }

    /// The alias checks with a target on this host whose status this change may affect. An alias check can
    /// belong to an instance that other alias checks follow, so the effect can spread. The node's own checks
    /// affect all alias checks.
    pub(super) fn reached(&self, state: &LocalState, changed: &Changed) -> Vec<CheckId> {
        if self.here.is_empty() {
            return Vec::new();
        }
        let is_here = |id: &&CheckId| self.targets.get(*id).is_some_and(|(node, _)| *node == self.own);
        let mut reached: BTreeSet<CheckId> = changed.defined.iter().filter(is_here).cloned().collect();
        let mut seen = changed.of.clone();
        let mut todo: Vec<Option<InstanceId>> = seen.iter().cloned().collect();
        while let Some(of) = todo.pop() {
            if of.is_none() {
                return self.of_node(self.own);
            }
            let original = of.as_ref().and_then(original_id).and_then(|id| InstanceId::new(id).ok());
            todo.extend(original.map(Some).filter(|original| seen.insert(original.clone())));
            for id in self.here.get(&of).into_iter().flatten() {
                if reached.insert(id.clone())
                    && let Some(check) = state.checks.get(id)
                    && seen.insert(check.definition.service_id.clone())
                {
                    todo.push(check.definition.service_id.clone());
                }
            }
        }
        reached.into_iter().collect()
    }

    /// The status of the alias check `id`, which has its target on this host.
    pub(super) fn verdict_here(
        &self,
        host @ (state, ..): HostHealth<'_>,
        id: &CheckId,
        alias: &Alias,
    ) -> AliasStatus {
        if let Some(service) = &alias.service
            && followed_instance(state, service).is_none()
        {
            return (CheckStatus::Critical, format!("no instance {:?} on this node", service.as_str()));
        }
        let mut seen = BTreeSet::from([id.clone()]);
        let mut worst = Worst::default();
        self.look(host, alias.service.as_ref(), &mut seen, &mut worst);
        worst.verdict()
    }

    fn look(
        &self,
        host @ (state, listener_faults, drains): HostHealth<'_>,
        service: Option<&InstanceId>,
        seen: &mut BTreeSet<CheckId>,
        worst: &mut Worst,
    ) {
        let service = service.and_then(|id| followed_instance(state, id));
        if let Some(fault) = service.and_then(|id| listener_faults.get(id)) {
            worst.take(listeners::NAME, CheckStatus::Critical, fault);
        }
        if let Some(record) = service.and_then(|id| state.services.get(id))
            && drains
                .of_node(self.own)
                .any(|(_, drain)| drain.names(record.id.as_str(), record.name.as_str()))
        {
            worst.take(remote_drains::CHECK_NAME, CheckStatus::Critical, "the instance is drained");
        }
        let own = service.into_iter().flat_map(|service| state.checks.of(Some(service)));
        for check in state.checks.of(None).chain(own).filter(|check| check.counts()) {
            if !seen.insert(check.definition.id.clone()) {
                continue;
            }
            match alias_of(check) {
                Some(inner) if self.target(inner) == self.own => {
                    let missing = inner.service.as_ref().filter(|s| followed_instance(state, s).is_none());
                    if missing.is_some() {
                        worst.take(&check.definition.name, CheckStatus::Critical, &check.output);
                    } else {
                        self.look(host, inner.service.as_ref(), seen, worst);
                    }
                }
                _ => worst.take(&check.definition.name, check.status, &check.output),
            }
        }
    }
}

/// All that decides the health of this host's instances.
type HostHealth<'a> = (&'a LocalState, &'a ListenerFaults, &'a DrainLedger);

/// The instance whose checks stand for the target `id`. While an instance moves from Consul, that is its copy until the
/// checks of the new registration have results.
fn followed_instance<'a>(state: &'a LocalState, id: &'a InstanceId) -> Option<&'a InstanceId> {
    let own = state.services.contains_key(id).then_some(id);
    let Some(copy) = state.consul_copy(id.as_str()) else { return own };
    let is_starting = || {
        let checks = || state.checks.of(Some(id));
        checks().any(|it| it.awaits_result())
            && !checks().any(|it| it.definition.kind == CheckKind::Maintenance)
    };
    own.filter(|_| !is_starting()).or(Some(&copy.id))
}

fn remove_from<K: Ord>(index: &mut BTreeMap<K, BTreeSet<CheckId>>, key: &K, id: &CheckId) {
    if let Some(ids) = index.get_mut(key) {
        ids.remove(id);
        if ids.is_empty() {
            index.remove(key);
        }
    }
}

/// The worst status of several checks.
#[derive(Debug, Default)]
pub(super) struct Worst {
    any: bool,
    failing: Option<AliasStatus>,
}

impl Worst {
    /// Takes one more check into account.
    pub(super) fn take(&mut self, name: &str, status: CheckStatus, output: &str) {
        self.any = true;
        let known = self.failing.as_ref().map_or(CheckStatus::Passing, |(status, _)| *status);
        if status > known {
            let output = crate::model::shareable_output(output, status);
            self.failing = Some((status, format!("Aliased check {name:?} failing: {output}")));
        }
    }

    /// The status that follows from all of them.
    pub(super) fn verdict(self) -> AliasStatus {
        let fine = if self.any { "All checks passing." } else { "No checks found." };
        self.failing.unwrap_or_else(|| (CheckStatus::Passing, fine.to_owned()))
    }
}

#[cfg(test)]
mod tests;
