//! Tells what changed while the agent was down.
//!
//! An agent that starts learns the whole catalog, which is no news. Once it has caught up, it compares the catalog with
//! the last states of its previous run. It claims a difference only if both sides are known.

use super::difference;
use super::event::HistoryEvent;
use super::format::{RecordKind, SegmentHead, decode, records};
use super::narrator::{DEFINITION_FILE, ViewPair};
use super::state::{HealthRecord, InstanceKey, InstanceState, instance_key};
use super::store::SegmentList;
use crate::model::{MemberStatus, ServiceHealth};
use crate::view::{EventName, Folded, View, fold};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_128;

/// Instances whose events are remembered while the agent catches up.
const TOLD_MAX: usize = 100_000;
/// The comparison holds the segment in memory, so it is skipped for a larger one.
const SEGMENT_BYTES_MAX: u64 = 64 << 20;

/// The last state of each instance in a segment. They stay encoded: the allocator would keep the memory of a million small
/// strings, but returns the memory of two large blocks.
#[derive(Default)]
struct LastStates {
    segment: Vec<u8>,
    /// The hash of each key, with the place of its state. Sorted; the place is empty once the state is gone.
    places: Vec<(u128, Range<usize>)>,
}

fn hash((service, node, id): &InstanceKey) -> u128 {
    xxh3_128([service.as_str(), node, id].join("\0").as_bytes())
}

impl LastStates {
    /// `places` are in the order of the segment.
    fn new(segment: Vec<u8>, mut places: Vec<(u128, Range<usize>)>) -> Self {
        places.sort_unstable_by_key(|(hash, place)| (*hash, Reverse(place.start)));
        places.dedup_by_key(|(hash, _)| *hash);
        Self { segment, places }
    }

    fn remove(&mut self, key: &InstanceKey) -> Option<InstanceState> {
        let at = self.places.binary_search_by_key(&hash(key), |(hash, _)| *hash).ok()?;
        decode(&self.segment[std::mem::take(&mut self.places[at].1)])
    }

    fn iter(&self) -> impl Iterator<Item = InstanceState> {
        self.places.iter().filter_map(|(_, place)| decode(&self.segment[place.clone()]))
    }
}

/// The end of the previous run, and what has been told since.
#[derive(Default)]
pub(super) struct PreviousRun {
    states: LastStates,
    /// The services that were not healthy.
    unhealthy: BTreeMap<Folded, ServiceHealth>,
    /// Whether the states of this host are known, and the states of all other hosts.
    knows_own: bool,
    knows_all: bool,
    /// Instances that have had an event in this run, and whether one was about the registration itself.
    told: BTreeMap<InstanceKey, bool>,
    /// The services with an event that happened while the agent was down.
    late: BTreeSet<Folded>,
}

impl PreviousRun {
    /// Reads the newest segment. Knows nothing if that is damaged, or belongs to another cluster.
    pub(super) fn load(segments: &SegmentList, cluster: &str) -> Self {
        let mut bytes = Vec::new();
        if let Some(newest) = segments.newest_first().first().filter(|it| it.size() <= SEGMENT_BYTES_MAX) {
            segments.read(newest, &mut bytes);
        }
        let (mut run, mut has_damage) = (Self::default(), false);
        let mut places = Vec::with_capacity(records(&bytes).count());
        for record in records(&bytes) {
            // A torn end is harmless, but not a hole.
            let Some(record) = record else {
                has_damage = true;
                continue;
            };
            let is_foreign = record.is(RecordKind::Begin)
                && record.decode::<SegmentHead>().is_none_or(|it| it.cluster != cluster);
            let place = record.place_in(&bytes);
            if has_damage || is_foreign {
                return Self::default();
            } else if record.is(RecordKind::State) {
                places.extend(record.decode::<InstanceState>().map(|state| (hash(&state.key()), place)));
            } else if let Some(key) =
                record.is(RecordKind::Gone).then(|| record.decode::<InstanceKey>()).flatten()
            {
                places.push((hash(&key), place.start..place.start));
            } else if let Some((service, name, _)) =
                record.is(RecordKind::Health).then(|| record.decode::<HealthRecord>()).flatten()
            {
                match ServiceHealth::parse(&name).filter(|health| *health != ServiceHealth::Healthy) {
                    Some(health) => run.unhealthy.insert(service.into(), health),
                    None => run.unhealthy.remove(service.as_str()),
                };
            } else if record.is(RecordKind::SnapshotEnd) {
                run.knows_own = record.decode::<Option<String>>() == Some(None);
            } else if record.is(RecordKind::CaughtUp) {
                run.knows_all = run.knows_own;
            }
        }
        Self { states: LastStates::new(bytes, places), ..run }
    }

