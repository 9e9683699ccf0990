//! What the member list is given: frames, commands and time. Most inputs only queue outputs, which
//! [`MemberList::carry_out_next`] takes.

use super::pending_leaves::PendingLeaveStep;
use super::restored::RestoredMembers;
use super::{Evidence, MemberList, Peer, Peers};
use crate::core::context::Cx;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::dissemination::NewRumour;
use crate::core::event::Event;
use crate::core::pace::TIMER_SLACK;
use crate::core::replica::catalog::Catalog;
use crate::core::saved::RestoredCatalog;
use crate::model::{
    CatalogState, EntryKey, Generation, Instant, MemberStatus, NodeKey, NodeName, Port, PortSign,
};
use crate::wire::Frame;
use crate::wire::frame::{
    Charge, CoordinateMessage, Epoch, Liveness, MemberUpdate, Nack, Restarting, Row, SilenceNotice,
    SwimFrame, SwimMessage,
};
use crate::wire::port_report::subject_of;
use std::net::SocketAddr;
use std::time::Duration;

/// Why [`Agent::force_leave`](crate::core::Agent::force_leave) did nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForceLeaveError {
    /// No member has this name.
    #[error("no node is named {0:?}")]
    Unknown(NodeName),
    /// The member is alive; only failed members can be made to leave.
    #[error("node {0:?} is {1}: expected a failed one (stop its agent, or let it leave by itself)")]
    NotFailed(NodeName, MemberStatus),
}

/// The frames of one datagram that membership handles together.
#[derive(Default)]
pub(crate) struct MemberFrames {
    pub(crate) swim: Option<SwimFrame>,
    pub(crate) updates: Vec<MemberUpdate>,
    pub(crate) location: Option<CoordinateMessage>,
}

impl MemberList {
    // ---- frames

    /// A valid datagram has arrived.
    pub(crate) fn note_heard(&mut self, from: SocketAddr, cx: &mut Cx) {
        // A former member may have had this node's address. What is sent to it comes back, and says nothing about others.
        if from != cx.own.addr() {
            cx.out.stats.last_heard = Some(cx.now);
            self.swim.note_heard(cx.now);
        }
    }

    /// Call [`Self::end_frames`] once the outputs are carried out.
    pub(crate) fn handle_frames(
        &mut self,
        from: SocketAddr,
        frames: &mut MemberFrames,
        catalog: &Catalog,
        cx: &mut Cx,
    ) {
        frames.updates.retain(|update| !self.refers_to_reaped_member(update, catalog));
        let Some(swim) = &frames.swim else { return self.swim.handle_updates(&frames.updates, from, cx.now) };
        if let SwimMessage::Ack(number) = swim.message
            && self.pending_leaves.answered(swim.from, swim.from_epoch, number)
        {
            cx.out.emit(Event::FailureAwaited { key: swim.from, is_silent: false });
        }
        // Its own pings do not count, because the probe still fails if a firewall blocks only one direction.
        match swim.message {
            SwimMessage::Ack(_) => self.end_early_run(swim.from, cx),
            SwimMessage::ForwardedAck(origin, _) => self.end_early_run(origin.key, cx),
            _ => {}
        }
        self.headcount.handle_heard(swim.from);
        self.avoidance.handle_heard(swim.from, swim.from_epoch, &cx.config, cx.now);
        self.swim.handle_frame(from, swim, &frames.updates, cx.now);
        self.ask_to_refute_silence(swim.from, cx);
        if let Some(message) = &frames.location {
            self.handle_location(swim, message, cx);
        }
    }

    /// A member has answered. If it is reported as silent, only its refutation counts.
    fn end_early_run(&mut self, key: NodeKey, cx: &Cx) {
        let is_unreported =
            |peer: &Peer| peer.state == Liveness::Alive && !self.is_reported_silent(key, peer, &cx.config);
        if self.peers().get(key).is_some_and(is_unreported) && self.port_checks.end_session(key) {
            self.note_changed(key);
        }
    }

    pub(crate) fn end_frames(&mut self) {
        self.coordinates.end_input();
    }

    /// Whether an update reports the end of an epoch that was already reaped here. Merging it would only lead
    /// to another reaping.
    fn refers_to_reaped_member(&self, update: &MemberUpdate, catalog: &Catalog) -> bool {
        !update.state.is_live()
            && self.peers().get(update.key).is_none()
            && catalog.was_dropped(update.key, update.epoch.generation())
    }

