//! The crashed instances that still count against the [health](super::health) of their service.
//!
//! A crashed instance is deregistered at once, so the catalog alone would show a smaller but healthy service. Each agent
//! therefore remembers how many instances the service needs again.

use super::table::{Check, Folded, Instance};
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{CheckStatus, CrashReport, Health, LISTENER_CHECK_PREFIX};
use imbl::OrdMap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one service has lost to crashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceShortfall {
    /// With this many established instances, all crashes are replaced.
    pub needed: u32,
    /// The crashes that are not replaced, the oldest first.
    pub crashes: Vec<CrashReport>,
    /// The instances that are still registered although their heartbeats have stopped, and that no longer count: crashes that are
    /// replaced or dismissed, and the old versions of deployments.
    pub settled: Vec<CrashReport>,
    /// The hosts on which an instance was stopped since, each with the number that it has left. A new instance there is only a
    /// restart, so it replaces no crash.
    pub stops: Vec<(Folded, usize)>,
    /// The crashes of the last five minutes, whether or not they are replaced.
    pub recent: Vec<CrashReport>,
}

/// The length of each list of a [`ServiceShortfall`]. A further item replaces the oldest.
pub(super) const CRASHES_MAX: usize = 1_024;
/// With this many recent crashes, an instance is in a crash loop, which is a problem even while the instance runs.
const LOOP_MIN: usize = 3;

impl ServiceShortfall {
    /// The open crashes, and the last one of each crash loop.
    pub(super) fn reports(&self) -> Vec<CrashReport> {
        // The number of recent crashes of each instance, and the position of the last.
        let mut loops: BTreeMap<(&str, &str), (usize, usize)> = BTreeMap::new();
        for (position, crash) in self.recent.iter().enumerate() {
            let known = loops.entry((&crash.node, &crash.id)).or_default();
            *known = (known.0 + 1, position);
        }
        loops.retain(|_, (count, _)| *count >= LOOP_MIN);
        let single = self.crashes.iter().filter(|crash| !loops.contains_key(&(&crash.node, &crash.id)));
        let mut reports: Vec<CrashReport> = single.cloned().collect();
        let mut report = |crash: &CrashReport, remark: String| {
            reports.push(CrashReport {
                cause: format!("{} ({remark} in five minutes)", crash.cause),
                ..crash.clone()
            });
        };
        for (position, count) in
            loops.values().map(|(count, position)| (*position, *count)).collect::<BTreeMap<_, _>>()
        {
            report(&self.recent[position], format!("crash {count}"));
        }
        // So many instances may be in a loop that the list no longer has three crashes of any.
        if self.crashes.is_empty() && loops.is_empty() && self.recent.len() == CRASHES_MAX {
            report(&self.recent[CRASHES_MAX - 1], format!("one of at least {CRASHES_MAX} crashes"));
        }
        reports
    }

    /// How many open crashes did not fit into the list, if the service has this many `established` instances.
    pub(super) const fn unnamed(&self, established: u32) -> usize {
        if self.crashes.len() < CRASHES_MAX {
            return 0;
        }
        (self.needed.saturating_sub(established) as usize).saturating_sub(CRASHES_MAX)
    }

    /// The memory that it takes, in list items.
    pub(super) const fn size(&self) -> usize {
        self.crashes.len() + self.settled.len() + self.stops.len() + self.recent.len()
    }
}

/// The shortfalls by the lower-case names of their services. A clone shares its memory until they change.
pub type ServiceShortfalls = OrdMap<Folded, Arc<ServiceShortfall>>;

impl Check {
    pub(super) fn has_expired(&self) -> bool {
        self.record.status() == CheckStatus::Critical && self.record.read().output.starts_with(TTL_EXPIRED)
    }

    /// Whether it has been critical ever since it was added.
    fn has_never_passed(&self) -> bool {
        self.health() == Health::Critical
            && self.create_index == self.modify_index
            && !self.is_veto()
            && !self.record.id().starts_with(LISTENER_CHECK_PREFIX)
    }
}

impl Instance {
    /// Whether it has got through its start, and still sends its heartbeats. Only such an instance can crash or replace a crash.
    pub(super) fn is_established(&self) -> bool {
        !self.checks.values().any(|check| check.has_never_passed() || check.has_expired())
    }
}
