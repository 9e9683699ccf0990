//! The probe that foca runs: repeats its ping, measures its round-trip time, and accuses in its name.
//!
//! Foca sends the first ping and the requests to helpers. It judges a probe only when it starts the next one.
//! Until then late nacks still count, but answers do not: foca's timer has ended the probe.

use super::{PINGS, ProbeAck, SwimProbe};
use crate::core::members::swim::adapter::identity::FocaId;
use crate::core::members::swim::{Swim, SwimOutput};
use crate::model::{Incarnation, Instant};
use crate::wire::frame::{SwimFrame, SwimMessage};
use std::net::SocketAddr;
use std::time::Duration;

#[derive(Debug, Clone)]
pub(super) struct FocaProbe {
    pub(super) probe: SwimProbe,
    ping: SwimFrame,
    addr: SocketAddr,
    window: Duration,
    pings_max: u32,
    /// The member first asked for proof that this node receives datagrams at its address.
    challenged: bool,
    pub(super) ended: bool,
}

impl FocaProbe {
    /// When to repeat the ping.
    pub(super) fn next_ping(&self) -> Option<Instant> {
        if self.ended { None } else { self.probe.next_ping(self.window, self.pings_max) }
    }

    pub(super) fn postpone(&mut self, by: Duration, now: Instant) {
        self.probe.began += by.min(now.since(self.probe.began));
    }
}

impl Swim {
    /// Follows a frame that foca sends: a ping, which begins a probe, or a request to a helper.
    pub(in crate::core::members::swim) fn follow_foca(
        &mut self,
        frame: &SwimFrame,
        addr: SocketAddr,
        now: Instant,
    ) {
        match frame.message {
            SwimMessage::Ping(number) => self.follow_ping(frame, number, addr, now),
            SwimMessage::PingRequest(..) if self.config.sends_nacks() => {
                if let Some(FocaProbe { probe, .. }) = &mut self.probing.foca {
                    probe.silent_helpers.insert(frame.to);
                    self.output.push_back(SwimOutput::Overdue(probe.target));
                }
            }
            _ => {}
        }
    }

    fn follow_ping(&mut self, ping: &SwimFrame, number: u8, addr: SocketAddr, now: Instant) {
        self.counters.probes_sent += 1;
        let adapts = self.config.adapts_to_network();
        if adapts {
            let wait = self.direct_wait(self.peers.rtt(ping.to));
            self.runtime.timers.hasten_indirect(now + wait);
        }
        let incarnation = self.peers.get(ping.to).map_or(0, |p| p.incarnation);
        self.probing.foca = Some(FocaProbe {
            probe: SwimProbe { pings: 1, ..SwimProbe::new(ping.to, ping.to_epoch, incarnation, number, now) },
            ping: *ping,
            addr,
            // A second ping spoils the measurement, so a long timeout has to delay it.
            window: self.config.probe_interval.max(self.config.probe_timeout * 2),
            pings_max: if adapts { self.probing.loss.of_pings(PINGS) } else { 1 },
            challenged: false,
            ended: false,
        });
    }

    pub(super) fn answer_foca_probe(&mut self, answer: &ProbeAck, now: Instant) {
        let Some(FocaProbe { probe, ended: false, .. }) = &mut self.probing.foca else { return };
        if !probe.accept(answer) {
            return;
        }
        let (target, rtt) = (probe.target, probe.rtt(answer, now));
        self.note_success(rtt.is_some());
        // Only these probes go to all members in turn. On a blocked path, all answers are indirect, and only the first counts.
        if self.probing.indirect.is_sample(target, answer.direct) {
            self.counters.probes_sampled += 1;
            self.counters.probes_retried += u64::from(rtt.is_none());
        }
        if rtt.is_none() && answer.direct {
            self.peers.note_late_answer(answer.by);
        }
        // The answer may be for another probe of this member with the same number.
        if let Some(rtt) = rtt.filter(|_| !self.probing.shoal.awaits(answer)) {
            self.take_sample(answer.by, rtt);
        }
    }

    pub(super) fn repeat_foca_ping(&mut self, now: Instant) {
        let Some(foca) = &mut self.probing.foca else { return };
        if foca.next_ping().is_none_or(|at| at > now) {
            return;
        }
        foca.probe.pings += 1;
        foca.ping.from_incarnation = self.incarnation;
        self.output.push_back(SwimOutput::SendAgain(foca.addr, foca.ping));
    }

    /// Handles a refusal: the node at `addr` ignored the ping, because it first asked for proof that this
    /// node receives datagrams. The missing answer is no packet loss. The ping is sent again, and its time
    /// counts from now.
    pub(crate) fn handle_refusal(&mut self, addr: SocketAddr, now: Instant) {
        let Some(foca) = &mut self.probing.foca else { return };
        let waits = !foca.ended && !foca.probe.answered && foca.probe.pings == 1;
        if waits && foca.addr == addr && !foca.challenged {
            foca.challenged = true;
            foca.probe.began = now;
            self.output.push_back(SwimOutput::Send(addr, foca.ping));
        }
    }

    /// Ends the probe, because foca starts its next one.
    pub(in crate::core::members::swim) fn end_foca_probe(&mut self, now: Instant) {
        // Without nacks and local health, nothing more is done with it.
        let ended = self.probing.foca.take().filter(|_| self.config.sends_nacks());
        self.runtime.nacks_missing = ended.as_ref().map_or(0, |foca| foca.probe.missing_nacks(&self.peers));
        if let Some(foca) = ended.as_ref().filter(|foca| !foca.ended) {
            self.call_roll_after(&foca.probe, now);
        }
        self.probing.foca = ended.map(|foca| FocaProbe { ended: true, ..foca });
    }

    /// Accuses the target of a probe that foca found unanswered. If the member was suspect already, this
    /// confirms the suspicion.
    pub(in crate::core::members::swim) fn confirm_foca_probe(&mut self, target: FocaId, now: Instant) {
        if let Some(FocaProbe { probe, .. }) = &self.probing.foca
            && (probe.target, probe.epoch) == (target.key, target.epoch)
        {
            self.accuse_after_foca_probe(target, probe.incarnation, now);
        }
    }

    /// Accuses a member that did not answer foca's probe.
    pub(in crate::core::members::swim) fn accuse_after_foca_probe(
        &mut self,
        target: FocaId,
        incarnation: Incarnation,
        now: Instant,
    ) {
        let since = self.probing.foca.as_ref().map(|foca| foca.probe.began);
        if self.config.notices_isolation() && since.is_some_and(|began| self.heard_nothing_since(began)) {
            return;
        }
        let cost = std::mem::take(&mut self.runtime.last_cost);
        self.accuse(target.key, target.epoch, incarnation, false, cost, now);
    }
}
