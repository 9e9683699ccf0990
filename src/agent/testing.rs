//! An agent for tests of the client and the commands: the real API on a real socket, with a view in memory
//! and no gossip.
//!
//! [`World`] has the data of the agent and describes the other nodes. A thin layer in front of the API
//! records the requests, and replaces event streams by scripts for what the API sends only by chance: streams
//! that break, repeat events or contain invalid ones.
//!
//! It is part of the library in every build, because the tests of the binary use it too.

#![cfg_attr(not(test), allow(dead_code, reason = "only the library's own tests use some of it"))]

use crate::agent::http::{ApiServer, HttpHandler, RequestBody};
use crate::model::LocalState;
use crate::serve::api::Api;
use crate::serve::api::testing::World;
use axum::body::Body;
use futures_util::StreamExt as _;
use futures_util::stream;
use http::{Request, Response};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::runtime::{Builder, Runtime};

/// What the agent sends instead of an event stream.
#[derive(Debug)]
pub enum Script {
    /// The stream stays open after this text.
    Open(String),
    /// The agent ends the stream after this text.
    Broken(String),
}

impl Script {
    fn response(self) -> Response<Body> {
        let (text, is_open) = match self {
            Self::Open(text) => (text, true),
            Self::Broken(text) => (text, false),
        };
        // Send small chunks, so that events are split at many positions.
        let chunks: Vec<_> =
            text.as_bytes().chunks(7).map(|chunk| Ok::<_, Infallible>(chunk.to_vec())).collect();
        let rest = stream::pending().take(usize::from(is_open));
        Response::builder()
            .header("content-type", "text/event-stream")
            .body(Body::from_stream(stream::iter(chunks).chain(rest)))
            .expect("a valid response")
    }
}

#[derive(Debug, Default)]
struct Record {
    requests: Vec<String>,
    scripts: VecDeque<Script>,
    resumed_from: Vec<Option<String>>,
    /// The status that replaces the response to each claim.
    claim_status: Option<u16>,
    /// How many of the next releases are refused as by an agent that stops.
    refused_releases: u32,
}

impl Record {
    fn refuses_release(&mut self) -> bool {
        let count = self.refused_releases;
        self.refused_releases = count.saturating_sub(1);
        count > 0
    }
}

/// The API with a record of its requests.
#[derive(Clone)]
struct Recorder {
    api: Api,
    record: Arc<Mutex<Record>>,
}

impl Recorder {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the script for this request, if it opens an event stream and there is one.
    fn script(&self, request: &Request<RequestBody>) -> Option<Script> {
        if request.uri().path() != "/v1/shoal/watch" {
            return None;
        }
        let last = request.headers().get("last-event-id").map(|id| id.to_str().expect("ascii").to_owned());
        let mut record = self.record();
        record.resumed_from.push(last);
        record.scripts.pop_front()
    }

    async fn answer(self, request: Request<RequestBody>) -> Result<Response<Body>, Infallible> {
        let target = request.uri().to_string();
        let target = percent_encoding::percent_decode_str(&target).decode_utf8_lossy();
        let asked = format!("{} {target}", request.method());
        let claim_status = self.record().claim_status;
        let answer = match (self.script(&request), claim_status) {
            (Some(script), _) => Ok(script.response()),
            (None, Some(status)) if asked.starts_with("PUT /v1/shoal/holders/") => {
                Ok(Response::builder().status(status).body(Body::empty()).expect("a valid status"))
            }
            (None, _)
                if asked.starts_with("DELETE /v1/shoal/holders/") && self.record().refuses_release() =>
            {
                let message = crate::node::RequestError::ShuttingDown.to_string();
                Ok(Response::builder().status(503).body(Body::from(message)).expect("a valid status"))
            }
            (None, _) => self.api.answer(request).await,
        };
        self.record().requests.push(asked);
        answer
    }
}

impl HttpHandler for Recorder {
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn call(&self, request: Request<RequestBody>) -> Self::Future {
        Box::pin(self.clone().answer(request))
    }
}

