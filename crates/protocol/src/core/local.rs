//! This host's registrations: the rules for changing them, and the expiry of TTL checks.
//!
//! This module keeps no state. It works on a [`LocalState`] that the caller owns. So the caller can try a
//! command on a copy, and save the result before the agent applies it. The module does not know gossip;
//! [`crate::core::Agent`] turns the differences into catalog entries. The module `holders` has the rules for instances that
//! processes hold.

mod files;
pub mod holders;
mod inheritance;

pub use crate::model::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
pub use files::taken_from_callers;

use crate::model::phrases::TTL_EXPIRED;
use crate::model::{
    CheckDefinition, CheckId, CheckKind, CheckStatus, DismissalCause, EntryKey, InstanceId, Instant,
    LocalCheck, LocalCommand, LocalError, LocalState, OUTPUT_BYTES_MAX, RegistrarKind, ServiceDefinition,
    ServiceRecord, captured_output, shorten_output,
};
use std::sync::Arc;
use std::time::Duration;

/// The text of a result holds the captured output, and what was requested.
const FINDING_BYTES_MAX: usize = 2 * OUTPUT_BYTES_MAX;

/// The output of a check after [`forget_results`].
pub(super) const REBOOTED: &str = "no result since the host was rebooted";
const NODE_REASON: &str = "The node is in maintenance; no reason was given.";
const SERVICE_REASON: &str = "The service is in maintenance; no reason was given.";

/// Applies `command` to `state`. On an error `state` is unchanged. Record sizes and entry counts are not
/// checked here, but by the agent.
pub fn apply(state: &mut LocalState, command: &LocalCommand, now: Instant) -> Result<(), LocalError> {
    let inherited = inheritance::maintenances(state, command);
    holders::apply_to_held(state, command, now).unwrap_or_else(|| apply_to_unheld(state, command, now))?;
    for maintenance in &inherited {
        // Fails only for an instance of the files that an operator has dismissed.
        apply(state, maintenance, now).ok();
    }
    Ok(())
}

/// Applies `command` without regard to holders.
fn apply_to_unheld(state: &mut LocalState, command: &LocalCommand, now: Instant) -> Result<(), LocalError> {
    match command {
        LocalCommand::RegisterService { definition, replace_existing_checks } => {
            definition.checks.iter().try_for_each(|check| may_have(state, check))?;
            register_service(state, definition, *replace_existing_checks, now);
            Ok(())
        }
        LocalCommand::TakeFiles(files) => files::take(state, files, now),
        LocalCommand::DeregisterService(id) => deregister_service(state, id),
        LocalCommand::RegisterCheck(definition) => register_check(state, definition, now),
        LocalCommand::DeregisterCheck(id) => {
            if !remove_check(state, id) {
                return Err(LocalError::UnknownCheck(id.to_string()));
            }
            Ok(())
        }
        LocalCommand::UpdateCheck { id, status, output } => update_check(state, id, *status, output, now),
        LocalCommand::ServiceMaintenance { id, enable, reason } => {
            if !state.services.contains_key(id) {
                return Err(LocalError::UnknownService(id.to_string()));
            }
            let reason = if reason.is_empty() { SERVICE_REASON } else { reason };
            service_maintenance(state, id, enable.then_some(reason), now);
            Ok(())
        }
        LocalCommand::NodeMaintenance { enable, reason } => {
            let reason = if reason.is_empty() { NODE_REASON } else { reason };
            maintenance(state, NODE_MAINTENANCE, "Node Maintenance Mode", None, *enable, reason, now);
            Ok(())
        }
    }
}

fn register_service(state: &mut LocalState, definition: &ServiceDefinition, replace: bool, now: Instant) {
    let id = &definition.service.id;
    if state.checks.suspended().contains(id) {
        // For callers the instance is gone, so they begin anew.
        deregister_service(state, id).ok();
    }
    if replace {
        let wanted: Vec<&CheckId> = definition.checks.iter().map(|c| &c.id).collect();
        let dropped: Vec<CheckId> = checks_of(state, id)
            .filter(|c| !wanted.contains(c) && !c.as_str().starts_with(SERVICE_MAINTENANCE_PREFIX))
            .cloned()
            .collect();
        for check in dropped {
            remove_check(state, &check);
        }
    }
    // A caller that registers the service again takes it over from the definition files, until they are read
    // again.
    state.from_files.remove(&EntryKey::Service(id.clone()));
    for check in &definition.checks {
        put_check(state, check, now);
    }
    put_service(state, &definition.service, now);
}

