//! Encryption of datagrams: the keys in use, and the detection of replays.
//!
//! Datagrams are sealed here and not at the socket. So simulations run this code too, datagrams are built to
//! their size with the seal, and all dropped datagrams are counted in one place. The seed of the nonces is an
//! argument: a real agent passes 32 random bytes of the operating system.

use crate::core::keys::keyring::Keyring;
use crate::core::keys::seen::ReplayFilter;
use crate::model::{Instant, KeyId, KeyMaterial};
use crate::wire::Dropped;
use crate::wire::datagram::Header;
use crate::wire::seal::{NONCE_BYTES, SealKey};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

/// Peers that are remembered for using another key than the primary one.
const OTHERS_MAX: usize = 1_024;
/// How long datagrams that were sealed with a removed key may still be on their way.
const RETIRED_FOR: Duration = Duration::from_secs(5);
/// Missing keys that are reported within `MISSING_AGAIN`.
const MISSING_MAX: usize = 16;
/// Minimum time between two reports of the same missing key.
const MISSING_AGAIN: Duration = Duration::from_secs(60);

/// A key that a received datagram was sealed with and that this agent lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MissingKey {
    /// The id of the key.
    pub id: KeyId,
    /// Whether the key was once in the cluster's keyring.
    pub removed: bool,
    /// The sender of the datagram.
    pub from: SocketAddr,
    /// When the key was last seen.
    pub at: Instant,
}

pub(crate) struct Sealing {
    ring: Keyring,
    /// Keys of the key file that are accepted although they are not in the keyring; see [`super::file_rotation`].
    unshared: Vec<KeyMaterial>,
    cluster: String,
    keys: BTreeMap<KeyId, SealKey>,
    primary: KeyId,
    retired: BTreeMap<KeyId, (SealKey, Instant)>,
    nonces: StdRng,
    seen: ReplayFilter,
    /// Peers whose last datagram used another key than the primary one. They may lack the primary key, so
    /// they are answered with theirs.
    others: BTreeMap<SocketAddr, KeyId>,
    missing: BTreeMap<KeyId, Instant>,
    /// The latest missing key.
    pub(crate) last_missing: Option<MissingKey>,
}

impl Sealing {
    pub(crate) fn new(ring: Keyring, cluster: &str, nonces: [u8; 32]) -> Self {
        let mut nonces = StdRng::from_seed(nonces);
        let seen = ReplayFilter::new(nonces.random());
        let mut sealing = Self {
            primary: ring.primary().id(),
            ring,
            unshared: Vec::new(),
            cluster: cluster.to_owned(),
            keys: BTreeMap::new(),
            retired: BTreeMap::new(),
            nonces,
            seen,
            others: BTreeMap::new(),
            missing: BTreeMap::new(),
            last_missing: None,
        };
        sealing.keys = sealing.schedule();
        sealing
    }

    fn schedule(&self) -> BTreeMap<KeyId, SealKey> {
        let unshared = self.unshared.iter().map(|key| (key.id(), key.clone()));
        self.ring
            .accepted()
            .into_iter()
            .chain(unshared)
            .map(|(id, key)| (id, SealKey::new(&key, &self.cluster)))
            .collect()
    }

    pub(crate) const fn ring(&self) -> &Keyring {
        &self.ring
    }

    /// The key that seals datagrams.
    pub(crate) const fn primary(&self) -> KeyId {
        self.primary
    }

    /// The ids of the accepted keys, the primary one first.
    pub(crate) fn ids(&self) -> Vec<KeyId> {
        [self.primary].into_iter().chain(self.keys.keys().copied().filter(|id| *id != self.primary)).collect()
    }

    /// Switches to this keyring, and accepts only its keys.
    pub(crate) fn set_ring(&mut self, ring: Keyring, now: Instant) {
        self.ring = ring;
        self.set_unshared(Vec::new(), self.ring.primary().id(), now);
    }

    /// Accepts these keys in addition to the keyring's, and seals with `primary`, which is one of either.
    pub(crate) fn set_unshared(&mut self, unshared: Vec<KeyMaterial>, primary: KeyId, now: Instant) {
        (self.unshared, self.primary) = (unshared, primary);
        let keys = self.schedule();
        for (id, key) in std::mem::replace(&mut self.keys, keys) {
            if !self.keys.contains_key(&id) {
                self.retired.insert(id, (key, now + RETIRED_FOR));
            }
        }
        self.retired.retain(|id, (_, until)| *until > now && !self.keys.contains_key(id));
        let (keys, primary) = (&self.keys, self.primary);
        self.others.retain(|_, id| *id != primary && keys.contains_key(id));
        self.missing.retain(|id, _| !keys.contains_key(id));
        if self.last_missing.is_some_and(|s| keys.contains_key(&s.id)) {
            self.last_missing = None;
        }
    }

