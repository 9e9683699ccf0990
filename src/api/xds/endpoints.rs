//! The endpoints of a service: its instances, ordered by where they are.
//!
//! Clients use the lowest priority that has reachable endpoints: the groups of [`View::rank`] in the agent's cluster,
//! then those in the nearest linked cluster. Within a priority they choose among localities by weight,
//! and then among the endpoints of one. Envoy respects the weights of endpoints, but gRPC clients ignore them. So
//! instances with different weights are in localities of their own, which gives each its share in both.
//!
//! Critical instances are left out. Envoy would send them requests if more than half of the endpoints were unhealthy
//! (its panic threshold). Instances in maintenance are marked as draining, so that running requests can finish. If no
//! instance is usable, there are no endpoints at all, and requests fail at once.

use super::messages::{
    ClusterLoadAssignment, LbEndpoint, Locality, LocalityLbEndpoints, SocketAddress, UInt32Value, XdsAddress,
    XdsEndpoint, health,
};
use super::resource::Resource;
use crate::model::{ServiceLocality, ServiceText};
use crate::view::{Health, Node, PreferenceScope, View};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// Tags that contain an IP address where the instance itself has a host name.
const IP_TAGS: [&str; 2] = ["lan_ipv4", "lan_ipv6"];
/// Maximum number of dots in a name at which a tag can end.
const DOTS_MAX: usize = 8;

/// The instances that a name stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct XdsSelection {
    pub(super) service: String,
    /// Empty for all instances.
    pub(super) tag: String,
}

impl XdsSelection {
    /// The possible meanings of a name, in the order of precedence. `v2.web` is the service `web` with the tag `v2`,
    /// or else the service `v2.web`. DNS resolves such names in the same way.
    pub(super) fn readings(name: &str) -> Vec<Self> {
        let dots = name.rmatch_indices('.').take(DOTS_MAX);
        let splits = dots.map(|(at, _)| (&name[..at], &name[at + 1..]));
        let splits = splits.filter(|(tag, service)| !tag.is_empty() && !service.is_empty());
        let new = |(tag, service): (&str, &str)| Self { service: service.to_owned(), tag: tag.to_owned() };
        splits.chain([("", name)]).map(new).collect()
    }

    /// The first reading with instances. If there are none, the first.
    pub(super) fn find<'a>(readings: &'a [Self], view: &View) -> Option<&'a Self> {
        let has_instance = |reading: &&Self| {
            let mut instances = view.instances_of(&reading.service);
            instances.any(|(_, instance)| reading.port_of(&instance.record.read()).is_some())
        };
        readings.iter().find(has_instance).or_else(|| readings.first())
    }

    /// The port of an instance, if it is selected. `http.port` selects the port named `http`.
    fn port_of(&self, record: &ServiceText<'_>) -> Option<u16> {
        let tag = self.tag.as_str();
        let named = tag.strip_suffix(".port").and_then(|name| record.named_port(name));
        let is_selected = || tag.is_empty() || record.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        named.or_else(|| is_selected().then_some(record.port))
    }
}

/// Endpoints with a lower rank are used first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LocalityRank {
    is_linked: bool,
    group: usize,
}

/// A group of endpoints with the same place and weight.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct LocalityGroup {
    rank: LocalityRank,
    cluster: String,
    zone: String,
    weight: u32,
}

/// Endpoints that are being collected.
#[derive(Debug, Default)]
struct Collected {
    places: BTreeMap<LocalityGroup, Vec<(SocketAddr, bool)>>,
    /// gRPC clients reject a list with duplicates.
    seen: BTreeSet<SocketAddr>,
    unusable: usize,
}

/// The encoded endpoints of a name.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) resource: Resource,
    /// Instances that clients cannot connect to, because they have no IP address or no port.
    pub(super) unusable: usize,
}

impl Assignment {
    /// Collects the endpoints from the agent's own cluster and, if there is one, from the linked cluster that comes
    /// next.
    pub(super) fn new(name: &str, selection: &XdsSelection, own: &View, next: Option<&View>) -> Self {
        let mut collected = Collected::default();
        collected.add(selection, own, false);
        if let Some(next) = next {
            collected.add(selection, next, true);
        }
        let unusable = collected.unusable;
        let assignment =
            ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: collected.finish() };
        Self { resource: Resource::new(&assignment), unusable }
    }

    /// Whether a cluster has a usable endpoint.
    pub(super) fn has_usable(selection: &XdsSelection, view: &View) -> bool {
        let mut collected = Collected::default();
        collected.add(selection, view, true);
        !collected.finish().is_empty()
    }
}

