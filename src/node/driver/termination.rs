//! Decides when and why the loop ends.
//!
//! A node runs until a signal or a request makes it leave or announce a restart. It is then *ending*: it keeps
//! gossiping until enough members have acknowledged that, or until [`LEAVE_MAX`] has passed. An abort and a lost
//! name end it at once.

use super::requesters::Requesters;
use crate::core::Agent;
use crate::model::{Instant, NodeName};
use crate::node::request::Reply;
use std::net::SocketAddr;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long leaving may take if the protocol does not report its end.
const LEAVE_MAX: Duration = Duration::from_millis(4_600);

/// Why an agent has exited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// It left the cluster, or announced that it restarts.
    Left,
    /// It was told to end at once, without leaving.
    Aborted,
    /// Another live node has its name.
    NameTaken {
        /// The name.
        name: NodeName,
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// One of its threads panicked. The log contains the reason.
    Crashed,
}

/// A way in which an agent can be told to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ShutdownSignal {
    Leave,
    /// Without leaving, because the agent starts again soon.
    Restart,
    Abort,
}

/// Signals the loop from other threads.
#[derive(Debug, Clone, Default)]
pub(super) struct ShutdownHandle {
    leave: CancellationToken,
    restart: CancellationToken,
    abort: CancellationToken,
}

impl ShutdownHandle {
    pub(super) fn send(&self, signal: ShutdownSignal) {
        match signal {
            ShutdownSignal::Leave => self.leave.cancel(),
            ShutdownSignal::Restart => self.restart.cancel(),
            ShutdownSignal::Abort => self.abort.cancel(),
        }
    }

    pub(super) fn is_leave_requested(&self) -> bool {
        self.leave.is_cancelled()
    }
}

/// The node's progress from running to ended.
#[derive(Default)]
pub(super) struct Termination {
    signals: ShutdownHandle,
    /// `Some` while the node is ending.
    deadline: Option<Instant>,
    /// Callers that wait for the end.
    waiting: Vec<Reply<()>>,
    ended: Option<Ended>,
}

impl Termination {
    pub(super) fn handle(&self) -> ShutdownHandle {
        self.signals.clone()
    }

    /// Waits for a signal. Once the node is ending, only an abort counts.
    pub(super) async fn signalled(&self) -> ShutdownSignal {
        tokio::select! {
            biased;
            () = self.signals.abort.cancelled() => ShutdownSignal::Abort,
            () = self.signals.leave.cancelled(), if !self.is_ending() => ShutdownSignal::Leave,
            () = self.signals.restart.cancelled(), if !self.is_ending() => ShutdownSignal::Restart,
        }
    }

    /// Whether the node has begun to leave, or to end for a restart.
    pub(super) const fn is_ending(&self) -> bool {
        self.deadline.is_some()
    }

    pub(super) const fn next_wake(&self) -> Option<Instant> {
        self.deadline
    }

    /// Begins to leave the cluster. The node must not be ending yet.
    pub(super) fn begin_leave(&mut self, agent: &mut Agent, now: Instant) {
        tracing::info!("leaving the cluster");
        self.begin(now);
        agent.leave(now);
    }

    /// Begins to end for a restart, so that other members keep the instances in use. The node must not be ending yet.
    pub(super) fn begin_restart(&mut self, agent: &mut Agent, now: Instant) {
        tracing::info!(grace = ?agent.config().restart_grace, "ending for a restart");
        self.begin(now);
        agent.announce_restart(now);
    }

    fn begin(&mut self, now: Instant) {
        debug_assert!(!self.is_ending(), "an ending node ignores signals and refuses requests");
        self.deadline = Some(now + LEAVE_MAX);
    }

    /// Keeps a caller until [`Self::close`].
    pub(super) fn respond_at_end(&mut self, reply: Reply<()>) {
        self.waiting.push(reply);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.deadline.is_some_and(|at| at <= now) && self.ended.is_none() {
            tracing::warn!("leaving took too long; other members will mark this node as failed");
            self.ended = Some(Ended::Left);
        }
    }

    /// The protocol has finished leaving. An earlier reason for the end takes precedence.
    pub(super) fn left(&mut self) {
        self.ended.get_or_insert(Ended::Left);
    }

    pub(super) fn abort(&mut self) {
        self.ended = Some(Ended::Aborted);
    }

    /// Ends the node because the live node at `holder` has its name.
    pub(super) fn name_taken(&mut self, name: NodeName, holder: SocketAddr) {
        self.ended = Some(Ended::NameTaken { name, holder });
    }

    /// Returns why the loop must end, if it must.
    pub(super) const fn take_ended(&mut self) -> Option<Ended> {
        self.ended.take()
    }

    /// Responds to the callers that waited for the end.
    pub(super) fn close(self, requesters: &mut Requesters) {
        requesters.respond_all(self.waiting.into_iter().map(|reply| (reply, Ok(()))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::testing::{NOW, addr, lone_agent, name};
    use futures_util::FutureExt;

    #[test]
    fn leave_ends_at_its_deadline_if_the_protocol_does_not_finish() {
        let mut termination = Termination::default();
        assert_eq!(termination.next_wake(), None);
        termination.begin_leave(&mut lone_agent(), NOW);
        assert_eq!(termination.next_wake(), Some(NOW + LEAVE_MAX));
        termination.handle_timeout(NOW + LEAVE_MAX / 2);
        assert_eq!(termination.take_ended(), None);
        termination.handle_timeout(NOW + LEAVE_MAX);
        assert_eq!(termination.take_ended(), Some(Ended::Left));
    }

    #[test]
    fn ending_node_reacts_only_to_an_abort() {
        let mut termination = Termination::default();
        let handle = termination.handle();
        handle.send(ShutdownSignal::Restart);
        assert_eq!(termination.signalled().now_or_never(), Some(ShutdownSignal::Restart));
        termination.begin_restart(&mut lone_agent(), NOW);
        handle.send(ShutdownSignal::Leave);
        assert_eq!(termination.signalled().now_or_never(), None);
        handle.send(ShutdownSignal::Abort);
        assert_eq!(termination.signalled().now_or_never(), Some(ShutdownSignal::Abort));
    }

    #[test]
    fn finished_leave_does_not_hide_a_lost_name() {
        let mut termination = Termination::default();
        termination.name_taken(name("one"), addr(2));
        termination.left();
        assert_eq!(termination.take_ended(), Some(Ended::NameTaken { name: name("one"), holder: addr(2) }));
    }
}
