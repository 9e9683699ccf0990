//! The crashes of one service. A crash is open until the service has as many instances as before.
//!
//! The record has one entry for each instance, in a set that versions share. So a further crash costs little even in an incident of
//! thousands.

use crate::model::{CrashCause, CrashReport, Health, NodeName};
use crate::view::View;
use crate::view::sorted::{Order, Sorted};
use crate::view::table::{Check, Folded, fold};
use std::cmp::Ordering;
use std::sync::Arc;

/// An instance with this many crashes within [`LOOP_WINDOW_MS`] is in a crash loop, which is a problem even while it runs.
const LOOP_MIN: usize = 3;
const LOOP_WINDOW_MS: u64 = 300_000;
/// The crashes of one instance that are counted within that time.
const LOOP_COUNTED_MAX: usize = 1_000;

/// An instance has ceased to run.
#[derive(Debug)]
pub(in crate::view) struct InstanceEnd {
    pub(in crate::view) service: Folded,
    pub(in crate::view) node: NodeName,
    pub(in crate::view) id: String,
    pub(in crate::view) kind: EndKind,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::view) enum EndKind {
    Crash(CrashCause),
    /// It was mistaken for a stop at first.
    LateCrash(CrashCause),
    Stop,
    /// Somebody has deregistered an instance that was not established.
    CleanUp,
}

/// Whether a crashed instance is still missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashState {
    /// The service needs a replacement.
    Open,
    /// It is still registered although its heartbeats have stopped, and no longer counts against its service.
    Retired,
    /// It matters only for a crash loop.
    Closed,
}

/// The crashes of one instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceCrash {
    /// The latest one.
    pub report: CrashReport,
    /// What has become of that.
    pub state: CrashState,
    /// The times of those in the last five minutes, whether or not they are replaced.
    pub recent_ms: Vec<u64>,
}

