//! Shows the progress of the runs on standard error. On a terminal this is one line that is rewritten.
//! Otherwise it is a new line every few seconds.

use super::clock::RealInstant;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Where progress is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProgressDisplay {
    Nowhere,
    Terminal,
    Lines,
}

/// Counts runs and formats the progress.
pub(super) struct RunProgress {
    shown: ProgressDisplay,
    began: RealInstant,
    /// Real time from the start to the last output.
    last: Duration,
    total: usize,
    done: usize,
    failed: usize,
    virtual_done: Duration,
    /// The current virtual time and the duration of each active run.
    active: BTreeMap<usize, (Duration, Duration)>,
}

impl RunProgress {
    pub(super) fn new(shown: ProgressDisplay, total: usize) -> Self {
        Self {
            shown,
            began: RealInstant::now(),
            last: Duration::ZERO,
            total,
            done: 0,
            failed: 0,
            virtual_done: Duration::ZERO,
            active: BTreeMap::new(),
        }
    }

    pub(super) fn at(&mut self, run: usize, at: Duration, lasts: Duration) {
        self.active.insert(run, (at, lasts));
    }

    pub(super) fn done(&mut self, run: usize, lasted: Duration, failed: bool) {
        self.active.remove(&run);
        self.done += 1;
        self.failed += usize::from(failed);
        self.virtual_done += lasted;
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(super) fn virtual_time(&self) -> Duration {
        self.virtual_done + self.active.values().map(|(at, _)| *at).sum::<Duration>()
    }

    /// Returns the text to print now, if an output is due.
    pub(super) fn poll(&mut self) -> Option<String> {
        let elapsed = self.elapsed();
        let every = match self.shown {
            ProgressDisplay::Nowhere => return None,
            ProgressDisplay::Terminal => TERMINAL_INTERVAL,
            ProgressDisplay::Lines => LINE_INTERVAL,
        };
        if elapsed < self.last + every {
            return None;
        }
        self.last = elapsed;
        let line = self.line(elapsed);
        Some(if self.shown == ProgressDisplay::Terminal {
            format!("\r{line}\x1b[K")
        } else {
            format!("{line}\n")
        })
    }

    /// Returns the text that clears the line on a terminal.
    pub(super) const fn end(&self) -> Option<&'static str> {
        match self.shown {
            ProgressDisplay::Terminal if !self.last.is_zero() => Some("\r\x1b[K"),
            ProgressDisplay::Terminal | ProgressDisplay::Nowhere | ProgressDisplay::Lines => None,
        }
    }

    fn line(&self, elapsed: Duration) -> String {
        let mut line = format!("{}/{} runs", self.done, self.total);
        if self.failed > 0 {
            write!(line, ", {} failed", self.failed).expect("writing to a string");
        }
        // With few runs, show the virtual time of the first active one.
        if let Some((at, lasts)) = self.active.values().next()
            && self.total <= 8
        {
            write!(line, ", {} of {} virtual", coarse(*at), coarse(*lasts)).expect("writing to a string");
        } else {
            write!(line, ", {} virtual", coarse(self.virtual_time())).expect("writing to a string");
        }
        write!(line, ", {} real", coarse(elapsed)).expect("writing to a string");
        let share = self.share();
        if share > 0.01 && share < 1.0 {
            let left = elapsed.mul_f64((1.0 - share) / share);
            write!(line, ", about {} left", coarse(left)).expect("writing to a string");
        }
        line
    }

    fn share(&self) -> f64 {
        let begun = self.active.values();
        let begun: f64 =
            begun.map(|(at, all)| at.as_secs_f64() / all.as_secs_f64().max(1e-9)).map(|s| s.min(1.0)).sum();
        (self.done as f64 + begun) / self.total.max(1) as f64
    }
}

/// Formats a duration with at most two units: `1h 2m`, `3m 4s`, `12s`, `0.4s`.
pub(super) fn coarse(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..10 => format!("{:.1}s", time.as_secs_f64()),
        10..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m {}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h {}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d {}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_runs_times_and_the_estimated_rest() {
        let mut progress = RunProgress::new(ProgressDisplay::Lines, 4);
        progress.done(0, Duration::from_secs(120), false);
        progress.done(1, Duration::from_secs(120), true);
        progress.at(2, Duration::from_secs(60), Duration::from_secs(120));
        let line = progress.line(Duration::from_secs(25));
        assert_eq!(line, "2/4 runs, 1 failed, 1m 0s of 2m 0s virtual, 25s real, about 15s left");
    }

    #[test]
    fn formats_durations_with_two_units() {
        let texts = [400, 12_000, 184_000, 3_725_000, 90_000_000].map(|ms| coarse(Duration::from_millis(ms)));
        assert_eq!(texts, ["0.4s", "12s", "3m 4s", "1h 2m", "1d 1h"]);
    }
}
