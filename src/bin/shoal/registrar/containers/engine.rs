//! The API of a container engine: Docker's Engine API, which Podman serves as well, on a Unix socket.
//!
//! Only reading requests are made: the list of containers, descriptions of containers and images, and the stream
//! of events. The paths name the API version of the engine itself, so neither an old nor a new engine refuses them.

use super::container::{Container, ContainerImage};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _, TryMaybeDone, try_maybe_done};
use http::header::HeaderMap;
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use shoal::host::outbound::{BodyLines, OutboundError, ServerUrl, TlsSettings, read_body, read_reason};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

/// Maximum time for an answer. An engine that stops many containers at once takes seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for the description of one container. An engine may hang with one container only.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of an answer in bytes. A list of 10,000 containers takes about 20 MB.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The first version of Podman that names the exposed ports of a container without a network of its own. Versions from
/// 4.4 name those of its whole pod instead, and earlier ones none.
const PODMAN_WITH_OWN_PORTS: (u32, u32) = (5, 3);

/// A request to the engine failed.
#[derive(Debug)]
pub(super) struct EngineError {
    socket: PathBuf,
    problem: Problem,
}

#[derive(Debug)]
enum Problem {
    /// No process accepts connections at the socket.
    Absent(io::Error),
    /// The engine refused the request.
    Refused(StatusCode, String),
    /// Anything else, in words.
    Broken(String),
}

impl EngineError {
    /// Whether the container does not exist any more.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self.problem, Problem::Refused(StatusCode::NOT_FOUND, _))
    }

    /// What a user can do about it, if that is known.
    pub(super) fn hint(&self) -> &'static str {
        match &self.problem {
            Problem::Absent(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                "\nrun this command as root, or as a member of the group that owns the socket (docker)"
            }
            Problem::Absent(_) => {
                "\nstart Docker or the API of Podman (systemctl start podman.socket), or name its socket with --engine"
            }
            Problem::Refused(..) | Problem::Broken(_) => "",
        }
    }
}

impl fmt::Display for EngineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let socket = self.socket.display();
        match &self.problem {
            Problem::Absent(error) => write!(f, "no container engine at {socket}: {error}"),
            Problem::Refused(status, message) => {
                write!(f, "the engine at {socket} answered {status}: {message}")
            }
            Problem::Broken(problem) => write!(f, "the engine at {socket}: {problem}"),
        }
    }
}

/// A running engine.
#[derive(Debug, Clone)]
pub(super) struct Engine {
    socket: PathBuf,
    /// The prefix of all paths, such as `/v1.41`.
    version: String,
    /// The major and minor version of Podman; `None` for Docker.
    podman: Option<(u32, u32)>,
}

