//! `shoal migration`: which hosts have the cluster's new name or key, and how much time is left.

use super::Exit;
use super::args::Common;
use super::failure::CliFailure;
use super::output::Output;
use super::since::{short_age, unix_ms};
use crate::client::{Client, Error};
use crate::model::MIGRATION_CUT_OFF_MS;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Flags of `shoal migration`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Shows a migration that was started with the former_ settings. It works on any member, whether or\n\
    not that member has changed. Failed members are listed too, because they are locked out if they\n\
    return with their old settings. Once such hosts are cut off, or while this agent is alone, a peer\n\
    that it has not reached since its start is listed by its address, with the status unreached.\n\
    JSON fields: cluster (the new name, or null), changes_keys, key (the new key, or null), until_unix_ms,\n\
    is_open, members (node, status, has_changed, until_unix_ms). The output is null if there is no migration.\n\
    Exit status 1: some members have not changed."
)]
pub struct Migration {
    #[command(flatten)]
    common: Common,
}

/// The agent's report on its keys.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct KeyReport {
    pub(super) migration: Option<MigrationProgress>,
    pub(super) warnings: Vec<ReportedWarning>,
}

/// Something that is wrong with the agent's keys.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct ReportedWarning {
    pub(super) name: String,
    pub(super) seen: String,
    pub(super) remedy: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct MigrationProgress {
    cluster: Option<String>,
    changes_keys: bool,
    key: Option<String>,
    pub(super) until_unix_ms: u64,
    pub(super) is_open: bool,
    members: Vec<MigratingMember>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct MigratingMember {
    node: String,
    status: String,
    has_changed: bool,
    until_unix_ms: Option<u64>,
}

impl KeyReport {
    pub(super) async fn fetch(client: &Client) -> Result<Self, Error> {
        Ok(client.get_with_index("/v1/shoal/migration").await?.0)
    }
}

impl MigrationProgress {
    pub(super) fn unchanged(&self) -> Vec<&str> {
        self.members.iter().filter(|it| !it.has_changed).map(|it| it.node.as_str()).collect()
    }

    /// Says where the migration leads, how far it has come, and when it ends.
    pub(super) fn summary(&self, unix_ms: u64) -> String {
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
    pub(super) fn has_changed(&self, node: &str) -> Option<bool> {
        self.members.iter().find(|it| it.node == node).map(|it| it.has_changed)
    }

    /// Whether this member has `former_` settings.
    pub(super) fn is_configured_on(&self, node: &str) -> bool {
        self.members.iter().any(|it| it.node == node && it.until_unix_ms.is_some())
    }

    /// Whether agents with this deadline no longer talk to hosts that have not changed.
    pub(super) const fn cuts_off(&self, unix_ms: u64) -> bool {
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

pub(super) async fn migration(args: Migration, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let report = KeyReport::fetch(&args.common.client(output)?).await?;
    for warning in &report.warnings {
        output.note(format_args!("{}; {}", warning.seen, warning.remedy));
    }
    match &report.migration {
        migration if output.is_json() => output.json(migration)?,
        None => output.line("no live member is configured for a migration")?,
        Some(migration) => {
            output.line(super::table::on_one_line(&migration.summary(unix_ms())))?;
            let cells = |it: &MigratingMember| {
                vec![it.node.clone(), it.status.clone(), if it.has_changed { "yes" } else { "no" }.to_owned()]
            };
            output.list(&migration.members, &["NODE", "STATUS", "CHANGED"], cells, "there are no members")?;
        }
    }
    Ok(if report.migration.is_some_and(|it| !it.unchanged().is_empty()) { Exit::No } else { Exit::Done })
}
