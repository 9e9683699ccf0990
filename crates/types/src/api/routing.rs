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
    pub returned: bool,
    /// Why it is not returned. For an instance that its checks exclude, this is only their status.
    pub left_out: Option<InstanceCause>,
    /// The `cause` of an instance that is not returned, as a sentence.
    pub why: Option<String>,
    /// `None` from an agent before 0.8.0.
    pub verdict: Option<Usability>,
    /// The one reason why it is not returned, or else what is wrong with it.
    pub cause: Option<InstanceCause>,
    /// The `cause` in a few words, followed by any problem that it hides.
    pub label: Option<String>,
    /// Whether the instance needs attention.
    pub problem: bool,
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
    pub status: Health,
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
            verdict: Some(cause.map_or(Usability::Usable, InstanceCause::usability)),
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
        if let Some(cause) = routing.cause.or(routing.left_out) {
            let label = routing.label.clone().unwrap_or_else(|| cause.label().to_owned());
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
