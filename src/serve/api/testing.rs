//! A test environment: the API, a view in memory, and a task that answers requests like the agent's loop.
//!
//! Changes of this host's registrations follow the rules of the agent. There is no gossip: a test describes
//! the other nodes. Tests of the API call it directly, and those of the client and the commands
//! [over a socket](crate::agent::testing).
//!
//! It is part of the library in every build, because the tests of the binary use it too.

#![cfg_attr(not(test), allow(dead_code, reason = "only the library's own tests use some of it"))]

use crate::core::ForceLeaveError;
use crate::core::local::{apply, holders};
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Coordinate, Examination, Extensions, Generation, HolderCommand,
    InstanceId, Instant, KeyringError, LinkCounts, LinkFacts, LocalCheck, LocalError, LocalState, Member,
    MemberStatus, NodeId, NodeKey, NodeName, NodeRecord, PackedCheck, PackedService, ServiceName,
    ServiceRecord, UserEvent, UserEventId, Version,
};
use crate::node::clock::Clock;
use crate::node::request::{HolderRefusal, HolderRequest, HolderResponse, Request, RequestError};
use crate::node::{Steps, ViewObserver};
use crate::serve::api::access::{Access, Allowed, Principal, Rules};
use crate::serve::api::{Api, Context, HistoryReader, Limits, LogFeed, StaticInfo};
use crate::serve::callers::{CallerRecorder, CallerSurveyor, RestoredCallers};
use crate::serve::history::History;
use crate::view::{AgentStatus, ObservationScope, ViewBuilder, ViewReader};
use axum::body::Body;
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tower::ServiceExt as _;

pub(crate) const SEED: u64 = 1_000;

/// The answer to a request.
#[derive(Debug, Clone)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl Answer {
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |v| v.to_str().expect("ascii"))
    }

    #[track_caller]
    pub(crate) fn index(&self) -> u64 {
        self.header("x-consul-index").parse().expect("reads have an index")
    }
}

/// The API as a service that tests can call without a connection.
pub(crate) fn router(api: Api) -> axum::Router {
    axum::Router::new().fallback(move |request: http::Request<Body>| api.answer(request))
}

/// The agent of the node n1 and what it knows of the other nodes. Clones share the data.
#[derive(Clone)]
pub struct World {
    pub(crate) router: axum::Router,
    pub(crate) builder: Arc<Mutex<ViewBuilder>>,
    pub logs: LogFeed,
    pub context: Context,
    /// What is wrong with the configuration files. A reload fails with this text.
    pub(crate) config_fault: Arc<Mutex<Option<String>>>,
    /// The views of linked clusters.
    pub clusters: Readers,
    history: HistoryTap,
}

/// Passes published changes to the history.
#[derive(Clone)]
struct HistoryTap(Arc<Mutex<Box<dyn ViewObserver>>>);

impl HistoryTap {
    fn record(&self, builder: &mut ViewBuilder) {
        let mut observer = self.0.lock().expect("not poisoned");
        observer.published(builder.take_observations());
        observer.settled();
    }
}

type Readers = Arc<Mutex<BTreeMap<String, ViewReader>>>;

pub fn key(node: &str) -> NodeKey {
    NodeName::new(node).expect("valid").key()
}

pub fn service_record(id: &str, name: &str, tags: &[&str], port: u16) -> ServiceRecord {
    let (id, name) = (InstanceId::new(id).expect("valid"), ServiceName::new(name).expect("valid"));
    let tags = tags.iter().map(|t| (*t).to_owned()).collect();
    ServiceRecord { tags, port, ..ServiceRecord::new(id, name) }
}

/// A member at 10.0.0.`number`.
pub fn member(name: &str, number: u8, status: MemberStatus) -> Member {
    Member::new(key(name), Generation(1), status, SocketAddr::from(([10, 0, 0, number], 7946)))
}

fn shared(check: &LocalCheck) -> CheckRecord {
    let d = &check.definition;
    CheckRecord {
        id: d.id.clone(),
        name: d.name.clone(),
        service_id: d.service_id.clone(),
        status: check.status,
        notes: d.notes.clone(),
        output: check.output.to_string(),
        kind: d.kind.as_str().to_owned(),
        interval: d.interval.clone(),
        timeout: d.timeout.clone(),
        extensions: Extensions::new(),
    }
}

