//! Starts the application in a fresh sandbox, causes one fault, repairs it, and probes all the while.
//!
//! 1. The sandbox starts with the profile `lan`, and the trial waits until the application has started.
//! 2. The fault begins. Ten probes start every second, whether or not earlier ones have finished. Each has the `--deadline`, which
//!    cannot be 0.
//! 3. The fault ends after at least `--hold`, once 30 probes in a row have succeeded. Otherwise it ends after 12 s, which allows for
//!    a hung primary, or for a `cut` after 22 s, which allows for `shoal proxy`. Pending probes finish first, because the repair
//!    would rescue them.
//! 4. Probes continue until 30 in a row succeed, or for 15 s plus the time that the start took. A note says if an instance has not
//!    returned by then.
//!
//! A trial is repeated, alone, if the machine was too busy to send a probe within a second of its time.

use super::ExploreArgs;
use super::plan::{DELAY_MS, FaultKind, LOSS_PERCENT, PlannedFault};
use crate::sandbox::system::file::SystemFile;
use crate::sandbox::system::probe::Prober;
use crate::sandbox::system::readiness::{self, CalmRun, growth, missing_part};
use crate::sandbox::system::running::RunningSystem;
use crate::sandbox::system::verdict::{
    self, FaultOutcome, PROOF, ProbeResult, TrialVerdict, successes_in_a_row,
};
use crate::sandbox::timeline::{TimelineCopy, TimelineEntry};
use anyhow::bail;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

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

pub(super) struct TrialResult {
    /// With the host that was really hit.
    pub(super) fault: PlannedFault,
    pub(super) label: String,
    pub(super) outcome: FaultOutcome,
    /// Since the fault.
    pub(super) timeline: Vec<TimelineEntry>,
    pub(super) logs: Option<TempDir>,
    /// Why the application was not whole again after the repair.
    pub(super) aftermath: Option<String>,
    pub(super) was_late: bool,
    /// It started only while no other trial ran.
    pub(super) has_collided: bool,
}

pub(super) async fn run_calm(application: &SystemFile, args: &ExploreArgs) -> anyhow::Result<CalmRun> {
    let (mut site, prober, mut calm) = start(application, args).await?;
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
    application: &SystemFile,
    args: &ExploreArgs,
    fault: &PlannedFault,
    calm_start: Duration,
    accepts: TrialVerdict,
) -> anyhow::Result<TrialResult> {
    let (mut site, prober, calm) = start(application, args).await?;
    let fault = if args.aims_at_busiest() { fault.aimed(application, &calm.traffic) } else { *fault };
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
    application: &'a SystemFile,
    args: &ExploreArgs,
) -> anyhow::Result<(RunningSystem<'a>, Prober, CalmRun)> {
    let logs = tempfile::Builder::new().prefix("shoal-explore-").tempdir()?;
    let mut site =
        RunningSystem::start(application, &[format!("--profile={}", args.profile)], Some(logs)).await?;
    let prober = Prober::start(application, &site, args.deadline).await?;
    match readiness::wait(application, &mut site, &prober, args.start_timeout, |_| ()).await {
        Ok(calm) => Ok((site, prober, calm)),
        Err(error) => {
            site.close().await;
            Err(error)
        }
    }
}

async fn cause(
    site: &RunningSystem<'_>,
    application: &SystemFile,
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
    site: &mut RunningSystem<'_>,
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
