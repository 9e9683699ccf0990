//! What lookups return, now and in the past.

use super::ServiceHealth;
use crate::{Health, InstanceCause, Usability};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Whether callers on the agent's host get an instance, and what that depends on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    /// Whether lookups on this host return the instance.
    pub returned: bool,
    /// `None` if the instance is returned. Otherwise its `status` if that is `critical` or `maintenance`, or else the
    /// `cause`.
    pub left_out: Option<InstanceCause>,
    /// The `cause` as a sentence, if the instance is not returned.
    pub why: Option<String>,
    /// Whether lookups may return the instance.
    pub verdict: Usability,
    /// The [one reason](reference/service-health.md#verdicts) why the instance is not returned, or else what is wrong
    /// with it.
    pub cause: Option<InstanceCause>,
    /// The `cause` in a few words for people, followed by any problem that the cause hides, as in
    /// `on standby with a warning`.
    pub label: Option<String>,
    /// Whether the instance needs attention.
    pub problem: bool,
    /// The instance's region.
    pub region: Option<String>,
    /// The instance's zone.
    pub zone: Option<String>,
    /// Above 0 for a standby.
    pub priority: u16,
    /// What the last [port check](reference/port-checks.md) found. Absent if there was none, and in the history.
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

/// An instance, and whether lookups on this host return it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RoutingRow {
    /// The name of the instance's node.
    pub node: String,
    /// The instance's ID.
    pub id: String,
    /// The service's name.
    pub service: String,
    /// The instance's address.
    pub address: String,
    /// The instance's port.
    pub port: u16,
    /// The instance's tags.
    pub tags: Vec<String>,
    /// The instance's weight at its current health.
    pub weight: u16,
    /// The instance's health.
    pub status: Health,
    /// Why the instance is not passing, or why it is in use although its agent is down.
    pub reason: Option<String>,
    /// True if no member could verify the instance. Otherwise absent, as it always is in the history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub last_resort: bool,
    #[serde(flatten)]
    pub routing: Routing,
}

/// The instances of a service at a time in the past.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PastInstances {
    /// The requested time.
    pub at_unix_ms: u64,
    /// The instances; `None` if the history does not cover that time.
    pub instances: Option<Vec<RoutingRow>>,
    /// The [health](reference/service-health.md) of the service. Absent if the service did not exist, or its health was
    /// not recorded.
    ///
    /// Versions before 0.4.0 did not record it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<ServiceHealth>,
    /// True if the service had that option, and otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub single_writer: bool,
    /// Why the history does not cover that time: `too-old`, `gap`, `damaged` or `too-large`.
    pub not_covered: Option<String>,
    /// For `too-old`: how far back the history goes.
    pub begins_unix_ms: Option<u64>,
    /// The gap or clock jump that spans the requested time. An agent that was only cut off still has instances.
    pub gap: Option<HistoryEntry>,
}

/// An event, or several that are folded into one line, as the API and `shoal history` write it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryEntry {
    /// The time of the event in RFC 3339 format, in UTC.
    pub at: String,
    /// The same time as a number.
    pub at_unix_ms: u64,
    /// The [event's name](reference/history.md#events).
    pub event: String,
    /// What the event is about, for people. The wording may change.
    pub subject: String,
    /// What happened, for people. The wording may change.
    pub text: String,
    /// The node's name.
    pub node: Option<String>,
    /// The service's name.
    pub service: Option<String>,
    /// The instance's ID.
    pub id: Option<String>,
    /// The check's ID.
    pub check: Option<String>,
    /// The new status.
    pub status: Option<String>,
    /// The old status.
    pub previous: Option<String>,
    /// The address of the member or instance.
    pub address: Option<String>,
    /// For a [gap](reference/history.md#gaps) or an exclusion, a keyword for the cause. For a flapping check, its
    /// reported status. `maintenance` or `starting` if planned work explains the event.
    pub reason: Option<String>,
    /// The check's output, the reason for maintenance, the open ports of a failed member, or
    /// [what changed](reference/history.md#differences).
    pub detail: Option<String>,
    /// Who made the change, if it was made on this host.
    pub by: Option<String>,
    /// Whether the event may have happened before `at`.
    pub late: bool,
    /// The end of a gap or of folded events, or the new time after `clock-stepped`.
    pub until_unix_ms: Option<u64>,
    /// The number of events in this entry.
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
    /// For an instance whose verdict has the cause `own`, and that a lookup has `left_out` or returned.
    pub fn new(left_out: Option<InstanceCause>, own: Option<InstanceCause>) -> Self {
        let cause = match own {
            Some(own) if own.usability() != Usability::Usable => Some(own),
            Some(_) | None => left_out.or(own),
        };
        let label = cause.map(|cause| match own {
            Some(own) if own.is_problem() && !cause.is_problem() => {
                format!("{} {}", cause.label(), own.label())
            }
            Some(_) | None => cause.label().to_owned(),
        });
        Self {
            returned: left_out.is_none(),
            left_out,
            why: left_out.and(cause).map(|cause| cause.explanation().to_owned()),
            verdict: cause.map_or(Usability::Usable, InstanceCause::usability),
            cause,
            label,
            problem: [cause, own].into_iter().flatten().any(InstanceCause::is_problem),
            ..Self::default()
        }
    }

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

/// How many instances a lookup returns, and why not the others. Displays as `2 of 4 returned (1 with a warning), 2 on standby`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReturnedCounts {
    pub returned: usize,
    pub instances: usize,
    /// By whether they are returned, their cause and their label.
    causes: BTreeMap<(bool, InstanceCause, String), usize>,
}

impl ReturnedCounts {
    pub fn add(&mut self, routing: &Routing) {
        self.instances += 1;
        self.returned += usize::from(routing.returned);
        if let (Some(cause), Some(label)) = (routing.cause, routing.label.clone()) {
            *self.causes.entry((routing.returned, cause, label)).or_default() += 1;
        }
    }

    /// Such as `1 critical, 2 on standby`, for the instances that are `returned` or for the others.
    pub fn list(&self, returned: bool) -> String {
        let listed = self.causes.iter().filter(|((is_returned, ..), _)| *is_returned == returned);
        Vec::from_iter(listed.map(|((.., label), count)| format!("{count} {label}"))).join(", ")
    }
}

impl<R: std::borrow::Borrow<Routing>> FromIterator<R> for ReturnedCounts {
    fn from_iter<I: IntoIterator<Item = R>>(routings: I) -> Self {
        let mut counts = Self::default();
        routings.into_iter().for_each(|routing| counts.add(routing.borrow()));
        counts
    }
}

impl fmt::Display for ReturnedCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} returned", self.returned, self.instances)?;
        let [troubled, others] = [true, false].map(|returned| self.list(returned));
        if !troubled.is_empty() {
            write!(f, " ({troubled})")?;
        }
        if !others.is_empty() {
            write!(f, ", {others}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use InstanceCause::{Critical, HostFailed, Standby, Warning};

    #[test]
    fn counts_give_one_reason_for_each_instance_and_hide_no_problem() {
        let instances = [
            (None, None),
            (None, Some(Warning)),
            (Some(Standby), None),
            (Some(Standby), Some(Warning)),
            (Some(Critical), Some(HostFailed)),
            (Some(Critical), Some(HostFailed)),
        ];
        let counts = ReturnedCounts::from_iter(instances.map(|(left_out, own)| Routing::new(left_out, own)));
        assert_eq!(
            counts.to_string(),
            "2 of 6 returned (1 with a warning), 1 on standby, 1 on standby with a warning, 2 on a failed host"
        );
    }
}
