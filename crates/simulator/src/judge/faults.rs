//! Remembers which agents could not know better because of a fault.

use crate::HostId;
use crate::model::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a fault excuses an agent after it has ended. Members that were marked failed have to rejoin, and are then held
/// back if they flap.
pub(super) const RECOVERY: Duration = Duration::from_secs(20);

/// When there were faults last.
#[derive(Debug, Default)]
pub(crate) struct RecentFaults {
    anywhere: Option<Instant>,
    /// By the host that asks and the host that it is about.
    between: BTreeMap<(HostId, HostId), Instant>,
    /// Hosts whose agent is down, and whose ports a fault may have kept from being checked. That is tried only once.
    pub(crate) unchecked: BTreeSet<HostId>,
    /// Hosts that were cut off while they were leaving. Others may take them for crashed.
    pub(crate) unheard: BTreeSet<HostId>,
}

impl RecentFaults {
    /// There is a fault at this moment. It keeps the first host of each of the `pairs` from hearing of the second.
    pub(crate) fn note(&mut self, pairs: impl Iterator<Item = (HostId, HostId)>, now: Instant) {
        self.anywhere = Some(now);
        self.between.extend(pairs.map(|pair| (pair, now)));
    }

    /// Whether `host` may know nothing about `owner`.
    pub(super) fn separate(&self, host: HostId, owner: HostId, now: Instant) -> bool {
        self.unheard.contains(&owner)
            || self.between.get(&(host, owner)).is_some_and(|at| now.since(*at) <= RECOVERY)
    }

    /// How much later than usual hosts may learn of each other that no fault separates. Rumours and accusations pass through
    /// others.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        if self.anywhere.is_some_and(|at| now.since(at) <= RECOVERY) { RECOVERY } else { Duration::ZERO }
    }
}
