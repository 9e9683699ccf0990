//! Extends a maintenance at Shoal's agent to the instances that are still registered with Consul's.
//!
//! It adds a critical check to each. Consul's own maintenance would need a token that may write the node, and ending it would
//! also end one that an operator began there.

use super::agent::ConsulAgent;
use super::copies::identity;
use super::original::{Directory as _, HostListing};
use crate::client::{Check, Error};
use crate::registrar::instance::STATE_TTL;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const CHECK_PREFIX: &str = "shoal-drain:";

pub(super) fn is_drain(check_id: &str) -> bool {
    check_id.starts_with(CHECK_PREFIX)
}

/// The instances of Consul whose node or twin is in maintenance at Shoal, with the reason.
pub(super) fn wanted(consul: &HostListing, shoal: &HostListing) -> BTreeMap<String, String> {
    let maintenances: Vec<&Check> = shoal.checks.values().filter(|check| check.is_maintenance()).collect();
    let reason = |(id, service): (&String, &Value)| {
        let is_twin = |other| identity(other, consul, shoal) == identity((id, service), consul, shoal);
        let covers = |it: &&&Check| {
            it.service_id.is_empty() || shoal.originals.get_key_value(&it.service_id).is_some_and(is_twin)
        };
        maintenances.iter().find(covers).map(|check| (id.clone(), check.notes.clone()))
    };
    consul.originals.iter().filter_map(reason).collect()
}

/// Adds and removes checks until exactly the `wanted` instances have one.
pub(super) async fn apply(
    consul: &ConsulAgent,
    listing: &HostListing,
    wanted: &BTreeMap<String, String>,
) -> Result<(), Error> {
    let mut result = Ok(());
    for (id, reason) in wanted {
        let check_id = format!("{CHECK_PREFIX}{id}");
        if !listing.checks.contains_key(&check_id) {
            let check = json!({
                "ID": check_id, "ServiceID": id, "Name": "Maintenance in Shoal", "Notes": reason,
                "Status": "critical", "TTL": STATE_TTL,
            });
            result = result.and(consul.put("/v1/agent/check/register", &check).await);
        }
    }
    for (id, _) in
        listing.checks.iter().filter(|(id, it)| is_drain(id) && !wanted.contains_key(&it.service_id))
    {
        result = result.and(consul.deregister_check(id).await);
    }
    result
}
