//! Decides whether a service's outage is planned, which delays its page by 30 minutes.
//!
//! An outage is planned if a drain took away the last usable instance, and only while every instance is in maintenance. What began
//! the outage cannot be read from the catalog afterwards: a drained host that is off looks like a dead host that somebody has
//! drained. So each outage's origin is saved with the losses of its service. An agent that has not seen an outage begin, and
//! has no saved origin, assumes a drain if every instance is in maintenance.

use super::ViewBuilder;
use crate::view::downtime::OutageCause;
use crate::view::table::Folded;
use crate::view::touched::Touched;
use crate::view::{OutageOrigin, ServiceLosses, View};

impl ViewBuilder {
    /// Call this when the health of the touched services is up to date.
    pub(super) fn update_downtime(&mut self, published: &View) {
        let touched = self.touched.iter().filter_map(|touched| match touched {
            Touched::Service(name) => Some(Folded::clone(name)),
            _ => None,
        });
        let is_guess = !published.catalog_state().is_ready();
        for name in touched.collect::<Vec<_>>() {
            if !self.restored_outages.contains(&name) {
                self.update_origin(&name, is_guess, published);
            }
            self.update_cause(&name);
        }
        if self.next.catalog_state().is_confirmed() {
            for name in std::mem::take(&mut self.restored_outages) {
                self.update_origin(&name, false, published);
                self.update_cause(&name);
            }
        }
    }

    /// With `is_guess`, the catalog is still arriving, so the order of its changes means nothing.
    fn update_origin(&mut self, name: &Folded, is_guess: bool, published: &View) {
        let known = self.origin_of(name);
        let before = published.service(name);
        let is_drain = match self.next.service(name) {
            Some(service) if service.health.is_available() => return self.set_origin(name, None),
            None if self.next.vanished(name).is_none() => return self.set_origin(name, None),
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
        self.set_origin(name, Some(if is_drain { OutageOrigin::Drain } else { OutageOrigin::Loss }));
    }

    fn origin_of(&self, name: &str) -> Option<OutageOrigin> {
        self.next.losses.get(name)?.origin
    }

    fn set_origin(&mut self, name: &Folded, origin: Option<OutageOrigin>) {
        if self.origin_of(name) != origin {
            self.next.losses.set(name, ServiceLosses { origin, ..self.next.losses.copy_of(name) });
        }
    }

    fn update_cause(&mut self, name: &Folded) {
        let (origin, has_vanished) = (self.origin_of(name), self.next.vanished(name).is_some());
        let View { services, downtime, last_writers, .. } = &mut self.next;
        let service = services.get(name);
        match service {
            None if !has_vanished => {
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
