//! The table of routes: which paths exist, which methods they accept, and which handler answers.
//!
//! Everything after the prefix of an endpoint is one percent-decoded id. It may contain slashes and colons.
//! The method is checked before the id and the query are parsed.

use super::access::{self, Caller};
use super::clusters::Asked;
use super::query::{Query, decode};
use super::reply::{Failure, Outcome, Reply, set_header, text};
use super::unread::Unread;
use super::{
    App, agent, catalog, catalog_writes, clusters, coordinate, doctor, event, health, keyring, local,
    local_reads, metrics, monitor, openapi, origin, queries, shoal, ui, unsupported, watch,
};
use axum::body::Body;
use http::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, HeaderName, HeaderValue, IF_NONE_MATCH};
use http::request::Parts;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// The endpoint of a path. Each has a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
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
    ShoalChanges,
    ShoalRtt,
    ShoalLinks,
    ShoalDoctor,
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
const GET_POST: &[Method] = &[Method::GET, Method::POST];
const KEY_VALUE: &[Method] = &[Method::GET, Method::PUT, Method::DELETE];
const ANY: &[Method] = &[Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::PATCH];

/// Paths without an id.
const EXACT: &[(&str, &[Method], Endpoint)] = &[
    ("/", GET, Endpoint::Greeting),
    ("/metrics", GET, Endpoint::Metrics),
    ("/ui", GET, Endpoint::RedirectToDashboard),
    ("/v1/agent/service/register", PUT, Endpoint::RegisterService),
    ("/v1/agent/maintenance", PUT, Endpoint::NodeMaintenance),
    ("/v1/agent/check/register", PUT, Endpoint::RegisterCheck),
    ("/v1/agent/services", GET, Endpoint::LocalServices),
    ("/v1/agent/checks", GET, Endpoint::LocalChecks),
    ("/v1/agent/self", GET, Endpoint::Own),
    ("/v1/agent/members", GET, Endpoint::Members),
    ("/v1/agent/version", GET, Endpoint::Version),
    ("/v1/agent/leave", PUT, Endpoint::Leave),
    ("/v1/agent/reload", PUT, Endpoint::Reload),
    ("/v1/agent/metrics", GET, Endpoint::AgentMetrics),
    ("/v1/agent/monitor", GET, Endpoint::Monitor),
    ("/v1/agent/host", GET, Endpoint::Host),
    ("/v1/catalog/datacenters", GET, Endpoint::Datacenters),
    ("/v1/catalog/nodes", GET, Endpoint::CatalogNodes),
    ("/v1/catalog/services", GET, Endpoint::CatalogServices),
    ("/v1/catalog/register", PUT, Endpoint::CatalogRegister),
    ("/v1/catalog/deregister", PUT, Endpoint::CatalogDeregister),
    ("/v1/coordinate/nodes", GET, Endpoint::Coordinates),
    ("/v1/coordinate/datacenters", GET, Endpoint::CoordinatesOfDatacenters),
    ("/v1/coordinate/update", PUT, Endpoint::UpdateCoordinate),
    ("/v1/status/leader", GET, Endpoint::Leader),
    ("/v1/status/peers", GET, Endpoint::Peers),
    ("/v1/shoal/stop", PUT, Endpoint::Stop),
    ("/v1/shoal/status", GET, Endpoint::ShoalStatus),
    ("/v1/shoal/members", GET, Endpoint::ShoalMembers),
    ("/v1/shoal/troubles", GET, Endpoint::ShoalTroubles),
    ("/v1/shoal/watch", GET, Endpoint::ShoalWatch),
    ("/v1/shoal/changes", GET, Endpoint::ShoalChanges),
    ("/v1/shoal/rtt", GET, Endpoint::ShoalRtt),
    ("/v1/shoal/links", GET, Endpoint::ShoalLinks),
    ("/v1/shoal/doctor", GET, Endpoint::ShoalDoctor),
    ("/v1/shoal/keyring", GET, Endpoint::Keyring),
    ("/v1/shoal/keyring/install", PUT, Endpoint::InstallKey),
    ("/v1/shoal/openapi.json", GET, Endpoint::OpenApi),
    ("/v1/txn", PUT, Endpoint::Unsupported("transactions are")),
    ("/v1/query", GET_POST, Endpoint::Queries),
    ("/v1/exported-services", GET, Endpoint::Unsupported("exported services are")),
    ("/v1/imported-services", GET, Endpoint::Unsupported("imported services are")),
    ("/v1/peerings", GET, Endpoint::Unsupported("peering is")),
    ("/v1/config", PUT, Endpoint::Unsupported("configuration entries are")),
    ("/v1/snapshot", GET_PUT, Endpoint::Unsupported("snapshots are")),
    ("/v1/event/list", GET, Endpoint::EventList),
];

