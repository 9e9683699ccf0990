//! `shoal migration`: which hosts have the cluster's new name or key, and how much time is left.

use super::Exit;
use super::support::args::Common;
use super::support::status_age::unix_ms;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::doctor::keys::key_report;
use shoal_types::api::MigratingMember;

/// Flags of `shoal migration`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Shows the progress of a cluster rename or encryption change that uses the `former_`\n\
    settings (see docs/operations/transitions.md). Run this command on any member, whether or not it has been\n\
    reconfigured. Failed members are listed too, because they are locked out if they return with their\n\
    old settings. Peers that the agent has not reached since it started are listed by address, with the\n\
    status `unreached`. These peers appear only once hosts with the old settings are cut off, or while\n\
    the agent knows no other member.\n\
    JSON fields: cluster (the new name, or null), changes_keys, key (the new key, or null),\n\
    until_unix_ms, is_open, members (node, status, has_changed, until_unix_ms). The output is null if\n\
    there is no migration.\n\
    Exit status 1: some members still have the old settings."
)]
pub(crate) struct Migration {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn migration(args: Migration, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let report = key_report(&args.common.reader(output)?).await?;
    for warning in &report.warnings {
        output.note(format_args!("{}; {}", warning.seen, warning.remedy));
    }
    match &report.migration {
        migration if output.is_json() => output.json(migration)?,
        None => output.line("no live member is configured for a migration")?,
        Some(migration) => {
            output.line(crate::console::table::on_one_line(&migration.summary(unix_ms())))?;
            let cells = |it: &MigratingMember| {
                vec![it.node.clone(), it.status.clone(), if it.has_changed { "yes" } else { "no" }.to_owned()]
            };
            output.list(&migration.members, &["NODE", "STATUS", "CHANGED"], cells, "there are no members")?;
        }
    }
    Ok(if report.migration.is_some_and(|it| !it.unchanged().is_empty()) { Exit::No } else { Exit::Done })
}
