//! Keeps the [shortfalls](crate::view::crashes) of services: a crash opens one, and a replacement, a dismissal or time ends it.

use super::ViewBuilder;
use super::turnover::Handover;
use crate::model::{CrashCause, CrashReport, Health, NodeName};
use crate::view::crashes::CRASHES_MAX;
use crate::view::health::VANISHED_MAX;
use crate::view::table::{Check, Folded, fold};
use crate::view::touched::Touched;
use crate::view::{ServiceShortfall, ServiceShortfalls, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The [size](ServiceShortfall::size) of all shortfalls together. Beyond it, the services with the oldest crashes are forgotten.
const TOTAL_SIZE_MAX: usize = 4 * VANISHED_MAX;
/// See [`ServiceShortfall::recent`].
const RECENT_MS: u64 = 300_000;

/// An instance has ceased to run.
#[derive(Debug)]
pub(super) struct InstanceEnd {
    pub(super) service: Folded,
    pub(super) node: NodeName,
    pub(super) id: String,
    pub(super) kind: EndKind,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum EndKind {
    Crash(CrashCause),
    /// It was taken for a stop at first.
    LateCrash(CrashCause),
    Stop,
    /// Its heartbeats have stopped after a newer instance took its place.
    Replaced(Handover),
    /// Somebody has deregistered an instance that was not established.
    CleanUp,
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() >= CRASHES_MAX {
        list.remove(0);
    }
    list.push(item);
}

impl View {
    fn established(&self, service: &str) -> u32 {
        self.service(service).map_or(0, |service| service.verdicts.established)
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
        let mut counts: BTreeMap<Folded, usize> = BTreeMap::new();
        shortfall.stops.retain(|(node, left)| {
            *counts.entry(Folded::clone(node)).or_insert_with(|| self.established_on(node, service)) <= *left
        });
        shortfall.needed += (stops - shortfall.stops.len()) as u32;
        let instance_of = |crash: &CrashReport| {
            let node = self.node(&crash.node)?;
            Some((node, node.instances.get(&crash.id)?))
        };
        let is_back =
            |crash: &CrashReport| instance_of(crash).is_some_and(|(_, instance)| instance.is_established());
        let missing = shortfall.needed.saturating_sub(self.established(service)) as usize;
        let excess = shortfall.crashes.len().saturating_sub(missing);
        // An instance that is back has replaced its own crash, but a full list also stands for crashes that it does not name.
        let back_max = if shortfall.crashes.len() < CRASHES_MAX { usize::MAX } else { excess };
        let mut replaced: Vec<_> =
            shortfall.crashes.extract_if(.., |crash| is_back(crash)).take(back_max).collect();
        replaced.extend(shortfall.crashes.drain(..excess.saturating_sub(replaced.len())));
        replaced.into_iter().for_each(|crash| push_bounded(&mut shortfall.settled, crash));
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

    /// Applies `ends` and all other changes since `published`. Call this when the verdicts of the services are up to date.
    pub(super) fn update_shortfalls(
        &mut self,
        ends: Vec<InstanceEnd>,
        recounted: &[Folded],
        published: &View,
    ) {
        let known =
            |name: &Folded| self.next.shortfalls.get(name).map(|known| ServiceShortfall::clone(known));
        let mut changed: BTreeMap<Folded, ServiceShortfall> =
            recounted.iter().filter_map(|name| Some((Folded::clone(name), known(name)?))).collect();
        let has_ends = !ends.is_empty();
        for end in ends {
            if !changed.contains_key(&end.service) {
                let opens = !matches!(end.kind, EndKind::Stop | EndKind::CleanUp);
                let Some(shortfall) = known(&end.service).or(opens.then(ServiceShortfall::default)) else {
                    continue;
                };
                changed.insert(Folded::clone(&end.service), shortfall);
            }
            let shortfall = changed.get_mut(&end.service).expect("it was just inserted");
            if shortfall.crashes.is_empty() {
                (shortfall.needed, shortfall.stops) = (published.established(&end.service), Vec::new());
            }
            shortfall.apply(end, &self.next, self.unix_ms);
        }
        let has_grown = has_ends && !changed.is_empty();
        for (service, mut shortfall) in changed {
            self.next.settle(&service, &mut shortfall);
            self.set_shortfall(&service, shortfall);
        }
        if has_grown {
            self.limit_shortfalls();
        }
    }

    /// Forgets a hundredth more than the excess, so that the sorting is rare.
    fn limit_shortfalls(&mut self) {
        let all = self.next.shortfalls.clone();
        let mut size: usize = all.values().map(|shortfall| shortfall.size()).sum();
        if size <= TOTAL_SIZE_MAX {
            return;
        }
        let mut by_age: Vec<_> = all.iter().collect();
        by_age.sort_by_key(|(_, shortfall)| shortfall.crashes.last().map(|crash| crash.since_unix_ms));
        for (service, shortfall) in by_age {
            if size <= TOTAL_SIZE_MAX - TOTAL_SIZE_MAX / 100 {
                break;
            }
            size -= shortfall.size();
            self.set_shortfall(service, ServiceShortfall::default());
        }
    }

    /// Ends the crashes that began at a time which `is_over` accepts for their service.
    pub(super) fn end_crashes(&mut self, is_over: impl Fn(&str, u64) -> bool) {
        let now = self.unix_ms;
        for (service, shortfall) in &self.next.shortfalls.clone() {
            let is_ended = |crash: &CrashReport| is_over(service, crash.since_unix_ms);
            let is_old = |crash: &CrashReport| crash.since_unix_ms.abs_diff(now) >= RECENT_MS;
            if shortfall.crashes.iter().chain(&shortfall.recent).any(is_ended)
                || shortfall.recent.iter().any(is_old)
            {
                let mut shortfall = ServiceShortfall::clone(shortfall);
                shortfall.recent.retain(|crash| !is_old(crash));
                shortfall.end_where(is_ended);
                self.next.settle(service, &mut shortfall);
                self.set_shortfall(service, shortfall);
            }
        }
    }

    fn set_shortfall(&mut self, service: &Folded, shortfall: ServiceShortfall) {
        let is_over =
            shortfall.crashes.is_empty() && shortfall.settled.is_empty() && shortfall.recent.is_empty();
        if self.next.shortfalls.get(service).map(|known| &**known) == (!is_over).then_some(&shortfall) {
            return;
        }
        if is_over {
            self.next.shortfalls.remove(service);
        } else {
            self.next.shortfalls.insert(Folded::clone(service), Arc::new(shortfall));
        }
        self.touched.insert(Touched::Service(Folded::clone(service)));
        let stamp = self.stamp();
        if self.next.services.contains_key(service) {
            self.edit_service(service, |service| service.silence_index = stamp);
        }
    }
}

impl ServiceShortfall {
    /// `view` no longer counts the instance that has ended.
    fn apply(&mut self, InstanceEnd { service, node, id, kind }: InstanceEnd, view: &View, now_ms: u64) {
        let host = fold(node.as_str());
        let report = |cause: CrashCause| CrashReport {
            node: node.to_string(),
            id: id.clone(),
            cause: cause.to_string(),
            since_unix_ms: now_ms,
        };
        let is_same = |crash: &CrashReport| crash.id == id && crash.node == node.as_str();
        match kind {
            EndKind::Crash(cause) | EndKind::LateCrash(cause) => {
                self.crashes.retain(|earlier| !is_same(earlier));
                push_bounded(&mut self.recent, report(cause));
                push_bounded(&mut self.crashes, report(cause));
                if kind == EndKind::LateCrash(cause) {
                    // The host's numbers lack the instance already, so only its stop is taken back. The first has most left.
                    self.needed += 1;
                    let stop = self.stops.iter().position(|(stopped, _)| *stopped == host);
                    stop.into_iter().for_each(|position| drop(self.stops.remove(position)));
                } else {
                    for (_, left) in self.stops.iter_mut().filter(|(stopped, _)| *stopped == host) {
                        *left = left.saturating_sub(1);
                    }
                }
            }
            EndKind::Stop | EndKind::Replaced(_) => {
                if let EndKind::Replaced(Handover::Restart { first_id }) = &kind {
                    push_bounded(
                        &mut self.recent,
                        CrashReport { id: first_id.clone(), ..report(CrashCause::NoHeartbeat) },
                    );
                }
                if kind != EndKind::Stop {
                    self.settled.retain(|earlier| !is_same(earlier));
                    push_bounded(&mut self.settled, report(CrashCause::NoHeartbeat));
                }
                if !self.crashes.is_empty() {
                    self.needed = self.needed.saturating_sub(1);
                    let left = view.established_on(&host, &service);
                    push_bounded(&mut self.stops, (host, left));
                }
            }
            EndKind::CleanUp => self.end_where(is_same),
        }
    }

    /// Ends these crashes, and needs no replacement for them.
    fn end_where(&mut self, is_ended: impl Fn(&CrashReport) -> bool) {
        self.recent.retain(|crash| !is_ended(crash));
        for crash in self.crashes.extract_if(.., |crash| is_ended(crash)) {
            self.needed = self.needed.saturating_sub(1);
            push_bounded(&mut self.settled, crash);
        }
    }
}
