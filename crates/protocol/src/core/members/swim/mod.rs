//! SWIM membership: probes members and decides which of them are alive, suspect or failed.
//!
//! [`adapter`] connects it to the library foca, which no other module names. Foca runs the random probe cycle, orders
//! updates by incarnation, and gives this node a new identity after others have marked it failed. Shoal
//! implements the rest: timers, suspicion timeouts, dissemination, joining, addresses, and the verification
//! of `Down` updates that other members report.
//!
//! `Swim` sends nothing itself. [`Swim::poll`] returns what is to be sent or spread, and
//! the [member list](super) puts it into the outbox.
//!
//! Follows Das, Gupta, Motivala: "SWIM" (DSN 2002).
//!
//! # Design
//!
//! `docs/internals/protocol.md` specifies messages and timing (sections 9 to 13). This is why they are as they are.
//!
//! **Identities are 16 bytes**: a hash of the node's name and an *epoch* (the generation in the upper 48
//! bits, renewals within it in the lower 16). Foca compares identities with all members at every datagram, so
//! addresses stay in a table of Shoal's own.
//!
//! **Shoal spreads membership updates itself.** Foca's update queue has no bound, and each datagram costs a
//! pass over all of it. Its codec hook hands every update to Shoal and writes nothing. The updates then
//! travel in the same rounds as catalog records, within a budget of their own.
//!
//! **Shoal keeps the timers** in one ordered queue. Foca would end the epoch of a member that has refuted a
//! suspicion, so a suspicion timer reaches it only while that suspicion stands. When a timeout is handled
//! late, the deadlines of probes move by that delay, each by its own age at most: what the agent started to wait
//! for afterwards is not late. After a pause of the process, suspicions are extended too.
//!
//! **Shoal probes alongside foca** ([`probing`]): it repeats pings, and two of three probes go to the next
//! member on a ring. The first probe that meets a crashed member then starts after 1.5 intervals at most, while the
//! member's predecessor lives.
//!
//! **Accusations name the accuser**, and each member times a suspicion itself. A single accuser may be slow
//! or cut off, so the timeout is long at first and shrinks with each independent accuser, as in Lifeguard.
//! With enough of them it is `suspicion_min`, at any cluster size. In a cluster of three or more, one accuser
//! alone never fails a member.
//!
//! **Witnesses confirm quickly.** The first accusation makes a few members ping the suspect at once.
//! Rendezvous hashing chooses them, so all members agree on who they are. Enough accusers are there half a
//! second after the first one.
//!
//! **An isolated agent suspends its verdicts.** Without any datagram for two probe intervals it cannot tell
//! whether the others failed or its own network did. When it receives again, each suspect still has half of
//! `suspicion_min`, since its refutation may wait in the socket.
//!
//! **A `Down` from another member is evidence, not a verdict** ([`second_hand`]), because foca's `Down` is
//! final. The agent suspects the member and probes it itself. An agent that receives Alive for an epoch that
//! it has marked failed notifies that member, which then starts a new epoch. The same notice heals
//! partitions.
//!
//! **Failures at the same time are reported together.** A verdict waits up to half a probe interval for other
//! suspects with two accusers. During a storm of suspicions, accusations travel packed and mostly alongside
//! probes, so they do not add to the overload that may have caused them.
//!
//! **`left` is a state of its own**, next to failed. A leaving node sends a record to several members until
//! enough have confirmed it, and accepts nothing afterwards, so it cannot rejoin by accident.
//!
//! **No message may cause an endless exchange.** New epochs ([`renewal`]) and claims for a name are limited
//! in rate. The simulator ends every run in which a host sends too many datagrams in one second.
//!
//! **A generation is `max(saved + 1, Unix time in ms)`.** If peers remember a later epoch they say so, and
//! the node continues after that one. A clock that was once ahead therefore does no lasting harm.

mod accuse;
mod adapter;
mod addresses;
mod adopt;
mod isolation;
mod output;
mod peers;
mod probing;
mod renewal;
mod second_hand;
mod sender_addrs;
mod suspicion;
#[cfg(test)]
mod tests;

