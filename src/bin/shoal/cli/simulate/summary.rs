//! Prints the results of one file for people.

use super::plan::PlannedScenario;
use super::progress::coarse;
use super::record::{FigureSpread, RunRecord};
use super::reports::Results;
use super::requests;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::TextTable;
use shoal_simulator::report::NOT_SIMULATED;
use shoal_simulator::scenario::{FigureKind, GroupFigures, Unit};

/// Maximum number of grid points that are listed.
const POINTS_MAX: usize = 64;
/// Maximum number of failed runs that are listed.
const FAILURES_MAX: usize = 10;
/// Maximum number of figures in the table of points.
const COLUMNS_MAX: usize = 5;

/// Figures whose absence is explained.
const ALWAYS_NAMED: [(&[&str], &str); 3] = [
    (&["detected_full_max", "silenced_full_max"], "detection (no agent ends or is marked failed in a pause)"),
    (&["instances_withdrawn"], "withdrawal (no [[callers]])"),
    (&["propagated_p99"], "propagation (no [[load]])"),
];

/// Prints the summary. That of the first file says what is not simulated.
pub(super) fn print(
    planned: &PlannedScenario,
    results: &Results,
    is_first: bool,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let runs: Vec<&RunRecord> = results.runs().map(|stored| &stored.record).collect();
    output.line(head(planned, &runs, results))?;
    let figures = planned.file.figures_of_interest();
    let has = |name: &str| runs.iter().any(|run| run.figures.get(name).is_some());
    let shown: Vec<&FigureKind> =
        figures.into_iter().filter(|kind| !kind.is_former() && has(kind.name)).collect();
    output.line(totals(planned, &runs, &shown))?;
    let missing = ALWAYS_NAMED.iter().filter(|(figures, _)| !figures.iter().any(|name| has(name)));
    let missing: Vec<&str> = missing.map(|(_, what)| *what).collect();
    if !missing.is_empty() {
        output.line(format_args!("not measured: {}", missing.join(", ")))?;
    }
    if (2..=POINTS_MAX).contains(&planned.points.len()) {
        output.line("")?;
        output.line(by_point(planned, &runs, &shown))?;
    }
    if let Some(table) = by_group(results) {
        output.line(format_args!("\ngroups of hosts, in the first run:\n{table}"))?;
    }
    for (title, table) in requests::over_time(results) {
        output.line(format_args!("\n{title}"))?;
        output.line(table)?;
    }
    for (key, text) in &planned.file.known {
        output.line(format_args!("known  {key}: {text}"))?;
    }
    let failed: Vec<&RunRecord> = runs.iter().copied().filter(|run| !run.failures.is_empty()).collect();
    if is_first {
        output.line(NOT_SIMULATED)?;
    }
    let hides =
        |run: &&RunRecord| run.figures.get("false_failures_total") > run.figures.get("false_failures");
    if planned.file.mentions("false_failures") && runs.iter().any(hides) {
        output.line(
            "The expectation false_failures leaves out members that were paused or cut off. \
             false_failures_total counts all.",
        )?;
    }
    for warning in super::outcome::warnings(results) {
        output.line(format_args!("warning: {warning}"))?;
    }
    if !planned.unchecked.is_empty() {
        output.line(format_args!("not checked in these runs: {}", planned.unchecked.join("; ")))?;
    }
    if failed.is_empty() {
        return output.line(verdict(planned, runs.len()));
    }
    output.line(format_args!("{} of {} failed:", failed.len(), count(runs.len(), "run")))?;
    for run in failed.iter().take(FAILURES_MAX) {
        for failure in &run.failures {
            output.line(format_args!("  {failure}"))?;
        }
        output.line(format_args!("  replay: {}", planned.replay_of(run)))?;
    }
    if failed.len() > FAILURES_MAX {
        output.line(format_args!("  and {} more", failed.len() - FAILURES_MAX))?;
    }
    Ok(())
}

/// The last line if no run failed. It claims only what was checked.
fn verdict(planned: &PlannedScenario, runs: usize) -> String {
    let judged = runs - planned.runs_without_expectations();
    match (judged, runs - judged) {
        (0, _) => format!("{} ended; the file has no expectations for them", count(runs, "run")),
        (_, 0) if planned.unchecked.is_empty() => format!("{} met all expectations", count(runs, "run")),
        (_, 0) => format!("{} met the expectations that apply", count(runs, "run")),
        (_, others) => format!("{} met the expectations that apply; {others} had none", count(judged, "run")),
    }
}

fn head(planned: &PlannedScenario, runs: &[&RunRecord], results: &Results) -> String {
    let mut parts = Vec::new();
    if planned.points.len() > 1 {
        parts.push(count(planned.points.len(), "point"));
    }
    if planned.modes.len() > 1 {
        parts.push(count(planned.modes.len(), "mode"));
    }
    parts.push(match planned.seeds {
        (seed, 1) => format!("seed {seed}"),
        (first, seeds) => format!("seeds {first} to {}", first.saturating_add(seeds - 1)),
    });
    let virtual_time = coarse(runs.iter().map(|run| run.lasted()).sum());
    let wall = coarse(results.wall());
    format!("{}: {}; {virtual_time} virtual in {wall}", planned.file.name, parts.join(", "))
}

