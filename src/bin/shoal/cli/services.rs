//! `shoal services`: lists services, or one service's instances.

use super::Exit;
use super::link::ClusterFlag;
use super::support::args::Common;
use super::support::routing_status::{
    InstanceLine, NOTE_CHARS_MAX, RoutingTable, instances_at, print_instances, routing_rows,
};
use super::support::service_health::{self, HealthTable};
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use serde::Serialize;
use shoal::client::{Client, Endpoint, Health, Instance, Query};
use shoal::serve::history::when::When;
use shoal_protocol::model::{CheckStatus, ServiceHealth};
use shoal_types::api::{Routing, RoutingRow};
use std::collections::{BTreeMap, BTreeSet};

/// Flags that select instances.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct SelectionFlags {
    /// Only instances whose checks all pass, without warnings
    #[arg(long)]
    pub(super) passing: bool,

    /// Only instances with this tag; repeat to require several tags
    #[arg(long = "tag", value_name = "TAG")]
    pub(super) tags: Vec<String>,

    /// Only instances on this node
    #[arg(long)]
    pub(super) node: Option<String>,
}

impl SelectionFlags {
    pub(super) fn query(&self, near: Option<String>) -> Query {
        Query { passing: self.passing, tags: self.tags.clone(), node: self.node.clone(), near }
    }
}

/// Flags of `shoal services`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without NAME, the HEALTH column shows what callers get; see docs/service-health.md.\n\
    With NAME, the RETURNED column shows whether lookups on this host return each instance,\n\
    SHARE is its part of this host's traffic, and NOTE explains any exclusion.\n\
    JSON fields without NAME: service, instances, passing, warning, critical, last_resort, tags,\n\
    health (healthy, degraded, standby, last_resort, conflict, unavailable or vanished), reason,\n\
    since_unix_ms.\n\
    JSON fields with NAME: node, id, service, address, port, tags, meta, weight, status (passing,\n\
    warning, critical or maintenance), in_use_because (null while the node's agent is responding),\n\
    last_resort (true if no member could verify the instance), checks (each with id, name, status,\n\
    output), reason (why the instance is critical or in maintenance, otherwise null), returned, left_out\n\
    (a one-word reason for exclusion), why (a human-readable form of left_out), zone, region, priority,\n\
    port_check (open, mute, hung, closed or abandoned; absent if there was no port check).\n\
    JSON fields with --at: as with NAME, except for meta, in_use_because, last_resort, checks and\n\
    port_check.\n\
    Exit status 1: NAME has no instances, or none that match the filters, or the history does not cover\n\
    WHEN."
)]
pub(crate) struct Services {
    /// List the instances of this service
    name: Option<String>,

    #[command(flatten)]
    selection: SelectionFlags,

    /// Sort by distance from this node; _agent means the agent's own node
    #[arg(long, value_name = "NODE", requires = "name")]
    near: Option<String>,

    /// Show the instances as this agent recorded them at a past time: 2h, 02:50, a date or an RFC 3339 timestamp
    #[arg(long, value_name = "WHEN", requires = "name", conflicts_with_all = ["near", "cluster"], allow_hyphen_values = true)]
    at: Option<When>,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn services(args: Services, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let query = args.selection.query(args.near);
    let client =
        args.elsewhere.client_for(&args.common, args.name.as_deref(), (&query, None), output).await?;
    let result = match (&args.name, args.at) {
        (Some(name), Some(at)) => instances_at(&client, (name, at), &args.selection, output).await,
        (Some(name), None) => instances(&client, name, &query, output).await,
        (None, _) => summary(&client, &query, output).await,
    };
    if args.at.is_none() && matches!(result, Ok(_) | Err(CliFailure::Message { exit: Exit::No, .. })) {
        super::protect::note_hidden(&args.common, args.name.as_deref(), output).await;
    }
    result
}

#[derive(Debug, Serialize)]
struct ServiceRow<'a> {
    service: String,
    instances: usize,
    passing: usize,
    warning: usize,
    critical: usize,
    last_resort: usize,
    tags: BTreeSet<String>,
    /// These three are `None` if the service has appeared since its health was fetched.
    health: Option<ServiceHealth>,
    reason: Option<&'a str>,
    since_unix_ms: Option<u64>,
}

