//! The figures of a run by name. Expectations, tables and reports all use this one list.
//!
//! A figure is missing if it does not apply to a run, such as a detection time when nothing crashed. It is
//! infinite if the event did not happen, such as a crash that some agent never showed. Then no upper bound
//! holds, and no lower bound either.

use super::Report;
use crate::oracle::{DepartureKind, quantile_of};
use crate::{Cause, Departure, Distribution, Metrics, Requests, Spread};
use std::collections::BTreeSet;
use std::time::Duration;

/// The unit of a figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Time.
    Seconds,
    /// A number without a unit.
    Count,
    /// Events per second.
    PerSecond,
    /// Bytes per second.
    BytesPerSecond,
    /// Events per hour.
    PerHour,
    /// A fraction, 0 to 1.
    Share,
}

impl Unit {
    /// The unit's symbol; empty for counts and shares.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Seconds => "s",
            Self::Count | Self::Share => "",
            Self::PerSecond => "1/s",
            Self::BytesPerSecond => "B/s",
            Self::PerHour => "1/h",
        }
    }
}

/// One figure of one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figure {
    /// Its name, one of [`FIGURES`].
    pub name: &'static str,
    /// Its unit.
    pub unit: Unit,
    /// Its value; infinite if the event did not happen.
    pub value: f64,
}

/// The definition of a figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FigureKind {
    /// Its name in files, reports and tables.
    pub name: &'static str,
    /// Its unit.
    pub unit: Unit,
    /// A short description.
    pub about: &'static str,
}

const fn kind(name: &'static str, unit: Unit, about: &'static str) -> FigureKind {
    FigureKind { name, unit, about }
}