pub use adapter::stock::{StockFoca, StockId};
pub(crate) use output::{Counters, SwimOutput};
use peers::UpdateOrder;
pub(crate) use peers::{Peer, Peers, rank_for};

use crate::core::config::Config;
use crate::core::deadline::{AgentTimer, earliest};
use crate::model::{Generation, Incarnation, Instant, NodeKey};
use crate::wire::frame::{Epoch, Liveness, MemberUpdate, SwimFrame};
use adapter::identity::{self, FocaId};
use adapter::runtime::FocaRuntime;
use adapter::{FocaInstance, FocaMember, FocaTimer, liveness, to_foca};
use isolation::Isolation;
use probing::{LocalHealth, Probing};
use renewal::Renewals;
use sender_addrs::SenderAddrs;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use suspicion::Suspicions;

/// Buffer size for the largest message that is exchanged with foca inside the process. It holds no member
/// updates.
const INTERNAL_BYTES_MAX: usize = 256;
/// Minimum time between two notices to one member that it is marked failed.
const NOTICE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member is kept at least. Its table has to arrive first, because the generation that keeps a reaped member
/// from coming back is that of its table.
const REAP_WAIT_MIN: Duration = Duration::from_secs(10);
/// The watchdog acts after this many probe intervals without a scheduled probe.
const WATCHDOG_INTERVALS: u32 = probing::CYCLE_INTERVALS + 1;
/// With up to this many other live members, an agent can afford to look at all of them at once.
pub(crate) const SMALL_CLUSTER_OTHERS: usize = 16;

pub(crate) struct Swim {
    foca: FocaInstance,
    updates: Receiver<FocaMember>,
    runtime: FocaRuntime,
    peers: Peers,
    config: Config,
    id: FocaId,
    incarnation: Incarnation,
    /// Epochs of higher generations are ignored.
    pub(crate) generation_max: Generation,
    /// This agent's lag, while it is [short of CPU time](crate::core::pace).
    pub(crate) starved_lag: Option<Duration>,
    addr: SocketAddr,
    probing: Probing,
    suspicions: Suspicions,
    isolation: Isolation,
    sender_addrs: SenderAddrs,
    renewals: Renewals,
    /// While set, this agent accepts other members' updates about who is alive, and sends no probes.
    following: bool,
    watchdog_at: Instant,
    output: VecDeque<SwimOutput>,
    counters: Counters,
}

impl Swim {
    pub(crate) fn new(
        key: NodeKey,
        epoch: Epoch,
        addr: SocketAddr,
        config: Config,
        seed: u64,
        now: Instant,
    ) -> Self {
        let (sender, updates) = channel();
        let id = FocaId { key, epoch };
        let foca = adapter::new_foca(id, &config, seed, sender);
        let watchdog_at = now + config.probe_interval * WATCHDOG_INTERVALS;
        Self {
            foca,
            updates,
            generation_max: Generation::MAX,
            runtime: FocaRuntime::new(LocalHealth::new(config.health_max()), now),
            peers: Peers::default(),
            config,
            id,
            incarnation: 0,
            addr,
            probing: Probing::default(),
            suspicions: Suspicions::default(),
            isolation: Isolation::new(now),
            sender_addrs: SenderAddrs::default(),
            renewals: Renewals::new(now),
            starved_lag: None,
            following: false,
            watchdog_at,
            output: VecDeque::new(),
            counters: Counters::default(),
        }
    }

    // ---- getters

