//! Joining a cluster and reconnecting to it: join addresses, addresses of lost members, and names that other
//! nodes hold.
//!
//! The agent sends requests to all join addresses, a few at a time and with growing waits, until they answer. It never
//! gives up one that does not answer, so that a partition of any length heals. Addresses from the address book may belong
//! to hosts that are long gone, so a joined agent soon leaves them to [`super::healing`].
//!
//! An answer may come from another address than the one that was asked: behind address translation, or from a
//! host with several addresses. Each request therefore carries a token, which the answer repeats. An answer
//! with the token of an address counts as if it came from there, and this agent continues to use the address
//! that it asked.

use super::healing::{self, ForgottenAddresses};
use crate::core::Identity;
use crate::core::bucket::{Bucket, Rate};
use crate::core::config::Config;
use crate::core::deadline::{AgentTimer, earliest};
use crate::core::members::swim::Peers;
use crate::core::transport::proof::Proofs;
use crate::model::Instant;
use crate::wire::frame::{Digest, Epoch, JoinReply, JoinRequest, MemberUpdate};
use crate::wire::readiness::CatalogReadiness;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Addresses that are kept for joining and reconnecting.
pub(crate) const ADDRESSES_MAX: usize = 256;
/// Requests that an agent sends together until it has joined, and the time until the next ones. Agents that restart together
/// would otherwise all ask each other.
const BATCH: usize = 4;
const BATCH_GAP: Duration = Duration::from_millis(20);
/// Once a member is known, the rest of the address book is spread over this time. Most of it turns out to be members by then.
const HINTS_WITHIN: Duration = Duration::from_secs(30);
const FIRST_WAIT: Duration = Duration::from_millis(200);
/// Requests to a join address that are repeated quickly even if the agent has joined: its members may be as new as itself.
const EAGER_TRIES: u32 = 3;
/// Requests to the holder of this node's name, and how long it has to answer each.
const NAME_TRIES: u32 = 3;
const NAME_WAIT: Duration = Duration::from_millis(400);

/// How long after a request an agent that knows no member may have been admitted without knowing it.
pub(crate) const ADMISSION_WAIT: Duration = Duration::from_secs(1);

/// Requests of a joined agent to an address that is no join address. They take about two minutes.
const HINT_TRIES: u32 = 10;
/// Destinations of join requests that are remembered: all join addresses, and some that were asked once.
const ASKED_MAX: usize = ADDRESSES_MAX + 64;

/// Members that a displaced agent names in its answer to a join request.
pub(crate) const ELSEWHERE_MAX: usize = 3;
/// Rate limit for requests to addresses that another agent named.
const FOLLOWED: Rate = Rate { at_once: 12.0, per_s: 1.0 };

#[derive(Debug)]
struct JoinTarget {
    attempts: u32,
    due: Instant,
    answered: bool,
    /// When it was added, as a number that rises.
    order: u64,
    /// For an address that no user gave: the requests that remain once the agent has joined.
    tries_left: Option<u32>,
}

/// Tests whether the node that other members know by this node's name is still alive.
#[derive(Debug)]
struct NameCheck {
    holder: SocketAddr,
    epoch: Epoch,
    tries: u32,
    due: Instant,
}

/// The next step towards joining a cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum JoinStep {
    /// Send a join request to this address.
    Request { to: SocketAddr, attempts: u32 },
    /// Ask the holder of this node's name whether it is alive.
    AskHolder(SocketAddr),
    /// The holder did not answer. This node takes the name in an epoch after that one.
    NameIsFree(Epoch),
    /// The member at this address has admitted the node. Compare tables with it.
    Admitted(SocketAddr, CatalogReadiness),
    /// Members know another node with this name, at this address and in this epoch.
    NameHeld(SocketAddr, Epoch),
    /// The member at this address knows a later epoch of this node. Ask it again in an epoch after that one.
    Remembered(SocketAddr, Epoch),
    /// Announce this node: the first live member is known, and knows nothing of it yet.
    Announce,
    /// The node has joined only to announce its end.
    Leave,
    /// The node wanted to announce its end, but another host has its name.
    End,
}

