//! Finds the registrations of tasks that Nomad stopped between the swap of ports and its next synchronisation.
//!
//! Nomad deregisters only what its agent lists, so those would stay with the other agent for ever. It registers its own
//! service and all tasks in one pass. So a task that is missing after that pass has ended, unless its registration was
//! refused, which a closed port rules out.

use super::original::HostListing;
use serde_json::Value;
use std::io::ErrorKind;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// How long that pass may take. The ports are tried again at this interval.
const PASS_MAX: Duration = Duration::from_secs(5);
/// A closed port of this host responds at once.
const CONNECT_MAX: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct NomadLeftovers {
    /// Set while Nomad talks to the primary agent alone.
    check_at: Option<Instant>,
}

impl NomadLeftovers {
    /// The ids of the ended tasks at the `other` agent.
    pub(super) async fn find(&mut self, primary: &HostListing, other: &HostListing) -> Vec<String> {
        let has_nomad =
            |listing: &HostListing| listing.originals.keys().any(|id| id.starts_with("_nomad-client-"));
        let next = Instant::now() + PASS_MAX;
        self.check_at = (has_nomad(primary) && !has_nomad(other)).then(|| self.check_at.unwrap_or(next));
        let Some(check_at) = self.check_at.as_mut().filter(|at| **at <= Instant::now()) else {
            return Vec::new();
        };
        *check_at = next;
        let tasks = other
            .originals
            .iter()
            .filter(|(id, _)| id.starts_with("_nomad-task-") && !primary.originals.contains_key(*id));
        let ended =
            tasks.map(async |(id, task)| is_closed(task, &other.node.address).await.then(|| id.clone()));
        futures_util::future::join_all(ended).await.into_iter().flatten().collect()
    }
}

async fn is_closed(task: &Value, node_address: &str) -> bool {
    let address = task["Address"].as_str().filter(|it| !it.is_empty()).unwrap_or(node_address);
    let Some(port) =
        task["Port"].as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0)
    else {
        return false;
    };
    let connected = timeout(CONNECT_MAX, TcpStream::connect((address, port))).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}
