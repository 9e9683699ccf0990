//! An event of the history, and its words for people.
//!
//! The words say what this agent observed, and never what it assumed in order to route. For example, it cannot tell a dead
//! host from a partition, so a member "was marked failed".

use super::format::decode;
use super::planned::{self, EMPTY, MAINTENANCE};
use super::state::explain_health;
use crate::client::Endpoint;
use crate::model::{Health, MemberStatus, ServiceHealth, without_passwords};
use crate::view::{Change, ChangeKind, Check, EventName, Instance, MemberView, Node, View};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shoal_types::InstanceCause;
use shoal_types::api::{HistoryEntry, instance_name};
use std::time::Duration;

const LAST_RESORT: &str = "last-resort";
/// This node has a new generation within one run, as after a move to another cluster.
pub(super) const REJOINED: &str = "rejoined";
/// The reason of a deregistration after the process had failed.
pub(super) const CRASHED: &str = "crashed";
/// The instance is still registered, but may not use its protected name.
pub(super) const HIDDEN: &str = "hidden";
/// The reason of an instance that is registered as critical only because its command is not ready yet.
const STARTING: &str = "starting";
/// The ID prefix of the check that is critical until a command is ready.
const START_CHECK_PREFIX: &str = "_start:";
/// Open ports that an event lists.
const PORTS_MAX: usize = 8;

/// Why the history has a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GapReason {
    Down,
    Crashed,
    CutOff,
    Stalled,
    Overloaded,
    Damaged,
}

/// Each reason with its name and its words.
const GAP_REASONS: [(GapReason, &str, &str); 6] = [
    (GapReason::Down, "down", "this agent was not running, or saved no history"),
    (
        GapReason::Crashed,
        "crashed",
        "the records end without an orderly stop, as after a crash, a power loss or a disk failure",
    ),
    (GapReason::CutOff, "cut-off", "this agent heard from no other member"),
    (GapReason::Stalled, "stalled", "this agent was stalled"),
    (GapReason::Overloaded, "overloaded", "changes arrived faster than this agent could record them"),
    (GapReason::Damaged, "damaged", "the records are damaged, missing or unreadable"),
];

impl GapReason {
    pub(super) fn as_str(self) -> &'static str {
        GAP_REASONS.iter().find(|(reason, ..)| *reason == self).map_or("", |(_, name, _)| name)
    }
}

/// One event as it is stored; see [`super::format`]. A text that does not apply is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HistoryEvent {
    /// The head of the record has it.
    #[serde(skip)]
    pub(super) at_ms: u64,
    #[serde(serialize_with = "write_name", deserialize_with = "read_name")]
    pub(crate) name: EventName,
    pub(super) node: String,
    pub(super) service: String,
    /// The ID of the instance.
    pub(super) id: String,
    pub(super) check: String,
    /// The new status of the check, instance or member.
    pub(super) status: String,
    pub(super) previous: String,
    pub(super) address: String,
    /// One word for programs, such as `standby` or `crashed`.
    pub(super) reason: String,
    /// Users' text, such as the output of a check.
    pub(super) detail: String,
    pub(super) by: String,
    /// The agent learned it after a time without contact, so it may have happened earlier.
    pub(super) is_late: bool,
    /// The end of a gap, or the new time after a step of the clock.
    pub(super) until_ms: Option<u64>,
    /// For an event of a node: the services that ran there, in lower case.
    pub(super) affected: Vec<String>,
}

fn write_name<S: Serializer>(name: &EventName, out: S) -> Result<S::Ok, S::Error> {
    out.serialize_str(name.as_str())
}

fn read_name<'de, D: Deserializer<'de>>(input: D) -> Result<EventName, D::Error> {
    EventName::parse(<&str>::deserialize(input)?)
        .ok_or_else(|| serde::de::Error::custom("an event of a later version"))
}

impl HistoryEvent {
    pub(super) const fn new(name: EventName, at_ms: u64) -> Self {
        Self {
            at_ms,
            name,
            node: String::new(),
            service: String::new(),
            id: String::new(),
            check: String::new(),
            status: String::new(),
            previous: String::new(),
            address: String::new(),
            reason: String::new(),
            detail: String::new(),
            by: String::new(),
            is_late: false,
            until_ms: None,
            affected: Vec::new(),
        }
    }

    /// What to store instead of a check's event during maintenance. Version 0.8.0 reads any reason of a check as the status that it
    /// has while it flaps, so this reason follows the event, where that version ignores it.
    pub(super) fn with_trailing_reason(&self) -> Option<(Self, &str)> {
        if self.check.is_empty() || !self.is_during_maintenance() {
            return None;
        }
        Some((Self { reason: String::new(), ..self.clone() }, &self.reason))
    }

