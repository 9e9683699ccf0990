//! Logs the checks of this host when their status changes.
//!
//! A check that flaps, or a thousand that fail together, must not flood the log. So each check has a budget of lines, and
//! so have all together. A change beyond the budget is not lost without a trace: the latest one is logged as soon as there
//! is room, with the number of those that were skipped.

use crate::model::{CheckStatus, Instant};
use crate::view::{Change, ChangeKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The lines that may follow each other at once, and the time that earns another one.
const PER_CHECK: (u32, Duration) = (6, Duration::from_secs(30));
const IN_ALL: (u32, Duration) = (200, Duration::from_millis(100));
/// How often skipped changes are reconsidered.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// Checks with a recent change. Further ones share the budget of all checks, and their skipped changes are lost.
const TRACKED_MAX: usize = 65_536;

/// A rate limit, as the time at which the whole budget is back.
#[derive(Debug, Clone, Copy)]
struct LineBudget(Instant);

impl LineBudget {
    fn has_room(self, (burst, every): (u32, Duration), now: Instant) -> bool {
        self.0.since(now) <= every * (burst - 1)
    }

    fn spend(&mut self, (_, every): (u32, Duration), now: Instant) {
        self.0 = self.0.max(now) + every;
    }
}

#[derive(Debug)]
struct TrackedCheck {
    budget: LineBudget,
    /// The latest change that is not logged yet, and the number of earlier ones.
    waiting: Option<(Arc<Change>, u64)>,
}

/// A change to log, and the number of skipped changes before it.
type CheckLine = (Arc<Change>, u64);

impl TrackedCheck {
    fn release(&mut self, all: &mut LineBudget, now: Instant) -> Option<CheckLine> {
        let line =
            self.waiting.take_if(|_| self.budget.has_room(PER_CHECK, now) && all.has_room(IN_ALL, now))?;
        self.budget.spend(PER_CHECK, now);
        all.spend(IN_ALL, now);
        Some(line)
    }
}

#[derive(Debug)]
pub(in crate::node) struct CheckLog {
    checks: BTreeMap<String, TrackedCheck>,
    all: LineBudget,
    retry_at: Option<Instant>,
}

impl CheckLog {
    pub(in crate::node) const fn new() -> Self {
        Self { checks: BTreeMap::new(), all: LineBudget(Instant::START), retry_at: None }
    }

    pub(in crate::node) const fn next_wake(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Logs these results of checks, and skipped ones whose time has come.
    pub(in crate::node) fn log<'a>(&mut self, results: impl Iterator<Item = &'a Arc<Change>>, now: Instant) {
        self.admit(results, now).iter().for_each(write_line);
    }

    /// Logs the skipped changes, so that the log of a run ends with the true status of each check.
    pub(in crate::node) fn finish(&mut self) {
        self.checks.values_mut().filter_map(|it| it.waiting.take()).for_each(|line| write_line(&line));
    }

    fn admit<'a>(&mut self, results: impl Iterator<Item = &'a Arc<Change>>, now: Instant) -> Vec<CheckLine> {
        let mut lines = Vec::new();
        for change in results {
            let ChangeKind::CheckChanged { check, .. } = &change.kind else { continue };
            let tracked = self.checks.entry(check.record.id().to_owned());
            let tracked = tracked.or_insert(TrackedCheck { budget: LineBudget(now), waiting: None });
            let skipped = tracked.waiting.take().map_or(0, |(_, skipped)| skipped + 1);
            tracked.waiting = Some((Arc::clone(change), skipped));
            lines.extend(tracked.release(&mut self.all, now));
            if self.checks.len() > TRACKED_MAX {
                self.checks.remove(check.record.id());
            }
            self.retry_at.get_or_insert(now + RETRY_EVERY);
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            lines.extend(self.checks.values_mut().filter_map(|it| it.release(&mut self.all, now)));
            self.checks.retain(|_, it| it.waiting.is_some() || it.budget.0 > now);
            self.retry_at = (!self.checks.is_empty()).then(|| now + RETRY_EVERY);
        }
        lines
    }
}

fn write_line((change, skipped): &CheckLine) {
    let ChangeKind::CheckChanged { check, previous, .. } = &change.kind else { return };
    let record = check.record.read();
    let (check, service, output) = (record.id, change.service.as_deref(), record.output);
    // A first result has the status of the registration.
    let was = previous.filter(|previous| *previous != record.status).map(CheckStatus::as_str);
    let skipped = (*skipped > 0).then_some(*skipped);
    match record.status {
        CheckStatus::Passing => {
            tracing::info!(check, service, was, skipped, output, "a check is passing")
        }
        CheckStatus::Warning => {
            tracing::warn!(check, service, was, skipped, output, "a check has a warning")
        }
        CheckStatus::Critical => {
            tracing::warn!(check, service, was, skipped, output, "a check is critical")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{CheckId, CheckRecord, Health, NodeName, PackedCheck};
    use crate::view::Check;

    /// The sequence number tells the changes apart.
    fn result(check: &str, sequence: u64) -> Arc<Change> {
        let record = CheckRecord::new(CheckId::new(check).expect("valid"), None, CheckStatus::Critical);
        let check = Check { record: PackedCheck::new(&record), create_index: 0, modify_index: 0 };
        let kind = ChangeKind::CheckChanged { check, previous: None, health: Health::Critical };
        let node = NodeName::new("n1").expect("valid");
        Arc::new(Change { sequence, index: 0, node, service: None, service_sequence: 0, at_unix_ms: 0, kind })
    }

    /// The lines until the log has nothing left to do, each with its second.
    fn lines_of(results: &[Arc<Change>]) -> Vec<(u64, u64, u64)> {
        let (mut log, mut lines, mut now) = (CheckLog::new(), Vec::new(), Some(Instant::START));
        let mut results = results.iter();
        while let Some(at) = now {
            let admitted = log.admit(results.by_ref(), at).into_iter();
            lines.extend(
                admitted.map(|(change, skipped)| (at.since_start().as_secs(), change.sequence, skipped)),
            );
            now = log.next_wake();
        }
        assert!(log.checks.is_empty());
        lines
    }

    #[test]
    fn flapping_check_ends_with_its_last_status_and_the_number_of_skipped_ones() {
        let mut results: Vec<_> = (0..100).map(|n| result("flaps", n)).collect();
        results.push(result("other", 100));
        let lines = lines_of(&results);
        assert_eq!(lines[5..], [(0, 5, 0), (0, 100, 0), (30, 99, 93)]);
    }

    #[test]
    fn many_checks_are_all_logged_but_not_at_once() {
        let lines = lines_of(&(0..1_000).map(|n| result(&n.to_string(), n)).collect::<Vec<_>>());
        assert_eq!(lines.len(), 1_000);
        assert_eq!(lines.iter().filter(|(second, ..)| *second < 10).count(), 200 + 9 * 10);
    }
}
