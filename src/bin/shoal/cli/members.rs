//! `shoal members`, and the commands that change the membership.

use super::Exit;
use super::link::ClusterFlag;
use super::support::args::Common;
use super::support::status_age::ago;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::spans::short_millis;
use crate::doctor::finding::FindingName;
use serde::Serialize;
use shoal::client::Error;
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::MemberStatus;
use shoal_types::api::ForecastReport;
use std::collections::{BTreeMap, BTreeSet};

/// Flags of `shoal members`.
#[derive(Debug, clap::Args)]
#[command(after_help = "The table has a version column if live members run different versions.\n\n\
    JSON fields: name, address, status, tags, rtt_ms (null until measured), flapping (true if the member\n\
    keeps failing and recovering; lookups prefer other members), restarting (true if its agent announced\n\
    a restart; the status is then suspect), since_unix_ms (when the agent learned of the status),\n\
    version.")]
pub(crate) struct Members {
    /// Only members with this status
    #[arg(long, value_parser = ["alive", "suspect", "restarting", "failed", "left"])]
    status: Option<String>,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Serialize)]
struct MemberRow {
    name: String,
    address: String,
    status: &'static str,
    #[serde(skip)]
    shown_status: &'static str,
    tags: BTreeMap<String, String>,
    rtt_ms: Option<f64>,
    flapping: bool,
    restarting: bool,
    since_unix_ms: Option<u64>,
    version: String,
}

pub(super) async fn members(args: Members, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.elsewhere.client(&args.common, None, output).await?;
    let mut rows: Vec<MemberRow> = client
        .members()
        .await?
        .into_iter()
        .map(|member| MemberRow {
            shown_status: member.shown_status(),
            name: member.name,
            address: member.address,
            status: member.status.as_str(),
            tags: member.tags,
            rtt_ms: member.rtt.map(|rtt| rtt.as_secs_f64() * 1_000.0),
            flapping: member.flapping,
            restarting: member.restarting,
            since_unix_ms: member.since_unix_ms,
            version: member.version,
        })
        .collect();
    if let Some(status) = args.status.as_deref() {
        rows.retain(|row| row.status == status || row.shown_status == status);
    }
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let since = |row: &MemberRow| row.since_unix_ms.filter(|_| row.status != MemberStatus::Alive.as_str());
    let dated = rows.iter().any(|row| since(row).is_some());
    let live = rows.iter().filter(|row| matches!(row.status, "alive" | "suspect") && !row.version.is_empty());
    let is_mixed = live.map(|row| &row.version).collect::<BTreeSet<_>>().len() > 1;
    let mut header = vec!["NAME", "ADDRESS", "STATUS", "RTT", "SINCE", "VERSION", "TAGS"];
    header.retain(|name| (dated || *name != "SINCE") && (is_mixed || *name != "VERSION"));
    output.list(
        &rows,
        &header,
        |row| {
            let tags: Vec<String> = row.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let rtt = row.rtt_ms.map(short_millis).unwrap_or_default();
            let mut cells = vec![row.name.clone(), row.address.clone(), row.shown_status.to_owned(), rtt];
            cells.extend(dated.then(|| since(row).map(ago).unwrap_or_default()));
            cells.extend(is_mixed.then(|| row.version.clone()));
            cells.push(tags.join(","));
            cells
        },
        &args.status.map_or("there are no members".to_owned(), |status| format!("no member is {status}")),
    )?;
    let flapping: Vec<&str> = rows.iter().filter(|row| row.flapping).map(|row| row.name.as_str()).collect();
    if !flapping.is_empty() {
        output.note(format_args!(
            "flapping, and therefore used only if too few other instances are usable: {}",
            flapping.join(", ")
        ));
    }
    Ok(Exit::Done)
}

/// Flags of `shoal join`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit status 1: none of the addresses responded.")]
pub(crate) struct Join {
    /// IP address or DNS name of an agent in the cluster
    #[arg(required_unless_present = "stop_waiting", value_name = "ADDR[:PORT]")]
    addresses: Vec<String>,

