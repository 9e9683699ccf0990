//! Decides which events an operator's maintenance explains.
//!
//! Whoever drains a host or an instance declares that it may stop working. From then until the drain ends, its silence, its
//! failing checks and the death of its processes are expected, however the host goes down and comes back. Such events stay in the
//! history, with the reason [`MAINTENANCE`], so that no reader mistakes them for failures. Only the declared drain counts, and
//! never the timing of events.

use super::event::HistoryEvent;
use crate::model::{Health, HealthReport, ServiceHealth};
use crate::view::{ChangeKind, Check, EventName, Instance, Node, View};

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
pub(super) fn explains_health(report: &HealthReport, view: &View) -> bool {
    if report.health != ServiceHealth::Standby {
        return report.drained;
    }
    let instances = view.routing(&report.service);
    let lowest = instances.iter().map(|routed| routed.instance.record.priority()).min();
    let mut primaries = instances.iter().filter(|routed| Some(routed.instance.record.priority()) == lowest);
    primaries.all(|routed| routed.health == Health::Maintenance)
}

/// Whether a service has a planned outage in `view`.
pub(super) fn has_planned_outage(service: &str, view: &View) -> bool {
    view.downtime(service).is_some_and(|downtime| downtime.is_in_maintenance())
}

impl HistoryEvent {
    /// In an event about routing, the same word is the cause of an exclusion.
    pub(super) fn is_during_maintenance(&self) -> bool {
        self.reason == MAINTENANCE
            && !matches!(self.name, EventName::InstanceExcluded | EventName::InstanceIncluded)
    }

    /// Whether maintenance explains the event, or a service's last instance was deregistered on purpose.
    pub(super) fn is_planned(&self) -> bool {
        self.is_during_maintenance() || (self.reason == EMPTY && self.status.is_empty())
    }
}