/// Paths that an id follows. The first matching prefix counts, so none may be a prefix of a later one.
const WITH_ID: &[(&str, &[Method], Endpoint)] = &[
    (ui::BASE_PATH, GET, Endpoint::Dashboard),
    ("/v1/agent/service/deregister/", PUT, Endpoint::DeregisterService),
    ("/v1/agent/service/maintenance/", PUT, Endpoint::ServiceMaintenance),
    ("/v1/agent/check/deregister/", PUT, Endpoint::DeregisterCheck),
    ("/v1/agent/check/pass/", PUT, Endpoint::PassCheck),
    ("/v1/agent/check/warn/", PUT, Endpoint::WarnCheck),
    ("/v1/agent/check/fail/", PUT, Endpoint::FailCheck),
    ("/v1/agent/check/update/", PUT, Endpoint::UpdateCheck),
    ("/v1/agent/service/", GET, Endpoint::LocalService),
    ("/v1/agent/health/service/id/", GET, Endpoint::LocalHealthById),
    ("/v1/agent/health/service/name/", GET, Endpoint::LocalHealthByName),
    ("/v1/agent/join/", PUT, Endpoint::Join),
    ("/v1/agent/force-leave/", PUT, Endpoint::ForceLeave),
    ("/v1/agent/token/", ANY, Endpoint::Acl),
    ("/v1/agent/connect/", ANY, Endpoint::Unsupported("Connect is")),
    ("/v1/catalog/service/", GET, Endpoint::CatalogService),
    ("/v1/catalog/connect/", GET, Endpoint::EmptyList),
    ("/v1/catalog/gateway-services/", GET, Endpoint::Unsupported("Connect is")),
    ("/v1/catalog/node/", GET, Endpoint::CatalogNode),
    ("/v1/catalog/node-services/", GET, Endpoint::CatalogNodeServices),
    ("/v1/health/service/", GET, Endpoint::HealthService),
    ("/v1/health/connect/", GET, Endpoint::EmptyList),
    ("/v1/health/ingress/", GET, Endpoint::Unsupported("Connect is")),
    ("/v1/health/node/", GET, Endpoint::HealthNode),
    ("/v1/health/checks/", GET, Endpoint::HealthChecks),
    ("/v1/health/state/", GET, Endpoint::HealthState),
    ("/v1/shoal/keyring/use/", PUT, Endpoint::UseKey),
    ("/v1/shoal/keyring/remove/", PUT, Endpoint::RemoveKey),
    ("/v1/kv/", KEY_VALUE, Endpoint::KeyValue),
    ("/v1/acl/", ANY, Endpoint::Acl),
    ("/v1/query/", ANY, Endpoint::Queries),
    ("/v1/coordinate/node/", GET, Endpoint::CoordinatesOfNode),
    ("/v1/session/", ANY, Endpoint::Unsupported("sessions are")),
    ("/v1/event/fire/", PUT_POST, Endpoint::FireEvent),
    ("/v1/operator/", ANY, Endpoint::Unsupported("operator endpoints are")),
    ("/v1/connect/", ANY, Endpoint::Unsupported("Connect is")),
    ("/v1/config/", ANY, Endpoint::Unsupported("configuration entries are")),
    ("/v1/discovery-chain/", ANY, Endpoint::Unsupported("discovery chains are")),
    ("/v1/peering", ANY, Endpoint::Unsupported("peering is")),
    ("/v1/internal/", ANY, Endpoint::Unsupported("internal endpoints are")),
];

/// A request with everything that handlers need.
pub(super) struct Call {
    pub(super) app: Arc<App>,
    pub(super) method: Method,
    /// The part of the path after the endpoint's prefix, decoded.
    pub(super) id: String,
    pub(super) query: Query,
    /// See [`Asked::is_anywhere`].
    pub(super) is_anywhere: bool,
    pub(super) headers: HeaderMap,
    /// The sender of the request.
    pub(super) caller: Caller,
    /// Path and query as received.
    pub(super) question: String,
    /// The request body. The part that the handler does not read is discarded after the answer is known.
    body: Arc<Unread>,
}

