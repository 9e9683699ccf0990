//! The thread that writes the history.
//!
//! Events are written as they arrive, in batches. States follow in *passes*, which update the lookups of the services that
//! have changed. One change can reroute every instance of a service, so passes have a budget. Within it each
//! published view gets its own pass. Beyond it one pass covers many views, and routing is recorded within a second.

mod writer;

use super::event::HistoryEvent;
use super::inbox::{FeedBatch, FeedItem, HistoryInbox};
use super::narrator::{BatchContext, Narrator, ViewPair};
use super::planned::PlannedLosses;
use super::resume::PreviousRun;
use super::state::InstanceState;
use super::store::SegmentStore;
use crate::host::edge::task;
use crate::model::InstanceCause;
use crate::model::Instant;
use crate::node::clock::Clock;
use crate::view::{EventName, Folded, RoutedInstance, RoutingChange, RoutingTracker, View, pair_instances};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use writer::SegmentWriter;

/// Time for collecting a batch. The loop announces its first change 25 ms late, and a `kill -9` loses the events of both times.
const BATCH_PAUSE: Duration = Duration::from_millis(25);
/// Passes take one part in this many of the time, after a burst of `PASS_BURST`. But they wait `PASS_PAUSE_MAX` at most.
const PASS_SHARE: u32 = 100;
const PASS_BURST: Duration = Duration::from_millis(20);
const PASS_PAUSE_MAX: Duration = Duration::from_millis(800);
/// Changes in one batch from which the agent needs the processor more than the passes do.
const FLOOD_MIN: usize = 256;
/// Time from a write to its sync, and between attempts to write to a disk that has failed.
const SYNC_AFTER: Duration = Duration::from_secs(5);

/// The time that passes may take.
struct PassBudget {
    clock: Clock,
    /// When the whole burst is available again.
    refilled_at: Instant,
    /// When the states were last up to date.
    passed_at: Instant,
}

impl PassBudget {
    /// The time until the next pass.
    fn wait(&self) -> Duration {
        self.refilled_at.since(self.clock.now()).saturating_sub(PASS_BURST * PASS_SHARE)
    }

    /// Gives up what is left of the burst, so that the next pass covers as much as possible.
    fn give_way(&mut self) {
        self.refilled_at = self.passed_at + PASS_BURST * PASS_SHARE + PASS_PAUSE_MAX;
    }

    /// Writes a batch, with as many passes as there is time for. One that `is_awaited` always ends with a pass.
    fn record(&mut self, batch: FeedBatch, is_awaited: bool, recorder: &mut HistoryRecorder) {
        if !recorder.needs_pass() {
            self.passed_at = self.clock.now();
        }
        if batch.items.len() >= FLOOD_MIN {
            self.give_way();
        }
        if batch.needs_room {
            recorder.writer.store().save();
        }
        recorder.record(batch, |recorder| {
            if self.wait().is_zero() {
                self.pass(recorder);
            }
        });
        if recorder.needs_pass() && (self.wait().is_zero() || is_awaited) {
            self.pass(recorder);
        }
        recorder.flush();
    }

    fn pass(&mut self, recorder: &mut HistoryRecorder) {
        let began = self.clock.now();
        recorder.pass();
        self.passed_at = began;
        let refilled_at = self.refilled_at.max(began) + self.clock.now().since(began) * PASS_SHARE;
        self.refilled_at = refilled_at.min(began + PASS_BURST * PASS_SHARE + PASS_PAUSE_MAX);
    }
}

/// Records until the inbox is closed. `first` is the view at `started_ms`.
pub(super) async fn run(inbox: &HistoryInbox, store: SegmentStore, first: Arc<View>, started_ms: u64) {
    let clock = Clock::start();
    let mut recorder = task::block(|| HistoryRecorder::start(store, first, started_ms)).await;
    let (mut budget, mut sync_at) =
        (PassBudget { clock, refilled_at: Instant::START, passed_at: Instant::START }, None::<Instant>);
    loop {
        if recorder.writer.store().is_behind() {
            sync_at.get_or_insert(clock.now() + SYNC_AFTER);
        }
        let until_sync = sync_at.map(|at| at.since(clock.now()));
        let timeout = until_sync.into_iter().chain(recorder.needs_pass().then(|| budget.wait())).min();
        let wants_views = budget.wait().is_zero();
        inbox.wait(BATCH_PAUSE, timeout).await;
        let mut batch = inbox.take(wants_views);
        let (flushes, is_closed) = (std::mem::take(&mut batch.flushes), batch.is_closed);
        task::block(|| budget.record(batch, !flushes.is_empty() || is_closed, &mut recorder)).await;
        drop(flushes);
        if sync_at.take_if(|at| *at <= clock.now()).is_some() || is_closed {
            let store = recorder.writer.store();
            task::block(|| {
                store.save();
                store.sync();
            })
            .await;
        }
        if is_closed {
            return;
        }
    }
}