    pub(crate) fn epoch(&self) -> Epoch {
        self.id.epoch
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn counters(&self) -> Counters {
        let health = self.runtime.health;
        Counters {
            probes_failed: health.failed_probes,
            nacks_missed: health.missed_nacks,
            health_score: health.score(),
            ..self.probing.counters(self.counters)
        }
    }

    /// This node's own entry, as it is announced to other members.
    pub(crate) fn own_update(&self) -> MemberUpdate {
        MemberUpdate {
            key: self.id.key,
            epoch: self.id.epoch,
            incarnation: self.incarnation,
            state: Liveness::Alive,
            addr: self.addr,
        }
    }

    pub(crate) fn poll(&mut self) -> Option<SwimOutput> {
        self.output.pop_front()
    }

    pub(crate) fn next_deadline(&self) -> Option<(Instant, AgentTimer)> {
        let watchdog = (!self.peers.live().is_empty()).then_some((self.watchdog_at, AgentTimer::Watchdog));
        earliest(&[self.runtime.timers.next(), self.next_suspicion(), self.probing.next_deadline(), watchdog])
    }

    /// When the next suspicion timeout expires that this agent runs itself.
    pub(crate) fn next_suspicion(&self) -> Option<(Instant, AgentTimer)> {
        let at = self.suspicions.next()?;
        // An isolated agent marks no suspect as failed before the isolation timeout is over.
        let isolated = self.is_isolated(at.max(self.isolation.suspended_at));
        let live = self.peers.live().len() + 1;
        let at =
            if isolated { at.max(self.isolation.last + self.config.isolation_timeout(live)) } else { at };
        Some((at, AgentTimer::Suspicion))
    }

    // ---- inputs

    /// Handles a SWIM frame and the member updates that came in the same datagram.
    pub(crate) fn handle_frame(
        &mut self,
        from: SocketAddr,
        frame: &SwimFrame,
        updates: &[MemberUpdate],
        now: Instant,
    ) {
        let sender_addr = frame.from_addr.unwrap_or(from);
        let by = Some(frame.from);
        if !self.is_plausible(frame.from_epoch) {
            self.counters.members_refused += 1;
            return;
        }
        if frame.from == self.id.key {
            if frame.from_epoch != self.id.epoch && sender_addr != self.addr {
                self.output.push_back(SwimOutput::Rival(sender_addr, frame.from_epoch));
            }
            return;
        }
        if !self.has_room_for(frame.from, now) {
            return;
        }
        let own = self.id.key;
        updates.iter().filter(|u| u.key == own).for_each(|u| self.handle_update(u, true, by, now));
        if frame.to != self.id.key && self.peers.live().is_empty() {
            // Announcing itself would bypass the check of this node's name.
            return self.ask_to_join(sender_addr, now);
        }
        if frame.to != self.id.key || frame.to_epoch != self.id.epoch {
            // The frame is for an earlier epoch of this node, or for a node that had this address before.
            // Reply with this node's current entry.
            self.output.push_back(SwimOutput::Tell(sender_addr, self.own_update()));
            return;
        }
        if self.is_outdated(frame, sender_addr) || self.is_renewed_too_often(frame, sender_addr, now) {
            return;
        }
        self.handle_answer(frame, now);
        self.sender_addrs.insert(frame.from, sender_addr);
        self.move_if_known_elsewhere(frame, sender_addr, now);
        let mut room = [0; INTERNAL_BYTES_MAX];
        let mut rest = room.as_mut_slice();
        identity::put_header(&self.header_of(frame), &mut rest);
        let length = INTERNAL_BYTES_MAX - rest.len();
        // Foca returns an error for a message that it cannot use, such as a late answer or an indirect probe
        // for this node itself. Its state is unchanged then.
        let _ = self.with_foca(now, |foca, runtime| foca.handle_data(&room[..length], runtime));
        if self.peers.get(frame.from).is_some_and(|p| p.state.is_live() && p.epoch == frame.from_epoch) {
            updates.iter().filter(|u| u.key != own).for_each(|u| self.handle_update(u, true, by, now));
            self.note_help(frame, sender_addr, now);
            self.note_ping(frame, now);
        }
    }

    /// Handles member updates that came without a SWIM frame, from the node at `from`.
    pub(crate) fn handle_updates(&mut self, updates: &[MemberUpdate], from: SocketAddr, now: Instant) {
        let by = self.peers.live_at(from);
        updates.iter().for_each(|u| self.handle_update(u, true, by, now));
    }

    /// Handles one update about one member, reported by `by`. `spread` says whether the update is passed on
    /// if it is new.
    pub(crate) fn handle_update(
        &mut self,
        u: &MemberUpdate,
        spread: bool,
        by: Option<NodeKey>,
        now: Instant,
    ) {
        if !self.is_plausible(u.epoch) {
            self.counters.members_refused += 1;
            return;
        }
        if u.key == self.id.key {
            self.handle_own(u, now);
            return;
        }
        match self.peers.compare(u) {
            // While this agent only follows the cluster, members' updates override what it decided when it
            // may have been cut off.
            UpdateOrder::Known | UpdateOrder::Contradicts if self.is_overruled(u) => self.accepted(*u, now),
            UpdateOrder::Known => {}
            UpdateOrder::Contradicts => self.notice(u.key, u.addr, u.epoch, now),
            UpdateOrder::Newer if self.is_refuted_down(u) => self.contradict(u.key, by),
            UpdateOrder::Newer if self.is_second_hand_down(u) => self.handle_reported_down(u, by, now),
            UpdateOrder::Newer => {
                if self.has_room_for(u.key, now) {
                    self.apply(u, spread, now);
                }
            }
        }
    }

    pub(crate) fn is_plausible(&self, epoch: Epoch) -> bool {
        epoch.generation() <= self.generation_max
    }

    /// Handles a notice that another member has marked `epoch` of this node failed.
    pub(crate) fn handle_notice(&mut self, epoch: Epoch, now: Instant) {
        let u = MemberUpdate { epoch, state: Liveness::Down, ..self.own_update() };
        if self.is_plausible(epoch) {
            self.handle_own(&u, now);
        }
    }

    /// Runs all timers that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if let Some(epoch) = self.renewals.deferred.take() {
            self.handle_notice(epoch, now);
        }
        self.run_turn(now);
        while let Some(timer) = self.runtime.timers.pop(now) {
            self.handle_timer(timer, now);
        }
        self.run_suspicions(now);
        self.run_probes(now);
        self.check_watchdog(now);
    }

    /// Moves the deadlines of probes by `late`, a time in which this agent did not run. Suspicions move only after a stall,
    /// because an agent that is always late would otherwise never reach a verdict.
    pub(crate) fn postpone(&mut self, late: Duration, now: Instant) {
        if !self.config.compensates_stalls() {
            return;
        }
        self.runtime.timers.postpone(late, now);
        if self.config.is_stall(late) {
            self.forgive(late, now);
        }
        self.isolation.last = (self.isolation.last + late).min(now);
        self.probing.postpone(late, self.config.nack_after(), now);
        self.watchdog_at = now + self.watch_after();
    }

    // ---- commands

    /// Accepts a joining node as alive. Returns whether it is live in that epoch afterwards; it is not if the
    /// table is full or a newer state is known.
    pub(crate) fn welcome(&mut self, u: &MemberUpdate, now: Instant) -> bool {
        if !self.is_plausible(u.epoch) || !self.has_room_for(u.key, now) {
            return false;
        }
        if self.peers.compare(u) == UpdateOrder::Newer {
            self.apply(u, true, now);
        }
        self.peers.get(u.key).is_some_and(|p| p.state.is_live() && p.epoch == u.epoch)
    }

    /// Begins a new incarnation, so that others stop to take this node for silent or suspect in `incarnation`.
    pub(crate) fn refute(&mut self, incarnation: Incarnation, now: Instant) {
        if incarnation == self.incarnation && !self.peers.live().is_empty() {
            let member = to_foca(&MemberUpdate { state: Liveness::Suspect, ..self.own_update() });
            let _ =
                self.with_foca(now, |foca, runtime| foca.apply_many(std::iter::once(member), true, runtime));
        }
    }

    /// Marks a member as left if it is still in `generation`: it left, or was made to leave.
    pub(crate) fn mark_left(&mut self, key: NodeKey, generation: Generation, now: Instant) {
        let Some(u) = self.peers.as_update(key) else { return };
        if u.epoch.generation() == generation && u.state != Liveness::Left {
            self.apply(&MemberUpdate { state: Liveness::Left, ..u }, true, now);
        }
    }

    /// A member that this agent has just learned of has failed or left `seconds` ago. It is reaped when the others reap
    /// it. Otherwise each new host would keep it for a whole `reap_after` and pass it on, without end.
    pub(crate) fn backdate(&mut self, key: NodeKey, seconds: u32, now: Instant) {
        let Some(peer) = self.peers.backdate(key, seconds) else { return };
        let rest = self.config.reap_after.saturating_sub(peer.earlier()).max(REAP_WAIT_MIN);
        self.runtime.timers.submit(FocaTimer::RemoveDown(FocaId { key, epoch: peer.epoch }), now, rest);
    }

    /// Removes a member that is not live.
    pub(crate) fn forget(&mut self, key: NodeKey, now: Instant) {
        let Some(peer) = self.peers.get(key) else { return };
        if !peer.state.is_live() {
            let id = FocaId { key, epoch: peer.epoch };
            self.handle_timer(FocaTimer::RemoveDown(id), now);
        }
    }

    /// Continues in another epoch.
    pub(crate) fn change_epoch(&mut self, epoch: Epoch, now: Instant) {
        let id = FocaId { epoch, ..self.id };
        if id == self.id {
            return;
        }
        let _ = self.with_foca(now, |foca, runtime| foca.change_identity(id, runtime));
        self.begin_epoch(id, now);
    }

    /// Sets the address at which other members reach this node.
    pub(crate) fn set_addr(&mut self, addr: SocketAddr) {
        let former = std::mem::replace(&mut self.addr, addr);
        self.note_neighbours(self.id.key, &[former, addr]);
    }

    // ---- internals

    /// Whether the table has room for the member. A full table drops the member that failed or left the
    /// longest time ago. It refuses the new member only if all others are live.
    fn has_room_for(&mut self, key: NodeKey, now: Instant) -> bool {
        if self.peers.get(key).is_some() || self.peers.len() < self.config.max_members {
            return true;
        }
        if let Some(gone) = self.peers.longest_gone(now) {
            self.forget(gone, now);
            return true;
        }
        self.counters.members_refused += 1;
        false
    }

    fn handle_own(&mut self, u: &MemberUpdate, now: Instant) {
        if u.epoch == self.id.epoch {
            let relevant = match u.state {
                Liveness::Alive => false,
                Liveness::Suspect => u.incarnation >= self.incarnation,
                Liveness::Down | Liveness::Left => true,
            };
            let ends = matches!(u.state, Liveness::Down | Liveness::Left);
            if relevant && (!ends || (!self.defers_renewal(now) && self.may_renew(now))) {
                self.runtime.health.worse(1);
                let member = to_foca(u);
                let _ = self
                    .with_foca(now, |foca, runtime| foca.apply_many(std::iter::once(member), true, runtime));
            }
            return;
        }
        let elsewhere = u.addr != self.addr && u.state.is_live();
        if elsewhere {
            self.output.push_back(SwimOutput::Rival(u.addr, u.epoch));
        } else if u.epoch > self.id.epoch {
            self.output.push_back(SwimOutput::Remembered(u.epoch));
        }
    }

    fn notice(&mut self, key: NodeKey, addr: SocketAddr, epoch: Epoch, now: Instant) {
        let lately = self.peers.noticed(key).is_some_and(|at| now.since(at) < NOTICE_INTERVAL);
        if lately || self.peers.get(key).is_none() {
            return;
        }
        self.peers.set_noticed(key, now);
        self.output.push_back(SwimOutput::Notice(addr, key, epoch));
    }

    /// Stores the new address of a known member that has moved within one epoch.
    fn move_if_known_elsewhere(&mut self, frame: &SwimFrame, addr: SocketAddr, now: Instant) {
        let Some(mut u) = self.peers.as_update(frame.from) else { return };
        if u.epoch == frame.from_epoch && u.addr != addr && frame.from_addr.is_some() {
            u.addr = addr;
            self.store(&u, now);
        }
    }

    /// Passes a new update to foca and stores it in the member table.
    fn apply(&mut self, u: &MemberUpdate, spread: bool, now: Instant) {
        self.sender_addrs.insert(u.key, u.addr);
        let member = to_foca(u);
        // Foca has no `Left` state, so an update that foca spreads would lose it. The `false` keeps foca from
        // spreading; the code below does it.
        let _ = self.with_foca(now, |foca, runtime| foca.apply_many(std::iter::once(member), false, runtime));
        self.accepted(*u, now);
        if spread {
            self.output.push_back(SwimOutput::News(*u));
        }
    }

    fn with_foca<R>(&mut self, now: Instant, f: impl FnOnce(&mut FocaInstance, &mut FocaRuntime) -> R) -> R {
        self.runtime.now = now;
        self.runtime.isolated = self.is_isolated(now);
        let result = f(&mut self.foca, &mut self.runtime);
        self.absorb(now);
        result
    }

    /// Processes what foca produced during a call: member updates, messages to send, a new identity.
    fn absorb(&mut self, now: Instant) {
        while let Ok(member) = self.updates.try_recv() {
            let id = *member.id();
            if id.key == self.id.key {
                continue;
            }
            let known = self.peers.get(id.key);
            // The member table already has this state; only foca did not know the member.
            if known.is_some_and(|p| {
                (p.epoch, p.incarnation, p.state)
                    == (id.epoch, member.incarnation(), liveness(member.state()))
            }) {
                continue;
            }
            let known = known.map(|p| p.addr);
            let Some(addr) = self.sender_addrs.get(id.key).or(known) else { continue };
            let u = MemberUpdate {
                key: id.key,
                epoch: id.epoch,
                incarnation: member.incarnation(),
                state: liveness(member.state()),
                addr,
            };
            self.accepted(u, now);
            if u.state == Liveness::Suspect && self.config.names_accusers() {
                // Foca suspects a member only after its own probe.
                self.accuse_after_foca_probe(id, u.incarnation, now);
            } else {
                self.output.push_back(SwimOutput::News(u));
            }
        }
        if let Some(target) = self.runtime.unanswered.take() {
            self.confirm_foca_probe(target, now);
        }
        let mut sends = std::mem::take(&mut self.runtime.sends);
        for header in sends.drain(..) {
            self.send(&header, now);
        }
        // Keep the allocation for the next call.
        self.runtime.sends = sends;
        self.sender_addrs.clear();
        if let Some(id) = self.runtime.renewed.take() {
            self.begin_epoch(id, now);
        }
    }

    fn accepted(&mut self, u: MemberUpdate, now: Instant) {
        let before = self.peers.get(u.key).map(|p| (p.epoch, p.state));
        match (before, u.state) {
            (Some((_, Liveness::Alive)) | None, Liveness::Suspect) => self.counters.suspicions_raised += 1,
            (Some((_, Liveness::Suspect)), Liveness::Down) => self.counters.suspicions_confirmed += 1,
            (Some((epoch, Liveness::Suspect)), Liveness::Alive) if epoch == u.epoch => {
                self.counters.suspicions_refuted += 1;
            }
            _ => {}
        }
        self.store(&u, now);
        self.time_suspicion(&u, now);
    }

    /// Starts a new epoch of this node. After a renewal foca waits, without timers, until a member addresses
    /// the new identity. There are members to probe, so the empty update at the end makes foca continue at
    /// once.
    fn begin_epoch(&mut self, id: FocaId, now: Instant) {
        self.id = id;
        self.incarnation = 0;
        self.probing.begin_epoch();
        self.counters.renewals += 1;
        self.output.push_back(SwimOutput::Renewed(id.epoch));
        self.output.push_back(SwimOutput::News(self.own_update()));
        let _ = self.with_foca(now, |foca, runtime| foca.apply_many(std::iter::empty(), false, runtime));
    }
}
