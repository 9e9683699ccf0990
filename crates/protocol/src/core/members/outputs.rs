//! Carries out what SWIM, the headcount and avoidance ask for: passes it between them, or puts it into the outbox.

use super::availability::{
    Availability, Candidacy, CheckedMember, HostVerdict, MemberEvidence, OwnerStatus, Precedence,
    RestartGrace, ReturnFacts, ReturnStep, SessionPurpose,
};
use super::avoidance::AvoidanceOutput;
use super::headcount::HeadcountOutput;
use super::swim::SwimOutput;
use super::{Evidence, MemberList, saved_evidence};
use crate::core::context::Cx;
use crate::core::dissemination::NewRumour;
use crate::core::event::Event;
use crate::core::signal::{OutgoingSwim, Signal};
use crate::model::{Instant, NodeKey, NodeRecord, OnAgentFailure};
use crate::wire::Frame;
use crate::wire::frame::{
    Accusation, Charge, CoordinateMessage, Liveness, MemberUpdate, SilenceNotice, SwimFrame, SwimMessage,
};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

/// The largest cluster in which agents ping a member whose report they doubt. They all doubt the same reports.
const DOUBTERS_MAX: usize = 64;
/// How long before the end of a restart grace deputies take over, so that callers see no gap.
const HANDOVER: Duration = Duration::from_secs(2);

impl MemberList {
    /// Carries out one output. Returns false if there is none. The next one may depend on the signals that this one
    /// leaves, so deliver those first.
    pub(crate) fn carry_out_next(&mut self, evidence: Evidence<'_>, cx: &mut Cx) -> bool {
        if let Some(output) = self.swim.poll() {
            self.carry_out_swim(output, evidence, cx);
        } else if let Some(output) = self.headcount.poll() {
            self.carry_out_headcount(output, cx);
        } else if let Some(output) = self.avoidance.poll() {
            self.carry_out_avoidance(output, cx);
        } else {
            return false;
        }
        true
    }

    fn carry_out_swim(&mut self, output: SwimOutput, evidence: Evidence<'_>, cx: &mut Cx) {
        match output {
            // A displaced agent speaks for no member, so it drops these.
            SwimOutput::Send(..)
            | SwimOutput::SendAgain(..)
            | SwimOutput::Tell(..)
            | SwimOutput::Notice(..)
            | SwimOutput::Accused(_)
            | SwimOutput::TellAccusation(..)
            | SwimOutput::Nack(..)
            | SwimOutput::Remembered(_)
            | SwimOutput::Rival(..)
                if cx.own.is_displaced() => {}
            SwimOutput::Send(addr, frame) => self.send_swim(addr, frame, false, cx),
            SwimOutput::SendAgain(addr, frame) => self.send_swim(addr, frame, true, cx),
            SwimOutput::Tell(addr, update) => cx.out.send(addr, &[Frame::Members(vec![update])]),
            SwimOutput::Notice(addr, key, epoch) => cx.out.send(addr, &[Frame::DownNotice(key, epoch)]),
            SwimOutput::News(update) => cx.dissemination.spread(NewRumour::Member(update), cx.sender, cx.now),
            SwimOutput::Accused(accusation) => self.spread_accusation(accusation, cx),
            SwimOutput::Absolved(subject, accusers) => cx.dissemination.absolve(subject, &accusers),
            SwimOutput::TellAccusation(addr, own) => {
                cx.out.send(addr, &[Frame::Accusations(Charge::group(&[own]))])
            }
            SwimOutput::Nack(addr, nack) => cx.out.send(addr, &[Frame::Nack(nack)]),
            SwimOutput::Overdue(key) => self.check_early(key, SessionPurpose::Vouch),
            SwimOutput::Silent(key) => self.announce_silence(key, cx),
            // The responses to a headcount would come too late.
            SwimOutput::SilentHelpers(_) if !cx.pace.affords_all(self.live_count(), &cx.config) => {}
            SwimOutput::SilentHelpers(key) => {
                self.headcount.handle_failed_probe(key, self.swim.peers(), &cx.config, cx.now);
            }
            SwimOutput::Measured(key, rtt) => {
                if let Some(peer) = self.swim.peers().get(key) {
                    self.coordinates.handle_measured(key, peer.addr, rtt);
                    cx.out.signal(Signal::RoundTrip(key, rtt));
                }
            }
            SwimOutput::Changed(key) => {
                self.follow_change(key, evidence, cx);
                self.end_pending_leave(key, cx);
            }
            SwimOutput::Neighbour(key) => cx.out.emit(Event::MemberChanged(key)),
            SwimOutput::Removed(key, addr) => {
                self.coordinates.forget(key);
                self.damping.forget(key);
                self.returns.forget(key);
                self.restored.remove(key);
                self.restarts.remove(key);
                self.avoidance.forget(key);
                cx.out.signal(Signal::MemberRemoved { key, addr });
            }
            SwimOutput::Renewed(epoch) => {
                tracing::info!(
                    target: "shoal::core::agent",
                    epoch = epoch.0,
                    "other members marked this node failed; it continues in a new epoch"
                );
                self.port_checks.note_own_absence(cx.now);
                cx.out.signal(Signal::MemberChanged(cx.own.key()));
            }
            SwimOutput::Remembered(epoch) => cx.out.signal(Signal::Remembered(epoch)),
            SwimOutput::Rival(addr, epoch) => cx.out.signal(Signal::Rival(addr, epoch)),
            SwimOutput::Asked(addr) => cx.out.signal(Signal::Rejected(addr)),
        }
    }

