//! Damping of checks that keep changing: other nodes see the worst status until the check stays better for a
//! while.
//!
//! Every change of a check is sent to the whole cluster, and a load balancer that follows each change sends
//! requests to an instance that is about to fail again. The first improvements of a check are reported at
//! once, as a user who changes it by hand expects. After that, each fall doubles the time for which the check
//! must stay better before this is reported. A fall is always reported at once. This host's own agent shows
//! the actual status (`/v1/agent/checks`).
//!
//! The delay chooses among several instances. While less than half of the weight in the same [role](InstanceRole) passes,
//! the owner ends it ([`CheckDamping::end_delay`]): a shared dependency makes all instances flap, and a few cannot carry the load.

use super::{FORGIVEN_AFTER_PENALTIES, penalty};
use crate::core::config::Config;
use crate::model::{CheckId, CheckStatus, Instant, ServiceText, named_ports};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often the agent looks for other instances while checks are delayed.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Improvements that are reported at once.
const RETURNS_FREE: u32 = 3;

/// What callers select an instance by. Only an instance in the same role can replace another one: a replica with other
/// tags is of no use to those who ask for the tag `primary`, or for everything without the tag `replica`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InstanceRole {
    pub(crate) service: String,
    tags: BTreeSet<String>,
    ports: BTreeSet<String>,
}

impl InstanceRole {
    pub(crate) fn of(instance: &ServiceText<'_>) -> Self {
        Self {
            service: instance.name.to_lowercase(),
            tags: instance.tags.iter().map(|tag| tag.to_lowercase()).collect(),
            ports: named_ports(&instance.extensions).iter().map(|port| port.name.to_lowercase()).collect(),
        }
    }
}

/// A check that has become worse before.
#[derive(Debug, Clone, Copy)]
struct CheckHistory {
    falls: u32,
    fell_at: Instant,
    delayed: Option<DelayedImprovement>,
}

/// An improvement that is not reported yet.
#[derive(Debug, Clone, Copy)]
struct DelayedImprovement {
    /// The status that is reported instead.
    as_status: CheckStatus,
    delay: Duration,
    due: Instant,
}

/// All checks of this host that have become worse before.
#[derive(Debug, Default)]
pub(crate) struct CheckDamping {
    past: BTreeMap<CheckId, CheckHistory>,
    by_due: BTreeSet<(Instant, CheckId)>,
    /// When to look next whether other instances pass. It only counts while checks are delayed.
    look_at: Instant,
}

impl CheckDamping {
    /// The status to report for a check with the actual status `status`.
    pub(crate) fn told(&self, id: &CheckId, status: CheckStatus) -> CheckStatus {
        let delayed = self.past.get(id).and_then(|p| p.delayed);
        delayed.map_or(status, |delayed| delayed.as_status.max(status))
    }

    /// The number of checks that are reported as worse than they are.
    pub(crate) fn delayed(&self) -> usize {
        self.by_due.len()
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_due.first().map(|(at, _)| *at)
    }

    /// The checks that are reported as worse than they are.
    pub(crate) fn delayed_checks(&self) -> impl Iterator<Item = &CheckId> {
        self.by_due.iter().map(|(_, id)| id)
    }

    /// When [`Self::looks_for_others`] is next true.
    pub(crate) fn next_look(&self) -> Option<Instant> {
        (!self.by_due.is_empty()).then_some(self.look_at)
    }

    /// Whether it is time to look for instances that could replace those with a delayed check.
    pub(crate) fn looks_for_others(&mut self, now: Instant) -> bool {
        let is_due = self.next_look().is_some_and(|at| at <= now);
        if is_due {
            self.look_at = now + LOOK_EVERY;
        }
        is_due
    }

    /// Reports the actual status of a check from now on.
    pub(crate) fn end_delay(&mut self, id: &CheckId) {
        self.set_delayed(id, None);
    }

    /// The status of a check changed from `before` to `after`.
    pub(crate) fn note(
        &mut self,
        id: &CheckId,
        before: CheckStatus,
        after: CheckStatus,
        config: &Config,
        now: Instant,
    ) {
        if self.by_due.is_empty() {
            self.look_at = self.look_at.max(now);
        }
        if after > before {
            self.fell(id, after, config, now);
        } else if after < before {
            self.rose(id, before, config, now);
        }
    }

    fn fell(&mut self, id: &CheckId, to: CheckStatus, config: &Config, now: Instant) {
        let past =
            self.past.entry(id.clone()).or_insert(CheckHistory { falls: 0, fell_at: now, delayed: None });
        if now.since(past.fell_at) > config.check_hold_max * FORGIVEN_AFTER_PENALTIES {
            past.falls = 0;
        }
        past.falls = past.falls.saturating_add(1);
        past.fell_at = now;
        let falls = past.falls;
        let delayed = past.delayed.filter(|delayed| delayed.as_status > to);
        self.set_delayed(id, delayed.and_then(|delayed| Self::delay(delayed.as_status, falls, config, now)));
    }

