//! The charts of the page, with their titles, legends and captions.

use crate::report::chart::{Axis, Chart, ChartLine, Counts, Strip, Strips};
use crate::report::curves::{self, Curve};
use crate::report::format;
use crate::report::palette::{Colour, HEAT_MAX, SERIES_MAX};
use crate::report::summary::{Group, Summary};
use crate::scenario::Unit;
use crate::{Cause, Distribution, Report, Requests, Sample, Spread, Tally};
use serde::Serialize;
use std::time::Duration;

/// Largest number of points in a drawn distribution.
const POINTS_MAX: usize = 160;
/// Largest number of observers that get a strip.
const STRIPS_MAX: usize = 64;
/// An axis is logarithmic if the longest time exceeds the shortest by this factor.
const LOG_FROM: f64 = 30.0;
/// An axis is logarithmic if the largest amount exceeds the usual one by this factor.
const BURST_FROM: f64 = 40.0;

/// Charts under one heading.
#[derive(Serialize)]
pub(super) struct Section {
    heading: String,
    note: String,
    pub(super) charts: Vec<CaptionedChart>,
}

/// A chart with its title, legend and caption.
#[derive(Serialize)]
pub(super) struct CaptionedChart {
    title: String,
    svg: String,
    legend: Vec<LegendEntry>,
    caption: String,
}

#[derive(Serialize)]
struct LegendEntry {
    name: String,
    variable: String,
    dashed: bool,
    block: bool,
}

/// Time distributions over all runs of each mode.
pub(super) fn distributions(summary: &Summary<'_>) -> Section {
    let groups = &summary.groups[..summary.groups.len().min(SERIES_MAX)];
    let mut charts = Vec::new();
    if let [group] = groups {
        charts.extend(times(
            "Detection of crashes",
            &[
                ("first agent", Curve::DetectedFirst.over(reports(group))),
                ("each agent", Curve::Detected.over(reports(group))),
                ("all agents", Curve::DetectedFull.over(reports(group))),
            ],
            "Time from a crash until the first agent, each agent and the last agent show the node as failed. \
             Agents that never showed it are not drawn; the figures list them as never.",
        ));
        charts.extend(times(
            "Detection of silent nodes",
            &[
                ("first agent", Curve::SilencedFirst.over(reports(group))),
                ("all agents", Curve::SilencedFull.over(reports(group))),
            ],
            "Time from the pause or block of a process to the first and the last failure verdict before it \
             ended.",
        ));
        charts.extend(times(
            "Propagation of leaves",
            &[("each agent", Curve::Left.over(reports(group)))],
            "Time from the leave command of a node until each agent no longer shows it as live.",
        ));
    } else {
        for (title, curve) in [
            ("First detection of crashes", Curve::DetectedFirst),
            ("Full detection of crashes", Curve::DetectedFull),
            ("First detection of silent nodes", Curve::SilencedFirst),
            ("Full detection of silent nodes", Curve::SilencedFull),
            ("Propagation of leaves", Curve::Left),
        ] {
            let each: Vec<(String, Distribution)> =
                groups.iter().map(|g| (g.label(), curve.over(reports(g)))).collect();
            let lines: Vec<(&str, Distribution)> =
                each.iter().map(|(label, d)| (label.as_str(), d.clone())).collect();
            charts.extend(times(title, &lines, "One curve per mode, over all its runs."));
        }
    }
    charts.extend(propagation(groups));
    let seeds = groups.iter().map(|g| g.runs.len()).max().unwrap_or(0);
    let note = if seeds > 1 { "Over all runs." } else { "" };
    Section { heading: "Times".to_owned(), note: note.to_owned(), charts }
}

fn reports<'a>(group: &Group<'a>) -> impl Iterator<Item = &'a Report> + use<'a> {
    let reports: Vec<&Report> = group.runs.iter().filter_map(|run| run.whole()).collect();
    reports.into_iter()
}

