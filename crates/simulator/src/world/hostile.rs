//! Hostile senders: they do not belong to the cluster, or forge their address.
//!
//! They work on bytes and know nothing of an agent's internals. Under such an attack an agent must not panic,
//! evict a member, accept a record that its owner did not write, or use unbounded memory.
//!
//! Without keys, anybody who can send from a member's address can forge any datagram.
//! [`HostileKind::Mutated`] therefore damages datagrams only where a receiver can detect it: it changes the
//! header or the kind and length of the first frame, cuts the datagram short, or appends bytes that belong to
//! no frame. It leaves the bodies of frames unchanged. A changed bit there can turn an unsealed datagram into
//! a valid one with false contents, such as a member under a slightly different key. A receiver cannot detect
//! that.

use super::{PlannedEvent, World};
use crate::core::{Agent, Config, Identity};
use crate::model::{Generation, Instant, LocalState, NodeId, NodeName};
use crate::{HostId, seed};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Bytes of a datagram before its first frame. Only forgers need this detail of the wire format.
const HEADER_BYTES: usize = 27;
/// Longest datagram of random bytes.
const HOSTILE_BYTES_MAX: usize = 1_500;
/// No agent uses frame kinds from this value up.
const UNKNOWN_KIND_MIN: u8 = 0xE0;

/// The kind of datagrams that a hostile sender sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostileKind {
    /// Random bytes from any address. Some begin like a real datagram.
    Random,
    /// Damaged copies of recent datagrams, often from the real sender's address.
    Mutated,
    /// Exact copies of recent datagrams, to any host.
    Replayed,
    /// The datagrams of an agent of another cluster that tries to join the target.
    OtherCluster,
}

pub(super) struct RunningHostile {
    target: HostId,
    kind: HostileKind,
    every: Duration,
    ends: Instant,
    rng: SmallRng,
    foreign_agent: Option<Box<Agent>>,
    started: Instant,
}

impl World {
    /// Starts a hostile sender against `target`. `every` is the mean time between two datagrams.
    pub fn hostile(&mut self, target: HostId, kind: HostileKind, every: Duration, lasts: Duration) {
        let number = self.hostile.len();
        let now = self.now();
        let mut rng = seed::stream(self.seed, "hostile", number as u64);
        let foreign_agent = (kind == HostileKind::OtherCluster)
            .then(|| Box::new(foreign_agent(number, self.addr(target), rng.random())));
        self.watch_datagrams(kind);
        self.hostile.push(RunningHostile {
            target,
            kind,
            every,
            ends: now + lasts,
            rng,
            foreign_agent,
            started: now,
        });
        self.plan(now, PlannedEvent::Hostile(number));
    }

    /// Starts recording sent datagrams if senders of this kind need them.
    pub(super) fn watch_datagrams(&mut self, kind: HostileKind) {
        if matches!(kind, HostileKind::Mutated | HostileKind::Replayed) {
            self.engine.recent.get_or_insert(crate::engine::Recent::new());
        }
    }

    /// Sends one hostile datagram, or everything that the agent of another cluster has to send. Then
    /// schedules the next.
    pub(super) fn attack(&mut self, number: usize) {
        let now = self.now();
        let count = self.nodes.len();
        let target_addr = self.addr(self.hostile[number].target);
        let h = &mut self.hostile[number];
        if now >= h.ends {
            return;
        }
        let gap = h.every.mul_f64(0.5 + h.rng.random::<f64>()).max(Duration::from_micros(1));
        let any_host = HostId(h.rng.random_range(0..count));
        let from_anywhere = SocketAddr::from(([203, 0, 113, h.rng.random()], h.rng.random()));
        let recent = self.engine.recent.as_ref().and_then(|r| r.pick(h.rng.random()));
        let mut sent: Vec<(SocketAddr, SocketAddr, Vec<u8>)> = Vec::new();
        match h.kind {
            HostileKind::Random => sent.push((from_anywhere, target_addr, random_bytes(&mut h.rng))),
            HostileKind::Mutated => {
                if let Some((from, genuine)) = recent {
                    let from = if h.rng.random_bool(0.7) { from } else { from_anywhere };
                    sent.push((from, target_addr, damaged(&genuine.bytes, &mut h.rng)));
                }
            }
            HostileKind::Replayed => {
                if let Some((from, genuine)) = recent {
                    let from = if h.rng.random_bool(0.7) { from } else { from_anywhere };
                    let at_target = h.rng.random_bool(0.5);
                    let to = if at_target { target_addr } else { self.engine.host(any_host).addr };
                    sent.push((from, to, genuine.bytes.clone()));
                }
            }
            HostileKind::OtherCluster => {
                if let Some(agent) = &mut h.foreign_agent {
                    let local = Instant::from_nanos(now.since(h.started).as_nanos() as u64);
                    sent.extend(poll_datagrams(agent, local));
                }
            }
        }
        for (from, to, bytes) in sent {
            self.engine.inject(from, to, bytes);
        }
        self.plan(now + gap, PlannedEvent::Hostile(number));
    }
}