    fn rose(&mut self, id: &CheckId, from: CheckStatus, config: &Config, now: Instant) {
        let Some(past) = self.past.get(id) else { return };
        if past.delayed.is_none() {
            let delayed = Self::delay(from, past.falls, config, now);
            if let Some(DelayedImprovement { delay, .. }) = delayed {
                tracing::warn!(
                    target: "shoal::core::damping",
                    check = id.as_str(),
                    told_as = from.as_str(),
                    better_for_s = delay.as_secs_f64(),
                    "a check keeps changing: other nodes see its worst status until it stays better for a while"
                );
            }
            self.set_delayed(id, delayed);
        }
    }

    fn delay(
        as_status: CheckStatus,
        falls: u32,
        config: &Config,
        now: Instant,
    ) -> Option<DelayedImprovement> {
        let delay = penalty(falls, RETURNS_FREE, config.check_hold_min, config.check_hold_max)?;
        Some(DelayedImprovement { as_status, delay, due: now + delay })
    }

    fn set_delayed(&mut self, id: &CheckId, delayed: Option<DelayedImprovement>) {
        let Some(past) = self.past.get_mut(id) else { return };
        if let Some(before) = std::mem::replace(&mut past.delayed, delayed) {
            self.by_due.remove(&(before.due, id.clone()));
        }
        if let Some(DelayedImprovement { due, .. }) = delayed {
            self.by_due.insert((due, id.clone()));
        }
    }

    /// Returns a check that has stayed better for long enough.
    pub(crate) fn release(&mut self, now: Instant) -> Option<CheckId> {
        let (_, id) = self.by_due.first().filter(|(at, _)| *at <= now).cloned()?;
        self.set_delayed(&id, None);
        Some(id)
    }

    /// The check was deregistered.
    pub(crate) fn forget(&mut self, id: &CheckId) {
        self.set_delayed(id, None);
        self.past.remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CheckStatus::{Critical, Passing, Warning};

    struct Told {
        damping: CheckDamping,
        id: CheckId,
        status: CheckStatus,
    }

    fn at(s: u64) -> Instant {
        Instant::START + Duration::from_secs(s)
    }

    impl Told {
        fn new() -> Self {
            let id = CheckId::new("c").expect("valid");
            Self { damping: CheckDamping::default(), id, status: Passing }
        }

        fn becomes(&mut self, status: CheckStatus, s: u64) -> CheckStatus {
            self.damping.note(&self.id, self.status, status, &Config::default(), at(s));
            self.status = status;
            self.damping.told(&self.id, status)
        }
    }

    #[test]
    fn reports_three_improvements_at_once_and_delays_later_ones() {
        let mut t = Told::new();
        for s in [0, 10, 20] {
            assert_eq!((t.becomes(Critical, s), t.becomes(Passing, s + 1)), (Critical, Passing));
        }
        let mut s = 30;
        for expected in [5, 10, 20, 40, 60, 60] {
            assert_eq!((t.becomes(Critical, s), t.becomes(Passing, s + 1)), (Critical, Critical));
            assert_eq!((t.damping.next(), t.damping.delayed()), (Some(at(s + 1 + expected)), 1));
            assert_eq!(t.damping.release(at(s + expected)), None);
            s += 1 + expected;
            assert_eq!(t.damping.release(at(s)).as_ref(), Some(&t.id));
            assert_eq!((t.damping.told(&t.id, Passing), t.damping.delayed()), (Passing, 0));
        }
    }

    #[test]
    fn reports_a_fall_at_once_and_restarts_the_wait() {
        let mut t = Told::new();
        for s in 0..4 {
            t.becomes(Warning, s);
            t.becomes(Passing, s);
        }
        assert_eq!((t.damping.told(&t.id, Passing), t.damping.next()), (Warning, Some(at(8))));
        assert_eq!(t.becomes(Critical, 5), Critical, "worse than what is delayed");
        assert_eq!(t.damping.next(), None);
        assert_eq!(t.becomes(Warning, 6), Critical);
        assert_eq!(t.damping.next(), Some(at(16)));
        assert_eq!(t.becomes(Passing, 7), Critical);
        assert_eq!(t.damping.next(), Some(at(16)), "better still changes nothing");
        assert_eq!(t.becomes(Warning, 8), Critical, "worse, but not as bad as it is told");
        assert_eq!(t.damping.next(), Some(at(28)));
    }

    #[test]
    fn forgets_the_past_of_stable_and_deregistered_checks() {
        let mut t = Told::new();
        for s in 0..4 {
            t.becomes(Critical, s);
            t.becomes(Passing, s);
        }
        assert!(t.damping.release(at(60)).is_some());
        assert_eq!((t.becomes(Critical, 700), t.becomes(Passing, 701)), (Critical, Passing));
        for s in 702..705 {
            t.becomes(Critical, s);
            t.becomes(Passing, s);
        }
        assert_eq!(t.damping.delayed(), 1);
        t.damping.forget(&t.id);
        assert_eq!((t.damping.delayed(), t.damping.told(&t.id, Passing)), (0, Passing));
        assert!(t.damping.past.is_empty() && t.damping.by_due.is_empty());
    }
}
