//! Starts the application in a fresh sandbox, causes one fault, repairs it, and probes all the while.

use super::ExploreArgs;
use super::file::ExploredApplication;
use super::plan::{DELAY_MS, FaultKind, LOSS_PERCENT, PlannedFault, Traffic};
use super::probe::Prober;
use super::site::TrialSandbox;
use super::verdict::{self, FaultOutcome, PROOF, ProbeResult, TrialVerdict, successes_in_a_row};
use crate::console::routing::reason_after_status;
use crate::console::table::on_one_line;
use crate::sandbox::timeline::{TimelineCopy, TimelineEntry};
use anyhow::{anyhow, bail};
use serde_json::json;
use shoal::client::Client;
use shoal_protocol::model::{HealthReport, ServiceHealth};
use shoal_types::api::RoutingRow;
use std::collections::BTreeSet;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

/// The application has started once this many probes in a row have succeeded, and the catalog has not changed meanwhile.
const PROBES_AT_START: usize = 10;
/// HAProxy and Java keep an address for 30 s, which would hide that their resolver has gone.
const DNS_CACHE_MAX: Duration = Duration::from_secs(35);
/// This allows for a hung primary, whose standby takes over after about 8 s. A run of successes may finish.
const FAULT_MAX: Duration = Duration::from_secs(12);
/// Lookups do not notice one cut link, so `shoal proxy` needs up to 20 s to leave it.
const CUT_MAX: Duration = Duration::from_secs(22);
/// In addition to the time that the application takes to start.
const RECOVERY_MAX: Duration = Duration::from_secs(15);
/// Failures that are closer to each other share a line of the timeline.
const FAILURE_GAP_S: f64 = 1.0;

/// What the application does without a fault.
pub(super) struct CalmRun {
    pub(super) start: Duration,
    pub(super) traffic: Traffic,
    /// Each service with each of its hosts.
    pub(super) instances: BTreeSet<(String, String)>,
    pub(super) notes: Vec<String>,
}

pub(super) struct TrialResult {
    /// With the host that was really hit.
    pub(super) fault: PlannedFault,
    pub(super) label: String,
    pub(super) outcome: FaultOutcome,
    /// Since the fault.
    pub(super) timeline: Vec<TimelineEntry>,
    pub(super) logs: TempDir,
    /// Why the application was not whole again after the repair.
    pub(super) aftermath: Option<String>,
    pub(super) was_late: bool,
    /// It started only while no other trial ran.
    pub(super) has_collided: bool,
}

pub(super) async fn run_calm(
    application: &ExploredApplication,
    args: &ExploreArgs,
) -> anyhow::Result<CalmRun> {
    let (site, prober, mut calm) = start(application, args).await?;
    let before = site.traffic().await?;
    let probes = prober.run(Instant::now(), async |probes| probes.len() >= PROOF).await;
    let errors: Vec<&String> = probes.iter().filter_map(|probe| probe.error.as_ref()).collect();
    if let Some(error) = errors.first() {
        bail!("{} of {} probes have failed: {error}{}", errors.len(), probes.len(), site.log_ends());
    }
    calm.traffic = growth(&before, site.traffic().await?);
    site.close().await;
    Ok(calm)
}

