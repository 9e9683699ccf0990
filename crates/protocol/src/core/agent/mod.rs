//! The [`Agent`] state machine: it passes each input to the parts that it concerns and carries out their
//! outputs.
//!
//! The agent owns the parts, and the queues of datagrams and events. It makes no protocol decisions itself:
//! those belong to [`crate::core::members::swim`], [`crate::core::replica::catalog`] and [`crate::core::replica`].

mod admission;
mod displaced;
mod ending;
mod inbound;
mod interface;
mod members;
mod moving;
mod naming;
mod outputs;
mod own_entries;
mod sending;
mod stats;
mod switching;
mod timing;

use super::context::Cx;
use super::diagnostics::LinkTests;
use super::keys::{KeyEvidence, Keys};
use super::lifecycle::{Identity, OwnNode, Phase};
use super::members::{Evidence, MemberList};
use super::registry::LocalRegistry;
use super::replica::OwnTable;
use super::replica::Replica;
use super::transport::Transport;
use crate::core::config::Config;
use crate::core::event::Event;
use crate::core::keys::keyring::Keyring;
use crate::core::keys::sealing::Sealing;
use crate::core::lifecycle::join::JoinState;
use crate::core::lifecycle::leave::LeaveAnnouncement;
use crate::core::outbox::Outbox;
use crate::core::outbox::datagrams::Datagrams;
use crate::core::outbox::rumours::Rumours;
use crate::core::user_events::SeenEvents;
use crate::model::{Instant, LocalState};
use crate::wire::ClusterHash;
use naming::Naming;
use rand::rngs::{SmallRng, StdRng};
use rand::{RngExt, SeedableRng};
use std::net::SocketAddr;

pub use switching::KeySwitch;

/// The state machine of one agent.
///
/// After every input, drain [`Self::poll_datagram`] and [`Self::poll_event`]. Call [`Self::handle_timeout`]
/// at the time that [`Self::poll_timeout`] returns.
pub struct Agent {
    cx: Cx,
    members: MemberList,
    replica: Replica,
    registry: LocalRegistry,
    user_events: SeenEvents,
    join: JoinState,
    naming: Naming,
    leave: Option<LeaveAnnouncement>,
    keys: Keys,
    transport: Transport,
    link_tests: LinkTests,
}

impl Agent {
    /// Creates an agent with the given registrations. It knows no members yet.
    ///
    /// `address_book` holds the addresses of members that an earlier run knew; they are tried like join
    /// addresses. `seed` determines all random choices.
    pub fn new(
        identity: Identity,
        config: Config,
        local: LocalState,
        address_book: Vec<SocketAddr>,
        seed: u64,
        now: Instant,
    ) -> Self {
        Self::build(identity, config, local, address_book, None, seed, now)
    }

    /// Creates an agent that encrypts its datagrams. It seals them with the keyring's primary key and accepts
    /// only datagrams that are sealed with one of the keyring's keys. `seal.1` is the seed of nonces and
    /// cookies: 32 unpredictable bytes.
    pub fn sealed(
        identity: Identity,
        config: Config,
        local: LocalState,
        address_book: Vec<SocketAddr>,
        seal: (Keyring, [u8; 32]),
        seed: u64,
        now: Instant,
    ) -> Self {
        Self::build(identity, config.sealed(), local, address_book, Some(seal), seed, now)
    }

