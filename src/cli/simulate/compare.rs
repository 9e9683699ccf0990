//! The results of several scenarios side by side.

use super::outcome;
use super::plan::PlannedScenario;
use super::reports::{Results, write_files};
use super::summary::shown;
use crate::cli::failure::CliFailure;
use crate::cli::table::TextTable;
use crate::sim::report::{self, Outcome, Run};
use crate::sim::scenario::FIGURES;
use std::path::Path;

/// A table with the medians of `figures`, and a column for each of `results`.
pub(super) fn table(headers: &[&str], results: &[&Results], figures: &[&str]) -> TextTable {
    let mut table = TextTable::new(&[&["FIGURE"], headers].concat());
    for kind in FIGURES.iter().filter(|kind| figures.contains(&kind.name) && !kind.is_former()) {
        let cells =
            results.iter().map(|it| it.median(kind.name).map_or_else(String::new, |it| shown(it, kind.unit)));
        let row: Vec<String> = [kind.name.to_owned()].into_iter().chain(cells).collect();
        if row[1..].iter().any(|cell| !cell.is_empty()) {
            table.row(&row);
        }
    }
    table
}

/// Writes one report for all scenarios to `out/name`. It has the first mode of each, under the scenario's name.
pub(super) fn write(
    all: &[(&PlannedScenario, &Results)],
    out: Option<&Path>,
    name: &str,
) -> Result<(), CliFailure> {
    let Some(out) = out else { return Ok(()) };
    let outcomes: Vec<Outcome> = all.iter().map(|(planned, results)| outcome::of(planned, results)).collect();
    let names: Vec<&str> = outcomes.iter().map(|it| it.name.as_str()).collect();
    let runs = outcomes.iter().flat_map(|it| {
        it.runs
            .iter()
            .filter(|run| run.mode == it.baseline)
            .map(|run| Run { mode: it.name.clone(), ..run.clone() })
    });
    let together = Outcome {
        name: names.join(" and "),
        about: String::new(),
        reproduces: String::new(),
        known: Default::default(),
        baseline: names[0].to_owned(),
        runs: runs.collect(),
        wall: outcomes.iter().map(|it| it.wall).max().unwrap_or_default(),
    };
    write_files(
        &out.join(name),
        &[("report.json", &report::json(&together)), ("report.html", &report::html(&together))],
    )
}
