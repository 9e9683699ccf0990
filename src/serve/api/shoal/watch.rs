//! `shoal/watch` streams changes as server-sent events. `shoal/changes` lists the newest changes.
//!
//! A stream begins with a `snapshot` event. One `change` event per change follows. The ids of events are
//! consecutive numbers from the log of all changes, or with `?service=` from the changes of that service. If
//! a client reconnects with `Last-Event-ID`, it gets the changes that it missed. If the log has already
//! dropped some of them, it gets a snapshot. The numbers of an earlier run of the agent are lower than all
//! numbers of this run.
//!
//! With `?service=` and `?ranks`, a `ranks-changed` event reports that lookups of the service return something else
//! although no `change` was sent. It has no id, and a client that reconnects gets one in case it has missed any.
//!
//! With `?routing`, instances say whether callers on this host get them, and a `routing-changed` event without an id lists
//! those for which that has changed although their health has not. This costs a lookup for each changed service.
//!
//! With `?snapshot=members` the snapshot contains no instances. This is for clients without enough memory,
//! since a million instances take a gigabyte.
//!
//! Events are created when the connection accepts them, the [snapshot](super::snapshot) even in pieces. So a slow
//! reader takes little additional memory. A reader that is slower than the log receives a `gone` event, and the
//! stream ends.

use super::rank_watch::RankWatch;
use super::routing::{self, RoutingCache};
use super::snapshot::SnapshotBody;
use super::status::member;
use crate::host::edge::task;
use crate::model::ServiceLocality;
use crate::serve::api::App;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{Failure, HandlerResult, HttpReply, json};
use crate::serve::api::reads::shapes::{AgentService, HealthCheck};
use crate::serve::api::reads::topics::{IndexScope, TopicSubscription};
use crate::serve::callers::WatchRecord;
use crate::serve::history::HistoryEvent;
use crate::view::{
    Change, ChangeKind, Check, Folded, Health, Instance, LookupRequest, Node, ReadKind, View, fold,
};
use axum::body::Body;
use axum::response::IntoResponse as _;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::FutureExt as _;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json as object};
use shoal_types::api::{ChangeEvent, CheckReport, InstanceReport, Routing, RoutingEvent, RoutingRow};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Time after which a silent stream sends a comment to show that it is alive.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Maximum number of changes that are converted to events at once.
const BATCH_MAX: usize = 256;
/// Number of changes in a list: the default, and the maximum.
const LISTED: usize = 100;
const LISTED_MAX: usize = 1_000;

struct Watcher {
    app: Arc<App>,
    /// Wakes the stream when it has something to send.
    seat: TopicSubscription,
    /// Only send changes of this service (in lower case).
    service: Option<Folded>,
    /// The ranks of that service, with what wakes the stream when they may have changed.
    ranks: Option<(RankWatch, TopicSubscription)>,
    /// With `?routing`: the view whose routing the client knows.
    routed: Option<Arc<View>>,
    /// Number of the last event.
    last: u64,
    /// The number that the newest change of all services had when this stream was last up to date.
    seen: u64,
    ready: VecDeque<Event>,
    ended: bool,
    /// Keeps the caller of that service current.
    record: Option<WatchRecord>,
}

pub(crate) async fn stream(call: Call) -> HandlerResult {
    let permit = call.app.waiter_permit(call.caller.peer)?;
    let reply = stream_events(call).await?;
    Ok(reply.map(|body| Body::from_stream(body.into_data_stream().take_until(permit.into_evicted()))))
}

