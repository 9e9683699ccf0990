//! The state of one agent.

use serde_json::Value;
use std::collections::BTreeMap;

responses! {
    /// The state of one agent, which `shoal info` prints.
    StatusReport {
        /// This node's name.
        node: String,
        /// This node's UUID.
        node_id: String,
        /// The cluster's name.
        cluster: String,
        /// This agent's gossip address.
        gossip_addr: String,
        /// Identifies this run of the agent. A later run has a greater number.
        generation: Option<u64>,
        /// Increases within a run, for example when the agent refutes a suspicion.
        incarnation: Option<u64>,
        /// This node's tags.
        tags: Option<BTreeMap<String, String>>,
        /// Whether the agent is not `leaving`, `catalog_state` is `complete` or `first_host`, and no other node holds
        /// its name.
        ready: bool,
        /// The address of another live node with this node's name.
        name_held_by: Option<String>,
        /// Whether the agent is leaving the cluster.
        leaving: bool,
        /// Whether `catalog_state` is `searching`, `pulling` or, at first, `unreached`. If so, do not treat a missing
        /// service as gone.
        catching_up: bool,
        /// `searching`, `pulling`, `unreached`, `restored`, `complete` or `first_host`; see
        /// [Start-up](reference/start-up.md).
        ///
        /// Schema: `String`
        catalog_state: Option<String>,
        /// Whether the agent has [started without reaching its cluster](reference/start-up.md#catalog-states), so that
        /// lists fail.
        cut_off: bool,
        /// The services whose [single writer](reference/lookups.md#single-writers) the agent cannot confirm yet.
        unconfirmed_writers: Vec<String>,
        /// The instances of those services that pass alone so far, as `NODE/ID`. Empty if a restart breaks contact for
        /// 2 s.
        presumed_writers: Vec<String>,
        /// The last known addresses of the members that the agent is waiting for.
        missing_members: Vec<String>,
        /// Always empty.
        ///
        /// The field stays because a release has documented it.
        gossip_only_members: Vec<String>,
        /// The time since the agent started.
        uptime_s: f64,
        /// The state of gossip encryption.
        encryption: EncryptionSummary,
        /// When the agent started.
        started_unix_ms: u64,
        /// The number of members that are `alive`, `suspect`, `failed` and `left`.
        ///
        /// Schema: `BTreeMap<String, usize>`
        members: MemberTotals,
        /// The number of `nodes`, `services`, `instances` and `checks` in the catalog.
        ///
        /// Schema: `BTreeMap<String, usize>`
        catalog: CatalogTotals,
        /// The number of instances (`services`) and `checks` on this host.
        ///
        /// Schema: `BTreeMap<String, usize>`
        local: LocalTotals,
        /// Whether this agent's catalog matches the catalogs of its peers.
        convergence: ConvergenceSummary,
        /// How current this agent's view is.
        view: ViewSummary,
        /// The protocol's settings.
        settings: Value,
        /// The values derived from `settings` for the current cluster size and the agent's local health.
        ///
        /// Schema: `BTreeMap<String, u64>`
        effective: Value,
        /// A histogram of how long other nodes' changes took to arrive.
        propagation: PropagationHistogram,
        /// 0 is healthy, and higher is worse.
        ///
        /// Schema: `u64`
        local_health: Option<u64>,
        /// The agent's counters, by name.
        counters: BTreeMap<String, u64>,
        /// The version of the agent (`shoal`), and of the Consul API that it matches (`consul_api`).
        ///
        /// Schema: `BTreeMap<String, String>`
        versions: AgentVersions,
    }
    /// The state of an agent's gossip encryption.
    EncryptionSummary {
        /// Whether gossip is encrypted.
        sealed: bool,
        /// The ID of the primary key.
        primary: Option<String>,
        /// The number of keys.
        keys: usize,
        /// What to do if this agent is missing a key; otherwise null.
        ///
        /// Schema: `Option<String>`
        advice: Value,
    }
    MemberTotals { alive: usize, suspect: usize, failed: usize, left: usize }
    CatalogTotals { nodes: usize, services: usize, instances: usize, checks: usize }
    LocalTotals { services: usize, checks: usize }
    ConvergenceSummary {
        /// A digest that is the same on agents whose catalogs match.
        root_digest: String,
        /// The time since a peer's digest last differed.
        since_difference_s: Option<f64>,
    }
    ViewSummary {
        /// The view's index.
        index: u64,
        /// The number of the newest change.
        change: u64,
        /// The time since this agent last heard from a member, or the age of a `restored` catalog.
        age_s: Option<f64>,
    }
    PropagationHistogram {
        /// The cumulative buckets, in ascending order.
        buckets: Vec<PropagationBucket>,
        /// The number of changes.
        count: u64,
        /// The sum of their delays.
        sum_s: f64,
    }
    PropagationBucket {
        /// The bucket's upper bound.
        le_s: f64,
        /// The number of changes that took at most that long.
        count: u64,
    }
    AgentVersions { shoal: String, consul_api: String }

    /// What commands need from Consul's `/v1/agent/self`.
    #[serde(rename_all = "PascalCase")]
    AgentSelf { member: SelfMember, config: SelfConfig, debug_config: ShownSettings }
    SelfMember { #[serde(rename = "Addr")] addr: String, #[serde(rename = "Port")] port: u16 }
    SelfConfig { #[serde(rename = "NodeName")] node_name: String }
    ShownSettings { dns: Option<String>, dns_domain: Option<String>, prefer: Option<bool>, reads_files: Option<bool> }
}
