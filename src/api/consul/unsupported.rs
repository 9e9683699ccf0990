//! Endpoints for features that a directory without servers does not have.
//!
//! If Consul defines an answer for a disabled feature, clients know it, and this module gives the same one.

use super::forward::is_forwarded;
use crate::api::call::Call;
use crate::api::call::query::ReadOptions;
use crate::api::call::reply::{Failure, Freshness, HandlerResult, done, json};
use crate::api::reads::topics::{EMPTY_INDEX, IndexScope};
use http::{Method, StatusCode};

fn is_forwardable(call: &Call) -> bool {
    is_forwarded(call.question.split('?').next().unwrap_or_default())
}

/// The 501 for a feature. It names the setting if Consul's servers could provide the feature.
pub(crate) fn refusal(call: &Call, thing: &str) -> Failure {
    let mut failure = Failure::unsupported(thing);
    if is_forwardable(call) {
        failure.text.push_str(". To forward such requests, name Consul's servers in the setting `consul`");
    }
    failure
}

/// Holds a blocking query for an empty result. It returns early when a reload turns forwarding on, so that the client's next
/// query reaches Consul.
async fn block(call: &Call, options: &ReadOptions) -> Result<(), Failure> {
    tokio::select! {
        view = call.app.view_after(options.index, options.wait, IndexScope::Nothing) => view.map(drop),
        () = call.app.access.until_forwarding(), if is_forwardable(call) => Ok(()),
    }
}

/// Reads are answered like those of an empty store, including blocking queries. So clients with optional
/// settings there continue without them and do not poll in a tight loop. Writes are rejected.
pub(crate) async fn key_value(call: &Call) -> HandlerResult {
    if call.method != Method::GET {
        return Err(refusal(call, "the key/value store is"));
    }
    let options: ReadOptions = call.read_options()?;
    block(call, &options).await?;
    let mut reply = if call.query.has("keys") && call.id.is_empty() {
        json::<[(); 0]>(&[], call.pretty())?
    } else {
        let mut reply = done();
        *reply.status_mut() = StatusCode::NOT_FOUND;
        reply
    };
    Freshness { index: EMPTY_INDEX, last_contact_ms: 0, cached: options.cached }.apply(&mut reply);
    Ok(reply)
}

/// Whether a path lists things of which Shoal has none. Consul without a mesh and without sessions has none either.
pub(crate) fn is_list(path: &str) -> bool {
    const LISTS: [&str; 5] = [
        "/v1/session/list",
        "/v1/connect/intentions",
        "/v1/peerings",
        "/v1/exported-services",
        "/v1/imported-services",
    ];
    const WITH_ID: [&str; 5] = [
        "/v1/session/node/",
        "/v1/session/info/",
        "/v1/config/",
        "/v1/catalog/gateway-services/",
        "/v1/health/ingress/",
    ];
    let id = WITH_ID.iter().find_map(|prefix| path.strip_prefix(prefix));
    LISTS.contains(&path) || id.is_some_and(|id| !id.is_empty() && !id.contains('/'))
}

/// A list that is always empty, but supports blocking queries.
pub(crate) async fn empty_list(call: &Call) -> HandlerResult {
    let options: ReadOptions = call.read_options()?;
    block(call, &options).await?;
    let mut reply = json::<[(); 0]>(&[], call.pretty())?;
    Freshness { index: EMPTY_INDEX, last_contact_ms: 0, cached: options.cached }.apply(&mut reply);
    Ok(reply)
}

pub(crate) fn acl() -> HandlerResult {
    Err(Failure::new(StatusCode::UNAUTHORIZED, "ACL support disabled"))
}
