//! Delays a command for as long as the default drain has delayed its predecessor.
//!
//! A script that sends SIGTERM and starts the next version a second later does not know about the drain. The new server would find its
//! port or a lock in use and exit, and the host would be left with no instance. The same delay for both restores the script's timing.
//!
//! Only the predecessor knows that delay, so it listens at an abstract socket, and keeps its successor's connection open meanwhile.
//! Guessing from the agent's holders instead also delayed the successors of servers that had not drained, and so lengthened outages.

use futures_util::FutureExt as _;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

/// Keeps a socket's name within its limit.
const NAME_BYTES_MAX: usize = 80;

/// Where the commands of one service and port meet. Like the port, it belongs to a network namespace. Only Linux has such sockets.
pub(super) struct HandoverSocket(String);

impl HandoverSocket {
    pub(super) fn new(service: &str, port: u16) -> Self {
        let service = &service[..service.floor_char_boundary(NAME_BYTES_MAX)];
        Self(format!("\0shoal-drain-{port}-{service}"))
    }

    /// Makes successors wait until this process exits, or for as long as the drain takes. Call this when the drain begins, and send the
    /// time of its end.
    pub(super) fn delay_successors(&self) -> Option<oneshot::Sender<Instant>> {
        let (listener, began) = (UnixListener::bind(&self.0).ok()?, Instant::now());
        let (draining, ended) = oneshot::channel();
        let ended = ended.shared();
        tokio::spawn(async move {
            while let Ok((_successor, _)) = listener.accept().await {
                let arrived = Instant::now();
                let drain = ended.clone().await.map_or(Duration::ZERO, |end: Instant| end - began);
                sleep_until(arrived + with_margin(drain)).await;
            }
        });
        Some(draining)
    }

    /// Returns at once unless a predecessor has drained. No drain is longer than `drain_max`.
    pub(super) async fn wait_for_predecessor(&self, drain_max: Duration) {
        let closed = async { UnixStream::connect(&self.0).await?.read(&mut [0]).await };
        timeout(with_margin(drain_max), closed).await.ok();
    }
}

/// Allows for a script whose timing was tight.
fn with_margin(drain: Duration) -> Duration {
    drain * 4 / 3
}