async fn summary(client: &Client, query: &Query, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let (mut rows, filtered) = (Vec::new(), *query != Query::default());
    let mut services: BTreeMap<String, Vec<RoutingRow>> = BTreeMap::new();
    // Unlike a caller's lookup, `passing` also lists waiting standbys.
    for row in routing_rows(client, None, &Query { passing: false, ..query.clone() }).await? {
        if !query.passing || row.status == Health::Passing || row.last_resort {
            services.entry(row.service.to_lowercase()).or_default().push(row);
        }
    }
    let healths = HealthTable::fetch(client, None).await?;
    let vanished = healths.reports().filter(|report| report.health == ServiceHealth::Vanished && !filtered);
    services.extend(vanished.map(|report| (report.service.to_lowercase(), Vec::new())));
    for (key, instances) in services {
        let report = healths.get(&key);
        let name = report.map_or_else(|| instances[0].service.clone(), |report| report.service.clone());
        let count = |wanted: &[Health]| instances.iter().filter(|row| wanted.contains(&row.status)).count();
        rows.push(ServiceRow {
            instances: instances.len(),
            passing: count(&[Health::Passing]),
            warning: count(&[Health::Warning]),
            critical: count(&[Health::Critical, Health::Maintenance]),
            last_resort: instances.iter().filter(|row| row.last_resort).count(),
            tags: instances.iter().flat_map(|row| row.tags.iter().cloned()).collect(),
            service: name,
            health: report.map(|report| report.health),
            reason: report.map(|report| report.reason.as_str()),
            since_unix_ms: report.map(|report| report.since_unix_ms),
        });
    }
    rows.sort_by(|one, other| one.service.cmp(&other.service));
    let empty = if filtered { "no instance matches the filters" } else { "no services are registered" };
    let any_last_resort = rows.iter().any(|row| row.last_resort > 0);
    let mut header =
        vec!["SERVICE", "INSTANCES", "PASSING", "WARNING", "CRITICAL", "LAST RESORT", "TAGS", "HEALTH"];
    header.retain(|name| any_last_resort || *name != "LAST RESORT");
    output.list(
        &rows,
        &header,
        |row| {
            let tags: Vec<&str> = row.tags.iter().map(String::as_str).collect();
            let mut cells = vec![row.service.clone()];
            cells.extend([row.instances, row.passing, row.warning, row.critical].map(|n| n.to_string()));
            cells.extend(any_last_resort.then(|| row.last_resort.to_string()));
            cells.push(tags.join(","));
            cells.push(healths.get(&row.service).map(service_health::describe).unwrap_or_default());
            cells
        },
        empty,
    )?;
    Ok(Exit::Done)
}

#[derive(Debug, Serialize)]
struct InstanceRow<'a> {
    node: &'a str,
    id: &'a str,
    service: &'a str,
    address: &'a str,
    port: u16,
    tags: &'a [String],
    meta: &'a BTreeMap<String, String>,
    weight: u32,
    status: Health,
    in_use_because: Option<&'a str>,
    reason: Option<String>,
    last_resort: bool,
    checks: Vec<CheckRow<'a>>,
    /// `None` if the instance has appeared since the routing was fetched.
    #[serde(flatten)]
    routing: Option<&'a Routing>,
}

#[derive(Debug, Serialize)]
struct CheckRow<'a> {
    id: &'a str,
    name: &'a str,
    status: &'a str,
    output: &'a str,
}

impl<'a> From<&'a Instance> for InstanceRow<'a> {
    fn from(instance: &'a Instance) -> Self {
        let service = &instance.service;
        let checks = instance.checks.iter();
        Self {
            node: &instance.node.name,
            id: &service.id,
            service: &service.name,
            address: instance.address(),
            port: service.port,
            tags: &service.tags,
            meta: &service.meta,
            weight: service.weights.passing,
            status: instance.health(),
            in_use_because: instance.in_use_because(),
            reason: why_unusable(instance),
            last_resort: instance.is_last_resort(),
            checks: checks
                .map(|c| CheckRow { id: &c.id, name: &c.name, status: c.status.as_str(), output: &c.output })
                .collect(),
            routing: None,
        }
    }
}

