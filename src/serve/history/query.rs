//! Reads the history: the events in a range, and the states at a time.
//!
//! Both go from the newest segment to the oldest, with one in memory at a time. They never skip a segment by its time,
//! because a host that boots with its clock in 1970 writes segments that are out of order.
//!
//! If a time occurred twice because the clock was set back, `--at` uses the later occurrence. If the clock jumped past the requested
//! time, `--at` fails.

use super::event::{GapReason, HistoryEvent};
use super::format::{NameMask, RawRecord, RecordKind, SegmentHead, ends_mid_block, records};
use super::state::{HealthRecord, InstanceKey, InstanceState};
use super::store::SegmentList;
use crate::model::ServiceHealth;
use crate::view::EventName;
use std::collections::{BTreeMap, BTreeSet};

/// Which events to return. Names are in lower case, and both times are included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EventFilter {
    pub(crate) service: Option<String>,
    pub(crate) node: Option<String>,
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) limit: usize,
}

impl EventFilter {
    fn mask(&self) -> NameMask {
        let mut mask = NameMask::default();
        if let Some(name) = &self.service {
            mask = mask.with_service(name);
        }
        self.node.as_ref().map_or(mask, |name| mask.with_node(name))
    }

    fn matches(&self, event: &HistoryEvent) -> bool {
        let is_of_service =
            |name: &String| event.service.to_lowercase() == *name || event.affected.contains(name);
        event.name == EventName::ClockStepped
            || (self.service.as_ref().is_none_or(is_of_service)
                && self.node.as_ref().is_none_or(|name| event.node.eq_ignore_ascii_case(name)))
    }

    fn overlaps(&self, gap: &HistoryEvent) -> bool {
        gap.at_ms <= self.until_ms && gap.until_ms.is_none_or(|until| until >= self.since_ms)
    }
}

/// Why the history cannot tell the states at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NotCovered {
    /// The history begins at this later time.
    BeginsAt(u64),
    /// The agent recorded nothing during this gap, or this step of the clock.
    Gap(Box<HistoryEvent>),
    /// The states need records that are damaged.
    Damaged,
    /// The snapshot had no room for the service.
    TooLarge,
}

/// A service at a time in the past.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PastService {
    /// Ordered by node and ID.
    pub(crate) states: Vec<InstanceState>,
    pub(crate) health: Option<ServiceHealth>,
    pub(crate) single_writer: bool,
}

/// The extent of a segment.
#[derive(Debug, Default)]
struct SegmentOutline {
    number: u64,
    /// `None` if the head is damaged.
    is_run_start: Option<bool>,
    /// The times of the first and the last record; `None` if there is none.
    times: Option<(u64, u64)>,
    is_complete: bool,
    ends_in_damage: bool,
    /// That damage is an unfinished write.
    is_torn: bool,
    /// Damage between two records.
    holes: Vec<HistoryEvent>,
}

impl SegmentOutline {
    /// Also passes each record to `visit`.
    fn of<'a>(number: u64, bytes: &'a [u8], mut visit: impl FnMut(RawRecord<'a>)) -> Self {
        let mut outline = Self { number, ..Self::default() };
        for record in records(bytes) {
            let Some(record) = record else {
                outline.ends_in_damage = true;
                continue;
            };
            visit(record);
            // The time of a gap is earlier than its record.
            if record.is(RecordKind::Gap) {
                continue;
            }
            let is_after_damage = std::mem::take(&mut outline.ends_in_damage);
            if let Some((_, last)) = outline.times.filter(|_| is_after_damage) {
                outline.holes.push(HistoryEvent::gap(GapReason::Damaged, last, Some(record.at_ms)));
            }
            let (_, last) = outline.times.get_or_insert((record.at_ms, record.at_ms));
            *last = record.at_ms.max(*last);
            outline.is_complete = record.is(RecordKind::End);
            if record.is(RecordKind::Begin) {
                outline.is_run_start = record.decode::<SegmentHead>().map(|head| head.is_run_start);
            }
        }
        outline.is_torn = outline.ends_in_damage && !outline.is_complete && ends_mid_block(bytes);
        outline
    }

