//! The cluster's keyring: changing it, announcing it to other members, and merging what they send.

use super::Agent;
use crate::core::event::Event;
use crate::core::keys::keyring::Keyring;
use crate::core::keys::scout::KeyScout;
use crate::core::keys::sealing::Sealing;
use crate::core::keys::transition::Transition;
use crate::core::signal::Signal;
use crate::model::{
    Instant, KeyId, KeyMaterial, KeyringCommand, KeyringError, Member, MigrationNotice, NodeRecord,
};
use crate::wire::Frame;
use crate::wire::frame::Digest;
use crate::wire::keyring::SharedKeyring;
use std::net::SocketAddr;
use std::time::Duration;

/// Waits between the rounds in which a changed keyring is sent to a few random members. The first round
/// starts at once. Members that the rounds miss notice the change by the digest in probes.
const ROUNDS_MS: [u64; 5] = [5, 20, 80, 320, 1_000];
/// Minimum time between two keyrings that are sent because of a differing digest.
const ANSWER_INTERVAL: Duration = Duration::from_millis(20);
/// Member names that an error lists.
const NAMES_MAX: usize = 5;

/// The keys that datagrams are sealed with, and the rounds in which a changed keyring is sent.
pub(super) struct Keys {
    /// `None` if datagrams are not encrypted.
    pub(super) sealing: Option<Sealing>,
    pub(super) transition: Option<Box<Transition>>,
    /// The migration for which this agent is configured, even after its deadline.
    pub(super) migration: Option<MigrationNotice>,
    /// See [`Agent::passed_deadline`].
    pub(super) passed_deadline: u64,
    /// `Some` while the key file is unrelated to the keyring.
    pub(super) scout: Option<Box<KeyScout>>,
    round: usize,
    round_due: Option<Instant>,
    /// When a keyring was last sent because of a differing digest.
    sent_at: Option<Instant>,
}

impl Keys {
    pub(super) const fn new(sealing: Option<Sealing>) -> Self {
        Self {
            sealing,
            transition: None,
            migration: None,
            passed_deadline: 0,
            scout: None,
            round: 0,
            round_due: None,
            sent_at: None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, &'static str)> {
        let transition = self.transition.as_ref().map(|it| (it.next_deadline(), "transition"));
        let scout = self.scout.as_ref().map(|scout| (scout.due(), "key file"));
        self.round_due.map(|at| (at, "keyring")).into_iter().chain(transition).chain(scout).min()
    }
}

impl Agent {
    // ---- getters

    /// The keyring, or `None` if datagrams are not encrypted.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.keys.sealing.as_ref().map(Sealing::ring)
    }

    pub(super) fn key_ids(&self) -> Vec<KeyId> {
        self.keyring().map(Keyring::ids).unwrap_or_default()
    }

    // ---- commands

    /// Changes the cluster's keyring. Refuses a change that would cut off live members, unless it is forced.
    pub fn change_keyring(&mut self, command: &KeyringCommand, now: Instant) -> Result<(), KeyringError> {
        self.cx.at(now);
        if !self.cx.own.serves_host() {
            return Err(KeyringError::Leaving);
        }
        let mut ring = self.keyring().ok_or(KeyringError::Plaintext)?.clone();
        let own = self.cx.own.key();
        match command {
            KeyringCommand::Install(key) => {
                ring.install(key, own)?;
            }
            KeyringCommand::Use { id, force } => {
                ring.choose(*id, own)?;
                let (count, names) = self.members_where(|keys| !keys.contains(id));
                if count > 0 && !force {
                    return Err(KeyringError::Missing { id: *id, count, names });
                }
            }
            KeyringCommand::Remove { id, force } => {
                ring.remove(*id, own)?;
                let (count, names) = self.members_where(|keys| keys.first().is_none_or(|first| first == id));
                if count > 0 && !force {
                    return Err(KeyringError::InUse { id: *id, count, names });
                }
            }
        }
        self.adopt_keyring(ring, now);
        self.settle(now);
        Ok(())
    }

    /// Accepts the keys of a reloaded file. Returns the keys that were not accepted, each with the error, or
    /// with `None` if the key was removed from the cluster's keyring.
    pub fn add_file_keys(
        &mut self,
        keys: &[KeyMaterial],
        now: Instant,
    ) -> Vec<(KeyId, Option<KeyringError>)> {
        self.cx.at(now);
        let Some(mut ring) = self.keyring().cloned() else { return Vec::new() };
        // What the start kept apart must not be merged by reading the same file again.
        if let Some(secret) = self.keys.scout.as_mut().map(|scout| scout.secret()) {
            let is_related = ring.is_related_to(keys);
            self.await_keys(if is_related { &[] } else { keys }, secret, now);
            if !is_related {
                return Vec::new();
            }
        }
        let left_out = ring.install_from_file(keys);
        self.adopt_keyring(ring, now);
        self.settle(now);
        left_out
    }

    // ---- internal

    /// Finds live members whose keys match `wrong`. Returns their number and the names of some. The keys come
    /// from the members' own records, the primary key first. A member that publishes no keys has none.
    fn members_where(&self, wrong: impl Fn(&[KeyId]) -> bool) -> (usize, String) {
        let mut names = Vec::new();
        let mut count = 0;
        // Unlike SWIM's peers, these include members that have announced a restart. They return with their old keys.
        for Member { key, .. } in
            self.members().filter(|it| it.status.is_live() && it.key != self.cx.own.key())
        {
            let node = self.replica.catalog().node_record(key);
            let keys = node.as_ref().and_then(NodeRecord::keys).unwrap_or_default();
            if wrong(&keys) {
                count += 1;
                if names.len() < NAMES_MAX {
                    names.push(node.map_or_else(|| format!("{:016x}", key.0), |n| n.name.to_string()));
                }
            }
        }
        if count > names.len() {
            names.push("...".to_owned());
        }
        (count, names.join(", "))
    }