/// Maximum time for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

impl Call {
    /// Whether the caller asked for indented JSON.
    pub(super) fn pretty(&self) -> bool {
        self.query.has("pretty")
    }

    /// Reads the request body, limited in size and time.
    pub(super) async fn body(&mut self) -> Result<Vec<u8>, Failure> {
        let most = self.app.info.limits.body_bytes_max;
        let mut body = self.body.take();
        let read = http_body_util::Limited::new(&mut body, most).collect();
        let read = tokio::time::timeout(BODY_TIMEOUT, read).await;
        // A body that has stalled is not waited for again.
        if read.is_ok() {
            self.body.put_back(body);
        }
        match read {
            Ok(Ok(body)) => Ok(body.to_bytes().to_vec()),
            Ok(Err(e)) if e.is::<http_body_util::LengthLimitError>() => {
                let text = format!("Request body too large: expected at most {most} bytes");
                Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text))
            }
            Ok(Err(_)) => Err(Failure::bad("Request decode failed: unexpected EOF")),
            Err(_) => Err(Failure::new(StatusCode::REQUEST_TIMEOUT, "The request body did not arrive")),
        }
    }
}

/// Answers one request.
pub(super) async fn dispatch(app: Arc<App>, request: Request<Body>) -> Reply {
    let head = request.method() == Method::HEAD;
    let in_v1 = request.uri().path().starts_with("/v1/");
    let (counting, position) = (Arc::clone(&app), position(request.uri().path()));
    let (parts, body) = request.into_parts();
    let body = Arc::new(Unread::new(body));
    let mut reply = answer(app, parts, Arc::clone(&body)).await.unwrap_or_else(Failure::into_reply);
    body.read_rest().await;
    counting.counts.answered(position, reply.status());
    if in_v1 {
        set_header(&mut reply, "x-consul-default-acl-policy", "allow");
    }
    if head {
        reply = without_body(reply);
    }
    reply
}

/// The answer to HEAD: as for GET and with its `Content-Length`, but without the body.
fn without_body(reply: Reply) -> Reply {
    let (mut parts, body) = reply.into_parts();
    if let Some(length) = axum::body::HttpBody::size_hint(&body).exact() {
        parts.headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
    }
    Reply::from_parts(parts, Body::empty())
}

fn find(path: &str) -> Option<(&'static [Method], Endpoint, &str)> {
    if let Some((_, methods, endpoint)) = EXACT.iter().find(|(exact, ..)| *exact == path) {
        return Some((methods, *endpoint, ""));
    }
    WITH_ID
        .iter()
        .find_map(|(prefix, methods, endpoint)| Some((*methods, *endpoint, path.strip_prefix(prefix)?)))
}

/// Number of entries in the table of routes.
pub(super) const ROUTES: usize = EXACT.len() + WITH_ID.len();

/// The position of a path, or of its prefix, in the table.
pub(super) fn position(path: &str) -> Option<usize> {
    let exact = EXACT.iter().position(|(exact, ..)| *exact == path);
    let with_id = || WITH_ID.iter().position(|(prefix, ..)| path.starts_with(prefix));
    exact.or_else(|| with_id().map(|at| EXACT.len() + at))
}

/// The path at a position of the table, as a label for metrics.
pub(super) fn name(position: usize) -> Cow<'static, str> {
    match (EXACT.get(position), position.checked_sub(EXACT.len()).and_then(|at| WITH_ID.get(at))) {
        (Some((path, ..)), _) => Cow::Borrowed(path),
        (None, Some((prefix, ..))) => Cow::Owned(format!("{prefix}:id")),
        (None, None) => Cow::Borrowed("other"),
    }
}

/// Whether the status code of an answer from this position represents the health of an instance.
pub(super) fn status_is_health(position: usize) -> bool {
    let endpoint =
        position.checked_sub(EXACT.len()).and_then(|at| WITH_ID.get(at)).map(|(.., endpoint)| *endpoint);
    matches!(endpoint, Some(Endpoint::LocalHealthById | Endpoint::LocalHealthByName))
}

