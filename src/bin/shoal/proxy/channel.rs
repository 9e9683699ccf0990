//! The messages between the [leader](super::leader) and its successors, as one JSON value on each line.
//!
//! The leader is the oldest process, and its successors can be of any later version. So a variant may be added, but none may change.

use super::routes::PeerAddress;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;

/// What a process is to do with all of its services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ProxyOrder {
    /// No other process uses the listeners any longer, but one may have changed them.
    Lead,
    /// Leaves new callers to another process, and ends after the last connection.
    Retire,
    /// Ends once no connection is open, and after this time at the latest.
    Stop(Duration),
}

/// What a successor must know about a service to continue where the previous process stops.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InheritedService {
    /// The successor must not take over before its own lookup has succeeded, or it would begin with an outage.
    pub(super) has_instances: bool,
    /// How long its outage has lasted.
    pub(super) down_for: Option<Duration>,
    /// The instance on which connections are kept together.
    pub(super) kept: Option<PeerAddress>,
}

/// The services that a process follows, by name.
pub(super) type ProxyHandover = BTreeMap<String, InheritedService>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LeaderMessage {
    /// The first message. The leader does not read the [`ProxyHandover`], which may have fields that it does not know.
    TakeOver {
        run: u64,
        handover: serde_json::Value,
    },
    Order(ProxyOrder),
    Describe,
    /// No earlier process has a connection any longer.
    Alone,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SuccessorMessage {
    /// It accepts callers.
    Serving { version: String },
    /// It has carried out all earlier orders.
    Described(serde_json::Value),
    /// None of its threads hangs.
    Alive,
}

pub(super) struct ProcessChannel(Lines<BufReader<UnixStream>>);

impl ProcessChannel {
    pub(super) fn new(stream: std::os::unix::net::UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self(BufReader::new(UnixStream::from_std(stream)?).lines()))
    }

    /// The next receive reports a failure.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let line = format!("{}\n", serde_json::json!(message));
        self.0.get_mut().write_all(line.as_bytes()).await.ok();
    }

    /// Skips the messages of later versions. Returns `None` once the other side is gone. Cancelling this loses nothing.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            if let Ok(message) = serde_json::from_str(&self.0.next_line().await.ok()??) {
                return Some(message);
            }
        }
    }
}
