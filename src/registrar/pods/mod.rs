//! Registers the pods of this Kubernetes node with its agent.
//!
//! Each node speaks for its own pods, so two clusters of Kubernetes cannot remove each other's entries, and the instances of
//! a node fail with it. [`server`] reads from the API server, [`objects`] has the fields that are read, and [`plan`] derives the
//! instances. Only an answer of the API server deregisters something: while it is away, pods go on running.

mod objects;
mod plan;
mod server;

pub(crate) use plan::{PodRoute, PodRules};
pub(crate) use server::KubernetesApi;

use crate::client::Client;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::{Outage, Registrar, RegistrarPlan, ticks};
use objects::{KubeService, Pod};
use plan::PlannedPort;
use serde::Serialize;
use server::Followed;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;

const SERVICES_PATH: &str = "/api/v1/services?";
/// How often refused registrations are tried again.
const RETRY_REFUSED_INTERVAL: Duration = Duration::from_secs(60);

fn pods_path(rules: &PodRules) -> String {
    format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}&", rules.node)
}

pub(crate) async fn keep(
    server: &KubernetesApi,
    rules: &PodRules,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<Infallible, CliFailure> {
    let (all_pods, mut pods) = watch::channel(Followed::<Pod>::default());
    let (all_services, mut services) = watch::channel(Followed::<KubeService>::default());
    let path = pods_path(rules);
    let watching = async {
        tokio::join!(server.follow(&path, &all_pods), server.follow(SERVICES_PATH, &all_services)).0
    };
    let registering = async {
        let (mut registrar, mut outage) =
            (Registrar::new(client, rules.mark()), Outage::new("the API server"));
        let (mut retries, mut is_first) = (ticks(RETRY_REFUSED_INTERVAL), true);
        loop {
            let plan = {
                let (pods, services) = (pods.borrow_and_update(), services.borrow_and_update());
                match pods.problem.as_ref().or(services.problem.as_ref()) {
                    Some(problem) => drop(
                        outage.begin(format_args!("{problem}; the registrations remain, retrying"), output),
                    ),
                    None => outage.end(output),
                }
                pods.objects.as_ref().zip(services.objects.as_ref()).map(|(pods, services)| {
                    if std::mem::take(&mut is_first) && pods.is_empty() {
                        output.note(no_pods(rules));
                    }
                    wanted(rules.plan(pods, services))
                })
            };
            if let Some(plan) = &plan {
                registrar.update(plan, output).await?;
            }
            tokio::select! {
                _ = pods.changed() => {}
                _ = services.changed() => {}
                _ = retries.tick() => registrar.registrations.retry_refused(),
                () = registrar.due(), if plan.is_some() => {}
            }
        }
    };
    tokio::select! {
        never = watching => Ok(never),
        ended = registering => ended,
    }
}

fn wanted(ports: Vec<PlannedPort>) -> RegistrarPlan {
    let mut plan = RegistrarPlan::default();
    for PlannedPort { pod, result } in ports {
        match result {
            Ok(instance) => drop(plan.wanted.insert(instance.id.clone(), instance)),
            Err(why) if why.is_mistake => drop(plan.left_out.insert(pod, why.text)),
            Err(_) => {}
        }
    }
    plan
}

fn no_pods(rules: &PodRules) -> String {
    format!(
        "no pod runs on a node {:?}; if `kubectl get nodes` shows another name, pass --node-name",
        rules.node
    )
}

/// A row of `--dry-run`.
#[derive(Debug, Serialize)]
struct PodRow {
    pod: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<String>,
}

pub(crate) async fn dry_run(
    server: &KubernetesApi,
    rules: &PodRules,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let path = pods_path(rules);
    let ((pods, _), (services, _)) = tokio::try_join!(server.list(&path), server.list(SERVICES_PATH))
        .map_err(|e| CliFailure::no(e.text))?;
    let rows = rules.plan(&pods, &services).into_iter().map(|PlannedPort { pod, result }| PodRow {
        pod,
        service: result.as_ref().ok().map(|it| it.service().to_owned()),
        id: result.as_ref().ok().map(|it| it.id.clone()),
        address: result.as_ref().ok().map(|it| it.endpoint()),
        left_out: result.err().map(|why| why.text),
    });
    let cells = |row: &PodRow| {
        let rest =
            [&row.service, &row.id, &row.address, &row.left_out].map(|cell| cell.clone().unwrap_or_default());
        [row.pod.clone()].into_iter().chain(rest).collect()
    };
    output.list(
        &rows.collect::<Vec<_>>(),
        &["POD", "SERVICE", "ID", "ADDRESS", "LEFT OUT BECAUSE"],
        cells,
        &no_pods(rules),
    )?;
    Ok(Exit::Done)
}
