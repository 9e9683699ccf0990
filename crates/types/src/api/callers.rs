//! Who looks up which service.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The cluster of a lookup that takes the nearest one with instances. Its own cluster comes first.
pub const ANY_CLUSTER: &str = "any";

/// A report on callers, with what it may have missed. The endpoint determines which optional fields it has.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallerReport<T> {
    #[serde(flatten)]
    pub result: T,
    /// The start of the reported period.
    pub since_unix_ms: u64,
    /// The end of the reported period.
    pub at_unix_ms: u64,
    /// How many live members were asked.
    pub members_asked: usize,
    /// How many members responded in full.
    pub members_answered: usize,
    /// Whether `gaps` is empty.
    pub complete: bool,
    /// Where callers may be missing.
    pub gaps: Vec<CallerGap>,
    /// Descriptions of the gaps.
    pub notes: Vec<String>,
    /// Who might still use a service with no recorded callers. Only a report that finds such a service has a caveat.
    pub caveat: Option<String>,
}

/// The lookups of one service by one caller through one interface.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedCaller {
    /// The requested name, in lower case.
    pub service: String,
    /// The requested linked cluster, or `any`.
    pub cluster: Option<String>,
    /// The node that served the lookup.
    pub node: String,
    /// That node's zone.
    pub zone: Option<String>,
    /// `dns`, `http`, `watch`, `xds`, `template`, `alias` or `proxy`.
    pub interface: String,
    /// The address of a TCP or DNS caller.
    pub address: Option<IpAddr>,
    /// The user ID of a socket caller.
    pub uid: Option<u32>,
    /// The user name of a socket caller, [if known](operations/callers.md#callers).
    pub user: Option<String>,
    /// The program of a socket caller, if known.
    pub program: Option<String>,
    /// The parent of that program, if known. For a proxy, `names` or its address.
    pub parent: Option<String>,
    /// The service that the caller itself provides.
    pub caller_service: Option<String>,
    /// The number of lookups, or of a proxy's attempts to connect.
    pub count: u64,
    /// The time of the last lookup.
    pub last_unix_ms: u64,
    /// Whether a watch, subscription, template or connection is open.
    pub watching: bool,
    /// Whether the last lookup returned an instance.
    pub returned: bool,
    /// Whether it looks up nearly every service.
    #[serde(skip)]
    pub is_broad: bool,
}

impl ListedCaller {
    pub fn asks_own_cluster(&self) -> bool {
        self.cluster.as_deref().is_none_or(|cluster| cluster == ANY_CLUSTER)
    }

    /// The program and its user, or the address.
    pub fn who(&self) -> String {
        let user = self.user.clone().or_else(|| self.uid.map(|uid| format!("uid {uid}")));
        if self.interface == "proxy" {
            let owner = user.or_else(|| self.address.map(|address| address.to_string())).unwrap_or_default();
            return format!(
                "{} ({owner})",
                super::describe_proxy(self.parent.as_deref().unwrap_or_default())
            );
        }
        match (self.address, user, &self.program) {
            (Some(address), ..) => address.to_string(),
            (None, Some(user), Some(program)) => {
                let parent = self.parent.as_ref().map(|parent| format!(" from {parent}")).unwrap_or_default();
                format!("{program}{parent} ({user})")
            }
            (None, Some(user), None) => format!("? ({user})"),
            (None, None, _) if self.interface == "alias" => "an alias check".to_owned(),
            (None, None, _) => "?".to_owned(),
        }
    }

    pub fn who_and_where(&self) -> String {
        format!("{} on {}", self.caller_service.clone().unwrap_or_else(|| self.who()), self.node)
    }
}

/// The callers of one service, newest first.
#[derive(Debug, Serialize, Deserialize)]
pub struct ServiceCallers {
    /// The requested service.
    pub service: String,
    /// Whether the requested service has instances.
    pub registered: bool,
    /// The requested service's callers, newest first.
    pub callers: Vec<ListedCaller>,
    /// Only in a report on one service: a zone that has too many of its callers.
    pub concentration: Option<ZoneConcentration>,
    /// The [connections](operations/callers.md#connections) of proxies to each instance. Empty if no proxy has used the service.
    #[serde(default)]
    pub connections: Vec<super::ListedConnections>,
}

