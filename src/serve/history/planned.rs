//! Decides which events an operator's maintenance explains.
//!
//! A drain declares that its host or instance may stop working. From then until the drain ends, its silence, its
//! failing checks and the death of its processes are expected, however the host goes down and comes back. Such events stay in the
//! history, with the reason [`MAINTENANCE`], so that no reader mistakes them for failures. Only the declared drain counts, and
//! never the timing of events.

use super::event::HistoryEvent;
use super::narrator::ViewPair;
use crate::model::{Health, MemberStatus, ServiceHealth};
use crate::view::{ChangeKind, Check, EventName, Folded, Instance, Node, RoutedInstance, View};
use std::collections::{BTreeMap, BTreeSet};

/// The reason of an event that would be a problem if nobody had announced it.
pub(super) const MAINTENANCE: &str = "maintenance";
/// The reason of a service's event if it has no instance.
pub(super) const EMPTY: &str = "empty";

/// The check that drains a whole node.
pub(super) fn drain_of(node: &Node) -> Option<&Check> {
    node.node_checks().find(|check| check.health() == Health::Maintenance)
}

/// Whether maintenance explains a change on `node`. `has_crashed` says that it removed an instance whose process had failed.
pub(super) fn explains_change(name: EventName, kind: &ChangeKind, node: &Node, has_crashed: bool) -> bool {
    use EventName as Name;
    let is_drained = |instance: &Instance| node.instance_health(instance) == Health::Maintenance;
    match kind {
        ChangeKind::MemberChanged(_) => {
            let is_trouble = matches!(
                name,
                Name::MemberSilent
                    | Name::MemberSuspect
                    | Name::MemberFailed
                    | Name::MemberFound
                    | Name::MemberFlapping
            );
            is_trouble && drain_of(node).is_some()
        }
        ChangeKind::CheckChanged { check, health, .. } => {
            let instance = check.record.service_id().and_then(|id| node.instances.get(id));
            check.health() != Health::Maintenance
                && (*health == Health::Maintenance
                    || drain_of(node).is_some()
                    || instance.is_some_and(|instance| is_drained(instance)))
        }
        ChangeKind::InstanceRemoved(instance) => has_crashed && is_drained(instance),
        // An instance has the status `maintenance` itself, and the others are never a problem.
        ChangeKind::InstanceAdded(..)
        | ChangeKind::InstanceChanged(..)
        | ChangeKind::CheckRemoved { .. }
        | ChangeKind::MemberRemoved(_) => false,
    }
}

/// Whether maintenance explains the health of a service: its outage is planned, or all its primaries are drained.
pub(super) fn explains_health(service: &str, view: &View) -> bool {
    if view.health(service).is_none_or(|(health, _)| health != ServiceHealth::Standby) {
        return view.downtime(service).is_some_and(|downtime| downtime.is_in_maintenance());
    }
    let instances = view.routing(service);
    let lowest = instances.iter().map(|routed| routed.instance.record.priority()).min();
    let mut primaries = instances.iter().filter(|routed| Some(routed.instance.record.priority()) == lowest);
    let losses = view.losses().get(&service.to_ascii_lowercase());
    losses.is_none_or(|losses| losses.primary.is_none())
        && primaries.all(|routed| routed.health == Health::Maintenance)
}

/// Whether a service has vanished, or is on a standby that no drain of a registered instance explains.
fn is_bereft(service: &str, view: &View) -> bool {
    match view.health(service) {
        Some((ServiceHealth::Vanished, _)) => true,
        Some((ServiceHealth::Standby, _)) => !explains_health(service, view),
        Some(_) | None => false,
    }
}

/// Finds the outages and failovers that outlast their maintenance. An instance that is gone has no drain of its own any more, so
/// this keeps the drained hosts on which each service has lost its last instances or primaries.
#[derive(Debug, Default)]
pub(super) struct PlannedLosses(BTreeMap<Folded, BTreeSet<String>>);

impl PlannedLosses {
    /// Returns the services to examine again, if the event ends the drain of a host.
    pub(super) fn note(&mut self, event: &HistoryEvent) -> Vec<Folded> {
        if event.name != EventName::MaintenanceOff || !event.id.is_empty() || !event.status.is_empty() {
            return Vec::new();
        }
        let affected =
            self.0.iter_mut().filter_map(|(name, hosts)| hosts.remove(&event.node).then_some(name));
        affected.cloned().collect()
    }

    /// Whether maintenance explained the health of a service before, and no longer does. `gone` are the instances that it has lost.
    pub(super) fn has_expired<'a>(
        &mut self,
        service: &Folded,
        gone: impl Iterator<Item = &'a RoutedInstance>,
        ViewPair { before, after }: ViewPair<'_>,
    ) -> bool {
        let known = self.0.remove(service);
        if known.is_none() && !explains_health(service, before) {
            return false;
        }
        if !is_bereft(service, after) {
            return !explains_health(service, after);
        }
        let is_back_in_service = |name: &str| {
            after.member(name).is_some_and(|known| known.member.status == MemberStatus::Alive)
                && after.node(name).is_some_and(|node| drain_of(node).is_none())
        };
        let hosts = match known {
            Some(hosts) => hosts,
            None if is_bereft(service, before) => return false,
            None => gone
                .filter(|routed| drain_of(&routed.node).is_some())
                .map(|routed| routed.node.record.name.to_string())
                .filter(|name| !is_back_in_service(name))
                .collect(),
        };
        let has_expired = hosts.is_empty();
        if !has_expired {
            self.0.insert(Folded::clone(service), hosts);
        }
        has_expired
    }

    /// Forgets the losses that have ended without a change of the catalog.
    pub(super) fn trim(&mut self, view: &View) {
        self.0.retain(|service, _| is_bereft(service, view));
    }
}

impl HistoryEvent {
    /// In an event about routing, the same word is the cause of an exclusion.
    pub(super) fn is_during_maintenance(&self) -> bool {
        self.reason == MAINTENANCE
            && !matches!(self.name, EventName::InstanceExcluded | EventName::InstanceIncluded)
    }

    /// The same event of a service, as a problem.
    pub(super) fn unplanned(self, view: &View) -> Self {
        let reason = if view.size_of(&self.service) == 0 { EMPTY } else { "" };
        Self { reason: reason.to_owned(), ..self }
    }

    /// Whether maintenance explains the event, or a service's last instance was deregistered on purpose.
    pub(super) fn is_planned(&self) -> bool {
        self.is_during_maintenance() || (self.reason == EMPTY && self.status.is_empty())
    }
}