/// Applies all differences between two states to the builder, similar to the agent's loop.
fn publish_changes(builder: &mut ViewBuilder, own: NodeKey, before: &LocalState, after: &LocalState) {
    let versioned = |r: ServiceRecord| (Generation(1), Version(1), r);
    for id in before.services.keys().filter(|id| !after.services.contains_key(*id)) {
        builder.set_service(own, id, None);
    }
    for (id, record) in &after.services {
        builder.set_service(own, id, Some(versioned((**record).clone())));
    }
    for id in before.checks.keys().filter(|id| !after.checks.contains_key(*id)) {
        builder.set_check(own, id, None);
    }
    for (id, check) in after.checks.iter() {
        let same_status = before
            .checks
            .get(id)
            .is_some_and(|b| b.status == check.status && b.definition == check.definition);
        if !same_status {
            builder.set_check(own, id, Some((Generation(1), Version(1), shared(check))));
        }
    }
    builder.set_local(after.clone());
    builder.publish();
}

/// The stand-in for the agent's loop.
struct Loop {
    builder: Arc<Mutex<ViewBuilder>>,
    view: ViewReader,
    local: LocalState,
    config_fault: Arc<Mutex<Option<String>>>,
    clusters: Readers,
    history: HistoryTap,
}

impl Loop {
    fn commit(&mut self, next: LocalState) -> Result<(), LocalError> {
        if next.services.len() > 20 {
            return Err(LocalError::TooManyEntries { have: 20, max: 20 });
        }
        let mut builder = self.builder.lock().expect("not poisoned");
        publish_changes(&mut builder, key("n1"), &self.local, &next);
        self.history.record(&mut builder);
        self.local = next;
        Ok(())
    }

    fn serve_holder(&mut self, command: &HolderCommand) -> Result<HolderResponse, HolderRefusal> {
        let mut next = self.local.clone();
        holders::apply(&mut next, command, Instant::START).map_err(HolderRefusal::Rules)?;
        self.commit(next).map_err(|error| HolderRefusal::Rules(error.into()))?;
        let claim_response = match command {
            HolderCommand::Claim(claim) => holders::claim_response(&self.local, claim),
            HolderCommand::Release(_) | HolderCommand::Crash(..) => None,
        };
        Ok(HolderResponse { claim_response, unsaved: None })
    }

    async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        let mut fired = 0;
        while let Some(request) = requests.recv().await {
            match request {
                Request::Local(command, reply) => {
                    let mut next = self.local.clone();
                    let result = apply(&mut next, &command, Instant::START).and_then(|()| self.commit(next));
                    let _ = reply.send(result.map_err(RequestError::from));
                }
                Request::Fire(content, reply) => {
                    fired += 1;
                    let from = NodeName::new("n1").expect("valid");
                    let event =
                        Arc::new(UserEvent { id: UserEventId::from_random(fired), from, content: *content });
                    let mut builder = self.builder.lock().expect("not poisoned");
                    builder.push_user_event(Arc::clone(&event));
                    builder.publish();
                    let _ = reply.send(Ok(event));
                }
                Request::Join(addresses, reply) => {
                    // RFC 5737 reserves these addresses for documentation, so nobody answers there.
                    let result = match addresses.iter().find(|address| address.starts_with("192.0.2.")) {
                        Some(address) => Err(RequestError::Join(format!(
                            "no answer yet from {address}; the agent keeps trying"
                        ))),
                        None => Ok(2),
                    };
                    let _ = reply.send(result);
                }
                Request::Holder(HolderRequest { command, reply }) => {
                    drop(reply.send(self.serve_holder(&command)))
                }
                Request::Report(_) => {}
                Request::LinkedProtected(reply) => drop(reply.send(Ok(Vec::new()))),
                Request::Leave(reply)
                | Request::Protect(_, reply)
                | Request::StopWaiting(reply)
                | Request::Drain(.., reply)
                | Request::Stop(reply)
                | Request::SetTags(_, reply)
                | Request::SetValue(_, _, reply) => drop(reply.send(Ok(()))),
                Request::ForceLeave { node, prune, reply } => {
                    let result = self.force_leave(node, prune);
                    drop(reply.send(result.map_err(|e| RequestError::ForceLeave(e.to_string()))));
                }
                Request::Keyring(_, reply) => {
                    drop(reply.send(Err(RequestError::Keyring(KeyringError::Plaintext))));
                }
                Request::Examine(nodes, reply) => {
                    let link = |node: NodeName| LinkFacts { node: node.to_string(), ..LinkFacts::default() };
                    let links = nodes.into_iter().map(link).collect();
                    drop(reply.send(Ok(Box::new(Examination { links, ..Examination::default() }))));
                }
                Request::ReadCluster(cluster, _, reply) => {
                    let reader = self.clusters.lock().expect("not poisoned").get(&cluster).cloned();
                    drop(reply.send(reader.ok_or(RequestError::UnknownCluster(cluster))));
                }
                Request::Links(reply) => {
                    let counts = LinkCounts { cluster: "eu".to_owned(), ..LinkCounts::default() };
                    drop(reply.send(Ok(vec![counts])));
                }
                Request::Reload(reply) => {
                    let fault = self.config_fault.lock().expect("not poisoned").clone();
                    drop(reply.send(fault.map_or(Ok(()), |fault| Err(RequestError::Reload(fault)))));
                }
            }
        }
    }

    fn force_leave(&self, node: NodeName, prune: bool) -> Result<(), ForceLeaveError> {
        let Some(member) = self.view.load().member(node.as_str()).map(|known| known.member.clone()) else {
            return Err(ForceLeaveError::Unknown(node));
        };
        if member.status != MemberStatus::Failed {
            return Err(ForceLeaveError::NotFailed(node, member.status));
        }
        let mut builder = self.builder.lock().expect("not poisoned");
        if prune {
            builder.remove_member(member.key);
        } else {
            builder.set_member(Member { status: MemberStatus::Left, ..member });
        }
        builder.publish();
        Ok(())
    }
}

