//! The way of every request, from any listener.
//!
//! 1. [`routes`] finds the row of the path.
//! 2. [`admission`] identifies the caller and checks its permission.
//! 3. A cached lookup is answered at once. A request for Consul's servers is forwarded.
//! 4. A read waits for the catalog if that has not arrived, and moves to the cluster that it names.
//! 5. The handler runs. A read ends early if its caller loses the permission.
//! 6. The response is counted, and recorded as a lookup ([`recording`]) or as a refusal ([`refusing`]).

mod admission;
pub(super) mod counts;
mod parameters;
mod recording;
mod refusing;
pub(super) mod routes;
mod subjects;

use super::access;
use super::access::policy::Permission;
use super::call::Call;
use super::call::query::{QueryString, decode};
use super::call::recording::PURPOSE_HEADER;
use super::call::reply::{Failure, HandlerResult, HttpReply, done, set_header, text};
use super::call::unread::UnreadBody;
use super::consul::health;
use super::reads::clusters::AskedCluster;
use super::reads::startup;
use super::shoal::{metrics, targets};
use super::{Answering, App, ui, xds};
use crate::model::phrases::INVALID_PATH;
use admission::{Admission, PermissionWatch};
use axum::body::Body;
use futures_util::future::{Either, ready};
use http::header::{
    ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue, IF_NONE_MATCH,
    USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, Method, StatusCode, Uri, Version};
use recording::PendingLookup;
use refusing::RequestSummary;
use routes::{ApiRoute, Forwarding};
use std::sync::Arc;
use subjects::RequestSubject;

/// Answers one request. A cached response needs neither a future nor the body.
pub(super) fn answer(app: &Arc<App>, mut parts: Parts, body: impl FnOnce() -> Body) -> Answering {
    if parts.version == Version::HTTP_2 {
        let (app, body) = (Arc::clone(app), body());
        return Either::Right(Box::pin(async move { Ok(answer_xds(app, parts, body).await) }));
    }
    if let Some(uri) = health::below_preferred(&parts.uri) {
        parts.uri = uri;
    } else if parts.uri.path() == "/" && ui::wants_page(&parts.headers) {
        parts.uri = Uri::from_static("/ui");
    }
    let (position, route) = ApiRoute::find(parts.uri.path()).unzip();
    let admission = Admission::for_route(app, &parts, route);
    if admission.verdict.is_ok()
        && parts.method == Method::GET
        && route.is_some_and(|route| route.subject == RequestSubject::Service)
        && let Some(reply) = app.rendered(&parts)
    {
        app.counts.answered(position, &reply);
        return Either::Left(ready(Ok(reply)));
    }
    let (app, body) = (Arc::clone(app), Arc::new(UnreadBody::new(body())));
    Either::Right(Box::pin(async move {
        let (is_head, is_v1) = (parts.method == Method::HEAD, parts.uri.path().starts_with("/v1/"));
        let summary = RequestSummary::new(&parts, route, admission.caller);
        let outcome = run(Arc::clone(&app), route, admission, parts, Arc::clone(&body)).await;
        let mut reply = outcome.unwrap_or_else(Failure::into_reply);
        body.read_rest().await;
        app.counts.answered(position, &reply);
        summary.record_if_refused(&app, &reply, &body);
        startup::mark_incomplete(&app, &mut reply);
        if is_v1 && !reply.headers().contains_key("x-consul-default-acl-policy") {
            set_header(&mut reply, "x-consul-default-acl-policy", "allow");
        }
        Ok(if is_head { without_body(reply) } else { reply })
    }))
}

async fn run(
    app: Arc<App>,
    route: Option<&'static ApiRoute>,
    admission: Admission,
    parts: Parts,
    body: Arc<UnreadBody>,
) -> HandlerResult {
    let Admission { caller, permission, consul, verdict } = admission;
    verdict?;
    let route = route.ok_or_else(|| not_found(parts.uri.path()))?;
    let watch = PermissionWatch::new(&app, caller, permission, &parts);
    let Parts { method, uri, headers, .. } = parts;
    let method = if method == Method::HEAD { Method::GET } else { method };
    let question = uri.path_and_query().map_or_else(String::new, |text| text.as_str().to_owned());
    let is_forwardable = route.forwarding == Forwarding::Consul;
    let call = |app, id, query, is_anywhere, headers| {
        let method = method.clone();
        Call { app, method, id, query, is_anywhere, is_forwardable, headers, caller, question, body }
    };
    if let Some(consul) = consul {
        // Consul's servers know best which paths and parameters are valid.
        let query = QueryString::parse_lossy(uri.query().unwrap_or(""));
        // Boxed, so that the many requests that wait for the catalog stay small.
        return watch.guard(Box::pin(consul.forward(call(app, String::new(), query, false, headers)))).await;
    }
    if !route.methods.contains(&method) {
        return Ok(wrong_method(&method, route.methods));
    }
    let undecodable = || Failure::bad(format!("{INVALID_PATH}: expected UTF-8 in percent-encoding"));
    let id = decode(route.id(uri.path()), false).ok_or_else(undecodable)?;
    let query = QueryString::parse(uri.query().unwrap_or(""))?;
    parameters::check(route.path, &query)?;
    let lookup = match permission {
        Permission::Read => PendingLookup::begin(&app, (route.subject, &id), &query, (caller.peer, &headers)),
        _ => None,
    };
    let lookup = lookup.map(Box::new);
    let is_logged = matches!(
        permission,
        Permission::Administer
            | Permission::Steer
            | Permission::Reload
            | Permission::ChangeKeys
            | Permission::Drain
    );
    let changed = is_logged.then(|| uri.path().to_owned());
    let copies = copied(&headers);
    drop((uri, headers));
    let handle = async {
        if !app.view.load().catalog_state().can_list() {
            Box::pin(app.await_catalog(caller.peer, route.catalog, &query, &copies)).await?;
        }
        let is_consuls = !route.path.starts_with("/v1/shoal/");
        let AskedCluster { app, query, is_anywhere } =
            app.where_asked(caller.peer, route.clusters, is_consuls, &id, query).await?;
        (route.handler)(call(app, id, query, is_anywhere, copies)).await
    };
    let outcome = watch.guard(Box::pin(handle)).await;
    if let Some(what) = changed.filter(|_| outcome.is_ok()) {
        access::changed(caller, &what, "");
    }
    PendingLookup::end(lookup, outcome)
}