    pub(super) fn decode(payload: &[u8], at_ms: u64) -> Option<Self> {
        let event: Self = decode(payload)?;
        let trailing = if event.check.is_empty() { None } else { decode::<(Self, String)>(payload) };
        Some(match trailing {
            Some((_, reason)) => Self { at_ms, reason, ..event },
            None => Self { at_ms, ..event },
        })
    }

    /// `until_ms` is `None` while the gap lasts.
    pub(super) fn gap(reason: GapReason, from_ms: u64, until_ms: Option<u64>) -> Self {
        let until_ms = until_ms.map(|until| until.max(from_ms));
        Self { reason: reason.as_str().to_owned(), until_ms, ..Self::new(EventName::Gap, from_ms) }
    }

    /// An event if the health of a service in `view` is no longer what it was `before`.
    pub(super) fn of_health(
        service: &str,
        before: Option<ServiceHealth>,
        view: &View,
        at_ms: u64,
    ) -> Option<Self> {
        let health = view.health(service).map(|(health, _)| health);
        let name = match [before, health].map(|health| health.is_some_and(ServiceHealth::is_available)) {
            [true, false] => EventName::ServiceUnavailable,
            [false, true] => EventName::ServiceAvailable,
            // The events of its instances say that a service which nobody could use has come or gone.
            _ if before == health || before.is_none() || health.is_none() => return None,
            _ => EventName::ServiceHealth,
        };
        Some(Self::of_service(name, service, before, view, at_ms))
    }

    /// An event that states the health of a service in `view`.
    pub(super) fn of_service(
        name: EventName,
        service: &str,
        before: Option<ServiceHealth>,
        view: &View,
        at_ms: u64,
    ) -> Self {
        let report = view.health_report(service);
        let health = report.as_ref().map(|report| report.health);
        let [previous, status] = [before, health].map(|it| it.map_or("", ServiceHealth::as_str).to_owned());
        let explained =
            report.filter(|report| report.health != ServiceHealth::Healthy || report.single_writer);
        let detail = explained.map(|report| report.reason).unwrap_or_default();
        let event = Self { service: service.to_owned(), status, previous, detail, ..Self::new(name, at_ms) };
        if planned::explains_health(service, view) {
            Self { reason: MAINTENANCE.to_owned(), ..event }
        } else {
            event.unplanned(view)
        }
    }

    /// `node` is the node of the change, if it is still known. `cause` explains the health of an instance.
    pub(crate) fn of_change(
        name: EventName,
        change: &Change,
        node: Option<&Node>,
        cause: Option<&Check>,
    ) -> Self {
        let mut event = Self::new(name, change.at_unix_ms);
        change.node.as_str().clone_into(&mut event.node);
        match &change.kind {
            ChangeKind::MemberChanged(member) => event.describe_member(member),
            ChangeKind::MemberRemoved(_) => {}
            ChangeKind::InstanceAdded(instance, health) | ChangeKind::InstanceChanged(instance, health) => {
                event.describe_instance(instance, node);
                health.as_str().clone_into(&mut event.status);
                event.detail = cause.map(explain_health).unwrap_or_default();
                // Only a last resort is worse than its worst check.
                if *health == Health::Critical && cause.is_some_and(|check| check.health().is_usable()) {
                    LAST_RESORT.clone_into(&mut event.reason);
                } else if name == EventName::InstanceRegistered
                    && cause.is_some_and(|check| check.record.id().starts_with(START_CHECK_PREFIX))
                {
                    STARTING.clone_into(&mut event.reason);
                }
            }
            ChangeKind::InstanceRemoved(instance) => event.describe_instance(instance, node),
            ChangeKind::CheckChanged { check, previous, .. } => {
                event.describe_check(check, change, node);
                let record = check.record.read();
                check.health().as_str().clone_into(&mut event.status);
                previous.map_or("", |status| status.as_str()).clone_into(&mut event.previous);
                let detail = if check.health() == Health::Maintenance { record.notes } else { record.output };
                // Agents of earlier versions mask less.
                event.detail = without_passwords(detail).into_owned();
            }
            ChangeKind::CheckRemoved { check, health } => {
                event.describe_check(check, change, node);
                if name == EventName::MaintenanceOff && *health == Health::Maintenance {
                    health.as_str().clone_into(&mut event.status);
                }
            }
        }
        event
    }

    fn describe_member(&mut self, MemberView { member, .. }: &MemberView) {
        member.status.as_str().clone_into(&mut self.status);
        self.address = member.addr.to_string();
        // Only an open port shows that the host runs. `Silence::Agent` is also assumed while the ports are being tried.
        if member.status == MemberStatus::Failed
            && let Some(open) = member.open_ports.as_ref().filter(|open| !open.is_empty())
        {
            let ports: Vec<String> = open.keys().take(PORTS_MAX).map(ToString::to_string).collect();
            let more = if open.len() > PORTS_MAX { " and more" } else { "" };
            self.detail = format!("port checks still reached its host on {}{more}", ports.join(", "));
        }
    }

