//! The table of routes: which paths exist, which methods they accept, and which handler answers.
//!
//! Everything after the prefix of an endpoint is one percent-decoded id. It may contain slashes and colons.
//! The method is checked before the id and the query are parsed.

use super::origin;
use super::recording::PendingLookup;
use crate::api::App;
use crate::api::access;
use crate::api::access::tokens::until_revoked;
use crate::api::call::Call;
use crate::api::call::query::{QueryString, decode};
use crate::api::call::recording::PURPOSE_HEADER;
use crate::api::call::reply::{Failure, HandlerResult, HttpReply, set_header, text};
use crate::api::call::unread::UnreadBody;
use crate::api::consul::agent;
use crate::api::consul::catalog;
use crate::api::consul::catalog_writes;
use crate::api::consul::coordinate;
use crate::api::consul::event;
use crate::api::consul::forward;
use crate::api::consul::health;
use crate::api::consul::local_reads;
use crate::api::consul::local_writes;
use crate::api::consul::monitor;
use crate::api::consul::queries;
use crate::api::consul::unsupported;
use crate::api::reads::clusters;
use crate::api::reads::clusters::AskedCluster;
use crate::api::reads::startup;
use crate::api::shoal::callers::{self, CallerListing};
use crate::api::shoal::claims;
use crate::api::shoal::diagnostics;
use crate::api::shoal::history;
use crate::api::shoal::keyring;
use crate::api::shoal::metrics;
use crate::api::shoal::migration;
use crate::api::shoal::openapi;
use crate::api::shoal::registrars;
use crate::api::shoal::routing;
use crate::api::shoal::status;
use crate::api::shoal::targets;
use crate::api::shoal::watch;
use crate::api::ui;
use crate::view::View;
use axum::body::Body;
use http::header::{
    ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, HeaderName, HeaderValue, IF_NONE_MATCH, USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode};
use std::borrow::Cow;
use std::sync::Arc;

/// The endpoint of a path. Each has a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiEndpoint {
    Greeting,
    RegisterService,
    DeregisterService,
    ServiceMaintenance,
    NodeMaintenance,
    RegisterCheck,
    DeregisterCheck,
    PassCheck,
    WarnCheck,
    FailCheck,
    UpdateCheck,
    LocalServices,
    LocalService,
    LocalChecks,
    LocalHealthById,
    LocalHealthByName,
    Own,
    Members,
    Version,
    Join,
    Leave,
    Stop,
    StopWaiting,
    ForceLeave,
    Reload,
    AgentMetrics,
    Monitor,
    Host,
    Datacenters,
    CatalogNodes,
    CatalogServices,
    CatalogService,
    CatalogNode,
    CatalogNodeServices,
    HealthService,
    HealthNode,
    HealthChecks,
    HealthState,
    Leader,
    Peers,
    ShoalStatus,
    ShoalMembers,
    ShoalTroubles,
    ShoalWatch,
    ShoalCallers(CallerListing),
    TemplateServices,
    ShoalChanges,
    ShoalHistory,
    ShoalPastInstances,
    ShoalRouting,
    ShoalRtt,
    ShoalLinks,
    ShoalDoctor,
    ShoalHolders,
    ShoalMigration,
    Holder,
    Registrar,
    Keyring,
    InstallKey,
    UseKey,
    RemoveKey,
    OpenApi,
    Metrics,
    Dashboard,
    RedirectToDashboard,
    KeyValue,
    EmptyList,
    Acl,
    Queries,
    Coordinates,
    CoordinatesOfNode,
    CoordinatesOfDatacenters,
    UpdateCoordinate,
    FireEvent,
    EventList,
    CatalogRegister,
    CatalogDeregister,
    Unsupported(&'static str),
}

const GET: &[Method] = &[Method::GET];
const PUT: &[Method] = &[Method::PUT];
/// Some clients fire events with POST, which Consul's server rejects.
const PUT_POST: &[Method] = &[Method::PUT, Method::POST];
const GET_PUT: &[Method] = &[Method::GET, Method::PUT];
const PUT_DELETE: &[Method] = &[Method::PUT, Method::DELETE];
const GET_POST: &[Method] = &[Method::GET, Method::POST];
const KEY_VALUE: &[Method] = &[Method::GET, Method::PUT, Method::DELETE];
const ANY: &[Method] = &[Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::PATCH];

