//! The cluster's keyring: the accepted keys, and the primary key that seals datagrams.
//!
//! The keyring is a small replicated document. The state of each key (installed or removed) and the choice of
//! the primary key are last-writer-wins registers, ordered by (counter, node). So merging is commutative,
//! associative and idempotent, and an agent that was away cannot undo a removal. The primary key is part of
//! its own register, and is accepted for as long as it is there. So if one node removes a key while another
//! makes it the primary key, the key stays.
//!
//! This module does not encrypt anything, and never shows a key.
//!
//! # Design
//!
//! - The oldest removals are dropped and replaced by one lower bound for all of them (the *floor*), so the
//!   document always fits into one datagram.
//! - A change goes to three random members, six times. Digests in probes find the members that were missed,
//!   and an agent whose keyring lacks something receives all of it.
//! - Each node lists the ids of its keys in its own record, the primary one first. Operators see how far a
//!   replacement is, and the agent can refuse a step that would cut a member off.
//! - A removal with the stamp of a file means that the key has *leaked*, and its counter is the deadline of the
//!   replacement. An agent that merges a keyring in which such a key is back removes it again with a higher counter, so
//!   that the removal also wins where only the counters are compared.
//! - An agent answers a peer with the key that the peer used, which may have no other. Join requests to an
//!   address that does not answer try all keys in turn.

use super::history::KeyHistory;
use crate::model::{KEYS_MAX, KeyId, KeyMaterial, KeyringError, NodeKey, Stamp};
use crate::wire::keyring::{SharedKey, SharedKeyring, SharedStamp};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// Limit on installed keys. Concurrent changes in different places may exceed [`KEYS_MAX`].
const INSTALLED_MAX: usize = KEYS_MAX + 4;
/// Removals that are remembered individually. Earlier ones are below the floor.
const REMOVED_MAX: usize = 12;
/// The node in the stamps of keys from a file. It is the same on all nodes, so that equal files make equal
/// keyrings.
const FILE: NodeKey = NodeKey(0);

/// A replicated keyring; see the module's documentation. It always has a primary key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyring {
    keys: BTreeMap<KeyId, (Stamp, Option<KeyMaterial>)>,
    primary: (Stamp, KeyMaterial),
    floor: u64,
}

impl Keyring {
    /// Creates a keyring of these keys, the first of which is the primary one. Keys beyond the first
    /// [`KEYS_MAX`] are left out. Returns `None` without keys.
    pub fn new(keys: &[KeyMaterial]) -> Option<Self> {
        let stamp = Stamp { counter: 1, node: FILE };
        let primary = keys.first()?.clone();
        let keys = keys.iter().take(KEYS_MAX).map(|k| (k.id(), (stamp, Some(k.clone())))).collect();
        Some(Self { keys, primary: (stamp, primary), floor: 0 })
    }

    /// Like [`Self::new`], for keys that replace `former` ones. In a merge it displaces every keyring whose counters
    /// are below `counter`, so that a host with the old keyring cannot bring its keys back.
    pub fn replacing(former: &[KeyMaterial], keys: &[KeyMaterial], counter: u64) -> Option<Self> {
        let stamp = Stamp { counter, node: FILE };
        let removed = former.iter().take(REMOVED_MAX).map(|k| (k.id(), (stamp, None)));
        let installed = keys.iter().take(KEYS_MAX).map(|k| (k.id(), (stamp, Some(k.clone()))));
        let (primary, floor) = ((stamp, keys.first()?.clone()), counter.saturating_sub(1));
        Some(Self { keys: removed.chain(installed).collect(), primary, floor })
    }

    /// Like [`Self::new`], for an agent that joins a cluster with these keys: the cluster's choice of the primary key wins.
    pub(crate) fn joining(keys: &[KeyMaterial]) -> Option<Self> {
        let mut ring = Self::new(keys)?;
        ring.primary.0.counter = 0;
        Some(ring)
    }

    // ---- getters

    /// Whether it accepts one of these keys.
    pub fn accepts_any(&self, keys: &[KeyMaterial]) -> bool {
        let accepted = self.accepted();
        keys.iter().any(|key| accepted.get(&key.id()) == Some(key))
    }

