//! The objects of Consul's API, as they are serialized.
//!
//! They borrow their data from a view, and convert it to text only when they are serialized. So an element that
//! a filter drops costs little. The names of fields, and which fields are omitted when empty, are those that
//! clients decode.

use crate::model;
use crate::model::{LocalCheck, NodeId, Port, ServiceRecord, ServiceText};
use crate::view;
use serde::{Serialize, Serializer};
use shoal_types::{InstanceCause, Usability};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// An object that is always empty.
#[derive(Serialize, Clone, Copy)]
pub(crate) struct Empty {}

/// Mesh settings. No instance has any, but clients require the object.
#[derive(Serialize, Clone, Copy)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Proxy {
    mode: &'static str,
    mesh_gateway: Empty,
    expose: Empty,
}

const PROXY: Proxy = Proxy { mode: "", mesh_gateway: Empty {}, expose: Empty {} };

/// An instance's weights, for client-side load balancing. Both are 1 by default.
#[derive(Serialize, Clone, Copy)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WeightsJson {
    /// The weight while the instance is passing; at least 1.
    passing: u16,
    /// The weight while the instance has a warning.
    warning: u16,
}

impl WeightsJson {
    fn of(weights: model::Weights) -> Self {
        Self { passing: weights.passing, warning: weights.warning }
    }
}

/// An additional address of an instance.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TaggedAddressJson<'a> {
    /// An IP address, a host name or a URL.
    address: &'a str,
    /// The port at that address.
    port: u16,
}

/// One of the named ports of an instance.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NamedPortJson {
    /// The port's name, which is unique within the instance.
    name: String,
    /// The port number.
    port: u16,
    /// True for the instance's main port.
    default: bool,
}

fn named_ports(record: &ServiceText<'_>) -> Vec<NamedPortJson> {
    let ports = model::named_ports(&record.extensions).into_iter();
    ports.map(|p| NamedPortJson { name: p.name, port: p.port, default: p.is_default }).collect()
}

/// Where an instance runs.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RegionAndZone {
    /// The name of the region.
    region: String,
    /// The name of the zone.
    zone: String,
}

fn locality(record: &ServiceText<'_>) -> Option<RegionAndZone> {
    model::ServiceLocality::of(&record.extensions)
        .map(|it| RegionAndZone { region: it.region, zone: it.zone })
}

/// Addresses of an instance by tag.
///
/// Schema: `BTreeMap<String, TaggedAddressJson>`
pub(crate) struct TaggedAddressesJson<'a> {
    hosts: Vec<(&'a str, (&'a str, Port))>,
    urls: BTreeMap<String, model::TaggedAddress>,
}

impl<'a> TaggedAddressesJson<'a> {
    fn new(hosts: Vec<(&'a str, (&'a str, Port))>, extensions: &model::Extensions) -> Self {
        Self { hosts, urls: model::tagged_urls(extensions) }
    }

    fn is_empty(&self) -> bool {
        self.hosts.is_empty() && self.urls.is_empty()
    }
}

impl Serialize for TaggedAddressesJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let hosts = self.hosts.iter().copied().filter(|(tag, _)| !self.urls.contains_key(*tag));
        let urls = self.urls.iter().map(|(tag, it)| (tag.as_str(), (it.address.as_str(), it.port)));
        serializer.collect_map(
            hosts.chain(urls).map(|(tag, (address, port))| (tag, TaggedAddressJson { address, port })),
        )
    }
}

/// Metadata of an instance, in the order of keys.
///
/// Schema: `BTreeMap<String, String>`
pub(crate) struct Meta<'a>(Vec<(&'a str, &'a str)>);

impl Serialize for Meta<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

/// A node's address under the tags that Consul uses.
///
/// Schema: `BTreeMap<String, String>`
pub(crate) struct NodeAddresses(IpAddr);

impl Serialize for NodeAddresses {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (lan, wan) = match self.0 {
            IpAddr::V4(_) => ("lan_ipv4", "wan_ipv4"),
            IpAddr::V6(_) => ("lan_ipv6", "wan_ipv6"),
        };
        serializer.collect_map(["lan", lan, "wan", wan].map(|tag| (tag, self.0)))
    }
}