/// Whether the answer lists nodes or instances of the whole cluster, so that it has to wait while the agent is
/// catching up.
const fn lists_cluster(endpoint: Endpoint) -> bool {
    matches!(
        endpoint,
        Endpoint::Members
            | Endpoint::Peers
            | Endpoint::CatalogNodes
            | Endpoint::CatalogServices
            | Endpoint::CatalogService
            | Endpoint::CatalogNode
            | Endpoint::CatalogNodeServices
            | Endpoint::HealthService
            | Endpoint::HealthNode
            | Endpoint::HealthChecks
            | Endpoint::HealthState
            | Endpoint::Coordinates
            | Endpoint::CoordinatesOfNode
            | Endpoint::ShoalMembers
            | Endpoint::ShoalTroubles
            | Endpoint::ShoalWatch
            | Endpoint::ShoalChanges
            | Endpoint::ShoalRtt
    )
}

/// All paths and prefixes, with their methods and whether an id follows.
#[cfg(test)]
pub(super) fn routes() -> impl Iterator<Item = (&'static str, bool, &'static [Method])> {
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

async fn answer(app: Arc<App>, parts: Parts, body: Arc<Unread>) -> Outcome {
    let caller = Caller::of(&parts.extensions);
    let found = match find(parts.uri.path()) {
        Some((methods, Endpoint::Greeting, id)) if ui::wants_page(&parts.headers) => {
            Some((methods, Endpoint::RedirectToDashboard, id))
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
    if !methods.contains(&method) {
        return Ok(wrong_method(&method, methods));
    }
    let is_list = method == Method::GET && unsupported::is_list(parts.uri.path());
    let endpoint = if is_list { Endpoint::EmptyList } else { endpoint };
    app.permits(caller, access::needed_permission(endpoint, &method))?;
    if lists_cluster(endpoint) {
        app.view.caught_up().await;
    }
    let undecodable = || Failure::bad("Invalid URL path: expected UTF-8 in percent-encoding");
    let id = decode(id, false).ok_or_else(undecodable)?;
    let query = Query::parse(parts.uri.query().unwrap_or(""))?;
    let Asked { app, query, is_anywhere } = App::where_asked(app, endpoint, &id, query).await?;
    let question = parts.uri.path_and_query().map_or_else(String::new, |text| text.as_str().to_owned());
    let headers = copied(&parts.headers);
    let changes = method != Method::GET
        && access::needed_permission(endpoint, &method) == access::Permission::Administer;
    let changed = changes.then(|| parts.uri.path().to_owned());
    drop((parts.uri, parts.headers));
    let call = Call { app, method, id, query, is_anywhere, headers, caller, question, body };
    let outcome = handle(endpoint, call).await;
    if let Some(what) = changed.filter(|_| outcome.is_ok()) {
        access::changed(caller, &what, "");
    }
    outcome
}

/// All headers that handlers read.
const HEADERS_READ: [HeaderName; 6] = [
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
fn wrong_method(method: &Method, methods: &[Method]) -> Reply {
    let names: Vec<&str> = std::iter::once("OPTIONS").chain(methods.iter().map(Method::as_str)).collect();
    let mut reply = if *method == Method::OPTIONS {
        super::reply::done()
    } else {
        text(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"))
    };
    if let Ok(allow) = HeaderValue::from_str(&names.join(",")) {
        reply.headers_mut().insert(ALLOW, allow);
    }
    reply
}

async fn handle(endpoint: Endpoint, call: Call) -> Outcome {
    use crate::model::CheckStatus::{Critical, Passing, Warning};
    match endpoint {
        Endpoint::Greeting => Ok(text(StatusCode::OK, "Shoal Agent")),
        Endpoint::RegisterService => local::register_service(call).await,
        Endpoint::DeregisterService => local::deregister_service(call).await,
        Endpoint::ServiceMaintenance => local::service_maintenance(call).await,
        Endpoint::NodeMaintenance => local::node_maintenance(call).await,
        Endpoint::RegisterCheck => local::register_check(call).await,
        Endpoint::DeregisterCheck => local::deregister_check(call).await,
        Endpoint::PassCheck => local::heartbeat(call, Passing).await,
        Endpoint::WarnCheck => local::heartbeat(call, Warning).await,
        Endpoint::FailCheck => local::heartbeat(call, Critical).await,
        Endpoint::UpdateCheck => local::update_check(call).await,
        Endpoint::LocalServices => local_reads::services(&call),
        Endpoint::LocalService => local_reads::service(&call).await,
        Endpoint::LocalChecks => local_reads::checks(&call),
        Endpoint::LocalHealthById => local_reads::health_by_id(&call),
        Endpoint::LocalHealthByName => local_reads::health_by_name(&call),
        Endpoint::Own => agent::own(&call),
        Endpoint::Members => agent::members(&call),
        Endpoint::Version => agent::version(&call),
        Endpoint::Join => agent::join(call).await,
        Endpoint::Leave => agent::leave(call).await,
        Endpoint::Stop => agent::stop(call).await,
        Endpoint::ForceLeave => agent::force_leave(call).await,
        Endpoint::Reload => agent::reload(call).await,
        Endpoint::Datacenters => clusters::names(&call),
        Endpoint::CatalogNodes => catalog::nodes(&call).await,
        Endpoint::CatalogServices => catalog::services(&call).await,
        Endpoint::CatalogService => catalog::service(&call).await,
        Endpoint::CatalogNode => catalog::node(&call).await,
        Endpoint::CatalogNodeServices => catalog::node_services(&call).await,
        Endpoint::HealthService => health::service(&call).await,
        Endpoint::HealthNode => health::node(&call).await,
        Endpoint::HealthChecks => health::checks(&call).await,
        Endpoint::HealthState => health::state(&call).await,
        Endpoint::Leader => agent::leader(&call),
        Endpoint::Peers => agent::peers(&call),
        Endpoint::ShoalStatus => shoal::status(&call),
        Endpoint::ShoalMembers => shoal::members(&call),
        Endpoint::ShoalTroubles => shoal::troubles(&call),
        Endpoint::ShoalWatch => watch::stream(&call),
        Endpoint::ShoalChanges => watch::newest_changes(&call),
        Endpoint::ShoalRtt => coordinate::rtt(&call),
        Endpoint::ShoalLinks => clusters::links(&call).await,
        Endpoint::ShoalDoctor => doctor::examination(call).await,
        Endpoint::Keyring => keyring::list(&call),
        Endpoint::InstallKey => keyring::install(call).await,
        Endpoint::UseKey => keyring::use_key(call).await,
        Endpoint::RemoveKey => keyring::remove(call).await,
        Endpoint::OpenApi => Ok(openapi::document()),
        Endpoint::Metrics => metrics::prometheus(&call),
        Endpoint::Dashboard => ui::file(&call),
        Endpoint::RedirectToDashboard => Ok(ui::redirect()),
        Endpoint::AgentMetrics => metrics::agent(&call),
        Endpoint::Monitor => monitor::stream(&call),
        Endpoint::Host => agent::host(&call),
        Endpoint::KeyValue => unsupported::key_value(&call).await,
        Endpoint::EmptyList => unsupported::empty_list(&call).await,
        Endpoint::Acl => unsupported::acl(),
        Endpoint::Queries => queries::queries(&call).await,
        Endpoint::Coordinates => coordinate::nodes(&call).await,
        Endpoint::CoordinatesOfNode => coordinate::node(&call).await,
        Endpoint::CoordinatesOfDatacenters => coordinate::datacenters(&call),
        Endpoint::UpdateCoordinate => coordinate::update(),
        Endpoint::FireEvent => event::fire(call).await,
        Endpoint::EventList => event::list(&call).await,
        Endpoint::CatalogRegister => catalog_writes::register(call).await,
        Endpoint::CatalogDeregister => catalog_writes::deregister(call).await,
        Endpoint::Unsupported(thing) => Err(Failure::unsupported(thing)),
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
            ("/v1/agent/check/pass/service:web/1", Some((Endpoint::PassCheck, "service:web/1"))),
            ("/v1/agent/service/register", Some((Endpoint::RegisterService, ""))),
            ("/v1/agent/service/registered", Some((Endpoint::LocalService, "registered"))),
            ("/v1/health/service/", Some((Endpoint::HealthService, ""))),
            ("/v1/health/service", None),
            ("/v1/nope", None),
            ("/v2", None),
        ];
        for (path, want) in cases {
            assert_eq!(find(path).map(|(_, endpoint, id)| (endpoint, id)), want, "{path}");
        }
    }
}
