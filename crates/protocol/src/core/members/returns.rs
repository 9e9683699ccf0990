//! Ties the return of a member to its table.
//!
//! "Alive" is one small rumour, and overtakes the drains and deregistrations that the member wrote while nobody heard it.
//! So a member marks each return in its own table ([`crate::wire::return_mark`]). Until this agent's copy is settled up to
//! that mark, readers see the member as they did just before: failed, left or silent, with the same open ports.
//!
//! After a failure readers wait without a time limit, unless the member's release writes no marks. After mere silence they
//! wait for a limited time, because a member does not mark its refutations under heavy loss.
//!
//! The report of an open port overtakes the table in the same way, if the member's agent has died behind a partition. So a
//! port that readers have seen as closed opens only when this agent has as much of the table as the reporter.
//!
//! This concerns only readers. Probes, gossip and repair use the actual state of the member.

use crate::core::replica::catalog::Catalog;
use crate::model::{
    EntryKey, Generation, Instant, Member, MemberStatus, NodeKey, OpenPorts, Silence, Version,
};
use crate::wire::frame::{Epoch, RowTable};
use crate::wire::record;
use crate::wire::return_mark::ReturnMark;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long readers wait for a mark that may never be written. A pull needs much less, even if it has to be repeated.
const UNMARKED_WAIT: Duration = Duration::from_secs(1);

/// How far a member is out of use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Gone,
    Silent,
    Present,
}

impl Presence {
    fn of(member: &Member) -> Self {
        if !member.status.is_live() && !member.held {
            Self::Gone
        } else if member.silence.is_some() && !member.held {
            Self::Silent
        } else {
            Self::Present
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AbsencePhase {
    Away,
    /// The member is still away, and further open ports wait for its table.
    WithholdsPorts,
    /// The member is back, and its table has to reach this mark. With a time, that is not certain to happen.
    AwaitsTable(ReturnMark, Option<Instant>),
    /// The table is here, but the member is held because it flaps. Its open ports count until the hold is over.
    Held,
}

impl AbsencePhase {
    const fn is_away(self) -> bool {
        matches!(self, Self::Away | Self::WithholdsPorts)
    }
}

/// What readers last saw of a member that was out of use.
#[derive(Debug)]
struct Absence {
    phase: AbsencePhase,
    presence: Presence,
    since: Instant,
    /// How far the table was complete at a peer that has the member as live. A displaced agent takes a peer's word for that,
    /// without a new epoch.
    vouched: (Generation, Version),
    generation: Generation,
    status: MemberStatus,
    silence: Option<Silence>,
    open_ports: Option<Arc<OpenPorts>>,
}

/// What the agent's other parts know about a member that may have come back.
pub(super) struct ReturnFacts<'a> {
    /// Its present epoch and incarnation.
    pub(super) current: ReturnMark,
    /// It has yet to refute a report, which this agent no longer believes.
    pub(super) is_reported: bool,
    /// The network loses so much that members do not mark refutations.
    pub(super) is_lossy: bool,
    /// A member that has checked its ports has more of its table than this agent.
    pub(super) is_behind_reports: bool,
    pub(super) catalog: &'a Catalog,
}

/// What the caller has to do after a review.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReturnStep {
    /// Pull the member's table, unless rumours bring it. Without a mark, only the member knows that it has everything.
    Pull { from_member: bool },
    /// Readers see the member as it is.
    Show,
}

/// The members that readers see as out of use. There is at most one entry for each member.
#[derive(Debug, Default)]
pub(super) struct Returns {
    absences: BTreeMap<NodeKey, Absence>,
    /// Members that readers have not seen as absent, and whose tables lack their last return. They are only pulled.
    outdated: BTreeSet<NodeKey>,
    deadlines: BTreeSet<(Instant, NodeKey)>,
    /// The members that the present input may have changed.
    changed: BTreeSet<NodeKey>,
}

impl Returns {
    /// What readers see of a member whose state is `actual`.
    pub(super) fn shown(&self, actual: Member) -> Member {
        let Some(absence) = self.absences.get(&actual.key) else { return actual };
        if absence.presence >= Presence::of(&actual) && absence.phase != AbsencePhase::WithholdsPorts {
            return actual;
        }
        let &Absence { generation, status, silence, .. } = absence;
        let open_ports = absence.open_ports.clone();
        match (absence.phase, absence.presence) {
            (AbsencePhase::Held, _) if actual.held => Member { open_ports, ..actual },
            (AbsencePhase::Held, _) => actual,
            (_, Presence::Gone) => Member {
                generation,
                status,
                silence,
                open_ports,
                held: false,
                flapping: false,
                restarting: false,
                ..actual
            },
            _ => Member { silence, ..actual },
        }
    }

    /// Whether readers have seen the member as failed or left, and it has not come back since.
    pub(super) fn is_gone(&self, key: NodeKey) -> bool {
        let absence = self.absences.get(&key);
        absence.is_some_and(|absence| absence.presence == Presence::Gone && absence.phase.is_away())
    }

