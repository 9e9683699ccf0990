//! Decides which instances the pods of a node have, and their names. `docs/reference/pods.md` has the rules.
//!
//! The plan follows from the present objects alone, so a new node agrees with one that has seen every change. Within that
//! limit, adding a port or a Service only adds names.
//!
//! If several registrations of one pod want the same bare name, their first ports are compared by these rules, in order:
//!
//! 1. Prefer a port without `metrics` in its Service name, Service port name or container port name.
//! 2. Prefer a port that the pod declares.
//! 3. Prefer the oldest Service, and rank the pod's independent registration last.
//!
//! A Service gets the bare name if its first port forwards to the winning pod port.
//!
//! Each node follows its own plan. So lookups may return a node port shortly before kube-proxy opens it, and nodes may apply a changed
//! selector a few milliseconds apart. Each node adds new instances before it removes old ones.

use super::annotations::{add_valid, settings};
use super::inventory::{Inventory, default_name};
use super::objects::{KubeService, ObjectKey, Pod, PortProtocol};
use super::offer::{FurtherNames, OfferedPort, PORTS_MAX, PodOffer, PortName};
use crate::registrar::definition::DefinedWeights;
use crate::registrar::instance::WantedInstance;
use crate::registrar::settings::LabelSettings;
use shoal_protocol::model::{RegistrarKind, fault_in_dns};
use std::collections::{BTreeMap, BTreeSet};

/// The key in the metadata that marks an instance as one of this command. Its value is the name of the node.
const META_NODE: &str = RegistrarKind::Pods.origin_key();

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
    pub(crate) namespaces: BTreeSet<String>,
    pub(crate) explicit: bool,
    pub(crate) routes: Vec<PodRoute>,
    /// Of ports of the node; empty for the address of the agent's node.
    pub(crate) address: String,
    pub(crate) tags: Vec<String>,
}

/// What becomes of the pods of a node.
#[derive(Debug, Default)]
pub(super) struct NodePlan {
    pub(super) pods: Vec<PlannedPod>,
    /// The names for which other Services were looked up, so that a change of those needs a new plan.
    pub(super) contested: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(super) struct PlannedPod {
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) instances: Vec<WantedInstance>,
    /// Why the pod, or one of its ports, has no instance.
    pub(super) left_out: BTreeSet<String>,
    /// What is ignored, or will not work as its author expects.
    pub(super) warnings: BTreeSet<String>,
}

impl PodRules {
    pub(crate) fn mark(&self) -> (&str, &str) {
        (META_NODE, &self.node)
    }

    pub(super) fn plan(&self, inventory: &Inventory) -> NodePlan {
        let mut plan = self.plan_pods(inventory, &FurtherNames::new());
        let further = further_names(&plan.pods);
        if !further.is_empty() {
            plan = self.plan_pods(inventory, &further);
        }
        share_node_ports(&mut plan.pods);
        plan
    }

    fn plan_pods(&self, inventory: &Inventory, further: &FurtherNames) -> NodePlan {
        let mut plan = NodePlan::default();
        for (key, pod) in inventory.pods() {
            let planned = PlannedPod { name: format!("{}/{}", key.0, key.1), ..PlannedPod::default() };
            let of_pod = LabelSettings::default();
            let mut planner = PodPlanner {
                rules: self,
                inventory,
                further,
                key,
                pod,
                of_pod,
                planned,
                positions: BTreeMap::new(),
                contested: &mut plan.contested,
            };
            planner.plan();
            plan.pods.push(planner.planned);
        }
        plan
    }
}

