//! `shoal status`: the agent, its cluster and its services in a few lines.

use super::Exit;
use super::support::args::Common;
use super::support::routing_status::routing_rows;
use super::support::service_health::HealthTable;
use super::support::status_age::unix_ms;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::console::table::on_one_line;
use serde::Serialize;
use shoal::client::{Check, Client, Error, Health, Query};
use shoal_protocol::model::{CatalogState, HealthReport, MemberStatus, ServiceHealth};
use shoal_types::api::{AgentSelf, LocalProxy, SilentProxy, StatusReport};
use shoal_types::short_age;
use std::time::Duration;

/// Largest number of names on a line.
const NAMED_MAX: usize = 5;

/// Flags of `shoal status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "For more detail, use `shoal info`. To diagnose a problem, use `shoal doctor`.\n\
    JSON fields: node, cluster, address, version, started_unix_ms, catching_up, catalog_state, cut_off,\n\
    name_held_by, key (null without encryption), members, suspect, failed, gossip_only (always\n\
    empty), services, instances, unavailable (services without a usable instance), unhealthy (each\n\
    service that is not healthy, with service, health, reason and since_unix_ms),\n\
    local_instances, local_unhealthy, maintenance (the reason, or null), proxies (of this host),\n\
    silent_proxies (of all hosts).\n\
    Exit status 0 whenever the agent responds, unless you pass --ready.")]
pub(crate) struct StatusFlags {
    /// Test readiness: print nothing, and exit with status 1 if the agent does not have its cluster's catalog yet
    #[arg(long)]
    ready: bool,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Default, Serialize)]
struct AgentSummary {
    node: String,
    cluster: String,
    address: String,
    version: String,
    started_unix_ms: u64,
    catching_up: bool,
    catalog_state: Option<String>,
    cut_off: bool,
    #[serde(skip)]
    unconfirmed_writers: Vec<String>,
    name_held_by: Option<String>,
    key: Option<String>,
    /// Without those that have left.
    members: usize,
    suspect: Vec<String>,
    failed: Vec<String>,
    /// Always empty. The manual shows the field.
    gossip_only: Vec<String>,
    services: usize,
    instances: usize,
    unavailable: Vec<String>,
    unhealthy: Vec<HealthReport>,
    local_instances: usize,
    local_unhealthy: Vec<String>,
    maintenance: Option<String>,
    proxies: Vec<LocalProxy>,
    silent_proxies: Vec<SilentProxy>,
}

impl AgentSummary {
    async fn fetch(client: &Client) -> Result<Self, CliFailure> {
        let (status, members) = (status_report(client).await?, client.members().await?);
        let with =
            |status| members.iter().filter(|it| it.status == status).map(|it| it.name.clone()).collect();
        let mut checks = client.local_checks().await?.into_values().filter(Check::is_maintenance);
        let mut summary = Self {
            node: status.node,
            cluster: status.cluster,
            address: status.gossip_addr,
            version: status.versions.shoal,
            started_unix_ms: status.started_unix_ms,
            catching_up: status.catching_up,
            catalog_state: status.catalog_state,
            cut_off: status.cut_off,
            unconfirmed_writers: status.unconfirmed_writers,
            name_held_by: status.name_held_by,
            key: status.encryption.primary,
            members: members.iter().filter(|it| it.status != MemberStatus::Left).count(),
            suspect: with(MemberStatus::Suspect),
            failed: with(MemberStatus::Failed),
            services: status.catalog.services,
            instances: status.catalog.instances,
            maintenance: checks.find(|check| check.service_id.is_empty()).map(|check| check.notes),
            ..Self::default()
        };
        let listing = super::support::proxies::fetch(client).await?.unwrap_or_default();
        (summary.proxies, summary.silent_proxies) = (listing.proxies, listing.silent);
        let healths = HealthTable::fetch_exceptions(client).await?;
        summary.unhealthy =
            healths.reports().filter(|it| it.health != ServiceHealth::Healthy).cloned().collect();
        let unavailable = summary.unhealthy.iter().filter(|report| !report.health.is_available());
        summary.unavailable = unavailable.map(|report| report.service.clone()).collect();
        let local =
            routing_rows(client, None, &Query { node: Some(summary.node.clone()), ..Query::default() })
                .await?;
        summary.local_instances = local.len();
        for row in local {
            if row.status != Health::Passing
                && !healths.get(&row.service).is_some_and(HealthReport::has_writer)
            {
                summary.local_unhealthy.push(row.id);
            }
        }
        Ok(summary)
    }

    /// `None` if this host has no proxy, and no other host a silent one.
    fn proxy_line(&self) -> Option<String> {
        if self.proxies.is_empty() && self.silent_proxies.is_empty() {
            return None;
        }
        let running = Vec::from_iter(self.proxies.iter().filter(|proxy| !proxy.silent));
        let open = running.iter().map(|proxy| proxy.open).fold(0, u64::saturating_add);
        let refused = Vec::from_iter(running.iter().flat_map(|proxy| proxy.refusing.keys().cloned()));
        let silent = Vec::from_iter(
            self.silent_proxies.iter().map(|proxy| format!("{} on {}", proxy.listen, proxy.node)),
        );
        Some(format!(
            "{} running on this host, with {open} open connection{}{}{}{}",
            running.len(),
            if open == 1 { "" } else { "s" },
            named("refusing callers", &refused),
            if running.iter().all(|proxy| proxy.problems.is_empty()) {
                ""
            } else {
                "; `shoal doctor` shows a problem"
            },
            named("dead or hung", &silent)
        ))
    }

