//! Waits for a member that uses the keys of the key file, and then switches to them; see [`crate::core::start`].
//!
//! The switch builds a new agent. Clearing the old one part by part would carry its cluster into the new one as soon as
//! somebody forgot a part.

use super::{Agent, Identity};
use crate::core::event::Event;
use crate::core::keys::keyring::Keyring;
use crate::core::keys::scout::{KeyScout, ScoutFinding};
use crate::core::keys::transition::FormerEnvelope;
use crate::core::lifecycle::Phase;
use crate::core::signal::Signal;
use crate::model::{EntryKey, Generation, Instant, KeyId, KeyMaterial};
use crate::wire::linked::LinkedKey;
use crate::wire::{Frame, query, value};
use bytes::Bytes;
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
    /// The keys of the key file, if this agent still waits for a member that uses them.
    #[doc(hidden)]
    pub fn awaited_keys(&self) -> Vec<KeyId> {
        self.keys.scout.iter().flat_map(|scout| scout.keys()).map(KeyMaterial::id).collect()
    }

    /// Begins to wait for a member that uses these keys, or stops if there are none.
    pub(in crate::core) fn await_keys(&mut self, keys: &[KeyMaterial], nonces: [u8; 32], now: Instant) {
        self.cx.at(now);
        let former = self.keys.transition.as_ref().map(|transition| transition.name());
        let names: Vec<&str> = [self.cx.own.identity().cluster.as_str()].into_iter().chain(former).collect();
        self.keys.scout = (!keys.is_empty()).then(|| Box::new(KeyScout::new(keys, &names, nonces, now)));
    }

    pub(super) fn run_scout(&mut self, now: Instant) {
        if self.keys.scout.as_ref().is_some_and(|scout| scout.due() <= now) {
            self.cx.out.signal(Signal::ScoutDue);
        }
    }

    pub(super) fn ask_scout(&mut self, now: Instant) {
        let addrs = self.address_book();
        let request = Frame::Join(self.join.request(self.cx.own.identity(), &self.members.own_update()));
        if let Some(scout) = &mut self.keys.scout {
            scout.ask(addrs.into_iter(), &request, self.cx.config.plain_bytes_max(), now);
        }
    }

    /// Passes a datagram to the scout. Returns whether it was sealed with an awaited key.
    pub(super) fn scout_takes(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) -> bool {
        let Some(finding) = self.keys.scout.as_mut().map(|scout| scout.inspect(from, bytes, now)) else {
            return false;
        };
        // A member that has both keyrings is in the middle of a rotation, and will send the new key by itself.
        let shares_keyring = || {
            let keys = self
                .members
                .peers()
                .live_at(from)
                .and_then(|key| self.replica.catalog().node_record(key)?.keys());
            keys.is_some_and(|keys| self.key_ids().iter().any(|id| keys.contains(id)))
        };
        if finding == ScoutFinding::Response
            && !shares_keyring()
            && let Some(scout) = &mut self.keys.scout
        {
            scout.set_responder(from);
        }
        finding != ScoutFinding::Unrelated
    }

    /// Switches to the awaited keys if a member has responded to them. Only this host's own entries stay; events report
    /// everything else as removed. Call this after handling a datagram.
    #[doc(hidden)]
    pub fn switch_keys(&mut self, now: Instant) -> Option<KeySwitch> {
        self.cx.at(now);
        let responder = self.keys.scout.as_ref()?.responder().filter(|_| self.cx.own.serves_host())?;
        let mut scout = self.keys.scout.take()?;
        let (mut rng, ring) = (StdRng::from_seed(scout.secret()), Keyring::joining(scout.keys())?);
        // The members may know this node's last run, if they are those of the same cluster.
        let generation = Generation(self.cx.own.generation().0 + 1);
        let identity = Identity { generation, ..self.cx.own.identity().clone() };
        let (config, local, seal) =
            (self.cx.config.clone(), self.local().clone(), Some((ring.clone(), rng.random())));
        let new = Self::build(identity, config, local, vec![responder], seal, rng.random(), now);
        let old = std::mem::replace(self, new);
        debug_assert_eq!(self.cx.own.phase(), Phase::Running);
        self.report_removal_of(&old);
        self.take_own_entries(&old, now);
        if let Some(transition) = &old.keys.transition {
            let (cluster, until) = (transition.name().to_owned(), transition.until());
            self.accept_former(FormerEnvelope { cluster, keyring: Some(ring), until }, rng.random(), now);
        }
        self.set_migration(old.keys.migration.clone(), old.keys.passed_deadline, now);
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

    /// Copies the entries that do not follow from the registrations.
    fn take_own_entries(&mut self, old: &Self, now: Instant) {
        let is_kept = |key: &EntryKey| {
            value::key_of(key).is_some()
                || query::name_of(key).is_some()
                || LinkedKey::of(key) == Some(LinkedKey::Speaker)
        };
        for key in old.entry_keys(old.cx.own.key()).filter(is_kept) {
            let body = old.entry_bytes(old.cx.own.key(), &key).map(Bytes::copy_from_slice);
            self.put_entry(key, body, now);
        }
        self.send_entries(now);
    }
}
