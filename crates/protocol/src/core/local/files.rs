//! Definition files: what they add, replace and remove as a whole.
//!
//! The state remembers which entries came from files, also across restarts, so a later reading knows what it
//! may remove. All files are one command: it is tried as a whole before anything changes.

use super::{checks_of, deregister_service, has_moved, may_have, put_check, put_service, remove_check};
use crate::model::{
    CheckDefinition, CheckId, CheckStatus, EntryKey, FileDefinitions, InstanceFacts, InstanceId, Instant,
    LocalCheck, LocalError, LocalState, ServiceDefinition,
};
use imbl::OrdSet;

/// Makes the registrations from files match `files`. Unchanged registrations are not touched: their checks
/// keep their status and the time that is left. On an error nothing is changed.
pub(super) fn take(state: &mut LocalState, files: &FileDefinitions, now: Instant) -> Result<(), LocalError> {
    let mut after = state.clone();
    let wanted = keys_of(files);
    for key in state.from_files.iter().filter(|key| !wanted.contains(*key)) {
        match key {
            // The check may have been removed already, with its service.
            EntryKey::Check(id) => drop(remove_check(&mut after, id)),
            EntryKey::Service(id) => drop(deregister_service(&mut after, id)),
            EntryKey::Node | EntryKey::Other(..) => {}
        }
    }
    // A healthy instance stays in answers until its new check has a result, unless it moves.
    let is_well = |id: &InstanceId| {
        state.services.contains_key(id)
            && state.checks.of(Some(id)).all(|check| check.status != CheckStatus::Critical)
    };
    for definition in &files.services {
        take_service(&mut after, definition, is_well(&definition.service.id), now);
    }
    for check in &files.checks {
        if let Some(service) = &check.service_id
            && !after.services.contains_key(service)
        {
            return Err(LocalError::UnknownService(service.to_string()));
        }
        let has_stayed =
            |id: &InstanceId| is_well(id) && !has_moved(&state.services[id], &after.services[id]);
        let is_well = check.service_id.as_ref().is_some_and(has_stayed);
        take_check(&mut after, check, is_well, now);
    }
    // The instance of a caller must not become healthy because a file has taken the id of its check.
    for taken in checks_of_callers(state, files) {
        let others = (2_u32..).map_while(|n| CheckId::new(format!("{}~{n}", taken.id)).ok());
        let mut free = others.filter(|id| after.checks.get(id).is_none());
        if let Some(service) = taken.service_id.as_ref().filter(|id| after.services.contains_key(*id))
            && let Some(id) = free.next()
        {
            take_check(&mut after, &CheckDefinition { id, ..taken.clone() }, is_well(service), now);
        }
    }
    after.from_files = wanted;
    *state = after;
    Ok(())
}

/// Registers an instance of the files again that an operator has deregistered.
pub(super) fn revive(state: &mut LocalState, id: &InstanceId, now: Instant) {
    let defined = state.fact_table().file_services().iter().find(|it| it.service.id == *id);
    let is_possible = |it: &&ServiceDefinition| it.checks.iter().all(|check| may_have(state, check).is_ok());
    let Some(definition) = defined.filter(|_| !state.services.contains_key(id)).filter(is_possible) else {
        return;
    };
    let files = FileDefinitions { services: vec![definition.clone()], checks: Vec::new() };
    take_service(state, &files.services[0], false, now);
    state.from_files.extend(keys_of(&files));
    if let Some(facts) = state.fact_table().get(id.as_str()).cloned() {
        let definition = state.services.get(id).cloned();
        state.fact_table_mut().set(id, Some(InstanceFacts { definition, ..facts }));
    }
}

/// Finds a check that callers registered for another instance than the files do. Returns it with that
/// instance.
pub fn taken_from_callers<'a>(
    state: &'a LocalState,
    files: &FileDefinitions,
) -> Option<(&'a CheckId, Option<&'a InstanceId>)> {
    checks_of_callers(state, files).next().map(|known| (&known.id, known.service_id.as_ref()))
}

/// The checks that callers registered for another instance than the files do.
fn checks_of_callers<'a>(
    state: &'a LocalState,
    files: &FileDefinitions,
) -> impl Iterator<Item = &'a CheckDefinition> {
    let all = files.services.iter().flat_map(|d| &d.checks).chain(&files.checks);
    all.filter_map(|check| {
        let known = &state.checks.get(&check.id)?.definition;
        let is_callers = !state.from_files.contains(&EntryKey::Check(known.id.clone()));
        let moves = is_callers && known.service_id != check.service_id;
        moves.then_some(&**known)
    })
}

