//! Ties the return of a member to its table.
//!
//! "Alive" is one small rumour, and overtakes the drains and deregistrations that the member wrote while nobody heard it.
//! So a member marks each return in its own table ([`crate::wire::return_mark`]). Until this agent's copy is settled up to
//! that mark, readers see the member as they did just before: failed, left or silent.
//!
//! After a failure readers wait without a time limit, unless the member's record does not promise marks. After mere silence they
//! wait for a limited time, because a member does not mark its refutations under heavy loss.
//!
//! A member that is live again in the epoch of its verdict has not said so itself. A restarted or displaced agent has then only
//! heard it from a peer, and either can be out of date. The member settles that by sending its table. A notice that makes it begin
//! a new epoch would do too, but would pass a doubtful verdict on.
//!
//! This concerns only readers. Probes, gossip and repair use the actual state of the member.

use super::evidence::Availability;
use crate::core::context::Cx;
use crate::core::replica::catalog::Catalog;
use crate::core::saved::SavedMember;
use crate::model::{EntryKey, Generation, Instant, NodeKey};
use crate::wire::frame::{Epoch, Liveness, MemberUpdate};
use crate::wire::record;
use crate::wire::return_mark::ReturnMark;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long readers wait for a mark that may never be written. A pull needs much less, even if it has to be repeated.
const UNMARKED_WAIT: Duration = Duration::from_secs(1);
/// Probe intervals without a suspicion after which a peer's word is enough. This agent may be in another segment than the member.
const HEARSAY_INTERVALS: u32 = 15;

/// How far a member is out of use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Gone,
    Silent,
    Present,
}

impl Presence {
    const fn of(availability: Availability) -> Self {
        match availability {
            Availability::Left | Availability::Replaced | Availability::Failed => Self::Gone,
            Availability::HostSilent | Availability::AgentSilent => Self::Silent,
            Availability::Quarantined | Availability::Restarting | Availability::Responsive => Self::Present,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AbsencePhase {
    Away,
    /// Only a peer says that the member is back. The member is asked again at this time.
    AwaitsOwner(Instant),
    /// The member is back, and its table has to reach this mark. With a time, that is not certain to happen.
    AwaitsTable(ReturnMark, Option<Instant>),
}

/// What readers last saw of a member that was out of use.
#[derive(Debug)]
struct Absence {
    phase: AbsencePhase,
    shown: Availability,
    generation: Generation,
    since: Instant,
    /// The epoch in which it failed or left, and how long ago that was at a given time.
    verdict: Option<(Epoch, Duration, Instant)>,
}

/// What the agent's other parts know about a member that may have come back.
pub(crate) struct ReturnFacts<'a> {
    pub(crate) known: MemberUpdate,
    /// Without regard to its table.
    pub(crate) availability: Availability,
    pub(crate) in_state_for: Duration,
    /// It has yet to refute a report, which this agent no longer believes.
    pub(crate) is_reported: bool,
    /// The network loses so much that members do not mark refutations.
    pub(crate) is_lossy: bool,
    pub(crate) catalog: &'a Catalog,
}

/// What the caller has to do after a review.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReturnStep {
    /// Pull the member's table, unless rumours bring it. Without a mark, only the member knows that it has everything.
    Pull { from_member: bool },
    /// Readers see the member as it is.
    Show,
}

/// The members that readers see as out of use. There is at most one entry for each member.
#[derive(Debug, Default)]
pub(crate) struct Returns {
    absences: BTreeMap<NodeKey, Absence>,
    /// Members that readers have not seen as absent, and whose tables lack their last return. They are only pulled.
    outdated: BTreeSet<NodeKey>,
    deadlines: BTreeSet<(Instant, NodeKey)>,
}

impl Returns {
    /// What readers see of a member that is out of use.
    pub(crate) fn shown(&self, key: NodeKey) -> Option<Availability> {
        self.absences.get(&key).map(|absence| absence.shown)
    }

    /// The generation in which readers see the member as failed or left.
    pub(crate) fn gone_in(&self, key: NodeKey) -> Option<Generation> {
        self.absences.get(&key).filter(|absence| !absence.shown.is_live()).map(|absence| absence.generation)
    }

    /// Whether readers have seen the member as failed or left, and it has not come back since.
    pub(crate) fn is_gone(&self, key: NodeKey) -> bool {
        self.absences
            .get(&key)
            .is_some_and(|absence| !absence.shown.is_live() && absence.phase == AbsencePhase::Away)
    }

    /// The age of the verdict that readers have seen on the member's present epoch.
    pub(crate) fn verdict_age(&self, known: &MemberUpdate, now: Instant) -> Option<Duration> {
        let (epoch, age, at) = self.absences.get(&known.key)?.verdict?;
        (epoch == known.epoch).then(|| age + now.since(at))
    }

