//! What lookups return, now and in the past.

use super::ServiceHealth;
use serde::{Deserialize, Serialize};

/// Whether callers on the agent's host get an instance, and what that depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    pub returned: bool,
    /// One word for why it is not returned.
    pub left_out: Option<String>,
    /// The same for people.
    pub why: Option<String>,
    pub region: Option<String>,
    pub zone: Option<String>,
    pub priority: u16,
    /// What the last port check found. The history does not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_check: Option<PortFinding>,
}

/// The result of an instance's last port check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortFinding {
    Open,
    Mute,
    Hung,
    Closed,
    Abandoned,
    /// A later version has more words.
    #[serde(other)]
    Unknown,
}

/// An instance in `/v1/shoal/routing`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutingRow {
    pub node: String,
    pub id: String,
    pub service: String,
    pub address: String,
    pub port: u16,
    pub tags: Vec<String>,
    pub weight: u16,
    pub status: String,
    /// Why it is not passing, or why it is in use without its agent.
    pub reason: Option<String>,
    /// The history does not record it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_resort: bool,
    #[serde(flatten)]
    pub routing: Routing,
}

/// The response of `/v1/shoal/history/instances`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PastInstances {
    pub at_unix_ms: u64,
    /// `None` if the history does not cover that time.
    pub instances: Option<Vec<RoutingRow>>,
    /// Absent if the service did not exist, or if a version before 0.4.0 has recorded that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<ServiceHealth>,
    /// Absent unless the service had that option.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_writer: bool,
    /// Why it does not: `too-old`, `gap`, `damaged` or `too-large`.
    pub not_covered: Option<String>,
    /// For `too-old`.
    pub begins_unix_ms: Option<u64>,
    /// The gap at that time. An agent that was only cut off still has instances.
    pub gap: Option<HistoryEntry>,
}

/// An event, or several that are folded into one line, as the API and `shoal history` write it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryEntry {
    pub at: String,
    pub at_unix_ms: u64,
    pub event: String,
    pub subject: String,
    pub text: String,
    pub node: Option<String>,
    pub service: Option<String>,
    pub id: Option<String>,
    pub check: Option<String>,
    pub status: Option<String>,
    pub previous: Option<String>,
    pub address: Option<String>,
    pub reason: Option<String>,
    pub detail: Option<String>,
    pub by: Option<String>,
    pub late: bool,
    pub until_unix_ms: Option<u64>,
    /// The number of events that it stands for.
    pub count: usize,
}

impl PortFinding {
    /// `None` for an open port, which the output of `serfHealth` describes.
    pub const fn problem(self) -> Option<&'static str> {
        match self {
            Self::Mute => Some("port check: connected, but the server has not responded yet"),
            Self::Hung => Some("port check: connected, but the server hangs"),
            Self::Closed => Some("port check: closed or unreachable"),
            Self::Abandoned => Some("port check: failed, and not repeated until the agent returns"),
            Self::Open | Self::Unknown => None,
        }
    }
}

impl Routing {
    /// The zone, or else the region.
    pub fn place(&self) -> Option<&str> {
        self.zone.as_deref().or(self.region.as_deref())
    }

    /// Such as `not returned: its node is silent (zone b, priority 1)`.
    pub fn summary(&self) -> String {
        let verdict =
            self.why.as_ref().map_or_else(|| "returned".to_owned(), |why| format!("not returned: {why}"));
        let place = self
            .zone
            .iter()
            .map(|zone| format!("zone {zone}"))
            .chain(self.region.iter().map(|it| format!("region {it}")));
        let facts: Vec<String> =
            place.chain((self.priority > 0).then(|| format!("priority {}", self.priority))).collect();
        if facts.is_empty() { verdict } else { format!("{verdict} ({})", facts.join(", ")) }
    }
}

/// The service, and the ID unless that says the same.
pub fn instance_name(service: &str, id: &str) -> String {
    if id.is_empty() || id.eq_ignore_ascii_case(service) {
        service.to_owned()
    } else {
        format!("{service}/{id}")
    }
}

/// Completes "it is not returned, because".
pub fn explain_exclusion(reason: &str) -> &str {
    match reason {
        "critical" => "it is critical",
        "warning" => "it has a warning, and the lookup asks for passing instances",
        "maintenance" => "it is in maintenance",
        "standby" => "it is a standby, and an instance with a lower priority number is usable",
        "silent" => "its node is silent",
        "flapping" => "its node is flapping",
        "unchecked" => "its agent is down, so nothing checks its health",
        "loopback" => "its address is on loopback, so only its own host can reach it",
        "zone" => "lookups from this host prefer another zone",
        "unhealthy" => "it is not usable",
        "overflow" => {
            "this zone has too few passing instances for all its hosts, so this host is sent elsewhere"
        }
        other => other,
    }
}
