//! Decides when a system has started, and says what it is waiting for.

use super::file::SystemFile;
use super::probe::Prober;
use super::running::{RunningSystem, Traffic};
use super::verdict::{ProbeResult, successes_in_a_row};
use crate::console::routing::reason_after_status;
use crate::console::table::on_one_line;
use anyhow::{anyhow, bail};
use shoal::client::Client;
use shoal_protocol::model::{HealthReport, ServiceHealth};
use shoal_types::api::RoutingRow;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The application has started once this many probes in a row have succeeded, and the catalog has not changed meanwhile.
const PROBES_AT_START: usize = 10;
/// Without a probe, nothing else tells a program that has yet to register from one that never does.
const REGISTRATION_MAX: Duration = Duration::from_secs(3);

/// What the application does without a fault.
pub(in crate::sandbox) struct CalmRun {
    pub(in crate::sandbox) start: Duration,
    pub(in crate::sandbox) traffic: Traffic,
    /// Each service with each of its hosts.
    pub(in crate::sandbox) instances: BTreeSet<(String, String)>,
    pub(in crate::sandbox) notes: Vec<String>,
}

/// `report` gets each obstacle, ten times a second.
pub(in crate::sandbox) async fn wait(
    application: &SystemFile,
    site: &mut RunningSystem<'_>,
    prober: &Prober,
    limit: Duration,
    mut report: impl FnMut(&str),
) -> anyhow::Result<CalmRun> {
    let (client, began) = (site.client()?, Instant::now());
    let (mut catalog, mut traffic, mut steady_from) = (Vec::new(), Traffic::new(), 0);
    let mut result = Ok(());
    let is_over = async |probes: &[ProbeResult]| {
        let rows = routing(&client).await.unwrap_or_default();
        if let Err(error) = site.check_commands() {
            result = Err(error);
            return true;
        }
        site.announce_ends();
        let obstacle = match (probes.last().map(|probe| &probe.error), closed_port(application, site).await) {
            (None, _) => Some("no probe has finished".to_owned()),
            (Some(Some(error)), closed) => Some(format!(
                "the probe fails: {error}{}",
                closed.map(|why| format!(" ({why})")).unwrap_or_default()
            )),
            (Some(None), Some(closed)) => Some(closed),
            (Some(None), None) if rows != catalog => Some("the catalog keeps changing".to_owned()),
            (Some(None), None) => {
                unhealthy_service(&client, &rows).await.or_else(|| unequal_hosts(application, &rows)).or_else(
                    || unregistered_host(application, &rows).filter(|_| began.elapsed() < REGISTRATION_MAX),
                )
            }
        };
        catalog = rows;
        let Some(obstacle) = obstacle else {
            return successes_in_a_row(&probes[steady_from..]) >= PROBES_AT_START;
        };
        report(&obstacle);
        (traffic, steady_from) = (site.traffic().await.unwrap_or_default(), probes.len());
        let is_late = began.elapsed() > limit;
        if is_late {
            result = Err(anyhow!("after {limit:?} (--start-timeout), {obstacle}"));
        }
        is_late
    };
    prober.run(began, is_over).await;
    if let Err(error) = result {
        bail!("{error}{}{}", unusable_instances(application, site, &catalog).await, site.log_ends());
    }
    let traffic = growth(&traffic, site.traffic().await?);
    Ok(CalmRun { start: began.elapsed(), traffic, instances: instances_of(&catalog), notes: site.notes() })
}

/// The first port of the probe or a forward at which nothing can be reached.
async fn closed_port(application: &SystemFile, site: &RunningSystem<'_>) -> Option<String> {
    let forwarded = application.forwards.iter().map(|forward| (forward.host, forward.port));
    for (host, port) in application.probed_port().into_iter().chain(forwarded) {
        if let Some(why) = site.closed_port(host, port).await {
            return Some(why);
        }
    }
    None
}

/// Begins a line for each instance that lookups exclude, or whose port is closed.
async fn unusable_instances(
    application: &SystemFile,
    site: &RunningSystem<'_>,
    catalog: &[RoutingRow],
) -> String {
    let mut lines = Vec::new();
    for row in catalog {
        if !row.routing.returned {
            let why = reason_after_status(row).unwrap_or_default();
            lines.push(format!("lookups exclude {} on {} ({}: {why})", row.service, row.node, row.status));
        }
        if let Ok(host) = application.number_of(&row.node) {
            lines.extend(site.closed_port(host, row.port).await);
        }
    }
    lines.iter().map(|line| format!("\n{}", on_one_line(line))).collect()
}

fn unregistered_host(application: &SystemFile, rows: &[RoutingRow]) -> Option<String> {
    let is_awaited = |host: &usize| {
        !application.group(*host).run.is_empty() && rows.iter().all(|row| row.node != application.name(*host))
    };
    let host = (0..application.hosts.len()).find(is_awaited).filter(|_| application.probe.is_none())?;
    Some(format!("{} has no service", application.name(host)))
}

pub(in crate::sandbox) fn growth(before: &Traffic, mut after: Traffic) -> Traffic {
    after.retain(|link, frames| {
        *frames -= before.get(link).unwrap_or(&0);
        *frames > 0
    });
    after
}

pub(in crate::sandbox) async fn routing(client: &Client) -> anyhow::Result<Vec<RoutingRow>> {
    Ok(client.get_with_index("/v1/shoal/routing").await?.0)
}

fn instances_of(rows: &[RoutingRow]) -> BTreeSet<(String, String)> {
    rows.iter().map(|row| (row.service.clone(), row.node.clone())).collect()
}

/// What the catalog lacks, compared with the start.
pub(in crate::sandbox) async fn missing_part(client: &Client, calm: &CalmRun) -> Option<String> {
    let rows = routing(client).await.unwrap_or_default();
    match calm.instances.difference(&instances_of(&rows)).next() {
        Some((service, host)) => Some(format!("{service} is not on {host}")),
        None => unhealthy_service(client, &rows).await,
    }
}

/// A service on other hosts' loopback is in order once all its instances are.
async fn unhealthy_service(client: &Client, rows: &[RoutingRow]) -> Option<String> {
    let reports = match client.get_with_index::<Vec<HealthReport>>("/v1/shoal/services?exceptions").await {
        Ok((reports, _)) => reports,
        Err(error) => return Some(error.to_string()),
    };
    let has_problem = |service: &str| {
        rows.iter().any(|row| row.routing.problem && row.service.eq_ignore_ascii_case(service))
    };
    let HealthReport { service, health, reason, .. } = reports.into_iter().find(|report| {
        if report.for_other_hosts {
            has_problem(&report.service)
        } else {
            report.health != ServiceHealth::Healthy
        }
    })?;
    Some(format!("{service} is {health}: {reason}"))
}

/// A replica that has not registered yet would make its twin look like the only instance.
fn unequal_hosts(application: &SystemFile, rows: &[RoutingRow]) -> Option<String> {
    let services = |host| {
        BTreeSet::from_iter(
            rows.iter().filter(|row| row.node == application.name(host)).map(|row| &row.service),
        )
    };
    let host =
        (0..application.hosts.len()).find(|host| services(*host) != services(application.kind(*host)))?;
    Some(format!(
        "{} and {} have different services",
        application.name(application.kind(host)),
        application.name(host)
    ))
}
