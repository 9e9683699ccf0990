//! The state of one agent.

use serde_json::Value;
use std::collections::BTreeMap;

responses! {
    /// `/v1/shoal/status`.
    StatusReport {
        node: String,
        node_id: String,
        cluster: String,
        gossip_addr: String,
        generation: Option<u64>,
        incarnation: Option<u64>,
        tags: Option<BTreeMap<String, String>>,
        ready: bool,
        name_held_by: Option<String>,
        leaving: bool,
        catching_up: bool,
        catalog_state: Option<String>,
        cut_off: bool,
        unconfirmed_writers: Vec<String>,
        presumed_writers: Vec<String>,
        missing_members: Vec<String>,
        /// Always empty. The manual shows the field.
        gossip_only_members: Vec<String>,
        uptime_s: f64,
        encryption: EncryptionSummary,
        started_unix_ms: u64,
        members: MemberTotals,
        catalog: CatalogTotals,
        local: LocalTotals,
        convergence: ConvergenceSummary,
        view: ViewSummary,
        settings: Value,
        effective: Value,
        propagation: PropagationHistogram,
        local_health: Option<u64>,
        counters: BTreeMap<String, u64>,
        versions: AgentVersions,
    }
    EncryptionSummary { sealed: bool, primary: Option<String>, keys: usize, advice: Value }
    MemberTotals { alive: usize, suspect: usize, failed: usize, left: usize }
    CatalogTotals { nodes: usize, services: usize, instances: usize, checks: usize }
    LocalTotals { services: usize, checks: usize }
    ConvergenceSummary { root_digest: String, since_difference_s: Option<f64> }
    ViewSummary { index: u64, change: u64, age_s: Option<f64> }
    PropagationHistogram { buckets: Vec<PropagationBucket>, count: u64, sum_s: f64 }
    PropagationBucket { le_s: f64, count: u64 }
    AgentVersions { shoal: String, consul_api: String }

    /// What commands need from Consul's `/v1/agent/self`.
    #[serde(rename_all = "PascalCase")]
    AgentSelf { member: SelfMember, config: SelfConfig, debug_config: ShownSettings }
    SelfMember { #[serde(rename = "Addr")] addr: String, #[serde(rename = "Port")] port: u16 }
    SelfConfig { #[serde(rename = "NodeName")] node_name: String }
    ShownSettings { dns: Option<String>, dns_domain: Option<String>, prefer: Option<bool>, reads_files: Option<bool> }
}
