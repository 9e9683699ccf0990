//! Keeps each [remote drain](crate::model::remote_drains), and each end, in the tables of two live members.
//!
//! An agent merges every such entry that it sees into its ledger. The disappearance of an entry means nothing. If fewer than two
//! live members show what the ledger has, the agent publishes a copy. It withdraws that once two with lower keys show the same.
//!
//! The two lowest keys publish at once, and the others wait a second longer for each doubling of their rank. Random delays would
//! pick arbitrary carriers, and many more of them in a large cluster. Ranks still make progress if the first members are frozen.
//!
//! After a switch of keys, a host cannot tell whether it has returned to its cluster or moved to another of the same name. So it
//! *brings* only the drains of itself, and publishes none of them. It obeys them until it has its new peers' catalog, which has them
//! too if they still apply. Only in the rollout of a key file does a host keep its whole ledger.

use super::context::Cx;
use super::deadline::AgentTimer;
use super::event::Event;
use super::registry::LocalRegistry;
use super::replica::OwnTable;
use super::replica::catalog::Catalog;
use crate::model::remote_drains::{DrainId, DrainLedger, DrainState};
use crate::model::{Instant, LocalError, NodeKey, entry_kind};
use crate::wire::codec;
use crate::wire::remote_drain;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const CARRIERS: usize = 2;
const DELAY_PER_DOUBLING: Duration = Duration::from_secs(1);
/// An agent that starts, or meets its first peer, takes this long to see who carries its drains.
const START_DELAY: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct DrainCarrier {
    ledger: DrainLedger,
    /// The entries in other members' tables, which bound their number.
    copies: BTreeSet<(DrainId, NodeKey)>,
    /// Drains whose state or carriers have changed since the last review.
    changed: BTreeSet<DrainId>,
    /// Since when too few members show each of these.
    lacking: BTreeMap<DrainId, Instant>,
    review_at: Option<Instant>,
    /// Whether no other member was live at the last review.
    is_alone: bool,
    /// What this agent has issued, and no other member has republished yet.
    unshared: BTreeSet<DrainId>,
    /// The drains that this host has brought, and that no peer has shown since.
    brought: BTreeSet<DrainId>,
}

impl DrainCarrier {
    pub(crate) const fn ledger(&self) -> &DrainLedger {
        &self.ledger
    }

    pub(crate) const fn unshared(&self) -> &BTreeSet<DrainId> {
        &self.unshared
    }

    /// Adds what an earlier run knew. The saved catalog can have more than the ledger, because the two are separate files.
    pub(crate) fn restore(&mut self, saved: &DrainLedger, catalog: &Catalog, cx: &Cx) {
        saved.states().for_each(|(id, state)| self.merge(id, state));
        self.brought.extend(saved.active().map(|(id, _)| id).filter(|id| saved.is_brought(*id)));
        for (owner, table) in catalog.owners() {
            let entries = table.entries().filter(|entry| entry.kind() == entry_kind::REMOTE_DRAIN);
            for id in entries.filter_map(|entry| remote_drain::id_of(&entry.key())) {
                self.handle_entry(owner, id, catalog, cx);
            }
        }
        self.lacking.extend(self.changed.iter().map(|id| (*id, cx.now + START_DELAY)));
    }

    /// Call this once the agent has its peers' whole catalog.
    pub(crate) fn forget_brought(&mut self, cx: &mut Cx) {
        for id in std::mem::take(&mut self.brought) {
            self.ledger.forget(id);
            self.changed.insert(id);
            // Readers follow the ledger when such an entry changes.
            cx.out.emit(Event::EntryChanged(cx.own.key(), remote_drain::key(id)));
        }
    }

    /// Begins or ends a drain for this host's operator.
    pub(crate) fn issue(
        &mut self,
        id: DrainId,
        state: &DrainState,
        registry: &LocalRegistry,
        table: &mut OwnTable<'_>,
        cx: &mut Cx,
    ) -> Result<(), LocalError> {
        if self.ledger.get(id).is_some_and(|known| known >= *state) {
            return Ok(());
        }
        let body = codec::encode(state).into();
        registry.try_put_entry("the remote drain", remote_drain::key(id), Some(body), table, cx)?;
        self.unshared.insert(id);
        self.merge(id, state.clone());
        Ok(())
    }

