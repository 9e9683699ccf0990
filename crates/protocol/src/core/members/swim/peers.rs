//! The member table: a copy of foca's state, with what foca does not keep.
//!
//! Foca finds a member by a scan, this table by a lookup. The table also holds addresses, round-trip times
//! and when each state began. It decides whether an update is new before foca gets it.
//!
//! What all agents know alike is kept in persistent maps. A thousand simulated agents that start in one
//! settled cluster share these maps until they differ. What each agent measures itself is kept in separate
//! maps.

use crate::model::{Incarnation, Instant, NodeKey};
use crate::wire::frame::{Epoch, Liveness, MemberUpdate};
use imbl::{OrdMap, OrdSet};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: Liveness,
    pub(crate) addr: SocketAddr,
    /// When `state` began, as seen by this agent.
    pub(crate) since: Instant,
    /// Seconds that `state` had lasted by then, according to the member from which this agent learned it.
    earlier_s: u32,
}

impl Peer {
    pub(crate) const fn as_update(&self, key: NodeKey) -> MemberUpdate {
        MemberUpdate {
            key,
            epoch: self.epoch,
            incarnation: self.incarnation,
            state: self.state,
            addr: self.addr,
        }
    }

    pub(crate) fn earlier(&self) -> Duration {
        Duration::from_secs(self.earlier_s.into())
    }

    /// For how long the member has been in its state.
    pub(crate) fn in_state_for(&self, now: Instant) -> Duration {
        now.since(self.since) + self.earlier()
    }
}

/// Orders the members that could act for `subject`, by rendezvous hashing. Higher is better.
pub(crate) const fn rank_for(subject: NodeKey, member: NodeKey) -> u64 {
    super::probing::mixed(subject.0, member.0, 0)
}

/// Result of comparing an update with the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UpdateOrder {
    /// The update is newer than the table.
    Newer,
    /// The table has the same or newer information.
    Known,
    /// The update says that a member is alive in an epoch that is marked failed here.
    Contradicts,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Peers {
    table: OrdMap<NodeKey, Peer>,
    /// Keys of live members, sorted.
    live: Arc<Vec<NodeKey>>,
    /// The members at each address. After a host got another name there are several, of which one is live.
    at: OrdSet<(SocketAddr, NodeKey)>,
    failed: BTreeSet<NodeKey>,
    rtts: BTreeMap<NodeKey, Duration>,
    /// Members that have answered only repeated pings, which measure nothing.
    answered_late: BTreeSet<NodeKey>,
    /// When a member was last notified that it is marked failed.
    noticed: BTreeMap<NodeKey, Instant>,
}