/// Cumulative distributions in one chart; `None` if all are empty.
fn times(title: &str, curves: &[(&str, Distribution)], caption: &str) -> Option<CaptionedChart> {
    let all = || curves.iter().map(|(_, d)| d).filter(|d| !d.is_empty());
    let shortest = all().map(|d| d.quantile(0.0).as_secs_f64()).min_by(f64::total_cmp)?;
    let longest = all().map(|d| d.max().as_secs_f64()).max_by(f64::total_cmp)?;
    let log = longest > shortest * LOG_FROM && longest > 0.0;
    // Leave some space to the right of the last step.
    let ends = [shortest.max(1e-6), longest * if log { 1.0 } else { 1.08 }].into_iter();
    let x = if log { Axis::log_time("time", ends) } else { Axis::time("time", ends) };
    let lines = staircases(curves, x.end());
    let legend = lines.iter().map(key).collect();
    let chart = Chart { x, y: Axis::share("share of samples that took no longer"), lines, marks: Vec::new() };
    Some(CaptionedChart { title: title.to_owned(), svg: chart.draw(), legend, caption: caption.to_owned() })
}

/// Draws cumulative distributions as steps up to the `end` of the axis. Later curves are thinner, so that
/// overlapping curves can be distinguished.
fn staircases(curves: &[(&str, Distribution)], end: f64) -> Vec<ChartLine> {
    let filled = curves.iter().enumerate().filter(|(_, (_, d))| !d.is_empty());
    let width = |number: usize| if curves.len() == 1 { 2 } else { [4, 3, 2, 2, 1, 1][number.min(5)] };
    filled
        .map(|(number, (name, d))| ChartLine {
            name: format!(
                "{name}: median {} of {}",
                format::seconds(d.quantile(0.5).as_secs_f64()),
                format::value(d.len() as f64, Unit::Count)
            ),
            colour: Colour::Series(number),
            dashed: false,
            width: width(number),
            points: steps(d, end),
        })
        .collect()
}

fn steps(d: &Distribution, end: f64) -> Vec<(f64, f64)> {
    let mut points = Vec::new();
    let mut before = 0.0;
    for (time, share) in d.points(POINTS_MAX) {
        let x = time.as_secs_f64();
        points.extend([(x, before), (x, share)]);
        before = share;
    }
    points.push((end, before));
    points
}