/// Stores an instance. If it has moved, its checks start again, because their results describe another process.
fn put_service(state: &mut LocalState, service: &ServiceRecord, now: Instant) {
    let known = state.services.get(&service.id);
    if known.is_some_and(|known| **known == *service) {
        return;
    }
    if known.is_some_and(|known| has_moved(known, service)) {
        for check in checks_of(state, &service.id).cloned().collect::<Vec<_>>() {
            start_again(state, &check, now);
        }
    }
    state.services.insert(service.id.clone(), Arc::new(service.clone()));
}

pub(super) fn has_moved(from: &ServiceRecord, to: &ServiceRecord) -> bool {
    (&from.address, from.port, &from.socket_path) != (&to.address, to.port, &to.socket_path)
}

/// Takes back whatever a check has earned beyond its initial status. An alias check has no result of its own.
fn start_again(state: &mut LocalState, id: &CheckId, now: Instant) {
    let check = &state.checks[id];
    let definition = Arc::clone(&check.definition);
    let status = definition.initial_status.unwrap_or(CheckStatus::Critical);
    if check.status < status && !matches!(definition.kind, CheckKind::Alias(_)) {
        let deadline = ttl_of(&definition).map(|ttl| now + ttl);
        state.checks.put(LocalCheck {
            definition,
            status,
            output: Arc::from(""),
            deadline,
            critical_since: None,
        });
    }
}

fn deregister_service(state: &mut LocalState, id: &InstanceId) -> Result<(), LocalError> {
    if state.services.remove(id).is_none() {
        return Err(LocalError::UnknownService(id.to_string()));
    }
    state.from_files.remove(&EntryKey::Service(id.clone()));
    let gone: Vec<CheckId> = checks_of(state, id).cloned().collect();
    for check in gone {
        remove_check(state, &check);
    }
    Ok(())
}

fn remove_check(state: &mut LocalState, id: &CheckId) -> bool {
    state.from_files.remove(&EntryKey::Check(id.clone()));
    state.checks.remove(id).is_some()
}

fn register_check(
    state: &mut LocalState,
    definition: &CheckDefinition,
    now: Instant,
) -> Result<(), LocalError> {
    if let Some(service) = &definition.service_id
        && !state.services.contains_key(service)
    {
        return Err(LocalError::UnknownService(service.to_string()));
    }
    may_have(state, definition)?;
    put_check(state, definition, now);
    Ok(())
}

