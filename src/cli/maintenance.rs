//! `shoal maintenance`: takes this host or one of its instances out of use, and lists what is.

use super::Exit;
use super::args::Common;
use super::register::{print_warning, unknown_instance};
use crate::client::{Check, Client};
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use crate::model::{NODE_MAINTENANCE, SERVICE_MAINTENANCE_PREFIX};
use crate::os::shell_word;
use serde::Serialize;
use std::collections::BTreeMap;

/// A longer reason may not fit into the URL of the request, where each byte can take three.
const REASON_BYTES_MAX: usize = 20_000;
/// Ends the reason for a maintenance that `shoal consul` has copied.
const IN_CONSUL: &str = " (at Consul's agent)";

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
    let client =
        if args.state.is_some() { args.common.client(output)? } else { args.common.reader(output)? };
    let Some(state) = args.state else {
        let rows = in_maintenance(&client, args.service.as_deref()).await?;
        let cells = |row: &MaintenanceRow| vec![row.subject().to_owned(), row.reason.clone()];
        let empty = match &args.service {
            Some(id) => inherited_maintenance(&client.local_checks().await?, id).unwrap_or_else(|| {
                format!(
                    "{id} is not in maintenance; `shoal maintenance on --service {}` starts it",
                    shell_word(id)
                )
            }),
            None => "nothing is in maintenance on this host".to_owned(),
        };
        output.list(&rows, &["IN MAINTENANCE", "REASON"], cells, &empty)?;
        return Ok(Exit::Done);
    };
    let on = state == Switch::On;
    if on && args.reason.len() > REASON_BYTES_MAX {
        let bytes = args.reason.len();
        return Err(CliFailure::usage(format!(
            "--reason has {bytes} bytes: expected at most {REASON_BYTES_MAX}"
        )));
    }
    match &args.service {
        None => client.node_maintenance(on, &args.reason).await?,
        Some(id) => match client.service_maintenance(id, on, &args.reason).await {
            Err(e) if e.is_unknown() => return Err(unknown_instance(&client, id).await?),
            done => done?,
        },
    }
    let what = args.service.as_deref().unwrap_or("this node");
    // A caller may have the right to end it without the right to read.
    let checks = if on { BTreeMap::new() } else { client.local_checks().await.unwrap_or_default() };
    match args.service.as_deref().and_then(|id| inherited_maintenance(&checks, id)) {
        Some(why) => output.done(why)?,
        None => output.done(format_args!("{what} is {} maintenance", if on { "in" } else { "out of" }))?,
    }
    print_warning(&client, output);
    if !on {
        let mut rows = in_maintenance(&client, None).await.unwrap_or_default();
        // `shoal pods` registers a pod's first port a second time, for the bare name.
        let is_same_port = |id: &str, other: &str| matches!(other.strip_prefix(id), Some("" | ":first"));
        // The copy of an instance in Consul shows the end a moment later.
        rows.retain(|row| row.id.is_none() || !row.reason.ends_with(IN_CONSUL));
        rows.retain(|row| {
            args.service.as_ref().zip(row.id.as_ref()).is_none_or(|(id, other)| is_same_port(id, other))
        });
        for row in rows {
            output.note(on_one_line(&format!("{} stays in maintenance: {}", row.subject(), row.reason)));
        }
    }
    Ok(Exit::Done)
}

/// Explains that the instance `id` is excluded because one of its alias checks follows an instance in maintenance.
fn inherited_maintenance(checks: &BTreeMap<String, Check>, id: &str) -> Option<String> {
    // The API does not show the target of an alias check, but its output quotes the check that fails there.
    let aliases: Vec<&Check> =
        checks.values().filter(|it| it.service_id == id && it.kind == "alias").collect();
    let is_quoted = |check: &&Check| {
        let output = format!("Aliased check {:?} failing: {}", check.name, check.output);
        aliases.iter().any(|alias| alias.output == output)
    };
    let others =
        checks.values().filter(|it| it.is_maintenance() && !["", id].contains(&it.service_id.as_str()));
    let candidates: Vec<&str> = others.filter(is_quoted).map(|it| it.service_id.as_str()).collect();
    let first_port = id.strip_suffix(":first").filter(|port| candidates.contains(port));
    Some(match (first_port, candidates.as_slice()) {
        (_, []) => return None,
        (Some(other), _) | (None, &[other]) => on_one_line(&format!(
            "{id} is still excluded, because it follows {other}, which is in maintenance; \
             `shoal maintenance off --service {other}` ends that"
        )),
        (None, _) => format!(
            "{id} is still excluded, because it follows an instance that is in maintenance; `shoal \
             maintenance` lists such instances"
        ),
    })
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

/// The id in Consul and the reason, if the check is the copy of a maintenance there. The id is `None` for the node.
fn copied_maintenance(check: &Check) -> Option<(Option<String>, String)> {
    let id = check.service_id.strip_prefix("consul:")?;
    let original = check.id.strip_prefix(&check.service_id)?.strip_prefix(':')?;
    let is_of_instance = original.strip_prefix(SERVICE_MAINTENANCE_PREFIX) == Some(id);
    (is_of_instance || original == NODE_MAINTENANCE)
        .then(|| (is_of_instance.then(|| id.to_owned()), format!("{}{IN_CONSUL}", check.output)))
}

/// What is in maintenance on this host, or what keeps one instance in it.
async fn in_maintenance(client: &Client, instance: Option<&str>) -> Result<Vec<MaintenanceRow>, CliFailure> {
    let checks = client.local_checks().await?;
    let rows = checks.values().filter(|check| check.is_maintenance()).map(|check| MaintenanceRow {
        id: Some(check.service_id.clone()).filter(|id| !id.is_empty()),
        reason: check.notes.clone(),
    });
    let in_consul: BTreeMap<_, _> = checks.values().filter_map(copied_maintenance).collect();
    let mut rows: Vec<MaintenanceRow> =
        rows.chain(in_consul.into_iter().map(|(id, reason)| MaintenanceRow { id, reason })).collect();
    // Maintenance outlasts an instance that its holders have left.
    for held in client.held_ids().await?.unwrap_or_default() {
        let id = Some(held.id).filter(|id| rows.iter().all(|row| row.id.as_ref() != Some(id)));
        rows.extend(id.zip(held.maintenance).map(|(id, reason)| MaintenanceRow { id: Some(id), reason }));
    }
    rows.retain(|row| instance.is_none() || row.id.is_none() || row.id.as_deref() == instance);
    Ok(rows)
}
