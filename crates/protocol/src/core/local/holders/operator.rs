//! What commands without a holder mean for an instance that has [`InstanceFacts`].
//!
//! A registration or a reload replaces the definition, a deregistration dismisses the holders, and maintenance outlasts
//! them.

use super::derive::{CheckResults, RESERVE_PREFIX, own_checks, rebuild, rebuild_with, results_of};
use super::{START_PREFIX, stand_in};
use crate::core::local::{SERVICE_REASON, apply_to_unheld, put_check, remove_check, ttl_of};
use crate::model::{
    CheckId, CheckKind, CheckStatus, Dismissal, DismissalCause, EntryKey, FileDefinitions, InstanceFacts,
    InstanceId, Instant, LocalCommand, LocalError, LocalState, SERVICE_MAINTENANCE_PREFIX, truncate_output,
};
use std::sync::Arc;

/// Applies a command if it concerns an instance that has facts. Returns `None` if it does not.
pub(in crate::core::local) fn apply_to_held(
    state: &mut LocalState,
    command: &LocalCommand,
    now: Instant,
) -> Option<Result<(), LocalError>> {
    let held = |id: &InstanceId| Some((id.clone(), state.fact_table().get(id.as_str())?.clone()));
    Some(match command {
        LocalCommand::RegisterService { definition, .. } => {
            let held = vec![held(&definition.service.id)?];
            redefine(state, held, command, now)
        }
        LocalCommand::TakeFiles(files) => {
            let held = state.fact_table().iter().map(|(id, facts)| (id.clone(), facts.clone()));
            let held = held.chain(maintenance_missing_from(state, files)).collect();
            redefine(state, held, command, now).map(|()| state.fact_table_mut().set_files(files))
        }
        LocalCommand::DeregisterService(id) => {
            held(id).filter(|_| state.services.contains_key(id))?;
            dismiss(state, id, DismissalCause::Deregistered, now);
            Ok(())
        }
        LocalCommand::ServiceMaintenance { id, enable, reason } => {
            let (id, mut facts) = held(id)?;
            match (enable, reason.as_str()) {
                (true, "") => facts.maintenance = Some(SERVICE_REASON.to_owned()),
                (true, reason) => facts.maintenance = Some(reason.to_owned()),
                (false, _) => facts.maintenance = None,
            }
            rebuild(state, &id, facts, now);
            Ok(())
        }
        LocalCommand::UpdateCheck { id: check, status, output } => {
            let (id, mut facts) = held(&instance_of(state, check)?)?;
            let shown = facts.shown.filter(|_| gets_heartbeats(state, &id, &facts, check));
            match shown.and_then(|(number, _)| facts.holder_mut(number)) {
                Some(holder) => {
                    (holder.status, holder.note) = (*status, Arc::from(truncate_output(output)));
                    holder.note_heartbeat(now);
                    rebuild(state, &id, facts, now);
                    Ok(())
                }
                None => apply_to_unheld(state, command, now),
            }
        }
        LocalCommand::RegisterCheck(check) => {
            let (id, facts) = held(check.service_id.as_ref()?)?;
            apply_to_unheld(state, command, now).map(|()| rebuild(state, &id, facts, now))
        }
        LocalCommand::DeregisterCheck(check) => {
            let (id, mut facts) = held(&instance_of(state, check)?)?;
            if check.as_str().strip_prefix(SERVICE_MAINTENANCE_PREFIX) == Some(id.as_str()) {
                facts.maintenance = None;
            }
            apply_to_unheld(state, command, now).map(|()| rebuild(state, &id, facts, now))
        }
        LocalCommand::NodeMaintenance { .. } => return None,
    })
}

/// New facts for the instances in maintenance that the files no longer define. A typo must not end maintenance.
fn maintenance_missing_from(state: &LocalState, files: &FileDefinitions) -> Vec<(InstanceId, InstanceFacts)> {
    let in_maintenance = state.checks.values().filter(|it| it.definition.kind == CheckKind::Maintenance);
    in_maintenance
        .filter_map(|check| check.definition.service_id.clone())
        .filter(|id| state.from_files.contains(&EntryKey::Service(id.clone())))
        .filter(|id| state.fact_table().get(id.as_str()).is_none())
        .filter(|id| files.services.iter().all(|it| it.service.id != *id))
        .filter_map(|id| stand_in::facts_of(state, &id).map(|facts| (id, facts)))
        .collect()
}

