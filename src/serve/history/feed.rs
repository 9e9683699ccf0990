//! The history's part in the agent's loop: passes observations on, and notices when the agent cannot observe.

use super::authors::PendingChanges;
use super::event::{GapReason, HistoryEvent};
use super::inbox::{FeedItem, HistoryInbox};
use super::narrator::ViewPair;
use crate::model::remote_drains::{DrainLedger, DrainState};
use crate::model::{Instant, MemberStatus};
use crate::node::ViewObserver;
use crate::node::clock::{Clock, ClockReading};
use crate::view::{ChangeKind, EventName, Observation, View, ViewReader};
use std::sync::Arc;
use std::time::Duration;

/// Shorter stalls are no gap, because the datagrams of that time wait in the socket.
const STALL_MIN: Duration = Duration::from_secs(1);
/// The agent is cut off after this many probe intervals without a datagram, and no sooner than after `CUT_OFF_MIN_MS`.
const CUT_OFF_INTERVALS: u64 = 3;
const CUT_OFF_MIN_MS: u64 = 3_000;
/// A smaller correction of the wall clock is not worth an event.
const CLOCK_STEP_MIN_MS: u64 = 2_000;

pub(super) struct HistoryFeed {
    inbox: Arc<HistoryInbox>,
    pending: Arc<PendingChanges>,
    view: ViewReader,
    clock: Clock,
    last: ClockReading,
    /// The index of the last view.
    index: u64,
    /// The remote drains of the last view.
    drains: DrainLedger,
    is_catching_up: bool,
    /// Whether the first view came from the saved catalog. Catching up then also changes and removes what it had.
    is_restored: bool,
    /// Since when this agent has heard nobody, if that is a gap.
    cut_off_at: Option<u64>,
    /// Whether there is a member that the agent should hear from.
    expects_some: bool,
    /// Since when that is so, or the end of the last stall. The agent cannot have heard anything before.
    listening_since: Instant,
}

impl HistoryFeed {
    pub(super) fn new(inbox: Arc<HistoryInbox>, pending: Arc<PendingChanges>, view: ViewReader) -> Self {
        let (clock, is_catching_up) = (Clock::start(), view.load().status().catching_up);
        Self {
            inbox,
            pending,
            is_restored: view.load().saved_age_ms().is_some(),
            index: view.load().index(),
            drains: view.load().drains().clone(),
            view,
            clock,
            last: clock.moment(),
            is_catching_up,
            cut_off_at: None,
            expects_some: false,
            listening_since: Instant::START,
        }
    }

    fn clock_step(&mut self) -> Option<HistoryEvent> {
        let before = std::mem::replace(&mut self.last, self.clock.moment());
        let expected = before.unix_ms + millis(self.last.now.since(before.now));
        let step = HistoryEvent {
            until_ms: Some(self.last.unix_ms),
            ..HistoryEvent::new(EventName::ClockStepped, expected)
        };
        (expected.abs_diff(self.last.unix_ms) >= CLOCK_STEP_MIN_MS).then_some(step)
    }

    /// Returns a gap when it begins, and again when it ends.
    fn isolation(&mut self, view: &View) -> Option<HistoryEvent> {
        let (status, now_ms) = (view.status(), self.last.unix_ms);
        let own = view.own_member().map(|own| own.member.key);
        let mut others = view.members().map(|it| &it.member).filter(|it| Some(it.key) != own);
        let is_waiting = status.since_heard_ms.is_none() && (status.catching_up || self.cut_off_at.is_some());
        let expects_some = is_waiting || others.any(|it| it.status != MemberStatus::Left && !it.restarting);
        if !std::mem::replace(&mut self.expects_some, expects_some) {
            self.listening_since = self.last.now;
        }
        let silent_ms =
            status.since_heard_ms.unwrap_or(u64::MAX).min(millis(self.last.now.since(self.listening_since)));
        let interval = status.effective.get("probe_interval_ms").copied().unwrap_or(0);
        match (expects_some && silent_ms >= CUT_OFF_MIN_MS.max(CUT_OFF_INTERVALS * interval), self.cut_off_at)
        {
            (true, None) => {
                let from = *self.cut_off_at.insert(now_ms.saturating_sub(silent_ms));
                Some(HistoryEvent::gap(GapReason::CutOff, from, None))
            }
            (false, Some(from)) => {
                self.cut_off_at = None;
                Some(HistoryEvent::gap(GapReason::CutOff, from, Some(now_ms)))
            }
            (true, Some(_)) | (false, None) => None,
        }
    }

