//! Decides whether a service's outage is planned, which delays its page by 30 minutes.
//!
//! An outage is planned if a drain took away the last usable instance, and only while every instance is in maintenance. What began
//! the outage cannot be read from the catalog afterwards: a drained host that is off looks like a dead host that somebody has
//! drained. So the builder remembers each outage's origin, and the agent saves it. An agent that has not seen an outage begin, and
//! has no saved origin, assumes a drain if every instance is in maintenance.

use super::ViewBuilder;
use crate::view::View;
use crate::view::downtime::OutageCause;
use crate::view::table::Folded;
use crate::view::touched::Touched;
use imbl::OrdMap;
use std::collections::BTreeSet;

/// What began an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageOrigin {
    /// A drain of the last usable instance.
    Drain,
    /// Anything else, including a scale-in.
    Loss,
}

/// The services that are in an outage, by their lower-case names. A clone shares its memory until they change.
pub type OutageOrigins = OrdMap<Folded, OutageOrigin>;

#[derive(Debug, Default)]
pub(super) struct OutageMemory {
    origins: OutageOrigins,
    /// The origins from an earlier run. They stand until the catalog is complete, because half of a service can look like anything.
    restored: BTreeSet<Folded>,
}

impl OutageMemory {
    fn end(&mut self, name: &str) {
        // Removing an absent key could copy the map, which would then be saved again.
        if self.origins.contains_key(name) {
            self.origins.remove(name);
        }
    }
}

impl ViewBuilder {
    /// Keeps the origins that an earlier run has saved.
    pub fn restore_outages(&mut self, origins: OutageOrigins) {
        self.outages = OutageMemory { restored: origins.keys().cloned().collect(), origins };
    }

    /// The origins of the present outages.
    pub const fn outages(&self) -> &OutageOrigins {
        &self.outages.origins
    }

    /// Call this when the health of the touched services is up to date.
    pub(super) fn update_downtime(&mut self, published: &View) {
        let touched = self.touched.iter().filter_map(|touched| match touched {
            Touched::Service(name) => Some(Folded::clone(name)),
            _ => None,
        });
        let is_guess = !published.catalog_state().is_ready();
        for name in touched.collect::<Vec<_>>() {
            if !self.outages.restored.contains(&name) {
                self.update_origin(&name, is_guess, published);
            }
            self.update_cause(&name);
        }
        if self.next.catalog_state().is_confirmed() {
            for name in std::mem::take(&mut self.outages.restored) {
                self.update_origin(&name, false, published);
                self.update_cause(&name);
            }
        }
    }

    /// With `is_guess`, the catalog is still arriving, so the order of its changes means nothing.
    fn update_origin(&mut self, name: &Folded, is_guess: bool, published: &View) {
        let known = self.outages.origins.get(name).copied();
        let before = published.service(name);
        let is_drain = match self.next.service(name) {
            Some(service) if service.health.is_available() => return self.outages.end(name),
            None if !self.next.vanished.contains_key(name) => return self.outages.end(name),
            None => {
                known == Some(OutageOrigin::Drain)
                    && before.is_none_or(|before| before.verdicts.are_all_drained())
            }
            Some(service) if service.verdicts.has_lost_hosts() => false,
            Some(service) if is_guess => service.verdicts.are_all_drained(),
            Some(service) => match (known, before) {
                (Some(origin), _) => origin == OutageOrigin::Drain,
                (None, Some(_)) => self.next.has_drained_usable_instance(name, published),
                (None, None) => service.verdicts.are_all_drained(),
            },
        };
        let origin = if is_drain { OutageOrigin::Drain } else { OutageOrigin::Loss };
        if known != Some(origin) {
            self.outages.origins.insert(Folded::clone(name), origin);
        }
    }

    fn update_cause(&mut self, name: &Folded) {
        let origin = self.outages.origins.get(name).copied();
        let View { services, vanished, downtime, last_writers, .. } = &mut self.next;
        let service = services.get(name);
        match service {
            None if !vanished.contains_key(name) => {
                downtime.remove(name);
                last_writers.remove(name);
            }
            Some(service) if service.health.is_available() => downtime.set(name, None),
            // The reboot of a drained host makes its service vanish, and is part of the maintenance.
            _ if origin == Some(OutageOrigin::Drain)
                && service.is_none_or(|service| service.verdicts.are_all_drained()) =>
            {
                downtime.set(name, Some(OutageCause::Maintenance));
            }
            Some(_) | None => downtime.set(name, Some(OutageCause::Failure)),
        }
    }
}