/// The identifier of a node as text.
///
/// Schema: `String`
pub(crate) struct IdText(NodeId);

impl Serialize for IdText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A host in the catalog.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeJson<'a> {
    /// A UUID, generated when the data directory is created.
    #[serde(rename = "ID")]
    id: IdText,
    /// The node's name.
    node: &'a str,
    /// The gossip address, without the port.
    address: IpAddr,
    /// The name of the node's cluster.
    datacenter: &'a str,
    /// The same address under Consul's tags, such as `lan` and `wan`.
    tagged_addresses: NodeAddresses,
    /// The node's tags.
    meta: &'a BTreeMap<String, String>,
    /// The index at which the node was created.
    create_index: u64,
    /// The index at which the node last changed.
    modify_index: u64,
}

impl<'a> NodeJson<'a> {
    pub(crate) fn new(node: &'a view::Node, datacenter: &'a str) -> Self {
        let record = &node.record;
        Self {
            id: IdText(record.id),
            node: record.name.as_str(),
            address: record.addr.ip(),
            datacenter,
            tagged_addresses: NodeAddresses(record.addr.ip()),
            meta: &record.tags,
            create_index: node.create_index,
            modify_index: node.modify_index,
        }
    }
}

/// An instance in the responses of the catalog and health endpoints.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeService<'a> {
    /// The instance's ID, which is unique on its node.
    #[serde(rename = "ID")]
    id: &'a str,
    /// The service's name.
    service: &'a str,
    /// The instance's tags.
    tags: Vec<&'a str>,
    /// The instance's address. If it is empty, use the node's address.
    address: &'a str,
    /// Additional addresses, by tag.
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    /// The instance's metadata.
    meta: Meta<'a>,
    /// The main port, or 0 if there is none.
    port: u16,
    /// The named ports, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<NamedPortJson>,
    /// The path of the instance's Unix socket.
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    /// The weights for client-side load balancing.
    weights: WeightsJson,
    /// Stored, but has no effect.
    enable_tag_override: bool,
    /// The region and zone, if the registration sets them.
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<RegionAndZone>,
    /// Present only if the instance was registered with `critical`.
    ///
    /// The default is omitted, so that other responses stay as Consul's are.
    ///
    /// Schema: `"critical"`
    #[serde(skip_serializing_if = "Option::is_none")]
    on_agent_failure: Option<&'static str>,
    /// Holds no settings, because Shoal has no service mesh.
    proxy: Proxy,
    /// Always empty.
    connect: Empty,
    /// Always empty.
    peer_name: &'static str,
    /// The index at which the instance was created.
    create_index: u64,
    /// The index at which the instance last changed.
    modify_index: u64,
}

impl<'a> NodeService<'a> {
    pub(crate) fn new(instance: &'a view::Instance) -> Self {
        let record = instance.record.read();
        let (ports, locality) = (named_ports(&record), locality(&record));
        let is_critical =
            instance.record.port_to_check(Ipv4Addr::UNSPECIFIED.into()) == model::PortToCheck::Forbidden;
        Self {
            id: record.id,
            service: record.name,
            tags: record.tags,
            address: record.address,
            tagged_addresses: TaggedAddressesJson::new(record.tagged_addresses, &record.extensions),
            meta: Meta(record.meta),
            port: record.port,
            ports,
            socket_path: record.socket_path,
            weights: WeightsJson::of(record.weights),
            enable_tag_override: record.enable_tag_override,
            locality,
            on_agent_failure: is_critical.then_some("critical"),
            proxy: PROXY,
            connect: Empty {},
            peer_name: "",
            create_index: instance.create_index,
            modify_index: instance.modify_index,
        }
    }
}

