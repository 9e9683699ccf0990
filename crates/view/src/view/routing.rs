//! Says for each instance of a service whether callers on this host get it, and if not why.
//!
//! This is the [lookup](super::lookup) of `shoal resolve` and of DNS, with the instances that it drops.

use super::table::{Check, Folded, Instance, Node};
use super::{FoundInstance, KeptLookup, LookupRequest, Touched, View};
use crate::model::{Health, InstanceCause, ReturnedCounts, Routing};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An instance with its place in lookups.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RoutedInstance {
    /// The node that it runs on.
    pub node: Arc<Node>,
    /// The instance.
    pub instance: Arc<Instance>,
    /// Its health. A last resort has a warning while it is needed.
    pub health: Health,
    /// Why lookups do not return it; see [`Routing::left_out`].
    pub exclusion: Option<InstanceCause>,
    /// The cause of its verdict.
    pub cause: Option<InstanceCause>,
    /// Its share of the traffic within its group.
    pub weight: u16,
}

impl RoutedInstance {
    fn of(found: &FoundInstance<'_>) -> Self {
        Self {
            node: Arc::clone(found.node),
            instance: Arc::clone(found.instance),
            health: found.health,
            exclusion: match (found.rank, found.health) {
                (Some(rank), _) => rank.reason,
                (None, Health::Maintenance) => Some(InstanceCause::Maintenance),
                (None, Health::Critical) => Some(InstanceCause::Critical),
                (None, Health::Passing | Health::Warning) => {
                    found.verdict.barred_by.or(Some(InstanceCause::Warning))
                }
            },
            cause: found.verdict.cause,
            weight: found.weight,
        }
    }

    /// Whether lookups return it.
    pub const fn is_returned(&self) -> bool {
        self.exclusion.is_none()
    }

    fn place(&self) -> (&str, &[u8]) {
        (&self.instance.node, self.instance.record.id_bytes())
    }
}

impl Node {
    /// The check that explains the health of an instance: the worst one that is not passing, or else what keeps the
    /// instance in use without its agent.
    pub fn cause_for<'a>(&'a self, instance: &'a Instance) -> Option<&'a Check> {
        let checks = self.checks_for(instance, true).chain(instance.checks.values());
        let worst = checks.min_by_key(|check| std::cmp::Reverse(check.health()));
        worst
            .filter(|check| check.health() != Health::Passing)
            .or_else(|| Some(&self.substitute(instance)?.check))
    }
}

impl View {
    /// The instances of a service, ordered by node and ID.
    pub fn routing(&self, service: &str) -> Vec<RoutedInstance> {
        self.routing_for(&LookupRequest::new(service, Some(self.scope_for(None))))
    }

    /// How many instances of a service callers on this host get, and why not the others.
    pub(super) fn returned_counts(&self, service: &str) -> ReturnedCounts {
        // Most services are in this state, and a list of them all should not look each instance up.
        if !self.counts_zones(Some(self.scope_for(None)))
            && let Some(count) =
                self.service(service).and_then(|service| service.verdicts.count_if_all_alike())
        {
            let mut counts = ReturnedCounts::default();
            (counts.returned, counts.instances) = (count, count);
            return counts;
        }
        self.routing(service).iter().map(|routed| Routing::new(routed.exclusion, routed.cause)).collect()
    }

    /// Like [`Self::routing`], for a lookup with conditions.
    pub fn routing_for(&self, request: &LookupRequest) -> Vec<RoutedInstance> {
        let found = self.lookup(request).instances;
        let mut routed: Vec<_> = found.iter().map(RoutedInstance::of).collect();
        // The lookup has moved those on flapping nodes to the end.
        if routed.last().is_some_and(|it| it.node.flapping) {
            routed.sort_by(|a, b| a.place().cmp(&b.place()));
        }
        routed
    }

