//! Chooses the zones to which callers on this host are sent.
//!
//! Callers stay in their zone while it has enough instances for them. Nobody reports load, so a zone's share of the live
//! hosts stands for its share of the callers. A zone keeps as many of its hosts as load its instances up to [`LOAD_MAX`]
//! times the mean. The others *overflow*: first within their region, then anywhere.
//!
//! They are distributed like water that is poured over uneven ground. The first ones get the zone with the least load.
//! When that has reached the load of the second zone, further ones get both, and so on. Hosts take their turns in the order
//! of their keys, which are hashes of their names. So all agents compute the same plan without a message, and the answers
//! of a host stay the same.
//!
//! A zone without a region is the same as a zone of that name with one. Hosts often have only a `zone` tag while
//! registrations name both, and a `region` tag is rolled out one host at a time.
//!
//! A host whose agent has failed counts as live while its services accept connections. A zone's capacity is the sum of its instances'
//! passing weights. Instances with a warning count only if no instance is passing, and those with weight 0 only if all weights are 0.

use super::table::MemberView;
use crate::model::{NodeKey, ServiceLocality};
use std::collections::BTreeMap;

/// The load of a zone's instances, over the mean of the service, beyond which hosts are sent elsewhere.
const LOAD_MAX: f64 = 1.2;
/// Keeps rounding errors from deciding between equal loads.
const EPSILON: f64 = 1e-9;

/// Where the live hosts are. Those without a zone or region are not counted, since they use all instances alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ZoneCensus {
    /// The zone of this host, as [`Self::zone_of`] names it.
    pub(super) own: ServiceLocality,
    /// What the tags of this host say.
    tagged: ServiceLocality,
    /// Hosts of the local zone that have their turn before this one.
    position: usize,
    hosts: BTreeMap<ServiceLocality, usize>,
}

/// The instances of a service in one zone.
struct ZoneLoad<'a> {
    zone: &'a ServiceLocality,
    /// The hosts that they serve at the mean load.
    capacity: f64,
    /// Their load over the mean.
    load: f64,
}

impl ZoneCensus {
    /// `None` if the host `own` has neither zone nor region.
    pub(super) fn of<'a>(own: &MemberView, live: impl Iterator<Item = &'a MemberView>) -> Option<Self> {
        let located = |it: &MemberView| (it.member.key, ServiceLocality::of_node(&it.record));
        Self::count(located(own), live.map(located))
    }

    fn count(
        (key, own): (NodeKey, ServiceLocality),
        live: impl Iterator<Item = (NodeKey, ServiceLocality)>,
    ) -> Option<Self> {
        let live: Vec<_> = own.is_known().then_some(live)?.filter(|(_, zone)| zone.is_known()).collect();
        // The region of each zone, if all hosts that name one agree.
        let mut regions: BTreeMap<&str, Option<&str>> = BTreeMap::new();
        for (_, it) in live.iter().filter(|(_, it)| !it.zone.is_empty() && !it.region.is_empty()) {
            let known = regions.entry(&it.zone).or_insert(Some(&it.region));
            *known = known.filter(|region| *region == it.region);
        }
        let completed = |it: &ServiceLocality| match regions.get(it.zone.as_str()) {
            Some(Some(region)) => ServiceLocality { region: (*region).to_owned(), zone: it.zone.clone() },
            _ => it.clone(),
        };
        let mut census = Self { own: completed(&own), tagged: own, position: 0, hosts: BTreeMap::new() };
        for (other, zone) in &live {
            let zone = completed(zone);
            census.position += usize::from(*other < key && zone == census.own);
            *census.hosts.entry(zone).or_default() += 1;
        }
        Some(census)
    }

    /// The zone that an instance at this place counts for.
    pub(super) fn zone_of(&self, place: ServiceLocality) -> ServiceLocality {
        if is_same_zone(&place, &self.tagged) {
            return self.own.clone();
        }
        if self.hosts.contains_key(&place) {
            return place;
        }
        self.hosts.keys().find(|zone| is_same_zone(&place, zone)).cloned().unwrap_or(place)
    }

    /// The zones for this host, given the sum of the weights of the serving instances in each.
    pub(super) fn choose<'a>(
        &self,
        weights: &BTreeMap<&'a ServiceLocality, u64>,
    ) -> Vec<&'a ServiceLocality> {
        let per_weight = self.hosts.values().sum::<usize>() as f64 / weights.values().sum::<u64>() as f64;
        let capacity =
            |zone: &ServiceLocality| weights.get(zone).map_or(0.0, |weight| *weight as f64 * per_weight);
        let kept = |zone: &ServiceLocality| {
            whole(capacity(zone) * LOAD_MAX).min(self.hosts.get(zone).copied().unwrap_or(0))
        };
        let Some(mut turn) = self.position.checked_sub(kept(&self.own)) else {
            return weights.keys().copied().filter(|zone| **zone == self.own).collect();
        };
        let mut overflow: BTreeMap<&str, usize> = BTreeMap::new();
        for (zone, hosts) in &self.hosts {
            *overflow.entry(&zone.region).or_default() += hosts - kept(zone);
            if zone.region == self.own.region && *zone < self.own {
                turn += hosts - kept(zone);
            }
        }
        let load = |zone: &'a ServiceLocality| ZoneLoad {
            zone,
            capacity: capacity(zone),
            load: kept(zone) as f64 / capacity(zone),
        };
        let mut zones: Vec<ZoneLoad<'a>> = weights.keys().copied().map(load).collect();
        // Hosts that leave their region before those of the local region do.
        let mut before = 0;
        for (region, hosts) in overflow {
            let first = zones.partition_point(|it| *it.zone.region < *region);
            let end = zones.partition_point(|it| *it.zone.region <= *region);
            let near = &mut zones[first..end];
            let taken = whole(near.iter().map(|it| (LOAD_MAX - it.load) * it.capacity).sum()).min(hosts);
            if region == self.own.region {
                let Some(later) = turn.checked_sub(taken) else { return lowest(near, turn) };
                turn = later;
            } else if *region < *self.own.region {
                before += hosts - taken;
            }
            let level = level(near, taken as f64);
            near.iter_mut().for_each(|it| it.load = it.load.max(level));
        }
        lowest(&mut zones, before + turn)
    }
}

