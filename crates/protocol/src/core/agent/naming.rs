//! This node's name: new epochs when others remember a later one, and contests with another node of the same
//! name.
//!
//! Two live nodes with the same name send each other claims. Both compare the same two claims in the same
//! order, so both reach the same verdict. The node that the other members associate with the name wins.
//! Member tables keep the latest epoch of a name, so this is the node with the later epoch; the other one
//! claims not to have joined. Between equal claims the node that started earlier wins. [`super::displaced`]
//! describes what happens to the loser.

use super::Agent;
use super::displaced::NameHolder;
use crate::core::event::Event;
use crate::core::lifecycle::Phase;
use crate::model::{Generation, Instant};
use crate::wire::Frame;
use crate::wire::frame::{Epoch, NameClaim};
use rand::RngExt as _;
use std::net::SocketAddr;
use std::time::Duration;

/// Minimum time between claims that are sent in a contest.
const CLAIM_INTERVAL: Duration = Duration::from_millis(300);
/// A claim that was sent this recently is repeated to a receiver that asked for an address proof first.
const CLAIM_FRESH: Duration = Duration::from_secs(2);
/// A node's claim stays the same for this long, because both sides must compare the same two claims.
const CLAIM_STANDS: Duration = Duration::from_secs(10);

/// Longest step from one generation to the next while this node runs. Generations are in milliseconds, so the
/// wall clock overtakes it within a second.
const GENERATION_STEP_MAX: u64 = 1_000;

/// Whether other nodes use this node's name, and which one keeps it.
#[derive(Debug)]
pub(super) struct Naming {
    /// The generation at the start of this process. It decides a contest between equal claims: the older run
    /// keeps the name.
    started: Generation,
    /// The current contest.
    contest: Option<Contest>,
    claimed_at: Option<Instant>,
    /// The epoch of the last node that lost against this one before it had joined.
    beaten: Option<Epoch>,
    /// Whether this run has known another live member, so that this node was a member under its name.
    pub(super) was_member: bool,
    /// The node that holds this node's name while this one is displaced.
    pub(super) holder: Option<NameHolder>,
}

#[derive(Debug, Clone, Copy)]
struct Contest {
    began: Instant,
    /// Whether this node claims to have joined.
    joined: bool,
}

impl Naming {
    pub(super) const fn new(started: Generation) -> Self {
        Self { started, contest: None, claimed_at: None, beaten: None, was_member: false, holder: None }
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, &'static str)> {
        self.holder.map(|holder| (holder.due(), "holder of the name"))
    }

    fn contest(&self, now: Instant) -> Option<Contest> {
        self.contest.filter(|contest| now.since(contest.began) < CLAIM_STANDS)
    }

    /// Ends the contest. The next claim describes the situation at that time.
    pub(super) const fn settle(&mut self) {
        self.contest = None;
    }

    /// Whether a claim was sent a moment ago. It is repeated to a node that asks for an address proof.
    pub(super) fn has_claimed(&self, now: Instant) -> bool {
        self.claimed_at.is_some_and(|at| now.since(at) < CLAIM_FRESH)
    }
}

impl Agent {
    /// Rejects higher generations from now on; see [`Generation::max_at`].
    pub(super) const fn set_generation_max(&mut self, max: Generation) {
        self.members.set_generation_max(max);
        self.replica.set_generation_max(max);
    }

    /// Starts an epoch after `epoch`, which other members remember for this node. Does nothing if the current
    /// epoch is later, `epoch` is implausible, or new epochs are over their rate limit.
    pub(super) fn renew_after(&mut self, epoch: Epoch, now: Instant) {
        if !self.cx.own.is_running() || !self.members.may_renew_after(epoch, now) {
            return;
        }
        // The epoch after the last one of a generation belongs to the next generation, and so does the table then.
        if epoch.next().generation() <= self.cx.own.generation() {
            self.members.change_epoch(epoch.next(), now);
        } else {
            let first = self.begin_generation_after(epoch);
            self.members.change_epoch(first, now);
            self.replica.own_table(&self.members).announce_head(&mut self.cx);
        }
        // Whoever said so needs the news most.
        self.cx.sender = None;
    }

    /// Starts a generation after both the current one and that of `epoch`, and returns its first epoch. The
    /// caller has to pass that epoch to membership.
    ///
    /// Two nodes with the same name may do this after the same epoch. If both wrote the same generation, others
    /// would mix their tables. So each adds a random step. It is at least 2, because a restart may add 1.
    pub(super) fn begin_generation_after(&mut self, epoch: Epoch) -> Epoch {
        let latest = epoch.generation().max(self.cx.own.generation());
        let step = self.cx.rng.random_range(2..=GENERATION_STEP_MAX);
        let generation = Generation((latest.0 + step).min(Generation::MAX.0));
        self.cx.own.set_generation(generation);
        self.replica.own_table(&self.members).follow_generation(&mut self.cx);
        self.cx.out.emit(Event::GenerationRaised(generation));
        Epoch::first_of(generation)
    }

