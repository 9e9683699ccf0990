//! The flags of `shoal pods`; see [`crate::registrar::pods`].
//!
//! The command locks `agent.pods-NODE.lock`, next to the agent's socket. The kernel releases the lock when the process
//! exits, so a leftover file is harmless. Locking is skipped if the file cannot be created, or if the agent is reached
//! over TCP.

use super::support::args::Common;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::instance::validate_flags;
use crate::registrar::pods::{KubernetesApi, PodRoute, PodRules, dry_run, keep};
use crate::registrar::{Registrar, server_url, until_signal};
use shoal::client::{Address, Client};
use shoal::host::outbound::{ServerUrl, TlsFiles};
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Where Kubernetes puts the credentials of a pod.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// How often a waiting command tries the lock of another one.
const LOCK_POLL: std::time::Duration = std::time::Duration::from_millis(100);

/// Flags of `shoal pods`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A pod is registered if a Kubernetes Service selects it, or if it has an annotation such\n\
    as shoal.name. Lookups return it while it is ready and not terminating. For all annotations, see\n\
    docs/reference/pods.md.\n\n\
    Inside a pod, this command uses the in-cluster API server address and the pod's service account.\n\
    Registrations remain in place while this command or the API server is down. SIGHUP forces a full\n\
    resync.\n\n\
    With --dry-run --format json, each row has pod, and either service, id and address, or left_out.\n\n\
    Examples:\n  shoal pods --server https://10.0.0.1:6443 --ca-file ca.crt --token-file token --dry-run\n  \
    shoal pods --namespace shop --reach host-port,node-port"
)]
pub(crate) struct Pods {
    /// Name of this node in Kubernetes [default: the agent's node name, in lower case]
    #[arg(long, value_name = "NAME", env = "NODE_NAME", hide_env_values = true)]
    node_name: Option<String>,

    /// URL of the API server [default: the in-cluster address, when running in a pod]
    #[arg(long, value_name = "URL", value_parser = GivenServer::parse)]
    server: Option<GivenServer>,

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

/// The value of `--server`.
#[derive(Debug, Clone)]
struct GivenServer {
    url: ServerUrl,
    path: String,
    has_scheme: bool,
}

impl GivenServer {
    fn parse(text: &str) -> Result<Self, String> {
        let host_at = text.find("://").map(|at| at + "://".len());
        let path_at =
            host_at.filter(|_| !text.starts_with("unix:")).and_then(|at| Some(at + text[at..].find('/')?));
        let (url, path) = text.split_at(path_at.unwrap_or(text.len()));
        if !path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte)) {
            return Err("expected a URL without a query".to_owned());
        }
        Ok(Self {
            url: server_url(url)?,
            path: path.trim_end_matches('/').to_owned(),
            has_scheme: host_at.is_some(),
        })
    }

    /// The API server of the pod in which this command runs.
    fn of_pod() -> Option<Self> {
        let [host, port] =
            ["HOST", "PORT"].map(|name| std::env::var(format!("KUBERNETES_SERVICE_{name}")).ok());
        Self::parse(&format!("https://{}", shoal::client::Endpoint::join(&host?, port?.parse().ok()?))).ok()
    }
}

impl Pods {
    /// The namespaces that can exist. If none can, the empty set would mean all of them.
    fn namespaces(&self, output: &mut Output<'_>) -> Result<BTreeSet<String>, CliFailure> {
        let is_valid = |name: &String| {
            !name.is_empty()
                && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
        };
        let (valid, invalid): (BTreeSet<_>, BTreeSet<_>) =
            self.namespaces.iter().cloned().partition(is_valid);
        for name in invalid {
            let mistake = format!(
                "--namespace {name:?}: expected one name that `kubectl get namespaces` shows; repeat the flag for more"
            );
            if valid.is_empty() && !self.deregister {
                return Err(CliFailure::usage(mistake));
            }
            output.note(mistake);
        }
        Ok(valid)
    }

    fn api_server(&self) -> Result<KubernetesApi, CliFailure> {
        let no_pod =
            "this is no pod (KUBERNETES_SERVICE_HOST is not set): expected --server https://HOST:PORT";
        let GivenServer { mut url, path, has_scheme } =
            self.server.clone().or_else(GivenServer::of_pod).ok_or_else(|| CliFailure::usage(no_pod))?;
        let has_credentials = self.token_file.is_some() || self.ca_file.is_some() || self.cert_file.is_some();
        let mut is_https = false;
        if let ServerUrl::Tcp { host, is_tls, .. } = &mut url {
            // `kubectl proxy` speaks plain HTTP, and an API server on loopback would need a CA.
            let is_proxy = ["localhost", "127.0.0.1", "[::1]"].contains(&host.as_str())
                && self.ca_file.is_none()
                && self.cert_file.is_none();
            *is_tls |= has_credentials && !has_scheme && !is_proxy;
            is_https = *is_tls;
        }
        let account = Path::new(SERVICE_ACCOUNT);
        let uses_account =
            self.server.is_none() || (is_https && !has_credentials && account.join("token").exists());
        let of_pod = |file: &str| uses_account.then(|| account.join(file));
        let tls = TlsFiles {
            ca: self.ca_file.clone().or_else(|| of_pod("ca.crt")),
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            server_name: None,
        };
        tls.load().map_err(CliFailure::usage)?;
        Ok(KubernetesApi {
            url,
            prefix: path,
            tls,
            token_file: self.token_file.clone().or_else(|| of_pod("token")),
        })
    }
}

/// Waits until no other `shoal pods` uses this agent, because each would deregister the instances of the other.
///
/// The lock is a file next to the agent's socket. Where that cannot be made, the command runs without it.
async fn lock_node(client: &Client, node: &str, output: &mut Output<'_>) -> Option<File> {
    let Address::Unix(socket) = client.address() else { return None };
    let path = socket.with_extension(format!("pods-{node}.lock"));
    let mut options = File::options();
    options.write(true).create(true).mode(0o600).custom_flags(nix::libc::O_NOFOLLOW | nix::libc::O_NONBLOCK);
    let file = options.open(&path).ok()?;
    let is_taken = |file: &File| matches!(file.try_lock(), Err(TryLockError::WouldBlock));
    if is_taken(&file) {
        output.error(format_args!(
            "waiting until another `shoal pods` releases {}: expected one for each node, with a --namespace for each \
             namespace",
            path.display()
        ));
        while is_taken(&file) {
            tokio::time::sleep(LOCK_POLL).await;
        }
    }
    Some(file)
}

pub(super) async fn pods(args: Pods, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    match validate_flags(args.address.as_deref(), &args.tags) {
        Err(mistake) if args.dry_run || args.deregister => output.note(mistake),
        checked => checked.map_err(CliFailure::usage)?,
    }
    let node = match &args.node_name {
        Some(name) => name.clone(),
        None => super::status::agent_self(&client).await?.config.node_name.to_lowercase(),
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
        namespaces: args.namespaces(output)?,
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
    let _lock = lock_node(&client, &rules.node, output).await;
    until_signal(async || keep(&args.api_server()?, &rules, &client, output).await).await
}
