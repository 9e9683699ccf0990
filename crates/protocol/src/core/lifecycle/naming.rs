//! This node's name: new epochs when others remember a later one, and contests with another node of the same
//! name.
//!
//! Two live nodes with the same name send each other claims. Both compare the same two claims in the same
//! order, so both reach the same verdict. The node that the other members associate with the name wins.
//! Member tables keep the latest epoch of a name, so this is the node with the later epoch; the other one
//! claims not to have joined. Between equal claims the node that has had the name for longer wins. A node that has only just
//! taken the name can be [on probation](super::tenure).
//!
//! A loser that was a member under its name is *displaced*. It continues to serve its host: it accepts and keeps
//! registrations, runs checks, and answers reads from a table that it compares with a member's every two seconds. It
//! takes no part in the cluster: it answers no probes and spreads nothing about its own name. It asks the holder of the
//! name whether it is alive, and takes the name back when the holder has left or failed.

use super::tenure::{NameRival, Tenure};
use super::{Lifecycle, LowerParts, Phase};
use crate::core::context::Cx;
use crate::core::deadline::AgentTimer;
use crate::core::event::Event;
use crate::core::members::MemberList;
use crate::model::{Generation, Instant, Version};
use crate::wire::Frame;
use crate::wire::frame::{Epoch, Head, NameClaim, Restarting, Row};
use crate::wire::readiness::CatalogReadiness;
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

/// Time between two comparisons with a member, and between two requests to the holder.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);
/// Requests to a holder that members report as left or failed, before this node takes the name back.
const LAST_ASKS: u32 = 3;
/// Time between these requests.
const LAST_ASK_WAIT: Duration = Duration::from_millis(400);

/// Whether other nodes use this node's name, and which one keeps it.
#[derive(Debug)]
pub(super) struct Naming {
    /// The generation in which this process took the name. A displaced node has the highest one, and so wins no tie.
    started: Generation,
    pub(super) tenure: Tenure,
    /// The current contest.
    contest: Option<Contest>,
    claimed_at: Option<Instant>,
    /// The epoch of the last node that lost against this one before it had joined.
    beaten: Option<Epoch>,
    /// Whether this run has known another live member, so that this node was a member under its name.
    was_member: bool,
    /// The node that holds this node's name while this one is displaced.
    holder: Option<NameHolder>,
}

#[derive(Debug, Clone, Copy)]
struct Contest {
    began: Instant,
    /// Whether this node claims to have joined.
    joined: bool,
    /// Since when it claims to have had the name.
    since: Generation,
    /// The latest known epoch of the rival.
    against: Option<Epoch>,
}

/// The node that holds this node's name.
#[derive(Debug, Clone, Copy)]
struct NameHolder {
    addr: SocketAddr,
    /// Its latest known epoch.
    epoch: Epoch,
    /// When the holder or a member last reported that it is alive.
    seen_at: Instant,
    /// When it displaced this node, if it did so by restarting.
    returned_at: Option<Instant>,
    /// Set when members report that the holder has left or failed: the number of requests sent to it since.
    gone: Option<u32>,
    /// When to send the next request.
    due: Instant,
    /// The member that tables were last compared with. The next one is another, because it may have failed.
    compared: Option<SocketAddr>,
}