/// All figures, in the order of tables and reports.
pub const FIGURES: &[FigureKind] = &[
    kind("converged_s", Unit::Seconds, "from the last fault until every live agent shows the expected state"),
    kind("detected_first_p50", Unit::Seconds, "from a crash until the first agent shows it, median"),
    kind("detected_first_p99", Unit::Seconds, "from a crash until the first agent shows it, 99 %"),
    kind("detected_first_max", Unit::Seconds, "from a crash until the first agent shows it, maximum"),
    kind("detected_full_p50", Unit::Seconds, "from a crash until the last agent shows it, median"),
    kind("detected_full_p99", Unit::Seconds, "from a crash until the last agent shows it, 99 %"),
    kind("detected_full_max", Unit::Seconds, "from a crash until the last agent shows it, maximum"),
    kind("detected_p50", Unit::Seconds, "from a crash until each agent shows it, median"),
    kind("detected_p99", Unit::Seconds, "from a crash until each agent shows it, 99 %"),
    kind("detected_max", Unit::Seconds, "from a crash until each agent shows it, maximum"),
    kind(
        "silenced_first_p50",
        Unit::Seconds,
        "from a pause, block or clog until the first agent marks the node failed, median",
    ),
    kind(
        "silenced_first_p99",
        Unit::Seconds,
        "from a pause, block or clog until the first agent marks the node failed, 99 %",
    ),
    kind(
        "silenced_first_max",
        Unit::Seconds,
        "from a pause, block or clog until the first agent marks the node failed, maximum",
    ),
    kind(
        "silenced_full_p50",
        Unit::Seconds,
        "from a pause, block or clog until all agents mark the node failed, median",
    ),
    kind(
        "silenced_full_p99",
        Unit::Seconds,
        "from a pause, block or clog until all agents mark the node failed, 99 %",
    ),
    kind(
        "silenced_full_max",
        Unit::Seconds,
        "from a pause, block or clog until all agents mark the node failed, maximum",
    ),
    kind("silenced_failed", Unit::Share, "pauses, blocks and clogs that caused a failure verdict"),
    kind("propagated_p50", Unit::Seconds, "from a write until each agent shows it, median"),
    kind("propagated_p99", Unit::Seconds, "from a write until each agent shows it, 99 %"),
    kind("propagated_max", Unit::Seconds, "from a write until each agent shows it, maximum"),
    kind("left_p50", Unit::Seconds, "from a leave until each agent shows it, median"),
    kind("left_p99", Unit::Seconds, "from a leave until each agent shows it, 99 %"),
    kind("left_max", Unit::Seconds, "from a leave until each agent shows it, maximum"),
    kind(
        "false_failures_total",
        Unit::Count,
        "times that an agent marked a member failed although it was alive",
    ),
    kind(
        "members_falsely_failed",
        Unit::Count,
        "members that some agent marked failed although they were alive",
    ),
    kind("false_failures", Unit::Count, "false failures about nodes that had been reachable for a while"),
    kind("false_failures_at_healthy", Unit::Count, "false failures at healthy nodes about healthy nodes"),
    kind(
        "false_failures_about_healthy",
        Unit::Count,
        "false failures about healthy nodes: those that no fault affected",
    ),
    kind("false_failures_strict", Unit::Count, "the former name of false_failures_total"),
    kind("oscillations_max", Unit::Count, "changes of one node from failed to live at one agent, maximum"),
    kind("rejoins_per_node_hour", Unit::PerHour, "renewed identities per node"),
    kind("status_changes", Unit::Count, "status changes of members, over all agents"),
    kind("probes_unanswered", Unit::Share, "probes without a direct or indirect answer"),
    kind("members_alive_min", Unit::Count, "live members that a live agent shows at the end, minimum"),
    kind("wrong_views", Unit::Count, "views that differ from the expected state at the end"),
    kind("cluster_sizes_seen", Unit::Count, "different numbers of live members that agents showed"),
    kind("batches_max", Unit::Count, "changes of one agent's set of live members, maximum"),
    kind("bytes_per_node_s_mean", Unit::BytesPerSecond, "bytes sent per host, mean"),
    kind("bytes_per_node_s_p99", Unit::BytesPerSecond, "bytes sent per host, 99 %"),
    kind("bytes_per_node_s_max", Unit::BytesPerSecond, "bytes sent per host, maximum"),
    kind("bytes_received_per_node_s_mean", Unit::BytesPerSecond, "bytes received per host, mean"),
    kind("bytes_received_per_node_s_p99", Unit::BytesPerSecond, "bytes received per host, 99 %"),
    kind("bytes_received_per_node_s_max", Unit::BytesPerSecond, "bytes received per host, maximum"),
    kind("datagrams_per_node_s_mean", Unit::PerSecond, "datagrams sent per host, mean"),
    kind("datagrams_per_node_s_p99", Unit::PerSecond, "datagrams sent per host, 99 %"),
    kind("datagrams_per_node_s_max", Unit::PerSecond, "datagrams sent per host, maximum"),
    kind("datagrams_received_per_node_s_mean", Unit::PerSecond, "datagrams received per host, mean"),
    kind("datagrams_received_per_node_s_p99", Unit::PerSecond, "datagrams received per host, 99 %"),
    kind("datagrams_received_per_node_s_max", Unit::PerSecond, "datagrams received per host, maximum"),
    kind(
        "bytes_peak_per_node_s_max",
        Unit::BytesPerSecond,
        "bytes sent by one host between two samples, maximum",
    ),
    kind("queue_max", Unit::Count, "rumours that waited in one agent, maximum"),
    kind("datagrams_overflowed", Unit::Count, "datagrams dropped at a full socket buffer"),
    kind("datagrams_shed", Unit::Count, "datagrams dropped at a full outgoing line"),
    kind("refused_commands", Unit::Count, "commands of loads and operators that an agent refused"),
    kind("zone_bytes", Unit::Count, "bytes sent between zones"),
    kind("line_bytes", Unit::Count, "bytes sent between clusters"),
    kind(
        "linked_p50",
        Unit::Seconds,
        "from a registration until each reader in a linked cluster sees it, median",
    ),
    kind(
        "linked_p99",
        Unit::Seconds,
        "from a registration until each reader in a linked cluster sees it, 99 %",
    ),
    kind(
        "linked_max",
        Unit::Seconds,
        "from a registration until each reader in a linked cluster sees it, maximum",
    ),
    kind("requests", Unit::Count, "requests of all callers"),
    kind("requests_failed", Unit::Count, "requests that failed, with all their retries"),
    kind("requests_failed_share", Unit::Share, "share of requests that failed"),
    kind("requests_failed_peak", Unit::Share, "share of requests that failed between two samples, most"),
    kind("requests_failed_at_end", Unit::Share, "share of requests that failed in the last tenth of the run"),
    kind("requests_no_instance", Unit::Count, "failed requests: no usable instance was known"),
    kind("requests_dead", Unit::Count, "failed requests: the instance did not run"),
    kind("requests_overloaded", Unit::Count, "failed requests: the instance refused them, too many waited"),
    kind("requests_timed_out", Unit::Count, "failed requests: no answer came in time"),
    kind("requests_retried", Unit::Count, "tries after the first, of all requests"),
    kind("requests_failed_until", Unit::Seconds, "from the start until the last try that failed"),
    kind("requests_left_zone", Unit::Share, "share of tries that went to another zone"),
    kind("requests_to_standbys", Unit::Share, "share of tries that went to a standby"),
    kind(
        "instance_load_max",
        Unit::Count,
        "requests of the most loaded instance, over the mean of its service",
    ),
    kind("requests_behind_caches", Unit::Count, "requests that went to the database behind a cache"),
    kind(
        "instances_withdrawn",
        Unit::Count,
        "times that an agent with callers withdrew an instance that served",
    ),
    kind(
        "instances_given_out_min",
        Unit::Share,
        "share of a service's serving instances that an agent with callers gave out, minimum",
    ),
    kind(
        "instances_gone_p50",
        Unit::Seconds,
        "from the end of a program until no agent gives it out, median",
    ),
    kind("instances_gone_p99", Unit::Seconds, "from the end of a program until no agent gives it out, 99 %"),
    kind(
        "instances_gone_max",
        Unit::Seconds,
        "from the end of a program until no agent gives it out, maximum",
    ),
    kind("lasted_s", Unit::Seconds, "virtual time"),
    kind("steps", Unit::Count, "events in the trace"),
];