    fn handle_location(&mut self, frame: &SwimFrame, message: &CoordinateMessage, cx: &mut Cx) {
        let from = frame.from;
        let member = self.swim.peers().get(from);
        let Some(peer) = member.filter(|p| p.state.is_live() && p.epoch == frame.from_epoch) else { return };
        if frame.to != cx.own.key() || frame.to_epoch != self.swim.epoch() {
            return;
        }
        match message {
            CoordinateMessage::Wanted => self.coordinates.handle_wanted(from),
            CoordinateMessage::Told(packed) => {
                if self.coordinates.handle_told(from, peer.addr, packed, cx.now) {
                    cx.out.emit(Event::MemberChanged(from));
                }
            }
        }
    }

    /// Merges what the peer at `from` has answered about a member during a repair. `absent_s` is the time since the member
    /// failed or left, if the peer gave it.
    pub(crate) fn handle_row(
        &mut self,
        from: SocketAddr,
        row: &Row,
        absent_s: Option<u32>,
        catalog: &Catalog,
        cx: &Cx,
    ) {
        let Some(known) = row.member else { return };
        let update = MemberUpdate {
            key: row.key,
            epoch: known.epoch,
            incarnation: known.incarnation,
            state: known.state,
            addr: known.addr,
        };
        if !self.refers_to_reaped_member(&update, catalog) {
            let (by, is_new) = (self.peers().live_at(from), self.peers().get(row.key).is_none());
            self.swim.handle_update(&update, false, by, cx.now);
            match absent_s {
                None | Some(0) => {}
                Some(seconds) if is_new => self.swim.backdate(row.key, seconds, cx.now),
                Some(seconds) => self.swim.handle_missed_verdict(&update, seconds, cx.now),
            }
        }
    }

    pub(crate) fn handle_charges(&mut self, charges: &[Charge], cx: &Cx) {
        for charge in charges {
            self.swim.handle_charge(charge, cx.now);
        }
    }

    pub(crate) fn handle_nack(&mut self, nack: &Nack) {
        self.swim.handle_nack(nack);
    }

    pub(crate) fn handle_silence(&mut self, notice: SilenceNotice, cx: &mut Cx) {
        if (notice.key, notice.epoch) == (cx.own.key(), self.swim.epoch()) {
            self.swim.refute(notice.incarnation, cx.now);
        } else {
            self.spread_silence(notice, cx.sender, cx);
        }
    }

    pub(crate) fn handle_absent(&mut self, from: SocketAddr, list: &[[u8; 4]], cx: &Cx) {
        let peers = self.swim.peers();
        if let Some(counter) = cx.sender.or_else(|| peers.live_at(from)) {
            self.headcount.handle_list(counter, cx.own.key(), list, peers, &cx.config, cx.now);
        }
    }

    pub(crate) fn handle_restarting(
        &mut self,
        from: SocketAddr,
        notice: Restarting,
        evidence: Evidence<'_>,
        cx: &mut Cx,
    ) {
        // An announcement keeps instances in use. It does not bring back failed ones, whose entries may be outdated.
        if self.returns.is_gone(notice.key)
            && evidence.catalog.owner(notice.key).is_some_and(|table| !table.is_unconfirmed())
        {
            return;
        }
        let output = self.restarts.handle_notice(from, &notice, self.swim.peers(), cx.now);
        if !cx.own.serves_host() {
            // An agent that ends cannot pass the announcement on, but saves it for its next run.
            return cx.out.emit(Event::MemberChanged(notice.key));
        }
        if output.confirm {
            cx.out.send(from, &[Frame::LeaveAck(cx.own.key(), notice.epoch.generation())]);
        }
        if output.spread {
            cx.dissemination.spread(NewRumour::Restart(notice), cx.sender, cx.now);
            self.show_change(notice.key, cx);
        }
    }

    /// The member at `from` has refused a message until this node proves its address.
    pub(crate) fn handle_refusal(&mut self, from: SocketAddr, now: Instant) {
        self.swim.handle_refusal(from, now);
    }

    // ---- findings of the host and of other parts

    /// No process listens at `addr`.
    pub(crate) fn handle_closed_port(&mut self, addr: SocketAddr, cx: &Cx) {
        if !cx.own.is_running() {
            return;
        }
        if let Some(key) = self.peers().live_at(addr) {
            self.headcount.handle_heard(key);
        }
        let members = self.swim.peers().at(addr).map(|(key, _)| key);
        self.changed.extend(members.filter(|key| self.port_checks.handle_refusal(*key, cx.now)));
        self.swim.handle_unreachable(addr, cx.now);
    }

    /// Handles results of [`Event::PortCheckDue`].
    pub(crate) fn handle_port_signs(
        &mut self,
        key: NodeKey,
        number: u64,
        signs: &[(Port, PortSign)],
        cx: &Cx,
    ) {
        if self.port_checks.handle_signs(key, number, signs, cx) {
            self.headcount.handle_heard(key);
        }
        self.note_changed(key);
    }

