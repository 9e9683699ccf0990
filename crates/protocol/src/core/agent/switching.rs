//! Waits for a member that uses the keys of the key file, and then switches to them; see [`crate::core::start`].
//!
//! The switch builds a new agent. Clearing the old one part by part would carry its cluster into the new one as soon as
//! somebody forgot a part.

use super::{Agent, Identity};
use crate::core::event::Event;
use crate::core::keys::keyring::Keyring;
use crate::core::keys::transition::FormerEnvelope;
use crate::core::lifecycle::Phase;
use crate::model::{Generation, Instant};
use crate::wire::Frame;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::net::SocketAddr;

/// What an agent has left behind by switching its keys.
#[derive(Debug)]
pub struct KeySwitch {
    /// The member that responded to the keys of the file.
    pub responder: SocketAddr,
    /// The keyring before.
    pub keyring: Keyring,
    /// The addresses that the agent knew before.
    pub address_book: Vec<SocketAddr>,
}

impl Agent {
    pub(super) fn ask_scout(&mut self) {
        let addrs = self.address_book();
        let request = Frame::Join(self.join.request(self.cx.own.identity(), &self.members.own_update()));
        self.keys.scout(addrs, &request, &self.cx);
    }

    /// Switches to the awaited keys if a member has responded to them. Only this host's own entries stay; events report
    /// everything else as removed. Call this after handling a datagram.
    #[doc(hidden)]
    pub fn switch_keys(&mut self, now: Instant) -> Option<KeySwitch> {
        self.cx.at(now);
        let found = self.cx.own.serves_host().then(|| self.keys.take_found())??;
        let (responder, ring, mut rng) = (found.responder, found.keyring, StdRng::from_seed(found.secret));
        // The members may know this node's last run, if they are those of the same cluster.
        let generation = Generation(self.cx.own.generation().0 + 1);
        let identity = Identity { generation, ..self.cx.own.identity().clone() };
        let (config, local, seal) =
            (self.cx.config.clone(), self.local().clone(), Some((ring.clone(), rng.random())));
        let new = Self::build(identity, config, local, vec![responder], seal, rng.random(), now);
        let old = std::mem::replace(self, new);
        debug_assert_eq!(self.cx.own.phase(), Phase::Running);
        self.report_removal_of(&old);
        self.input(now, |it| {
            it.with_registry(|registry, table, cx| registry.carry_over(old.replica.catalog(), table, cx))
        });
        if let Some(transition) = old.keys.transition() {
            let (cluster, until) = (transition.name().to_owned(), transition.until());
            self.accept_former(FormerEnvelope { cluster, keyring: Some(ring), until }, rng.random(), now);
        }
        self.set_migration(old.keys.migration().cloned(), old.keys.passed_deadline(), now);
        self.set_generation_max(old.replica.catalog().generation_max);
        self.cx.out.emit(Event::KeyringChanged);
        let switch =
            KeySwitch { responder, keyring: old.keyring()?.clone(), address_book: old.address_book() };
        self.cx.out.stats = old.cx.out.stats;
        Some(switch)
    }

    fn report_removal_of(&mut self, old: &Self) {
        for owner in old.owners() {
            old.entry_keys(owner).for_each(|key| self.cx.out.emit(Event::EntryChanged(owner, key)));
        }
        for member in old.members().filter(|member| member.key != self.cx.own.key()) {
            self.cx.out.emit(Event::MemberRemoved(member.key));
        }
        self.cx.out.emit(Event::MemberChanged(self.cx.own.key()));
    }
}
