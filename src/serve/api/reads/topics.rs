//! Wakes requests that wait for a change. A topic is something with an index that requests wait for, such as a
//! service.
//!
//! A single task follows the views. Each view tells which names it concerns, and the task looks only at their topics.
//! So a change costs nothing for requests that wait for something else, however many there are. The first change
//! after a quiet time wakes a topic at once. While changes continue, a topic is woken at most once per
//! [`Limits::coalesce`](crate::serve::api::Limits::coalesce), except for streams, which send every change. A topic exists while
//! requests wait for it, and for that time after its last wake-up. So the limit on waiting requests also limits the
//! number of topics.

use super::shapes::AgentService;
use crate::host::edge::task;
use crate::model::{InstanceId, ServiceRecord, ServiceText, UserEvent};
use crate::serve::api::call::reply::Failure;
use crate::view::{Touched, View, ViewReader, ViewWaiter};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

/// What an index refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IndexScope<'a> {
    /// A service name: its instances, their checks and their nodes.
    Service(&'a str),
    /// The same, with the ranks of the instances.
    Ranks(&'a str),
    /// A node and everything on it, by name.
    Node(&'a str),
    /// A node by name, or by the first characters of its identifier.
    NodeOrId(&'a str),
    /// The list of nodes.
    Nodes,
    /// The list of service names with their tags.
    Services,
    /// All instances and nodes, without checks.
    Catalog,
    /// The list of checks.
    Checks,
    /// An instance that is registered on this host, by its id.
    Local(&'a str),
    /// The prepared queries.
    Queries,
    /// The user events.
    Events,
    /// The log of all changes, for streams.
    Changes,
    /// The changes of one service, for streams.
    ChangesOf(&'a str),
    /// Something that never changes. It has the index of an empty store.
    Nothing,
}

impl<'a> IndexScope<'a> {
    /// The current index in a view.
    pub(crate) fn index(self, view: &View) -> u64 {
        match self {
            Self::Service(name) => view.service_index(name),
            Self::Ranks(name) => view.ranks_index(name),
            Self::Node(name) => view.node_index(name),
            Self::NodeOrId(name) => {
                let node = view.node(name).or_else(|| view.node_by_id_prefix(name));
                node.map_or_else(|| view.node_index(name), |node| node.index)
            }
            Self::Nodes => view.nodes_index(),
            Self::Services => view.services_index(),
            Self::Catalog => view.catalog_index(),
            Self::Checks => view.checks_index(),
            Self::Local(id) => {
                let record = view.local().services.get(id);
                record.and_then(|record| record_hash(record, view.datacenter()).ok()).unwrap_or(0)
            }
            Self::Queries => view.queries_index(),
            Self::Events => event_index(view, ""),
            Self::Changes => view.log().last(),
            Self::ChangesOf(name) => view.service_sequence(name),
            Self::Nothing => EMPTY_INDEX,
        }
    }

    /// The state of the answer in a view.
    pub(crate) fn revision(self, view: &View) -> Revision {
        let outputs = match self {
            Self::Service(name) | Self::Ranks(name) => view.outputs_revision_of(name),
            _ => view.outputs_revision(),
        };
        Revision { index: self.index(view), outputs }
    }

    /// The topic to wait for. A node that has this name now needs no search by identifier after each change.
    fn topic(self, view: &View) -> WaitTopic {
        let (kind, name) = match self {
            Self::Service(name) => (TopicKind::Service, name),
            Self::Ranks(name) => (TopicKind::Ranks, name),
            Self::NodeOrId(name) if view.node(name).is_none() => (TopicKind::NodeOrId, name),
            Self::Node(name) | Self::NodeOrId(name) => (TopicKind::Node, name),
            Self::Nodes => (TopicKind::Nodes, ""),
            Self::Services => (TopicKind::Services, ""),
            Self::Catalog => (TopicKind::Catalog, ""),
            Self::Checks => (TopicKind::Checks, ""),
            // Identifiers are case-sensitive.
            Self::Local(id) => return (TopicKind::Local, Arc::from(id)),
            Self::Queries => (TopicKind::Queries, ""),
            Self::Events => (TopicKind::Events, ""),
            Self::Changes => (TopicKind::Changes, ""),
            Self::ChangesOf(name) => (TopicKind::ChangesOf, name),
            Self::Nothing => (TopicKind::Nothing, ""),
        };
        (kind, Arc::from(name.to_lowercase()))
    }
}

/// Identifies the state of an answer. The outputs of checks in it change without a new index, so that they wake nobody.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision {
    pub(crate) index: u64,
    pub(crate) outputs: u64,
}

/// The index of a store that has never contained anything.
pub(crate) const EMPTY_INDEX: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TopicKind {
    Service,
    Ranks,
    Node,
    NodeOrId,
    Nodes,
    Services,
    Catalog,
    Checks,
    Local,
    Queries,
    Events,
    Changes,
    ChangesOf,
    Nothing,
}

/// Kinds with a single topic, to which any change can belong.
const LISTS: [TopicKind; 7] = [
    TopicKind::Nodes,
    TopicKind::Services,
    TopicKind::Catalog,
    TopicKind::Checks,
    TopicKind::Queries,
    TopicKind::Events,
    TopicKind::Changes,
];

type WaitTopic = (TopicKind, Arc<str>);

fn question(topic: &WaitTopic) -> IndexScope<'_> {
    let (kind, name) = topic;
    match kind {
        TopicKind::Service => IndexScope::Service(name),
        TopicKind::Ranks => IndexScope::Ranks(name),
        TopicKind::Node => IndexScope::Node(name),
        TopicKind::NodeOrId => IndexScope::NodeOrId(name),
        TopicKind::Nodes => IndexScope::Nodes,
        TopicKind::Services => IndexScope::Services,
        TopicKind::Catalog => IndexScope::Catalog,
        TopicKind::Checks => IndexScope::Checks,
        TopicKind::Local => IndexScope::Local(name),
        TopicKind::Queries => IndexScope::Queries,
        TopicKind::Events => IndexScope::Events,
        TopicKind::Changes => IndexScope::Changes,
        TopicKind::ChangesOf => IndexScope::ChangesOf(name),
        TopicKind::Nothing => IndexScope::Nothing,
    }
}

/// The requests that wait for one topic.
#[derive(Debug)]
struct Waiters {
    notify: Arc<Notify>,
    waiting: usize,
    /// The index at the last check.
    seen: u64,
    /// The topic was woken a moment ago and rests until its time in [`TopicTable::rests`].
    is_resting: bool,
    /// There was a change while the topic rested.
    is_due: bool,
}

/// The last view that was checked.
#[derive(Debug)]
struct Checked {
    index: u64,
    /// This host's instances.
    local: OrdMap<InstanceId, Arc<ServiceRecord>>,
}

#[derive(Debug, Default)]
struct TopicTable {
    topics: BTreeMap<WaitTopic, Waiters>,
    /// The topics that rest, by the end of the rest.
    rests: BTreeSet<(Instant, WaitTopic)>,
    /// `None` if no view was checked since the table was empty.
    checked: Option<Checked>,
}

impl TopicTable {
    /// Wakes the topics that a new view concerns, and those whose rest is over. Returns the end of the next rest.
    fn advance(&mut self, view: &View, now: Instant, coalesce: Duration) -> Option<Instant> {
        for topic in self.concerned(view) {
            self.check(&topic, view, now, coalesce);
        }
        let next = Checked { index: view.index(), local: view.local().services.clone() };
        self.checked = (!self.topics.is_empty()).then_some(next);
        while self.rests.first().is_some_and(|(at, _)| *at <= now) {
            if let Some((_, topic)) = self.rests.pop_first() {
                self.end_rest(topic, now, coalesce);
            }
        }
        self.rests.first().map(|(at, _)| *at)
    }

    /// The topics whose index may have changed since the last check.
    fn concerned(&self, view: &View) -> Vec<WaitTopic> {
        let all = || self.topics.keys().cloned().collect();
        let Some(checked) = &self.checked else { return all() };
        let Some(touched) = view.touched_after(checked.index) else { return all() };
        let unnamed: Arc<str> = Arc::from("");
        let mut topics: Vec<WaitTopic> = LISTS.iter().map(|kind| (*kind, Arc::clone(&unnamed))).collect();
        let mut has_node = false;
        for name in touched {
            match name {
                Touched::Service(name) => {
                    topics.extend(
                        [TopicKind::Service, TopicKind::Ranks, TopicKind::ChangesOf]
                            .map(|kind| (kind, Arc::clone(name))),
                    );
                }
                Touched::Node(name) => {
                    topics.push((TopicKind::Node, Arc::clone(name)));
                    has_node = true;
                }
                Touched::Absent => return all(),
            }
        }
        if has_node {
            topics.extend(self.of_kind(TopicKind::NodeOrId).cloned());
        }
        if self.of_kind(TopicKind::Local).next().is_some() {
            topics.extend(checked.local.diff(&view.local().services).map(|item| {
                let (DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _)) =
                    item;
                (TopicKind::Local, Arc::from(id.as_str()))
            }));
        }
        topics
    }

    fn of_kind(&self, kind: TopicKind) -> impl Iterator<Item = &WaitTopic> {
        self.topics
            .range((kind, Arc::from(""))..)
            .map(|(topic, _)| topic)
            .take_while(move |(of, _)| *of == kind)
    }

    fn check(&mut self, topic: &WaitTopic, view: &View, now: Instant, coalesce: Duration) {
        let Some(waiters) = self.topics.get_mut(topic) else { return };
        let index = question(topic).index(view);
        if index == waiters.seen {
            return;
        }
        waiters.seen = index;
        if matches!(topic.0, TopicKind::Changes | TopicKind::ChangesOf) {
            waiters.notify.notify_waiters();
        } else if waiters.is_resting {
            waiters.is_due = true;
        } else {
            waiters.notify.notify_waiters();
            waiters.is_resting = true;
            self.rests.insert((now + coalesce, topic.clone()));
        }
    }

    fn end_rest(&mut self, topic: WaitTopic, now: Instant, coalesce: Duration) {
        let Some(waiters) = self.topics.get_mut(&topic) else { return };
        waiters.is_resting = std::mem::take(&mut waiters.is_due);
        if waiters.is_resting {
            waiters.notify.notify_waiters();
            self.rests.insert((now + coalesce, topic));
        } else if waiters.waiting == 0 {
            self.topics.remove(&topic);
        }
    }
}

#[derive(Default)]
struct TopicsState {
    table: Mutex<TopicTable>,
    /// The agent has stopped, so nothing changes any more.
    closed: AtomicBool,
    started: AtomicBool,
}

impl TopicsState {
    fn lock(&self) -> MutexGuard<'_, TopicTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All topics. See the [module documentation](self).
#[derive(Clone)]
pub(crate) struct Topics {
    shared: Arc<TopicsState>,
    coalesce: Duration,
}

/// The registration of a waiting request with its topic. It ends when this value is dropped.
pub(crate) struct TopicSubscription {
    shared: Arc<TopicsState>,
    topic: WaitTopic,
    notify: Arc<Notify>,
}

impl TopicSubscription {
    pub(crate) fn woken(&self) -> Notified<'_> {
        self.notify.notified()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::Acquire)
    }
}

impl Drop for TopicSubscription {
    fn drop(&mut self) {
        let mut table = self.shared.lock();
        if let Some(waiters) = table.topics.get_mut(&self.topic) {
            waiters.waiting -= 1;
            // Keep a topic that was just woken, because its time of wake-up limits the next one.
            if waiters.waiting == 0 && !waiters.is_resting {
                table.topics.remove(&self.topic);
            }
        }
    }
}

impl Topics {
    pub(crate) fn new(coalesce: Duration) -> Self {
        Self { shared: Arc::default(), coalesce }
    }

    /// Registers a request that waits for `question`. Must be called within a Tokio runtime.
    pub(crate) fn register(&self, question: IndexScope<'_>, views: &ViewReader) -> TopicSubscription {
        let (topic, notify) = {
            let mut table = self.shared.lock();
            // Load the view under the lock. Then the next check covers all later changes.
            let view = views.load();
            let topic = question.topic(&view);
            let waiters = table.topics.entry(topic.clone()).or_insert_with(|| Waiters {
                notify: Arc::default(),
                waiting: 0,
                seen: question.index(&view),
                is_resting: false,
                is_due: false,
            });
            waiters.waiting += 1;
            (topic, Arc::clone(&waiters.notify))
        };
        if !self.shared.started.swap(true, Ordering::AcqRel) {
            tokio::spawn(task::inherit(wake(Arc::clone(&self.shared), views.waiter(), self.coalesce)));
        }
        TopicSubscription { shared: Arc::clone(&self.shared), topic, notify }
    }

    /// Number of topics with waiting requests.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.shared.lock().topics.values().filter(|waiters| waiters.waiting > 0).count()
    }
}

