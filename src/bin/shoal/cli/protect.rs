//! `shoal protect`: makes service keys, and shows what the rules hide.

use super::Exit;
use super::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use crate::doctor::connections::reaches_nobody;
use shoal::client::{Client, Error};
use shoal_protocol::model::protection::{Protection, ServiceKey};
use shoal_types::api::{ProtectReport, ProtectedRow};
use std::path::{Path, PathBuf};

/// Hidden instances that another command names.
const NOTES_MAX: usize = 10;

/// The subcommands of `shoal protect`.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub(crate) enum ProtectCommand {
    /// Write a new service key, and print the rule for it
    Keygen {
        /// New file for the private key
        file: PathBuf,

        /// Service for the printed rule; repeatable [default: the file's name up to a dot]
        #[arg(long = "service", value_name = "NAME")]
        services: Vec<String>,
    },
    /// List the instances of protected services, and why any is or would be hidden
    #[command(after_help = "JSON fields: service, id, node, cluster, address, key, hidden, problem, why.\n\
        Exit status 1: the rules hide something, or would if they were enforced; or the agent has no rule,\n\
        has one that cannot work, lacks its cluster's catalog, or reaches no other member.")]
    Status(ProtectStatusFlags),
}

/// Flags of `shoal protect status`.
#[derive(Debug, clap::Args)]
pub(crate) struct ProtectStatusFlags {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn protect(command: ProtectCommand, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    match command {
        ProtectCommand::Keygen { file, services } => keygen(&file, services, output),
        ProtectCommand::Status(flags) => status(&flags.common.reader(output)?, output).await,
    }
}

fn keygen(file: &Path, mut services: Vec<String>, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    if services.is_empty() {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        services.extend(name.split('.').find(|part| !part.is_empty()).map(str::to_owned));
    }
    let mut protection = Protection::default();
    let checked = protection.add_rule(&services, &[], false, None);
    checked.map_err(|why| CliFailure::usage(format!("{why}; name the service with --service")))?;
    for defect in protection.defects() {
        output.error(format_args!("warning: {defect}"));
    }
    // `rand::random` is cryptographically secure and seeded by the system.
    let line = ServiceKey::line_of(rand::random());
    let public = ServiceKey::parse(&line).expect("any 32 bytes are a key").public();
    super::keyring::write_new(file, &format!("# {public}\n{line}"))
        .map_err(|error| CliFailure::no(format!("cannot write a new key to {}: {error}", file.display())))?;
    let services = toml::Value::from(services);
    output
        .line(format_args!("[[protect]]\nservices = {services}\nkeys = [\"{public}\"]\nenforce = false"))?;
    output.note(format_args!(
        "give this rule to every host, and {} only to the service's own hosts, in service_key_files; set enforce = \
         true once `shoal protect status` passes",
        file.display()
    ));
    Ok(Exit::Done)
}

async fn fetch(client: &Client, query: &str) -> Result<ProtectReport, Error> {
    Ok(client.get_with_index(&format!("/v1/shoal/protect{query}")).await?.0)
}

/// What the rules hide, or would hide.
pub(super) async fn rejected(client: &Client) -> Result<Vec<ProtectedRow>, Error> {
    let rows = fetch(client, "?rejected").await?.instances.into_iter();
    Ok(rows.filter(|row| row.hidden || row.problem.is_some()).collect())
}

/// Names the hidden instances of a service, or with `None` of all.
pub(super) async fn note_hidden(common: &Common, service: Option<&str>, output: &mut Output<'_>) {
    let label = |name: &str| name.rsplit('.').next().unwrap_or(name).to_lowercase();
    // The command's own client may read another cluster, and has the state of the catalog for the last note.
    let asked = output.agent.clone();
    let Ok(client) = common.reader(output) else { return };
    output.agent = asked;
    let mut rows = rejected(&client).await.unwrap_or_default();
    rows.retain(|row| {
        row.hidden && service.map_or(row.problem.is_some(), |name| label(name) == label(&row.service))
    });
    for row in rows.iter().take(NOTES_MAX) {
        output.note(on_one_line(&format!("{} is hidden by [[protect]]: {}", row.subject(), row.why)));
    }
    if rows.len() > NOTES_MAX {
        output.note(format_args!("`shoal protect status` lists {} more", rows.len() - NOTES_MAX));
    }
}

async fn status(client: &Client, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let ProtectReport { enforced, unenforced, complete, instances, defects } = fetch(client, "").await?;
    if enforced.is_empty() && unenforced.is_empty() {
        return Err(CliFailure::no("this agent protects no service: expected a [[protect]] rule"));
    }
    let cells = |row: &ProtectedRow| {
        vec![row.subject(), row.address.clone().unwrap_or_default(), row.state().to_owned(), row.why.clone()]
    };
    output.list(
        &instances,
        &["INSTANCE", "ADDRESS", "STATE", "WHY"],
        cells,
        "no instance has a protected name",
    )?;
    for pattern in enforced.iter().chain(&unenforced) {
        let mut alone = Protection::default();
        let is_valid = alone.add_rule(std::slice::from_ref(pattern), &[], true, None).is_ok();
        if is_valid && !instances.iter().any(|row| alone.enforces(&row.service)) {
            output.error(format_args!(
                "{pattern:?} matches no instance; if it is misspelt, it protects nothing"
            ));
        }
    }
    for (state, patterns) in [("enforced", enforced), ("not enforced yet", unenforced)] {
        if !patterns.is_empty() {
            output.note(format_args!("{state}: {}", patterns.join(", ")));
        }
    }
    if !defects.is_empty() {
        return Err(CliFailure::no(format!("a [[protect]] rule cannot work: {}", defects.join("\n"))));
    }
    if !complete {
        return Err(CliFailure::no("this agent lacks its cluster's catalog, so the list may be incomplete"));
    }
    if reaches_nobody(&client.members().await?) {
        return Err(CliFailure::no("this agent reaches no other member, so the list may be incomplete"));
    }
    Ok(if instances.iter().any(|row| row.problem.is_some()) { Exit::No } else { Exit::Done })
}