    pub(crate) fn handle_port_report(&mut self, by: NodeKey, entry: &EntryKey, catalog: &Catalog, cx: &Cx) {
        if let Some(subject) = subject_of(entry)
            && by != cx.own.key()
        {
            self.port_checks.handle_report(subject, by, self.availability(by, cx), catalog);
            self.note_changed(subject);
        }
    }

    /// A member has sent its own table.
    pub(crate) fn handle_own_word(&mut self, key: NodeKey) {
        self.returns.note_answer(key);
        self.note_changed(key);
    }

    pub(crate) fn mark_left(&mut self, key: NodeKey, generation: Generation, now: Instant) {
        self.swim.mark_left(key, generation, now);
        self.restored.mark_left(key, generation);
    }

    // ---- commands of the host

    pub(crate) fn force_leave(
        &mut self,
        name: &NodeName,
        prune: bool,
        cx: &Cx,
    ) -> Result<(), ForceLeaveError> {
        let key = name.key();
        let Some(member) = self.get(key, cx) else { return Err(ForceLeaveError::Unknown(name.clone())) };
        if let Some(saved) = self.restored.get(key, cx.now) {
            // It has not responded to this run, and the operator's word is news.
            let update = MemberUpdate { state: Liveness::Left, ..saved.as_update() };
            self.swim.handle_update(&update, true, None, cx.now);
        } else if key == cx.own.key() || member.status.is_live() {
            return Err(ForceLeaveError::NotFailed(name.clone(), member.status));
        }
        self.swim.mark_left(key, member.generation, cx.now);
        if prune {
            self.swim.forget(key, cx.now);
        }
        Ok(())
    }

    /// Returns whether there is such a live member.
    pub(crate) fn await_failure(&mut self, key: NodeKey, prune: bool, cx: &mut Cx) -> bool {
        let live = self.peers().get(key).filter(|peer| peer.state.is_live() && cx.own.is_running());
        let Some(epoch) = live.map(|peer| (peer.epoch, peer.incarnation)) else { return false };
        self.pending_leaves.add(key, epoch, prune, cx.config.probe_timeout, cx.now);
        self.run_pending_leaves(cx);
        true
    }

    pub(crate) const fn shows_returns_at_once(&self) -> bool {
        self.damping.never_quarantines
    }

    pub(crate) const fn show_returns_at_once(&mut self) {
        self.damping.never_quarantines = true;
    }

    /// Takes these members as if they had been known for long.
    pub(crate) fn adopt(&mut self, peers: &Peers, cx: &mut Cx) {
        debug_assert!(self.peers().is_empty(), "an agent adopts what all know before it meets anybody");
        self.swim.adopt(peers, &mut cx.rng, cx.now);
    }

    pub(crate) fn shift_probes(&mut self, cx: &mut Cx) {
        self.swim.begin_within_cycle(rand::RngExt::random(&mut cx.rng), cx.now);
    }

    // ---- commands of the lifecycle

    pub(crate) fn restore(&mut self, saved: &RestoredCatalog, catalog: &Catalog, cx: &mut Cx) {
        self.restored = RestoredMembers::new(saved, cx);
        self.port_checks.note_own_absence(cx.now);
        for member in self.restored.iter() {
            self.port_checks.restore(member, catalog);
            cx.out.emit(Event::MemberChanged(member.key));
        }
    }

    /// Forgets the members that only the saved catalog has.
    pub(crate) fn forget_restored(&mut self, cx: &mut Cx) {
        self.restored.prune(true, self.swim.peers(), cx);
    }

    /// See [`RestoredMembers::follow_search`].
    pub(crate) fn follow_search(&mut self, search: CatalogState, is_vouched_for: bool, cx: &mut Cx) {
        self.restored.follow_search(search, is_vouched_for, self.swim.peers(), cx);
    }

    /// Adds a node that asks to join. Returns whether it was accepted.
    pub(crate) fn welcome(&mut self, update: &MemberUpdate, now: Instant) -> bool {
        self.swim.welcome(update, now)
    }

    /// Whether this node may continue after `epoch`: that is not a past one, is plausible, and new epochs are within
    /// their rate limit. A yes counts against that limit.
    pub(crate) fn may_renew_after(&mut self, epoch: Epoch, now: Instant) -> bool {
        epoch >= self.swim.epoch() && self.swim.is_plausible(epoch) && self.swim.may_renew(now)
    }