    /// Like [`Self::routing_for`], but an agent that waits for its catalog returns no standby. That ends without a change of the
    /// service, so the history and the streams cannot use this.
    pub fn routing_for_callers(&self, request: &LookupRequest) -> Vec<RoutedInstance> {
        let mut routed = self.routing_for(request);
        if request.services().any(|service| self.withholds_standbys(service)) {
            for withheld in routed.iter_mut().filter(|routed| routed.is_returned()) {
                withheld.exclusion = Some(InstanceCause::NoCatalog);
            }
        }
        routed
    }

    /// The services whose routing may differ from that in an `earlier` view.
    pub fn rerouted_since(&self, earlier: &Self) -> BTreeSet<Folded> {
        let named = |it: &Touched| match it {
            Touched::Service(name) => Some(Some(Folded::clone(name))),
            Touched::Node(_) => None,
            Touched::Absent => Some(None),
        };
        let touched = self.touched_after(earlier.index).and_then(|all| all.filter_map(named).collect());
        touched.unwrap_or_else(|| {
            let names = self.services.keys().chain(earlier.services.keys());
            let reranked = names.filter(|name| self.ranks_index(name) != earlier.ranks_index(name));
            // A service can appear and vanish between two views.
            let changed = self.losses.changed_since(&earlier.losses);
            let vanished = changed.filter(|name| self.vanished(name) != earlier.vanished(name));
            reranked.chain(vanished).cloned().collect()
        })
    }
}

/// A smaller service is looked up twice for each change, which needs no memory.
const TRACKED_MIN: usize = 100;

/// Compares the routing of services in successive views, at a cost that follows the change.
#[derive(Debug, Default)]
pub struct RoutingTracker(BTreeMap<Folded, KeptLookup<()>>);

/// [`View::routing`] in two views. Instances that are the same in both may be omitted.
#[derive(Debug)]
#[non_exhaustive]
pub struct RoutingChange {
    /// In the earlier view.
    pub before: Vec<RoutedInstance>,
    /// In the later view.
    pub after: Vec<RoutedInstance>,
    /// Whether lookups return one of the omitted instances.
    pub returns_omitted: bool,
}

impl RoutingTracker {
    /// Call this for each service that has changed, so that those that are gone are forgotten.
    pub fn compare(&mut self, service: &Folded, earlier: &View, later: &View) -> RoutingChange {
        let kept = self.0.remove(service).unwrap_or_default();
        let [old_request, request] =
            [earlier, later].map(|view| LookupRequest::new(service, Some(view.scope_for(None))));
        if later.size_of(service) >= TRACKED_MIN
            && let Some(old) = kept.update(earlier, &old_request, usize::MAX, |_| ())
            && let Some(new) = old.update(later, &request, usize::MAX, |_| ())
        {
            let (before, returns_omitted) = old.apart_from(&new, earlier, &old_request);
            let (after, _) = new.apart_from(&old, later, &request);
            let [before, after] = [before, after].map(|all| all.iter().map(RoutedInstance::of).collect());
            self.0.insert(Folded::clone(service), new);
            return RoutingChange { before, after, returns_omitted };
        }
        RoutingChange {
            before: earlier.routing_for(&old_request),
            after: later.routing_for(&request),
            returns_omitted: false,
        }
    }
}

/// Pairs two results of [`View::routing`] by instance. One side is `None` if the instance was added or removed.
pub fn pair_instances<'a>(
    before: &'a [RoutedInstance],
    after: &'a [RoutedInstance],
) -> impl Iterator<Item = (Option<&'a RoutedInstance>, Option<&'a RoutedInstance>)> {
    let (mut before, mut after) = (before.iter().peekable(), after.iter().peekable());
    std::iter::from_fn(move || {
        let order = match (before.peek(), after.peek()) {
            (Some(old), Some(new)) if Arc::ptr_eq(&old.instance, &new.instance) => Ordering::Equal,
            (Some(old), Some(new)) => old.place().cmp(&new.place()),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return None,
        };
        Some((before.next_if(|_| order.is_le()), after.next_if(|_| order.is_ge())))
    })
}
