//! Endpoints for features that a directory without servers does not have.
//!
//! If Consul defines an answer for a disabled feature, clients know it, and this module gives the same one.

use crate::serve::api::call::Call;
use crate::serve::api::call::query::ReadOptions;
use crate::serve::api::call::refusals::RefusalNote;
use crate::serve::api::call::reply::{Failure, Freshness, HandlerResult, done, json};
use crate::serve::api::reads::topics::{EMPTY_INDEX, IndexScope};
use http::{Method, StatusCode};

const FORWARDING_ADVICE: &str = "To forward such requests, name Consul's servers in the setting `consul`";

/// The 501 for a feature. It names the setting if Consul's servers could provide the feature.
pub(crate) fn refuse(call: &Call, thing: &str) -> HandlerResult {
    let mut failure = Failure::unsupported(thing);
    if call.is_forwardable {
        failure.text = format!("{}. {FORWARDING_ADVICE}", failure.text);
    }
    Err(failure)
}

/// Holds a blocking query for an empty result. It returns early when a reload turns forwarding on, so that the client's next
/// query reaches Consul.
async fn block(call: &Call, options: &ReadOptions) -> Result<(), Failure> {
    tokio::select! {
        view = call.app.view_after(call.caller.peer, options.index, options.wait, IndexScope::Nothing) => view.map(drop),
        () = call.app.reloaded.consul.until_set(), if call.is_forwardable => Ok(()),
    }
}

/// Reads are answered like those of an empty store, including blocking queries. So clients with optional
/// settings there continue without them and do not poll in a tight loop. Writes are rejected.
pub(crate) async fn key_value(call: &Call) -> HandlerResult {
    if call.method != Method::GET {
        return refuse(call, "the key/value store is");
    }
    let options: ReadOptions = call.read_options()?;
    block(call, &options).await?;
    let mut reply = if call.query.has("keys") && call.id.is_empty() {
        json::<[(); 0]>(&[], call.pretty())?
    } else {
        let mut reply = done();
        *reply.status_mut() = StatusCode::NOT_FOUND;
        let reason = format!(
            "this agent has no key/value store, so {:?} reads as absent. {FORWARDING_ADVICE}",
            call.id
        );
        reply.extensions_mut().insert(RefusalNote { reason, is_unsupported: true });
        reply
    };
    Freshness { index: EMPTY_INDEX, last_contact_ms: 0, cached: options.cached }.apply(&mut reply);
    Ok(reply)
}

/// Consul without a mesh and without sessions has empty lists of these too.
async fn list_or_refuse(call: &Call, is_list: bool, thing: &str) -> HandlerResult {
    if is_list && call.method == Method::GET { empty_list(call).await } else { refuse(call, thing) }
}

fn is_name(id: &str) -> bool {
    !id.is_empty() && !id.contains('/')
}

/// For a path that lists things if a single name follows it.
pub(crate) async fn list_for_name(call: &Call, thing: &str) -> HandlerResult {
    list_or_refuse(call, is_name(&call.id), thing).await
}

pub(crate) async fn sessions(call: &Call) -> HandlerResult {
    let is_list = match call.id.split_once('/') {
        Some((verb, name)) => ["node", "info"].contains(&verb) && is_name(name),
        None => call.id == "list",
    };
    list_or_refuse(call, is_list, "sessions are").await
}

pub(crate) async fn connect(call: &Call) -> HandlerResult {
    list_or_refuse(call, call.id == "intentions", "Connect is").await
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
