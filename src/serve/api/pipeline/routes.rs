//! The table of routes. An endpoint is one row here and one handler.
//!
//! No column has a default, so a row without one of its policies does not compile. The pipeline reads nothing about an
//! endpoint from anywhere else.

use super::subjects::RequestSubject;
use crate::model::CheckStatus;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{HandlerResult, text};
use crate::serve::api::consul::{
    agent, catalog, catalog_writes, coordinate, event, health, local_reads, local_writes, monitor, queries,
    unsupported,
};
use crate::serve::api::reads::clusters::{self, ClusterScope};
use crate::serve::api::reads::startup::CatalogUse;
use crate::serve::api::shoal::callers::{self, CallerListing};
use crate::serve::api::shoal::resolve;
use crate::serve::api::shoal::{
    claims, diagnostics, drains, history, keyring, metrics, migration, openapi, protect, proxies, registrars,
    routing, services, status, watch,
};
use crate::serve::api::ui;
use crate::view::View;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode};

/// One endpoint.
pub(crate) struct ApiRoute {
    /// The path, and the label in metrics. `:id` at its end stands for the rest of a path, slashes included.
    pub(crate) path: &'static str,
    /// The path without `:id`.
    prefix: &'static str,
    /// HEAD counts as GET.
    pub(crate) methods: &'static [Method],
    pub(super) permission: Permission<'static>,
    pub(super) catalog: CatalogUse,
    pub(super) clusters: ClusterScope,
    pub(super) subject: RequestSubject,
    pub(super) forwarding: Forwarding,
    pub(super) handler: fn(Call) -> BoxFuture<'static, HandlerResult>,
}

/// Who answers the requests of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Forwarding {
    /// The handler.
    Local,
    /// The servers in the setting `consul`. The permission and the handler apply only without them.
    Consul,
}

const ID: &str = ":id";

const GET: &[Method] = &[Method::GET];
const PUT: &[Method] = &[Method::PUT];
/// Some clients fire events with POST, which Consul's server rejects.
const PUT_POST: &[Method] = &[Method::PUT, Method::POST];
const GET_PUT: &[Method] = &[Method::GET, Method::PUT];
const PUT_DELETE: &[Method] = &[Method::PUT, Method::DELETE];
const GET_POST: &[Method] = &[Method::GET, Method::POST];
const GET_PUT_DELETE: &[Method] = &[Method::GET, Method::PUT, Method::DELETE];
pub(super) const ANY: &[Method] = &[Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::PATCH];

macro_rules! routes {
    ($($path:literal $methods:ident $permission:ident $catalog:ident $clusters:ident $subject:ident $forwarding:ident
       |$call:pat_param| $handler:expr;)*) => {
        &[$(ApiRoute {
            path: $path,
            prefix: without_id($path),
            methods: $methods,
            permission: Permission::$permission,
            catalog: CatalogUse::$catalog,
            clusters: ClusterScope::$clusters,
            subject: RequestSubject::$subject,
            forwarding: Forwarding::$forwarding,
            handler: |$call| Box::pin(async move { $handler }),
        }),*]
    };
}

