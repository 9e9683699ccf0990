//! Decides which instances the pods of a node have.
//!
//! Each port of a Service that selects a pod is an instance. A pod that none selects has one for each port of its containers,
//! if it has an annotation. A node port leads to all pods of the node, so these share one instance.

use super::objects::{KubeObject, KubeService, ObjectTable, Pod, TargetPort};
use crate::model::CheckStatus;
use crate::registrar::instance::{InstanceDraft, ReachedAt, ReportedState, WantedInstance};
use crate::registrar::settings::{LabelSettings, split_list};
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// The key in the metadata that marks an instance as one of this command. Its value is the name of the node.
const META_NODE: &str = "kubernetes-node";
/// Maximum number of instances of a pod for one Service, as for containers.
const PORTS_MAX: usize = 32;

/// A way to a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum PodRoute {
    /// The pod's hostPort, or its port if it uses the host network
    HostPort,
    /// The nodePort of the pod's Service, if the Service has externalTrafficPolicy: Local
    NodePort,
    /// The pod's own address
    Pod,
}

/// How pods are registered.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodRules {
    pub(crate) node: String,
    /// Empty for all.
    pub(crate) namespaces: Vec<String>,
    pub(crate) explicit: bool,
    pub(crate) routes: Vec<PodRoute>,
    /// Of ports of the node; empty for the address of the agent's node.
    pub(crate) address: String,
    pub(crate) tags: Vec<String>,
}

/// A port of a pod, or a whole pod, and what becomes of it.
#[derive(Debug)]
pub(super) struct PlannedPort {
    /// `NAMESPACE/NAME`.
    pub(super) pod: String,
    pub(super) result: Result<WantedInstance, PodOmission>,
}

/// Why there is no instance.
#[derive(Debug)]
pub(super) struct PodOmission {
    pub(super) text: String,
    /// Somebody wanted an instance, so the reason is logged.
    pub(super) is_mistake: bool,
}

fn skipped(text: &str) -> PodOmission {
    PodOmission { text: text.to_owned(), is_mistake: false }
}

fn mistake(text: String) -> PodOmission {
    PodOmission { text, is_mistake: true }
}

/// A port at which a pod may serve.
struct OfferedPort {
    /// The number in names and annotations: that of the Service, if there is one.
    number: u16,
    protocol: String,
    target: TargetPort,
    /// 0 if none leads only to pods of this node.
    node_port: u16,
}

/// A pod, and the Service by which it is registered.
struct PodOffer<'a> {
    rules: &'a PodRules,
    pod: &'a KubeObject<Pod>,
    service: Option<&'a KubeObject<KubeService>>,
    settings: LabelSettings,
}

impl PodRules {
    pub(crate) fn mark(&self) -> (&str, &str) {
        (META_NODE, &self.node)
    }

    pub(super) fn plan(
        &self,
        pods: &ObjectTable<Pod>,
        services: &ObjectTable<KubeService>,
    ) -> Vec<PlannedPort> {
        let mut planned = Vec::new();
        for ((namespace, name), pod) in pods {
            let near = services
                .range((namespace.clone(), String::new())..)
                .take_while(|(key, _)| key.0 == *namespace);
            let selecting = near.map(|(_, it)| it).filter(|it| it.body.spec.selects(&pod.metadata.labels));
            let mut results = self.of_pod(pod, selecting.collect()).unwrap_or_else(|why| vec![Err(why)]);
            // Two Services can lead to the same port under one name.
            let mut seen = std::collections::BTreeSet::new();
            results.retain(|it| {
                it.as_ref().map_or(true, |it| seen.insert((it.service().to_owned(), it.endpoint())))
            });
            planned.extend(
                results.into_iter().map(|result| PlannedPort { pod: format!("{namespace}/{name}"), result }),
            );
        }
        share_node_ports(&mut planned);
        planned
    }

