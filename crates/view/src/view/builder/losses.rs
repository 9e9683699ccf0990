//! Keeps the [losses](crate::view::losses) of services: a removal opens one, and a replacement, a dismissal or time ends it.

use super::ViewBuilder;
use super::removals::RemovalOutcome;
use crate::view::losses::{EndKind, LOSS_COUNTS_FOR_MS, LOSSES_MAX};
use crate::view::table::Folded;
use crate::view::touched::Touched;
use crate::view::{LossLedger, LostPrimary, ServiceLosses, VanishedService, View};
use std::collections::{BTreeMap, BTreeSet};

/// Another agent may have noticed a loss that much later than the one on which it was dismissed.
const DISMISSAL_SLACK_MS: u64 = 2_000;

impl ViewBuilder {
    /// Keeps the losses of an earlier run. Call this before the first publication.
    pub fn restore_losses(&mut self, losses: LossLedger) {
        self.touched.extend(losses.vanished().map(|(name, _)| Touched::Service(Folded::clone(name))));
        let outages = losses.iter().filter(|(_, losses)| losses.origin.is_some());
        self.restored_outages = outages.map(|(name, _)| Folded::clone(name)).collect();
        self.next.losses = losses;
    }

    /// The losses of the next view.
    pub const fn losses(&self) -> &LossLedger {
        &self.next.losses
    }

    /// Applies all changes since `published`. Call this when the verdicts of the `recounted` services are up to date.
    pub(super) fn update_losses(&mut self, recounted: &[Folded], published: &View) {
        let (outcomes, ends) = self.take_removals(published);
        let mut changed: BTreeMap<Folded, ServiceLosses> = BTreeMap::new();
        for name in recounted {
            let Some(mut losses) = self.next.losses.get(name).cloned() else { continue };
            let lowest = self.next.lowest_priority(name);
            losses.vanished = None;
            losses.primary.take_if(|lost| Some(lost.priority) >= lowest);
            changed.insert(Folded::clone(name), losses);
        }
        for (service, outcome) in outcomes {
            let losses = changed.entry(service).or_insert_with_key(|name| self.next.losses.copy_of(name));
            let since_unix_ms = self.unix_ms;
            match outcome {
                RemovalOutcome::LostPrimary(priority) => {
                    if losses.primary.is_none_or(|lost| lost.priority >= priority) {
                        losses.primary = Some(LostPrimary { priority, since_unix_ms });
                    }
                }
                RemovalOutcome::Vanished { name, reason } => {
                    losses.vanished = Some(VanishedService { name, since_unix_ms, reason });
                }
                RemovalOutcome::Retired => (losses.vanished, losses.primary) = (None, None),
            }
        }
        for end in ends {
            let is_known = changed.contains_key(&end.service) || self.next.losses.get(&end.service).is_some();
            if !is_known && matches!(end.kind, EndKind::Stop | EndKind::CleanUp) {
                continue;
            }
            let losses = changed.entry(Folded::clone(&end.service));
            let crashes = &mut losses.or_insert_with_key(|name| self.next.losses.copy_of(name)).crashes;
            if crashes.open() == 0 {
                (crashes.needed, crashes.stops) = (published.established(&end.service), Vec::new());
            }
            crashes.apply(end, &self.next, self.unix_ms);
        }
        if !changed.is_empty() {
            let hosts = self.touched.iter().filter_map(|touched| match touched {
                Touched::Node(name) => Some(&**name),
                Touched::Service(_) | Touched::Absent => None,
            });
            let hosts: BTreeSet<&str> = hosts.collect();
            for (service, losses) in &mut changed {
                losses.crashes.settle(service, &self.next, |host| hosts.contains(host));
            }
        }
        changed.into_iter().for_each(|(service, losses)| self.set_losses(&service, losses));
        while self.next.losses.size() > LOSSES_MAX {
            for (service, losses) in self.next.losses.trimmed() {
                self.set_losses(&service, losses);
            }
        }
    }

    /// Forgets what each service had lost by the time at which it was dismissed.
    pub(crate) fn dismiss(&mut self, dismissed_ms: &dyn Fn(&str) -> Option<u64>) {
        for (service, known) in self.next.losses.clone().iter() {
            if let Some(at_ms) = dismissed_ms(service) {
                self.end_losses(service, known, |since_ms| {
                    since_ms <= at_ms.saturating_add(DISMISSAL_SLACK_MS)
                });
            }
        }
    }

    pub(super) fn expire_losses(&mut self) {
        let now_ms = self.unix_ms;
        // The clock may have been set back.
        let is_over = |since_ms: u64| since_ms.abs_diff(now_ms) >= LOSS_COUNTS_FOR_MS;
        for (service, known) in self.next.losses.clone().iter() {
            if known.times_ms().any(is_over) || known.crashes.has_old_loops(now_ms) {
                self.end_losses(service, known, is_over);
            }
        }
        self.expire_removals();
    }

    fn end_losses(&mut self, service: &Folded, known: &ServiceLosses, is_over: impl Fn(u64) -> bool) {
        let mut losses = known.clone();
        losses.end(is_over);
        losses.crashes.expire_loops(self.unix_ms);
        losses.crashes.settle(service, &self.next, |_| false);
        self.set_losses(service, losses);
    }

    /// A lost primary raises an index only if it changes the health.
    fn set_losses(&mut self, service: &Folded, losses: ServiceLosses) {
        let known = self.next.losses.copy_of(service);
        if (&known.vanished, &known.crashes) != (&losses.vanished, &losses.crashes) {
            self.touched.insert(Touched::Service(Folded::clone(service)));
            let stamp = self.stamp();
            if self.next.services.contains_key(service) {
                let (old, new) = (&known.crashes, &losses.crashes);
                self.edit_service(service, |service| {
                    service.silence_index = stamp;
                    // Their verdicts have changed, so no kept lookup may reuse them.
                    for host in old.retired_apart_from(new).chain(new.retired_apart_from(old)) {
                        service.instances.renew(|instance| (*instance.node).cmp(host));
                    }
                });
            }
        }
        self.dirty |= known.primary != losses.primary;
        self.next.losses.set(service, losses);
    }
}