fn is_same_zone(a: &ServiceLocality, b: &ServiceLocality) -> bool {
    let lacks_region = a.region.is_empty() || b.region.is_empty();
    a.zone == b.zone && (a.region == b.region || (lacks_region && !a.zone.is_empty()))
}

fn whole(hosts: f64) -> usize {
    (hosts + EPSILON) as usize
}

/// The load of the least loaded zones after they have taken this many further hosts.
fn level(zones: &mut [ZoneLoad<'_>], mut hosts: f64) -> f64 {
    zones.sort_by(|a, b| a.load.total_cmp(&b.load));
    let (mut level, mut capacity) = (f64::INFINITY, 0.0);
    for zone in zones {
        if zone.load < level {
            capacity += zone.capacity;
            hosts += zone.load * zone.capacity;
            level = hosts / capacity;
        }
    }
    level
}

/// The zones for the host that comes after `turn` others.
fn lowest<'a>(zones: &mut [ZoneLoad<'a>], turn: usize) -> Vec<&'a ServiceLocality> {
    let level = level(zones, turn as f64 + 0.5);
    zones.iter().filter(|it| it.load <= level + EPSILON).map(|it| it.zone).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    /// For zones as (region, hosts, instances): how many hosts of each zone call each zone.
    fn flows(zones: &[(u8, usize, u64)]) -> Vec<Vec<f64>> {
        let names = zones
            .iter()
            .enumerate()
            .map(|(n, zone)| ServiceLocality { region: zone.0.to_string(), zone: n.to_string() });
        let names: Vec<_> = names.collect();
        let weights: BTreeMap<_, _> =
            names.iter().zip(zones.iter().map(|zone| zone.2)).filter(|(_, n)| *n > 0).collect();
        let hosts =
            names.iter().zip(zones).flat_map(|(name, zone)| std::iter::repeat_n(name.clone(), zone.1));
        let hosts: Vec<_> = (0..).map(NodeKey).zip(hosts).collect();
        let number = |zone: &ServiceLocality| zone.zone.parse::<usize>().unwrap();
        let mut flows = vec![vec![0.0; zones.len()]; zones.len()];
        for host in &hosts {
            let chosen = ZoneCensus::count(host.clone(), hosts.iter().cloned()).unwrap().choose(&weights);
            let all: u64 = chosen.iter().map(|zone| weights[zone]).sum();
            assert!(all > 0, "{host:?} gets nothing in {zones:?}");
            for zone in chosen {
                flows[number(&host.1)][number(zone)] += weights[zone] as f64 / all as f64;
            }
        }
        flows
    }

    #[test]
    fn hosts_stay_in_their_zone_within_the_margin() {
        assert_eq!(flows(&[(0, 12, 5), (0, 8, 5)]), [[12.0, 0.0], [0.0, 8.0]]);
        assert_eq!(flows(&[(0, 13, 5), (0, 7, 5)]), [[12.0, 1.0], [0.0, 7.0]]);
    }

    #[test]
    fn overflow_leaves_its_region_only_when_that_is_full() {
        assert_eq!(flows(&[(0, 2, 0), (0, 10, 5), (1, 8, 5)])[0], [0.0, 2.0, 0.0]);
        assert_eq!(flows(&[(0, 5, 0), (0, 10, 5), (1, 5, 5)])[0], [0.0, 2.0, 3.0]);
    }

    #[test]
    fn no_zone_gets_a_whole_host_more_than_the_margin() {
        for seed in shoal_testkit::seeds(0..1_000) {
            let mut rng = SmallRng::seed_from_u64(seed);
            let count = rng.random_range(1..7);
            let zone =
                |n| (rng.random_range(0..3), rng.random_range(0..25), rng.random_range(u64::from(n == 0)..8));
            let zones: Vec<(u8, usize, u64)> = (0..count).map(zone).collect();
            let mean = zones.iter().map(|zone| zone.1).sum::<usize>() as f64
                / zones.iter().map(|zone| zone.2).sum::<u64>() as f64;
            let flows = flows(&zones);
            for (n, zone) in zones.iter().enumerate() {
                let got: f64 = flows.iter().map(|from| from[n]).sum();
                assert!(
                    got < zone.2 as f64 * mean * LOAD_MAX + 1.0,
                    "seed {seed}: {zones:?} gives {flows:?}"
                );
            }
        }
    }
}
