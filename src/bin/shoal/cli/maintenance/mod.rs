//! `shoal maintenance`: takes a host or some of its instances out of use, and lists what is.

pub(super) mod remote_drain;
mod target;

use self::target::MaintenanceScope;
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
    --all-instances selects the instances that this host has now. A remote drain also covers later\n\
    instances, and always acts as with --all-instances.\n\n\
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

    /// Apply only to the instance with this ID; with --all-instances or --node, also a service's name [default: the whole node]
    #[arg(long, value_name = "ID")]
    service: Option<String>,

    /// Apply to all of the host's instances of the service that --service names
    #[arg(long, requires = "service")]
    all_instances: bool,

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
    let Some(word) = &args.service else {
        client.node_maintenance(on, &args.reason).await?;
        print_warning(&client, output);
        if !on {
            return report_end(&client, None, output).await;
        }
        output.done("this node is in maintenance")?;
        return Ok(Exit::Done);
    };
    let target = MaintenanceScope::local(&client, word, args.all_instances).await?;
    for id in target.ids() {
        match client.service_maintenance(id, on, &args.reason).await {
            Err(error) if error.is_unknown() && target.is_only_a_name() => {
                return Err(CliFailure::no(format!(
                    "{id:?} is a service, not an instance: expected one of {}, or --all-instances",
                    target.siblings.join(", ")
                )));
            }
            Err(error) if error.is_unknown() => return Err(unknown_instance(&client, id, true).await?),
            done => done?,
        }
        if on {
            output.done(format_args!("{id} is in maintenance"))?;
        }
        print_warning(&client, output);
    }
    if !on {
        return report_end(&client, Some(&target), output).await;
    }
    if !target.siblings.is_empty() {
        output.note(format_args!(
            "{word} is also the name of a service; add --all-instances to include {}",
            target.siblings.join(", ")
        ));
    }
    Ok(Exit::Done)
}

/// Confirms the end of the maintenance of `target`, or of the node, and says what stays in maintenance.
async fn report_end(
    client: &Client,
    target: Option<&MaintenanceScope>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    // A caller may have the right to end it without the right to read.
    let checks = client.local_checks().await.unwrap_or_default();
    let (drains, _) = remote_drains(client, None, target).await.unwrap_or_default();
    let mut exit = Exit::Done;
    for what in target.map_or_else(|| vec!["this node"], MaintenanceScope::ids) {
        let stays = drains.iter().any(|drain| match target {
            Some(target) => target.is_covered_by(what, drain),
            None => drain.service.is_none(),
        });
        match target.and_then(|_| inherited_maintenance(&checks, what)) {
            Some(why) => output.done(why)?,
            None if stays => output.done(format_args!("{what} is still excluded by a remote drain"))?,
            None => output.done(format_args!("{what} is out of maintenance"))?,
        }
        if stays {
            exit = Exit::No;
        }
    }
    drains.iter().for_each(|drain| remote_drain::note_remaining(drain, output));
    for row in in_maintenance(client).await.unwrap_or_default() {
        let is_related = match (&row.id, target) {
            // The copy of an instance in Consul shows the end a moment later.
            (Some(_), _) if row.reason.ends_with(IN_CONSUL) => false,
            // `shoal pods` registers a pod's first port a second time, for the bare name.
            (Some(id), Some(target)) => {
                target.contains(id.strip_suffix(":first").unwrap_or(id)) || target.siblings.contains(id)
            }
            (None, _) | (_, None) => true,
        };
        if is_related {
            output.note(on_one_line(&format!("{} stays in maintenance: {}", row.subject(), row.reason)));
        }
    }
    Ok(exit)
}

async fn list(args: &Maintenance, client: &Client, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let target = match (&args.service, &args.node) {
        (Some(word), Some(node)) => Some(MaintenanceScope::on_node(client, word, node.as_str()).await?),
        (Some(word), None) => {
            let target = MaintenanceScope::local(client, word, args.all_instances).await?;
            if target.is_only_a_name() {
                output.note(format_args!(
                    "{word} is a service, not an instance; add --all-instances to include {}",
                    target.siblings.join(", ")
                ));
            }
            Some(target)
        }
        (None, _) => None,
    };
    let mut rows = if args.node.is_none() { in_maintenance(client).await? } else { Vec::new() };
    if let Some(target) = &target {
        rows.retain(|row| row.id.as_ref().is_none_or(|id| target.contains(id)));
    }
    let (mut drains, mut elsewhere) = remote_drains(client, args.node.as_ref(), target.as_ref()).await?;
    // Scripts take any row to mean that this host is in maintenance.
    if args.all || output.is_for_people() {
        drains.append(&mut elsewhere);
    }
    rows.extend(drains.into_iter().map(MaintenanceRow::remote));
    let empty = match (&args.node, &target) {
        (Some(node), _) => format!("{node} has no such remote drain"),
        (None, Some(target)) => {
            let (checks, word) = (client.local_checks().await?, &target.word);
            target.ids().iter().find_map(|id| inherited_maintenance(&checks, id)).unwrap_or_else(|| {
                let flag = if args.all_instances { " --all-instances" } else { "" };
                format!(
                    "{word} is not in maintenance; `shoal maintenance on --service {}{flag}` starts it",
                    shell_word(word)
                )
            })
        }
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

/// The remote drains of `node`, or of this host, that cover any of `target`. If neither is given, the second list has other
/// hosts' drains.
async fn remote_drains(
    client: &Client,
    node: Option<&NodeName>,
    target: Option<&MaintenanceScope>,
) -> Result<(Vec<DrainReport>, Vec<DrainReport>), CliFailure> {
    let mut drains = remote_drain::fetch(client).await?;
    if drains.is_empty() {
        return Ok(Default::default());
    }
    let host = match node {
        Some(node) => node.to_string(),
        None => super::status::status_report(client).await?.node,
    };
    if let Some(target) = target {
        drains.retain(|drain| target.ids().iter().any(|id| target.is_covered_by(id, drain)));
    }
    let (selected, others) = drains.into_iter().partition(|drain| drain.node.eq_ignore_ascii_case(&host));
    Ok((selected, if node.is_none() && target.is_none() { others } else { Vec::new() }))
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

/// What is in maintenance on this host. Remote drains do not count.
async fn in_maintenance(client: &Client) -> Result<Vec<MaintenanceRow>, CliFailure> {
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
    Ok(rows)
}
