//! Shoal's own responses, as the API writes them and the commands read them. `docs/api.md` describes the fields.
//!
//! Every field has a default, because a package upgrade replaces the command before the agent restarts.

use crate::history::{Routing, RoutingRow, when};
use crate::model::{RestartForecast, is_loopback};
use crate::os::shell_word;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

macro_rules! responses {
    ($($(#[$meta:meta])* $name:ident $(<$param:ident = $default:ty>)? {
        $($(#[$field_meta:meta])* $field:ident: $type:ty),* $(,)?
        $(; omitted_if_none { $($(#[$optional_meta:meta])* $optional:ident: $inner:ty,)* })?
    })*) => {$(
        #[derive(Debug, Clone, Default, Serialize, Deserialize)]
        #[serde(default)]
        $(#[$meta])*
        pub(crate) struct $name $(<$param = $default>)? {
            $($(#[$field_meta])* pub(crate) $field: $type,)*
            $($($(#[$optional_meta])* #[serde(skip_serializing_if = "Option::is_none")] pub(crate) $optional: Option<$inner>,)*)?
        }
    )*};
}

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
        propagation: Value,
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
    AgentVersions { shoal: String, consul_api: String }

    /// A `change` event of `/v1/shoal/watch`. `S` is a service in Consul's format, of which commands need only the names.
    #[serde(bound(deserialize = "S: Default + Deserialize<'de>"))]
    ChangeEvent<S = ServiceNames> {
        index: u64,
        at_unix_ms: Option<u64>,
        node: String,
        kind: String,
        service: Option<String>;
        omitted_if_none {
            event: String,
            subject: String,
            text: String,
            /// The health of the instance whose check has changed.
            status: String,
            previous: Option<String>,
            member: Option<MemberReport>,
            instance: InstanceReport<S>,
            check: CheckReport,
            routing: Routing,
        }
    }
    RoutingEvent { index: u64, at_unix_ms: Option<u64>, instances: Vec<RoutingRow> }
    /// The API writes this one in pieces.
    SnapshotEvent { members: Vec<MemberReport>, instances: Vec<InstanceReport> }
    MemberReport {
        name: String,
        id: String,
        status: String,
        address: String,
        tags: BTreeMap<String, String>,
        generation: u64,
        incarnation: u64,
        rtt_ms: Option<f64>,
        version: String,
        held: bool,
        flapping: bool,
        restarting: bool,
        silent: bool,
        in_use: BTreeMap<String, String>,
        since_unix_ms: Option<u64>,
    }
    InstanceReport<S = ServiceNames> {
        node: String,
        region: Option<String>,
        zone: Option<String>,
        priority: u16,
        address: Option<String>,
        port: u16,
        status: Option<String>,
        service: S,
        checks: Option<Vec<Value>>;
        omitted_if_none { routing: Routing, }
    }
    ServiceNames { #[serde(rename = "ID")] id: String, #[serde(rename = "Service")] name: String }
    CheckReport {
        id: String,
        name: String,
        status: String,
        output: String,
        notes: String,
        #[serde(rename = "type")]
        kind: String,
        service_id: Option<String>,
    }

    /// A row of `/v1/shoal/drains`.
    DrainReport { id: String, node: String, service: Option<String>, reason: String, by: String, since_unix_ms: u64 }
    /// The result of beginning or ending remote drains.
    DrainOutcome {
        changed: Vec<DrainReport>,
        /// The host's other remote drains.
        remaining: Vec<DrainReport>,
        /// The host's own maintenance, as instance IDs. `None` is the whole host.
        local_maintenance: Vec<Option<String>>,
        confirmed: bool,
        /// Always empty. The manual shows the field.
        old_members: Vec<String>,
    }

    /// `/v1/shoal/protect`.
    ProtectReport {
        enforced: Vec<String>,
        unenforced: Vec<String>,
        /// Whether the agent has its cluster's catalog.
        complete: bool,
        instances: Vec<ProtectedRow>,
        /// Why rules cannot work as they are written.
        defects: Vec<String>,
    }
    /// An instance, a prepared query, or all instances of a service in a linked cluster.
    ProtectedRow {
        service: String,
        id: Option<String>,
        node: Option<String>,
        cluster: Option<String>,
        address: Option<String>,
        key: Option<String>,
        hidden: bool,
        /// One word, if an operator has to act.
        problem: Option<String>,
        why: String,
    }

    /// `/v1/shoal/doctor?restart-only`.
    ForecastReport {
        restart: RestartForecast,
        version: String,
        /// The configuration files and directories that the agent reads.
        sources: Vec<String>,
    }

    /// What commands need from Consul's `/v1/agent/self`.
    #[serde(rename_all = "PascalCase")]
    AgentSelf { member: SelfMember, config: SelfConfig, debug_config: ShownSettings }
    SelfMember { #[serde(rename = "Addr")] addr: String }
    SelfConfig { #[serde(rename = "NodeName")] node_name: String }
    ShownSettings { dns: Option<String>, dns_domain: Option<String>, prefer: Option<bool>, reads_files: Option<bool> }
}

/// The warning for an instance at a loopback address, if its `node` has another kind of address.
pub(crate) fn loopback_warning(address: &str, port: u16, node: IpAddr) -> Option<String> {
    if !is_loopback(address) || node.is_loopback() {
        return None;
    }
    let endpoint = match address.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{address}:{port}"),
    };
    Some(format!(
        "only this host receives {endpoint}, because it is a loopback address: without an address (--address), all hosts receive \
         this node's address, {node}"
    ))
}

impl ProtectedRow {
    /// Such as `postgres/pg-1 on db-1`.
    pub(crate) fn subject(&self) -> String {
        let name = crate::history::instance_name(&self.service, self.id.as_deref().unwrap_or_default());
        match &self.cluster {
            Some(cluster) => format!("{name} in cluster {cluster}"),
            None => format!("{name} on {}", self.node.as_deref().unwrap_or_default()),
        }
    }

    pub(crate) const fn state(&self) -> &'static str {
        match (self.hidden, &self.problem) {
            (true, _) => "is hidden",
            (false, Some(_)) => "would be hidden",
            (false, None) => "is shown",
        }
    }
}

impl DrainReport {
    /// Such as `pg on db-1`.
    pub(crate) fn subject(&self) -> String {
        self.service
            .as_ref()
            .map_or_else(|| self.node.clone(), |service| format!("{service} on {}", self.node))
    }

    /// The command that ends the drain.
    pub(crate) fn off_command(&self) -> String {
        let service = self.service.as_deref().map(|service| format!(" --service={}", shell_word(service)));
        format!("shoal maintenance off --node {}{}", shell_word(&self.node), service.unwrap_or_default())
    }

    /// Who has drained it, when and why.
    pub(crate) fn origin(&self) -> String {
        let since = when::show_with_zone(self.since_unix_ms, &when::now());
        let colon = if self.reason.is_empty() { "" } else { ": " };
        format!("remote drain by {} since {since}{colon}{}", self.by, self.reason)
    }
}

/// Reads a response that is only displayed or used for a hint, so one of another shape counts as empty.
pub(crate) fn read_or_default<'a, T: Deserialize<'a> + Default>(response: &'a Value) -> T {
    T::deserialize(response).unwrap_or_default()
}