/// A zone that has far more of a service's callers than of its instances.
#[derive(Debug, Serialize, Deserialize)]
pub struct ZoneConcentration {
    /// The zone's name.
    pub zone: String,
    /// The number of hosts that look up the service.
    pub calling_hosts: usize,
    /// How many of those hosts are in the zone.
    pub calling_hosts_in_zone: usize,
    /// The number of the service's usable instances, excluding standbys.
    pub instances: usize,
    /// How many of those instances are in the zone.
    pub instances_in_zone: usize,
    /// A summary with advice.
    pub text: String,
}

/// The registered services that nobody has looked up, by name.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnusedServices {
    /// The registered services that nobody has looked up, sorted by name.
    pub unused: Vec<UnusedService>,
    /// The services that only [load balancers and monitors](operations/callers.md#load-balancers-and-monitors) look up.
    pub used_only_by: Vec<BroadlyUsedService>,
}

/// A service that only broad callers have looked up.
#[derive(Debug, Serialize, Deserialize)]
pub struct BroadlyUsedService {
    #[serde(flatten)]
    pub service: UnusedService,
    /// Those load balancers and monitors.
    pub callers: BTreeSet<String>,
}

/// A registered service that no application has looked up.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnusedService {
    /// The service's name.
    pub service: String,
    /// The number of instances.
    pub instances: usize,
    /// The nodes that have an instance.
    pub nodes: Vec<String>,
}

/// The callers whose last lookup returned nothing, the most insistent first.
#[derive(Debug, Serialize, Deserialize)]
pub struct MissingNames {
    /// The callers whose last lookup returned nothing, the most frequent first.
    pub missing: Vec<MissingName>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MissingName {
    #[serde(flatten)]
    pub caller: ListedCaller,
    /// Only in `missing`: whether the service has instances now. `None` for lookups in a linked cluster.
    pub registered: Option<bool>,
    /// A similar name that is registered. Only `shoal callers` adds it.
    ///
    /// The agent does not, because the search takes long with many names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub did_you_mean: Option<String>,
}

/// Who depends on what.
#[derive(Debug, Serialize, Deserialize)]
pub struct DependencyGraph {
    /// Who depends on which service.
    pub edges: Vec<DependencyEdge>,
}

/// The lookups of one service by another service or by a host.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DependencyEdge {
    /// The calling service, or the calling host if the caller's service is unknown.
    pub from: String,
    /// Whether `from` is a host.
    pub from_host: bool,
    /// The requested service.
    pub service: String,
    /// The requested linked cluster.
    pub cluster: Option<String>,
    /// The number of calling hosts.
    pub hosts: usize,
    /// The interfaces that the callers use.
    pub interfaces: BTreeSet<String>,
    /// The number of lookups.
    pub count: u64,
    /// The time of the last lookup.
    pub last_unix_ms: u64,
    /// Whether any caller's last lookup returned an instance.
    pub returned: bool,
    /// Whether the callers look up nearly every service.
    pub broad: bool,
}

/// Why callers may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CoverageGapReason {
    NotJoined,
    NoResponse,
    Failed,
    InMaintenance,
    NotRecording,
    Truncated,
    DroppedEntries,
    ShortMemory,
    Left,
    Consul,
    LinkedCluster,
    PreparedQuery,
    /// One that an agent of another version reports.
    #[serde(other)]
    Other,
}

/// A member or a cluster whose callers may be missing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallerGap {
    /// [Why callers may be missing](operations/callers.md#incomplete-results).
    pub reason: CoverageGapReason,
    /// The member, the linked cluster or the query.
    pub name: String,
    /// If set, the gap affects only lookups before this time.
    pub until_unix_ms: Option<u64>,
}