struct PodPlanner<'a, 'b> {
    rules: &'a PodRules,
    inventory: &'a Inventory,
    further: &'a FurtherNames,
    key: &'a ObjectKey,
    pod: &'a Pod,
    /// The valid annotations of the pod itself.
    of_pod: LabelSettings,
    planned: PlannedPod,
    /// The position in `planned` of the instance for each name, endpoint and protocol.
    positions: BTreeMap<(String, String, &'static str), usize>,
    contested: &'b mut BTreeSet<String>,
}

impl<'a> PodPlanner<'a, '_> {
    fn plan(&mut self) {
        let (services, mut valid) = (self.inventory.selecting(self.key), Vec::new());
        self.warn(None, add_valid(&mut valid, &self.pod.annotations));
        self.of_pod = settings(&valid);
        if services.is_empty() && valid.is_empty() {
            return self
                .leave_out(None, "no Service selects it, and it has no annotation such as shoal.name");
        }
        // The address of a pod that has ended may belong to another one already.
        if matches!(self.pod.status.phase.as_str(), "Succeeded" | "Failed") {
            return self.leave_out(None, "it has ended");
        }
        if self.pod.status.pod_ips().next().is_none() {
            return self.leave_out(None, "it has no address yet");
        }
        let mut offers: Vec<PodOffer<'a>> = services.iter().map(|service| self.offer_of(*service)).collect();
        if !valid.is_empty() {
            let own = self.own_offer(settings(&valid), &services, &offers);
            offers.extend(own);
        }
        offers.retain_mut(|offer| self.admit(offer));
        // The sort keeps the order of age, with the pod's own offer last.
        offers.sort_by_key(|offer| {
            let first = offer.first().map(|at| &offer.ports[at]);
            first.map_or((true, true, true), |port| (false, port.is_for_metrics, port.declared.is_none()))
        });
        self.name_ports(&offers);
    }

