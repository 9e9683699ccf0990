//! Expectations about the result of a run.

use super::figures::each_observer;
use super::{Bound, FigureKind, Report, Scenario};
use crate::{DepartureKind, Distribution};
use std::time::Duration;

/// A condition that a run has to meet.
///
/// An expectation that checks nothing fails: one about events that the run did not have, and one that no run
/// of the scenario could violate. An event that never happened meets no bound on its time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Expectation {
    /// Every live agent shows the expected state at most this long after the last fault ended.
    ConvergedWithin(Duration),
    /// At most this many failure verdicts about healthy nodes.
    FalseFailuresAtMost(usize),
    /// This share of all observers showed a crashed node as failed within this time.
    DetectedWithin {
        /// Above 0, and at most 1.
        share: f64,
        /// Longest time.
        within: Duration,
    },
    /// This share of all observers showed that a node had left within this time.
    LeftWithin {
        /// Above 0, and at most 1.
        share: f64,
        /// Longest time.
        within: Duration,
    },
    /// This share of all agents showed a changed entry within this time.
    PropagatedWithin {
        /// Above 0, and at most 1.
        share: f64,
        /// Longest time.
        within: Duration,
    },
    /// Fewer renewed identities than this, per node and hour.
    RejoinsPerNodeHourBelow(f64),
    /// Fewer bytes sent than this, per node and second, over the whole run.
    BytesPerNodePerSecondBelow(f64),
    /// A figure meets a bound. The expectation fails if the figure does not apply to the run.
    Figure {
        /// Its name, one of [`FIGURES`](super::FIGURES).
        name: &'static str,
        /// How the figure compares with `value`.
        relation: Relation,
        /// The bound, in the figure's unit.
        value: f64,
    },
}

/// How a value compares with its bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// `<`
    Below,
    /// `<=`
    AtMost,
    /// `>`
    Above,
    /// `>=`
    AtLeast,
    /// `=`
    Exactly,
}

impl Relation {
    pub(super) fn holds(self, is: f64, bound: f64) -> bool {
        match self {
            Self::Below => is < bound,
            Self::AtMost => is <= bound,
            Self::Above => is > bound,
            Self::AtLeast => is >= bound,
            Self::Exactly => (is - bound).abs() <= f64::EPSILON * bound.abs(),
        }
    }

    /// Its description in error messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Below => "less than",
            Self::AtMost => "at most",
            Self::Above => "more than",
            Self::AtLeast => "at least",
            Self::Exactly => "exactly",
        }
    }
}

impl Expectation {
    pub(super) const fn patience(&self) -> Option<Duration> {
        match self {
            Self::ConvergedWithin(within) => Some(*within),
            Self::FalseFailuresAtMost(_)
            | Self::DetectedWithin { .. }
            | Self::LeftWithin { .. }
            | Self::PropagatedWithin { .. }
            | Self::RejoinsPerNodeHourBelow(_)
            | Self::BytesPerNodePerSecondBelow(_)
            | Self::Figure { .. } => None,
        }
    }

    /// The expectation as a bound on a metric, if it is one.
    pub(crate) fn bound(&self) -> Option<(&'static str, Bound)> {
        Some(match *self {
            Self::ConvergedWithin(within) => ("converged_s", (Relation::AtMost, within.as_secs_f64())),
            Self::FalseFailuresAtMost(count) => ("false_failures", (Relation::AtMost, count as f64)),
            Self::RejoinsPerNodeHourBelow(rate) => ("rejoins_per_node_hour", (Relation::Below, rate)),
            Self::BytesPerNodePerSecondBelow(rate) => ("bytes_per_node_s_mean", (Relation::Below, rate)),
            Self::Figure { name, relation, value } => (name, (relation, value)),
            Self::DetectedWithin { .. } | Self::LeftWithin { .. } | Self::PropagatedWithin { .. } => {
                return None;
            }
        })
    }

    /// Fails if the expectation is a bound that says nothing about the run.
    fn check_bound(&self, scenario: &Scenario, report: &Report) -> Result<(), String> {
        let Some((name, (_, value))) = self.bound() else { return Ok(()) };
        let figure =
            FigureKind::named(name).ok_or_else(|| format!("{name}: expected a name from FIGURES"))?;
        if !value.is_finite() {
            return Err(format!("the bound on {name} is {value}: expected a finite number"));
        }
        if matches!(name, "converged_s" | "wrong_views") && report.members_alive_min.is_none() {
            return Err(format!("{name} compares no views: no agent is live at the end"));
        }
        let cause = scenario.why_always_met(figure, &bounds_on(name, &scenario.expectations));
        cause.map_or(Ok(()), |cause| Err(format!("the bound on {name} cannot fail: {cause}")))
    }

