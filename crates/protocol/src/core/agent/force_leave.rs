//! Forcing members to leave that will not come back.

use super::Agent;
use crate::core::event::Event;
use crate::core::members::pending_leaves::PendingLeaveStep;
use crate::model::{Instant, MemberStatus, NodeKey, NodeName};
use crate::wire::frame::{Liveness, SwimFrame, SwimMessage};

/// Why [`Agent::force_leave`] did nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForceLeaveError {
    /// No member has this name.
    #[error("no node is named {0:?}")]
    Unknown(NodeName),
    /// The member is alive; only failed members can be made to leave.
    #[error("node {0:?} is {1}: expected a failed one (stop its agent, or let it leave by itself)")]
    NotFailed(NodeName, MemberStatus),
}

impl Agent {
    /// Marks a failed member as left in the whole cluster. With `prune` this agent also forgets it.
    pub fn force_leave(&mut self, name: &NodeName, prune: bool, now: Instant) -> Result<(), ForceLeaveError> {
        self.cx.at(now);
        let key = name.key();
        let Some(member) = self.member(key) else { return Err(ForceLeaveError::Unknown(name.clone())) };
        if key == self.cx.own.key() || member.status.is_live() {
            return Err(ForceLeaveError::NotFailed(name.clone(), member.status));
        }
        self.swim.mark_left(key, member.generation, now);
        if prune {
            self.swim.forget(key, now);
        }
        self.settle(now);
        Ok(())
    }

    /// Waits up to a minute for a live member to be marked failed, and then marks it as left. Pings it first;
    /// [`Event::FailureAwaited`] reports whether it was silent. Returns whether there is such a member.
    pub fn await_failure(&mut self, name: &NodeName, prune: bool, now: Instant) -> bool {
        self.cx.at(now);
        let key = name.key();
        let is_live = self.swim.peers().get(key).is_some_and(|peer| peer.state.is_live());
        if !self.cx.own.is_running() || !is_live {
            return false;
        }
        if let Some(epoch) = self.epoch_of(key) {
            self.pending_leaves.add(key, epoch, prune, self.cx.config.probe_timeout, now);
        }
        self.run_pending_leaves(now);
        self.settle(now);
        true
    }

    pub(super) fn run_pending_leaves(&mut self, now: Instant) {
        while let Some(due) = self.pending_leaves.run(now) {
            match due {
                PendingLeaveStep::Ping(key, number) => self.ping(key, number, now),
                PendingLeaveStep::Silent(key) => {
                    self.cx.out.emit(Event::FailureAwaited { key, is_silent: true })
                }
            }
        }
    }

    fn ping(&mut self, key: NodeKey, number: u8, now: Instant) {
        let Some(to) = self.swim.peers().as_update(key) else { return };
        let frame = self.swim.frame_to(key, to.epoch, SwimMessage::Ping(number));
        self.queue_swim(to.addr, frame, false, now);
    }

    /// Checks whether a frame is the answer of a member whose failure a caller waits for.
    pub(super) fn note_answer(&mut self, frame: &SwimFrame) {
        if let SwimMessage::Ack(number) = frame.message
            && self.pending_leaves.answered(frame.from, frame.from_epoch, number)
        {
            self.cx.out.emit(Event::FailureAwaited { key: frame.from, is_silent: false });
        }
    }

    /// The state of a member changed. This may be the failure that a caller waits for.
    pub(super) fn end_pending_leave(&mut self, key: NodeKey, now: Instant) {
        let Some((state, generation)) = self.swim.peers().get(key).map(|p| (p.state, p.epoch.generation()))
        else {
            return;
        };
        match state {
            Liveness::Alive => {
                let ended = self.epoch_of(key).and_then(|epoch| self.pending_leaves.seen_alive(key, epoch));
                if ended.is_some_and(|pending| !pending.is_reported) {
                    self.cx.out.emit(Event::FailureAwaited { key, is_silent: false });
                }
            }
            Liveness::Suspect => {}
            Liveness::Down | Liveness::Left => {
                let Some(pending) = self.pending_leaves.failed(key) else { return };
                self.swim.mark_left(key, generation, now);
                if pending.prune {
                    self.swim.forget(key, now);
                }
                if !pending.is_reported {
                    self.cx.out.emit(Event::FailureAwaited { key, is_silent: true });
                }
            }
        }
    }
}
