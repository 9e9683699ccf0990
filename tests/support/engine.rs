//! A container engine for tests: Docker's Engine API on a real socket, with containers that exist only here.

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::Response;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio::sync::broadcast;

/// The containers, and those who listen for changes.
#[derive(Debug)]
struct State {
    /// Descriptions by id, also of stopped containers.
    containers: BTreeMap<String, Value>,
    events: broadcast::Sender<String>,
    is_podman: bool,
    starts: u64,
}

pub(crate) struct Engine {
    socket: PathBuf,
    state: Arc<Mutex<State>>,
    runtime: Option<Runtime>,
}

impl Engine {
    pub(crate) fn start(socket: &Path) -> Self {
        let state = State {
            containers: BTreeMap::new(),
            events: broadcast::channel(1024).0,
            is_podman: false,
            starts: 0,
        };
        let mut engine =
            Self { socket: socket.to_owned(), state: Arc::new(Mutex::new(state)), runtime: None };
        engine.resume();
        engine
    }

    pub(crate) fn socket(&self) -> String {
        self.socket.display().to_string()
    }

    /// Accepts connections again.
    pub(crate) fn resume(&mut self) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = {
            let _entered = runtime.enter();
            UnixListener::bind(&self.socket).expect("a free path")
        };
        let state = Arc::clone(&self.state);
        let router = Router::new().fallback(move |request| answer(Arc::clone(&state), request));
        runtime.spawn(async move { axum::serve(listener, router).await });
        self.runtime = Some(runtime);
    }

    /// Ends all connections, like an engine that is being upgraded. Its containers go on.
    pub(crate) fn pause(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
        std::fs::remove_file(&self.socket).ok();
    }

    fn with<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Answers like Podman 5.2, which does not report stop signals, and begins its stream with the first event.
    pub(crate) fn become_podman(&self) {
        self.with(|state| state.is_podman = true);
    }

    /// Sets the status without an event.
    pub(crate) fn set_status(&self, id: &str, status: &str) {
        self.with(|state| state.containers.get_mut(id).expect("exists")["State"]["Status"] = status.into());
    }

    /// Creates a container and starts it. `more` replaces top-level parts of its description.
    pub(crate) fn run(&self, id: &str, name: &str, more: Value) {
        self.with(|state| {
            let mut container = json!({
                "Id": id, "Name": format!("/{name}"), "State": {},
                "Config": {"Image": "shop/web:1", "Labels": null, "Env": ["PATH=/bin"]},
                "HostConfig": {"NetworkMode": "default"},
                "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}]}},
            });
            for (key, value) in more.as_object().expect("an object") {
                container[key] = value.clone();
            }
            state.containers.insert(id.to_owned(), container);
        });
        self.restart(id);
    }

    /// Starts a stopped container.
    pub(crate) fn restart(&self, id: &str) {
        self.with(|state| {
            state.starts += 1;
            let started_at = format!("2026-01-01T00:00:00.{:09}Z", state.starts);
            let container = state.containers.get_mut(id).expect("exists");
            container["State"] = json!({"Status": "running", "Running": true, "StartedAt": started_at});
        });
        self.send(id, "start", &json!({}));
    }

    /// Sends a signal, which does not end it here.
    pub(crate) fn signal(&self, id: &str, signal: i32) {
        self.send(id, "kill", &json!({"signal": signal.to_string()}));
    }

    /// The container's processes have ended.
    pub(crate) fn die(&self, id: &str) {
        self.with(|state| state.containers.get_mut(id).expect("exists")["State"]["Status"] = "exited".into());
        self.send(id, "die", &json!({"exitCode": "0"}));
    }

    pub(crate) fn remove(&self, id: &str) {
        self.with(|state| state.containers.remove(id));
        self.send(id, "destroy", &json!({}));
    }

    pub(crate) fn set_health(&self, id: &str, status: &str, output: &str) {
        let health = json!({"Status": status, "Log": [{"ExitCode": 1, "Output": output}]});
        self.with(|state| state.containers.get_mut(id).expect("exists")["State"]["Health"] = health);
        self.send(id, &format!("health_status: {status}"), &json!({}));
    }

    fn send(&self, id: &str, action: &str, attributes: &Value) {
        let event =
            json!({"Type": "container", "Action": action, "Actor": {"ID": id, "Attributes": attributes}});
        // Nobody may be listening.
        self.with(|state| state.events.send(format!("{event}\n")).ok());
    }

    /// The ids of the containers that run.
    pub(crate) fn running(&self) -> Vec<String> {
        let is_running = |container: &Value| container["State"]["Status"] == "running";
        self.with(|state| {
            state.containers.iter().filter(|(_, c)| is_running(c)).map(|(id, _)| id.clone()).collect()
        })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.pause();
    }
}

async fn answer(state: Arc<Mutex<State>>, request: Request) -> Response {
    let (response, first_event) = {
        let state = state.lock().unwrap_or_else(PoisonError::into_inner);
        let waits = state.is_podman && request.uri().path().ends_with("/events");
        (respond(&state, &request), waits.then(|| state.events.subscribe()))
    };
    if let Some(mut events) = first_event {
        events.recv().await.ok();
    }
    response
}

fn respond(state: &State, request: &Request) -> Response {
    let reply = |status: u16, body: Body| {
        let answer = Response::builder().status(status).header("Api-Version", "1.41");
        let answer = if state.is_podman { answer.header("Libpod-Api-Version", "5.2.5") } else { answer };
        answer.body(body).expect("a valid answer")
    };
    let json = |value: Value| reply(200, Body::from(value.to_string()));
    let Some(path) = request.uri().path().strip_prefix("/v1.41") else { return reply(200, Body::from("OK")) };
    match path {
        "/containers/json" => {
            let filter = request.uri().query().unwrap_or("running");
            let is_listed = |status: &str| filter.contains(status);
            let up =
                state.containers.values().filter(|it| it["State"]["Status"].as_str().is_some_and(is_listed));
            json(up.map(|container| json!({"Id": container["Id"]})).collect())
        }
        "/events" => {
            let events = state.events.subscribe();
            let stream = futures_util::stream::unfold(events, |mut events| async {
                let event = events.recv().await.ok()?;
                Some((Ok::<_, std::io::Error>(Bytes::from(event)), events))
            });
            reply(200, Body::from_stream(stream.boxed()))
        }
        // The id of an image is the port that it exposes.
        path if path.starts_with("/images/") => {
            let port = path.split('/').nth(2).expect("has an id");
            json(json!({"Config": {"ExposedPorts": {format!("{port}/tcp"): {}}}}))
        }
        path => {
            let id = path.strip_circumfix("/containers/", "/json");
            match id.and_then(|id| state.containers.get(id)) {
                Some(container) => json(container.clone()),
                None => reply(404, Body::from(r#"{"message": "No such container"}"#)),
            }
        }
    }
}
