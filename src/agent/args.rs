//! The command line flags of `shoal agent` with their help texts.
//!
//! All values are kept as text. [`config`](super::config) parses them, so that errors look the same for
//! flags, environment and files.

use std::path::PathBuf;

/// Flags of `shoal agent` and `shoal config check`. Every setting can also be an environment variable
/// `SHOAL_<KEY>`. Flags override environment variables, which override files.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct AgentArgs {
    /// Configuration file (TOML, or service definitions in JSON or HCL); repeatable, later files override earlier ones [env: SHOAL_CONFIG=]
    #[arg(long = "config", value_name = "FILE")]
    pub config_files: Vec<PathBuf>,

    /// Directory of *.toml, *.json and *.hcl files, read in name order after --config
    /// [env: SHOAL_CONFIG_DIR=]
    #[arg(long = "config-dir", value_name = "DIR")]
    pub config_dirs: Vec<PathBuf>,

    /// Name of this node, unique in the cluster [default: the host name] [env: SHOAL_NODE=]
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,

    /// Name of the cluster [default: shoal] [env: SHOAL_CLUSTER=]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,

    /// Address to listen on for gossip (UDP): an IP address, an interface, a network, or `private`
    /// [default: 127.0.0.1:7946] [env: SHOAL_BIND=]
    #[arg(long, value_name = "ADDR[:PORT]")]
    pub bind: Option<String>,

    /// Address that other agents send gossip to [default: the --bind address] [env: SHOAL_ADVERTISE=]
    #[arg(long, value_name = "ADDR[:PORT]")]
    pub advertise: Option<String>,

    /// IP address or DNS name of an agent in the cluster to join, or 'exec=PROGRAM ARGS' for a program that prints such
    /// addresses; repeatable [env: SHOAL_JOIN=]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub join: Vec<String>,

    /// Unix socket for the API [default: /run/shoal/agent.sock, or a per-user path] [env: SHOAL_SOCKET=]
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,

    /// Also serve the API on this loopback TCP address [default: off] [env: SHOAL_HTTP=]
    #[arg(long, value_name = "ADDR:PORT")]
    pub http: Option<String>,

    /// Allow an --http address that other hosts can reach; requires --http-token-file [env: SHOAL_HTTP_ALLOW_REMOTE=]
    #[arg(long)]
    pub http_allow_remote: bool,

    /// File containing the token that TCP clients must send [env: SHOAL_HTTP_TOKEN_FILE=]
    #[arg(long, value_name = "FILE")]
    pub http_token_file: Option<PathBuf>,

    /// Also serve gRPC clients and Envoy (xDS) on this loopback TCP address [default: off] [env: SHOAL_XDS=]
    #[arg(long, value_name = "ADDR:PORT")]
    pub xds: Option<String>,

    /// Serve DNS on this address, over UDP and TCP [default: off] [env: SHOAL_DNS=]
    #[arg(long, value_name = "ADDR:PORT")]
    pub dns: Option<String>,

    /// DNS domain to serve [default: consul] [env: SHOAL_DNS_DOMAIN=]
    #[arg(long, value_name = "DOMAIN")]
    pub dns_domain: Option<String>,

    /// Directory for the agent's state [default: the system or user state directory] [env: SHOAL_DATA_DIR=]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// Keep state in memory only, so it is lost on restart [env: SHOAL_NO_PERSIST=]
    #[arg(long)]
    pub no_persist: bool,

    /// Timing profile: lan, fast, wan or local [default: lan] [env: SHOAL_PROFILE=]
    #[arg(long, value_name = "PROFILE")]
    pub profile: Option<String>,

    /// File containing the cluster's keys (base64, one per line, primary key first); see `shoal keygen`
    /// [env: SHOAL_KEY_FILE=]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,

    /// Allow unencrypted gossip with other hosts, and with other users of this host [env: SHOAL_ALLOW_PLAINTEXT=]
    #[arg(long)]
    pub allow_plaintext: bool,

    /// Allow API clients to register script checks, which run commands as the agent's user
    /// [env: SHOAL_ENABLE_SCRIPT_CHECKS=]
    #[arg(long)]
    pub enable_script_checks: bool,

    /// Allow script checks that are defined in configuration files [env: SHOAL_ENABLE_LOCAL_SCRIPT_CHECKS=]
    #[arg(long)]
    pub enable_local_script_checks: bool,

    /// Allow --enable-script-checks even if every user on this host can access the API
    /// [env: SHOAL_ALLOW_SCRIPTS_BY_ALL_USERS=]
    #[arg(long)]
    pub allow_scripts_by_all_users: bool,

    /// Tag for this node; repeatable [env: SHOAL_TAG=]
    #[arg(long = "tag", value_name = "K=V")]
    pub tags: Vec<String>,

    /// Log level: off, error, warn, info, debug or trace, optionally per module, as in info,shoal::agent=debug [default: info] [env: SHOAL_LOG_LEVEL=]
    #[arg(long, value_name = "LEVEL")]
    pub log_level: Option<String>,

    /// Log format: text or json [default: text] [env: SHOAL_LOG_FORMAT=]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,

    /// Environment variables whose names begin with `SHOAL_`. The program sets them with
    /// [`Self::with_environment`], so that the environment does not affect an agent inside another program.
    #[arg(skip)]
    pub environment: Vec<(String, String)>,

    /// Ignores the settings of files that would reach outside a sandbox.
    #[arg(skip)]
    pub is_sandboxed: bool,
}

impl AgentArgs {
    /// Adds the environment variables of this process.
    pub fn with_environment(mut self) -> Self {
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        self.environment = variables.filter(|(name, _)| name.starts_with("SHOAL")).collect();
        self
    }
}
