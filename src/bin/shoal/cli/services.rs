//! `shoal services`: lists services, or one service's instances.

use super::Exit;
use super::checks::title;
use super::link::ClusterFlag;
use super::resolve::worst_check;
use super::support::args::Common;
use super::support::routing_status::{
    NOTE_CHARS_MAX, instances_at, print_instances, returned_weight, routing_by_place, routing_rows,
};
use super::support::service_health::{self, HealthTable, ServiceOverview};
use super::support::{check_output, service_name};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::shown_cells;
use serde::Serialize;
use shoal::client::{Client, Health, Instance, Query};
use shoal::serve::history::when::When;
use shoal_protocol::model::ServiceHealth;
use shoal_types::api::{Routing, RoutingRow};
use shoal_types::{InstanceCause, Usability};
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
    after_help = "On a terminal, each service shows its HEALTH (see docs/reference/service-health.md), how many instances\n\
    lookups on this host return, and one reason for each of the rest. With NAME, RETURNED says that for\n\
    each instance, and NOTE has the details. Other output has the statuses of checks instead: the\n\
    columns PASSING, WARNING and CRITICAL, or with NAME, STATUS and the reason in NOTE.\n\
    SHARE is an instance's part of the weight of all returned instances. It does not apply to DNS\n\
    address records (A and AAAA), which carry no weights.\n\
    JSON fields without NAME: service, instances, passing, warning, critical, last_resort, tags,\n\
    health (healthy, degraded, standby, last_resort, conflict, unavailable or vanished), reason,\n\
    since_unix_ms.\n\
    JSON fields with NAME: node, id, service, address, port, tags, meta, weight, status (passing,\n\
    warning, critical or maintenance), in_use_because (null while the node's agent is responding),\n\
    last_resort (true if no member could verify the instance), checks (each with id, name, status,\n\
    output), reason (why the instance is critical or in maintenance, otherwise null), returned, left_out\n\
    (a one-word reason for exclusion), why (the reason as a sentence), zone, region, priority,\n\
    port_check (open, mute, hung, closed or abandoned; absent if there was no port check), verdict\n\
    (usable, last_resort or excluded), cause (the one reason in one word, or what is wrong with a\n\
    returned instance), label (the cause for people), problem (whether it needs attention).\n\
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
    service: &'a str,
    instances: usize,
    passing: usize,
    warning: usize,
    critical: usize,
    last_resort: usize,
    tags: BTreeSet<&'a str>,
    health: Option<ServiceHealth>,
    reason: Option<&'a str>,
    since_unix_ms: Option<u64>,
    #[serde(skip)]
    overview: &'a ServiceOverview,
}

impl<'a> From<&'a ServiceOverview> for ServiceRow<'a> {
    fn from(overview: &'a ServiceOverview) -> Self {
        let (instances, report) = (&overview.instances, overview.report.as_ref());
        let count = |wanted: &[Health]| instances.iter().filter(|row| wanted.contains(&row.status)).count();
        Self {
            service: &overview.name,
            instances: instances.len(),
            passing: count(&[Health::Passing]),
            warning: count(&[Health::Warning]),
            critical: count(&[Health::Critical, Health::Maintenance]),
            last_resort: instances.iter().filter(|row| row.last_resort).count(),
            tags: instances.iter().flat_map(|row| &row.tags).map(String::as_str).collect(),
            health: report.map(|report| report.health),
            reason: report.map(|report| report.reason.as_str()),
            since_unix_ms: report.map(|report| report.since_unix_ms),
            overview,
        }
    }
}

async fn summary(client: &Client, query: &Query, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let filtered = *query != Query::default();
    let mut instances = routing_rows(client, None, query).await?;
    instances.retain(|row| !query.passing || is_passing(row));
    let services = ServiceOverview::group(instances, HealthTable::fetch(client, None).await?, !filtered);
    let rows: Vec<ServiceRow<'_>> = services.iter().map(ServiceRow::from).collect();
    // Counts of statuses would contradict the health: a drained instance counts as critical, and a silent one as passing.
    let for_people = output.is_for_people();
    let columns = [
        ("SERVICE", true),
        ("INSTANCES", !for_people),
        ("PASSING", !for_people),
        ("WARNING", !for_people),
        ("CRITICAL", !for_people),
        ("LAST RESORT", !for_people && rows.iter().any(|row| row.last_resort > 0)),
        ("TAGS", !for_people || rows.iter().any(|row| !row.tags.is_empty())),
        ("HEALTH", true),
        ("INSTANCES", for_people),
    ];
    let health = if for_people { service_health::state_with_age } else { service_health::describe };
    let cells = |row: &ServiceRow<'_>| {
        let cells = [
            row.service.to_owned(),
            row.instances.to_string(),
            row.passing.to_string(),
            row.warning.to_string(),
            row.critical.to_string(),
            row.last_resort.to_string(),
            Vec::from_iter(row.tags.iter().copied()).join(","),
            row.overview.report.as_ref().map(health).unwrap_or_default(),
            row.overview.returned(),
        ];
        shown_cells(&columns, cells)
    };
    let empty = if filtered { "no instance matches the filters" } else { "no services are registered" };
    output.list(&rows, &shown_cells(&columns, columns.map(|(name, _)| name)), cells, empty)?;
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
    /// `None` if the instance has gone before the routing was fetched.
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
            reason: describe_worst_check(instance, true).filter(|_| !instance.health().is_usable()),
            last_resort: instance.is_last_resort(),
            checks: checks
                .map(|c| CheckRow { id: &c.id, name: &c.name, status: c.status.as_str(), output: &c.output })
                .collect(),
            routing: None,
        }
    }
}