    /// Whether it accepts one of these keys, or has removed one.
    pub fn is_related_to(&self, keys: &[KeyMaterial]) -> bool {
        self.accepts_any(keys) || keys.iter().any(|key| self.was_removed(key.id()))
    }

    /// The keys that were replaced because they had leaked, each with the deadline in milliseconds since 1970.
    pub fn leaked(&self) -> impl Iterator<Item = (KeyId, u64)> {
        let leaked = self.keys.iter().filter(|(id, (stamp, _))| stamp.node == FILE && self.was_removed(**id));
        leaked.map(|(id, (stamp, _))| (*id, stamp.counter))
    }

    /// The key that seals datagrams.
    pub fn primary(&self) -> &KeyMaterial {
        &self.primary.1
    }

    /// The accepted keys, ordered by id.
    pub fn accepted(&self) -> BTreeMap<KeyId, KeyMaterial> {
        let installed = self.keys.iter().filter_map(|(id, (_, key))| Some((*id, key.clone()?)));
        installed.chain([(self.primary.1.id(), self.primary.1.clone())]).collect()
    }

    /// The ids of the accepted keys, the primary one first.
    pub fn ids(&self) -> Vec<KeyId> {
        let primary = self.primary.1.id();
        let others = self.accepted().into_keys().filter(|id| *id != primary);
        [primary].into_iter().chain(others).collect()
    }

    /// Whether the key was removed from this keyring, as far as it is remembered.
    pub fn was_removed(&self, id: KeyId) -> bool {
        self.keys.get(&id).is_some_and(|(_, key)| key.is_none()) && id != self.primary.1.id()
    }

    /// The ids of the keys that it remembers as removed.
    pub(crate) fn removed(&self) -> impl Iterator<Item = KeyId> {
        self.keys.keys().copied().filter(|id| self.was_removed(*id))
    }

    /// Whether it remembers as many removals as it can, and so may have dropped earlier ones.
    pub(crate) fn may_have_forgotten(&self) -> bool {
        self.removed().count() >= REMOVED_MAX
    }

    /// A digest that is equal for equal keyrings. It is made of ids and stamps, not of keys.
    pub fn digest(&self) -> u64 {
        let mut hash = Xxh3::new();
        let mut stamp = |id: KeyId, s: Stamp, there: bool| {
            hash.update(&id.0.to_le_bytes());
            hash.update(&s.counter.to_le_bytes());
            hash.update(&s.node.0.to_le_bytes());
            hash.update(&[u8::from(there)]);
        };
        stamp(self.primary.1.id(), self.primary.0, true);
        for (id, (s, key)) in &self.keys {
            stamp(*id, *s, key.is_some());
        }
        hash.update(&self.floor.to_le_bytes());
        hash.digest()
    }

    // ---- changes

    fn next(&self, node: NodeKey) -> Stamp {
        let counters = self.keys.values().map(|(s, _)| s.counter);
        let highest = counters.chain([self.primary.0.counter, self.floor]).max().unwrap_or(0);
        Stamp { counter: highest.saturating_add(1), node }
    }

    /// Removes keys as leaked, with the deadline `until` or a later one. The primary key stays.
    pub(crate) fn mark_leaked(&mut self, ids: impl Iterator<Item = KeyId>, until: u64) {
        for id in ids {
            if id != self.primary.1.id()
                && !self.leaked().any(|(known, deadline)| known == id && deadline >= until)
            {
                let stamp = Stamp { counter: self.next(FILE).counter.max(until), node: FILE };
                self.keys.insert(id, (stamp, None));
            }
        }
        self.forget_old_removals();
    }

    /// Accepts `key` from now on. Returns whether this is new. The id of a leaked key stays taken.
    pub fn install(&mut self, key: &KeyMaterial, node: NodeKey) -> Result<bool, KeyringError> {
        let accepted = self.accepted();
        match accepted.get(&key.id()) {
            Some(known) if known == key => {
                // It may be accepted only because it is the primary key.
                let listed = self.keys.get(&key.id()).is_some_and(|(_, k)| k.is_some());
                if listed {
                    return Ok(false);
                }
            }
            Some(_) => return Err(KeyringError::SameId(key.id())),
            None if self.leaked().any(|(id, _)| id == key.id()) => {
                return Err(KeyringError::SameId(key.id()));
            }
            None if accepted.len() >= KEYS_MAX => return Err(KeyringError::Full),
            None => {}
        }
        let stamp = self.next(node);
        self.keys.insert(key.id(), (stamp, Some(key.clone())));
        Ok(true)
    }

