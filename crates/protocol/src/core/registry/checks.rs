//! The schedule of the checks that this agent runs, and how their results decide the status.
//!
//! The first run of a check starts within a second, because nothing is known about its target until then. The
//! second run starts after a random part of the interval, so that a thousand checks that were registered
//! together do not keep running together. Each further run starts an interval after the end of the previous
//! one, so that a slow target never has two runs at once.
//!
//! A check that was registered as critical, or whose host has rebooted, often waits for a program that is being started,
//! and its instance gets no callers meanwhile.
//! So its first run comes sooner, and it is repeated after short pauses until it succeeds. The
//! pauses grow with the time so far, until they reach the interval.
//!
//! A status changes after as many successes or failures in a row as the definition demands. Only the very
//! first result decides at once.
//!
//! This module does not run checks. The caller does, and returns each result with the number of its run.

use crate::core::local::REBOOTED;
use crate::model::{ActiveCheck, CheckId, CheckKind, CheckStatus, Instant, LocalCheck};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The first run of a check starts at a random moment within this time.
const FIRST_RUN_WITHIN: Duration = Duration::from_secs(1);
/// Time between the first runs of the checks with which an agent starts.
const RESUMED_APART: Duration = Duration::from_millis(1);
/// Minimum pause between two runs of a check that waits for its first success.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The pause as a part of the time that the check has waited.
const RETRY_PAUSE_PART: u32 = 32;
/// Time per waiting check, so that a thousand of them are not run all the time.
const PER_WAITING_CHECK: Duration = Duration::from_millis(10);
/// How long a result stands while the agent cannot run the check. A server that returns errors meanwhile stays in use.
const SKIPPED_MAX: Duration = Duration::from_secs(60);
/// The longest pause after such a run.
const SKIPPED_PAUSE_MAX: Duration = Duration::from_secs(5);

/// A run that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DueCheck {
    pub(super) id: CheckId,
    pub(super) number: u64,
    pub(super) check: Arc<ActiveCheck>,
}

#[derive(Debug)]
struct Scheduled {
    probe: Arc<ActiveCheck>,
    /// When the next run starts, or `None` while one is under way.
    due: Option<Instant>,
    /// When the current or last run was started.
    began: Instant,
    /// The number of the current or last run; 0 before the first.
    number: u64,
    /// Whether the current run is the first.
    is_first: bool,
    successes: u32,
    failures: u32,
    /// The first run without a result since the last success.
    skipped_since: Option<Instant>,
}

impl Scheduled {
    /// The status that follows from a result, or `None` if it decides nothing yet.
    fn judge(&mut self, status: CheckStatus) -> Option<CheckStatus> {
        if status == CheckStatus::Critical {
            self.successes = 0;
            self.failures = self.failures.saturating_add(1);
            return match self.failures {
                n if n >= self.probe.failures_before_critical => Some(CheckStatus::Critical),
                n if n >= self.probe.failures_before_warning => Some(CheckStatus::Warning),
                _ => None,
            };
        }
        self.failures = 0;
        self.skipped_since = None;
        self.successes = self.successes.saturating_add(1);
        (self.successes >= self.probe.successes_before_passing).then_some(status)
    }
}

/// What the agent runs for a check, or `None` if it does not run this check.
fn probe_of(check: &LocalCheck) -> Option<&Arc<ActiveCheck>> {
    match &check.definition.kind {
        CheckKind::ActiveCheck(probe) => Some(probe),
        CheckKind::Ttl { .. } | CheckKind::Maintenance | CheckKind::Alias(_) => None,
    }
}

/// All checks that this host's agent runs.
#[derive(Debug)]
pub(super) struct Schedule {
    rng: SmallRng,
    table: BTreeMap<CheckId, Scheduled>,
    by_due: BTreeSet<(Instant, CheckId)>,
    /// Checks that wait for their first success, with the time of their registration.
    waiting: BTreeMap<CheckId, Instant>,
    /// Runs of all checks that were started. It is also the number of the latest run.
    pub(super) begun: u64,
    /// Results that came after their check was replaced or removed.
    pub(super) stale: u64,
}

impl Schedule {
    pub(super) fn new(rng: SmallRng) -> Self {
        let (table, waiting) = (BTreeMap::new(), BTreeMap::new());
        Self { rng, table, by_due: BTreeSet::new(), waiting, begun: 0, stale: 0 }
    }

