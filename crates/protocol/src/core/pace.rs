//! Slows an agent down when it is short of CPU time, so that being late creates less work for others.
//!
//! Agents tend to be short of CPU time together, so an agent assumes that its peers are as slow as itself. It *holds back*
//! while a timer is overdue, because its socket may still contain the response that the timer waits for. It also holds back
//! after a timer has sent datagrams: for each datagram, for as long as its recent timers were late. Meanwhile it responds to
//! requests and relays changes along trees, but it starts no gossip round, scheduled ping, retry or pull.
//!
//! Everything that falls due meanwhile goes out together, so a refutation never waits longer than an accusation. The wait is
//! bounded, so agents that are always slow still find a dead host, which they would not if late agents never accused.
//! A refutation can be held back at every hop, so such an agent also gives suspects more time, depending on its lag.

use crate::core::config::Config;
use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::members::MemberList;
use crate::model::Instant;
use std::time::Duration;

/// Timeouts whose lateness is remembered.
const SAMPLES: usize = 8;
/// Timers can be this late on a host that has CPU time to spare.
pub(super) const TIMER_SLACK: Duration = Duration::from_millis(5);
/// Even the slowest agent may send this many datagrams in a probe interval.
const DATAGRAMS_MIN: u32 = 6;
/// An agent whose recent timeouts have lost this much time is starved, and counts as such for a while. Its lag drops as soon as
/// it has nothing to do, while its peers may still be catching up.
const STARVED_LAG: Duration = Duration::from_millis(50);
const STARVED_FOR: Duration = Duration::from_secs(5);

/// For how long the `next` timer has been due, if it is. The time that loading a saved catalog takes does not count.
pub(super) fn lateness(
    next: Option<(Instant, AgentTimer)>,
    members: &MemberList,
    cx: &Cx,
) -> Option<Duration> {
    let (due, _) = next?;
    if due > cx.now || !cx.config.compensates_stalls() || members.restored().is_loading() {
        return None;
    }
    Some(cx.now.since(due))
}

/// Decides when the agent may next send anything that nobody has asked for.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    lateness: [Duration; SAMPLES],
    not_before: Instant,
    starved_until: Instant,
    /// While a datagram is handled: for how long a timeout has been due.
    pub(super) overdue: Duration,
}

impl Pace {
    /// When work that is due at `due` may run.
    pub(super) fn delay(&self, due: Instant) -> Instant {
        due.max(self.not_before)
    }

    pub(crate) fn holds_back(&self, now: Instant) -> bool {
        !self.overdue.is_zero() || now < self.not_before
    }

    pub(crate) fn is_starved(&self, now: Instant) -> bool {
        // A stall can outlast `starved_until`.
        now < self.starved_until || self.lag() >= STARVED_LAG
    }

    /// Whether the agent is too far behind with its socket to serve the catalog to a peer.
    pub(crate) fn is_far_behind(&self, config: &Config) -> bool {
        self.overdue >= config.probe_interval
    }

    /// Whether a host that is as slow as this one could handle a datagram from each of `members` within a probe timeout.
    pub(crate) fn affords_all(&self, members: usize, config: &Config) -> bool {
        self.lag().saturating_mul(members as u32) < config.probe_timeout
    }

    /// The time that recent timeouts have lost. The longest delay is excluded, because one pause is no shortage.
    pub(crate) fn lag(&self) -> Duration {
        let longest = self.lateness.iter().max().copied().unwrap_or_default();
        self.lateness.iter().sum::<Duration>() - longest
    }

    /// A timeout that was handled `late` has sent this many datagrams.
    pub(super) fn note_timeout(&mut self, late: Duration, datagrams: usize, config: &Config, now: Instant) {
        self.lateness.rotate_right(1);
        self.lateness[0] = late.saturating_sub(TIMER_SLACK);
        if self.lag() >= STARVED_LAG {
            self.starved_until = now + STARVED_FOR;
        }
        let each = self.lag().min(config.probe_interval / DATAGRAMS_MIN);
        self.not_before = now + each.saturating_mul(datagrams as u32).min(config.probe_interval);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wait in milliseconds after timeouts with these delays, each of which sent `datagrams`.
    fn wait_after(delays_ms: &[u64], datagrams: usize) -> u128 {
        let mut pace = Pace::default();
        for late in delays_ms {
            pace.note_timeout(Duration::from_millis(*late), datagrams, &Config::default(), Instant::START);
        }
        pace.delay(Instant::START).since_start().as_millis()
    }

    #[test]
    fn one_pause_and_imprecise_timers_delay_nothing() {
        assert_eq!(wait_after(&[2, 4, 60_000, 5, 1], 3), 0);
    }

    #[test]
    fn wait_grows_with_lateness_and_datagrams_up_to_a_probe_interval() {
        assert_eq!([0, 1, 3, 500].map(|datagrams| wait_after(&[25, 35, 45], datagrams)), [0, 50, 150, 1_000]);
        assert_eq!(wait_after(&[60_000; 20], 1), 166);
    }

    #[test]
    fn agent_stays_starved_through_a_long_stall_until_its_timeouts_are_punctual() {
        let (mut pace, config) = (Pace::default(), Config::default());
        for _ in 0..2 {
            pace.note_timeout(Duration::from_millis(300), 1, &config, Instant::START);
        }
        let after_stall = Instant::START + STARVED_FOR * 2;
        assert!(pace.is_starved(after_stall));

        for _ in 0..SAMPLES {
            pace.note_timeout(Duration::ZERO, 1, &config, after_stall);
        }
        assert!(!pace.is_starved(after_stall + STARVED_FOR));
    }

    #[test]
    fn punctual_timeouts_end_the_wait() {
        assert_eq!(wait_after(&[[900; SAMPLES], [0; SAMPLES]].concat(), 3), 0);
    }
}