fn keys_of(files: &FileDefinitions) -> OrdSet<EntryKey> {
    let own = files.services.iter().flat_map(|d| {
        let checks = d.checks.iter().map(|c| EntryKey::Check(c.id.clone()));
        std::iter::once(EntryKey::Service(d.service.id.clone())).chain(checks)
    });
    own.chain(files.checks.iter().map(|c| EntryKey::Check(c.id.clone()))).collect()
}

fn take_service(state: &mut LocalState, definition: &ServiceDefinition, is_well: bool, now: Instant) {
    let service = &definition.service;
    // A check that callers registered for the instance, under an id that the file uses, now belongs to the
    // file. A check that the file moved to another instance no longer belongs to this one.
    let strays: Vec<CheckId> = checks_of(state, &service.id)
        .filter(|id| state.from_files.contains(&EntryKey::Check((*id).clone())))
        .filter(|id| definition.checks.iter().all(|c| c.id != **id))
        .cloned()
        .collect();
    for id in strays {
        remove_check(state, &id);
    }
    for check in &definition.checks {
        take_check(state, check, is_well, now);
    }
    put_service(state, service, now);
}

fn take_check(state: &mut LocalState, check: &CheckDefinition, is_well: bool, now: Instant) {
    let is_new =
        state.checks.get(&check.id).is_none_or(|known| !known.definition.kind.has_target_of(&check.kind));
    if state.checks.get(&check.id).is_none_or(|known| *known.definition != *check) {
        put_check(state, check, now);
    }
    if is_new
        && is_well
        && check.initial_status.is_none()
        && let Some(new) = state.checks.get(&check.id)
    {
        let new = LocalCheck { status: CheckStatus::Passing, ..(**new).clone() };
        state.checks.put(new);
    }
}

#[cfg(test)]
mod tests {
    use super::super::apply;
    use super::*;
    use crate::model::{CheckKind, LocalCommand, ServiceName, ServiceRecord};
    use std::sync::Arc;
    use std::time::Duration;

    const NOW: Instant = Instant::from_nanos(1_000_000_000);
    const LATER: Instant = Instant::from_nanos(5_000_000_000);

