//! The resources of a service, and their types.
//!
//! A gRPC client asks for four resources one after the other: the listener names a route, the route a cluster, and the
//! cluster its endpoints. Only the endpoints depend on the table. The others follow from the name, so they exist for a
//! service without instances too: its clients fail at once, and work as soon as there is an instance.

use super::messages::{
    AggregatedConfigSource, Any, ApiListener, CircuitBreakers, Cluster, ConfigSource, EdsClusterConfig,
    HttpConnectionManager, HttpFilter, Listener, Rds, Route, RouteAction, RouteConfiguration, RouteMatch,
    Thresholds, UInt32Value, VirtualHost,
};
use bytes::Bytes;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

/// Maximum length of a resource's name in bytes. Tag and service name fit in it.
const NAME_BYTES_MAX: usize = 512;
/// Version 3 of the API, in `ConfigSource`.
const V3: i32 = 2;
/// A cluster whose endpoints are resources (`EDS`).
const WITH_ENDPOINTS: i32 = 3;
/// Calls that a gRPC client may have in flight. Without a value it fails those above 1,024 (gRPC proposal A32). This is
/// the largest one that a client can also read as a signed number, as Java does.
const CALLS_MAX: u32 = i32::MAX as u32;

const ROUTER: &str = "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router";
const CONNECTION_MANAGER: &str =
    "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";

/// The type of a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceKind {
    Listener,
    Route,
    Cluster,
    Endpoints,
}

impl ResourceKind {
    /// In the order in which clients need them.
    pub(super) const ALL: [Self; 4] = [Self::Listener, Self::Route, Self::Cluster, Self::Endpoints];

    pub(super) const fn type_url(self) -> &'static str {
        match self {
            Self::Listener => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Self::Route => "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
            Self::Cluster => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        }
    }

    pub(super) fn of(type_url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.type_url() == type_url)
    }

    /// The value of the label `type` in metrics.
    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Listener => "listener",
            Self::Route => "route",
            Self::Cluster => "cluster",
            Self::Endpoints => "endpoints",
        }
    }

    /// Whether a response without a resource says that it does not exist. Then each response of the
    /// state-of-the-world protocol has all resources.
    pub(super) const fn is_listed_whole(self) -> bool {
        matches!(self, Self::Listener | Self::Cluster)
    }
}

/// An encoded resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Resource {
    /// Follows from the content, so all agents give the same content the same version.
    pub(super) version: u64,
    pub(super) body: Bytes,
}

impl Resource {
    pub(super) fn new(message: &impl Message) -> Self {
        let body = Bytes::from(message.encode_to_vec());
        Self { version: xxh3_64(&body), body }
    }

    pub(super) fn to_any(&self, kind: ResourceKind) -> Any {
        Any { type_url: kind.type_url().to_owned(), value: self.body.clone() }
    }
}

/// Whether there are resources with this name. `xdstp:` begins names of a federation, which Shoal does not have.
pub(super) fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name != "*"
        && !name.starts_with("xdstp:")
        && !name.contains(char::is_control)
}

/// The resource of a kind other than endpoints.
pub(super) fn configuration(kind: ResourceKind, name: &str) -> Resource {
    let name = name.to_owned();
    match kind {
        ResourceKind::Listener => Resource::new(&listener(name)),
        ResourceKind::Route => Resource::new(&route(name)),
        ResourceKind::Cluster | ResourceKind::Endpoints => Resource::new(&cluster(name)),
    }
}

fn same_stream() -> Option<ConfigSource> {
    Some(ConfigSource { ads: Some(AggregatedConfigSource {}), resource_api_version: V3 })
}

fn listener(name: String) -> Listener {
    let router = HttpFilter {
        name: "router".to_owned(),
        typed_config: Some(Any { type_url: ROUTER.to_owned(), value: Bytes::new() }),
    };
    let manager = HttpConnectionManager {
        rds: Some(Rds { config_source: same_stream(), route_config_name: name.clone() }),
        http_filters: vec![router],
    };
    let manager =
        Any { type_url: CONNECTION_MANAGER.to_owned(), value: Bytes::from(manager.encode_to_vec()) };
    Listener { name, api_listener: Some(ApiListener { api_listener: Some(manager) }) }
}

fn route(name: String) -> RouteConfiguration {
    let everything = Route {
        r#match: Some(RouteMatch { prefix: Some(String::new()) }),
        route: Some(RouteAction { cluster: name.clone() }),
    };
    let host = VirtualHost { name: name.clone(), domains: vec!["*".to_owned()], routes: vec![everything] };
    RouteConfiguration { name, virtual_hosts: vec![host] }
}

fn cluster(name: String) -> Cluster {
    let endpoints = EdsClusterConfig { eds_config: same_stream(), service_name: name.clone() };
    let thresholds = vec![Thresholds { max_requests: Some(UInt32Value { value: CALLS_MAX }) }];
    let circuit_breakers = Some(CircuitBreakers { thresholds });
    Cluster { name, r#type: WITH_ENDPOINTS, eds_cluster_config: Some(endpoints), circuit_breakers }
}
