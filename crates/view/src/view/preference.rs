//! The preference rule: lookups return only the best usable instances.
//!
//! Better means, in this order: a lower priority, a host that is not silent, flapping or without its agent, and a zone that
//! [`super::zones`] has chosen. Each priority is ranked on its own, so its groups are those that callers will get once
//! the lower priorities are gone. [`super::lookup`] decides which instances compete. Most responses omit the worse
//! groups, because resolvers and proxies reorder what they get.
//!
//! A silent host may only be late. So doubts about hosts do not count if excluding them would more than double the load of
//! the remaining instances. Callers on silent hosts do not add to that load: the smaller side of a partition can exclude
//! most of a service. When silent hosts are kept, zones do not count either, because the caller's zone may have no others.
//!
//! So half of a service's weight must normally remain, and that threshold is multiplied by the fraction of hosts that still respond,
//! rounded up to the next eighth. If half of the hosts respond, only a quarter of the weight must remain.

use super::zones::ZoneCensus;
use super::{FoundInstance, HostDoubt, View};
use crate::model::{Health, InstanceCause, ServiceLocality};
use std::collections::BTreeMap;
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
    /// Lookups return all usable instances.
    pub is_off: bool,
    /// The whole rule also holds for `?passing`. Otherwise these answers exclude only standbys, silent hosts and unchecked instances.
    pub in_passing: bool,
    /// For whom zones count.
    pub zone_callers: ZoneCallers,
}

/// How much of the rule holds for an answer. Each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PreferenceScope {
    /// Priorities, silent hosts and unchecked instances.
    Silence,
    /// Flapping hosts.
    Flapping,
    /// Zones and regions.
    Zone,
}

/// The place of an instance among those that fit a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct InstanceRank {
    /// 0 if nothing better passes. Groups with higher numbers follow in this order.
    pub group: usize,
    /// Why it is in a later group.
    pub reason: Option<InstanceCause>,
}

impl InstanceRank {
    /// Whether it waits behind a usable instance with a lower priority number.
    pub fn is_standby(self) -> bool {
        self.reason == Some(InstanceCause::Standby)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ZoneDistance {
    #[default]
    Chosen,
    OwnZone,
    OwnRegion,
    Elsewhere,
}

/// How much a [`HostDoubt`] weighs. Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum DoubtRank {
    #[default]
    None,
    /// Flapping or unchecked.
    Unsteady,
    Silent,
}

/// Less is better.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PreferenceKey {
    priority: u16,
    doubt: DoubtRank,
    distance: ZoneDistance,
    /// It has a warning, and the caller prefers the passing instances of its group.
    yields_to_passing: bool,
}

impl PreferenceKey {
    fn reason(self, best: Self, doubt: Option<HostDoubt>) -> InstanceCause {
        match doubt {
            _ if self.priority != best.priority => InstanceCause::Standby,
            Some(doubt) if self.doubt != best.doubt => doubt.cause(),
            _ if self.distance == best.distance => InstanceCause::Warning,
            _ if self.distance == ZoneDistance::OwnZone => InstanceCause::Overflow,
            _ => InstanceCause::Zone,
        }
    }
}

/// All that the rank of an instance depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RankTraits {
    pub(super) health: Health,
    pub(super) priority: u16,
    weight: u16,
    /// What the instance can serve when it passes.
    capacity: u16,
    doubt: Option<HostDoubt>,
    /// Empty unless zones count.
    locality: ServiceLocality,
}

impl RankTraits {
    fn is_silent(&self) -> bool {
        self.doubt == Some(HostDoubt::Silent)
    }
}

/// Instances with the same traits, and the result of the ranking.
pub(super) struct RankedCandidate<'a> {
    traits: &'a RankTraits,
    count: u64,
    key: PreferenceKey,
    pub(super) rank: InstanceRank,
    /// Each one's share of the traffic within its group.
    pub(super) weight: u16,
}

