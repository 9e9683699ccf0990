//! Derives findings from facts. Each submodule covers one topic and has no side effects.

mod address;
mod buffers;
mod catalog;
mod certificates;
mod clock;
mod config;
mod consul;
mod disk;
mod drains;
mod failures;
#[cfg(test)]
pub(super) mod hostile_names;
mod joining;
mod keys;
mod links;
mod load;
mod local;
mod loss;
mod names;
mod pools;
mod protection;
mod proxies;
mod reach;
mod records;
mod refusals;
mod registrars;
mod resolver;
mod sending;
mod services;
mod size;
mod socket;
mod strangers;
#[cfg(test)]
mod testing;
mod versions;
mod xds;

use super::finding::DoctorReport;
pub(crate) use local::judge_this_host;
pub(crate) use pools::PoolFacts;
use shoal::client::{Key, Member};
use shoal_protocol::model::{ClusterLink, Examination, HealthReport, MemberStatus, RestartForecast};
use shoal_types::api::{KeyReport, RefusalEntry, ServerDiagnosis};
pub(crate) use xds::XdsFacts;

/// The file of the agent's socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SocketPermissions {
    pub(crate) path: String,
    /// Permission bits.
    pub(crate) mode: u32,
}

/// The facts about an agent that answers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    pub(crate) examination: Examination,
    /// Whether the user has asked about the path to one member.
    pub(crate) is_about_one_node: bool,
    pub(crate) catalog_state: shoal_protocol::model::CatalogState,
    /// The last addresses of the remembered members that it still waits for.
    pub(crate) missing_members: Vec<String>,
    /// All members that the agent knows, including itself.
    pub(crate) members: Vec<Member>,
    /// The cluster's keys. Empty if gossip is not encrypted or the agent did not send the keys.
    pub(crate) keys: Vec<Key>,
    /// The failed members that have none of them.
    pub(crate) locked_out: Vec<String>,
    pub(crate) restart: Option<RestartForecast>,
    /// What the agent has warned of after a change, and what still holds.
    pub(crate) warnings: Vec<String>,
    pub(crate) templates_failing: usize,
    pub(crate) services: Vec<HealthReport>,
    /// The migration, and the agent's own warnings about its keys.
    pub(crate) key_report: KeyReport,
    /// Links with other clusters.
    pub(crate) links: Vec<ClusterLink>,
    /// Why peers refuse certificates of the agent. Each begins with the setting.
    pub(crate) certificate_defects: Vec<String>,
    /// The servers in the setting `consul`.
    pub(crate) consul_servers: Vec<ServerDiagnosis>,
    /// The newest first. Empty if the user may not list callers.
    pub(crate) refusals: Vec<RefusalEntry>,
    pub(crate) pools: Vec<PoolFacts>,
    /// What the rules for protected services hide, or would hide.
    pub(crate) rejected: Vec<shoal_types::api::ProtectedRow>,
    pub(crate) drains: Vec<shoal_types::api::DrainReport>,
    /// Whether the access rules keep an arbitrary user from changing anything.
    pub(crate) restricts_changes: bool,
    pub(crate) proxies: shoal_types::api::ProxyListing,
    pub(crate) names_path: super::names_path::NamesPath,
    /// Clients of xDS.
    pub(crate) xds: XdsFacts,
    /// `None` unless the agent serves DNS on this host.
    pub(crate) resolver: Option<super::resolver::ResolverFacts>,
    /// The time of the examination, in milliseconds since 1970.
    pub(crate) unix_ms: u64,
    /// `None` if the agent was asked over TCP.
    pub(crate) socket: Option<SocketPermissions>,
}

impl Facts {
    /// Whether no other member is live.
    fn is_alone(&self) -> bool {
        !self.members.iter().any(|m| m.name != self.examination.node && m.status.is_live())
    }

    /// The members at an address that are live, or that fail and return.
    fn running_at(&self, address: &str) -> Vec<&str> {
        let runs = |m: &&Member| m.status.is_live() || (m.flapping && m.status == MemberStatus::Failed);
        self.members.iter().filter(|m| m.address == address).filter(runs).map(|m| m.name.as_str()).collect()
    }
}

/// Runs all examinations.
pub(crate) fn judge(facts: &Facts) -> DoctorReport {
    let mut report = DoctorReport::default();
    for examine in [
        sending::judge,
        reach::judge,
        loss::judge,
        joining::judge,
        size::judge,
        address::judge,
        names::judge,
        keys::judge,
        links::judge,
        strangers::judge,
        clock::judge,
        buffers::judge,
        load::judge,
        disk::judge,
        config::judge,
        socket::judge,
        certificates::judge,
        records::judge,
        registrars::judge,
        proxies::judge,
        versions::judge,
        xds::judge,
        resolver::judge,
        // After its possible causes.
        catalog::judge,
        protection::judge,
        services::judge,
        drains::judge,
        consul::judge,
        pools::judge,
        refusals::judge,
    ] {
        examine(facts, &mut report);
    }
    report.sort();
    report
}

/// The value of a metric without labels, or 0.
pub(crate) fn metric<T: std::str::FromStr + Default>(metrics: &str, name: &str) -> T {
    let found = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    found.and_then(|value| value.parse().ok()).unwrap_or_default()
}

/// Formats microseconds as a duration with at most three digits.
fn show_ms(us: u64) -> String {
    crate::console::spans::short_millis(us as f64 / 1_000.0)
}

/// Formats milliseconds as a short duration.
fn show_span(ms: u64) -> String {
    shoal::client::format_duration(match ms {
        0..1_000 => std::time::Duration::from_millis(ms),
        1_000..10_000 => std::time::Duration::from_millis(ms / 100 * 100),
        _ => std::time::Duration::from_secs(ms / 1_000),
    })
}

/// Formats a count, such as `1 member` or `2 members`.
fn count(n: usize, what: &str) -> String {
    format!("{n} {what}{}", if n == 1 { "" } else { "s" })
}

/// Joins the first eight items, and counts the rest.
pub(crate) fn listed<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    let mut items = items.into_iter();
    let mut named: Vec<String> = items.by_ref().take(8).map(|item| item.as_ref().to_owned()).collect();
    named.extend(Some(items.count()).filter(|rest| *rest > 0).map(|rest| format!("{rest} more")));
    named.join(", ")
}

/// Splits an address into IP address and port.
fn split_address(address: &str) -> (&str, &str) {
    let (ip, port) = address.rsplit_once(':').unwrap_or((address, "7946"));
    (ip.trim_matches(['[', ']']), port)
}

/// Formats how often something happened: `once`, `2 times`.
fn times(n: u64) -> String {
    if n == 1 { "once".to_owned() } else { format!("{n} times") }
}

/// Formats a number of bytes with a suitable unit.
fn show_bytes(bytes: u64) -> String {
    match bytes {
        0..10_240 => format!("{bytes} bytes"),
        10_240..10_485_760 => format!("{} KiB", bytes >> 10),
        _ => format!("{} MiB", bytes >> 20),
    }
}
