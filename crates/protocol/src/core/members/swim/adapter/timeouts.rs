//! Timers of foca that are due, and a watchdog for its probes.

use crate::core::members::swim::{FocaId, Swim, SwimOutput, WATCHDOG_INTERVALS};
use crate::model::Instant;
use crate::wire::frame::Liveness;
use foca::Timer;
use std::time::Duration;

impl Swim {
    pub(in super::super) fn handle_timer(&mut self, timer: Timer<FocaId>, now: Instant) {
        match &timer {
            // Foca would mark a healthy member down that has refuted the suspicion in the meantime. So foca
            // only gets the timer if the suspicion still stands.
            Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                let stands = self.peers.get(member_id.key).is_some_and(|p| {
                    p.epoch == member_id.epoch
                        && p.incarnation == *incarnation
                        && p.state == Liveness::Suspect
                });
                if !stands {
                    return;
                }
            }
            Timer::RemoveDown(id) => {
                let id = *id;
                let stands =
                    self.peers.get(id.key).is_some_and(|p| p.epoch == id.epoch && !p.state.is_live());
                if !stands {
                    return;
                }
                let removed = self.peers.remove(id.key);
                if let Some(peer) = &removed {
                    self.note_neighbours(id.key, &[peer.addr, peer.addr]);
                }
                let failed = removed.filter(|p| p.state == Liveness::Down);
                self.output.push_back(SwimOutput::Removed(id.key, failed.map(|p| p.addr)));
            }
            Timer::ProbeRandomMember(_) => self.end_foca_probe(now),
            Timer::SendIndirectProbe { .. }
            | Timer::PeriodicAnnounce(_)
            | Timer::PeriodicGossip(_)
            | Timer::PeriodicAnnounceDown(_) => {}
        }
        let probes = matches!(timer, Timer::ProbeRandomMember(_));
        self.runtime.skips_intervals = probes && self.walks_ring();
        // The possible errors are "not connected" and "the last cycle was incomplete". Foca has recovered
        // from both when it returns them.
        let _ = self.with_foca(now, |foca, runtime| foca.handle_timer(timer, runtime));
        if probes {
            self.plan_turn(now);
        }
        self.runtime.skips_intervals = false;
    }

    pub(in super::super) fn watch_after(&self) -> Duration {
        self.runtime.health.longest(self.config.probe_interval * WATCHDOG_INTERVALS)
    }

    /// Restarts probing if no probe is scheduled although there are members to probe. A new identity makes
    /// foca schedule a probe again.
    pub(in super::super) fn check_watchdog(&mut self, now: Instant) {
        if now < self.watchdog_at {
            return;
        }
        self.watchdog_at = now + self.watch_after();
        if self.peers.live().is_empty() || self.runtime.timers.has_probe(self.watchdog_at) {
            return;
        }
        self.counters.watchdog += 1;
        tracing::error!(
            target: "shoal::core::swim",
            timers = self.runtime.timers.len(), "no probe is scheduled; starting over"
        );
        self.change_epoch(self.id.epoch.next(), now);
    }
}
