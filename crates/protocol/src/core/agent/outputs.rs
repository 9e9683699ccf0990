//! Carries out what the parts return: passes it to other parts, or turns it into datagrams and events.

use super::Agent;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::join::JoinStep;
use crate::core::members::headcount::HeadcountOutput;
use crate::core::members::port_checks::{PortCheckContext, PortCheckOutput, PortChecks};
use crate::core::members::swim::SwimOutput;
use crate::core::signal::Signal;
use crate::core::transport::proof::ProofRefusal;
use crate::model::{Instant, NodeKey};
use crate::wire::frame::{Charge, Digest, Liveness, MemberUpdate, SilenceNotice, SwimMessage};
use crate::wire::port_report::report_key;
use crate::wire::{Frame, record};
use std::net::SocketAddr;

impl Agent {
    /// Ends an input: carries out all its effects, and sends the rumours that result. Only the public methods call this.
    pub(super) fn settle(&mut self, now: Instant) {
        self.drain(now);
        self.cx.sender = None;
        loop {
            self.follow_others(now);
            self.follow_members(now);
            if !self.drain(now) {
                break;
            }
        }
        if self.cx.own.phase() != Phase::Stopped {
            self.flush(now);
        }
    }

    /// Delivers signals and carries out the outputs of membership until none are left. Returns whether there were any.
    pub(super) fn drain(&mut self, now: Instant) -> bool {
        let mut had_any = false;
        loop {
            if let Some(signal) = self.cx.out.poll_signal() {
                self.deliver(signal, now);
            } else if let Some(output) = self.swim.poll() {
                self.carry_out(output, now);
            } else if let Some(output) = self.details.headcount.poll() {
                self.carry_out_headcount(output, now);
            } else if let Some(output) = self.details.avoidance.poll() {
                self.carry_out_avoidance(output, now);
            } else {
                return had_any;
            }
            had_any = true;
        }
    }

    fn deliver(&mut self, signal: Signal, now: Instant) {
        match signal {
            Signal::SendSwim(swim) => self.send_swim(swim, now),
            Signal::ScoutDue => self.ask_scout(now),
            Signal::OwnerLeft(key, generation) => self.swim.mark_left(key, generation, now),
            Signal::PortReportChanged { by, entry } => {
                self.with_port_checks(now, |checks, cx| checks.handle_report(by, &entry, cx));
            }
            Signal::MemberChanged(key) => {
                self.follow_member(key);
                self.cx.out.emit(Event::MemberChanged(key));
            }
            Signal::MemberRemoved { key, addr } => {
                self.forget_owner(key);
                self.cx.out.emit(Event::MemberRemoved(key));
                addr.into_iter().for_each(|addr| self.join.remember(addr));
            }
            Signal::PortsChecked { subject, report } => {
                let entry = report_key(subject);
                let known =
                    self.catalog.packed(self.cx.own.key(), &entry).and_then(|(_, _, it)| record::body(it));
                if known != report {
                    self.tell_own(entry, report, now);
                }
            }
            Signal::NodeChanged(key) => self.registrations.aliases.note_changed(key),
            Signal::OwnTableSeen(head) => self.handle_own_head(&head, now),
            Signal::Remembered(epoch) => self.renew_after(epoch, now),
            Signal::Rival(addr, epoch) => self.handle_rival(addr, epoch, now),
            Signal::Rejected(addr) => self.send_join_request(addr),
            Signal::FirstPullEnded { peer, has_failed } => self.handle_first_pull(peer, has_failed, now),
            Signal::KeyIdsChanged if self.cx.own.serves_host() => self.announce_own_node(now),
            Signal::KeyIdsChanged => {}
        }
    }

    fn follow_members(&mut self, now: Instant) {
        let is_alone = self.swim.peers().live().is_empty();
        self.naming.was_member |= !is_alone;
        for step in self.join.handle_members(is_alone) {
            self.take_join_step(step, now);
        }
    }

    fn handle_first_pull(&mut self, peer: SocketAddr, has_failed: bool, now: Instant) {
        if self.join.is_joined() {
            return;
        }
        if has_failed {
            self.join.again(peer, now);
        } else {
            self.join.set_joined();
            self.cx.out.emit(Event::Joined { via: peer, members: self.live_count() });
        }
    }