impl Peers {
    pub(crate) fn get(&self, key: NodeKey) -> Option<&Peer> {
        self.table.get(&key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeKey, &Peer)> {
        self.table.iter().map(|(k, p)| (*k, p))
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    /// Keys of the members that are alive or suspect, sorted.
    pub(crate) fn live(&self) -> &[NodeKey] {
        &self.live
    }

    /// The members that are alive, in the order of the ring of keys, beginning after `key`. Suspects are skipped.
    pub(crate) fn successors(&self, key: NodeKey) -> impl Iterator<Item = NodeKey> + '_ {
        let (before, after) = self.live.split_at(self.live.partition_point(|other| *other <= key));
        let alive = |key: &NodeKey| self.get(*key).is_some_and(|peer| peer.state == Liveness::Alive);
        after.iter().chain(before).copied().filter(alive)
    }

    /// The last member before `key` in the ring of keys that is alive.
    pub(crate) fn predecessor(&self, key: NodeKey) -> Option<NodeKey> {
        let (before, after) = self.live.split_at(self.live.partition_point(|other| *other < key));
        let alive = |key: &&NodeKey| self.get(**key).is_some_and(|peer| peer.state == Liveness::Alive);
        before.iter().rev().chain(after.iter().rev()).find(alive).copied()
    }

    /// Whether a live member has this address.
    pub(crate) fn is_live_at(&self, addr: SocketAddr) -> bool {
        self.at(addr).any(|(_, peer)| peer.state.is_live())
    }

    /// The live member at this address. Of several, one that is not suspect, and then the one that began its epoch
    /// last.
    pub(crate) fn live_at(&self, addr: SocketAddr) -> Option<NodeKey> {
        let live = self.at(addr).filter(|(_, peer)| peer.state.is_live());
        live.max_by_key(|(_, peer)| (peer.state == Liveness::Alive, peer.epoch)).map(|(key, _)| key)
    }

    /// The members at this address, in any state.
    pub(crate) fn at(&self, addr: SocketAddr) -> impl Iterator<Item = (NodeKey, &Peer)> {
        let all = self.at.range((addr, NodeKey(0))..=(addr, NodeKey(u64::MAX)));
        all.filter_map(|(_, key)| self.table.get(key).map(|peer| (*key, peer)))
    }

    /// Whether another member has taken the address of one that does not answer. A host has one agent at an address,
    /// so the former member and its programs are gone: the host has another name, or is another one.
    pub(crate) fn is_replaced(&self, key: NodeKey) -> bool {
        let Some(peer) = self.table.get(&key).filter(|peer| peer.state != Liveness::Alive) else {
            return false;
        };
        // A member that has failed since has still taken the address. Generations follow the clocks of their hosts.
        let has_taken_it = |other: &Peer| other.state == Liveness::Alive || other.epoch > peer.epoch;
        self.at(peer.addr).any(|(other, at)| other != key && has_taken_it(at))
    }

    /// The failed members, in the order of their keys.
    pub(crate) fn failed(&self) -> impl Iterator<Item = (NodeKey, &Peer)> {
        self.failed.iter().filter_map(|k| self.table.get(k).map(|p| (*k, p)))
    }

    /// The member that failed or left the longest time ago.
    pub(crate) fn longest_gone(&self, now: Instant) -> Option<NodeKey> {
        let gone = self.table.iter().filter(|(_, p)| !p.state.is_live());
        gone.min_by_key(|(key, p)| (Reverse(p.in_state_for(now)), **key)).map(|(key, _)| *key)
    }

    /// The smoothed round-trip time to the member, if it was measured.
    pub(crate) fn rtt(&self, key: NodeKey) -> Option<Duration> {
        self.rtts.get(&key).copied()
    }

    /// Whether the member has answered a probe of this agent at its present address.
    pub(crate) fn has_answered(&self, key: NodeKey) -> bool {
        self.rtts.contains_key(&key) || self.answered_late.contains(&key)
    }

    /// Roughly the share of the members that [have answered](Self::has_answered).
    pub(crate) fn answered_share(&self) -> f64 {
        ((self.rtts.len() + self.answered_late.len()) as f64 / self.live.len().max(1) as f64).min(1.0)
    }

    /// How many alive members have a better [rank](rank_for) for `subject` than `member` has.
    pub(crate) fn alive_before(&self, subject: NodeKey, member: NodeKey) -> usize {
        let rank = rank_for(subject, member);
        let alive = self.iter().filter(|(key, peer)| peer.state == Liveness::Alive && *key != subject);
        alive.filter(|(key, _)| rank_for(subject, *key) > rank).count()
    }

    pub(crate) fn note_late_answer(&mut self, key: NodeKey) {
        if self.table.contains_key(&key) && !self.has_answered(key) {
            self.answered_late.insert(key);
        }
    }

    pub(crate) fn set_rtt(&mut self, key: NodeKey, rtt: Duration) {
        self.rtts.insert(key, rtt);
    }

    pub(crate) fn noticed(&self, key: NodeKey) -> Option<Instant> {
        self.noticed.get(&key).copied()
    }

    pub(crate) fn set_noticed(&mut self, key: NodeKey, now: Instant) {
        self.noticed.insert(key, now);
    }

    /// Compares an update with the table: by epoch first, then by SWIM's order of claims (Das et al. 2002,
    /// section 4.2).
    pub(crate) fn compare(&self, u: &MemberUpdate) -> UpdateOrder {
        let Some(known) = self.table.get(&u.key) else { return UpdateOrder::Newer };
        if u.epoch != known.epoch {
            return if u.epoch > known.epoch { UpdateOrder::Newer } else { UpdateOrder::Known };
        }
        let newer = match (known.state, u.state) {
            (Liveness::Left, _) => false,
            (_, Liveness::Left) => true,
            (Liveness::Down, Liveness::Alive) => return UpdateOrder::Contradicts,
            (Liveness::Down, _) => false,
            (_, Liveness::Down) => true,
            (Liveness::Alive, Liveness::Suspect) => u.incarnation >= known.incarnation,
            (Liveness::Alive | Liveness::Suspect, _) => u.incarnation > known.incarnation,
        };
        if newer { UpdateOrder::Newer } else { UpdateOrder::Known }
    }

    /// Stores an update that was accepted.
    pub(crate) fn put(&mut self, u: &MemberUpdate, now: Instant) {
        let known = self.table.get(&u.key);
        let (since, earlier_s) = match known {
            Some(p) if p.state == u.state && p.epoch == u.epoch => (p.since, p.earlier_s),
            Some(_) | None => (now, 0),
        };
        let former = known.map(|p| p.addr);
        if former.is_some_and(|addr| addr != u.addr) {
            self.rtts.remove(&u.key);
            self.answered_late.remove(&u.key);
        }
        let MemberUpdate { key, epoch, incarnation, state, addr } = *u;
        self.table.insert(key, Peer { epoch, incarnation, state, addr, since, earlier_s });
        if former != Some(addr) {
            former.and_then(|former| self.at.remove(&(former, key)));
            self.at.insert((addr, key));
        }
        self.set_live(key, state.is_live());
        if state == Liveness::Down {
            self.failed.insert(u.key);
        } else {
            self.failed.remove(&u.key);
        }
    }

    /// Sets for how long a member had been in its state when it was stored, and returns it.
    pub(crate) fn backdate(&mut self, key: NodeKey, seconds: u32) -> Option<&Peer> {
        let peer = self.table.get_mut(&key)?;
        peer.earlier_s = seconds;
        Some(peer)
    }

    pub(crate) fn remove(&mut self, key: NodeKey) -> Option<Peer> {
        let peer = self.table.remove(&key)?;
        self.at.remove(&(peer.addr, key));
        self.set_live(key, false);
        self.failed.remove(&key);
        self.rtts.remove(&key);
        self.answered_late.remove(&key);
        self.noticed.remove(&key);
        Some(peer)
    }

    fn set_live(&mut self, key: NodeKey, live: bool) {
        match (self.live.binary_search(&key), live) {
            (Err(at), true) => Arc::make_mut(&mut self.live).insert(at, key),
            (Ok(at), false) => {
                Arc::make_mut(&mut self.live).remove(at);
            }
            (Ok(_), true) | (Err(_), false) => {}
        }
    }

    /// The member's entry as an update, to be sent to others.
    pub(crate) fn as_update(&self, key: NodeKey) -> Option<MemberUpdate> {
        self.table.get(&key).map(|peer| peer.as_update(key))
    }
}