impl FigureKind {
    /// Finds a figure by its name.
    pub fn named(name: &str) -> Option<&'static Self> {
        FIGURES.iter().find(|f| f.name == name)
    }

    /// Whether only JSON and expectations have this figure, because `false_failures_total` replaces it.
    pub fn is_former(&self) -> bool {
        matches!(self.name, "false_failures" | "false_failures_strict")
    }
}

impl Report {
    /// The figures of this run, in the order of [`FIGURES`].
    pub fn figures(&self) -> Vec<Figure> {
        let mut list = List(Vec::new());
        self.list_times(&mut list);
        self.list_verdicts(&mut list);
        self.list_traffic(&mut list);
        self.list_requests(&mut list);
        let by_name = |kind: &FigureKind| {
            let (_, value) = list.0.iter().find(|(name, _)| name == kind.name)?;
            Some(Figure { name: kind.name, unit: kind.unit, value: *value })
        };
        FIGURES.iter().filter_map(by_name).collect()
    }

    /// One figure of this run; `None` if it does not apply.
    pub fn figure(&self, name: &str) -> Option<f64> {
        self.figures().into_iter().find(|f| f.name == name).map(|f| f.value)
    }

    fn list_times(&self, list: &mut List) {
        let m = &self.metrics;
        let converged = self.converged.as_ref().ok().filter(|_| self.linked.missing() == 0);
        list.add("converged_s", converged.map_or(f64::INFINITY, Duration::as_secs_f64));
        list.add("lasted_s", self.lasted.as_secs_f64());
        list.add("steps", self.steps as f64);
        list.quantiles("detected_first", times(m, DepartureKind::Crashed, Departure::first));
        list.quantiles("detected_full", times(m, DepartureKind::Crashed, Departure::full));
        list.latencies("detected", &each_observer(m, DepartureKind::Crashed));
        list.latencies("left", &each_observer(m, DepartureKind::Left));
        list.latencies("propagated", &m.propagation);
        let silenced = times(m, DepartureKind::Silenced, Departure::first);
        if !silenced.is_empty() {
            let failed = silenced.iter().filter(|time| time.is_finite()).count();
            list.add("silenced_failed", failed as f64 / silenced.len() as f64);
        }
        list.quantiles("silenced_first", silences(m, Departure::first));
        list.quantiles("silenced_full", silences(m, Departure::full));
    }