/// Answers a request over HTTP/2, which has to be a call of xDS.
async fn answer_xds(app: Arc<App>, parts: Parts, body: Body) -> HttpReply {
    let kind = parts.headers.get(CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        let why = "Over HTTP/2 this agent answers only xDS (gRPC): expected content-type application/grpc, or HTTP/1.1\n";
        return text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why);
    }
    let Admission { caller, permission, verdict, .. } = Admission::new(&app, &parts, Permission::Read);
    let (cause, permit) = match verdict {
        Ok(()) => (None, app.waiter_permit(caller.peer)),
        Err(denial) => (Some(denial.cause), Err(denial.into())),
    };
    match permit {
        Ok(permit) => {
            let watch = PermissionWatch::new(&app, caller, permission, &parts);
            watch.guard_stream(xds::answer(app, permit, http::Request::from_parts(parts, body)).await)
        }
        Err(failure) => {
            RequestSummary::of_xds(&parts, caller).record(&app, failure.status, &failure.note(), &[]);
            xds::refusal(cause, failure.text)
        }
    }
}

/// Answers a request to the metrics listener. No route of the API is reachable there, so no access rule applies.
pub(super) async fn answer_metrics(app: Arc<App>, method: Method, path: &str) -> HttpReply {
    let outcome = match path {
        _ if ![Method::GET, Method::HEAD].contains(&method) => Ok(wrong_method(&method, &[Method::GET])),
        "/metrics" => app.read_instances(None, || metrics::prometheus(&app)).await,
        "/targets" => app.lanes.run(app.view.load().member_count(), || targets::list(&app.view.load())).await,
        _ => Err(Failure::not_found("This address serves only /metrics and /targets\n")),
    };
    outcome.unwrap_or_else(Failure::into_reply)
}

/// The answer to HEAD: as for GET and with its `Content-Length`, but without the body.
fn without_body(reply: HttpReply) -> HttpReply {
    let (mut parts, body) = reply.into_parts();
    if let Some(length) = axum::body::HttpBody::size_hint(&body).exact() {
        parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    HttpReply::from_parts(parts, Body::empty())
}

fn not_found(path: &str) -> Failure {
    Failure::not_found(if path.contains("/v1/") {
        format!("{INVALID_PATH}: not a recognized HTTP API endpoint\n")
    } else {
        format!("{INVALID_PATH}: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n")
    })
}

/// All headers that handlers read.
const HEADERS_READ: [HeaderName; 8] = [
    USER_AGENT,
    PURPOSE_HEADER,
    ACCEPT,
    CACHE_CONTROL,
    IF_NONE_MATCH,
    HeaderName::from_static("x-consul-namespace"),
    HeaderName::from_static("x-consul-partition"),
    HeaderName::from_static("last-event-id"),
];

/// Copies these headers of a request. The originals refer to the connection's buffer, which a request that
/// waits for minutes would keep in memory.
fn copied(headers: &HeaderMap) -> HeaderMap {
    let mut copies = HeaderMap::new();
    for name in &HEADERS_READ {
        for value in headers.get_all(name) {
            if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
                copies.append(name, copy);
            }
        }
    }
    copies
}

/// 405 with the list of valid methods, or 200 with this list for `OPTIONS`.
fn wrong_method(method: &Method, methods: &[Method]) -> HttpReply {
    let names: Vec<&str> = std::iter::once("OPTIONS").chain(methods.iter().map(Method::as_str)).collect();
    let mut reply = if *method == Method::OPTIONS {
        done()
    } else {
        Failure::new(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed")).into_reply()
    };
    if let Ok(allow) = HeaderValue::from_str(&names.join(",")) {
        reply.headers_mut().insert(ALLOW, allow);
    }
    reply
}
