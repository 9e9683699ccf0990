//! Extends a maintenance or a failing node check at one agent to the instances that are registered with the other one.
//!
//! In Consul it adds a check to each instance. A check of the node, or Consul's own maintenance, would need a token that may
//! write the node, and ending that maintenance would also end one that an operator began there. In Shoal it adds one check to
//! the node, because an instance's heartbeats go to all of its TTL checks.

use super::copies::{has_expired, identity};
use super::original::{Directory, HostListing};
use crate::registrar::instance::{ReportedState, STATE_TTL};
use serde_json::{Value, json};
use shoal::client::{Check, Error};
use shoal_protocol::model::CheckStatus;
use std::collections::BTreeMap;

/// The id of the instance follows, or nothing for the node.
const CHECK_PREFIX: &str = "shoal-drain:";

/// The state of each check to add, by the id of its instance. The empty id stands for the node.
pub(super) type WantedDrains = BTreeMap<String, ReportedState>;

pub(super) fn is_drain(check_id: &str) -> bool {
    check_id.starts_with(CHECK_PREFIX)
}

/// The instances of Consul whose node or twin is in maintenance at Shoal, or all of them if a node check fails there.
pub(super) fn for_consul(consul: &HostListing, shoal: &HostListing) -> WantedDrains {
    let maintenances: Vec<&Check> = shoal.checks.values().filter(|check| check.is_maintenance()).collect();
    let of_node = worst("Shoal", shoal.node_checks());
    let state = |(id, service): (&String, &Value)| {
        let is_twin = |other| identity(other, consul, shoal) == identity((id, service), consul, shoal);
        let covers = |it: &&&Check| {
            it.service_id.is_empty() || shoal.originals.get_key_value(&it.service_id).is_some_and(is_twin)
        };
        let maintenance = maintenances.iter().find(covers);
        let drained = maintenance.map(|check| ReportedState::new(CheckStatus::Critical, &check.notes));
        Some((id.clone(), drained.or_else(|| of_node.clone())?))
    };
    consul.originals.iter().filter_map(state).collect()
}

/// Shoal's node, if a node check fails that only Consul has.
///
/// An expired TTL does not count. Programs talk to Shoal, so it may only mean that heartbeats cannot be relayed, and that
/// must not take down the instances that have moved.
pub(super) fn for_shoal(consul: &HostListing, shoal: &HostListing) -> WantedDrains {
    let checks = consul.node_checks().filter(|(id, it)| !shoal.checks.contains_key(*id) && !has_expired(it));
    worst("Consul", checks).map(|state| (String::new(), state)).into_iter().collect()
}

/// Leaves the output of the check out, since that can change with every run.
fn worst<'a>(agent: &str, checks: impl Iterator<Item = (&'a String, &'a Check)>) -> Option<ReportedState> {
    let (id, check) =
        checks.filter(|(_, it)| it.status != CheckStatus::Passing).max_by_key(|(_, it)| it.status)?;
    Some(ReportedState::new(
        check.status,
        format!("the node check {id} is {} in {agent}", check.status.as_str()),
    ))
}

/// Adds, changes and removes checks until the agent has exactly the `wanted` ones.
pub(super) async fn apply(
    agent: &impl Directory,
    listing: &HostListing,
    wanted: &WantedDrains,
) -> Result<(), Error> {
    let mut result = Ok(());
    for (id, state) in wanted {
        let check_id = format!("{CHECK_PREFIX}{id}");
        if listing
            .checks
            .get(&check_id)
            .is_some_and(|it| it.status == state.status && it.notes == state.output)
        {
            continue;
        }
        let check = json!({
            "ID": check_id, "ServiceID": id, "Name": "Drained by the other agent", "Notes": state.output,
            "Status": state.status.as_str(), "TTL": STATE_TTL,
        });
        let added = async {
            agent.put("/v1/agent/check/register", &check).await?;
            // An agent keeps the status of a check that was registered before.
            agent.report(&check_id, state).await
        };
        result = result.and(added.await);
    }
    for (id, _) in
        listing.checks.iter().filter(|(id, it)| is_drain(id) && !wanted.contains_key(&it.service_id))
    {
        result = result.and(agent.deregister_check(id).await);
    }
    result
}
