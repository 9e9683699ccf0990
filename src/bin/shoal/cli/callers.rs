//! `shoal callers`: who looks up a service, according to all members.

use super::Exit;
use super::history::{past_ms, path_with};
use super::support::args::Common;
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use serde::de::DeserializeOwned;
use shoal::client::Client;
use shoal::serve::callers::report::listed;
use shoal::serve::callers::{REMEMBERED_FOR, query_row_name};
use shoal::serve::history::when::{self, When};
use shoal::serve::suggest::nearest;
use shoal_types::api::{
    BroadlyUsedService, CallerReport, ListedCaller, ListedConnections, MissingName, MissingNames,
    ServiceCallers, UnusedService, UnusedServices,
};
use shoal_types::short_age;
use std::collections::BTreeMap;
use std::time::Duration;

/// Comparisons of names for suggestions. The names that were looked up most come first.
const COMPARISONS_MAX: usize = 2_000_000;

/// Flags of `shoal callers`.
#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("listing").required(true).args(["service", "unused", "missing"]),
    after_help = "Every agent keeps a 30-day record of who looked up which service on its host. This\n\
    command queries all members, and warns about members whose records do not cover the whole period. It\n\
    requires the `callers` or `administer` right.\n\n\
    WHEN is a relative time (2h, 3d), a time of day (02:50), a date (2026-12-24, yesterday), a date\n\
    with a time, or an RFC 3339 timestamp.\n\
    JSON fields (a single object): callers and connections, missing, or unused and used_only_by; complete, gaps, notes,\n\
    caveat, members_asked, members_answered, since_unix_ms, at_unix_ms. See docs/operations/callers.md.\n\
    Exit status: 0 even if there are no callers or the result is incomplete; check the `complete` field.\n\n\
    Examples:\n  shoal callers payments\n  shoal callers --unused --since 7d\n  shoal callers --missing"
)]
pub(crate) struct CallersFlags {
    /// List the hosts and programs that looked up this service, and the connections of proxies to each instance
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    service: Option<String>,

    /// List the registered services that have no callers other than load balancers and monitors
    #[arg(long)]
    unused: bool,

    /// List the callers whose last lookup returned nothing
    #[arg(long)]
    missing: bool,

    /// Only lookups since this time [default: 30d]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    since: Option<When>,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn callers(args: CallersFlags, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let (client, now) = (args.common.reader(output)?, when::now());
    let since_ms = args.since.map(|since| past_ms("--since", since, &now)).transpose()?;
    let period = since_ms.map(|since| Duration::from_millis(when::unix_ms_of(&now) - since));
    // Calendar days can have an hour more.
    if period.is_some_and(|period| period > REMEMBERED_FOR + Duration::from_secs(3_600)) {
        output
            .error("warning: agents remember lookups for 30 days, so this covers less than --since asks for");
    }
    let since = since_ms.map(|since| ("since", when::rfc_3339(since)));
    match args.service {
        Some(service) => {
            let path = path_with("/v1/shoal/callers", since.into_iter().chain([("service", service)]));
            print_callers(&fetch(&client, &path).await?, &client, output).await?;
        }
        None if args.unused => {
            print_unused(&fetch(&client, &path_with("/v1/shoal/callers/unused", since)).await?, output)?;
        }
        None => {
            let mut report = fetch(&client, &path_with("/v1/shoal/callers/missing", since)).await?;
            suggest_names(&mut report, &known_names(&client).await);
            print_missing(&report, output)?;
        }
    }
    Ok(Exit::Done)
}

async fn fetch<T: DeserializeOwned>(client: &Client, path: &str) -> Result<CallerReport<T>, CliFailure> {
    Ok(client.get_with_index(path).await?.0)
}