    fn offer_of(&mut self, service: (&'a str, &'a KubeService)) -> PodOffer<'a> {
        let mut valid = Vec::new();
        self.warn(Some(service.0), add_valid(&mut valid, &service.1.annotations));
        self.warn(None, add_valid(&mut valid, &self.pod.annotations));
        let settings = settings(&valid);
        let name =
            settings.general("name").map_or_else(|| default_name(&self.key.0, service.0), str::to_owned);
        let ports = OfferedPort::of_service(self.pod, service, &settings);
        PodOffer { key: self.key, pod: self.pod, service: Some(service), settings, name, ports }
    }

    /// What the pod has without a Service. It keeps that when it gets one, because callers may use those names.
    fn own_offer(
        &mut self,
        settings: LabelSettings,
        services: &[(&str, &'a KubeService)],
        offers: &[PodOffer<'_>],
    ) -> Option<PodOffer<'a>> {
        let app = ["app.kubernetes.io/name", "app"].into_iter().find_map(|key| self.pod.labels.get(key));
        let by_label = || default_name(&self.key.0, app.filter(|app| !app.is_empty()).unwrap_or(&self.key.1));
        let name = settings.general("name").map_or_else(by_label, str::to_owned);
        let ports = OfferedPort::of_pod(self.pod, services, &settings);
        if !offers.is_empty() {
            // A canary must not slip into the main Service, whose name is usually the label.
            let is_of_service = settings.general("name").is_none() && {
                self.contested.insert(name.clone());
                offers.iter().any(|it| it.name == name) || self.inventory.named(&name).next().is_some()
            };
            if is_of_service || ports.is_empty() || offers.iter().all(|it| it.settings.is_all_ignored()) {
                return None;
            }
        }
        Some(PodOffer { key: self.key, pod: self.pod, service: None, settings, name, ports })
    }

    /// Returns whether the offer has ports to register.
    fn admit(&mut self, offer: &mut PodOffer<'_>) -> bool {
        let service = offer.service.map(|(name, _)| name);
        let why = match service {
            _ if offer.settings.is_all_ignored() => Some("it is to be ignored"),
            _ if !offer.ports.is_empty() => None,
            None => Some("it declares no port: name one with the annotation shoal.port"),
            Some(_) if offer.settings.has("port") => Some("the Service has none of the ports in shoal.port"),
            Some(_) => Some("the Service has no port"),
        };
        if let Some(why) = why {
            self.leave_out(service, why);
            return false;
        }
        if offer.ports.len() > PORTS_MAX {
            offer.ports.truncate(PORTS_MAX);
            self.leave_out(
                service,
                &format!("only the first {PORTS_MAX} ports count: select others with shoal.port"),
            );
        }
        if offer.settings.has("check_ttl") {
            let text = "shoal.check.ttl stays critical unless [access] lets pods send heartbeats, which the manifest does not";
            self.warn(service, [text.to_owned()]);
        }
        true
    }

    /// Gives each name to one port of the pod. `offers` are in the order of preference.
    fn name_ports(&mut self, offers: &[PodOffer<'_>]) {
        let first_target = |offer: &PodOffer<'_>| {
            let port = &offer.ports[offer.first()?];
            Some((port.target.ok()?, port.protocol))
        };
        // The pod's own offer comes last here, because it only adds names that no Service gives.
        let (of_services, own): (Vec<_>, Vec<_>) = offers.iter().partition(|offer| offer.service.is_some());
        let mut taken = BTreeMap::<String, (Option<&str>, u16)>::new();
        for offer in of_services.into_iter().chain(own) {
            let main = offers.iter().filter(|it| it.name == offer.name).find_map(first_target);
            let service = offer.service.map(|(name, _)| name);
            for (at, port) in offer.ports.iter().enumerate() {
                let is_main = offer.first() == Some(at) && first_target(offer) == main;
                // The instance with the port's number in its name, if it is registered.
                let mut numbered = None::<String>;
                for name in self.names(offer, port, is_main) {
                    let (text, target) = (name.text.clone(), port.target.unwrap_or_default());
                    match taken.get(&text).filter(|(by, _)| *by != service) {
                        Some(_) if service.is_none() => {}
                        Some((_, other)) if *other != target && port.target.is_ok() => {
                            self.leave_out(service, &format!("{text} already means port {other} of the pod"))
                        }
                        _ => match offer.instance(port, name, self.rules, self.further) {
                            Ok(mut instance) => {
                                numbered.iter().for_each(|id| instance.follow(id));
                                taken.entry(text).or_insert((service, target));
                                numbered = Some(self.add(service, port.protocol, instance));
                            }
                            Err(why) => self.leave_out(service, &why),
                        },
                    }
                }
            }
        }
    }

    fn names(&mut self, offer: &PodOffer<'_>, port: &OfferedPort<'_>, is_main: bool) -> Vec<PortName> {
        let (service, number) = (offer.service.map(|(name, _)| name), port.number);
        let is_named = offer.settings.get(number, "name").is_some();
        if offer.settings.is_ignored(number) {
            self.leave_out(service, &format!("port {number} is to be ignored"));
            return Vec::new();
        }
        if self.rules.explicit && !is_named {
            self.leave_out(service, "no annotation names a service, which --explicit demands");
            return Vec::new();
        }
        if let Some(text) = offer.settings.of_port(number, "name") {
            let is_of_pod = self.of_pod.of_port(number, "name").is_some();
            return vec![PortName { text: text.to_owned(), is_second: false, is_of_pod }];
        }
        let has_suffix = offer.ports.len() > 1 || !is_main;
        let suffixes = has_suffix.then_some(Some(number)).into_iter().chain(is_main.then_some(None));
        let is_of_pod = self.of_pod.general("name").is_some();
        let name = |suffix: Option<u16>| {
            let text = suffix.map_or_else(|| offer.name.clone(), |number| format!("{}-{number}", offer.name));
            if !is_named && let Some((namespace, other)) = self.older_namesake(offer, suffix) {
                let why =
                    format!("the older Service {namespace}/{other} has the name {text}: set shoal.name");
                self.leave_out(service, &why);
                return None;
            }
            Some(PortName { text, is_second: has_suffix && suffix.is_none(), is_of_pod })
        };
        suffixes.filter_map(name).collect()
    }

    /// An older Service of another namespace that gets the same name, with this port as a suffix.
    fn older_namesake(&mut self, offer: &PodOffer<'_>, suffix: Option<u16>) -> Option<ObjectKey> {
        let (_, own) = offer.service?;
        self.contested.insert(offer.name.clone());
        let uses_name = |other: &KubeService| {
            let mut valid = Vec::new();
            add_valid(&mut valid, &other.annotations);
            let settings = settings(&valid);
            let has_port = match suffix {
                Some(number) => other.ports.len() > 1 && other.ports.iter().any(|it| it.port == number),
                None => !other.ports.is_empty(),
            };
            has_port && settings.general("name").is_none() && !settings.is_all_ignored()
        };
        let mut older = (self.inventory.named(&offer.name))
            .filter(|(key, other)| (other.created, &key.0) < (own.created, &self.key.0));
        older.find(|(_, other)| uses_name(other)).map(|(key, _)| key.clone())
    }

    /// Returns the id under which it is registered.
    fn add(&mut self, service: Option<&str>, protocol: PortProtocol, instance: WantedInstance) -> String {
        let fault = fault_in_dns(instance.service()).map(|fault| format!("{fault}; set shoal.name"));
        self.warn(service, fault);
        // Two Services can lead to the same port under one name. The stricter one decides.
        let key = (instance.service().to_owned(), instance.endpoint(), protocol.as_str());
        let at = *self.positions.entry(key).or_insert(self.planned.instances.len());
        match self.planned.instances.get_mut(at) {
            Some(known) if !instance.is_passing() => known
                .states
                .values_mut()
                .for_each(|state| state.clone_from(instance.states.values().next().expect("it has a state"))),
            Some(_) => {}
            None => self.planned.instances.push(instance),
        }
        self.planned.instances[at].id.clone()
    }

    fn leave_out(&mut self, service: Option<&str>, why: &str) {
        let why = service.map_or_else(|| why.to_owned(), |name| format!("for Service {name}, {why}"));
        self.planned.left_out.insert(why);
    }

    fn warn(&mut self, service: Option<&str>, texts: impl IntoIterator<Item = String>) {
        let (namespace, pod) = self.key;
        let (kind, name) = service.map_or(("pod", pod.as_str()), |name| ("Service", name));
        self.planned
            .warnings
            .extend(texts.into_iter().map(|text| format!("{kind} {namespace}/{name}: {text}")));
    }
}

/// The pods behind one node port can have different names, as while a rollout changes an annotation. Each needs an id.
fn further_names(pods: &[PlannedPod]) -> FurtherNames {
    let shared = pods.iter().flat_map(|pod| &pod.instances).filter(|it| it.run.is_none());
    let all = Vec::from_iter(shared.map(|it| (it.id.as_str(), it.service())).collect::<BTreeSet<_>>());
    let further = all.chunk_by(|a, b| a.0 == b.0).flat_map(|names| &names[1..]);
    further.map(|(id, name)| ((*id).to_owned(), (*name).to_owned())).collect()
}

/// Gives all pods behind a node port the same instance. It passes if one of them does, and has the sum of their weights.
fn share_node_ports(pods: &mut [PlannedPod]) {
    let mut by_id = BTreeMap::<String, Vec<&mut WantedInstance>>::new();
    for instance in pods.iter_mut().flat_map(|pod| &mut pod.instances).filter(|it| it.run.is_none()) {
        by_id.entry(instance.id.clone()).or_default().push(instance);
    }
    let shared_ids: BTreeSet<String> = by_id.keys().cloned().collect();
    for instances in by_id.into_values() {
        let passing = || instances.iter().filter(|it| it.is_passing());
        let weight: u64 =
            passing().map(|it| it.definition.weights.map_or(1, |weights| weights.passing)).sum();
        let weight = weight.clamp(1, u16::MAX.into());
        let mut shared = WantedInstance::clone(passing().next().unwrap_or(&instances[0]));
        shared.definition.weights = Some(DefinedWeights::both(weight));
        instances.into_iter().for_each(|it| it.clone_from(&shared));
    }
    // A pod on its own can have the name of a Service.
    for PlannedPod { instances, left_out, .. } in pods {
        let clashing = instances.extract_if(.., |it| it.run.is_some() && shared_ids.contains(&it.id));
        left_out.extend(clashing.map(|it| format!("a node port has the id {}", it.id)));
    }
}

#[cfg(test)]
mod tests;
