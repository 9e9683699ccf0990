//! What this agent believes about each member.

use super::Agent;
use crate::core::config::Config;
use crate::core::damping::Damping;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::core::lifecycle::join::ADDRESSES_MAX;
use crate::core::members::avoidance::Avoidance;
use crate::core::members::coordinates::Coordinates;
use crate::core::members::headcount::Headcount;
use crate::core::members::port_checks::PortChecks;
use crate::core::members::restarts::Restarts;
use crate::core::members::silence::SilenceNotices;
use crate::core::members::swim::Peer;
use crate::core::signal::Signal;
use crate::model::{Incarnation, Instant, Member, MemberStatus, NodeKey, NodeRecord, Silence};
use crate::wire::frame::{Epoch, Liveness};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// What readers see of members besides the state that SWIM gives them.
pub(super) struct MemberDetails {
    pub(super) damping: Damping,
    pub(super) coordinates: Coordinates,
    pub(super) restarts: Restarts,
    pub(super) port_checks: PortChecks,
    pub(super) notices: SilenceNotices,
    pub(super) headcount: Headcount,
    pub(super) avoidance: Avoidance,
}

impl MemberDetails {
    pub(super) fn new(coordinates: Coordinates, headcount: Headcount) -> Self {
        Self {
            damping: Damping::default(),
            coordinates,
            restarts: Restarts::default(),
            port_checks: PortChecks::default(),
            notices: SilenceNotices::default(),
            headcount,
            avoidance: Avoidance::new(),
        }
    }

    /// The state or the address of a member changed. `counts` says whether a failure counts against it.
    fn changed(&mut self, key: NodeKey, peer: &Peer, counts: bool, config: &Config, now: Instant) {
        if config.is_shoal() && (peer.state != Liveness::Down || counts) {
            self.damping.note(key, peer.state, peer.epoch.generation(), config, now);
        }
        self.coordinates.handle_member(key, peer.addr);
    }

    pub(super) fn forget(&mut self, key: NodeKey) {
        self.coordinates.forget(key);
        self.damping.forget(key);
        self.restarts.remove(key);
        self.avoidance.forget(key);
    }

    fn describe(&self, key: NodeKey, peer: &Peer, replaced: bool, rtt: Option<Duration>) -> Member {
        let held = self.damping.is_held(key) && !replaced;
        let restarting = self.restarts.is_restarting(key, peer) && !replaced;
        Member {
            key,
            generation: peer.epoch.generation(),
            incarnation: peer.incarnation,
            status: match peer.state {
                Liveness::Alive | Liveness::Suspect | Liveness::Down if restarting => MemberStatus::Suspect,
                Liveness::Alive | Liveness::Suspect if held || replaced => MemberStatus::Failed,
                Liveness::Alive => MemberStatus::Alive,
                Liveness::Suspect => MemberStatus::Suspect,
                Liveness::Down => MemberStatus::Failed,
                Liveness::Left => MemberStatus::Left,
            },
            addr: peer.addr,
            rtt,
            coordinate: self.coordinates.of(key),
            held,
            flapping: self.damping.is_flapping(key),
            restarting,
            silence: None,
            open_ports: if replaced { Some(Arc::default()) } else { self.port_checks.open(key).cloned() },
        }
    }
}

impl Agent {
    // ---- getters

