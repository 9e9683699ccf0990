//! The preference rule: an instance is given out only if nothing better passes.
//!
//! Better means, in this order: a lower priority, a host that is neither silent nor flapping, and a zone that
//! [`super::zones`] has chosen. Every kind of answer selects the instances that fit its request, and then asks
//! [`View::rank`]. Most leave out the worse groups, because resolvers and proxies reorder what they get.
//!
//! A silent host may only be late. So doubts about hosts do not count if leaving them out would more than double the load of
//! the remaining instances. Callers on silent hosts do not add to that load: the smaller side of a partition can leave out
//! most of a service.

use super::View;
use super::table::{Instance, Node};
use crate::model::{ALL_INSTANCES_KEY, Health, PortToCheck, ServiceLocality, Silence};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The share of the live hosts that answer is rounded up to this many steps, so that it rarely changes.
pub(super) const SHARE_STEPS: usize = 8;
/// Doubts raise the load of the remaining instances by this factor at most.
const DOUBT_LOAD_MAX: u64 = 2;
/// The last group; it contains all further ones. Envoy accepts 128 priorities, also for two clusters together.
const GROUP_MAX: usize = 50;

/// The callers whose answers prefer the zone of the agent's host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ZoneCallers {
    /// Programs on that host, and clients of xDS.
    #[default]
    Local,
    /// All callers.
    All,
    /// Only clients of xDS.
    Xds,
}

/// The agent's settings for the preference rule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PreferenceSettings {
    /// All usable instances are given out.
    pub is_off: bool,
    /// The whole rule also holds for `?passing`. Otherwise these answers only leave out silent hosts.
    pub in_passing: bool,
    /// For whom zones count.
    pub zone_callers: ZoneCallers,
}

/// How much of the rule holds for an answer. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PreferenceScope {
    /// Silent hosts.
    Silence,
    /// Priorities and flapping hosts.
    Priority,
    /// Zones and regions.
    Zone,
}

/// An instance that fits a request, with its node and its health.
pub type Candidate<'a> = (&'a Node, &'a Instance, Health);

/// The place of an instance among those that fit a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InstanceRank {
    /// 0 if nothing better passes. Groups with higher numbers follow in this order.
    pub group: usize,
    /// Why it is in a later group: `standby`, `silent`, `flapping`, `zone`, or `overflow` if it is in the caller's own zone.
    pub reason: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum HostDoubt {
    #[default]
    None,
    Flapping,
    Silent,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ZoneDistance {
    #[default]
    Chosen,
    OwnZone,
    OwnRegion,
    Elsewhere,
}

/// Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PreferenceKey {
    priority: u16,
    doubt: HostDoubt,
    distance: ZoneDistance,
}

impl PreferenceKey {
    fn of(node: &Node, instance: &Instance, scope: PreferenceScope) -> Self {
        let is_whole = scope >= PreferenceScope::Priority;
        let doubt = if node.is_silent_for(instance) {
            HostDoubt::Silent
        } else if is_whole && node.flapping {
            HostDoubt::Flapping
        } else {
            HostDoubt::None
        };
        Self { priority: if is_whole { instance.record.priority() } else { 0 }, doubt, ..Self::default() }
    }

    const fn reason(self, best: Self) -> &'static str {
        match (self.doubt, best.doubt, self.distance) {
            _ if self.priority > best.priority => "standby",
            (HostDoubt::Silent, HostDoubt::None | HostDoubt::Flapping, _) => "silent",
            (HostDoubt::Flapping, HostDoubt::None, _) => "flapping",
            (_, _, ZoneDistance::OwnZone) => "overflow",
            _ => "zone",
        }
    }
}

impl Node {
    /// Whether nothing shows that the instance still answers. Without a port that others can try, only its agent shows that.
    pub fn is_silent_for(&self, instance: &Instance) -> bool {
        let has_port =
            || matches!(instance.record.port_to_check(self.record.addr.ip()), PortToCheck::Port(_));
        self.agent.silence.is_some_and(|silence| silence == Silence::Host || !has_port())
    }
}

impl View {
    /// The agent's settings for the preference rule.
    pub const fn preference(&self) -> PreferenceSettings {
        self.preference
    }

