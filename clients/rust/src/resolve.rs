use super::address::authority;
use super::calls::WAIT_MAX;
use super::choices::{ChoiceGroups, RankGroup};
use super::{Client, Error, Health, Instance, InstanceCause, Query, Usability, random};
use std::collections::BTreeMap;
use std::fmt;

/// An instance with the agent's preference for it; see [`Client::ranked`].
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[non_exhaustive]
pub struct RankedInstance {
    /// The instance.
    #[serde(flatten)]
    pub instance: Instance,
    /// 0 if nothing better passes, or if it was not compared. Instances with higher numbers are fallbacks, in this order.
    #[serde(rename = "Rank", default)]
    pub rank: u32,
    /// Why it is a fallback.
    #[serde(rename = "LeftOut", default)]
    pub left_out: Option<InstanceCause>,
    /// Its share of the traffic within its group. `None` if it was not compared, for example because it is not usable.
    #[serde(rename = "Weight", default)]
    pub weight: Option<u32>,
    /// Whether lookups may return it.
    #[serde(rename = "Verdict")]
    pub verdict: Usability,
    /// What is wrong with it, whatever the request.
    #[serde(rename = "Cause", default)]
    pub cause: Option<InstanceCause>,
    /// Whether its service has a single writer.
    #[serde(rename = "SingleWriter", default)]
    pub single_writer: bool,
}

impl RankedInstance {
    /// Whether this lookup may return it: it is usable, or a last resort that the lookup needs.
    pub const fn is_usable(&self) -> bool {
        match self.verdict {
            Usability::Usable => true,
            Usability::LastResort => self.weight.is_some(),
            Usability::Excluded => false,
        }
    }
}

/// The address of one usable instance of a service. Displays as [`join`](Self::join) writes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// IP address or host name of the instance, or of its node if the instance has none.
    pub address: String,
    /// Port; 0 when the instance has none.
    pub port: u16,
    /// The node it runs on.
    pub node: String,
    /// The instance's id, unique on its node.
    pub id: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Its key-value metadata.
    pub meta: BTreeMap<String, String>,
    /// Its share of traffic at its current health.
    pub weight: u32,
    /// Passing or warning.
    pub health: Health,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Self::join(&self.address, self.port))
    }
}

impl From<&Instance> for Endpoint {
    fn from(instance: &Instance) -> Self {
        let health = instance.health();
        let weights = instance.service.weights;
        Self {
            address: instance.address().to_owned(),
            port: instance.service.port,
            node: instance.node.name.clone(),
            id: instance.service.id.clone(),
            tags: instance.service.tags.clone(),
            meta: instance.service.meta.clone(),
            weight: if health == Health::Passing { weights.passing } else { weights.warning },
            health,
        }
    }
}

impl From<&RankedInstance> for Endpoint {
    fn from(ranked: &RankedInstance) -> Self {
        let endpoint = Self::from(&ranked.instance);
        Self { weight: ranked.weight.unwrap_or(endpoint.weight), ..endpoint }
    }
}

impl Endpoint {
    /// `address:port`, with brackets around an IPv6 address; the address alone where there is no port.
    pub fn join(address: &str, port: u16) -> String {
        if port == 0 { address.to_owned() } else { authority(address, port) }
    }

    /// Selects the usable ones of `instances`: passing before warning, otherwise in the given order.
    /// Instances that are critical or in maintenance are left out.
    pub fn usable(instances: &[Instance]) -> Vec<Self> {
        let mut endpoints: Vec<Self> =
            instances.iter().map(Self::from).filter(|endpoint| endpoint.health.is_usable()).collect();
        endpoints.sort_by_key(|endpoint| endpoint.health);
        endpoints
    }

    /// Like [`Self::usable`], in one group for each rank, the preferred group first.
    pub fn groups(instances: &[RankedInstance]) -> Vec<Vec<Self>> {
        Self::groups_of(instances.iter())
    }

