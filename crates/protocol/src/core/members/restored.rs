//! The members of the [saved catalog](crate::core::saved) that the cluster has not mentioned since the restart.
//!
//! SWIM does not know them, so they are never passed on. For readers they age as the members of an agent that is cut off do.
//! They are suspect, and silent if none of their ports is open. When the time for an isolation or a restart is over they
//! count as failed, and keep their open ports until `verify_max`.
//!
//! Another restarted agent may have saved a later table of such a member. So this one keeps asking, and takes over the withdrawals.
//!
//! If a peer has a member as live that counts as failed here, either can be out of date. The member settles that dispute by sending
//! its table. A notice that makes it begin a new epoch would do too, but would pass a saved verdict on.
//!
//! Lookups first wait a moment, because a peer's catalog is better and normally takes milliseconds.

use super::port_checks::{PortCheck, PortChecks, REPEAT_AFTER};
use super::swim::{Peer, Peers};
use crate::core::context::Cx;
use crate::core::deadline::earliest;
use crate::core::event::Event;
use crate::core::replica::catalog::Catalog;
use crate::core::saved::{RestoredCatalog, SavedMember, SavedStatus, signed_ms};
use crate::core::signal::Signal;
use crate::model::{CatalogState, Generation, Instant, NodeKey, OnAgentFailure, OpenPorts, Port};
use crate::wire::frame::Liveness;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long lookups wait for a peer, and then for the first port checks.
const STEP: Duration = Duration::from_millis(250);
/// How long they wait in all, if members have expired while the agent was down. A port check takes less.
const HOLD_MAX: Duration = Duration::from_secs(3);
/// Hosts that are checked at once, and the time between further ones. All agents may be doing the same.
const HOSTS_AT_ONCE: usize = 32;
const HOST_GAP: Duration = Duration::from_millis(60);
/// Time between two questions to a peer, and the members that each is about.
const COMPARE_EVERY: Duration = Duration::from_secs(1);
const COMPARED_MAX: usize = 6;
/// Probe intervals after which a disputed member that this agent does not reach counts as live, if nobody has suspected it.
const DISPUTE_INTERVALS: u32 = 15;
/// Distinguishes these checks from all others. A member has one at a time.
pub(super) const CHECK_NUMBER: u64 = 1 << 62;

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

/// Whether SWIM has a member as live in the epoch in which it has failed here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VerdictDispute {
    None,
    Open,
    Overturned,
}

#[derive(Debug)]
struct RestoredMember {
    saved: SavedMember,
    /// When it counts as failed, in milliseconds on the agent's clock. That can be before the start.
    fails_at_ms: i64,
    /// How much later than others it is checked.
    stagger: Duration,
    /// What the running check has found, and whether the member's time was over when that began.
    check: Option<(OpenPorts, bool)>,
    /// The result of the last check.
    open: Option<OpenPorts>,
    review_at: Option<Instant>,
    dispute: VerdictDispute,
}

impl RestoredMember {
    fn fails_in_ms(&self, now: Instant) -> i64 {
        self.fails_at_ms.saturating_sub(signed_ms(now.since_start()))
    }

    fn after_failure(&self, time: Duration) -> Instant {
        let ms = self.fails_at_ms.saturating_add(signed_ms(time));
        Instant::START + Duration::from_millis(ms.max(0).unsigned_abs())
    }

    fn fail(&mut self, open_ports: Option<OpenPorts>) {
        if !self.saved.status.is_gone() {
            self.saved.status = SavedStatus::Failed;
        }
        self.saved.is_host_silent = None;
        self.saved.open_ports.clone_from(&open_ports);
        self.open = open_ports;
    }

    fn note_reached(&mut self, is_reached: bool) {
        if self.saved.status == SavedStatus::Suspect && (!is_reached || self.saved.is_host_silent.is_some()) {
            self.saved.is_host_silent = Some(!is_reached);
        }
    }

    fn ports_to_check(&self, is_overdue: bool, catalog: &Catalog, cx: &Cx) -> Vec<Port> {
        match self.saved.status {
            _ if !self.saved.is_proven || cx.config.on_agent_failure() != OnAgentFailure::Verify => {
                Vec::new()
            }
            SavedStatus::Restarting if !is_overdue => Vec::new(),
            SavedStatus::Held | SavedStatus::Failed | SavedStatus::Left => {
                self.open.iter().flat_map(OpenPorts::keys).copied().collect()
            }
            _ => PortChecks::ports_to_check(self.saved.key, self.saved.addr.ip(), catalog),
        }
    }

