//! The flags of `shoal consul`; see [`crate::registrar::consul`].

use super::support::args::Common;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::consul_config::{ApiAccess, ConsulHost, ConsulSettings, ListenerOptions, PortSwap, translate};
use crate::registrar::consul::{ConsulAgent, CopyDirections, PrimaryAgent, deregister, diff, keep};
use crate::registrar::settings::is_on;
use crate::registrar::{server_url, until_signal};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use shoal::client::Client;
use shoal::host::outbound::{ServerUrl, TlsFiles};
use shoal::host::subnet::Subnet;
use std::path::{Path, PathBuf};

/// Flags of `shoal consul`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Copies this host's instances between the two agents. Each copy has the ID consul:ID or\n\
    shoal:ID, and mirrors the checks of the original. An instance that is registered with both agents is\n\
    not copied. Re-registering an instance with the primary agent (see --primary) removes it from the\n\
    other agent. If this command exits, the copies turn critical after a minute, and are removed ten\n\
    minutes later. To migrate, see docs/consul/migrating.md.\n\n\
    Consul's own environment variables are honoured, including CONSUL_HTTP_TOKEN and CONSUL_HTTP_SSL.\n\n\
    Examples:\n  shoal consul\n  shoal consul --from --consul 127.0.0.1:8510\n  shoal consul diff"
)]
pub(crate) struct ConsulCommand {
    #[command(subcommand)]
    task: Option<ConsulTask>,

    /// Only copy from Consul to Shoal
    #[arg(long, conflicts_with = "to")]
    from: bool,

    /// Only copy from Shoal to Consul
    #[arg(long)]
    to: bool,

    /// Deregister the copies on this host and exit
    #[arg(long)]
    deregister: bool,

    #[command(flatten)]
    agents: BothAgents,
}

#[derive(Debug, clap::Subcommand)]
enum ConsulTask {
    /// List what would change for callers that move from Consul to Shoal
    #[command(
        after_help = "Compares all instances in the cluster by service, address and port. Other findings, such as\n\
        prepared queries or data hidden by ACLs, are printed to standard error with suggested fixes.\n\
        JSON fields: service, address, node, consul, shoal (the health in each system, or null).\n\
        Exit status 1: differences were found, or some of Consul's data is hidden. Warnings do not affect\n\
        the exit status."
    )]
    Diff(Box<BothAgents>),

    /// Translate a Consul agent's configuration into a Shoal configuration
    #[command(
        after_help = "Settings with no Shoal equivalent are listed in comments, and also cause a warning if\n\
        they restrict access. Encryption keys and tokens are never printed. Run the command on the Consul\n\
        agent's host, because it evaluates address templates. Flags of `consul agent` are not read, so put\n\
        their settings into an extra file.\n\n\
        Example:\n  shoal consul config /etc/consul.d > /etc/shoal/from-consul.toml"
    )]
    Config {
        /// Consul's HCL or JSON files, or configuration directories, in the order that Consul reads them
        #[arg(value_name = "FILE", required = true)]
        paths: Vec<PathBuf>,

        /// Omit the API and DNS listeners, so that Shoal can run alongside Consul
        #[arg(long)]
        no_listeners: bool,

        /// Keep the HTTP API open to this network without a token, such as 172.26.64.0/20 (repeatable)
        #[arg(long, value_name = "NETWORK", value_delimiter = ',', value_parser = network)]
        trust: Vec<Subnet>,

        /// Who may use the API over TCP; required if Consul has ACLs or restricts its callers in another way
        #[arg(long, value_name = "WHO", value_parser = api_access(), conflicts_with = "trust")]
        access: Option<ApiAccess>,
    },

    /// Move this host's Consul agent to new ports, so that Shoal can take the old ports
    #[command(
        after_help = "Writes zz-ports.hcl into Consul's configuration directory, and points `shoal consul` at\n\
        the new port. Disabled ports stay disabled. Nothing is restarted: see step 3 of docs/consul/migrating.md.\n\n\
        Example:\n  shoal consul swap-ports /etc/consul.d"
    )]
    SwapPorts {
        /// Consul's files and directories, as for `shoal consul config`. The last one must be a directory
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,

        /// Environment file that configures `shoal consul`
        #[arg(long, value_name = "FILE", default_value = "/etc/default/shoal-consul")]
        env_file: PathBuf,

        /// Restore Consul's original ports
        #[arg(long)]
        undo: bool,
    },
}

#[derive(Debug, clap::Args)]
struct BothAgents {
    /// This host's Consul agent: HOST:PORT, https://HOST:PORT or unix:///PATH
    #[allow(rustdoc::bare_urls, reason = "a help text")]
    #[arg(long, value_name = "URL", env = "CONSUL_HTTP_ADDR", hide_env_values = true, default_value = "127.0.0.1:8500", value_parser = server_url)]
    consul: ServerUrl,

    /// File containing the Consul ACL token
    #[arg(long, value_name = "FILE", env = "CONSUL_HTTP_TOKEN_FILE", hide_env_values = true)]
    token_file: Option<PathBuf>,

