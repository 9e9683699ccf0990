//! Warns about keys and sessions in Consul that applications would lose, because Shoal's agent does not forward to Consul.
//!
//! Without the `consul` setting, every key reads as absent, and most clients silently fall back to their defaults. The finding
//! is only a warning, because keys may be left over from applications that are gone, and because scripts rely on the exit
//! status of `consul diff`.

use super::agent::{ConsulAgent, encode};
use super::original::{AgentNode, Directory};
use super::preflight::{listed, name_or_id};
use serde::de::IgnoredAny;
use serde_json::Value;
use shoal::client::{Client, Error};

/// Consul cannot return a list in pages, so a longer response is abandoned. Its length already proves that there are entries.
const LIST_BYTES_MAX: usize = 1 << 20;
/// Only the top level of the key tree, without values.
const KEYS: &str = "/v1/kv/?keys&separator=/";
const SESSIONS: &str = "/v1/session/list";

const CONSEQUENCE: &str = "Shoal reports every key as absent and refuses writes and sessions, because its agent has no \
    `consul` setting: if applications use the key/value store or locks, set up forwarding before the port swap";

/// What a list in Consul contains.
enum StoredEntries {
    None,
    /// A description for the operator.
    Some(String),
    /// The reason why it is unknown.
    Unknown(String),
}

/// A warning, unless Consul has neither keys nor sessions, or Shoal's agent forwards requests for them.
pub(super) async fn unforwarded(consul: &ConsulAgent, node: &AgentNode, shoal: &Client) -> Option<String> {
    let (keys, sessions) = tokio::join!(keys(consul, node), list(consul, SESSIONS, "sessions"));
    let mut found = Vec::new();
    let mut findings = Vec::new();
    for (kind, entries) in [("keys", keys), ("sessions", sessions)] {
        match entries {
            StoredEntries::None => {}
            StoredEntries::Some(description) => found.push(description),
            StoredEntries::Unknown(reason) => {
                findings.push(format!("cannot tell whether Consul holds {kind} ({reason})"));
            }
        }
    }
    if !found.is_empty() {
        findings.insert(0, format!("Consul holds {}", found.join(" and ")));
    }
    if findings.is_empty() {
        return None;
    }
    let findings = findings.join("; ");
    match is_forwarding(shoal).await {
        Ok(true) => None,
        Ok(false) => Some(format!("{findings}. {CONSEQUENCE}")),
        Err(error) => {
            Some(format!("{findings}. Cannot tell whether Shoal forwards requests for them: {error}"))
        }
    }
}

async fn keys(consul: &ConsulAgent, node: &AgentNode) -> StoredEntries {
    let entries = list(consul, KEYS, "keys").await;
    if !node.has_acls || !matches!(entries, StoredEntries::None) {
        return entries;
    }
    // Before version 1.11, a list omits hidden keys without saying so. A read of a single key is refused instead.
    match consul.read::<IgnoredAny>("/v1/kv/any-key-at-all").await {
        Err(Error::Api { status: 403, .. }) => hidden(),
        _ => StoredEntries::None,
    }
}

async fn list(consul: &ConsulAgent, path: &str, kind: &str) -> StoredEntries {
    let response = match consul.read_list(path, LIST_BYTES_MAX).await {
        Ok(response) => response,
        Err(Error::Api { status: 404, .. }) => return StoredEntries::None,
        Err(Error::Api { status: 403, .. }) => return hidden(),
        Err(error) => return StoredEntries::Unknown(error.to_string()),
    };
    let Some(entries) = response.entries else { return StoredEntries::Some(format!("many {kind}")) };
    let names = entries.iter().filter_map(|entry| entry.as_str().or_else(|| name_or_id(entry)));
    match listed(names) {
        Some(names) => StoredEntries::Some(format!("{kind} ({names})")),
        None if response.is_filtered => hidden(),
        None => StoredEntries::None,
    }
}

fn hidden() -> StoredEntries {
    StoredEntries::Unknown("the token may not list them".to_owned())
}

/// Asks for the diagnostics because `/v1/agent/self` shows the settings from the start, and a reload can change `consul`.
async fn is_forwarding(shoal: &Client) -> Result<bool, Error> {
    // With its own name, the agent tests no path to another member.
    let path = format!("/v1/shoal/doctor?node={}", encode(&shoal.node().await?.name));
    let (diagnostics, _): (Value, _) = shoal.read(&path).await?;
    Ok(diagnostics["consul_servers"].as_array().is_some_and(|servers| !servers.is_empty()))
}