    /// Accepts the keys of a file, except those that were removed or that the `history` has as retired. Returns the keys that were not accepted,
    /// each with the error, or with `None` if it was removed.
    pub(crate) fn install_from_file(
        &mut self,
        keys: &[KeyMaterial],
        history: &KeyHistory,
    ) -> Vec<(KeyId, Option<KeyringError>)> {
        let mut left_out = Vec::new();
        for key in keys {
            if self.was_removed(key.id()) || history.is_retired(key.id()) {
                left_out.push((key.id(), None));
            } else if let Err(error) = self.install(key, FILE) {
                left_out.push((key.id(), Some(error)));
            }
        }
        left_out
    }

    /// Makes this key the primary one. Returns whether this is new.
    pub fn choose(&mut self, id: KeyId, node: NodeKey) -> Result<bool, KeyringError> {
        if id == self.primary.1.id() {
            return Ok(false);
        }
        let key = self.accepted().remove(&id).ok_or(KeyringError::Unknown(id))?;
        self.primary = (self.next(node), key);
        Ok(true)
    }

    /// Removes a key. The primary key cannot be removed.
    pub fn remove(&mut self, id: KeyId, node: NodeKey) -> Result<(), KeyringError> {
        if id == self.primary.1.id() {
            return Err(KeyringError::IsPrimary(id));
        }
        if !self.accepted().contains_key(&id) {
            return Err(KeyringError::Unknown(id));
        }
        self.keys.insert(id, (self.next(node), None));
        self.forget_old_removals();
        Ok(())
    }

    /// Does all steps of a rotation at once: installs `keys`, chooses the first one, and removes all others.
    pub(crate) fn replace_all(&mut self, keys: &[KeyMaterial], node: NodeKey) {
        let Some(first) = keys.first() else { return };
        let stamp = self.next(node);
        self.keys.extend(self.ids().into_iter().map(|id| (id, (stamp, None))));
        self.keys.extend(keys.iter().take(KEYS_MAX).map(|key| (key.id(), (stamp, Some(key.clone())))));
        self.primary = (stamp, first.clone());
        self.forget_old_removals();
    }

    /// Merges the newer parts of `other`. Returns whether anything changed. If the result would exceed the
    /// limit on keys, nothing changes.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut keys = BTreeMap::new();
        let of_both = self.keys.keys().chain(other.keys.keys());
        for id in of_both.copied() {
            let entry = match (self.keys.get(&id), other.keys.get(&id)) {
                (Some(a), Some(b)) => Some(if rank(b) > rank(a) { b } else { a }),
                (Some(a), None) => Some(a).filter(|(stamp, _)| stamp.counter > other.floor),
                (None, Some(b)) => Some(b).filter(|(stamp, _)| stamp.counter > self.floor),
                (None, None) => None,
            };
            if let Some(entry) = entry {
                keys.insert(id, entry.clone());
            }
        }
        let choice = |k: &Self| (k.primary.0, *k.primary.1.bytes());
        let newer = choice(other) > choice(self);
        let primary = if newer { other.primary.clone() } else { self.primary.clone() };
        let mut merged = Self { keys, primary, floor: self.floor.max(other.floor) };
        for ring in [&*self, other] {
            if ring.leaked().any(|(id, _)| id == merged.primary.1.id()) {
                merged.primary = (merged.next(FILE), ring.primary.1.clone());
            }
        }
        let is_back = |id: &KeyId| merged.keys.contains_key(id);
        let leaked: Vec<KeyId> =
            self.leaked().chain(other.leaked()).map(|(id, _)| id).filter(is_back).collect();
        merged.mark_leaked(leaked.into_iter(), 0);
        if merged.keys.values().filter(|(_, key)| key.is_some()).count() > INSTALLED_MAX || merged == *self {
            return false;
        }
        *self = merged;
        true
    }

    fn forget_old_removals(&mut self) {
        loop {
            let removed = self.keys.iter().filter(|(_, (_, key))| key.is_none());
            if removed.clone().count() <= REMOVED_MAX {
                return;
            }
            let Some((id, stamp)) = removed.map(|(id, (stamp, _))| (*id, *stamp)).min_by_key(|(_, s)| *s)
            else {
                return;
            };
            self.keys.remove(&id);
            self.floor = self.floor.max(stamp.counter);
        }
    }

    // ---- conversion, for sending and saving

    /// The complete keyring, to be sent or saved.
    pub fn to_shared(&self) -> SharedKeyring {
        let keys = self.keys.iter().map(|(id, (stamp, material))| SharedKey {
            id: id.0,
            stamp: shared(*stamp),
            material: material.clone(),
        });
        SharedKeyring {
            keys: keys.collect(),
            primary: self.primary.1.clone(),
            primary_stamp: shared(self.primary.0),
            floor: self.floor,
        }
    }

    /// Checks a received or saved keyring. Returns `None` if it exceeds the limits or contradicts itself.
    pub fn from_shared(value: &SharedKeyring) -> Option<Self> {
        let installed = value.keys.iter().filter(|k| k.material.is_some()).count();
        if installed > INSTALLED_MAX || value.keys.len() - installed > REMOVED_MAX {
            return None;
        }
        let mut keys = BTreeMap::new();
        for k in &value.keys {
            let id = KeyId(k.id);
            if k.material.as_ref().is_some_and(|m| m.id() != id) {
                return None;
            }
            keys.insert(id, (stamp(k.stamp), k.material.clone()));
        }
        (keys.len() == value.keys.len()).then(|| Self {
            keys,
            primary: (stamp(value.primary_stamp), value.primary.clone()),
            floor: value.floor,
        })
    }
}

