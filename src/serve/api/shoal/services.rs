//! `shoal/services`: the health of each service, with its reason. `shoal/dismiss` ends the reports about lost instances.

use crate::model::{ServiceHealth, ValueKey};
use crate::node::clock;
use crate::node::request::Request;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json};
use crate::wire::dismissals::{self, DISMISSALS_KEY};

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

pub(crate) async fn dismiss(call: &Call) -> HandlerResult {
    let service = call.query.get("service");
    if service.is_empty() {
        return Err(Failure::bad("Missing service: expected the name of a service"));
    }
    // Two dismissals at once would overwrite each other.
    let _turn = call.app.within_timeout(call.app.drain_turn.lock()).await?;
    let view = call.app.view.load();
    let known = view.value(call.app.info.node.as_str(), DISMISSALS_KEY).map(crate::view::Value::bytes);
    // The clock may have been set back since the loss.
    let at_ms = clock::unix_millis().max(view.last_loss_ms(service).unwrap_or(0));
    let list = dismissals::with(known.unwrap_or_default(), service, at_ms);
    let key = ValueKey::new(DISMISSALS_KEY).expect("the key is valid");
    call.ask(|reply| Request::SetValue(key, Some(list.into()), reply)).await?.map_err(refused)?;
    Ok(done())
}