/// An agent of another cluster that tries to join `target`.
fn foreign_agent(number: usize, target: SocketAddr, seed: u64) -> Agent {
    let identity = Identity {
        cluster: "another".to_owned(),
        name: NodeName::new(format!("outsider{number}")).expect("a word and a number are a node name"),
        id: NodeId::from_random(u128::from(seed)),
        addr: ([198, 51, 100, u8::try_from(number % 250).unwrap_or(0) + 1], 7946).into(),
        generation: Generation(1),
        tags: BTreeMap::new(),
    };
    let mut agent =
        Agent::new(identity, Config::default(), LocalState::default(), Vec::new(), seed, Instant::START);
    agent.join(&[target], Instant::START);
    agent
}

/// Advances the agent's time and returns the datagrams that it sends.
fn poll_datagrams(agent: &mut Agent, now: Instant) -> Vec<(SocketAddr, SocketAddr, Vec<u8>)> {
    let from = agent.identity().addr;
    let mut sent = Vec::new();
    // The agent's timers are handled only when the sender acts, so several may be due.
    for _ in 0..64 {
        while let Some(out) = agent.poll_datagram() {
            sent.push((from, out.to, out.bytes));
        }
        while agent.poll_event().is_some() {}
        if agent.poll_timeout().is_none_or(|(at, _)| at > now) {
            break;
        }
        agent.handle_timeout(now);
    }
    sent
}

fn random_bytes(rng: &mut SmallRng) -> Vec<u8> {
    let length = rng.random_range(0..HOSTILE_BYTES_MAX);
    let mut bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
    // A quarter of them pass the first checks of a receiver.
    for (byte, real) in
        bytes.iter_mut().zip(*b"Sh\x01\0\0\0\0").take(if rng.random_bool(0.25) { 7 } else { 0 })
    {
        *byte = real;
    }
    bytes
}

/// A copy with damage that a receiver can detect; see the module documentation.
fn damaged(genuine: &[u8], rng: &mut SmallRng) -> Vec<u8> {
    let mut bytes = genuine.to_vec();
    match rng.random_range(0..5) {
        0 => {
            for _ in 0..rng.random_range(1..8) {
                let at = rng.random_range(0..HEADER_BYTES.min(bytes.len()).max(1));
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << rng.random_range(0..8);
                }
            }
        }
        1 => bytes.truncate(rng.random_range(0..bytes.len().max(1))),
        2 => {
            // Frames of unknown kinds, then a few bytes that are no frame.
            for _ in 0..rng.random_range(0..4) {
                let length: u8 = rng.random_range(0..60);
                bytes.extend([rng.random_range(UNKNOWN_KIND_MIN..=u8::MAX), length, 0]);
                bytes.extend((0..length).map(|_| rng.random::<u8>()));
            }
            bytes.extend((0..rng.random_range(0..3)).map(|_| rng.random::<u8>()));
        }
        3 => {
            if let Some(kind) = bytes.get_mut(HEADER_BYTES) {
                *kind = rng.random_range(UNKNOWN_KIND_MIN..=u8::MAX);
            }
        }
        _ => {
            // The first frame claims to be longer than the rest of the datagram.
            if let Some([low, high]) = bytes.get_mut(HEADER_BYTES + 1..HEADER_BYTES + 3) {
                (*low, *high) = (rng.random(), rng.random_range(0x10..=u8::MAX));
            }
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_length_matches_the_wire_format() {
        assert_eq!(HEADER_BYTES, shoal_protocol::wire::datagram::HEADER_BYTES);
    }

    #[test]
    fn damage_does_not_change_the_bodies_of_frames() {
        let genuine: Vec<u8> = (0..200).collect();
        let mut rng = seed::stream(1, "damage", 0);
        let (mut shorter, mut longer, mut changed) = (0, 0, 0);
        for _ in 0..1_000 {
            let copy = damaged(&genuine, &mut rng);
            let kept = copy.len().min(genuine.len());
            let from = (HEADER_BYTES + 3).min(kept);
            assert_eq!(copy[from..kept], genuine[from..kept]);
            shorter += usize::from(copy.len() < genuine.len());
            longer += usize::from(copy.len() > genuine.len());
            changed += usize::from(copy[..from] != genuine[..from]);
        }
        assert!(shorter > 100 && longer > 100 && changed > 300, "{shorter} {longer} {changed}");
        assert!(damaged(&[], &mut rng).len() < 300);
        assert!((0..1_000).map(|_| random_bytes(&mut rng).len()).max() < Some(HOSTILE_BYTES_MAX));
    }

    #[test]
    fn agent_of_another_cluster_keeps_trying_to_join() {
        let target = SocketAddr::from(([10, 0, 0, 1], 7946));
        let mut agent = foreign_agent(0, target, 1);
        let first = poll_datagrams(&mut agent, Instant::START);
        assert!(first.iter().any(|(from, to, _)| *to == target && *from == agent.identity().addr));
        let later = Instant::START + Duration::from_secs(30);
        assert!(!poll_datagrams(&mut agent, later).is_empty());
    }
}