impl<'a> RankedCandidate<'a> {
    pub(super) fn new(traits: &'a RankTraits, count: u64) -> Self {
        Self {
            traits,
            count,
            key: PreferenceKey::default(),
            rank: InstanceRank::default(),
            weight: traits.weight,
        }
    }

    fn note_priority_and_doubt(&mut self, scope: PreferenceScope) {
        self.key.priority = self.traits.priority;
        self.key.doubt = match self.traits.doubt {
            None => DoubtRank::None,
            Some(HostDoubt::Flapping) if scope < PreferenceScope::Flapping => DoubtRank::None,
            Some(HostDoubt::Flapping | HostDoubt::Unchecked) => DoubtRank::Unsteady,
            Some(HostDoubt::Silent) => DoubtRank::Silent,
        };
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
        let is_local = |ip: IpAddr| {
            ip.is_loopback()
                || self.host_addresses.contains(&ip)
                || self.own_member().is_some_and(|own| own.member.addr.ip() == ip)
        };
        let has_zones = self.zones.is_none()
            || match self.preference.zone_callers {
                ZoneCallers::Local => caller.is_none_or(|ip| is_local(ip.to_canonical())),
                ZoneCallers::All => true,
                ZoneCallers::Xds => false,
            };
        if has_zones { PreferenceScope::Zone } else { PreferenceScope::Flapping }
    }

    /// Like [`Self::service_index`], but it also rises when the ranks of the instances may have changed.
    pub fn ranks_index(&self, name: &str) -> u64 {
        match self.service(name) {
            Some(service) => service.index.max(service.silence_index).max(self.census_index),
            None => self.service_index(name),
        }
    }

    pub(super) fn counts_zones(&self, scope: Option<PreferenceScope>) -> bool {
        self.zones.is_some() && scope == Some(PreferenceScope::Zone)
    }

    pub(super) fn rank_traits(
        &self,
        found: &FoundInstance<'_>,
        scope: Option<PreferenceScope>,
    ) -> RankTraits {
        RankTraits {
            health: found.health,
            priority: found.instance.record.priority(),
            weight: found.weight,
            capacity: found.record.weights.passing.max(1),
            doubt: found.verdict.doubt,
            locality: if self.counts_zones(scope) {
                ServiceLocality::of_instance(&found.instance.record, &found.node.record)
            } else {
                ServiceLocality::default()
            },
        }
    }

    /// Whether the rule is on, for this agent and for the service. One instance turns it off for the whole service,
    /// whatever its health and its tags are.
    pub(super) fn applies_preference(&self, service: &str) -> bool {
        !self.preference.is_off && self.service(service).is_none_or(|service| service.asking_for_all == 0)
    }