    fn merge(&mut self, id: DrainId, state: DrainState) {
        self.changed.insert(id);
        if self.brought.remove(&id) {
            self.ledger.forget(id);
        }
        if let Some(dropped) = self.ledger.merge(id, state) {
            self.changed.insert(dropped);
            self.unshared.remove(&dropped);
        }
    }

    pub(crate) fn handle_entry(&mut self, owner: NodeKey, id: DrainId, catalog: &Catalog, cx: &Cx) {
        if owner == cx.own.key() {
            return;
        }
        let Some(state) = shown(owner, id, catalog) else {
            self.copies.remove(&(id, owner));
            self.changed.insert(id);
            return;
        };
        if self.ledger.get(id).is_none_or(|known| known <= state) {
            self.unshared.remove(&id);
        }
        self.copies.insert((id, owner));
        self.merge(id, state);
    }

    /// A member may have failed or returned. That also changes this agent's rank.
    pub(crate) fn handle_member(&mut self, member: NodeKey, now: Instant) {
        self.changed.extend(self.copies.iter().filter(|(_, owner)| *owner == member).map(|(id, _)| *id));
        if self.is_alone || !self.lacking.is_empty() {
            self.review_at = Some(now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<(Instant, AgentTimer)> {
        Some((self.review_at?, AgentTimer::RemoteDrain))
    }

    /// Publishes and withdraws this agent's copies, and passes a changed ledger to the registry.
    pub(crate) fn review(&mut self, registry: &mut LocalRegistry, table: &mut OwnTable<'_>, cx: &mut Cx) {
        if self.changed.is_empty() && self.review_at.is_none_or(|at| at > cx.now) {
            return;
        }
        registry.follow_drains(&self.ledger, table, cx);
        for id in std::mem::take(&mut self.changed) {
            self.review_copy(id, registry, table, cx);
        }
        let live = table.members().peers().live();
        let (delay, is_alone) = (delay(live.partition_point(|key| *key < cx.own.key())), live.is_empty());
        if std::mem::replace(&mut self.is_alone, is_alone) && !is_alone {
            self.lacking.values_mut().for_each(|since| *since = cx.now + START_DELAY);
        }
        self.review_at = None;
        self.lacking.retain(|id, since| match self.ledger.get(*id) {
            None => false,
            Some(_) if self.brought.contains(id) => false,
            // Otherwise every host would publish all ends while it waits for a cold start.
            Some(DrainState::Ended(_)) if is_alone => true,
            Some(_) if *since + delay > cx.now => {
                self.review_at = self.review_at.into_iter().chain([*since + delay]).min();
                true
            }
            Some(state) => {
                registry.put_entry(remote_drain::key(*id), Some(codec::encode(&state).into()), table, cx);
                false
            }
        });
    }

    fn review_copy(&mut self, id: DrainId, registry: &LocalRegistry, table: &mut OwnTable<'_>, cx: &mut Cx) {
        let (own, state) = (cx.own.key(), self.ledger.get(id));
        let live = table.members().peers().live();
        let owners = self.copies.range((id, NodeKey(0))..=(id, NodeKey(u64::MAX))).map(|(_, owner)| *owner);
        let last_needed = owners
            .filter(|owner| live.binary_search(owner).is_ok() && shown(*owner, id, table.catalog()) == state)
            .nth(CARRIERS - 1);
        let copy = shown(own, id, table.catalog());
        if copy.is_none() && last_needed.is_none() {
            self.lacking.entry(id).or_insert(cx.now);
            return;
        }
        self.lacking.remove(&id);
        let wanted = if last_needed.is_some_and(|key| key < own) { None } else { state };
        if copy.is_some() && copy != wanted {
            registry.put_entry(
                remote_drain::key(id),
                wanted.map(|state| codec::encode(&state).into()),
                table,
                cx,
            );
        }
    }
}

fn shown(owner: NodeKey, id: DrainId, catalog: &Catalog) -> Option<DrainState> {
    remote_drain::decode(catalog.bytes(owner, &remote_drain::key(id))?)
}

/// How long a member waits that has `rank` live members with lower keys. The logarithm is linear between powers of two.
fn delay(rank: usize) -> Duration {
    let rank = u32::try_from(rank).unwrap_or(u32::MAX).max(1);
    let power = 1 << rank.ilog2();
    DELAY_PER_DOUBLING * rank.ilog2() + DELAY_PER_DOUBLING * (rank - power) / power
}
