//! `shoal maintenance`: takes this host or one of its instances out of use, and lists what is.

use super::Exit;
use super::args::Common;
use super::register::{print_warning, unknown_instance};
use crate::client::{Check, Client};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use serde::Serialize;

/// A longer reason may not fit into the URL of the request, where each byte can take three.
const REASON_BYTES_MAX: usize = 20_000;

/// Flags of `shoal maintenance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "An instance in maintenance stays registered, but is excluded from lookups.\n\
    JSON fields when listing: id (null for the whole node), reason.")]
pub struct Maintenance {
    /// Turn maintenance on or off [default: list what is in maintenance on this host]
    #[arg(value_enum)]
    state: Option<Switch>,

    /// Apply only to this local instance [default: the whole node]
    #[arg(long, value_name = "ID")]
    service: Option<String>,

    /// Human-readable reason for the maintenance
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, requires = "state")]
    reason: String,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    On,
    Off,
}

pub(super) async fn maintenance(args: Maintenance, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    let Some(state) = args.state else {
        let rows = in_maintenance(&client, args.service.as_deref()).await?;
        let cells = |row: &MaintenanceRow| vec![row.subject().to_owned(), row.reason.clone()];
        let empty = match &args.service {
            Some(id) => {
                format!("{id} is not in maintenance; `shoal maintenance on --service {id}` starts it")
            }
            None => "nothing is in maintenance".to_owned(),
        };
        output.list(&rows, &["IN MAINTENANCE", "REASON"], cells, &empty)?;
        return Ok(Exit::Done);
    };
    if args.reason.len() > REASON_BYTES_MAX {
        let bytes = args.reason.len();
        return Err(CliFailure::usage(format!(
            "--reason has {bytes} bytes: expected at most {REASON_BYTES_MAX}"
        )));
    }
    let on = state == Switch::On;
    match &args.service {
        None => client.node_maintenance(on, &args.reason).await?,
        Some(id) => match client.service_maintenance(id, on, &args.reason).await {
            Err(e) if e.is_unknown() => return Err(unknown_instance(&client, id).await?),
            done => done?,
        },
    }
    let what = args.service.as_deref().unwrap_or("this node");
    output.done(format_args!("{what} is {} maintenance", if on { "in" } else { "out of" }))?;
    print_warning(&client, output);
    if !on {
        // A caller may have the right to end it without the right to read.
        for row in in_maintenance(&client, args.service.as_deref()).await.unwrap_or_default() {
            output.note(on_one_line(&format!("{} stays in maintenance: {}", row.subject(), row.reason)));
        }
    }
    Ok(Exit::Done)
}

#[derive(Debug, Serialize)]
struct MaintenanceRow {
    /// `None` for the whole node.
    id: Option<String>,
    reason: String,
}

impl MaintenanceRow {
    fn subject(&self) -> &str {
        self.id.as_deref().unwrap_or("this node")
    }
}

/// What is in maintenance on this host, or what keeps one instance in it.
async fn in_maintenance(client: &Client, instance: Option<&str>) -> Result<Vec<MaintenanceRow>, CliFailure> {
    let checks = client.local_checks().await?.into_values().filter(Check::is_maintenance);
    let rows = checks.map(|check| MaintenanceRow {
        id: Some(check.service_id).filter(|id| !id.is_empty()),
        reason: check.notes,
    });
    let mut rows: Vec<MaintenanceRow> = rows.collect();
    // Maintenance outlasts an instance that its holders have left.
    for held in client.held_ids().await?.unwrap_or_default() {
        let id = Some(held.id).filter(|id| rows.iter().all(|row| row.id.as_ref() != Some(id)));
        rows.extend(id.zip(held.maintenance).map(|(id, reason)| MaintenanceRow { id: Some(id), reason }));
    }
    rows.retain(|row| instance.is_none() || row.id.is_none() || row.id.as_deref() == instance);
    Ok(rows)
}