/// Paths without an id.
const EXACT: &[(&str, &[Method], ApiEndpoint)] = &[
    ("/", GET, ApiEndpoint::Greeting),
    ("/metrics", GET, ApiEndpoint::Metrics),
    ("/ui", GET, ApiEndpoint::RedirectToDashboard),
    ("/v1/agent/service/register", PUT, ApiEndpoint::RegisterService),
    ("/v1/agent/maintenance", PUT, ApiEndpoint::NodeMaintenance),
    ("/v1/agent/check/register", PUT, ApiEndpoint::RegisterCheck),
    ("/v1/agent/services", GET, ApiEndpoint::LocalServices),
    ("/v1/agent/checks", GET, ApiEndpoint::LocalChecks),
    ("/v1/agent/self", GET, ApiEndpoint::Own),
    ("/v1/agent/members", GET, ApiEndpoint::Members),
    ("/v1/agent/version", GET, ApiEndpoint::Version),
    ("/v1/agent/leave", PUT, ApiEndpoint::Leave),
    ("/v1/agent/reload", PUT, ApiEndpoint::Reload),
    ("/v1/agent/metrics", GET, ApiEndpoint::AgentMetrics),
    ("/v1/agent/monitor", GET, ApiEndpoint::Monitor),
    ("/v1/agent/host", GET, ApiEndpoint::Host),
    ("/v1/catalog/datacenters", GET, ApiEndpoint::Datacenters),
    ("/v1/catalog/nodes", GET, ApiEndpoint::CatalogNodes),
    ("/v1/catalog/services", GET, ApiEndpoint::CatalogServices),
    ("/v1/catalog/register", PUT, ApiEndpoint::CatalogRegister),
    ("/v1/catalog/deregister", PUT, ApiEndpoint::CatalogDeregister),
    ("/v1/coordinate/nodes", GET, ApiEndpoint::Coordinates),
    ("/v1/coordinate/datacenters", GET, ApiEndpoint::CoordinatesOfDatacenters),
    ("/v1/coordinate/update", PUT, ApiEndpoint::UpdateCoordinate),
    ("/v1/status/leader", GET, ApiEndpoint::Leader),
    ("/v1/status/peers", GET, ApiEndpoint::Peers),
    ("/v1/shoal/stop", PUT, ApiEndpoint::Stop),
    ("/v1/shoal/stop-waiting", PUT, ApiEndpoint::StopWaiting),
    ("/v1/shoal/status", GET, ApiEndpoint::ShoalStatus),
    ("/v1/shoal/members", GET, ApiEndpoint::ShoalMembers),
    ("/v1/shoal/troubles", GET, ApiEndpoint::ShoalTroubles),
    ("/v1/shoal/watch", GET, ApiEndpoint::ShoalWatch),
    ("/v1/shoal/callers", GET, ApiEndpoint::ShoalCallers(CallerListing::OfService)),
    ("/v1/shoal/callers/unused", GET, ApiEndpoint::ShoalCallers(CallerListing::Unused)),
    ("/v1/shoal/callers/missing", GET, ApiEndpoint::ShoalCallers(CallerListing::Missing)),
    ("/v1/shoal/callers/graph", GET, ApiEndpoint::ShoalCallers(CallerListing::Graph)),
    ("/v1/shoal/callers/template", PUT, ApiEndpoint::TemplateServices),
    ("/v1/shoal/changes", GET, ApiEndpoint::ShoalChanges),
    ("/v1/shoal/history", GET, ApiEndpoint::ShoalHistory),
    ("/v1/shoal/history/instances", GET, ApiEndpoint::ShoalPastInstances),
    ("/v1/shoal/routing", GET, ApiEndpoint::ShoalRouting),
    ("/v1/shoal/rtt", GET, ApiEndpoint::ShoalRtt),
    ("/v1/shoal/links", GET, ApiEndpoint::ShoalLinks),
    ("/v1/shoal/doctor", GET, ApiEndpoint::ShoalDoctor),
    ("/v1/shoal/holders", GET, ApiEndpoint::ShoalHolders),
    ("/v1/shoal/migration", GET, ApiEndpoint::ShoalMigration),
    ("/v1/shoal/keyring", GET, ApiEndpoint::Keyring),
    ("/v1/shoal/keyring/install", PUT, ApiEndpoint::InstallKey),
    ("/v1/shoal/openapi.json", GET, ApiEndpoint::OpenApi),
    ("/v1/txn", PUT, ApiEndpoint::Unsupported("transactions are")),
    ("/v1/query", GET_POST, ApiEndpoint::Queries),
    ("/v1/exported-services", GET, ApiEndpoint::Unsupported("exported services are")),
    ("/v1/imported-services", GET, ApiEndpoint::Unsupported("imported services are")),
    ("/v1/peerings", GET, ApiEndpoint::Unsupported("peering is")),
    ("/v1/config", PUT, ApiEndpoint::Unsupported("configuration entries are")),
    ("/v1/snapshot", GET_PUT, ApiEndpoint::Unsupported("snapshots are")),
    ("/v1/event/list", GET, ApiEndpoint::EventList),
];

