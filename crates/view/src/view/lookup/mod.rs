//! The lookup behind every answer: which instances a request gets, in which order of preference, and why.
//!
//! The HTTP API, DNS, xDS, prepared queries, embedded nodes and the simulator describe what their caller wants in a
//! [`LookupRequest`], and only format the [`LookupResult`]. Commands, templates and client libraries get the same result
//! over HTTP. The order of the steps matters, which is why no interface selects instances itself:
//!
//! 0. *Writer*: the vetoes of a service with a single [`writer`], which are in the view before any request arrives.
//! 1. *Match*: tags, port, node, metadata and filter.
//! 2. *Health*: the [verdicts](super::verdict) on the matching instances, and whether the request needs a [`concession`].
//! 3. *Address family*, but never so that a standby replaces a primary. Applications ask for A and AAAA records together.
//! 4. *Rank* ([`super::preference`]).
//!
//! `docs/reference/preference.md` states the rule for users, and the agent's test `lookup_model` compares every interface with it.

mod address;
mod concession;
pub(super) mod evidence;
mod kept;
mod request;
pub(super) mod writer;

pub use address::{AddressFamily, InstanceAddress};
pub use concession::LookupConcession;
pub(crate) use concession::needs_last_resorts;
pub use kept::KeptLookup;
pub use request::{ClusterFailover, InstanceFilter, LookupRequest};

use super::View;
use super::preference::{InstanceRank, RankTraits, RankedCandidate};
use super::table::{Instance, Node};
use super::verdict::InstanceVerdict;
use crate::model::{Health, InstanceCause, Port, Rtt, ServiceText, Usability};
use std::sync::Arc;
use std::time::Duration;

/// An instance that has the tags and metadata of a request, and passes its filter.
#[derive(Debug)]
#[non_exhaustive]
pub struct FoundInstance<'a> {
    /// The node that it runs on.
    pub node: &'a Arc<Node>,
    /// The instance.
    pub instance: &'a Arc<Instance>,
    /// Its fields. `port` is the port that the request names.
    pub record: ServiceText<'a>,
    /// What holds for it in every request.
    pub verdict: InstanceVerdict,
    /// The concession that the request makes for it. Responses show its node's checks accordingly.
    pub concession: Option<LookupConcession>,
    /// Its health for this request: a last resort has a warning if it is needed, and is critical otherwise.
    pub health: Health,
    /// Whether its verdict is good enough for the request.
    pub is_usable: bool,
    /// `None` unless it is usable, and has the node, the port and the address family of the request.
    pub rank: Option<InstanceRank>,
    /// Its share of the traffic within its group.
    pub weight: u16,
}

/// An instance that could serve a request, reduced to what decides between it and others.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LookupContender {
    pub(super) traits: RankTraits,
    /// It competes only if the request makes this concession.
    needs: Option<LookupConcession>,
    is_in_family: bool,
}

/// The rank and the weight of a contender, if it gets any.
type ContenderPlace = Option<(InstanceRank, u16)>;

/// What a request gets.
#[derive(Debug)]
#[non_exhaustive]
pub struct LookupResult<'a> {
    /// The name of the service. For a dotted name this is the reading that applies.
    pub service: &'a str,
    /// Nearest first if the request asks for that, and otherwise by node and ID. Those on flapping nodes come last.
    pub instances: Vec<FoundInstance<'a>>,
    /// Whether the request has a usable instance in any address family.
    pub has_usable: bool,
}

impl<'a> LookupResult<'a> {
    /// The instances of the best group.
    pub fn preferred(self) -> impl Iterator<Item = FoundInstance<'a>> {
        self.instances.into_iter().filter(FoundInstance::is_preferred)
    }
}

impl FoundInstance<'_> {
    const fn place(&mut self, place: ContenderPlace) {
        if let Some((rank, weight)) = place {
            (self.rank, self.weight) = (Some(rank), weight);
        }
    }

    /// Whether it is a last resort that the request needs.
    pub fn is_last_resort(&self) -> bool {
        self.is_usable && self.concession == Some(LookupConcession::LastResort)
    }

    /// Whether it belongs to the best group.
    pub fn is_preferred(&self) -> bool {
        self.rank.is_some_and(|rank| rank.group == 0)
    }
}

