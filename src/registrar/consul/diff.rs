//! `consul diff`: compares both directories as callers see them.

use super::agent::{ConsulAgent, encode};
use super::original::Directory;
use crate::client::{Client, Endpoint, Error, Health, Instance};
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Services that are read at once.
const READS_AT_ONCE: usize = 8;
/// A difference counts if it is still there after this time, which a copy may take.
const SETTLE: Duration = Duration::from_secs(1);

/// The health and the node of each instance, by service and address.
type HealthTable = BTreeMap<(String, String), (Health, String)>;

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
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    consul.node().await?;
    let compare = async || {
        let (in_consul, in_shoal) = tokio::try_join!(instances(consul), instances(shoal))?;
        Ok::<_, Error>((differences(&in_consul, &in_shoal), in_consul.len()))
    };
    let (mut rows, mut count) = compare().await?;
    if !rows.is_empty() {
        tokio::time::sleep(SETTLE).await;
        let earlier: BTreeSet<_> = rows.into_iter().map(|row| (row.service, row.address)).collect();
        (rows, count) = compare().await?;
        rows.retain(|row| earlier.contains(&(row.service.clone(), row.address.clone())));
    }
    let cells = |row: &DifferenceRow| {
        let [consul, shoal] = [row.consul, row.shoal].map(|health| health.unwrap_or("missing"));
        [&row.service, &row.address, &row.node, consul, shoal].map(str::to_owned).to_vec()
    };
    let same = format!("no difference; instances in Consul: {count}");
    output.list(&rows, &["SERVICE", "ADDRESS", "NODE", "CONSUL", "SHOAL"], cells, &same)?;
    Ok(if rows.is_empty() { Exit::Done } else { Exit::No })
}

async fn instances(agent: &impl Directory) -> Result<HealthTable, Error> {
    let (services, _): (BTreeMap<String, IgnoredAny>, _) = agent.read("/v1/catalog/services").await?;
    // Consul's servers list themselves, and are not copied.
    let names = services.into_keys().filter(|name| name != "consul");
    let read =
        async |name: String| agent.read::<Vec<Value>>(&format!("/v1/health/service/{}", encode(&name))).await;
    let mut answers = stream::iter(names).map(read).buffer_unordered(READS_AT_ONCE);
    let mut table = HealthTable::new();
    while let Some((entries, _)) = answers.try_next().await? {
        for entry in
            entries.iter().filter(|entry| entry["Service"]["Kind"].as_str().is_none_or(str::is_empty))
        {
            let instance = Instance::deserialize(entry).map_err(|e| Error::Protocol {
                request: "GET /v1/health/service".to_owned(),
                problem: e.to_string(),
            })?;
            // A copy shows a maintenance as a critical check.
            let health = if instance.health().is_usable() { instance.health() } else { Health::Critical };
            let key = (instance.service.name.to_lowercase(), Endpoint::from(&instance).to_string());
            let found = (health, instance.node.name);
            table.entry(key).and_modify(|known| *known = found.clone().min(known.clone())).or_insert(found);
        }
    }
    Ok(table)
}

fn differences(consul: &HealthTable, shoal: &HealthTable) -> Vec<DifferenceRow> {
    let all: BTreeMap<_, _> = shoal.iter().chain(consul).collect();
    let rows = all.into_iter().map(|(key, (_, node))| DifferenceRow {
        service: key.0.clone(),
        address: key.1.clone(),
        node: node.clone(),
        consul: consul.get(key).map(|(health, _)| health.as_str()),
        shoal: shoal.get(key).map(|(health, _)| health.as_str()),
    });
    rows.filter(|row| row.consul != row.shoal).collect()
}
