//! Prints how long something has had its status.

use shoal::client::Client;
use shoal_types::short_age;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

/// When each check that does not pass stopped passing, in milliseconds since 1970, by node and id.
#[derive(Debug, Default)]
pub(in crate::cli) struct Troubles(BTreeMap<(String, String), u64>);

impl Troubles {
    /// Asks the agent. The ages only decorate a result, so an error yields none.
    pub(in crate::cli) async fn fetch(client: &Client) -> Self {
        let list = client.troubles().await.unwrap_or_default();
        Self(list.into_iter().map(|trouble| ((trouble.node, trouble.id), trouble.since_unix_ms)).collect())
    }

    #[cfg(test)]
    pub(in crate::cli) fn of(list: &[(&str, &str, u64)]) -> Self {
        Self(list.iter().map(|(node, id, since)| (((*node).to_owned(), (*id).to_owned()), *since)).collect())
    }

    pub(in crate::cli) fn since(&self, node: &str, id: &str) -> Option<u64> {
        self.0.get(&(node.to_owned(), id.to_owned())).copied()
    }
}

/// Formats a time as `3m ago`. The agent runs on this host, so both use the same clock.
pub(in crate::cli) fn ago(since_unix_ms: u64) -> String {
    format!("{} ago", short_age(Duration::from_millis(unix_ms().saturating_sub(since_unix_ms))))
}

/// Returns the wall clock time of this host, in milliseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "the age is only printed for people; no decision depends on it"
)]
pub(in crate::cli) fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