/// An agent that runs until it is dropped.
pub struct TestAgent {
    directory: tempfile::TempDir,
    /// `None` while the agent is being dropped.
    runtime: Option<Runtime>,
    world: Mutex<World>,
    server: Mutex<Option<ApiServer>>,
    record: Arc<Mutex<Record>>,
}

impl TestAgent {
    /// Starts the agent of the node n1 (10.0.0.1, rack r1), which knows no other nodes.
    pub fn start() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let world = {
            let _inside = runtime.enter();
            World::new()
        };
        let agent = Self {
            directory: tempfile::tempdir().expect("a temporary directory"),
            runtime: Some(runtime),
            world: Mutex::new(world),
            server: Mutex::default(),
            record: Arc::default(),
        };
        agent.serve();
        agent
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it exists until the agent is dropped")
    }

    fn serve(&self) {
        let listener = UnixListener::bind(self.socket()).expect("a free path");
        listener.set_nonblocking(true).expect("is set");
        let recorder = Recorder { api: self.world().api(), record: Arc::clone(&self.record) };
        let server = ApiServer::start(self.runtime().handle(), recorder, Some(listener), &Default::default())
            .expect("starts");
        *self.server.lock().expect("not poisoned") = Some(server);
    }

    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("agent.sock")
    }

    /// The data of the agent. A restart replaces it by a copy.
    pub fn world(&self) -> World {
        self.world.lock().expect("not poisoned").clone()
    }

    /// The registrations of the agent's host.
    pub fn local(&self) -> LocalState {
        self.world().context.view.load().local().clone()
    }

    /// Removes the socket and ends every connection, like an agent that ends for a restart.
    pub fn stop(&self) {
        let Some(server) = self.server.lock().expect("not poisoned").take() else { return };
        std::fs::write(format!("{}.lock", self.socket().display()), "\n").expect("dates the stop");
        std::fs::remove_file(self.socket()).expect("the agent listens there");
        // The caller may be inside another runtime, where waiting for a future is not allowed.
        let (stopped, wait) = std::sync::mpsc::channel();
        self.runtime().spawn(async move {
            server.stop().await;
            stopped.send(())
        });
        wait.recv().expect("stopping does not panic");
    }

    /// Stops, and starts again with the same data.
    pub fn restart(&self) {
        self.restart_with(World::restarted);
    }

    /// Stops, and starts again without any registration, like an agent that has lost its data directory.
    pub fn restart_empty(&self) {
        self.restart_with(|_| World::new());
    }

    fn restart_with(&self, next: fn(&World) -> World) {
        self.stop();
        let restarted = {
            let _inside = self.runtime().enter();
            next(&self.world())
        };
        *self.world.lock().expect("not poisoned") = restarted;
        self.serve();
    }

    /// Responds to claims with this status and no body, or with `None` lets the API respond again.
    pub fn set_claim_status(&self, status: Option<u16>) {
        self.record.lock().expect("not poisoned").claim_status = status;
    }

    /// Refuses the next releases of holders, as an agent does that stops before it has saved them.
    pub fn refuse_releases(&self, count: u32) {
        self.record.lock().expect("not poisoned").refused_releases = count;
    }

    /// Replaces the next event streams by these scripts.
    pub fn script_watches(&self, scripts: impl IntoIterator<Item = Script>) {
        self.record.lock().expect("not poisoned").scripts.extend(scripts);
    }

    /// The `Last-Event-ID` header of every event stream that was opened.
    pub(crate) fn resumed_from(&self) -> Vec<Option<String>> {
        self.record.lock().expect("not poisoned").resumed_from.clone()
    }

    /// Number of answered requests that start with `prefix`. They have the form `METHOD path?query`, without
    /// percent-encoding.
    pub fn asked(&self, prefix: &str) -> usize {
        let record = self.record.lock().expect("not poisoned");
        record.requests.iter().filter(|request| request.starts_with(prefix)).count()
    }
}

impl Drop for TestAgent {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Waiting for the tasks is not allowed inside another runtime.
            runtime.shutdown_background();
        }
    }
}
