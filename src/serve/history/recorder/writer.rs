//! Puts records into blocks, and blocks into segments that each begin with a snapshot.

use crate::serve::history::event::HistoryEvent;
use crate::serve::history::format::{BlockBuilder, NameMask, RecordKind, SegmentHead};
use crate::serve::history::state::{InstanceKey, InstanceState};
use crate::serve::history::store::SegmentStore;
use crate::view::{EventName, View};
use serde::Serialize;
use std::sync::Arc;

/// A block ends at this size, which is also what a damaged byte costs.
const BLOCK_BYTES: usize = 64 << 10;
/// The changes in a segment take this share of the history, and at most `CHANGES_BYTES_MAX`. But they may take as much as
/// its snapshot, so that snapshots never crowd them out.
const SEGMENT_SHARE: u64 = 16;
const CHANGES_BYTES_MAX: u64 = 4 << 20;
/// A snapshot takes at most this share of the history. It omits further services.
const SNAPSHOT_SHARE: u64 = 5;

pub(super) struct SegmentWriter {
    store: SegmentStore,
    block: BlockBuilder,
    /// What the next snapshot shows.
    view: Arc<View>,
    /// The size of the current segment, and the size at which it ends.
    bytes: u64,
    bytes_max: u64,
    last_ms: u64,
    is_caught_up: bool,
    /// The gap that still lasts. Each segment repeats it.
    open_gap: Option<HistoryEvent>,
}

impl SegmentWriter {
    pub(super) fn start(store: SegmentStore, view: Arc<View>, now_ms: u64) -> Self {
        let block = BlockBuilder::default();
        let mut writer = Self {
            store,
            block,
            view,
            bytes: 0,
            bytes_max: 0,
            last_ms: now_ms,
            is_caught_up: false,
            open_gap: None,
        };
        writer.begin(true);
        writer
    }

    pub(super) const fn store(&mut self) -> &mut SegmentStore {
        &mut self.store
    }

    /// Call this before the states that lead to `view`. If a segment begins among them, the rest repeats its snapshot.
    pub(super) fn set_view(&mut self, view: Arc<View>) {
        self.view = view;
    }

    pub(super) fn event(&mut self, event: &HistoryEvent) {
        self.last_ms = self.last_ms.max(event.at_ms);
        if event.name != EventName::Gap {
            match event.with_trailing_reason() {
                Some(payload) => self.push(RecordKind::Event, event.at_ms, mask_of(event), &payload),
                None => self.push(RecordKind::Event, event.at_ms, mask_of(event), event),
            }
            return self.roll_if_full();
        }
        self.last_ms = self.last_ms.max(event.until_ms.unwrap_or(0));
        self.open_gap.take_if(|open| open.at_ms == event.at_ms);
        self.open_gap = self.open_gap.take().or_else(|| event.until_ms.is_none().then(|| event.clone()));
        self.push(RecordKind::Gap, event.at_ms, NameMask::default(), event);
        self.roll_if_full();
    }

    /// `service` is in lower case.
    pub(super) fn state(&mut self, service: &str, state: &InstanceState, at_ms: u64) {
        self.last_ms = self.last_ms.max(at_ms);
        self.push(RecordKind::State, at_ms, NameMask::default().with_service(service), &state.payload());
        self.roll_if_full();
    }

    pub(super) fn gone(&mut self, key: &InstanceKey, at_ms: u64) {
        self.last_ms = self.last_ms.max(at_ms);
        self.push(RecordKind::Gone, at_ms, NameMask::default().with_service(&key.0), key);
        self.roll_if_full();
    }

    /// Writes the health that a lower-case `service` has in the view.
    pub(super) fn health(&mut self, service: &str, at_ms: u64) {
        self.last_ms = self.last_ms.max(at_ms);
        self.push_health(service, at_ms);
        self.roll_if_full();
    }

    fn push_health(&mut self, service: &str, at_ms: u64) {
        let health = self.view.health(service).map_or("", |(health, _)| health.as_str());
        let record = (service, health, self.view.has_single_writer(service));
        self.push(RecordKind::Health, at_ms, NameMask::default().with_service(service), &record);
    }

    pub(super) fn note_caught_up(&mut self) {
        if !std::mem::replace(&mut self.is_caught_up, true) {
            self.mark(RecordKind::CaughtUp, &());
        }
    }

    /// Marks the segment as complete.
    pub(super) fn end(&mut self) {
        self.mark(RecordKind::End, &());
        self.end_block();
    }

    /// Continues in a new segment.
    pub(super) fn roll(&mut self, now_ms: u64) {
        self.end();
        self.last_ms = now_ms;
        self.begin(false);
    }

    /// Makes all records visible to queries, and writes them.
    pub(super) fn flush(&mut self) {
        self.end_block();
        if self.store.is_broken() {
            self.roll(self.last_ms);
        }
    }

    fn roll_if_full(&mut self) {
        if self.size() > self.bytes_max {
            self.roll(self.last_ms);
        }
    }

    const fn size(&self) -> u64 {
        self.bytes + self.block.len() as u64
    }

    fn begin(&mut self, is_run_start: bool) {
        let (view, history_max) = (Arc::clone(&self.view), self.store.bytes_max());
        self.store.begin_segment();
        self.bytes = 0;
        self.mark(RecordKind::Begin, &SegmentHead { is_run_start, cluster: view.datacenter().to_owned() });
        let omitted = view.services().map(|it| it.name.as_str().to_lowercase()).find(|service| {
            let mask = NameMask::default().with_service(service);
            self.push_health(service, self.last_ms);
            view.routing(service).iter().any(|routed| {
                self.push(RecordKind::State, self.last_ms, mask, &InstanceState::from(routed).payload());
                self.size() > history_max / SNAPSHOT_SHARE
            })
        });
        for (service, _) in view.losses().vanished() {
            if self.size() <= history_max / SNAPSHOT_SHARE {
                self.push_health(service, self.last_ms);
            }
        }
        self.mark(RecordKind::SnapshotEnd, &omitted);
        if self.is_caught_up {
            self.mark(RecordKind::CaughtUp, &());
        }
        if let Some(gap) = self.open_gap.clone() {
            self.push(RecordKind::Gap, gap.at_ms, NameMask::default(), &gap);
        }
        self.end_block();
        self.bytes_max = self.bytes + (history_max / SEGMENT_SHARE).min(CHANGES_BYTES_MAX).max(self.bytes);
    }

    fn mark(&mut self, kind: RecordKind, payload: &impl Serialize) {
        self.push(kind, self.last_ms, NameMask::default(), payload);
    }

    fn push(&mut self, kind: RecordKind, at_ms: u64, mask: NameMask, payload: &impl Serialize) {
        self.block.push(kind, at_ms, mask, payload);
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        if let Some(block) = self.block.take() {
            self.bytes += block.len() as u64;
            self.store.append(block);
        }
    }
}

fn mask_of(event: &HistoryEvent) -> NameMask {
    if event.name == EventName::ClockStepped {
        return NameMask::ALL;
    }
    let own =
        NameMask::default().with_node(&event.node.to_lowercase()).with_service(&event.service.to_lowercase());
    event.affected.iter().fold(own, |mask, service| mask.with_service(service))
}
