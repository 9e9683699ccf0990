//! Forwards requests for keys, sessions and ACLs to Consul's servers, so that their users need no Consul agent on this host.
//!
//! A request goes to the server that answered last, and to the next one if that fails. A change is repeated only if it cannot
//! have arrived.
//!
//! Consul ties a session to the node that got the request, and ends it when that node fails. Here that node is a server, whose
//! health says nothing about the caller. So a session gets no checks, and must have a TTL.

use super::access::{Allowed, Token};
use super::query::{QueryString, WaitLimits, decode, parse_blocking};
use super::reply::{Failure, HandlerResult, HttpReply, set_header};
use super::route::Call;
use crate::model::parse_go_duration;
use crate::outbound::{OutboundError, ServerUrl, TlsSettings};
use axum::body::Body;
use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, TRANSFER_ENCODING};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Requests in progress. By default Consul accepts as many connections from one address.
const REQUESTS_MAX: usize = 200;
/// Maximum time for an answer, beside the wait of a blocking query. Consul holds a request for 7 s while it has no leader.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Consul's defaults.
const WAIT: WaitLimits = WaitLimits { default: Duration::from_secs(300), max: Duration::from_secs(600) };
const HEADERS: [&str; 6] =
    ["accept", "accept-encoding", "content-type", "user-agent", "x-consul-namespace", "x-consul-partition"];

/// Whether requests for this path go to the servers, if there are any.
pub(super) fn is_forwarded(path: &str) -> bool {
    path == "/v1/txn" || ["/v1/kv/", "/v1/session/", "/v1/acl/"].iter().any(|prefix| path.starts_with(prefix))
}

/// The configured servers.
#[derive(Debug)]
pub(crate) struct ConsulServers {
    urls: Vec<ServerUrl>,
    tls: TlsSettings,
    /// Replaces the agent's own token.
    token: Option<Token>,
    /// The rule `access.consul`.
    pub(super) allowed: Option<Allowed>,
    /// The position of the server to ask first.
    first: AtomicUsize,
    requests: Arc<Semaphore>,
}

impl ConsulServers {
    pub(crate) fn new(
        urls: Vec<ServerUrl>,
        tls: TlsSettings,
        token: Option<Token>,
        allowed: Option<Allowed>,
    ) -> Self {
        Self {
            urls,
            tls,
            token,
            allowed,
            first: AtomicUsize::new(0),
            requests: Arc::new(Semaphore::new(REQUESTS_MAX)),
        }
    }

    /// `call` must have all headers that the caller has sent.
    pub(super) async fn forward(&self, mut call: Call) -> HandlerResult {
        let permit = Arc::clone(&self.requests).try_acquire_owned().map_err(|_| {
            let text =
                format!("Too many requests wait for Consul's servers: expected at most {REQUESTS_MAX}");
            Failure::new(StatusCode::TOO_MANY_REQUESTS, text)
        })?;
        let body = call.body().await?;
        let request = self.request(&call, body)?;
        let (index, wait) = parse_blocking(&call.query, WAIT)?;
        let patience = ANSWER_TIMEOUT + if index == 0 { Duration::ZERO } else { wait + wait / 16 };
        let (first, is_read) = (self.first.load(Ordering::Relaxed), call.method == Method::GET);
        let (mut problems, mut server_error) = (Vec::new(), None);
        for at in (first..first + self.urls.len()).map(|at| at % self.urls.len()) {
            let url = &self.urls[at];
            let late = || OutboundError::Broken(format!("no answer within {} s", patience.as_secs()));
            let answer = tokio::time::timeout(patience, url.send(&self.tls, request.clone())).await;
            let answer = answer.unwrap_or_else(|_| Err(late()));
            // A server that is cut off from its leader answers 500.
            let has_failed = !answer.as_ref().is_ok_and(|answer| !answer.status().is_server_error());
            self.first.store((at + usize::from(has_failed)) % self.urls.len(), Ordering::Relaxed);
            match answer {
                Ok(answer) if has_failed && is_read => server_error = Some(answer),
                Ok(answer) => return Ok(reply(answer, permit)),
                Err(OutboundError::Broken(problem)) if !is_read => {
                    let text = format!("Consul at {url}: {problem}; the change may have been made");
                    return Err(Failure::new(StatusCode::BAD_GATEWAY, text));
                }
                Err(error) => problems.push(format!("{url}: {error}")),
            }
        }
        let text = || format!("No server of the setting consul answers: {}", problems.join("; "));
        server_error
            .map(|answer| reply(answer, permit))
            .ok_or_else(|| Failure::new(StatusCode::BAD_GATEWAY, text()))
    }

    fn request(&self, call: &Call, body: Vec<u8>) -> Result<Request<Bytes>, Failure> {
        let (path, query) = call.question.split_once('?').unwrap_or((&call.question, ""));
        let decoded = decode(path, false).unwrap_or_default();
        if decoded.split('/').any(|segment| segment == "..") {
            return Err(Failure::bad(format!("Invalid URL path {path:?}: expected no \"..\" in it")));
        }
        let body = match decoded.as_str() {
            "/v1/session/create" => session(&body)?,
            "/v1/txn" => require_only_keys(&body).map(|()| body)?,
            _ => body,
        };
        // The name of this cluster stands for the datacenter of the servers.
        let is_kept = |pair: &&str| {
            QueryString::parse(pair)
                .is_ok_and(|it| !it.has("token") && it.get("dc") != call.app.info.datacenter)
        };
        let query = query.split('&').filter(is_kept).collect::<Vec<_>>().join("&");
        let uri = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let mut request = Request::builder().method(call.method.clone()).uri(uri);
        for (name, value) in HEADERS.into_iter().filter_map(|name| Some((name, call.headers.get(name)?))) {
            request = request.header(name, value.as_bytes());
        }
        if let Some(token) = call.app.access.token_for_consul(&call.headers, &call.query, self.token.as_ref())
        {
            request = request.header("x-consul-token", token);
        }
        request.body(body.into()).map_err(|e| Failure::bad(format!("Invalid request: {e}")))
    }
}

fn reply(answer: Response<Incoming>, permit: OwnedSemaphorePermit) -> HttpReply {
    let mut reply = answer.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _held_until_the_end = &permit;
            frame
        }))
    });
    reply.headers_mut().remove(CONNECTION);
    reply.headers_mut().remove(TRANSFER_ENCODING);
    // A value may be a web page, and the dashboard has the same origin.
    set_header(&mut reply, "content-security-policy", "sandbox");
    reply.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    reply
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
