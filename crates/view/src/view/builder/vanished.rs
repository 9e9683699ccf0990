//! Remembers the services that have lost their last instance, or their last primary, without a deregistration.
//!
//! Without that memory, a service whose only host is shut down would look like one that never existed, and the best standby
//! would look like the primary. The same causes tell which removals are [crashes](super::crashes).

use super::ViewBuilder;
use super::crashes::{EndKind, InstanceEnd};
use super::late_crashes::UnexplainedRemovals;
use super::turnover::RecentTurnover;
use crate::model::{
    CrashCause, Generation, Health, InstanceId, LISTENER_CHECK_PREFIX, MemberStatus, NodeKey, NodeName,
};
use crate::view::health::{
    LostPrimaries, LostPrimary, VANISHED_FOR_MS, VANISHED_MAX, VanishedService, VanishedServices,
};
use crate::view::table::{Check, Folded, Instance, fold};
use crate::view::touched::Touched;
use crate::view::{CallerPlace, EventName, InstanceVerdict, View};
use imbl::OrdMap;
use std::sync::Arc;
use std::time::Duration;

/// This agent may have learned that much later than the owner that a check was critical.
const REMOVAL_SLACK: Duration = Duration::from_secs(5);
/// Another agent may have noticed a loss that much later than the one on which it was dismissed.
const DISMISSAL_SLACK_MS: u64 = 2_000;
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
    /// It had just been added to its host, as a new version is.
    was_new: bool,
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
    turnover: RecentTurnover,
}

/// The oldest of `losses`, if there are too many. They are a hundredth more than the excess, so that the search is rare.
fn oldest_beyond_limit<T: Clone>(losses: &OrdMap<Folded, T>, since_ms: fn(&T) -> u64) -> Vec<Folded> {
    if losses.len() <= VANISHED_MAX {
        return Vec::new();
    }
    let mut by_age: Vec<(u64, &Folded)> = losses.iter().map(|(name, loss)| (since_ms(loss), name)).collect();
    let (oldest, ..) = by_age.select_nth_unstable(losses.len() - VANISHED_MAX + VANISHED_MAX / 100);
    oldest.iter().map(|(_, name)| Folded::clone(name)).collect()
}

impl ViewBuilder {
    /// Makes the builder forget services at once. The view of a linked cluster cannot tell why an instance is gone.
    pub(crate) fn ignore_vanished(&mut self) {
        self.removals = None;
    }

    /// Keeps the lost primaries of an earlier run, by the lower-case names of their services.
    pub fn restore_lost_primaries(&mut self, primaries: impl IntoIterator<Item = (Folded, LostPrimary)>) {
        self.next.lost_primaries.extend(primaries.into_iter().take(VANISHED_MAX));
    }

    /// The lost primaries of the next view.
    pub const fn lost_primaries(&self) -> &LostPrimaries {
        &self.next.lost_primaries
    }

    /// Keeps the vanished services of an earlier run.
    pub fn restore_vanished(&mut self, services: impl IntoIterator<Item = VanishedService>) {
        let services = services.into_iter().take(VANISHED_MAX);
        self.next.vanished = services.map(|service| (fold(&service.name), service)).collect();
        self.touched.extend(self.next.vanished.keys().cloned().map(Touched::Service));
    }

    /// The vanished services of the next view.
    pub const fn vanished(&self) -> &VanishedServices {
        &self.next.vanished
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

    /// Forgets what each service had lost by the time at which it was dismissed.
    pub(crate) fn dismiss(&mut self, dismissed_ms: &dyn Fn(&str) -> Option<u64>) {
        let is_over = |service: &str, since_ms: u64| {
            dismissed_ms(service).is_some_and(|at| since_ms <= at.saturating_add(DISMISSAL_SLACK_MS))
        };
        self.end_crashes(is_over);
        self.end_losses(is_over);
    }

    pub(super) fn note_addition(&mut self, owner: NodeKey, service: &Folded, instance: &Instance) {
        let Some(removals) = &mut self.removals else { return };
        // A crash list that names this ID later is about this instance.
        removals.unexplained.forget(owner, instance.record.id());
        if self.next.catalog_state().is_ready() {
            removals.turnover.note_added(service, instance, self.unix_ms);
        }
        if instance.is_established() {
            self.note_start(service, instance);
        }
    }

    /// Call this when `instance` becomes established.
    pub(super) fn note_start(&mut self, service: &Folded, instance: &Instance) {
        let Some(removals) = self.removals.as_mut().filter(|_| self.next.catalog_state().is_ready()) else {
            return;
        };
        let replaces_crash = self.next.shortfalls.get(service).is_some_and(|known| !known.crashes.is_empty());
        removals.turnover.note_started(service, instance, replaces_crash, self.unix_ms);
    }

    /// Call this before the TTL of the `instance` on the node `name` is shown as expired.
    pub(super) fn note_expiry(&mut self, name: &Folded, instance: Option<&str>) {
        let (Some(removals), Some(node)) = (&mut self.removals, self.next.nodes.get(name)) else { return };
        let Some(instance) = instance.and_then(|id| node.instances.get(id)) else { return };
        if !instance.is_established() {
            return;
        }
        let service = fold(instance.record.name());
        let is_ready = |id: &str| {
            node.instances.get(id).is_some_and(|other| {
                InstanceVerdict::new(node, other, CallerPlace::SameHost).is_usable()
                    && other.record.priority() <= instance.record.priority()
            })
        };
        let listener =
            instance.checks.values().find(|check| check.record.id().starts_with(LISTENER_CHECK_PREFIX));
        let withdrawn_ms = listener.and_then(|check| self.next.trouble_since(node, check));
        let handover =
            removals.turnover.note_expired(&service, instance, withdrawn_ms, is_ready, self.unix_ms);
        let kind = if let Some(handover) = handover {
            EndKind::Replaced(handover)
        } else if node.instance_health(instance) == Health::Maintenance {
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
            was_new: removals.turnover.note_removed(service, instance, self.unix_ms),
            is_late: false,
            loss: has_timed_out.then_some(InstanceLoss::StayedCritical),
        });
    }