    pub(crate) fn awaits_table(&self, key: NodeKey) -> bool {
        self.outdated.contains(&key)
            || self.absences.get(&key).is_some_and(|absence| absence.phase != AbsencePhase::Away)
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Returns a member that needs a [review](Self::review).
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<NodeKey> {
        self.next().filter(|at| *at <= now)?;
        self.deadlines.pop_first().map(|(_, key)| key)
    }

    /// The member itself has sent its table.
    pub(crate) fn note_answer(&mut self, key: NodeKey) {
        self.absences.entry(key).and_modify(|absence| absence.verdict = None);
    }

    pub(crate) fn review(&mut self, facts: &ReturnFacts<'_>, cx: &Cx) -> Option<ReturnStep> {
        let (key, now) = (facts.known.key, cx.now);
        let presence = Presence::of(facts.availability);
        if presence == Presence::Present && !self.absences.contains_key(&key) && lacks_return(key, facts) {
            return self.outdated.insert(key).then_some(ReturnStep::Pull { from_member: false });
        }
        self.outdated.remove(&key);
        let is_unchallenged = facts.known.state == Liveness::Alive
            && facts.in_state_for >= cx.config.probe_interval * HEARSAY_INTERVALS;
        let is_hearsay = facts.known.state.is_live() && self.verdict_age(&facts.known, now).is_some();
        let Some(absence) =
            self.absences.get_mut(&key).filter(|absence| Presence::of(absence.shown) < presence)
        else {
            self.remember(facts, now);
            return None;
        };
        if is_hearsay && !is_unchallenged {
            if matches!(absence.phase, AbsencePhase::AwaitsOwner(at) if now < at) {
                return None;
            }
            absence.phase = AbsencePhase::AwaitsOwner(now + UNMARKED_WAIT);
            self.deadlines.insert((now + UNMARKED_WAIT, key));
            return Some(ReturnStep::Pull { from_member: true });
        }
        let mut step = None;
        let (mark, until) = if let AbsencePhase::AwaitsTable(mark, until) = absence.phase {
            (mark, until)
        } else {
            let before = Presence::of(absence.shown);
            let (mark, is_certain) = awaited_mark(key, before, facts);
            // Most brief silences are wrong reports, and the wait must not make much more of them.
            let wait = match before {
                Presence::Silent => UNMARKED_WAIT.min(now.since(absence.since)),
                Presence::Gone | Presence::Present => UNMARKED_WAIT,
            };
            step = Some(ReturnStep::Pull { from_member: !is_certain && before == Presence::Gone });
            (mark, (!is_certain).then(|| now + wait))
        };
        let has_table = facts.catalog.owner(key).is_some_and(|table| table.is_as_new_as(mark));
        if !has_table && until.is_none_or(|until| now < until) {
            absence.phase = AbsencePhase::AwaitsTable(mark, until);
            self.deadlines.extend(until.map(|until| (until, key)));
            return step;
        }
        self.remember(facts, now);
        Some(ReturnStep::Show)
    }

    fn remember(&mut self, facts: &ReturnFacts<'_>, now: Instant) {
        let MemberUpdate { key, epoch, state, .. } = facts.known;
        let verdict = (!state.is_live()).then_some((epoch, facts.in_state_for, now));
        let since = self.absences.get(&key).map_or(now, |absence| absence.since);
        let (shown, generation) = (facts.availability, epoch.generation());
        self.put(key, Absence { phase: AbsencePhase::Away, shown, generation, since, verdict });
    }

    /// Readers have seen the member from the saved catalog so far.
    pub(crate) fn take_over(&mut self, saved: &SavedMember, shown: Availability, now: Instant) {
        let verdict = saved.status.is_gone().then_some((saved.epoch, saved.absent_for(), now));
        self.put(
            saved.key,
            Absence { phase: AbsencePhase::Away, shown, generation: saved.generation, since: now, verdict },
        );
    }

    fn put(&mut self, key: NodeKey, absence: Absence) {
        if Presence::of(absence.shown) == Presence::Present {
            self.forget(key);
        } else {
            self.absences.insert(key, absence);
        }
    }

    pub(crate) fn forget(&mut self, key: NodeKey) {
        self.absences.remove(&key);
        self.outdated.remove(&key);
    }
}

/// Whether the table is older than the member's last return. A first copy can come from a peer that still waits for it.
fn lacks_return(key: NodeKey, facts: &ReturnFacts<'_>) -> bool {
    let mark = (facts.known.epoch, 0);
    let Some(table) = facts.catalog.owner(key) else { return false };
    if mark.0 == Epoch::first_of(mark.0.generation()) {
        return table.generation() < mark.0.generation();
    }
    !table.is_as_new_as(mark) && awaited_mark(key, Presence::Gone, facts) == (mark, true)
}

/// The mark that ends an absence, and whether the member is certain to have written it. The start of a generation counts
/// as a mark, for every member.
fn awaited_mark(key: NodeKey, before: Presence, facts: &ReturnFacts<'_>) -> (ReturnMark, bool) {
    let MemberUpdate { epoch, incarnation, .. } = facts.known;
    let first = Epoch::first_of(epoch.generation());
    let record = facts.catalog.packed(key, &EntryKey::Node);
    // The record of an earlier generation says nothing about this run.
    let record = record.filter(|(generation, ..)| *generation >= epoch.generation());
    let writes_marks =
        record.and_then(|(.., entry)| record::unpack_node(entry)).map(|node| node.marks_returns());
    match (before, writes_marks) {
        (Presence::Gone, Some(writes_marks)) => ((epoch, 0), writes_marks || epoch == first),
        (_, Some(true)) if !facts.is_lossy => {
            ((epoch, incarnation.saturating_add(facts.is_reported.into())), false)
        }
        _ => ((first, 0), true),
    }
}
