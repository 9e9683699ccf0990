//! Carries out what the parts return: passes it to other parts, or turns it into datagrams and events.

use super::Agent;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::join::JoinStep;
use crate::core::members::MemberList;
use crate::core::registry::LocalRegistry;
use crate::core::signal::Signal;
use crate::model::Instant;
use std::net::SocketAddr;

impl Agent {
    /// Ends an input: carries out all its effects, and sends the rumours that result. Only the public methods call this.
    pub(super) fn settle(&mut self, now: Instant) {
        self.drain(now);
        self.cx.sender = None;
        loop {
            self.with_registry(LocalRegistry::follow_others);
            self.follow_members(now);
            if !self.drain(now) {
                break;
            }
        }
        if self.cx.own.phase() != Phase::Stopped {
            self.replica.flush_rumours(&self.members, &mut self.cx);
        }
    }

    /// Delivers signals and carries out the outputs of membership until none are left. Returns whether there were any.
    pub(super) fn drain(&mut self, now: Instant) -> bool {
        let mut had_any = false;
        loop {
            if let Some(signal) = self.cx.out.poll_signal() {
                self.deliver(signal, now);
            } else if !self.with_members(MemberList::carry_out_next) {
                return had_any;
            }
            had_any = true;
        }
    }

    fn deliver(&mut self, signal: Signal, now: Instant) {
        match signal {
            Signal::SendSwim(swim) => {
                self.transport.send_swim(swim, self.replica.root(), &self.keys, &self.members, &mut self.cx)
            }
            Signal::ScoutDue => self.ask_scout(),
            Signal::OwnerLeft(key, generation) => self.members.mark_left(key, generation, now),
            Signal::PortReportChanged { by, entry } => {
                self.with_members(|members, evidence, cx| {
                    members.handle_port_report(by, &entry, evidence, cx)
                });
            }
            Signal::MemberChanged(key) => {
                self.replica.follow_member(key, &self.members, &mut self.cx);
                self.cx.out.emit(Event::MemberChanged(key));
            }
            Signal::MemberRemoved { key, addr } => {
                self.replica.forget_member(key, &self.members, &mut self.cx);
                self.cx.out.emit(Event::MemberRemoved(key));
                addr.into_iter().for_each(|addr| self.join.remember(addr));
            }
            Signal::PortsChecked { subject, report } => {
                self.replica.own_table(&self.members).tell_port_report(subject, report, &mut self.cx);
            }
            Signal::NodeChanged(key) => self.registry.note_changed(key),
            Signal::OwnTableSeen(head) => self.handle_own_head(&head, now),
            Signal::Remembered(epoch) => self.renew_after(epoch, now),
            Signal::Rival(addr, epoch) => self.handle_rival(addr, epoch, now),
            Signal::Rejected(addr) => self.send_join_request(addr),
            Signal::FirstPullEnded { peer, has_failed } => self.handle_first_pull(peer, has_failed, now),
            Signal::KeysChanged if self.cx.own.serves_host() => self.announce_own_node(now),
            Signal::KeysChanged => {}
        }
    }

    fn follow_members(&mut self, now: Instant) {
        let is_alone = self.members.peers().live().is_empty();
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

    pub(super) fn take_join_step(&mut self, step: JoinStep, now: Instant) {
        match step {
            JoinStep::Announce | JoinStep::Leave if !self.cx.own.is_running() => {}
            JoinStep::Request { to, attempts } => {
                if attempts != 1 && !self.members.peers().is_live_at(to) {
                    self.keys.try_another(to);
                }
                self.send_join_request(to);
                if attempts > 1 && !self.join.is_joined() {
                    self.join.explain_retry(to, attempts, self.cx.own.addr());
                    self.cx.out.emit(Event::JoinRetried { addr: to, attempts });
                }
            }
            JoinStep::AskHolder(holder) => self.send_name_claim(holder, now),
            JoinStep::NameIsFree(epoch) => self.renew_after(epoch, now),
            JoinStep::NameHeld(epoch) => self.begin_contest(epoch > self.members.epoch(), now),
            JoinStep::Admitted(by) => {
                if self.replica.pull_after_admission(by, !self.join.is_joined(), &self.cx) {
                    self.join.settled(by);
                }
            }
            JoinStep::Remembered(by, epoch) => {
                self.renew_after(epoch, now);
                // Without a later epoch the answer would be the same again.
                if self.members.epoch() > epoch {
                    self.join.again(by, now);
                    // A peer that this agent has marked failed is not among the join addresses, so ask it here.
                    self.send_join_request(by);
                }
            }
            JoinStep::Announce => {
                self.cx.out.rumours.member(self.members.own_update(), None, now);
                self.replica.own_table(&self.members).announce(&mut self.cx);
            }
            JoinStep::Leave => self.begin_leave(now),
            JoinStep::End => self.end_silently(),
        }
    }
}