    /// Switches to this keyring if it differs from the current one, has it saved, and announces it.
    fn adopt_keyring(&mut self, ring: Keyring, now: Instant) {
        let Some(sealing) = &mut self.keys.sealing else { return };
        if *sealing.ring() == ring {
            return;
        }
        let before = sealing.ring().ids();
        self.keys.scout.take_if(|scout| ring.accepts_any(scout.keys()));
        sealing.set_ring(ring, now);
        self.cx.out.emit(Event::KeyringChanged);
        if before != self.key_ids() {
            self.cx.out.signal(Signal::KeyIdsChanged);
        }
        self.keys.round = 0;
        self.keys.round_due = Some(now);
        self.run_keyring_rounds(now);
    }

    /// Sends the keyring to a few members, if a round is due.
    pub(super) fn run_keyring_rounds(&mut self, now: Instant) {
        if self.keys.round_due.is_none_or(|at| at > now) {
            return;
        }
        let wait = ROUNDS_MS.get(self.keys.round);
        self.keys.round_due = wait.map(|ms| now + Duration::from_millis(*ms));
        self.keys.round += 1;
        let Some(frame) = self.keyring_frame() else { return };
        let live = self.members.peers().live();
        let count = self.cx.config.gossip_fanout.min(live.len());
        let picks = rand::seq::index::sample(&mut self.cx.rng, live.len(), count);
        let chosen: Vec<SocketAddr> = picks
            .into_iter()
            .filter_map(|at| live.get(at))
            .filter_map(|key| self.members.peers().get(*key).map(|p| p.addr))
            .collect();
        for to in chosen {
            self.cx.out.send(to, std::slice::from_ref(&frame));
        }
    }

    fn keyring_frame(&self) -> Option<Frame> {
        self.keyring().map(|ring| Frame::Keyring(ring.to_shared()))
    }

    /// The keyring digest that accompanies probes and their answers.
    pub(super) fn keyring_digest(&self) -> Option<Frame> {
        self.keyring().map(|ring| Frame::KeyringDigest(Digest(ring.digest())))
    }

    pub(super) fn handle_keyring_digest(&mut self, from: SocketAddr, theirs: Digest, now: Instant) {
        let differs = self.keyring().is_some_and(|ring| ring.digest() != theirs.0);
        let lately = self.keys.sent_at.is_some_and(|at| now.since(at) < ANSWER_INTERVAL);
        if differs && !lately && self.proofs.is_vouched_for(from, self.members.peers(), now) {
            self.send_keyring(from, now);
        }
    }

    pub(super) fn send_keyring(&mut self, to: SocketAddr, now: Instant) {
        self.keys.sent_at = Some(now);
        if let Some(frame) = self.keyring_frame() {
            self.cx.out.send(to, &[frame]);
        }
    }

    pub(super) fn handle_keyring(&mut self, from: SocketAddr, shared: &SharedKeyring, now: Instant) {
        let Some(ours) = self.keyring() else { return self.cx.out.count_drop("keyring_unasked") };
        let Some(theirs) = Keyring::from_shared(shared) else {
            return self.cx.out.count_drop("keyring_refused");
        };
        let mut merged = ours.clone();
        if merged.merge(&theirs) {
            tracing::info!(
                target: "shoal::core::agent",
                %from, keys = ?merged.ids(), "the cluster's keyring changed"
            );
            self.adopt_keyring(merged, now);
        }
        // The sender lacks something that this agent has. After this answer both have the same keyring.
        if self.keyring().is_some_and(|ring| *ring != theirs)
            && self.proofs.is_vouched_for(from, self.members.peers(), now)
        {
            self.send_keyring(from, now);
        }
    }

    /// Seals a datagram with a key that the receiver has, as far as this agent knows.
    pub(super) fn seal(&mut self, to: SocketAddr, bytes: &mut Vec<u8>) {
        if self.needs_former(to, bytes)
            && let Some(transition) = &mut self.keys.transition
        {
            return transition.seal(to, bytes);
        }
        let Some(sealing) = &self.keys.sealing else { return };
        if sealing.other_key_of(to).is_some() {
            let primary = sealing.ring().primary().id();
            let peer =
                self.members.peers().live_at(to).and_then(|key| self.replica.catalog().node_record(key));
            let has_ours = peer.and_then(|node| node.keys()).is_some_and(|keys| keys.contains(&primary));
            if has_ours && let Some(sealing) = &mut self.keys.sealing {
                sealing.forget_other(to);
            }
        }
        if let Some(sealing) = &mut self.keys.sealing {
            sealing.seal(to, bytes);
        }
    }

    /// Switches to another key if `to` has not answered: with several keys, any one may be the one that both
    /// have.
    pub(super) fn vary_key(&mut self, to: SocketAddr, attempts: u32) {
        let unheard = attempts != 1 && !self.members.peers().is_live_at(to);
        if let Some(transition) = self.keys.transition.as_mut().filter(|_| unheard) {
            transition.try_other(to);
            if transition.applies_to(to) {
                return;
            }
        }
        if let Some(sealing) = &mut self.keys.sealing
            && unheard
        {
            sealing.try_next(to);
        }
    }
}