    fn carry_out_headcount(&mut self, output: HeadcountOutput, cx: &mut Cx) {
        match output {
            HeadcountOutput::Changed(key) => {
                self.show_change(key, cx);
                // This agent has verified a headcount before it shows it.
                if self.headcount.is_absent(key) {
                    self.avoidance.handle_unanswered(key);
                }
            }
            HeadcountOutput::Ping { to, is_of_all } => {
                let Some((addr, ping)) = self.plain_ping(to) else { return };
                let frames = [ping, Frame::Absent(Vec::new())];
                cx.out.send(addr, if is_of_all { &frames } else { &frames[..1] });
            }
            HeadcountOutput::CheckPorts(key) => self.check_early(key, SessionPurpose::Rank),
            HeadcountOutput::List(to, part) => {
                let Some(peer) = self.peers().get(to) else { return };
                cx.out.send(peer.addr, &[Frame::Absent(part.to_vec())]);
            }
        }
    }

    fn carry_out_avoidance(&mut self, output: AvoidanceOutput, cx: &mut Cx) {
        match output {
            AvoidanceOutput::Changed(key) => cx.out.emit(Event::MemberChanged(key)),
            AvoidanceOutput::Ping(key) if self.would_swamp(key, cx) => {}
            AvoidanceOutput::Ping(key) => {
                let Some(((addr, ping), known)) = self.plain_ping(key).zip(self.peers().as_update(key))
                else {
                    return;
                };
                let frames = [ping, Frame::Members(vec![known])];
                cx.out.send(addr, if known.state == Liveness::Suspect { &frames } else { &frames[..1] });
            }
        }
    }

    /// Whether a report would come true if all agents in this one's position pinged the member. Without a ping, a doubted
    /// report counts once the member has had time to refute it.
    fn would_swamp(&self, key: NodeKey, cx: &Cx) -> bool {
        let is_doubted = !self.avoidance.is_believed(key);
        (is_doubted && self.live_count() > DOUBTERS_MAX)
            || !cx.pace.affords_all(self.live_count(), &cx.config)
    }

    /// Tries the ports of a member that is slow to answer, to know in time whether its host is silent or only its agent.
    fn check_early(&mut self, key: NodeKey, purpose: SessionPurpose) {
        if !self.is_lossy() {
            self.port_checks.request(key, purpose);
            self.note_changed(key);
        }
    }

    // ---- probes

