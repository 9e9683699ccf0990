//! The crashed instances that still count against the [health](super::health) of their service.
//!
//! A crashed instance is deregistered at once, so the catalog alone would show a smaller but healthy service. Each agent
//! therefore remembers how many instances the service needs again.

use super::table::{Check, Folded, Instance};
use crate::model::phrases::TTL_EXPIRED;
use crate::model::{CheckStatus, CrashReport, Health, LISTENER_CHECK_PREFIX};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What one service has lost to crashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceShortfall {
    /// With this many established instances, all crashes are replaced.
    pub needed: u32,
    /// The crashes that are not replaced, the oldest first.
    pub crashes: Vec<CrashReport>,
    /// The replaced or dismissed crashes whose instance is still registered, because only its heartbeats have stopped.
    pub settled: Vec<CrashReport>,
    /// The hosts on which an instance was stopped since, each with the number that it has left. A new instance there is only a
    /// restart, so it replaces no crash.
    pub stops: Vec<(Folded, usize)>,
    /// The crashes of the last five minutes, whether or not they are replaced.
    pub recent: Vec<CrashReport>,
}

/// With this many recent crashes, an instance is in a crash loop, which is a problem even while the instance runs.
const LOOP_MIN: usize = 3;

impl ServiceShortfall {
    /// The open crashes, and the last one of each crash loop.
    pub(super) fn reports(&self) -> Vec<CrashReport> {
        let is_same =
            |one: &CrashReport, other: &CrashReport| (&one.node, &one.id) == (&other.node, &other.id);
        let mut reports = self.crashes.clone();
        for (position, crash) in self.recent.iter().enumerate() {
            let count = self.recent[..=position].iter().filter(|earlier| is_same(earlier, crash)).count();
            if count >= LOOP_MIN {
                reports.retain(|known| !is_same(known, crash));
                let cause = format!("{} (crash {count} in five minutes)", crash.cause);
                reports.push(CrashReport { cause, ..crash.clone() });
            }
        }
        reports
    }
}

/// The shortfalls by the lower-case names of their services. A clone shares its memory until they change.
pub type ServiceShortfalls = Arc<BTreeMap<Folded, Arc<ServiceShortfall>>>;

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
