//! The state of an instance with its routing, as the history stores it and as all views show it.

use super::event::HistoryEvent;
use super::format::decode;
use crate::client::Endpoint;
use crate::model::{Health, InstanceCause, PortTrouble, ServiceLocality, shorten_output, without_passwords};
use crate::view::{Check, EventName, Instance, Node, RoutedInstance};
use serde::{Deserialize, Serialize};
use shoal_types::api::{PortFinding, Routing, RoutingRow};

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
    /// The cause of its verdict, which versions before 0.8.0 did not record. See [`Self::payload`].
    #[serde(skip)]
    pub(super) cause: Option<InstanceCause>,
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
            exclusion: routed.exclusion.map_or("", InstanceCause::as_str).to_owned(),
            detail: node.cause_for(instance).map(explain_health).unwrap_or_default(),
            region,
            zone,
            priority: instance.record.priority(),
            weight: routed.weight,
            cause: routed.cause,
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
    pub(super) fn payload(&self) -> impl Serialize {
        (self, self.cause.map_or("", InstanceCause::as_str))
    }

    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        match decode::<(Self, String)>(payload) {
            Some((state, cause)) => Some(Self { cause: InstanceCause::parse(&cause), ..state }),
            None => decode(payload),
        }
    }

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

pub(crate) fn port_finding(node: &Node, instance: &Instance) -> Option<PortFinding> {
    match node.port_trouble(instance) {
        Some(PortTrouble::Mute) => Some(PortFinding::Mute),
        Some(PortTrouble::Hung) => Some(PortFinding::Hung),
        Some(PortTrouble::Closed) => Some(PortFinding::Closed),
        Some(PortTrouble::Abandoned) => Some(PortFinding::Abandoned),
        None => node.substitute(instance)?.last_resort.is_none().then_some(PortFinding::Open),
    }
}

/// Completes `routing` with the place of the instance.
pub(crate) fn routing_of(node: &Node, instance: &Instance, routing: Routing) -> Routing {
    let locality = ServiceLocality::of_instance(&instance.record, &node.record);
    with_place(routing, locality, instance.record.priority())
}

fn with_place(routing: Routing, ServiceLocality { region, zone }: ServiceLocality, priority: u16) -> Routing {
    Routing {
        region: (!region.is_empty()).then_some(region),
        zone: (!zone.is_empty()).then_some(zone),
        priority,
        ..routing
    }
}

impl From<InstanceState> for RoutingRow {
    fn from(state: InstanceState) -> Self {
        let InstanceState { service, node, id, address, port, tags, weight, region, zone, .. } = state;
        let routing = Routing::new(InstanceCause::parse(&state.exclusion), state.cause);
        let routing = with_place(routing, ServiceLocality { region, zone }, state.priority);
        let status = Health::parse(&state.status).unwrap_or_default();
        let reason = Some(without_passwords(&state.detail).into_owned()).filter(|detail| !detail.is_empty());
        Self { node, id, service, address, port, tags, weight, status, reason, last_resort: false, routing }
    }
}