/// Checks each new view, and wakes the topics that it affects.
async fn wake(shared: Arc<TopicsState>, mut views: ViewWaiter, coalesce: Duration) {
    loop {
        let view = views.load();
        let due = shared.lock().advance(&view, Instant::now(), coalesce);
        drop(view);
        let rest = async {
            match due {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        task::select! {
            changed = views.changed() => if changed.is_err() {
                break;
            },
            () = rest => {}
        }
    }
    shared.closed.store(true, Ordering::Release);
    for waiters in shared.lock().topics.values() {
        waiters.notify.notify_waiters();
    }
}

/// A hash of an instance's record. Callers use it to wait for the next change.
pub(crate) fn record_hash(record: &ServiceRecord, datacenter: &str) -> Result<u64, Failure> {
    let shape = AgentService::new(ServiceText::of(record), datacenter);
    let bytes = serde_json::to_vec(&shape)
        .map_err(|e| Failure::internal(format!("could not write the answer: {e}")))?;
    Ok(xxhash_rust::xxh3::xxh3_64(&bytes))
}

/// The events with this name, or all events for an empty name, oldest first.
pub(crate) fn listed_events<'a>(
    view: &'a View,
    name: &'a str,
) -> impl DoubleEndedIterator<Item = &'a UserEvent> {
    view.user_events().map(|event| &**event).filter(move |e| name.is_empty() || e.content.name == name)
}