    fn describe_instance(&mut self, instance: &Instance, node: Option<&Node>) {
        let record = instance.record.read();
        (self.service, self.id) = (record.name.to_owned(), record.id.to_owned());
        self.address = match node {
            _ if !record.address.is_empty() => Endpoint::join(record.address, record.port),
            Some(node) => Endpoint::join(
                &instance.record.signed_ip().unwrap_or(node.record.addr.ip()).to_string(),
                record.port,
            ),
            None => String::new(),
        };
    }

    fn describe_check(&mut self, check: &Check, change: &Change, node: Option<&Node>) {
        let instance = check.record.service_id().and_then(|id| node?.instances.get(id));
        let folded = change.service.as_deref().unwrap_or_default();
        let spelled = instance.map(|it| it.record.name()).filter(|name| name.eq_ignore_ascii_case(folded));
        spelled.unwrap_or(folded).clone_into(&mut self.service);
        check.record.service_id().unwrap_or_default().clone_into(&mut self.id);
        check.record.id().clone_into(&mut self.check);
    }

    pub(super) fn prepend_detail(&mut self, text: &str) {
        self.detail =
            if self.detail.is_empty() { text.to_owned() } else { format!("{text}; {}", self.detail) };
    }

    /// What the event is about: an instance, a service or a node. Empty for the history itself.
    pub(crate) fn subject(&self) -> String {
        if self.service.is_empty() { self.node.clone() } else { instance_name(&self.service, &self.id) }
    }

    /// What happened to the subject, without detail and author.
    pub(crate) fn text(&self) -> String {
        let text = self.bare_text();
        if self.is_during_maintenance() { format!("{text} during maintenance") } else { text }
    }

    fn bare_text(&self) -> String {
        let Self { status, check, address, reason, .. } = self;
        let at = if address.is_empty() { String::new() } else { format!(" at {address}") };
        let flaps = match reason.as_str() {
            "" | MAINTENANCE => String::new(),
            reported => format!(" (reported as {reported} while it flaps)"),
        };
        match self.name {
            EventName::MemberJoined => format!("joined{at}"),
            EventName::MemberFound => format!("was already marked {status}"),
            EventName::MemberSilent => "was reported silent".into(),
            EventName::MemberSuspect => "was marked suspect".into(),
            EventName::MemberResponding => "is no longer silent or suspect".into(),
            EventName::MemberFailed => "was marked failed".into(),
            EventName::MemberReturned => "returned".into(),
            EventName::MemberRestarting => "announced a restart".into(),
            EventName::MemberRestarted if reason == REJOINED => {
                "rejoined while its agent kept running".into()
            }
            EventName::MemberRestarted => "restarted".into(),
            EventName::MemberLeft if self.by.is_empty() => "left the cluster, or was forced to leave".into(),
            EventName::MemberLeft => "left the cluster".into(),
            EventName::MemberRemoved => "was removed from the member list".into(),
            EventName::MemberMoved => format!("moved to {address}"),
            EventName::MemberFlapping => "started flapping".into(),
            EventName::MemberStable => "stopped flapping".into(),
            EventName::MemberTags => "changed its tags".into(),
            EventName::MemberVersion => "runs another version".into(),
            EventName::MemberPorts if self.detail.is_empty() => "has no port that is known to be open".into(),
            EventName::MemberPorts => "has open ports".into(),
            EventName::MemberUpdated => "had its member entry updated".into(),
            EventName::InstanceRegistered => format!("registered{at}, {status}"),
            EventName::InstanceFound => format!("was already registered{at}, {status}"),
            EventName::InstanceUpdated => format!("changed its registration{at}, {status}"),
            EventName::InstanceDeregistered if reason == HIDDEN => "was hidden by a [[protect]] rule".into(),
            EventName::InstanceDeregistered if reason == CRASHED => "crashed, and was deregistered".into(),
            EventName::InstanceDeregistered => "deregistered".into(),
            EventName::InstanceWithdrawn => "left the catalog with its node".into(),
            EventName::InstanceHealth if status == "maintenance" => "is in maintenance".into(),
            EventName::InstanceHealth if reason == LAST_RESORT => {
                "became a last resort, returned only while no other instance passes".into()
            }
            EventName::InstanceHealth => format!("became {status}"),
            EventName::InstanceNodeUpdated => "had its node updated".into(),
            EventName::InstanceExcluded => {
                format!(
                    "is no longer returned, because {}",
                    InstanceCause::parse(reason).map_or("", InstanceCause::explanation)
                )
            }
            EventName::InstanceIncluded if reason == InstanceCause::Standby.as_str() => {
                "is now returned: the standby took over".into()
            }
            EventName::InstanceIncluded => "is now returned".into(),
            EventName::ServiceUnavailable | EventName::ServiceAvailable | EventName::ServiceHealth => {
                self.health_text()
            }
            EventName::CheckAdded => format!("check {check} was added, {status}"),
            EventName::CheckPassing if check.starts_with(START_CHECK_PREFIX) => "has started".into(),
            EventName::CheckPassing | EventName::CheckWarning | EventName::CheckCritical => {
                format!("check {check} is {status}{flaps}")
            }
            EventName::CheckStable => format!("check {check} is reported as {status} again"),
            EventName::CheckUpdated => format!("check {check} was redefined"),
            EventName::CheckRemoved => format!("check {check} was removed"),
            EventName::CheckOfAgent => format!("check {check} is {status}"),
            EventName::MaintenanceOn if !self.previous.is_empty() => {
                "stays in maintenance, for another reason".into()
            }
            EventName::MaintenanceOn => "entered maintenance".into(),
            EventName::MaintenanceOff if !status.is_empty() => {
                "left its own maintenance, but its node is still in maintenance".into()
            }
            EventName::MaintenanceOff => "left maintenance".into(),
            EventName::RemoteDrainOn => "got a remote drain".into(),
            EventName::RemoteDrainOff => "had a remote drain ended".into(),
            EventName::AgentStarted => "agent started".into(),
            EventName::AgentStopped => "agent stopped".into(),
            EventName::ClockStepped => self.clock_text(),
            EventName::Gap => self.gap_text(),
            EventName::HistoryBegins => "the history of this agent begins here".into(),
            EventName::HistoryTruncated => "earlier events exceed the limit, and are not shown".into(),
        }
    }

