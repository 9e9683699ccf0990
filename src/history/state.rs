//! The state of an instance with its routing, as the history stores it and as all views show it.

use super::event::{HistoryEntry, HistoryEvent};
use crate::client::Endpoint;
use crate::model::{Health, PortTrouble, ServiceHealth, ServiceLocality, shorten_output, without_passwords};
use crate::view::{Check, EventName, Instance, Node, RoutedInstance};
use serde::{Deserialize, Serialize};

/// Bytes of a check's output in the state of an instance. The event of the check has more.
const DETAIL_BYTES_MAX: usize = 600;

/// One instance at one time; see [`super::format`]. A text that does not apply is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InstanceState {
    pub(super) service: String,
    pub(crate) node: String,
    pub(super) id: String,
    pub(super) address: String,
    pub(super) port: u16,
    pub(crate) tags: Vec<String>,
    pub(super) status: String,
    /// Why lookups do not return it.
    pub(super) exclusion: String,
    /// Why it is not passing, or why it is in use without its agent.
    pub(super) detail: String,
    pub(super) region: String,
    pub(super) zone: String,
    pub(super) priority: u16,
    pub(super) weight: u16,
}

impl From<&RoutedInstance> for InstanceState {
    fn from(routed: &RoutedInstance) -> Self {
        let RoutedInstance { node, instance, .. } = routed;
        let record = instance.record.read();
        let ServiceLocality { region, zone } = ServiceLocality::of_instance(&instance.record, &node.record);
        Self {
            service: record.name.to_owned(),
            node: node.record.name.as_str().to_owned(),
            id: record.id.to_owned(),
            address: if record.address.is_empty() {
                node.record.addr.ip().to_string()
            } else {
                record.address.to_owned()
            },
            port: record.port,
            tags: instance.record.tags().map(str::to_owned).collect(),
            status: routed.health.as_str().to_owned(),
            exclusion: routed.exclusion.unwrap_or_default().to_owned(),
            detail: node.cause_for(instance).map(explain_health).unwrap_or_default(),
            region,
            zone,
            priority: instance.record.priority(),
            weight: routed.weight,
        }
    }
}

/// A lower-case service with the name of its health, which is empty once the service is forgotten, and whether it has a
/// single writer.
pub(super) type HealthRecord = (String, String, bool);

/// The lower-case service, the lower-case node and the ID.
pub(super) type InstanceKey = (String, String, String);

pub(super) fn instance_key(service: &str, node: &str, id: &str) -> InstanceKey {
    (service.to_lowercase(), node.to_lowercase(), id.to_owned())
}

impl InstanceState {
    pub(super) fn key(&self) -> InstanceKey {
        instance_key(&self.service, &self.node, &self.id)
    }

    /// An event about this instance in this state.
    pub(super) fn event(&self, name: EventName, at_ms: u64) -> HistoryEvent {
        HistoryEvent {
            node: self.node.clone(),
            service: self.service.clone(),
            id: self.id.clone(),
            status: self.status.clone(),
            address: Endpoint::join(&self.address, self.port),
            detail: self.detail.clone(),
            ..HistoryEvent::new(name, at_ms)
        }
    }
}

/// The check that decides the health of an instance, in a few words.
pub(super) fn explain_health(check: &Check) -> String {
    let record = check.record.read();
    let why = shorten_output(
        &without_passwords(if check.health() == Health::Maintenance { record.notes } else { record.output }),
        DETAIL_BYTES_MAX,
    );
    match check.health() {
        Health::Maintenance if record.service_id.is_none() => format!("whole node: {why}"),
        Health::Maintenance => why,
        _ if why.is_empty() => format!("check {} has no output", record.id),
        _ => why,
    }
}

/// Completes "it is not returned, because".
pub(crate) fn explain_exclusion(reason: &str) -> &str {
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

/// Whether callers on the agent's host get an instance, and what that depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Routing {
    pub(crate) returned: bool,
    /// One word for why it is not returned.
    pub(crate) left_out: Option<String>,
    /// The same for people.
    pub(crate) why: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) zone: Option<String>,
    pub(crate) priority: u16,
    /// What the last port check found. The history does not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_check: Option<PortFinding>,
}