/// Decides what to write. It has no clock, so tests can drive it.
pub(super) struct HistoryRecorder {
    writer: SegmentWriter,
    narrator: Narrator,
    routing: RoutingTracker,
    planned: PlannedLosses,
    /// The view after the last batch.
    view: Arc<View>,
    /// The view after the last pass.
    passed: Arc<View>,
    /// When each service last changed since that pass.
    changed_at: BTreeMap<Folded, u64>,
    /// The time of the last event. Times never go back, except at a step of the clock.
    now_ms: u64,
    /// What was observed until this time was found at the start. It is reset by a step of the clock.
    started_ms: u64,
    /// `Some` while the agent is catching up.
    previous: Option<PreviousRun>,
}

impl HistoryRecorder {
    pub(super) fn start(store: SegmentStore, view: Arc<View>, now_ms: u64) -> Self {
        let previous = Some(PreviousRun::load(store.list(), view.datacenter()));
        let writer = SegmentWriter::start(store, Arc::clone(&view), now_ms);
        let (passed, changed_at) = (Arc::clone(&view), BTreeMap::new());
        let mut recorder = Self {
            writer,
            narrator: Narrator::default(),
            routing: RoutingTracker::default(),
            planned: PlannedLosses::default(),
            view,
            passed,
            changed_at,
            now_ms,
            started_ms: now_ms,
            previous,
        };
        let version = recorder.view.own_member().map(|_| format!("version {}", crate::VERSION));
        recorder.note(HistoryEvent {
            detail: version.unwrap_or_default(),
            ..HistoryEvent::new(EventName::AgentStarted, now_ms)
        });
        recorder.record(FeedBatch::default(), |_| ());
        recorder.flush();
        recorder
    }

    /// Calls `on_view` when it has reached a view inside the batch, for a chance to [`Self::pass`].
    pub(super) fn record(&mut self, batch: FeedBatch, mut on_view: impl FnMut(&mut Self)) {
        let before = Arc::clone(&self.view);
        let after = batch.view.unwrap_or_else(|| Arc::clone(&before));
        let (views, context) = (ViewPair { before: &before, after: &after }, BatchContext::of(&batch.items));
        if after.status().catching_up {
            self.previous.get_or_insert_default();
        }
        for item in batch.items {
            match item {
                FeedItem::Observed(observation, author) => {
                    self.now_ms = self.now_ms.max(observation.change.at_unix_ms);
                    if let Some(service) = &observation.change.service {
                        self.changed_at.insert(Folded::clone(service), self.now_ms);
                    }
                    if let Some(event) = self.narrator.narrate(&observation, author.as_ref(), &context, views)
                    {
                        let is_late = event.is_late || event.at_ms <= self.started_ms;
                        let event = HistoryEvent { at_ms: self.now_ms, is_late, ..event };
                        self.previous.iter_mut().for_each(|previous| previous.note_told(&event));
                        self.changed_at
                            .extend(self.planned.note(&event).into_iter().map(|it| (it, event.at_ms)));
                        self.writer.event(&event);
                    }
                }
                FeedItem::Noted(event, author) => {
                    let by =
                        author.map_or_else(|| event.by.clone(), |author| self.narrator.describe(&author));
                    if event.name == EventName::AgentStopped {
                        self.reach(views, &after);
                        return self.note(HistoryEvent { by, ..*event });
                    }
                    self.note(HistoryEvent { by, ..*event });
                }
                FeedItem::Aged(at_ms) => self.now_ms = self.now_ms.max(at_ms),
                FeedItem::Published(view) => {
                    self.view = view;
                    on_view(self);
                }
            }
        }
        self.reach(views, &after);
    }

    /// Continues with the view at the end of a batch, in which the agent may have caught up.
    fn reach(&mut self, views: ViewPair<'_>, after: &Arc<View>) {
        self.view = Arc::clone(after);
        if self.previous.is_some() && !after.status().catching_up {
            self.pass();
            let events = self.previous.take().map(|previous| previous.differences(views, self.now_ms));
            events.iter().flatten().for_each(|event| self.writer.event(event));
        }
        if self.previous.is_none() && after.member_count() > 1 {
            self.writer.note_caught_up();
        }
    }

    /// Writes an event that follows from no observation.
    fn note(&mut self, mut event: HistoryEvent) {
        if matches!(event.name, EventName::AgentStarted | EventName::AgentStopped) {
            let views = ViewPair { before: &self.passed, after: &self.view };
            (event.node, event.affected) = (views.own_name().to_owned(), views.services_on(views.own_name()));
            event.at_ms = event.at_ms.max(self.now_ms);
        }
        self.now_ms =
            self.now_ms.max(event.until_ms.filter(|_| event.name == EventName::Gap).unwrap_or(event.at_ms));
        if matches!(event.name, EventName::AgentStopped | EventName::ClockStepped) {
            self.pass();
        }
        self.writer.event(&event);
        match (event.name, event.until_ms) {
            (EventName::AgentStopped, _) => {
                self.writer.end();
                self.writer.store().close();
            }
            (EventName::Gap, Some(until_ms)) => self.narrator.note_end_of_gap(until_ms),
            (EventName::ClockStepped, Some(now_ms)) => {
                (self.now_ms, self.started_ms) = (now_ms, 0);
                self.writer.roll(now_ms);
            }
            _ => {}
        }
    }