    /// The drain of an absent host changes no check, so no observation would show it.
    fn drain_events(&mut self, view: &View, is_late: bool) -> Vec<HistoryEvent> {
        let before = std::mem::replace(&mut self.drains, view.drains().clone());
        let mut events = Vec::new();
        for (id, drain) in view.drains().changed_since(&before) {
            let (name, by) = match view.drains().get(id) {
                Some(DrainState::Active(current)) if *current != *drain => continue,
                Some(DrainState::Active(_)) => (EventName::RemoteDrainOn, drain.by.clone()),
                Some(DrainState::Ended(end)) => (EventName::RemoteDrainOff, end.by),
                None => (EventName::RemoteDrainOff, String::new()),
            };
            let (node, detail) = (drain.node.to_string(), drain.reason.clone());
            let mut event =
                HistoryEvent { node, detail, by, is_late, ..HistoryEvent::new(name, self.last.unix_ms) };
            if let Some(service) = &drain.service {
                let instance = view.node(&event.node).and_then(|node| node.instances.get(service.as_str()));
                event.service =
                    instance.map_or(service.as_str(), |instance| instance.record.name()).to_owned();
                event.id = service.to_string();
            } else {
                event.affected = ViewPair { before: view, after: view }.services_on(&event.node);
            }
            events.push(event);
        }
        events
    }

    fn note(&self, event: HistoryEvent) {
        self.inbox.push(vec![noted(event)], self.view.load());
        self.inbox.announce();
    }
}

fn noted(event: HistoryEvent) -> FeedItem {
    FeedItem::Noted(Box::new(event), None)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whether an agent that catches up observes this without anything having happened. What has changed meanwhile follows
/// from [`super::resume`].
fn is_catching_up_only(observation: &Observation) -> bool {
    matches!(
        observation.change.kind,
        ChangeKind::InstanceAdded(..)
            | ChangeKind::CheckChanged { previous: None, .. }
            | ChangeKind::MemberRemoved(_)
    ) || matches!(
        observation.event,
        EventName::MemberJoined | EventName::MemberFound | EventName::InstanceWithdrawn
    )
}

impl ViewObserver for HistoryFeed {
    fn published(&mut self, mut observations: Vec<Observation>) {
        let view = self.view.load();
        let own = view.own_member().map(|own| &own.record.name);
        let is_own = |it: &Observation| Some(&it.change.node) == own;
        let has_aged =
            std::mem::replace(&mut self.index, view.index()) != view.index() && observations.is_empty();
        let was_catching_up = std::mem::replace(&mut self.is_catching_up, view.status().catching_up);
        let has_changed = !observations.is_empty() || was_catching_up != self.is_catching_up;
        if was_catching_up || self.is_catching_up {
            observations.retain(|it| is_own(it) || !(self.is_restored || is_catching_up_only(it)));
        }
        let mut items: Vec<FeedItem> =
            self.clock_step().into_iter().chain(self.isolation(&view)).map(noted).collect();
        items.extend(self.drain_events(&view, was_catching_up).into_iter().map(noted));
        items.extend(has_aged.then_some(FeedItem::Aged(self.last.unix_ms)));
        if !observations.is_empty() {
            let authors = self.pending.authors_of(&observations, is_own);
            items.extend(
                observations.into_iter().zip(authors).map(|(it, author)| FeedItem::Observed(it, author)),
            );
        }
        if has_changed || !items.is_empty() {
            self.inbox.push(items, view);
        }
    }

    fn settled(&mut self) {
        self.inbox.announce();
    }

    fn stalled(&mut self, length: Duration) {
        if length >= STALL_MIN {
            let ClockReading { now, unix_ms: now_ms } = self.clock.moment();
            // An agent that was cut off before the stall still is.
            self.listening_since = if self.cut_off_at.is_none() { now } else { self.listening_since };
            self.note(HistoryEvent::gap(
                GapReason::Stalled,
                now_ms.saturating_sub(millis(length)),
                Some(now_ms),
            ));
        }
    }

    fn write_failed(&mut self) {
        self.inbox.request_room();
    }

    fn ended(&mut self) {
        let now_ms = self.clock.moment().unix_ms;
        if let Some(from) = self.cut_off_at.take() {
            self.note(HistoryEvent::gap(GapReason::CutOff, from, Some(now_ms)));
        }
        let stop = Box::new(HistoryEvent::new(EventName::AgentStopped, now_ms));
        self.inbox.push(vec![FeedItem::Noted(stop, self.pending.author_of_end())], self.view.load());
    }
}

impl Drop for HistoryFeed {
    fn drop(&mut self) {
        self.inbox.close();
    }
}
