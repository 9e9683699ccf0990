//! `shoal maintenance`: takes a host or one of its instances out of use, and lists what is.

pub(super) mod remote_drain;

use super::Exit;
use super::register::{print_warning, unknown_instance};
use super::support::args::Common;
use crate::console::drains::drain_origin;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use serde::Serialize;
use shoal::client::{Check, Client};
use shoal::host::os::shell_word;
use shoal_protocol::model::remote_drains::CHECK_NAME;
use shoal_protocol::model::{NODE_MAINTENANCE, NodeName, SERVICE_MAINTENANCE_PREFIX};
use shoal_types::api::DrainReport;
use std::collections::BTreeMap;

/// A longer reason may not fit into the URL of the request, where each byte can take three.
const REASON_BYTES_MAX: usize = 20_000;
/// Ends the reason for a maintenance that `shoal consul` has copied.
const IN_CONSUL: &str = " (at Consul's agent)";

/// Flags of `shoal maintenance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "An instance in maintenance stays registered, but is excluded from lookups.\n\
    With --node, the whole cluster keeps the host out of lookups, even if it is down, until\n\
    `off --node`. Such a remote drain needs root or the agent's user. While it lasts, a plain `off` exits\n\
    with status 1.\n\n\
    JSON fields when listing: id (null for the whole node), reason, and for a remote drain also node,\n\
    by and since_unix_ms. Other hosts are in the list with --node or --all.")]
pub(crate) struct Maintenance {
    /// Turn maintenance on or off [default: list this host's maintenance, and all remote drains]
    #[arg(value_enum)]
    state: Option<Switch>,

    /// Begin, end or list the remote drains of this host
    #[arg(long, value_name = "NAME")]
    node: Option<NodeName>,

    /// Accept an unknown name, or that a service is left without a usable instance
    #[arg(long, requires = "node", requires = "state")]
    force: bool,

    /// List the remote drains of other hosts on standard output, also if that is no terminal
    #[arg(long, conflicts_with_all = ["state", "node"])]
    all: bool,

    /// Apply only to this instance, or with --node also to this service [default: the whole node]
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
    let Some(state) = args.state else { return list(&args, &client, output).await };
    let on = state == Switch::On;
    if let Some(node) = args.node {
        let drain = DrainReport {
            node: node.into(),
            service: args.service,
            reason: args.reason,
            ..DrainReport::default()
        };
        return match state {
            Switch::On => remote_drain::begin(&client, &drain, args.force, output).await,
            Switch::Off => remote_drain::end(&client, &drain, args.force, output).await,
        };
    }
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
    let mut drains = Vec::new();
    if !on {
        (drains, _) = remote_drains(&args, &client).await.unwrap_or_default();
    }
    let stays = drains.iter().any(|drain| args.service.is_some() || drain.service.is_none());
    match args.service.as_deref().and_then(|id| inherited_maintenance(&checks, id)) {
        Some(why) => output.done(why)?,
        None if stays => output.done(format_args!("{what} is still excluded by a remote drain"))?,
        None => output.done(format_args!("{what} is {} maintenance", if on { "in" } else { "out of" }))?,
    }
    print_warning(&client, output);
    drains.iter().for_each(|drain| remote_drain::note_remaining(drain, output));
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
    Ok(if stays { Exit::No } else { Exit::Done })
}

async fn list(args: &Maintenance, client: &Client, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let mut rows =
        if args.node.is_none() { in_maintenance(client, args.service.as_deref()).await? } else { Vec::new() };
    let (mut drains, mut elsewhere) = remote_drains(args, client).await?;
    // Scripts take any row to mean that this host is in maintenance.
    if args.all || (output.width().is_some() && !output.is_json()) {
        drains.append(&mut elsewhere);
    }
    rows.extend(drains.into_iter().map(MaintenanceRow::remote));
    let empty = match (&args.node, &args.service) {
        (Some(node), _) => format!("{node} has no such remote drain"),
        (None, Some(id)) => inherited_maintenance(&client.local_checks().await?, id).unwrap_or_else(|| {
            format!(
                "{id} is not in maintenance; `shoal maintenance on --service {}` starts it",
                shell_word(id)
            )
        }),
        (None, None) => "nothing is in maintenance on this host".to_owned(),
    };
    let cells = |row: &MaintenanceRow| match &row.remote {
        Some(remote) => remote.cells.clone(),
        None => vec![row.subject().to_owned(), row.reason.clone()],
    };
    output.list(&rows, &["IN MAINTENANCE", "REASON"], cells, &empty)?;
    for drain in elsewhere {
        output.note(on_one_line(&format!("{} has a {}", drain.subject(), drain_origin(&drain))));
    }
    Ok(Exit::Done)
}

/// The remote drains that the flags select. Without `--node` and `--service`, the second list has other hosts' drains.
async fn remote_drains(
    args: &Maintenance,
    client: &Client,
) -> Result<(Vec<DrainReport>, Vec<DrainReport>), CliFailure> {
    let mut drains = remote_drain::fetch(client).await?;
    if drains.is_empty() {
        return Ok(Default::default());
    }
    let node = match &args.node {
        Some(node) => node.to_string(),
        None => super::status::status_report(client).await?.node,
    };
    if let Some(id) = &args.service {
        let local = client.local_services().await?;
        let name = local.get(id).map_or(id, |instance| &instance.name);
        drains.retain(|drain| {
            drain.service.as_ref().is_none_or(|word| word == id || word.eq_ignore_ascii_case(name))
        });
    }
    let (selected, others) = drains.into_iter().partition(|drain| drain.node.eq_ignore_ascii_case(&node));
    Ok((selected, if args.node.is_none() && args.service.is_none() { others } else { Vec::new() }))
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
    #[serde(flatten)]
    remote: Option<RemoteColumns>,
}

#[derive(Debug, Serialize)]
struct RemoteColumns {
    node: String,
    by: String,
    since_unix_ms: u64,
    #[serde(skip)]
    cells: Vec<String>,
}

impl MaintenanceRow {
    fn remote(drain: DrainReport) -> Self {
        let cells = vec![drain.subject(), drain_origin(&drain)];
        let DrainReport { node, service, reason, by, since_unix_ms, .. } = drain;
        Self { id: service, reason, remote: Some(RemoteColumns { node, by, since_unix_ms, cells }) }
    }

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

/// What is in maintenance on this host, or what keeps one instance in it. Remote drains do not count.
async fn in_maintenance(client: &Client, instance: Option<&str>) -> Result<Vec<MaintenanceRow>, CliFailure> {
    let checks = client.local_checks().await?;
    let rows =
        checks.values().filter(|check| check.is_maintenance() && check.name != CHECK_NAME).map(|check| {
            MaintenanceRow {
                id: Some(check.service_id.clone()).filter(|id| !id.is_empty()),
                reason: check.notes.clone(),
                remote: None,
            }
        });
    let in_consul: BTreeMap<_, _> = checks.values().filter_map(copied_maintenance).collect();
    let mut rows: Vec<MaintenanceRow> = rows
        .chain(in_consul.into_iter().map(|(id, reason)| MaintenanceRow { id, reason, remote: None }))
        .collect();
    // Maintenance outlasts an instance that its holders have left.
    for held in client.held_ids().await? {
        let id = Some(held.id).filter(|id| rows.iter().all(|row| row.id.as_ref() != Some(id)));
        rows.extend(id.zip(held.maintenance).map(|(id, reason)| MaintenanceRow {
            id: Some(id),
            reason,
            remote: None,
        }));
    }
    rows.retain(|row| instance.is_none() || row.id.is_none() || row.id.as_deref() == instance);
    Ok(rows)
}
