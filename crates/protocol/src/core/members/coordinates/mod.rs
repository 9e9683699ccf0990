//! Network coordinates: they give the round-trip time between any two nodes without a measurement.
//!
//! This module keeps this node's own coordinate and those that members reported, and decides when to ask for
//! them. It does not send anything: [`Coordinates::asks`] and [`Coordinates::answers`] say what to send along
//! with a probe and its answer. It keeps nothing about nodes that are not members.
//!
//! Round-trip times come from probes, which are sent anyway. A coordinate is only sent when the prober asks
//! for it. The answer then brings both the round-trip time and the coordinate, which is all that an update of
//! Vivaldi needs. Later probes of that member use the same coordinate. The number of requests depends on the
//! number of probes, so the bytes per node do not grow with the cluster.
//!
//! # Cost
//!
//! Answering takes 26 bytes, asking 4, and one probe in six asks at most. That is 5 bytes a second for each
//! node at any cluster size, 3 % of an idle node's traffic. The price is time: coordinates of others arrive
//! at ten a minute. Distances from this node do not need them, since probes measure all members in turn.
//! Coordinates are needed for the time between two other nodes.
//!
//! Sending them as rumours, or with every probe, would take 15 % more traffic and was rejected. They are not
//! part of the digests and not saved across restarts.

mod latency;
#[cfg(test)]
mod tests;
mod vivaldi;

use crate::model::{Coordinate, Instant, NodeKey};
use crate::wire::coordinate::PackedCoordinate;
use latency::LatencyFilter;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use vivaldi::Vivaldi;

/// Probes for each request for a coordinate.
const PROBES_PER_ASK: u32 = 6;
/// Requests that can be saved up. A new agent starts with all of them, because it knows nothing.
const ASKS_SAVED_MAX: u32 = 6;
/// A coordinate that was reported this long ago is requested again.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(60);
/// A coordinate is not requested again before this time is over.
const NOT_ASKED_AGAIN_FOR: Duration = Duration::from_secs(15);
/// A coordinate with at least this estimated error is expected to change soon.
const UNSURE: f64 = 0.3;

const _: () = assert!(ASKS_SAVED_MAX >= 3, "what is old is asked for when three are saved");

/// What is known about one member.
struct PeerCoordinate {
    /// The member's address. At another address, the node may also be elsewhere in the network.
    addr: SocketAddr,
    told: Option<(Coordinate, Instant)>,
    latency: LatencyFilter,
}

pub(crate) struct Coordinates {
    own: Vivaldi,
    peers: BTreeMap<NodeKey, PeerCoordinate>,
    /// Probes that were sent and not yet spent on requests.
    probes: u32,
    /// The member that asked for the coordinate in the current datagram.
    asked_by: Option<NodeKey>,
    refused: u64,
}

impl Coordinates {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            own: Vivaldi::new(seed),
            peers: BTreeMap::new(),
            probes: PROBES_PER_ASK * ASKS_SAVED_MAX,
            asked_by: None,
            refused: 0,
        }
    }

    // ---- getters

    /// This node's coordinate, or `None` before its first measurement.
    pub(crate) fn own(&self) -> Option<Coordinate> {
        Some(*self.own.coordinate()).filter(Coordinate::is_known)
    }

    /// A member's coordinate, or `None` before it has reported one from measurements.
    pub(crate) fn of(&self, key: NodeKey) -> Option<Coordinate> {
        self.peers.get(&key)?.told.map(|(coordinate, _)| coordinate).filter(Coordinate::is_known)
    }

    /// The number of members with a known coordinate.
    pub(crate) fn known(&self) -> usize {
        self.peers.values().filter(|p| p.told.is_some_and(|(c, _)| c.is_known())).count()
    }

    /// Updates of this node's coordinate.
    pub(crate) fn updates(&self) -> u64 {
        self.own.updates
    }

    /// Times that the coordinate diverged and was reset.
    pub(crate) fn resets(&self) -> u64 {
        self.own.resets
    }

    /// Invalid coordinates and round-trip times.
    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }

    // ---- inputs

    /// The member asks for this node's coordinate.
    pub(crate) fn handle_wanted(&mut self, by: NodeKey) {
        self.asked_by = Some(by);
    }

    /// The member at `addr` reports its coordinate. Returns whether it is valid.
    pub(crate) fn handle_told(
        &mut self,
        key: NodeKey,
        addr: SocketAddr,
        packed: &PackedCoordinate,
        now: Instant,
    ) -> bool {
        match packed.unpack() {
            Some(coordinate) => {
                self.peer(key, addr).told = Some((coordinate, now));
                true
            }
            None => {
                self.refused += 1;
                false
            }
        }
    }

    /// A probe of the member at `addr` was answered after `rtt`.
    pub(crate) fn handle_measured(&mut self, key: NodeKey, addr: SocketAddr, rtt: Duration) {
        let peer = self.peer(key, addr);
        let typical = peer.latency.add(rtt);
        if let Some((coordinate, _)) = peer.told
            && self.own.observe(&coordinate, typical).is_err()
        {
            self.refused += 1;
        }
    }

    /// The current datagram is handled, so a member that asked in it has its answer.
    pub(crate) fn end_input(&mut self) {
        self.asked_by = None;
    }

    /// The member is at this address now.
    pub(crate) fn handle_member(&mut self, key: NodeKey, addr: SocketAddr) {
        if self.peers.get(&key).is_some_and(|p| p.addr != addr) {
            self.peers.remove(&key);
        }
    }

    /// The member was forgotten.
    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.peers.remove(&key);
    }

    // ---- outputs

    /// Whether the next probe of the member asks for its coordinate. To be called once for each probe.
    pub(crate) fn asks(&mut self, key: NodeKey, now: Instant) -> bool {
        self.probes = (self.probes + 1).min(PROBES_PER_ASK * ASKS_SAVED_MAX);
        // The less is known about a member, the sooner it is asked. Unknown coordinates do not wait for known
        // ones.
        let saved_min = match self.peers.get(&key).and_then(|p| p.told) {
            None => 1,
            // The members that this agent probes most often must not use up the requests for all.
            Some((_, at)) if now.since(at) < NOT_ASKED_AGAIN_FOR => return false,
            Some((c, _)) if !c.is_known() => 1,
            Some((c, _)) if c.error() >= UNSURE => 2,
            Some((_, at)) if now.since(at) >= ASKED_AGAIN_AFTER => 3,
            Some(_) => return false,
        };
        if self.probes < PROBES_PER_ASK * saved_min {
            return false;
        }
        self.probes -= PROBES_PER_ASK;
        true
    }

    /// The coordinate to send with the next answer to the member, if the member asked for it.
    pub(crate) fn answers(&self, key: NodeKey) -> Option<PackedCoordinate> {
        (self.asked_by == Some(key)).then(|| PackedCoordinate::pack(self.own.coordinate()))
    }

    fn peer(&mut self, key: NodeKey, addr: SocketAddr) -> &mut PeerCoordinate {
        self.handle_member(key, addr);
        self.peers.entry(key).or_insert_with(|| PeerCoordinate {
            addr,
            told: None,
            latency: LatencyFilter::default(),
        })
    }
}