/// This node's requests to be admitted. Its inputs return the steps that the caller has to take.
pub(crate) struct JoinSchedule {
    targets: BTreeMap<SocketAddr, JoinTarget>,
    targets_added: u64,
    forgotten: ForgottenAddresses,
    check: Option<NameCheck>,
    /// The holder of this node's name did not answer. Join requests say so.
    name_checked: bool,
    joined: bool,
    /// This agent joins only to announce its end.
    only_leaves: bool,
    /// Whether no other live member was known after the last input.
    was_alone: bool,
    /// An agent that was asked but does not reach this node at its advertised address, and the address at
    /// which it sees this node.
    unreached: Option<(SocketAddr, SocketAddr)>,
    /// Destinations of the last requests, each with the other host that answered, if there was one.
    asked: VecDeque<(SocketAddr, Option<IpAddr>)>,
    asked_at: Option<Instant>,
    followed: Bucket,
    heal_at: Instant,
    rng: SmallRng,
}

impl JoinSchedule {
    pub(crate) fn new(seed: u64, now: Instant) -> Self {
        Self {
            targets: BTreeMap::new(),
            targets_added: 0,
            forgotten: ForgottenAddresses::default(),
            check: None,
            name_checked: false,
            joined: false,
            only_leaves: false,
            was_alone: true,
            unreached: None,
            asked: VecDeque::new(),
            asked_at: None,
            followed: Bucket::new(FOLLOWED, now),
            heal_at: now,
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    /// Whether this agent takes part, or has taken part, in a cluster with other members.
    pub(crate) fn is_joined(&self) -> bool {
        self.joined
    }

    pub(crate) const fn was_alone(&self) -> bool {
        self.was_alone
    }

    pub(crate) fn set_joined(&mut self) {
        self.joined = true;
    }

    /// This node is in the cluster already, and so are all nodes at its join addresses.
    pub(crate) fn set_settled(&mut self) {
        self.joined = true;
        self.was_alone = false;
        for target in self.targets.values_mut() {
            target.answered = true;
        }
    }

    /// Notes that a request is sent to `addr`.
    pub(crate) fn note_asked(&mut self, addr: SocketAddr, now: Instant) {
        self.asked_at = Some(now);
        if self.has_asked(addr) {
            return;
        }
        if self.asked.len() >= ASKED_MAX {
            self.asked.pop_front();
        }
        self.asked.push_back((addr, None));
    }

    /// Whether the first admission may be moments away, or may have happened already.
    pub(crate) fn expects_admission(&self, now: Instant) -> bool {
        let has_just_asked = self.asked_at.is_some_and(|at| now.since(at) < ADMISSION_WAIT);
        !self.joined && (has_just_asked || self.targets.values().any(|t| !t.answered && t.attempts == 0))
    }

    fn has_asked(&self, addr: SocketAddr) -> bool {
        self.asked.iter().any(|(asked, _)| *asked == addr)
    }

    /// The address that was asked to admit this node, for an answer from `from` with `token`.
    pub(crate) fn asked_for(
        &mut self,
        from: SocketAddr,
        token: Option<Digest>,
        proofs: &Proofs,
    ) -> Option<SocketAddr> {
        if self.has_asked(from) {
            return Some(from);
        }
        let token = token?;
        let (asked, answered_by) =
            self.asked.iter_mut().find(|(addr, _)| proofs.join_token(*addr) == token.0)?;
        if answered_by.replace(from.ip()) != Some(from.ip()) {
            tracing::info!(
                target: "shoal::core::agent",
                %asked, %from, "a join request was answered from another address than the one asked"
            );
        }
        Some(*asked)
    }

    pub(crate) const fn only_to_leave(&mut self) {
        self.only_leaves = true;
    }

    pub(crate) const fn unreached_by(&self) -> Option<(SocketAddr, SocketAddr)> {
        self.unreached
    }

    pub(crate) fn request(&self, identity: &Identity, own: &MemberUpdate) -> JoinRequest {
        let MemberUpdate { epoch, incarnation, addr, .. } = *own;
        JoinRequest {
            name: identity.name.clone(),
            id: identity.id,
            epoch,
            incarnation,
            addr,
            name_checked: self.name_checked,
        }
    }

    pub(crate) fn handle_reply(
        &mut self,
        asked: SocketAddr,
        reply: JoinReply,
        readiness: CatalogReadiness,
        now: Instant,
    ) -> JoinStep {
        self.unreached = None;
        match reply {
            JoinReply::Welcome { .. } => {
                self.name_checked = false;
                JoinStep::Admitted(asked, readiness)
            }
            JoinReply::NameHeld { .. } if self.only_leaves => JoinStep::End,
            JoinReply::NameHeld { holder, epoch } => {
                if self.check.is_none() && !self.name_checked {
                    self.check = Some(NameCheck { holder, epoch, tries: 0, due: now });
                }
                JoinStep::NameHeld(holder, epoch)
            }
            JoinReply::Remembered { epoch } => JoinStep::Remembered(asked, epoch),
        }
    }

    /// The agent that was asked receives this agent's requests from the address `seen`, but has not reached
    /// it at its advertised address. Behind address translation this is normal for a moment.
    pub(crate) const fn handle_unreached(&mut self, asked: SocketAddr, seen: SocketAddr) {
        self.unreached = Some((asked, seen));
    }

    /// The agent that was asked names members that can admit the node at `own`.
    pub(crate) fn handle_elsewhere(
        &mut self,
        members: &[SocketAddr],
        own: SocketAddr,
        peers: &Peers,
        now: Instant,
    ) -> Vec<JoinStep> {
        let unknown =
            members.iter().take(ELSEWHERE_MAX).filter(|addr| !peers.is_live_at(**addr) && **addr != own);
        // A single answer must not make this agent send to many addresses repeatedly.
        let followed = unknown.filter(|_| self.followed.take(FOLLOWED, now));
        followed.map(|to| JoinStep::Request { to: *to, attempts: 1 }).collect()
    }

    /// Call this after each input of the agent.
    pub(crate) fn handle_members(&mut self, is_alone: bool) -> impl Iterator<Item = JoinStep> + use<> {
        let was_alone = std::mem::replace(&mut self.was_alone, is_alone);
        if was_alone && !is_alone {
            for target in self.targets.values_mut().filter(|target| target.attempts == 0) {
                let within = if target.tries_left.is_some() { HINTS_WITHIN } else { ADMISSION_WAIT };
                target.due += within.mul_f64(self.rng.random());
            }
        }
        let steps = [was_alone.then_some(JoinStep::Announce), self.only_leaves.then_some(JoinStep::Leave)];
        steps.into_iter().flatten().filter(move |_| !is_alone)
    }

    pub(crate) fn handle_timeout(&mut self, config: &Config, peers: &Peers, now: Instant) -> Vec<JoinStep> {
        if self.next_deadline().is_none_or(|(at, _)| at > now) {
            return Vec::new();
        }
        let lost = || healing::failed_by_recency(peers, now);
        self.steps(config, lost, &|addr| peers.is_live_at(*addr), peers.live().len(), now)
    }

    /// Logs why an address has not admitted this agent after several requests, if the reason is known.
    pub(crate) fn explain_retry(&self, asked: SocketAddr, attempts: u32, advertised: SocketAddr) {
        if let Some((by, seen)) = self.unreached.filter(|(by, _)| *by == asked && attempts.is_power_of_two())
        {
            tracing::warn!(
                target: "shoal::core::agent",
                %by,
                %seen,
                %advertised,
                "join requests arrive there, but this agent cannot be reached at the address that it advertises; set \
                 --advertise to one at which other hosts reach it"
            );
        }
    }

    /// Join addresses, and those from the address book that are still asked regularly.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.targets.keys().copied()
    }

    /// The addresses that a user gave.
    pub(crate) fn given(&self) -> impl Iterator<Item = SocketAddr> {
        self.targets.iter().filter(|(_, target)| target.tries_left.is_none()).map(|(addr, _)| *addr)
    }

    /// Addresses of forgotten members, the last forgotten first.
    pub(crate) fn forgotten(&self) -> impl Iterator<Item = SocketAddr> {
        self.forgotten.iter().rev()
    }

    pub(crate) fn has_answered(&self, addr: SocketAddr) -> bool {
        self.targets.get(&addr).is_some_and(|target| target.answered)
    }

    /// Join addresses that were asked and did not answer.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = SocketAddr> {
        self.targets.iter().filter(|(_, t)| !t.answered && t.attempts > 0).map(|(addr, _)| *addr)
    }