    pub(super) fn awaits_table(&self, key: NodeKey) -> bool {
        self.outdated.contains(&key)
            || self.absences.get(&key).is_some_and(|absence| {
                matches!(absence.phase, AbsencePhase::AwaitsTable(..) | AbsencePhase::WithholdsPorts)
            })
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// The member or its table has changed.
    pub(super) fn note_changed(&mut self, key: NodeKey) {
        self.changed.insert(key);
    }

    /// A peer has the member as live, with this table.
    pub(super) fn note_vouched(&mut self, key: NodeKey, table: &RowTable) {
        if self.is_gone(key) {
            self.absences
                .entry(key)
                .and_modify(|absence| absence.vouched = (table.generation, table.complete_to));
        }
    }

    /// Returns a member that needs a [review](Self::review).
    pub(super) fn take_due(&mut self, now: Instant) -> Option<NodeKey> {
        if self.next().is_some_and(|at| at <= now) {
            return self.deadlines.pop_first().map(|(_, key)| key);
        }
        self.changed.pop_first()
    }

    /// Call this at the end of an input, because readers never see the states in between.
    pub(super) fn review(
        &mut self,
        actual: &Member,
        facts: &ReturnFacts<'_>,
        now: Instant,
    ) -> Option<ReturnStep> {
        let presence = Presence::of(actual);
        if presence == Presence::Present
            && !self.absences.contains_key(&actual.key)
            && lacks_return(actual.key, facts)
        {
            return self.outdated.insert(actual.key).then_some(ReturnStep::Pull { from_member: false });
        }
        self.outdated.remove(&actual.key);
        let Some(absence) = self.absences.get_mut(&actual.key).filter(|absence| absence.presence < presence)
        else {
            return self.review_absence(actual, facts, now);
        };
        let mut step = None;
        if absence.phase.is_away() {
            let (mark, is_certain) = awaited_mark(actual.key, absence.presence, facts);
            // Most brief silences are wrong reports, and the wait must not make much more of them.
            let wait = match absence.presence {
                Presence::Silent => UNMARKED_WAIT.min(now.since(absence.since)),
                Presence::Gone | Presence::Present => UNMARKED_WAIT,
            };
            absence.phase = AbsencePhase::AwaitsTable(mark, (!is_certain).then(|| now + wait));
            step = Some(ReturnStep::Pull { from_member: !is_certain && absence.presence == Presence::Gone });
        }
        if let AbsencePhase::AwaitsTable(mark, until) = absence.phase {
            let has_table = facts
                .catalog
                .owner(actual.key)
                .is_some_and(|table| table.is_as_new_as(mark, absence.vouched));
            if !has_table && until.is_none_or(|until| now < until) {
                self.deadlines.extend(until.map(|until| (until, actual.key)));
                return step;
            }
            absence.phase = AbsencePhase::Held;
            step = Some(ReturnStep::Show);
        }
        if !actual.held {
            self.remember(actual, now);
        }
        step
    }

    /// The member is no more present than readers have seen it.
    fn review_absence(
        &mut self,
        actual: &Member,
        facts: &ReturnFacts<'_>,
        now: Instant,
    ) -> Option<ReturnStep> {
        let failed = self.absences.get_mut(&actual.key).filter(|absence| absence.presence == Presence::Gone);
        let was_withholding =
            failed.as_ref().is_some_and(|absence| absence.phase == AbsencePhase::WithholdsPorts);
        if let (Some(absence), Some(open), true) = (failed, &actual.open_ports, facts.is_behind_reports) {
            let mut kept = OpenPorts::clone(open);
            kept.retain(|port, _| absence.open_ports.as_ref().is_some_and(|shown| shown.contains_key(port)));
            if kept.len() < open.len() {
                absence.open_ports = (!kept.is_empty()).then(|| Arc::new(kept));
                absence.phase = AbsencePhase::WithholdsPorts;
                return (!was_withholding).then_some(ReturnStep::Pull { from_member: false });
            }
        }
        self.remember(actual, now);
        was_withholding.then_some(ReturnStep::Show)
    }

    /// Readers see the member like this.
    pub(super) fn remember(&mut self, member: &Member, now: Instant) {
        let presence = Presence::of(member);
        if presence == Presence::Present {
            return self.forget(member.key);
        }
        let &Member { generation, status, silence, .. } = member;
        let open_ports = member.open_ports.clone();
        let absence = Absence {
            phase: AbsencePhase::Away,
            presence,
            since: self.absences.get(&member.key).map_or(now, |absence| absence.since),
            vouched: Default::default(),
            generation,
            status,
            silence,
            open_ports,
        };
        self.absences.insert(member.key, absence);
    }

    pub(super) fn forget(&mut self, key: NodeKey) {
        self.absences.remove(&key);
        self.outdated.remove(&key);
    }
}

/// Whether the table is older than the member's last return. A first copy can come from a peer that still waits for it.
fn lacks_return(key: NodeKey, facts: &ReturnFacts<'_>) -> bool {
    let mark = (facts.current.0, 0);
    let Some(table) = facts.catalog.owner(key) else { return false };
    if mark.0 == Epoch::first_of(mark.0.generation()) {
        return table.generation() < mark.0.generation();
    }
    !table.is_as_new_as(mark, Default::default()) && awaited_mark(key, Presence::Gone, facts) == (mark, true)
}

/// The mark that ends an absence, and whether the member is certain to have written it. The start of a generation counts
/// as a mark, in all releases.
fn awaited_mark(key: NodeKey, before: Presence, facts: &ReturnFacts<'_>) -> (ReturnMark, bool) {
    let (epoch, incarnation) = facts.current;
    let first = Epoch::first_of(epoch.generation());
    let record = facts.catalog.packed(key, &EntryKey::Node);
    // The record of an earlier generation may come from another release.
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