/// Propagation of writes, compared with the logistic formula.
fn propagation(groups: &[Group<'_>]) -> Option<CaptionedChart> {
    let each: Vec<(String, Distribution)> =
        groups.iter().map(|g| (g.label(), Curve::Propagated.over(reports(g)))).collect();
    let lines: Vec<(&str, Distribution)> = each
        .iter()
        .map(|(label, d)| (if groups.len() > 1 { label.as_str() } else { "measured" }, d.clone()))
        .collect();
    let all = || lines.iter().map(|(_, d)| d).filter(|d| !d.is_empty());
    let shortest = all().map(|d| d.quantile(0.0).as_secs_f64()).min_by(f64::total_cmp)?;
    let longest = all().map(|d| d.max().as_secs_f64()).max_by(f64::total_cmp)?;
    let report = groups.iter().flat_map(reports).next()?;
    let (nodes, fanout, hop) = (report.traffic.len(), report.fanout, report.hop);
    let hops = curves::hops(nodes, fanout);
    let limit = f64::from(hops) * hop.as_secs_f64();
    let x = Axis::log_time("time since the write", [shortest.max(1e-5), longest, limit * 2.0].into_iter());
    let mut drawn = staircases(&lines, x.end());
    let mut points = curves::epidemic(nodes, fanout, hop, (limit * 4.0).min(x.end()), POINTS_MAX);
    points.push((x.end(), points.last().map_or(0.0, |p| p.1)));
    drawn.push(ChartLine {
        name: "logistic formula".to_owned(),
        colour: Colour::Ink,
        dashed: true,
        width: 2,
        points,
    });
    let mut legend: Vec<LegendEntry> = drawn.iter().map(key).collect();
    legend.push(LegendEntry {
        name: format!("log n limit: {hops} hops"),
        variable: Colour::Mark.variable(),
        dashed: true,
        block: false,
    });
    let y = Axis::share("share of agents that show the write");
    let chart = Chart { x, y, lines: drawn, marks: vec![limit] };
    let caption = format!(
        "Time from a write until each agent shows it. The dashed curve is the epidemic limit \
         1 / (1 + (n − 1)·e^(−βt)) for n = {nodes} with β = ln(1 + {fanout}) per mean one-way delay of {}: every \
         agent that has the write sends it to {fanout} others per hop, and no datagram is lost. The vertical line \
         is ⌈log{}(n)⌉ hops, the earliest time at which all agents could have it.",
        format::seconds(hop.as_secs_f64()),
        subscript(fanout + 1),
    );
    Some(CaptionedChart { title: "Propagation of writes".to_owned(), svg: chart.draw(), legend, caption })
}

fn subscript(number: usize) -> String {
    number.to_string().chars().filter_map(|c| char::from_u32(0x2080 + c.to_digit(10)?)).collect()
}

/// Charts over time, for the first run of the group that has a complete report.
pub(super) fn over_time(group: &Group<'_>, several: bool) -> Option<Section> {
    let report = reports(group).next()?;
    let samples = &report.samples;
    if samples.len() < 2 {
        return None;
    }
    let marks: Vec<f64> = report.faults_at.iter().map(Duration::as_secs_f64).collect();
    let marked = if marks.is_empty() { "" } else { " Dotted lines: faults begin or end." };
    let draw = Drawing { samples, marks };
    let mut charts: Vec<CaptionedChart> =
        draw.requests().into_iter().chain(draw.routes().into_iter().flatten()).collect();
    charts.extend([
        draw.states(),
        strips(report, &draw.marks),
        draw.spread(
            "Bytes sent per node",
            ("bytes per second", Counts::Bytes),
            |s| s.bytes_per_s,
            "Rates between two samples: mean, 99th percentile and maximum over all nodes.",
        ),
        draw.spread(
            "Datagrams sent per node",
            ("datagrams per second", Counts::Things),
            |s| s.datagrams_per_s,
            "Rates between two samples: mean, 99th percentile and maximum over all nodes.",
        ),
        draw.spread(
            "Changes waiting to be sent",
            ("changes in an agent's queue", Counts::Things),
            |s| s.rumours,
            "Changes that agents still have to send. The queue is bounded; anti-entropy delivers what it drops.",
        ),
        draw.one(
            "Outdated entries",
            "views of members and entries",
            |s| s.wrong as f64,
            Colour::Failed,
            "Number of members and entries that an agent shows differently from the expected state, over \
             all agents. At zero the cluster has converged.",
        ),
    ]);
    let heading = if several { format!("Over time: {}", group.label()) } else { "Over time".to_owned() };
    Some(Section {
        heading,
        note: format!("Seed {}, {} samples.{marked}", report.seed, samples.len()),
        charts,
    })
}

struct Drawing<'a> {
    samples: &'a [Sample],
    marks: Vec<f64>,
}