/// Removes an instance with its definition, and tells its live holders why.
pub(in crate::core::local) fn dismiss(
    state: &mut LocalState,
    id: &InstanceId,
    cause: DismissalCause,
    now: Instant,
) {
    let Some(facts) = state.fact_table().get(id.as_str()).cloned() else { return };
    // A holder that was only frozen for an hour may return.
    if cause == DismissalCause::Deregistered || facts.holders.iter().any(|holder| holder.is_live()) {
        state.fact_table_mut().add_dismissal(Dismissal { instance: id.clone(), up_to: facts.newest, cause });
    }
    rebuild(
        state,
        id,
        InstanceFacts { definition: None, set_aside: Vec::new(), holders: Vec::new(), ..facts },
        now,
    );
}

/// Chooses among the holders again after a check has had a result.
pub(in crate::core::local) fn after_result(state: &mut LocalState, check: &CheckId, now: Instant) {
    let Some(id) = instance_of(state, check) else { return };
    if let Some(facts) = state.fact_table().get(id.as_str()).filter(|facts| facts.holders.len() > 1) {
        rebuild(state, &id, facts.clone(), now);
    }
}

/// The instance for which a check runs, also if that is for a holder in reserve.
fn instance_of(state: &LocalState, check: &CheckId) -> Option<InstanceId> {
    let owner = state.checks.get(check)?.definition.service_id.as_ref()?;
    let holder = owner.as_str().strip_prefix(RESERVE_PREFIX).and_then(|number| number.parse().ok());
    Some(holder.and_then(|number| state.fact_table().of_holder(number)).map_or(owner, |(id, _)| id).clone())
}

/// Whether a check shows the heartbeats of the instance's holder.
fn gets_heartbeats(state: &LocalState, id: &InstanceId, facts: &InstanceFacts, check: &CheckId) -> bool {
    if check.as_str().starts_with(START_PREFIX) {
        return false;
    }
    match facts.definition {
        Some(_) => own_checks(state, id, facts)
            .any(|it| it.definition.id == *check && ttl_of(&it.definition).is_some()),
        None => facts.derived.iter().any(|it| it.id == *check && it.source.is_none()),
    }
}

/// Puts the definitions back in place, applies a command to them, and derives the instances from the outcome.
fn redefine(
    state: &mut LocalState,
    held: Vec<(InstanceId, InstanceFacts)>,
    command: &LocalCommand,
    now: Instant,
) -> Result<(), LocalError> {
    let mut after = state.clone();
    let lift = |(id, mut facts): (InstanceId, InstanceFacts)| {
        let results = results_of(&after, &facts);
        put_definition_back(&mut after, &id, &mut facts, &results, now);
        (id, facts, results)
    };
    let held: Vec<_> = held.into_iter().map(lift).collect();
    apply_to_unheld(&mut after, command, now)?;
    for (id, mut facts, results) in held {
        let is_registered = matches!(command, LocalCommand::RegisterService { .. });
        if facts.definition.is_some()
            || is_registered
            || after.from_files.contains(&EntryKey::Service(id.clone()))
        {
            facts.definition = after.services.get(&id).cloned();
        }
        if facts.definition.is_none() && after.services.contains_key(&id) {
            keep_heartbeat_history(&mut after, state, &id, &mut facts);
        }
        rebuild_with(&mut after, &id, facts, results, now);
    }
    *state = after;
    Ok(())
}

fn put_definition_back(
    state: &mut LocalState,
    id: &InstanceId,
    facts: &mut InstanceFacts,
    results: &CheckResults,
    now: Instant,
) {
    for derived in std::mem::take(&mut facts.derived) {
        remove_check(state, &derived.id);
    }
    if let Some(definition) = &facts.definition {
        state.services.insert(id.clone(), Arc::clone(definition));
    }
    for check in std::mem::take(&mut facts.set_aside) {
        put_check(state, &check.definition, now);
        if let Some((_, result)) = results.iter().find(|(source, _)| *source == check.definition) {
            let definition = Arc::clone(&check.definition);
            state.checks.put(crate::model::LocalCheck { definition, ..(**result).clone() });
        }
        state.from_files.extend(check.is_from_file.then(|| EntryKey::Check(check.definition.id.clone())));
    }
}

/// A reload must not restart the time after which an expired instance is removed.
fn keep_heartbeat_history(
    after: &mut LocalState,
    before: &LocalState,
    id: &InstanceId,
    facts: &mut InstanceFacts,
) {
    let derived = before.fact_table().get(id.as_str()).into_iter().flat_map(|facts| &facts.derived);
    for check in derived.filter(|check| check.source.is_none()) {
        let known = before.checks.get(&check.id).filter(|known| known.status == CheckStatus::Critical);
        if let Some(known) = known.filter(|_| !after.checks.contains_key(&check.id)) {
            after.checks.put((**known).clone());
            facts.derived.push(check.clone());
        }
    }
}
