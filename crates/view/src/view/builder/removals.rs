//! Tells why instances are gone, and which removals are [losses](crate::view::losses) of their services.

use super::ViewBuilder;
use super::late_crashes::UnexplainedRemovals;
use crate::model::{CrashCause, Generation, Health, InstanceId, MemberStatus, NodeKey, NodeName};
use crate::view::losses::{EndKind, InstanceEnd};
use crate::view::table::{Check, Folded, Instance, fold};
use crate::view::{EventName, View};
use std::sync::Arc;
use std::time::Duration;

/// This agent may have learned that much later than the owner that a check was critical.
const REMOVAL_SLACK: Duration = Duration::from_secs(5);
/// The table of an agent that has restarted arrives within this time. A later removal has only missed its deletion.
const NEW_RUN_MS: u64 = 10 * 60_000;

/// Why an instance is gone although nobody deregistered it.
#[derive(Debug, Clone, Copy)]
enum InstanceLoss {
    Crashed(CrashCause),
    Hidden,
    StayedCritical,
    NotInNewRun,
    HostLeft,
    HostRemoved,
}

impl InstanceLoss {
    /// What the node has done to the last instance.
    fn describe(self) -> String {
        let text = match self {
            Self::Crashed(cause) => return format!("lost the last instance, because its process {cause}"),
            Self::Hidden => "had the last instance, which was hidden because it lacks a valid signature",
            Self::StayedCritical => "removed the last instance, because it stayed critical",
            Self::NotInNewRun => "restarted without the last instance",
            Self::HostLeft => "left the cluster with the last instance",
            Self::HostRemoved => "was removed from the cluster with the last instance",
        };
        text.to_owned()
    }
}

#[derive(Debug)]
pub(super) struct RemovedInstance {
    pub(super) service: Folded,
    pub(super) instance: Arc<Instance>,
    pub(super) node: NodeName,
    was_last: bool,
    was_drained: bool,
    /// It has counted as a stop already.
    is_late: bool,
    /// Why it was removed from a node that stays, unless it was deregistered.
    loss: Option<InstanceLoss>,
}

/// The removed instances whose cause is not final.
#[derive(Debug, Default)]
pub(super) struct InstanceRemovals {
    /// Since the last publication. Only the next one shows whether their nodes have gone too.
    pending: Vec<RemovedInstance>,
    unexplained: UnexplainedRemovals,
    /// The instances whose heartbeats have stopped since the last publication.
    expired: Vec<InstanceEnd>,
}

/// What a removal means for a service that it leaves without a primary.
pub(super) enum RemovalOutcome {
    /// With this priority.
    LostPrimary(u16),
    Vanished {
        name: String,
        reason: String,
    },
    /// Its last instance was removed on purpose.
    Retired,
}

impl ViewBuilder {
    /// Makes the builder record no losses. The view of a linked cluster cannot tell why an instance is gone.
    pub(crate) fn ignore_losses(&mut self) {
        self.removals = None;
    }

    /// Like [`Self::remove_service`], for an instance that the table of this `generation` has no deletion of.
    pub(crate) fn lose_service(&mut self, owner: NodeKey, id: &InstanceId, generation: Generation) {
        // A generation is the time of the start.
        if generation.0.abs_diff(self.unix_ms) < NEW_RUN_MS {
            self.remove_lost(owner, id, InstanceLoss::NotInNewRun);
        } else {
            self.remove_service(owner, id);
        }
    }

    /// Like [`Self::remove_service`], for an instance in its owner's crash list.
    pub(crate) fn remove_crashed(&mut self, owner: NodeKey, id: &InstanceId, cause: CrashCause) {
        let position = self.observations.len();
        self.remove_lost(owner, id, InstanceLoss::Crashed(cause));
        for observation in &mut self.observations[position..] {
            if observation.event == EventName::InstanceDeregistered {
                observation.crash = Some(cause);
            }
        }
    }

    /// Like [`Self::remove_service`], for an instance that may not use its protected name.
    pub(crate) fn hide_service(&mut self, owner: NodeKey, id: &InstanceId) {
        self.remove_lost(owner, id, InstanceLoss::Hidden);
    }

    fn remove_lost(&mut self, owner: NodeKey, id: &InstanceId, loss: InstanceLoss) {
        let position = self.removals.as_ref().map_or(0, |removals| removals.pending.len());
        self.remove_service(owner, id);
        if let Some(removed) = self.removals.as_mut().and_then(|removals| removals.pending.get_mut(position))
        {
            removed.loss = Some(loss);
        }
    }

    /// Applies a new crash list of `owner` to the instances that are gone already.
    pub(crate) fn note_late_crashes(
        &mut self,
        owner: NodeKey,
        cause_of: &dyn Fn(&str) -> Option<CrashCause>,
    ) {
        let Some(InstanceRemovals { pending, unexplained, .. }) = &mut self.removals else { return };
        let crash_of = |removed: &RemovedInstance| {
            if removed.node.key() == owner { cause_of(removed.instance.record.id()) } else { None }
        };
        let late = unexplained.take_crashes(owner, cause_of);
        // They precede the removals since the last publication.
        pending.splice(..0, late.into_iter().map(|removed| RemovedInstance { is_late: true, ..removed }));
        let mut explained = Vec::new();
        for removed in
            pending.iter_mut().filter(|removed| !matches!(removed.loss, Some(InstanceLoss::Crashed(_))))
        {
            if let Some(cause) = crash_of(removed) {
                removed.loss = Some(InstanceLoss::Crashed(cause));
                explained.push((removed.node.clone(), Arc::clone(&removed.instance), cause));
            }
        }
        for (node, instance, cause) in explained {
            self.observe_crash(node, instance, cause);
            self.dirty = true;
        }
    }

