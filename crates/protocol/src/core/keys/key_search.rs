//! Looks for a member that uses the keys of the key file, while the agent runs with an unrelated saved keyring.
//!
//! It sends join requests sealed with those keys, which every member responds to, and which contain no key. Another
//! waiting agent sends such requests too, but never responds to one. So anything else that arrives under these keys comes
//! from a member that really uses them.
//!
//! If the responder is a former fellow member whose keyring has a past, the cluster has changed its key without this host, and
//! the agent follows at once. Any other response is no such reason: a host that is new or reinstalled during the rollout of a key
//! file responds too, with nothing but that file in its keyring, and would draw the agent out of a working cluster. So each round
//! weighs the responses to the round before. The agent switches if the responders outnumber the members that it would leave, or if
//! its own `join` leads to a responder and to none of those members. A switch cannot be undone, so members that have failed only
//! [a short time ago](super::Keys::silence_max) still count.
//!
//! Such a switch can also happen in the middle of a rollout, if many hosts are new or reinstalled. Those have no remote drains, so
//! the agent must take the cluster's drains along. It must not take them to another cluster, whose hosts can have the same names.
//! In a move, `join` lists only the new cluster. So a switch is part of a rollout if `join` has also led to a live member, in this run
//! or an earlier one.

use super::keyring::Keyring;
use crate::core::Outgoing;
use crate::model::{Instant, KeyMaterial};
use crate::wire::datagram::{self, Frames};
use crate::wire::frame::Digest;
use crate::wire::seal::SealKey;
use crate::wire::{ClusterHash, DatagramBuilder, Frame};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// Limits of the pause between two rounds of requests. It doubles after each round.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// Senders of join requests that are remembered. The oldest one is forgotten.
const CALLERS_MAX: usize = 16;
/// Responders that are counted in one round, and that are remembered.
const RESPONDERS_MAX: usize = 256;
/// An agent that has just started knows no members. They get this long to respond, which is enough for three requests.
const HEAD_START: Duration = Duration::from_millis(1_500);
/// Marks the requests to join addresses. A reply repeats it, even if it comes from another address.
const JOIN_MARK: Digest = Digest(1);
const JOIN_TOKEN: Frame = Frame::JoinToken(JOIN_MARK);

/// Whether a join request with this token comes from a key search. Any other request has an unpredictable token.
pub(crate) fn is_key_search(token: Option<Digest>) -> bool {
    token.is_none_or(|token| token == JOIN_MARK)
}

/// Whom a round asks, and what the agent would give up by switching.
#[derive(Debug, Default)]
pub(crate) struct KeySearchRound {
    /// Addresses from `join`.
    pub(crate) join: Vec<SocketAddr>,
    pub(crate) others: Vec<SocketAddr>,
    /// The addresses of failed members.
    pub(crate) failed: Vec<SocketAddr>,
    /// The number of other members that are live, or have been silent for a short time.
    pub(crate) members: usize,
    /// Whether `join` has the address of one of them.
    pub(crate) joins_members: bool,
    /// Whether it has, or had until that host was reinstalled.
    pub(crate) leads_home: bool,
}

pub(crate) struct KeySearch {
    keys: Vec<KeyMaterial>,
    /// Each key, under each name that the cluster may have.
    envelopes: Vec<(ClusterHash, SealKey)>,
    nonces: StdRng,
    due: Instant,
    pause: Duration,
    /// Hosts that have sent a join request under these keys. A new member may be in nobody's address book.
    callers: VecDeque<SocketAddr>,
    /// The members of the last run.
    fellows: BTreeSet<SocketAddr>,
    decides_from: Instant,
    /// The join addresses of this round.
    join: Vec<SocketAddr>,
    /// The responders of this round.
    responders: BTreeMap<SocketAddr, KeyResponse>,
    /// The responders of all rounds.
    users: BTreeSet<SocketAddr>,
    /// The number of responders in the round before.
    responded: usize,
    may_switch: bool,
    /// Whether `join` has led to this cluster in any round.
    has_joined_members: bool,
    /// Whether any responder's keyring is more than the key file.
    has_met_changed_keys: bool,
    responder: Option<SocketAddr>,
    outgoing: VecDeque<Outgoing>,
}

