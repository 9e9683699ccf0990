//! What commands without a holder mean for an instance that has a [`Holding`].
//!
//! A registration or a reload replaces the definition, a deregistration dismisses the holders, and maintenance becomes an
//! order that outlasts them.

use super::derive::{CheckResults, RESERVE_PREFIX, own_checks, results_of, settle, settle_with};
use super::{DRAIN_REASON, START_PREFIX, earlier};
use crate::core::local::{SERVICE_REASON, apply_to_unheld, put_check, remove_check, ttl_of};
use crate::model::{
    CheckId, CheckKind, CheckStatus, Dismissal, DismissalCause, EntryKey, FileDefinitions, HolderPhase,
    Holding, InstanceId, Instant, LocalCommand, LocalError, LocalState, SERVICE_MAINTENANCE_PREFIX,
    truncate_output,
};
use std::sync::Arc;

/// Applies a command if it concerns an instance that has a holding. Returns `None` if it does not.
pub(in crate::core::local) fn apply_to_held(
    state: &mut LocalState,
    command: &LocalCommand,
    now: Instant,
) -> Option<Result<(), LocalError>> {
    let held = |id: &InstanceId| Some((id.clone(), state.holdings().get(id.as_str())?.clone()));
    Some(match command {
        LocalCommand::RegisterService { definition, .. } => {
            let held = vec![held(&definition.service.id)?];
            redefine(state, held, command, now)
        }
        LocalCommand::TakeFiles(files) => {
            let held = state.holdings().iter().map(|(id, holding)| (id.clone(), holding.clone()));
            let held = held.chain(maintenance_missing_from(state, files)).collect();
            redefine(state, held, command, now).map(|()| state.holdings_mut().set_files(files))
        }
        LocalCommand::DeregisterService(id) => {
            held(id).filter(|_| state.services.contains_key(id))?;
            dismiss(state, id, DismissalCause::Deregistered, now);
            Ok(())
        }
        LocalCommand::ServiceMaintenance { id, enable, reason } => {
            let (id, mut holding) = held(id)?;
            match (enable, reason.as_str()) {
                (true, DRAIN_REASON) => earlier::set_phase(&mut holding, HolderPhase::Draining),
                (true, "") => holding.maintenance = Some(SERVICE_REASON.to_owned()),
                (true, reason) => holding.maintenance = Some(reason.to_owned()),
                (false, _) => holding.maintenance = None,
            }
            settle(state, &id, holding, now);
            Ok(())
        }
        LocalCommand::UpdateCheck { id: check, status, output } => {
            if let Some((id, port)) = start_check_of(check) {
                let (id, mut holding) = held(&id)?;
                if !earlier::take_start(&mut holding, port, *status) {
                    return None;
                }
                settle(state, &id, holding, now);
                return Some(Ok(()));
            }
            let (id, mut holding) = held(&instance_of(state, check)?)?;
            let shown = holding.shown.filter(|_| gets_heartbeats(state, &id, &holding, check));
            match shown.and_then(|(number, _)| holding.holder_mut(number)) {
                Some(holder) => {
                    (holder.status, holder.note) = (*status, Arc::from(truncate_output(output)));
                    holder.note_heartbeat(now);
                    settle(state, &id, holding, now);
                    Ok(())
                }
                None => apply_to_unheld(state, command, now),
            }
        }
        LocalCommand::RegisterCheck(check) => {
            let (id, holding) = held(check.service_id.as_ref()?)?;
            apply_to_unheld(state, command, now).map(|()| settle(state, &id, holding, now))
        }
        LocalCommand::DeregisterCheck(check) => {
            let (id, mut holding) = held(&instance_of(state, check)?)?;
            if check.as_str().strip_prefix(SERVICE_MAINTENANCE_PREFIX) == Some(id.as_str()) {
                holding.maintenance = None;
            }
            apply_to_unheld(state, command, now).map(|()| settle(state, &id, holding, now))
        }
        LocalCommand::NodeMaintenance { .. } => return None,
    })
}

/// New holdings for the instances in maintenance that the files no longer define. A typo must not end an order.
fn maintenance_missing_from(state: &LocalState, files: &FileDefinitions) -> Vec<(InstanceId, Holding)> {
    let in_maintenance = state.checks.values().filter(|it| it.definition.kind == CheckKind::Maintenance);
    in_maintenance
        .filter_map(|check| check.definition.service_id.clone())
        .filter(|id| state.from_files.contains(&EntryKey::Service(id.clone())))
        .filter(|id| state.holdings().get(id.as_str()).is_none())
        .filter(|id| files.services.iter().all(|it| it.service.id != *id))
        .filter_map(|id| earlier::holding_of(state, &id).map(|holding| (id, holding)))
        .collect()
}