    /// All members, including this node, ordered by key.
    pub fn members(&self) -> impl Iterator<Item = Member> + '_ {
        let mut own = Some(self.own_member());
        let mut peers = self.swim.peers().iter().peekable();
        std::iter::from_fn(move || {
            let own_next = peers.peek().is_none_or(|(key, _)| *key > self.cx.own.key());
            if own_next && let Some(member) = own.take() {
                return Some(member);
            }
            peers.next().map(|(key, _)| key).and_then(|key| self.member(key))
        })
    }

    /// What this agent believes about a node, or `None` if it does not know the node.
    pub fn member(&self, key: NodeKey) -> Option<Member> {
        if key == self.cx.own.key() {
            return Some(self.own_member());
        }
        let peers = self.swim.peers();
        let replaced = self.swim.is_replaced(key);
        let (peer, details) = (peers.get(key)?, &self.details);
        let member = details.describe(key, peer, replaced, peers.rtt(key));
        let is_reported = member.status.is_live() && self.is_reported_silent(key, peer);
        let silence = is_reported.then(|| details.avoidance.silence(key)).flatten();
        Some(Member {
            silence: silence.map(|it| if self.is_host_reached(key, peer) { Silence::Agent } else { it }),
            ..member
        })
    }

    fn own_member(&self) -> Member {
        let own = self.swim.own_update();
        let status =
            if self.cx.own.phase() == Phase::Leaving { MemberStatus::Left } else { MemberStatus::Alive };
        Member {
            incarnation: own.incarnation,
            rtt: Some(Duration::ZERO),
            coordinate: self.details.coordinates.own(),
            ..Member::new(self.cx.own.key(), self.cx.own.generation(), status, self.cx.own.addr())
        }
    }

    /// The current epoch and incarnation of a member. A later pair always compares greater.
    #[doc(hidden)]
    pub fn epoch_of(&self, key: NodeKey) -> Option<(Epoch, Incarnation)> {
        if key == self.cx.own.key() {
            let own = self.swim.own_update();
            return Some((own.epoch, own.incarnation));
        }
        self.swim.peers().get(key).map(|p| (p.epoch, p.incarnation))
    }

    /// The number of live members, including this node.
    pub fn live_count(&self) -> usize {
        self.swim.peers().live().len() + 1
    }

    /// Addresses to try after a restart: live members first, then join addresses and failed members. At most
    /// 256.
    pub fn address_book(&self) -> Vec<SocketAddr> {
        let peers = self.swim.peers();
        let live = peers.live().iter().filter_map(|k| peers.get(*k)).map(|p| p.addr);
        let failed = peers.failed().map(|(_, p)| p.addr);
        let mut seen = BTreeSet::new();
        live.take(ADDRESSES_MAX / 2)
            .chain(self.join.addresses())
            .chain(failed)
            .filter(|a| *a != self.cx.own.addr() && seen.insert(*a))
            .take(ADDRESSES_MAX)
            .collect()
    }

    // ---- changes

    pub(super) fn member_changed(&mut self, key: NodeKey, now: Instant) {
        if let Some(peer) = self.swim.peers().get(key) {
            // An isolated agent's failure verdicts say nothing about the links of other members.
            let counts = !(self.swim.is_isolated(now) || self.details.restarts.is_restarting(key, peer));
            self.details.changed(key, peer, counts, &self.cx.config, now);
        }
        self.give_asked_time(key);
        if self.details.notices.handle_member(key, self.swim.peers()) {
            self.cx.out.rumours.end_silence(key);
        }
        self.details.headcount.handle_member(key, self.swim.peers());
        if let Some(notice) = self.details.restarts.handle_member(key, self.swim.peers(), now)
            && self.cx.config.is_shoal()
        {
            self.cx.out.rumours.restart(notice, None, now);
        }
        self.with_port_checks(now, |checks, cx| checks.handle_member(key, cx));
        self.review_reports(key, now);
        self.cx.out.signal(Signal::MemberChanged(key));
    }

    /// Adapts the catalog to the new state of a member.
    pub(super) fn follow_member(&mut self, key: NodeKey) {
        if let Some(peer) = self.swim.peers().get(key) {
            match peer.state {
                Liveness::Alive | Liveness::Suspect => self.catalog.readmit(key, peer.epoch.generation()),
                Liveness::Left => self.drop_services_of(key),
                Liveness::Down => {}
            }
        }
        self.touch(key);
    }

    /// Gives a suspect the time to refute that its record asks for, if that is more than this agent's own
    /// configuration gives.
    fn give_asked_time(&mut self, key: NodeKey) {
        if self.swim.peers().get(key).is_some_and(|peer| peer.state == Liveness::Suspect) {
            let asked = self.node_record(key).as_ref().map(NodeRecord::suspicion_min);
            self.swim.extend_suspicion(key, asked.unwrap_or_default());
        }
    }

    pub(super) fn forget_owner(&mut self, key: NodeKey) {
        for entry in self.catalog.forget(key) {
            self.cx.out.emit(Event::EntryChanged(key, entry));
        }
        self.gossip.repair.caught_up(key);
        self.touch(key);
        self.gossip.packed_readers.forget(key);
    }

    /// Drops the services of a member that left. The table may already be that of a later process, as when
    /// one of two nodes with the same name leaves.
    fn drop_services_of(&mut self, key: NodeKey) {
        let left = self.swim.peers().get(key).map(|peer| peer.epoch.generation());
        if self.catalog.owner(key).is_some_and(|owner| Some(owner.generation()) > left) {
            return;
        }
        for entry in self.catalog.keep_only_node(key) {
            self.cx.out.emit(Event::EntryChanged(key, entry));
        }
    }

    /// Shows a flapping member as live as soon as it is back. Call this before the first input.
    pub const fn show_returns_at_once(&mut self) {
        self.details.damping.never_holds = true;
    }

    /// Reports members that were up for long enough to be shown differently from now on.
    pub(super) fn release_held(&mut self, now: Instant) {
        while let Some(key) = self.details.damping.release(now) {
            self.cx.out.emit(Event::MemberChanged(key));
        }
    }
}
