//! Judges a fault by its probes. This has no clock, and starts no probe.

use serde::{Deserialize, Serialize};

/// This many successes in a row show that the application works. They take three seconds.
pub(in crate::sandbox) const PROOF: usize = 30;
/// With fewer failures among the last [`PROOF`] probes, the application works, although not perfectly.
const FAILURES_WHILE_DOWN: usize = 3;
const SLOW_S: f64 = 1.0;

/// Less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::sandbox) enum TrialVerdict {
    Survives,
    Recovers,
    Down,
    Stuck,
}

impl TrialVerdict {
    pub(in crate::sandbox) const fn as_str(self) -> &'static str {
        match self {
            Self::Survives => "survives",
            Self::Recovers => "recovers",
            Self::Down => "down",
            Self::Stuck => "stuck",
        }
    }
}

#[derive(Debug, Clone)]
pub(in crate::sandbox) struct ProbeResult {
    /// Since the fault began.
    pub(in crate::sandbox) sent_s: f64,
    pub(in crate::sandbox) took_s: f64,
    pub(in crate::sandbox) error: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(in crate::sandbox) struct FaultOutcome {
    pub(in crate::sandbox) verdict: TrialVerdict,
    pub(in crate::sandbox) probes: usize,
    pub(in crate::sandbox) failed: usize,
    /// They succeeded, but took more than a second.
    pub(in crate::sandbox) slow: usize,
    pub(in crate::sandbox) worst_s: f64,
    /// When the last probe that failed was sent.
    pub(in crate::sandbox) last_failure_s: Option<f64>,
    /// How long the fault lasted.
    pub(in crate::sandbox) fault_s: f64,
    /// The most frequent one.
    pub(in crate::sandbox) error: Option<String>,
}

/// The number of successes at the end.
pub(in crate::sandbox) fn successes_in_a_row(probes: &[ProbeResult]) -> usize {
    probes.iter().rev().take_while(|probe| probe.error.is_none()).count()
}

fn ends_down(probes: &[ProbeResult]) -> bool {
    probes.iter().rev().take(PROOF).filter(|probe| probe.error.is_some()).count() >= FAILURES_WHILE_DOWN
}

/// Both lists are in the order of sending.
pub(in crate::sandbox) fn judge(during_fault: &[ProbeResult], after_repair: &[ProbeResult]) -> FaultOutcome {
    let all = || during_fault.iter().chain(after_repair);
    let errors: Vec<&String> = all().filter_map(|probe| probe.error.as_ref()).collect();
    let verdict = if ends_down(after_repair) {
        TrialVerdict::Stuck
    } else if ends_down(during_fault) {
        TrialVerdict::Down
    } else if errors.is_empty() {
        TrialVerdict::Survives
    } else {
        TrialVerdict::Recovers
    };
    let frequency = |error: &&&String| errors.iter().filter(|other| other == error).count();
    FaultOutcome {
        verdict,
        probes: all().count(),
        failed: errors.len(),
        slow: all().filter(|probe| probe.error.is_none() && probe.took_s > SLOW_S).count(),
        worst_s: all().map(|probe| probe.took_s).fold(0.0, f64::max),
        last_failure_s: all().rfind(|probe| probe.error.is_some()).map(|probe| probe.sent_s),
        fault_s: after_repair.first().or(during_fault.last()).map_or(0.0, |probe| probe.sent_s),
        error: errors.iter().max_by_key(frequency).map(|error| (*error).clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A letter stands for ten probes: `x` for failures, `h` for every second, and `1` for a single one.
    fn probes(letters: &str) -> Vec<ProbeResult> {
        let fails =
            |letter, at| letter == 'x' || (letter == 'h' && at % 2 == 0) || (letter == '1' && at == 9);
        let probe =
            |letter, at| ProbeResult { sent_s: 0.0, took_s: 3.0, error: fails(letter, at).then(String::new) };
        letters.chars().flat_map(|letter| (0..10).map(move |at| probe(letter, at))).collect()
    }

    #[test]
    fn verdict_depends_on_how_each_phase_ends() {
        for (during, after, expected) in [
            (".....", "...", TrialVerdict::Survives),
            ("xx...", "...", TrialVerdict::Recovers),
            ("..1.1", "...", TrialVerdict::Recovers),
            (".....", "x...", TrialVerdict::Recovers),
            ("xxxxx", "xx...", TrialVerdict::Down),
            ("hhhhh", "...", TrialVerdict::Down),
            ("xxxxx", "xxx", TrialVerdict::Stuck),
            (".....", ".hh", TrialVerdict::Stuck),
        ] {
            assert_eq!(judge(&probes(during), &probes(after)).verdict, expected, "{during} {after}");
        }
    }
}
