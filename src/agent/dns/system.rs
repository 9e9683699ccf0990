//! Resolves the host names of instances with this host's own resolver if no recursor is configured. Programs
//! on this host get the same result.

use crate::host::edge::task;
use crate::serve::dns::{answer_with, asked_host};
use std::net::ToSocketAddrs as _;
use std::time::Duration;
use tokio::sync::Semaphore;

/// A lookup cannot be cancelled. Without a limit, a silent name server would occupy the threads that checks need too.
static LOOKUPS: Semaphore = Semaphore::const_new(64);

/// Answers `question`, which asks for the addresses of a host, with a DNS message. Returns `None` if the
/// lookup fails or takes too long.
pub(super) async fn ask(question: &[u8], timeout: Duration) -> Option<Vec<u8>> {
    let host = asked_host(question)?;
    let lookup = async {
        let permit = LOOKUPS.acquire().await.ok()?;
        task::spawn_blocking(move || ((host, 0).to_socket_addrs(), permit).0).await.ok()?.ok()
    };
    let found = tokio::time::timeout(timeout, lookup).await.ok()??;
    answer_with(question, found.map(|addr| addr.ip()))
}
