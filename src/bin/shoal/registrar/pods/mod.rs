//! Registers the pods of this Kubernetes node with its agent.
//!
//! Each node speaks for its own pods, so two clusters of Kubernetes cannot remove each other's entries, and the instances of
//! a node fail with it. Only a response of the API server deregisters something: while it is away, pods go on running.
//!
//! [`server`] makes requests, [`reflector`] follows the [`objects`] with them, and [`inventory`] holds those. [`plan`] derives
//! the instances from each [`offer`] and its [`annotations`], and [`sync`] registers them.

mod annotations;
mod inventory;
mod objects;
mod offer;
mod plan;
mod reflector;
mod server;
mod sync;

pub(crate) use plan::{PodRoute, PodRules};
pub(crate) use server::KubernetesApi;
pub(crate) use sync::keep;

use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use inventory::{Inventory, ObjectChange};
use serde::Serialize;
use server::{ApiServerError, ObjectScope};
use std::collections::BTreeSet;

/// One for each namespace of the rules, so that a Role in each is enough.
fn scopes(rules: &PodRules, node: Option<&String>) -> Vec<ObjectScope> {
    let named = rules.namespaces.iter().cloned().map(Some);
    let namespaces = named.chain(rules.namespaces.is_empty().then_some(None));
    namespaces.map(|namespace| ObjectScope { namespace, node: node.cloned() }).collect()
}

fn no_pods(rules: &PodRules) -> String {
    let of = if rules.namespaces.is_empty() { "" } else { " of these namespaces" };
    let or = if of.is_empty() { "" } else { "check --namespace, or " };
    format!(
        "no pod{of} runs on a node {:?}; {or}if `kubectl get nodes` shows another name, pass --node-name",
        rules.node
    )
}

/// A row of `--dry-run`.
#[derive(Debug, Default, Serialize)]
struct PodRow<'a> {
    pod: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<&'a str>,
}

async fn read_inventory(server: &KubernetesApi, rules: &PodRules) -> Result<Inventory, ApiServerError> {
    let mut inventory = Inventory::default();
    for scope in scopes(rules, None) {
        let (services, _) = server.list(&scope).await?;
        inventory.change_services(ObjectChange::Listed(scope.namespace, services), &BTreeSet::new());
    }
    for scope in scopes(rules, Some(&rules.node)) {
        let (pods, _) = server.list(&scope).await?;
        inventory.change_pods(ObjectChange::Listed(scope.namespace, pods));
    }
    Ok(inventory)
}

pub(crate) async fn dry_run(
    server: &KubernetesApi,
    rules: &PodRules,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let plan = rules.plan(&read_inventory(server, rules).await.map_err(|e| CliFailure::no(e.text))?);
    let mut rows = Vec::new();
    for planned in &plan.pods {
        let pod = planned.name.as_str();
        rows.extend(planned.instances.iter().map(|it| PodRow {
            pod,
            service: Some(it.service()),
            id: Some(&it.id),
            address: Some(it.endpoint()),
            left_out: None,
        }));
        rows.extend(planned.left_out.iter().map(|why| PodRow {
            pod,
            left_out: Some(why),
            ..PodRow::default()
        }));
    }
    let cells = |row: &PodRow<'_>| {
        let all = [Some(row.pod), row.service, row.id, row.address.as_deref(), row.left_out];
        all.into_iter().map(|cell| cell.unwrap_or_default().to_owned()).collect()
    };
    output.list(&rows, &["POD", "SERVICE", "ID", "ADDRESS", "LEFT OUT BECAUSE"], cells, &no_pods(rules))?;
    let warnings: BTreeSet<&String> = plan.pods.iter().flat_map(|pod| &pod.warnings).collect();
    warnings.into_iter().for_each(|warning| output.error(warning));
    Ok(Exit::Done)
}