impl Drawing<'_> {
    fn times(&self) -> impl Iterator<Item = f64> + '_ {
        self.samples.iter().map(|s| s.at.since_start().as_secs_f64())
    }

    fn line(&self, name: &str, colour: Colour, value: impl Fn(&Sample) -> f64) -> ChartLine {
        let points = self.times().zip(self.samples.iter().map(value)).collect();
        ChartLine { name: name.to_owned(), colour, dashed: false, width: 2, points }
    }

    fn finish(&self, title: &str, y: Axis, lines: Vec<ChartLine>, caption: &str) -> CaptionedChart {
        let marks = self.marks.clone();
        let legend = if lines.len() > 1 { lines.iter().map(key).collect() } else { Vec::new() };
        let chart = Chart { x: Axis::time("virtual time", self.times()), y, lines, marks };
        CaptionedChart { title: title.to_owned(), svg: chart.draw(), legend, caption: caption.to_owned() }
    }

    /// The number of members in each state other than alive.
    fn states(&self) -> CaptionedChart {
        let mean = |count: fn(&Tally) -> usize| {
            move |s: &Sample| if s.agents == 0 { 0.0 } else { count(&s.total) as f64 / s.agents as f64 }
        };
        let lines = vec![
            self.line("suspect", Colour::Suspect, mean(|t| t.suspect)),
            self.line("failed", Colour::Failed, mean(|t| t.failed)),
            self.line("left", Colour::Left, mean(|t| t.left)),
        ];
        let values = lines.iter().flat_map(|l| l.points.iter().map(|p| p.1)).collect::<Vec<f64>>();
        let y = Axis::linear("members per agent, mean", Counts::Things, values.into_iter());
        let caption = "Members that are not shown as alive, averaged over all running agents.";
        self.finish("Members' states", y, lines, caption)
    }

    /// The share of requests that failed, by cause; `None` without callers.
    fn requests(&self) -> Option<CaptionedChart> {
        self.samples.iter().find(|sample| sample.requests.is_some())?;
        let share = |cause: Cause| {
            move |sample: &Sample| {
                let requests = sample.requests.unwrap_or_default();
                requests.of(cause) as f64 / Requests::all(&requests).max(1) as f64
            }
        };
        let lines = vec![
            self.line("no instance known", Colour::Series(3), share(Cause::NoInstance)),
            self.line("instance dead", Colour::Series(0), share(Cause::Dead)),
            self.line("overloaded", Colour::Series(1), share(Cause::Overloaded)),
            self.line("timed out", Colour::Series(2), share(Cause::TimedOut)),
        ];
        let caption = "Requests that failed for good between two samples, by the cause of the last try.";
        Some(self.finish("Failed requests", Axis::share("share of requests"), lines, caption))
    }

    /// Where requests went, and the load of the instances; `None` without callers.
    fn routes(&self) -> Option<[CaptionedChart; 2]> {
        self.samples.iter().find(|sample| sample.requests.is_some())?;
        let share = |tries: fn(&Requests) -> u64| {
            move |sample: &Sample| sample.requests.map_or(0.0, |all| all.share_of_tries(tries(&all)))
        };
        let lines = vec![
            self.line("to another zone", Colour::Series(0), share(|all| all.left_zone)),
            self.line("to a standby", Colour::Series(1), share(|all| all.to_standbys)),
        ];
        let routes = "Requests between two samples that left their zone, or went to a standby.";
        let load = "Requests that each instance got. The mean includes idle and failed instances.";
        Some([
            self.finish("Zones and standbys", Axis::share("share of requests"), lines, routes),
            self.spread(
                "Load of instances",
                ("requests per second", Counts::Things),
                |sample| sample.instance_load,
                load,
            ),
        ])
    }

    fn spread(
        &self,
        title: &str,
        (label, counts): (&str, Counts),
        spread: fn(&Sample) -> Spread,
        caption: &str,
    ) -> CaptionedChart {
        // The busiest node is often also the one at 99 %. Its curve is wider, so that it stays visible behind
        // the other.
        let most = self.line("maximum", Colour::Series(1), |s| spread(s).max);
        let lines = vec![
            ChartLine { width: 4, ..most },
            self.line("99 %", Colour::Series(3), |s| spread(s).p99),
            self.line("mean", Colour::Series(0), |s| spread(s).mean),
        ];
        let values = |number: usize| lines[number].points.iter().map(|p| p.1);
        let mut means: Vec<f64> = values(2).filter(|v| *v > 0.0).collect();
        means.sort_unstable_by(f64::total_cmp);
        let (usual, most) = (means.get(means.len() / 2).copied(), values(0).fold(0.0, f64::max));
        // On a linear axis a single burst would make all other values unreadable.
        let y = if usual.is_some_and(|usual| most > usual * BURST_FROM) {
            Axis::log(label, counts, values(0).chain(values(2)))
        } else {
            Axis::linear(label, counts, values(0))
        };
        self.finish(title, y, lines, caption)
    }

    fn one(
        &self,
        title: &str,
        label: &str,
        value: fn(&Sample) -> f64,
        colour: Colour,
        caption: &str,
    ) -> CaptionedChart {
        let line = self.line(title, colour, value);
        let values: Vec<f64> = line.points.iter().map(|p| p.1).collect();
        let y = Axis::linear(label, Counts::Things, values.into_iter());
        self.finish(title, y, vec![line], caption)
    }
}