    /// Instead of joining, stop waiting for hosts that have not responded since the agent started.
    /// Lookups of their services then return no instances instead of failing, and a switch to a new key file goes ahead
    /// without them
    #[arg(long, conflicts_with = "addresses")]
    stop_waiting: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn join(args: Join, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    if args.stop_waiting {
        let status = super::status::status_report(&client).await?;
        let keys = crate::doctor::keys::key_report(&client).await.unwrap_or_default();
        client.put_json("/v1/shoal/stop-waiting", &serde_json::json!({})).await?;
        if status.catching_up || super::status::is_incomplete(status.catalog_state.as_deref()) {
            output
                .done("the agent no longer waits for other hosts; it still joins them if they come back")?;
        } else if keys.warnings.iter().any(|warning| warning.name == FindingName::KeyFileUnused.as_str()) {
            output.done(
                "the cluster can now switch to the new key file, and absent hosts then need that file to return; if \
                 `shoal doctor` still reports key_file_unused in a few seconds, it says what else the switch waits for",
            )?;
        } else {
            output.done("the agent is not waiting for any host")?;
        }
        return Ok(Exit::Done);
    }
    // The resolver would read a number as an IPv4 address.
    let is_port = |word: &String| word.parse::<u32>().is_ok() && word.len() <= 5;
    let mut addresses: Vec<&String> = Vec::new();
    for word in &args.addresses {
        if !is_port(word) {
            addresses.push(word);
            continue;
        }
        let host = addresses.last().filter(|host| !host.contains(':')).map_or("HOST", |host| host.as_str());
        let mistake = format!("{word} is a port: expected an address, as in `shoal join {host}:{word}`");
        if args.addresses.iter().all(is_port) {
            return Err(CliFailure::usage(mistake));
        }
        output.note(format_args!("{mistake}; it is ignored"));
    }
    let mut joined = false;
    for address in addresses {
        match client.join(address).await {
            Ok(()) => {
                joined = true;
                output.done(format_args!("joined through {address}"))?;
            }
            // Most answers name the address.
            Err(Error::Api { message, .. }) if message.contains(address.as_str()) => output.error(message),
            Err(e @ Error::Api { .. }) => output.error(format_args!("{address}: {e}")),
            Err(e) => return Err(e.into()),
        }
    }
    if joined && client.members().await.is_ok_and(|members| members.len() == 1) {
        output.note("that address is this agent's own: it is still the only member");
    }
    // One answer is enough, because that agent sends the list of all members.
    Ok(if joined { Exit::Done } else { Exit::No })
}

/// Flags of `shoal leave`.
#[derive(Debug, clap::Args)]
pub(crate) struct Leave {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn leave(args: Leave, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    args.common.client(output)?.leave().await?;
    output.done("the agent has left its cluster")?;
    Ok(Exit::Done)
}

/// Flags of `shoal stop`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Other hosts show the node as restarting, and keep using its services for the agent's\n\
    restart_grace period (30 s by default). To remove the host from the cluster, use `shoal leave`."
)]
pub(crate) struct Stop {
    #[command(flatten)]
    common: Common,
}

pub(super) async fn stop(args: Stop, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    // Nothing may keep an operator from stopping the agent, so errors are ignored and the wait is short.
    let forecast = client.get_with_index::<ForecastReport>("/v1/shoal/doctor?restart-only");
    if let Ok(Ok((found, _))) = tokio::time::timeout(std::time::Duration::from_secs(3), forecast).await {
        if let Some(failure) = found.restart.failure {
            output.note(format_args!(
                "warning: its present files will cause a problem when the agent starts again: {failure}"
            ));
        } else if let Some(cluster) = found.restart.leaves_cluster {
            output.note(format_args!(
                "warning: with its present files the agent will not rejoin cluster {cluster}"
            ));
        }
    }
    client.stop().await?;
    output.done("the agent has ended; start it again within its restart_grace")?;
    Ok(Exit::Done)
}

/// Flags of `shoal force-leave`.
#[derive(Debug, clap::Args)]
pub(crate) struct ForceLeave {
    /// Name of the failed node
    node: String,

    /// Also remove the node from the member list
    #[arg(long)]
    prune: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn force_leave(args: ForceLeave, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    match client.force_leave(&args.node, args.prune).await {
        Ok(()) => {
            let members = client.members().await?;
            let is_pending = members.iter().any(|member| {
                member.name.eq_ignore_ascii_case(&args.node)
                    && matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect)
            });
            if is_pending {
                output.done(format_args!(
                    "{} does not answer: it will be marked as left when it is marked as failed",
                    args.node
                ))?;
            } else {
                output.done(format_args!("marked {} as left", args.node))?;
            }
            Ok(Exit::Done)
        }
        Err(Error::Api { message, .. }) => {
            let members = client.members().await?;
            let names = members.iter().map(|member| member.name.as_str());
            let known = names.clone().any(|name| name.eq_ignore_ascii_case(&args.node));
            let is_at = |address: &str| {
                address == args.node || address.rsplit_once(':').is_some_and(|it| it.0 == args.node)
            };
            let near = match members.iter().find(|member| is_at(&member.address)) {
                _ if known => String::new(),
                Some(member) => {
                    format!("; expected a name: the node at {} is {}", member.address, member.name)
                }
                None => did_you_mean(&args.node, names),
            };
            Err(CliFailure::no(format!("{message}{near}")))
        }
        Err(e) => Err(e.into()),
    }
}
