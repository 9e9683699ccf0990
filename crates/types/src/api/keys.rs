//! Which members have which keys, and how far a migration has come.

use crate::short_age;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Hosts that have not changed are cut off this long before the deadline, because clocks differ.
pub const MIGRATION_CUT_OFF_MS: u64 = 30_000;

/// A key of the cluster, identified by its ID. The API never returns the key itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The key's ID: eight hex digits.
    pub id: String,
    /// Whether this agent encrypts with the key.
    pub primary: bool,
    /// The number of live members that have the key.
    pub have: usize,
    /// The number of live members that encrypt with the key.
    #[serde(rename = "use")]
    pub used: usize,
    /// The number of live members. The agent omits it, because it is the same for all keys.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub alive: usize,
    /// The names of up to 20 live members that lack the key.
    #[serde(default)]
    pub missing: Vec<String>,
}

const fn is_zero(count: &usize) -> bool {
    *count == 0
}

/// The agent's keys, and which members have them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyCensus {
    /// Whether gossip is encrypted.
    pub sealed: bool,
    /// The number of live members.
    pub alive: usize,
    /// This agent's keys. The counts cover only live members.
    pub keys: Vec<Key>,
    /// The failed members.
    pub failed: Vec<FailedKeyHolder>,
    /// True until the agent has reached its cluster.
    pub may_miss_members: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FailedKeyHolder {
    /// The member's name.
    pub node: String,
    /// The IDs of the member's last known keys, primary key first.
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

/// The progress of a change of key or cluster name.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct KeyReport {
    /// The current or last change, if there is one.
    pub migration: Option<MigrationProgress>,
    /// Mismatches between the agent's keys and its configuration.
    pub warnings: Vec<ReportedWarning>,
}

/// Something that is wrong with the agent's keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ReportedWarning {
    /// The name of the [finding](doctor.md#keys).
    pub name: String,
    /// What the agent has observed.
    pub seen: String,
    /// What to do about it.
    pub remedy: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigrationProgress {
    /// The cluster's new name, if the name changes.
    pub cluster: Option<String>,
    /// Whether the keys change.
    pub changes_keys: bool,
    /// The ID of the new key, if there is one.
    pub key: Option<String>,
    /// The deadline of the change.
    pub until_unix_ms: u64,
    /// Whether the deadline has not passed yet.
    pub is_open: bool,
    /// The members that have not left.
    pub members: Vec<MigratingMember>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MigratingMember {
    /// The member's name.
    pub node: String,
    /// The member's status.
    pub status: String,
    /// Whether the member has the new name and keys.
    pub has_changed: bool,
    /// The member's own deadline, if it has one.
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