    pub(super) fn handle_down_notice(&mut self, epoch: Epoch, now: Instant) {
        if epoch == self.members.epoch() {
            self.members.handle_own_failure(now);
        } else {
            self.renew_after(epoch, now);
        }
    }

    // ---- contests

    /// Members report that the node at `addr` uses this node's name in `epoch`.
    pub(super) fn handle_rival(&mut self, addr: SocketAddr, epoch: Epoch, now: Instant) {
        self.begin_contest(epoch > self.members.epoch(), now);
        self.claim_name_at(addr, now);
        // A member had admitted it after all.
        if self.naming.beaten == Some(epoch) {
            self.renew_after(epoch, now);
        }
    }

    /// Starts a contest, unless one is under way, and fixes what this node claims during it. `replaced` means
    /// that members associate the name with the other node.
    pub(super) fn begin_contest(&mut self, replaced: bool, now: Instant) {
        if !self.is_name_contested(now) {
            let joined = !replaced && self.cx.own.is_running() && !self.members.peers().live().is_empty();
            self.naming.contest = Some(Contest { began: now, joined });
        }
    }

    /// Whether reports about this node's name may be about another node.
    pub(super) fn is_name_contested(&self, now: Instant) -> bool {
        self.naming.contest(now).is_some()
    }

    pub(super) fn claim_name_at(&mut self, addr: SocketAddr, now: Instant) {
        let recently = self.naming.claimed_at.is_some_and(|at| now.since(at) < CLAIM_INTERVAL);
        if !recently && addr != self.cx.own.addr() {
            self.send_name_claim(addr, now);
        }
    }

    pub(super) fn send_name_claim(&mut self, to: SocketAddr, now: Instant) {
        self.naming.claimed_at = Some(now);
        let claim = self.own_claim(now);
        self.cx.out.send(to, &[Frame::NameClaim(claim)]);
    }

    pub(super) fn own_claim(&mut self, now: Instant) -> NameClaim {
        self.begin_contest(false, now);
        let joined = self.naming.contest(now).is_some_and(|contest| contest.joined);
        NameClaim {
            name: self.cx.own.identity().name.clone(),
            epoch: self.members.epoch(),
            started: self.naming.started,
            addr: self.cx.own.addr(),
            joined,
        }
    }

    pub(super) fn handle_name_claim(&mut self, theirs: &NameClaim, now: Instant) {
        if theirs.name.key() != self.cx.own.key() || theirs.addr == self.cx.own.addr() {
            return;
        }
        self.transport.note_name_taken(theirs.addr, &theirs.name, now);
        self.begin_contest(theirs.joined && theirs.epoch > self.members.epoch(), now);
        let ours = self.own_claim(now);
        let rank = |c: &NameClaim| (!c.joined, c.started, c.addr);
        if rank(theirs) < rank(&ours) {
            // The claim may be a recording. This node gives up its name only if the sender proves that it is
            // at that address now.
            if !self.transport.is_proven(theirs.addr, &mut self.cx) {
                return;
            }
            return self.lose_name(theirs, now);
        }
        self.join.name_settled();
        if self.cx.own.is_displaced() {
            return self.take_name_back(theirs.epoch, now);
        }
        self.claim_name_at(theirs.addr, now);
        if ours.joined && !theirs.joined {
            // Members know nothing of the other node. To them a later generation would be a restart of this one.
            self.naming.beaten = Some(theirs.epoch);
        } else if theirs.epoch > self.members.epoch() {
            // Members may associate the name with the other node. A later epoch of this node corrects that.
            self.renew_after(theirs.epoch, now);
        }
    }

    /// Gives up the name to the other node. An agent that was never a member under this name was started by
    /// mistake, so it stops. An agent that was a member continues to serve its host.
    fn lose_name(&mut self, theirs: &NameClaim, now: Instant) {
        if self.cx.own.is_displaced() {
            return self.note_holder(theirs.addr, theirs.epoch, now);
        }
        tracing::error!(
            target: "shoal::core::agent",
            name = %self.cx.own.identity().name, holder = %theirs.addr, "another live node has this name"
        );
        if self.naming.was_member {
            return self.displace(theirs.addr, theirs.epoch, now);
        }
        self.cx.own.set_phase(Phase::Stopped);
        self.cx.out.emit(Event::NameTaken { name: self.cx.own.identity().name.clone(), holder: theirs.addr });
    }
}