/// Creates a table with the distribution of each figure over all runs of a mode.
fn totals(planned: &PlannedScenario, runs: &[&RunRecord], figures: &[&FigureKind]) -> TextTable {
    let (modes, several) = (planned.modes.len() > 1, runs.len() > planned.modes.len());
    let mut header = vec!["FIGURE"];
    if modes {
        header.push("MODE");
    }
    if several {
        header.extend(["MIN", "MEDIAN", "P99", "MAX", "TOTAL"]);
    } else {
        header.push("VALUE");
    }
    let ratio = format!("RATIO TO {}", planned.modes[0].to_uppercase());
    if modes {
        header.push(&ratio);
    }
    let mut table = TextTable::new(&header);
    for kind in figures {
        let mut first = None;
        for mode in &planned.modes {
            let of_mode = runs.iter().copied().filter(|run| run.mode == *mode);
            let Some(spread) = FigureSpread::of(of_mode, kind.name) else { continue };
            // Compare counts by their sum, because the median of rare events is usually zero.
            let compared = if kind.unit == Unit::Count { spread.sum } else { spread.median };
            let base = *first.get_or_insert(compared);
            let mut row = vec![kind.name.to_owned()];
            if modes {
                row.push(mode.clone());
            }
            if several {
                row.extend([spread.min, spread.median, spread.p99, spread.max].map(|v| shown(v, kind.unit)));
                let sum = shown(spread.sum, kind.unit);
                row.push(if kind.unit == Unit::Count { sum } else { String::new() });
            } else {
                row.push(shown(spread.median, kind.unit));
            }
            if modes {
                let ratio = compared / base;
                row.push(if ratio.is_finite() { format!("{ratio:.2}") } else { String::new() });
            }
            table.row(&row);
        }
    }
    table
}

/// Creates a table with the median of each figure for each point and mode.
fn by_point(planned: &PlannedScenario, runs: &[&RunRecord], figures: &[&FigureKind]) -> TextTable {
    let mut columns = figures.to_vec();
    columns.sort_by_key(|kind| !planned.file.mentions(kind.name) && kind.name != "false_failures_total");
    columns.truncate(COLUMNS_MAX);
    let mut header = vec!["MEDIAN AT"];
    if planned.modes.len() > 1 {
        header.push("MODE");
    }
    header.extend(columns.iter().map(|kind| kind.name));
    let mut table = TextTable::new(&header);
    for point in &planned.points {
        let parameters: Vec<(&str, String)> = point.words().collect();
        for mode in &planned.modes {
            let here = |run: &&&RunRecord| {
                let same = |(name, value): &(&str, String)| run.parameters.get(*name) == Some(value);
                run.mode == *mode && parameters.iter().all(same)
            };
            let mut row = vec![point.to_string()];
            if planned.modes.len() > 1 {
                row.push(mode.clone());
            }
            row.extend(columns.iter().map(|kind| {
                let spread = FigureSpread::of(runs.iter().filter(here).copied(), kind.name);
                spread.map_or_else(String::new, |spread| shown(spread.median, kind.unit))
            }));
            table.row(&row);
        }
    }
    table
}

/// Creates a table with the figures of each group of hosts in the first run, if it has several.
pub(super) fn by_group(results: &Results) -> Option<TextTable> {
    let report = results.runs().next()?.report.as_ref().filter(|report| report.groups.len() > 1)?;
    let headers = GroupFigures::HEADERS.map(str::to_uppercase);
    let mut table =
        TextTable::new(&Vec::from_iter(["GROUP"].into_iter().chain(headers.iter().map(String::as_str))));
    for group in &report.groups {
        table.row(&Vec::from_iter([group.name.clone()].into_iter().chain(group.cells())));
    }
    Some(table)
}

fn count(number: usize, what: &str) -> String {
    if number == 1 { format!("1 {what}") } else { format!("{number} {what}s") }
}

/// Formats a figure with its unit.
pub(super) fn shown(value: f64, unit: Unit) -> String {
    if value.is_infinite() {
        return "never".to_owned();
    }
    match unit {
        Unit::Seconds if value == 0.0 => "0s".to_owned(),
        Unit::Seconds if value < 0.1 => format!("{:.1}ms", value * 1_000.0),
        Unit::Seconds => format!("{value:.2}s"),
        Unit::Count if value.fract() == 0.0 => format!("{value:.0}"),
        Unit::Count => format!("{value:.2}"),
        Unit::PerSecond => format!("{value:.2}/s"),
        Unit::BytesPerSecond => format!("{value:.0}B/s"),
        Unit::PerHour => format!("{value:.2}/h"),
        Unit::Share => format!("{:.2}%", value * 100.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_figures_with_their_units() {
        let texts = [
            (12.453, Unit::Seconds),
            (0.0042, Unit::Seconds),
            (f64::INFINITY, Unit::Seconds),
            (5_193.0, Unit::Count),
            (640.4, Unit::BytesPerSecond),
            (0.0153, Unit::Share),
        ]
        .map(|(value, unit)| shown(value, unit));
        assert_eq!(texts, ["12.45s", "4.2ms", "never", "5193", "640B/s", "1.53%"]);
    }
}
