//! The ports that one Service, or a pod on its own, offers on a pod, and the instance for each.

use super::annotations::port_list;
use super::objects::{KubeService, ObjectKey, Pod, PodPort, PortProtocol, TargetPort, is_for_metrics};
use super::plan::{PodRoute, PodRules};
use crate::registrar::instance::{InstanceDraft, ReachedAt, ReportedState, WantedInstance};
use crate::registrar::settings::LabelSettings;
use crate::server_state::POD_STOPPING;
use shoal_protocol::model::{CheckStatus, RegistrarKind};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of ports of a pod for one Service, as for containers.
pub(super) const PORTS_MAX: usize = 32;
/// Maximum length of an id in bytes. It leaves room for `service:` and `:https` in the 256 bytes of a check's id.
const ID_BYTES_MAX: usize = 242;

/// The id of a node port and a name, for each name after the first that its pods give it.
pub(super) type FurtherNames = BTreeSet<(String, String)>;

/// A port at which a pod may serve.
pub(super) struct OfferedPort<'a> {
    /// The number in names and annotations: the Service's port, if there is a Service.
    pub(super) number: u16,
    pub(super) protocol: PortProtocol,
    /// The port of the pod, or the name that the pod has no port for.
    pub(super) target: Result<u16, &'a str>,
    pub(super) declared: Option<&'a PodPort>,
    pub(super) is_for_metrics: bool,
    /// 0 if none leads only to pods of this node.
    node_port: u16,
}

/// A pod, and the Service by which it is registered.
pub(super) struct PodOffer<'a> {
    pub(super) key: &'a ObjectKey,
    pub(super) pod: &'a Pod,
    pub(super) service: Option<(&'a str, &'a KubeService)>,
    pub(super) settings: LabelSettings,
    /// The name of its instances, before any suffix.
    pub(super) name: String,
    pub(super) ports: Vec<OfferedPort<'a>>,
}

/// One of the names of a port.
pub(super) struct PortName {
    pub(super) text: String,
    /// It is the bare name of a port that also has one with a suffix.
    pub(super) is_second: bool,
    /// It comes from an annotation of the pod, so no Service decides what it means.
    pub(super) is_of_pod: bool,
}

impl<'a> OfferedPort<'a> {
    fn new(pod: &'a Pod, number: u16, protocol: PortProtocol, target: Option<&'a TargetPort>) -> Self {
        let declared =
            |test: &dyn Fn(&PodPort) -> bool| pod.spec.ports().find(|it| it.protocol == protocol && test(it));
        let at = |number| (Ok(number), declared(&|it| it.container_port == number));
        let (target, declared) = match target {
            None => at(number),
            Some(TargetPort::Number(number)) => at(*number),
            Some(TargetPort::Name(name)) => {
                let found = declared(&|it| *it.name == **name);
                (found.map(|it| it.container_port).ok_or(&**name), found)
            }
        };
        let is_for_metrics = declared.is_some_and(|it| is_for_metrics(&it.name));
        Self { number, protocol, target, declared, is_for_metrics, node_port: 0 }
    }

