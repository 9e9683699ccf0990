//! What questions need to know of a cluster.

use crate::model::{PRIORITY_KEY, ServiceDefinition};
use crate::{NodeSpec, Scenario};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// About this many hosts at most get callers, if the description has none.
const CALLERS_MAX: usize = 30;
/// Largest number of zones that get callers of their own. A file has at most 64 `[[callers]]`.
const ZONES_MAX: usize = 30;
/// Requests a second of these callers together.
const RATE: u32 = 1_000;

pub(super) struct ClusterOutline<'a> {
    pub(super) hosts: &'a [NodeSpec],
    /// The service whose callers the answers are about; `None` if no host has one.
    pub(super) service: Option<&'a str>,
    /// The services that the description has callers for.
    called: BTreeSet<&'a str>,
    /// Requests a second of all callers, including those that a question adds.
    pub(super) rate: f64,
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
            called: description.callers.iter().map(|it| it.service.as_str()).collect(),
            rate: description.callers.iter().map(|it| it.per_s).sum(),
            latency: latency.unwrap_or_default(),
        };
        let services = outline.services();
        if service.is_some_and(|service| !services.contains_key(service)) {
            let known: Vec<&str> = services.into_keys().take(8).collect();
            if known.is_empty() {
                return Err("a cluster with a service".to_owned());
            }
            return Err(format!("a service of the cluster, such as {}", known.join(", ")));
        }
        let common = services.iter().rev().max_by_key(|(_, hosts)| hosts.len()).map(|(name, _)| *name);
        outline.service = service.or(description.callers.first().map(|it| it.service.as_str())).or(common);
        if outline.service.is_some_and(|it| !outline.called.contains(it)) {
            outline.rate += f64::from(RATE);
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

    /// The hosts that get the requests while nothing has failed: those of the primaries, or all if there is no service.
    pub(super) fn primaries(&self) -> Vec<&'a str> {
        let priority = |it: &ServiceDefinition| it.service.meta.get(PRIORITY_KEY)?.parse::<u16>().ok();
        let instances = self.hosts.iter().flat_map(|host| host.services.iter().map(move |it| (host, it)));
        let called = instances.filter(|(_, it)| Some(it.service.name.as_str()) == self.service);
        let ranked: BTreeSet<_> =
            called.map(|(host, it)| (priority(it).unwrap_or(0), host.name.as_str())).collect();
        let Some(&(best, _)) = ranked.first() else { return self.names() };
        ranked.into_iter().filter(|(priority, _)| *priority == best).map(|(_, host)| host).collect()
    }

    /// The services whose calls the figures count, in words; `None` if there are none.
    pub(super) fn called(&self) -> Option<String> {
        let mut all = self.called.clone();
        all.insert(self.service?);
        Some(match Vec::from_iter(all)[..] {
            [service] => service.to_owned(),
            [first, second] => format!("{first} and {second}"),
            ref all => format!("{} services", all.len()),
        })
    }

    /// A sentence about the callers that a question adds; empty if there are none.
    pub(super) fn assumption(&self) -> String {
        let service = self.service.filter(|it| !self.called.contains(it));
        let text = |service| {
            format!(
                "The file has no callers of {service}, so 1,000 calls a second without retries are assumed."
            )
        };
        service.map(text).unwrap_or_default()
    }

    /// The `[[callers]]` that a question adds: each zone sends its share of the requests, from all of its hosts or a
    /// sample of them.
    pub(super) fn added_callers(&self) -> String {
        let Some(service) = self.service.filter(|it| !self.called.contains(it)) else { return String::new() };
        let mut zones: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
        for host in self.hosts {
            zones.entry(host.tags.get("zone")).or_default().push(host.name.as_str());
        }
        let mut zones: Vec<Vec<&str>> = zones.into_values().collect();
        if zones.len() > ZONES_MAX {
            zones = vec![zones.concat()];
        }
        let table = |hosts: &Vec<&str>| {
            let count = (CALLERS_MAX * hosts.len()).div_ceil(self.hosts.len()).min(hosts.len());
            let sample = list((0..count).map(|n| hosts[(2 * n + 1) * hosts.len() / (2 * count)]));
            let rate = f64::from(RATE) * hosts.len() as f64 / self.hosts.len() as f64;
            format!(
                "\n[[callers]]\nservice = {}\nnodes = {sample}\nrate = {rate:.3}\n",
                crate::file::quoted(service)
            )
        };
        zones.iter().map(table).collect()
    }
}

/// Names as a TOML list.
pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    // The word alone selects all hosts.
    let names = names.into_iter().map(|name| if name == "all" { "all#1" } else { name });
    format!("[{}]", names.map(crate::file::quoted).collect::<Vec<_>>().join(", "))
}