/// Describes the check that gives the instance its status. The agent's own description lacks the check's name.
fn describe_worst_check(instance: &Instance, with_status: bool) -> Option<String> {
    const ROOM: Option<usize> = Some(NOTE_CHARS_MAX);
    let check = worst_check(instance)?;
    Some(if check.is_maintenance() {
        let whole = if check.service_id.is_empty() { "whole node: " } else { "" };
        format!("{whole}{}", check_output::one_line(&check.notes, ROOM))
    } else if with_status || check.output.is_empty() {
        super::resolve::reason(check, ROOM)
    } else {
        format!("{}: {}", title(&check.id, &check.name), check_output::one_line(&check.output, ROOM))
    })
}

async fn instances(
    client: &Client,
    name: &str,
    query: &Query,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let mut found = client.health(name, &Query { passing: false, ..query.clone() }).await?;
    let routing = routing_by_place(client, name, query).await?;
    let routed =
        |instance: &Instance| routing.get(&(instance.node.name.clone(), instance.service.id.clone()));
    found.retain(|instance| !query.passing || routed(instance).is_some_and(is_passing));
    if found.is_empty() {
        if output.is_json() {
            output.json(&found.iter().map(InstanceRow::from).collect::<Vec<_>>())?;
        }
        return Err(explain_no_match(client, name, query).await?);
    }
    if output.is_json() {
        let row =
            |instance| InstanceRow { routing: routed(instance).map(|row| &row.routing), ..instance.into() };
        output.json(&found.iter().map(row).collect::<Vec<_>>())?;
        return Ok(Exit::Done);
    }
    let mut rows = Vec::new();
    for instance in &found {
        // It has been deregistered between the two requests.
        let Some(row) = routed(instance) else { continue };
        let reason = describe_worst_check(instance, !output.is_for_people()).or_else(|| row.reason.clone());
        rows.push(RoutingRow { status: instance.health(), reason, ..row.clone() });
    }
    print_instances(&rows, returned_weight(routing.values()), output)?;
    let healths = HealthTable::fetch(client, Some(name)).await?;
    let Some(report) = healths.get(name) else { return Ok(Exit::Done) };
    if report.health != ServiceHealth::Healthy {
        output.note(service_health::sentence(report));
        service_health::print_crashes(report, output);
    } else if output.is_for_people() {
        output.note(format_args!("{} is {}: {}", report.service, report.health, report.reason));
    }
    Ok(Exit::Done)
}

/// Whether `--passing` lists an instance. Unlike a caller's lookup, it also lists those that only rank lower, such as waiting
/// standbys, and those that serve their own host on loopback.
fn is_passing(row: &RoutingRow) -> bool {
    row.routing.left_out.is_none_or(|cause| match cause {
        InstanceCause::Loopback => row.status == Health::Passing,
        InstanceCause::Warning => false,
        cause => cause.usability() != Usability::Excluded,
    })
}

/// Explains why `query` matches no instance of `name`.
pub(super) async fn explain_no_match(
    client: &Client,
    name: &str,
    query: &Query,
) -> Result<CliFailure, CliFailure> {
    let all = client.health(name, &Query::default()).await?;
    let healths = HealthTable::fetch(client, Some(name)).await?;
    let explains =
        |health| health == ServiceHealth::Vanished || (query.passing && health == ServiceHealth::Conflict);
    if let Some(report) = healths.get(name).filter(|report| explains(report.health)) {
        return Ok(CliFailure::no(service_health::sentence(report)));
    }
    if all.is_empty() {
        return Ok(CliFailure::no(service_name::unknown(client, name).await?));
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
