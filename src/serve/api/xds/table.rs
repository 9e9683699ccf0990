//! The endpoints that clients are subscribed to, encoded once for all of them.
//!
//! Each name has a task that follows its service while at least one stream is subscribed.
//!
//! Until the agent has its cluster's catalog, endpoints are *provisional*. A new client gets them if a lookup would, because
//! they are better than none. A client that connects again keeps the endpoints that it has, instead of losing those that
//! the agent does not know yet.

use super::endpoints::{Assignment, request_for};
use super::resource::Resource;
use crate::host::edge::task;
use crate::serve::api::App;
use crate::serve::api::reads::topics::{IndexScope, TopicSubscription};
use crate::view::LookupRequest;
use futures_util::future::{join_all, select_all};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of names that all streams together can subscribe to.
pub(super) const NAMES_MAX: usize = 16_384;
/// Time between two searches for linked clusters.
const SEARCH_EVERY: Duration = Duration::from_secs(10);
/// How long the first endpoints wait for those of linked clusters.
const FIRST_SEARCH_MAX: Duration = Duration::from_secs(2);

/// Tells a stream which endpoints have changed.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    names: Mutex<BTreeSet<Arc<str>>>,
    notify: Notify,
}

impl Inbox {
    pub(super) fn take(&self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut *self.names.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns when there are names to take.
    pub(super) async fn filled(&self) {
        self.notify.notified().await;
    }

    fn put(&self, name: &Arc<str>) {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).insert(Arc::clone(name));
        self.notify.notify_one();
    }
}

struct XdsEntry {
    /// `None` until the agent knows them.
    current: Option<Resource>,
    is_provisional: bool,
    has_endpoints: bool,
    streams: BTreeMap<u64, Arc<Inbox>>,
    _follower: AbortOnDropHandle<()>,
}

/// The table of names. See the [module documentation](self).
#[derive(Default)]
pub(super) struct XdsTable {
    entries: Mutex<BTreeMap<Arc<str>, XdsEntry>>,
    next: AtomicU64,
}

/// The subscription of a stream to the endpoints of a name. It ends when this value is dropped.
pub(super) struct Seat {
    app: Arc<App>,
    name: Arc<str>,
    number: u64,
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut entries = self.app.xds.table.lock();
        let Some(entry) = entries.get_mut(&self.name) else { return };
        entry.streams.remove(&self.number);
        let ended = if entry.streams.is_empty() { entries.remove(&self.name) } else { None };
        drop(entries);
        // Outside of the lock, because this ends its task.
        drop(ended);
    }
}

impl XdsTable {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, XdsEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current endpoints of a name with subscribers. `None` if they are not known yet, or if they are provisional
    /// and the client has others.
    pub(super) fn find(&self, name: &str, has_others: bool) -> Option<Resource> {
        self.lock().get(name).filter(|entry| !(entry.is_provisional && has_others))?.current.clone()
    }

    /// Whether a name with subscribers has any endpoints. `None` if they are not known yet.
    pub(super) fn has_endpoints(&self, name: &str) -> Option<bool> {
        self.lock().get(name).filter(|entry| entry.current.is_some()).map(|entry| entry.has_endpoints)
    }

    /// Number of names with subscribers.
    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    /// Subscribes a stream. `inbox` gets the name whenever its endpoints have changed. Returns `None` if there are too
    /// many names.
    pub(super) fn subscribe(app: &Arc<App>, name: &Arc<str>, inbox: &Arc<Inbox>) -> Option<Seat> {
        let table = &app.xds.table;
        let number = table.next.fetch_add(1, Ordering::Relaxed);
        let mut entries = table.lock();
        if !entries.contains_key(name) {
            if entries.len() >= NAMES_MAX {
                return None;
            }
            let follower = tokio::spawn(task::inherit(follow(Arc::clone(app), Arc::clone(name))));
            let follower = AbortOnDropHandle::new(follower);
            let new = XdsEntry {
                current: None,
                is_provisional: true,
                has_endpoints: false,
                streams: BTreeMap::new(),
                _follower: follower,
            };
            entries.insert(Arc::clone(name), new);
        }
        entries.get_mut(name)?.streams.insert(number, Arc::clone(inbox));
        Some(Seat { app: Arc::clone(app), name: Arc::clone(name), number })
    }