    fn carry_out(&mut self, output: SwimOutput, now: Instant) {
        let from = self.cx.sender;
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
                if self.cx.own.is_displaced() => {}
            SwimOutput::Send(addr, frame) => self.queue_swim(addr, frame, false, now),
            SwimOutput::SendAgain(addr, frame) => self.queue_swim(addr, frame, true, now),
            SwimOutput::Tell(addr, update) => self.cx.out.send(addr, &[Frame::Members(vec![update])]),
            SwimOutput::Notice(addr, key, epoch) => self.cx.out.send(addr, &[Frame::DownNotice(key, epoch)]),
            SwimOutput::News(update) => self.cx.out.rumours.member(update, from, now),
            SwimOutput::Accused(accusation) => {
                self.cx.out.rumours.accusation(accusation, from, now);
                self.with_port_checks(now, |checks, cx| checks.handle_accusation(&accusation, cx));
                if accusation.accuser == self.cx.own.key() {
                    self.details.avoidance.handle_unanswered(accusation.subject, now);
                }
                if accusation.refused {
                    self.cx.out.emit(Event::MemberChanged(accusation.subject));
                }
            }
            SwimOutput::Absolved(subject, accusers) => self.cx.out.rumours.absolve(subject, &accusers),
            SwimOutput::TellAccusation(addr, own) => {
                self.cx.out.send(addr, &[Frame::Accusations(Charge::group(&[own]))])
            }
            SwimOutput::Nack(addr, nack) => self.cx.out.send(addr, &[Frame::Nack(nack)]),
            SwimOutput::Overdue(key) => {
                self.with_port_checks(now, |checks, cx| checks.handle_overdue(key, cx))
            }
            SwimOutput::Silent(key) => self.announce_silence(key, now),
            SwimOutput::SilentHelpers(key) => {
                self.details.headcount.handle_failed_probe(key, self.swim.peers(), &self.cx.config, now)
            }
            SwimOutput::Measured(key, rtt) => self.measured(key, rtt),
            SwimOutput::Changed(key) => {
                self.member_changed(key, now);
                self.end_pending_leave(key, now);
            }
            SwimOutput::Neighbour(key) => {
                self.with_port_checks(now, |checks, cx| checks.handle_neighbour(key, cx));
                self.cx.out.emit(Event::MemberChanged(key));
            }
            SwimOutput::Removed(key, addr) => {
                self.details.forget(key);
                self.cx.out.signal(Signal::MemberRemoved { key, addr });
            }
            SwimOutput::Renewed(epoch) => {
                tracing::info!(
                    target: "shoal::core::agent",
                    epoch = epoch.0,
                    "other members marked this node failed; it continues in a new epoch"
                );
                self.cx.out.signal(Signal::MemberChanged(self.cx.own.key()));
            }
            SwimOutput::Remembered(epoch) => self.cx.out.signal(Signal::Remembered(epoch)),
            SwimOutput::Rival(addr, epoch) => self.cx.out.signal(Signal::Rival(addr, epoch)),
            SwimOutput::Asked(addr) => self.cx.out.signal(Signal::Rejected(addr)),
        }
    }

    fn announce_silence(&mut self, key: NodeKey, now: Instant) {
        let Some(known) = self.swim.peers().as_update(key) else { return };
        let notice = SilenceNotice { key, epoch: known.epoch, incarnation: known.incarnation };
        if !self.details.port_checks.was_reached_early(key, &self.cx.config, now)
            && self.spread_silence(notice, None, now)
        {
            self.details.avoidance.handle_unanswered(key, now);
            self.ask_to_refute_silence(key);
        }
    }

    /// Tells a member that a notice about it holds. It may have missed the notice, and agents of earlier releases skip it.
    pub(super) fn ask_to_refute_silence(&mut self, key: NodeKey) {
        let peers = self.swim.peers();
        if peers.get(key).is_some_and(|peer| self.details.notices.is_silent(key, peer))
            && let Some(known) = peers.as_update(key)
        {
            let claim = MemberUpdate { state: Liveness::Suspect, ..known };
            self.cx.out.send(known.addr, &[Frame::Members(vec![claim])]);
        }
    }

    /// Shows and spreads a notice. Returns whether it was new.
    pub(super) fn spread_silence(
        &mut self,
        notice: SilenceNotice,
        from: Option<NodeKey>,
        now: Instant,
    ) -> bool {
        let is_new =
            self.details.notices.handle_notice(notice, self.swim.peers(), self.cx.config.probe_interval, now);
        if is_new {
            self.cx.out.rumours.silence(notice, from, now);
            self.review_reports(notice.key, now);
            self.cx.out.emit(Event::MemberChanged(notice.key));
        }
        is_new
    }

    fn carry_out_headcount(&mut self, output: HeadcountOutput, now: Instant) {
        match output {
            HeadcountOutput::Changed(key) => {
                self.review_reports(key, now);
                // This agent has verified a headcount before it shows it.
                if self.details.headcount.is_absent(key) {
                    self.details.avoidance.handle_unanswered(key, now);
                }
                self.cx.out.emit(Event::MemberChanged(key));
            }
            HeadcountOutput::Ping { to, is_of_all } => {
                let Some(peer) = self.swim.peers().get(to) else { return };
                let frames = [
                    Frame::Swim(self.swim.frame_to(to, peer.epoch, SwimMessage::Ping(0))),
                    Frame::Absent(Vec::new()),
                ];
                self.cx.out.datagrams.send(peer.addr, if is_of_all { &frames } else { &frames[..1] });
            }
            HeadcountOutput::CheckPorts(key) => {
                self.with_port_checks(now, |checks, cx| checks.handle_overdue(key, cx))
            }
            HeadcountOutput::List(to, part) => {
                let Some(peer) = self.swim.peers().get(to) else { return };
                self.cx.out.datagrams.send(peer.addr, &[Frame::Absent(part.to_vec())]);
            }
        }
    }

    pub(super) fn take_join_step(&mut self, step: JoinStep, now: Instant) {
        match step {
            JoinStep::Announce | JoinStep::Leave if !self.cx.own.is_running() => {}
            JoinStep::Request { to, attempts } => {
                self.vary_key(to, attempts);
                self.send_join_request(to);
                if attempts > 1 && !self.join.is_joined() {
                    self.join.explain_retry(to, attempts, self.cx.own.addr());
                    self.cx.out.emit(Event::JoinRetried { addr: to, attempts });
                }
            }
            JoinStep::AskHolder(holder) => self.send_name_claim(holder, now),
            JoinStep::NameIsFree(epoch) => self.renew_after(epoch, now),
            JoinStep::NameHeld(epoch) => self.begin_contest(epoch > self.swim.epoch(), now),
            JoinStep::Admitted(by) => {
                let joining = !self.join.is_joined();
                if self.gossip.repair.begin(by, joining, self.gossip.tree.has_only(self.cx.own.key())) {
                    self.join.settled(by);
                    if joining {
                        self.gossip.repair.look_again(now);
                    }
                }
            }
            JoinStep::Remembered(by, epoch) => {
                self.renew_after(epoch, now);
                // Without a later epoch the answer would be the same again.
                if self.swim.epoch() > epoch {
                    self.join.again(by, now);
                    // A peer that this agent has marked failed is not among the join addresses, so ask it here.
                    self.send_join_request(by);
                }
            }
            JoinStep::Announce => {
                self.cx.out.rumours.member(self.swim.own_update(), None, now);
                self.announce_own_table(now);
            }
            JoinStep::Leave => self.begin_leave(now),
            JoinStep::End => self.end_silently(),
        }
    }

    /// Drops a message, and asks for a proof if that helps. `token` is that of the join request that needs it.
    pub(super) fn refuse(&mut self, refusal: ProofRefusal, token: Option<Digest>) {
        match refusal {
            ProofRefusal::OverRate => self.cx.out.count_drop("over_rate"),
            ProofRefusal::Unproven { addr, cookie } => {
                self.cx.out.count_drop("unproved");
                self.answer_join(addr, Frame::Challenge(Digest(cookie)), token);
            }
        }
    }

    /// Gives an input to the port checks, and carries out their outputs.
    pub(super) fn with_port_checks<T>(
        &mut self,
        now: Instant,
        input: impl FnOnce(&mut PortChecks, &PortCheckContext<'_>) -> T,
    ) -> T {
        let context = PortCheckContext {
            own: self.cx.own.key(),
            is_running: self.cx.own.is_running(),
            config: &self.cx.config,
            swim: &self.swim,
            catalog: &self.catalog,
            proofs: &self.proofs,
            restarts: &self.details.restarts,
            now,
        };
        let result = input(&mut self.details.port_checks, &context);
        while let Some(output) = self.details.port_checks.poll() {
            match output {
                PortCheckOutput::Connect(check) => self.cx.out.emit(Event::PortCheckDue(check)),
                PortCheckOutput::Changed(key) => self.cx.out.emit(Event::MemberChanged(key)),
                PortCheckOutput::Report(subject, report) => {
                    self.cx.out.signal(Signal::PortsChecked { subject, report })
                }
            }
        }
        result
    }
}