impl Naming {
    pub(super) fn new(started: Generation) -> Self {
        Self {
            started,
            tenure: Tenure::default(),
            contest: None,
            claimed_at: None,
            beaten: None,
            was_member: false,
            holder: None,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<(Instant, AgentTimer)> {
        self.holder.map(|holder| (holder.due, AgentTimer::HolderOfTheName))
    }

    /// Notes whether this node knows another live member.
    pub(super) fn note_company(&mut self, has_company: bool, cx: &Cx) {
        if has_company && !std::mem::replace(&mut self.was_member, true) {
            self.tenure.note_first_member(cx);
        }
    }

    /// While there is a contest, reports about this node's name may be about another node.
    fn contest(&self, now: Instant) -> Option<Contest> {
        self.contest.filter(|contest| now.since(contest.began) < CLAIM_STANDS)
    }

    /// Starts a contest, unless one is under way, and fixes what this node claims during it. `is_member` means that
    /// members know the rival.
    pub(super) fn begin_contest(&mut self, rival: NameRival, is_member: bool, members: &MemberList, cx: &Cx) {
        let against = self.contest(cx.now).and_then(|contest| contest.against);
        // A rival that has restarted knows no earlier claim.
        if against < Some(rival.epoch) && self.tenure.yields_to(rival, members.epoch(), cx.now) {
            self.contest =
                Some(Contest { began: cx.now, joined: false, since: cx.own.generation(), against });
        } else if !is_member && against.is_some_and(|known| known.generation() < rival.epoch.generation()) {
            self.contest = None;
        }
        let is_replaced = is_member && rival.epoch > members.epoch();
        self.current_contest(is_replaced, members, cx).against = against.max(Some(rival.epoch));
    }

    /// Starts one if necessary. `is_replaced` means that members associate the name with the other node.
    fn current_contest(&mut self, is_replaced: bool, members: &MemberList, cx: &Cx) -> &mut Contest {
        let contest = self.contest(cx.now).unwrap_or_else(|| Contest {
            began: cx.now,
            joined: !is_replaced && cx.own.is_running() && !members.peers().live().is_empty(),
            since: self.tenure.last_run.unwrap_or(self.started),
            against: None,
        });
        self.contest.insert(contest)
    }

    fn claim(&mut self, members: &MemberList, cx: &Cx) -> NameClaim {
        let Contest { joined, since, .. } = *self.current_contest(false, members, cx);
        NameClaim {
            name: cx.own.identity().name.clone(),
            epoch: members.epoch(),
            started: since,
            addr: cx.own.addr(),
            joined,
        }
    }

    /// The claim, if one was sent a moment ago. It is repeated to a node that asks for an address proof.
    pub(super) fn recent_claim(&mut self, members: &MemberList, cx: &Cx) -> Option<NameClaim> {
        self.claimed_at.is_some_and(|at| cx.now.since(at) < CLAIM_FRESH).then(|| self.claim(members, cx))
    }

    pub(super) fn send_claim(&mut self, to: SocketAddr, members: &MemberList, cx: &mut Cx) {
        self.claimed_at = Some(cx.now);
        let claim = self.claim(members, cx);
        cx.out.send(to, &[Frame::NameClaim(claim)]);
    }

    /// Sends the claim to a rival, unless one was sent just now.
    fn answer_rival(&mut self, addr: SocketAddr, members: &MemberList, cx: &mut Cx) {
        let is_recent = self.claimed_at.is_some_and(|at| cx.now.since(at) < CLAIM_INTERVAL);
        if !is_recent && addr != cx.own.addr() {
            self.send_claim(addr, members, cx);
        }
    }

    /// The holder of the name is alive, as reported by itself or by a member.
    fn note_holder(&mut self, addr: SocketAddr, epoch: Epoch, cx: &mut Cx) {
        let Some(holder) = &mut self.holder else { return };
        if holder.addr != addr {
            cx.out.emit(Event::MemberChanged(cx.own.key()));
        }
        *holder = NameHolder { addr, epoch: holder.epoch.max(epoch), seen_at: cx.now, gone: None, ..*holder };
    }
}

impl Lifecycle {
    /// The address of the node that holds this node's name, while this one is displaced.
    pub(crate) fn name_holder(&self) -> Option<SocketAddr> {
        self.naming.holder.map(|holder| holder.addr)
    }

    // ---- new epochs

    /// Starts an epoch after `epoch`, which other members remember for this node. Does nothing if the current
    /// epoch is later, `epoch` is implausible, or new epochs are over their rate limit.
    pub(crate) fn renew_after(&mut self, epoch: Epoch, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if !cx.own.is_running() || !lower.members.may_renew_after(epoch, cx.now) {
            return;
        }
        // The epoch after the last one of a generation belongs to the next generation, and so does the table then.
        if epoch.next().generation() <= cx.own.generation() {
            lower.members.change_epoch(epoch.next(), cx.now);
        } else {
            let first = begin_generation_after(epoch, lower, cx);
            lower.members.change_epoch(first, cx.now);
            lower.own_table().announce_head(cx);
        }
        // Whoever said so needs the news most.
        cx.sender = None;
    }

    /// A member says that this epoch of this node is marked failed.
    pub(crate) fn handle_down_notice(&mut self, epoch: Epoch, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if epoch == lower.members.epoch() {
            lower.members.handle_own_failure(cx.now);
        } else {
            self.renew_after(epoch, lower, cx);
        }
    }

    /// If other members have a table of this node that this run did not write, starts an epoch after it.
    pub(crate) fn handle_own_head(&mut self, head: &Head, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        // The table may belong to another node with this name. Two nodes that keep starting later epochs than
        // each other would never stop.
        if self.naming.contest(cx.now).is_some() {
            return;
        }
        let catalog = lower.replica.catalog();
        let version = catalog.owner(cx.own.key()).map_or(Version(0), |own| own.complete_to());
        let is_ahead = (head.generation, head.version) > (cx.own.generation(), version);
        if is_ahead && head.generation <= catalog.generation_max {
            self.renew_after(Epoch((head.generation.0 << 16) | 0xffff), lower, cx);
        }
    }

    // ---- contests

    /// A member says that an agent with this node's name may be restarting.
    pub(crate) fn handle_namesake(&mut self, notice: Restarting, cx: &Cx) {
        self.naming.tenure.handle_notice(notice, cx);
    }

    /// Members report that the node at `addr` uses this node's name in `epoch`.
    pub(crate) fn handle_rival(
        &mut self,
        addr: SocketAddr,
        epoch: Epoch,
        lower: &mut LowerParts<'_>,
        cx: &mut Cx,
    ) {
        self.naming.begin_contest(NameRival::reported(addr, epoch), true, lower.members, cx);
        self.naming.answer_rival(addr, lower.members, cx);
        // A member had admitted it after all.
        if self.naming.beaten == Some(epoch) {
            self.renew_after(epoch, lower, cx);
        }
    }

    pub(crate) fn handle_claim(&mut self, theirs: &NameClaim, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        if theirs.name.key() != cx.own.key() || theirs.addr == cx.own.addr() {
            return;
        }
        lower.transport.note_name_taken(theirs.addr, &theirs.name, cx.now);
        let rival = NameRival { addr: theirs.addr, epoch: theirs.epoch, since: theirs.started };
        self.naming.begin_contest(rival, theirs.joined, lower.members, cx);
        let ours = self.naming.claim(lower.members, cx);
        let rank = |claim: &NameClaim| (!claim.joined, claim.started, claim.addr);
        if rank(theirs) < rank(&ours) {
            // The claim may be a recording. This node gives up its name only if the sender proves that it is
            // at that address now.
            if lower.transport.is_proven(theirs.addr, cx) {
                self.lose_name(theirs, lower.members, cx);
            }
            return;
        }
        self.join.name_settled(cx.now);
        self.naming.tenure.defeated = Some(theirs.addr);
        if cx.own.is_displaced() {
            return self.take_name_back(theirs.epoch, lower, cx);
        }
        self.naming.answer_rival(theirs.addr, lower.members, cx);
        if ours.joined && !theirs.joined {
            // Members know nothing of the other node. To them a later generation would be a restart of this one.
            self.naming.beaten = Some(theirs.epoch);
        } else if theirs.epoch > lower.members.epoch() {
            // Members may associate the name with the other node. A later epoch of this node corrects that.
            self.renew_after(theirs.epoch, lower, cx);
        }
    }

    /// Gives up the name to the other node. An agent that was never a member under this name was started by
    /// mistake, so it stops. An agent that was a member is displaced.
    fn lose_name(&mut self, theirs: &NameClaim, members: &mut MemberList, cx: &mut Cx) {
        let (addr, epoch, now) = (theirs.addr, theirs.epoch, cx.now);
        if cx.own.is_displaced() {
            return self.naming.note_holder(addr, epoch, cx);
        }
        let name = cx.own.identity().name.clone();
        tracing::error!(target: "shoal::core::agent", %name, holder = %addr, "another live node has this name");
        if !self.naming.was_member {
            cx.own.set_phase(Phase::Stopped);
            return cx.out.emit(Event::NameTaken { name, holder: addr });
        }
        cx.own.set_phase(Phase::Displaced);
        self.naming.tenure = Tenure::default();
        self.naming.started = Generation::MAX;
        let returned_at = (epoch > members.epoch()).then_some(now);
        self.naming.holder =
            Some(NameHolder { addr, epoch, seen_at: now, returned_at, gone: None, due: now, compared: None });
        members.withdraw(now);
        cx.dissemination.clear();
        cx.dissemination.mute(Some(cx.own.key()));
        cx.out.emit(Event::MemberChanged(cx.own.key()));
    }

    // ---- while displaced

    /// Takes a member's row about this node's name if another node holds the name. Returns whether it did.
    pub(crate) fn takes_row(&mut self, row: &Row, cx: &mut Cx) -> bool {
        let Some(holder) = self.naming.holder.filter(|_| row.key == cx.own.key()) else { return false };
        match row.member {
            Some(it) if it.state.is_live() && it.addr != cx.own.addr() => {
                if holder.gone.is_none() || it.epoch > holder.epoch {
                    self.naming.note_holder(it.addr, it.epoch, cx);
                }
            }
            Some(it) if !it.state.is_live() && it.epoch >= holder.epoch && holder.gone.is_none() => {
                self.naming.holder =
                    Some(NameHolder { epoch: it.epoch, gone: Some(0), due: cx.now, ..holder });
            }
            Some(_) | None => {}
        }
        true
    }

    /// Asks the holder whether it is alive, and compares tables with a member.
    pub(super) fn run_displaced(&mut self, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let Some(holder) = self.naming.holder.filter(|holder| holder.due <= cx.now) else { return };
        let is_silent =
            cx.now.since(holder.seen_at) >= cx.config.isolation_timeout(lower.members.live_count());
        if is_silent || holder.gone.is_some_and(|asks| asks >= LAST_ASKS) {
            let grace = cx.config.restart_grace;
            self.naming.tenure.note_absent_holder(grace, cx.now);
            // A host that keeps crashing would otherwise displace its replacement at every start.
            if holder.returned_at.is_some_and(|at| holder.seen_at.since(at) < grace) {
                self.naming.tenure.defeated = Some(holder.addr);
            }
            return self.take_name_back(holder.epoch, lower, cx);
        }
        let wait = match holder.gone {
            Some(_) => LAST_ASK_WAIT,
            None => FOLLOW_INTERVAL.mul_f64(cx.rng.random_range(0.8..1.2)),
        };
        let gone = holder.gone.map(|asks| asks + 1);
        let mut compared = holder.compared;
        if gone.is_none() {
            let contacts = self.contacts(2, lower.members, cx);
            compared = contacts.iter().copied().find(|peer| holder.compared != Some(*peer)).or(compared);
            if let Some(peer) = compared {
                // No member admits a displaced agent, so none says how ready it is.
                lower.replica.compare_with(peer, self.bootstrap.if_searching(CatalogReadiness::Presumed));
            }
        }
        self.naming.holder = Some(NameHolder { gone, due: cx.now + wait, compared, ..holder });
        self.naming.send_claim(holder.addr, lower.members, cx);
    }

    /// Takes the name back: it is free, or this node has the better claim.
    fn take_name_back(&mut self, epoch: Epoch, lower: &mut LowerParts<'_>, cx: &mut Cx) {
        let Some(holder) = self.naming.holder.take() else { return };
        tracing::info!(
            target: "shoal::core::agent",
            name = %cx.own.identity().name, holder = %holder.addr, "the node that had this name is gone"
        );
        cx.own.set_phase(Phase::Running);
        cx.sender = None;
        // The next claim describes the situation at that time.
        self.naming.contest = None;
        self.resume_joining(cx.now);
        cx.dissemination.mute(None);
        let epoch = begin_generation_after(epoch.max(holder.epoch), lower, cx);
        self.naming.started = epoch.generation();
        lower.members.resume(epoch, cx);
        cx.out.emit(Event::MemberChanged(cx.own.key()));
        lower.own_table().announce(cx);
        self.ask_contacts(lower, cx);
    }
}

/// Starts a generation after both the current one and that of `epoch`, and returns its first epoch. The
/// caller has to pass that epoch to membership.
///
/// Two nodes with the same name may do this after the same epoch. If both wrote the same generation, others
/// would mix their tables. So each adds a random step. It is at least 2, because a restart may add 1.
fn begin_generation_after(epoch: Epoch, lower: &mut LowerParts<'_>, cx: &mut Cx) -> Epoch {
    let latest = epoch.generation().max(cx.own.generation());
    let step = cx.rng.random_range(2..=GENERATION_STEP_MAX);
    let generation = Generation((latest.0 + step).min(Generation::MAX.0));
    cx.own.set_generation(generation);
    lower.own_table().follow_generation(cx);
    cx.out.emit(Event::GenerationRaised(generation));
    Epoch::first_of(generation)
}
