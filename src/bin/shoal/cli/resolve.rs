//! `shoal resolve`: prints a service's addresses.

use super::Exit;
use super::checks::title;
use super::link::ClusterFlag;
use super::services::{SelectionFlags, explain_no_match};
use super::support::args::Common;
use super::support::check_output;
use super::support::routing_status::{format_share, routing_by_place};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::routing::port_problem;
use serde::Serialize;
use shoal::client::{Check, Endpoint, Health, Instance, LookupPurpose, Query, RankedInstance};
use shoal::serve::callers::ANY_CLUSTER;
use shoal_protocol::model::{CheckStatus, visible_line};
use shoal_types::InstanceCause;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of unhealthy instances that are explained one by one.
const EXPLAINED_MAX: usize = 5;
/// Characters for the reason of one check on a terminal: about two lines.
const REASON_CHARS_MAX: usize = 160;

/// Maximum time until the agent runs a new check for the first time.
const FIRST_RUN_WITHIN: &str = "1s";

/// Flags of `shoal resolve`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Prints address:port, one per line. Passing instances come before those with a warning,\n\
    and nearer ones before more distant ones. Only the best healthy instances are printed; see\n\
    docs/reference/preference.md.\n\
    JSON fields: address, port, node, id, tags, meta, weight, status.\n\
    Exit status 1: the service is unknown or has no usable instance; standard error says which."
)]
pub(crate) struct Resolve {
    /// Name of the service
    name: String,

    #[command(flatten)]
    selection: SelectionFlags,

    /// Print only the first instance
    #[arg(long)]
    one: bool,

    /// Report on standard error which instances were excluded, and why
    #[arg(long)]
    explain: bool,

    /// Sort by distance from this node [default: the agent's own node]
    #[arg(long, value_name = "NODE", default_value = "_agent", hide_default_value = true)]
    near: String,

    /// Print this named port, for instances with several ports [default: the instance's default port]
    #[arg(long, value_name = "NAME")]
    port: Option<String>,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Serialize)]
struct EndpointRow<'a> {
    address: &'a str,
    port: u16,
    node: &'a str,
    id: &'a str,
    tags: &'a [String],
    meta: &'a BTreeMap<String, String>,
    weight: u32,
    status: Health,
}

pub(super) async fn resolve(args: Resolve, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let query = args.selection.query(Some(args.near));
    let wanted = (&query, args.port.as_deref());
    let client = args.elsewhere.client_for(&args.common, Some(&args.name), wanted, output).await?;
    let (caller, port) = (client.with_purpose(LookupPurpose::Call), args.port.as_deref());
    if args.elsewhere.is_any() && !args.explain {
        // For the record of callers: this one is not tied to the cluster that was chosen.
        drop(caller.in_cluster(ANY_CLUSTER).ranked(&args.name, &query, port).await);
    }
    let asker = if args.explain || args.elsewhere.is_any() { &client } else { &caller };
    let mut found = asker.ranked(&args.name, &query, port).await?;
    if let Some(name) = &args.port {
        choose_port(&args.name, &mut found, name)?;
    }
    let mut endpoints = Endpoint::groups(&found).into_iter().next().unwrap_or_default();
    if args.one {
        endpoints.truncate(1);
    }
    if output.is_json() {
        let rows: Vec<EndpointRow<'_>> = endpoints
            .iter()
            .map(|e| EndpointRow {
                address: &e.address,
                port: e.port,
                node: &e.node,
                id: &e.id,
                tags: &e.tags,
                meta: &e.meta,
                weight: e.weight,
                status: e.health,
            })
            .collect();
        output.json(&rows)?;
    } else {
        for endpoint in &endpoints {
            // A line break in an address must not produce another line.
            output.line(visible_line(&endpoint.to_string()))?;
        }
    }
    if !endpoints.is_empty() {
        if args.explain {
            let group = Endpoint::groups(&found).into_iter().next().unwrap_or_default();
            let total: u64 = group.iter().map(|endpoint| u64::from(endpoint.weight)).sum();
            if group.iter().any(|endpoint| endpoint.weight != group[0].weight) {
                for endpoint @ Endpoint { id, node, weight, .. } in &group {
                    let share = format_share((*weight).into(), total);
                    output.note(format_args!(
                        "{endpoint} ({id} on {node}) has weight {weight}, a share of {share}"
                    ));
                }
            }
            let all = client.ranked(&args.name, &Query::default(), None).await?;
            let left_out = found.iter().filter_map(|it| Some((&it.instance, why_left_out(it)?)));
            let places: BTreeSet<_> = found.iter().map(|it| place(&it.instance)).collect();
            let unmatched = all
                .iter()
                .filter(|it| !places.contains(&place(&it.instance)))
                .filter_map(|it| Some((&it.instance, why_unmatched(it, &query, args.port.as_deref())?)));
            let routing = routing_by_place(&client, &args.name, &Query::default()).await?;
            for (it, mut why) in left_out.chain(unmatched) {
                let row = routing.get(&(it.node.name.clone(), it.service.id.clone()));
                if let Some(problem) = row.and_then(|row| port_problem(&row.routing)) {
                    why = format!("{why}; {problem}");
                }
                output.note(format_args!(
                    "excluded: {} ({} on {}): {why}",
                    Endpoint::from(it),
                    it.service.id,
                    it.node.name
                ));
            }
        }
        return Ok(Exit::Done);
    }
    super::protect::note_hidden(&args.common, Some(&args.name), output).await;
    if found.is_empty() {
        return Err(explain_no_match(&client, &args.name, &query).await?);
    }
    let room = output.width().map(|width| width.max(REASON_CHARS_MAX));
    Err(CliFailure::no(why_none_is_usable(&args.name, &found, room)))
}