async fn stream_events(call: Call) -> HandlerResult {
    let service = Some(call.query.get("service")).filter(|name| !name.is_empty()).map(fold);
    let instances = match call.query.get("snapshot") {
        "" => true,
        "members" => false,
        other => {
            return Err(Failure::bad(format!("snapshot={other}: expected members, or no such parameter")));
        }
    };
    let is_resumed = call.headers.contains_key("last-event-id");
    let request = service.as_ref().map(|name| LookupRequest::new(name, None));
    let kind = move |view: &View| match request.as_ref().map(|request| view.read_kind(request, |_| true)) {
        Some(kind) if kind == ReadKind::Unknown || !is_resumed => kind,
        Some(_) => ReadKind::Update,
        None => ReadKind::Listing,
    };
    let view = call.app.view.load();
    if call.expect_answer(&view, || kind(&view)).is_ok() {
        return Ok(open(&call, service, instances).await);
    }
    // An error would end clients that have just started, so the stream opens now, and begins when the agent can answer.
    let app = Arc::clone(&call.app);
    let answerable = Box::pin(async move {
        app.view.ready().await;
        let seat = app.topics.register(IndexScope::Changes, &app.view);
        loop {
            let mut woken = std::pin::pin!(seat.woken());
            woken.as_mut().enable();
            let view = app.view.load();
            if view.can_answer(|| kind(&view)) {
                return true;
            }
            if seat.is_closed() {
                return false;
            }
            drop(view);
            crate::host::edge::task::select! {
                () = woken => {}
                () = app.view.confirmed() => return app.view.load().catalog_state().is_confirmed(),
            }
        }
    })
    .shared();
    let comments = stream::unfold(answerable.clone(), |answerable| async move {
        let is_waiting = tokio::time::timeout(KEEP_ALIVE, answerable.clone()).await.is_err();
        is_waiting.then(|| (Ok::<Event, Infallible>(Event::default().comment("alive")), answerable))
    });
    let (head, comments) = Sse::new(comments).into_response().into_parts();
    let events = stream::once(async move {
        let has_ended = !answerable.await || call.app.view.has_ended_early();
        if has_ended { Body::empty() } else { open(&call, service, instances).await.into_body() }
    });
    let body = comments.into_data_stream().chain(events.flat_map(Body::into_data_stream));
    let mut reply = HttpReply::from_parts(head, Body::from_stream(body));
    crate::serve::api::call::reply::set_header(&mut reply, "x-accel-buffering", "no");
    Ok(reply)
}

/// Begins the stream with a snapshot, which has `instances` or only members, or with the changes that the client has missed.
async fn open(call: &Call, service: Option<Folded>, instances: bool) -> HttpReply {
    let topic = service.as_deref().map_or(IndexScope::Changes, IndexScope::ChangesOf);
    let seat = call.app.topics.register(topic, &call.app.view);
    let ranked = service.as_deref().filter(|_| call.query.has("ranks"));
    let ranked = ranked.map(|name| (name, call.app.topics.register(IndexScope::Ranks(name), &call.app.view)));
    let view = call.app.view.load();
    let ranks = match ranked {
        Some((name, seat)) => Some((
            call.app.read_instances(Some(name), || RankWatch::new(&view, name, call.caller.peer.ip())).await,
            seat,
        )),
        None => None,
    };
    let resume = call
        .headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse::<u64>().ok())
        .and_then(|id| missed(&view, service.as_deref(), id, usize::MAX));
    let mut watcher = Watcher {
        app: Arc::clone(&call.app),
        seat,
        last: newest(&view, service.as_deref()),
        record: call.open_watch(service.as_deref().unwrap_or(crate::serve::callers::ANY_SERVICE)),
        service,
        ranks,
        routed: call.query.has("routing").then(|| Arc::clone(&view)),
        seen: view.log().last(),
        ready: VecDeque::new(),
        ended: false,
    };
    let snapshot = match (&resume, &watcher.service) {
        (Some(_), _) => None,
        (None, Some(name)) => Some(SnapshotBody::of_service(&view, name, watcher.last, watcher.routing())),
        (None, None) => Some(SnapshotBody::of_cluster(&view, instances, watcher.last, watcher.routing())),
    };
    if watcher.ranks.is_some() && resume.as_ref().is_some_and(Vec::is_empty) {
        watcher.ready.push_back(ranks_event(watcher.last, watcher.service.as_deref()));
    }
    let mut routing = watcher.routing();
    for change in resume.into_iter().flatten() {
        watcher.ready.push_back(change_event(&view, &change, watcher.service.is_some(), routing.as_mut()));
    }
    let events = stream::unfold(watcher, |mut watcher| async move {
        let event = watcher.next().await?;
        Some((Ok::<Event, Infallible>(event), watcher))
    });
    let keep_alive = KeepAlive::new().interval(KEEP_ALIVE).text("alive");
    let (head, events) = Sse::new(events).keep_alive(keep_alive).into_response().into_parts();
    let snapshot = stream::iter(snapshot.into_iter().flatten().map(Ok));
    let mut reply = HttpReply::from_parts(head, Body::from_stream(snapshot.chain(events.into_data_stream())));
    crate::serve::api::call::reply::set_header(&mut reply, "x-accel-buffering", "no");
    reply
}

