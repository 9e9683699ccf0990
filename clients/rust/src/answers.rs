//! The agent's answers as types. Unknown fields are ignored, so that later agents can add some. A missing or
//! null list, map or string counts as empty, as in Consul's own clients.

use serde::{Deserialize, Serialize};
pub use shoal_types::api::{Key, Trouble};
use shoal_types::api::{MemberReport, RttReport};
use shoal_types::{Check, CheckStatus, Health, MemberStatus, null_as_default};
use std::collections::BTreeMap;
use std::time::Duration;

/// Id of the check that reports whether the agent of a node answers.
const SERF_HEALTH: &str = "serfHealth";
/// How the output of that check begins while the agent answers.
const AGENT_ALIVE: &str = "Agent alive";

/// A node of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Identifier in UUID form.
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    /// Name.
    #[serde(rename = "Node", deserialize_with = "null_as_default")]
    pub name: String,
    /// IP address.
    #[serde(rename = "Address", deserialize_with = "null_as_default")]
    pub address: String,
    /// Node tags (`--tag K=V` of its agent).
    #[serde(rename = "Meta", deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
}

/// An instance's share of traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Weights {
    /// While its checks pass.
    #[serde(rename = "Passing")]
    pub passing: u32,
    /// While a check warns.
    #[serde(rename = "Warning")]
    pub warning: u32,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

/// One of several ports of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct NamedPort {
    /// Unique in its instance.
    #[serde(rename = "Name")]
    pub name: String,
    /// The port.
    #[serde(rename = "Port")]
    pub port: u16,
}

/// One service instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct ServiceInstance {
    /// Unique on its node.
    #[serde(rename = "ID", deserialize_with = "null_as_default")]
    pub id: String,
    /// The service it is an instance of.
    #[serde(rename = "Service", deserialize_with = "null_as_default")]
    pub name: String,
    /// Labels, in the order given.
    #[serde(rename = "Tags", deserialize_with = "null_as_default")]
    pub tags: Vec<String>,
    /// Its own address; empty means the node's.
    #[serde(rename = "Address", deserialize_with = "null_as_default")]
    pub address: String,
    /// Port; 0 for none.
    #[serde(rename = "Port", deserialize_with = "null_as_default")]
    pub port: u16,
    /// All ports of an instance that has several; `port` is the default one.
    #[serde(rename = "Ports", deserialize_with = "null_as_default")]
    pub ports: Vec<NamedPort>,
    /// Key-value metadata.
    #[serde(rename = "Meta", deserialize_with = "null_as_default")]
    pub meta: BTreeMap<String, String>,
    /// Share of traffic.
    #[serde(rename = "Weights", deserialize_with = "null_as_default")]
    pub weights: Weights,
}

/// A service instance with its node and all checks that affect its health.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Instance {
    /// The node it runs on.
    #[serde(rename = "Node")]
    pub node: Node,
    /// The instance.
    #[serde(rename = "Service")]
    pub service: ServiceInstance,
    /// Checks of the node, then of the instance.
    #[serde(rename = "Checks", default, deserialize_with = "null_as_default")]
    pub checks: Vec<Check>,
}

impl Instance {
    /// The worst of its checks.
    pub fn health(&self) -> Health {
        Health::of(&self.checks)
    }

    /// Why the instance is in use although the agent of its node does not answer, in a sentence for people.
    /// `None` if the agent answers, or if the instance is not in use.
    pub fn in_use_because(&self) -> Option<&str> {
        let agent = self.agent_check()?;
        let is_alive = agent.status == CheckStatus::Passing && agent.output.starts_with(AGENT_ALIVE);
        (!is_alive && agent.status != CheckStatus::Critical).then_some(&*agent.output)
    }

    /// Whether the instance is a last resort: its agent does not answer, nobody could check the instance, and
    /// its service has no passing instance.
    pub fn is_last_resort(&self) -> bool {
        self.agent_check().is_some_and(|agent| agent.status == CheckStatus::Warning)
    }

    fn agent_check(&self) -> Option<&Check> {
        self.checks.iter().find(|check| check.id == SERF_HEALTH)
    }

    /// The address to connect to: the instance's own, or its node's if it has none.
    pub fn address(&self) -> &str {
        if self.service.address.is_empty() { &self.node.address } else { &self.service.address }
    }
}

/// One node in the agent's member table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "MemberReport")]
pub struct Member {
    /// Name.
    pub name: String,
    /// `IP:PORT` for gossip.
    pub address: String,
    /// Status according to this agent.
    pub status: MemberStatus,
    /// Its tags (`--tag K=V` of its agent).
    pub tags: BTreeMap<String, String>,
    /// Smoothed round-trip time to it; `None` until measured.
    pub rtt: Option<Duration>,
    /// Its identifier.
    pub id: String,
    /// Version of its agent; empty if unknown.
    pub version: String,
    /// Whether it fails and returns again and again. Answers prefer other members.
    pub flapping: bool,
    /// Whether its agent announced that it restarts. Its services stay in use meanwhile.
    pub restarting: bool,
    /// Whether it has failed, and is one of many hosts that come and go.
    pub gone: bool,
    /// When the agent learned its status, in milliseconds since 1970; `None` if the agent does not send it.
    pub since_unix_ms: Option<u64>,
}

