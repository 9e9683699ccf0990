//! Which members have which keys, and how far a migration has come.

use crate::short_age;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Hosts that have not changed are cut off this long before the deadline, because clocks differ.
pub const MIGRATION_CUT_OFF_MS: u64 = 30_000;

/// A key of the cluster, identified by its id. The API never returns the key itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Eight hex digits.
    pub id: String,
    /// Whether the answering agent encrypts with it.
    pub primary: bool,
    /// Number of live members that have it.
    pub have: usize,
    /// Number of live members that encrypt with it.
    #[serde(rename = "use")]
    pub used: usize,
    /// Number of all live members.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub alive: usize,
    /// Names of some live members that do not have it.
    #[serde(default)]
    pub missing: Vec<String>,
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The response of `shoal/keyring`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyCensus {
    pub sealed: bool,
    pub alive: usize,
    /// The counts cover only live members.
    pub keys: Vec<Key>,
    pub failed: Vec<FailedKeyHolder>,
    /// The agent has not reached its cluster since its start.
    pub may_miss_members: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailedKeyHolder {
    pub node: String,
    /// The IDs, with the primary key first.
    pub keys: Vec<String>,
}

impl KeyCensus {
    /// The response has the number of live members only once.
    #[must_use]
    pub fn with_totals(mut self) -> Self {
        self.keys.iter_mut().for_each(|key| key.alive = self.alive);
        self
    }

    /// The failed members that have none of the keys for which `is_wanted` holds.
    pub fn failed_without(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&str> {
        let lacking = self.failed.iter().filter(|member| !member.keys.iter().any(|id| is_wanted(id)));
        lacking.map(|member| member.node.as_str()).collect()
    }

    pub fn accepts(&self, id: &str) -> bool {
        self.keys.iter().any(|key| key.id == id)
    }
}

/// The agent's report on its keys.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeyReport {
    pub migration: Option<MigrationProgress>,
    pub warnings: Vec<ReportedWarning>,
}

/// Something that is wrong with the agent's keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportedWarning {
    pub name: String,
    pub seen: String,
    pub remedy: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigrationProgress {
    pub cluster: Option<String>,
    pub changes_keys: bool,
    pub key: Option<String>,
    pub until_unix_ms: u64,
    pub is_open: bool,
    pub members: Vec<MigratingMember>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigratingMember {
    pub node: String,
    pub status: String,
    pub has_changed: bool,
    pub until_unix_ms: Option<u64>,
}

impl MigrationProgress {
    pub fn unchanged(&self) -> Vec<&str> {
        self.members.iter().filter(|it| !it.has_changed).map(|it| it.node.as_str()).collect()
    }

    /// Says where the migration leads, how far it has come, and when it ends.
    pub fn summary(&self, unix_ms: u64) -> String {
        let name = self.cluster.as_ref().map(|name| format!("the name {name}"));
        let key = self.key.as_ref().map_or("unencrypted gossip".to_owned(), |id| format!("key {id}"));
        let goal: Vec<String> = name.into_iter().chain(self.changes_keys.then_some(key)).collect();
        let span = Duration::from_millis(self.until_unix_ms.abs_diff(unix_ms));
        let time = match span.as_secs() {
            _ if !self.is_open && self.until_unix_ms > unix_ms => {
                "the deadline has passed on this host".to_owned()
            }
            _ if !self.is_open => format!("the deadline passed {} ago", short_age(span)),
            seconds @ 60..3_600 => format!("{}m{}s left", seconds / 60, seconds % 60),
            seconds @ 3_600..86_400 => format!("{}h{}m left", seconds / 3_600, seconds / 60 % 60),
            _ => format!("{} left", short_age(span)),
        };
        let (all, goal) = (self.members.len(), goal.join(" and "));
        let (changed, deadlines) = (all - self.unchanged().len(), self.other_deadlines(unix_ms));
        format!("{changed} of {all} members have changed to {goal}; {time}{deadlines}")
    }

    /// Whether this member has changed; `None` if it is not listed.
    pub fn has_changed(&self, node: &str) -> Option<bool> {
        self.members.iter().find(|it| it.node == node).map(|it| it.has_changed)
    }

    /// Whether this member has `former_` settings.
    pub fn is_configured_on(&self, node: &str) -> bool {
        self.members.iter().any(|it| it.node == node && it.until_unix_ms.is_some())
    }

    /// Whether agents with this deadline no longer talk to hosts that have not changed.
    pub const fn cuts_off(&self, unix_ms: u64) -> bool {
        !self.is_open || self.until_unix_ms <= unix_ms.saturating_add(MIGRATION_CUT_OFF_MS)
    }

    /// Names the earliest deadline if the members' deadlines differ, as after a mistake with a time zone.
    fn other_deadlines(&self, unix_ms: u64) -> String {
        let changed = self.members.iter().filter(|it| it.has_changed && self.is_open);
        let deadlines: Vec<_> = changed.filter_map(|it| Some((it.until_unix_ms?, &it.node))).collect();
        match deadlines.iter().min().zip(deadlines.iter().max()) {
            Some(((first, node), (last, _))) if last - first > MIGRATION_CUT_OFF_MS => {
                let span = short_age(Duration::from_millis(first.abs_diff(unix_ms)));
                let when =
                    if *first > unix_ms { format!("is in {span}") } else { format!("passed {span} ago") };
                format!("; the members' deadlines differ, and the one on {node} {when}")
            }
            _ => String::new(),
        }
    }
}
