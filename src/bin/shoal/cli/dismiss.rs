//! `shoal dismiss`: ends the reports about a service's lost instances.

use super::Exit;
use super::support::args::Common;
use super::support::service_health::{self, HealthTable};
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use shoal_protocol::model::ServiceHealth;

/// Flags of `shoal dismiss`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A crashed instance degrades its service until it is replaced, and a service that has lost its last\n\
    instance counts as vanished. Both end by themselves after an hour. This command ends them at once, on\n\
    all hosts. It does not change lookups.\n\
    Exit status 1: this agent knows no such service."
)]
pub(crate) struct Dismiss {
    /// Name of the service
    name: String,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn dismiss(args: Dismiss, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let (client, name) = (args.common.client(output)?, args.name.as_str());
    let before = HealthTable::fetch(&client, Some(name)).await?;
    let Some(before) = before.get(name) else {
        return Err(CliFailure::no(service_name::unknown(&client, name).await?));
    };
    let path = super::history::path_with("/v1/shoal/dismiss", [("service", name.to_owned())]);
    client.put_json(&path, &serde_json::json!({})).await?;
    match (before.health, before.crashes.len()) {
        (ServiceHealth::Vanished, _) => output.done(format_args!("{name} no longer counts as vanished"))?,
        (_, 0) => output.done(format_args!("{name} has no crash to dismiss"))?,
        (_, 1) => output.done(format_args!("dismissed 1 crash of {name}"))?,
        (_, count) => output.done(format_args!("dismissed {count} crashes of {name}"))?,
    }
    let after = HealthTable::fetch(&client, Some(name)).await?;
    if let Some(report) = after.get(name).filter(|report| report.health != ServiceHealth::Healthy) {
        output.note(service_health::sentence(report));
    }
    Ok(Exit::Done)
}
