//! Collects [`Observation`]s for the agent's log and history.

use super::ViewBuilder;
use crate::model::{CheckStatus, CrashCause, NodeName, PackedCheck};
use crate::view::events::{EventName, Observation, ObservationScope, ReplacedRecord};
use crate::view::log::{Change, ChangeKind};
use crate::view::table::{Check, Folded, Instance, fold};
use std::sync::Arc;

impl ViewBuilder {
    /// Sets which observations to collect from now on. The caller must [take](Self::take_observations) them regularly.
    pub const fn set_observed(&mut self, scope: ObservationScope) {
        self.observed = scope;
    }

    /// Removes and returns the observations so far, oldest first.
    pub fn take_observations(&mut self) -> Vec<Observation> {
        std::mem::take(&mut self.observations)
    }

    pub(crate) fn observes_own_checks(&self) -> bool {
        self.observed != ObservationScope::Nothing
    }

    /// Notes a result of a check of this host. `reported` is the status that the catalog has for the check.
    pub(crate) fn observe_result(
        &mut self,
        result: PackedCheck,
        previous: CheckStatus,
        reported: CheckStatus,
    ) {
        let Some(own) = self.next.own_name.clone() else { return };
        let event = EventName::of_status(result.status());
        // The catalog has taken the result already. Its effects on instances belong after it.
        let is_this_check = |it: &Observation| matches!(&it.change.kind, ChangeKind::CheckChanged { check, .. } if it.reported.is_none() && check.record.id() == result.id());
        let last = self.observations.iter().rposition(|it| it.event != EventName::InstanceHealth);
        let at = last
            .filter(|at| is_this_check(&self.observations[*at]))
            .map_or(self.observations.len(), |at| at + 1);
        if let Some(change) = self.unlogged_check(&own, result, previous) {
            self.observations.insert(
                at,
                Observation {
                    event,
                    change,
                    cause: None,
                    reported: Some(reported),
                    replaced: None,
                    crash: None,
                },
            );
        }
    }

    /// Notes the first output of a check that was registered as critical. It changes no status, but it is the reason.
    pub(super) fn observe_first_output(&mut self, node: &Folded, record: &PackedCheck) {
        if self.observed == ObservationScope::Everything
            && let Some(change) = self.unlogged_check(node, record.clone(), record.status())
        {
            self.observe(EventName::of_status(record.status()), change);
        }
    }

    /// Notes an update of a check that the log of changes does not name. `node` is `None` for this host.
    pub(crate) fn observe_redefinition(
        &mut self,
        node: Option<&Folded>,
        record: &PackedCheck,
        replaced: ReplacedRecord,
    ) {
        if self.observed == ObservationScope::Everything
            && let Some(node) = node.or(self.next.own_name.as_ref())
            && let Some(change) = self.unlogged_check(node, record.clone(), record.status())
        {
            let position = self.observations.len();
            self.observe(EventName::CheckUpdated, change);
            self.note_replaced(position, replaced);
        }
    }

    /// Notes that a removal was a crash. If its observation has been taken already, a second one follows.
    pub(super) fn observe_crash(&mut self, node: NodeName, instance: Arc<Instance>, cause: CrashCause) {
        if self.observed != ObservationScope::Everything {
            return;
        }
        let is_removal = |observation: &Observation| matches!(&observation.change.kind, ChangeKind::InstanceRemoved(removed) if Arc::ptr_eq(removed, &instance));
        let position = self.observations.iter().rposition(is_removal).unwrap_or(self.observations.len());
        if position == self.observations.len() {
            let change = Change {
                sequence: 0,
                index: 0,
                node,
                service: Some(fold(instance.record.name())),
                service_sequence: 0,
                at_unix_ms: self.unix_ms,
                kind: ChangeKind::InstanceRemoved(instance),
            };
            self.observe(EventName::InstanceDeregistered, Arc::new(change));
        }
        self.observations[position].crash = Some(cause);
    }

    /// Adds the earlier record to the observation at `position`, if that was collected.
    pub(super) fn note_replaced(&mut self, position: usize, replaced: ReplacedRecord) {
        if let Some(observation) = self.observations.get_mut(position) {
            observation.replaced = Some(replaced);
        }
    }

    /// Notes a second name for a change, such as the restart of a member that returns.
    pub(super) fn observe_also(&mut self, event: EventName) {
        if self.observed == ObservationScope::Everything
            && let Some(last) = self.observations.last().cloned()
        {
            self.observations.insert(self.observations.len() - 1, Observation { event, ..last });
        }
    }

    pub(super) fn observe(&mut self, event: EventName, change: Arc<Change>) {
        if self.observed != ObservationScope::Everything {
            return;
        }
        let cause = match &change.kind {
            ChangeKind::InstanceAdded(instance, _) | ChangeKind::InstanceChanged(instance, _) => {
                self.next.nodes.get(&**instance.node).and_then(|node| node.cause_for(instance)).cloned()
            }
            _ => None,
        };
        self.observations.push(Observation {
            event,
            change,
            cause,
            reported: None,
            replaced: None,
            crash: None,
        });
    }

    /// Vetoes are updated last, so the change of a host was observed with the veto that its instance had before.
    pub(super) fn correct_vetoed_observations(&mut self) {
        for observation in &mut self.observations {
            if observation.event == EventName::InstanceHealth
                && observation.change.index > self.next.index
                && observation.cause.as_ref().is_some_and(Check::is_veto)
                && let ChangeKind::InstanceChanged(observed, _) = &observation.change.kind
                && let Some(node) = self.next.nodes.get(&**observed.node)
                && let Some(instance) = node.instances.get(observed.record.id())
            {
                observation.cause = node.cause_for(instance).cloned();
                Arc::make_mut(&mut observation.change).kind =
                    ChangeKind::InstanceChanged(Arc::clone(instance), node.instance_health(instance));
            }
        }
    }

    /// `None` if the view does not show the check's node or instance.
    fn unlogged_check(
        &self,
        node: &Folded,
        record: PackedCheck,
        previous: CheckStatus,
    ) -> Option<Arc<Change>> {
        let node = self.next.nodes.get(node)?;
        let instance = match record.service_id() {
            Some(id) => Some(node.instances.get(id)?),
            None => None,
        };
        let health = instance.map_or_else(|| node.health(), |instance| node.instance_health(instance));
        let check = Check { record, create_index: 0, modify_index: 0 };
        Some(Arc::new(Change {
            sequence: 0,
            index: 0,
            node: node.record.name.clone(),
            service: instance.map(|instance| fold(instance.record.name())),
            service_sequence: 0,
            at_unix_ms: self.unix_ms,
            kind: ChangeKind::CheckChanged { check, previous: Some(previous), health },
        }))
    }
}
