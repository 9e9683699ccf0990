//! Collects the finished runs of one file, and writes its reports.

use super::clock::RealInstant;
use super::plan::{PlannedScenario, RunIndex};
use super::record::{FigureSpread, RunRecord};
use super::run::Finished;
use super::store::{self, RunStore};
use crate::console::failure::CliFailure;
use serde::{Deserialize, Serialize};
use shoal_simulator::{Happening, Journal, Report};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Maximum number of groups whose first run keeps all measurements. Each point and mode is one group.
const WHOLE_GROUPS_MAX: usize = 32;
/// Maximum number of failed runs that keep all measurements.
const WHOLE_FAILURES_MAX: usize = 8;

/// A finished run, as stored in memory and on disk.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredRun {
    pub(super) record: RunRecord,
    /// All measurements. Only a few runs have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) report: Option<Box<Report>>,
}

/// The finished runs of one file, in the order of the plan.
pub(super) struct Results {
    dir: Option<PathBuf>,
    store: Option<RunStore>,
    runs: Vec<Option<StoredRun>>,
    missing: usize,
    failures_kept_whole: usize,
    began: RealInstant,
}

impl Results {
    /// Loads the finished runs under `out`. With `fresh`, deletes them instead.
    pub(super) fn open(
        planned: &PlannedScenario,
        out: Option<&Path>,
        fresh: bool,
    ) -> Result<Self, CliFailure> {
        let mut results = Self {
            dir: out.map(|out| out.join(&planned.file.name)),
            store: None,
            runs: std::iter::repeat_with(|| None).take(planned.len()).collect(),
            missing: planned.len(),
            failures_kept_whole: 0,
            began: RealInstant::now(),
        };
        let Some(dir) = &results.dir else { return Ok(results) };
        std::fs::create_dir_all(dir).map_err(|error| io_failure("create", dir, &error))?;
        let path = dir.join("runs.jsonl");
        let (store, mut found) =
            RunStore::open::<StoredRun>(&path, fresh).map_err(|error| io_failure("use", &path, &error))?;
        results.store = Some(store);
        if !found.is_empty() {
            for job in planned.jobs(0) {
                if let Some(stored) = found.remove(&planned.key(job)) {
                    results.put(planned, job, stored);
                }
            }
        }
        Ok(results)
    }

    /// Whether this run is finished.
    pub(super) fn has(&self, planned: &PlannedScenario, job: RunIndex) -> bool {
        self.runs[planned.index(job)].is_some()
    }

    /// Whether all runs are finished.
    pub(super) const fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Whether reports are written to files.
    pub(super) const fn is_written(&self) -> bool {
        self.dir.is_some()
    }

    /// Returns the finished runs, in the order of the plan.
    pub(super) fn runs(&self) -> impl Iterator<Item = &StoredRun> {
        self.runs.iter().flatten()
    }

    /// Whether a run violated an invariant or missed an expectation.
    pub(super) fn has_failed(&self) -> bool {
        self.runs().any(|run| !run.record.failures.is_empty())
    }

    /// The median of a figure over the runs of the first mode.
    pub(super) fn median(&self, figure: &str) -> Option<f64> {
        self.spread(figure).map(|spread| spread.median)
    }

    /// Its maximum.
    pub(super) fn worst(&self, figure: &str) -> Option<f64> {
        self.spread(figure).map(|spread| spread.max)
    }

    fn spread(&self, figure: &str) -> Option<FigureSpread> {
        let mode = &self.runs().next()?.record.mode;
        let runs = self.runs().map(|run| &run.record).filter(|run| run.mode == *mode);
        FigureSpread::of(runs, figure)
    }

    /// Real time since the start.
    pub(super) fn wall(&self) -> Duration {
        self.began.elapsed()
    }

    /// Adds a finished run and saves it.
    pub(super) fn add(
        &mut self,
        planned: &PlannedScenario,
        job: RunIndex,
        finished: Finished,
    ) -> Result<(), CliFailure> {
        let Finished { record, mut report } = finished;
        if let (Some(dir), Some(report)) = (&self.dir, &report)
            && job == planned.first(job.file)
        {
            let path = dir.join("events.jsonl");
            let text = log(&report.journal);
            store::write_whole(&path, text.as_bytes()).map_err(|error| io_failure("write", &path, &error))?;
        }
        if !is_whole(planned, job) {
            let failed = !record.failures.is_empty() && report.is_some();
            if failed && self.failures_kept_whole < WHOLE_FAILURES_MAX {
                self.failures_kept_whole += 1;
            } else {
                report = None;
            }
        }
        if let Some(report) = &mut report {
            report.journal.discard_lines();
        }
        let stored = StoredRun { record, report };
        if let (Some(store), Some(dir)) = (&mut self.store, &self.dir) {
            let written = store.append(&planned.key(job), &stored);
            written.map_err(|error| io_failure("write", &dir.join("runs.jsonl"), &error))?;
        }
        self.put(planned, job, stored);
        Ok(())
    }

    fn put(&mut self, planned: &PlannedScenario, job: RunIndex, stored: StoredRun) {
        let slot = &mut self.runs[planned.index(job)];
        self.missing -= usize::from(slot.is_none());
        *slot = Some(stored);
    }

    /// Writes the reports. Called when all runs are finished.
    pub(super) fn write(&self, json: &str, html: &str) -> Result<(), CliFailure> {
        self.dir
            .as_ref()
            .map_or(Ok(()), |dir| write_files(dir, &[("report.json", json), ("report.html", html)]))
    }
}

/// Writes files, by name and text, into a directory that may not exist yet.
pub(super) fn write_files(dir: &Path, files: &[(&str, &str)]) -> Result<(), CliFailure> {
    std::fs::create_dir_all(dir).map_err(|error| io_failure("create", dir, &error))?;
    for (name, text) in files {
        let path = dir.join(name);
        store::write_whole(&path, text.as_bytes()).map_err(|error| io_failure("write", &path, &error))?;
    }
    Ok(())
}

/// Whether this run keeps all measurements.
pub(super) fn is_whole(planned: &PlannedScenario, job: RunIndex) -> bool {
    let group = job.point * planned.modes.len() + job.mode;
    job.seed == planned.seeds.0 && group < WHOLE_GROUPS_MAX
}

pub(super) fn io_failure(verb: &str, path: &Path, error: &io::Error) -> CliFailure {
    CliFailure::usage(format!("cannot {verb} {}: {error}", path.display()))
}

/// Formats the log of a run, with one JSON object per line.
fn log(journal: &Journal) -> String {
    let mut text = String::new();
    let mut line = |value: &serde_json::Value| {
        text.push_str(&value.to_string());
        text.push('\n');
    };
    for logged in journal.lines() {
        let at_s = logged.at.since_start().as_secs_f64();
        line(&match &logged.what {
            Happening::Action(what) => serde_json::json!({ "at_s": at_s, "event": "action", "what": what }),
            Happening::Status { observer, subject, from, to } => serde_json::json!({
                "at_s": at_s,
                "event": "status",
                "observer": observer.as_str(),
                "subject": subject.as_str(),
                "from": from.map(shoal_protocol::model::MemberStatus::as_str),
                "to": to.map(shoal_protocol::model::MemberStatus::as_str),
            }),
        });
    }
    if journal.left_out() > 0 {
        line(&serde_json::json!({ "event": "left_out", "statuses": journal.left_out() }));
    }
    text
}
