//! Converts the runs of one file for [`report`](crate::sim::report).

use super::plan::PlannedScenario;
use super::reports::{Results, StoredRun};
use crate::sim::Violation;
use crate::sim::report::{Measured, Outcome, Run};

/// Converts all runs, in the order of the plan.
pub(super) fn of(planned: &PlannedScenario, results: &Results) -> Outcome {
    Outcome {
        name: planned.file.name.clone(),
        about: planned.file.about.clone(),
        reproduces: planned.file.reproduces.clone(),
        known: planned.file.known.iter().cloned().collect(),
        baseline: planned.modes[0].clone(),
        runs: results.runs().map(|stored| run(planned, stored)).collect(),
        wall: results.wall(),
    }
}

fn run(planned: &PlannedScenario, stored: &StoredRun) -> Run {
    let record = &stored.record;
    let report = match record.trace {
        Some(trace) => Ok(Measured {
            figures: record.figures.list(),
            failures: record.failures.clone(),
            trace_hash: trace,
            whole: stored.report.clone(),
        }),
        None => Err(Violation { seed: record.seed, text: record.failures.join("; ") }),
    };
    Run {
        seed: record.seed,
        mode: record.mode.clone(),
        parameters: record.parameters.clone(),
        replay: planned.replay_of(record),
        report,
    }
}

/// The JSON report, with what the planned runs do not check.
pub(super) fn json(planned: &PlannedScenario, outcome: &Outcome) -> String {
    let mut document: serde_json::Value =
        serde_json::from_str(&crate::sim::report::json(outcome)).expect("the report is JSON");
    document["not_checked"] = planned.unchecked.clone().into();
    document["runs_without_expectations"] = planned.runs_without_expectations().into();
    format!("{document}\n")
}
