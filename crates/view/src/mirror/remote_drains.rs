//! Shows [remote drains](crate::model::remote_drains) as ordinary maintenance checks.
//!
//! The builder cannot tell them from published checks, so they count before the single-writer rule, and links export them. If
//! the host is also in maintenance by itself, its own check stands for both.

use super::Mirror;
use crate::core::Agent;
use crate::model::remote_drains::maintenance_id;
use crate::model::{
    CheckDefinition, CheckId, CheckKind, CheckRecord, EntryKey, InstanceId, Instant, LocalCheck, NodeKey,
    PackedCheck,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Mirror {
    /// Updates the hosts whose drains have changed.
    pub(super) fn follow_drains(&mut self, agent: &Agent) {
        let drains = agent.drains();
        let before = std::mem::replace(&mut self.drains, drains.clone());
        let changed = drains.changed_since(&before).into_iter();
        for owner in changed.map(|(_, drain)| drain.node.key()).collect::<BTreeSet<_>>() {
            let mut checks = self.builder.derived_checks(owner);
            checks.push(maintenance_id(None));
            for key in agent.entry_keys(owner) {
                if let EntryKey::Service(id) = key {
                    checks.push(maintenance_id(Some(&id)));
                }
            }
            checks.iter().for_each(|id| self.check(agent, owner, id));
            if owner == agent.identity().name.key() {
                self.set_local(agent);
            }
        }
        self.builder.set_drains(drains.clone(), agent.unshared_drains().collect());
    }

    /// The ID of the instance's maintenance check, if its host has any drain.
    pub(super) fn possible_drain(agent: &Agent, owner: NodeKey, id: &InstanceId) -> Option<CheckId> {
        agent.drains().of_node(owner).next()?;
        Some(maintenance_id(Some(id)))
    }

    /// The check `id`, if a drain calls for it. Also keeps this host's checks for [`Self::set_local`].
    pub(super) fn drain_check(&mut self, agent: &Agent, owner: NodeKey, id: &CheckId) -> Option<PackedCheck> {
        let check = agent.drains().check(owner, id, &|instance| {
            let (_, _, entry) = agent.packed_entry(owner, &EntryKey::Service(instance.clone()))?;
            Some(crate::wire::record::unpack_service(entry)?.name().to_owned())
        });
        if owner == agent.identity().name.key() {
            match &check {
                Some(check) => self.own_drains.insert(id.clone(), as_local(check.clone())),
                None => self.own_drains.remove(id),
            };
        }
        check.as_ref().map(PackedCheck::new)
    }

    /// Load balancers and registrars read this host's registrations, so those show its drains too.
    pub(super) fn set_local(&mut self, agent: &Agent) {
        let mut local = agent.local().clone();
        for (id, check) in &self.own_drains {
            let instance = check.definition.service_id.as_ref();
            if !local.checks.contains_key(id) && instance.is_none_or(|id| local.services.contains_key(id)) {
                local.checks.put(check.clone());
            }
        }
        self.builder.set_local(local);
    }
}

fn as_local(CheckRecord { id, name, service_id, status, notes, .. }: CheckRecord) -> LocalCheck {
    let definition =
        CheckDefinition { name, notes, ..CheckDefinition::new(id, service_id, CheckKind::Maintenance) };
    LocalCheck {
        definition: Arc::new(definition),
        status,
        output: Arc::from(""),
        deadline: None,
        critical_since: Some(Instant::START),
    }
}
