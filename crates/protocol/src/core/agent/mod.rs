//! The [`Agent`]: it owns the parts, and lends each of them what it needs.
//!
//! `dispatch` passes datagrams, timeouts and signals to the parts, and `interface` passes on the getters and commands. The
//! agent itself decides only which frames apply in which phase, and which work waits when its timers are late.

mod dispatch;
mod inspection;
mod interface;
pub(super) mod unsaved;

use super::callers::CallerSurveys;
use super::config::Config;
use super::context::Cx;
use super::diagnostics::LinkTests;
use super::dissemination::Dissemination;
use super::event::Event;
use super::keys::keyring::Keyring;
use super::keys::sealing::Sealing;
use super::keys::transition::FormerEnvelope;
use super::keys::{KeyEvidence, Keys};
use super::lifecycle::{Identity, Lifecycle, LowerParts, OwnNode, SearchInput};
use super::members::{Evidence, MemberList};
use super::outbox::Outbox;
use super::pace::Pace;
use super::registry::LocalRegistry;
use super::remote_drains::DrainCarrier;
use super::replica::{OwnTable, Replica};
use super::transport::PeerTransport;
use super::user_events::SeenEvents;
use crate::model::{Generation, Instant, LocalState, RememberedMember};
use rand::rngs::{SmallRng, StdRng};
use rand::{RngExt as _, SeedableRng as _};
use std::net::SocketAddr;

/// The state machine of one agent.
///
/// Drive it in this order:
///
/// 1. Give it one input: [`Self::handle_datagram`], [`Self::handle_timeout`], another `handle_*` method, or a command.
/// 2. Send the datagrams that [`Self::poll_datagram`] returns, until there is none.
/// 3. Handle the events that [`Self::poll_event`] returns, until there is none. The getters have the details.
/// 4. Wait for the next input, at most until the time that [`Self::poll_timeout`] returns.
///
/// # Stability
///
/// These calls keep working in later versions: [`Self::new`], [`Self::join`], [`Self::live_count`], [`Self::poll_timeout`],
/// [`Self::handle_timeout`], [`Self::poll_event`], [`Self::poll_datagram`] and [`Self::handle_datagram`]. So do `Config::default`,
/// the fields of [`Identity`], and the field `bytes` of a datagram. All other methods serve Shoal's own agent and simulator, and
/// can change in any version.
pub struct Agent {
    cx: Cx,
    keys: Keys,
    transport: PeerTransport,
    members: MemberList,
    replica: Replica,
    user_events: SeenEvents,
    link_tests: LinkTests,
    surveys: CallerSurveys,
    registry: LocalRegistry,
    drains: DrainCarrier,
    lifecycle: Lifecycle,
}

