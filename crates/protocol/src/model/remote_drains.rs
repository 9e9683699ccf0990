//! Remote drains: orders that keep a host, or one of its services, in maintenance until an operator ends them.
//!
//! A drain belongs to the cluster. Each has a random ID, and only ever goes from unknown to active to ended. So
//! [`DrainLedger::merge`] gives the same result in any order, and needs no clock. It is a two-phase set (Shapiro et al. 2011,
//! "A comprehensive study of Convergent and Commutative Replicated Data Types", section 3.3.2).
//!
//! Handing a drain over to its target would lose it: the issuer may leave first, and the target may be reinstalled.

use super::{
    CheckId, CheckKind, CheckRecord, CheckStatus, InstanceId, NODE_MAINTENANCE, NodeKey, NodeName,
    PackedCheck, SERVICE_MAINTENANCE_PREFIX, check_field,
};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Active drains at which an agent issues no more.
pub const ISSUED_MAX: usize = 256;
/// Active drains in a ledger, and also ends. The sides of a partition can each reach [`ISSUED_MAX`].
pub const KEPT_MAX: usize = 1_024;
/// The longest reason or author.
pub const TEXT_BYTES_MAX: usize = 256;
/// The name of a check that follows from a remote drain.
pub const CHECK_NAME: &str = "Remote drain";

/// Replaces the author of a drain that a host has brought along. A real author has an `@`.
const BROUGHT_BY: &str = "an operator before this host changed its keys";

/// Identifies a drain in the whole cluster.
pub type DrainId = u64;

/// What an operator has drained.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RemoteDrain {
    /// By the issuer's clock. It comes first, so that a corrected reason wins. It never decides whether a drain applies.
    pub since_unix_ms: u64,
    /// Whichever host has this name.
    pub node: NodeName,
    /// An instance's ID or a service's name. `None` drains the whole host.
    pub service: Option<InstanceId>,
    /// May be empty.
    pub reason: String,
    /// `USER@NODE`.
    pub by: String,
}

impl RemoteDrain {
    /// Whether it names the instance with this ID and service name.
    pub fn names(&self, id: &str, name: &str) -> bool {
        let Some(service) = &self.service else { return false };
        service.as_str() == id || service.as_str().to_lowercase() == name.to_lowercase()
    }
}

/// The end of a drain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DrainEnd {
    /// Exceeds the numbers of all ends that its issuer knew, so a full ledger can drop the oldest.
    pub number: u64,
    /// `USER@NODE`.
    pub by: String,
}

/// What is known of a drain. The greater state wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DrainState {
    /// It applies.
    Active(Arc<RemoteDrain>),
    /// It never applies again.
    Ended(DrainEnd),
}

/// All drains and ends that an agent has heard of. Clones are cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrainLedger {
    active: OrdMap<DrainId, (NodeKey, Arc<RemoteDrain>)>,
    ended: OrdMap<DrainId, DrainEnd>,
}

impl DrainLedger {
    /// Adds what somebody knows of a drain. Returns the drain that was dropped to make room, which can be this one.
    pub fn merge(&mut self, id: DrainId, state: DrainState) -> Option<DrainId> {
        if self.get(id).is_some_and(|known| known >= state) {
            return None;
        }
        match state {
            DrainState::Active(drain) => drop(self.active.insert(id, (drain.node.key(), drain))),
            DrainState::Ended(end) => {
                self.active.remove(&id);
                self.ended.insert(id, end);
            }
        }
        let dropped = if self.active.len() > KEPT_MAX {
            self.active.get_max()?.0
        } else if self.ended.len() > KEPT_MAX {
            *self.ended.iter().min_by_key(|(_, end)| end.number)?.0
        } else {
            return None;
        };
        self.active.remove(&dropped);
        self.ended.remove(&dropped);
        Some(dropped)
    }

    /// What `node` takes along when it switches to unrelated keys: its own drains, marked so that it never spreads them. The mark
    /// is part of the drain, so it is saved with it.
    pub(crate) fn brought_by(&self, node: NodeKey) -> Self {
        let mut brought = Self::default();
        for (id, drain) in self.of_node(node) {
            let marked = RemoteDrain { by: BROUGHT_BY.to_owned(), ..drain.clone() };
            brought.merge(id, DrainState::Active(Arc::new(marked)));
        }
        brought
    }

    pub(crate) fn is_brought(&self, id: DrainId) -> bool {
        self.active.get(&id).is_some_and(|(_, drain)| drain.by == BROUGHT_BY)
    }

    /// Removes a drain without ending it, so that it can be learned again.
    pub(crate) fn forget(&mut self, id: DrainId) {
        self.active.remove(&id);
    }

    /// `None` if the drain is unknown.
    pub fn get(&self, id: DrainId) -> Option<DrainState> {
        match self.active.get(&id) {
            Some((_, drain)) => Some(DrainState::Active(Arc::clone(drain))),
            None => self.ended.get(&id).cloned().map(DrainState::Ended),
        }
    }

