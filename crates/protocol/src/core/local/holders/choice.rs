//! Chooses the instance of a holder that names no id.
//!
//! The same command finds its instance again by address and port. Otherwise it gets the id NAME, or NAME-PORT if
//! another instance needs that one.

use super::stand_in::facts_of;
use crate::core::local::ttl_of;
use crate::model::{
    HolderClaim, HolderError, HolderPhase, InstanceFacts, InstanceId, LocalState, ServiceName, ServiceRecord,
};
use std::collections::BTreeSet;

/// The instance for a holder.
pub(super) struct InstanceChoice {
    pub(super) id: InstanceId,
    /// The id to which its present holders have to move first.
    pub(super) displaces_to: Option<InstanceId>,
}

pub(super) fn choose(state: &LocalState, claim: &HolderClaim) -> Result<InstanceChoice, HolderError> {
    let service = &claim.service.service;
    let plain = |id: &InstanceId| Ok(InstanceChoice { id: id.clone(), displaces_to: None });
    let is_own = |id: &InstanceId| facts_of(state, id).is_some_and(|it| has_place(state, id, &it, service));
    let chooses_id = claim.chooses_id || (claim.has_default_id && !has_one_instance(state, service));
    if let Some(receipt) = &claim.receipt {
        // While the agent did not know the holder, it may have given the id to another port.
        if !chooses_id || claim.attaches || is_free(state, &receipt.id) || is_own(&receipt.id) {
            return plain(&receipt.id);
        }
    }
    if !chooses_id {
        return plain(&service.id);
    }
    let named = instances_of(state, &service.name);
    if claim.attaches {
        let mut defined = named.into_iter().filter(|id| is_described(state, id));
        return match (defined.next(), defined.next()) {
            _ if is_described(state, &service.id) => plain(&service.id),
            (Some(_), Some(_)) => Err(HolderError::Ambiguous(service.name.clone())),
            (only, _) => plain(only.unwrap_or(&service.id)),
        };
    }
    if let Some(id) = named.into_iter().find(|id| is_own(id)) {
        return plain(id);
    }
    for id in std::iter::once(service.id.clone()).chain(with_port(service)) {
        if is_free(state, &id) {
            return plain(&id);
        }
        if let Some(choice) = take_over(state, id, service) {
            return Ok(choice);
        }
    }
    Err(HolderError::NoFreeId(service.name.clone()))
}

/// Whether all processes of the service on this host are meant to share one instance.
fn has_one_instance(state: &LocalState, service: &ServiceRecord) -> bool {
    let is_defined = |id: &InstanceId| facts_of(state, id).is_none_or(|facts| facts.definition.is_some());
    service.is_single_writer() || instances_of(state, &service.name).into_iter().any(is_defined)
}

pub(super) fn is_same_name(one: &ServiceName, other: &ServiceName) -> bool {
    one.as_str().eq_ignore_ascii_case(other.as_str())
}

/// The ids that belong to a service, including those without an instance at the moment. Copies cannot be held.
fn instances_of<'a>(state: &'a LocalState, name: &ServiceName) -> BTreeSet<&'a InstanceId> {
    let held = state.fact_table().iter().map(|(id, facts)| (id, &*facts.last));
    let in_files = state.fact_table().file_services().iter().map(|it| (&it.service.id, &it.service));
    let all = state.services.iter().map(|(id, record)| (id, &**record)).chain(held).chain(in_files);
    let named = all.filter(|(_, record)| is_same_name(&record.name, name) && record.id_in_consul().is_none());
    named.map(|(id, _)| id).collect()
}

/// Whether there is an instance with this id, or a file has one.
fn is_described(state: &LocalState, id: &InstanceId) -> bool {
    state.services.contains_key(id)
        || state.fact_table().file_services().iter().any(|it| it.service.id == *id)
}

fn is_free(state: &LocalState, id: &InstanceId) -> bool {
    !is_described(state, id) && state.fact_table().get(id.as_str()).is_none()
}

/// Whether a holder that describes `service` belongs to this instance. A definition has to expect heartbeats for that.
fn has_place(state: &LocalState, id: &InstanceId, facts: &InstanceFacts, service: &ServiceRecord) -> bool {
    let place = (service.address.as_str(), service.port);
    let expects_heartbeats = || state.checks.of(Some(id)).any(|check| ttl_of(&check.definition).is_some());
    is_same_name(&facts.last.name, &service.name)
        && match &facts.definition {
            Some(defined) => (defined.address.as_str(), defined.port) == place && expects_heartbeats(),
            None if facts.holders.is_empty() => (facts.last.address.as_str(), facts.last.port) == place,
            None => facts.holders.iter().any(|holder| facts.place_of(holder) == place),
        }
}

fn with_port(service: &ServiceRecord) -> Option<InstanceId> {
    InstanceId::new(format!("{}-{}", service.name, service.port)).ok().filter(|_| service.port != 0)
}

/// An instance that serves nobody leaves its id to the next holder, unless an operator's order refers to the id.
fn take_over(state: &LocalState, id: InstanceId, service: &ServiceRecord) -> Option<InstanceChoice> {
    let facts = facts_of(state, &id)?;
    let mut live = facts.holders.iter().filter(|holder| holder.is_live()).peekable();
    if facts.definition.is_some()
        || facts.maintenance.is_some()
        || !is_same_name(&facts.last.name, &service.name)
    {
        return None;
    }
    if live.peek().is_none() {
        return Some(InstanceChoice { id, displaces_to: None });
    }
    let can_move = live.all(|holder| holder.phase == HolderPhase::Starting && holder.traits.has_chosen_id);
    let other = with_port(&facts.last).filter(|other| can_move && is_free(state, other))?;
    Some(InstanceChoice { id, displaces_to: Some(other) })
}