    pub(crate) fn change_epoch(&mut self, epoch: Epoch, now: Instant) {
        self.swim.change_epoch(epoch, now);
    }

    /// Others have marked this node's present epoch failed.
    pub(crate) fn handle_own_failure(&mut self, now: Instant) {
        self.swim.handle_notice(self.swim.epoch(), now);
    }

    pub(crate) fn set_own_addr(&mut self, addr: SocketAddr) {
        self.swim.set_addr(addr);
    }

    /// Stops probing, and only follows what repairs say about members.
    pub(crate) fn withdraw(&mut self, now: Instant) {
        self.swim.follow(now);
    }

    /// Undoes [`Self::withdraw`].
    pub(crate) fn resume(&mut self, epoch: Epoch, cx: &mut Cx) {
        self.swim.resume(epoch, &mut cx.rng, cx.now);
    }

    pub(crate) const fn set_generation_max(&mut self, max: Generation) {
        self.swim.generation_max = max;
    }

    // ---- time

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Option<(Instant, AgentTimer)> {
        let for_readers = earliest(&[
            earliest(&[self.damping.next(), self.returns.next()]).map(|at| (at, AgentTimer::ReturningMember)),
            self.restored.next().map(|at| (at, AgentTimer::RestoredMember)),
            self.port_checks.next().map(|at| (at, AgentTimer::PortCheck)),
        ]);
        if !cx.own.is_running() {
            return for_readers.filter(|_| cx.own.serves_host());
        }
        earliest(&[
            self.swim.next_deadline(),
            self.headcount.next().map(|at| (at, AgentTimer::Headcount)),
            self.notices.next().map(|at| (at, AgentTimer::SilenceNotice)),
            self.pending_leaves.next().map(|at| (at, AgentTimer::AwaitedFailure)),
            self.restarts.next().map(|at| (at, AgentTimer::RestartOfAMember)),
            self.avoidance.next().map(|at| (at, AgentTimer::SilentMember)),
            for_readers,
        ])
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx) {
        let now = cx.now;
        if cx.own.is_running() {
            self.swim.handle_timeout(now);
            self.headcount.handle_timeout(self.swim.peers(), &cx.config, now);
            while let Some(key) = self.notices.expire(now) {
                self.show_change(key, cx);
            }
            self.run_pending_leaves(cx);
            while let Some(key) = self.restarts.expire(now) {
                self.show_change(key, cx);
            }
            self.run_avoidance(cx);
        }
        if cx.own.serves_host() {
            self.restored.handle_timeout(self.swim.peers(), &self.port_checks, cx);
        }
        while let Some(key) = self.port_checks.take_due(now).or_else(|| self.returns.take_due(now)) {
            self.note_changed(key);
        }
        while cx.own.serves_host()
            && let Some(key) = self.damping.release(now)
        {
            cx.out.emit(Event::MemberChanged(key));
        }
    }

    /// A timeout is handled this `late`. That time counts against no other member.
    pub(crate) fn handle_lateness(&mut self, late: Duration, cx: &Cx) {
        self.swim.starved_lag = cx.pace.is_starved(cx.now).then(|| cx.pace.lag());
        if late > TIMER_SLACK {
            self.swim.postpone(late, cx.now);
        }
        if cx.config.is_stall(late) {
            self.headcount.stop(cx.now);
        }
        if late >= cx.config.isolated_after() {
            self.port_checks.note_own_absence(cx.now);
        }
    }

    /// When the time of the next suspect to refute is over.
    pub(crate) fn next_suspicion(&self) -> Option<(Instant, AgentTimer)> {
        self.swim.next_suspicion()
    }

    pub(crate) fn run_suspicions(&mut self, now: Instant) {
        self.swim.run_suspicions(now);
    }

    fn run_pending_leaves(&mut self, cx: &mut Cx) {
        while let Some(step) = self.pending_leaves.run(cx.now) {
            match step {
                PendingLeaveStep::Ping(key, number) => {
                    let Some(to) = self.peers().as_update(key) else { continue };
                    let frame = self.swim.frame_to(key, to.epoch, SwimMessage::Ping(number));
                    self.send_swim(to.addr, frame, false, cx);
                }
                PendingLeaveStep::Silent(key) => cx.out.emit(Event::FailureAwaited { key, is_silent: true }),
            }
        }
    }

    fn run_avoidance(&mut self, cx: &Cx) {
        let Self { swim, headcount, avoidance, .. } = self;
        let is_confirmed =
            |key| swim.is_confirmed(key) || (headcount.is_absent(key) && swim.accusers_of(key).is_empty());
        avoidance.handle_timeout(is_confirmed, &cx.config, cx.now);
    }
}