/// The crashed instances of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceCrashes {
    /// With this many established instances, all crashes are replaced.
    pub needed: u32,
    /// The hosts on which an instance was stopped since, each with the number that it has left. A new instance there is only a
    /// restart, so it replaces no crash.
    pub stops: Vec<(Folded, usize)>,
    /// The number of open crashes that there was no room to name, and the time of the latest.
    pub unnamed: Option<(usize, u64)>,
    instances: Sorted<Arc<CrashEntry>, ByInstance>,
    last_number: u64,
    counts: CrashCounts,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CrashEntry {
    host: Folded,
    /// Higher for a later crash.
    number: u64,
    crash: InstanceCrash,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct CrashCounts {
    open: usize,
    retired: usize,
    looping: usize,
}

#[derive(Debug)]
struct ByInstance;

impl Order<Arc<CrashEntry>> for ByInstance {
    type Key<'k> = (&'k str, &'k str);
    fn key(entry: &Arc<CrashEntry>) -> (&str, &str) {
        (&entry.host, &entry.crash.report.id)
    }
    fn compare(entry: &Arc<CrashEntry>, key: (&str, &str)) -> Ordering {
        Self::key(entry).cmp(&key)
    }
}

impl InstanceCrash {
    const fn is_looping(&self) -> bool {
        self.recent_ms.len() >= LOOP_MIN
    }
}

impl CrashCounts {
    fn count(&mut self, crash: &InstanceCrash, change: isize) {
        let apply = |count: &mut usize, applies: bool| {
            *count = count.wrapping_add_signed(change * isize::from(applies))
        };
        apply(&mut self.open, crash.state == CrashState::Open);
        apply(&mut self.retired, crash.state == CrashState::Retired);
        apply(&mut self.looping, crash.is_looping());
    }
}

impl ServiceCrashes {
    /// Adds the crash as the latest one, or replaces that instance's.
    pub fn push(&mut self, crash: InstanceCrash) {
        self.last_number += 1;
        self.put(CrashEntry { host: fold(&crash.report.node), number: self.last_number, crash });
    }

    /// The crashed instances, the oldest first.
    pub fn instances(&self) -> impl Iterator<Item = &InstanceCrash> {
        self.oldest_first().into_iter().map(|entry| &entry.crash)
    }

    /// The number of crashes that are not replaced.
    pub(in crate::view) fn open(&self) -> usize {
        self.counts.open + self.unnamed.map_or(0, |(count, _)| count)
    }

    /// Whether a crash is not replaced, or an instance is in a crash loop.
    pub(in crate::view) fn are_pressing(&self) -> bool {
        self.open() + self.counts.looping > 0
    }

    pub(in crate::view) const fn retired(&self) -> usize {
        self.counts.retired
    }

    /// `host` is in lower case.
    pub(in crate::view) fn is_retired(&self, host: &str, id: &str) -> bool {
        self.instances.get((host, id)).is_some_and(|entry| entry.crash.state == CrashState::Retired)
    }

    /// The hosts of the instances that are retired here, but not in `other`.
    pub(in crate::view) fn retired_apart_from<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a Folded> {
        let retired = self.instances.values().filter(|entry| entry.crash.state == CrashState::Retired);
        retired
            .filter(|entry| !other.is_retired(&entry.host, &entry.crash.report.id))
            .map(|entry| &entry.host)
    }

    /// The open crashes, and then the last one of each crash loop.
    pub(in crate::view) fn reports(&self) -> Vec<CrashReport> {
        let (loops, others): (Vec<_>, Vec<_>) = self.instances().partition(|crash| crash.is_looping());
        let open = others.into_iter().filter(|crash| crash.state == CrashState::Open);
        let of_loop = |InstanceCrash { report, recent_ms, .. }: &InstanceCrash| CrashReport {
            cause: format!("{} (crash {} in five minutes)", report.cause, recent_ms.len()),
            ..report.clone()
        };
        open.map(|crash| crash.report.clone()).chain(loops.into_iter().map(of_loop)).collect()
    }

    /// `view` no longer counts the instance that has ended.
    pub(in crate::view) fn apply(&mut self, end: InstanceEnd, view: &View, now_ms: u64) {
        let InstanceEnd { service, node, id, kind } = end;
        let host = fold(node.as_str());
        let report = |cause: CrashCause| CrashReport {
            node: node.to_string(),
            id: id.clone(),
            cause: cause.to_string(),
            since_unix_ms: now_ms,
        };
        match kind {
            EndKind::Crash(cause) => {
                self.note_crash(&host, report(cause));
                for (_, left) in self.stops.iter_mut().filter(|(stopped, _)| *stopped == host) {
                    *left = left.saturating_sub(1);
                }
            }
            EndKind::LateCrash(cause) => {
                self.note_crash(&host, report(cause));
                // The host's numbers lack the instance already, so only its stop is taken back. The first has most left.
                self.needed += 1;
                if let Some(position) = self.stops.iter().position(|(stopped, _)| *stopped == host) {
                    self.stops.remove(position);
                }
            }
            EndKind::Stop => self.note_stop(host, &service, view),
            EndKind::CleanUp => {
                if let Some(entry) = self.instances.get((&host, &id)).cloned() {
                    self.end_entry(&entry, |_| true);
                }
            }
        }
    }

    fn note_crash(&mut self, host: &str, report: CrashReport) {
        let known = self.instances.get((host, &report.id)).map(|entry| &entry.crash);
        let earlier = known.map_or(&[][..], |crash| &crash.recent_ms);
        let kept = &earlier[earlier.len().saturating_sub(LOOP_COUNTED_MAX - 1)..];
        let recent_ms = [kept, &[report.since_unix_ms]].concat();
        self.push(InstanceCrash { report, state: CrashState::Open, recent_ms });
    }

    fn note_stop(&mut self, host: Folded, service: &str, view: &View) {
        if self.open() > 0 {
            self.needed = self.needed.saturating_sub(1);
            let left = view.established_on(&host, service);
            self.stops.push((host, left));
        }
    }

    /// Closes the crashes that are replaced by now. `has_changed` tells the hosts whose instances may have changed.
    pub(in crate::view) fn settle(&mut self, service: &str, view: &View, has_changed: impl Fn(&str) -> bool) {
        let stops = self.stops.len();
        self.stops.retain(|(host, left)| !has_changed(host) || view.established_on(host, service) <= *left);
        self.needed += (stops - self.stops.len()) as u32;

        let instance_of = |entry: &CrashEntry| {
            let node = view.nodes.get(&entry.host)?;
            Some((node, node.instances.get(&entry.crash.report.id)?))
        };
        let is_back = |entry: &CrashEntry| {
            has_changed(&entry.host)
                && instance_of(entry).is_some_and(|(_, instance)| instance.is_established())
        };
        for entry in self.select(|entry| entry.crash.state == CrashState::Open && is_back(entry)) {
            self.set_state(&entry, CrashState::Closed);
        }
        let missing = self.needed.saturating_sub(view.established(service)) as usize;
        self.retire_oldest(self.open().saturating_sub(missing));

        let lingers = |entry: &CrashEntry| {
            instance_of(entry).is_some_and(|(node, instance)| {
                node.health() != Health::Critical
                    && node.instance_health(instance) == Health::Critical
                    && instance.checks.values().any(Check::has_expired)
            })
        };
        if view.catalog_state().is_ready() {
            for entry in self.select(|entry| entry.crash.state == CrashState::Retired && !lingers(entry)) {
                self.set_state(&entry, CrashState::Closed);
            }
        }
        if self.open() == 0 {
            (self.needed, self.stops) = (0, Vec::new());
        }
    }

    fn retire_oldest(&mut self, mut count: usize) {
        if let Some((unnamed, at_ms)) = self.unnamed {
            self.unnamed = (unnamed > count).then(|| (unnamed - count, at_ms));
            count = count.saturating_sub(unnamed);
        }
        if count == 0 {
            return;
        }
        let mut open = self.select(|entry| entry.crash.state == CrashState::Open);
        open.select_nth_unstable_by_key(count - 1, |entry| entry.number);
        open[..count].iter().for_each(|entry| self.set_state(entry, CrashState::Retired));
    }

    /// Ends the crashes whose time `is_over` accepts, and needs no replacement for them.
    pub(super) fn end(&mut self, is_over: impl Fn(u64) -> bool) {
        if let Some((count, _)) = self.unnamed.take_if(|(_, at_ms)| is_over(*at_ms)) {
            self.needed = self.needed.saturating_sub(count as u32);
        }
        for entry in self.select(|entry| entry.times_ms().any(&is_over)) {
            self.end_entry(&entry, &is_over);
        }
    }

    fn end_entry(&mut self, entry: &CrashEntry, is_over: impl Fn(u64) -> bool) {
        let mut entry = entry.clone();
        entry.crash.recent_ms.retain(|at_ms| !is_over(*at_ms));
        if entry.crash.state == CrashState::Open && is_over(entry.crash.report.since_unix_ms) {
            self.needed = self.needed.saturating_sub(1);
            entry.crash.state = CrashState::Retired;
        }
        self.put(entry);
    }

    /// Forgets the crashes that are too old for a loop.
    pub(in crate::view) fn expire_loops(&mut self, now_ms: u64) {
        let is_old = |at_ms: &u64| at_ms.abs_diff(now_ms) >= LOOP_WINDOW_MS;
        for entry in self.select(|entry| entry.crash.recent_ms.iter().any(is_old)) {
            let mut entry = CrashEntry::clone(&entry);
            entry.crash.recent_ms.retain(|at_ms| !is_old(at_ms));
            self.put(entry);
        }
    }

    /// Whether [`Self::expire_loops`] would change anything.
    pub(in crate::view) fn has_old_loops(&self, now_ms: u64) -> bool {
        let mut times = self.instances.values().flat_map(|entry| &entry.crash.recent_ms);
        times.any(|at_ms| at_ms.abs_diff(now_ms) >= LOOP_WINDOW_MS)
    }

    pub(super) fn times_ms(&self) -> impl Iterator<Item = u64> {
        let named = self.instances.values().flat_map(|entry| entry.times_ms());
        named.chain(self.unnamed.map(|(_, at_ms)| at_ms))
    }

    pub(super) fn size(&self) -> usize {
        self.instances.len() + self.stops.len() + usize::from(self.unnamed.is_some())
    }

    /// One entry and the number of the others are all that [`Self::shrink`] leaves.
    pub(super) fn can_shrink(&self) -> bool {
        self.size() > 2
    }

    /// Forgets up to `count` items, the oldest first. Entries that degrade the service go last, and open crashes still count.
    pub(super) fn shrink(&mut self, count: usize) {
        let stops = self.stops.drain(..count.min(self.stops.len())).count();
        let mut entries = self.select(|_| true);
        entries.sort_by_key(|entry| {
            (entry.crash.state == CrashState::Open || entry.crash.is_looping(), entry.number)
        });
        entries.pop();
        for entry in entries.iter().take(count - stops) {
            if entry.crash.state == CrashState::Open {
                let (unnamed, at_ms) = self.unnamed.unwrap_or_default();
                self.unnamed = Some((unnamed + 1, at_ms.max(entry.crash.report.since_unix_ms)));
            }
            self.counts.count(&entry.crash, -1);
            self.instances.remove(ByInstance::key(entry));
        }
    }

    fn select(&self, is_selected: impl Fn(&CrashEntry) -> bool) -> Vec<Arc<CrashEntry>> {
        self.instances.values().filter(|entry| is_selected(entry)).cloned().collect()
    }

    fn oldest_first(&self) -> Vec<&Arc<CrashEntry>> {
        let mut entries = Vec::from_iter(self.instances.values());
        entries.sort_by_key(|entry| entry.number);
        entries
    }

    fn set_state(&mut self, entry: &CrashEntry, state: CrashState) {
        let mut entry = entry.clone();
        entry.crash.state = state;
        self.put(entry);
    }

    /// Removes an entry that no longer matters.
    fn put(&mut self, entry: CrashEntry) {
        let entry = Arc::new(entry);
        if let Some(known) = self.instances.get(ByInstance::key(&entry)) {
            self.counts.count(&known.crash, -1);
        }
        if entry.crash.state == CrashState::Closed && entry.crash.recent_ms.is_empty() {
            return self.instances.remove(ByInstance::key(&entry));
        }
        self.counts.count(&entry.crash, 1);
        self.instances.insert(entry);
    }
}

impl CrashEntry {
    /// A retired instance needs no expiry, because its entry goes with its registration.
    fn times_ms(&self) -> impl Iterator<Item = u64> {
        let open = (self.crash.state == CrashState::Open).then_some(self.crash.report.since_unix_ms);
        open.into_iter().chain(self.crash.recent_ms.iter().copied())
    }
}

impl View {
    pub(in crate::view) fn established(&self, service: &str) -> u32 {
        self.service(service).map_or(0, |service| service.verdicts.established)
    }

    /// `service` is in lower case.
    pub(in crate::view) fn established_on(&self, node: &str, service: &str) -> usize {
        let Some(service) = self.services.get(service) else { return 0 };
        let from_node = service.instances.values_from((node, ""));
        from_node
            .take_while(|instance| &**instance.node == node)
            .filter(|instance| instance.is_established())
            .count()
    }
}