impl View {
    /// Answers a request from this cluster. The module's documentation has the steps.
    pub fn lookup<'a>(&'a self, request: &'a LookupRequest) -> LookupResult<'a> {
        let (label, service) = self.reading_of(request);
        let concession = self.concession_for(request, label, service);
        let matched = |(node, instance)| self.matched(request, label, node, instance, concession.as_slice());
        let mut instances: Vec<_> = self.instances_of(service).filter_map(matched).collect();
        self.sort_by_distance(&request.near, &mut instances, |it| it.node);
        instances.sort_by_key(|it| it.node.flapping);
        let contenders = self.contenders(request, &instances);
        let places =
            self.rank_contenders(request, service, contenders.iter().map(|contender| (contender, 1)));
        for (found, place) in instances.iter_mut().filter(|found| request.competes(found)).zip(places) {
            found.place(place);
        }
        LookupResult { service, instances, has_usable: !contenders.is_empty() }
    }

    /// [`LookupResult::has_usable`] alone, which normally needs only one instance.
    pub fn has_usable(&self, request: &LookupRequest) -> bool {
        self.competitors(request).next().is_some()
    }

    /// Whether the request has no usable instance, or only last resorts whose servers hang.
    pub fn needs_other_cluster(&self, request: &LookupRequest) -> bool {
        self.competitors(request).all(|found| found.verdict.cause == Some(InstanceCause::Hung))
    }

    fn competitors<'a>(&'a self, request: &'a LookupRequest) -> impl Iterator<Item = FoundInstance<'a>> {
        let (label, service) = self.reading_of(request);
        let concession = self.concession_for(request, label, service);
        self.instances_of(service)
            .filter_map(move |(node, instance)| {
                self.matched(request, label, node, instance, concession.as_slice())
            })
            .filter(move |found| request.competes(found))
    }

    /// The counts of the verdicts normally show that no instance could gain from a concession.
    fn concession_for(
        &self,
        request: &LookupRequest,
        label: &str,
        service: &str,
    ) -> Option<LookupConcession> {
        let verdicts = &self.service(service)?.verdicts;
        if verdicts.with(Usability::LastResort) == 0
            && (!request.only_passing || verdicts.of(InstanceCause::NodeWarning) == 0)
        {
            return None;
        }
        let all = self.instances_of(service);
        let found =
            all.filter_map(|(node, it)| self.matched(request, label, node, it, LookupConcession::ALL));
        self.choose_concession(request, service, self.contenders(request, &Vec::from_iter(found)).iter())
    }

    /// The number of instances that a lookup may have to read.
    pub fn lookup_size(&self, request: &LookupRequest) -> usize {
        request.services().map(|service| self.size_of(service)).sum()
    }

    /// An index that rises whenever the result of the request may have changed, except for the order by distance.
    pub fn lookup_index(&self, request: &LookupRequest) -> u64 {
        request.services().map(|service| self.ranks_index(service)).max().unwrap_or_default()
    }