    /// The key that the peer at `addr` used last, if it is not the primary one.
    pub(crate) fn other_key_of(&self, addr: SocketAddr) -> Option<KeyId> {
        self.others.get(&addr).copied()
    }

    /// The peer at `addr` has the primary key.
    pub(crate) fn forget_other(&mut self, addr: SocketAddr) {
        self.others.remove(&addr);
    }

    /// Switches to the next key for `addr`. Any one of the keys may be the one that both sides have, so they
    /// are tried in turn until the peer answers.
    pub(crate) fn try_next(&mut self, addr: SocketAddr) {
        let last = self.others.get(&addr).copied().unwrap_or(self.primary);
        let after = self.keys.range((Excluded(last), Unbounded)).next();
        if let Some(id) = after.or_else(|| self.keys.first_key_value()).map(|(id, _)| *id) {
            self.note_key_of(addr, id);
        }
    }

    fn note_key_of(&mut self, addr: SocketAddr, id: KeyId) {
        if id == self.primary {
            self.others.remove(&addr);
        } else if self.keys.contains_key(&id) {
            if self.others.len() >= OTHERS_MAX && !self.others.contains_key(&addr) {
                self.others.pop_first();
            }
            self.others.insert(addr, id);
        }
    }

    pub(crate) fn seal(&mut self, to: SocketAddr, datagram: &mut Vec<u8>) {
        let other = self.others.get(&to).and_then(|id| self.keys.get(id));
        let key = other.or_else(|| self.keys.get(&self.primary)).expect("the primary key is scheduled");
        let mut nonce = [0; NONCE_BYTES];
        self.nonces.fill_bytes(&mut nonce);
        key.seal(nonce, datagram);
    }

    /// Decrypts what follows the header into `body`. Fails if the seal is invalid or the datagram is a
    /// replay. A member (`is_member`) may still use a key that was removed a moment ago, because it may not
    /// know about the removal yet.
    pub(crate) fn open(
        &mut self,
        from: SocketAddr,
        is_member: bool,
        header: Header,
        datagram: &[u8],
        body: &mut Vec<u8>,
        now: Instant,
    ) -> Result<(), Dropped> {
        let id = header.key.ok_or(Dropped::Unsealed)?;
        let retired =
            || self.retired.get(&id).filter(|(_, until)| is_member && *until > now).map(|(key, _)| key);
        let Some(key) = self.keys.get(&id).or_else(retired) else {
            self.note_missing(id, from, now);
            return Err(Dropped::UnknownKey);
        };
        key.open(datagram, body).map_err(|_| Dropped::Forged)?;
        if !self.seen.insert(header.nonce) {
            return Err(Dropped::Replayed);
        }
        self.note_key_of(from, id);
        Ok(())
    }

    fn note_missing(&mut self, id: KeyId, from: SocketAddr, now: Instant) {
        self.last_missing = Some(MissingKey { id, removed: self.ring.was_removed(id), from, at: now });
    }