/// Paths that an id follows. The first matching prefix counts, so none may be a prefix of a later one.
const WITH_ID: &[(&str, &[Method], ApiEndpoint)] = &[
    (ui::BASE_PATH, GET, ApiEndpoint::Dashboard),
    ("/v1/agent/service/deregister/", PUT, ApiEndpoint::DeregisterService),
    ("/v1/agent/service/maintenance/", PUT, ApiEndpoint::ServiceMaintenance),
    ("/v1/agent/check/deregister/", PUT, ApiEndpoint::DeregisterCheck),
    ("/v1/agent/check/pass/", PUT, ApiEndpoint::PassCheck),
    ("/v1/agent/check/warn/", PUT, ApiEndpoint::WarnCheck),
    ("/v1/agent/check/fail/", PUT, ApiEndpoint::FailCheck),
    ("/v1/agent/check/update/", PUT, ApiEndpoint::UpdateCheck),
    ("/v1/agent/service/", GET, ApiEndpoint::LocalService),
    ("/v1/agent/health/service/id/", GET, ApiEndpoint::LocalHealthById),
    ("/v1/agent/health/service/name/", GET, ApiEndpoint::LocalHealthByName),
    ("/v1/agent/join/", PUT, ApiEndpoint::Join),
    ("/v1/agent/force-leave/", PUT, ApiEndpoint::ForceLeave),
    ("/v1/agent/token/", ANY, ApiEndpoint::Acl),
    ("/v1/agent/connect/", ANY, ApiEndpoint::Unsupported("Connect is")),
    ("/v1/catalog/service/", GET, ApiEndpoint::CatalogService),
    ("/v1/catalog/connect/", GET, ApiEndpoint::EmptyList),
    ("/v1/catalog/gateway-services/", GET, ApiEndpoint::Unsupported("Connect is")),
    ("/v1/catalog/node/", GET, ApiEndpoint::CatalogNode),
    ("/v1/catalog/node-services/", GET, ApiEndpoint::CatalogNodeServices),
    ("/v1/health/service/", GET, ApiEndpoint::HealthService),
    ("/v1/health/connect/", GET, ApiEndpoint::EmptyList),
    ("/v1/health/ingress/", GET, ApiEndpoint::Unsupported("Connect is")),
    ("/v1/health/node/", GET, ApiEndpoint::HealthNode),
    ("/v1/health/checks/", GET, ApiEndpoint::HealthChecks),
    ("/v1/health/state/", GET, ApiEndpoint::HealthState),
    ("/v1/shoal/holders/", PUT_DELETE, ApiEndpoint::Holder),
    ("/v1/shoal/registrars/", PUT, ApiEndpoint::Registrar),
    ("/v1/shoal/keyring/use/", PUT, ApiEndpoint::UseKey),
    ("/v1/shoal/keyring/remove/", PUT, ApiEndpoint::RemoveKey),
    ("/v1/kv/", KEY_VALUE, ApiEndpoint::KeyValue),
    ("/v1/acl/", ANY, ApiEndpoint::Acl),
    ("/v1/query/", ANY, ApiEndpoint::Queries),
    ("/v1/coordinate/node/", GET, ApiEndpoint::CoordinatesOfNode),
    ("/v1/session/", ANY, ApiEndpoint::Unsupported("sessions are")),
    ("/v1/event/fire/", PUT_POST, ApiEndpoint::FireEvent),
    ("/v1/operator/", ANY, ApiEndpoint::Unsupported("operator endpoints are")),
    ("/v1/connect/", ANY, ApiEndpoint::Unsupported("Connect is")),
    ("/v1/config/", ANY, ApiEndpoint::Unsupported("configuration entries are")),
    ("/v1/discovery-chain/", ANY, ApiEndpoint::Unsupported("discovery chains are")),
    ("/v1/peering", ANY, ApiEndpoint::Unsupported("peering is")),
    ("/v1/internal/", ANY, ApiEndpoint::Unsupported("internal endpoints are")),
];

