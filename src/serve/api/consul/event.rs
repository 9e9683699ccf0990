//! `event/*`: fires user events, and lists those that this agent received.
//!
//! Events are best-effort. They have no order, and not every node is guaranteed to receive them. Blocking
//! queries for the list work differently from others. The index is the identifier of the newest event, folded
//! to a number. It does not increase, and may not fit into 63 bits. So a query waits while the index is
//! *equal* to the caller's.

use crate::model::{USER_EVENT_REGEX_BYTES_MAX, UserEvent, UserEventContent};
use crate::node::request::{Request, RequestError};
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::{check_datacenter, check_tenancy, parse_blocking};
use crate::serve::api::call::reply::{Failure, HandlerResult, json, set_header};
use crate::serve::api::reads::topics::IndexScope;
use crate::serve::api::reads::topics::{event_index, listed_events};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;

/// A user event.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct EventObject<'a> {
    /// The event's ID.
    #[serde(rename = "ID")]
    id: String,
    /// The event's name.
    name: &'a str,
    /// The payload, in base64.
    payload: Option<String>,
    /// The regular expression that selects recipients by node, or empty.
    node_filter: &'a str,
    /// The regular expression that selects recipients by service, or empty.
    service_filter: &'a str,
    /// The regular expression that selects recipients by tag, or empty.
    tag_filter: &'a str,
    /// Always 1.
    version: u8,
    /// Always 0.
    #[serde(rename = "LTime")]
    l_time: u64,
}

impl<'a> EventObject<'a> {
    fn new(event: &'a UserEvent) -> Self {
        let UserEventContent { name, payload, node_filter, service_filter, tag_filter } = &event.content;
        Self {
            id: event.id.to_string(),
            name,
            payload: (!payload.is_empty()).then(|| BASE64_STANDARD.encode(payload)),
            node_filter,
            service_filter,
            tag_filter,
            version: 1,
            // The nodes share no logical clock.
            l_time: 0,
        }
    }
}

fn check_filter(kind: &str, filter: &str) -> Result<(), Failure> {
    let compiled = regex::RegexBuilder::new(filter).size_limit(USER_EVENT_REGEX_BYTES_MAX).build();
    compiled.map(drop).map_err(|e| Failure::internal(format!("Invalid {kind} filter: {e}")))
}

/// Fires an event. The request body is its payload.
pub(crate) async fn fire(mut call: Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    check_datacenter(&call.query, &call.app.info.datacenter)?;
    if call.id.is_empty() {
        return Err(Failure::bad("Missing name"));
    }
    let payload = call.body().await?;
    let filter = |name: &str| call.query.get(name).to_owned();
    let content = UserEventContent {
        name: call.id.clone(),
        payload,
        node_filter: filter("node"),
        service_filter: filter("service"),
        tag_filter: filter("tag"),
    };
    if content.service_filter.is_empty() && !content.tag_filter.is_empty() {
        return Err(Failure::internal("Cannot provide tag filter without service filter"));
    }
    content.check().map_err(|e| refused(RequestError::Fire(e)))?;
    check_filter("node", &content.node_filter)?;
    check_filter("service", &content.service_filter)?;
    check_filter("tag", &content.tag_filter)?;
    let event = call.ask(|reply| Request::Fire(Box::new(content), reply)).await?.map_err(refused)?;
    json(&EventObject::new(&event), call.pretty())
}

pub(crate) async fn list(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let (known, wait) = parse_blocking(&call.query, call.wait_limits())?;
    let name = call.query.get("name");
    let mut view = call.app.view.load();
    if known != 0 && event_index(&view, name) == known {
        view = call
            .app
            .view_when(call.caller.peer, wait, IndexScope::Events, |view| event_index(view, name) != known)
            .await?;
    }
    let shapes: Vec<EventObject<'_>> = listed_events(&view, name).map(EventObject::new).collect();
    let mut reply = json(&shapes, call.pretty())?;
    set_header(&mut reply, "x-consul-index", &event_index(&view, name).to_string());
    Ok(reply)
}
