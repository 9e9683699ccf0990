//! How long lookups have had no instance of each service.
//!
//! A scrape sees only the present health, so it misses most of a crash loop. These totals count every outage. They last as
//! long as their service exists or counts as vanished, so the catalog bounds their number.

use super::View;
use super::table::Folded;
use imbl::OrdMap;

/// The agent sets the clock at least once a second. A longer jump is a step of the clock or a pause of the agent, during
/// which the health of a service is unknown.
const TICK_MAX_MS: u64 = 5_000;

/// Why lookups return no instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutageCause {
    Failure,
    Maintenance,
}

/// The outages of a service since the agent started. Times are in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServiceDowntime {
    /// The time without an instance, unless all instances were in maintenance.
    pub failure_ms: u64,
    /// The time in which all instances were in maintenance.
    pub maintenance_ms: u64,
    /// The time since the last outage ended; 0 during an outage.
    pub available_for_ms: u64,
    present: Option<OutageCause>,
}

impl ServiceDowntime {
    /// Whether all instances are in maintenance, or were when their hosts shut down.
    pub fn is_in_maintenance(&self) -> bool {
        self.present == Some(OutageCause::Maintenance)
    }

    const fn after(mut self, ms: u64) -> Self {
        match self.present {
            Some(OutageCause::Failure) => self.failure_ms += ms,
            Some(OutageCause::Maintenance) => self.maintenance_ms += ms,
            None => self.available_for_ms += ms,
        }
        self
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct DowntimeLedger {
    /// The time for which the agent has known the health of services.
    now_ms: u64,
    /// Each service that has had an outage, as of the time of its last change.
    services: OrdMap<Folded, (ServiceDowntime, u64)>,
}

impl DowntimeLedger {
    pub(super) fn advance(&mut self, ms: u64) {
        self.now_ms += ms.min(TICK_MAX_MS);
    }

    pub(super) fn get(&self, service: &str) -> Option<ServiceDowntime> {
        self.services.get(service).map(|(downtime, as_of_ms)| downtime.after(self.now_ms - as_of_ms))
    }

    pub(super) fn set(&mut self, service: &Folded, present: Option<OutageCause>) {
        let before = self.get(service).unwrap_or_default();
        if before.present == present {
            return;
        }
        if present.is_none() && before.failure_ms + before.maintenance_ms == 0 {
            return self.remove(service);
        }
        self.services.insert(
            service.clone(),
            (ServiceDowntime { present, available_for_ms: 0, ..before }, self.now_ms),
        );
    }

    pub(super) fn remove(&mut self, service: &str) {
        self.services.remove(service);
    }
}

impl View {
    /// `None` if the service has had no outage.
    pub fn downtime(&self, service: &str) -> Option<ServiceDowntime> {
        self.downtime.get(&super::folded(service))
    }
}