/// What an agent has left behind by switching its keys.
#[derive(Debug)]
pub struct KeySwitch {
    /// The member that responded to the keys of the file.
    pub responder: SocketAddr,
    /// As whom this node leaves its former cluster.
    pub leaver: Identity,
    /// The keyring before.
    pub keyring: Keyring,
    /// The addresses that the agent knew before.
    pub address_book: Vec<SocketAddr>,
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
        let (probes, rumours, repair, join) = (rng.random(), rng.random(), rng.random(), rng.random());
        let out = Outbox::new(&identity, &config);
        let dissemination = Dissemination::new(&identity, &config, rumours, now);
        let cx = Cx {
            now,
            pace: Pace::default(),
            sender: None,
            own: OwnNode::new(identity),
            config,
            rng,
            out,
            dissemination,
        };
        let mut agent = Self {
            keys: Keys::new(sealing),
            transport: PeerTransport::new(&secret),
            members: MemberList::new(probes, &cx),
            replica: Replica::new(repair, &cx),
            user_events: SeenEvents::new(cx.rng.clone().random::<u64>() ^ cx.own.key().0),
            link_tests: LinkTests::new(now),
            surveys: CallerSurveys::new(now),
            registry: LocalRegistry::new(local, &cx),
            drains: DrainCarrier::default(),
            lifecycle: Lifecycle::new(join, &cx),
            cx,
        };
        agent.with_lifecycle(Lifecycle::start);
        agent.with_registry(LocalRegistry::start);
        agent.lifecycle.recall(&address_book, &agent.cx);
        agent.drain();
        agent
    }

    /// Switches to the awaited keys if a member has responded to them. Only this host's own entries stay; events report
    /// everything else as removed. Call this after handling a datagram.
    ///
    /// The switch builds a new agent. Clearing the old one part by part would carry its cluster into the new one as soon as
    /// somebody forgot a part.
    pub fn switch_keys(&mut self, now: Instant) -> Option<KeySwitch> {
        let found = self.cx.own.serves_host().then(|| self.keys.take_found())??;
        let (responder, ring, mut rng) = (found.responder, found.keyring, StdRng::from_seed(found.secret));
        // The members may know this node's last run, if they are those of the same cluster. The former cluster may also switch
        // to these keys later, so the new generation must outrank the one in which this node leaves it.
        let later = |runs| Identity {
            generation: Generation(self.cx.own.generation().0 + runs),
            ..self.identity().clone()
        };
        let (leaver, identity) = (later(1), later(2));
        let (config, local, seal) =
            (self.cx.config.clone(), self.local().clone(), Some((ring.clone(), rng.random())));
        let new = Self::build(identity, config, local, vec![responder], seal, rng.random(), now);
        let old = std::mem::replace(self, new);
        let (own, out) = (self.cx.own.key(), &mut self.cx.out);
        for owner in old.owners() {
            old.entry_keys(owner).for_each(|key| out.emit(Event::EntryChanged(owner, key)));
        }
        old.members().filter(|it| it.key != own).for_each(|it| out.emit(Event::MemberRemoved(it.key)));
        old.restored_members().for_each(|key| out.emit(Event::MemberRemoved(key)));
        out.emit(Event::MemberChanged(own));
        let former = old.replica.catalog();
        self.input(now, |it| it.with_registry(|registry, table, cx| registry.carry_over(former, table, cx)));
        if let Some(transition) = old.keys.transition() {
            let (cluster, until) = (transition.name().to_owned(), transition.until());
            self.accept_former(FormerEnvelope { cluster, keyring: Some(ring), until }, rng.random(), now);
        }
        self.change_keys(now, |keys, cx| {
            keys.set_history(old.keys.history().clone());
            keys.set_migration(old.keys.migration().cloned(), old.keys.passed_deadline(), cx)
        });
        self.members.set_generation_max(former.generation_max);
        self.replica.set_generation_max(former.generation_max);
        self.lifecycle.carry_over(&old.lifecycle);
        if old.members.shows_returns_at_once() {
            self.members.show_returns_at_once();
        }
        self.handle_search(
            SearchInput::Begin { members: &[RememberedMember::at(responder)], has_names: false },
            now,
        );
        let ledger = old.drains.ledger();
        self.restore_drains(&if found.is_rollout { ledger.clone() } else { ledger.brought_by(own) }, now);
        self.cx.out.emit(Event::KeyringChanged);
        let switch = KeySwitch {
            responder,
            leaver,
            keyring: old.keyring()?.clone(),
            address_book: old.address_book(),
        };
        self.cx.out.stats = old.cx.out.stats;
        Some(switch)
    }

    // ---- what each part borrows

    fn with_keys<T>(
        &mut self,
        input: impl FnOnce(&mut Keys, &mut PeerTransport, KeyEvidence<'_>, &mut Cx) -> T,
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

    fn with_lifecycle<T>(
        &mut self,
        input: impl FnOnce(&mut Lifecycle, &mut LowerParts<'_>, &mut Cx) -> T,
    ) -> T {
        let Self { transport, keys, members, replica, lifecycle, cx, .. } = self;
        input(lifecycle, &mut LowerParts { transport, keys, members, replica }, cx)
    }
}
