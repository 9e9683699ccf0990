//! The ring: every second probe goes to the next member in the order of keys.
//!
//! With random probes alone, a member is pinged once per interval on average, but some members are not pinged
//! for several intervals. So foca's random probe runs only in every second interval. In the intervals
//! between, this agent probes its *successor*: the next live member in the order of keys. Every member is thus
//! pinged by its predecessor every two intervals.
//!
//! The random probes find a failed member whose predecessor is dead, slow or cut off. At equal load, after a
//! fraction `x` of two intervals, a crashed member is undetected with probability `(1 - x) exp(-x)` instead
//! of `exp(-2 x)`. It is detected after 0.74 intervals on average, and after two at the latest.

use super::witnesses::mixed;
use crate::core::swim::Swim;
use crate::model::{Instant, NodeKey};
use std::time::Duration;

/// Number of turns in which a joining node also probes a random member. It must find its network coordinate,
/// and one neighbour is not enough for that.
const RANDOM_PROBES_MAX: u32 = 60;
/// Minimum number of other members for ring probes. With fewer, a random probe has no choice.
const OTHERS_MIN: usize = 2;

/// When to probe the successor.
#[derive(Debug, Default)]
pub(super) struct ProbeRing {
    /// When the wait for the next probe of the successor began, and when it ends.
    turn: Option<(Instant, Instant)>,
    /// Turns in which this agent also probed a random member.
    random_probes: u32,
}

impl ProbeRing {
    pub(super) fn next(&self) -> Option<Instant> {
        self.turn.map(|(_, due)| due)
    }

    pub(super) const fn stop(&mut self) {
        self.turn = None;
    }

    pub(super) fn postpone(&mut self, by: Duration, now: Instant) {
        if let Some((since, due)) = &mut self.turn {
            let by = by.min(now.since(*since));
            *since += by;
            *due += by;
        }
    }

    /// Shortens the time that is left to `share` of it.
    pub(super) fn hasten(&mut self, now: Instant, share: f64) {
        self.turn = self.turn.map(|(_, due)| (now, now + due.since(now).mul_f64(share)));
    }
}

impl Swim {
    /// Whether this agent runs ring probes.
    pub(in crate::core::swim) fn walks_ring(&self) -> bool {
        self.config.is_shoal() && self.peers.live().len() >= OTHERS_MIN
    }

    /// Schedules the next ring probe after foca has started a probe. Foca skips the next interval.
    pub(in crate::core::swim) fn plan_turn(&mut self, now: Instant) {
        let wait = self.config.probe_interval;
        let wait = if self.runtime.isolated { wait } else { self.runtime.health.stretch(wait) };
        let probes =
            self.runtime.skips_intervals && self.probing.foca.as_ref().is_some_and(|foca| !foca.ended);
        self.probing.ring.turn = probes.then(|| (now, now + wait));
    }

    /// Probes the successor. If foca's probe is still unanswered, foca ends it now and starts its next one
    /// instead.
    pub(in crate::core::swim) fn run_turn(&mut self, now: Instant) {
        if self.probing.ring.next().is_none_or(|due| due > now) {
            return;
        }
        self.probing.ring.stop();
        if self.probing.foca.as_ref().is_some_and(|foca| foca.probe.answered)
            && let Some(successor) = self.successor()
        {
            if let Some(other) = self.random_member().filter(|other| *other != successor) {
                self.begin_regular_probe(other, now);
            }
            self.begin_regular_probe(successor, now);
        } else {
            self.runtime.timers.hasten_probe(now, 0.0);
        }
    }

    /// A random member for a joining node to probe.
    fn random_member(&mut self) -> Option<NodeKey> {
        let turns = &mut self.probing.ring.random_probes;
        if *turns >= RANDOM_PROBES_MAX {
            return None;
        }
        *turns += 1;
        let live = self.peers.live();
        let draw = mixed(self.id.key.0, self.id.epoch.0, u64::from(*turns));
        live.get((draw % live.len().max(1) as u64) as usize).copied()
    }

    /// Ends the additional random probes of a joining node.
    pub(in crate::core::swim) fn settle_in(&mut self) {
        self.probing.ring.random_probes = RANDOM_PROBES_MAX;
    }

    /// The next member in the order of keys that is alive. Suspects are skipped, because other members probe
    /// them.
    pub(super) fn successor(&self) -> Option<NodeKey> {
        self.peers.successors(self.id.key).next()
    }
}