impl Engine {
    /// Asks the engine at `socket` for its version.
    pub(super) async fn connect(socket: &Path) -> Result<Self, EngineError> {
        let mut engine = Self { socket: socket.to_owned(), version: String::new(), podman: None };
        let headers = engine.call("/_ping").await?.0;
        let version = headers.get("api-version").and_then(|version| version.to_str().ok());
        let is_number = |text: &&str| text.bytes().all(|b| b.is_ascii_digit() || b == b'.');
        let Some(version) = version.filter(is_number) else {
            return Err(engine.broken("its answer to /_ping has no Api-Version: expected Docker or Podman"));
        };
        engine.version = format!("/v{version}");
        engine.podman = headers.get("libpod-api-version").map(|version| {
            let mut numbers = version.to_str().unwrap_or_default().split('.').map_while(|n| n.parse().ok());
            (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
        });
        Ok(engine)
    }

    /// Whether an event reports the signal that asks a container to stop. Podman reports a stop when it is
    /// over.
    pub(super) const fn reports_stop_signals(&self) -> bool {
        self.podman.is_none()
    }

    /// The ids of all containers that run or are paused.
    pub(super) async fn list(&self) -> Result<Vec<String>, EngineError> {
        #[derive(Deserialize)]
        struct Listed {
            #[serde(rename = "Id")]
            id: String,
        }
        // {"status":["running","paused"]}: Podman leaves out paused containers otherwise.
        let path = "/containers/json?filters=%7B%22status%22%3A%5B%22running%22%2C%22paused%22%5D%7D";
        let listed: Vec<Listed> = self.get(path).await?;
        Ok(listed.into_iter().map(|listed| listed.id).collect())
    }

    /// Describes a container. Returns `None` if the engine hangs with it.
    pub(super) async fn inspect(&self, id: &str) -> Result<Option<Container>, EngineError> {
        let path = format!("/containers/{id}/json");
        let Ok(container) = tokio::time::timeout(INSPECT_TIMEOUT, self.get(&path)).await else {
            return Ok(None);
        };
        let mut container: Container = container?;
        if !container.has_own_network() && self.podman.is_some_and(|version| version < PODMAN_WITH_OWN_PORTS)
        {
            container.config.exposed_ports.clear();
        }
        Ok(Some(container))
    }

    /// The ports that an image exposes. There are none if the image was removed, or if a proxy in front of the engine
    /// forbids the request.
    pub(super) async fn image_ports(&self, id: &str) -> Result<BTreeSet<String>, EngineError> {
        match self.get::<ContainerImage>(&format!("/images/{id}/json")).await {
            Ok(image) => Ok(image.config.exposed_ports.into_keys().collect()),
            Err(EngineError { problem: Problem::Refused(..), .. }) => Ok(BTreeSet::new()),
            Err(error) => Err(error),
        }
    }

    /// Subscribes to changes of containers. The engine reports all changes after the answer has begun.
    pub(super) async fn events(&self) -> Result<Events, EngineError> {
        // {"type":["container","network"]}
        let path = "/events?filters=%7B%22type%22%3A%5B%22container%22%2C%22network%22%5D%7D";
        let engine = self.clone();
        let answer = async move {
            let response = engine.send(path).await?;
            if response.status().is_success() {
                Ok(BodyLines::new(response.into_body()))
            } else {
                Err(engine.refused(response).await)
            }
        };
        let mut body = try_maybe_done(answer.boxed());
        // Podman 5.1 and 5.2 begin the answer with the first event. Its list is read every second, which finds what
        // happens before the subscription.
        if self.podman.is_none() {
            tokio::time::timeout(CALL_TIMEOUT, &mut body).await.map_err(|_| self.late(path))??;
        }
        Ok(Events { body, socket: self.socket.clone() })
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, EngineError> {
        let (_, body) = self.call(path).await?;
        serde_json::from_slice(&body)
            .map_err(|e| self.broken(format!("its answer to {path} is not as expected: {e}")))
    }

    async fn call(&self, path: &str) -> Result<(HeaderMap, Bytes), EngineError> {
        let answer = async {
            let response = self.send(path).await?;
            if !response.status().is_success() {
                return Err(self.refused(response).await);
            }
            let (head, body) = response.into_parts();
            let body =
                read_body(body, ANSWER_BYTES_MAX).await.map_err(|e| self.broken(format!("{path}: {e}")))?;
            Ok((head.headers, body))
        };
        tokio::time::timeout(CALL_TIMEOUT, answer).await.map_err(|_| self.late(path))?
    }

    async fn send(&self, path: &str) -> Result<Response<Incoming>, EngineError> {
        let request = Request::get(format!("{}{path}", self.version))
            .body(Bytes::new())
            .map_err(|e| self.broken(format!("{path} is no valid path: {e}")))?;
        ServerUrl::Unix(self.socket.clone()).send(&TlsSettings::default(), request).await.map_err(|error| {
            match error {
                OutboundError::Connect(error) => {
                    EngineError { socket: self.socket.clone(), problem: Problem::Absent(error) }
                }
                OutboundError::Broken(problem) => self.broken(format!("no answer to {path}: {problem}")),
            }
        })
    }

    async fn refused(&self, response: Response<Incoming>) -> EngineError {
        let problem = Problem::Refused(response.status(), read_reason(response.into_body()).await);
        EngineError { socket: self.socket.clone(), problem }
    }

    fn late(&self, path: &str) -> EngineError {
        self.broken(format!("no answer to {path} within {} s", CALL_TIMEOUT.as_secs()))
    }

    fn broken(&self, problem: impl Into<String>) -> EngineError {
        EngineError { socket: self.socket.clone(), problem: Problem::Broken(problem.into()) }
    }
}

/// A container changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Event {
    /// The container's id.
    pub(super) container: String,
    pub(super) kind: EventKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventKind {
    /// It started.
    Start,
    /// It got a signal.
    Signal(i32),
    Other,
}

/// A stream of events.
pub(super) struct Events {
    body: TryMaybeDone<BoxFuture<'static, Result<BodyLines, EngineError>>>,
    socket: PathBuf,
}

impl Events {
    /// Waits for the next event. Cancel-safe. Must not be called again after an error.
    pub(super) async fn next(&mut self) -> Result<Event, EngineError> {
        loop {
            (&mut self.body).await?;
            let lines = Pin::new(&mut self.body).output_mut().expect("the answer has begun");
            let line = lines
                .next()
                .await
                .map_err(|e| self.broken(format!("the stream of events broke off: {e}")))?;
            if let Some(event) =
                parse_event(&line.ok_or_else(|| self.broken("it ended the stream of events"))?)
            {
                return Ok(event);
            }
        }
    }

    fn broken(&self, problem: impl Into<String>) -> EngineError {
        EngineError { socket: self.socket.clone(), problem: Problem::Broken(problem.into()) }
    }
}

/// Reads an event. Returns `None` for one that changes no service, such as a run of a health check.
fn parse_event(line: &[u8]) -> Option<Event> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Raw {
        r#type: String,
        action: String,
        actor: Actor,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Actor {
        #[serde(rename = "ID")]
        id: String,
        #[serde(default)]
        attributes: BTreeMap<String, String>,
    }
    let Raw { r#type, action, mut actor } = serde_json::from_slice(line).ok()?;
    let container = match r#type.as_str() {
        "container" if !action.starts_with("exec_") => actor.id,
        "network" => actor.attributes.remove("container")?,
        _ => return None,
    };
    let signal = actor.attributes.get("signal").and_then(|number| number.parse().ok());
    let kind = match (action.as_str(), signal) {
        ("start", _) => EventKind::Start,
        ("kill", Some(signal)) => EventKind::Signal(signal),
        _ => EventKind::Other,
    };
    Some(Event { container, kind })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_events_of_containers_and_their_networks() {
        let event = |line: &str| parse_event(line.as_bytes()).map(|event| (event.container, event.kind));
        let kill = r#"{"Type":"container","Action":"kill","Actor":{"ID":"a1","Attributes":{"signal":"15"}}}"#;
        assert_eq!(event(kill), Some(("a1".to_owned(), EventKind::Signal(15))));
        let sick =
            r#"{"Type":"container","Action":"health_status: unhealthy","Actor":{"ID":"a1","Attributes":{}}}"#;
        assert_eq!(event(sick), Some(("a1".to_owned(), EventKind::Other)));
        let exec = r#"{"Type":"container","Action":"exec_start: true","Actor":{"ID":"a1"}}"#;
        assert_eq!(event(exec), None);
        let network =
            r#"{"Type":"network","Action":"connect","Actor":{"ID":"n","Attributes":{"container":"a1"}}}"#;
        assert_eq!(event(network), Some(("a1".to_owned(), EventKind::Other)));
        assert_eq!(event("no json"), None);
    }
}