    /// Like [`Self::text`], for "each of" several subjects. The subjects have different checks and addresses.
    pub(super) fn text_of_many(&self) -> String {
        let text = self.text();
        match text.strip_prefix(&format!("check {} ", self.check)) {
            Some(rest) => format!("has a check that {rest}"),
            None if self.name == EventName::MemberMoved => "moved to another address".to_owned(),
            None => text,
        }
    }

    fn health_text(&self) -> String {
        match ServiceHealth::parse(&self.status) {
            Some(ServiceHealth::Vanished) => "has vanished".into(),
            Some(health) => format!("is {health}"),
            None if self.reason == EMPTY => "has no instance left".into(),
            // Versions before 0.4.0 recorded no health.
            None if self.name == EventName::ServiceUnavailable => "has no usable instance".into(),
            None => "has a usable instance".into(),
        }
    }

    fn clock_text(&self) -> String {
        let until = self.until_ms.unwrap_or(self.at_ms);
        let length = length_text(until.abs_diff(self.at_ms));
        if until < self.at_ms {
            format!("the clock was set back by {length}")
        } else {
            format!("the clock was set forward by {length}, or the host was suspended")
        }
    }

    fn gap_text(&self) -> String {
        let why = GAP_REASONS
            .iter()
            .find(|(_, name, _)| *name == self.reason)
            .map_or(self.reason.as_str(), |(.., words)| words);
        match self.until_ms {
            Some(until) => format!("gap of {}: {why}", length_text(until.saturating_sub(self.at_ms))),
            None => format!("gap until now: {why}"),
        }
    }
}

/// A duration with the precision that a reader needs: `850ms`, `42s`, `1h5m`.
pub(super) fn length_text(ms: u64) -> String {
    let unit = match ms {
        0..1_000 => 1,
        1_000..3_600_000 => 1_000,
        _ => 60_000,
    };
    crate::client::format_duration(Duration::from_millis(ms / unit * unit))
}

impl From<HistoryEvent> for HistoryEntry {
    fn from(event: HistoryEvent) -> Self {
        let given = |text: String| (!text.is_empty()).then_some(text);
        Self {
            at: super::when::rfc_3339(event.at_ms),
            at_unix_ms: event.at_ms,
            event: event.name.as_str().to_owned(),
            subject: event.subject(),
            text: event.text(),
            node: given(event.node),
            service: given(event.service),
            id: given(event.id),
            check: given(event.check),
            status: given(event.status),
            previous: given(event.previous),
            address: given(event.address),
            reason: given(event.reason),
            // Files of earlier versions are masked less.
            detail: given(without_passwords(&event.detail).into_owned()),
            by: given(event.by),
            late: event.is_late,
            until_unix_ms: event.until_ms,
            count: 1,
        }
    }
}