/// The first matching row counts, so the most frequent lookups come first.
pub(crate) static ROUTES: &[ApiRoute] = routes! {
//  path                                methods        permission catalog  clusters  subject   forwarding, handler
    "/v1/health/service/:id"            GET            Read       Lookup   Health    Service   Local  |call| health::service(&call).await;
    "/v1/catalog/service/:id"           GET            Read       Lookup   Catalog   Service   Local  |call| catalog::service(&call).await;
    "/v1/health/checks/:id"             GET            Read       Lookup   Checks    Service   Local  |call| health::checks(&call).await;
    "/v1/health/node/:id"               GET            Read       Lookup   Nodes     List      Local  |call| health::node(&call).await;
    "/v1/health/state/:id"              GET            Read       Listing  All       List      Local  |call| health::state(&call).await;
    "/v1/catalog/node/:id"              GET            Read       Lookup   Nodes     List      Local  |call| catalog::node(&call).await;
    "/v1/catalog/node-services/:id"     GET            Read       Lookup   Nodes     List      Local  |call| catalog::node_services(&call).await;
    "/v1/catalog/nodes"                 GET            Read       Listing  Nodes     Nothing   Local  |call| catalog::nodes(&call).await;
    "/v1/catalog/services"              GET            Read       Listing  All       Nothing   Local  |call| catalog::services(&call).await;
    "/v1/catalog/datacenters"           GET            Read       Listing  Own       Nothing   Local  |call| clusters::names(&call);
    "/v1/query"                         GET_POST       Read       Lookup   Own       Query     Local  |call| queries::queries(&call).await;
    "/v1/query/:id"                     ANY            Read       Lookup   Own       Query     Local  |call| queries::queries(&call).await;
    "/v1/coordinate/nodes"              GET            Read       Listing  Nodes     Nothing   Local  |call| coordinate::nodes(&call).await;
    "/v1/coordinate/node/:id"           GET            Read       Listing  Nodes     Nothing   Local  |call| coordinate::node(&call).await;
    "/v1/coordinate/datacenters"        GET            Read       Listing  Own       Nothing   Local  |call| coordinate::datacenters(&call);
    "/v1/status/leader"                 GET            Nothing    Nothing  Own       Nothing   Local  |call| agent::leader(&call);
    "/v1/status/peers"                  GET            Read       Overview Nodes     Nothing   Local  |call| agent::peers(&call);

    // This host's registrations.
    "/v1/agent/check/pass/:id"          PUT            Register   Nothing  Own       Check     Local  |call| local_writes::heartbeat(call, CheckStatus::Passing).await;
    "/v1/agent/check/warn/:id"          PUT            Register   Nothing  Own       Check     Local  |call| local_writes::heartbeat(call, CheckStatus::Warning).await;
    "/v1/agent/check/fail/:id"          PUT            Register   Nothing  Own       Check     Local  |call| local_writes::heartbeat(call, CheckStatus::Critical).await;
    "/v1/agent/check/update/:id"        PUT            Register   Nothing  Own       Check     Local  |call| local_writes::update_check(call).await;
    "/v1/agent/check/register"          PUT            Register   Nothing  Own       Body      Local  |call| local_writes::register_check(call).await;
    "/v1/agent/check/deregister/:id"    PUT            Register   Nothing  Own       Check     Local  |call| local_writes::deregister_check(call).await;
    "/v1/agent/service/register"        PUT            Register   Nothing  Own       Body      Local  |call| local_writes::register_service(call).await;
    "/v1/agent/service/deregister/:id"  PUT            Register   Nothing  Own       Instance  Local  |call| local_writes::deregister_service(call).await;
    "/v1/agent/service/maintenance/:id" PUT            Register   Nothing  Own       Instance  Local  |call| local_writes::service_maintenance(call).await;
    "/v1/catalog/register"              PUT            Register   Nothing  Own       Body      Local  |call| catalog_writes::register(call).await;
    "/v1/catalog/deregister"            PUT            Register   Nothing  Own       Body      Local  |call| catalog_writes::deregister(call).await;
    "/v1/shoal/holders/:id"             PUT_DELETE     Register   Nothing  Own       Body      Local  |call| claims::claim_or_release(call).await;
    "/v1/shoal/registrars/:id"          PUT            Register   Nothing  Own       Nothing   Local  |call| registrars::report(call).await;
    "/v1/shoal/holders"                 GET            Read       Nothing  Own       List      Local  |call| call.list(local_count, claims::list).await;
    "/v1/agent/services"                GET            Read       Nothing  Own       List      Local  |call| call.list(local_count, local_reads::services).await;
    "/v1/agent/checks"                  GET            Read       Nothing  Own       List      Local  |call| call.list(local_count, local_reads::checks).await;
    "/v1/agent/service/:id"             GET            Read       Nothing  Own       Instance  Local  |call| local_reads::service(&call).await;
    "/v1/agent/health/service/id/:id"   GET            Read       Nothing  Own       Instance  Local  |call| local_reads::health_by_id(&call);
    "/v1/agent/health/service/name/:id" GET            Read       Nothing  Own       Service   Local  |call| call.list(local_count, local_reads::health_by_name).await;

    // The agent.
    "/v1/agent/self"                    GET            Read       Nothing  Own       Nothing   Local  |call| agent::own(&call);
    "/v1/agent/members"                 GET            Read       Overview Own       Nothing   Local  |call| call.list(View::member_count, agent::members).await;
    "/v1/agent/version"                 GET            Read       Nothing  Own       Nothing   Local  |call| agent::version(&call);
    "/v1/agent/host"                    GET            Read       Nothing  Own       Nothing   Local  |call| agent::host(&call);
    "/v1/agent/metrics"                 GET            Read       Nothing  Own       Nothing   Local  |call| metrics::agent(&call);
    "/v1/agent/monitor"                 GET            Log        Nothing  Own       Nothing   Local  |call| monitor::stream(&call);
    "/v1/agent/maintenance"             PUT            Steer      Nothing  Own       Nothing   Local  |call| local_writes::node_maintenance(call).await;
    "/v1/agent/join/:id"                PUT            Steer      Nothing  Own       Nothing   Local  |call| agent::join(call).await;
    "/v1/agent/leave"                   PUT            Steer      Nothing  Own       Nothing   Local  |call| agent::leave(call).await;
    "/v1/agent/force-leave/:id"         PUT            Steer      Nothing  Own       Nothing   Local  |call| agent::force_leave(call).await;
    "/v1/agent/reload"                  PUT            Reload     Nothing  Own       Nothing   Local  |call| agent::reload(call).await;
    "/v1/coordinate/update"             PUT            Administer Nothing  Own       Nothing   Local  |_| coordinate::update();
    "/v1/event/fire/:id"                PUT_POST       Administer Nothing  Own       Nothing   Local  |call| event::fire(call).await;
    "/v1/event/list"                    GET            Read       Nothing  Own       Nothing   Local  |call| event::list(&call).await;

    // Shoal's own endpoints.
    "/v1/shoal/resolve/:id"             GET            Read       Lookup   Health    Service   Local  |call| resolve::addresses(&call).await;
    "/v1/shoal/status"                  GET            Read       Nothing  Own       Nothing   Local  |call| status::status(&call);
    "/v1/shoal/members"                 GET            Read       Overview Nodes     Nothing   Local  |call| call.list(View::member_count, status::members).await;
    "/v1/shoal/troubles"                GET            Read       Overview All       List      Local  |call| call.list(View::check_count, status::troubles).await;
    "/v1/shoal/watch"                   GET            Read       Stream   Parameter Stream    Local  |call| watch::stream(call).await;
    "/v1/shoal/changes"                 GET            Read       Overview All       Parameter Local  |call| watch::newest_changes(&call);
    "/v1/shoal/services"                GET            Read       Overview Parameter Parameter Local  |call| call.list(View::service_count, services::list).await;
    "/v1/shoal/routing"                 GET            Read       Overview Parameter Parameter Local  |call| call.app.read_instances(Some(call.query.get("service")), || routing::list(&call)).await;
    "/v1/shoal/rtt"                     GET            Read       Overview Own       Nothing   Local  |call| call.list(View::member_count, coordinate::rtt).await;
    "/v1/shoal/links"                   GET            Read       Overview Own       Nothing   Local  |call| clusters::links(&call).await;
    "/v1/shoal/history"                 GET            Read       Nothing  Own       Nothing   Local  |call| history::events(&call).await;
    "/v1/shoal/history/instances"       GET            Read       Nothing  Own       Nothing   Local  |call| history::instances(&call).await;
    "/v1/shoal/doctor"                  GET            Read       Nothing  Own       Nothing   Local  |call| diagnostics::collect(call).await;
    "/v1/shoal/migration"               GET            Read       Nothing  Own       Nothing   Local  |call| migration::report(&call);
    "/v1/shoal/refusals"                GET            Callers    Nothing  Own       Nothing   Local  |call| diagnostics::refusals(&call);
    "/v1/shoal/callers"                 GET            Callers    Overview Own       Nothing   Local  |call| callers::list(&call, CallerListing::OfService).await;
    "/v1/shoal/callers/unused"          GET            Callers    Overview Own       Nothing   Local  |call| callers::list(&call, CallerListing::Unused).await;
    "/v1/shoal/callers/missing"         GET            Callers    Overview Own       Nothing   Local  |call| callers::list(&call, CallerListing::Missing).await;
    "/v1/shoal/callers/graph"           GET            Callers    Overview Own       Nothing   Local  |call| callers::list(&call, CallerListing::Graph).await;
    "/v1/shoal/proxies"                 GET            Read       Nothing  Own       Nothing   Local  |call| proxies::list(&call);
    "/v1/shoal/proxies/report"          PUT            Read       Nothing  Own       Nothing   Local  |call| proxies::report(call).await;
    "/v1/shoal/callers/template"        PUT            Read       Nothing  Own       Nothing   Local  |call| callers::keep_template_current(call).await;
    "/v1/shoal/stop"                    PUT            Steer      Nothing  Own       Nothing   Local  |call| agent::stop(call).await;
    "/v1/shoal/stop-waiting"            PUT            Steer      Nothing  Own       Nothing   Local  |call| status::stop_waiting(&call).await;
    "/v1/shoal/dismiss"                 PUT            Administer Nothing  Own       Nothing   Local  |call| services::dismiss(&call).await;
    "/v1/shoal/protect"                 GET            Read       Nothing  Own       Nothing   Local  |call| protect::report(&call).await;
    "/v1/shoal/drains"                  GET            Read       Nothing  Own       Nothing   Local  |call| drains::list(&call);
    "/v1/shoal/drains/:id"              PUT_DELETE     Drain      Overview Own       Nothing   Local  |call| drains::change(call).await;
    "/v1/shoal/keyring"                 GET            ListKeys   Nothing  Own       Nothing   Local  |call| keyring::list(&call);
    "/v1/shoal/keyring/install"         PUT            ChangeKeys Nothing  Own       Nothing   Local  |call| keyring::install(call).await;
    "/v1/shoal/keyring/use/:id"         PUT            ChangeKeys Nothing  Own       Nothing   Local  |call| keyring::use_key(call).await;
    "/v1/shoal/keyring/remove/:id"      PUT            ChangeKeys Nothing  Own       Nothing   Local  |call| keyring::remove(call).await;
    "/v1/shoal/openapi.json"            GET            Read       Nothing  Own       Nothing   Local  |_| Ok(openapi::document());
    "/metrics"                          GET            Read       Nothing  Own       Nothing   Local  |call| call.list(View::instance_count, |call| metrics::prometheus(&call.app)).await;
    "/"                                 GET            Read       Nothing  Own       Nothing   Local  |_| Ok(text(StatusCode::OK, "Shoal Agent"));
    "/ui"                               GET            Nothing    Nothing  Own       Nothing   Local  |_| Ok(ui::redirect());
    "/ui/:id"                           GET            Nothing    Nothing  Own       Nothing   Local  |call| ui::file(&call);

    // What needs Consul. These handlers change nothing, so every reader learns that the feature is missing.
    "/v1/kv/:id"                        GET_PUT_DELETE Read       Nothing  Own       Nothing   Consul |call| unsupported::key_value(&call).await;
    "/v1/session/:id"                   ANY            Read       Nothing  Own       Nothing   Consul |call| unsupported::sessions(&call).await;
    "/v1/txn"                           PUT            Read       Nothing  Own       Nothing   Consul |call| unsupported::refuse(&call, "transactions are");
    "/v1/acl/:id"                       ANY            Read       Nothing  Own       Nothing   Consul |_| unsupported::acl();
    "/v1/agent/token/:id"               ANY            Read       Nothing  Own       Nothing   Local  |_| unsupported::acl();
    "/v1/agent/connect/:id"             ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "Connect is");
    "/v1/connect/:id"                   ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::connect(&call).await;
    "/v1/catalog/connect/:id"           GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::empty_list(&call).await;
    "/v1/health/connect/:id"            GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::empty_list(&call).await;
    "/v1/catalog/gateway-services/:id"  GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::list_for_name(&call, "Connect is").await;
    "/v1/health/ingress/:id"            GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::list_for_name(&call, "Connect is").await;
    "/v1/config"                        PUT            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "configuration entries are");
    "/v1/config/:id"                    ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::list_for_name(&call, "configuration entries are").await;
    "/v1/discovery-chain/:id"           ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "discovery chains are");
    "/v1/exported-services"             GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::empty_list(&call).await;
    "/v1/imported-services"             GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::empty_list(&call).await;
    "/v1/peerings"                      GET            Read       Nothing  Own       Nothing   Local  |call| unsupported::empty_list(&call).await;
    "/v1/peering:id"                    ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "peering is");
    "/v1/snapshot"                      GET_PUT        Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "snapshots are");
    "/v1/operator/:id"                  ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "operator endpoints are");
    "/v1/internal/:id"                  ANY            Read       Nothing  Own       Nothing   Local  |call| unsupported::refuse(&call, "internal endpoints are");
};