/// What a datagram means to the key search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeySearchFinding {
    /// It is not sealed with one of these keys.
    Unrelated,
    /// It asks to join.
    Request,
    /// Its sender uses these keys.
    Response(KeyResponse),
}

/// What a host that uses the awaited keys has revealed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct KeyResponse {
    /// `join` has led to it.
    is_from_join: bool,
    /// Its keyring is more than the key file, so its cluster has changed keys.
    has_changed_keys: bool,
}

impl KeySearch {
    pub(crate) fn new(keys: &[KeyMaterial], names: &[&str], nonces: [u8; 32], now: Instant) -> Self {
        let envelope = |name: &str, key| (ClusterHash::of(name), SealKey::new(key, name));
        Self {
            keys: keys.to_vec(),
            envelopes: names
                .iter()
                .flat_map(|name| keys.iter().map(move |key| envelope(name, key)))
                .collect(),
            nonces: StdRng::from_seed(nonces),
            due: now,
            pause: PAUSE_MIN,
            callers: VecDeque::new(),
            fellows: BTreeSet::new(),
            decides_from: now + HEAD_START,
            join: Vec::new(),
            responders: BTreeMap::new(),
            users: BTreeSet::new(),
            responded: 0,
            may_switch: false,
            has_joined_members: false,
            has_met_changed_keys: false,
            responder: None,
            outgoing: VecDeque::new(),
        }
    }

    pub(crate) fn keys(&self) -> &[KeyMaterial] {
        &self.keys
    }

    pub(crate) const fn due(&self) -> Instant {
        self.due
    }

    /// The member whose cluster the agent switches to, once that is decided.
    pub(crate) const fn responder(&self) -> Option<SocketAddr> {
        self.responder
    }

    /// Whether the next response makes the agent switch.
    pub(crate) const fn may_switch(&self) -> bool {
        self.may_switch
    }

    /// Whether the responders are hosts of this cluster that have started with the same key file, but without a saved state.
    pub(crate) const fn is_rollout(&self) -> bool {
        self.has_joined_members && !self.has_met_changed_keys
    }

    /// Whether the host at `addr` is known to use the awaited keys.
    pub(crate) fn has_responded(&self, addr: SocketAddr) -> bool {
        self.users.contains(&addr)
    }

    /// Whether any host is.
    pub(crate) fn has_responders(&self) -> bool {
        !self.users.is_empty()
    }

    pub(crate) fn is_fellow(&self, addr: SocketAddr) -> bool {
        self.fellows.contains(&addr)
    }

    pub(crate) fn add_fellow(&mut self, addr: SocketAddr) {
        self.fellows.insert(addr);
    }

    pub(crate) fn handle_response(&mut self, from: SocketAddr, response: KeyResponse, now: Instant) {
        if self.may_switch || (response.has_changed_keys && self.fellows.contains(&from)) {
            self.responder = Some(from);
        }
        self.has_met_changed_keys |= response.has_changed_keys;
        if self.users.len() < RESPONDERS_MAX {
            self.users.insert(from);
        }
        if self.responders.len() < RESPONDERS_MAX {
            let known = self.responders.entry(from).or_default();
            known.is_from_join |= response.is_from_join || self.join.contains(&from);
            known.has_changed_keys |= response.has_changed_keys;
        }
        if self.responders.len() > self.responded || now < self.decides_from {
            self.due = self.due.min(self.decides_from.max(now + PAUSE_MIN));
        }
    }

    /// Unpredictable bytes for what follows this search.
    pub(crate) fn secret(&mut self) -> [u8; 32] {
        self.nonces.random()
    }

