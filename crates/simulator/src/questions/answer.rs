//! Turns the figures of a rehearsal into sentences.

use crate::Unit;
use crate::report::format::{seconds, value};
use std::time::Duration;

/// When the first fault of a rehearsal begins. Agents have measured round-trip times by then.
pub(super) const FAULT_AT: Duration = Duration::from_secs(10);
/// A remedy is advised if at most this share of the harm remains.
const REMAINING_MAX: f64 = 0.8;

/// Returns a figure of [`FIGURES`](crate::scenario::FIGURES) by its name, if it applies.
pub type FigureSource<'a> = &'a dyn Fn(&str) -> Option<f64>;

/// What a question is about.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Harm {
    /// The time for which calls fail when hosts are gone: for good, or for `lasts`.
    Outage {
        lasts: Option<Duration>,
    },
    FalseFailures,
    /// Instances that are withdrawn although they serve.
    Withdrawals,
    FailedCalls,
}

/// A question, applied to one cluster.
#[derive(Debug, Clone)]
pub struct Rehearsal {
    /// What happens, as a sentence without its full stop.
    pub(super) premise: String,
    /// The part of the file that a remedy shares.
    pub(super) head: String,
    pub(super) faults: String,
    pub(super) service: Option<String>,
    pub(super) harm: Harm,
    /// A sentence that follows from the description alone.
    pub(super) remark: String,
    pub(super) remedy: Option<Remedy>,
}

/// A change that may reduce the harm.
#[derive(Debug, Clone)]
pub struct Remedy {
    /// Such as `with profile = "fast"`.
    pub(super) change: String,
    /// A sentence about its cost.
    pub(super) price: String,
    pub(super) faults: String,
}

impl Rehearsal {
    /// The figures behind the answers.
    pub const FIGURES: [&str; 10] = [
        "requests",
        "requests_failed",
        "instances_gone_max",
        "instances_withdrawn",
        "detected_full_max",
        "members_falsely_failed",
        "false_failures_total",
        "converged_s",
        "bytes_per_node_s_mean",
        "bytes_peak_per_node_s_max",
    ];

    /// The text of the scenario file, without its `include`.
    pub fn file(&self) -> String {
        format!("{}{}", self.head, self.faults)
    }

    /// The same with the remedy; `None` if there is none, or if `figures` show no harm.
    pub fn remedy_file(&self, figures: FigureSource<'_>) -> Option<String> {
        let remedy = self.remedy.as_ref().filter(|_| self.harm(figures) > 0.0)?;
        Some(format!("{}{}", self.head, remedy.faults))
    }

    /// What happens, in a few sentences.
    pub fn answer(&self, figures: FigureSource<'_>) -> String {
        format!("{}. {} {}", self.premise, self.effects(figures), self.remark).trim_end().to_owned()
    }

    /// What the remedy achieves and costs; `None` if it achieves too little.
    pub fn advice(&self, before: FigureSource<'_>, after: FigureSource<'_>) -> Option<String> {
        let remedy = self.remedy.as_ref().filter(|_| self.harm(after) < self.harm(before) * REMAINING_MAX)?;
        Some(format!("Better {}: {} {}", remedy.change, self.effects(after), remedy.price))
    }

    fn harm(&self, figures: FigureSource<'_>) -> f64 {
        let failed = figures("requests_failed");
        match self.harm {
            Harm::Outage { .. } => failed.or_else(|| figures("detected_full_max")),
            Harm::FalseFailures => figures("members_falsely_failed"),
            Harm::Withdrawals => figures("instances_withdrawn").or_else(|| figures("members_falsely_failed")),
            Harm::FailedCalls => failed,
        }
        .unwrap_or_default()
    }

    fn effects(&self, figures: FigureSource<'_>) -> String {
        let time = |name: &str, text: &str, never: &str| {
            figures(name)
                .map(|it| if it.is_finite() { format!("{text} {}.", seconds(it)) } else { never.to_owned() })
        };
        let falsely_failed = figures("members_falsely_failed").map(|count| match count as u64 {
            0 => "No live host is marked failed.".to_owned(),
            1 => "1 live host is marked failed for a while.".to_owned(),
            count => format!("{count} live hosts are marked failed for a while."),
        });
        let agents = match self.harm {
            Harm::Outage { lasts: None } => time(
                "detected_full_max",
                "All agents show the failure after",
                "Some agent does not show the failure.",
            ),
            Harm::Outage { lasts: Some(_) } => time(
                "converged_s",
                "When the cut ends, all agents agree again after",
                "When the cut ends, the agents do not agree again within 30 s.",
            ),
            Harm::FalseFailures | Harm::Withdrawals => falsely_failed,
            Harm::FailedCalls => None,
        };
        let withdrawn = figures("instances_withdrawn")
            .filter(|it| *it > 0.0 && matches!(self.harm, Harm::Withdrawals | Harm::FalseFailures));
        let withdrawn =
            withdrawn.map(|count| format!("Agents withdraw a running instance {count:.0} times."));
        [self.calls(figures), agents, withdrawn].into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    fn calls(&self, figures: FigureSource<'_>) -> Option<String> {
        let (service, all, failed) =
            (self.service.as_ref()?, figures("requests")?, figures("requests_failed")?);
        if failed == 0.0 {
            return Some(format!("No call to {service} fails."));
        }
        let [all, rate, failed] =
            [all, roughly(all / figures("lasted_s")?), failed].map(|it| value(it, Unit::Count));
        let Harm::Outage { lasts } = self.harm else {
            return Some(format!("Of {all} calls to {service}, {failed} fail."));
        };
        let took = (figures("requests_failed_until")? - FAULT_AT.as_secs_f64()).max(0.0);
        let end = lasts.map_or(figures("lasted_s")? - FAULT_AT.as_secs_f64(), |lasts| lasts.as_secs_f64());
        let how_long =
            if took > end - 1.0 { "all the time".to_owned() } else { format!("for {}", seconds(took)) };
        Some(format!("Some calls to {service} fail {how_long}: {failed} in all, at {rate} calls a second."))
    }
}

/// Rounds to two significant digits.
fn roughly(number: f64) -> f64 {
    let step = 10_f64.powf(number.log10().floor() - 1.0);
    (number / step).round() * step
}
