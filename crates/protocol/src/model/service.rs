use super::{CheckDefinition, Extensions, InstanceId, ServiceName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A port number; 0 if none was given.
pub type Port = u16;

/// An address for one kind of client, stored under a tag such as `lan_ipv4`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedAddress {
    /// IP address or host name.
    pub address: String,
    /// Port number; 0 for none.
    pub port: Port,
}

/// Share of traffic for an instance, by its health. DNS uses it as the weight of SRV records (RFC 2782).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// Weight while passing; 1 to 65,535.
    pub passing: u16,
    /// Weight while warning; 0 to 65,535.
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// A service instance as the catalog has it, known to every agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceRecord {
    /// Unique on its node.
    pub id: InstanceId,
    /// The service that the instance belongs to.
    pub name: ServiceName,
    /// Tags, in the order given.
    pub tags: Vec<String>,
    /// Address of the instance; empty for the node's address.
    pub address: String,
    /// Other addresses by tag.
    pub tagged_addresses: BTreeMap<String, TaggedAddress>,
    /// Port number; 0 for none.
    pub port: Port,
    /// Unix socket of the instance; empty for none.
    pub socket_path: String,
    /// Metadata, at most 64 pairs.
    pub meta: BTreeMap<String, String>,
    /// Share of traffic.
    pub weights: Weights,
    /// Stored and returned for clients that set it. It has no effect.
    pub enable_tag_override: bool,
    /// Fields of newer versions.
    pub extensions: Extensions,
}

impl ServiceRecord {
    /// Whether it has the option `single_writer`.
    pub fn is_single_writer(&self) -> bool {
        self.meta.get(super::SINGLE_WRITER_KEY).is_some_and(|value| value == "true")
    }

    /// Creates an instance with an id and a name, and defaults for everything else.
    pub fn new(id: InstanceId, name: ServiceName) -> Self {
        Self {
            id,
            name,
            tags: Vec::new(),
            address: String::new(),
            tagged_addresses: BTreeMap::new(),
            port: 0,
            socket_path: String::new(),
            meta: BTreeMap::new(),
            weights: Weights::default(),
            enable_tag_override: false,
            extensions: Extensions::new(),
        }
    }
}

/// The registration of an instance, with its checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceDefinition {
    /// The instance.
    pub service: ServiceRecord,
    /// The checks of the instance. Each has the instance's id as `service_id`.
    pub checks: Vec<CheckDefinition>,
}
