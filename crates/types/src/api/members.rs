//! Members, their distances, and their failing checks.

use crate::{CheckStatus, null_as_default};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

responses! {
    /// A row of `/v1/shoal/members`.
    MemberReport {
        #[serde(deserialize_with = "null_as_default")]
        name: String,
        #[serde(deserialize_with = "null_as_default")]
        id: String,
        #[serde(deserialize_with = "null_as_default")]
        status: String,
        #[serde(deserialize_with = "null_as_default")]
        address: String,
        #[serde(deserialize_with = "null_as_default")]
        tags: BTreeMap<String, String>,
        #[serde(deserialize_with = "null_as_default")]
        generation: u64,
        incarnation: u64,
        rtt_ms: Option<f64>,
        #[serde(deserialize_with = "null_as_default")]
        version: String,
        held: bool,
        #[serde(deserialize_with = "null_as_default")]
        flapping: bool,
        #[serde(deserialize_with = "null_as_default")]
        restarting: bool,
        silent: bool,
        /// It has failed, and is one of many hosts that come and go.
        gone: bool,
        in_use: BTreeMap<String, String>,
        since_unix_ms: Option<u64>,
    }

    /// `/v1/shoal/rtt`.
    RttReport { a: String, b: String, rtt_ms: Option<f64>, source: Option<String> }
}

/// A check that does not pass (`/v1/shoal/troubles`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The node it runs on.
    pub node: String,
    /// Unique on its node.
    pub id: String,
    /// Its current status.
    pub status: CheckStatus,
    /// When the agent learned this status, in milliseconds since 1970.
    pub since_unix_ms: u64,
}
