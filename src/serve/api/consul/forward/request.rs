//! Turns a caller's request into one for Consul's servers.
//!
//! Consul ties a session to the node that got the request, and ends it when that node fails. Here that node is a server, whose
//! health says nothing about the caller. So a session gets no checks, and must have a TTL.

use super::token;
use crate::model::parse_go_duration;
use crate::serve::api::call::Call;
use crate::serve::api::call::query::QueryString;
use crate::serve::api::call::reply::Failure;
use bytes::Bytes;
use http::header::{HeaderValue, VIA};
use http::{Method, Request, StatusCode};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

const HEADERS: [&str; 7] = [
    "accept",
    "accept-encoding",
    "cache-control",
    "content-type",
    "user-agent",
    "x-consul-namespace",
    "x-consul-partition",
];
/// How an agent's entry in the header `Via` begins.
const VIA_PREFIX: &str = "1.1 shoal-";
/// Agents that may pass one request on, such as a container's agent and its host's agent.
const HOPS_MAX: usize = 2;
/// The operations of a transaction that change nothing.
const READING_VERBS: [&str; 6] =
    ["get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists"];

pub(super) struct ForwardedRequest {
    pub(super) http: Request<Bytes>,
    pub(super) effect: RequestEffect,
}

/// What a request does on the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestEffect {
    Read,
    RenewSession,
    CreateSession,
    OtherChange,
}

impl RequestEffect {
    /// Whether it does no harm if the request arrives twice.
    pub(super) const fn is_repeatable(self) -> bool {
        matches!(self, Self::Read | Self::RenewSession)
    }
}

impl ForwardedRequest {
    /// `via` identifies this agent.
    pub(super) fn new(
        call: &Call,
        body: Vec<u8>,
        token: Option<HeaderValue>,
        via: u64,
    ) -> Result<Self, Failure> {
        let (path, query) = call.question.split_once('?').unwrap_or((&call.question, ""));
        let decoded: Vec<u8> = percent_decode_str(path).collect();
        let (effect, body) = match (&call.method, decoded.as_slice()) {
            (&Method::PUT, b"/v1/session/create") => (RequestEffect::CreateSession, session(&body)?),
            (&Method::PUT, b"/v1/txn") => transaction(&body)?,
            (method, _) if method.is_safe() => (RequestEffect::Read, body),
            (_, path) if path.starts_with(b"/v1/session/renew/") => (RequestEffect::RenewSession, body),
            _ => (RequestEffect::OtherChange, body),
        };
        // The name of this cluster stands for the datacenter of the servers.
        let is_local = call.query.get("dc") == call.app.info.datacenter;
        let is_kept = |pair: &QueryString| !(pair.has("token") || (is_local && pair.has("dc")));
        let uri = with_query(path, query, is_kept);
        let mut request =
            Request::builder().method(call.method.clone()).uri(uri).header(VIA, hops(call, via)?);
        for (name, value) in HEADERS.into_iter().filter_map(|name| Some((name, call.headers.get(name)?))) {
            request = request.header(name, value.as_bytes());
        }
        let token = token.unwrap_or_else(|| token::placeholder(&decoded));
        let http = request.header("x-consul-token", token).body(body.into()).map_err(invalid)?;
        Ok(Self { http, effect })
    }

    /// The request for the description of a token.
    pub(super) fn of_token(call: &Call, token: &HeaderValue, via: u64) -> Result<Self, Failure> {
        let request = Request::get("/v1/acl/token/self").header(VIA, hops(call, via)?);
        let http = request.header("x-consul-token", token).body(Bytes::new()).map_err(invalid)?;
        Ok(Self { http, effect: RequestEffect::Read })
    }

    /// Makes a blocking query return at once.
    pub(super) fn stop_blocking(&mut self) {
        let uri = self.http.uri();
        let plain = with_query(uri.path(), uri.query().unwrap_or_default(), |it| !it.has("index"));
        *self.http.uri_mut() = plain.parse().expect("it is a part of a valid one");
    }
}

fn invalid(error: http::Error) -> Failure {
    Failure::bad(format!("Invalid request: {error}"))
}

