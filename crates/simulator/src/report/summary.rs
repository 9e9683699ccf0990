//! Statistics of each figure over several runs, grouped by mode and parameters.

use super::{Outcome, Run};
use crate::oracle::quantile_of;
use crate::scenario::{FIGURES, FigureKind};
use std::collections::BTreeMap;

/// Statistics of one figure over several runs. Runs to which it does not apply are left out.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Range {
    /// Number of runs to which the figure applies.
    pub count: usize,
    /// Smallest.
    pub min: f64,
    /// Median.
    pub median: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// Largest; infinite if the event did not happen in some run.
    pub max: f64,
    /// Sum over the runs.
    pub sum: f64,
}

impl Range {
    fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_unstable_by(f64::total_cmp);
        let (min, max) = (*values.first()?, *values.last()?);
        Some(Self {
            count: values.len(),
            min,
            median: quantile_of(&values, 0.5),
            p99: quantile_of(&values, 0.99),
            max,
            sum: values.iter().sum(),
        })
    }
}

/// All runs with the same mode and parameters.
#[derive(Debug, Clone)]
pub struct Group<'a> {
    /// The mode.
    pub mode: &'a str,
    /// The parameters.
    pub parameters: &'a BTreeMap<String, String>,
    /// The runs.
    pub runs: Vec<&'a Run>,
    /// Figures that apply to at least one run, in the order of [`FIGURES`].
    pub figures: Vec<(&'static FigureKind, Range)>,
}

impl Group<'_> {
    /// A short label with mode and parameters.
    pub fn label(&self) -> String {
        let mut label = self.mode.to_owned();
        for (name, value) in self.parameters {
            label.push_str(&format!(" {name}={value}"));
        }
        label
    }

    /// The statistics of one figure, if it applies to any run.
    pub fn figure(&self, name: &str) -> Option<Range> {
        self.figures.iter().find(|(kind, _)| kind.name == name).map(|(_, range)| *range)
    }

    /// The value for comparisons between groups. False failures are rare and come in bursts, so their value
    /// is the mean over the runs. For all other figures it is the median.
    pub fn compared(&self, name: &str) -> Option<f64> {
        let range = self.figure(name)?;
        Some(if name.starts_with("false_failures") { range.sum / range.count as f64 } else { range.median })
    }

    /// Number of failed runs.
    pub fn failed(&self) -> usize {
        self.runs.iter().filter(|run| !run.is_ok()).count()
    }
}

/// All groups of an outcome.
#[derive(Debug, Clone)]
pub struct Summary<'a> {
    /// The groups in order of their first run.
    pub groups: Vec<Group<'a>>,
    /// The mode that others are compared with.
    pub baseline: &'a str,
}

/// The parameters of groups that are formed by mode alone.
static NO_PARAMETERS: BTreeMap<String, String> = BTreeMap::new();

impl<'a> Summary<'a> {
    /// Groups the runs by mode and parameters.
    pub fn of(outcome: &'a Outcome) -> Self {
        Self::grouped(outcome, |run| &run.parameters)
    }

    /// Groups the runs by mode alone, over all points of a grid.
    pub(crate) fn by_mode(outcome: &'a Outcome) -> Self {
        Self::grouped(outcome, |_| &NO_PARAMETERS)
    }

    fn grouped(outcome: &'a Outcome, by: impl Fn(&'a Run) -> &'a BTreeMap<String, String>) -> Self {
        let mut groups: Vec<Group<'a>> = Vec::new();
        let mut places: BTreeMap<(&str, &BTreeMap<String, String>), usize> = BTreeMap::new();
        for run in &outcome.runs {
            let parameters = by(run);
            let place = *places.entry((&run.mode, parameters)).or_insert_with(|| {
                groups.push(Group { mode: &run.mode, parameters, runs: Vec::new(), figures: Vec::new() });
                groups.len() - 1
            });
            groups[place].runs.push(run);
        }
        for group in &mut groups {
            let mut values: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
            for measured in group.runs.iter().filter_map(|run| run.report.as_ref().ok()) {
                for figure in &measured.figures {
                    values.entry(figure.name).or_default().push(figure.value);
                }
            }
            let range = |kind: &'static FigureKind| Some((kind, Range::of(values.remove(kind.name)?)?));
            group.figures = FIGURES.iter().filter_map(range).collect();
        }
        let named = groups.iter().find(|g| g.mode == outcome.baseline).map(|g| g.mode);
        let baseline = named.or_else(|| groups.first().map(|g| g.mode)).unwrap_or_default();
        Self { groups, baseline }
    }

    /// The group with the same parameters in the baseline mode; `None` if `group` is itself in the baseline
    /// mode.
    pub(crate) fn baseline_of(&self, group: &Group<'_>) -> Option<&Group<'a>> {
        if group.mode == self.baseline {
            return None;
        }
        self.groups.iter().find(|g| g.mode == self.baseline && g.parameters == group.parameters)
    }

    /// The ratio of a figure to that of the baseline; see [`Group::compared`].
    pub fn ratio(&self, group: &Group<'_>, figure: &str) -> Option<f64> {
        let ratio = group.compared(figure)? / self.baseline_of(group)?.compared(figure)?;
        ratio.is_finite().then_some(ratio)
    }
}