    /// All drains and ends.
    pub fn states(&self) -> impl Iterator<Item = (DrainId, DrainState)> {
        self.active.keys().chain(self.ended.keys()).filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// The drains that apply.
    pub fn active(&self) -> impl ExactSizeIterator<Item = (DrainId, &RemoteDrain)> {
        self.active.iter().map(|(id, (_, drain))| (*id, &**drain))
    }

    /// The drains that apply to a host.
    pub fn of_node(&self, node: NodeKey) -> impl Iterator<Item = (DrainId, &RemoteDrain)> {
        self.active.iter().filter(move |(_, (key, _))| *key == node).map(|(id, (_, drain))| (*id, &**drain))
    }

    /// The drains that apply in only one of the two ledgers. One that was corrected is listed in both versions.
    pub fn changed_since<'a>(&'a self, earlier: &'a Self) -> Vec<(DrainId, &'a RemoteDrain)> {
        let mut changed = Vec::new();
        for item in earlier.active.diff(&self.active) {
            if let DiffItem::Remove(id, (_, drain)) | DiffItem::Update { old: (id, (_, drain)), .. } = item {
                changed.push((*id, &**drain));
            }
            if let DiffItem::Add(id, (_, drain)) | DiffItem::Update { new: (id, (_, drain)), .. } = item {
                changed.push((*id, &**drain));
            }
        }
        changed
    }

    /// The state with which `by` ends a drain now.
    pub fn end(&self, by: String) -> DrainState {
        let highest = self.ended.values().map(|end| end.number).max().unwrap_or(0);
        DrainState::Ended(DrainEnd { number: highest.saturating_add(1), by })
    }

    /// The maintenance check `id` of a host, if a drain calls for it. `name_of` gives the service of one of the host's instances.
    pub fn check(
        &self,
        node: NodeKey,
        id: &CheckId,
        name_of: &dyn Fn(&InstanceId) -> Option<String>,
    ) -> Option<CheckRecord> {
        let instance = match id.as_str() {
            NODE_MAINTENANCE => None,
            other => {
                let instance = InstanceId::new(other.strip_prefix(SERVICE_MAINTENANCE_PREFIX)?).ok()?;
                Some((name_of(&instance)?, instance))
            }
        };
        let matching = self.of_node(node).map(|(_, drain)| drain).filter(|drain| match &instance {
            Some((name, id)) => drain.names(id.as_str(), name),
            None => drain.service.is_none(),
        });
        let RemoteDrain { reason, by, .. } = matching.max_by_key(|drain| drain.since_unix_ms)?;
        let notes = match reason.as_str() {
            "" => format!("remote drain by {by}"),
            reason => format!("{reason} (remote drain by {by})"),
        };
        Some(CheckRecord {
            name: CHECK_NAME.to_owned(),
            notes,
            kind: CheckKind::Maintenance.as_str().to_owned(),
            extensions: [(check_field::REMOTE_DRAIN, Vec::new())].into(),
            ..CheckRecord::new(id.clone(), instance.map(|(_, id)| id), CheckStatus::Critical)
        })
    }
}

impl FromIterator<(DrainId, DrainState)> for DrainLedger {
    fn from_iter<T: IntoIterator<Item = (DrainId, DrainState)>>(states: T) -> Self {
        let mut ledger = Self::default();
        for (id, state) in states {
            ledger.merge(id, state);
        }
        ledger
    }
}

/// The ID of the maintenance check of an instance, or with `None` of its host.
pub fn maintenance_id(instance: Option<&InstanceId>) -> CheckId {
    let id = instance
        .map_or_else(|| NODE_MAINTENANCE.to_owned(), |id| format!("{SERVICE_MAINTENANCE_PREFIX}{id}"));
    CheckId::new(id).expect("the ID of a check can be twice as long")
}

/// Whether the check follows from a remote drain, and not from a command on its own host.
pub fn is_derived(check: &PackedCheck) -> bool {
    check.id_bytes().starts_with(b"_") && check.read().extensions.contains_key(&check_field::REMOTE_DRAIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn state(end: Option<u64>) -> DrainState {
        match end {
            Some(number) => DrainState::Ended(DrainEnd { number, by: String::new() }),
            None => DrainState::Active(Arc::new(RemoteDrain {
                node: NodeName::new("db-1").expect("valid"),
                service: None,
                reason: String::new(),
                by: String::new(),
                since_unix_ms: 0,
            })),
        }
    }

    proptest! {
        #![proptest_config(shoal_testkit::cases(256))]

        #[test]
        fn drain_applies_until_any_end_in_any_order(
            heard in prop::collection::vec((0..6_u64, prop::option::weighted(0.3, 0..3_u64)), 0..20)
        ) {
            let states = || heard.iter().map(|(id, end)| (*id, state(*end)));
            let ledger: DrainLedger = states().collect();

            prop_assert_eq!(&ledger, &states().rev().chain(states()).collect());
            for id in 0..6 {
                let has_ended = heard.iter().any(|(other, end)| *other == id && end.is_some());
                let applies = ledger.active().any(|(other, _)| other == id);
                prop_assert_eq!(applies, heard.contains(&(id, None)) && !has_ended);
            }
        }
    }

    #[test]
    fn full_ledger_keeps_the_latest_ends() {
        let mut ledger: DrainLedger = (5_000..7_000).map(|id| (id, state(None))).collect();
        for id in (0..1_100).rev() {
            ledger.merge(id, ledger.end(String::new()));
        }
        assert_eq!(ledger.active().len(), KEPT_MAX);
        assert!(ledger.ended.keys().copied().eq(0..KEPT_MAX as u64));
    }
}