/// An instance of this host in the responses of `/v1/agent/`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentService<'a> {
    /// The instance's ID, which is unique on its node.
    #[serde(rename = "ID")]
    id: &'a str,
    /// The service's name.
    service: &'a str,
    /// The instance's tags.
    tags: Vec<&'a str>,
    /// The instance's metadata.
    meta: Meta<'a>,
    /// The main port, or 0 if there is none.
    port: u16,
    /// The named ports, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<NamedPortJson>,
    /// The instance's address. If it is empty, use the node's address.
    address: &'a str,
    /// The path of the instance's Unix socket.
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    /// Additional addresses, by tag.
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    tagged_addresses: TaggedAddressesJson<'a>,
    /// The weights for client-side load balancing.
    weights: WeightsJson,
    /// Stored, but has no effect.
    enable_tag_override: bool,
    /// The region and zone, if the registration sets them.
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<RegionAndZone>,
    /// The `hash` for a blocking query. Only `/v1/agent/service/{id}` returns it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_hash: Option<String>,
    /// The cluster's name.
    datacenter: &'a str,
}

impl<'a> AgentService<'a> {
    pub(crate) fn new(record: ServiceText<'a>, datacenter: &'a str) -> Self {
        let (ports, locality) = (named_ports(&record), locality(&record));
        Self {
            id: record.id,
            service: record.name,
            tags: record.tags,
            meta: Meta(record.meta),
            port: record.port,
            ports,
            address: record.address,
            socket_path: record.socket_path,
            tagged_addresses: TaggedAddressesJson::new(record.tagged_addresses, &record.extensions),
            weights: WeightsJson::of(record.weights),
            enable_tag_override: record.enable_tag_override,
            locality,
            content_hash: None,
            datacenter,
        }
    }
}

/// An instance and its node in one flat object.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceNode<'a> {
    /// The node's UUID.
    #[serde(rename = "ID")]
    id: IdText,
    /// The node's name.
    node: &'a str,
    /// The node's gossip address, without the port.
    address: IpAddr,
    /// The name of the node's cluster.
    datacenter: &'a str,
    /// The node's address under Consul's tags, such as `lan` and `wan`.
    tagged_addresses: NodeAddresses,
    /// The node's tags.
    node_meta: &'a BTreeMap<String, String>,
    /// Always empty.
    service_kind: &'static str,
    /// The instance's ID, which is unique on its node.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    /// The service's name.
    service_name: &'a str,
    /// The instance's tags.
    service_tags: Vec<&'a str>,
    /// The instance's address. If it is empty, use `Address`.
    service_address: &'a str,
    /// The instance's additional addresses, by tag.
    #[serde(skip_serializing_if = "TaggedAddressesJson::is_empty")]
    service_tagged_addresses: TaggedAddressesJson<'a>,
    /// The weights for client-side load balancing.
    service_weights: WeightsJson,
    /// The instance's metadata.
    service_meta: Meta<'a>,
    /// The main port, or 0 if there is none.
    service_port: u16,
    /// The named ports, if there are several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_ports: Vec<NamedPortJson>,
    /// The path of the instance's Unix socket, or empty.
    service_socket_path: &'a str,
    /// Stored, but has no effect.
    service_enable_tag_override: bool,
    /// Holds no settings, because Shoal has no service mesh.
    service_proxy: Proxy,
    /// Always empty.
    service_connect: Empty,
    /// The region and zone, if the registration sets them.
    service_locality: Option<RegionAndZone>,
    /// The index at which the instance was created.
    create_index: u64,
    /// The index at which the instance last changed.
    modify_index: u64,
}

impl<'a> ServiceNode<'a> {
    pub(crate) fn new(node: &'a view::Node, instance: &'a view::Instance, datacenter: &'a str) -> Self {
        let record = instance.record.read();
        let ip = node.record.addr.ip();
        let (service_ports, service_locality) = (named_ports(&record), locality(&record));
        Self {
            id: IdText(node.record.id),
            node: node.record.name.as_str(),
            address: ip,
            datacenter,
            tagged_addresses: NodeAddresses(ip),
            node_meta: &node.record.tags,
            service_kind: "",
            service_id: record.id,
            service_name: record.name,
            service_tags: record.tags,
            service_address: record.address,
            service_tagged_addresses: TaggedAddressesJson::new(record.tagged_addresses, &record.extensions),
            service_weights: WeightsJson::of(record.weights),
            service_meta: Meta(record.meta),
            service_port: record.port,
            service_ports,
            service_socket_path: record.socket_path,
            service_enable_tag_override: record.enable_tag_override,
            service_proxy: PROXY,
            service_connect: Empty {},
            service_locality,
            create_index: instance.create_index,
            modify_index: instance.modify_index,
        }
    }
}

