//! Shows whether callers on this host get an instance, now or at a time in the past.

use crate::cli::Exit;
use crate::cli::history::{past_ms, path_with};
use crate::cli::services::SelectionFlags;
use crate::cli::support::check_output;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::routing::{evidence, reason_after_status};
use crate::console::table::shown_cells;
use jiff::ZonedDateTime;
use shoal::client::{Client, Endpoint, Error, Query};
use shoal::serve::history::when::{self, When};
use shoal_protocol::model::{Health, ServiceHealth};
use shoal_types::api::{PastInstances, ReturnedCounts, RoutingRow};
use std::collections::BTreeMap;

/// Characters for the reason of an instance.
pub(in crate::cli) const NOTE_CHARS_MAX: usize = 80;

/// The instances that match, of one service or of all.
pub(in crate::cli) async fn routing_rows(
    client: &Client,
    service: Option<&str>,
    query: &Query,
) -> Result<Vec<RoutingRow>, Error> {
    let mut parameters = Vec::from_iter(query.tags.iter().map(|tag| ("tag", tag.clone())));
    parameters.extend(service.map(|name| ("service", name.to_owned())));
    parameters.extend(query.node.clone().map(|node| ("node", node)));
    if query.passing {
        parameters.push(("passing", "true".to_owned()));
    }
    Ok(client.get_with_index(&path_with("/v1/shoal/routing", parameters)).await?.0)
}

/// The instances of a service by node and ID, as lookups with the tags and the health of `query` rank them.
pub(in crate::cli) async fn routing_by_place(
    client: &Client,
    service: &str,
    query: &Query,
) -> Result<BTreeMap<(String, String), RoutingRow>, Error> {
    let rows = routing_rows(client, Some(service), &Query { node: None, ..query.clone() }).await?;
    Ok(rows.into_iter().map(|row| ((row.node.clone(), row.id.clone()), row)).collect())
}

/// The sum of the weights of the returned instances.
pub(in crate::cli) fn returned_weight<'a>(rows: impl IntoIterator<Item = &'a RoutingRow>) -> u64 {
    rows.into_iter().filter(|row| row.routing.returned).map(|row| u64::from(row.weight)).sum()
}

/// Never rounds a share to nothing or to everything.
pub(in crate::cli) fn format_share(weight: u64, total: u64) -> String {
    match 100.0 * weight as f64 / total.max(1) as f64 {
        percent if weight == 0 || weight == total => format!("{percent:.0} %"),
        ..0.1 => "<0.1 %".to_owned(),
        99.9.. => ">99.9 %".to_owned(),
        percent @ 10.0..99.0 => format!("{percent:.0} %"),
        percent => format!("{} %", (percent * 10.0).round() / 10.0),
    }
}

/// Prints the table of `shoal services NAME`. Shares are parts of `total_weight`.
///
/// People get each instance's verdict instead of its status, because a passing instance that is not returned, or a critical
/// one that is a healthy standby, would read as a contradiction.
pub(in crate::cli) fn print_instances(
    rows: &[RoutingRow],
    total_weight: u64,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let for_people = output.is_for_people();
    let note = if for_people { evidence } else { reason_after_status };
    let columns = [
        ("NODE", true),
        ("ID", true),
        ("ADDRESS", true),
        ("STATUS", !for_people),
        ("TAGS", !for_people || rows.iter().any(|row| !row.tags.is_empty())),
        ("RETURNED", true),
        ("SHARE", rows.iter().filter(|row| row.routing.returned).count() > 1),
        ("ZONE", rows.iter().any(|row| row.routing.place().is_some())),
        ("PRIORITY", rows.iter().any(|row| row.routing.priority > 0)),
        ("NOTE", rows.iter().any(|row| note(row).is_some())),
    ];
    let cells = |row: &RoutingRow| {
        let returned = if row.routing.returned { "yes" } else { "no" };
        let cells = [
            row.node.clone(),
            row.id.clone(),
            Endpoint::join(&row.address, row.port),
            row.status.to_string(),
            row.tags.join(","),
            match &row.routing.label {
                Some(label) if for_people => format!("{returned}, {label}"),
                Some(_) | None => returned.to_owned(),
            },
            if row.routing.returned { format_share(row.weight.into(), total_weight) } else { String::new() },
            row.routing.place().unwrap_or_default().to_owned(),
            row.routing.priority.to_string(),
            note(row).unwrap_or_default(),
        ];
        shown_cells(&columns, cells)
    };
    output.list(rows, &shown_cells(&columns, columns.map(|(name, _)| name)), cells, "there are no instances")
}