/// The result of an instance's last port check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PortFinding {
    Open,
    Mute,
    Hung,
    Closed,
    Abandoned,
    /// A later version has more words.
    #[serde(other)]
    Unknown,
}

impl PortFinding {
    pub(crate) fn of(node: &Node, instance: &Instance) -> Option<Self> {
        match node.port_trouble(instance) {
            Some(PortTrouble::Mute) => Some(Self::Mute),
            Some(PortTrouble::Hung) => Some(Self::Hung),
            Some(PortTrouble::Closed) => Some(Self::Closed),
            Some(PortTrouble::Abandoned) => Some(Self::Abandoned),
            None => (!node.substitute(instance)?.is_held).then_some(Self::Open),
        }
    }

    /// `None` for an open port, which the output of `serfHealth` describes.
    pub(crate) const fn problem(self) -> Option<&'static str> {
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
    pub(crate) fn new(node: &Node, instance: &Instance, exclusion: Option<&str>) -> Self {
        let locality = ServiceLocality::of_instance(&instance.record, &node.record);
        Self::of_parts(exclusion, locality, instance.record.priority())
    }

    fn of_parts(
        exclusion: Option<&str>,
        ServiceLocality { region, zone }: ServiceLocality,
        priority: u16,
    ) -> Self {
        Self {
            port_check: None,
            returned: exclusion.is_none(),
            left_out: exclusion.map(str::to_owned),
            why: exclusion.map(|reason| explain_exclusion(reason).to_owned()),
            region: (!region.is_empty()).then_some(region),
            zone: (!zone.is_empty()).then_some(zone),
            priority,
        }
    }

    /// The zone, or else the region.
    pub(crate) fn place(&self) -> Option<&str> {
        self.zone.as_deref().or(self.region.as_deref())
    }

    /// Such as `not returned: its node is silent (zone b, priority 1)`.
    pub(crate) fn summary(&self) -> String {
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

/// An instance in `/v1/shoal/routing`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RoutingRow {
    pub(crate) node: String,
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) address: String,
    pub(crate) port: u16,
    pub(crate) tags: Vec<String>,
    pub(crate) weight: u16,
    pub(crate) status: String,
    /// Why it is not passing, or why it is in use without its agent.
    pub(crate) reason: Option<String>,
    /// The history does not record it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) last_resort: bool,
    #[serde(flatten)]
    pub(crate) routing: Routing,
}

impl From<InstanceState> for RoutingRow {
    fn from(state: InstanceState) -> Self {
        let InstanceState { service, node, id, address, port, tags, status, weight, region, zone, .. } =
            state;
        let exclusion = Some(state.exclusion.as_str()).filter(|reason| !reason.is_empty());
        let routing = Routing::of_parts(exclusion, ServiceLocality { region, zone }, state.priority);
        let reason = Some(without_passwords(&state.detail).into_owned()).filter(|detail| !detail.is_empty());
        Self { node, id, service, address, port, tags, weight, status, reason, last_resort: false, routing }
    }
}

/// The response of `/v1/shoal/history/instances`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PastInstances {
    pub(crate) at_unix_ms: u64,
    /// `None` if the history does not cover that time.
    pub(crate) instances: Option<Vec<RoutingRow>>,
    /// Absent if the service did not exist, or if a version before 0.4.0 has recorded that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) health: Option<ServiceHealth>,
    /// Absent unless the service had that option.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) single_writer: bool,
    /// Why it does not: `too-old`, `gap`, `damaged` or `too-large`.
    pub(crate) not_covered: Option<String>,
    /// For `too-old`.
    pub(crate) begins_unix_ms: Option<u64>,
    /// The gap at that time. An agent that was only cut off still has instances.
    pub(crate) gap: Option<HistoryEntry>,
}
