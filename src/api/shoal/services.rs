//! `shoal/services`: the health of each service, with its reason.

use crate::api::call::Call;
use crate::api::call::reply::{HandlerResult, json};
use crate::model::ServiceHealth;

pub(crate) fn list(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let mut names: Vec<(&str, ServiceHealth)> = match call.query.get("service") {
        "" => view.healths().map(|(name, health)| (&**name, health)).collect(),
        name => view.health(name).map(|(health, _)| (name, health)).into_iter().collect(),
    };
    if call.query.has("exceptions") {
        names.retain(|(name, health)| {
            *health != ServiceHealth::Healthy || view.has_single_writer(name) || view.withholds_standbys(name)
        });
    }
    names.sort_unstable();
    let reports: Vec<_> = names.iter().filter_map(|(name, _)| view.health_for_callers(name)).collect();
    json(&reports, call.pretty())
}