    /// The ports of a Service that `settings` select.
    pub(super) fn of_service(
        pod: &'a Pod,
        (name, service): (&str, &'a KubeService),
        settings: &LabelSettings,
    ) -> Vec<Self> {
        let listed = settings.general("port").and_then(port_list);
        (service.ports.iter())
            .filter(|port| listed.as_ref().is_none_or(|listed| listed.contains(&(port.port, port.protocol))))
            .map(|port| {
                let offered = Self::new(pod, port.port, port.protocol, port.target_port.as_ref());
                Self {
                    is_for_metrics: offered.is_for_metrics || port.is_for_metrics || is_for_metrics(name),
                    node_port: if service.is_local { port.node_port } else { 0 },
                    ..offered
                }
            })
            .collect()
    }

    /// The ports of the pod itself. It can listen at ports that it does not declare.
    pub(super) fn of_pod(
        pod: &'a Pod,
        services: &[(&str, &'a KubeService)],
        settings: &LabelSettings,
    ) -> Vec<Self> {
        let Some(listed) = settings.general("port").and_then(port_list) else {
            return pod
                .spec
                .ports()
                .map(|port| Self::new(pod, port.container_port, port.protocol, None))
                .collect();
        };
        // A number in an annotation means the port of a Service, if one has it.
        let offered = |(number, protocol)| {
            let mut of_services = services.iter().flat_map(|(_, it)| &it.ports);
            let port = of_services.find(|it| (it.port, it.protocol) == (number, protocol));
            let offered = Self::new(pod, number, protocol, port.and_then(|it| it.target_port.as_ref()));
            if offered.target.is_ok() { offered } else { Self::new(pod, number, protocol, None) }
        };
        listed.into_iter().map(offered).collect()
    }
}

impl PodOffer<'_> {
    /// The position of the port that the bare name may mean.
    pub(super) fn first(&self) -> Option<usize> {
        let at = self.ports.iter().position(|port| !self.settings.is_ignored(port.number))?;
        let port = &self.ports[at];
        (port.target.is_ok() && self.settings.of_port(port.number, "name").is_none()).then_some(at)
    }

    /// The error is why there is none.
    pub(super) fn instance(
        &self,
        port: &OfferedPort<'_>,
        name: PortName,
        rules: &PodRules,
        further: &FurtherNames,
    ) -> Result<WantedInstance, String> {
        let (route, at) = self.route(port, rules)?;
        let (namespace, pod) = self.key;
        let kube_service = self.service.map(|(name, _)| name);
        let own_pod = (route != PodRoute::NodePort).then_some(pod.as_str());
        let protocol = (port.protocol != PortProtocol::Tcp).then(|| port.protocol.as_str());
        let path: Vec<&str> =
            [Some(namespace.as_str()), kube_service, own_pod].into_iter().flatten().collect();
        let endings = protocol.into_iter().chain(name.is_second.then_some("first"));
        let ending = endings.fold(format!(":{}", port.number), |all, one| format!("{all}:{one}"));
        let id_with = |ending: &str| shortened(path.join("/"), ID_BYTES_MAX - ending.len()) + ending;
        let mut id = id_with(&ending);
        if own_pod.is_none() && further.contains(&(id.clone(), name.text.clone())) {
            id = id_with(&format!("{ending}:{:016x}", xxh3_64(name.text.as_bytes())));
        }
        let mut meta = vec![rules.mark(), ("namespace", namespace)];
        meta.extend(own_pod.map(|pod| ("pod", pod)));
        meta.extend(kube_service.map(|it| ("kubernetes-service", it)));
        let draft = InstanceDraft {
            settings: &self.settings,
            port: port.number,
            state_check: (
                format!("{}{id}", RegistrarKind::Pods.check_prefix()),
                "Readiness in Kubernetes".to_owned(),
            ),
            id,
            service: name.text,
            at: &at,
            tags: rules.tags.iter().cloned().chain(protocol.map(str::to_owned)).collect(),
            meta: &meta,
            allow_scripts: false,
        };
        let is_always_ready = self.service.is_some_and(|(_, it)| it.publishes_unready) && !name.is_of_pod;
        let state =
            if is_always_ready { ReportedState::new(CheckStatus::Passing, "") } else { readiness(self.pod) };
        let instance = draft.define(state, own_pod.map(|_| self.pod.run()))?;
        instance.validate().map(|()| instance)
    }

    fn route(&self, port: &OfferedPort<'_>, rules: &PodRules) -> Result<(PodRoute, ReachedAt), String> {
        let Pod { spec, status, .. } = self.pod;
        let number = port.target.map_err(|name| format!("it has no port with the name {name}"))?;
        let pod_ip = status.pod_ips().find(|ip| self.service.is_none_or(|(_, it)| it.uses_family_of(*ip)));
        let pod_ip = pod_ip.ok_or("it has no address in the ipFamilies of its Service")?;
        let host_ip = status.host_ip().unwrap_or(Ipv4Addr::LOCALHOST.into());
        let on_node = |port| ReachedAt { address: rules.address.clone(), from_here: host_ip, port };
        let at_ip = |ip: IpAddr, port| ReachedAt { address: ip.to_string(), from_here: ip, port };
        let reach = |route: &PodRoute| match route {
            PodRoute::HostPort if spec.host_network => Some(on_node(number)),
            PodRoute::HostPort => port.declared.filter(|it| it.host_port != 0).and_then(|it| {
                match it.host_ip.parse::<IpAddr>() {
                    Ok(ip) if ip.is_loopback() => None,
                    Ok(ip) if !ip.is_unspecified() => Some(at_ip(ip, it.host_port)),
                    _ => Some(on_node(it.host_port)),
                }
            }),
            PodRoute::NodePort => (port.node_port != 0).then(|| on_node(port.node_port)),
            PodRoute::Pod => Some(at_ip(pod_ip, number)),
        };
        let found = rules.routes.iter().find_map(|route| Some((*route, reach(route)?)));
        found.ok_or_else(|| "it has none of the ways that --reach names".to_owned())
    }
}

/// Replaces the end of a long path by a hash.
fn shortened(path: String, bytes_max: usize) -> String {
    if path.len() <= bytes_max {
        return path;
    }
    let hash = format!("~{:016x}", xxh3_64(path.as_bytes()));
    let kept = path.char_indices().take_while(|(at, c)| at + c.len_utf8() + hash.len() <= bytes_max);
    kept.map(|(_, c)| c).chain(hash.chars()).collect()
}

fn readiness(pod: &Pod) -> ReportedState {
    let critical = |text: String| ReportedState::new(CheckStatus::Critical, text);
    match pod.status.conditions.iter().find(|it| it.r#type == "Ready") {
        _ if pod.is_terminating => critical(POD_STOPPING.to_owned()),
        Some(ready) if ready.status == "True" => ReportedState::new(CheckStatus::Passing, ""),
        Some(ready) if !ready.message.is_empty() => {
            critical(format!("the pod is not ready: {}", ready.message))
        }
        _ => critical("the pod is not ready".to_owned()),
    }
}
