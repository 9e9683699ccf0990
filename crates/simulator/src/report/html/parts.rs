//! The texts and tables of the page.

use super::titles::title;
use crate::report::format;
use crate::report::summary::{Group, Range, Summary};
use crate::report::table::ratio;
use crate::report::{Outcome, Run};
use crate::scenario::{FIGURES, FigureKind, Unit};
use serde::Serialize;
use std::collections::BTreeSet;

/// Figures that are shown as tiles if they apply, in this order.
const TILES: [&str; 13] = [
    "requests_failed",
    "requests_failed_share",
    "false_failures_total",
    "detected_full_p99",
    "silenced_full_p50",
    "instances_gone_max",
    "propagated_p99",
    "converged_s",
    "requests_failed_peak",
    "detected_first_p50",
    "left_p99",
    "bytes_per_node_s_mean",
    "queue_max",
];
const TILES_MAX: usize = 8;
/// Figures for the comparison of modes and for the columns of large grids.
const COMPARED: [&str; 17] = [
    "requests_failed",
    "requests_failed_share",
    "converged_s",
    "detected_first_p50",
    "detected_full_p50",
    "detected_full_p99",
    "silenced_first_p50",
    "silenced_full_p50",
    "propagated_p50",
    "propagated_p99",
    "instances_gone_max",
    "false_failures_total",
    "false_failures_about_healthy",
    "false_failures_at_healthy",
    "rejoins_per_node_hour",
    "datagrams_per_node_s_mean",
    "bytes_per_node_s_mean",
];
/// Largest number of groups that are shown as columns.
const COLUMNS_MAX: usize = 4;

/// A figure that is shown as a tile.
#[derive(Serialize)]
pub(super) struct Tile {
    value: String,
    name: String,
    /// Smallest and largest value over the runs; empty if all are equal.
    range: String,
}

/// A failed run.
#[derive(Serialize)]
pub(super) struct FailedRun {
    label: String,
    what: Vec<String>,
    replay: String,
}

/// A published result next to our own.
#[derive(Serialize)]
pub(super) struct PublishedResult {
    name: String,
    about: &'static str,
    known: String,
    ours: String,
}

/// A table of texts.
#[derive(Serialize)]
pub(super) struct TextGrid {
    headers: Vec<String>,
    rows: Vec<GridRow>,
    note: String,
}

#[derive(Serialize)]
struct GridRow {
    name: String,
    about: &'static str,
    cells: Vec<String>,
}

/// Bars with the number of false failures of one kind.
#[derive(Serialize)]
pub(super) struct Bars {
    name: &'static str,
    rows: Vec<BarRow>,
}

#[derive(Serialize)]
struct BarRow {
    mode: String,
    value: String,
    /// Length relative to the longest bar of this kind.
    percent: f64,
    severe: bool,
}

/// A sentence about the success of the runs.
pub(super) fn verdict(outcome: &Outcome, failed: usize) -> String {
    match (outcome.runs.len(), failed) {
        (0, _) => "Nothing was run".to_owned(),
        (_, 0) if !expects_anything(outcome) => "The scenario has no expectations".to_owned(),
        (runs @ 2.., 0) if !all_expect(outcome) => format!("None of {runs} runs failed"),
        (1, 0) => "The run met every expectation".to_owned(),
        (1, _) => "The run failed".to_owned(),
        (runs, 0) => format!("All {runs} runs met every expectation"),
        (runs, failed) => format!("{failed} of {runs} runs failed"),
    }
}

pub(super) fn expects_anything(outcome: &Outcome) -> bool {
    let mut reports = outcome.runs.iter().filter_map(Run::whole).peekable();
    reports.peek().is_none() || reports.any(|report| report.expectations > 0)
}

/// Is each run known to have had expectations? All seeds of a point and mode have the same.
fn all_expect(outcome: &Outcome) -> bool {
    let judged = outcome.runs.iter().filter(|run| run.whole().is_some_and(|it| it.expectations > 0));
    let judged: BTreeSet<_> = judged.map(|run| (&run.mode, &run.parameters)).collect();
    outcome.runs.iter().all(|run| judged.contains(&(&run.mode, &run.parameters)))
}

/// The figures of each group of hosts, in the first run of each mode.
pub(super) fn groups(modes: &Summary<'_>) -> Option<TextGrid> {
    let mut rows = Vec::new();
    for mode in modes.groups.iter().take(COLUMNS_MAX) {
        let groups = mode.runs.iter().find_map(|run| run.whole()).into_iter().flat_map(|it| &it.groups);
        rows.extend(groups.map(|group| GridRow {
            name: if modes.groups.len() > 1 {
                format!("{}: {}", mode.mode, group.name)
            } else {
                group.name.clone()
            },
            about: "",
            cells: group.cells().into(),
        }));
    }
    let headers = [
        "hosts",
        "false alarms about them",
        "false alarms by them",
        "requests",
        "failed requests",
        "sent per host",
    ];
    let headers = headers.map(str::to_owned).into();
    (!rows.is_empty()).then(|| TextGrid { headers, rows, note: "In the first run.".to_owned() })
}