async fn print_callers(
    report: &CallerReport<ServiceCallers>,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    if output.is_json() {
        return output.json(report);
    }
    let ServiceCallers { service, registered, callers, concentration, connections } = &report.result;
    let has_clusters = callers.iter().any(|it| it.cluster.is_some());
    let mut header = vec!["NODE", "INTERFACE", "LOOKUPS", "LAST", "RETURNED", "SERVICE"];
    header.extend(has_clusters.then_some("CLUSTER").into_iter().chain(["CALLER"]));
    let cells = |it: &ListedCaller| {
        let returned = if it.returned { "yes" } else { "no" }.to_owned();
        let mut cells =
            vec![it.node.clone(), it.interface.clone(), it.count.to_string(), last(it, report), returned];
        cells.push(it.caller_service.clone().unwrap_or_default());
        cells.extend(
            has_clusters.then(|| it.cluster.clone().unwrap_or_default()).into_iter().chain([it.who()]),
        );
        cells
    };
    let nobody = if report.complete { "nobody has looked up" } else { "no lookup was recorded for" };
    output.list(callers, &header, cells, &format!("{nobody} {service:?} {}", period(report)))?;
    print_connections(connections, report, output)?;
    if !registered && !callers.iter().any(|it| it.cluster.is_some() && it.returned) {
        let hint = service_name::guess(client, service).await.ok().flatten().unwrap_or_default();
        output.note(format_args!("no service {service:?} is registered now{hint}"));
    }
    concentration.iter().for_each(|it| output.note(&it.text));
    if callers.iter().any(|it| it.uid.is_some() && it.program.is_none()) {
        output.note("some programs are hidden from their agent; see docs/operations/callers.md#callers");
    }
    print_coverage(report, output);
    Ok(())
}

/// Follows the table of callers, if any proxy has used the service.
fn print_connections(
    connections: &[ListedConnections],
    report: &CallerReport<ServiceCallers>,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    if connections.is_empty() {
        return Ok(());
    }
    let header = [
        "INSTANCE",
        "ADDRESS",
        "STATE",
        "FROM",
        "OPEN",
        "TOTAL",
        "FAILED",
        "SERVER RESETS",
        "PROXY RESETS",
        "LAST ERROR",
        "USERS",
    ];
    let cells = |row: &ListedConnections| {
        let counts = &row.counts;
        let resets =
            Vec::from_iter(counts.proxy_resets.iter().map(|(cause, count)| format!("{count} {cause}")));
        let age = |at| short_age(Duration::from_millis(report.at_unix_ms.saturating_sub(at)));
        vec![
            if row.address.is_empty() {
                "(none)".to_owned()
            } else {
                format!("{}/{}", row.instance_node, row.instance_id)
            },
            row.address.clone(),
            row.state.clone(),
            row.node.iter().zip(&row.proxy).map(|(node, proxy)| format!("{node} {proxy}")).collect(),
            format!("{}{}", counts.open, if row.silent { "?" } else { "" }),
            counts.opened.to_string(),
            counts.failed_attempts.to_string(),
            counts.server_resets.to_string(),
            if resets.is_empty() { "0".to_owned() } else { resets.join(", ") },
            counts.last_error_unix_ms.map(age).unwrap_or_default(),
            row.users.join(","),
        ]
    };
    output.line("")?;
    output.list(connections, &header, cells, "")?;
    if connections.iter().any(|row| row.silent) {
        output.error("warning: a proxy with ? has died or hangs, so its counts are old; see `shoal doctor`");
    }
    if report.result.callers.iter().any(|caller| caller.interface != "proxy") {
        output.note("only the connections of callers with the interface proxy are counted");
    }
    Ok(())
}

