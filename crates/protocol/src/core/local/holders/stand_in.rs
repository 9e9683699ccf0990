//! Infers the facts of an instance that has none, from the instance and its checks.
//!
//! Usually such an instance is a plain definition that gets its first holder. But if the file `holders` is missing, the
//! state file still has the instances that were derived from holders. Each then gets a *stand-in*, which keeps it
//! registered until the real holder repeats its claim.

use super::{DRAIN_REASON, REMOVED_AFTER, TTL, heartbeat_check, is_start_check, new_holder};
use crate::core::local::ttl_of;
use crate::model::{
    CheckKind, CheckStatus, DerivedCheck, EntryKey, Holder, HolderPhase, HolderTraits, InstanceFacts,
    InstanceId, LocalCheck, LocalState, ServiceDefinition,
};
use std::sync::Arc;

/// The number of the stand-in.
const STAND_IN: u64 = 0;

/// The facts of an instance. For an instance that has none, this is what its checks reveal.
pub(super) fn facts_of(state: &LocalState, id: &InstanceId) -> Option<InstanceFacts> {
    if let Some(facts) = state.fact_table().get(id.as_str()) {
        return Some(facts.clone());
    }
    let record = state.services.get(id)?;
    let (maintenance, checks): (Vec<&Arc<LocalCheck>>, Vec<_>) =
        state.checks.of(Some(id)).partition(|check| check.definition.kind == CheckKind::Maintenance);
    let reason = maintenance.first().map(|check| check.definition.notes.as_str());
    let mut facts = InstanceFacts::new(Arc::clone(record));
    facts.maintenance = reason.filter(|reason| *reason != DRAIN_REASON).map(str::to_owned);
    let is_from_file =
        |check: &LocalCheck| state.from_files.contains(&EntryKey::Check(check.definition.id.clone()));
    let definitions =
        checks.iter().filter(|it| !is_from_file(it)).map(|it| (*it.definition).clone()).collect();
    let service = ServiceDefinition { service: (**record).clone(), checks: definitions };
    // Commands add a start check, and both libraries set this time.
    let start = checks.iter().find(|check| is_start_check(&check.definition));
    let heartbeat = heartbeat_check(&service)
        .filter(|check| start.is_some() || check.deregister_critical_after == Some(REMOVED_AFTER))
        .filter(|_| !state.from_files.contains(&EntryKey::Service(id.clone())));
    let Some(heartbeat) = heartbeat.map(|check| &state.checks[&check.id]) else {
        return Some(InstanceFacts { definition: Some(Arc::clone(record)), ..facts });
    };
    let phase = match start {
        _ if reason == Some(DRAIN_REASON) => HolderPhase::Draining,
        Some(start) if start.status == CheckStatus::Critical => HolderPhase::Starting,
        Some(_) | None => HolderPhase::Ready,
    };
    let (status, note, deadline) = (heartbeat.status, Arc::clone(&heartbeat.output), heartbeat.deadline);
    facts.newest = 1;
    facts.holders.push(Holder { phase, status, note, deadline, ..stand_in(facts.newest, &service) });
    for check in &service.checks {
        let is_described = check.id != heartbeat.definition.id && !is_start_check(check);
        facts.derived.push(DerivedCheck {
            id: check.id.clone(),
            source: is_described.then(|| Arc::new(check.clone())),
        });
    }
    Some(facts)
}

fn stand_in(order: u64, service: &ServiceDefinition) -> Holder {
    let traits =
        HolderTraits { reports_start: service.checks.iter().any(is_start_check), ..HolderTraits::default() };
    new_holder(STAND_IN, order, service, heartbeat_check(service).and_then(ttl_of).unwrap_or(TTL), traits)
}

/// Removes a stand-in that stood for this returning holder.
pub(super) fn forget_stand_in(facts: &mut InstanceFacts, returning: &Holder) {
    if facts.holder(STAND_IN).is_some_and(|it| facts.place_of(it) == facts.place_of(returning)) {
        facts.holders.retain(|holder| holder.number != STAND_IN);
    }
}
