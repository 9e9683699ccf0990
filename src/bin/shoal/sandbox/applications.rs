//! The sandbox's end of the connection to a wrapper. It sends the host's [`PowerState`], and the wrapper confirms each one.

use super::hosts::PowerState;
use super::processes;
use super::timeline::SandboxTimeline;
use crate::console::table::{cut, on_one_line};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shoal::host::os;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

/// The environment variable by which the processes of a killed wrapper are found.
pub(super) const MARK: &str = "_SANDBOX_RUN";
/// Somebody may have suspended the wrapper itself.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);
const COMMAND_CHARS_MAX: usize = 160;

#[derive(Serialize, Deserialize)]
pub(super) enum WrapperMessage {
    Hello { host: String, command: String, mark: u64 },
    Done,
    Ended(ApplicationEnd),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum ApplicationEnd {
    Exited(u8),
    PowerCut,
}

/// Carries one JSON value per line.
pub(super) struct MessageStream(Lines<BufReader<UnixStream>>);

impl MessageStream {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(BufReader::new(stream).lines())
    }

    /// The next receive reports a failure.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let line = format!("{}\n", serde_json::json!(message));
        self.0.get_mut().write_all(line.as_bytes()).await.ok();
    }

    /// Returns `None` once the other side is gone. Cancelling this loses nothing.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

type PowerOrder = (PowerState, oneshot::Sender<()>);

pub(super) struct SandboxApplication {
    command: String,
    orders: mpsc::UnboundedSender<PowerOrder>,
    status: Arc<OnceLock<ApplicationEnd>>,
}

impl SandboxApplication {
    pub(super) fn new(
        stream: MessageStream,
        command: String,
        mark: u64,
        host: String,
        timeline: SandboxTimeline,
    ) -> Self {
        let (orders, received) = mpsc::unbounded_channel();
        let (status, command) = (Arc::new(OnceLock::new()), cut(&on_one_line(&command), COMMAND_CHARS_MAX));
        let (ended, shown) = (Arc::clone(&status), command.clone());
        tokio::spawn(async move {
            attend(stream, received, Arc::clone(&ended), mark).await;
            timeline.record(&host, &describe_end(ended.get().copied(), &shown));
        });
        Self { command, orders, status }
    }

    /// Returns once its processes are in that state.
    pub(super) async fn set_power(&self, state: PowerState) {
        let (confirm, confirmed) = oneshot::channel();
        self.orders.send((state, confirm)).ok();
        if tokio::time::timeout(CONFIRMATION_MAX, confirmed).await.is_err() {
            tracing::warn!(command = self.command, "the wrapper of an application does not respond");
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.orders.is_closed()
    }

    pub(super) fn describe(&self) -> String {
        match self.status.get() {
            None if !self.has_ended() => format!("runs: {}", self.command),
            status => describe_end(status.copied(), &self.command),
        }
    }
}

fn describe_end(status: Option<ApplicationEnd>, command: &str) -> String {
    match status {
        Some(ApplicationEnd::Exited(status)) => format!("exited with status {status}: {command}"),
        Some(ApplicationEnd::PowerCut) => format!("ended with the power cut: {command}"),
        None => format!("was killed, or could not start: {command}"),
    }
}

async fn attend(
    mut stream: MessageStream,
    mut orders: mpsc::UnboundedReceiver<PowerOrder>,
    status: Arc<OnceLock<ApplicationEnd>>,
    mark: u64,
) {
    // Dropping a sender confirms its order.
    let mut unconfirmed = VecDeque::new();
    loop {
        tokio::select! {
            Some((state, confirm)) = orders.recv() => {
                unconfirmed.push_back(confirm);
                stream.send(&state).await;
            }
            message = stream.receive() => match message {
                Some(WrapperMessage::Done) => drop(unconfirmed.pop_front()),
                Some(WrapperMessage::Ended(end)) => {
                    status.get_or_init(|| end);
                    return;
                }
                _ => break,
            },
        }
    }
    let mark = format!("{MARK}={mark}");
    let is_marked =
        |process: &_| os::environment(*process).split(|byte| *byte == 0).any(|pair| pair == mark.as_bytes());
    processes::kill_all(|| {
        os::processes().map(|process| process.id).filter(is_marked).flat_map(os::family_of).collect()
    })
    .await;
}
