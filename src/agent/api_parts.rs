//! Builds the API of an agent from its parts.

use crate::api::access::Access;
use crate::api::{Api, Context, Limits, LogFeed, MoreMetrics, StaticInfo};
use crate::core::Settings;
use crate::model::{Generation, NodeId, NodeName};
use crate::request::Request;
use crate::view::ViewReader;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

/// What the API needs from a starting agent.
pub struct ApiParts {
    /// The read side of the view.
    pub view: ViewReader,
    /// Sends requests to the driver loop.
    pub requests: mpsc::Sender<Request>,
    /// This node's name.
    pub node: NodeName,
    /// This node's identifier.
    pub node_id: NodeId,
    /// The cluster's name.
    pub cluster: String,
    /// The gossip address that this node advertises.
    pub gossip_addr: SocketAddr,
    /// The generation with which this run starts.
    pub generation: Generation,
    /// When the agent started, in milliseconds since 1970.
    pub started_unix_ms: u64,
    /// The effective configuration for display, as a JSON object.
    pub config: serde_json::Value,
    /// Metrics of the other servers and of the process.
    pub more_metrics: MoreMetrics,
    /// The agent's log, if this agent controls it.
    pub logs: Option<LogFeed>,
    /// Access rules of the API.
    pub access: Arc<Access>,
}

impl ApiParts {
    /// The API that `shoal agent` serves.
    pub fn into_api(self) -> Api {
        let info = StaticInfo {
            node: self.node,
            node_id: self.node_id,
            datacenter: self.cluster,
            agent_version: crate::VERSION.to_owned(),
            started_unix_ms: self.started_unix_ms,
            limits: Limits::default(),
            script_checks: self.config["enable_script_checks"] == true,
            settings: protocol_settings(&self.config),
            config: self.config,
        };
        Api::new(Context {
            view: self.view,
            requests: self.requests,
            info,
            more_metrics: self.more_metrics,
            logs: self.logs,
            access: self.access,
        })
    }
}

/// The profile, the timings and limits of the protocol, and the rules for failed agents, from the whole configuration.
fn protocol_settings(config: &serde_json::Value) -> serde_json::Value {
    let is_shown = |key: &str| {
        ["profile", "withdraw_max", "on_agent_failure"].contains(&key) || Settings::KEYS.contains(&key)
    };
    let all = config.as_object().into_iter().flatten();
    all.filter(|(key, _)| is_shown(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}