    /// How much of the rule holds for a caller at this address; `None` stands for a program on this host. If the host has no
    /// zone, all callers have the same scope.
    pub fn scope_for(&self, caller: Option<IpAddr>) -> PreferenceScope {
        let is_local =
            |ip: IpAddr| ip.is_loopback() || self.own_member().is_some_and(|own| own.member.addr.ip() == ip);
        let has_zones = self.zones.is_none()
            || match self.preference.zone_callers {
                ZoneCallers::Local => caller.is_none_or(|ip| is_local(ip.to_canonical())),
                ZoneCallers::All => true,
                ZoneCallers::Xds => false,
            };
        if has_zones { PreferenceScope::Zone } else { PreferenceScope::Priority }
    }

    /// Like [`Self::service_index`], but it also rises when the ranks of the instances may have changed.
    pub fn ranks_index(&self, name: &str) -> u64 {
        match self.service(name) {
            Some(service) => service.index.max(service.silence_index).max(self.census_index),
            None => self.service_index(name),
        }
    }

    /// Removes the items for which something better passes.
    pub fn keep_preferred<'a, T>(
        &self,
        items: &mut Vec<T>,
        scope: PreferenceScope,
        candidate: impl Fn(&T) -> Candidate<'a>,
    ) {
        let mut ranks = self.rank(&items.iter().map(candidate).collect::<Vec<_>>(), scope).into_iter();
        items.retain(|_| ranks.next().is_some_and(|rank| rank.group == 0));
    }

    /// The rank of each candidate. If none passes, those with the best health take the place of passing ones.
    pub fn rank(&self, candidates: &[Candidate<'_>], scope: PreferenceScope) -> Vec<InstanceRank> {
        let mut keys: Vec<_> =
            candidates.iter().map(|(node, it, _)| PreferenceKey::of(node, it, scope)).collect();
        let census = self.zones.as_ref().filter(|_| scope == PreferenceScope::Zone);
        if self.preference.is_off
            || (census.is_none() && keys.iter().all(|key| *key == keys[0]))
            || candidates.iter().any(|(_, it, _)| it.record.meta(ALL_INSTANCES_KEY) == Some("true"))
        {
            return vec![InstanceRank::default(); candidates.len()];
        }
        let health = candidates.iter().map(|(.., health)| *health).min();
        // Their positions among the candidates, with their weights.
        let serving = candidates.iter().enumerate().filter(|(_, it)| Some(it.2) == health);
        let serving: Vec<(usize, u64)> =
            serving.map(|(at, it)| (at, it.1.record.read().weights.passing.max(1).into())).collect();
        let best = |keys: &[PreferenceKey]| serving.iter().map(|(at, _)| keys[*at]).min().unwrap_or_default();

        let priority = best(&keys).priority;
        let weight_up_to = |doubt| -> u64 {
            serving
                .iter()
                .filter(|(at, _)| keys[*at].priority == priority && keys[*at].doubt <= doubt)
                .map(|(_, weight)| weight)
                .sum()
        };
        let needed = weight_up_to(HostDoubt::Silent) * self.answering_share as u64;
        let is_enough =
            |doubt: &HostDoubt| weight_up_to(*doubt) * DOUBT_LOAD_MAX * SHARE_STEPS as u64 >= needed;
        let tolerated =
            [HostDoubt::None, HostDoubt::Flapping].into_iter().find(is_enough).unwrap_or(HostDoubt::Silent);
        keys.iter_mut().for_each(|key| key.doubt = key.doubt.max(tolerated));

        if let Some(census) = census {
            let zones: Vec<_> = candidates
                .iter()
                .map(|(node, it, _)| ServiceLocality::of_instance(&it.record, &node.record))
                .collect();
            let (first, mut weights) = (best(&keys), BTreeMap::new());
            for (at, weight) in serving.iter().filter(|(at, _)| keys[*at] == first) {
                *weights.entry(&zones[*at]).or_default() += weight;
            }
            let chosen = census.choose(&weights);
            for (key, zone) in keys.iter_mut().zip(&zones) {
                key.distance = match zone {
                    _ if *key == first && chosen.contains(&zone) => ZoneDistance::Chosen,
                    _ if *zone == census.own => ZoneDistance::OwnZone,
                    _ if zone.region == census.own.region => ZoneDistance::OwnRegion,
                    _ => ZoneDistance::Elsewhere,
                };
            }
        }
        let best = best(&keys);
        let worse: BTreeSet<PreferenceKey> = keys.iter().copied().filter(|key| *key > best).collect();
        let rank = |key: PreferenceKey| InstanceRank {
            group: worse.range(..=key).take(GROUP_MAX).count(),
            reason: (key > best).then(|| key.reason(best)),
        };
        keys.into_iter().map(rank).collect()
    }
}
