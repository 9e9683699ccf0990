//! The fields of pods and Services that decide what is registered.

use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Objects by namespace and name.
pub(super) type ObjectTable<T> = BTreeMap<(String, String), KubeObject<T>>;

/// The part that all objects have, and the rest.
#[derive(Debug, Deserialize)]
pub(super) struct KubeObject<T> {
    pub(super) metadata: ObjectMeta,
    #[serde(flatten)]
    pub(super) body: T,
}

impl<T> KubeObject<T> {
    pub(super) fn key(&self) -> (String, String) {
        (self.metadata.namespace.clone(), self.metadata.name.clone())
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ObjectMeta {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) uid: String,
    pub(super) labels: BTreeMap<String, String>,
    /// Only those that begin with `shoal.`. Others can hold a whole copy of the object.
    #[serde(deserialize_with = "own_annotations")]
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) deletion_timestamp: Option<String>,
}

fn own_annotations<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, String>, D::Error> {
    let mut all = BTreeMap::<String, String>::deserialize(from)?;
    all.retain(|key, _| key.starts_with("shoal."));
    Ok(all)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    pub(super) spec: PodSpec,
    pub(super) status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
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

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodContainer {
    ports: Vec<PodPort>,
    restart_policy: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodPort {
    pub(super) name: String,
    pub(super) container_port: u16,
    /// `TCP`, `UDP` or `SCTP`.
    pub(super) protocol: String,
    /// 0 if it has none.
    pub(super) host_port: u16,
    #[serde(rename = "hostIP")]
    pub(super) host_ip: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodStatus {
    pub(super) phase: String,
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "hostIP")]
    host_ip: String,
    pub(super) conditions: Vec<PodCondition>,
}

impl PodStatus {
    pub(super) fn pod_ip(&self) -> Option<IpAddr> {
        self.pod_ip.parse().ok()
    }

    pub(super) fn host_ip(&self) -> Option<IpAddr> {
        self.host_ip.parse().ok()
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PodCondition {
    pub(super) r#type: String,
    pub(super) status: String,
    pub(super) message: String,
}

/// A Service of Kubernetes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct KubeService {
    pub(super) spec: KubeServiceSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeServiceSpec {
    r#type: String,
    selector: BTreeMap<String, String>,
    pub(super) ports: Vec<KubeServicePort>,
    pub(super) external_traffic_policy: String,
}

impl KubeServiceSpec {
    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.r#type != "ExternalName"
            && !self.selector.is_empty()
            && self.selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct KubeServicePort {
    pub(super) port: u16,
    pub(super) protocol: String,
    pub(super) target_port: Option<TargetPort>,
    /// 0 if it has none.
    pub(super) node_port: u16,
}

/// The port of a pod, as a Service names it.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub(super) enum TargetPort {
    Number(u16),
    Name(String),
}
