//! `pods`: registers the pods of this Kubernetes node with its agent.
//!
//! Each node speaks for its own pods, so two clusters of Kubernetes cannot remove each other's entries, and the instances of
//! a node fail with it. [`server`] reads from the API server, [`objects`] has the fields that are read, and [`plan`] derives the
//! instances. Only an answer of the API server deregisters something: while it is away, pods go on running.

mod objects;
mod plan;
mod server;

use super::Exit;
use super::args::Common;
use super::failure::CliFailure;
use super::output::Output;
use super::registrar::{Outage, Registrar, RegistrarPlan, server_url, ticks, until_signal};
use crate::client::Client;
use crate::outbound::{ServerUrl, TlsFiles};
use objects::{KubeService, Pod};
use plan::{PlannedPort, PodRoute, PodRules};
use serde::Serialize;
use server::{Followed, KubernetesApi};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;

/// Where Kubernetes puts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const SERVICES_PATH: &str = "/api/v1/services?";
/// How often refused registrations are tried again.
const RETRY_REFUSED_INTERVAL: Duration = Duration::from_secs(60);

/// Flags of `shoal pods`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A pod is registered if a Kubernetes Service selects it, or if it has an annotation such\n\
    as shoal.name. Lookups return it while it is ready and not terminating. For all annotations, see\n\
    docs/containers.md.\n\n\
    Inside a pod, this command uses the pod's own API server address and credentials. Registrations\n\
    remain in place while this command or the API server is down. SIGHUP forces a full resync.\n\n\
    With --dry-run --format json, each row has pod, and either service, id and address, or left_out.\n\n\
    Examples:\n  shoal pods --server https://10.0.0.1:6443 --ca-file ca.crt --token-file token --dry-run\n  \
    shoal pods --namespace shop --reach host-port,node-port"
)]
pub struct Pods {
    /// Name of this node in Kubernetes [default: the agent's node name, in lower case]
    #[arg(long, value_name = "NAME", env = "NODE_NAME", hide_env_values = true)]
    node_name: Option<String>,

    /// URL of the API server [default: the in-cluster address, when running in a pod]
    #[arg(long, value_name = "URL", value_parser = server_url)]
    server: Option<ServerUrl>,

    /// File containing a token for the API server
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,

    /// CA certificate for verifying the API server
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,

    /// Client certificate to present to the API server
    #[arg(long, value_name = "FILE")]
    cert_file: Option<PathBuf>,

    /// Private key for the client certificate
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,

    /// Register only pods in this namespace; repeatable [default: all]
    #[arg(long = "namespace", value_name = "NAME")]
    namespaces: Vec<String>,

    /// Register only services that are named in an annotation
    #[arg(long)]
    explicit: bool,

    /// How clients reach a pod, in order of preference; the first that applies is used
    #[arg(
        long,
        value_enum,
        value_name = "WAYS",
        value_delimiter = ',',
        default_value = "host-port,node-port,pod"
    )]
    reach: Vec<PodRoute>,

    /// Address to register for host ports and node ports [default: the address of the agent's node]
    #[arg(long)]
    address: Option<String>,

    /// Tag for all instances; repeatable
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,

    /// Print what would be registered and what would be skipped, then exit
    #[arg(long, conflicts_with = "deregister")]
    dry_run: bool,

    /// Deregister all pods on this node and exit
    #[arg(long)]
    deregister: bool,

    #[command(flatten)]
    common: Common,
}

impl Pods {
    fn api_server(&self) -> Result<KubernetesApi, CliFailure> {
        let of_pod = |file: &str| self.server.is_none().then(|| Path::new(SERVICE_ACCOUNT).join(file));
        let url = self.server.clone().or_else(|| {
            let [host, port] =
                ["HOST", "PORT"].map(|name| std::env::var(format!("KUBERNETES_SERVICE_{name}")).ok());
            ServerUrl::parse(&format!(
                "https://{}",
                crate::client::Endpoint::join(&host?, port?.parse().ok()?)
            ))
        });
        let url = url.ok_or_else(|| {
            CliFailure::usage(
                "this is no pod (KUBERNETES_SERVICE_HOST is not set): expected --server https://HOST:PORT",
            )
        })?;
        let files = TlsFiles {
            ca: self.ca_file.clone().or_else(|| of_pod("ca.crt")),
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            server_name: None,
        };
        let token_file = self.token_file.clone().or_else(|| of_pod("token"));
        Ok(KubernetesApi { url, tls: files.load().map_err(CliFailure::usage)?, token_file })
    }
}

pub(super) async fn pods(args: Pods, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    let node = match &args.node_name {
        Some(name) => name.clone(),
        None => client.agent_self().await?["Config"]["NodeName"].as_str().unwrap_or_default().to_lowercase(),
    };
    if node.is_empty()
        || !node.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.".contains(&b))
    {
        return Err(CliFailure::usage(format!(
            "--node-name {node:?}: expected a name that `kubectl get nodes` shows"
        )));
    }
    let rules = PodRules {
        node,
        namespaces: args.namespaces.clone(),
        explicit: args.explicit,
        routes: args.reach.clone(),
        address: args.address.clone().unwrap_or_default(),
        tags: args.tags.clone(),
    };
    if args.deregister {
        return Registrar::new(&client, rules.mark()).clear(output).await.map(|()| Exit::Done);
    }
    if args.dry_run {
        return dry_run(&args.api_server()?, &rules, output).await;
    }
    until_signal(async || keep(&args.api_server()?, &rules, &client, output).await).await
}

fn pods_path(rules: &PodRules) -> String {
    format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}&", rules.node)
}

async fn keep(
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

async fn dry_run(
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