    /// Ends a review. Returns the time of the next one.
    fn conclude(&mut self, is_overdue: bool, cx: &Cx) -> Instant {
        if !is_overdue {
            return self.after_failure(self.stagger);
        }
        self.fail(self.open.clone());
        let end = self.after_failure(cx.config.verify_max);
        if self.saved.serves() { end.min(cx.now + REPEAT_AFTER) } else { end }
    }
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
                stagger: Duration::ZERO,
                check: None,
                open: member.open_ports.clone(),
                review_at: None,
                dispute: VerdictDispute::None,
            };
            if member.addr == cx.own.addr() {
                restored.fail(Some(OpenPorts::new()));
            } else if restored.after_failure(cx.config.verify_max) <= cx.now {
                restored.fail(None);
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

    pub(crate) fn is_disputed(&self, key: NodeKey) -> bool {
        self.members.get(&key).is_some_and(|member| member.dispute == VerdictDispute::Open)
    }

    /// The state for readers, if the search for the cluster's catalog is in the state `search`.
    pub(crate) const fn shown_state(&self, search: CatalogState) -> CatalogState {
        match (self.phase, search) {
            _ if search.is_ready() => search,
            (RestorePhase::NothingSaved, _) => search,
            (RestorePhase::Answers, _) => CatalogState::Restored,
            (_, CatalogState::Unreached) => CatalogState::Searching,
            _ => search,
        }
    }

    /// The age of the saved catalog, until the agent has the cluster's. One that stops waiting may never have heard anybody.
    pub(crate) fn age(&self, has_heard: bool, now: Instant) -> Option<Duration> {
        let (age, at) = self.age;
        let is_in_use = !self.search.is_ready() || !(has_heard || self.members.is_empty());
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

    /// SWIM has news about a member. Unless that is older than what was saved, returns the saved member and its open ports.
    pub(super) fn hand_over(
        &mut self,
        key: NodeKey,
        peer: &Peer,
        cx: &mut Cx,
    ) -> Option<(SavedMember, Vec<Port>)> {
        let saved = self.get(key, cx.now);
        if peer.state == Liveness::Alive && saved.as_ref().is_none_or(|saved| saved.addr != peer.addr) {
            for replaced in self.members.values_mut().filter(|other| other.saved.addr == peer.addr) {
                replaced.fail(Some(OpenPorts::new()));
                cx.out.emit(Event::MemberChanged(replaced.saved.key));
            }
        }
        let saved = saved?;
        if peer.epoch < saved.epoch {
            return None;
        }
        let dispute = &mut self.members.get_mut(&key)?.dispute;
        if saved.status.is_gone()
            && peer.state.is_live()
            && peer.epoch == saved.epoch
            && *dispute != VerdictDispute::Overturned
        {
            *dispute = VerdictDispute::Open;
            cx.out.signal(Signal::TableAwaited { owner: key, from: Some(peer.addr) });
            self.phase_due.get_or_insert(cx.now + COMPARE_EVERY);
            return None;
        }
        Some((saved, self.remove(key)?))
    }

    pub(super) fn end_dispute(&mut self, key: NodeKey) {
        self.members.entry(key).and_modify(|member| member.dispute = VerdictDispute::Overturned);
    }

    pub(super) fn remove(&mut self, key: NodeKey) -> Option<Vec<Port>> {
        self.schedule(key, None);
        Some(self.members.remove(&key)?.open.unwrap_or_default().into_keys().collect())
    }

    /// With `is_vouched_for`, the agent has pulled from a complete member, so the cluster has forgotten whom that did not name.
    pub(super) fn follow_search(
        &mut self,
        search: CatalogState,
        is_vouched_for: bool,
        peers: &Peers,
        cx: &mut Cx,
    ) {
        if self.search.is_ready() {
            return;
        }
        self.search = search;
        if search.is_ready() {
            self.prune(is_vouched_for, peers, cx);
        }
    }

    /// The member's own record says that it has left.
    pub(super) fn mark_left(&mut self, key: NodeKey, generation: Generation) {
        if let Some(member) =
            self.members.get_mut(&key).filter(|member| member.saved.generation <= generation)
        {
            member.saved.status = SavedStatus::Left;
            member.fail(None);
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

    /// Handles ports that accepted a connection. `is_last` ends the check.
    pub(super) fn handle_found(&mut self, key: NodeKey, ports: &[Port], is_last: bool, cx: &mut Cx) {
        let Some(member) = self.members.get_mut(&key) else { return };
        let Some((mut open, is_overdue)) = member.check.take() else { return };
        open.extend(ports.iter().map(|port| (*port, 1)));
        member.note_reached(!open.is_empty());
        cx.out.emit(Event::MemberChanged(key));
        if !is_last {
            member.check = Some((open, is_overdue));
            return;
        }
        // Another member may have taken the address meanwhile.
        if member.saved.serves() {
            member.open = Some(open).filter(|open| !open.is_empty());
        }
        let at = member.conclude(is_overdue, cx);
        self.schedule(key, Some(at.max(cx.now)));
    }

    pub(super) fn handle_timeout(&mut self, peers: &Peers, catalog: &Catalog, cx: &mut Cx) {
        if self.phase_due.take_if(|at| *at <= cx.now).is_some() {
            self.phase = self.next_phase(cx);
            self.phase_due = match self.phase {
                RestorePhase::Answers => self
                    .iter()
                    .any(|member| member.serves() || self.is_disputed(member.key))
                    .then(|| cx.now + COMPARE_EVERY),
                _ => Some(cx.now + STEP),
            };
            self.compare_with_peer(peers, cx);
            self.pursue_disputes(peers, cx);
        }
        while let Some(&(_, key)) = self.reviews.first().filter(|(at, _)| *at <= cx.now) {
            let at = self.review(key, peers, catalog, cx);
            self.schedule(key, at);
        }
    }

    fn compare_with_peer(&self, peers: &Peers, cx: &mut Cx) {
        let Some(peer) = peers.live().choose(&mut cx.rng).and_then(|key| peers.get(*key)) else { return };
        for member in self.iter().filter(|member| member.serves()).sample(&mut cx.rng, COMPARED_MAX) {
            cx.out.signal(Signal::RestoredUnconfirmed { owner: member.key, ask: peer.addr });
        }
    }

    fn pursue_disputes(&self, peers: &Peers, cx: &mut Cx) {
        for key in self.members.keys().copied().filter(|key| self.is_disputed(*key)) {
            let Some(peer) = peers.get(key) else { continue };
            if peer.state == Liveness::Alive
                && peer.in_state_for(cx.now) >= cx.config.probe_interval * DISPUTE_INTERVALS
            {
                cx.out.signal(Signal::RestoredReturned(key));
            } else {
                cx.out.signal(Signal::TableAwaited { owner: key, from: Some(peer.addr) });
            }
        }
    }

    fn next_phase(&mut self, cx: &mut Cx) -> RestorePhase {
        let awaits_verdict = |member: &RestoredMember| {
            !member.saved.status.is_gone() && matches!(member.check, Some((_, true)))
        };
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
                if cx.now < began + HOLD_MAX && self.members.values().any(awaits_verdict) =>
            {
                self.phase
            }
            _ => RestorePhase::Answers,
        }
    }

    fn begin_reviews(&mut self, cx: &mut Cx) {
        let mut hosts = 0_usize;
        for (key, member) in &mut self.members {
            if member.saved.status == SavedStatus::Alive {
                member.saved.status = SavedStatus::Suspect;
                cx.out.emit(Event::MemberChanged(*key));
            }
            if member.saved.serves() && member.saved.is_proven {
                hosts += 1;
                member.stagger =
                    HOST_GAP * u32::try_from(hosts.saturating_sub(HOSTS_AT_ONCE)).unwrap_or(u32::MAX);
            }
            let at = *member.review_at.insert(cx.now + member.stagger);
            self.reviews.insert((at, *key));
        }
    }

    /// Returns the time of the member's next review.
    fn review(&mut self, key: NodeKey, peers: &Peers, catalog: &Catalog, cx: &mut Cx) -> Option<Instant> {
        let member = self.members.get_mut(&key)?;
        cx.out.emit(Event::MemberChanged(key));
        if let Some((open, _)) = &member.check {
            member.note_reached(!open.is_empty());
            return None;
        }
        if member.after_failure(cx.config.verify_max) <= cx.now {
            member.fail(None);
            if self.search.is_ready() {
                self.forget(key, peers, cx);
            }
            return None;
        }
        let is_overdue = member.fails_in_ms(cx.now) <= 0;
        let ports = member.ports_to_check(is_overdue, catalog, cx);
        if ports.is_empty() {
            return Some(member.conclude(is_overdue, cx));
        }
        member.check = Some((OpenPorts::new(), is_overdue));
        let addr = member.saved.addr.ip();
        cx.out.emit(Event::PortCheckDue(PortCheck { node: key, number: CHECK_NUMBER, addr, ports }));
        Some(cx.now + cx.config.probe_timeout / 2)
    }

    fn schedule(&mut self, key: NodeKey, at: Option<Instant>) {
        let Some(member) = self.members.get_mut(&key) else { return };
        if let Some(before) = std::mem::replace(&mut member.review_at, at) {
            self.reviews.remove(&(before, key));
        }
        self.reviews.extend(at.map(|at| (at, key)));
    }

    fn forget(&mut self, key: NodeKey, peers: &Peers, cx: &mut Cx) {
        if self.is_disputed(key) {
            return;
        }
        self.remove(key);
        match peers.get(key) {
            Some(_) => cx.out.emit(Event::MemberChanged(key)),
            None => cx.out.signal(Signal::RestoredForgotten(key)),
        }
    }
}