/// If the verdict is worse than `accepts` even before the repair, the trial ends there, because a second one will count.
pub(super) async fn run(
    application: &ExploredApplication,
    args: &ExploreArgs,
    fault: &PlannedFault,
    calm_start: Duration,
    accepts: TrialVerdict,
) -> anyhow::Result<TrialResult> {
    let (mut site, prober, calm) = start(application, args).await?;
    let fault = fault.aimed(application, &calm.traffic);
    let loses_resolver = fault.kind == FaultKind::KillAgent && site.uses_dns(fault.target).await?;
    let shortest = if loses_resolver { args.hold.max(DNS_CACHE_MAX) } else { args.hold };
    let longest = shortest.max(if matches!(fault.kind, FaultKind::Cut(_)) { CUT_MAX } else { FAULT_MAX });
    let began_s = site.fetch::<TimelineCopy>("timeline").await?.now_s;
    let began = Instant::now();
    prober.take_lateness();
    cause(&site, application, fault).await?;
    // Each run waits for its pending probes, which the repair would otherwise rescue. Those can still fail.
    let mut during = Vec::new();
    while successes_in_a_row(&during) < PROOF && began.elapsed() < longest {
        let is_over = async |probes: &[ProbeResult]| match successes_in_a_row(probes) {
            0 => began.elapsed() >= longest,
            successes => successes >= PROOF && began.elapsed() >= shortest,
        };
        during.extend(prober.run(began, is_over).await);
    }
    let (repaired_s, give_up) =
        (began.elapsed().as_secs_f64(), Instant::now() + RECOVERY_MAX + calm_start.max(calm.start));
    let is_decided = verdict::judge(&during, &[]).verdict > accepts;
    if !is_decided {
        repair(&mut site, fault).await?;
    }
    let (client, mut is_back) = (site.client()?, false);
    let mut after = Vec::new();
    while !is_decided && successes_in_a_row(&after) < PROOF && (after.is_empty() || Instant::now() < give_up)
    {
        let is_over = async |probes: &[ProbeResult]| {
            let is_proven = successes_in_a_row(probes) >= PROOF && is_back;
            is_back = is_back || missing_part(&client, &calm).await.is_none();
            is_proven || (Instant::now() >= give_up && !probes.is_empty())
        };
        after.extend(prober.run(began, is_over).await);
    }

    let mut aftermath = None;
    if !is_decided && !is_back {
        aftermath = match site.check_commands() {
            Err(error) => Some(error.to_string()),
            Ok(()) => missing_part(&client, &calm).await,
        };
    }

    let (label, mut timeline) =
        (fault.label(application), Vec::from(site.fetch::<TimelineCopy>("timeline").await?.entries));
    timeline.retain(|entry| entry.at_s >= began_s);
    timeline.iter_mut().for_each(|entry| entry.at_s -= began_s);
    let own_entry = |at_s, text| TimelineEntry { at_s, hosts: BTreeSet::new(), text };
    if matches!(fault.kind, FaultKind::Stop | FaultKind::Crash) {
        timeline.extend([
            own_entry(0.0, label.clone()),
            own_entry(repaired_s, "the commands start again".to_owned()),
        ]);
    }
    let failed: Vec<&ProbeResult> =
        during.iter().chain(&after).filter(|probe| probe.error.is_some()).collect();
    for run in failed.chunk_by(|earlier, later| later.sent_s - earlier.sent_s < FAILURE_GAP_S) {
        let (error, until_s) = (run[0].error.as_deref().unwrap_or_default(), run[run.len() - 1].sent_s);
        let count = if run.len() == 1 {
            "1 probe fails".to_owned()
        } else {
            format!("{} probes fail, until {until_s:.1} s", run.len())
        };
        timeline.push(own_entry(run[0].sent_s, format!("{count}: {error}")));
    }
    timeline.sort_by(|one, other| one.at_s.total_cmp(&other.at_s));
    let (outcome, was_late) = (verdict::judge(&during, &after), prober.take_lateness());
    Ok(TrialResult {
        fault,
        label,
        outcome,
        timeline,
        logs: site.close().await,
        aftermath,
        was_late,
        has_collided: false,
    })
}

async fn start<'a>(
    application: &'a ExploredApplication,
    args: &ExploreArgs,
) -> anyhow::Result<(TrialSandbox<'a>, Prober, CalmRun)> {
    let mut site = TrialSandbox::start(application, args).await?;
    let (prober, client, began) =
        (Prober::start(application, &site, args.deadline).await?, site.client()?, Instant::now());
    let (mut catalog, mut traffic, mut steady_from) = (Vec::new(), Traffic::new(), 0);
    let mut result = Ok(());
    let is_over = async |probes: &[ProbeResult]| {
        let rows = routing(&client).await.unwrap_or_default();
        if let Err(error) = site.check_commands() {
            result = Err(error);
            return true;
        }
        let obstacle = match probes.last().map(|probe| &probe.error) {
            None => Some("no probe has finished".to_owned()),
            Some(Some(error)) => Some(format!("the probe fails: {error}")),
            Some(None) if rows != catalog => Some("the catalog keeps changing".to_owned()),
            Some(None) => unhealthy_service(&client).await.or_else(|| unequal_hosts(application, &rows)),
        };
        catalog = rows;
        let Some(obstacle) = obstacle else {
            return successes_in_a_row(&probes[steady_from..]) >= PROBES_AT_START;
        };
        (traffic, steady_from) = (site.traffic().await.unwrap_or_default(), probes.len());
        let is_late = began.elapsed() > args.start_timeout;
        if is_late {
            result = Err(anyhow!("after {:?}, {obstacle}", args.start_timeout));
        }
        is_late
    };
    prober.run(began, is_over).await;
    if let Err(error) = result {
        let excluded = catalog.iter().filter(|row| !row.routing.returned).map(|row| {
            let why = reason_after_status(row).unwrap_or_default();
            on_one_line(&format!("lookups exclude {} on {} ({}: {why})", row.service, row.node, row.status))
        });
        let error = anyhow!(
            "{error}{}{}",
            excluded.fold(String::new(), |text, line| text + "\n" + &line),
            site.log_ends()
        );
        site.close().await;
        return Err(error);
    }
    let traffic = growth(&traffic, site.traffic().await?);
    let calm =
        CalmRun { start: began.elapsed(), traffic, instances: instances_of(&catalog), notes: site.notes() };
    Ok((site, prober, calm))
}