    pub(super) fn groups_of<'a>(instances: impl Iterator<Item = &'a RankedInstance>) -> Vec<Vec<Self>> {
        let mut usable: Vec<_> = instances.filter(|ranked| ranked.is_usable()).collect();
        usable.sort_by_cached_key(|it| (it.rank, it.instance.health()));
        usable
            .chunk_by(|a, b| a.rank == b.rank)
            .map(|group| group.iter().map(|it| Self::from(*it)).collect())
            .collect()
    }

    /// Chooses one of `endpoints` at random by weight, and one with a warning only if none is passing. Returns `None`
    /// only for an empty slice.
    pub fn choose(endpoints: &[Self]) -> Option<&Self> {
        let best = endpoints.iter().map(|endpoint| endpoint.health).min()?;
        Self::choose_by(endpoints.iter().filter(|endpoint| endpoint.health == best).collect(), random::bits())
    }

    /// Chooses one of `endpoints` at random by weight, whatever their health.
    #[doc(hidden)]
    pub fn choose_by_weight(endpoints: &[Self]) -> Option<&Self> {
        Self::choose_by(endpoints.iter().collect(), random::bits())
    }

    fn choose_by(candidates: Vec<&Self>, random: u64) -> Option<&Self> {
        RankGroup::new(candidates).draw(random).copied()
    }
}

impl Client {
    /// Returns the usable instances of a service, passing before warning and nearest first. The result is
    /// empty if the service is unknown, and also if all its instances are down; [`Client::health`]
    /// distinguishes the two.
    ///
    /// Standbys, and instances in other zones or on silent hosts, are excluded while a better instance is usable.
    pub async fn resolve(&self, name: &str) -> Result<Vec<Endpoint>, Error> {
        Ok(self.groups_after(0, name).await?.0.preferred)
    }

    /// Waits while the index of the service's ranks is `known`, but not for ever. Returns the groups with their index.
    #[doc(hidden)]
    pub async fn endpoints_after(&self, known: u64, name: &str) -> Result<(Vec<Vec<Endpoint>>, u64), Error> {
        let (found, index) = self.ranked_after((known, WAIT_MAX), name, &Query::default(), "").await?;
        Ok((Endpoint::groups(&found), index))
    }

    pub(super) async fn groups_after(&self, known: u64, name: &str) -> Result<(ChoiceGroups, u64), Error> {
        let query = Query { near: Some("_agent".to_owned()), ..Query::default() };
        let (found, index) = self.ranked_for_calls((known, WAIT_MAX), name, &query, None).await?;
        Ok((ChoiceGroups::new(&found), index))
    }

    /// Chooses one usable instance of a service at random by weight, or `None` if there is none.
    ///
    /// An instance with a warning is chosen only if no preferred instance on a responding host is passing. For the nearest instance, take the first one of
    /// [`Client::resolve`].
    ///
    /// Each call asks the agent. To choose often without that, use [`Client::follow`].
    pub async fn choose(&self, name: &str) -> Result<Option<Endpoint>, Error> {
        let (found, _) = self.groups_after(0, name).await?;
        Ok(found.pick(true, |_| 0).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(id: &str, weight: u32, health: Health) -> Endpoint {
        Endpoint {
            address: "10.0.0.1".to_owned(),
            port: 80,
            node: "n1".to_owned(),
            id: id.to_owned(),
            tags: Vec::new(),
            meta: BTreeMap::new(),
            weight,
            health,
        }
    }

    /// Counts how often each endpoint is chosen, over all draws.
    fn shares(endpoints: &[Endpoint], draws: u64) -> Vec<usize> {
        let mut shares = vec![0; endpoints.len()];
        for draw in 0..draws {
            let chosen = Endpoint::choose_by(endpoints.iter().collect(), draw).expect("there are some");
            shares[endpoints.iter().position(|endpoint| endpoint == chosen).expect("is one of them")] += 1;
        }
        shares
    }

    #[test]
    fn chooses_by_weight_whatever_the_order() {
        let of = |weights: [u32; 3]| {
            let ids = ["near", "middle", "far"].into_iter().zip(weights);
            ids.map(|(id, weight)| endpoint(id, weight, Health::Passing)).collect::<Vec<_>>()
        };
        assert_eq!(shares(&of([1, 1, 1]), 3), [1, 1, 1]);
        assert_eq!(shares(&of([1, 0, 3]), 4), [1, 0, 3]);
        assert_eq!(shares(&of([0, 0, 0]), 3), [1, 1, 1]);
    }

    #[test]
    fn chooses_a_warning_instance_only_if_none_is_passing() {
        let warning = endpoint("a", 1, Health::Warning);
        let both = [warning.clone(), endpoint("b", 1, Health::Passing)];
        assert!((0..64).all(|_| Endpoint::choose(&both) == Some(&both[1])));
        assert_eq!(Endpoint::choose(std::slice::from_ref(&warning)), Some(&warning));
        assert_eq!(Endpoint::choose(&[]), None);
    }
}