    /// CA certificate for verifying Consul [default: the host's trusted CAs]
    #[arg(long, value_name = "FILE", env = "CONSUL_CACERT", hide_env_values = true)]
    ca_file: Option<PathBuf>,

    /// Client certificate to present to Consul
    #[arg(long, value_name = "FILE", env = "CONSUL_CLIENT_CERT", hide_env_values = true)]
    cert_file: Option<PathBuf>,

    /// Private key for the client certificate
    #[arg(long, value_name = "FILE", env = "CONSUL_CLIENT_KEY", hide_env_values = true)]
    key_file: Option<PathBuf>,

    /// Server name to expect in Consul's certificate [default: the host in the --consul URL]
    #[arg(long, value_name = "NAME", env = "CONSUL_TLS_SERVER_NAME", hide_env_values = true)]
    tls_server_name: Option<String>,

    /// The agent that this host's applications talk to [default: the agent on port 8500 or 8501]
    #[arg(long, value_name = "AGENT", env = "SHOAL_CONSUL_PRIMARY", hide_env_values = true, value_parser = PossibleValuesParser::new(["consul", "shoal"]).map(primary))]
    primary: Option<PrimaryAgent>,

    #[command(flatten)]
    common: Common,
}

fn network(text: &str) -> Result<Subnet, &'static str> {
    Subnet::parse_or_address(text.trim()).ok_or("expected a network such as 172.26.64.0/20, or an IP address")
}

fn primary(word: String) -> PrimaryAgent {
    if word == "shoal" { PrimaryAgent::Shoal } else { PrimaryAgent::Consul }
}

impl BothAgents {
    fn connect(&self, output: &mut Output<'_>) -> Result<(ConsulAgent, Client), CliFailure> {
        let files = TlsFiles {
            ca: self.ca_file.clone(),
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            server_name: self.tls_server_name.clone(),
        };
        let mut url = self.consul.clone();
        if let ServerUrl::Tcp { is_tls, .. } = &mut url {
            *is_tls |= std::env::var("CONSUL_HTTP_SSL").is_ok_and(|on| is_on(&on));
        }
        let consul = ConsulAgent {
            url,
            tls: files.load().map_err(CliFailure::usage)?,
            token_file: self.token_file.clone(),
            token: std::env::var("CONSUL_HTTP_TOKEN").ok().filter(|token| !token.is_empty()),
            was_filtered: false.into(),
        };
        Ok((consul, self.common.client(output)?))
    }
}

fn api_access() -> impl TypedValueParser<Value = ApiAccess> {
    PossibleValuesParser::new(["tokens", "open"])
        .map(|word| if word == "open" { ApiAccess::Open } else { ApiAccess::Tokens })
}

fn print_config(
    paths: &[PathBuf],
    listeners: &ListenerOptions,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let mut settings = ConsulSettings::default();
    paths.iter().try_for_each(|path| settings.read(path)).map_err(CliFailure::usage)?;
    let host = ConsulHost::read().map_err(CliFailure::usage)?;
    let file = translate(settings, &host, listeners).map_err(CliFailure::usage)?;
    for warning in &file.warnings {
        output.error(format_args!("warning: {warning}"));
    }
    // The output usually replaces a file in use, so even a refusal prints a complete one.
    output.raw(file.text.as_bytes())?;
    file.undecided.map_or(Ok(()), |question| Err(CliFailure::usage(question)))
}

fn swap_ports(
    paths: &[PathBuf],
    env_file: &Path,
    undo: bool,
    output: &mut Output<'_>,
) -> Result<(), CliFailure> {
    let host = ConsulHost::read().map_err(CliFailure::usage)?;
    let mut swap = PortSwap::read(paths, env_file, &host).map_err(CliFailure::usage)?;
    let moves = if undo { swap.undo() } else { swap.apply() }.map_err(CliFailure::usage)?;
    if !undo {
        swap.warnings().for_each(|warning| output.error(format_args!("warning: {warning}")));
    }
    moves.iter().try_for_each(|line| output.done(line))
}

pub(super) async fn consul(args: ConsulCommand, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    match args.task {
        Some(ConsulTask::Diff(agents)) => {
            let (consul, shoal) = agents.connect(output)?;
            return diff(&consul, &shoal, agents.primary, output).await;
        }
        Some(ConsulTask::Config { paths, no_listeners, trust, access }) => {
            let listeners = ListenerOptions { omit: no_listeners, trusted: trust, access };
            return print_config(&paths, &listeners, output).map(|()| Exit::Done);
        }
        Some(ConsulTask::SwapPorts { paths, env_file, undo }) => {
            return swap_ports(&paths, &env_file, undo, output).map(|()| Exit::Done);
        }
        None => {}
    }
    let directions = CopyDirections { from_consul: !args.to, to_consul: !args.from };
    if args.deregister {
        let (consul, shoal) = args.agents.connect(output)?;
        return deregister(&consul, &shoal, directions, args.agents.primary, output)
            .await
            .map(|()| Exit::Done);
    }
    until_signal(async || {
        let (consul, shoal) = args.agents.connect(output)?;
        keep(&consul, &shoal, directions, args.agents.primary, output).await
    })
    .await
}