/// Number of the newest change: of all changes, or of those of one service.
fn newest(view: &View, service: Option<&str>) -> u64 {
    service.map_or_else(|| view.log().last(), |name| view.service_sequence(name))
}

/// The changes after `last`, oldest first; `None` if the log has already dropped some of them. Those of the whole cluster
/// are at most `most`.
fn missed(view: &View, service: Option<&str>, last: u64, most: usize) -> Option<Vec<Arc<Change>>> {
    match service {
        None => Some(view.log().after(last)?.take(most).cloned().collect()),
        Some(name) => view.log().after_of_service(name, last, view.service_sequence(name)),
    }
}

impl Watcher {
    fn routing(&self) -> Option<RoutingCache> {
        self.routed.clone().map(RoutingCache::new)
    }

    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            if self.ended {
                return None;
            }
            let view = {
                // Register for the wake-up before loading the view, and find out before that whether it is the last one.
                let woken = self.seat.woken();
                tokio::pin!(woken);
                woken.as_mut().enable();
                let (ranks, seat) = self.ranks.as_mut().map(|(ranks, seat)| (ranks, &*seat)).unzip();
                let reranked = seat.unwrap_or(&self.seat).woken();
                tokio::pin!(reranked);
                reranked.as_mut().enable();
                let is_closed = self.seat.is_closed();
                let view = self.app.view.load();
                let service = self.service.as_deref();
                if let Some((record, name)) = self.record.as_ref().zip(service) {
                    record.set_returned(view.service(name).is_some());
                }
                let has_new_ranks = match ranks.zip(service) {
                    Some((ranks, name)) if ranks.is_outdated(&view, name) => {
                        self.app.read_instances(service, || ranks.update(&view, name)).await
                    }
                    _ => false,
                };
                if newest(&view, service) == self.last {
                    self.ready.extend(has_new_ranks.then(|| ranks_event(self.last, service)));
                    if let Some(before) =
                        self.routed.as_mut().map(|known| std::mem::replace(known, Arc::clone(&view)))
                    {
                        let size = routing::rerouted_size(&before, &view, self.service.as_ref());
                        let rows = self
                            .app
                            .lanes
                            .run(size, || routing::rerouted(&before, &view, self.service.as_ref()))
                            .await;
                        self.ready
                            .extend(rows.chunks(BATCH_MAX).map(|rows| routing_event(&view, self.last, rows)));
                    }
                    if !self.ready.is_empty() {
                        continue;
                    }
                    if is_closed {
                        // The agent has stopped, and the stream ends with it.
                        return None;
                    }
                    drop(view);
                    task::select! { () = woken => {}, () = reranked => {} }
                    continue;
                }
                view
            };
            let size = self
                .routed
                .as_ref()
                .map_or(0, |before| routing::rerouted_size(before, &view, self.service.as_ref()));
            Arc::clone(&self.app.lanes).run(size, || self.gather(&view)).await;
        }
    }

    /// Converts the next changes to events. Ends the stream if the log has already dropped some of them.
    fn gather(&mut self, view: &Arc<View>) {
        let mut routing = self.routed.as_ref().map(|_| RoutingCache::new(Arc::clone(view)));
        let changes = missed(view, self.service.as_deref(), self.last, BATCH_MAX);
        let newest = newest(view, self.service.as_deref());
        match changes {
            Some(changes) => {
                for change in changes.iter().take(BATCH_MAX) {
                    self.last =
                        if self.service.is_some() { change.service_sequence } else { change.sequence };
                    self.ready.push_back(change_event(
                        view,
                        change,
                        self.service.is_some(),
                        routing.as_mut(),
                    ));
                }
            }
            // The number of a service that does not exist can rise without a change.
            None if self.has_no_change(view) => self.last = newest,
            None => return self.gone(),
        }
        if self.last == newest {
            self.seen = view.log().last();
        }
    }

    /// Whether the log shows that the service did not change since this stream was last up to date.
    fn has_no_change(&self, view: &View) -> bool {
        let changes = view.log().after(self.seen);
        self.service.is_some()
            && changes.is_some_and(|mut changes| changes.all(|change| change.service != self.service))
    }

    fn gone(&mut self) {
        self.ended = true;
        let newest = newest(&self.app.view.load(), self.service.as_deref());
        let data = object!({ "index": newest, "reason": "too slow: the log dropped changes that were not read yet" });
        self.ready.push_back(Event::default().event("gone").data(data.to_string()));
    }
}