impl World {
    /// Only the node n1 (10.0.0.1, rack r1).
    pub(crate) fn new() -> Self {
        Self::with_limits(Limits { waiters_max: 8, ..Limits::default() })
    }

    pub(crate) fn with_limits(limits: Limits) -> Self {
        // The requests of most tests have no caller.
        let anybody = Allowed { words: vec!["*".to_owned()], principals: vec![Principal::Anybody] };
        Self::with(
            limits,
            Arc::new(Access::new(Rules { administer: Some(anybody), ..Rules::default() }, None, Vec::new())),
        )
    }

    /// With access rules.
    pub(crate) fn with(limits: Limits, access: Arc<Access>) -> Self {
        let (mut builder, view) = ViewBuilder::new("dc1".to_owned(), key("n1"), SEED);
        builder.set_status(AgentStatus { gossip_addr: "10.0.0.1:7946".to_owned(), ..AgentStatus::default() });
        let info = StaticInfo {
            node: NodeName::new("n1").expect("valid"),
            node_id: NodeId([1; 16]),
            datacenter: "dc1".to_owned(),
            agent_version: "0.1.0".to_owned(),
            started_unix_ms: 7,
            limits,
            config: serde_json::json!({ "bind": "10.0.0.1" }),
            script_checks: false,
            settings: serde_json::json!({ "profile": "lan" }),
        };
        let world = Self::begin(builder, view, LocalState::default(), info, access);
        world.node("n1", 1, MemberStatus::Alive);
        world
    }

    fn begin(
        mut builder: ViewBuilder,
        view: ViewReader,
        local: LocalState,
        info: StaticInfo,
        access: Arc<Access>,
    ) -> Self {
        builder.set_observed(ObservationScope::Everything);
        let stored = History::new(None);
        let history = HistoryTap(Arc::new(Mutex::new(stored.start(1 << 20, view.clone()).expect("starts"))));
        let recorder =
            CallerRecorder::new(RestoredCallers::none(Instant::START), view.clone(), Clock::start());
        let (builder, config_fault) = (Arc::new(Mutex::new(builder)), Arc::default());
        let (requests, received) = mpsc::channel(16);
        let (shared, fault) = (Arc::clone(&builder), Arc::clone(&config_fault));
        let clusters = Readers::default();
        let stand_in = Loop {
            builder: shared,
            view: view.clone(),
            local,
            config_fault: fault,
            clusters: Arc::clone(&clusters),
            history: history.clone(),
        };
        tokio::spawn(stand_in.run(received));
        let logs = LogFeed::default();
        let context = Context {
            view,
            requests,
            info,
            more_metrics: Arc::new(|_| {}),
            logs: Some(logs.clone()),
            access,
            reloaded: Arc::default(),
            history: Some(HistoryReader::new(stored)),
            // A survey needs gossip.
            callers: CallerSurveyor::new(key("n1"), Some(recorder), Steps::without_loop()),
            service_metrics: Default::default(),
            forecast_restart: Arc::new(|| Box::pin(async { Default::default() })),
        };
        let router = router(Api::new(context.clone()));
        Self { router, builder, logs, context, config_fault, clusters, history }
    }

    /// A further API of this agent.
    pub(crate) fn api(&self) -> Api {
        Api::new(self.context.clone())
    }

    /// The agent after a restart. It has the same data, and a new log of changes with higher numbers.
    pub(crate) fn restarted(&self) -> Self {
        let old = self.context.view.load();
        let seed = old.index().max(old.log().last()) + 1_000;
        let (mut builder, view) = ViewBuilder::new("dc1".to_owned(), key("n1"), seed);
        builder.set_status(old.status().clone());
        for known in old.members() {
            builder.set_member(known.member.clone());
            let record = NodeRecord::clone(&known.record);
            builder.set_node(known.member.key, Some((Generation(1), Version(1), record)));
        }
        for node in old.nodes() {
            for instance in node.instances.values() {
                builder.put_service(node.key, instance.record.clone());
                instance.checks.values().for_each(|check| builder.put_check(node.key, check.record.clone()));
            }
            node.checks.values().for_each(|check| builder.put_check(node.key, check.record.clone()));
        }
        builder.set_local(old.local().clone());
        builder.publish();
        let mut info = self.context.info.clone();
        info.started_unix_ms += 1;
        Self::begin(builder, view, old.local().clone(), info, Arc::clone(&self.context.access))
    }