    /// Has a SWIM frame sent. The receiver is also told if it is suspect or has a successor.
    pub(super) fn send_swim(&mut self, to: SocketAddr, frame: SwimFrame, is_repeated: bool, cx: &mut Cx) {
        let location = self.location_beside(&frame, cx);
        let update = self.peers().as_update(frame.to).filter(|update| {
            let is_suspect = update.state == Liveness::Suspect && cx.config.tells_suspects();
            // The rumours can contain records of the successor. Without the update, the receiver takes them for
            // those of a former run of its own, and begins an epoch after the successor's.
            let has_successor = update.epoch > frame.to_epoch && update.addr != to;
            is_suspect || has_successor
        });
        cx.out.signal(Signal::SendSwim(OutgoingSwim { to, frame, is_repeated, update, location }));
    }

    fn location_beside(&mut self, frame: &SwimFrame, cx: &Cx) -> Option<CoordinateMessage> {
        match frame.message {
            SwimMessage::Ping(_) => {
                let asks = cx.config.exchanges_coordinates() && self.coordinates.asks(frame.to, cx.now);
                asks.then_some(CoordinateMessage::Wanted)
            }
            SwimMessage::Ack(_) => self.coordinates.answers(frame.to).map(CoordinateMessage::Told),
            SwimMessage::PingRequest(..)
            | SwimMessage::IndirectPing(..)
            | SwimMessage::IndirectAck(..)
            | SwimMessage::ForwardedAck(..)
            | SwimMessage::Gossip
            | SwimMessage::TurnUndead => None,
        }
    }

    // ---- members that do not answer

    fn spread_accusation(&mut self, accusation: Accusation, cx: &mut Cx) {
        cx.dissemination.spread(NewRumour::Accusation(accusation), cx.sender, cx.now);
        self.note_changed(accusation.subject);
        if accusation.accuser == cx.own.key() {
            self.avoidance.handle_unanswered(accusation.subject);
        }
        if accusation.refused {
            cx.out.emit(Event::MemberChanged(accusation.subject));
        }
    }

    fn announce_silence(&mut self, key: NodeKey, cx: &mut Cx) {
        let Some(known) = self.peers().as_update(key) else { return };
        let notice = SilenceNotice { key, epoch: known.epoch, incarnation: known.incarnation };
        if self.port_checks.verdict(key) != HostVerdict::Serving && self.spread_silence(notice, None, cx) {
            self.avoidance.handle_unanswered(key);
            self.ask_to_refute_silence(key, cx);
        }
    }

    /// Shows and spreads a notice. Returns whether it was new.
    pub(super) fn spread_silence(
        &mut self,
        notice: SilenceNotice,
        from: Option<NodeKey>,
        cx: &mut Cx,
    ) -> bool {
        let is_new = self.notices.handle_notice(notice, self.swim.peers(), cx.config.probe_interval, cx.now);
        if is_new {
            cx.dissemination.spread(NewRumour::Silence(notice), from, cx.now);
            self.show_change(notice.key, cx);
        }
        is_new
    }

    /// Tells a member that a notice about it holds. It may have missed the notice.
    pub(super) fn ask_to_refute_silence(&self, key: NodeKey, cx: &mut Cx) {
        let peers = self.peers();
        if peers.get(key).is_some_and(|peer| self.notices.is_silent(key, peer))
            && let Some(known) = peers.as_update(key)
        {
            let claim = MemberUpdate { state: Liveness::Suspect, ..known };
            cx.out.send(known.addr, &[Frame::Members(vec![claim])]);
        }
    }

    // ---- changes

    /// Call this when a report about the member may have begun or ended, although its state is the same.
    pub(super) fn show_change(&mut self, key: NodeKey, cx: &mut Cx) {
        self.review_reports(key, cx);
        cx.out.emit(Event::MemberChanged(key));
    }

    /// The member, its table or other evidence about it has changed.
    pub(crate) fn note_changed(&mut self, key: NodeKey) {
        self.changed.insert(key);
    }

    /// Draws the conclusions from all changes. Call this at the end of each input, because readers never see the states in
    /// between.
    pub(crate) fn review(&mut self, sources: Evidence<'_>, cx: &mut Cx) {
        let mut affected = BTreeSet::new();
        while let Some(key) = self.changed.pop_first() {
            self.review_ports(key, sources, cx);
            self.review_return(key, sources, cx);
            self.port_checks.follow_author(key, self.availability(key, cx), &mut affected);
        }
        for key in affected {
            self.review_ports(key, sources, cx);
        }
    }

