//! Keeps Consul's alias checks working when their target has moved to Shoal.
//!
//! An alias check names an id, and the copy of the target has another one. Consul then reports the check as passing for ever
//! or as critical, depending on its version. So a *placeholder* takes the id: an instance of a service that nobody looks up,
//! whose only check is an alias of the copy. Consul's API does not show which id a check follows, so while the host has any
//! alias check in Consul, every copy gets a placeholder.

use super::agent::ConsulAgent;
use super::original::{Directory as _, HostListing};
use crate::registrar::registrations::Registry as _;
use serde_json::json;
use shoal::client::{Client, Error};
use shoal_protocol::model::{COPY_MARK, CheckStatus};
use std::collections::BTreeSet;

/// The service of all placeholders, and their value of [`COPY_MARK`].
pub(super) const PLACEHOLDER: &str = "shoal-alias-target";
const CHECK_PREFIX: &str = "shoal-alias:";

pub(super) fn is_placeholder_check(check_id: &str) -> bool {
    check_id.starts_with(CHECK_PREFIX)
}

/// The ids of Shoal's instances that alias checks in Consul may follow.
pub(super) fn followed<'a>(consul: &HostListing, shoal: &'a HostListing) -> BTreeSet<&'a String> {
    let has_aliases = consul.checks.iter().any(|(id, it)| it.kind == "alias" && !is_placeholder_check(id));
    shoal.originals.keys().filter(|id| has_aliases && consul.copied.contains(*id)).collect()
}

/// Registers a placeholder. It replaces an instance with this id in one step, so no alias check finds the id missing.
pub(super) async fn register(consul: &ConsulAgent, listing: &HostListing, id: &str) -> Result<(), Error> {
    let copy = format!("{}:{id}", Client::ORIGIN);
    let status = listing.checks_of(&copy).map(|(_, it)| it.status).max().unwrap_or(CheckStatus::Passing);
    let check = json!({
        "CheckID": format!("{CHECK_PREFIX}{id}"), "Name": "Health in Shoal", "AliasService": copy, "Status": status.as_str(),
    });
    consul
        .register(
            &json!({"ID": id, "Name": PLACEHOLDER, "Meta": {COPY_MARK: PLACEHOLDER}, "Checks": [check]}),
        )
        .await
}

/// Removes the placeholders that are not `followed`.
pub(super) async fn remove_others(
    consul: &ConsulAgent,
    listing: &HostListing,
    followed: &BTreeSet<&String>,
) -> Result<(), Error> {
    let mut result = Ok(());
    for id in listing.placeholders.iter().filter(|id| !followed.contains(id)) {
        result = result.and(consul.deregister(id).await);
    }
    // A program that returns to Consul replaces its placeholder, but inherits the check.
    for (id, check) in &listing.checks {
        if is_placeholder_check(id) && listing.originals.contains_key(&check.service_id) {
            result = result.and(consul.deregister_check(id).await);
        }
    }
    result
}