    fn list_verdicts(&self, list: &mut List) {
        let m = &self.metrics;
        let node_hours = self.traffic.len().max(1) as f64 * self.lasted.as_secs_f64().max(1e-9) / 3_600.0;
        let subjects: BTreeSet<_> = m.verdicts.iter().map(|verdict| verdict.subject).collect();
        list.add("false_failures_total", m.verdicts.len() as f64);
        list.add("members_falsely_failed", subjects.len() as f64);
        list.add("false_failures", m.false_failures.len() as f64);
        list.add("false_failures_at_healthy", m.at_healthy().count() as f64);
        list.add("false_failures_about_healthy", m.about_healthy().count() as f64);
        list.add("false_failures_strict", m.verdicts.len() as f64);
        list.add("oscillations_max", m.oscillations.values().max().copied().unwrap_or(0).into());
        list.add("rejoins_per_node_hour", self.rejoins as f64 / node_hours);
        list.add("status_changes", m.status_changes as f64);
        if self.probes_sent > 0 {
            list.add("probes_unanswered", self.probes_unanswered as f64 / self.probes_sent as f64);
        }
        if let Some(fewest) = self.members_alive_min {
            list.add("members_alive_min", fewest as f64);
        }
        list.add("wrong_views", self.wrong_views as f64);
        list.add("cluster_sizes_seen", m.sizes_seen.len() as f64);
        list.add("batches_max", m.batches.values().max().copied().unwrap_or(0) as f64);
    }

    fn list_traffic(&self, list: &mut List) {
        list.spread("bytes_per_node_s", self.sent.bytes_per_s);
        list.spread("bytes_received_per_node_s", self.received.bytes_per_s);
        list.spread("datagrams_per_node_s", self.sent.datagrams_per_s);
        list.spread("datagrams_received_per_node_s", self.received.datagrams_per_s);
        let peak = self.samples.iter().map(|s| s.bytes_per_s.max).fold(0.0, f64::max);
        // The first sample is taken at the start, and covers no time.
        if self.samples.len() > 1 {
            list.add("bytes_peak_per_node_s_max", peak);
        }
        list.add("queue_max", self.queue_max as f64);
        let sum = |count: fn(&crate::Traffic) -> u64| self.traffic.iter().map(count).sum::<u64>() as f64;
        list.add("datagrams_overflowed", sum(|t| t.datagrams_overflowed));
        list.add("datagrams_shed", sum(|t| t.datagrams_shed));
        list.add("refused_commands", self.refused_commands as f64);
        if self.zone_bytes > 0 {
            list.add("zone_bytes", self.zone_bytes as f64);
        }
        if self.line_bytes > 0 {
            list.add("line_bytes", self.line_bytes as f64);
        }
        list.latencies("linked", &self.linked);
    }