/// Upper limits of the heat levels, as shares of suspect and failed members among those that an agent shows.
const HEAT: [(f64, &str); HEAT_MAX] = [
    (0.0, "all alive"),
    (0.01, "to 1 %"),
    (0.05, "to 5 %"),
    (0.2, "to 20 %"),
    (0.5, "to 50 %"),
    (1.0, "more"),
];

fn heat(view: Option<&Tally>) -> Colour {
    let Some(view) = view else { return Colour::Absent };
    let not_alive = view.suspect + view.failed;
    let share = not_alive as f64 / (not_alive + view.alive).max(1) as f64;
    Colour::Heat(HEAT.iter().position(|(up_to, _)| share <= *up_to).unwrap_or(HEAT_MAX - 1))
}

/// One strip per observer, coloured by the share of members that it shows as suspect or failed.
fn strips(report: &Report, marks: &[f64]) -> CaptionedChart {
    let count = report.observers.len();
    let shown = count.min(STRIPS_MAX);
    let rows = (0..shown).map(|row| {
        let number = row * count / shown;
        let mut cells: Vec<(f64, f64, Colour)> = Vec::new();
        for pair in report.samples.windows(2) {
            // A sample's state has developed since the previous sample, so it colours the time between them.
            let [from, to] = [&pair[0], &pair[1]].map(|s| s.at.since_start().as_secs_f64());
            let colour = heat(pair[1].views.get(number).and_then(Option::as_ref));
            match cells.last_mut() {
                Some(last) if last.2 == colour => last.1 = to,
                _ => cells.push((from, to, colour)),
            }
        }
        Strip { name: report.observers[number].to_string(), cells }
    });
    let strips = Strips {
        x: Axis::time("virtual time", report.samples.iter().map(|s| s.at.since_start().as_secs_f64())),
        label: "observer".to_owned(),
        rows: rows.collect(),
        marks: marks.to_vec(),
    };
    let block = |(number, (_, name)): (usize, &(f64, &str))| LegendEntry {
        name: (*name).to_owned(),
        variable: Colour::Heat(number).variable(),
        dashed: false,
        block: true,
    };
    let mut legend: Vec<LegendEntry> = HEAT.iter().enumerate().map(block).collect();
    legend.push(LegendEntry {
        name: "no agent runs".to_owned(),
        variable: Colour::Absent.variable(),
        dashed: false,
        block: true,
    });
    let which =
        if shown < count { format!(" {shown} of {count} observers, evenly chosen.") } else { String::new() };
    CaptionedChart {
        title: "What each observer shows".to_owned(),
        svg: strips.draw(),
        legend,
        caption: format!(
            "Share of the members that an observer shows as suspect or failed. Where the strips differ, the \
             observers disagree.{which}"
        ),
    }
}

fn key(line: &ChartLine) -> LegendEntry {
    LegendEntry {
        name: line.name.clone(),
        variable: line.colour.variable(),
        dashed: line.dashed,
        block: false,
    }
}
