//! Requests that failed, over the time of a run.

use super::reports::Results;
use crate::console::table::TextTable;
use shoal_simulator::{Cause, Report, Requests};

/// Runs that are shown.
const RUNS_MAX: usize = 4;
/// Rows for each run.
const ROWS_MAX: usize = 12;

/// A title and a table for each run in which requests failed, of those that were kept whole.
pub(super) fn over_time(results: &Results) -> Vec<(String, TextTable)> {
    let whole = results.runs().filter_map(|kept| kept.report.as_deref());
    let failed = whole.filter(|report| report.requests.is_some_and(|requests| requests.failed() > 0));
    failed.take(RUNS_MAX).map(|report| (title(report), table(report))).collect()
}

fn title(report: &Report) -> String {
    let point: String = report.parameters.iter().map(|(name, value)| format!(" {name}={value}")).collect();
    format!("requests over time, {} seed {}{point}:", report.mode, report.seed)
}

fn table(report: &Report) -> TextTable {
    let mut table =
        TextTable::new(&["UNTIL", "REQUESTS", "FAILED", "NO INSTANCE", "DEAD", "OVERLOADED", "TIMED OUT"]);
    for samples in report.samples.chunks(report.samples.len().div_ceil(ROWS_MAX).max(1)) {
        let Some(last) = samples.last() else { continue };
        let sum = samples.iter().filter_map(|sample| sample.requests);
        let sum = sum.fold(Requests::default(), |sum, requests| sum.with(&requests));
        let mut row = vec![
            format!("{:.0}s", last.at.since_start().as_secs_f64()),
            sum.all().to_string(),
            format!("{:.1}%", sum.failed_share() * 100.0),
        ];
        row.extend(Cause::ALL.map(|cause| sum.of(cause).to_string()));
        table.row(&row);
    }
    table
}