    fn judge(&self, report: &Report) -> Result<(), String> {
        let below = |what, is: f64, want: f64| {
            (is < want).then_some(()).ok_or_else(|| format!("{what}: {is:.3}: expected less than {want:.3}"))
        };
        let nodes = report.traffic.len().max(1) as f64;
        let seconds = report.lasted.as_secs_f64().max(1e-9);
        let metrics = &report.metrics;
        match *self {
            Self::ConvergedWithin(want) => match &report.converged {
                Ok(_) if report.linked.missing() > 0 => {
                    Err(format!("no convergence: {}", why_never("converged_s", report)))
                }
                Ok(took) if *took <= want => Ok(()),
                Ok(took) => Err(format!("convergence took {took:?}: expected {want:?}")),
                Err(difference) => Err(format!("no convergence: {difference}")),
            },
            Self::FalseFailuresAtMost(want) => {
                let failures = &metrics.false_failures;
                let first = failures.first();
                (failures.len() <= want).then_some(()).ok_or_else(|| {
                    format!("{} false failures (first: {first:?}): expected {want}", failures.len())
                })
            }
            Self::DetectedWithin { share, within } => {
                judge_latency("detected", &each_observer(metrics, DepartureKind::Crashed), share, within)
            }
            Self::LeftWithin { share, within } => {
                judge_latency("left", &each_observer(metrics, DepartureKind::Left), share, within)
            }
            Self::PropagatedWithin { share, within } => {
                judge_latency("propagated", &metrics.propagation, share, within)
            }
            Self::RejoinsPerNodeHourBelow(want) => {
                below("rejoins per node and hour", report.rejoins as f64 / nodes / (seconds / 3_600.0), want)
            }
            Self::BytesPerNodePerSecondBelow(want) => {
                let bytes: u64 = report.traffic.iter().map(|t| t.bytes_sent).sum();
                below("bytes sent per node and second", bytes as f64 / nodes / seconds, want)
            }
            Self::Figure { name, relation, value } => {
                let found = match report.figure(name) {
                    None => format!("does not apply to this run ({})", why_missing(name)),
                    Some(is) if is.is_infinite() => format!("is never reached ({})", why_never(name, report)),
                    Some(is) if relation.holds(is, value) => return Ok(()),
                    Some(is) => format!("is {}", (is * 1e6).round() / 1e6),
                };
                Err(format!("{name} {found}: expected {} {value}", relation.as_str()))
            }
        }
    }
}

/// Describes each expectation of the scenario that the run did not meet, or that checks nothing.
pub(super) fn unmet(scenario: &Scenario, report: &Report) -> Vec<String> {
    let judge = |it: &Expectation| it.check_bound(scenario, report).and_then(|()| it.judge(report)).err();
    let mut failures: Vec<String> = scenario.expectations.iter().filter_map(judge).collect();
    failures.dedup();
    failures
}

/// The bounds that these expectations put on one metric.
pub(crate) fn bounds_on(name: &str, expectations: &[Expectation]) -> Vec<Bound> {
    let bounds = expectations.iter().filter_map(Expectation::bound);
    bounds.filter(|(of, _)| *of == name).map(|(_, bound)| bound).collect()
}

/// `stem` is the common part of the names of the metrics that `times` gives.
fn judge_latency(stem: &str, times: &Distribution, share: f64, want: Duration) -> Result<(), String> {
    if !(share > 0.0 && share <= 1.0) {
        return Err(format!("{stem} within {want:?}: the share is {share}: expected above 0 and at most 1"));
    }
    let found = match times.seconds_at(share) {
        None => why_missing(stem).to_owned(),
        Some(took) if took <= want.as_secs_f64() => return Ok(()),
        Some(took) if took.is_finite() => format!("took {:?}", Duration::from_secs_f64(took)),
        Some(_) => never_arrived(times),
    };
    Err(format!("{stem}: {found}: expected {:.1} % within {want:?}", share * 100.0))
}

fn never_arrived(times: &Distribution) -> String {
    format!("{} of {} updates never arrived", times.missing(), times.missing() + times.len())
}

/// Why a time is infinite.
fn why_never(name: &str, report: &Report) -> String {
    match (name.split('_').next(), &report.converged) {
        (Some("converged"), Err(difference)) => difference.to_string(),
        (Some("converged"), Ok(_)) => format!("{} in a linked cluster", never_arrived(&report.linked)),
        (Some("propagated"), _) => never_arrived(&report.metrics.propagation),
        (Some("linked"), _) => never_arrived(&report.linked),
        (Some("instances"), _) => "an agent still returns an instance whose program has ended".to_owned(),
        _ => "some agent never showed it".to_owned(),
    }
}

/// Why a run lacks a metric.
fn why_missing(name: &str) -> &'static str {
    const CAUSES: [(&str, &str); 15] = [
        ("detected", "no agent crashed while another one watched"),
        ("left", "no agent left while another one watched"),
        ("silenced_failed", "no agent was paused, blocked or clogged"),
        ("silenced", "no paused, blocked or clogged agent was marked failed"),
        ("propagated", "nothing was written while another agent ran"),
        ("linked", "nothing was registered that a linked cluster reads; loads register service0 to service4"),
        ("zone_bytes", "nothing was sent between hosts with different `region` or `zone` tags"),
        ("line_bytes", "nothing was sent between clusters"),
        ("probes", "no probe was sent"),
        ("members", "no agent is live at the end"),
        ("bytes_peak", "sample_every is longer than the run"),
        ("requests_failed_at_end", "no request ended in the last tenth of the run"),
        ("requests", "no caller's request reached an instance"),
        ("instances_gone", "no agent with callers withdrew a program that had ended"),
        ("instance", "no caller's request reached an instance"),
    ];
    CAUSES
        .iter()
        .find(|(prefix, _)| name.starts_with(prefix))
        .map_or("it was not measured", |(_, cause)| cause)
}
