//! The endpoints of a service: its instances, ordered by where they are.
//!
//! Clients use the lowest priority that has reachable endpoints: the groups of [`View::lookup`] in the agent's cluster,
//! then those in the nearest linked cluster. Within a priority they choose among localities by weight,
//! and then among the endpoints of one. Envoy respects the weights of endpoints, but gRPC clients ignore them. So
//! instances with different weights are in localities of their own, which gives each its share in both.
//!
//! Critical instances are left out. Envoy would send them requests if more than half of the endpoints were unhealthy
//! (its panic threshold). Instances in maintenance are marked as draining, so that running requests can finish. If no
//! instance is usable, there are no endpoints at all, and requests fail at once.
//!
//! A single writer is the only endpoint of its service, because clients would turn to any other one when it stops responding.

use super::messages::{
    ClusterLoadAssignment, LbEndpoint, LoadPolicy, Locality, LocalityLbEndpoints, SocketAddress, UInt32Value,
    XdsAddress, XdsEndpoint, health,
};
use super::resource::Resource;
use crate::model::{InstanceCause, ServiceLocality};
use crate::view::{AddressFamily, FoundInstance, InstanceRank, LookupRequest, PreferenceScope, View};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Envoy sends requests to the next priority once the healthy share of a priority, times this percentage, is below
/// 100 %. With its default of 140, a standby would get requests as soon as one of two primaries is ejected.
const NEVER_SPILL_PERCENT: u32 = 1_000_000;

/// The request that the name of a resource stands for.
pub(super) fn request_for(name: &str) -> LookupRequest {
    let mut request = LookupRequest::dotted(name, PreferenceScope::Zone);
    request.family = AddressFamily::Socket;
    request
}

fn has_single_writer(view: &View, request: &LookupRequest) -> bool {
    view.services_meant(request).any(|service| view.has_single_writer(service))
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
    has_standby: bool,
}

/// The encoded endpoints of a name.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) resource: Resource,
    /// Instances that clients cannot connect to, because they have no IP address or no port.
    pub(super) unusable: usize,
    /// Whether there are any endpoints.
    pub(super) has_endpoints: bool,
}

impl Assignment {
    /// Collects the endpoints from the agent's own cluster, and from the first of the `linked` ones that has any.
    pub(super) fn new<'a>(name: &str, own: &View, linked: impl IntoIterator<Item = &'a View>) -> Self {
        let (request, mut collected) = (request_for(name), Collected::default());
        let has_writer = collected.add(&request, own, false) && has_single_writer(own, &request);
        if !has_writer && !own.withholds_writer(&request) {
            for view in linked {
                if collected.add(&request, view, true) || view.withholds_writer(&request) {
                    break;
                }
            }
        }
        let unusable = collected.unusable;
        let factor = Some(UInt32Value { value: NEVER_SPILL_PERCENT });
        let policy = collected.has_standby.then_some(LoadPolicy { overprovisioning_factor: factor });
        let endpoints = collected.finish();
        let has_endpoints = !endpoints.is_empty();
        let assignment = ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints, policy };
        Self { resource: Resource::new(&assignment), unusable, has_endpoints }
    }
}

impl Collected {
    /// Adds the endpoints of one cluster. Returns whether it has any.
    fn add(&mut self, request: &LookupRequest, view: &View, is_linked: bool) -> bool {
        let found = view.lookup(request).instances;
        self.unusable += found.iter().filter(|it| it.is_usable && it.socket_addr().is_none()).count();
        self.has_standby |= found.iter().any(|it| it.rank.is_some_and(InstanceRank::is_standby));
        let zone =
            |it: &FoundInstance<'_>| ServiceLocality::of_instance(&it.instance.record, &it.node.record).zone;
        let place = |it: &FoundInstance<'_>| (it.instance.record.priority(), zone(it));
        // A weight of 0 means no requests.
        let ranked = found.iter().filter(|it| it.weight > 0).filter_map(|it| Some((it.rank?.group, it)));
        let mut endpoints: Vec<_> = ranked.collect();
        // Of two instances with one address, the better one counts.
        endpoints.sort_by_key(|(group, _)| *group);
        // An instance in maintenance drains next to its peers.
        let groups: BTreeMap<_, _> = endpoints.iter().rev().map(|(group, it)| (place(it), *group)).collect();
        let draining = found.iter().filter(|it| {
            it.verdict.cause == Some(InstanceCause::Maintenance)
                && it.verdict.barred_by.is_none()
                && it.weight > 0
        });
        if !has_single_writer(view, request) {
            endpoints.extend(draining.filter_map(|it| Some((*groups.get(&place(it))?, it))));
        }
        for (group, it) in &endpoints {
            let Some(addr) = it.socket_addr().filter(|addr| self.seen.insert(*addr)) else { continue };
            let place = LocalityGroup {
                rank: LocalityRank { is_linked, group: *group },
                cluster: view.datacenter().to_owned(),
                zone: zone(it),
                weight: it.weight.into(),
            };
            self.places.entry(place).or_default().push((addr, !it.is_usable));
        }
        !endpoints.is_empty()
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