    fn list_requests(&self, list: &mut List) {
        let Some(all) = self.requests else { return };
        list.add("requests", all.all() as f64);
        if all.all() == 0 {
            return;
        }
        let sum = |sum: Requests, (_, more): &(Duration, Requests)| sum.with(more);
        let sampled = self.samples.iter().filter_map(|it| Some((it.at.since_start(), it.requests?)));
        let mut intervals: Vec<_> = sampled.collect();
        intervals.push((self.lasted, all.since(&intervals.iter().fold(Requests::default(), sum))));
        let late = intervals.iter().filter(|(end, _)| *end > self.lasted.mul_f64(0.9));
        let late = late.fold(Requests::default(), sum);
        list.add("requests_failed", all.failed() as f64);
        list.add("requests_failed_share", all.failed_share());
        list.add("requests_failed_peak", intervals.iter().map(|(_, r)| r.failed_share()).fold(0.0, f64::max));
        if late.all() > 0 {
            list.add("requests_failed_at_end", late.failed_share());
        }
        for cause in Cause::ALL {
            list.add(&format!("requests_{}", cause.as_str()), all.of(cause) as f64);
        }
        list.add("requests_retried", all.retried as f64);
        list.add("requests_failed_until", self.requests_failed_until.as_secs_f64());
        list.add("requests_behind_caches", all.behind as f64);
        // The remaining metrics are about the instances that agents returned.
        if self.instance_load_max == 0.0 {
            return;
        }
        list.add("requests_left_zone", all.share_of_tries(all.left_zone));
        list.add("requests_to_standbys", all.share_of_tries(all.to_standbys));
        list.add("instance_load_max", self.instance_load_max);
        let Some(withdrawals) = &self.withdrawals else { return };
        list.add("instances_withdrawn", withdrawals.serving as f64);
        list.add("instances_given_out_min", withdrawals.given_out_min);
        let gone = withdrawals.gone_after.iter();
        let gone = gone.map(|after| after.map_or(f64::INFINITY, |after| after.as_secs_f64()));
        list.quantiles("instances_gone", gone.collect());
    }
}

/// Figures by name, in any order.
struct List(Vec<(String, f64)>);

impl List {
    fn add(&mut self, name: &str, value: f64) {
        debug_assert!(FigureKind::named(name).is_some(), "{name} is not listed");
        self.0.push((name.to_owned(), value));
    }

    /// Adds the median, the 99th percentile and the maximum of these times, if there are any.
    fn quantiles(&mut self, stem: &str, mut times: Vec<f64>) {
        times.sort_unstable_by(f64::total_cmp);
        let Some(&max) = times.last() else { return };
        self.add(&format!("{stem}_p50"), quantile_of(&times, 0.5));
        self.add(&format!("{stem}_p99"), quantile_of(&times, 0.99));
        self.add(&format!("{stem}_max"), max);
    }

    /// Like [`Self::quantiles`], with missing events as infinite.
    fn latencies(&mut self, stem: &str, times: &Distribution) {
        for (suffix, share) in [("p50", 0.5), ("p99", 0.99), ("max", 1.0)] {
            if let Some(seconds) = times.seconds_at(share) {
                self.add(&format!("{stem}_{suffix}"), seconds);
            }
        }
    }

    fn spread(&mut self, stem: &str, spread: Spread) {
        self.add(&format!("{stem}_mean"), spread.mean);
        self.add(&format!("{stem}_p99"), spread.p99);
        self.add(&format!("{stem}_max"), spread.max);
    }
}

/// One time per departure that had observers; infinite if the event did not happen.
fn times(m: &Metrics, kind: DepartureKind, time: impl Fn(&Departure) -> Option<Duration>) -> Vec<f64> {
    let seen = m.departures.iter().filter(|d| d.kind == kind && d.observers > 0);
    seen.map(|d| time(d).map_or(f64::INFINITY, |t| t.as_secs_f64())).collect()
}

/// One time per silenced node that was marked failed.
///
/// A node that resumed first is not a missed detection, unless it was silent for longer than the slowest
/// detection took. Then it counts with the length of its silence, the least that its detection needed.
fn silences(m: &Metrics, time: impl Fn(&Departure) -> Option<Duration>) -> Vec<f64> {
    let all = || m.departures.iter().filter(|d| d.kind == DepartureKind::Silenced && d.observers > 0);
    let Some(slowest) = all().filter_map(&time).max() else { return Vec::new() };
    let outlasted = |d: &Departure| Some(d.known_after.abandoned_after()).filter(|it| *it > slowest);
    all().filter_map(|d| time(d).or_else(|| outlasted(d))).map(|it| it.as_secs_f64()).collect()
}

/// One sample per departure and observer; missing for observers that never showed it.
pub(super) fn each_observer(m: &Metrics, kind: DepartureKind) -> Distribution {
    let mut all = Distribution::default();
    for d in m.departures.iter().filter(|d| d.kind == kind) {
        all.merge(&d.known_after);
        all.add_missing(d.observers.saturating_sub(d.known_after.len()));
    }
    all
}
