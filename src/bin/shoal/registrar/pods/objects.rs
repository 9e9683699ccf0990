//! The fields of pods and Services that decide what is registered.
//!
//! Every node holds all Services of the cluster, so [`KubeService`] is compact.

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Namespace and name.
pub(super) type ObjectKey = (String, String);
pub(super) type ObjectTable<T> = BTreeMap<ObjectKey, T>;
/// Only those that are meant for Shoal. Others can hold a whole copy of the object.
pub(super) type Annotations = Box<[(String, String)]>;

/// A kind of object, and how it is made from the server's JSON.
pub(super) trait KubeResource {
    /// Its name in paths.
    const PLURAL: &'static str;
    type Spec: DeserializeOwned + Default;
    type Status: DeserializeOwned + Default;

    fn new(metadata: ObjectMeta, spec: Self::Spec, status: Self::Status) -> Self;
}

/// An object as the server sends it.
#[derive(Deserialize)]
#[serde(bound = "")]
pub(super) struct ReceivedObject<T: KubeResource> {
    pub(super) metadata: ObjectMeta,
    #[serde(default)]
    spec: T::Spec,
    #[serde(default)]
    status: T::Status,
}

impl<T: KubeResource> ReceivedObject<T> {
    pub(super) fn into_entry(mut self) -> (ObjectKey, T) {
        let key = (std::mem::take(&mut self.metadata.namespace), std::mem::take(&mut self.metadata.name));
        (key, T::new(self.metadata, self.spec, self.status))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ObjectMeta {
    name: String,
    namespace: String,
    uid: String,
    pub(super) resource_version: String,
    labels: BTreeMap<String, String>,
    #[serde(deserialize_with = "own_annotations")]
    annotations: Annotations,
    creation_timestamp: Option<String>,
    deletion_timestamp: Option<String>,
}

fn own_annotations<'de, D: Deserializer<'de>>(from: D) -> Result<Annotations, D::Error> {
    // `shoal.example.com/owner` belongs to the owner of that domain.
    let is_own = |(key, _): &(String, String)| key.starts_with("shoal.") && !key.contains('/');
    Ok(BTreeMap::<String, String>::deserialize(from)?.into_iter().filter(is_own).collect())
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum PortProtocol {
    #[default]
    Tcp,
    Udp,
    Sctp,
}

impl PortProtocol {
    pub(super) const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Sctp];

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// Whether the name of a port or of a Service says that it is for monitoring.
pub(super) fn is_for_metrics(name: &str) -> bool {
    name.contains("metrics")
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pod {
    uid: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) annotations: Annotations,
    pub(super) is_terminating: bool,
    pub(super) spec: PodSpec,
    pub(super) status: PodStatus,
}

impl KubeResource for Pod {
    const PLURAL: &'static str = "pods";
    type Spec = PodSpec;
    type Status = PodStatus;

    fn new(metadata: ObjectMeta, spec: PodSpec, status: PodStatus) -> Self {
        let ObjectMeta { uid, labels, annotations, deletion_timestamp, .. } = metadata;
        Self { uid, labels, annotations, is_terminating: deletion_timestamp.is_some(), spec, status }
    }
}

impl Pod {
    /// Changes whenever one of its containers starts again.
    pub(super) fn run(&self) -> String {
        let containers = self.status.container_statuses.iter().chain(&self.status.init_container_statuses);
        format!("{} {}", self.uid, containers.map(|it| u64::from(it.restart_count)).sum::<u64>())
    }
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodSpec {
    pub(super) host_network: bool,
    containers: Vec<PodContainer>,
    init_containers: Vec<PodContainer>,
}

impl PodSpec {
    /// The ports of its containers. An init container counts if it is a sidecar, which goes on running.
    pub(super) fn ports(&self) -> impl Iterator<Item = &PodPort> {
        let sidecars = self.init_containers.iter().filter(|it| it.restart_policy == "Always");
        self.containers.iter().chain(sidecars).flat_map(|container| &container.ports)
    }
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodContainer {
    ports: Vec<PodPort>,
    restart_policy: String,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodPort {
    pub(super) name: String,
    pub(super) container_port: u16,
    pub(super) protocol: PortProtocol,
    /// 0 if it has none.
    pub(super) host_port: u16,
    #[serde(rename = "hostIP")]
    pub(super) host_ip: String,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodStatus {
    pub(super) phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodAddress>,
    #[serde(rename = "hostIP")]
    host_ip: String,
    pub(super) conditions: Vec<PodCondition>,
    container_statuses: Vec<ContainerStatus>,
    init_container_statuses: Vec<ContainerStatus>,
}

impl PodStatus {
    /// The primary address first.
    pub(super) fn pod_ips(&self) -> impl Iterator<Item = IpAddr> {
        let all = [&self.pod_ip].into_iter().chain(self.pod_ips.iter().map(|it| &it.ip));
        all.filter_map(|ip| ip.parse().ok())
    }

    pub(super) fn host_ip(&self) -> Option<IpAddr> {
        self.host_ip.parse().ok()
    }
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct PodAddress {
    ip: String,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: u32,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct PodCondition {
    pub(super) r#type: String,
    pub(super) status: String,
    pub(super) message: String,
}

/// A Service of Kubernetes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KubeService {
    /// In seconds since 1970.
    pub(super) created: i64,
    /// `KEY=VALUE,KEY=VALUE`, which no label can contain. Empty if it selects no pods.
    selector: Box<str>,
    pub(super) annotations: Annotations,
    pub(super) ports: Box<[KubeServicePort]>,
    /// Whether it excludes IPv4, and IPv6.
    lacks_family: [bool; 2],
    /// Whether its node ports lead only to the pods of their node.
    pub(super) is_local: bool,
    pub(super) publishes_unready: bool,
}

impl KubeService {
    pub(super) fn has_selector(&self) -> bool {
        !self.selector.is_empty()
    }

    pub(super) fn selects_like(&self, other: &Self) -> bool {
        self.selector == other.selector
    }

    pub(super) fn selects(&self, pod: &Pod) -> bool {
        let is_label = |(key, value): (&str, &str)| pod.labels.get(key).is_some_and(|it| it == value);
        self.selector.split(',').all(|term| term.split_once('=').is_some_and(is_label))
    }

    pub(super) const fn uses_family_of(&self, ip: IpAddr) -> bool {
        !self.lacks_family[ip.is_ipv6() as usize]
    }
}

impl KubeResource for KubeService {
    const PLURAL: &'static str = "services";
    type Spec = KubeServiceSpec;
    type Status = IgnoredAny;

    fn new(metadata: ObjectMeta, spec: KubeServiceSpec, _: IgnoredAny) -> Self {
        let terms = spec.selector.iter().filter(|_| spec.r#type != "ExternalName");
        let created = metadata.creation_timestamp.and_then(|text| text.parse::<jiff::Timestamp>().ok());
        let lacks = |family| !spec.ip_families.is_empty() && !spec.ip_families.iter().any(|it| it == family);
        Self {
            created: created.map_or(0, jiff::Timestamp::as_second),
            selector: terms.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",").into(),
            annotations: metadata.annotations,
            lacks_family: ["IPv4", "IPv6"].map(lacks),
            is_local: spec.external_traffic_policy == "Local",
            publishes_unready: spec.publish_not_ready_addresses,
            ports: spec.ports,
        }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeServiceSpec {
    r#type: String,
    selector: BTreeMap<String, String>,
    ports: Box<[KubeServicePort]>,
    ip_families: Vec<String>,
    external_traffic_policy: String,
    publish_not_ready_addresses: bool,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeServicePort {
    #[serde(rename = "name", deserialize_with = "names_metrics")]
    pub(super) is_for_metrics: bool,
    pub(super) port: u16,
    pub(super) protocol: PortProtocol,
    pub(super) target_port: Option<TargetPort>,
    /// 0 if it has none.
    pub(super) node_port: u16,
}

fn names_metrics<'de, D: Deserializer<'de>>(from: D) -> Result<bool, D::Error> {
    String::deserialize(from).map(|name| is_for_metrics(&name))
}

/// The port of a pod, as a Service names it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
pub(super) enum TargetPort {
    Number(u16),
    Name(Box<str>),
}
