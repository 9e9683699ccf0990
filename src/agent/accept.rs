//! Keeps a listener serving while the process is out of file descriptors.

use crate::serve::pools::FairPool;
use futures_util::FutureExt as _;
use nix::libc::{EMFILE, ENFILE};
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The error would otherwise repeat at once.
const RETRY_AFTER: Duration = Duration::from_millis(50);
const WARNING_GAP: Duration = Duration::from_secs(10);

/// Holds a spare descriptor, and gives it up for a connection.
pub(super) struct AcceptReserve {
    /// What the listener serves, for the log.
    interface: &'static str,
    spare: Option<UnixDatagram>,
    warned_at: Option<Instant>,
    /// Where idle connections can give up their descriptors.
    pool: Arc<FairPool>,
}

impl AcceptReserve {
    pub(super) fn new(interface: &'static str, pool: &Arc<FairPool>) -> Self {
        Self { interface, spare: None, warned_at: None, pool: Arc::clone(pool) }
    }

    /// Calls `accept` until it succeeds.
    pub(super) async fn accept<T, F: Future<Output = io::Result<T>>>(&mut self, accept: impl Fn() -> F) -> T {
        loop {
            if self.spare.is_none() {
                self.spare = UnixDatagram::unbound().ok();
            }
            let error = match accept().await {
                Ok(connection) => return connection,
                Err(error) => error,
            };
            if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_GAP) {
                self.warned_at = Some(Instant::now());
                tracing::warn!(listener = self.interface, %error, "cannot accept a connection");
            }
            let lacks_descriptor = matches!(error.raw_os_error(), Some(EMFILE | ENFILE));
            if lacks_descriptor {
                self.pool.shed_idle();
            }
            // The kernel reports the lack of a descriptor even if no connection is waiting.
            if lacks_descriptor && self.spare.take().is_some() {
                match accept().now_or_never() {
                    Some(Ok(connection)) => return connection,
                    Some(Err(_)) => {}
                    None => continue,
                }
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
