//! The flags of `shoal pods`; see [`crate::registrar::pods`].

use super::args::Common;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::outbound::{ServerUrl, TlsFiles};
use crate::registrar::pods::{KubernetesApi, PodRoute, PodRules, dry_run, keep};
use crate::registrar::{Registrar, server_url, until_signal};
use std::path::{Path, PathBuf};

/// Where Kubernetes puts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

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