/// A health check of a node or an instance.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct HealthCheck<'a> {
    /// The name of the check's node.
    node: &'a str,
    /// The check's ID. `serfHealth` represents the liveness of the member itself.
    #[serde(rename = "CheckID")]
    check_id: &'a str,
    /// The check's name.
    name: Cow<'a, str>,
    /// The current status.
    ///
    /// Schema: `CheckStatus`
    status: &'static str,
    /// The notes from the check's registration.
    notes: &'a str,
    /// The latest output: up to 4,096 bytes on the host that runs the check, and 512 elsewhere.
    output: Cow<'a, str>,
    /// The instance's ID; empty for a node check.
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    /// The service's name; empty for a node check.
    service_name: &'a str,
    /// The instance's tags.
    service_tags: Vec<&'a str>,
    /// The kind of check, such as `ttl` or `http`.
    r#type: &'a str,
    /// The time between runs.
    interval: &'a str,
    /// The time limit of a run.
    timeout: &'a str,
    /// Always 0.
    exposed_port: u16,
    /// Always empty.
    definition: Empty,
    /// The index at which the check was created.
    create_index: u64,
    /// The index at which the check last changed.
    modify_index: u64,
}

impl<'a> HealthCheck<'a> {
    /// A check of a node or of the given instance.
    pub(crate) fn new(
        node: &'a view::Node,
        instance: Option<&'a view::Instance>,
        check: &'a view::Check,
    ) -> Self {
        let record = check.record.read();
        Self {
            node: node.record.name.as_str(),
            check_id: record.id,
            name: record.name.into(),
            status: record.status.as_str(),
            notes: record.notes,
            output: record.output.into(),
            service_id: record.service_id.unwrap_or(""),
            service_name: instance.map_or("", |i| i.record.name()),
            service_tags: instance.map_or_else(Vec::new, |i| i.record.tags().collect()),
            r#type: record.kind,
            interval: record.interval,
            timeout: record.timeout,
            exposed_port: 0,
            definition: Empty {},
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }

    /// `serfHealth` for a list of checks. Silence counts as a modification, because the watches of Consul's Go library, which
    /// Traefik uses, ignore a new index if the list is the same.
    pub(crate) fn of_agent(node: &'a view::Node) -> Self {
        Self {
            modify_index: node.serf.modify_index.max(node.silence_index),
            ..Self::new(node, None, &node.serf)
        }
    }

    /// A check of this host, with its latest output.
    pub(crate) fn local(node: &'a str, service: Option<&'a ServiceRecord>, check: &'a LocalCheck) -> Self {
        let definition = &*check.definition;
        Self {
            node,
            check_id: definition.id.as_str(),
            name: definition.name.as_str().into(),
            status: check.status.as_str(),
            notes: &definition.notes,
            output: Cow::Borrowed(&check.output),
            service_id: definition.service_id.as_ref().map_or("", |id| id.as_str()),
            service_name: service.map_or("", |s| s.name.as_str()),
            service_tags: service.map_or_else(Vec::new, |s| s.tags.iter().map(String::as_str).collect()),
            r#type: definition.kind.as_str(),
            interval: &definition.interval,
            timeout: &definition.timeout,
            exposed_port: 0,
            definition: Empty {},
            create_index: 0,
            modify_index: 0,
        }
    }
}

/// Precedes the output of a node's check that a response shows as passing.
const OVERLOOKED_WARNING: &str = "warning, shown as passing so that it causes no failover";
const STANDBY_OUTPUT: &str =
    "it waits as a standby, because an instance with a lower priority number is usable";

/// An instance with its node and all checks that affect its health.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceEntry<'a> {
    /// The instance's node.
    node: NodeJson<'a>,
    /// The instance.
    service: NodeService<'a>,
    /// The checks of the node and of the instance.
    checks: Vec<HealthCheck<'a>>,
    /// Only with `ranked`: 0 for the best group.
    #[serde(skip_serializing_if = "Option::is_none")]
    rank: Option<usize>,
    /// Only with `ranked`: why the rank is above 0. `overflow` refers to a
    /// [zone with too few instances](reference/lookups.md#zones-with-too-few-instances), and `warning` needs
    /// `prefer=passing`.
    ///
    /// Schema: `"standby" | "silent" | "flapping" | "unchecked" | "zone" | "overflow" | "warning"`
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<InstanceCause>,
    /// Only with `ranked`: the instance's [share of the traffic](reference/lookups.md#warnings-and-weights) within its
    /// group.
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u16>,
    /// Only with `ranked`: whether lookups may return the instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Usability>,
    /// Only with `ranked`: [what is wrong](reference/service-health.md#verdicts) with the instance, such as `hung` or
    /// `maintenance`; absent if nothing is. Later versions may add causes.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<InstanceCause>,
    /// Only with `ranked`: true if the service has a [single writer](reference/preference.md#a-single-writer), and
    /// otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    single_writer: bool,
}