/// Keeps the instances that have a port with this name, and sets that port.
fn choose_port(service: &str, instances: &mut Vec<RankedInstance>, name: &str) -> Result<(), CliFailure> {
    let all = std::mem::take(instances);
    let mut known: Vec<&str> =
        all.iter().flat_map(|i| &i.instance.service.ports).map(|p| p.name.as_str()).collect();
    known.sort_unstable();
    known.dedup();
    let known = match known.as_slice() {
        [] => "its ports have no names".to_owned(),
        known => format!("expected one of {}", known.join(", ")),
    };
    let refusal = CliFailure::no(format!("no instance of {service} has a port {name:?}: {known}"));
    let is_empty = all.is_empty();
    for mut ranked in all {
        let instance = &mut ranked.instance;
        let port = instance.service.ports.iter().find(|p| p.name.eq_ignore_ascii_case(name)).map(|p| p.port);
        if let Some(port) = port {
            instance.service.port = port;
            instances.push(ranked);
        }
    }
    if instances.is_empty() && !is_empty { Err(refusal) } else { Ok(()) }
}

fn place(instance: &Instance) -> (&str, &str) {
    (&instance.node.name, &instance.service.id)
}

/// Which flag drops an instance. `None` if it has changed since the lookup.
fn why_unmatched(ranked: &RankedInstance, query: &Query, port: Option<&str>) -> Option<String> {
    let instance = &ranked.instance;
    let service = &instance.service;
    let tag =
        query.tags.iter().find(|tag| service.tags.iter().all(|own| own.to_lowercase() != tag.to_lowercase()));
    let node = query.node.as_ref().filter(|node| !instance.node.name.eq_ignore_ascii_case(node));
    let port = port.filter(|name| service.ports.iter().all(|own| !own.name.eq_ignore_ascii_case(name)));
    match (tag, node, port) {
        (Some(tag), ..) => Some(format!("it lacks the tag {tag}")),
        (_, Some(node), _) => Some(format!("it is not on {node}")),
        (.., Some(port)) => Some(format!("it has no port named {port}")),
        _ if !query.passing || instance.health() == Health::Passing => None,
        _ if ranked.is_usable() => Some("it has a warning, and --passing was given".to_owned()),
        _ => Some(why_excluded(ranked, Some(REASON_CHARS_MAX))),
    }
}

/// `None` if the instance is returned.
fn why_left_out(ranked: &RankedInstance) -> Option<String> {
    if !ranked.is_usable() {
        return Some(why_excluded(ranked, Some(REASON_CHARS_MAX)));
    }
    Some(ranked.left_out?.explanation().to_owned())
}

/// The agent's cause for an instance that the lookup has not ranked, with at most `room` characters of each check's output.
pub(super) fn why_excluded(ranked: &RankedInstance, room: Option<usize>) -> String {
    let checks = &ranked.instance.checks;
    let Some(cause) = ranked.cause.filter(|cause| *cause != InstanceCause::Critical) else {
        let critical = checks.iter().filter(|check| check.status == CheckStatus::Critical);
        return critical.map(|check| reason(check, room)).collect::<Vec<_>>().join(", ");
    };
    // The check that the agent adds for a cause only repeats it.
    let check = worst_check(&ranked.instance).filter(|check| check.id != cause.check_id());
    match check.map(|check| check_text(check, room)) {
        Some(text) if !text.is_empty() && text != cause.explanation() => {
            format!("{} ({text})", cause.explanation())
        }
        Some(_) | None => cause.explanation().to_owned(),
    }
}

/// The first of the checks that give the instance its status. `None` if all pass.
pub(super) fn worst_check(instance: &Instance) -> Option<&Check> {
    let health = instance.health();
    instance.checks.iter().find(|check| health != Health::Passing && Health::of([*check]) == health)
}

fn check_text(check: &Check, room: Option<usize>) -> String {
    check_output::one_line(if check.is_maintenance() { &check.notes } else { &check.output }, room)
}

fn why_none_is_usable(name: &str, instances: &[RankedInstance], room: Option<usize>) -> String {
    let mut lines = vec![match instances {
        [_] => format!("the only instance of {name} is not usable:"),
        _ => format!("none of the {} instances of {name} is usable:", instances.len()),
    }];
    for ranked in instances.iter().take(EXPLAINED_MAX) {
        let (node, id) = place(&ranked.instance);
        lines.push(format!("  {id} on {node}: {}", why_excluded(ranked, room)));
    }
    if instances.len() > EXPLAINED_MAX {
        lines.push(format!("  and {} more", instances.len() - EXPLAINED_MAX));
    }
    lines.join("\n")
}

/// Explains a check that is not passing, with at most `room` characters of its output. `None` means no limit.
pub(super) fn reason(check: &Check, room: Option<usize>) -> String {
    let name = title(&check.id, &check.name);
    let why = check_text(check, room);
    if !why.is_empty() {
        return format!("{name} is {} ({why})", check.status.as_str());
    }
    match check.kind.as_str() {
        // A run that fails always has an output, so this check has not run yet.
        "http" | "tcp" | "udp" | "grpc" | "h2ping" | "script" => {
            format!("{name} has not run yet, first run within {FIRST_RUN_WITHIN}")
        }
        _ => format!("{name} is {}", check.status.as_str()),
    }
}
