//! The results of several scenarios side by side.

use super::outcome;
use super::plan::PlannedScenario;
use super::reports::{Results, write_files};
use super::summary::shown;
use crate::console::failure::CliFailure;
use crate::console::table::TextTable;
use shoal_simulator::report::{self, Outcome, PagePreface, Run};
use shoal_simulator::scenario::FIGURES;
use std::path::Path;

/// A column of a table: its header, its runs, and how their values become one.
pub(super) type FigureColumn<'a> = (&'a str, &'a Results, fn(&Results, &str) -> Option<f64>);

/// A table with a row for each of `figures` that applies.
pub(super) fn table(columns: &[FigureColumn<'_>], figures: &[&str]) -> TextTable {
    let mut table =
        TextTable::new(&Vec::from_iter(["FIGURE"].into_iter().chain(columns.iter().map(|it| it.0))));
    for kind in FIGURES.iter().filter(|kind| figures.contains(&kind.name) && !kind.is_former()) {
        let values = columns.iter().map(|(_, results, value)| value(results, kind.name));
        let cells = values.map(|value| value.map_or_else(String::new, |it| shown(it, kind.unit)));
        let row: Vec<String> = [kind.name.to_owned()].into_iter().chain(cells).collect();
        if row[1..].iter().any(|cell| !cell.is_empty()) {
            table.row(&row);
        }
    }
    table
}

/// Writes one report for all scenarios to `out/name`. It has the first mode of each, under the scenario's name. `labels`
/// replace those names on the page.
pub(super) fn write(
    all: &[(&PlannedScenario, &Results)],
    (out, name): (Option<&Path>, &str),
    preface: &PagePreface,
    labels: &[&str],
) -> Result<(), CliFailure> {
    let Some(out) = out else { return Ok(()) };
    let mut outcomes: Vec<Outcome> =
        all.iter().map(|(planned, results)| outcome::of(planned, results)).collect();
    let json = report::json(&together(&outcomes));
    for (outcome, label) in outcomes.iter_mut().zip(labels) {
        (*label).clone_into(&mut outcome.name);
    }
    let html = report::html_with(&together(&outcomes), preface);
    write_files(&out.join(name), &[("report.json", &json), ("report.html", &html)])
}

fn together(outcomes: &[Outcome]) -> Outcome {
    let names: Vec<&str> = outcomes.iter().map(|it| it.name.as_str()).collect();
    let runs = outcomes.iter().flat_map(|it| {
        it.runs
            .iter()
            .filter(|run| run.mode == it.baseline)
            .map(|run| Run { mode: it.name.clone(), ..run.clone() })
    });
    Outcome {
        name: names.join(" and "),
        about: String::new(),
        reproduces: String::new(),
        known: Default::default(),
        baseline: names[0].to_owned(),
        runs: runs.collect(),
        wall: outcomes.iter().map(|it| it.wall).max().unwrap_or_default(),
    }
}