/// The latest changes to this agent's view.
#[derive(serde::Serialize)]
struct LatestChanges {
    /// The number of the newest change.
    index: u64,
    /// The changes, oldest first.
    changes: Vec<ChangeEvent<Value>>,
}

/// The newest changes, oldest first. They show a new client what happened before it connected.
pub(crate) fn newest_changes(call: &Call) -> HandlerResult {
    let limit =
        match call.query.get("limit") {
            "" => LISTED,
            text => text.parse().ok().filter(|limit| (1..=LISTED_MAX).contains(limit)).ok_or_else(|| {
                Failure::bad(format!("limit={text}: expected a number from 1 to {LISTED_MAX}"))
            })?,
        };
    let view = call.app.view.load();
    let changes = view.log().newest(limit).map(|change| change_object(&view, change, false)).collect();
    let answer = json_of(&LatestChanges { index: view.log().last(), changes });
    json(&answer, call.pretty())
}

/// Converts a value to JSON. This cannot fail for the types of this module; otherwise the result is null.
fn json_of<T: serde::Serialize>(value: &T) -> Value {
    serde_json::to_value(value).unwrap_or(Value::Null)
}

/// A check in Consul's format. If it is not passing, the time of the change to that status is added.
pub(crate) fn check_with_since(
    view: &View,
    node: &Node,
    instance: Option<&Instance>,
    check: &Check,
) -> Value {
    let mut value = json_of(&HealthCheck::new(node, instance, check));
    value["since_unix_ms"] = object!(view.trouble_since(node, check));
    value
}

pub(crate) fn instance(view: &View, node: &Node, i: &Instance, routing: Option<&mut RoutingCache>) -> Value {
    let checks: Vec<Value> = i.checks.values().map(|c| check_with_since(view, node, Some(i), c)).collect();
    let health = node.instance_health(i);
    let report = instance_object(view, node.record.name.as_str(), Some(node), i, Some((health, checks)));
    json_of(&InstanceReport { routing: routing.map(|routing| routing.of(node, i, health)), ..report })
}

/// An instance with its address, which is its own or that of its node.
fn instance_object(
    view: &View,
    name: &str,
    node: Option<&Node>,
    instance: &Instance,
    state: Option<(Health, Vec<Value>)>,
) -> InstanceReport<Value> {
    let record = instance.record.read();
    let unless_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let locality =
        node.map(|node| ServiceLocality::of_instance(&instance.record, &node.record)).unwrap_or_default();
    let (health, checks) = state.unzip();
    // The instance may come from the log, and somebody may have forged its node's address since.
    let signed_ip = if view.protection().enforces(record.name) { instance.record.signed_ip() } else { None };
    InstanceReport {
        node: name.to_owned(),
        region: unless_empty(&locality.region),
        zone: unless_empty(&locality.zone),
        priority: instance.record.priority(),
        address: unless_empty(record.address)
            .or_else(|| Some(signed_ip.unwrap_or(node?.record.addr.ip()).to_string())),
        port: record.port,
        status: health,
        service: json_of(&AgentService::new(record, view.datacenter())),
        checks,
        barred_by: node.and_then(|node| view.verdict(node, instance).barred_by),
        routing: None,
    }
}

/// `index` is that of the last change.
fn ranks_event(index: u64, service: Option<&str>) -> Event {
    Event::default().event("ranks-changed").data(object!({ "index": index, "service": service }).to_string())
}

fn routing_event(view: &View, index: u64, instances: &[RoutingRow]) -> Event {
    let at_unix_ms = view.log().newest(1).next().map(|change| change.at_unix_ms);
    let data = json_of(&RoutingEvent { index, at_unix_ms, instances: instances.to_vec() });
    Event::default().event("routing-changed").data(data.to_string())
}