    pub(super) fn needs_pass(&self) -> bool {
        !Arc::ptr_eq(&self.view, &self.passed)
    }

    /// Records the states that differ from the states of the last pass.
    pub(super) fn pass(&mut self) {
        let (view, changed_at) = (Arc::clone(&self.view), std::mem::take(&mut self.changed_at));
        let earlier = std::mem::replace(&mut self.passed, Arc::clone(&view));
        self.writer.set_view(Arc::clone(&view));
        let mut services = view.rerouted_since(&earlier);
        services.extend(changed_at.keys().cloned());
        for service in services {
            let at_ms = changed_at.get(&service).copied().unwrap_or(self.now_ms);
            let RoutingChange { before, after, returns_omitted, .. } =
                self.routing.compare(&service, &earlier, &view);
            let mut events = Vec::new();
            let mut has_stayed = returns_omitted;
            for pair in pair_instances(&before, &after) {
                has_stayed |=
                    pair.0.zip(pair.1).is_some_and(|(old, new)| old.is_returned() && new.is_returned());
                events.extend(self.compare(&service, pair, at_ms));
            }
            // A standby that joins the instances in use has taken nothing over.
            let has_joined = |it: &&mut HistoryEvent| {
                has_stayed && it.name == EventName::InstanceIncluded && it.reason == "standby"
            };
            events.iter_mut().filter(has_joined).for_each(|event| event.reason.clear());
            let [old_health, health] =
                [&earlier, &view].map(|view| view.health(&service).map(|(health, _)| health));
            let known = earlier.service(&service).or(view.service(&service));
            let name = known.map_or(&*service, |known| known.name.as_str());
            let mut of_health = None;
            if old_health != health || earlier.has_single_writer(&service) != view.has_single_writer(&service)
            {
                self.writer.health(&service, at_ms);
                of_health = HistoryEvent::of_health(name, old_health, &view, at_ms);
            }
            let gone =
                || pair_instances(&before, &after).filter_map(|(old, new)| old.filter(|_| new.is_none()));
            // The drains of the remaining instances do not explain the end of one that was in use.
            if view.size_of(&service) > 0 && gone().any(RoutedInstance::is_returned) {
                of_health = of_health.map(|event| event.unplanned(&view));
            }
            if self.planned.has_expired(&service, gone(), ViewPair { before: &earlier, after: &view }) {
                // It becomes a problem even if the health stays the same.
                if old_health == health {
                    of_health =
                        Some(HistoryEvent::of_service(EventName::ServiceHealth, name, health, &view, at_ms));
                }
                of_health = of_health.map(|event| event.unplanned(&view));
            }
            events.extend(of_health);
            // An agent that is catching up knows only some of the instances.
            events.iter().filter(|_| self.previous.is_none()).for_each(|event| self.writer.event(event));
        }
        self.planned.trim(&view);
    }

    /// Writes the new state of an instance. Returns an event if its routing has changed although it stayed usable.
    fn compare(
        &mut self,
        service: &str,
        pair: (Option<&RoutedInstance>, Option<&RoutedInstance>),
        at_ms: u64,
    ) -> Option<HistoryEvent> {
        let (old, new) = match pair {
            (Some(old), Some(new)) => (old, new),
            (None, new) => {
                self.writer.state(service, &InstanceState::from(new?), at_ms);
                return None;
            }
            (Some(old), None) => {
                self.writer.gone(&InstanceState::from(old).key(), at_ms);
                return None;
            }
        };
        let is_same = (old.health, old.exclusion, old.cause, old.weight)
            == (new.health, new.exclusion, new.cause, new.weight)
            && Arc::ptr_eq(&old.instance, &new.instance)
            && Arc::ptr_eq(&old.node.record, &new.node.record)
            && (Arc::ptr_eq(&old.node, &new.node)
                || old.node.cause_for(&old.instance) == new.node.cause_for(&new.instance));
        if is_same {
            return None;
        }
        let state = InstanceState::from(new);
        if state != InstanceState::from(old) {
            self.writer.state(service, &state, at_ms);
        }
        let (name, reason) = match (old.exclusion, new.exclusion) {
            _ if !old.health.is_usable() || !new.health.is_usable() => return None,
            (None, Some(reason)) => (EventName::InstanceExcluded, reason.as_str()),
            // A promotion is no failover.
            (Some(InstanceCause::Standby), None)
                if new.instance.record.priority() < old.instance.record.priority() =>
            {
                (EventName::InstanceIncluded, "")
            }
            (Some(reason), None) => (EventName::InstanceIncluded, reason.as_str()),
            _ => return None,
        };
        Some(HistoryEvent { reason: reason.to_owned(), detail: String::new(), ..state.event(name, at_ms) })
    }

    pub(super) fn flush(&mut self) {
        self.writer.flush();
    }
}
