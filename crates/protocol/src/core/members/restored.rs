//! The members of the [saved catalog](crate::core::saved) that the cluster has not mentioned since the restart.
//!
//! SWIM does not know them, so they are never passed on. They are suspects, and count as failed when the time for an isolation or
//! a restart is over. [`super::availability`] treats them like any other member in that state.
//!
//! Another restarted agent may have saved a later table of such a member. So this one keeps asking, and takes over the withdrawals.
//!
//! Lookups first wait a moment, because a peer's catalog is better and normally takes milliseconds.
//!
//! A member that no peer mentions expires in three steps:
//!
//! | time | member state | the member's instances |
//! |---|---|---|
//! | at start-up | suspect | stay in use, but lookups prefer other hosts if no service port is open |
//! | 30 s after the last contact | failed | stay in use if their ports are open, which the agent checks every 10 s |
//! | `verify_max` later | failed | are critical |
//!
//! The 30 s are the longer of `restart_grace` and the isolation timeout. A member that had announced a restart is marked as failed when
//! that restart times out. The agent's downtime counts towards these limits, so repeated restarts do not extend them.

use super::availability::PortChecks;
use super::swim::{Peer, Peers};
use crate::core::context::Cx;
use crate::core::deadline::earliest;
use crate::core::event::Event;
use crate::core::saved::{RestoredCatalog, SavedMember, SavedStatus, signed_ms};
use crate::core::signal::Signal;
use crate::model::{CatalogState, Generation, Instant, NodeKey, OpenPorts};
use crate::wire::frame::Liveness;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long lookups wait for a peer, and then for the first port checks.
const STEP: Duration = Duration::from_millis(250);
/// How long they wait in all, if members have expired while the agent was down. A port check takes less.
const LOOKUPS_WAIT_MAX: Duration = Duration::from_secs(3);
/// Time between two questions to a peer, and the members that each is about.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
const COMPARED_MAX: usize = 6;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum RestorePhase {
    #[default]
    NothingSaved,
    /// The agent's loop has not begun. Building the view of a large catalog takes a while.
    Loaded,
    /// Each of these two has the time at which the loop began.
    AwaitsPeers(Instant),
    AwaitsPorts(Instant),
    Answers,
}

#[derive(Debug)]
struct RestoredMember {
    saved: SavedMember,
    /// When it counts as failed, in milliseconds on the agent's clock. That can be before the start.
    fails_at_ms: i64,
}

impl RestoredMember {
    fn fails_in_ms(&self, now: Instant) -> i64 {
        self.fails_at_ms.saturating_sub(signed_ms(now.since_start()))
    }

    fn after_failure(&self, time: Duration) -> Instant {
        let ms = self.fails_at_ms.saturating_add(signed_ms(time));
        Instant::START + Duration::from_millis(ms.max(0).unsigned_abs())
    }

    fn fail(&mut self) {
        if !self.saved.status.is_gone() {
            self.saved.status = SavedStatus::Failed;
        }
    }

    /// Another member has taken its address.
    fn replace(&mut self) {
        self.fail();
        self.saved.open_ports = Some(OpenPorts::new());
    }
}

/// Whether the member is live or has open ports.
pub(super) fn serves(member: &SavedMember, ports: &PortChecks) -> bool {
    !member.status.is_gone() || ports.accepts_any(member.key)
}

/// See the [module documentation](self).
#[derive(Debug, Default)]
pub(crate) struct RestoredMembers {
    members: BTreeMap<NodeKey, RestoredMember>,
    reviews: BTreeSet<(Instant, NodeKey)>,
    phase: RestorePhase,
    phase_due: Option<Instant>,
    /// How far the search for the cluster's catalog has come.
    search: CatalogState,
    /// The age of the saved catalog at a time.
    age: (Duration, Instant),
}

