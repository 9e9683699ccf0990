//! Links between clusters: the answer of `/v1/shoal/links`, used by both server and client.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A link with another cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterLink {
    /// The name of the other cluster.
    pub cluster: String,
    /// Whether a datagram from the linked cluster arrived in the last five seconds.
    pub is_heard: bool,
    /// When the last datagram arrived, in milliseconds since 1970. `None` while the cluster is heard, or if it never
    /// was.
    pub silent_since_unix_ms: Option<u64>,
    /// Whether the linked cluster has been silent for longer than `stale_after`. A stale cluster has no passing
    /// instances.
    pub is_stale: bool,
    /// The round-trip time from the nearest local gateway host, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The number of the linked cluster's live members.
    pub members: u32,
    /// The number of the linked cluster's exported services.
    pub services: u32,
    /// The linked cluster's gateway hosts.
    pub speakers: Vec<ClusterSpeaker>,
    /// The names of this cluster's gateway hosts.
    pub through: Vec<String>,
    /// The traffic of this host, if the link is configured here.
    pub here: Option<LinkCounts>,
}

/// A host of another cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSpeaker {
    /// The host's node name.
    pub node: String,
    /// The host's `ip:port`.
    pub address: String,
}

/// The traffic of a link with another cluster on this host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkCounts {
    /// The other cluster.
    pub cluster: String,
    /// Whether this host exchanges datagrams with the other cluster. Only a few hosts of each cluster do.
    pub speaks: bool,
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Bytes of the datagrams sent.
    pub bytes_sent: u64,
    /// Datagrams received.
    pub datagrams_received: u64,
    /// Bytes of the datagrams received.
    pub bytes_received: u64,
    /// Datagrams that were dropped, by reason.
    pub dropped: BTreeMap<String, u64>,
    /// Entries of the other cluster that were unauthorised, malformed or in excess.
    pub refused: u64,
    /// Join addresses of the other cluster that do not respond.
    pub unanswered: Vec<String>,
}
