//! The messages of xDS that the agent reads and writes.
//!
//! They are the parts of Envoy's definitions (`envoy/service/discovery/v3` and `envoy/config`) that discovery needs.
//! A reader skips unknown fields, so a message may lack the others. A crate with all of Envoy's messages would make
//! the first build a tenth longer. `tests/system/xds` compares these messages with Envoy's own definitions.
//!
//! A choice between several fields (`oneof`) is written like a plain field, so only the chosen field is here.

use bytes::Bytes;
use prost::Message;

/// A request of the state-of-the-world protocol.
#[derive(Clone, PartialEq, Message)]
pub(super) struct DiscoveryRequest {
    #[prost(string, tag = "1")]
    pub(super) version_info: String,
    #[prost(message, optional, tag = "2")]
    pub(super) node: Option<XdsNode>,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names: Vec<String>,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "6")]
    pub(super) error_detail: Option<RpcStatus>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DiscoveryResponse {
    #[prost(string, tag = "1")]
    pub(super) version_info: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) resources: Vec<Any>,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) nonce: String,
}

/// A request of the incremental protocol.
#[derive(Clone, PartialEq, Message)]
pub(super) struct DeltaDiscoveryRequest {
    #[prost(message, optional, tag = "1")]
    pub(super) node: Option<XdsNode>,
    #[prost(string, tag = "2")]
    pub(super) type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) resource_names_subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(super) resource_names_unsubscribe: Vec<String>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(super) initial_resource_versions: std::collections::BTreeMap<String, String>,
    #[prost(string, tag = "6")]
    pub(super) response_nonce: String,
    #[prost(message, optional, tag = "7")]
    pub(super) error_detail: Option<RpcStatus>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeltaDiscoveryResponse {
    #[prost(message, repeated, tag = "2")]
    pub(super) resources: Vec<NamedResource>,
    #[prost(string, tag = "4")]
    pub(super) type_url: String,
    #[prost(string, tag = "5")]
    pub(super) nonce: String,
    #[prost(string, repeated, tag = "6")]
    pub(super) removed_resources: Vec<String>,
}

/// `Resource` in the definitions.
#[derive(Clone, PartialEq, Message)]
pub(super) struct NamedResource {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(message, optional, tag = "2")]
    pub(super) resource: Option<Any>,
    #[prost(string, tag = "3")]
    pub(super) name: String,
}

/// `google.protobuf.Any`: a message with its type.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Any {
    #[prost(string, tag = "1")]
    pub(super) type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
}

/// `google.rpc.Status`: why a client rejected a response.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RpcStatus {
    #[prost(string, tag = "2")]
    pub(super) message: String,
}

/// The client.
#[derive(Clone, PartialEq, Message)]
pub(super) struct XdsNode {
    #[prost(string, tag = "1")]
    pub(super) id: String,
    #[prost(string, tag = "6")]
    pub(super) user_agent_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Listener {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, optional, tag = "19")]
    pub(super) api_listener: Option<ApiListener>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ApiListener {
    #[prost(message, optional, tag = "1")]
    pub(super) api_listener: Option<Any>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HttpConnectionManager {
    #[prost(message, optional, tag = "3")]
    pub(super) rds: Option<Rds>,
    #[prost(message, repeated, tag = "5")]
    pub(super) http_filters: Vec<HttpFilter>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Rds {
    #[prost(message, optional, tag = "1")]
    pub(super) config_source: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(super) route_config_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct HttpFilter {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, optional, tag = "4")]
    pub(super) typed_config: Option<Any>,
}

/// Where a client gets the resources that another one refers to.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ConfigSource {
    #[prost(message, optional, tag = "3")]
    pub(super) ads: Option<AggregatedConfigSource>,
    #[prost(int32, tag = "6")]
    pub(super) resource_api_version: i32,
}

/// Stands for the stream on which the client received the resource.
#[derive(Clone, PartialEq, Message)]
pub(super) struct AggregatedConfigSource {}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RouteConfiguration {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) virtual_hosts: Vec<VirtualHost>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct VirtualHost {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, repeated, tag = "2")]
    pub(super) domains: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    pub(super) routes: Vec<Route>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Route {
    #[prost(message, optional, tag = "1")]
    pub(super) r#match: Option<RouteMatch>,
    #[prost(message, optional, tag = "2")]
    pub(super) route: Option<RouteAction>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RouteMatch {
    /// Optional, so that an empty prefix is written.
    #[prost(string, optional, tag = "1")]
    pub(super) prefix: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RouteAction {
    #[prost(string, tag = "1")]
    pub(super) cluster: String,
}

/// In xDS, a cluster is a group of endpoints.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Cluster {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, tag = "2")]
    pub(super) r#type: i32,
    #[prost(message, optional, tag = "3")]
    pub(super) eds_cluster_config: Option<EdsClusterConfig>,
    #[prost(message, optional, tag = "10")]
    pub(super) circuit_breakers: Option<CircuitBreakers>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct CircuitBreakers {
    #[prost(message, repeated, tag = "1")]
    pub(super) thresholds: Vec<Thresholds>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Thresholds {
    #[prost(message, optional, tag = "4")]
    pub(super) max_requests: Option<UInt32Value>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct EdsClusterConfig {
    #[prost(message, optional, tag = "1")]
    pub(super) eds_config: Option<ConfigSource>,
    #[prost(string, tag = "2")]
    pub(super) service_name: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ClusterLoadAssignment {
    #[prost(string, tag = "1")]
    pub(super) cluster_name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) endpoints: Vec<LocalityLbEndpoints>,
    #[prost(message, optional, tag = "4")]
    pub(super) policy: Option<LoadPolicy>,
}

/// `ClusterLoadAssignment.Policy`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct LoadPolicy {
    #[prost(message, optional, tag = "3")]
    pub(super) overprovisioning_factor: Option<UInt32Value>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LocalityLbEndpoints {
    #[prost(message, optional, tag = "1")]
    pub(super) locality: Option<Locality>,
    #[prost(message, repeated, tag = "2")]
    pub(super) lb_endpoints: Vec<LbEndpoint>,
    #[prost(message, optional, tag = "3")]
    pub(super) load_balancing_weight: Option<UInt32Value>,
    #[prost(uint32, tag = "5")]
    pub(super) priority: u32,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Locality {
    #[prost(string, tag = "1")]
    pub(super) region: String,
    #[prost(string, tag = "2")]
    pub(super) zone: String,
    #[prost(string, tag = "3")]
    pub(super) sub_zone: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LbEndpoint {
    #[prost(message, optional, tag = "1")]
    pub(super) endpoint: Option<XdsEndpoint>,
    #[prost(int32, tag = "2")]
    pub(super) health_status: i32,
    #[prost(message, optional, tag = "4")]
    pub(super) load_balancing_weight: Option<UInt32Value>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct XdsEndpoint {
    #[prost(message, optional, tag = "1")]
    pub(super) address: Option<XdsAddress>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct XdsAddress {
    #[prost(message, optional, tag = "1")]
    pub(super) socket_address: Option<SocketAddress>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SocketAddress {
    #[prost(string, tag = "2")]
    pub(super) address: String,
    #[prost(uint32, tag = "3")]
    pub(super) port_value: u32,
}

/// `google.protobuf.UInt32Value`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct UInt32Value {
    #[prost(uint32, tag = "1")]
    pub(super) value: u32,
}

/// `envoy.config.core.v3.HealthStatus`.
pub(super) mod health {
    pub(in crate::serve::api::xds) const HEALTHY: i32 = 1;
    pub(in crate::serve::api::xds) const DRAINING: i32 = 3;
}
