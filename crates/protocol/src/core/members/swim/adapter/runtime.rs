//! Foca's interface to the outside: collects its messages, timers and notifications.

use super::identity::{FocaId, get_header};
use super::timers::Timers;
use crate::core::members::swim::probing::LocalHealth;
use crate::model::Instant;
use foca::{Header, Notification, Runtime, Timer};
use std::time::Duration;

#[derive(Debug)]
pub(in super::super) struct FocaRuntime {
    pub(in super::super) timers: Timers,
    pub(in super::super) now: Instant,
    pub(in super::super) health: LocalHealth,
    /// While this agent is isolated, its health score does not slow down its probes.
    pub(in super::super) isolated: bool,
    /// Foca probes only once in a cycle of the ring.
    pub(in super::super) skips_intervals: bool,
    /// Helpers of the current probe that have sent no nack.
    pub(in super::super) nacks_missing: u32,
    pub(in super::super) sends: Vec<Header<FocaId>>,
    pub(in super::super) renewed: Option<FocaId>,
    /// Target of the probe that has just ended without an answer.
    pub(in super::super) unanswered: Option<FocaId>,
    /// What that probe added to the health score.
    pub(in super::super) last_cost: u32,
}

impl FocaRuntime {
    pub(in super::super) fn new(health: LocalHealth, now: Instant) -> Self {
        Self {
            timers: Timers::default(),
            now,
            health,
            isolated: false,
            skips_intervals: false,
            nacks_missing: 0,
            sends: Vec::new(),
            renewed: None,
            unanswered: None,
            last_cost: 0,
        }
    }
}

impl Runtime<FocaId> for FocaRuntime {
    fn notify(&mut self, notification: Notification<'_, FocaId>) {
        match notification {
            Notification::Rejoin(id) => self.renewed = Some(*id),
            // This must happen before foca requests the timers of the next probe, because the score stretches
            // them.
            Notification::ProbeFailed(_, id) => {
                self.unanswered = Some(*id);
                self.last_cost = self.health.probe_failed(self.nacks_missing);
            }
            // Member changes arrive through the codec, and sent messages through `send_to`.
            Notification::MemberUp(_)
            | Notification::MemberDown(_)
            | Notification::Rename(..)
            | Notification::Active
            | Notification::Idle
            | Notification::Defunct
            | Notification::DataReceived(_)
            | Notification::DataSent(_) => {}
        }
    }

    fn send_to(&mut self, _to: FocaId, mut data: &[u8]) {
        if let Ok(header) = get_header(&mut data) {
            self.sends.push(header);
        }
    }

    fn submit_after(&mut self, timer: Timer<FocaId>, after: Duration) {
        let intervals =
            if self.skips_intervals { crate::core::members::swim::probing::CYCLE_INTERVALS } else { 1 };
        let stretch = |after| if self.isolated { after } else { self.health.stretch(after) };
        let after = match timer {
            // `suspicion` runs the timeouts of suspicions.
            Timer::ChangeSuspectToDown { .. } => return,
            Timer::ProbeRandomMember(_) => stretch(after * intervals),
            Timer::SendIndirectProbe { .. } => stretch(after),
            Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_)
            | Timer::PeriodicGossip(_)
            | Timer::RemoveDown(_) => after,
        };
        self.timers.submit(timer, self.now, after);
    }
}