    fn lines(&self, unix_ms: u64) -> [(&'static str, String); 6] {
        let age = short_age(Duration::from_millis(unix_ms.saturating_sub(self.started_unix_ms)));
        let state = match &self.name_held_by {
            Some(other) => format!("; the agent at {other} has its name"),
            None if self.cut_off => format!("; it {}", CatalogState::CutOff.describe()),
            None if self.catching_up || is_incomplete(self.catalog_state.as_deref()) => {
                format!("; it {}", catching_up(self.catalog_state.as_deref()))
            }
            None => String::new(),
        };
        let members = match self.members - self.suspect.len() - self.failed.len() {
            _ if self.members == 1 => "only this one".to_owned(),
            alive => format!(
                "{alive} alive{}{}",
                named("suspect or restarting", &self.suspect),
                named("failed", &self.failed)
            ),
        };
        let mut services = format!("{}, with {}", self.services, instances(self.instances));
        for health in ServiceHealth::ALL.into_iter().rev() {
            let found = self.unhealthy.iter().filter(|report| report.health == health);
            services +=
                &named(&health.to_string(), &Vec::from_iter(found.map(|report| report.service.clone())));
        }
        services += &named(
            "without a confirmed writer until the missing hosts respond or you run `shoal join --stop-waiting`",
            &self.unconfirmed_writers,
        );
        let maintenance = self.maintenance.as_ref().map(|reason| format!("; in maintenance: {reason}"));
        let local = maintenance.unwrap_or_else(|| named("not passing", &self.local_unhealthy));
        [
            ("node", format!("{} of cluster {}, at {}", self.node, self.cluster, self.address)),
            ("agent", format!("version {}, running for {age}{state}", self.version)),
            (
                "gossip",
                self.key.as_ref().map_or("not encrypted".to_owned(), |id| format!("encrypted with key {id}")),
            ),
            ("members", members),
            ("services", services),
            ("this host", instances(self.local_instances) + &local),
        ]
    }
}

pub(super) async fn status_report(client: &Client) -> Result<StatusReport, Error> {
    Ok(client.get_with_index("/v1/shoal/status").await?.0)
}

pub(super) async fn agent_self(client: &Client) -> Result<AgentSelf, Error> {
    Ok(client.get_with_index("/v1/agent/self").await?.0)
}

pub(super) fn is_incomplete(state: Option<&str>) -> bool {
    state.and_then(CatalogState::from_name).is_some_and(|state| !state.is_confirmed())
}

/// What an agent does that is catching up, to follow "the agent".
fn catching_up(state: Option<&str>) -> String {
    match state.and_then(CatalogState::from_name) {
        Some(state @ (CatalogState::Unreached | CatalogState::Restored)) => {
            format!("{}; `shoal doctor` says why", state.describe())
        }
        Some(state) => state.describe().to_owned(),
        None => "is still catching up with the cluster".to_owned(),
    }
}

/// Warns if the last answer to `client` may have had only a part of the catalog.
pub(super) fn note_if_catching_up(client: &Client, output: &mut Output<'_>) {
    if let Some(state) = client.incomplete_catalog() {
        let state = catching_up(Some(&state));
        output.note(format_args!(
            "warning: services, members and links may be missing, because the agent {state}"
        ));
    }
}

fn instances(count: usize) -> String {
    format!("{count} instance{}", if count == 1 { "" } else { "s" })
}

/// Such as `; 2 failed (a, b)`, or nothing without names.
fn named(what: &str, names: &[String]) -> String {
    match names.len() {
        0 => String::new(),
        count @ ..=NAMED_MAX => format!("; {count} {what} ({})", names.join(", ")),
        count => format!("; {count} {what} ({}, ...)", names[..NAMED_MAX].join(", ")),
    }
}

/// Fails with the reason why the agent is not ready. An agent that has met a member stays ready if it loses it: a probe
/// cannot heal a partition.
async fn expect_ready(client: &Client) -> Result<Exit, CliFailure> {
    let (status, no) =
        (status_report(client).await?, |why: &str| Err(CliFailure::no(format!("not ready: {why}"))));
    if let Some(other) = status.name_held_by {
        return no(&format!("the agent at {other} has this node's name"));
    }
    if status.leaving {
        return no("the agent is leaving the cluster");
    }
    let state = status.catalog_state.as_deref();
    if status.catching_up || is_incomplete(state) {
        no(&format!("the agent {}", catching_up(state)))
    } else {
        Ok(Exit::Done)
    }
}

pub(super) async fn status(args: StatusFlags, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    if args.ready {
        return expect_ready(&args.common.client(output)?).await;
    }
    let summary = AgentSummary::fetch(&args.common.reader(output)?).await?;
    if output.is_json() {
        output.json(&summary)?;
    } else {
        for (label, text) in
            summary.lines(unix_ms()).into_iter().chain(summary.proxy_line().map(|line| ("proxies", line)))
        {
            output.line(format_args!("{label:9}  {}", on_one_line(&text)))?;
        }
    }
    Ok(Exit::Done)
}
