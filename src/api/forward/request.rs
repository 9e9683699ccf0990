//! Turns a caller's request into one for Consul's servers.
//!
//! Consul ties a session to the node that got the request, and ends it when that node fails. Here that node is a server, whose
//! health says nothing about the caller. So a session gets no checks, and must have a TTL.

use super::super::query::{QueryString, decode};
use super::super::reply::Failure;
use super::super::route::Call;
use crate::model::parse_go_duration;
use bytes::Bytes;
use http::header::VIA;
use http::{Method, Request, StatusCode};
use serde_json::{Map, Value, json};

const HEADERS: [&str; 6] =
    ["accept", "accept-encoding", "content-type", "user-agent", "x-consul-namespace", "x-consul-partition"];
/// How an agent's entry in the header `Via` begins.
const VIA_PREFIX: &str = "1.1 shoal-";
/// Agents that may pass one request on, such as that of a container and that of its host.
const HOPS_MAX: usize = 2;

pub(super) struct ForwardedRequest {
    pub(super) http: Request<Bytes>,
    /// Whether it does no harm if it arrives twice.
    pub(super) is_repeatable: bool,
    pub(super) creates_session: bool,
}

impl ForwardedRequest {
    /// `via` identifies this agent.
    pub(super) fn new(call: &Call, body: Vec<u8>, token: Option<&[u8]>, via: u64) -> Result<Self, Failure> {
        let (path, query) = call.question.split_once('?').unwrap_or((&call.question, ""));
        let decoded = decode(path, false).unwrap_or_default();
        if decoded.split('/').any(|segment| segment == "..") {
            return Err(Failure::bad(format!("Invalid URL path {path:?}: expected no \"..\" in it")));
        }
        let creates_session = decoded == "/v1/session/create";
        let body = match decoded.as_str() {
            _ if creates_session => session(&body)?,
            "/v1/txn" => require_only_keys(&body).map(|()| body)?,
            _ => body,
        };
        // The name of this cluster stands for the datacenter of the servers.
        let is_kept = |it: &QueryString| !it.has("token") && it.get("dc") != call.app.info.datacenter;
        let uri = with_query(path, query, is_kept);
        let mut request =
            Request::builder().method(call.method.clone()).uri(uri).header(VIA, hops(call, via)?);
        for (name, value) in HEADERS.into_iter().filter_map(|name| Some((name, call.headers.get(name)?))) {
            request = request.header(name, value.as_bytes());
        }
        if let Some(token) = token {
            request = request.header("x-consul-token", token);
        }
        let http = request.body(body.into()).map_err(invalid)?;
        let is_repeatable = call.method == Method::GET || decoded.starts_with("/v1/session/renew/");
        Ok(Self { http, is_repeatable, creates_session })
    }

    /// The request for the description of a token.
    pub(super) fn of_token(call: &Call, token: &[u8], via: u64) -> Result<Self, Failure> {
        let request = Request::get("/v1/acl/token/self").header(VIA, hops(call, via)?);
        let http = request.header("x-consul-token", token).body(Bytes::new()).map_err(invalid)?;
        Ok(Self { http, is_repeatable: true, creates_session: false })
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
    let kept = query.split('&').filter(|pair| QueryString::parse(pair).is_ok_and(|it| is_kept(&it)));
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

fn undecodable(error: serde_json::Error) -> Failure {
    Failure::bad(format!("Request decode failed: {error}"))
}

/// The body that creates a session without a node and without checks.
fn session(body: &[u8]) -> Result<Vec<u8>, Failure> {
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    let mut session =
        serde_json::from_slice::<Option<Map<_, _>>>(body).map_err(undecodable)?.unwrap_or_default();
    let ttl = take(&mut session, "TTL").pop().unwrap_or_default();
    if ttl.as_str().and_then(parse_go_duration).is_none_or(|ttl| ttl.is_zero()) {
        return Err(Failure::bad(format!(
            "Invalid Session TTL {ttl}: expected a duration such as \"15s\". This host is no node of Consul, so only a TTL \
             releases its locks when it fails"
        )));
    }
    for field in ["Checks", "NodeChecks", "ServiceChecks"] {
        let lists = take(&mut session, field);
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

/// Other operations would change Consul's catalog, past the rules of `[access.register]`.
fn require_only_keys(body: &[u8]) -> Result<(), Failure> {
    let operations: Vec<Map<String, Value>> = serde_json::from_slice(body).map_err(undecodable)?;
    match operations
        .iter()
        .flatten()
        .find(|(kind, value)| !kind.eq_ignore_ascii_case("KV") && !value.is_null())
    {
        Some((kind, _)) => Err(Failure::new(
            StatusCode::NOT_IMPLEMENTED,
            format!(
                "Transaction with an operation {kind:?}: expected only KV, because nothing else is passed on to Consul"
            ),
        )),
        None => Ok(()),
    }
}