    /// The services that the name of a request may stand for: one if a reading has an instance, and otherwise all of them.
    pub fn services_meant<'r>(&self, request: &'r LookupRequest) -> impl Iterator<Item = &'r str> + use<'r> {
        let found = self.matching_reading(request);
        let readings = request.readings().filter(move |reading| found.is_none_or(|found| found == *reading));
        readings.map(|(_, service)| service)
    }

    /// The label and the service that the name of a request stands for: the first reading that has an instance, healthy
    /// or not. Otherwise a name would mean another service during an outage.
    fn reading_of<'r>(&self, request: &'r LookupRequest) -> (&'r str, &'r str) {
        let found = self.matching_reading(request);
        found.or_else(|| request.readings().next()).expect("a name has at least one reading")
    }

    fn matching_reading<'r>(&self, request: &'r LookupRequest) -> Option<(&'r str, &'r str)> {
        request.readings().find(|(label, service)| {
            self.instances_of(service).any(|(_, it)| request::labelled(it, label).is_some())
        })
    }

    fn matched<'a>(
        &self,
        request: &LookupRequest,
        label: &str,
        node: &'a Arc<Node>,
        instance: &'a Arc<Instance>,
        concessions: &[LookupConcession],
    ) -> Option<FoundInstance<'a>> {
        let port_of_label: Option<Port> = request::labelled(instance, label)?;
        // A filter can read the checks, which differ for a last resort.
        let uses_last_resorts = concessions.contains(&LookupConcession::LastResort);
        let passes_filter = |filter: &InstanceFilter| filter(self, node, instance, uses_last_resorts);
        if !request.matches(node, instance) || !request.filter.as_ref().is_none_or(passes_filter) {
            return None;
        }
        let mut record = instance.record.read();
        let named = port_of_label.or_else(|| record.named_port(request.port.as_deref()?));
        record.port = named.unwrap_or(record.port);
        let verdict = self.verdict(node, instance);
        let concession =
            LookupConcession::needed(request, &verdict).filter(|needed| concessions.contains(needed));
        let health = match concession {
            Some(LookupConcession::NodeWarning) => Health::Passing,
            Some(LookupConcession::LastResort) | None => verdict.health(uses_last_resorts),
        };
        let is_usable = match verdict.usability() {
            Usability::Usable => health == Health::Passing || !request.only_passing,
            Usability::LastResort => uses_last_resorts,
            Usability::Excluded => false,
        };
        let weight = if health == Health::Warning { record.weights.warning } else { record.weights.passing };
        Some(FoundInstance {
            node,
            instance,
            record,
            verdict,
            concession,
            health,
            is_usable,
            rank: None,
            weight,
        })
    }

    fn contender(&self, request: &LookupRequest, found: &FoundInstance<'_>) -> Option<LookupContender> {
        request.competes(found).then(|| LookupContender {
            traits: self.rank_traits(found, request.scope),
            needs: found.concession,
            is_in_family: request.family.includes(found),
        })
    }

    fn contenders(&self, request: &LookupRequest, found: &[FoundInstance<'_>]) -> Vec<LookupContender> {
        found.iter().filter_map(|found| self.contender(request, found)).collect()
    }

    /// Each of `all` comes with the number of instances that it stands for.
    fn rank_contenders<'a>(
        &self,
        request: &LookupRequest,
        service: &str,
        all: impl Iterator<Item = (&'a LookupContender, u64)> + Clone,
    ) -> Vec<ContenderPlace> {
        let scope = request.scope.filter(|_| self.applies_preference(service));
        let priority = |(contender, _): (&LookupContender, u64)| match scope {
            Some(_) => contender.traits.priority,
            None => 0,
        };
        let in_family = all.clone().filter(|(contender, _)| contender.is_in_family);
        if in_family.clone().map(priority).min() != all.clone().map(priority).min() {
            return vec![None; all.count()];
        }
        let mut candidates: Vec<_> =
            in_family.map(|(contender, count)| RankedCandidate::new(&contender.traits, count)).collect();
        self.rank_candidates(&mut candidates, scope, request.prefers_passing);
        let mut places = candidates.iter().map(|ranked| (ranked.rank, ranked.weight));
        all.map(|(contender, _)| if contender.is_in_family { places.next() } else { None }).collect()
    }

    /// Sorts by the measured or estimated round-trip time from the node `near`; `_agent` is this node. Items without a
    /// known time keep their order at the end. If `near` is empty or unknown, all items keep their order.
    pub fn sort_by_distance<T>(&self, near: &str, items: &mut [T], node: impl Fn(&T) -> &Node) {
        let near = match near {
            "" => None,
            "_agent" => self.own_member(),
            name => self.member(name),
        };
        let Some(near) = near else { return };
        items.sort_by_cached_key(|item| {
            let member = self.member(node(item).record.name.as_str());
            member.and_then(|member| self.rtt_between(near, member)).map_or(Duration::MAX, Rtt::time)
        });
    }
}