impl<'a> ServiceEntry<'a> {
    /// Shows the checks of its node as the request counts them, because many clients select by status again.
    pub(crate) fn found(found: &view::FoundInstance<'a>, datacenter: &'a str) -> Self {
        let uses_last_resorts = found.concession == Some(view::LookupConcession::LastResort);
        let mut entry = Self::new(found.node, found.instance, uses_last_resorts, datacenter);
        if found.concession == Some(view::LookupConcession::NodeWarning) {
            let [passing, warning] =
                [model::CheckStatus::Passing, model::CheckStatus::Warning].map(model::CheckStatus::as_str);
            for check in entry.checks.iter_mut().filter(|check| check.status == warning) {
                check.status = passing;
                check.output = format!("{OVERLOOKED_WARNING}: {}", check.output).into();
            }
        }
        entry
    }

    /// Adds the fields of `?ranked`.
    pub(crate) fn ranked(self, found: &view::FoundInstance<'_>, single_writer: bool) -> Self {
        Self {
            rank: found.rank.map(|rank| rank.group),
            left_out: found.rank.and_then(|rank| rank.reason),
            weight: found.rank.and(Some(found.weight)),
            verdict: Some(found.verdict.usability()),
            cause: found.verdict.cause,
            single_writer,
            ..self
        }
    }

    /// Adds a critical check for clients that select instances by their checks, such as `_loopback`. It depends on the request or
    /// on the agent's host, so the catalog does not have it.
    pub(crate) fn excluded(mut self, cause: InstanceCause) -> Self {
        let (initial, rest) = cause.as_str().split_at(1);
        let output = if cause == InstanceCause::Standby { STANDBY_OUTPUT } else { cause.explanation() };
        self.checks.push(HealthCheck {
            node: self.node.node,
            check_id: cause.check_id(),
            name: (initial.to_uppercase() + rest).into(),
            status: model::CheckStatus::Critical.as_str(),
            notes: "",
            output: output.into(),
            service_id: self.service.id,
            service_name: self.service.service,
            service_tags: self.service.tags.clone(),
            r#type: "",
            interval: "",
            timeout: "",
            exposed_port: 0,
            definition: Empty {},
            create_index: self.service.create_index,
            modify_index: self.service.modify_index,
        });
        self
    }

    /// `last_resort` says whether last resorts count as usable for the request.
    pub(crate) fn new(
        node: &'a view::Node,
        instance: &'a view::Instance,
        last_resort: bool,
        datacenter: &'a str,
    ) -> Self {
        let of_node = node.checks_for(instance, last_resort).map(|c| HealthCheck::new(node, None, c));
        let own = instance.checks.values().map(|c| HealthCheck::new(node, Some(instance), c));
        Self {
            node: NodeJson::new(node, datacenter),
            service: NodeService::new(instance),
            checks: of_node.chain(own).collect(),
            rank: None,
            left_out: None,
            weight: None,
            verdict: None,
            cause: None,
            single_writer: false,
        }
    }
}

impl HealthCheck<'_> {
    pub(crate) fn status(&self) -> &'static str {
        self.status
    }
}
