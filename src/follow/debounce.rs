//! Debouncing: acts on frequent changes after a quiet period, but within a maximum delay.

use std::future::pending;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Longer waits are cut to this, which is as good as for ever.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Decides when to act on changes.
#[derive(Debug)]
pub struct Debounce {
    quiet: Duration,
    wait_max: Duration,
    waiting: Option<PendingBurst>,
}

#[derive(Debug, Clone, Copy)]
struct PendingBurst {
    until: Instant,
    /// The deadline that the first change set. Later changes do not move it.
    at_the_latest: Instant,
}

impl Debounce {
    /// Ready when nothing changed for `quiet`, and at the latest `wait_max` after the first change.
    pub fn new(quiet: Duration, wait_max: Duration) -> Self {
        Self { quiet: quiet.min(WAIT_MAX), wait_max: wait_max.min(WAIT_MAX), waiting: None }
    }

    /// Records a change.
    pub fn touch(&mut self) {
        let now = Instant::now();
        let at_the_latest = self.waiting.map_or(now + self.wait_max, |waiting| waiting.at_the_latest);
        self.waiting = Some(PendingBurst { until: at_the_latest.min(now + self.quiet), at_the_latest });
    }

    /// Whether there are changes that were not acted on.
    pub(crate) const fn is_pending(&self) -> bool {
        self.waiting.is_some()
    }

    /// Resets the state when the changes so far are acted on.
    pub fn clear(&mut self) {
        self.waiting = None;
    }

    /// Completes when it is time to act, and never if nothing changed. Dropping the future loses nothing.
    pub async fn ready(&self) {
        match self.waiting {
            Some(waiting) => sleep_until(waiting.until).await,
            None => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn waits_for_a_quiet_period_up_to_the_maximum() {
        let mut debounce = Debounce::new(200 * MS, 2_000 * MS);
        assert!(timeout(10_000 * MS, debounce.ready()).await.is_err(), "nothing changed");
        debounce.touch();
        assert!(timeout(199 * MS, debounce.ready()).await.is_err(), "one more may come");
        assert!(timeout(10 * MS, debounce.ready()).await.is_ok(), "it is quiet");
        debounce.clear();
        let began = Instant::now();
        while began.elapsed() < 5_000 * MS {
            debounce.touch();
            if timeout(100 * MS, debounce.ready()).await.is_ok() {
                break;
            }
        }
        let waited = began.elapsed();
        assert!(waited >= 1_900 * MS && waited <= 2_010 * MS, "{waited:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn maximum_durations_do_not_overflow() {
        let mut debounce = Debounce::new(Duration::MAX, Duration::MAX);
        debounce.touch();
        assert!(timeout(10_000 * MS, debounce.ready()).await.is_err(), "the wait is not over");
    }
}