/// The routing of the instance that a change is about. `None` if the instance is gone.
fn routing_after(view: &View, change: &Change, routing: &mut RoutingCache) -> Option<Routing> {
    let node = view.node(change.node.as_str())?;
    let (instance, health) = match &change.kind {
        ChangeKind::InstanceAdded(instance, health) | ChangeKind::InstanceChanged(instance, health) => {
            (instance, health)
        }
        ChangeKind::CheckChanged { check, health, .. } | ChangeKind::CheckRemoved { check, health } => {
            (node.instances.get(check.record.service_id()?)?, health)
        }
        _ => return None,
    };
    Some(routing.of(node, instance, *health))
}

fn change_event(view: &View, change: &Change, of_service: bool, routing: Option<&mut RoutingCache>) -> Event {
    let mut data = change_object(view, change, of_service);
    data.routing = routing.and_then(|routing| routing_after(view, change, routing));
    Event::default().event("change").id(data.index.to_string()).data(json_of(&data).to_string())
}

/// With `of_service`, the event's number counts only the changes of that service.
fn change_object(view: &View, change: &Change, of_service: bool) -> ChangeEvent<Value> {
    let mut data = ChangeEvent {
        index: if of_service { change.service_sequence } else { change.sequence },
        at_unix_ms: Some(change.at_unix_ms),
        node: change.node.to_string(),
        service: change.service.as_deref().map(str::to_owned),
        ..ChangeEvent::default()
    };
    let node = view.node(change.node.as_str());
    if let Some(name) = view.log().event_of(change) {
        let cause = match &change.kind {
            ChangeKind::InstanceChanged(instance, _) => {
                node.filter(|it| it.is_held(instance)).and_then(|it| it.cause_for(instance))
            }
            _ => None,
        };
        let event = HistoryEvent::of_change(name, change, node.map(|node| &**node), cause);
        data.event = Some(name.as_str().to_owned());
        (data.subject, data.text) = (Some(event.subject()), Some(event.text()));
    }
    let instance_at = |i: &Instance, health: Option<Health>| {
        let checks = |i: &Instance| -> Vec<Value> {
            let shape =
                |node: &Node| i.checks.values().map(|c| check_with_since(view, node, Some(i), c)).collect();
            node.map_or_else(Vec::new, |node| shape(node))
        };
        let state = health.map(|health| (health, checks(i)));
        Some(instance_object(view, change.node.as_str(), node.map(|node| &**node), i, state))
    };
    let kind;
    match &change.kind {
        ChangeKind::MemberChanged(m) => (kind, data.member) = ("member-changed", Some(Some(member(view, m)))),
        ChangeKind::MemberRemoved(_) => (kind, data.member) = ("member-removed", Some(None)),
        ChangeKind::InstanceAdded(i, health) => {
            (kind, data.instance) = ("instance-added", instance_at(i, Some(*health)));
        }
        ChangeKind::InstanceChanged(i, health) => {
            (kind, data.instance) = ("instance-changed", instance_at(i, Some(*health)));
        }
        ChangeKind::InstanceRemoved(i) => (kind, data.instance) = ("instance-removed", instance_at(i, None)),
        ChangeKind::CheckChanged { check, previous, health } => {
            data.previous = Some(previous.map(|status| status.as_str().to_owned()));
            data.status = Some(*health);
            (kind, data.check) = ("check-changed", Some(check_object(check)));
        }
        ChangeKind::CheckRemoved { check, health } => {
            data.status = Some(*health);
            (kind, data.check) = ("check-removed", Some(check_object(check)));
        }
    }
    ChangeEvent { kind: kind.to_owned(), ..data }
}

fn check_object(check: &Check) -> CheckReport {
    let record = check.record.read();
    CheckReport {
        id: record.id.to_owned(),
        name: record.name.to_owned(),
        status: record.status.as_str().to_owned(),
        output: record.output.to_owned(),
        notes: record.notes.to_owned(),
        kind: record.kind.to_owned(),
        service_id: record.service_id.map(str::to_owned),
    }
}
