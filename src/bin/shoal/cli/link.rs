//! Links with other clusters: `shoal link`, and the flag `--cluster` of commands that read one.

use super::Exit;
use super::support::args::Common;
use super::support::status_age::ago;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::spans::short_millis;
use shoal::client::{Client, Query};
use shoal::follow::render::{CATCH_UP_PAUSE, stays_unreached};
use shoal::serve::suggest::did_you_mean;
use shoal_protocol::model::ClusterLink;

/// Stands for the nearest cluster with usable instances.
const ANY: &str = "any";

/// The flag that selects a linked cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct ClusterFlag {
    /// Query this linked cluster [default: the agent's own cluster]
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

impl ClusterFlag {
    pub(super) fn name(&self) -> Option<&str> {
        self.cluster.as_deref()
    }

    pub(super) fn is_any(&self) -> bool {
        self.cluster.as_deref() == Some(ANY)
    }

    /// The client for the named cluster, for a command that can start before its agent.
    pub(super) fn select(&self, client: Client) -> Client {
        match &self.cluster {
            Some(name) => client.in_cluster(name),
            None => client,
        }
    }

    /// For a command that keeps running: a client that lets the agent choose the cluster for each lookup, if the flag is
    /// `any`.
    pub(super) fn failing_over(
        &self,
        common: &Common,
        output: &mut Output<'_>,
    ) -> Result<Option<Client>, CliFailure> {
        if !self.is_any() {
            return Ok(None);
        }
        Ok(Some(common.reader(output)?.in_cluster(ANY)))
    }

    /// For a command that waits for its agent anyway: returns once the agent knows the cluster, or has caught up without it.
    /// With `is_once`, it also returns if the agent stays unreached.
    pub(super) async fn wait_until_known(
        &self,
        client: &Client,
        is_once: bool,
        output: &mut Output<'_>,
    ) -> Result<(), CliFailure> {
        let Some(name) = &self.cluster else { return Ok(()) };
        let mut note =
            Some(format!("the agent is still joining its cluster; waiting for its link with {name}"));
        while !client.clusters().await?.contains(name) {
            let status = client.status().await?;
            if !status.catching_up || (is_once && stays_unreached(&status)) {
                break;
            }
            note.take().into_iter().for_each(|note| output.note(note));
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        Ok(())
    }

    /// Creates the client for the selected agent and cluster. `any` stands for the nearest cluster with usable
    /// instances of `service`, beginning with the agent's own.
    pub(super) async fn client(
        &self,
        common: &Common,
        service: Option<&str>,
        output: &mut Output<'_>,
    ) -> Result<Client, CliFailure> {
        self.client_for(common, service, (&Query::default(), None), output).await
    }

    /// Like [`Self::client`]. For `any`, only the instances count that match the query and have the named port.
    pub(super) async fn client_for(
        &self,
        common: &Common,
        service: Option<&str>,
        (query, port): (&Query, Option<&str>),
        output: &mut Output<'_>,
    ) -> Result<Client, CliFailure> {
        let client = common.reader(output)?;
        let Some(name) = self.cluster.as_deref() else { return Ok(client) };
        let known = client.clusters().await?;
        if known.iter().any(|cluster| cluster == name) {
            // A caller may have the right to look services up without the right to see the links.
            let links = client.links().await.unwrap_or_default();
            if let Some(link) =
                links.iter().find(|it| it.cluster == name && it.silent_since_unix_ms.is_some())
            {
                let effect = if link.is_stale {
                    "none of its instances passes (stale_after)"
                } else {
                    "this is its last known state, with at most four instances of a service that nobody had looked up"
                };
                output.note(format_args!("cluster {name} is not responding: {effect}; see `shoal link`"));
            }
            return Ok(client.in_cluster(name));
        }
        if let (ANY, Some(service)) = (name, service) {
            let Some(nearest) = client.nearest_cluster_for(service, query, port).await? else {
                for link in client.links().await?.iter().filter(|link| !link.is_heard) {
                    output.note(format_args!("cluster {} is not responding ({})", link.cluster, state(link)));
                }
                return Ok(client);
            };
            output.note(format_args!("from cluster {nearest}"));
            return Ok(client.in_cluster(&nearest));
        }
        if name == ANY {
            return Err(CliFailure::no(
                "--cluster any chooses the cluster by a service: expected the name of one",
            ));
        }
        if client.status().await?.catching_up {
            return Err(CliFailure::no(format!(
                "the agent is still joining its cluster, and knows no link with {name:?} yet; see `shoal status`"
            )));
        }
        let near = did_you_mean(name, known.iter().skip(1).map(String::as_str));
        Err(CliFailure::no(format!("no cluster {name:?} is linked with this one{near}")))
    }
}

/// Flags of `shoal link`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Only a few hosts in each cluster act as gateways and exchange datagrams with the other\n\
    cluster. To see the traffic, run this command on a host listed in the THROUGH column.\n\
    JSON fields: cluster, is_heard, silent_since_unix_ms, is_stale, rtt_ms, members, services, speakers\n\
    (the remote gateways: node, address), through (the local gateways), here (null unless the link is\n\
    configured on this host: speaks, datagrams_sent, bytes_sent, datagrams_received, bytes_received,\n\
    dropped, refused, unanswered).\n\
    Exit status 1: a linked cluster is not responding."
)]
pub(crate) struct Link {
    #[command(flatten)]
    common: Common,
}

fn state(link: &ClusterLink) -> String {
    match link.silent_since_unix_ms {
        _ if link.is_heard => "connected".to_owned(),
        Some(since) => format!("silent, heard {}", ago(since)),
        None => "no contact yet".to_owned(),
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        0..10_000 => format!("{bytes} B"),
        10_000..10_000_000 => format!("{} kB", bytes / 1_000),
        _ => format!("{} MB", bytes / 1_000_000),
    }
}

pub(super) async fn link(args: Link, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let links = args.common.reader(output)?.links().await?;
    let speaks = links.iter().any(|link| link.here.as_ref().is_some_and(|here| here.speaks));
    let mut header =
        vec!["CLUSTER", "STATE", "RTT", "MEMBERS", "SERVICES", "THROUGH", "SENT", "RECEIVED", "DROPPED"];
    header.truncate(if speaks { 9 } else { 6 });
    output.list(
        &links,
        &header,
        |link| {
            let rtt = link.rtt_ms.map(short_millis).unwrap_or_default();
            let mut cells = vec![link.cluster.clone(), state(link), rtt];
            cells.extend([link.members, link.services].map(|count| count.to_string()));
            cells.push(link.through.join(","));
            if speaks {
                let here = link.here.clone().unwrap_or_default();
                let dropped = here.dropped.values().sum::<u64>() + here.refused;
                cells.extend([size(here.bytes_sent), size(here.bytes_received), dropped.to_string()]);
            }
            cells
        },
        "this cluster has no links",
    )?;
    Ok(if links.iter().all(|link| link.is_heard) { Exit::Done } else { Exit::No })
}
