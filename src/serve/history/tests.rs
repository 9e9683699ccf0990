//! Tests of recorder, store and queries together, on views that the test builds.

mod differences;
mod folding;
mod masking;
mod model;
mod planned_work;
mod storage;
mod truth;

use super::inbox::{FeedItem, HistoryInbox};
use super::recorder::HistoryRecorder;
use super::store::{SegmentList, SegmentStore};
use super::*;
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Generation, InstanceId, MemberStatus, NodeId, NodeName, NodeRecord,
    PackedCheck, PackedService, Version,
};
use crate::serve::api::testing::{key, member, service_record};
use crate::view::{ObservationScope, ViewBuilder};
use shoal_types::api::HistoryEntry;
use std::path::PathBuf;

const START_MS: u64 = 1_700_000_000_000;

/// The view of the node n0 and its history. The test changes the builder, and then calls [`Self::record`].
struct Bench {
    builder: ViewBuilder,
    view: ViewReader,
    segments: Arc<SegmentList>,
    inbox: HistoryInbox,
    recorder: Option<HistoryRecorder>,
    dir: Option<tempfile::TempDir>,
    bytes_max: u64,
    now_ms: u64,
}

impl Bench {
    /// Four nodes, n0 to n3, of which the last two are in another zone.
    fn new(has_disk: bool, bytes_max: u64) -> Self {
        let (mut builder, view) = ViewBuilder::new("test".to_owned(), key("n0"), 1);
        for n in 0..4 {
            let name = NodeName::new(format!("n{n}")).expect("valid");
            let member = member(name.as_str(), n, MemberStatus::Alive);
            let mut record = NodeRecord::new(name, NodeId::from_random(n.into()), member.addr);
            record.tags.insert("zone".to_owned(), (n / 2).to_string());
            builder.set_node(member.key, Some((Generation(1), Version(1), record)));
            builder.set_member(member);
        }
        builder.set_observed(ObservationScope::Everything);
        let dir = has_disk.then(|| tempfile::tempdir().expect("a directory"));
        let segments = Arc::new(SegmentList::new(None));
        let mut bench = Self {
            builder,
            view,
            segments,
            inbox: HistoryInbox::default(),
            recorder: None,
            dir,
            bytes_max,
            now_ms: START_MS,
        };
        bench.start();
        bench
    }

    fn start(&mut self) {
        self.tick();
        self.builder.publish();
        self.builder.take_observations();
        self.segments = Arc::new(SegmentList::new(self.dir.as_ref().map(tempfile::TempDir::path)));
        let store = SegmentStore::open(Arc::clone(&self.segments), self.bytes_max);
        self.recorder = Some(HistoryRecorder::start(store, self.view.load(), self.now_ms));
        self.tick();
    }

    fn stop(&mut self) {
        self.deliver(vec![FeedItem::Noted(
            Box::new(HistoryEvent::new(EventName::AgentStopped, self.now_ms)),
            None,
        )]);
        self.recorder = None;
    }

    fn tick(&mut self) {
        self.now_ms += 1_000;
        self.builder.set_clock(self.now_ms);
    }

    /// Publishes the changes so far, returns their time, and lets a second pass.
    fn publish(&mut self) -> u64 {
        self.builder.publish();
        let observed = self.builder.take_observations().into_iter().map(|it| FeedItem::Observed(it, None));
        self.inbox.push(observed.collect(), self.view.load());
        self.tick();
        self.now_ms - 1_000
    }

    /// Like [`Self::publish`], and records everything that was published.
    fn record(&mut self) -> u64 {
        let at_ms = self.publish();
        self.deliver(Vec::new());
        at_ms
    }

    fn deliver(&mut self, items: Vec<FeedItem>) {
        let Some(recorder) = &mut self.recorder else { return };
        self.inbox.push(items, self.view.load());
        recorder.record(self.inbox.take(true), HistoryRecorder::pass);
        recorder.flush();
    }

    fn register(&mut self, node: &str, service: &str, id: &str) {
        self.builder.put_service(key(node), PackedService::new(&service_record(id, service, &[], 80)));
    }

    fn set_check(&mut self, node: &str, id: &str, status: CheckStatus, output: &str) {
        let (check, id) =
            (CheckId::new(format!("service:{id}")).expect("valid"), InstanceId::new(id).expect("valid"));
        let record = CheckRecord { output: output.to_owned(), ..CheckRecord::new(check, Some(id), status) };
        self.builder.put_check(key(node), PackedCheck::new(&record));
    }

    fn events(&self, service: Option<&str>) -> Vec<HistoryEvent> {
        let service = service.map(str::to_owned);
        query::events(&self.segments, &EventFilter { service, ..everything() })
    }

    fn gaps(&self) -> Vec<(String, u64, Option<u64>)> {
        let gaps = self.events(None).into_iter().filter(|it| it.name == EventName::Gap);
        gaps.map(|it| (it.reason, it.at_ms, it.until_ms)).collect()
    }

    fn ids_at(&self, service: &str, at_ms: u64) -> Result<Vec<String>, NotCovered> {
        Ok(query::states_at(&self.segments, service, at_ms)?.0.states.into_iter().map(|it| it.id).collect())
    }

    fn files(&self) -> Vec<PathBuf> {
        let dir = self.dir.as_ref().expect("has a disk").path().join("history");
        let mut files: Vec<PathBuf> =
            std::fs::read_dir(dir).expect("exists").map(|it| it.expect("is readable").path()).collect();
        files.sort();
        files
    }
}

fn everything() -> EventFilter {
    EventFilter { service: None, node: None, since_ms: 0, until_ms: u64::MAX, limit: usize::MAX }
}

#[test]
fn member_that_returns_at_another_address_has_also_moved() {
    let mut bench = Bench::new(false, 1 << 20);
    let failed = member("n2", 2, MemberStatus::Failed);
    let returned =
        crate::model::Member { addr: ([10, 0, 0, 99], 7946).into(), ..member("n2", 2, MemberStatus::Alive) };
    for state in [failed, returned] {
        bench.builder.set_member(state);
        bench.record();
    }
    let names: Vec<EventName> = bench.events(None).iter().map(|event| event.name).collect();
    assert!(
        names.ends_with(&[EventName::MemberFailed, EventName::MemberMoved, EventName::MemberReturned]),
        "{names:?}"
    );
}
