//! `shoal sandbox explore`: tries each single fault against an application, and says which ones take it down.
//!
//! A trial without a fault shows who calls whom, and the [`plan`] follows from that. Each fault then gets a [`trial`] in a fresh
//! isolated sandbox, because a client that avoids an address outlasts a repair.

mod args;
mod plan;
mod report;
mod trial;

pub(super) use args::ExploreArgs;

use crate::console::signals::signals;
use crate::sandbox::system::file::{PROBE_FORMS, SystemFile};
use crate::sandbox::system::verdict::TrialVerdict;
use anyhow::{Context as _, bail, ensure};
use futures_util::StreamExt as _;
use plan::PlannedFault;
use report::{ExploreReport, FaultRow};
use std::io::{IsTerminal as _, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::RwLock;
use trial::TrialResult;

/// A trial mostly waits, so several share a core.
const JOBS_PER_CORE: usize = 5;
/// Attempts at a trial on a machine that is too busy to send its probes on time.
const ATTEMPTS_MAX: usize = 3;

/// The application does not work, or its file is wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub(super) struct NotExplored(anyhow::Error);

pub(super) async fn run(
    args: &ExploreArgs,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let mut signals = signals()?;
    let report = tokio::select! {
        report = explore(args, err) => report.map_err(NotExplored)?,
        signal = signals.recv() => return Ok(ExitCode::from(signal.map_or(1, |signal| 128 + signal as u8))),
    };
    if args.format == "json" {
        writeln!(out, "{}", serde_json::to_string(&report)?)?;
    } else {
        report.print(!args.only.is_empty(), out)?;
    }
    Ok(if report.faults.iter().all(|row| row.accepted) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn explore(args: &ExploreArgs, err: &mut dyn Write) -> anyhow::Result<ExploreReport> {
    let mut application = SystemFile::read(&args.file)?;
    application.isolate = true;
    ensure!(application.probe.is_some(), "{} has no probe: expected {PROBE_FORMS}", args.file.display());
    let is_terminal = std::io::stderr().is_terminal();
    let mut show_progress = |text: &str| match (is_terminal, text) {
        (true, _) => drop(write!(err, "\r\x1b[K{text}")),
        (false, "") => {}
        (false, _) => drop(writeln!(err, "{text}")),
    };
    show_progress("starting the application without a fault");
    let calm = trial::run_calm(&application, args).await;
    show_progress("");
    let calm = calm.context("the application fails without any fault")?;
    let planned = plan::select(plan::faults(&application, &calm.traffic), &args.only, &application)?;
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let explorer =
        Explorer { application: &application, args, machine: RwLock::new(()), calm_start: calm.start };
    let trials =
        planned.iter().enumerate().map(async |(position, fault)| (position, explorer.judge(fault).await));
    let mut trials = futures_util::stream::iter(trials)
        .buffer_unordered(args.jobs.map_or(JOBS_PER_CORE * cores, NonZeroUsize::get));
    let mut rows = Vec::new();
    show_progress(&format!("0 of {} faults tried", planned.len()));
    while let Some((position, row)) = trials.next().await {
        show_progress("");
        let row = row?;
        show_progress(&format!("{} of {} faults tried: {}", rows.len() + 1, planned.len(), row.summary()));
        rows.push((position, row));
    }
    show_progress("");
    rows.sort_by_key(|(position, _)| *position);
    Ok(ExploreReport::new(&application, args, calm, rows.into_iter().map(|(_, row)| row).collect()))
}

struct Explorer<'a> {
    application: &'a SystemFile,
    args: &'a ExploreArgs,
    /// A trial that has to run alone takes this exclusively.
    machine: RwLock<()>,
    /// How long the application took to start alone.
    calm_start: Duration,
}

impl Explorer<'_> {
    /// A fault fails the run only if it does so twice.
    async fn judge(&self, fault: &PlannedFault) -> anyhow::Result<FaultRow> {
        let accepts = self.application.accepted(fault.target);
        let first = self.attempt(fault, accepts).await?;
        let second = if first.outcome.verdict > accepts {
            Some(self.attempt(fault, TrialVerdict::Stuck).await?)
        } else {
            None
        };
        Ok(FaultRow::new(accepts, first, second))
    }

    async fn attempt(&self, fault: &PlannedFault, accepts: TrialVerdict) -> anyhow::Result<TrialResult> {
        let run = async || trial::run(self.application, self.args, fault, self.calm_start, accepts).await;
        let shared = self.machine.read().await;
        let mut result = run().await;
        drop(shared);
        for _ in 1..ATTEMPTS_MAX {
            let has_failed_to_start = match &result {
                Ok(result) if !result.was_late => break,
                result => result.is_err(),
            };
            let _alone = self.machine.write().await;
            result = Ok(TrialResult { has_collided: has_failed_to_start, ..run().await.context(
                "the application has started once, but not again: either this machine is too busy, or a server keeps files outside $SANDBOX_DISK",
            )? });
        }
        if result.as_ref().is_ok_and(|result| result.was_late) {
            bail!("this machine is too busy to send the probes on time");
        }
        result
    }
}
