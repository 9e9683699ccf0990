//! `consul diff`: compares both directories as callers see them.

use super::agent::{ConsulAgent, encode};
use super::alias_targets::PLACEHOLDER;
use super::copies::canonical_address;
use super::handover::PrimaryAgent;
use super::original::{Directory, HostListing};
use super::preflight::{self, ACLS_END, SERVERS_END, listed};
use super::same_host::HostMatcher;
use super::stored;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal::client::{Client, Endpoint, Error, Health, Instance};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Services that are read at once.
const READS_AT_ONCE: usize = 8;
/// A difference counts if it is still there after this time, which a copy may take.
const SETTLE: Duration = Duration::from_secs(1);

/// An instance as callers see it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SeenInstance {
    health: Health,
    node: String,
    tags: BTreeSet<String>,
    /// Its node has no agent.
    is_external: bool,
}

/// What a directory lists.
#[derive(Debug, Default)]
struct SeenCatalog {
    /// By service and address.
    instances: BTreeMap<(String, String), SeenInstance>,
    /// The gateways and proxies of the mesh.
    mesh: BTreeSet<String>,
    has_servers: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct DifferenceRow {
    service: String,
    address: String,
    node: String,
    consul: Option<&'static str>,
    shoal: Option<&'static str>,
}

pub(crate) async fn diff(
    consul: &ConsulAgent,
    shoal: &Client,
    primary: Option<PrimaryAgent>,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let node = consul.node().await?;
    let read = async || tokio::try_join!(catalog(consul), catalog(shoal));
    let (mut in_consul, mut in_shoal) = read().await?;
    let (mut rows, mut retagged) = (differences(&in_consul, &in_shoal), other_tags(&in_consul, &in_shoal));
    if !rows.is_empty() || !retagged.is_empty() {
        tokio::time::sleep(SETTLE).await;
        let earlier: BTreeSet<_> = rows.into_iter().map(|row| (row.service, row.address)).collect();
        (in_consul, in_shoal) = read().await?;
        rows = differences(&in_consul, &in_shoal);
        rows.retain(|row| earlier.contains(&(row.service.clone(), row.address.clone())));
        retagged = &retagged & &other_tags(&in_consul, &in_shoal);
    }
    let mut obstacles = preflight::obstacles(consul, &node, shoal).await?;
    obstacles.extend(not_copied(&in_consul, &in_shoal));
    obstacles.extend(
        listed(retagged)
            .map(|all| format!("the tags of {all} differ: register each with only one of the agents")),
    );
    let cells = |row: &DifferenceRow| {
        let [consul, shoal] = [row.consul, row.shoal].map(|health| health.unwrap_or("missing"));
        [&row.service, &row.address, &row.node, consul, shoal].map(str::to_owned).to_vec()
    };
    let same =
        format!("no difference in addresses or health; instances in Consul: {}", in_consul.instances.len());
    output.list(&rows, &["SERVICE", "ADDRESS", "NODE", "CONSUL", "SHOAL"], cells, &same)?;
    obstacles.iter().for_each(|obstacle| output.error(obstacle));
    let mut warnings = Vec::from_iter(stored::unforwarded(consul, &node, shoal).await);
    warnings.extend(preflight::sessions(consul, &node).await);
    let (at_consul, at_shoal) =
        tokio::try_join!(HostListing::read_once(consul), HostListing::read_once(shoal))?;
    let mismatch = HostMatcher::default().mismatch(&at_consul, shoal, &at_shoal.node).await?;
    warnings.extend(mismatch.or_else(|| preflight::left_behind(primary, &at_consul, &at_shoal)));
    warnings.extend(preflight::node_heartbeats(&at_consul));
    warnings.extend(preflight::remote_callers(consul, shoal).await?);
    if node.has_acls {
        warnings.push("Consul leaves out the services and prepared queries that the token may not read: compare with an operator's token".to_owned());
    }
    warnings.extend(node.has_acls.then(|| ACLS_END.to_owned()));
    warnings.extend((!in_shoal.has_servers).then(|| SERVERS_END.to_owned()));
    warnings.iter().for_each(|warning| output.note(format_args!("warning: {warning}")));
    Ok(if rows.is_empty() && obstacles.is_empty() { Exit::Done } else { Exit::No })
}

async fn catalog(agent: &impl Directory) -> Result<SeenCatalog, Error> {
    let (mut services, _): (BTreeMap<String, IgnoredAny>, _) = agent.read("/v1/catalog/services").await?;
    services.remove(PLACEHOLDER);
    // Consul's servers list themselves, and are not copied.
    let mut seen = SeenCatalog { has_servers: services.remove("consul").is_some(), ..SeenCatalog::default() };
    // Without `ranked`, which Consul ignores, Shoal would report a waiting standby as critical.
    let read = async |name: String| {
        agent.read::<Vec<Value>>(&format!("/v1/health/service/{}?ranked", encode(&name))).await
    };
    let mut answers = stream::iter(services.into_keys()).map(read).buffer_unordered(READS_AT_ONCE);
    while let Some((entries, _)) = answers.try_next().await? {
        for entry in &entries {
            let instance = Instance::deserialize(entry).map_err(|e| Error::Protocol {
                request: "GET /v1/health/service".to_owned(),
                problem: e.to_string(),
            })?;
            if entry["Service"]["Kind"].as_str().is_some_and(|kind| !kind.is_empty()) {
                seen.mesh.insert(instance.service.name);
                continue;
            }
            let endpoint = Endpoint::join(&canonical_address(instance.address()), instance.service.port);
            let key = (instance.service.name.to_lowercase(), endpoint);
            let found = SeenInstance {
                // A copy shows a maintenance as a critical check.
                health: if instance.health().is_usable() { instance.health() } else { Health::Critical },
                is_external: instance.checks.iter().all(|check| check.id != "serfHealth"),
                node: instance.node.name,
                tags: instance.service.tags.into_iter().collect(),
            };
            seen.instances
                .entry(key)
                .and_modify(|known| *known = found.clone().min(known.clone()))
                .or_insert(found);
        }
    }
    Ok(seen)
}

fn differences(consul: &SeenCatalog, shoal: &SeenCatalog) -> Vec<DifferenceRow> {
    let all: BTreeMap<_, _> = shoal.instances.iter().chain(&consul.instances).collect();
    let rows = all.into_iter().map(|(key, instance)| DifferenceRow {
        service: key.0.clone(),
        address: key.1.clone(),
        node: instance.node.clone(),
        consul: consul.instances.get(key).map(|it| it.health.as_str()),
        shoal: shoal.instances.get(key).map(|it| it.health.as_str()),
    });
    rows.filter(|row| row.consul != row.shoal).collect()
}

/// The instances that both directories have, but with different tags.
fn other_tags(consul: &SeenCatalog, shoal: &SeenCatalog) -> BTreeSet<String> {
    let all = consul.instances.iter();
    let differing =
        all.filter(|(key, it)| shoal.instances.get(key).is_some_and(|other| other.tags != it.tags));
    differing.map(|((service, address), _)| format!("{service} at {address}")).collect()
}

/// Findings about what `shoal consul` will never copy.
fn not_copied(consul: &SeenCatalog, shoal: &SeenCatalog) -> impl Iterator<Item = String> {
    let external =
        consul.instances.iter().filter(|(key, it)| it.is_external && !shoal.instances.contains_key(key));
    let external =
        listed(external.map(|((service, _), it)| format!("{service} on {}", it.node))).map(|all| {
            format!(
                "no host copies the external services {all}, because their nodes have no agent: register \
            each with a Shoal agent, and give the service's address"
            )
        });
    let mesh = listed(&consul.mesh).map(|all| {
        format!("Shoal has no service mesh: keep Consul's agents on the hosts that run or call the gateways and proxies {all}")
    });
    external.into_iter().chain(mesh)
}
