//! Measures the waits that do not end with the awaited event.
//!
//! A latency that is sampled only on success looks best when nothing arrives. So each write gives one sample
//! for each agent that ran when it was made, however the wait ends:
//!
//! | the wait ends because | sample |
//! |---|---|
//! | the agent shows the write, or a later version of the entry | the time until then |
//! | the owner deletes an entry that the agent has never shown | the time until then |
//! | the process of the agent or of the owner ends | the time until then |
//! | the run is over | missing, which counts as infinite |

use super::catalog::{Arrival, UnseenWrite};
use super::{DepartureKind, NodeState, Oracle, OwnerIx};
use crate::HostId;
use crate::model::Instant;

impl Oracle {
    /// An operation of `owner` has reached the agent in `column`.
    pub(super) fn record_arrival(&mut self, owner: OwnerIx, column: usize, arrival: &Arrival, now: Instant) {
        if let Some(written) = arrival.written
            && self.is_measured(owner, column, written)
        {
            self.metrics.propagation.add(now.since(written));
        }
        for write in &arrival.superseded {
            self.end_wait(owner, column, write, Some(now));
        }
    }

    /// The process on `host` ends. It waits for no write any longer, and nobody waits for its writes.
    pub(super) fn end_waits_of(&mut self, host: HostId, now: Instant) {
        let own = self.observers[host.index()].0;
        for (owner, write) in self.catalog.unseen_by(host.index()) {
            self.end_wait(owner, host.index(), &write, Some(now));
        }
        if self.owners[own.0].holder == Some(host) {
            for (column, write) in self.catalog.unseen_of(own) {
                self.end_wait(own, column, &write, Some(now));
            }
            self.end_silence(own, now);
        }
    }

    /// Writes after `end` are not measured.
    pub(crate) const fn ignore_writes_after(&mut self, end: Instant) {
        self.writes_until = Some(end);
    }

    /// Do all agents show the expected entries?
    pub(crate) const fn entries_agree(&self) -> bool {
        self.catalog.wrong() == 0
    }

    /// Counts the writes that agents still lack as missing. Call it once, when the run is over.
    pub(crate) fn count_missing_writes(&mut self) {
        for owner in (0..self.owners.len()).map(OwnerIx) {
            for (column, write) in self.catalog.unseen_of(owner) {
                self.end_wait(owner, column, &write, None);
            }
        }
    }

    /// Records how long the nodes that are still silenced have been so.
    pub(crate) fn end_silences(&mut self, now: Instant) {
        (0..self.owners.len()).for_each(|owner| self.end_silence(OwnerIx(owner), now));
    }

    /// Records how long `owner` was silenced, if some agent has not marked it failed.
    pub(super) fn end_silence(&mut self, owner: OwnerIx, now: Instant) {
        let Some(number) = self.owners[owner.0].departure else { return };
        let departure = &mut self.metrics.departures[number];
        if departure.kind == DepartureKind::Silenced && departure.full().is_none() {
            departure.known_after.abandon_after(now.since(departure.at));
        }
    }

    fn is_measured(&self, owner: OwnerIx, column: usize, written: Instant) -> bool {
        let (own, started) = self.observers[column];
        owner != own
            && matches!(self.owners[owner.0].state, NodeState::Live(_))
            && started <= written
            && self.members.is_counted(column)
            && self.writes_until.is_none_or(|end| written <= end)
    }

    fn end_wait(&mut self, owner: OwnerIx, column: usize, write: &UnseenWrite, at: Option<Instant>) {
        let o = &self.owners[owner.0];
        // The waits for the writes of an earlier process ended with that process.
        let is_current = o.holder.is_some_and(|holder| self.observers[holder.index()].1 <= write.written);
        // The versions of a contested or forced name have no order that all agents must follow.
        if !is_current || o.contested || o.forced || !self.is_measured(owner, column, write.written) {
            return;
        }
        match write.deleted.or(at) {
            Some(at) => self.metrics.propagation.add(at.since(write.written)),
            None => self.metrics.propagation.add_missing(1),
        }
    }
}
