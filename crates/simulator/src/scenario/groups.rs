//! The figures of a run for a group of hosts, such as a zone.

use super::Report;
use crate::{HostId, Requests, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The figures of a group of hosts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupFigures {
    /// The name of the group, or its tag as `KEY=VALUE`.
    pub name: String,
    /// The number of its hosts.
    pub hosts: usize,
    /// False failures about its members.
    pub false_failures_about: usize,
    /// False failures at its members.
    pub false_failures_at: usize,
    /// Requests of its callers.
    pub requests: u64,
    /// Those that failed.
    pub requests_failed: u64,
    /// Bytes that a host sent per second, mean.
    pub bytes_per_node_s: f64,
}

impl GroupFigures {
    /// Describes the cells of [`Self::cells`].
    pub const HEADERS: [&str; 6] =
        ["hosts", "false failures about", "false failures at", "requests", "failed", "sent per host"];

    pub(super) fn of(name: &str, hosts: &[HostId], report: &Report, world: &World) -> Self {
        let members: BTreeSet<HostId> = hosts.iter().copied().collect();
        let verdicts = || report.metrics.verdicts.iter();
        let requests = hosts.iter().filter_map(|host| world.calls()?.by_host.get(host));
        let requests = requests.fold(Requests::default(), |sum, more| sum.with(more));
        let bytes: u64 =
            hosts.iter().filter_map(|host| report.traffic.get(host.index())).map(|it| it.bytes_sent).sum();
        Self {
            name: name.to_owned(),
            hosts: hosts.len(),
            false_failures_about: verdicts().filter(|it| members.contains(&it.subject)).count(),
            false_failures_at: verdicts().filter(|it| members.contains(&it.observer)).count(),
            requests: requests.all(),
            requests_failed: requests.failed(),
            bytes_per_node_s: bytes as f64 / (hosts.len() as f64 * report.lasted.as_secs_f64()).max(1e-9),
        }
    }

    /// The figures as texts for a table.
    pub fn cells(&self) -> [String; 6] {
        [
            self.hosts.to_string(),
            self.false_failures_about.to_string(),
            self.false_failures_at.to_string(),
            self.requests.to_string(),
            self.requests_failed.to_string(),
            format!("{:.0} B/s", self.bytes_per_node_s),
        ]
    }
}
