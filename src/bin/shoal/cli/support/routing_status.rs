//! Shows whether callers on this host get an instance, now or at a time in the past.

use crate::cli::Exit;
use crate::cli::history::{past_ms, path_with};
use crate::cli::services::SelectionFlags;
use crate::cli::support::check_output;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use jiff::ZonedDateTime;
use shoal::client::{Client, Endpoint, Error, Query};
use shoal::serve::history::when::{self, When};
use shoal_protocol::model::{Health, ServiceHealth};
use shoal_types::api::{PastInstances, Routing, RoutingRow};
use std::collections::BTreeMap;

/// Characters for the reason of an instance.
pub(in crate::cli) const NOTE_CHARS_MAX: usize = 80;

/// The routing of instances, by node and ID.
#[derive(Debug, Default)]
pub(in crate::cli) struct RoutingTable {
    rows: BTreeMap<(String, String), (Routing, u16)>,
    /// Of the returned instances.
    total_weight: u64,
}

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

impl RoutingTable {
    /// For the instances of a service or of all, as lookups with the tags and the health of `query` rank them.
    pub(in crate::cli) async fn fetch(
        client: &Client,
        service: Option<&str>,
        query: &Query,
    ) -> Result<Self, Error> {
        Ok(routing_rows(client, service, &Query { node: None, ..query.clone() }).await?.into_iter().collect())
    }

    pub(in crate::cli) fn get(&self, node: &str, id: &str) -> Option<&Routing> {
        self.rows.get(&(node.to_owned(), id.to_owned())).map(|(routing, _)| routing)
    }

    /// A returned instance's part of this host's traffic, such as `5 %`. The table must be that of one service.
    pub(in crate::cli) fn share_of(&self, node: &str, id: &str) -> Option<String> {
        let (_, weight) =
            self.rows.get(&(node.to_owned(), id.to_owned())).filter(|(routing, _)| routing.returned)?;
        Some(format_share((*weight).into(), self.total_weight))
    }

    /// What the last port check found wrong with an instance.
    pub(in crate::cli) fn port_problem(&self, node: &str, id: &str) -> Option<&'static str> {
        self.get(node, id)?.port_check?.problem()
    }

    /// The health that lookups see. A last resort is critical by its checks, but has a warning while it is returned.
    pub(in crate::cli) fn health_of(&self, node: &str, id: &str, of_checks: Health) -> Health {
        let is_last_resort =
            of_checks == Health::Critical && self.get(node, id).is_some_and(|it| it.returned);
        if is_last_resort { Health::Warning } else { of_checks }
    }
}

impl FromIterator<RoutingRow> for RoutingTable {
    fn from_iter<I: IntoIterator<Item = RoutingRow>>(rows: I) -> Self {
        let rows: BTreeMap<_, _> =
            rows.into_iter().map(|row| ((row.node, row.id), (row.routing, row.weight))).collect();
        let returned = rows.values().filter(|(routing, _)| routing.returned);
        Self { total_weight: returned.map(|(_, weight)| u64::from(*weight)).sum(), rows }
    }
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

/// One instance in the table of `shoal services NAME`.
pub(in crate::cli) struct InstanceLine<'a> {
    /// Node, ID, address, status and tags.
    pub(in crate::cli) cells: [String; 5],
    pub(in crate::cli) routing: Option<&'a Routing>,
    pub(in crate::cli) share: Option<String>,
    /// Why it is not healthy, or why it is in use without its agent.
    pub(in crate::cli) note: Option<&'a str>,
}

impl InstanceLine<'_> {
    fn note(&self) -> String {
        let is_usable = ["passing", "warning"].contains(&self.cells[3].as_str());
        let excluded = self.routing.and_then(|it| it.why.as_deref()).filter(|_| is_usable);
        let port_problem = self.routing.and_then(|routing| routing.port_check?.problem());
        let parts: Vec<&str> = [excluded, self.note, port_problem].into_iter().flatten().collect();
        parts.join("; ")
    }
}

/// Prints the table. Zones, priorities and notes get a column only if an instance has one.
pub(in crate::cli) fn print_instances(
    lines: &[InstanceLine<'_>],
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let routings = || lines.iter().filter_map(|line| line.routing);
    let optional = [
        ("RETURNED", routings().next().is_some()),
        ("SHARE", lines.iter().filter(|line| line.share.is_some()).count() > 1),
        ("ZONE", routings().any(|it| it.place().is_some())),
        ("PRIORITY", routings().any(|it| it.priority > 0)),
        ("NOTE", lines.iter().any(|line| !line.note().is_empty())),
    ];
    let mut header = vec!["NODE", "ID", "ADDRESS", "STATUS", "TAGS"];
    header.extend(optional.iter().filter(|(_, is_shown)| *is_shown).map(|(name, _)| name));
    let row = |line: &InstanceLine<'_>| {
        let of_routing = |cell: fn(&Routing) -> String| line.routing.map(cell).unwrap_or_default();
        let more = [
            of_routing(|it| if it.returned { "yes" } else { "no" }.to_owned()),
            line.share.clone().unwrap_or_default(),
            of_routing(|it| it.place().unwrap_or_default().to_owned()),
            of_routing(|it| it.priority.to_string()),
            line.note(),
        ];
        let shown =
            more.into_iter().zip(optional).filter(|(_, (_, is_shown))| *is_shown).map(|(cell, _)| cell);
        line.cells.iter().cloned().chain(shown).collect()
    };
    output.list(
        &lines.iter().map(row).collect::<Vec<Vec<String>>>(),
        &header,
        Vec::clone,
        "there are no instances",
    )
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
    let rows: Vec<&RoutingRow> = all.iter().filter(matches).collect();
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
        let notes: Vec<Option<String>> = rows
            .iter()
            .map(|row| row.reason.as_ref().map(|it| check_output::one_line(it, Some(2 * NOTE_CHARS_MAX))))
            .collect();
        let table: RoutingTable = rows.iter().copied().cloned().collect();
        let lines = rows.iter().zip(&notes).map(|(row, note)| InstanceLine {
            share: table.share_of(&row.node, &row.id),
            cells: [
                row.node.clone(),
                row.id.clone(),
                Endpoint::join(&row.address, row.port),
                row.status.to_string(),
                row.tags.join(","),
            ],
            routing: Some(&row.routing),
            note: note.as_deref(),
        });
        print_instances(&lines.collect::<Vec<_>>(), output)?;
    }
    output.flush()?;
    let caveat = if selection.tags.is_empty() && !selection.passing {
        ""
    } else {
        "; RETURNED is for lookups without --tag and --passing"
    };
    output.note(format_args!("as this agent saw it at {at}{health}{caveat}"));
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