impl Collected {
    fn add(&mut self, selection: &XdsSelection, view: &View, is_linked: bool) {
        let (mut candidates, mut endpoints) = (Vec::new(), Vec::new());
        let last_resort = view.is_last_resort(&selection.service);
        for (node, instance) in view.instances_of(&selection.service) {
            let record = instance.record.read();
            let Some(port) = selection.port_of(&record) else { continue };
            let health = node.health_of(instance, last_resort);
            let weight = match health {
                Health::Passing | Health::Maintenance => record.weights.passing,
                Health::Warning => record.weights.warning,
                Health::Critical => continue,
            };
            let Some(ip) = ip_of(node, &record).filter(|_| port != 0) else {
                self.unusable += 1;
                continue;
            };
            // A weight of 0 means no requests.
            if weight > 0 {
                candidates.push((&**node, &**instance, health));
                endpoints.push((SocketAddr::new(ip, port), weight));
            }
        }
        let ranks = view.rank(&candidates, PreferenceScope::Zone);
        let mut ranked: Vec<_> = ranks.into_iter().zip(candidates).zip(endpoints).collect();
        // Of two instances with one address, the better one counts.
        ranked.sort_by_key(|((rank, (.., health)), _)| (!health.is_usable(), rank.group));
        for ((rank, (node, instance, health)), (addr, weight)) in ranked {
            let place = LocalityGroup {
                rank: LocalityRank { is_linked, group: rank.group },
                cluster: view.datacenter().to_owned(),
                zone: ServiceLocality::of_instance(&instance.record, &node.record).zone,
                weight: weight.into(),
            };
            if self.seen.insert(addr) {
                self.places.entry(place).or_default().push((addr, health == Health::Maintenance));
            }
        }
    }

    /// Leaves out ranks without a usable endpoint. Clients want the others to be numbered without gaps.
    fn finish(mut self) -> Vec<LocalityLbEndpoints> {
        let is_usable = |endpoints: &[(SocketAddr, bool)]| endpoints.iter().any(|(_, draining)| !draining);
        let usable = self.places.iter().filter(|(_, endpoints)| is_usable(endpoints));
        let ranks: BTreeSet<LocalityRank> = usable.map(|(place, _)| place.rank.clone()).collect();
        self.places.retain(|place, _| ranks.contains(&place.rank));
        let mut weights: BTreeMap<(String, String), BTreeSet<u32>> = BTreeMap::new();
        for place in self.places.keys() {
            let at = (place.cluster.clone(), place.zone.clone());
            weights.entry(at).or_default().insert(place.weight);
        }
        let localities = self.places.into_iter().map(|(place, endpoints)| {
            let priority = ranks.iter().position(|rank| *rank == place.rank).unwrap_or(0);
            let at = (place.cluster, place.zone);
            // The localities of one priority must differ.
            let is_only = weights.get(&at).is_none_or(|weights| weights.len() == 1);
            let sub_zone = if is_only { String::new() } else { format!("weight {}", place.weight) };
            let usable = endpoints.iter().filter(|(_, draining)| !draining).count();
            let total = u32::try_from(usable).unwrap_or(u32::MAX).saturating_mul(place.weight);
            LocalityLbEndpoints {
                locality: Some(Locality { region: at.0, zone: at.1, sub_zone }),
                // gRPC clients ignore a locality without weight.
                load_balancing_weight: Some(UInt32Value { value: total.max(1) }),
                priority: u32::try_from(priority).unwrap_or(0),
                lb_endpoints: endpoints.into_iter().map(|it| endpoint(it, place.weight)).collect(),
            }
        });
        localities.collect()
    }
}

fn endpoint((addr, is_draining): (SocketAddr, bool), weight: u32) -> LbEndpoint {
    let address = SocketAddress { address: addr.ip().to_string(), port_value: addr.port().into() };
    LbEndpoint {
        endpoint: Some(XdsEndpoint { address: Some(XdsAddress { socket_address: Some(address) }) }),
        health_status: if is_draining { health::DRAINING } else { health::HEALTHY },
        load_balancing_weight: Some(UInt32Value { value: weight }),
    }
}

/// The IP address of an instance. Clients of xDS do not resolve host names.
fn ip_of(node: &Node, record: &ServiceText<'_>) -> Option<IpAddr> {
    if record.address.is_empty() {
        return Some(node.record.addr.ip());
    }
    let parse = |text: &str| {
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        bare.parse().ok()
    };
    let tagged = |tag: &str| {
        let found = record.tagged_addresses.iter().find(|(known, _)| *known == tag);
        found.and_then(|(_, (address, _))| parse(address))
    };
    parse(record.address).or_else(|| IP_TAGS.into_iter().find_map(tagged))
}