fn with_query(path: &str, query: &str, is_kept: impl Fn(&QueryString) -> bool) -> String {
    let kept = query.split('&').filter(|pair| is_kept(&QueryString::parse_lossy(pair)));
    let query = kept.collect::<Vec<_>>().join("&");
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

/// The value of `Via`: the agents that the request has passed, and this one.
fn hops(call: &Call, via: u64) -> Result<String, Failure> {
    let own = format!("{VIA_PREFIX}{via:016x}");
    let entries =
        call.headers.get_all(VIA).iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let mut hops: Vec<&str> = entries.map(str::trim).filter(|entry| entry.starts_with(VIA_PREFIX)).collect();
    if hops.len() >= HOPS_MAX || hops.contains(&own.as_str()) {
        let text = "The setting consul leads back to this agent, or through several others, which makes a loop: \
                    expected the addresses of Consul's servers";
        return Err(Failure::new(StatusCode::LOOP_DETECTED, text));
    }
    hops.push(&own);
    Ok(hops.join(", "))
}

/// Removes a field. Like Consul, this ignores case.
fn take(object: &mut Map<String, Value>, field: &str) -> Vec<Value> {
    let keys: Vec<String> = object.keys().filter(|key| key.eq_ignore_ascii_case(field)).cloned().collect();
    keys.iter().filter_map(|key| object.remove(key)).collect()
}

/// The first JSON value and its text. Like Consul, this ignores what follows it.
fn first_value<T: DeserializeOwned + Default>(body: &[u8]) -> Result<(T, &[u8]), Failure> {
    let mut values = serde_json::Deserializer::from_slice(body).into_iter::<Option<T>>();
    match values.next() {
        Some(Ok(value)) => Ok((value.unwrap_or_default(), &body[..values.byte_offset()])),
        Some(Err(error)) => Err(Failure::bad(format!("Request decode failed: {error}"))),
        None => Err(Failure::bad("Request decode failed: the body is empty, expected JSON")),
    }
}

/// The body that creates a session without a node and without checks.
fn session(body: &[u8]) -> Result<Vec<u8>, Failure> {
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    let (mut session, _) = first_value::<Map<String, Value>>(body)?;
    let ttl = take(&mut session, "TTL").pop().unwrap_or_default();
    if ttl.as_str().and_then(parse_go_duration).is_none_or(|ttl| ttl.is_zero()) {
        return Err(Failure::bad(format!(
            "Invalid Session TTL {ttl}: expected a duration such as \"15s\". This host is no node of Consul, so only a TTL \
             releases its locks when it fails"
        )));
    }
    for field in ["Checks", "NodeChecks", "ServiceChecks"] {
        let lists = take(&mut session, field);
        if let Some(other) = lists.iter().find(|list| !list.is_array() && !list.is_null()) {
            return Err(Failure::bad(format!("Invalid Session {field} {other}: expected a list")));
        }
        if let Some(check) =
            lists.iter().filter_map(Value::as_array).flatten().find(|check| *check != "serfHealth")
        {
            return Err(Failure::bad(format!(
                "Invalid Session {field} {check}: expected none. This host is no node of Consul, so its servers do not know \
                 this check"
            )));
        }
    }
    take(&mut session, "Node");
    // Consul before 1.7 reads the first, and later versions the second.
    session.extend(
        [("Checks", json!([])), ("NodeChecks", json!([])), ("TTL", ttl)].map(|(k, v)| (k.to_owned(), v)),
    );
    Ok(Value::Object(session).to_string().into_bytes())
}

/// Accepts only operations on keys. Others would change Consul's catalog, past the rules of `[access.register]`.
fn transaction(body: &[u8]) -> Result<(RequestEffect, Vec<u8>), Failure> {
    let (operations, text) = first_value::<Vec<Map<String, Value>>>(body)?;
    let mut effect = RequestEffect::Read;
    for (kind, operation) in operations.iter().flatten().filter(|(_, operation)| !operation.is_null()) {
        if !kind.eq_ignore_ascii_case("KV") {
            let text = format!(
                "Transaction with an operation {kind:?}: expected only KV, because nothing else is passed on to Consul"
            );
            return Err(Failure::new(StatusCode::NOT_IMPLEMENTED, text));
        }
        let mut verbs = operation
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(field, _)| field.eq_ignore_ascii_case("Verb"));
        if verbs.any(|(_, verb)| !READING_VERBS.iter().any(|reading| verb == reading)) {
            effect = RequestEffect::OtherChange;
        }
    }
    Ok((effect, text.to_vec()))
}