    /// The number of checks in the schedule.
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.by_due.first().map(|(at, _)| *at)
    }

    /// Adds or updates a check. If the agent runs the same as before, the check keeps its schedule, unless it
    /// was registered again after it had failed. Returns whether a replaced check has run; see
    /// [`Self::remove`].
    pub(super) fn put(&mut self, check: &LocalCheck, now: Instant) -> bool {
        let id = &check.definition.id;
        let Some(probe) = probe_of(check) else { return self.remove(id) };
        if self.table.get(id).is_some_and(|s| Arc::ptr_eq(&s.probe, probe) || s.probe == *probe) {
            if check.awaits_result() {
                self.hasten(id, now);
            }
            return false;
        }
        let replaced = self.remove(id);
        if check.awaits_result() || &*check.output == REBOOTED {
            self.waiting.insert(id.clone(), now);
        }
        let due = now + self.first_run_within(id).mul_f64(self.rng.random());
        self.by_due.insert((due, id.clone()));
        let scheduled = Scheduled {
            probe: Arc::clone(probe),
            due: Some(due),
            began: now,
            number: 0,
            is_first: false,
            skipped_since: None,
            // With full counters the first result decides.
            successes: probe.successes_before_passing,
            failures: probe.failures_before_critical,
        };
        self.table.insert(id.clone(), scheduled);
        replaced
    }

    /// Adds a check of an earlier run of this agent. Its saved result may be outdated, so it runs as soon as the number of
    /// checks allows.
    pub(super) fn resume(&mut self, check: &LocalCheck, now: Instant) {
        let earlier = u32::try_from(self.table.len()).unwrap_or(u32::MAX);
        self.put(check, now);
        self.run_by(&check.definition.id, now + RESUMED_APART.saturating_mul(earlier));
    }

    /// The time within which a first run starts.
    fn first_run_within(&self, id: &CheckId) -> Duration {
        if self.waiting.contains_key(id) {
            self.per_waiting().min(FIRST_RUN_WITHIN)
        } else {
            FIRST_RUN_WITHIN
        }
    }

    fn per_waiting(&self) -> Duration {
        PER_WAITING_CHECK.saturating_mul(u32::try_from(self.waiting.len()).unwrap_or(u32::MAX))
    }

    /// The pause after a failed run of a check that has never succeeded. `None` if it is no shorter than the interval.
    fn retry_pause(&self, id: &CheckId, scheduled: &Scheduled, now: Instant) -> Option<Duration> {
        let waited = now.since(*self.waiting.get(id)?);
        // A check that needs much time, such as a large program, also gets long pauses.
        let pause = RETRY_PAUSE_MIN.max(waited / RETRY_PAUSE_PART).max(now.since(scheduled.began));
        Some(pause.max(self.per_waiting())).filter(|pause| *pause < scheduled.probe.interval)
    }

    /// Moves the next run forward to when a first run would start.
    fn hasten(&mut self, id: &CheckId, now: Instant) {
        let Some(scheduled) = self.table.get_mut(id) else { return };
        let Some(due) = scheduled.due.filter(|due| *due > now + FIRST_RUN_WITHIN) else { return };
        self.by_due.remove(&(due, id.clone()));
        let due = now + FIRST_RUN_WITHIN.mul_f64(self.rng.random());
        scheduled.due = Some(due);
        self.by_due.insert((due, id.clone()));
    }

    /// Moves the next run forward to `latest`, unless it is due earlier or under way.
    pub(super) fn run_by(&mut self, id: &CheckId, latest: Instant) {
        if let Some(due) = self.table.get_mut(id).and_then(|scheduled| scheduled.due.as_mut()) {
            self.by_due.remove(&(*due, id.clone()));
            *due = latest.min(*due);
            self.by_due.insert((*due, id.clone()));
        }
    }

    /// Removes a check. Returns whether it has run: a run may be under way, or may have left processes
    /// behind.
    pub(super) fn remove(&mut self, id: &CheckId) -> bool {
        let Some(old) = self.table.remove(id) else { return false };
        self.waiting.remove(id);
        if let Some(due) = old.due {
            self.by_due.remove(&(due, id.clone()));
        }
        old.number > 0
    }

    /// Starts a run that is due.
    pub(super) fn begin(&mut self, now: Instant) -> Option<DueCheck> {
        if self.next()? > now {
            return None;
        }
        let (_, id) = self.by_due.pop_first()?;
        self.begun += 1;
        let scheduled = self.table.get_mut(&id)?;
        scheduled.due = None;
        scheduled.began = now;
        scheduled.is_first = scheduled.number == 0;
        scheduled.number = self.begun;
        Some(DueCheck { id, number: self.begun, check: Arc::clone(&scheduled.probe) })
    }

    /// Ends a run that counts neither as a success nor as a failure. Returns false if it has to be passed to [`Self::end`].
    pub(super) fn skip(&mut self, id: &CheckId, number: u64, now: Instant) -> bool {
        let is_running = |scheduled: &&mut Scheduled| scheduled.number == number && scheduled.due.is_none();
        let Some(scheduled) = self.table.get_mut(id).filter(is_running) else { return false };
        let until = *scheduled.skipped_since.get_or_insert(now) + SKIPPED_MAX;
        if now >= until {
            scheduled.failures = scheduled.probe.failures_before_critical;
            return false;
        }
        let due = until.min(now + scheduled.probe.interval.min(SKIPPED_PAUSE_MAX));
        scheduled.due = Some(due);
        self.by_due.insert((due, id.clone()));
        true
    }

    /// Handles the result of a run. Returns the new status of the check, if the result decides it.
    pub(super) fn end(
        &mut self,
        id: &CheckId,
        number: u64,
        status: CheckStatus,
        now: Instant,
    ) -> Option<CheckStatus> {
        let known = self.table.get(id).filter(|s| s.number == number && s.due.is_none());
        let Some(known) = known else {
            self.stale += 1;
            return None;
        };
        let retry = self.retry_pause(id, known, now).filter(|_| status == CheckStatus::Critical);
        if retry.is_none() {
            self.waiting.remove(id);
        }
        let scheduled = self.table.get_mut(id)?;
        let part = if scheduled.is_first { self.rng.random() } else { 1.0 };
        let due = now + retry.unwrap_or_else(|| scheduled.probe.interval.mul_f64(part));
        scheduled.due = Some(due);
        let decided = scheduled.judge(status);
        self.by_due.insert((due, id.clone()));
        decided
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckDefinition, CheckTarget};
    use CheckStatus::{Critical, Passing, Warning};
    use rand::SeedableRng as _;
    use std::time::Duration;

    const INTERVAL: Duration = Duration::from_secs(10);

    fn check(id: &str, successes: u32, warning: u32, critical: u32) -> LocalCheck {
        let probe = ActiveCheck {
            target: CheckTarget::Udp { address: "127.0.0.1:1".to_owned() },
            interval: INTERVAL,
            timeout: Duration::from_secs(1),
            successes_before_passing: successes,
            failures_before_warning: warning,
            failures_before_critical: critical,
            output_bytes_max: 4_096,
        };
        let definition = CheckDefinition::new(
            CheckId::new(id).expect("valid"),
            None,
            CheckKind::ActiveCheck(Arc::new(probe)),
        );
        LocalCheck {
            definition: Arc::new(definition),
            status: Critical,
            output: Arc::from(""),
            deadline: None,
            critical_since: None,
        }
    }

    fn schedule() -> Schedule {
        Schedule::new(SmallRng::seed_from_u64(1))
    }

    fn at(s: u64) -> Instant {
        Instant::START + Duration::from_secs(s)
    }

    /// Runs the only check once for each result. Returns the status that each result decides.
    fn decided(check: &LocalCheck, results: &[CheckStatus]) -> Vec<Option<CheckStatus>> {
        let mut schedule = schedule();
        schedule.put(check, Instant::START);
        let mut now = Instant::START;
        let mut all = Vec::new();
        for status in results {
            let before = std::mem::replace(&mut now, schedule.next().expect("it is due"));
            let run = schedule.begin(now).expect("it is due");
            assert_eq!(schedule.begin(now), None, "once at a time");
            all.push(schedule.end(&run.id, run.number, *status, now));
            match all.len() {
                1 => assert!(now <= before + FIRST_RUN_WITHIN),
                2 => assert!(now <= before + INTERVAL),
                _ => assert_eq!(now, before + INTERVAL),
            }
        }
        all
    }

    #[test]
    fn status_changes_after_enough_results_in_a_row() {
        assert_eq!(
            decided(&check("a", 1, 1, 1), &[Passing, Critical, Warning]),
            [Some(Passing), Some(Critical), Some(Warning)]
        );
        let results = [Critical, Passing, Warning, Passing, Critical, Critical, Critical, Critical, Passing];
        assert_eq!(
            decided(&check("b", 3, 2, 4), &results),
            [
                Some(Critical),
                None,
                None,
                Some(Passing),
                None,
                Some(Warning),
                Some(Warning),
                Some(Critical),
                None
            ]
        );
    }

    #[test]
    fn spreads_first_runs_over_a_second_and_second_runs_over_the_interval() {
        let mut schedule = schedule();
        for n in 0..1_000 {
            schedule.put(&check(&format!("c{n}"), 1, 1, 1), at(100));
        }
        let mut runs_until = |now: Instant| {
            let runs: Vec<DueCheck> = std::iter::from_fn(|| schedule.begin(now)).collect();
            for run in &runs {
                schedule.end(&run.id, run.number, Passing, now);
            }
            runs.len()
        };
        for tenth in 1..=10 {
            let runs = runs_until(at(100) + Duration::from_millis(100 * tenth));
            assert!((60..=150).contains(&runs), "{runs} in tenth {tenth}");
        }
        for second in 1..=10 {
            let runs = runs_until(at(101 + second));
            assert!((60..=150).contains(&runs), "{runs} in second {second}");
        }
    }

    #[test]
    fn waiting_check_is_repeated_soon_until_it_succeeds() {
        let mut schedule = schedule();
        schedule.put(&check("a", 1, 1, 1), at(0));
        let mut run = |status| {
            let now = schedule.next().expect("it is due");
            let run = schedule.begin(now).expect("it is due");
            schedule.end(&run.id, run.number, status, now);
            (now, schedule.next().expect("it is due").since(now))
        };
        let (mut now, mut pauses) = (at(0), Vec::new());
        while now < at(60) {
            let pause;
            (now, pause) = run(Critical);
            assert!(pause <= RETRY_PAUSE_MIN.max(now.since(at(0)) / 20), "{pause:?} at {now:?}");
            pauses.push(pause);
        }
        assert!(pauses.len() < 150, "{}", pauses.len());
        assert_eq!(run(Passing).1, INTERVAL);
        assert_eq!(run(Critical).1, INTERVAL, "it has succeeded before");
    }

    #[test]
    fn many_waiting_checks_are_repeated_less_often() {
        let mut schedule = schedule();
        for n in 0..10_000 {
            schedule.put(&check(&format!("c{n}"), 1, 1, 1), at(0));
        }
        let until = at(60);
        while let Some(now) = schedule.next().filter(|next| *next < until) {
            let run = schedule.begin(now).expect("it is due");
            schedule.end(&run.id, run.number, Critical, now);
        }
        assert!(schedule.begun < 80_000, "{} runs, where the interval alone gives 65,000", schedule.begun);
    }

    #[test]
    fn failed_check_runs_at_once_when_it_is_registered_again() {
        let mut schedule = schedule();
        let failed = LocalCheck { critical_since: Some(at(0)), ..check("a", 1, 1, 1) };
        schedule.put(&failed, at(0));
        for now in [1, 20] {
            let run = schedule.begin(at(now)).expect("it is due");
            schedule.end(&run.id, run.number, Critical, at(now));
        }
        schedule.put(&failed, at(21));
        assert_eq!(schedule.next(), Some(at(30)), "a result changes nothing");
        schedule.put(&LocalCheck { critical_since: None, ..failed }, at(21));
        assert!(schedule.next().is_some_and(|next| next <= at(22)), "{:?}", schedule.next());
    }

    #[test]
    fn ignores_results_of_replaced_and_removed_checks() {
        let mut schedule = schedule();
        let first = check("a", 1, 1, 1);
        assert!(!schedule.put(&first, at(0)));
        let run = schedule.begin(at(10)).expect("it is due");
        assert!(!schedule.put(&first, at(11)), "the same again keeps its turn");
        assert!(schedule.put(&check("a", 2, 1, 1), at(12)), "another one ends the run");
        assert_eq!(schedule.end(&run.id, run.number, Passing, at(13)), None);
        let run = schedule.begin(at(30)).expect("it is due");
        assert!(schedule.remove(&run.id));
        assert_eq!(schedule.end(&run.id, run.number, Passing, at(31)), None);
        assert_eq!((schedule.stale, schedule.next()), (2, None));
    }
}
