//! Keeps the [shortfalls](crate::view::crashes) of services: a crash opens one, and a replacement, a dismissal or time ends it.

use super::ViewBuilder;
use crate::model::{CrashCause, CrashReport, Health, NodeName};
use crate::view::table::{Check, Folded, Instance, fold};
use crate::view::touched::Touched;
use crate::view::{ServiceShortfall, ServiceShortfalls, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A further service replaces the one whose last crash is the oldest.
const SERVICES_MAX: usize = 1_000;
/// Crashes and stops of one service. A further one replaces the oldest.
const CRASHES_MAX: usize = 64;
/// The old and the new version of a deployment run side by side for at most this long.
const OVERLAP_MS: u64 = 120_000;
/// See [`ServiceShortfall::recent`].
const RECENT_MS: u64 = 300_000;
/// Further hosts and services are not tracked, so the failure of a new version there counts as a crash.
const TURNOVERS_MAX: usize = 4_096;

/// An instance has ceased to run.
#[derive(Debug)]
pub(super) struct InstanceEnd {
    pub(super) service: Folded,
    pub(super) node: NodeName,
    pub(super) id: String,
    pub(super) kind: EndKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndKind {
    Crash(CrashCause),
    /// It was taken for a stop at first.
    LateCrash(CrashCause),
    Stop,
    /// Somebody has deregistered an instance that was not established.
    CleanUp,
}

/// How the instances of one service on one host have changed within [`OVERLAP_MS`].
#[derive(Debug, Default)]
struct HostTurnover {
    /// Registrations minus removals.
    balance: i32,
    newest: String,
    changed_ms: u64,
}

/// Tells a new version that fails alongside the old one from a crash that costs capacity.
#[derive(Debug, Default)]
pub(super) struct RecentTurnover(BTreeMap<(Folded, Folded), HostTurnover>);

impl RecentTurnover {
    pub(super) fn note_added(&mut self, service: &Folded, instance: &Instance, now_ms: u64) {
        if let Some(turnover) = self.at(service, instance, now_ms) {
            turnover.balance += 1;
            instance.record.id().clone_into(&mut turnover.newest);
        }
    }

    /// Returns whether the instance was a recent addition to its host, rather than a restart.
    pub(super) fn note_removed(&mut self, service: &Folded, instance: &Instance, now_ms: u64) -> bool {
        let Some(turnover) = self.at(service, instance, now_ms) else { return false };
        turnover.balance -= 1;
        turnover.balance >= 0 && turnover.newest == instance.record.id()
    }

    fn at(&mut self, service: &Folded, instance: &Instance, now_ms: u64) -> Option<&mut HostTurnover> {
        let key = (Folded::clone(service), Folded::clone(&instance.node));
        if self.0.len() >= TURNOVERS_MAX && !self.0.contains_key(&key) {
            return None;
        }
        let turnover = self.0.entry(key).or_default();
        if turnover.changed_ms.abs_diff(now_ms) >= OVERLAP_MS {
            *turnover = HostTurnover::default();
        }
        turnover.changed_ms = now_ms;
        Some(turnover)
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, turnover| turnover.changed_ms.abs_diff(now_ms) < OVERLAP_MS);
    }
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() >= CRASHES_MAX {
        list.remove(0);
    }
    list.push(item);
}

impl View {
    fn established(&self, service: &str) -> u32 {
        self.service(service).map_or(0, |service| service.standings.established)
    }

    pub(super) fn established_on(&self, node: &str, service: &str) -> usize {
        let instances = self.node(node).into_iter().flat_map(|node| node.instances.values());
        instances
            .filter(|instance| *fold(instance.record.name()) == *service && instance.is_established())
            .count()
    }

    /// Ends the crashes that are replaced by now.
    fn settle(&self, service: &str, shortfall: &mut ServiceShortfall) {
        let stops = shortfall.stops.len();
        shortfall.stops.retain(|(node, left)| self.established_on(node, service) <= *left);
        shortfall.needed += (stops - shortfall.stops.len()) as u32;
        let instance_of = |crash: &CrashReport| {
            let node = self.node(&crash.node)?;
            Some((node, node.instances.get(&crash.id)?))
        };
        let is_back =
            |crash: &CrashReport| instance_of(crash).is_some_and(|(_, instance)| instance.is_established());
        while shortfall.crashes.len() > shortfall.needed.saturating_sub(self.established(service)) as usize {
            let replaced = shortfall.crashes.remove(shortfall.crashes.iter().position(is_back).unwrap_or(0));
            push_bounded(&mut shortfall.settled, replaced);
        }
        if self.catalog_state().is_ready() {
            shortfall.settled.retain(|crash| {
                instance_of(crash).is_some_and(|(node, instance)| {
                    node.health() != Health::Critical
                        && node.instance_health(instance) == Health::Critical
                        && instance.checks.values().any(Check::has_expired)
                })
            });
        }
    }
}

impl ViewBuilder {
    /// Keeps the shortfalls of an earlier run.
    pub fn restore_shortfalls(&mut self, shortfalls: ServiceShortfalls) {
        self.next.shortfalls = shortfalls;
    }

    /// The shortfalls of the next view.
    pub const fn shortfalls(&self) -> &ServiceShortfalls {
        &self.next.shortfalls
    }

    /// Applies `ends` and all other changes since `published`. Call this when the standings of the services are up to date.
    pub(super) fn update_shortfalls(
        &mut self,
        ends: Vec<InstanceEnd>,
        recounted: &[Folded],
        published: &View,
    ) {
        let mut changed: BTreeSet<Folded> =
            recounted.iter().filter(|name| self.next.shortfalls.contains_key(*name)).cloned().collect();
        for InstanceEnd { service, node, id, kind } in ends {
            let is_crash = matches!(kind, EndKind::Crash(_) | EndKind::LateCrash(_));
            let known = self.next.shortfalls.get(&service).map(|known| ServiceShortfall::clone(known));
            let Some(mut shortfall) = known.or(is_crash.then(ServiceShortfall::default)) else { continue };
            if shortfall.crashes.is_empty() {
                (shortfall.needed, shortfall.stops) = (published.established(&service), Vec::new());
            }
            let (host, since_unix_ms) = (fold(node.as_str()), self.unix_ms);
            match kind {
                EndKind::Crash(cause) | EndKind::LateCrash(cause) => {
                    if kind == EndKind::LateCrash(cause) {
                        shortfall.needed += 1;
                        let stop = shortfall.stops.iter().rposition(|(stopped, _)| *stopped == host);
                        stop.into_iter().for_each(|position| drop(shortfall.stops.remove(position)));
                    }
                    let crash =
                        CrashReport { node: node.to_string(), id, cause: cause.to_string(), since_unix_ms };
                    shortfall
                        .crashes
                        .retain(|earlier| (&earlier.node, &earlier.id) != (&crash.node, &crash.id));
                    push_bounded(&mut shortfall.recent, crash.clone());
                    push_bounded(&mut shortfall.crashes, crash);
                    for (_, left) in shortfall.stops.iter_mut().filter(|(stopped, _)| *stopped == host) {
                        *left = left.saturating_sub(1);
                    }
                }
                EndKind::Stop => {
                    shortfall.needed = shortfall.needed.saturating_sub(1);
                    let left = self.next.established_on(&host, &service);
                    push_bounded(&mut shortfall.stops, (host, left));
                }
                EndKind::CleanUp => {
                    shortfall.end_where(|crash| crash.node == node.as_str() && crash.id == id)
                }
            }
            self.set_shortfall(&service, shortfall);
            changed.insert(service);
        }
        for service in changed {
            self.edit_shortfall(&service, |_| {});
        }
    }

    /// Ends the crashes that began at a time which `is_over` accepts for their service.
    pub(super) fn end_crashes(&mut self, is_over: impl Fn(&str, u64) -> bool) {
        let now = self.unix_ms;
        for (service, shortfall) in Arc::clone(&self.next.shortfalls).iter() {
            let is_ended = |crash: &CrashReport| is_over(service, crash.since_unix_ms);
            let is_old = |crash: &CrashReport| crash.since_unix_ms.abs_diff(now) >= RECENT_MS;
            if shortfall.crashes.iter().chain(&shortfall.recent).any(is_ended)
                || shortfall.recent.iter().any(is_old)
            {
                self.edit_shortfall(service, |shortfall| {
                    shortfall.recent.retain(|crash| !is_old(crash));
                    shortfall.end_where(is_ended);
                });
            }
        }
    }

    fn edit_shortfall(&mut self, service: &Folded, edit: impl FnOnce(&mut ServiceShortfall)) {
        let Some(known) = self.next.shortfalls.get(service) else { return };
        let mut shortfall = ServiceShortfall::clone(known);
        edit(&mut shortfall);
        self.next.settle(service, &mut shortfall);
        self.set_shortfall(service, shortfall);
    }

    fn set_shortfall(&mut self, service: &Folded, shortfall: ServiceShortfall) {
        let is_over =
            shortfall.crashes.is_empty() && shortfall.settled.is_empty() && shortfall.recent.is_empty();
        if self.next.shortfalls.get(service).map(|known| &**known) == (!is_over).then_some(&shortfall) {
            return;
        }
        let all = Arc::make_mut(&mut self.next.shortfalls);
        if is_over {
            all.remove(service);
        } else {
            all.insert(Folded::clone(service), Arc::new(shortfall));
        }
        let last_crash =
            |shortfall: &ServiceShortfall| shortfall.crashes.last().map(|crash| crash.since_unix_ms);
        if all.len() > SERVICES_MAX
            && let Some((oldest, _)) = all.iter().min_by_key(|(_, shortfall)| last_crash(shortfall))
        {
            all.remove(&oldest.clone());
        }
        self.touched.insert(Touched::Service(Folded::clone(service)));
        let stamp = self.stamp();
        if self.next.services.contains_key(service) {
            self.edit_service(service, |service| service.silence_index = stamp);
        }
    }
}

impl ServiceShortfall {
    /// Ends these crashes, and needs no replacement for them.
    fn end_where(&mut self, is_ended: impl Fn(&CrashReport) -> bool) {
        self.recent.retain(|crash| !is_ended(crash));
        for crash in self.crashes.extract_if(.., |crash| is_ended(crash)) {
            self.needed = self.needed.saturating_sub(1);
            push_bounded(&mut self.settled, crash);
        }
    }
}