    pub(crate) fn next_deadline(&self) -> Option<(Instant, AgentTimer)> {
        let tries = self.targets.values().filter(|t| !t.answered).map(|t| t.due).min();
        let check = self.check.as_ref().map(|c| (c.due, AgentTimer::NameCheck));
        earliest(&[tries.map(|at| (at, AgentTimer::Join)), check, Some((self.heal_at, AgentTimer::Heal))])
    }

    /// Adds a join address. If there are too many, it replaces a hint, or else the oldest one.
    pub(crate) fn add(&mut self, addr: SocketAddr, now: Instant) {
        if self.targets.len() >= ADDRESSES_MAX && !self.targets.contains_key(&addr) {
            let least = self.targets.iter().min_by_key(|(_, t)| (t.tries_left.is_none(), t.order));
            let least = *least.expect("the table is full").0;
            self.targets.remove(&least);
            self.forgotten.add(least);
        }
        self.targets_added += 1;
        let order = self.targets_added;
        self.targets
            .insert(addr, JoinTarget { attempts: 0, due: now, answered: false, order, tries_left: None });
    }

    /// Adds an address at which a member may be, to be asked at `due`.
    pub(crate) fn add_hint(&mut self, addr: SocketAddr, due: Instant) {
        if !self.targets.contains_key(&addr) {
            self.add(addr, due);
            self.targets.entry(addr).and_modify(|target| target.tries_left = Some(HINT_TRIES));
        }
    }