/// Short facts about what was run.
pub(super) fn facts(outcome: &Outcome, summary: &Summary<'_>) -> Vec<String> {
    let mut facts = Vec::new();
    let nodes = || outcome.runs.iter().filter_map(Run::whole).map(|r| r.traffic.len());
    if let (Some(min), Some(max)) = (nodes().min(), nodes().max()) {
        facts.push(if min == max { format!("{max} nodes") } else { format!("{min} to {max} nodes") });
    }
    let lasted = outcome.runs.iter().filter_map(|run| run.figure("lasted_s")).fold(0.0, f64::max);
    facts.push(format!("{} of virtual time", format::seconds(lasted)));
    let seeds: Vec<u64> = outcome.runs.iter().map(|run| run.seed).collect();
    if let (Some(min), Some(max)) = (seeds.iter().min(), seeds.iter().max()) {
        facts.push(if min == max { format!("seed {min}") } else { format!("seeds {min} to {max}") });
    }
    if summary.groups.len() > 1 {
        facts.push(format!("{} runs in {} groups", outcome.runs.len(), summary.groups.len()));
    }
    facts.push(format!("{} of real time", format::seconds(outcome.wall.as_secs_f64())));
    facts
}

pub(super) fn tiles(summary: &Summary<'_>) -> Vec<Tile> {
    let Some(group) = summary.groups.iter().find(|g| g.mode == summary.baseline) else { return Vec::new() };
    let shown = TILES.iter().filter_map(|name| group.figures.iter().find(|(kind, _)| kind.name == *name));
    shown
        .take(TILES_MAX)
        .map(|(kind, range)| Tile {
            value: format::value(range.median, kind.unit),
            name: title(kind.name),
            range: if range.count > 1 && range.min < range.max {
                spread(*range, kind.unit)
            } else {
                String::new()
            },
        })
        .collect()
}

pub(super) fn failure(run: &Run, several: bool) -> FailedRun {
    let mut label = format!("seed {}", run.seed);
    if several {
        let group = Group { mode: &run.mode, parameters: &run.parameters, runs: vec![], figures: vec![] };
        label = format!("{label} · {}", group.label());
    }
    FailedRun { label, what: run.failures(), replay: run.replay.clone() }
}

pub(super) fn known(outcome: &Outcome, summary: &Summary<'_>) -> Vec<PublishedResult> {
    let ours = |name: &str| {
        let of = |group: &Group<'_>| {
            let (range, unit) = (group.figure(name)?, FigureKind::named(name)?.unit);
            let value = if name.starts_with("false_failures") && range.count > 1 {
                format!("{} in {} runs", format::value(range.sum, unit), range.count)
            } else {
                median(range, unit)
            };
            Some(if summary.groups.len() > 1 { format!("{}: {value}", group.label()) } else { value })
        };
        let all: Vec<String> = summary.groups.iter().take(COLUMNS_MAX).filter_map(of).collect();
        all.join("; ")
    };
    let known = outcome.known.iter().map(|(name, known)| PublishedResult {
        name: title(name),
        about: FigureKind::named(name).map_or("", |kind| kind.about),
        known: known.clone(),
        ours: ours(name),
    });
    known.collect()
}

/// A table that compares the modes, with ratios to the baseline.
pub(super) fn side_by_side(modes: &Summary<'_>) -> TextGrid {
    let row = |kind: &'static FigureKind| GridRow {
        name: title(kind.name),
        about: "",
        cells: modes.groups.iter().map(|g| compared(modes, g, kind)).collect(),
    };
    TextGrid {
        headers: modes.groups.iter().map(Group::label).collect(),
        rows: compared_kinds(modes).map(row).collect(),
        note: compared_note(modes),
    }
}

/// A table with one row for every point of the grid.
pub(super) fn points(summary: &Summary<'_>) -> TextGrid {
    let row = |group: &Group<'_>| GridRow {
        name: group.label(),
        about: "",
        cells: compared_kinds(summary).map(|kind| compared(summary, group, kind)).collect(),
    };
    TextGrid {
        headers: compared_kinds(summary).map(|kind| title(kind.name)).collect(),
        rows: summary.groups.iter().map(row).collect(),
        note: compared_note(summary),
    }
}

