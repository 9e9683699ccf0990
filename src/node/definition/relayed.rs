//! Requests about an instance or check that is still registered with the host's Consul agent. Shoal's agent gets them after the swap
//! of ports, and hands them to `shoal consul`, which has the address and the token for Consul.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedRequest {
    /// Identifies the request in its [`RelayedResult`].
    pub number: u64,
    pub rights: RelayedRights,
    pub change: RelayedChange,
}

/// What the caller may change. Only `shoal consul` knows whether a check belongs to an instance or to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedRights {
    /// The id in Consul and the service of one instance.
    pub instance: Option<(String, String)>,
    pub node_checks: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RelayedChange {
    Deregister,
    Maintenance { enable: bool, reason: String },
    Heartbeat { check: String, status: String, output: String },
    DeregisterCheck { check: String },
}

/// The response for the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayedResult {
    pub number: u64,
    pub status: u16,
    pub text: String,
}