    /// Stops asking `addr`, unless a user gave it.
    pub(crate) fn remove_hint(&mut self, addr: SocketAddr) {
        self.targets.retain(|at, target| *at != addr || target.tries_left.is_none());
        self.forgotten.remove(addr);
    }

    /// Keeps the address of a failed member that was forgotten. It is still tried from time to time, because
    /// a partition may last longer than failed members are remembered.
    pub(crate) fn remember(&mut self, addr: SocketAddr) {
        if !self.targets.contains_key(&addr) {
            self.forgotten.add(addr);
        }
    }

    /// Continues after a time without requests, so that nothing counts as late.
    pub(crate) fn resume(&mut self, now: Instant) {
        self.heal_at = self.heal_at.max(now);
        for target in self.targets.values_mut() {
            target.due = target.due.max(now);
        }
    }

    /// The address has answered, or it is this node's own.
    pub(crate) fn settled(&mut self, addr: SocketAddr) {
        if let Some(t) = self.targets.get_mut(&addr) {
            t.answered = true;
        }
    }

    /// Sends another request to `addr` at once.
    pub(crate) fn again(&mut self, addr: SocketAddr, now: Instant) {
        if let Some(t) = self.targets.get_mut(&addr) {
            t.due = now;
            t.answered = false;
        }
    }

    /// The holder of this node's name answered and lost the contest. Members may not know that yet.
    pub(crate) fn name_settled(&mut self, now: Instant) {
        if self.joined {
            self.check = None;
        } else if let Some(check) = &mut self.check {
            (check.tries, check.due) = (NAME_TRIES, now);
        }
    }