    fn build(
        identity: Identity,
        config: Config,
        local: LocalState,
        address_book: Vec<SocketAddr>,
        seal: Option<(Keyring, [u8; 32])>,
        seed: u64,
        now: Instant,
    ) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        // Drawn from a copy, so that the agent's other random choices stay the same. Without keys nothing
        // depends on an unpredictable secret.
        let mut secret: [u8; 32] = rng.clone().random();
        let sealing = seal.map(|(ring, nonces)| {
            let mut strong = StdRng::from_seed(nonces);
            secret = strong.random();
            Sealing::new(ring, &identity.cluster, strong.random())
        });
        let own = identity.name.key();
        let cluster = ClusterHash::of(&identity.cluster);
        let (probes, rumours, repair, join) = (rng.random(), rng.random(), rng.random(), rng.random());
        let rumours = Rumours::new(own, config.clone(), cluster, rumours, now);
        let out = Outbox::new(Datagrams::new(cluster, config.clone()), rumours);
        let cx = Cx { now, sender: None, own: OwnNode::new(identity), config, rng, out };
        let (rng, join) = (&cx.rng, JoinState::new(join, now));
        let mut agent = Self {
            members: MemberList::new(probes, &cx),
            replica: Replica::new(repair, &cx),
            registry: LocalRegistry::new(local, &cx),
            user_events: SeenEvents::new(rng.clone().random::<u64>() ^ own.0),
            join,
            naming: Naming::new(cx.own.generation()),
            leave: None,
            keys: Keys::new(sealing),
            transport: Transport::new(&secret),
            link_tests: LinkTests::new(now),
            cx,
        };
        agent.write_own_node(false);
        agent.with_registry(LocalRegistry::start);
        agent.join(&address_book, now);
        agent.drain(now);
        agent
    }

    // ---- getters

    /// This node's identity. Its generation may have been raised since the start.
    pub fn identity(&self) -> &Identity {
        self.cx.own.identity()
    }

    /// The configuration in use.
    pub fn config(&self) -> &Config {
        &self.cx.config
    }

    /// Whether this agent has announced that it is leaving.
    pub fn is_leaving(&self) -> bool {
        self.cx.own.phase() == Phase::Leaving
    }

    /// An agent that was asked to admit this one but does not reach it at its advertised address, and the
    /// address at which it sees this one.
    pub fn unreached_by(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.join.unreached_by()
    }

    // ---- commands

    /// Sends join requests to these addresses until each has answered. Keeps the addresses to reconnect after
    /// a partition.
    pub fn join(&mut self, addrs: &[SocketAddr], now: Instant) {
        self.cx.at(now);
        for addr in addrs.iter().filter(|a| **a != self.cx.own.addr()) {
            self.join.add(*addr, now);
            self.keys.hurry_scout(now);
        }
    }

    // ---- inputs

    /// Handles a report from the kernel that no process listens at `addr`. This alone does not mark a member
    /// failed: the agent pings the member at that address at once, and accuses it if it does not answer.
    pub fn handle_unreachable(&mut self, addr: SocketAddr, now: Instant) {
        self.cx.at(now);
        tracing::debug!(target: "shoal::core::agent", %addr, "a datagram could not be delivered");
        *self.cx.out.stats.dropped.entry("unreachable").or_default() += 1;
        self.members.handle_closed_port(addr, &self.cx);
        if let (Phase::Leaving, Some(leave), Some(key)) =
            (self.cx.own.phase(), &mut self.leave, self.members.peers().live_at(addr))
        {
            leave.handle_closed_port(key);
            self.run_leave(now);
        }
        self.settle(now);
    }

    // ---- outputs

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.cx.out.poll_event()
    }

    // ---- effects of an input

    /// Runs an input, and carries out its effects.
    fn input<T>(&mut self, now: Instant, input: impl FnOnce(&mut Self) -> T) -> T {
        self.cx.at(now);
        let result = input(self);
        self.settle(now);
        result
    }

    fn with_keys<T>(
        &mut self,
        input: impl FnOnce(&mut Keys, &mut Transport, KeyEvidence<'_>, &mut Cx) -> T,
    ) -> T {
        let cluster = KeyEvidence { members: &self.members, catalog: self.replica.catalog() };
        input(&mut self.keys, &mut self.transport, cluster, &mut self.cx)
    }

    fn with_registry<T>(
        &mut self,
        input: impl FnOnce(&mut LocalRegistry, &mut OwnTable<'_>, &mut Cx) -> T,
    ) -> T {
        input(&mut self.registry, &mut self.replica.own_table(&self.members), &mut self.cx)
    }

    fn with_members<T>(&mut self, input: impl FnOnce(&mut MemberList, Evidence<'_>, &mut Cx) -> T) -> T {
        let evidence = Evidence { catalog: self.replica.catalog(), proofs: self.transport.proofs() };
        input(&mut self.members, evidence, &mut self.cx)
    }
}
