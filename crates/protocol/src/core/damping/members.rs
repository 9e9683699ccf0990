//! Flapping members: those that keep failing and coming back.
//!
//! The first return of a member is shown at once. After later failures of the same process, the member is
//! shown as failed until it has been alive for [`STEADY`]. To readers, a link that drops every few seconds is
//! therefore a single failure. After that the member is shown as alive and *flapping*, and answers list it
//! behind others. It counts as flapping for `hold_min`, doubled with each failure up to `hold_max`. For a new
//! process three more returns are shown at once.
//!
//! Each agent counts the failures that it sees itself. Its own link may be the one that drops, so flapping
//! never excludes a member that is reachable.
//!
//! This module does not affect membership: probing, gossip and repair use the actual state of a member.
//!
//! While a returned member is still shown as failed, its instances are a last resort, unless a port check kept them usable. The
//! flapping state clears only after a period without suspicions. Agents' counts can differ, and so can their rankings for a while.

use super::{FORGIVEN_AFTER_PENALTIES, penalty};
use crate::core::config::Config;
use crate::model::{Generation, Instant, NodeKey};
use crate::wire::frame::Liveness;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A member that has been alive for this long is shown as alive, whatever its past.
const STEADY: Duration = Duration::from_secs(5);
/// Returns of new processes that are shown at once, in addition to the first return.
const RESTARTS_FREE: u32 = 3;

/// A member that has failed before.
#[derive(Debug, Clone, Copy)]
struct FailureHistory {
    falls: u32,
    fell_at: Instant,
    /// The generation in which it is failed now.
    down_in: Option<Generation>,
    /// How long it counts as flapping, if it does.
    penalty: Option<Duration>,
    /// Whether it is shown as failed until it has been alive for [`STEADY`].
    is_quarantined: bool,
    /// When the current one of these two periods ends.
    due: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Damping {
    past: BTreeMap<NodeKey, FailureHistory>,
    by_due: BTreeSet<(Instant, NodeKey)>,
    /// Flapping members are never shown as failed.
    pub(crate) never_quarantines: bool,
}

impl Damping {
    /// Whether a member is shown as failed although it is reachable.
    pub(crate) fn is_quarantined(&self, key: NodeKey) -> bool {
        !self.never_quarantines && self.past.get(&key).is_some_and(|p| p.is_quarantined)
    }

    /// Whether a member keeps failing and coming back. Its next failure does not end that.
    pub(crate) fn is_flapping(&self, key: NodeKey) -> bool {
        self.past.get(&key).is_some_and(|p| p.penalty.is_some())
    }

    /// The number of flapping members that are not failed at the moment.
    pub(crate) fn flapping(&self) -> usize {
        self.past.values().filter(|past| past.penalty.is_some() && past.down_in.is_none()).count()
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.by_due.first().map(|(at, _)| *at)
    }

    /// Notes the current state of a member.
    pub(crate) fn note(
        &mut self,
        key: NodeKey,
        state: Liveness,
        run: Generation,
        config: &Config,
        now: Instant,
    ) {
        match state {
            Liveness::Down => self.fell(key, run, config, now),
            Liveness::Left => self.forget(key),
            Liveness::Alive | Liveness::Suspect => {
                let Some(past) = self.past.get_mut(&key) else { return };
                if let Some(before) = past.down_in.take() {
                    let free = if run > before { 1 + RESTARTS_FREE } else { 1 };
                    past.penalty = penalty(past.falls, free, config.hold_min, config.hold_max);
                    past.is_quarantined = past.penalty.is_some();
                }
                let wait = past
                    .penalty
                    .map(|penalty| if past.is_quarantined { penalty.min(STEADY) } else { penalty });
                // Answers include a suspect like any other member, but the time that it has to stay up starts
                // again.
                let due = wait.filter(|_| past.is_quarantined || state == Liveness::Alive);
                let due = due.map(|wait| past.due.unwrap_or(now + wait));
                self.set_due(key, due);
            }
        }
    }

    fn fell(&mut self, key: NodeKey, run: Generation, config: &Config, now: Instant) {
        let none = FailureHistory {
            falls: 0,
            fell_at: now,
            down_in: None,
            penalty: None,
            is_quarantined: false,
            due: None,
        };
        let past = self.past.entry(key).or_insert(none);
        if past.down_in.replace(run).is_some() {
            return;
        }
        if now.since(past.fell_at) > config.hold_max * FORGIVEN_AFTER_PENALTIES {
            past.falls = 0;
        }
        past.falls = past.falls.saturating_add(1);
        past.fell_at = now;
        past.is_quarantined = false;
        self.set_due(key, None);
    }