    /// The time between two segments without a gap, which only a step of the clock can have skipped.
    fn step_before(&self, later: &Self) -> Option<HistoryEvent> {
        Some(HistoryEvent {
            until_ms: Some(later.times?.0),
            ..HistoryEvent::new(EventName::ClockStepped, self.times?.1)
        })
    }

    /// The gap between this segment and the next one that has records. `is_current` is true for the one being written.
    fn gap_before(&self, later: Option<&Self>, is_current: bool) -> Option<HistoryEvent> {
        let (_, last) = self.times?;
        let Some(later) = later else {
            return (!is_current || self.ends_in_damage)
                .then(|| HistoryEvent::gap(GapReason::Damaged, last, None));
        };
        let is_intact = !self.ends_in_damage || self.is_torn;
        let reason = match later.is_run_start.filter(|_| later.number == self.number + 1 && is_intact) {
            Some(false) if self.is_complete => return None,
            Some(true) if self.is_complete => GapReason::Down,
            Some(true) => GapReason::Crashed,
            Some(false) | None => GapReason::Damaged,
        };
        Some(HistoryEvent::gap(reason, last, later.times.map(|(first, _)| first)))
    }
}

/// Recorded gaps, as the reader meets them from new to old.
#[derive(Default)]
struct GapReader {
    seen: BTreeSet<(String, u64)>,
    /// Where the run of the current segment ended. A gap that it left open ends there.
    run_end_ms: Option<u64>,
}

impl GapReader {
    /// `None` if a later record has the same gap.
    fn take(&mut self, gap: HistoryEvent) -> Option<HistoryEvent> {
        let until_ms = gap.until_ms.or(self.run_end_ms.map(|end| end.max(gap.at_ms)));
        self.seen.insert((gap.reason.clone(), gap.at_ms)).then_some(HistoryEvent { until_ms, ..gap })
    }
}

fn decode_event(record: &RawRecord<'_>) -> Option<HistoryEvent> {
    HistoryEvent::decode(record.payload, record.at_ms)
}

/// The newest `filter.limit` events and gaps, oldest first. One more entry comes before them if the limit or the start of
/// the history has cut the range short.
pub(super) fn events(segments: &SegmentList, filter: &EventFilter) -> Vec<HistoryEvent> {
    let (mask, range) = (filter.mask(), filter.since_ms..=filter.until_ms);
    let (mut newest_first, mut bytes) = (Vec::new(), Vec::new());
    let (mut later, mut gaps) = (None::<SegmentOutline>, GapReader::default());
    for (age, segment) in segments.newest_first().iter().enumerate() {
        segments.read(segment, &mut bytes);
        let (mut candidates, mut recorded_gaps) = (Vec::new(), Vec::new());
        let mut outline = SegmentOutline::of(segment.number, &bytes, |record| {
            if record.is(RecordKind::Event) && record.mask.may_contain(mask) && range.contains(&record.at_ms)
            {
                candidates.push(record);
            } else if record.is(RecordKind::Gap) {
                recorded_gaps.extend(decode_event(&record));
            }
        });
        let gap = outline.gap_before(later.as_ref(), age == 0);
        gaps.run_end_ms = gap.as_ref().map(|gap| gap.at_ms).or(gaps.run_end_ms);
        newest_first.extend(gap.filter(|gap| filter.overlaps(gap)));
        let inner = recorded_gaps
            .into_iter()
            .rev()
            .filter_map(|gap| gaps.take(gap))
            .chain(std::mem::take(&mut outline.holes));
        let mut found: Vec<HistoryEvent> = inner.filter(|gap| filter.overlaps(gap)).collect();
        let matching = candidates.iter().rev().filter_map(decode_event).filter(|event| filter.matches(event));
        found.extend(matching.take(filter.limit.saturating_add(1).saturating_sub(newest_first.len())));
        // The recorder notices gaps and changes of routing a little after their time.
        found.sort_by_key(|event| std::cmp::Reverse(event.at_ms));
        newest_first.append(&mut found);
        if newest_first.len() > filter.limit {
            let at_ms = newest_first[filter.limit].at_ms;
            newest_first.truncate(filter.limit);
            newest_first.push(HistoryEvent::new(EventName::HistoryTruncated, at_ms));
            later = None;
            break;
        }
        later = Some(outline).filter(|it| it.times.is_some()).or(later);
    }
    let first_ms = later.and_then(|oldest| oldest.times).map(|(first, _)| first);
    newest_first.extend(
        first_ms
            .filter(|first| *first > filter.since_ms)
            .map(|at| HistoryEvent::new(EventName::HistoryBegins, at)),
    );
    newest_first.reverse();
    newest_first
}