    pub(super) fn note_addition(&mut self, owner: NodeKey, instance: &Instance) {
        let Some(removals) = &mut self.removals else { return };
        // A crash list that names this ID later is about this instance.
        removals.unexplained.forget(owner, instance.record.id());
    }

    /// Call this before the TTL of the `instance` on the node `name` is shown as expired.
    pub(super) fn note_expiry(&mut self, name: &Folded, instance: Option<&str>) {
        let (Some(removals), Some(node)) = (&mut self.removals, self.next.nodes.get(name)) else { return };
        let Some(instance) = instance.and_then(|id| node.instances.get(id)) else { return };
        if !instance.is_established() {
            return;
        }
        let service = fold(instance.record.name());
        let kind = if node.instance_health(instance) == Health::Maintenance {
            EndKind::Stop
        } else {
            EndKind::Crash(CrashCause::NoHeartbeat)
        };
        let (node, id) = (node.record.name.clone(), instance.record.id().to_owned());
        removals.expired.push(InstanceEnd { service, node, id, kind });
    }

    /// Call this before `instance` is removed.
    pub(super) fn note_removal(&mut self, service: &Folded, instance: &Arc<Instance>) {
        let Some(removals) = &mut self.removals else { return };
        let Some(node) = self.next.nodes.get(&**instance.node) else { return };
        let has_timed_out = instance.checks.values().any(|check| {
            let times = self.next.trouble_since(node, check).zip(check.record.removal_delay());
            times.is_some_and(|(since_ms, delay)| {
                Duration::from_millis(self.unix_ms.saturating_sub(since_ms)) + REMOVAL_SLACK >= delay
            })
        });
        removals.pending.push(RemovedInstance {
            service: Folded::clone(service),
            instance: Arc::clone(instance),
            node: node.record.name.clone(),
            was_last: self.next.size_of(service) == 1,
            was_drained: node.instance_health(instance) == Health::Maintenance,
            is_late: false,
            loss: has_timed_out.then_some(InstanceLoss::StayedCritical),
        });
    }

    /// Judges the removals since `published`. Call this when the verdicts of the services are up to date.
    pub(super) fn take_removals(
        &mut self,
        published: &View,
    ) -> (Vec<(Folded, RemovalOutcome)>, Vec<InstanceEnd>) {
        let Some(mut removals) = self.removals.take() else { return Default::default() };
        let (mut outcomes, mut ends) = (Vec::new(), std::mem::take(&mut removals.expired));
        for removed in std::mem::take(&mut removals.pending) {
            let loss = self.loss_of(&removed, published);
            ends.extend(self.end_of(&removed, loss));
            let (lowest, priority) =
                (self.next.lowest_priority(&removed.service), removed.instance.record.priority());
            let was_last_primary = lowest.is_none_or(|lowest| lowest > priority);
            let was_last = removed.was_last && lowest.is_none();
            let mut note = |outcome| outcomes.push((Folded::clone(&removed.service), outcome));
            let Some(loss) = loss else {
                if was_last {
                    note(RemovalOutcome::Retired);
                }
                removals.unexplained.add(removed, was_last_primary, self.unix_ms);
                continue;
            };
            if was_last_primary {
                note(RemovalOutcome::LostPrimary(priority));
            }
            if was_last {
                let name = removed.instance.record.name().to_owned();
                note(RemovalOutcome::Vanished {
                    name,
                    reason: format!("{} {}", removed.node, loss.describe()),
                });
            }
        }
        self.removals = Some(removals);
        (outcomes, ends)
    }

    /// What a removal means for the number of instances that its service needs.
    fn end_of(&self, removed: &RemovedInstance, loss: Option<InstanceLoss>) -> Option<InstanceEnd> {
        let RemovedInstance { service, instance, .. } = removed;
        let kind = match loss {
            None if !instance.is_established() => EndKind::CleanUp,
            Some(_) if !instance.is_established() => return None,
            Some(InstanceLoss::Crashed(cause)) if !removed.was_drained => {
                if removed.is_late {
                    EndKind::LateCrash(cause)
                } else {
                    EndKind::Crash(cause)
                }
            }
            _ if removed.is_late => return None,
            _ => EndKind::Stop,
        };
        // This agent is exiting, or a new attempt has failed before it could replace the crash.
        let is_exit = removed.node.key() == self.next.own && !self.next.nodes.contains_key(&*instance.node);
        let is_failed_start = kind == EndKind::CleanUp && !instance.checks.values().any(Check::has_expired);
        if is_exit || is_failed_start {
            return None;
        }
        Some(InstanceEnd {
            service: Folded::clone(service),
            node: removed.node.clone(),
            id: instance.record.id().to_owned(),
            kind,
        })
    }

    /// `None` if the instance was removed on purpose.
    fn loss_of(&self, removed: &RemovedInstance, published: &View) -> Option<InstanceLoss> {
        let name = &**removed.instance.node;
        let [before, now] =
            [published, &self.next].map(|view| view.members.get(name).map(|it| it.member.status));
        match now {
            _ if self.next.nodes.contains_key(name) => removed.loss,
            // This agent is exiting, and its next run has the instance again.
            _ if removed.node.key() == self.next.own => None,
            Some(_) => Some(InstanceLoss::HostLeft),
            // An agent that moves to another cluster forgets live members.
            None if before == Some(MemberStatus::Alive) => None,
            None => Some(InstanceLoss::HostRemoved),
        }
    }

    pub(super) fn expire_removals(&mut self) {
        if let Some(removals) = &mut self.removals {
            removals.unexplained.expire(self.unix_ms);
        }
    }
}
