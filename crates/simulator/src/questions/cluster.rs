//! What questions need to know of a cluster.

use crate::{NodeSpec, Scenario};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Largest number of hosts that get callers, if the description has none.
const CALLERS_MAX: usize = 12;
/// Requests a second of these callers together.
const RATE: u32 = 1_000;

pub(super) struct ClusterOutline<'a> {
    pub(super) hosts: &'a [NodeSpec],
    /// The service whose callers the answers are about; `None` if no host has one.
    pub(super) service: Option<&'a str>,
    /// The names of the hosts with callers.
    callers: BTreeSet<&'a str>,
    /// Whether the description lacks callers of `service`.
    adds_callers: bool,
    /// The longest mean latency between two hosts.
    pub(super) latency: Duration,
}

impl<'a> ClusterOutline<'a> {
    /// Without `service`, it is the first one with callers, or else the one on most hosts.
    pub(super) fn of(description: &'a Scenario, service: Option<&'a str>) -> Result<Self, String> {
        let hosts = description.nodes.as_slice();
        if hosts.len() < 3 {
            return Err(format!("a cluster of at least 3 hosts, not {}", hosts.len()));
        }
        let latencies = description.latencies.iter().map(|it| it.latency);
        let latency = latencies.chain([description.conditions.latency]).map(|it| it.mean()).max();
        let mut outline = Self {
            hosts,
            service,
            callers: BTreeSet::new(),
            adds_callers: false,
            latency: latency.unwrap_or_default(),
        };
        let services = outline.services();
        if service.is_some_and(|service| !services.contains_key(service)) {
            let known: Vec<&str> = services.into_keys().take(8).collect();
            return Err(format!("a service of the cluster, such as {}", known.join(", ")));
        }
        let common = services.iter().rev().max_by_key(|(_, hosts)| hosts.len()).map(|(name, _)| *name);
        outline.service = service.or(description.callers.first().map(|it| it.service.as_str())).or(common);
        let called = description.callers.iter().filter(|it| Some(it.service.as_str()) == outline.service);
        outline.callers = called.flat_map(|it| &it.hosts).map(|it| hosts[it.index()].name.as_str()).collect();
        if outline.callers.is_empty() && outline.service.is_some() {
            // Each zone gets its share.
            let mut by_zone: Vec<&NodeSpec> = hosts.iter().collect();
            by_zone.sort_by_key(|host| host.tags.get("zone"));
            let count = (hosts.len() / 4).clamp(1, CALLERS_MAX);
            let spread = (0..count).map(|n| by_zone[(2 * n + 1) * hosts.len() / (2 * count)].name.as_str());
            (outline.callers, outline.adds_callers) = (spread.collect(), true);
        }
        Ok(outline)
    }

    /// The names of the hosts of each service.
    pub(super) fn services(&self) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut all: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for host in self.hosts {
            for instance in &host.services {
                all.entry(instance.service.name.as_str()).or_default().insert(host.name.as_str());
            }
        }
        all
    }

    /// The names of the hosts with each value of a tag.
    pub(super) fn by_tag(&self, key: &str) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut all: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for host in self.hosts {
            if let Some(value) = host.tags.get(key) {
                all.entry(value).or_default().push(host.name.as_str());
            }
        }
        all
    }

    pub(super) fn names(&self) -> Vec<&'a str> {
        self.hosts.iter().map(|host| host.name.as_str()).collect()
    }

    /// The hosts of the called service, or all if there is none.
    pub(super) fn serving(&self) -> Vec<&'a str> {
        let hosts = self.service.and_then(|service| self.services().remove(service));
        hosts.map_or_else(|| self.names(), |hosts| hosts.into_iter().collect())
    }

    /// Leaves out the hosts with callers, unless fewer than `count` would remain. Their own calls would fail with them.
    pub(super) fn without_callers(&self, hosts: Vec<&'a str>, count: usize) -> Vec<&'a str> {
        let others: Vec<&str> = hosts.iter().copied().filter(|host| !self.callers.contains(host)).collect();
        if others.len() >= count { others } else { hosts }
    }

    /// The `[[callers]]` that a question adds.
    pub(super) fn added_callers(&self) -> String {
        let Some(service) = self.service.filter(|_| self.adds_callers) else { return String::new() };
        let hosts = list(self.callers.iter().copied());
        format!("\n[[callers]]\nservice = {}\nnodes = {hosts}\nrate = {RATE}\n", crate::file::quoted(service))
    }
}

/// Names as a TOML list.
pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", names.into_iter().map(crate::file::quoted).collect::<Vec<_>>().join(", "))
}