/// Answers one request.
pub(crate) async fn dispatch(app: Arc<App>, request: Request<Body>) -> HttpReply {
    let head = request.method() == Method::HEAD;
    let in_v1 = request.uri().path().starts_with("/v1/");
    let (counting, position) = (Arc::clone(&app), position(request.uri().path()));
    let (parts, body) = request.into_parts();
    let body = Arc::new(UnreadBody::new(body));
    let mut reply = answer(app, parts, Arc::clone(&body)).await.unwrap_or_else(Failure::into_reply);
    body.read_rest().await;
    counting.counts.answered(position, reply.status());
    startup::mark_incomplete(&counting, &mut reply);
    if in_v1 && !reply.headers().contains_key("x-consul-default-acl-policy") {
        set_header(&mut reply, "x-consul-default-acl-policy", "allow");
    }
    if head {
        reply = without_body(reply);
    }
    reply
}

/// Answers a request to the metrics listener. No route of the API is reachable there, so no access rule applies.
pub(crate) async fn dispatch_metrics(app: Arc<App>, method: Method, path: &str, port: u16) -> HttpReply {
    let outcome = match path {
        _ if ![Method::GET, Method::HEAD].contains(&method) => Ok(wrong_method(&method, GET)),
        "/metrics" => app.read_instances(None, || metrics::prometheus(&app)).await,
        "/targets" => {
            app.lanes.run(app.view.load().member_count(), || targets::list(&app.view.load(), port)).await
        }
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

fn find(path: &str) -> Option<(&'static [Method], ApiEndpoint, &str)> {
    if let Some((_, methods, endpoint)) = EXACT.iter().find(|(exact, ..)| *exact == path) {
        return Some((methods, *endpoint, ""));
    }
    WITH_ID
        .iter()
        .find_map(|(prefix, methods, endpoint)| Some((*methods, *endpoint, path.strip_prefix(prefix)?)))
}

/// Number of entries in the table of routes.
pub(crate) const ROUTES: usize = EXACT.len() + WITH_ID.len();

/// The position of a path, or of its prefix, in the table.
pub(crate) fn position(path: &str) -> Option<usize> {
    let exact = EXACT.iter().position(|(exact, ..)| *exact == path);
    let with_id = || WITH_ID.iter().position(|(prefix, ..)| path.starts_with(prefix));
    exact.or_else(|| with_id().map(|at| EXACT.len() + at))
}

/// The path at a position of the table, as a label for metrics.
pub(crate) fn name(position: usize) -> Cow<'static, str> {
    match (EXACT.get(position), position.checked_sub(EXACT.len()).and_then(|at| WITH_ID.get(at))) {
        (Some((path, ..)), _) => Cow::Borrowed(path),
        (None, Some((prefix, ..))) => Cow::Owned(format!("{prefix}:id")),
        (None, None) => Cow::Borrowed("other"),
    }
}

/// Whether the status code of an answer from this position represents the health of an instance.
pub(crate) fn status_is_health(position: usize) -> bool {
    let endpoint =
        position.checked_sub(EXACT.len()).and_then(|at| WITH_ID.get(at)).map(|(.., endpoint)| *endpoint);
    matches!(endpoint, Some(ApiEndpoint::LocalHealthById | ApiEndpoint::LocalHealthByName))
}

/// All paths and prefixes, with their methods and whether an id follows.
#[cfg(test)]
pub(crate) fn routes() -> impl Iterator<Item = (&'static str, bool, &'static [Method])> {
    let exact = EXACT.iter().map(|(path, methods, _)| (*path, false, *methods));
    exact.chain(WITH_ID.iter().map(|(path, methods, _)| (*path, true, *methods)))
}

fn not_found(path: &str) -> Failure {
    Failure::not_found(if path.contains("/v1/") {
        "Invalid URL path: not a recognized HTTP API endpoint\n"
    } else {
        "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n"
    })
}

async fn answer(app: Arc<App>, parts: Parts, body: Arc<UnreadBody>) -> HandlerResult {
    let caller = app.access.identify(&parts);
    let found = match find(parts.uri.path()) {
        Some((methods, ApiEndpoint::Greeting, id)) if ui::wants_page(&parts.headers) => {
            Some((methods, ApiEndpoint::RedirectToDashboard, id))
        }
        found => found,
    };
    app.access.admits(caller, &parts, found.map(|(_, endpoint, _)| endpoint))?;
    origin::admits(&parts)?;
    let Some((methods, endpoint, id)) = found else {
        return Err(not_found(parts.uri.path()));
    };
    // HEAD is answered like GET.
    let method = if parts.method == Method::HEAD { Method::GET } else { parts.method };
    let question = parts.uri.path_and_query().map_or_else(String::new, |text| text.as_str().to_owned());
    let is_forwarded = forward::is_forwarded(parts.uri.path());
    // Consul's servers know best which methods, paths and parameters are valid.
    if is_forwarded && (ANY.contains(&method) || method == Method::OPTIONS) {
        let permission =
            if method.is_safe() { access::Permission::Read } else { access::Permission::Administer };
        if let Some(consul) = app.access.consul_for(caller, permission)? {
            let query = QueryString::parse_lossy(parts.uri.query().unwrap_or(""));
            let (id, headers) = (String::new(), parts.headers);
            let call = Call { app, method, id, query, is_anywhere: false, headers, caller, question, body };
            // Boxed, so that the many requests that wait for the catalog stay small.
            return Box::pin(async move { consul.forward(call).await }).await;
        }
    }
    if !methods.contains(&method) {
        return Ok(wrong_method(&method, methods));
    }
    let is_list = method == Method::GET && unsupported::is_list(parts.uri.path());
    let endpoint = if is_list { ApiEndpoint::EmptyList } else { endpoint };
    let permission = access::needed_permission(endpoint, &method);
    // A reload may have removed the servers since the request was admitted for them.
    if is_forwarded && app.access.lacks_token(caller, &parts.headers) {
        return Err(app.access.refuse_token(caller, ""));
    }
    app.permits(caller, permission)?;
    let undecodable = || Failure::bad("Invalid URL path: expected UTF-8 in percent-encoding");
    let id = decode(id, false).ok_or_else(undecodable)?;
    let query = QueryString::parse(parts.uri.query().unwrap_or(""))?;
    let lookup =
        PendingLookup::begin(&app, (endpoint, &id), &query, (caller.peer, &parts.headers)).map(Box::new);
    if !app.view.load().catalog_state().is_ready()
        && let Err(failure) = Box::pin(app.await_catalog(endpoint, &query, &parts.headers)).await
    {
        return PendingLookup::end(lookup, Err(failure));
    }
    let AskedCluster { app, query, is_anywhere } = match App::where_asked(app, endpoint, &id, query).await {
        Ok(asked) => asked,
        Err(failure) => return PendingLookup::end(lookup, Err(failure)),
    };
    let revocation = match permission {
        access::Permission::Read => app.access.revocation(caller.peer, &parts.headers).map(Box::pin),
        _ => None,
    };
    let headers = copied(&parts.headers);
    let changes = method != Method::GET && permission == access::Permission::Administer;
    let changed = changes.then(|| parts.uri.path().to_owned());
    drop((parts.uri, parts.headers));
    let call = Call { app, method, id, query, is_anywhere, headers, caller, question, body };
    let outcome = handle(endpoint, call).await.map(|reply| until_revoked(reply, revocation));
    if let Some(what) = changed.filter(|_| outcome.is_ok()) {
        access::changed(caller, &what, "");
    }
    PendingLookup::end(lookup, outcome)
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
        crate::api::call::reply::done()
    } else {
        text(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"))
    };
    if let Ok(allow) = HeaderValue::from_str(&names.join(",")) {
        reply.headers_mut().insert(ALLOW, allow);
    }
    reply
}

async fn handle(endpoint: ApiEndpoint, call: Call) -> HandlerResult {
    use crate::model::CheckStatus::{Critical, Passing, Warning};
    let local = |view: &View| view.local().services.len();
    match endpoint {
        ApiEndpoint::Greeting => Ok(text(StatusCode::OK, "Shoal Agent")),
        ApiEndpoint::RegisterService => local_writes::register_service(call).await,
        ApiEndpoint::DeregisterService => local_writes::deregister_service(call).await,
        ApiEndpoint::ServiceMaintenance => local_writes::service_maintenance(call).await,
        ApiEndpoint::NodeMaintenance => local_writes::node_maintenance(call).await,
        ApiEndpoint::RegisterCheck => local_writes::register_check(call).await,
        ApiEndpoint::DeregisterCheck => local_writes::deregister_check(call).await,
        ApiEndpoint::PassCheck => local_writes::heartbeat(call, Passing).await,
        ApiEndpoint::WarnCheck => local_writes::heartbeat(call, Warning).await,
        ApiEndpoint::FailCheck => local_writes::heartbeat(call, Critical).await,
        ApiEndpoint::UpdateCheck => local_writes::update_check(call).await,
        ApiEndpoint::LocalServices => call.list(local, local_reads::services).await,
        ApiEndpoint::LocalService => local_reads::service(&call).await,
        ApiEndpoint::LocalChecks => call.list(local, local_reads::checks).await,
        ApiEndpoint::LocalHealthById => local_reads::health_by_id(&call),
        ApiEndpoint::LocalHealthByName => call.list(local, local_reads::health_by_name).await,
        ApiEndpoint::Own => agent::own(&call),
        ApiEndpoint::Members => call.list(View::member_count, agent::members).await,
        ApiEndpoint::Version => agent::version(&call),
        ApiEndpoint::Join => agent::join(call).await,
        ApiEndpoint::Leave => agent::leave(call).await,
        ApiEndpoint::Stop => agent::stop(call).await,
        ApiEndpoint::StopWaiting => Box::pin(status::stop_waiting(&call)).await,
        ApiEndpoint::ForceLeave => agent::force_leave(call).await,
        ApiEndpoint::Reload => agent::reload(call).await,
        ApiEndpoint::Datacenters => clusters::names(&call),
        ApiEndpoint::CatalogNodes => catalog::nodes(&call).await,
        ApiEndpoint::CatalogServices => catalog::services(&call).await,
        ApiEndpoint::CatalogService => catalog::service(&call).await,
        ApiEndpoint::CatalogNode => catalog::node(&call).await,
        ApiEndpoint::CatalogNodeServices => catalog::node_services(&call).await,
        ApiEndpoint::HealthService => health::service(&call).await,
        ApiEndpoint::HealthNode => health::node(&call).await,
        ApiEndpoint::HealthChecks => health::checks(&call).await,
        ApiEndpoint::HealthState => health::state(&call).await,
        ApiEndpoint::Leader => agent::leader(&call),
        ApiEndpoint::Peers => agent::peers(&call),
        ApiEndpoint::ShoalStatus => status::status(&call),
        ApiEndpoint::ShoalMembers => call.list(View::member_count, status::members).await,
        ApiEndpoint::ShoalTroubles => call.list(View::check_count, status::troubles).await,
        ApiEndpoint::ShoalWatch => Box::pin(watch::stream(call)).await,
        ApiEndpoint::ShoalCallers(listing) => Box::pin(callers::list(&call, listing)).await,
        ApiEndpoint::TemplateServices => Box::pin(callers::keep_template_current(call)).await,
        ApiEndpoint::ShoalChanges => watch::newest_changes(&call),
        ApiEndpoint::ShoalHistory => history::events(&call).await,
        ApiEndpoint::ShoalPastInstances => history::instances(&call).await,
        ApiEndpoint::ShoalRouting => {
            call.app.read_instances(Some(call.query.get("service")), || routing::list(&call)).await
        }
        ApiEndpoint::ShoalRtt => call.list(View::member_count, coordinate::rtt).await,
        ApiEndpoint::ShoalLinks => clusters::links(&call).await,
        ApiEndpoint::ShoalDoctor => diagnostics::collect(call).await,
        ApiEndpoint::Registrar if call.id == "consul" => crate::api::consul::relay::report(call).await,
        ApiEndpoint::Registrar => registrars::report(&call),
        ApiEndpoint::ShoalMigration => migration::report(&call),
        ApiEndpoint::ShoalHolders => call.list(local, claims::list).await,
        ApiEndpoint::Holder if call.method == Method::DELETE => claims::release(call).await,
        ApiEndpoint::Holder => claims::claim(call).await,
        ApiEndpoint::Keyring => keyring::list(&call),
        ApiEndpoint::InstallKey => keyring::install(call).await,
        ApiEndpoint::UseKey => keyring::use_key(call).await,
        ApiEndpoint::RemoveKey => keyring::remove(call).await,
        ApiEndpoint::OpenApi => Ok(openapi::document()),
        ApiEndpoint::Metrics => call.list(View::instance_count, |call| metrics::prometheus(&call.app)).await,
        ApiEndpoint::Dashboard => ui::file(&call),
        ApiEndpoint::RedirectToDashboard => Ok(ui::redirect()),
        ApiEndpoint::AgentMetrics => metrics::agent(&call),
        ApiEndpoint::Monitor => monitor::stream(&call),
        ApiEndpoint::Host => agent::host(&call),
        ApiEndpoint::KeyValue => unsupported::key_value(&call).await,
        ApiEndpoint::EmptyList => unsupported::empty_list(&call).await,
        ApiEndpoint::Acl => unsupported::acl(),
        ApiEndpoint::Queries => queries::queries(&call).await,
        ApiEndpoint::Coordinates => coordinate::nodes(&call).await,
        ApiEndpoint::CoordinatesOfNode => coordinate::node(&call).await,
        ApiEndpoint::CoordinatesOfDatacenters => coordinate::datacenters(&call),
        ApiEndpoint::UpdateCoordinate => coordinate::update(),
        ApiEndpoint::FireEvent => event::fire(call).await,
        ApiEndpoint::EventList => event::list(&call).await,
        ApiEndpoint::CatalogRegister => catalog_writes::register(call).await,
        ApiEndpoint::CatalogDeregister => catalog_writes::deregister(call).await,
        ApiEndpoint::Unsupported(thing) => Err(unsupported::refusal(&call, thing)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_a_later_one() {
        for (i, (path, ..)) in WITH_ID.iter().enumerate() {
            for (earlier, ..) in &WITH_ID[..i] {
                assert!(!path.starts_with(earlier), "{path} is never reached");
            }
        }
    }

    #[test]
    fn everything_after_the_prefix_is_the_id() {
        let cases = [
            ("/v1/agent/check/pass/service:web/1", Some((ApiEndpoint::PassCheck, "service:web/1"))),
            ("/v1/agent/service/register", Some((ApiEndpoint::RegisterService, ""))),
            ("/v1/agent/service/registered", Some((ApiEndpoint::LocalService, "registered"))),
            ("/v1/health/service/", Some((ApiEndpoint::HealthService, ""))),
            ("/v1/health/service", None),
            ("/v1/nope", None),
            ("/v2", None),
        ];
        for (path, want) in cases {
            assert_eq!(find(path).map(|(_, endpoint, id)| (endpoint, id)), want, "{path}");
        }
    }
}
