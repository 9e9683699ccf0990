//! What each service has lost: the memory that its [health](super::health) needs in addition to the catalog.
//!
//! A lost instance leaves the catalog, so the catalog alone would mislead. A service whose only host is shut down would look like
//! one that never existed, the best standby like the primary, and a crash like a smaller but healthy service. Each service therefore
//! has one record, a [`ServiceLosses`]. All records share one bound, one expiry, one dismissal and the clock of the view, and the
//! agent saves them in one file.

mod crashes;

pub use crashes::{CrashState, InstanceCrash, ServiceCrashes};
pub(super) use crashes::{EndKind, InstanceEnd};

use super::table::Folded;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::sync::Arc;

/// How long a loss counts, in milliseconds. That is long enough to page somebody, and short enough that a retired service needs no
/// cleanup.
pub(super) const LOSS_COUNTS_FOR_MS: u64 = 3_600_000;
/// The [size](ServiceLosses::size) of all records together. The 50,000 services that one node can register by default fit even if
/// each of them crashes, loses its primary and vanishes.
pub(super) const LOSSES_MAX: usize = 200_000;

/// A service that has lost its last instance without a deregistration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VanishedService {
    /// The name, as its last instance spelled it.
    pub name: String,
    /// When this agent noticed, in milliseconds since 1970.
    pub since_unix_ms: u64,
    /// What happened to the last instance.
    pub reason: String,
}

/// A service's last primary, which is gone without a deregistration. Its priority is lower than any that is registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostPrimary {
    /// Its priority.
    pub priority: u16,
    /// When this agent noticed, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

/// What began an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageOrigin {
    /// A drain of the last usable instance.
    Drain,
    /// Anything else, including a scale-in.
    Loss,
}

/// The losses of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceLosses {
    /// Until the service has an instance again.
    pub vanished: Option<VanishedService>,
    /// Until an instance with as low a priority number is registered.
    pub primary: Option<LostPrimary>,
    /// Its crashes and crash loops.
    pub crashes: ServiceCrashes,
    /// While lookups return no instance. It does not expire, and the catalog bounds the number of such services.
    pub origin: Option<OutageOrigin>,
}

impl ServiceLosses {
    /// The number of losses.
    fn size(&self) -> usize {
        usize::from(self.vanished.is_some()) + usize::from(self.primary.is_some()) + self.crashes.size()
    }

    /// The time of each loss that can expire.
    pub(super) fn times_ms(&self) -> impl Iterator<Item = u64> {
        let vanished = self.vanished.iter().map(|service| service.since_unix_ms);
        vanished.chain(self.primary.map(|lost| lost.since_unix_ms)).chain(self.crashes.times_ms())
    }

    /// Ends the losses whose time `is_over` accepts.
    pub(super) fn end(&mut self, is_over: impl Fn(u64) -> bool) {
        self.vanished.take_if(|service| is_over(service.since_unix_ms));
        self.primary.take_if(|lost| is_over(lost.since_unix_ms));
        self.crashes.end(is_over);
    }
}

/// The losses by the lower-case names of their services. A clone shares its memory until they change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LossLedger {
    services: OrdMap<Folded, Arc<ServiceLosses>>,
    size: usize,
}

impl LossLedger {
    /// The record of a service, by its lower-case name.
    pub fn get(&self, service: &str) -> Option<&ServiceLosses> {
        self.services.get(service).map(|losses| &**losses)
    }

    /// A copy of that record to edit, which is empty if the service has lost nothing.
    pub fn copy_of(&self, service: &str) -> ServiceLosses {
        self.get(service).cloned().unwrap_or_default()
    }

    /// All records.
    pub fn iter(&self) -> impl Iterator<Item = (&Folded, &ServiceLosses)> {
        self.services.iter().map(|(name, losses)| (name, &**losses))
    }

    /// Replaces the record of a service. An equal one leaves the memory shared.
    pub fn set(&mut self, service: &Folded, losses: ServiceLosses) {
        let known = self.get(service);
        let is_empty = losses.size() == 0 && losses.origin.is_none();
        if known.map_or(is_empty, |known| *known == losses) {
            return;
        }
        self.size = self.size - known.map_or(0, ServiceLosses::size) + losses.size();
        if is_empty {
            self.services.remove(service);
        } else {
            self.services.insert(Folded::clone(service), Arc::new(losses));
        }
    }

    /// The number of losses of all services.
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Whether `other` is an unchanged clone.
    pub fn is_same(&self, other: &Self) -> bool {
        self.services.ptr_eq(&other.services)
    }

    /// The vanished services.
    pub fn vanished(&self) -> impl Iterator<Item = (&Folded, &VanishedService)> {
        self.iter().filter_map(|(name, losses)| Some((name, losses.vanished.as_ref()?)))
    }

    /// The services whose records differ in an `earlier` ledger.
    pub(super) fn changed_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Folded> {
        earlier.services.diff(&self.services).map(|item| {
            let (DiffItem::Add(name, _)
            | DiffItem::Remove(name, _)
            | DiffItem::Update { new: (name, _), .. }) = item;
            name
        })
    }

    /// Smaller records for a ledger that exceeds its bound. They aim to save a hundredth more, so that the sorting is rare.
    ///
    /// The largest incidents lose the names of their oldest crashes first, and still count them. Only if that is not enough are
    /// the services with the oldest losses forgotten.
    pub(super) fn trimmed(&self) -> Vec<(Folded, ServiceLosses)> {
        let mut excess = self.size - LOSSES_MAX + LOSSES_MAX / 100;
        let mut all = Vec::from_iter(self.iter());
        let mut trimmed = Vec::new();
        all.sort_by_key(|(_, losses)| losses.crashes.size());
        while excess > 0
            && let Some((name, known)) = all.pop_if(|(_, losses)| losses.crashes.can_shrink())
        {
            let mut losses = known.clone();
            // The number of the unnamed crashes takes one item.
            losses.crashes.shrink(excess + 1);
            excess = excess.saturating_sub(known.size() - losses.size());
            trimmed.push((Folded::clone(name), losses));
        }
        if !trimmed.is_empty() {
            return trimmed;
        }
        all.sort_by_cached_key(|(_, losses)| std::cmp::Reverse(losses.times_ms().max()));
        while excess > 0
            && let Some((name, known)) = all.pop()
        {
            excess = excess.saturating_sub(known.size());
            trimmed.push((
                Folded::clone(name),
                ServiceLosses { origin: known.origin, ..ServiceLosses::default() },
            ));
        }
        trimmed
    }
}
