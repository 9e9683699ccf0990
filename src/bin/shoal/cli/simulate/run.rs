//! Executes one run and collects its result.

use super::plan::{PlannedScenario, RunIndex};
use super::record::{Figures, RunRecord};
use shoal_simulator::Report;
use std::time::Duration;

/// A finished run.
pub(super) struct Finished {
    pub(super) record: RunRecord,
    /// All measurements, for the runs whose curves are shown. The record has the figures of every run.
    pub(super) report: Option<Box<Report>>,
}

/// Executes `job`. `whole` keeps all measurements, and `logged` also the log of events.
pub(super) fn run(
    planned: &PlannedScenario,
    job: RunIndex,
    whole: bool,
    logged: bool,
    watch: &mut dyn FnMut(Duration, Duration),
) -> Finished {
    let scenario = planned.scenario(job).unwrap_or_else(|_| panic!("the plan was checked"));
    let scenario = if logged { scenario.logged() } else { scenario };
    let lasts = scenario.duration();
    let (report, warnings) = scenario.run_with_warnings(job.seed, &mut |at| watch(at, lasts));
    let record = RunRecord {
        failures: report.failures.clone(),
        warnings,
        trace: Some(report.trace_hash),
        figures: Figures::of(&report),
        ..blank(planned, job)
    };
    let requests_failed = report.requests.is_some_and(|requests| requests.failed() > 0);
    let keep = whole || logged || requests_failed || !record.failures.is_empty();
    Finished { record, report: keep.then(|| Box::new(report)) }
}

impl Finished {
    /// Creates the result of a run that panicked with this message, usually because an invariant was
    /// violated.
    pub(super) fn broken(planned: &PlannedScenario, job: RunIndex, message: &str) -> Self {
        // The summary prints the replay command for every failure.
        let what = message.split("\nreplay:").next().unwrap_or(message).trim_end();
        let what = format!("invariant violated: {what}");
        Self { record: RunRecord { failures: vec![what], ..blank(planned, job) }, report: None }
    }
}

fn blank(planned: &PlannedScenario, job: RunIndex) -> RunRecord {
    RunRecord {
        parameters: planned.points[job.point].words().map(|(name, value)| (name.to_owned(), value)).collect(),
        mode: planned.modes[job.mode].clone(),
        seed: job.seed,
        failures: Vec::new(),
        warnings: Vec::new(),
        trace: None,
        figures: Figures::default(),
    }
}
