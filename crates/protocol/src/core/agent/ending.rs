//! The commands that end an agent: leaving the cluster, and ending for a restart.

use super::Agent;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::leave::{LeaveAnnouncement, LeaveOutput};
use crate::model::Instant;
use crate::wire::Frame;
use crate::wire::frame::Restarting;
use std::time::Duration;

/// How long an agent that ends for a restart waits for confirmations. Agents of earlier versions send none.
const ANNOUNCE_MAX: Duration = Duration::from_millis(300);

impl Agent {
    /// Leaves the cluster. [`Event::Left`] reports when enough members have confirmed, or the time for it is
    /// over. Leaving cannot be undone.
    pub fn leave(&mut self, now: Instant) {
        self.cx.at(now);
        self.begin_leave(now);
        self.settle(now);
    }

    pub(super) fn begin_leave(&mut self, now: Instant) {
        if self.cx.own.is_displaced() {
            // To other members this name belongs to another node, which stays.
            return self.end_silently();
        }
        if !self.cx.own.is_running() {
            return;
        }
        self.replica.own_table(&self.members).clear(&mut self.cx);
        let record = self.write_own_node(true);
        self.cx.own.set_phase(Phase::Leaving);
        self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
        self.announce_end(Frame::Leave(record), self.cx.config.leave_timeout, now);
    }

    /// Leaves as soon as a member has admitted this agent. A host that now belongs to another cluster ends its membership
    /// in the former one with this. If the name belongs to another live host there, as after a clone, nothing happens to
    /// that one. [`Event::Left`] reports the end in both cases.
    pub fn leave_once_joined(&mut self) {
        self.join.only_to_leave();
    }

    /// Announces that this agent ends and starts again soon. Other members keep its instances in use for
    /// `restart_grace`. [`Event::Left`] reports when enough members have confirmed, or the time for it is
    /// over; end the process then.
    pub fn announce_restart(&mut self, now: Instant) {
        self.cx.at(now);
        self.begin_restart(now);
        self.settle(now);
    }

    fn begin_restart(&mut self, now: Instant) {
        if self.cx.own.is_displaced() || self.cx.config.restart_grace.is_zero() {
            return self.end_silently();
        }
        if !self.cx.own.is_running() {
            return;
        }
        self.cx.own.set_phase(Phase::Restarting);
        let grace = self.cx.config.restart_grace.as_millis();
        let notice = Restarting {
            key: self.cx.own.key(),
            epoch: self.members.epoch(),
            grace_ms: u32::try_from(grace).unwrap_or(u32::MAX),
        };
        self.announce_end(Frame::Restarting(notice), ANNOUNCE_MAX, now);
    }

    /// Ends without a message to other members.
    pub(super) fn end_silently(&mut self) {
        self.cx.own.set_phase(Phase::Stopped);
        self.cx.out.emit(Event::Left { acknowledged_by: 0 });
    }

    /// Sends `message` to random members until enough have confirmed it, or `timeout` is over.
    fn announce_end(&mut self, message: Frame, timeout: Duration, now: Instant) {
        let mut targets = self.members.peers().live().to_vec();
        rand::seq::SliceRandom::shuffle(targets.as_mut_slice(), &mut self.cx.rng);
        self.leave = Some(LeaveAnnouncement::new(message, targets, &self.cx.config, timeout, now));
        self.run_leave(now);
    }

    pub(super) fn run_leave(&mut self, now: Instant) {
        match self.leave.as_mut().map(|leave| leave.poll(self.members.peers(), now)) {
            Some(LeaveOutput::Send(message, addrs)) => {
                addrs.into_iter().for_each(|to| self.cx.out.send(to, std::slice::from_ref(&message)));
            }
            Some(LeaveOutput::Done { acknowledged_by }) => self.cx.out.emit(Event::Left { acknowledged_by }),
            None => {}
        }
    }
}