    fn review_ports(&mut self, key: NodeKey, sources: Evidence<'_>, cx: &mut Cx) {
        let Some((known, evidence)) = self.evidence(key, cx) else { return self.port_checks.forget(key, cx) };
        let (state, until) = self.owner_state(&known, evidence, cx);
        let is_restored = self.restored.saved(key).is_some();
        let checks_ports = cx.config.checks_ports() && cx.config.on_agent_failure() == OnAgentFailure::Verify;
        let candidacy = if !(checks_ports && cx.own.is_running()) {
            Candidacy::Barred
        } else if self.port_checks.is_proven(&known, self.peers(), sources.proofs, cx.now) {
            Candidacy::Proven
        } else {
            Candidacy::Unproven
        };
        let precedence = if is_restored {
            Precedence::Restored
        } else if self.swim.accusers_of(key).contains(&cx.own.key()) || self.swim.is_isolated(cx.now) {
            Precedence::First
        } else {
            Precedence::InTurn
        };
        let member = CheckedMember {
            known,
            state,
            until,
            shown: match evidence.before_return {
                Some(shown) => shown,
                None if is_restored || evidence.is_quarantined => evidence.availability(),
                None => Availability::Responsive,
            },
            candidacy,
            precedence,
            is_mass_outage: evidence.silence.is_some() && self.avoidance.are_many(),
            deserves_patience: self.is_lossy() || self.swim.was_refused(key),
            peers: self.swim.peers(),
            catalog: sources.catalog,
        };
        if self.port_checks.review(&member, cx)
            && let Some((addr, ping)) = self.plain_ping(key)
        {
            cx.out.send(addr, &[ping]);
        }
        self.swim.follow_ports(key, self.port_checks.are_all_closed(key, cx.now));
    }

    /// Also returns when that state ends by itself.
    fn owner_state(
        &self,
        known: &MemberUpdate,
        evidence: MemberEvidence,
        cx: &Cx,
    ) -> (OwnerStatus, Option<Instant>) {
        let (key, now) = (known.key, cx.now);
        let lasting = |state, time: Duration, then| {
            if time.is_zero() { (then, None) } else { (state, Some(now + time)) }
        };
        if known.state == Liveness::Left || evidence.is_replaced {
            return (OwnerStatus::Gone, None);
        }
        let saved = self.restored.get(key, now);
        if evidence.grace != RestartGrace::None {
            let notice = saved.map_or_else(|| self.restarts.notice(key, now), |saved| saved.restart_notice());
            let left = Duration::from_millis(notice.map_or(0, |notice| notice.grace_ms).into());
            return lasting(
                OwnerStatus::Restarting,
                left.saturating_sub(HANDOVER),
                OwnerStatus::Unresponsive,
            );
        }
        if let Some(failed_for) = self.failed_for(known, now) {
            return lasting(
                OwnerStatus::Unresponsive,
                cx.config.verify_max.saturating_sub(failed_for),
                OwnerStatus::Gone,
            );
        }
        let state = match known.state {
            Liveness::Suspect if saved.is_some() || self.swim.accusers_of(key).len() > 1 => {
                OwnerStatus::Unresponsive
            }
            Liveness::Suspect => OwnerStatus::Reported,
            _ if evidence.silence.is_some() => OwnerStatus::Reported,
            _ => OwnerStatus::Answers,
        };
        (state, None)
    }

    fn review_return(&mut self, key: NodeKey, sources: Evidence<'_>, cx: &mut Cx) {
        if !cx.config.ties_returns_to_tables() || self.restored.saved(key).is_some() {
            return;
        }
        let (Some((known, evidence)), Some(peer)) = (self.evidence(key, cx), self.swim.peers().get(key))
        else {
            return;
        };
        let facts = ReturnFacts {
            known,
            availability: MemberEvidence { before_return: None, ..evidence }.availability(),
            in_state_for: peer.in_state_for(cx.now),
            is_reported: self.is_reported_silent(key, peer, &cx.config),
            is_lossy: self.is_lossy(),
            catalog: sources.catalog,
        };
        match self.returns.review(&facts, cx) {
            Some(ReturnStep::Pull { from_member }) => {
                cx.out.signal(Signal::TableAwaited { owner: key, from: from_member.then_some(known.addr) });
            }
            Some(ReturnStep::Show) => cx.out.emit(Event::MemberChanged(key)),
            None => {}
        }
    }

