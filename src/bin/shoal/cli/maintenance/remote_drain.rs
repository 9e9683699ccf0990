//! `shoal maintenance on --node` and `off --node`: begins and ends remote drains.

use crate::cli::Exit;
use crate::console::drains::{drain_origin, off_command};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use nix::unistd::{User, getuid};
use shoal::client::{Client, Error};
use shoal_types::api::{DrainOutcome, DrainReport};

/// The cluster's remote drains.
pub(in crate::cli) async fn fetch(client: &Client) -> Result<Vec<DrainReport>, Error> {
    Ok(client.get_with_index("/v1/shoal/drains").await?.0)
}

pub(in crate::cli) async fn begin(
    client: &Client,
    drain: &DrainReport,
    force: bool,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let outcome = send(client, drain, true, force, output).await?;
    output.done(format_args!("{} is in maintenance until `{}`", drain.subject(), off_command(drain)))?;
    crate::cli::register::print_warning(client, output);
    for other in outcome.remaining.iter().filter(|other| other.service == drain.service) {
        output.note(on_one_line(&format!("that command also ends the {}", drain_origin(other))));
    }
    require_confirmation(&outcome)
}

pub(in crate::cli) async fn end(
    client: &Client,
    drain: &DrainReport,
    force: bool,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let outcome = send(client, drain, false, force, output).await?;
    match outcome.changed.len() {
        0 => output.done(format_args!("this agent knows no remote drain of {}", drain.subject()))?,
        1 => output.done(format_args!("ended the remote drain of {}", drain.subject()))?,
        count => output.done(format_args!("ended {count} remote drains of {}", drain.subject()))?,
    }
    crate::cli::register::print_warning(client, output);
    for ended in &outcome.changed {
        output.note(on_one_line(&format!("ended the {}", drain_origin(ended))));
    }
    outcome.remaining.iter().for_each(|drain| note_remaining(drain, output));
    for service in outcome.local_maintenance.iter().cloned() {
        let subject = DrainReport { service, ..drain.clone() }.subject();
        output
            .note(format_args!("{subject} stays in maintenance until that is turned off on the host itself"));
    }
    require_confirmation(&outcome)?;
    if !outcome.changed.is_empty() {
        return Ok(Exit::Done);
    }
    // Ending nothing is a success only if the host exists and is out of maintenance.
    if !force && !client.members().await?.iter().any(|member| member.name.eq_ignore_ascii_case(&drain.node)) {
        let node = &drain.node;
        return Err(CliFailure::no(format!(
            "no member is named {node:?}; `shoal maintenance --all` lists the drains"
        )));
    }
    Ok(if outcome.remaining.is_empty() && outcome.local_maintenance.is_empty() {
        Exit::Done
    } else {
        Exit::No
    })
}

pub(in crate::cli) fn note_remaining(drain: &DrainReport, output: &mut Output<'_>) {
    let (subject, origin) = (drain.subject(), on_one_line(&drain_origin(drain)));
    output.note(format_args!("{subject} stays in maintenance until `{}` ({origin})", off_command(drain)));
}

async fn send(
    client: &Client,
    drain: &DrainReport,
    enable: bool,
    force: bool,
    output: &mut Output<'_>,
) -> Result<DrainOutcome, CliFailure> {
    let user = std::env::var("SUDO_USER").ok().or_else(|| Some(User::from_uid(getuid()).ok()??.name));
    let query = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(drain.service.iter().map(|service| ("service", service)))
        .extend_pairs(user.map(|user| ("user", user)))
        .append_pair("reason", &drain.reason)
        .append_pair("force", &force.to_string())
        .finish();
    let outcome = client.change_drain(&drain.node, enable, &query).await?;
    if output.is_json() {
        output.json(&outcome)?;
    }
    Ok(outcome)
}

fn require_confirmation(outcome: &DrainOutcome) -> Result<Exit, CliFailure> {
    if outcome.confirmed {
        return Ok(Exit::Done);
    }
    Err(CliFailure::no(if outcome.changed.is_empty() {
        "this agent is not in contact with its cluster, so it may have missed a drain; repeat the command on another host"
    } else {
        "no other member has confirmed the change, so it may apply only on this host for now; it spreads once a \
         member is reachable"
    }))
}
