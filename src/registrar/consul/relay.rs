//! Executes the requests that Shoal's agent has received for instances of Consul's agent.

use super::agent::{ConsulAgent, encode};
use super::original::{Directory as _, HostListing};
use crate::client::Client;
use crate::definition::relayed::{RelayedChange, RelayedRequest, RelayedResult};
use crate::registrar::RETRY_PAUSE;
use crate::registrar::registrations::Registry as _;
use serde::Deserialize as _;
use serde_json::json;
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
    Instances(HostListing),
}

/// Tells Shoal's agent that this host also has one of Consul.
pub(super) async fn announce(shoal: &Client) {
    // Earlier agents do not know the request, and an outage shows in the other calls.
    shoal.report_registrar("consul", true).await.ok();
}

/// Takes requests from Shoal's agent, and notifies `changed` after each. The agent forgets at a restart that this command
/// runs, so that is repeated at least every second.
pub(super) async fn serve(
    consul: &ConsulAgent,
    shoal: &Client,
    scope: &RefCell<RelayScope>,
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
            results.push(RelayedResult { number: request.number, status, text });
            changed.notify_one();
        }
    }
}

/// The agent has checked the caller's right to one service, so nothing else may change.
fn refusal(request: &RelayedRequest, scope: &RelayScope) -> Option<&'static str> {
    let RelayScope::Instances(listing) = scope else {
        return Some("`shoal consul` changes that only if Shoal is the primary agent and --from is not set.");
    };
    let is_there = listing.originals.get(&request.id).is_some_and(|it| it["Service"] == request.service);
    let is_its_check = match &request.change {
        RelayedChange::Heartbeat { check, .. } => {
            listing.checks.get(check).is_some_and(|it| it.service_id == request.id)
        }
        RelayedChange::Deregister | RelayedChange::Maintenance { .. } => true,
    };
    (!is_there || !is_its_check).then_some("has just been deregistered there.")
}

async fn execute(consul: &ConsulAgent, request: &RelayedRequest) -> (u16, String) {
    let result = match &request.change {
        RelayedChange::Deregister => consul.deregister(&request.id).await,
        RelayedChange::Maintenance { enable, reason } => consul.maintain(&request.id, *enable, reason).await,
        RelayedChange::Heartbeat { check, status, output } => {
            let body = json!({"Status": status, "Output": output});
            consul.put(&format!("/v1/agent/check/update/{}", encode(check)), &body).await
        }
    };
    result.map_or_else(|error| (502, error.to_string()), |()| (200, String::new()))
}