fn local_count(view: &View) -> usize {
    view.local().services.len()
}

const fn without_id(path: &str) -> &str {
    match path.as_bytes() {
        [.., b':', b'i', b'd'] => path.split_at(path.len() - ID.len()).0,
        _ => path,
    }
}

impl ApiRoute {
    /// The route of a path, and its position in [`ROUTES`].
    pub(super) fn find(path: &str) -> Option<(usize, &'static Self)> {
        let matches = |route: &Self| match route.has_id() {
            true => path.starts_with(route.prefix),
            false => path == route.prefix,
        };
        ROUTES.iter().enumerate().find(|(_, route)| matches(route))
    }

    const fn has_id(&self) -> bool {
        self.prefix.len() < self.path.len()
    }

    /// The id in a path of this route, still percent-encoded.
    pub(super) fn id<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(self.prefix).unwrap_or_default()
    }
}

/// Whether requests for this path go to Consul's servers, if there are any.
pub(crate) fn is_forwarded(path: &str) -> bool {
    ApiRoute::find(path).is_some_and(|(_, route)| route.forwarding == Forwarding::Consul)
}

/// All paths and prefixes, with whether an id follows and their methods.
#[cfg(test)]
pub(crate) fn routes() -> impl Iterator<Item = (&'static str, bool, &'static [Method])> {
    ROUTES.iter().map(|route| (route.prefix, route.has_id(), route.methods))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_hides_a_later_one() {
        for (position, route) in ROUTES.iter().enumerate() {
            let found = ApiRoute::find(route.prefix).map(|(position, _)| position);
            assert_eq!(found, Some(position), "{} is never reached", route.path);
        }
    }

    #[test]
    fn everything_after_the_prefix_is_the_id() {
        let cases = [
            ("/v1/agent/check/pass/service:web/1", Some(("/v1/agent/check/pass/:id", "service:web/1"))),
            ("/v1/agent/service/register", Some(("/v1/agent/service/register", ""))),
            ("/v1/agent/service/registered", Some(("/v1/agent/service/:id", "registered"))),
            ("/v1/health/service/", Some(("/v1/health/service/:id", ""))),
            ("/v1/health/service", None),
            ("/v1/nope", None),
            ("/v2", None),
        ];
        for (path, want) in cases {
            assert_eq!(ApiRoute::find(path).map(|(_, route)| (route.path, route.id(path))), want, "{path}");
        }
    }

    /// Otherwise it would report an empty result before the catalog has arrived.
    #[test]
    fn route_that_reads_linked_clusters_waits_for_the_catalog() {
        for route in ROUTES.iter().filter(|route| route.clusters != ClusterScope::Own) {
            assert_ne!(route.catalog, CatalogUse::Nothing, "{}", route.path);
        }
    }
}