    pub fn edit(&self, edit: impl FnOnce(&mut ViewBuilder)) {
        let mut builder = self.builder.lock().expect("not poisoned");
        edit(&mut builder);
        builder.publish();
        self.history.record(&mut builder);
    }

    /// Adds a node at 10.0.0.`number` in rack r`number`.
    pub fn node(&self, name: &str, number: u8, status: MemberStatus) {
        let member = member(name, number, status);
        let record = NodeRecord {
            tags: BTreeMap::from([("rack".to_owned(), format!("r{number}"))]),
            agent_version: "0.1.0".to_owned(),
            ..NodeRecord::new(NodeName::new(name).expect("valid"), NodeId([number; 16]), member.addr)
        };
        self.edit(|builder| {
            builder.set_member(member);
            builder.set_node(key(name), Some((Generation(1), Version(1), record)));
        });
    }

    /// Sets the version that a node runs.
    pub fn set_version(&self, name: &str, version: &str) {
        let view = self.context.view.load();
        let known = view.member(name).expect("was added");
        let record = NodeRecord { agent_version: version.to_owned(), ..NodeRecord::clone(&known.record) };
        self.edit(|builder| builder.set_node(key(name), Some((Generation(1), Version(2), record))));
    }

    /// Sets the position of a live node: its round-trip time from n1, and its announced coordinate, both in
    /// milliseconds. All coordinates are on one line.
    pub fn place(&self, name: &str, number: u8, rtt_ms: Option<f64>, at_ms: Option<f64>) {
        let coordinate = at_ms.map(|at| {
            let mut vec = [0.0; 8];
            vec[0] = at / 1_000.0;
            Coordinate::new(vec, 0.1, 0.0, 0.0005).expect("within bounds")
        });
        let rtt = rtt_ms.map(|ms| Duration::from_secs_f64(ms / 1_000.0));
        let member = Member { rtt, coordinate, ..member(name, number, MemberStatus::Alive) };
        self.edit(|builder| builder.set_member(member));
    }

    /// Adds or changes an instance with one check.
    pub fn checked_service(&self, node: &str, record: ServiceRecord, status: CheckStatus) {
        let id = CheckId::new(format!("service:{}", record.id)).expect("valid");
        let check = CheckRecord::new(id, Some(record.id.clone()), status);
        self.edit(|builder| {
            builder.put_service(key(node), PackedService::new(&record));
            builder.put_check(key(node), PackedCheck::new(&check));
        });
    }

    pub fn service(&self, node: &str, record: ServiceRecord) {
        let id = record.id.clone();
        self.edit(|builder| builder.set_service(key(node), &id, Some((Generation(1), Version(1), record))));
    }

    pub fn no_service(&self, node: &str, id: &str) {
        self.edit(|builder| builder.set_service(key(node), &InstanceId::new(id).expect("valid"), None));
    }

    pub(crate) fn request(method: &str, target: &str, body: &str) -> http::Request<Body> {
        http::Request::builder()
            .method(Method::from_bytes(method.as_bytes()).expect("valid"))
            .uri(target)
            .body(Body::from(body.to_owned()))
            .expect("valid")
    }

    pub(crate) async fn send(&self, request: http::Request<Body>) -> Answer {
        let reply = self.router.clone().oneshot(request).await.expect("routers do not fail");
        let (parts, body) = reply.into_parts();
        let bytes = body.collect().await.expect("bodies end well").to_bytes();
        let body = String::from_utf8(bytes.to_vec()).expect("text");
        Answer { status: parts.status.as_u16(), headers: parts.headers, body }
    }

    pub(crate) async fn get(&self, target: &str) -> Answer {
        self.send(Self::request("GET", target, "")).await
    }

    pub(crate) async fn put(&self, target: &str, body: &str) -> Answer {
        self.send(Self::request("PUT", target, body)).await
    }

    #[track_caller]
    pub(crate) fn ok(answer: &Answer) {
        assert_eq!((answer.status, answer.body.as_str()), (StatusCode::OK.as_u16(), ""), "{answer:?}");
    }

    /// Registers a service and expects success.
    pub(crate) async fn register(&self, body: &str) {
        Self::ok(&self.put("/v1/agent/service/register", body).await);
    }
}