    pub(super) fn note_told(&mut self, event: &HistoryEvent) {
        if !event.id.is_empty() && self.told.len() < TOLD_MAX {
            if event.is_late {
                self.late.insert(fold(&event.service));
            }
            let is_registration = event.check.is_empty() && event.name != EventName::InstanceHealth;
            *self.told.entry(instance_key(&event.service, &event.node, &event.id)).or_default() |=
                is_registration;
        }
    }

    /// The events that lead from the previous run to the later view.
    pub(super) fn differences(mut self, views: ViewPair<'_>, at_ms: u64) -> Vec<HistoryEvent> {
        let (view, mut events) = (views.after, Vec::new());
        let of_services = self.health_changes(view, at_ms);
        for routed in view.services().flat_map(|service| view.routing(service.name.as_str())) {
            let state = InstanceState::from(&routed);
            let (key, is_own) = (state.key(), state.node == views.own_name());
            let old = self.states.remove(&key);
            let told = self.told.get(&key).copied();
            let is_from_file = is_own && views.is_from_file(&state.id);
            let registration = |name, is_from_file: bool| HistoryEvent {
                by: if is_from_file { DEFINITION_FILE.to_owned() } else { String::new() },
                is_late: !is_from_file && name != EventName::InstanceFound,
                ..state.event(name, at_ms)
            };
            match old {
                _ if told == Some(true) => {}
                Some(old) => {
                    let detail = difference::of_states(&old, &state);
                    if !detail.is_empty() {
                        // An instance without an address of its own moves with its node.
                        let may_have_moved =
                            old.address != state.address && routed.instance.record.read().address.is_empty();
                        let update =
                            registration(EventName::InstanceUpdated, is_from_file && !may_have_moved);
                        events.push(HistoryEvent { detail, previous: old.status.clone(), ..update });
                    }
                    if told.is_none() && old.status != state.status {
                        let health = state.event(EventName::InstanceHealth, at_ms);
                        events.push(HistoryEvent { previous: old.status, is_late: true, ..health });
                    }
                }
                None if self.knows_all || (is_own && self.knows_own) => {
                    events.push(registration(EventName::InstanceRegistered, is_from_file));
                }
                None if is_own || state.status != "passing" => {
                    events.push(registration(EventName::InstanceFound, is_from_file));
                }
                None => {}
            }
        }
        let present = events.len();
        for old in self.states.iter().filter(|old| self.told.get(&old.key()) != Some(&true)) {
            // Without a member, its table may only be missing.
            let name = match view.member(&old.node).map(|it| it.member.status) {
                Some(MemberStatus::Left) => EventName::InstanceWithdrawn,
                Some(_) => EventName::InstanceDeregistered,
                None => continue,
            };
            let (status, detail) = (String::new(), String::new());
            events.push(HistoryEvent { status, detail, is_late: true, ..old.event(name, at_ms) });
        }
        events[present..].sort_by(|a, b| (&a.service, &a.node, &a.id).cmp(&(&b.service, &b.node, &b.id)));
        self.late.extend(events.iter().filter(|event| event.is_late).map(|event| fold(&event.service)));
        events.extend(
            of_services
                .into_iter()
                .map(|it| HistoryEvent { is_late: self.late.contains(&fold(&it.service)), ..it }),
        );
        events
    }

    /// The services whose health has changed.
    fn health_changes(&self, view: &View, at_ms: u64) -> Vec<HistoryEvent> {
        if !(self.knows_all || (self.knows_own && view.member_count() <= 1)) {
            return Vec::new();
        }
        let mut before: BTreeMap<Folded, Option<ServiceHealth>> =
            view.healths().map(|(service, _)| (Folded::clone(service), None)).collect();
        // Those that were usable due to a node whose table may only be missing.
        let mut unknown = BTreeSet::new();
        for old in self.states.iter().filter(|it| it.exclusion.is_empty()) {
            before.insert(fold(&old.service), Some(ServiceHealth::Healthy));
            if view.member(&old.node).is_none() {
                unknown.insert(fold(&old.service));
            }
        }
        before.extend(self.unhealthy.iter().map(|(service, health)| (Folded::clone(service), Some(*health))));
        before.retain(|service, _| !unknown.contains(service));
        before
            .into_iter()
            .filter_map(|(service, old)| HistoryEvent::of_health(&service, old, view, at_ms))
            .collect()
    }
}
