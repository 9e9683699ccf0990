//! Prepares a list of instances once, so that choosing one costs the same however long the list is.

use super::{Endpoint, InstanceCause, RankedInstance, random};
use std::borrow::Borrow;

/// How often a choice draws before it walks the whole group, which is slow for a large service.
const DRAWS_MAX: usize = 16;

/// Instances with the same rank.
#[derive(Debug)]
pub(super) struct RankGroup<E = Endpoint> {
    endpoints: Vec<E>,
    /// For each, the sum of the weights up to its own.
    sums: Vec<u64>,
}

impl<E: Borrow<Endpoint>> RankGroup<E> {
    pub(super) fn new(endpoints: Vec<E>) -> Self {
        // If no instance has a share of traffic, all have the same one: callers need some instance.
        let is_weighted = endpoints.iter().any(|endpoint| endpoint.borrow().weight > 0);
        let (mut sum, mut sums) = (0, Vec::with_capacity(endpoints.len()));
        for endpoint in &endpoints {
            sum += if is_weighted { u64::from(endpoint.borrow().weight) } else { 1 };
            sums.push(sum);
        }
        Self { endpoints, sums }
    }

    pub(super) fn draw(&self, random: u64) -> Option<&E> {
        let point = random % self.sums.last()?;
        self.endpoints.get(self.sums.partition_point(|sum| *sum <= point))
    }
}

impl RankGroup {
    /// Of the instances with this much doubt, one of those with the fewest connections for their weight.
    fn least_busy(
        &self,
        wanted_doubt: usize,
        doubt: impl Fn(&Endpoint) -> usize,
        connections: impl Fn(&Endpoint) -> usize,
    ) -> Option<&Endpoint> {
        let equals = Vec::from_iter(self.endpoints.iter().filter(|endpoint| doubt(endpoint) == wanted_doubt));
        let is_weighted = equals.iter().any(|endpoint| endpoint.weight > 0);
        let load = |endpoint: &&Endpoint| match (is_weighted, endpoint.weight) {
            (true, 0) => f64::INFINITY,
            (true, weight) => connections(endpoint) as f64 / f64::from(weight),
            (false, _) => connections(endpoint) as f64,
        };
        let loads = Vec::from_iter(equals.iter().map(load));
        let least = loads.iter().copied().min_by(f64::total_cmp)?;
        let idlest = equals.into_iter().zip(loads).filter(|(_, own)| *own <= least);
        RankGroup::new(idlest.map(|(endpoint, _)| endpoint).collect()).draw(random::bits()).copied()
    }

    fn least_doubted(&self, doubt: impl Fn(&Endpoint) -> usize) -> Option<(usize, &Endpoint)> {
        // Drawing again among the best after a miss gives each of those its exact share.
        for _ in 0..DRAWS_MAX.min(self.endpoints.len()) {
            let drawn = self.draw(random::bits())?;
            if doubt(drawn) == 0 {
                return Some((0, drawn));
            }
        }
        let doubts = Vec::from_iter(self.endpoints.iter().map(doubt));
        let least = *doubts.iter().min()?;
        let best = self.endpoints.iter().zip(doubts).filter(|(_, own)| *own == least);
        Some((least, RankGroup::new(best.map(|(endpoint, _)| endpoint).collect()).draw(random::bits())?))
    }
}

/// The usable instances of a service, for a caller that chooses one for each request.
#[derive(Debug)]
pub(super) struct ChoiceGroups {
    /// What [`Client::resolve`](super::Client::resolve) returns.
    pub(super) preferred: Vec<Endpoint>,
    /// All instances in the response, usable or not.
    pub(super) listed: usize,
    /// The instances to choose from, and those to fall back to, in this order.
    groups: Vec<RankGroup>,
    /// How many of the `groups` come before the standbys, which rank last.
    primary_groups: usize,
}

impl ChoiceGroups {
    pub(super) fn new(found: &[RankedInstance]) -> Self {
        let is_preferred =
            |ranked: &&RankedInstance| ranked.left_out.is_none_or(|why| why == InstanceCause::Warning);
        let is_standby = |ranked: &&RankedInstance| ranked.left_out == Some(InstanceCause::Standby);
        let mut groups = Endpoint::groups_of(found.iter().filter(|ranked| !is_standby(ranked)));
        let primary_groups = groups.len();
        groups.extend(Endpoint::groups_of(found.iter().filter(is_standby)));
        Self {
            preferred: Endpoint::groups_of(found.iter().filter(is_preferred)).into_iter().flatten().collect(),
            listed: found.len(),
            groups: groups.into_iter().map(RankGroup::new).collect(),
            primary_groups,
        }
    }

    /// All that [`Self::pick`] chooses from without standbys.
    pub(super) fn primaries(&self) -> impl Iterator<Item = &Endpoint> {
        self.groups[..self.primary_groups].iter().flat_map(|group| &group.endpoints)
    }

    /// Like [`Self::pick`] without standbys, but open connections decide before weights do.
    pub(super) fn pick_least_busy(
        &self,
        doubt: impl Fn(&Endpoint) -> usize,
        connections: impl Fn(&Endpoint) -> usize,
    ) -> Option<&Endpoint> {
        let least = doubt(self.pick(false, &doubt)?);
        self.groups[..self.primary_groups]
            .iter()
            .find_map(|group| group.least_busy(least, &doubt, &connections))
    }

    /// Chooses by weight among the instances with the least doubt, and then with the best rank.
    pub(super) fn pick(&self, uses_standby: bool, doubt: impl Fn(&Endpoint) -> usize) -> Option<&Endpoint> {
        let allowed = if uses_standby { self.groups.len() } else { self.primary_groups };
        let mut best: Option<(usize, &Endpoint)> = None;
        for (own, endpoint) in self.groups[..allowed].iter().filter_map(|group| group.least_doubted(&doubt)) {
            if own == 0 {
                return Some(endpoint);
            }
            if best.is_none_or(|(least, _)| own < least) {
                best = Some((own, endpoint));
            }
        }
        best.map(|(_, endpoint)| endpoint)
    }
}