/// Refuses to move a check to another instance. The first instance would lose its monitoring.
fn may_have(state: &LocalState, definition: &CheckDefinition) -> Result<(), LocalError> {
    match state.checks.get(&definition.id).map(|known| &known.definition.service_id) {
        Some(owner) if *owner != definition.service_id => {
            Err(LocalError::CheckTaken { check: definition.id.clone(), owner: owner.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Registers a check. An existing check with the same id and target keeps its status and output. Registering counts as a
/// heartbeat, and earlier results no longer lead to the removal of an instance.
fn put_check(state: &mut LocalState, definition: &CheckDefinition, now: Instant) {
    // Results for another instance say nothing about this one.
    let known = state.checks.get(&definition.id);
    let known = known.filter(|known| known.definition.service_id == definition.service_id);
    let (status, output) = match known {
        Some(check) => (check.status, Arc::clone(&check.output)),
        None => (definition.initial_status.unwrap_or(CheckStatus::Critical), Arc::from("")),
    };
    let has_new_target = known.is_some_and(|known| !known.definition.kind.has_target_of(&definition.kind));
    let id = &definition.id;
    let follows = matches!(definition.kind, CheckKind::Alias(_));
    let critical_since = match known {
        // The target of the alias check is critical now. This is its result.
        Some(_) if follows && status == CheckStatus::Critical => Some(now),
        Some(check) if definition.service_id.is_none() => check.critical_since,
        Some(_) => None,
        None => {
            // The caller reports this about the node itself.
            let is_told = definition.initial_status == Some(CheckStatus::Critical);
            (is_told && definition.service_id.is_none()).then_some(now)
        }
    };
    let definition = match known {
        Some(check) if *check.definition == *definition => Arc::clone(&check.definition),
        _ => Arc::new(definition.clone()),
    };
    let deadline = ttl_of(&definition).map(|ttl| now + ttl);
    state.from_files.remove(&EntryKey::Check(definition.id.clone()));
    state.checks.put(LocalCheck { definition, status, output, deadline, critical_since });
    if has_new_target {
        start_again(state, id, now);
    }
}

fn update_check(
    state: &mut LocalState,
    id: &CheckId,
    status: CheckStatus,
    output: &str,
    now: Instant,
) -> Result<(), LocalError> {
    let Some(check) = state.checks.get(id) else {
        return Err(LocalError::UnknownCheck(id.to_string()));
    };
    let Some(ttl) = ttl_of(&check.definition) else {
        return Err(LocalError::NotTtl(id.clone()));
    };
    let output = captured_output(output, output.len() as u64, true, check.definition.output_bytes_max);
    let updated = with_status(check, status, Arc::from(output), Some(now + ttl), now);
    state.checks.put(updated);
    Ok(())
}

/// Handles the result of an alias check or of a check that the agent runs: its output, and its status if the
/// result decides it.
pub(super) fn finding(
    state: &mut LocalState,
    id: &CheckId,
    status: Option<CheckStatus>,
    output: &str,
    now: Instant,
) {
    let Some(check) = state.checks.get(id) else { return };
    let status = status.unwrap_or(check.status);
    if is_news(check, status, output) {
        let output = shorten_output(output, FINDING_BYTES_MAX);
        let updated = with_status(check, status, Arc::from(output), None, now);
        state.checks.put(updated);
        holders::after_result(state, id, now);
    }
}

/// Whether a result says anything new about the check.
pub(super) fn is_news(check: &LocalCheck, status: CheckStatus, output: &str) -> bool {
    let first_critical = status == CheckStatus::Critical && check.critical_since.is_none();
    status != check.status || *check.output != *output || first_critical
}

fn with_status(
    check: &LocalCheck,
    status: CheckStatus,
    output: Arc<str>,
    deadline: Option<Instant>,
    now: Instant,
) -> LocalCheck {
    let critical_since = (status == CheckStatus::Critical).then(|| check.critical_since.unwrap_or(now));
    LocalCheck { definition: Arc::clone(&check.definition), status, output, deadline, critical_since }
}

/// Puts an instance into maintenance for a reason, or takes it out with `None`.
fn service_maintenance(state: &mut LocalState, id: &InstanceId, reason: Option<&str>, now: Instant) {
    let check = format!("{SERVICE_MAINTENANCE_PREFIX}{id}");
    if state.checks.get(check.as_str()).map(|known| known.definition.notes.as_str()) != reason {
        let (name, owner) = ("Service Maintenance Mode", Some(id.clone()));
        maintenance(state, &check, name, owner, reason.is_some(), reason.unwrap_or_default(), now);
    }
}

fn maintenance(
    state: &mut LocalState,
    id: &str,
    name: &str,
    service_id: Option<InstanceId>,
    enable: bool,
    reason: &str,
    now: Instant,
) {
    // An instance id of maximum length with the prefix is still a valid check id.
    let id = CheckId::new(id).expect("a maintenance check id is a prefix and a valid instance id");
    if !enable {
        state.checks.remove(&id);
        return;
    }
    let definition = CheckDefinition {
        name: name.to_owned(),
        notes: reason.to_owned(),
        initial_status: Some(CheckStatus::Critical),
        ..CheckDefinition::new(id.clone(), service_id, CheckKind::Maintenance)
    };
    put_check(state, &definition, now);
}

fn checks_of<'a>(state: &'a LocalState, service: &'a InstanceId) -> impl Iterator<Item = &'a CheckId> {
    state.checks.of(Some(service)).map(|c| &c.definition.id)
}

fn ttl_of(definition: &CheckDefinition) -> Option<Duration> {
    match definition.kind {
        CheckKind::Ttl { ttl } => Some(ttl),
        CheckKind::Maintenance | CheckKind::ActiveCheck(_) | CheckKind::Alias(_) => None,
    }
}

/// Invalidates the results that were saved before the host booted: the processes that they describe are gone. Each check is
/// critical until its next result.
///
/// A node's TTL check that is defined as passing describes no process. It is a deadline for a periodic job, which may not
/// run again for a day, so it keeps its result.
pub fn forget_results(state: &mut LocalState, now: Instant) {
    let healthy = state.checks.values().filter(|check| check.status != CheckStatus::Critical);
    for definition in healthy.map(|check| Arc::clone(&check.definition)).collect::<Vec<_>>() {
        let is_node_ttl = definition.service_id.is_none() && ttl_of(&definition).is_some();
        if is_node_ttl && definition.initial_status == Some(CheckStatus::Passing) {
            continue;
        }
        let output = RegistrarKind::of_check(&definition).map_or(REBOOTED, RegistrarKind::unconfirmed);
        state.checks.put(LocalCheck {
            status: CheckStatus::Critical,
            output: Arc::from(output),
            deadline: ttl_of(&definition).map(|ttl| now + ttl),
            // An instance gets as much time to start as after its registration. A check of the node has to count at once.
            critical_since: definition.service_id.is_none().then_some(now),
            definition,
        });
    }
}

/// When [`expire`] next has something to do.
pub fn next_deadline(state: &LocalState) -> Option<Instant> {
    let lapse = state.fact_table().next_expiry().map(|(at, _)| *at);
    state.checks.next_due().map(|(at, _)| at).into_iter().chain(lapse).min()
}

/// Lets no TTL expire for the time `grace`, or for the TTL itself if that is shorter.
pub(super) fn postpone_expiry(state: &mut LocalState, grace: Duration, now: Instant) {
    holders::postpone(state, grace, now);
    let postponed = |check: &Arc<LocalCheck>| {
        let earliest = now + grace.min(ttl_of(&check.definition)?);
        (check.deadline? < earliest).then(|| LocalCheck { deadline: Some(earliest), ..(**check).clone() })
    };
    for check in state.checks.values().filter_map(postponed).collect::<Vec<_>>() {
        state.checks.put(check);
    }
}

/// Marks expired TTL checks critical, and removes instances that have been critical for as long as their
/// checks allow. An instance of a definition file is only suspended: its checks go on, and it returns when they
/// pass. Returns whether anything changed.
pub fn expire(state: &mut LocalState, now: Instant) -> bool {
    let mut changed = holders::expire(state, now);
    // Each iteration removes a deadline: an expired check has none, and a removed check is gone.
    while let Some((_, check)) = state.checks.next_due().filter(|(at, _)| *at <= now) {
        let check = Arc::clone(check);
        if check.deadline.is_some_and(|at| at <= now) {
            state.checks.put(expired(&check, now));
        } else if let Some(instance) = &check.definition.service_id {
            let is_in_file = state.from_files.contains(&EntryKey::Service(instance.clone()));
            let done = if is_in_file { "removed from the catalog until it passes" } else { "deregistered" };
            tracing::warn!(
                target: "shoal::core",
                id = %instance,
                check = %check.definition.id,
                critical_for = ?check.critical_since.map(|at| now.since(at)).unwrap_or_default(),
                "{done}: the check has been critical for as long as its definition allows"
            );
            if is_in_file {
                state.checks.suspend(instance);
            } else {
                holders::dismiss(state, instance, DismissalCause::CriticalTooLong, now);
                // The instance exists, so its checks are removed with it.
                deregister_service(state, instance).ok();
                remove_check(state, &check.definition.id);
            }
        }
        changed = true;
    }
    changed
}

fn expired(check: &LocalCheck, now: Instant) -> LocalCheck {
    let output = if check.output.is_empty() {
        Arc::from(TTL_EXPIRED)
    } else if check.output.starts_with(TTL_EXPIRED) {
        // An output that already reports an expiry is kept, so that it cannot grow.
        Arc::clone(&check.output)
    } else {
        Arc::from(format!("{TTL_EXPIRED} (last output before timeout follows): {}", check.output))
    };
    with_status(check, CheckStatus::Critical, output, None, now)
}
