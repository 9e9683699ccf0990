//! Converts the runs of one file for [`report`](shoal_simulator::report).

use super::plan::PlannedScenario;
use super::reports::{Results, StoredRun};
use shoal_simulator::Violation;
use shoal_simulator::report::{Measured, Outcome, Run};
use std::collections::BTreeMap;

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
pub(super) fn json(planned: &PlannedScenario, outcome: &Outcome, warnings: &[String]) -> String {
    let mut document: serde_json::Value =
        serde_json::from_str(&shoal_simulator::report::json(outcome)).expect("the report is JSON");
    document["not_checked"] = planned.unchecked.clone().into();
    document["warnings"] = warnings.into();
    document["runs_without_expectations"] = planned.runs_without_expectations().into();
    format!("{document}\n")
}

/// The warnings of all runs, each with the number of runs that have it.
pub(super) fn warnings(results: &Results) -> Vec<String> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for warning in results.runs().flat_map(|stored| &stored.record.warnings) {
        *counts.entry(warning).or_default() += 1;
    }
    let runs = results.runs().count();
    counts.iter().map(|(warning, count)| format!("{warning} (in {count} of {runs} runs)")).collect()
}