    fn set_due(&mut self, key: NodeKey, due: Option<Instant>) {
        let Some(past) = self.past.get_mut(&key) else { return };
        if let Some(before) = std::mem::replace(&mut past.due, due) {
            self.by_due.remove(&(before, key));
        }
        if let Some(due) = due {
            self.by_due.insert((due, key));
        }
    }

    /// Returns a member that is shown differently from now on, because it stayed up for long enough.
    pub(crate) fn release(&mut self, now: Instant) -> Option<NodeKey> {
        let (at, key) = *self.by_due.first().filter(|(at, _)| *at <= now)?;
        let past = self.past.get_mut(&key)?;
        let rest = past.penalty.filter(|_| past.is_quarantined).map(|penalty| penalty.saturating_sub(STEADY));
        past.is_quarantined = false;
        let rest = rest.filter(|rest| !rest.is_zero());
        if rest.is_none() {
            past.penalty = None;
        }
        self.set_due(key, rest.map(|rest| at + rest));
        Some(key)
    }

    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.set_due(key, None);
        self.past.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Liveness::{Alive, Down, Left, Suspect};

    const KEY: NodeKey = NodeKey(7);

    fn at(s: u64) -> Instant {
        Instant::START + Duration::from_secs(s)
    }

    struct Told(Damping);

    impl Told {
        fn note(&mut self, state: Liveness, run: u64, s: u64) -> bool {
            self.0.note(KEY, state, Generation(run), &Config::default(), at(s));
            self.0.is_quarantined(KEY)
        }
    }

    #[test]
    fn returned_member_is_hidden_for_five_seconds_and_then_flapping() {
        let mut d = Told(Damping::default());
        assert!(!d.note(Alive, 1, 0) && !d.note(Down, 1, 10) && !d.note(Alive, 1, 20));
        assert!(!d.0.is_flapping(KEY), "the first return");
        let mut s = 100;
        for expected in [30, 60, 120, 120, 120] {
            assert!(!d.note(Down, 1, s), "a failed member is not held, it has failed");
            assert!(d.note(Alive, 1, s + 10) && d.0.is_flapping(KEY));
            assert_eq!(d.0.release(at(s + 14)), None);
            assert_eq!(d.0.release(at(s + 15)), Some(KEY));
            assert!(!d.0.is_quarantined(KEY) && d.0.is_flapping(KEY));
            assert_eq!(d.0.next(), Some(at(s + 10 + expected)));
            s += 10 + expected;
            assert_eq!(d.0.release(at(s)), Some(KEY));
            assert!(!d.0.is_flapping(KEY) && d.0.next().is_none());
        }
    }

    #[test]
    fn suspicion_restarts_the_flapping_time_and_hides_nothing() {
        let mut d = Told(Damping::default());
        for s in [0, 10] {
            d.note(Down, 1, s);
            d.note(Alive, 1, s + 1);
        }
        assert!(d.note(Suspect, 1, 12));
        assert_eq!(d.0.next(), Some(at(16)), "five seconds, whatever is suspected meanwhile");
        assert_eq!(d.0.release(at(16)), Some(KEY));
        assert!(!d.note(Alive, 1, 20), "hearing of it again changes nothing");
        assert_eq!(d.0.next(), Some(at(41)));
        assert!(!d.note(Suspect, 1, 30));
        assert_eq!(d.0.next(), None);
        assert!(!d.note(Alive, 1, 35) && d.0.is_flapping(KEY));
        assert_eq!(d.0.next(), Some(at(65)));
        assert!(!d.note(Down, 1, 60));
        assert_eq!((d.0.next(), d.0.flapping()), (None, 0));
        assert!(d.0.is_flapping(KEY), "port checks may keep it in use");
    }

    #[test]
    fn shows_four_restarts_at_once_and_delays_the_next() {
        let mut d = Told(Damping::default());
        for run in 1..=4 {
            d.note(Down, run, run * 10);
            assert!(!d.note(Alive, run + 1, run * 10 + 1), "run {run}");
        }
        d.note(Down, 5, 50);
        assert!(d.note(Alive, 6, 51));
    }

    #[test]
    fn forgets_the_past_of_stable_and_left_members() {
        let mut d = Told(Damping::default());
        d.note(Down, 1, 0);
        d.note(Alive, 1, 1);
        d.note(Down, 1, 1_300);
        assert!(!d.note(Alive, 1, 1_301), "twenty minutes without a failure");
        d.note(Down, 1, 1_310);
        assert!(d.note(Alive, 1, 1_311));
        d.note(Left, 1, 1_312);
        assert!(d.0.past.is_empty() && d.0.next().is_none());
    }
}
