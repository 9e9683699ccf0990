//! Members, their distances, and their failing checks.

use crate::{CheckStatus, null_as_default};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

responses! {
    /// A member, as this agent sees it.
    MemberReport {
        /// The node's name.
        #[serde(deserialize_with = "null_as_default")]
        name: String,
        /// The node's UUID.
        #[serde(deserialize_with = "null_as_default")]
        id: String,
        /// The member's status.
        ///
        /// Schema: `MemberStatus`
        #[serde(deserialize_with = "null_as_default")]
        status: String,
        /// The gossip address, as `IP:PORT`.
        #[serde(deserialize_with = "null_as_default")]
        address: String,
        /// The node's tags.
        #[serde(deserialize_with = "null_as_default")]
        tags: BTreeMap<String, String>,
        /// Identifies one run of the member's agent. A later run has a greater number.
        #[serde(deserialize_with = "null_as_default")]
        generation: u64,
        /// Increases within a run, for example when the member refutes a suspicion.
        incarnation: u64,
        /// The round-trip time from this agent, if it is known.
        rtt_ms: Option<f64>,
        /// The version of the member's agent.
        #[serde(deserialize_with = "null_as_default")]
        version: String,
        /// Whether the member is reachable again, but is still shown as failed for five seconds after its return.
        held: bool,
        /// Whether the member keeps failing and recovering. Lookups prefer the instances of other members.
        #[serde(deserialize_with = "null_as_default")]
        flapping: bool,
        /// Whether the member announced a restart. Its status is `suspect` until it returns or `restart_grace` expires.
        #[serde(deserialize_with = "null_as_default")]
        restarting: bool,
        /// Whether the member is [not responding](reference/preference.md#silent-hosts), but has not been marked
        /// failed.
        silent: bool,
        /// Whether the member has failed and is one of many hosts that
        /// [come and go](operations/autoscaling.md#spot-termination).
        gone: bool,
        /// The instances that stay in use even though their agent has failed, as a map from ID to reason.
        in_use: BTreeMap<String, String>,
        /// When this agent learned the member's status.
        ///
        /// Schema: `u64`
        since_unix_ms: Option<u64>,
    }

    /// The round-trip time between two nodes.
    RttReport {
        /// The name of the first node.
        a: String,
        /// The name of the second node.
        b: String,
        /// The round-trip time; `None` if it is unknown.
        rtt_ms: Option<f64>,
        /// `measured`, or `estimated` from coordinates; `None` if the time is unknown.
        source: Option<String>,
    }
}

/// A check that is not passing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The name of the check's node.
    pub node: String,
    /// The check's ID, which is unique on its node.
    pub id: String,
    /// The check's current status.
    pub status: CheckStatus,
    /// When the agent learned this status, in milliseconds since 1970.
    pub since_unix_ms: u64,
}