/// Of two entries for a key, the one with the greater rank wins. With equal stamps a removal wins, then the
/// greater key. Any rule works that is the same on all nodes.
fn rank(entry: &(Stamp, Option<KeyMaterial>)) -> (Stamp, bool, Option<&[u8; 32]>) {
    (entry.0, entry.1.is_none(), entry.1.as_ref().map(KeyMaterial::bytes))
}

const fn shared(stamp: Stamp) -> SharedStamp {
    SharedStamp { counter: stamp.counter, node: stamp.node }
}

const fn stamp(shared: SharedStamp) -> Stamp {
    Stamp { counter: shared.counter, node: shared.node }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(n: u8) -> KeyMaterial {
        KeyMaterial::from_bytes([n; 32])
    }

    fn ring(keys: &[u8]) -> Keyring {
        let keys: Vec<KeyMaterial> = keys.iter().map(|n| key(*n)).collect();
        Keyring::new(&keys).expect("has keys")
    }

    const ME: NodeKey = NodeKey(7);
    const YOU: NodeKey = NodeKey(8);

    #[test]
    fn rotates_keys_by_install_use_and_remove() {
        let mut ring = ring(&[1]);
        assert_eq!(ring.install(&key(2), ME), Ok(true));
        assert_eq!(ring.install(&key(2), ME), Ok(false));
        assert_eq!(ring.primary(), &key(1));
        assert_eq!(ring.remove(key(1).id(), ME), Err(KeyringError::IsPrimary(key(1).id())));
        assert_eq!(ring.choose(key(2).id(), ME), Ok(true));
        assert_eq!(ring.ids()[0], key(2).id());
        assert_eq!(ring.remove(key(1).id(), ME), Ok(()));
        assert_eq!(ring.ids(), [key(2).id()]);
        assert!(ring.was_removed(key(1).id()));
        assert_eq!(ring.choose(key(1).id(), ME), Err(KeyringError::Unknown(key(1).id())));
        assert_eq!(ring.remove(key(3).id(), ME), Err(KeyringError::Unknown(key(3).id())));
    }

    #[test]
    fn outdated_keyring_does_not_bring_removed_keys_back() {
        let away = ring(&[1]);
        let mut here = away.clone();
        for n in 2..40 {
            here.install(&key(n), ME).expect("has room");
            here.choose(key(n).id(), ME).expect("is installed");
            here.remove(key(n - 1).id(), ME).expect("is not the primary one");
            let mut back = away.clone();
            back.merge(&here);
            here.merge(&away);
            assert_eq!(here.ids(), [key(n).id()]);
            assert_eq!(back, here);
        }
        assert!(here.keys.len() <= REMOVED_MAX + 1);
    }

    #[test]
    fn file_adds_new_keys_but_not_removed_ones() {
        let mut ring = ring(&[1, 2]);
        ring.remove(key(2).id(), ME).expect("is not the primary one");
        let left_out = ring.install_from_file(&[key(1), key(2), key(3)], &KeyHistory::default());
        assert_eq!(left_out, [(key(2).id(), None)]);
        let mut ids = [key(1).id(), key(3).id()];
        ids[1..].sort_unstable();
        assert_eq!(ring.ids(), ids);
    }

    #[test]
    fn key_stays_if_it_becomes_primary_during_its_removal() {
        let before = ring(&[1, 2]);
        let (mut user, mut remover) = (before.clone(), before);
        user.choose(key(2).id(), ME).expect("is installed");
        remover.remove(key(2).id(), YOU).expect("is not the primary one there");
        user.merge(&remover);
        remover.merge(&user);
        assert_eq!(user, remover);
        assert_eq!(user.primary(), &key(2));
        assert!(user.accepted().contains_key(&key(2).id()));
    }

    #[test]
    fn largest_keyring_fits_into_a_datagram() {
        let mut ring = ring(&[1]);
        for n in 2..=8 {
            ring.install(&key(n), ME).expect("has room");
        }
        assert_eq!(ring.install(&key(9), ME), Err(KeyringError::Full));
        let mut bytes = Vec::new();
        let mut other = ring.clone();
        for n in 20..40 {
            other.remove(other.ids()[1], YOU).expect("is there");
            other.install(&key(n), YOU).expect("has room");
        }
        ring.merge(&other);
        crate::wire::Frame::Keyring(ring.to_shared()).encode_into(&mut bytes);
        assert!(bytes.len() < 1_000, "{}", bytes.len());
        assert_eq!(Keyring::from_shared(&ring.to_shared()), Some(ring));
    }

    #[test]
    fn refuses_invalid_keyrings() {
        let good = ring(&[1, 2]).to_shared();
        let mut twice = good.clone();
        twice.keys.push(twice.keys[0].clone());
        assert_eq!(Keyring::from_shared(&twice), None);
        let mut misnamed = good.clone();
        misnamed.keys[0].id += 1;
        assert_eq!(Keyring::from_shared(&misnamed), None);
        let mut many = good;
        many.keys = (0..100).map(|n| SharedKey { id: n, material: None, ..many.keys[0].clone() }).collect();
        assert_eq!(Keyring::from_shared(&many), None);
    }

    /// Applies install, use and remove steps as `node`.
    fn changed(mut ring: Keyring, steps: &[(u8, u8)], node: NodeKey) -> Keyring {
        for (what, n) in steps {
            // A step may be refused.
            let _ = match what % 3 {
                0 => ring.install(&key(n % 6), node).map(drop),
                1 => ring.choose(key(n % 6).id(), node).map(drop),
                _ => ring.remove(key(n % 6).id(), node),
            };
        }
        ring
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn merging_is_commutative_associative_and_idempotent(
            a in prop::collection::vec((any::<u8>(), any::<u8>()), 0..12),
            b in prop::collection::vec((any::<u8>(), any::<u8>()), 0..12),
            c in prop::collection::vec((any::<u8>(), any::<u8>()), 0..12),
        ) {
            let start = ring(&[0, 1]);
            let a = changed(start.clone(), &a, NodeKey(1));
            let b = changed(start.clone(), &b, NodeKey(2));
            let c = changed(start, &c, NodeKey(3));
            let join = |x: &Keyring, y: &Keyring| { let mut z = x.clone(); z.merge(y); z };
            prop_assert_eq!(join(&a, &b), join(&b, &a));
            prop_assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
            prop_assert_eq!(join(&a, &a), a.clone());
            let all = join(&join(&a, &b), &c);
            prop_assert_eq!(all.digest(), join(&c, &join(&b, &a)).digest());
            prop_assert!(all.accepted().contains_key(&all.primary().id()));
        }
    }
}
