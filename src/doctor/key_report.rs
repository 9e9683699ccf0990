//! The agent's report on its keys and on a migration.

use crate::client::{Client, Error};
use crate::console::spans::short_age;
use crate::model::MIGRATION_CUT_OFF_MS;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The agent's report on its keys.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct KeyReport {
    pub(crate) migration: Option<MigrationProgress>,
    pub(crate) warnings: Vec<ReportedWarning>,
}

/// Something that is wrong with the agent's keys.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ReportedWarning {
    pub(crate) name: String,
    pub(crate) seen: String,
    pub(crate) remedy: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MigrationProgress {
    cluster: Option<String>,
    changes_keys: bool,
    key: Option<String>,
    pub(crate) until_unix_ms: u64,
    pub(crate) is_open: bool,
    pub(crate) members: Vec<MigratingMember>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MigratingMember {
    pub(crate) node: String,
    pub(crate) status: String,
    pub(crate) has_changed: bool,
    until_unix_ms: Option<u64>,
}

impl KeyReport {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Error> {
        Ok(client.get_with_index("/v1/shoal/migration").await?.0)
    }
}

impl MigrationProgress {
    pub(crate) fn unchanged(&self) -> Vec<&str> {
        self.members.iter().filter(|it| !it.has_changed).map(|it| it.node.as_str()).collect()
    }

    /// Says where the migration leads, how far it has come, and when it ends.
    pub(crate) fn summary(&self, unix_ms: u64) -> String {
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
    pub(crate) fn has_changed(&self, node: &str) -> Option<bool> {
        self.members.iter().find(|it| it.node == node).map(|it| it.has_changed)
    }

    /// Whether this member has `former_` settings.
    pub(crate) fn is_configured_on(&self, node: &str) -> bool {
        self.members.iter().any(|it| it.node == node && it.until_unix_ms.is_some())
    }

    /// Whether agents with this deadline no longer talk to hosts that have not changed.
    pub(crate) const fn cuts_off(&self, unix_ms: u64) -> bool {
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