    fn of_pod(
        &self,
        pod: &KubeObject<Pod>,
        services: Vec<&KubeObject<KubeService>>,
    ) -> Result<Vec<Result<WantedInstance, PodOmission>>, PodOmission> {
        if !self.namespaces.is_empty() && !self.namespaces.contains(&pod.metadata.namespace) {
            return Err(skipped("--namespace does not name its namespace"));
        }
        if services.is_empty() && pod.metadata.annotations.is_empty() {
            return Err(skipped("no Service selects it, and it has no annotation such as shoal.name"));
        }
        // The address of a pod that has ended may belong to another one already.
        if matches!(pod.body.status.phase.as_str(), "Succeeded" | "Failed") {
            return Err(skipped("it has ended"));
        }
        let pod_ip = pod.body.status.pod_ip().ok_or_else(|| skipped("it has no address yet"))?;
        let services =
            if services.is_empty() { vec![None] } else { services.into_iter().map(Some).collect() };
        let offers = services.into_iter().map(|service| {
            let of_service = service.into_iter().flat_map(|it| &it.metadata.annotations);
            let settings = LabelSettings::new(&[], of_service.chain(&pod.metadata.annotations));
            PodOffer { rules: self, pod, service, settings }
        });
        let instances = offers.flat_map(|offer| match offer.ports() {
            Ok(ports) => ports.iter().map(|port| offer.instance(port, ports.len() > 1, pod_ip)).collect(),
            Err(why) => vec![Err(why)],
        });
        Ok(instances.collect())
    }
}

impl PodOffer<'_> {
    fn ports(&self) -> Result<Vec<OfferedPort>, PodOmission> {
        if self.settings.is_all_ignored() {
            return Err(skipped("it is to be ignored"));
        }
        if let Some(unknown) = self.settings.unknown() {
            return Err(mistake(unknown.replacen("label", "annotation", 1)));
        }
        if let Some(key) =
            ["id", "network", "check_script", "check_cmd"].into_iter().find(|key| self.settings.has(key))
        {
            return Err(mistake(format!(
                "shoal.{} is for containers: expected no such annotation",
                key.replace('_', ".")
            )));
        }
        let direct = |number, protocol: &str| OfferedPort {
            number,
            protocol: protocol.to_owned(),
            target: TargetPort::Number(number),
            node_port: 0,
        };
        let mut ports: Vec<OfferedPort> = match self.service.map(|it| &it.body.spec) {
            None => {
                self.pod.body.spec.ports().map(|port| direct(port.container_port, &port.protocol)).collect()
            }
            Some(spec) => (spec.ports.iter())
                .map(|port| OfferedPort {
                    target: port.target_port.clone().unwrap_or(TargetPort::Number(port.port)),
                    node_port: if spec.external_traffic_policy == "Local" { port.node_port } else { 0 },
                    ..direct(port.port, &port.protocol)
                })
                .collect(),
        };
        if let Some(list) = self.settings.general("port") {
            let parse = |item: &String| {
                let (number, protocol) = item.split_once('/').unwrap_or((item, "tcp"));
                Some((number.parse::<u16>().ok()?, protocol.to_uppercase()))
            };
            let named: Option<Vec<_>> = split_list(list).iter().map(parse).collect();
            let named = named
                .ok_or_else(|| mistake(format!("port = {list:?}: expected ports such as 80 or 80,53/udp")))?;
            ports.retain(|port| named.contains(&(port.number, port.protocol.clone())));
            // A pod can listen at ports that it does not declare.
            if self.service.is_none() {
                ports = named.iter().map(|(number, protocol)| direct(*number, protocol)).collect();
            }
        }
        match (ports.len(), self.service) {
            (0, None) => {
                Err(mistake("it declares no port: name one with the annotation shoal.port".to_owned()))
            }
            (0, Some(_)) => Err(skipped("its Service has no port to register")),
            (1..=PORTS_MAX, _) => Ok(ports),
            (count, _) => Err(mistake(format!(
                "it has {count} ports: name at most {PORTS_MAX} with the annotation shoal.port"
            ))),
        }
    }

    fn instance(
        &self,
        port: &OfferedPort,
        has_others: bool,
        pod_ip: IpAddr,
    ) -> Result<WantedInstance, PodOmission> {
        if self.settings.is_ignored(port.number) {
            return Err(skipped("it is to be ignored"));
        }
        if self.rules.explicit && self.settings.get(port.number, "name").is_none() {
            return Err(skipped("no annotation names a service, which --explicit demands"));
        }
        let (route, at) = self.route(port, pod_ip)?;
        let (namespace, pod) = (&self.pod.metadata.namespace, &self.pod.metadata.name);
        let kube_service = self.service.map(|it| it.metadata.name.as_str());
        let labels = &self.pod.metadata.labels;
        let app =
            ["app.kubernetes.io/name", "app"].into_iter().find_map(|key| labels.get(key)).unwrap_or(pod);
        // The same name in two namespaces is often production and a test.
        let service =
            self.settings.service_name(port.number, has_others, || match kube_service.unwrap_or(app) {
                name if namespace == "default" => name.to_owned(),
                name => format!("{namespace}-{name}"),
            });
        let own_pod = (route != PodRoute::NodePort).then_some(pod.as_str());
        let mut id = [Some(namespace.as_str()), kube_service, own_pod]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("/");
        id = format!("{id}:{}", port.number);
        let mut tags = self.rules.tags.clone();
        if port.protocol != "TCP" {
            id = format!("{id}:{}", port.protocol.to_lowercase());
            tags.push(port.protocol.to_lowercase());
        }
        let mut meta = vec![self.rules.mark(), ("namespace", namespace)];
        meta.extend(
            own_pod
                .map(|pod| ("pod", pod))
                .into_iter()
                .chain(kube_service.map(|it| ("kubernetes-service", it))),
        );
        let draft = InstanceDraft {
            settings: &self.settings,
            port: port.number,
            state_check: (format!("pod:{id}"), "Readiness in Kubernetes".to_owned()),
            id,
            service,
            at: &at,
            tags,
            meta: &meta,
            allow_scripts: false,
        };
        draft.define(readiness(self.pod), own_pod.map(|_| self.pod.metadata.uid.clone())).map_err(mistake)
    }

    fn route(&self, port: &OfferedPort, pod_ip: IpAddr) -> Result<(PodRoute, ReachedAt), PodOmission> {
        let Pod { spec, status } = &self.pod.body;
        let mut declared = spec.ports().filter(|it| it.protocol == port.protocol);
        let (number, declared) = match &port.target {
            TargetPort::Number(number) => (*number, declared.find(|it| it.container_port == *number)),
            TargetPort::Name(name) => {
                let found = declared.find(|it| it.name == *name);
                (
                    found
                        .ok_or_else(|| skipped(&format!("it has no port with the name {name}")))?
                        .container_port,
                    found,
                )
            }
        };
        let host_ip = status.host_ip().unwrap_or(Ipv4Addr::LOCALHOST.into());
        let on_node = |port| ReachedAt { address: self.rules.address.clone(), from_here: host_ip, port };
        let at_ip = |ip: IpAddr, port| ReachedAt { address: ip.to_string(), from_here: ip, port };
        let reach = |route: &PodRoute| match route {
            PodRoute::HostPort if spec.host_network => Some(on_node(number)),
            PodRoute::HostPort => {
                declared.filter(|it| it.host_port != 0).and_then(|it| match it.host_ip.parse::<IpAddr>() {
                    Ok(ip) if ip.is_loopback() => None,
                    Ok(ip) if !ip.is_unspecified() => Some(at_ip(ip, it.host_port)),
                    _ => Some(on_node(it.host_port)),
                })
            }
            PodRoute::NodePort => (port.node_port != 0).then(|| on_node(port.node_port)),
            PodRoute::Pod => Some(at_ip(pod_ip, number)),
        };
        let found = self.rules.routes.iter().find_map(|route| Some((*route, reach(route)?)));
        found.ok_or_else(|| skipped("it has none of the ways that --reach names"))
    }
}