/// Removes an instance with its definition, and tells its live holders why.
pub(in crate::core::local) fn dismiss(
    state: &mut LocalState,
    id: &InstanceId,
    cause: DismissalCause,
    now: Instant,
) {
    let Some(holding) = state.holdings().get(id.as_str()).cloned() else { return };
    // A holder that was only frozen for an hour may return.
    if cause == DismissalCause::Deregistered || holding.holders.iter().any(|holder| holder.is_live()) {
        state.holdings_mut().add_dismissal(Dismissal { instance: id.clone(), up_to: holding.newest, cause });
    }
    settle(
        state,
        id,
        Holding { definition: None, set_aside: Vec::new(), holders: Vec::new(), ..holding },
        now,
    );
}

/// Chooses among the holders again after a check has had a result.
pub(in crate::core::local) fn after_result(state: &mut LocalState, check: &CheckId, now: Instant) {
    let Some(id) = instance_of(state, check) else { return };
    if let Some(holding) = state.holdings().get(id.as_str()).filter(|holding| holding.holders.len() > 1) {
        settle(state, &id, holding.clone(), now);
    }
}

/// The instance for which a check runs, also if that is for a holder in reserve.
fn instance_of(state: &LocalState, check: &CheckId) -> Option<InstanceId> {
    let owner = state.checks.get(check)?.definition.service_id.as_ref()?;
    let holder = owner.as_str().strip_prefix(RESERVE_PREFIX).and_then(|number| number.parse().ok());
    Some(holder.and_then(|number| state.holdings().of_holder(number)).map_or(owner, |(id, _)| id).clone())
}

/// The instance and port in the id of a start check.
fn start_check_of(check: &CheckId) -> Option<(InstanceId, u16)> {
    let (id, port) = check.as_str().strip_prefix(START_PREFIX)?.rsplit_once(':')?;
    Some((InstanceId::new(id).ok()?, port.parse().ok()?))
}

/// Whether a check shows the heartbeats of the instance's holder.
pub(super) fn gets_heartbeats(
    state: &LocalState,
    id: &InstanceId,
    holding: &Holding,
    check: &CheckId,
) -> bool {
    match holding.definition {
        Some(_) => own_checks(state, id, holding)
            .any(|it| it.definition.id == *check && ttl_of(&it.definition).is_some()),
        None => holding.derived.iter().any(|it| it.id == *check && it.source.is_none()),
    }
}

/// Puts the definitions back in place, applies a command to them, and derives the instances from the outcome.
fn redefine(
    state: &mut LocalState,
    held: Vec<(InstanceId, Holding)>,
    command: &LocalCommand,
    now: Instant,
) -> Result<(), LocalError> {
    let mut after = state.clone();
    let lift = |(id, mut holding): (InstanceId, Holding)| {
        let results = results_of(&after, &holding);
        put_definition_back(&mut after, &id, &mut holding, &results, now);
        (id, holding, results)
    };
    let held: Vec<_> = held.into_iter().map(lift).collect();
    apply_to_unheld(&mut after, command, now)?;
    for (id, mut holding, results) in held {
        let is_registered = matches!(command, LocalCommand::RegisterService { .. });
        if holding.definition.is_some()
            || is_registered
            || after.from_files.contains(&EntryKey::Service(id.clone()))
        {
            holding.definition = after.services.get(&id).cloned();
        }
        if holding.definition.is_none() && after.services.contains_key(&id) {
            keep_heartbeat_history(&mut after, state, &id, &mut holding);
        }
        settle_with(&mut after, &id, holding, results, now);
    }
    *state = after;
    Ok(())
}

fn put_definition_back(
    state: &mut LocalState,
    id: &InstanceId,
    holding: &mut Holding,
    results: &CheckResults,
    now: Instant,
) {
    for derived in std::mem::take(&mut holding.derived) {
        remove_check(state, &derived.id);
    }
    if let Some(definition) = &holding.definition {
        state.services.insert(id.clone(), Arc::clone(definition));
    }
    for check in std::mem::take(&mut holding.set_aside) {
        put_check(state, &check.definition, now);
        if let Some((_, result)) = results.iter().find(|(source, _)| *source == check.definition) {
            let definition = Arc::clone(&check.definition);
            state.checks.put(crate::model::LocalCheck { definition, ..(**result).clone() });
        }
        state.from_files.extend(check.is_from_file.then(|| EntryKey::Check(check.definition.id.clone())));
    }
}

/// A reload must not restart the time after which a lapsed instance is removed.
fn keep_heartbeat_history(
    after: &mut LocalState,
    before: &LocalState,
    id: &InstanceId,
    holding: &mut Holding,
) {
    let derived = before.holdings().get(id.as_str()).into_iter().flat_map(|holding| &holding.derived);
    for check in derived.filter(|check| check.source.is_none()) {
        let known = before.checks.get(&check.id).filter(|known| known.status == CheckStatus::Critical);
        if let Some(known) = known.filter(|_| !after.checks.contains_key(&check.id)) {
            after.checks.put((**known).clone());
            holding.derived.push(check.clone());
        }
    }
}