/// The reason of a maintenance, or else the first critical check.
fn why_unusable(instance: &Instance) -> Option<String> {
    const ROOM: Option<usize> = Some(NOTE_CHARS_MAX);
    if let Some(check) = instance.checks.iter().find(|check| check.is_maintenance()) {
        let whole = if check.service_id.is_empty() { "whole node: " } else { "" };
        return Some(format!("{whole}{}", super::support::check_output::one_line(&check.notes, ROOM)));
    }
    let critical = instance.checks.iter().find(|check| check.status == CheckStatus::Critical)?;
    Some(super::resolve::reason(critical, ROOM))
}

fn first_warning(instance: &Instance) -> Option<String> {
    let check = instance.checks.iter().find(|check| check.status == CheckStatus::Warning)?;
    Some(super::resolve::reason(check, Some(NOTE_CHARS_MAX)))
}

async fn instances(
    client: &Client,
    name: &str,
    query: &Query,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let found = listed(client, name, query).await?;
    if found.is_empty() {
        if output.is_json() {
            output.json(&found.iter().map(InstanceRow::from).collect::<Vec<_>>())?;
        }
        return Err(explain_no_match(client, name, query).await?);
    }
    let routing = RoutingTable::fetch(client, Some(name), query).await?;
    let rows = found
        .iter()
        .map(|it| InstanceRow { routing: routing.get(&it.node.name, &it.service.id), ..it.into() });
    let rows: Vec<InstanceRow<'_>> = rows.collect();
    if output.is_json() {
        output.json(&rows)?;
    } else {
        let warnings: Vec<Option<String>> = found.iter().map(first_warning).collect();
        let lines = rows.iter().zip(&warnings).map(|(row, warning)| InstanceLine {
            cells: [
                row.node.to_owned(),
                row.id.to_owned(),
                Endpoint::join(row.address, row.port),
                row.status.to_string(),
                row.tags.join(","),
            ],
            routing: row.routing,
            share: routing.share_of(row.node, row.id),
            note: row.reason.as_deref().or(row.in_use_because).or(warning.as_deref()),
        });
        print_instances(&lines.collect::<Vec<_>>(), output)?;
        let healths = HealthTable::fetch(client, Some(name)).await?;
        if let Some(report) = healths.get(name).filter(|report| report.health != ServiceHealth::Healthy) {
            output.flush()?;
            output.note(service_health::sentence(report));
            service_health::print_crashes(report, output);
        }
    }
    Ok(Exit::Done)
}

/// The instances that match. Unlike a caller's lookup, `passing` also lists waiting standbys.
async fn listed(client: &Client, name: &str, query: &Query) -> Result<Vec<Instance>, CliFailure> {
    let mut found = client.health(name, &Query { passing: false, ..query.clone() }).await?;
    found.retain(|instance| {
        !query.passing || instance.health() == Health::Passing || instance.is_last_resort()
    });
    Ok(found)
}

/// Explains why `query` matches no instance of `name`.
pub(super) async fn explain_no_match(
    client: &Client,
    name: &str,
    query: &Query,
) -> Result<CliFailure, CliFailure> {
    let all = client.health(name, &Query::default()).await?;
    if all.is_empty() {
        let healths = HealthTable::fetch(client, Some(name)).await?;
        return Ok(CliFailure::no(match healths.get(name) {
            Some(report) if report.health == ServiceHealth::Vanished => service_health::sentence(report),
            _ => service_name::unknown(client, name).await?,
        }));
    }
    let mut filters = Vec::new();
    if query.passing {
        filters.push("--passing".to_owned());
    }
    filters.extend(query.tags.iter().map(|tag| format!("--tag {tag}")));
    filters.extend(query.node.iter().map(|node| format!("--node {node}")));
    let (count, filters) = (all.len(), filters.join(" "));
    if count == 1 {
        return Ok(CliFailure::no(format!("the only instance of {name} does not match {filters}")));
    }
    Ok(CliFailure::no(format!("none of the {count} instances of {name} matches {filters}")))
}