    /// Returns the steps that are due. `lost` returns the addresses of failed members, the last to fail first.
    /// `reached` tells whether a live member is at an address. `live` counts the other live members.
    fn steps(
        &mut self,
        config: &Config,
        lost: impl FnOnce() -> Vec<SocketAddr>,
        reached: &impl Fn(&SocketAddr) -> bool,
        live: usize,
        now: Instant,
    ) -> Vec<JoinStep> {
        let mut steps = Vec::new();
        self.check_name(&mut steps, now);
        let mut due: Vec<_> = self.targets.iter_mut().filter(|(_, t)| !t.answered && t.due <= now).collect();
        let is_batched = !self.joined && due.len() > BATCH;
        if is_batched {
            due.shuffle(&mut self.rng);
            due.sort_by_key(|(_, t)| t.attempts);
        }
        for (addr, t) in due {
            if is_batched && steps.len() >= BATCH {
                t.due = now + BATCH_GAP;
                continue;
            }
            t.attempts += 1;
            let wait = FIRST_WAIT * (1 << t.attempts.min(6));
            let is_eager = !self.joined || (t.tries_left.is_none() && t.attempts <= EAGER_TRIES);
            let wait =
                if is_eager { wait.min(config.heal_interval) } else { wait.max(config.heal_interval * 4) };
            t.due = now + wait.mul_f64(self.rng.random_range(0.8..1.2));
            if self.joined && reached(addr) {
                t.answered = true;
            } else {
                steps.push(JoinStep::Request { to: *addr, attempts: t.attempts });
                t.tries_left =
                    t.tries_left.map(|left| left.saturating_sub(u32::from(self.joined && live > 0)));
            }
        }
        // The member table takes over, so a member that leaves is not asked again.
        self.targets
            .retain(|addr, t| !(self.joined && t.answered && t.tries_left.is_some() && reached(addr)));
        let spent = self.targets.iter().filter(|(_, t)| t.tries_left == Some(0));
        spent.for_each(|(addr, _)| self.forgotten.add(*addr));
        self.targets.retain(|_, t| t.tries_left != Some(0));
        if self.heal_at <= now {
            self.heal_at = now + config.heal_interval.mul_f64(self.rng.random_range(0.8..1.2));
            let mut candidates = lost();
            candidates.retain(|a| !reached(a));
            let failed = candidates.len();
            let answered = self.targets.iter().filter(|(_, t)| t.answered).map(|(a, _)| *a);
            candidates.extend(answered.chain(self.forgotten.iter()).filter(|a| !reached(a)));
            let picks = healing::pick(&candidates, failed, live, &mut self.rng);
            steps.extend(picks.into_iter().map(|to| JoinStep::Request { to, attempts: 0 }));
        }
        steps
    }

    fn check_name(&mut self, steps: &mut Vec<JoinStep>, now: Instant) {
        let Some(check) = &mut self.check else { return };
        if check.due > now {
            return;
        }
        if check.tries < NAME_TRIES {
            check.tries += 1;
            check.due = now + NAME_WAIT;
            steps.push(JoinStep::AskHolder(check.holder));
            return;
        }
        steps.push(JoinStep::NameIsFree(check.epoch));
        self.check = None;
        self.name_checked = true;
        for t in self.targets.values_mut().filter(|t| !t.answered) {
            t.due = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(n: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, 1], n))
    }

    fn asked(join: &mut JoinSchedule, reached: u16, now: Instant) -> Vec<SocketAddr> {
        let reached = |a: &SocketAddr| *a == addr(reached);
        let steps = join.steps(&Config::default(), Vec::new, &reached, 1, now);
        let to = steps.into_iter().filter_map(|step| match step {
            JoinStep::Request { to, .. } => Some(to),
            _ => None,
        });
        to.collect()
    }

    #[test]
    fn keeps_trying_addresses_of_forgotten_members_without_a_live_one() {
        let mut join = JoinSchedule::new(1, Instant::START);
        join.set_joined();
        join.remember(addr(2));
        join.remember(addr(3));
        let mut tried = std::collections::BTreeSet::new();
        for round in 0..50 {
            let now = Instant::START + Duration::from_secs(10 * round);
            tried.extend(asked(&mut join, 3, now));
        }
        assert_eq!(tried.into_iter().collect::<Vec<_>>(), [addr(2)]);
        let later = Instant::START + Duration::from_secs(10_000);
        assert_eq!(asked(&mut join, 3, later), [addr(2)]);
    }

    #[test]
    fn keeps_the_last_256_join_addresses() {
        let mut join = JoinSchedule::new(1, Instant::START);
        (0..1_000).for_each(|n| join.add(addr(n), Instant::START));
        assert!(join.addresses().eq((744..1_000).map(addr)));
    }

    #[test]
    fn full_address_book_leaves_room_for_join_addresses_and_is_soon_asked_rarely() {
        let mut join = JoinSchedule::new(1, Instant::START);
        join.add(addr(1), Instant::START);
        (1_000..1_256).for_each(|n| join.add_hint(addr(n), Instant::START));
        join.add(addr(2), Instant::START);
        join.set_joined();
        let mut round = |n: u64| asked(&mut join, 0, Instant::START + Duration::from_secs(20 * n));
        let first = round(0);
        assert!(first.contains(&addr(1)) && first.contains(&addr(2)) && first.len() >= ADDRESSES_MAX);
        let later = (1..=12).map(round).last().expect("twelve rounds");
        assert!(later.starts_with(&[addr(1), addr(2)]) && later.len() == 3, "{later:?}");
    }
}