    /// Sets the rank and the weight of each candidate. Without a `scope`, only `prefers_passing` separates them.
    pub(super) fn rank_candidates(
        &self,
        candidates: &mut [RankedCandidate<'_>],
        scope: Option<PreferenceScope>,
        prefers_passing: bool,
    ) {
        let mut sorted: Vec<_> = candidates.iter_mut().collect();
        if let Some(scope) = scope {
            sorted.iter_mut().for_each(|it| it.note_priority_and_doubt(scope));
            sorted.sort_by_key(|it| it.key);
            for tier in sorted.chunk_by_mut(|a, b| a.key.priority == b.key.priority) {
                let tolerated = self.tolerate_doubts(tier);
                let mixes_silent =
                    tolerated == DoubtRank::Silent && tier.iter().any(|it| !it.traits.is_silent());
                if let Some(census) = &self.zones
                    && scope == PreferenceScope::Zone
                    && !mixes_silent
                {
                    choose_zones(census, tier, tolerated);
                }
            }
            sorted.sort_by_key(|it| it.key);
        }
        for group in sorted.chunk_by_mut(|a, b| a.key == b.key) {
            share_traffic(group, prefers_passing);
        }
        sorted.sort_by_key(|it| it.key);
        let Some(best) = sorted.first().map(|it| it.key) else { return };
        for (number, group) in sorted.chunk_by_mut(|a, b| a.key == b.key).enumerate().skip(1) {
            for candidate in group {
                let reason = Some(candidate.key.reason(best, candidate.traits.doubt));
                candidate.rank = InstanceRank { group: number.min(GROUP_MAX), reason };
            }
        }
    }

    /// Ignores the doubts about the instances of one priority that would overload the others. Returns the worst doubt
    /// that is ignored.
    fn tolerate_doubts(&self, tier: &mut [&mut RankedCandidate<'_>]) -> DoubtRank {
        let weight_up_to = |doubt| -> u64 {
            tier.iter()
                .filter(|it| it.key.doubt <= doubt)
                .map(|it| u64::from(it.weight.max(1)) * it.count)
                .sum()
        };
        // No instance at all is never enough, even if no member answers.
        let needed = (weight_up_to(DoubtRank::Silent) * self.answering_share as u64).max(1);
        let is_enough =
            |doubt: &DoubtRank| weight_up_to(*doubt) * DOUBT_LOAD_MAX * SHARE_STEPS as u64 >= needed;
        let tolerated =
            [DoubtRank::None, DoubtRank::Unsteady].into_iter().find(is_enough).unwrap_or(DoubtRank::Silent);
        tier.iter_mut().for_each(|it| it.key.doubt = it.key.doubt.max(tolerated));
        tolerated
    }
}

/// Sets the distances of the instances of one priority. Instances with a warning count as a zone's capacity only if
/// none passes, so callers prefer another zone to an own one that has nothing but warnings. Likewise, instances with a weight
/// of 0 count only if all have it.
fn choose_zones(census: &ZoneCensus, tier: &mut [&mut RankedCandidate<'_>], tolerated: DoubtRank) {
    let zone_of = |it: &&mut RankedCandidate<'_>| census.zone_of(it.traits.locality.clone());
    let zones: Vec<ServiceLocality> = tier.iter().map(zone_of).collect();
    let trusted = || tier.iter().zip(&zones).filter(|(it, _)| it.key.doubt == tolerated);
    let fitness = |candidate: &RankedCandidate<'_>| (candidate.weight == 0, candidate.traits.health);
    let best = trusted().map(|(it, _)| fitness(it)).min();
    let mut capacities = BTreeMap::new();
    for (it, zone) in trusted().filter(|(it, _)| Some(fitness(it)) == best) {
        *capacities.entry(zone).or_default() += u64::from(it.traits.capacity) * it.count;
    }
    let chosen = census.choose(&capacities);
    for (it, zone) in tier.iter_mut().zip(&zones) {
        it.key.distance = match zone {
            _ if it.key.doubt == tolerated && chosen.contains(&zone) => ZoneDistance::Chosen,
            _ if *zone == census.own => ZoneDistance::OwnZone,
            _ if zone.region == census.own.region => ZoneDistance::OwnRegion,
            _ => ZoneDistance::Elsewhere,
        };
    }
}

/// Decides how the instances of one group share its traffic. Neither weights nor warnings may send all of it to silent
/// hosts, or to nobody.
fn share_traffic(group: &mut [&mut RankedCandidate<'_>], prefers_passing: bool) {
    let any_responds = group.iter().any(|it| !it.traits.is_silent());
    let is_reliable = |it: &RankedCandidate<'_>| !it.traits.is_silent() || !any_responds;
    let has_weight = group.iter().any(|it| is_reliable(it) && it.weight > 0);
    let has_passing = group.iter().any(|it| is_reliable(it) && it.traits.health == Health::Passing);
    for it in group {
        if !has_weight && is_reliable(it) {
            it.weight = 1;
        }
        it.key.yields_to_passing = prefers_passing && has_passing && it.traits.health != Health::Passing;
    }
}