    fn check(id: &str, service: Option<&str>) -> CheckDefinition {
        CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            service.map(|s| InstanceId::new(s).expect("valid")),
            CheckKind::Ttl { ttl: Duration::from_secs(10) },
        )
    }

    fn service(id: &str, port: u16, checks: &[&str]) -> ServiceDefinition {
        let service = ServiceRecord {
            port,
            ..ServiceRecord::new(InstanceId::new(id).expect("valid"), ServiceName::new(id).expect("valid"))
        };
        ServiceDefinition { service, checks: checks.iter().map(|c| check(c, Some(id))).collect() }
    }

    fn read(state: &mut LocalState, services: &[ServiceDefinition], now: Instant) {
        let files = FileDefinitions { services: services.to_vec(), checks: Vec::new() };
        apply(state, &LocalCommand::TakeFiles(Arc::new(files)), now).expect("applies");
    }

    fn register(state: &mut LocalState, definition: ServiceDefinition) {
        let definition = Box::new(definition);
        let command = LocalCommand::RegisterService { definition, replace_existing_checks: false };
        apply(state, &command, NOW).expect("applies");
    }

    #[test]
    fn rereading_unchanged_files_changes_nothing() {
        let mut state = LocalState::default();
        let files = [service("web", 80, &["a", "b"]), service("db", 1, &[])];
        read(&mut state, &files, NOW);
        let before = state.clone();
        read(&mut state, &files, LATER);
        assert_eq!(state, before, "not even the time that a TTL has left");
    }

    #[test]
    fn removes_what_files_no_longer_define_and_keeps_other_registrations() {
        let mut state = LocalState::default();
        register(&mut state, service("api", 7, &["api-ttl"]));
        read(&mut state, &[service("web", 80, &["a", "b"]), service("db", 1, &["c"])], NOW);
        apply(&mut state, &LocalCommand::RegisterCheck(Box::new(check("extra", Some("web")))), NOW)
            .expect("applies");
        read(&mut state, &[service("web", 81, &["a"])], LATER);
        let checks: Vec<&str> = state.checks.keys().map(CheckId::as_str).collect();
        assert_eq!(checks, ["a", "api-ttl", "extra"]);
        let services: Vec<&str> = state.services.keys().map(InstanceId::as_str).collect();
        assert_eq!(services, ["api", "web"]);
        assert_eq!(state.services["web"].port, 81);
        read(&mut state, &[], LATER);
        assert_eq!(state.services.len(), 1, "web's other check went with it: {state:?}");
        assert_eq!(state.checks.len(), 1);
    }

    #[test]
    fn changed_check_keeps_its_status_and_files_restore_their_service() {
        let mut state = LocalState::default();
        read(&mut state, &[service("web", 80, &["a"])], NOW);
        let id = CheckId::new("a").expect("valid");
        let beat = LocalCommand::UpdateCheck { id, status: CheckStatus::Passing, output: "fine".to_owned() };
        apply(&mut state, &beat, NOW).expect("applies");
        let mut changed = service("web", 80, &["a"]);
        changed.checks[0].notes = "new".to_owned();
        read(&mut state, &[changed.clone()], LATER);
        assert_eq!((state.checks["a"].status, &*state.checks["a"].output), (CheckStatus::Passing, "fine"));
        register(&mut state, service("web", 99, &[]));
        assert_eq!(state.services["web"].port, 99);
        read(&mut state, &[changed], LATER);
        assert_eq!(state.services["web"].port, 80, "the file has the last word when it is read");
    }

    #[test]
    fn finds_a_check_that_callers_registered_for_another_instance() {
        let mut state = LocalState::default();
        register(&mut state, service("pay", 1, &["health", "own"]));
        let files = |services: &[ServiceDefinition]| FileDefinitions {
            services: services.to_vec(),
            checks: Vec::new(),
        };
        assert_eq!(taken_from_callers(&state, &files(&[service("pay", 1, &["health"])])), None);
        let stolen = files(&[service("cart", 2, &["health"])]);
        let (check, owner) = taken_from_callers(&state, &stolen).expect("it is pay's");
        assert_eq!((check.as_str(), owner.map(InstanceId::as_str)), ("health", Some("pay")));
        // The files may move their own checks between instances. A moved check has no result for its new
        // instance yet.
        let mut state = LocalState::default();
        read(&mut state, &[service("pay", 1, &["health"])], NOW);
        let id = CheckId::new("health").expect("valid");
        let beat = LocalCommand::UpdateCheck { id, status: CheckStatus::Passing, output: String::new() };
        apply(&mut state, &beat, NOW).expect("applies");
        assert_eq!(taken_from_callers(&state, &stolen), None);
        read(&mut state, &stolen.services, NOW);
        assert_eq!(state.checks["health"].status, CheckStatus::Critical);
    }

    #[test]
    fn new_check_does_not_make_a_healthy_instance_critical() {
        let mut state = LocalState::default();
        let status = |state: &LocalState, id: &str| state.checks[id].status;
        read(&mut state, &[service("web", 80, &[]), service("db", 1, &["a"])], NOW);
        assert_eq!(status(&state, "a"), CheckStatus::Critical, "nobody knows anything of a new instance");
        let new = [service("web", 80, &["b"]), service("db", 1, &["a", "c"]), service("new", 1, &["d"])];
        read(&mut state, &new, LATER);
        assert_eq!(status(&state, "b"), CheckStatus::Passing);
        assert_eq!(status(&state, "c"), CheckStatus::Critical, "db is not returned");
        assert_eq!(status(&state, "d"), CheckStatus::Critical);
    }

    #[test]
    fn check_of_an_unknown_instance_refuses_all_files() {
        let mut state = LocalState::default();
        read(&mut state, &[service("web", 80, &[])], NOW);
        let before = state.clone();
        let files = FileDefinitions {
            services: vec![service("new", 1, &[])],
            checks: vec![check("lost", Some("nowhere"))],
        };
        let refused = apply(&mut state, &LocalCommand::TakeFiles(Arc::new(files)), NOW);
        assert_eq!(refused, Err(LocalError::UnknownService("nowhere".to_owned())));
        assert_eq!(state, before);
    }
}
