//! `shoal checks`: lists health checks.

use super::Exit;
use super::support::args::{self, Common};
use super::support::check_output;
use super::support::service_name;
use super::support::status_age::{Troubles, ago};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use serde::Serialize;
use shoal::client::{Check, Query};
use shoal_protocol::model::{CheckStatus, NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};

/// Flags of `shoal checks`.
#[derive(Debug, clap::Args)]
#[command(after_help = "JSON fields: node, id, name, service, service_id, status, type, notes, output,\n\
    since_unix_ms (when the check stopped passing; null while it is passing).\n\
    Exit status 1: service NAME is unknown, or a listed check has the --fail-on status or worse.")]
pub(crate) struct Checks {
    /// Only checks for this service
    name: Option<String>,

    /// Only checks with this status
    #[arg(long, value_parser = args::status())]
    status: Option<CheckStatus>,

    /// Exit with status 1 if any listed check has this status or worse
    #[arg(long, value_name = "STATUS", value_parser = args::status())]
    fail_on: Option<CheckStatus>,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Serialize)]
struct CheckListRow<'a> {
    node: &'a str,
    id: &'a str,
    name: &'a str,
    service: &'a str,
    service_id: &'a str,
    status: CheckStatus,
    r#type: &'a str,
    notes: &'a str,
    output: &'a str,
    since_unix_ms: Option<u64>,
}

impl<'a> CheckListRow<'a> {
    fn new(check: &'a Check, troubles: &Troubles) -> Self {
        Self {
            node: &check.node,
            id: &check.id,
            name: &check.name,
            service: &check.service_name,
            service_id: &check.service_id,
            status: check.status,
            r#type: &check.kind,
            notes: &check.notes,
            output: &check.output,
            since_unix_ms: troubles.since(&check.node, &check.id),
        }
    }
}

/// The name that somebody gave to a check, or else its id.
pub(super) fn title<'a>(id: &'a str, name: &'a str) -> &'a str {
    let is_of_agent =
        id == "serfHealth" || id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX);
    let is_automatic = name.is_empty() || (name.starts_with("Service '") && name.ends_with("' check"));
    if is_of_agent || is_automatic { id } else { name }
}

pub(super) async fn checks(args: Checks, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.reader(output)?;
    let mut checks = match &args.name {
        Some(name) => client.service_checks(name).await?,
        None => client.checks().await?,
    };
    if let Some(name) = &args.name
        && checks.is_empty()
        && client.health(name, &Query::default()).await?.is_empty()
    {
        if ["passing", "warning", "critical"].contains(&name.as_str()) {
            let hint = format!("for the checks with this status, use `shoal checks --status {name}`");
            return Err(CliFailure::no(format!("no service {name:?} is registered; {hint}")));
        }
        return Err(CliFailure::no(service_name::unknown(&client, name).await?));
    }
    checks.retain(|check| args.status.is_none_or(|status| check.status == status));
    let troubles = Troubles::fetch(&client).await;
    let rows: Vec<CheckListRow<'_>> =
        checks.iter().map(|check| CheckListRow::new(check, &troubles)).collect();
    let empty = match (&args.name, args.status) {
        (_, Some(status)) => format!("no check is {status}"),
        (Some(name), None) => {
            format!("{name} has no checks, so it counts as passing while its nodes are alive")
        }
        (None, None) => "there are no checks".to_owned(),
    };
    // Passing checks have no time, so the column would be empty.
    let dated = rows.iter().any(|row| row.since_unix_ms.is_some());
    let mut header = vec!["NODE", "CHECK", "SERVICE", "STATUS", "SINCE", "OUTPUT"];
    header.retain(|name| dated || *name != "SINCE");
    output.list_with(
        &rows,
        &header,
        |row| {
            let text = if row.output.is_empty() { row.notes } else { row.output };
            let name = title(row.id, row.name);
            let mut cells = [row.node, name, row.service, row.status.as_str()].map(str::to_owned).to_vec();
            cells.extend(dated.then(|| row.since_unix_ms.map(ago).unwrap_or_default()));
            cells.push(text.to_owned());
            cells
        },
        &empty,
        check_output::one_line,
    )?;
    let local = client.local_checks().await?;
    for check in &checks {
        let actual = local.get(&check.id).filter(|own| own.node == check.node && own.status < check.status);
        if let Some(actual) = actual {
            output.note(format_args!(
                "{} is {} on this host, but is reported as {} until it stops flapping",
                check.id, actual.status, check.status
            ));
        }
    }
    let failed = args.fail_on.is_some_and(|bad| checks.iter().any(|check| check.status >= bad));
    Ok(if failed { Exit::No } else { Exit::Done })
}

#[cfg(test)]
mod tests {
    use super::title;

    #[test]
    fn shows_the_name_that_a_user_gave() {
        for (id, name, shown) in [
            ("service:db:2", "replication", "replication"),
            ("service:db", "Service 'db' check", "service:db"),
            ("service:db", "", "service:db"),
            ("serfHealth", "Serf Health Status", "serfHealth"),
            ("_node_maintenance", "Node Maintenance Mode", "_node_maintenance"),
        ] {
            assert_eq!(title(id, name), shown);
        }
    }
}