impl RestoredMembers {
    pub(super) fn new(saved: &RestoredCatalog, cx: &Cx) -> Self {
        let live = saved.members.values().filter(|member| !member.status.is_gone()).count();
        // A member may have announced a restart while this agent was down.
        let patience = cx.config.isolation_timeout(live + 1).max(cx.config.restart_grace);
        let mut members = BTreeMap::new();
        for member in saved.members.values().filter(|member| member.key != cx.own.key()) {
            let fails_in_ms = member.fails_in_ms.unwrap_or(signed_ms(patience) - signed_ms(saved.age));
            let mut restored = RestoredMember {
                saved: member.clone(),
                fails_at_ms: fails_in_ms.saturating_add(signed_ms(cx.now.since_start())),
            };
            if member.addr == cx.own.addr() {
                restored.replace();
            } else if restored.after_failure(cx.config.verify_max) <= cx.now {
                restored.fail();
            }
            members.insert(member.key, restored);
        }
        Self {
            members,
            reviews: BTreeSet::new(),
            phase: RestorePhase::Loaded,
            phase_due: Some(cx.now),
            search: CatalogState::Searching,
            age: (saved.age, cx.now),
        }
    }

    // ---- getters

    pub(super) fn get(&self, key: NodeKey, now: Instant) -> Option<SavedMember> {
        let member = self.members.get(&key)?;
        Some(SavedMember { fails_in_ms: Some(member.fails_in_ms(now)), ..member.saved.clone() })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &SavedMember> {
        self.members.values().map(|member| &member.saved)
    }

    /// Like [`Self::get`], but its time is not up to date.
    pub(super) fn saved(&self, key: NodeKey) -> Option<&SavedMember> {
        self.members.get(&key).map(|member| &member.saved)
    }

    /// Whether lookups can use the saved catalog.
    pub(crate) fn is_ready(&self) -> bool {
        self.phase == RestorePhase::Answers
    }

    /// Whether they can in a moment.
    pub(crate) fn is_preparing(&self) -> bool {
        self.phase != RestorePhase::NothingSaved && !self.is_ready()
    }

    /// The age of the saved catalog, until the agent has the cluster's. One that stops waiting may never have heard anybody.
    pub(crate) fn age(&self, has_heard: bool, now: Instant) -> Option<Duration> {
        let (age, at) = self.age;
        let is_in_use = !self.search.is_confirmed() || !(has_heard || self.members.is_empty());
        is_in_use.then(|| age.saturating_add(now.since(at)))
    }

    /// Whether the agent has been restored, and has not handled a timeout since.
    pub(crate) fn is_loading(&self) -> bool {
        self.phase == RestorePhase::Loaded
    }

    pub(super) fn next(&self) -> Option<Instant> {
        earliest(&[self.phase_due, self.reviews.first().map(|(at, _)| *at)])
    }

    // ---- inputs

    /// SWIM has news about a member. Unless that is older than what was saved, returns the saved member.
    pub(super) fn hand_over(&mut self, key: NodeKey, peer: &Peer, cx: &mut Cx) -> Option<SavedMember> {
        let saved = self.get(key, cx.now);
        if peer.state == Liveness::Alive && saved.as_ref().is_none_or(|saved| saved.addr != peer.addr) {
            for replaced in self.members.values_mut().filter(|other| other.saved.addr == peer.addr) {
                replaced.replace();
                cx.out.emit(Event::MemberChanged(replaced.saved.key));
            }
        }
        let saved = saved?;
        if peer.epoch < saved.epoch {
            return None;
        }
        self.remove(key);
        Some(saved)
    }

    pub(super) fn remove(&mut self, key: NodeKey) {
        self.members.remove(&key);
        if self.members.is_empty() {
            self.reviews.clear();
        }
    }

    /// With `is_vouched_for`, the agent has pulled from a complete member, so the cluster has forgotten whom that did not name.
    pub(super) fn follow_search(
        &mut self,
        search: CatalogState,
        is_vouched_for: bool,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if self.search.is_confirmed() {
            return;
        }
        self.search = search;
        if search.is_confirmed() {
            self.prune(is_vouched_for, peers, cx);
        }
    }

    /// The member's own record says that it has left.
    pub(super) fn mark_left(&mut self, key: NodeKey, generation: Generation) {
        if let Some(member) =
            self.members.get_mut(&key).filter(|member| member.saved.generation <= generation)
        {
            member.saved.status = SavedStatus::Left;
        }
    }

    /// Forgets the members that have expired, and with `are_unknown_gone` all that SWIM does not know.
    pub(super) fn prune(&mut self, are_unknown_gone: bool, peers: &Peers, cx: &mut Cx) {
        for key in Vec::from_iter(self.members.keys().copied()) {
            let is_expired = self.members[&key].after_failure(cx.config.verify_max) <= cx.now;
            if is_expired || (are_unknown_gone && peers.get(key).is_none()) {
                self.forget(key, peers, cx);
            }
        }
    }

    pub(super) fn handle_timeout(&mut self, peers: &Peers, ports: &PortChecks, cx: &mut Cx) {
        while let Some(&(_, key)) = self.reviews.first().filter(|(at, _)| *at <= cx.now) {
            self.reviews.pop_first();
            let at = self.review(key, peers, ports, cx);
            self.reviews.extend(at.map(|at| (at, key)));
        }
        if self.phase_due.take_if(|at| *at <= cx.now).is_some() {
            self.phase = self.next_phase(cx);
            self.phase_due = match self.phase {
                RestorePhase::Answers => {
                    self.iter().any(|member| serves(member, ports)).then(|| cx.now + COMPARE_EVERY)
                }
                _ => Some(cx.now + STEP),
            };
            self.compare_with_peer(peers, ports, cx);
        }
    }

    fn compare_with_peer(&self, peers: &Peers, ports: &PortChecks, cx: &mut Cx) {
        let Some(peer) = peers.live().choose(&mut cx.rng).and_then(|key| peers.get(*key)) else { return };
        for member in self.iter().filter(|member| serves(member, ports)).sample(&mut cx.rng, COMPARED_MAX) {
            cx.out.signal(Signal::RestoredUnconfirmed { owner: member.key, ask: peer.addr });
        }
    }

    fn next_phase(&mut self, cx: &mut Cx) -> RestorePhase {
        let now = cx.now;
        let awaits_verdict =
            |member: &RestoredMember| !member.saved.status.is_gone() && member.fails_in_ms(now) <= 0;
        match self.phase {
            RestorePhase::Loaded => RestorePhase::AwaitsPeers(cx.now),
            RestorePhase::AwaitsPeers(began)
                if self.search == CatalogState::Pulling && cx.now < began + CatalogState::SEARCH_TIME =>
            {
                self.phase
            }
            RestorePhase::AwaitsPeers(began) => {
                self.begin_reviews(cx);
                RestorePhase::AwaitsPorts(began)
            }
            RestorePhase::AwaitsPorts(began)
                if cx.now < began + LOOKUPS_WAIT_MAX && self.members.values().any(awaits_verdict) =>
            {
                self.phase
            }
            _ => RestorePhase::Answers,
        }
    }

    fn begin_reviews(&mut self, cx: &mut Cx) {
        for (key, member) in &mut self.members {
            if member.saved.status == SavedStatus::Alive {
                member.saved.status = SavedStatus::Suspect;
                cx.out.emit(Event::MemberChanged(*key));
            }
            self.reviews.insert((member.after_failure(Duration::ZERO).max(cx.now + STEP), *key));
        }
    }

    /// Ages a member whose time is over. Returns the time of its next review.
    fn review(&mut self, key: NodeKey, peers: &Peers, ports: &PortChecks, cx: &mut Cx) -> Option<Instant> {
        let member = self.members.get_mut(&key)?;
        if ports.awaits_result(key) {
            return Some(cx.now + STEP);
        }
        member.fail();
        cx.out.emit(Event::MemberChanged(key));
        let expiry = member.after_failure(cx.config.verify_max);
        if cx.now < expiry {
            return Some(expiry);
        }
        if self.search.is_confirmed() {
            self.forget(key, peers, cx);
        }
        None
    }

    fn forget(&mut self, key: NodeKey, peers: &Peers, cx: &mut Cx) {
        self.remove(key);
        match peers.get(key) {
            Some(_) => cx.out.emit(Event::MemberChanged(key)),
            None => cx.out.signal(Signal::RestoredForgotten(key)),
        }
    }
}