fn readiness(pod: &KubeObject<Pod>) -> ReportedState {
    let critical = |text: String| ReportedState::new(CheckStatus::Critical, text);
    match pod.body.status.conditions.iter().find(|it| it.r#type == "Ready") {
        _ if pod.metadata.deletion_timestamp.is_some() => critical("the pod is being deleted".to_owned()),
        Some(ready) if ready.status == "True" => ReportedState::new(CheckStatus::Passing, ""),
        Some(ready) if !ready.message.is_empty() => {
            critical(format!("the pod is not ready: {}", ready.message))
        }
        _ => critical("the pod is not ready".to_owned()),
    }
}

/// Gives all pods with one id the same instance. It passes if one of them does, and has the sum of their weights.
fn share_node_ports(planned: &mut [PlannedPort]) {
    let mut by_id = BTreeMap::<String, Vec<&mut WantedInstance>>::new();
    for instance in planned.iter_mut().filter_map(|it| it.result.as_mut().ok()).filter(|it| it.run.is_none())
    {
        by_id.entry(instance.id.clone()).or_default().push(instance);
    }
    for instances in by_id.into_values() {
        let passing = || {
            instances.iter().filter(|it| it.states.values().all(|state| state.status == CheckStatus::Passing))
        };
        let weight: u64 = passing().map(|it| it.definition["Weights"]["Passing"].as_u64().unwrap_or(1)).sum();
        let weight = weight.clamp(1, u16::MAX.into());
        let mut shared = WantedInstance::clone(passing().next().unwrap_or(&instances[0]));
        shared.definition["Weights"] = json!({"Passing": weight, "Warning": weight});
        instances.into_iter().for_each(|it| it.clone_from(&shared));
    }
}

#[cfg(test)]
mod tests;