    /// There are new addresses to try.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.due = self.due.min(now);
    }

    /// Ends a round, and sends `request` to the addresses of the next one and to the callers.
    pub(crate) fn ask(&mut self, round: KeySearchRound, request: &Frame, max: usize, now: Instant) {
        let responders = std::mem::take(&mut self.responders);
        let is_move = !round.joins_members && responders.values().any(|response| response.is_from_join);
        let has_fellow = round
            .failed
            .iter()
            .filter_map(|addr| responders.get(addr))
            .any(|response| response.has_changed_keys);
        self.may_switch =
            has_fellow || (now >= self.decides_from && (is_move || responders.len() > round.members));
        self.has_joined_members |= round.leads_home;
        (self.responded, self.join) = (responders.len(), round.join);
        if self.may_switch {
            self.pause = PAUSE_MIN;
        }
        (self.due, self.pause) = (now + self.pause, (self.pause * 2).min(PAUSE_MAX));
        let mut asked = BTreeSet::new();
        let addrs = self.join.iter().chain(&round.others).chain(&self.callers).chain(responders.keys());
        for to in addrs.copied().filter(|to| asked.insert(*to)) {
            for (cluster, key) in &self.envelopes {
                let mut datagram = DatagramBuilder::new(*cluster, max);
                datagram.push(request);
                if self.join.contains(&to) {
                    datagram.push(&JOIN_TOKEN);
                }
                let mut bytes = datagram.finish();
                key.seal(self.nonces.random(), &mut bytes);
                self.outgoing.push_back(Outgoing { to, bytes });
            }
        }
    }

    pub(crate) fn poll_datagram(&mut self) -> Option<Outgoing> {
        self.outgoing.pop_front()
    }

    pub(crate) fn inspect(&mut self, from: SocketAddr, bytes: &[u8], now: Instant) -> KeySearchFinding {
        let mut body = Vec::new();
        let is_authentic = self.envelopes.iter().any(|(cluster, key)| {
            datagram::read(bytes, *cluster, bytes.len()).is_ok_and(|(header, _)| header.key == Some(key.id()))
                && key.open(bytes, &mut body).is_ok()
        });
        if !is_authentic {
            return KeySearchFinding::Unrelated;
        }
        if !matches!(Frames::new(&body).next(), Some(Ok(Frame::Join(_)))) {
            let mut response = KeyResponse::default();
            for frame in Frames::new(&body).flatten() {
                response.is_from_join |= frame == JOIN_TOKEN;
                if let Frame::KeyringDigest(Digest(digest)) = frame {
                    let fresh = [Keyring::new(&self.keys), Keyring::joining(&self.keys)];
                    response.has_changed_keys = fresh.iter().flatten().all(|ring| ring.digest() != digest);
                }
            }
            return KeySearchFinding::Response(response);
        }
        if !self.callers.contains(&from) {
            self.callers.truncate(CALLERS_MAX - 1);
            self.callers.push_front(from);
            self.due = self.due.min(now + PAUSE_MIN * 4);
        }
        KeySearchFinding::Request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Generation, NodeId, NodeName};
    use crate::wire::frame::{Epoch, JoinRequest};

    #[test]
    fn key_search_asks_only_its_latest_callers() {
        let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let request = Frame::Join(JoinRequest {
            name: NodeName::new("n").expect("valid"),
            id: NodeId([0; 16]),
            epoch: Epoch::first_of(Generation(1)),
            incarnation: Default::default(),
            addr: addr(1),
            name_checked: false,
        });
        let (keys, now) = ([KeyMaterial::from_bytes([1; 32])], Instant::START);
        let mut key_search = KeySearch::new(&keys, &["shoal"], [0; 32], now);
        key_search.ask(
            KeySearchRound { join: vec![addr(1)], ..KeySearchRound::default() },
            &request,
            1_000,
            now,
        );
        let sent = key_search.poll_datagram().expect("it asks").bytes;
        // The request of another key search is no response.
        (1..=100).for_each(|port| {
            assert_eq!(key_search.inspect(addr(port), &sent, now), KeySearchFinding::Request)
        });
        key_search.ask(KeySearchRound::default(), &request, 1_000, now);
        let asked: Vec<u16> =
            std::iter::from_fn(|| key_search.poll_datagram()).map(|it| it.to.port()).collect();
        assert_eq!(asked, (85..=100).rev().collect::<Vec<_>>());
    }
}