/// A service at a time. Also returns the gap in which the agent was cut off,
/// stalled or overloaded then, since the states may be inaccurate.
pub(super) fn states_at(
    segments: &SegmentList,
    service: &str,
    at_ms: u64,
) -> Result<(PastService, Option<HistoryEvent>), NotCovered> {
    let service = service.to_lowercase();
    let (mut bytes, mut later, mut gaps) = (Vec::new(), None::<SegmentOutline>, GapReader::default());
    let (mut doubt, mut missed) = (None, None);
    let covers = |gap: &HistoryEvent| gap.at_ms < at_ms && gap.until_ms.is_none_or(|until| at_ms < until);
    for (age, segment) in segments.newest_first().iter().enumerate() {
        segments.read(segment, &mut bytes);
        let mut recorded_gaps = Vec::new();
        let outline = SegmentOutline::of(segment.number, &bytes, |record| {
            recorded_gaps.extend(record.is(RecordKind::Gap).then(|| decode_event(&record)).flatten());
        });
        let Some((first, last)) = outline.times else { continue };
        let gap = outline.gap_before(later.as_ref(), age == 0);
        gaps.run_end_ms = gap.as_ref().map(|gap| gap.at_ms).or(gaps.run_end_ms);
        let inner: Vec<HistoryEvent> =
            recorded_gaps.into_iter().rev().filter_map(|gap| gaps.take(gap)).collect();
        doubt = doubt.or(inner.into_iter().find(covers));
        if first <= at_ms && (at_ms <= last || (age == 0 && gap.is_none())) {
            return Ok((replay(&bytes, &service, at_ms)?, doubt));
        }
        // After a start with a wrong clock, a gap can span times that an older segment covers.
        missed = gap.or_else(|| outline.step_before(later.as_ref()?)).filter(covers).or(missed);
        later = Some(outline);
    }
    Err(match (missed, later.and_then(|oldest| oldest.times)) {
        (Some(gap), _) => NotCovered::Gap(Box::new(gap)),
        (None, Some((first, _))) if at_ms < first => NotCovered::BeginsAt(first),
        (None, _) => NotCovered::Damaged,
    })
}

fn replay(segment: &[u8], service: &str, at_ms: u64) -> Result<PastService, NotCovered> {
    let mask = NameMask::default().with_service(service);
    let mut states: BTreeMap<InstanceKey, InstanceState> = BTreeMap::new();
    let (mut has_head, mut has_snapshot, mut last_ms) = (false, false, 0);
    let (mut health, mut single_writer) = (None, false);
    for record in records(segment) {
        let Some(record) = record else {
            // Damage matters only if it can hide an earlier change.
            if last_ms < at_ms {
                return Err(NotCovered::Damaged);
            }
            break;
        };
        last_ms = last_ms.max(record.at_ms);
        has_head |= record.is(RecordKind::Begin);
        if record.is(RecordKind::SnapshotEnd) {
            has_snapshot = true;
            if record.decode::<Option<String>>().flatten().is_some_and(|omitted| service >= omitted.as_str())
            {
                return Err(NotCovered::TooLarge);
            }
        } else if record.at_ms > at_ms || !record.mask.may_contain(mask) {
            continue;
        } else if record.is(RecordKind::State) {
            states.extend(InstanceState::decode(record.payload).map(|state| (state.key(), state)));
        } else if record.is(RecordKind::Health) {
            if let Some((_, name, is_single)) =
                record.decode::<HealthRecord>().filter(|(of, ..)| of == service)
            {
                (health, single_writer) = (ServiceHealth::parse(&name), is_single);
            }
        } else if let Some(key) =
            record.is(RecordKind::Gone).then(|| record.decode::<InstanceKey>()).flatten()
        {
            states.remove(&key);
        }
    }
    let of_service = states.into_iter().filter(|((name, ..), _)| name == service);
    (has_head && has_snapshot)
        .then(|| PastService { states: of_service.map(|(_, state)| state).collect(), health, single_writer })
        .ok_or(NotCovered::Damaged)
}
