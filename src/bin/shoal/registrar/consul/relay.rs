//! Executes the requests that Shoal's agent has received for instances and checks of Consul's agent.

use super::agent::{ConsulAgent, encode};
use super::original::{Directory as _, HostListing};
use crate::registrar::RETRY_PAUSE;
use crate::registrar::registrations::Registry as _;
use serde::Deserialize as _;
use serde_json::json;
use shoal::client::Client;
use shoal::node::definition::relayed::{RelayedChange, RelayedRequest, RelayedResult};
use std::cell::RefCell;
use std::convert::Infallible;
use tokio::sync::Notify;
use tokio::time::sleep;

/// What requests may change.
#[derive(Debug, Default)]
pub(super) enum RelayScope {
    /// Requests wait until both agents have been read.
    #[default]
    Unknown,
    /// Programs do not talk to Shoal, or this command does not write to Consul.
    Nothing,
    Registrations(HostListing),
}

/// Tells Shoal's agent that this host also has one of Consul.
pub(super) async fn announce(shoal: &Client) {
    // An error needs no report here, because an outage shows in the other calls.
    shoal.report_registrar("consul", "", true).await.ok();
}

/// Takes requests from Shoal's agent, and notifies `changed` after each that reached Consul. The agent forgets at a restart
/// that this command runs, so that is repeated at least every second.
///
/// No caller waits for the result of a heartbeat, so its error goes into `lost_heartbeat`.
pub(super) async fn serve(
    consul: &ConsulAgent,
    shoal: &Client,
    scope: &RefCell<RelayScope>,
    lost_heartbeat: &RefCell<Option<String>>,
    changed: &Notify,
) -> Infallible {
    let mut results = Vec::new();
    loop {
        let is_known = !matches!(*scope.borrow(), RelayScope::Unknown);
        let report = json!(std::mem::take(&mut results));
        let response = if is_known { shoal.report_relayed(&report).await.ok() } else { None };
        let Some(requests) = response.and_then(|it| Vec::<RelayedRequest>::deserialize(&it["requests"]).ok())
        else {
            announce(shoal).await;
            sleep(RETRY_PAUSE).await;
            continue;
        };
        for request in requests {
            let refusal = refusal(&request, &scope.borrow());
            let (status, text) = match refusal {
                Some(why) => (404, why.to_owned()),
                None => execute(consul, &request).await,
            };
            if status == 502 && matches!(request.change, RelayedChange::Heartbeat { .. }) {
                lost_heartbeat.replace(Some(text.clone()));
            }
            if refusal.is_none() {
                changed.notify_one();
            }
            results.push(RelayedResult { number: request.number, status, text });
        }
    }
}

/// The agent has checked the caller's rights, so nothing else may change.
fn refusal(request: &RelayedRequest, scope: &RelayScope) -> Option<&'static str> {
    let RelayScope::Registrations(listing) = scope else {
        return Some("`shoal consul` changes that only if Shoal is the primary agent and --from is not set.");
    };
    let is_there = |(id, service): &&(String, String)| {
        listing.originals.get(id).is_some_and(|it| it["Service"] == *service)
    };
    let instance = request.rights.instance.as_ref().filter(is_there).map(|(id, _)| id);
    let is_allowed = match &request.change {
        RelayedChange::Heartbeat { check, .. } | RelayedChange::DeregisterCheck { check } => {
            listing.checks.get(check).is_some_and(|it| Some(&it.service_id) == instance)
                || (request.rights.node_checks && listing.node_checks().any(|(id, _)| id == check))
        }
        RelayedChange::Deregister | RelayedChange::Maintenance { .. } => instance.is_some(),
    };
    (!is_allowed).then_some("has just been deregistered there.")
}

async fn execute(consul: &ConsulAgent, request: &RelayedRequest) -> (u16, String) {
    let id = request.rights.instance.as_ref().map_or("", |(id, _)| id);
    let result = match &request.change {
        RelayedChange::Deregister => consul.deregister(id).await,
        RelayedChange::DeregisterCheck { check } => consul.deregister_check(check).await,
        RelayedChange::Maintenance { enable, reason } => consul.maintain(id, *enable, reason).await,
        RelayedChange::Heartbeat { check, status, output } => {
            let body = json!({"Status": status, "Output": output});
            consul.put(&format!("/v1/agent/check/update/{}", encode(check)), &body).await
        }
    };
    result.map_or_else(|error| (502, error.to_string()), |()| (200, String::new()))
}