    fn review_reports(&mut self, key: NodeKey, cx: &Cx) {
        let Some(peer) = self.swim.peers().get(key) else { return };
        if self.is_reported_silent(key, peer, &cx.config) {
            self.avoidance.handle_report(key, (peer.epoch, peer.incarnation), &cx.config, cx.now);
        } else {
            self.avoidance.handle_end(key, peer.state == Liveness::Alive, &cx.config, cx.now);
        }
    }

    /// The state or the address of a member has changed.
    fn follow_change(&mut self, key: NodeKey, evidence: Evidence<'_>, cx: &mut Cx) {
        if let Some(peer) = self.swim.peers().get(key) {
            // An isolated agent's failure verdicts say nothing about the links of other members.
            let counts = !(self.swim.is_isolated(cx.now) || self.restarts.is_restarting(key, peer));
            if cx.config.damps_members() && (peer.state != Liveness::Down || counts) {
                self.damping.note(key, peer.state, peer.epoch.generation(), &cx.config, cx.now);
            }
            self.coordinates.handle_member(key, peer.addr);
            if peer.state == Liveness::Suspect {
                // Its record may ask for more time to refute than this agent's own configuration gives.
                let asked = evidence.catalog.node_record(key).as_ref().map(NodeRecord::suspicion_min);
                self.swim.extend_suspicion(key, asked.unwrap_or_default());
            }
        }
        if self.notices.handle_member(key, self.swim.peers()) {
            cx.dissemination.end_silence(key);
        }
        self.headcount.handle_member(key, self.swim.peers());
        if let Some(notice) = self.restarts.handle_member(key, self.swim.peers(), cx.now)
            && cx.config.spreads_restarts()
        {
            cx.dissemination.spread(NewRumour::Restart(notice), None, cx.now);
        }
        self.take_over_restored(key, cx);
        self.review_reports(key, cx);
        cx.out.signal(Signal::MemberChanged(key));
    }

    /// If readers have seen the member from the saved catalog so far, the other parts continue from there.
    fn take_over_restored(&mut self, key: NodeKey, cx: &mut Cx) {
        let Some(peer) = self.swim.peers().get(key) else { return };
        if let Some(saved) = self.restored.hand_over(key, peer, cx) {
            let shown = saved_evidence(&saved, self.port_checks.verdict(key)).availability();
            self.returns.take_over(&saved, shown, cx.now);
            if let Some(notice) = saved.restart_notice() {
                self.restarts.handle_notice(saved.addr, &notice, self.swim.peers(), cx.now);
            }
        }
        if peer.state == Liveness::Down
            && peer.in_state_for(cx.now).is_zero()
            && let Some(age) = self.returns.verdict_age(&peer.as_update(key), cx.now)
        {
            self.swim.backdate(key, u32::try_from(age.as_secs()).unwrap_or(u32::MAX), cx.now);
        }
    }

    /// The change of a member may be the failure that a caller waits for.
    fn end_pending_leave(&mut self, key: NodeKey, cx: &mut Cx) {
        let Some(known) = self.peers().as_update(key) else { return };
        match known.state {
            Liveness::Alive => {
                let ended = self.pending_leaves.seen_alive(key, (known.epoch, known.incarnation));
                if ended.is_some_and(|pending| !pending.is_reported) {
                    cx.out.emit(Event::FailureAwaited { key, is_silent: false });
                }
            }
            Liveness::Suspect => {}
            Liveness::Down | Liveness::Left => {
                let Some(pending) = self.pending_leaves.failed(key) else { return };
                self.swim.mark_left(key, known.epoch.generation(), cx.now);
                if pending.prune {
                    self.swim.forget(key, cx.now);
                }
                if !pending.is_reported {
                    cx.out.emit(Event::FailureAwaited { key, is_silent: true });
                }
            }
        }
    }
}
