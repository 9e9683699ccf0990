//! The agent's getters and commands. Each passes the call on to the part that it concerns.

use super::Agent;
use crate::core::config::Effective;
use crate::core::members::{ForceLeaveError, OpenPortsFound};
use crate::model::*;
use crate::wire::frame::Epoch;

impl Agent {
    // ---- members

    /// All members, including this node, ordered by key.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        self.members.iter(&self.cx)
    }

    /// What this agent believes about a node, or `None` if it does not know the node.
    pub fn member(&self, key: NodeKey) -> Option<Member> {
        self.members.get(key, &self.cx)
    }

    /// The current epoch and incarnation of a member. A later pair always compares greater.
    #[doc(hidden)]
    pub fn epoch_of(&self, key: NodeKey) -> Option<(Epoch, Incarnation)> {
        self.members.epoch_of(key)
    }

    /// The number of live members, including this node.
    pub fn live_count(&self) -> usize {
        self.members.live_count()
    }

    /// This node's network coordinate, or `None` before it has measured a round trip.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.coordinate_of(self.cx.own.key())
    }

    /// The network coordinate of a node, including this one, or `None` before the node has reported one.
    pub fn coordinate_of(&self, key: NodeKey) -> Option<Coordinate> {
        self.members.coordinate_of(key, &self.cx)
    }

    /// The round-trip time between two nodes. It is measured if this node is one of them and has probed the
    /// other. Otherwise it is estimated from their coordinates.
    pub fn rtt_between(&self, a: NodeKey, b: NodeKey) -> Option<Rtt> {
        Rtt::between(self.cx.own.key(), &self.member(a)?, &self.member(b)?)
    }

    /// How often this node continued in a new epoch, because others had marked it failed.
    #[doc(hidden)]
    pub fn renewals(&self) -> u64 {
        self.members.renewals()
    }

    /// Timings and counts that apply at the current cluster size and local health.
    pub fn effective(&self) -> Effective {
        self.members.effective(&self.cx.config)
    }

    /// Shows a flapping member as live as soon as it is back. Call this before the first input.
    pub const fn show_returns_at_once(&mut self) {
        self.members.show_returns_at_once();
    }

    /// Marks a failed member as left in the whole cluster. With `prune` this agent also forgets it.
    pub fn force_leave(&mut self, name: &NodeName, prune: bool, now: Instant) -> Result<(), ForceLeaveError> {
        self.input(now, |it| it.members.force_leave(name, prune, &it.cx))
    }

    /// Waits up to a minute for a live member to be marked failed, and then marks it as left. Pings it first;
    /// [`Event::FailureAwaited`] reports whether it was silent. Returns whether there is such a member.
    pub fn await_failure(&mut self, name: &NodeName, prune: bool, now: Instant) -> bool {
        self.input(now, |it| it.members.await_failure(name.key(), prune, &mut it.cx))
    }

    /// Handles results of [`Event::PortCheckDue`]: the ports that accepted a connection. `is_last` ends the
    /// check; until then results may come in any number of calls.
    pub fn handle_port_check(
        &mut self,
        node: NodeKey,
        number: u64,
        open: &[Port],
        is_last: bool,
        now: Instant,
    ) {
        let found = OpenPortsFound { node, number, open, is_last };
        self.input(now, |it| {
            it.with_members(|members, evidence, cx| members.handle_open_ports(found, evidence, cx))
        });
    }
}