    fn publish(
        &self,
        name: &Arc<str>,
        resource: Option<Resource>,
        is_provisional: bool,
        has_endpoints: bool,
    ) {
        let mut entries = self.lock();
        let Some(entry) = entries.get_mut(name) else { return };
        if entry.current != resource || entry.is_provisional != is_provisional {
            (entry.is_provisional, entry.has_endpoints) = (is_provisional, has_endpoints);
            entry.current = resource;
            entry.streams.values().for_each(|inbox| inbox.put(name));
        }
    }
}

/// A linked cluster whose endpoints can follow those of the agent's own.
struct FailoverCluster {
    cluster: Arc<App>,
    seats: Vec<TopicSubscription>,
}

/// Keeps the endpoints of a name up to date.
async fn follow(app: Arc<App>, name: Arc<str>) {
    app.view.settled().await;
    let request = request_for(&name);
    let seats = subscribe(&app, &request);
    let search = || Box::pin(find_linked(&app, &request));
    let mut searched = app.usable_clusters();
    let mut next = tokio::time::timeout(FIRST_SEARCH_MAX, search()).await.unwrap_or_default();
    let mut searching: Option<Pin<Box<_>>> = None;
    let mut search_at = Instant::now() + SEARCH_EVERY;
    let mut warned = 0;
    loop {
        // Register for the wake-ups before loading the views.
        let own_changes = woken(seats.iter().collect());
        let others_change = woken(next.iter().flat_map(|next| &next.seats).collect());
        let is_last = seats.iter().any(TopicSubscription::is_closed);
        let view = app.view.load();
        let further: Vec<_> = next.iter().map(|next| next.cluster.view.load()).collect();
        let size = further.iter().chain([&view]).map(|view| view.lookup_size(&request)).sum();
        let Assignment { resource, unusable, has_endpoints } =
            app.lanes.run(size, || Assignment::new(&name, &view, further.iter().map(|it| &**it))).await;
        let state = view.catalog_state();
        let is_known = view.can_answer_lookup(&request) || (state.is_ready() && has_endpoints);
        let resource = is_known.then_some(resource);
        drop((view, further));
        if unusable != warned && unusable > 0 {
            tracing::warn!(
                target: "shoal::api::xds::table",
                service = &*name,
                instances = unusable,
                "clients of xDS cannot use instances without a port, or with a host name as their address"
            );
        }
        warned = unusable;
        app.xds.table.publish(&name, resource, !state.is_ready(), has_endpoints);
        if is_last {
            // The agent has stopped.
            return;
        }
        let found = async {
            match &mut searching {
                Some(search) => search.await,
                None => std::future::pending().await,
            }
        };
        let found = tokio::select! {
            () = own_changes => continue,
            () = others_change => continue,
            Some(_) = app.view.state_after(state) => continue,
            found = found => Some(found),
            () = tokio::time::sleep_until(search_at) => None,
            () = app.links_differ_from(searched.clone()) => None,
        };
        match found {
            Some(found) => {
                (next, searching) = (found, None);
                search_at = Instant::now() + SEARCH_EVERY;
            }
            None => {
                (searching, searched) = (Some(search()), app.usable_clusters());
                search_at = Instant::now() + SEARCH_EVERY;
            }
        }
    }
}

/// Returns when one of the topics was woken, from now on.
fn woken(seats: Vec<&TopicSubscription>) -> impl Future<Output = ()> {
    let mut woken: Vec<_> = seats.into_iter().map(|seat| Box::pin(seat.woken())).collect();
    for woken in &mut woken {
        woken.as_mut().enable();
    }
    async move {
        if woken.is_empty() {
            std::future::pending::<()>().await;
        }
        select_all(woken).await;
    }
}

fn subscribe(cluster: &App, request: &LookupRequest) -> Vec<TopicSubscription> {
    request.services().map(|name| cluster.topics.register(IndexScope::Ranks(name), &cluster.view)).collect()
}

/// Subscribes to all linked clusters that can be used, the nearest first. Any of them can be the next one to have
/// endpoints.
async fn find_linked(app: &App, request: &LookupRequest) -> Vec<FailoverCluster> {
    let mut reads = Vec::new();
    for name in app.usable_clusters() {
        reads.push(async move {
            app.reader().read_for(&name, request).await.ok()?;
            let cluster = app.of_cluster(&name, None).await.ok()?;
            Some(FailoverCluster { seats: subscribe(&cluster, request), cluster })
        });
    }
    join_all(reads).await.into_iter().flatten().collect()
}
