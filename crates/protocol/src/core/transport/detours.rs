//! Reaches a member behind a published UDP port whose container was replaced.
//!
//! The connection table of its host (conntrack) still leads each peer's datagrams to the former container. Such an entry
//! ends after up to three minutes without a datagram, so peers that keep trying keep it alive. What the new container
//! sends collides with the entry, and leaves the host from another port. That port does lead back to it.
//!
//! So a peer takes a *detour*: while datagrams of a member come from another port of its IP address, it sends there.
//! The member greets all peers until the old entries have ended, so that none of them uses the published port.

use crate::model::{Instant, NodeKey};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// Members with a detour. Further ones are contacted at their advertised address.
const DETOURS_MAX: usize = 1_024;
/// A detour ends after this long without a datagram: less than Linux's `nf_conntrack_udp_timeout` of 30 s.
const IDLE_MAX: Duration = Duration::from_secs(25);
/// More than `nf_conntrack_udp_timeout_stream`, which is 120 s, and 180 s in older kernels.
const GREET_FOR: Duration = Duration::from_secs(200);
/// Time between two greetings of one member.
const ROUND: Duration = Duration::from_secs(10);
/// A round is spread over steps, so that the answers do not come in one burst.
const STEP: Duration = Duration::from_millis(200);
const GREETINGS_PER_STEP: usize = 128;

#[derive(Debug, Default)]
pub(crate) struct Detours {
    /// By advertised address: the source of its datagrams, and when the last one arrived.
    sources: BTreeMap<SocketAddr, (SocketAddr, Instant)>,
    greetings: Option<Greetings>,
}

#[derive(Debug)]
struct Greetings {
    due: Instant,
    until: Instant,
    round_began: Instant,
    greeted: BTreeSet<NodeKey>,
}

impl Detours {
    /// Whether `source` can be the translation of `advertised`.
    pub(crate) fn is_other_port(advertised: SocketAddr, source: SocketAddr) -> bool {
        advertised.ip() == source.ip() && advertised != source && !source.ip().is_loopback()
    }

    /// Where to send what is meant for an address.
    pub(crate) fn route(&self, to: SocketAddr) -> SocketAddr {
        self.sources.get(&to).map_or(to, |(source, _)| *source)
    }

    /// The advertised address of the sender at `source`, as far as it is known.
    pub(crate) fn peer_at(&self, source: SocketAddr) -> SocketAddr {
        let ports = SocketAddr::new(source.ip(), 0)..=SocketAddr::new(source.ip(), u16::MAX);
        self.sources.range(ports).find(|(_, (known, _))| *known == source).map_or(source, |(peer, _)| *peer)
    }

    /// A datagram of the peer that advertises `peer` came from `source`.
    pub(crate) fn note(&mut self, peer: SocketAddr, source: SocketAddr, now: Instant) {
        if peer == source {
            self.end(peer);
        } else if self.sources.len() < DETOURS_MAX || self.sources.contains_key(&peer) {
            self.sources.insert(peer, (source, now));
        }
    }

    pub(crate) fn end(&mut self, peer: SocketAddr) {
        self.sources.remove(&peer);
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.sources.retain(|_, (_, at)| now.since(*at) < IDLE_MAX);
    }

    /// This agent's own datagrams arrive from another port. Returns whether that is new.
    pub(crate) fn begin_greetings(&mut self, now: Instant) -> bool {
        let is_new = self.greetings.is_none();
        let (due, until) = (now + STEP, now + GREET_FOR);
        self.greetings
            .get_or_insert(Greetings { due, until, round_began: now, greeted: BTreeSet::new() })
            .until = until;
        is_new
    }

    pub(crate) fn next_greeting(&self) -> Option<Instant> {
        self.greetings.as_ref().map(|greetings| greetings.due)
    }

    /// The members to greet now.
    pub(crate) fn due_greetings(&mut self, live: &[NodeKey], now: Instant) -> Vec<NodeKey> {
        self.greetings.take_if(|greetings| greetings.until <= now);
        let Some(greetings) = self.greetings.as_mut().filter(|it| it.due <= now) else { return Vec::new() };
        greetings.due = now + STEP;
        if now.since(greetings.round_began) >= ROUND {
            greetings.round_began = now;
            greetings.greeted.clear();
        }
        live.iter().copied().filter(|key| greetings.greeted.insert(*key)).take(GREETINGS_PER_STEP).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detours_are_limited_and_end_when_they_are_idle() {
        let at = |port: u16| SocketAddr::from(([10, 0, 0, 1], port));
        let mut detours = Detours::default();
        (0..2_000).for_each(|port| detours.note(at(port), at(port + 10_000), Instant::START));
        assert_eq!((detours.route(at(7)), detours.peer_at(at(10_007))), (at(10_007), at(7)));
        assert_eq!(detours.sources.len(), DETOURS_MAX);
        detours.expire(Instant::START + IDLE_MAX);
        assert_eq!(detours.route(at(7)), at(7));
    }
}