/// The index of the list of events with this name, or of all events for an empty name.
pub(crate) fn event_index(view: &View, name: &str) -> u64 {
    listed_events(view, name).next_back().map_or(EMPTY_INDEX, |newest| newest.id.folded().max(EMPTY_INDEX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::api::testing::{World, service_record};
    use std::sync::atomic::AtomicUsize;

    /// Counts how often a request that waits for `question` is woken.
    fn count(topics: &Topics, views: &ViewReader, question: IndexScope<'static>) -> Arc<AtomicUsize> {
        let woken = Arc::new(AtomicUsize::new(0));
        let (topics, views, counted) = (topics.clone(), views.clone(), Arc::clone(&woken));
        tokio::spawn(async move {
            let seat = topics.register(question, &views);
            loop {
                seat.woken().await;
                counted.fetch_add(1, Ordering::SeqCst);
            }
        });
        woken
    }

    #[tokio::test(start_paused = true)]
    async fn changes_wake_only_their_topic_and_bursts_are_coalesced() {
        let world = World::new();
        let topics = Topics::new(Duration::from_millis(20));
        let web = count(&topics, &world.context.view, IndexScope::Service("web"));
        let db = count(&topics, &world.context.view, IndexScope::Service("db"));
        let nodes = count(&topics, &world.context.view, IndexScope::Nodes);
        let seen = || [&web, &db, &nodes].map(|n| n.load(Ordering::SeqCst));
        let pause = |ms| tokio::time::sleep(Duration::from_millis(ms));
        pause(50).await;
        assert_eq!((topics.len(), seen()), (3, [0, 0, 0]));
        world.service("n1", service_record("w0", "web", &[], 1));
        pause(1).await;
        assert_eq!(seen(), [1, 0, 0], "at once");
        for n in 1..=100 {
            world.service("n1", service_record(&format!("w{n}"), "web", &[], n));
            pause(1).await;
        }
        pause(30).await;
        assert!((5..=8).contains(&seen()[0]), "a burst of 100 ms: {:?}", seen());
        let before = seen()[0];
        world.service("n1", service_record("d", "db", &[], 1));
        pause(1).await;
        assert_eq!(seen(), [before, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn topics_exist_only_while_requests_wait() {
        let world = World::new();
        let topics = Topics::new(Duration::from_millis(20));
        let seats = [(); 3].map(|()| topics.register(IndexScope::Service("web"), &world.context.view));
        assert_eq!(topics.shared.lock().topics.len(), 1);
        world.service("n1", service_record("w", "web", &[], 1));
        tokio::time::sleep(Duration::from_millis(1)).await;
        drop(seats);
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(topics.shared.lock().topics.len(), 0, "a topic disappears when it may be woken again");
        drop(topics.register(IndexScope::Node("n1"), &world.context.view));
        assert_eq!(topics.shared.lock().topics.len(), 0);
    }
}