impl Member {
    /// The status as tables show it: `restarting`, or the word of `status`.
    pub const fn shown_status(&self) -> &'static str {
        if self.restarting { "restarting" } else { self.status.as_str() }
    }
}

impl TryFrom<MemberReport> for Member {
    type Error = String;

    fn try_from(answer: MemberReport) -> Result<Self, String> {
        let known = [MemberStatus::Alive, MemberStatus::Suspect, MemberStatus::Failed, MemberStatus::Left];
        let Some(status) = known.into_iter().find(|status| status.as_str() == answer.status) else {
            return Err(format!("status {:?}: expected alive, suspect, failed or left", answer.status));
        };
        let rtt = answer.rtt_ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1_000.0).ok());
        let MemberReport {
            name, address, tags, id, version, flapping, restarting, gone, since_unix_ms, ..
        } = answer;
        Ok(Self { name, address, status, tags, rtt, id, version, flapping, restarting, gone, since_unix_ms })
    }
}

/// The round-trip time between two nodes (`/v1/shoal/rtt`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "RttReport")]
pub struct Rtt {
    /// One node.
    pub a: String,
    /// The other.
    pub b: String,
    /// The round-trip time; `None` if nothing is known yet.
    pub rtt: Option<Duration>,
    /// Whether the agent's own probes measured it. Otherwise it is estimated from the coordinates of both
    /// nodes.
    pub measured: bool,
}

impl From<RttReport> for Rtt {
    fn from(answer: RttReport) -> Self {
        let rtt = answer.rtt_ms.and_then(|ms| Duration::try_from_secs_f64(ms / 1_000.0).ok());
        Self { a: answer.a, b: answer.b, rtt, measured: answer.source.as_deref() == Some("measured") }
    }
}

/// The agent's own state (`/v1/shoal/status`).
#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    /// Name of the agent's node, if the answer contains it.
    pub node: Option<String>,
    /// Name of the cluster, if the answer contains it.
    pub cluster: Option<String>,
    /// Generation of this run, if the answer contains it.
    pub generation: Option<u64>,
    /// The agent has just started and has not yet received everything that other agents know, so its answers
    /// may be incomplete.
    pub catching_up: bool,
    /// The complete answer.
    pub all: serde_json::Value,
}

impl From<serde_json::Value> for Status {
    fn from(all: serde_json::Value) -> Self {
        let text = |key: &str| all.get(key).and_then(serde_json::Value::as_str).map(str::to_owned);
        let (node, cluster) = (text("node"), text("cluster"));
        let generation = all.get("generation").and_then(serde_json::Value::as_u64);
        let catching_up = all.get("catching_up").and_then(serde_json::Value::as_bool).unwrap_or(false);
        Self { node, cluster, generation, catching_up, all }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(id: &str, status: &str) -> Check {
        serde_json::from_value(json!({"CheckID": id, "Status": status, "Output": null})).expect("a check")
    }

    #[test]
    fn health_is_that_of_the_worst_check() {
        assert_eq!(Health::of(&[]), Health::Passing);
        let mut checks = vec![check("a", "passing")];
        assert_eq!(Health::of(&checks), Health::Passing);
        checks.push(check("b", "warning"));
        assert_eq!(Health::of(&checks), Health::Warning);
        checks.push(check("c", "critical"));
        assert_eq!(Health::of(&checks), Health::Critical);
        checks.push(check("_service_maintenance:web", "critical"));
        assert_eq!(Health::of(&checks), Health::Maintenance);
    }

    #[test]
    fn accepts_null_and_unknown_fields() {
        let instance: Instance = serde_json::from_value(json!({
            "Node": {"Node": "n1", "Address": "10.0.0.1", "Meta": null, "Later": 1},
            "Service": {"ID": "web", "Service": "web", "Tags": null, "Address": "", "Weights": null},
            "Checks": null,
        }))
        .expect("an instance");
        assert_eq!((instance.address(), instance.service.port), ("10.0.0.1", 0));
        assert_eq!(instance.service.weights, Weights::default());
    }

    #[test]
    fn parses_members_with_and_without_rtt() {
        let member = |status: &str, rtt_ms: serde_json::Value| {
            let value =
                json!({"name": "n", "address": "[::1]:1", "status": status, "tags": null, "rtt_ms": rtt_ms});
            serde_json::from_value::<Member>(value).expect("a member")
        };
        let suspect = member("suspect", json!(1.5));
        assert_eq!(
            (suspect.status, suspect.rtt),
            (MemberStatus::Suspect, Some(Duration::from_micros(1_500)))
        );
        assert_eq!(member("left", json!(null)).rtt, None);
        assert_eq!(member("alive", json!(-1.0)).rtt, None);
    }
}