fn print_unused(report: &CallerReport<UnusedServices>, output: &mut Output<'_>) -> Result<(), CliFailure> {
    if output.is_json() {
        return output.json(report);
    }
    let cells = |it: &UnusedService| vec![it.service.clone(), it.instances.to_string(), it.nodes.join(",")];
    let none = format!("every registered service has been looked up {}", period(report));
    output.list(&report.result.unused, &["SERVICE", "INSTANCES", "NODES"], cells, &none)?;
    // A script that reads the rows must not mistake these services for unused ones.
    let mut by_callers: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for BroadlyUsedService { service, callers } in &report.result.used_only_by {
        by_callers.entry(callers).or_default().push(&service.service);
    }
    for (callers, services) in by_callers {
        let (callers, services) = (listed(callers.iter().map(String::as_str)), services.join(", "));
        output.note(format_args!("used only by {callers}, which looked up nearly every service: {services}"));
    }
    print_coverage(report, output);
    Ok(())
}

/// The services and the prepared queries. A caller may have the right to administer without the right to read them.
async fn known_names(client: &Client) -> Vec<String> {
    let (queries, _): (Vec<serde_json::Value>, _) =
        client.get_with_index("/v1/query").await.unwrap_or_default();
    let queries = queries.iter().filter_map(|query| query["Name"].as_str()).map(query_row_name);
    client.services().await.unwrap_or_default().into_keys().chain(queries).collect()
}

fn suggest_names(report: &mut CallerReport<MissingNames>, services: &[String]) {
    let mut suggested: BTreeMap<String, Option<&str>> = BTreeMap::new();
    for it in report.result.missing.iter_mut().filter(|it| it.registered == Some(false)) {
        let name = &it.caller.service;
        if !suggested.contains_key(name) && suggested.len() * services.len() < COMPARISONS_MAX {
            suggested.insert(name.clone(), nearest(name, services.iter().map(String::as_str)));
        }
        it.did_you_mean = suggested.get(name).copied().flatten().map(str::to_owned);
    }
}

fn print_missing(report: &CallerReport<MissingNames>, output: &mut Output<'_>) -> Result<(), CliFailure> {
    if output.is_json() {
        return output.json(report);
    }
    let cells = |it: &MissingName| {
        let why = match (it.registered, &it.did_you_mean) {
            (None, _) => format!(
                "nothing in cluster {}, or no link with it",
                it.caller.cluster.as_deref().unwrap_or_default()
            ),
            (Some(true), _) => "registered, but no usable instance matched then".to_owned(),
            (Some(false), None) => "not registered".to_owned(),
            (Some(false), Some(name)) => format!("not registered; did you mean {name:?}?"),
        };
        let it = &it.caller;
        vec![
            it.service.clone(),
            it.node.clone(),
            it.interface.clone(),
            it.count.to_string(),
            last(it, report),
            it.who(),
            why,
        ]
    };
    let header = ["NAME", "NODE", "INTERFACE", "LOOKUPS", "LAST", "CALLER", "NOTE"];
    let none = format!("no recorded lookup returned an empty result {}", period(report));
    output.list_with(&report.result.missing, &header, cells, &none, |text, _| text.to_owned())?;
    print_coverage(report, output);
    Ok(())
}

/// Prints at most one line. Gaps are printed even with `--quiet`, because they decide what an empty list means.
fn print_coverage<T>(report: &CallerReport<T>, output: &mut Output<'_>) {
    let limits: Vec<&str> = report.notes.iter().chain(&report.caveat).map(String::as_str).collect();
    let limits = limits.join("; ");
    if !report.complete {
        output.error(format_args!("warning: the result is incomplete; {limits}"));
    } else if !limits.is_empty() {
        let CallerReport { members_answered, members_asked, .. } = report;
        output.note(format_args!(
            "based on the lookups and alias checks of {members_answered} of {members_asked} members {}; {limits}",
            period(report)
        ));
    }
}

fn period<T>(report: &CallerReport<T>) -> String {
    format!(
        "in the last {}",
        short_age(Duration::from_millis(report.at_unix_ms.saturating_sub(report.since_unix_ms)))
    )
}

fn last<T>(caller: &ListedCaller, report: &CallerReport<T>) -> String {
    if caller.watching {
        return "now".to_owned();
    }
    short_age(Duration::from_millis(report.at_unix_ms.saturating_sub(caller.last_unix_ms)))
}