/// `shoal services NAME --at WHEN`.
pub(in crate::cli) async fn instances_at(
    client: &Client,
    (name, at): (&str, When),
    selection: &SelectionFlags,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let now = when::now();
    let at_ms = past_ms("--at", at, &now)?;
    let path = path_with(
        "/v1/shoal/history/instances",
        [("service", name.to_owned()), ("at", when::rfc_3339(at_ms))],
    );
    let (past, _) = client.get_with_index::<PastInstances>(&path).await?;
    let at = when::show_with_zone(at_ms, &now);
    let unhealthy = past.health.filter(|health| *health != ServiceHealth::Healthy);
    let health = unhealthy.map(|health| format!("; health: {health}")).unwrap_or_default();
    let Some(all) = &past.instances else { return Err(CliFailure::no(not_covered(&past, &at, &now))) };
    let has_tag =
        |row: &RoutingRow, tag: &String| row.tags.iter().any(|own| own.to_lowercase() == tag.to_lowercase());
    let matches = |row: &&RoutingRow| {
        (!selection.passing || row.status == Health::Passing)
            && selection.node.as_ref().is_none_or(|node| row.node.eq_ignore_ascii_case(node))
            && selection.tags.iter().all(|tag| has_tag(row, tag))
    };
    let mut rows: Vec<RoutingRow> = all.iter().filter(matches).cloned().collect();
    if let Some(gap) = &past.gap {
        output.note(format_args!(
            "this may be inaccurate; since {}, {}",
            when::show(gap.at_unix_ms, &now),
            gap.text
        ));
    }
    if output.is_json() {
        output.json(&rows)?;
    }
    if rows.is_empty() {
        let what = if all.is_empty() { "no instance" } else { "no matching instance" };
        return Err(CliFailure::no(format!("at {at} this agent knew {what} of {name}{health}")));
    }
    if !output.is_json() {
        for row in &mut rows {
            row.reason =
                row.reason.as_ref().map(|text| check_output::one_line(text, Some(2 * NOTE_CHARS_MAX)));
        }
        print_instances(&rows, returned_weight(all), output)?;
    }
    output.flush()?;
    let caveat = if selection.tags.is_empty() && !selection.passing {
        ""
    } else {
        "; RETURNED is for lookups without --tag and --passing"
    };
    let counts = ReturnedCounts::from_iter(all.iter().map(|row| &row.routing));
    output.note(format_args!("as this agent saw it at {at}: {counts}{health}{caveat}"));
    Ok(Exit::Done)
}

fn not_covered(past: &PastInstances, at: &str, now: &ZonedDateTime) -> String {
    let why = match (past.begins_unix_ms, &past.gap, past.not_covered.as_deref()) {
        (Some(begin), ..) => format!("it goes back to {}", when::show(begin, now)),
        (_, Some(gap), _) => {
            let until = gap.until_unix_ms.map_or_else(|| "now".to_owned(), |until| when::show(until, now));
            format!("from {} to {until}, {}", when::show(gap.at_unix_ms, now), gap.text)
        }
        (_, _, Some("too-large")) => "the catalog was too large for it; raise history_max_mb".to_owned(),
        (_, _, Some("damaged")) => "the records of that time are damaged, missing or unreadable".to_owned(),
        (_, _, reason) => reason.unwrap_or("the agent gives no reason").to_owned(),
    };
    format!(
        "the history of this agent does not cover {at}: {why}. Another host's history may cover that time"
    )
}