    /// The missing key to report, unless it was reported recently.
    pub(crate) fn missing_to_report(&mut self, now: Instant) -> Option<MissingKey> {
        let missing = self.last_missing.filter(|s| s.at == now)?;
        let lately = self.missing.get(&missing.id).is_some_and(|at| now.since(*at) < MISSING_AGAIN);
        // A sender can fill this table with invented ids. Then reports stop for a while, but not for ever.
        self.missing.retain(|_, at| now.since(*at) < MISSING_AGAIN);
        if lately || self.missing.len() >= MISSING_MAX {
            return None;
        }
        self.missing.insert(missing.id, now);
        Some(missing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::keys::seen::SEEN_MAX;
    use crate::model::KeyMaterial;
    use crate::wire::{ClusterHash, DatagramBuilder, Frame, datagram};

    fn key(n: u8) -> KeyMaterial {
        KeyMaterial::from_bytes([n; 32])
    }

    fn sealing(keys: &[u8]) -> Sealing {
        let keys: Vec<KeyMaterial> = keys.iter().map(|n| key(*n)).collect();
        Sealing::new(Keyring::new(&keys).expect("has keys"), "test", [keys.len() as u8; 32])
    }

    fn addr(n: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], n))
    }

    fn plain() -> Vec<u8> {
        let mut datagram = DatagramBuilder::new(ClusterHash::of("test"), 1_400);
        datagram.push(&Frame::Root(crate::wire::frame::Digest(5)));
        datagram.finish()
    }

    fn open(s: &mut Sealing, bytes: &[u8], now: Instant) -> Result<(), Dropped> {
        let (header, _) = datagram::read(bytes, ClusterHash::of("test"), 1_400)?;
        s.open(addr(1), true, header, bytes, &mut Vec::new(), now)
    }

    #[test]
    fn drops_replays_within_the_window() {
        let (mut a, mut b) = (sealing(&[1]), sealing(&[1]));
        let mut said = Vec::new();
        for _ in 0..SEEN_MAX + 1 {
            let mut bytes = plain();
            a.seal(addr(2), &mut bytes);
            assert_eq!(open(&mut b, &bytes, Instant::START), Ok(()));
            said.push(bytes);
        }
        assert_eq!(open(&mut b, &said[1], Instant::START), Err(Dropped::Replayed));
        // The window is bounded. An older replay passes, and only its content shows that it is outdated.
        assert_eq!(open(&mut b, &said[0], Instant::START), Ok(()));
        assert_eq!(b.seen.len(), SEEN_MAX);
    }

    #[test]
    fn answers_a_peer_with_the_key_that_it_used() {
        let (mut old, mut new) = (sealing(&[1]), sealing(&[2, 1]));
        let mut bytes = plain();
        old.seal(addr(2), &mut bytes);
        assert_eq!(open(&mut new, &bytes, Instant::START), Ok(()));
        let mut answer = plain();
        new.seal(addr(1), &mut answer);
        assert_eq!(open(&mut old, &answer, Instant::START), Ok(()));
        let mut to_another = plain();
        new.seal(addr(3), &mut to_another);
        assert_eq!(open(&mut old, &to_another, Instant::START), Err(Dropped::UnknownKey));
        assert_eq!(old.missing_to_report(Instant::START).map(|s| s.id), Some(key(2).id()));
        assert_eq!(old.missing_to_report(Instant::START), None);
    }

    /// An agent with several keys that was away reaches a peer with the one key that is left, after at most
    /// as many attempts as it has keys.
    #[test]
    fn tries_each_key_in_turn_for_a_silent_peer() {
        let mut many = sealing(&[1, 2, 3]);
        for common in [1, 2, 3] {
            let mut peer = sealing(&[common]);
            let heard = (0..3).filter(|_| {
                let mut bytes = plain();
                many.seal(addr(2), &mut bytes);
                many.try_next(addr(2));
                open(&mut peer, &bytes, Instant::START).is_ok()
            });
            assert_eq!(heard.count(), 1, "key {common}");
        }
    }

    #[test]
    fn accepts_datagrams_that_were_in_flight_when_their_key_was_removed() {
        let (mut a, mut b) = (sealing(&[1, 2]), sealing(&[2, 1]));
        let mut bytes = plain();
        a.seal(addr(2), &mut bytes);
        let mut late = plain();
        a.seal(addr(2), &mut late);
        let mut ring = b.ring().clone();
        ring.remove(key(1).id(), crate::model::NodeKey(1)).expect("is not the primary one");
        b.set_ring(ring, Instant::START);
        assert_eq!(open(&mut b, &bytes, Instant::START + Duration::from_secs(1)), Ok(()));
        let after = Instant::START + RETIRED_FOR;
        assert_eq!(open(&mut b, &late, after), Err(Dropped::UnknownKey));
        assert!(b.missing_to_report(after).is_some_and(|s| s.removed));
    }

    #[test]
    fn distinguishes_plain_forged_and_foreign_datagrams() {
        let (mut a, mut b) = (sealing(&[1]), sealing(&[1]));
        assert_eq!(open(&mut b, &plain(), Instant::START), Err(Dropped::Unsealed));
        let mut bytes = plain();
        a.seal(addr(2), &mut bytes);
        for at in [3, 8, 20, 30, bytes.len() - 1] {
            let mut bytes = bytes.clone();
            bytes[at] ^= 1;
            let expected = match at {
                3 => Dropped::UnknownKey,
                20 => Dropped::OtherCluster,
                _ => Dropped::Forged,
            };
            assert_eq!(open(&mut b, &bytes, Instant::START), Err(expected), "byte {at}");
        }
        let mut elsewhere = Sealing::new(a.ring().clone(), "another", [0; 32]);
        let mut lie = plain();
        elsewhere.seal(addr(2), &mut lie);
        assert_eq!(open(&mut b, &lie, Instant::START), Err(Dropped::Forged));
        assert_eq!(open(&mut b, &bytes, Instant::START), Ok(()));
    }
}
