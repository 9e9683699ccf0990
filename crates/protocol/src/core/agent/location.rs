//! Network coordinates: they are exchanged along with probes, and give the round-trip times between nodes.

use super::{Agent, Event};
use crate::model::{Coordinate, Instant, NodeKey, Rtt};
use crate::wire::frame::{CoordinateMessage, SwimFrame, SwimMessage};
use std::time::Duration;

impl Agent {
    /// This node's network coordinate, or `None` before it has measured a round trip.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.details.coordinates.own()
    }

    /// The network coordinate of a node, including this one, or `None` before the node has reported one.
    pub fn coordinate_of(&self, key: NodeKey) -> Option<Coordinate> {
        if key == self.cx.own.key() {
            self.details.coordinates.own()
        } else {
            self.details.coordinates.of(key)
        }
    }

    /// The round-trip time between two nodes. It is measured if this node is one of them and has probed the
    /// other. Otherwise it is estimated from their coordinates.
    pub fn rtt_between(&self, a: NodeKey, b: NodeKey) -> Option<Rtt> {
        Rtt::between(self.cx.own.key(), &self.member(a)?, &self.member(b)?)
    }

    /// The coordinate message that accompanies a SWIM frame.
    pub(super) fn location_beside(&mut self, frame: &SwimFrame, now: Instant) -> Option<CoordinateMessage> {
        match frame.message {
            SwimMessage::Ping(_) => {
                let asks = self.cx.config.is_shoal() && self.details.coordinates.asks(frame.to, now);
                asks.then_some(CoordinateMessage::Wanted)
            }
            SwimMessage::Ack(_) => self.details.coordinates.answers(frame.to).map(CoordinateMessage::Told),
            SwimMessage::PingRequest(..)
            | SwimMessage::IndirectPing(..)
            | SwimMessage::IndirectAck(..)
            | SwimMessage::ForwardedAck(..)
            | SwimMessage::Gossip
            | SwimMessage::TurnUndead => None,
        }
    }

    /// Handles a coordinate message that came with a SWIM frame. Membership has already processed that frame.
    pub(super) fn handle_location(&mut self, beside: &SwimFrame, message: &CoordinateMessage, now: Instant) {
        let from = beside.from;
        let member = self.swim.peers().get(from);
        let Some(peer) = member.filter(|p| p.state.is_live() && p.epoch == beside.from_epoch) else { return };
        if beside.to != self.cx.own.key() || beside.to_epoch != self.swim.epoch() {
            return;
        }
        match message {
            CoordinateMessage::Wanted => self.details.coordinates.handle_wanted(from),
            CoordinateMessage::Told(packed) => {
                let addr = peer.addr;
                if self.details.coordinates.handle_told(from, addr, packed, now) {
                    self.cx.out.emit(Event::MemberChanged(from));
                }
            }
        }
    }

    /// Handles the round-trip time of an answered probe.
    pub(super) fn measured(&mut self, key: NodeKey, rtt: Duration) {
        if let Some(peer) = self.swim.peers().get(key) {
            self.details.coordinates.handle_measured(key, peer.addr, rtt);
        }
    }
}
