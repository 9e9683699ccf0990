//! The body of a registration, as registrars send it to Shoal or to Consul.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use shoal_protocol::model::CheckStatus;
use std::collections::BTreeMap;
use std::ops::Not;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct InstanceDefinition {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    /// Empty for the address of the node.
    pub(crate) address: String,
    /// Consul does not limit it to 16 bits. An agent that does refuses only this instance.
    pub(crate) port: i64,
    pub(crate) tags: Vec<String>,
    pub(crate) meta: BTreeMap<String, String>,
    #[serde(skip_deserializing)]
    pub(crate) checks: Vec<CheckDefinition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) weights: Option<DefinedWeights>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) priority: Option<u16>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) all_instances: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) single_writer: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) on_agent_failure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port_check: Option<String>,
    /// The fields that a copy takes from its original unread.
    #[serde(flatten)]
    pub(crate) copied: Map<String, Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DefinedWeights {
    pub(crate) passing: u64,
    warning: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckDefinition {
    #[serde(rename = "CheckID")]
    pub(crate) id: String,
    #[serde(flatten)]
    pub(crate) kind: DefinedCheckKind,
    #[serde(flatten)]
    pub(crate) options: CheckOptions,
}

/// What a check tests. Its variants have the names of Consul's fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) enum DefinedCheckKind {
    #[serde(rename = "TTL")]
    Ttl(String),
    #[serde(rename = "HTTP")]
    Http(String),
    #[serde(rename = "TCP")]
    Tcp(String),
    #[serde(rename = "GRPC")]
    Grpc(String),
    Args(Vec<String>),
    AliasService(String),
}

/// Labels set most of these, and the agent validates their text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) notes: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) method: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout: Option<String>,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "Option::is_none")]
    pub(crate) grpc_use_tls: Option<bool>,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "Not::not")]
    pub(crate) tls_skip_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deregister_critical_service_after: Option<String>,
}

impl InstanceDefinition {
    pub(crate) fn to_json(&self) -> Value {
        serde_json::json!(self)
    }
}

impl DefinedWeights {
    pub(crate) const fn both(weight: u64) -> Self {
        Self { passing: weight, warning: weight }
    }
}

impl CheckDefinition {
    pub(crate) fn new(id: String, kind: DefinedCheckKind) -> Self {
        Self { id, kind, options: CheckOptions::default() }
    }

    pub(crate) fn named(id: String, name: &str, kind: DefinedCheckKind) -> Self {
        Self { id, kind, options: CheckOptions { name: Some(name.to_owned()), ..CheckOptions::default() } }
    }

    pub(crate) fn start_as(&mut self, status: CheckStatus) {
        self.options.status = Some(status.as_str().to_owned());
    }
}