    /// Call this when a service gets its first instance.
    pub(super) fn forget_vanished(&mut self, service: &Folded) {
        if self.next.vanished.contains_key(service) {
            self.next.vanished.remove(service);
            self.touched.insert(Touched::Service(Folded::clone(service)));
            self.stamp();
        }
    }

    /// Call this when the verdicts of the services are up to date.
    pub(super) fn update_vanished(&mut self, recounted: &[Folded], published: &View) {
        let Some(mut removals) = self.removals.take() else { return };
        let mut ends = std::mem::take(&mut removals.expired);
        for removed in std::mem::take(&mut removals.pending) {
            let loss = self.loss_of(&removed, published);
            ends.extend(self.end_of(&removed, loss));
            let remaining = self.next.services.get(&removed.service);
            let is_gone = removed.was_last && remaining.is_none();
            let lowest = remaining.and_then(|service| service.verdicts.lowest_priority());
            if lowest.is_some_and(|lowest| lowest <= removed.instance.record.priority()) {
                if loss.is_none() {
                    removals.unexplained.add(removed, false, self.unix_ms);
                }
                continue;
            }
            if let Some(loss) = loss {
                self.add_lost_primary(&removed);
                if is_gone {
                    self.add_vanished(&removed, loss);
                }
                continue;
            }
            if is_gone {
                self.forget_vanished(&removed.service);
                self.forget_lost_primary(&removed.service);
            }
            removals.unexplained.add(removed, true, self.unix_ms);
        }
        for name in oldest_beyond_limit(&self.next.vanished, |service| service.since_unix_ms) {
            self.forget_vanished(&name);
        }
        for name in oldest_beyond_limit(&self.next.lost_primaries, |lost| lost.since_unix_ms) {
            self.forget_lost_primary(&name);
        }
        self.removals = Some(removals);
        self.update_shortfalls(ends, recounted, published);
    }

    /// What a removal means for the number of instances that its service needs.
    fn end_of(&self, removed: &RemovedInstance, loss: Option<InstanceLoss>) -> Option<InstanceEnd> {
        let RemovedInstance { service, instance, .. } = removed;
        // A broken version does not end by SIGKILL, but a young worker that runs out of memory does.
        let was_killed = matches!(loss, Some(InstanceLoss::Crashed(CrashCause::Signal(9))));
        let is_failed_deployment =
            || removed.was_new && !was_killed && self.next.established_on(&instance.node, service) > 0;
        let kind = match loss {
            None if !instance.is_established() => EndKind::CleanUp,
            Some(_) if !instance.is_established() => return None,
            Some(InstanceLoss::Crashed(cause)) if !removed.was_drained && !is_failed_deployment() => {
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

    fn add_vanished(&mut self, last: &RemovedInstance, loss: InstanceLoss) {
        let service = VanishedService {
            name: last.instance.record.name().to_owned(),
            since_unix_ms: self.unix_ms,
            reason: format!("{} {}", last.node, loss.describe()),
        };
        self.next.vanished.insert(last.service.clone(), service);
        self.touched.insert(Touched::Service(last.service.clone()));
        self.stamp();
    }

    fn add_lost_primary(&mut self, removed: &RemovedInstance) {
        let priority = removed.instance.record.priority();
        if self.next.lost_primaries.get(&removed.service).is_some_and(|lost| lost.priority < priority) {
            return;
        }
        let lost = LostPrimary { priority, since_unix_ms: self.unix_ms };
        self.next.lost_primaries.insert(removed.service.clone(), lost);
    }

    pub(super) fn forget_lost_primary(&mut self, service: &Folded) {
        if self.next.lost_primaries.contains_key(service) {
            self.next.lost_primaries.remove(service);
        }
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

    pub(super) fn expire_vanished(&mut self) {
        let now = self.unix_ms;
        // The clock may have been set back.
        let is_over = |_: &str, since_unix_ms: u64| since_unix_ms.abs_diff(now) >= VANISHED_FOR_MS;
        self.end_crashes(is_over);
        self.end_losses(is_over);
        if let Some(removals) = &mut self.removals {
            removals.turnover.expire(now);
            removals.unexplained.expire(now);
        }
    }

    fn end_losses(&mut self, is_over: impl Fn(&str, u64) -> bool) {
        for (name, lost) in &self.next.lost_primaries.clone() {
            if is_over(name, lost.since_unix_ms) {
                self.forget_lost_primary(name);
                self.dirty = true;
            }
        }
        let over = self.next.vanished.iter().filter(|(name, service)| is_over(name, service.since_unix_ms));
        for name in over.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.forget_vanished(&name);
        }
    }
}
