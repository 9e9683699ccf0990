//! Who looks up which service.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The cluster of a lookup that takes the nearest one with instances. Its own cluster comes first.
pub const ANY_CLUSTER: &str = "any";

/// A result, with what it may have missed.
#[derive(Debug, Serialize, Deserialize)]
pub struct CallerReport<T> {
    #[serde(flatten)]
    pub result: T,
    pub since_unix_ms: u64,
    pub at_unix_ms: u64,
    /// The live members, and those that have sent all their rows.
    pub members_asked: usize,
    pub members_answered: usize,
    /// Whether there are no gaps.
    pub complete: bool,
    pub gaps: Vec<CallerGap>,
    /// The gaps in words.
    pub notes: Vec<String>,
    /// What even a complete result cannot rule out. Only a result that finds a service without callers has one.
    pub caveat: Option<String>,
}

/// The lookups of one service by one caller through one interface.
#[derive(Debug, Serialize, Deserialize)]
pub struct ListedCaller {
    pub service: String,
    pub cluster: Option<String>,
    pub node: String,
    pub zone: Option<String>,
    pub interface: String,
    pub address: Option<IpAddr>,
    pub uid: Option<u32>,
    pub user: Option<String>,
    pub program: Option<String>,
    pub parent: Option<String>,
    /// The service that the caller itself provides.
    pub caller_service: Option<String>,
    pub count: u64,
    pub last_unix_ms: u64,
    pub watching: bool,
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
    pub service: String,
    pub registered: bool,
    pub callers: Vec<ListedCaller>,
    pub concentration: Option<ZoneConcentration>,
}

/// A zone that has far more of a service's callers than of its instances.
#[derive(Debug, Serialize, Deserialize)]
pub struct ZoneConcentration {
    pub zone: String,
    pub calling_hosts: usize,
    pub calling_hosts_in_zone: usize,
    pub instances: usize,
    pub instances_in_zone: usize,
    pub text: String,
}

/// The registered services that nobody has looked up, by name.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnusedServices {
    pub unused: Vec<UnusedService>,
    pub used_only_by: Vec<BroadlyUsedService>,
}

/// A service that only broad callers have looked up.
#[derive(Debug, Serialize, Deserialize)]
pub struct BroadlyUsedService {
    #[serde(flatten)]
    pub service: UnusedService,
    pub callers: BTreeSet<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct UnusedService {
    pub service: String,
    pub instances: usize,
    pub nodes: Vec<String>,
}

/// The callers whose last lookup returned nothing, the most insistent first.
#[derive(Debug, Serialize, Deserialize)]
pub struct MissingNames {
    pub missing: Vec<MissingName>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct MissingName {
    #[serde(flatten)]
    pub caller: ListedCaller,
    /// Whether the service has instances now. `None` for another cluster.
    pub registered: Option<bool>,
    /// The command adds this, because it takes long with many names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub did_you_mean: Option<String>,
}

/// Who depends on what.
#[derive(Debug, Serialize, Deserialize)]
pub struct DependencyGraph {
    pub edges: Vec<DependencyEdge>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DependencyEdge {
    /// A service, or the host of callers whose service is unknown.
    pub from: String,
    pub from_host: bool,
    pub service: String,
    pub cluster: Option<String>,
    pub hosts: usize,
    pub interfaces: BTreeSet<String>,
    pub count: u64,
    pub last_unix_ms: u64,
    /// Whether the last lookup of any of these callers returned an instance.
    pub returned: bool,
    /// Whether these callers look up nearly every service.
    pub broad: bool,
}

/// Why callers may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CoverageGapReason {
    NotJoined,
    NoResponse,
    Failed,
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
    pub reason: CoverageGapReason,
    /// The member, the linked cluster or the query.
    pub name: String,
    /// Only lookups before this time may be missing.
    pub until_unix_ms: Option<u64>,
}