fn growth(before: &Traffic, mut after: Traffic) -> Traffic {
    after.retain(|link, frames| {
        *frames -= before.get(link).unwrap_or(&0);
        *frames > 0
    });
    after
}

async fn routing(client: &Client) -> anyhow::Result<Vec<RoutingRow>> {
    Ok(client.get_with_index("/v1/shoal/routing").await?.0)
}

fn instances_of(rows: &[RoutingRow]) -> BTreeSet<(String, String)> {
    rows.iter().map(|row| (row.service.clone(), row.node.clone())).collect()
}

/// What the catalog lacks, compared with the start.
async fn missing_part(client: &Client, calm: &CalmRun) -> Option<String> {
    let present = instances_of(&routing(client).await.unwrap_or_default());
    match calm.instances.difference(&present).next() {
        Some((service, host)) => Some(format!("{service} is not on {host}")),
        None => unhealthy_service(client).await,
    }
}

async fn unhealthy_service(client: &Client) -> Option<String> {
    let reports = match client.get_with_index::<Vec<HealthReport>>("/v1/shoal/services?exceptions").await {
        Ok((reports, _)) => reports,
        Err(error) => return Some(error.to_string()),
    };
    let HealthReport { service, health, reason, .. } =
        reports.into_iter().find(|report| report.health != ServiceHealth::Healthy)?;
    Some(format!("{service} is {health}: {reason}"))
}

/// A replica that has not registered yet would make its twin look like the only instance.
fn unequal_hosts(application: &ExploredApplication, rows: &[RoutingRow]) -> Option<String> {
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

async fn cause(
    site: &TrialSandbox<'_>,
    application: &ExploredApplication,
    PlannedFault { kind, target }: PlannedFault,
) -> anyhow::Result<()> {
    let name = application.name(target);
    match kind {
        FaultKind::Stop => site.stop_commands(target),
        FaultKind::Crash => site.crash_servers(target).await,
        FaultKind::PowerOff => drop(site.ask_host(target, "power-off", json!({})).await?),
        FaultKind::Hang => drop(site.ask_host(target, "hang", json!({})).await?),
        FaultKind::KillAgent => drop(site.ask_host(target, "kill-agent", json!({})).await?),
        FaultKind::Slow => {
            drop(site.ask_host(target, "slow", json!({"delay_s": f64::from(DELAY_MS) / 1e3})).await?)
        }
        FaultKind::Lose => {
            drop(site.ask_host(target, "lose", json!({"share": f64::from(LOSS_PERCENT) / 1e2})).await?)
        }
        FaultKind::Partition => drop(site.ask("partition", json!({"groups": [[name]]})).await?),
        FaultKind::Cut(from) => {
            drop(site.ask("cut", json!({"from": application.name(from), "to": name})).await?)
        }
    }
    Ok(())
}

async fn repair(
    site: &mut TrialSandbox<'_>,
    PlannedFault { kind, target }: PlannedFault,
) -> anyhow::Result<()> {
    match kind {
        FaultKind::Stop | FaultKind::Crash => site.restart_commands(target).await,
        FaultKind::PowerOff => {
            site.ask_host(target, "power-on", json!({})).await?;
            site.restart_commands(target).await
        }
        FaultKind::Hang => site.ask_host(target, "resume", json!({})).await.map(drop),
        FaultKind::KillAgent => site.ask_host(target, "start-agent", json!({})).await.map(drop),
        FaultKind::Slow | FaultKind::Lose | FaultKind::Partition | FaultKind::Cut(_) => {
            site.ask("heal", json!({})).await.map(drop)
        }
    }
}
