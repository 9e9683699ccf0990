//! Gives an instance that moves here from the host's Consul agent the maintenance that it has there.
//!
//! That has to happen in the same step as its registration. Otherwise callers would get a drained instance for a moment.

use crate::model::consul_copy::copies;
use crate::model::{CheckStatus, LocalCommand, LocalState, SERVICE_MAINTENANCE_PREFIX, ServiceRecord};

/// The commands that have to follow `command`. `state` is that before it.
pub(super) fn maintenances(state: &LocalState, command: &LocalCommand) -> Vec<LocalCommand> {
    let definitions = match command {
        LocalCommand::RegisterService { definition, .. } => std::slice::from_ref(&**definition),
        LocalCommand::TakeFiles(files) => &files.services,
        _ => &[],
    };
    let new = definitions.iter().map(|it| &it.service);
    new.filter(|it| !state.services.contains_key(&it.id) && it.id_in_consul().is_none())
        .filter_map(|service| {
            let reason =
                copies(state).filter(|copy| replaces(service, copy)).find_map(|copy| reason(state, copy))?;
            Some(LocalCommand::ServiceMaintenance { id: service.id.clone(), enable: true, reason })
        })
        .collect()
}

fn replaces(new: &ServiceRecord, copy: &ServiceRecord) -> bool {
    let is_at_same_place =
        new.port != 0 && (new.port, &new.address, &new.tags) == (copy.port, &copy.address, &copy.tags);
    new.name == copy.name && (copy.id_in_consul() == Some(new.id.as_str()) || is_at_same_place)
}

/// The reason for the maintenance of the copy's original, if it has one.
fn reason(state: &LocalState, copy: &ServiceRecord) -> Option<String> {
    let id = format!("{}:{SERVICE_MAINTENANCE_PREFIX}{}", copy.id, copy.id_in_consul()?);
    let check = state.checks.get(id.as_str()).filter(|it| it.status == CheckStatus::Critical)?;
    Some(check.output.to_string())
}