fn compared_kinds(summary: &Summary<'_>) -> impl Iterator<Item = &'static FigureKind> {
    let kinds = COMPARED.iter().filter_map(|name| FigureKind::named(name));
    kinds.filter(|kind| summary.groups.iter().any(|g| g.figure(kind.name).is_some()))
}

fn compared(summary: &Summary<'_>, group: &Group<'_>, kind: &FigureKind) -> String {
    let Some(value) = group.compared(kind.name) else { return "-".to_owned() };
    let (value, ratio) = (format::value(value, kind.unit), ratio(summary, group, kind.name));
    if ratio.is_empty() { value } else { format!("{value} ({ratio})") }
}

fn compared_note(summary: &Summary<'_>) -> String {
    let mut note = "Medians over the runs. False alarms are means.".to_owned();
    if summary.groups.iter().any(|g| summary.baseline_of(g).is_some()) {
        note.push_str(&format!(" In brackets: the ratio to \"{}\".", summary.baseline));
    }
    note
}

/// A table of all figures. One group is shown in full; of several groups only the medians.
pub(super) fn figures(summary: &Summary<'_>) -> TextGrid {
    let applies = |kind: &&FigureKind| {
        !kind.is_former() && summary.groups.iter().any(|g| g.figure(kind.name).is_some())
    };
    let kinds = || FIGURES.iter().filter(applies);
    let grid_row =
        |kind: &'static FigureKind, cells| GridRow { name: title(kind.name), about: kind.name, cells };
    if let [group] = &summary.groups[..] {
        let single = group.runs.len() == 1;
        let row = |(kind, range): &(&'static FigureKind, Range)| {
            let all = [range.min, range.median, range.p99, range.max];
            let shown = if single { &all[..1] } else { &all[..] };
            grid_row(kind, shown.iter().map(|v| format::value(*v, kind.unit)).collect())
        };
        let headers = if single { &["value"][..] } else { &["min", "median", "p99", "max"][..] };
        return TextGrid {
            headers: headers.iter().map(|h| (*h).to_owned()).collect(),
            rows: group.figures.iter().filter(|(kind, _)| !kind.is_former()).map(row).collect(),
            note: if single { String::new() } else { "Over the runs.".to_owned() },
        };
    }
    let shown = &summary.groups[..summary.groups.len().min(COLUMNS_MAX)];
    let row = |kind: &'static FigureKind| {
        let cell =
            |g: &Group<'_>| g.figure(kind.name).map_or_else(|| "-".to_owned(), |r| median(r, kind.unit));
        grid_row(kind, shown.iter().map(cell).collect())
    };
    let more = summary.groups.len() - shown.len();
    let rest = if more > 0 { format!(" {more} more are in report.json.") } else { String::new() };
    TextGrid {
        headers: shown.iter().map(Group::label).collect(),
        rows: kinds().map(row).collect(),
        note: format!("Medians over the runs. In brackets: minimum and maximum.{rest}"),
    }
}

/// False failures of all runs of each mode, by kind.
pub(super) fn bars(modes: &Summary<'_>) -> Vec<Bars> {
    let kinds: [(&'static str, &str, bool); 3] = [
        ("All", "false_failures_total", false),
        ("About healthy nodes", "false_failures_about_healthy", true),
        ("About healthy nodes, at healthy nodes", "false_failures_at_healthy", true),
    ];
    let shown = &modes.groups[..modes.groups.len().min(BARS_MAX)];
    if !shown.iter().flat_map(|group| &group.runs).any(|run| run.figure("false_failures_total") > Some(0.0)) {
        return Vec::new();
    }
    let bars = |(name, figure, severe): (&'static str, &str, bool)| {
        let of = |group: &Group<'_>| -> f64 { group.runs.iter().filter_map(|run| run.figure(figure)).sum() };
        let most = shown.iter().map(of).fold(1.0, f64::max);
        let row = |group: &Group<'_>| BarRow {
            mode: group.mode.to_owned(),
            value: format::value(of(group), Unit::Count),
            percent: of(group) / most * 100.0,
            severe,
        };
        Bars { name, rows: shown.iter().map(row).collect() }
    };
    kinds.into_iter().map(bars).collect()
}

/// Largest number of modes whose false failures are drawn.
const BARS_MAX: usize = 6;

fn median(range: Range, unit: Unit) -> String {
    let value = format::value(range.median, unit);
    if range.count > 1 && range.min < range.max {
        format!("{value} ({})", spread(range, unit))
    } else {
        value
    }
}

fn spread(range: Range, unit: Unit) -> String {
    format!("{} to {}", format::value(range.min, unit), format::value(range.max, unit))
}
