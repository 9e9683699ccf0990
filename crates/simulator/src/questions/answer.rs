//! Turns the figures of a rehearsal into sentences.
//!
//! Runs differ in which hosts are hit and when, so a median can hide an outage that every fifth run has. Each sentence
//! therefore gives the typical and the worst run, and denies something only if no run saw it.

use crate::Unit;
use crate::report::format::{seconds, value};
use std::cmp::Ordering;
use std::time::Duration;

/// When the first fault of a rehearsal begins. Agents have measured round-trip times by then.
pub(super) const FAULT_AT: Duration = Duration::from_secs(10);
/// A remedy is advised if at most this share of the harm remains.
const REMAINING_MAX: f64 = 0.8;
/// A remedy is not advised if it raises one of these figures, whatever else it achieves.
const SIDE_EFFECTS: [(&str, &str); 2] =
    [("requests_failed", "more calls fail"), ("members_falsely_failed", "more live hosts are marked failed")];
/// Traffic is part of a remedy's price if it grows by more than this factor.
const TRAFFIC_NOTED: f64 = 1.1;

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
    /// The services whose calls are counted, in words.
    pub(super) called: Option<String>,
    /// Calls a second.
    pub(super) rate: f64,
    /// A sentence about calls that the description does not have.
    pub(super) assumption: String,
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

    /// The same with the remedy; `None` if there is none, or if none of the `runs` shows harm.
    pub fn remedy_file(&self, runs: &[FigureSource<'_>]) -> Option<String> {
        let remedy = self.remedy.as_ref().filter(|_| runs.iter().any(|run| self.harm(run) > 0.0))?;
        Some(format!("{}{}", self.head, remedy.faults))
    }

    /// What happens in the typical and in the worst of several runs.
    pub fn answer(&self, runs: &[FigureSource<'_>]) -> String {
        let sentences = [&format!("{}.", self.premise), &self.effects(runs), &self.remark, &self.assumption];
        Vec::from_iter(sentences.into_iter().filter(|it| !it.is_empty()).map(String::as_str)).join(" ")
    }

    /// What the remedy achieves and costs, given the same seeds without and with it. The error says why the remedy is not
    /// advised. `None` if the question has no remedy.
    pub fn advice(
        &self,
        before: &[FigureSource<'_>],
        after: &[FigureSource<'_>],
    ) -> Option<Result<String, String>> {
        let Remedy { change, price, .. } = self.remedy.as_ref()?;
        if let Some(objection) = self.objection(before, after) {
            return Some(Err(format!("Not advised: {change}, {objection}.")));
        }
        let traffic = |runs| RunRange::of(runs, "bytes_per_node_s_mean").map(|it| it.typical);
        let traffic =
            traffic(before).zip(traffic(after)).filter(|(before, after)| *after > before * TRAFFIC_NOTED);
        let traffic = traffic.map(|rates| {
            let [before, after] = <[f64; 2]>::from(rates).map(|it| value(it, Unit::BytesPerSecond));
            format!("Each host sends {after} instead of {before}. ")
        });
        let (effects, traffic) = (self.effects(after), traffic.unwrap_or_default());
        Some(Ok(format!("Better {change}: {effects} The price: {traffic}{price}")))
    }

    /// Why the runs with the remedy are not clearly better.
    fn objection(&self, before: &[FigureSource<'_>], after: &[FigureSource<'_>]) -> Option<String> {
        for (name, what) in SIDE_EFFECTS {
            let Some((old, new)) = RunRange::of(before, name).zip(RunRange::of(after, name)) else {
                continue;
            };
            let worse = [("in a typical run", old.typical, new.typical), ("over all runs", old.sum, new.sum)];
            if let Some((when, old, new)) = worse.into_iter().find(|(_, old, new)| new > old) {
                let [old, new] = [old, new].map(|it| value(it, Unit::Count));
                let when = if before.len() > 1 { format!(" {when}") } else { String::new() };
                return Some(format!("{what}{when}: {new} instead of {old}"));
            }
        }
        let [old, new] =
            [before, after].map(|runs| runs.iter().map(|run| self.harm(run)).collect::<Vec<_>>());
        let count = |order| old.iter().zip(&new).filter(|(old, new)| new.total_cmp(old) == order).count();
        let (old_range, new_range) = (RunRange::of_values(old.clone())?, RunRange::of_values(new.clone())?);
        let helps = new_range.sum < old_range.sum * REMAINING_MAX
            && new_range.worst <= old_range.worst
            && count(Ordering::Less) > 2 * count(Ordering::Greater);
        (!helps).then(|| "the result is not measurably better".to_owned())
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

    fn effects(&self, runs: &[FigureSource<'_>]) -> String {
        let range = |name| RunRange::of(runs, name);
        let agents = match self.harm {
            Harm::Outage { lasts: None } => range("detected_full_max").map(|it| {
                it.as_time("All agents show the failure after", "some agent does not show the failure")
            }),
            Harm::Outage { lasts: Some(_) } => range("converged_s").map(|it| {
                it.as_time(
                    "When the cut ends, all agents agree again after",
                    "the agents do not agree again within 30 s",
                )
            }),
            Harm::FalseFailures | Harm::Withdrawals => range("members_falsely_failed").map(|it| {
                it.as_count(|count| match count {
                    0 => "no live host is marked failed".to_owned(),
                    1 => "1 live host is marked failed for a while".to_owned(),
                    count => format!("{count} live hosts are marked failed for a while"),
                })
            }),
            Harm::FailedCalls => None,
        };
        let withdrawn = range("instances_withdrawn")
            .filter(|it| it.worst > 0.0 && matches!(self.harm, Harm::Withdrawals | Harm::FalseFailures));
        let withdrawn = withdrawn.map(|it| {
            it.as_count(|count| match count {
                0 => "agents withdraw no running instance".to_owned(),
                1 => "agents withdraw a running instance once".to_owned(),
                count => format!("agents withdraw a running instance {count} times"),
            })
        });
        [self.calls(runs), agents, withdrawn].into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    fn calls(&self, runs: &[FigureSource<'_>]) -> Option<String> {
        let service = self.called.as_ref()?;
        let mut ranked: Vec<_> =
            runs.iter().filter_map(|run| Some((run("requests_failed")?, *run))).collect();
        ranked.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (&(most, worst), (usual, typical)) = (ranked.last()?, ranked[(ranked.len() - 1) / 2]);
        let any_run = if runs.len() > 1 { format!(" in any of {} runs", runs.len()) } else { String::new() };
        if most == 0.0 {
            return Some(format!("No call to {service} fails{any_run}."));
        }
        let rate = value(self.rate, Unit::Count);
        let lead = format!("At {rate} calls a second to {service}");
        let (usual, most) = (self.failures(usual, typical)?, self.failures(most, worst)?);
        Some(match runs.len() {
            1 => format!("{lead}, {most}."),
            runs => format!("{lead}, {usual} in a typical run, and {most} in the worst of {runs}."),
        })
    }

    /// Such as "283 fail within 1.2 s".
    fn failures(&self, failed: f64, figures: FigureSource<'_>) -> Option<String> {
        let count = match failed as u64 {
            0 => return Some("none fails".to_owned()),
            1 => "1 fails".to_owned(),
            _ => format!("{} fail", value(failed, Unit::Count)),
        };
        let Harm::Outage { lasts } = self.harm else { return Some(count) };
        let took = (figures("requests_failed_until")? - FAULT_AT.as_secs_f64()).max(0.0);
        let rest = figures("lasted_s")? - FAULT_AT.as_secs_f64();
        Some(match lasts {
            None if took > rest - 1.0 => format!("{count} in {} with no end in sight", seconds(rest)),
            Some(cut) if (took - cut.as_secs_f64()).abs() < 1.0 => format!("{count} throughout the cut"),
            _ => format!("{count} within {}", seconds(took)),
        })
    }
}

/// One figure over the runs that have it. More is worse.
#[derive(Clone, Copy)]
struct RunRange {
    runs: usize,
    /// The median.
    typical: f64,
    worst: f64,
    sum: f64,
    /// The runs in which the event did not happen.
    missed: usize,
}

impl RunRange {
    fn of(runs: &[FigureSource<'_>], name: &str) -> Option<Self> {
        Self::of_values(runs.iter().filter_map(|run| run(name)).collect())
    }

    fn of_values(mut values: Vec<f64>) -> Option<Self> {
        values.sort_unstable_by(f64::total_cmp);
        let (runs, worst) = (values.len(), *values.last()?);
        let missed = values.iter().filter(|it| it.is_infinite()).count();
        Some(Self { runs, typical: values[(runs - 1) / 2], worst, sum: values.iter().sum(), missed })
    }

    /// A sentence about a time. `lead` comes before the time, and `missed` says that the event did not happen.
    fn as_time(self, lead: &str, missed: &str) -> String {
        let (typical, worst) = (seconds(self.typical), seconds(self.worst));
        match self.missed {
            0 if typical == worst => format!("{lead} {typical}."),
            0 => format!("{lead} {typical} ({worst} at worst)."),
            _ if self.runs == 1 => format!("{}.", capitalized(missed)),
            some if self.typical.is_finite() => {
                format!("{lead} {typical}, but in {some} of {} runs {missed}.", self.runs)
            }
            some => format!("In {some} of {} runs {missed}.", self.runs),
        }
    }

    /// A sentence about a count, which `words` turns into a clause.
    fn as_count(self, words: impl Fn(u64) -> String) -> String {
        let (typical, worst) = (self.typical as u64, self.worst as u64);
        match typical {
            _ if typical == worst => format!("{}.", capitalized(&words(worst))),
            0 => format!("In the worst run, {}.", words(worst)),
            _ => format!("{} ({worst} at worst).", capitalized(&words(typical))),
        }
    }
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}
