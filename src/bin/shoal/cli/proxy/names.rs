//! `shoal proxy --names`, and `shoal proxy NAME --hosts-line`.

use super::account::ProxyAccount;
use crate::cli::Exit;
use crate::cli::support::args::Common;
use crate::console::failure::CliFailure;
use crate::console::output::{Output, OutputFormat};
use crate::proxy::{
    ForwardingRules, NameDomain, NameRange, NameSettings, NamesNetwork, ProxyProcess, reserve_name,
    serve_names,
};
use ipnet::Ipv4Net;
use nix::unistd::geteuid;
use serde_json::json;
use shoal::client::{Error, LookupPurpose, default_socket_path, default_socket_path_for};
use std::path::PathBuf;
use std::time::Duration;

/// The proxy does not wait longer to find out whether it can reach its agent.
const AGENT_WITHIN: Duration = Duration::from_millis(250);
const INSTEAD: &str = "`shoal proxy SERVICE --listen PORT` needs none of this";

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Names")]
pub(super) struct NamesFlags {
    /// Serve every name under .virtual.consul on this host; needs root to start
    #[arg(long, conflicts_with = "cluster")]
    names: bool,

    /// Also accept calls from this network, such as a container bridge's 172.17.0.0/16; repeatable
    #[arg(long, value_name = "NETWORK", value_parser = network, conflicts_with_all = ["listen", "hosts_line"])]
    from: Vec<Ipv4Net>,

    /// Addresses for the names; the second one is their name server's [default: 244.0.0.0/6]
    #[arg(long, value_name = "NETWORK", value_parser = NameRange::parse, conflicts_with = "listen")]
    range: Option<NameRange>,

    /// Domain of the names, if the agents have another dns_domain [default: consul]
    #[arg(long, value_parser = NameDomain::parse, conflicts_with = "listen")]
    domain: Option<NameDomain>,

    /// User that the proxy becomes after its set-up [default: the owner of --data-dir, or shoal-proxy]
    #[arg(long, conflicts_with = "listen")]
    user: Option<String>,

    /// Directory for the table of names and their addresses
    #[arg(long, value_name = "DIR", default_value = "/var/lib/shoal-proxy", conflicts_with = "listen")]
    data_dir: PathBuf,

    /// Remove the routing rules that a stopped proxy leaves, and exit
    #[arg(long, conflicts_with_all = ["listen", "hosts_line"])]
    remove: bool,

    /// Reserve the address of NAME, such as db or v2.web, and print its line for /etc/hosts
    #[arg(long, conflicts_with_all = ["cluster", "patience", "placement"])]
    hosts_line: bool,

    /// Add a host name to that line, such as the one in the server's certificate; repeatable
    #[arg(long = "alias", value_name = "NAME", conflicts_with_all = ["listen", "names"])]
    aliases: Vec<String>,
}

fn network(text: &str) -> Result<Ipv4Net, &'static str> {
    text.parse().map_err(|_| "expected an IPv4 network, such as 172.17.0.0/16")
}

fn failure(error: anyhow::Error) -> CliFailure {
    CliFailure::no(format!("{error:#}"))
}

/// Root has started the proxy, so its agent is the system's, which may start later. Only a running agent of its user comes first.
fn agent_of(common: &Common) -> Common {
    let is_named = std::env::var_os("SHOAL_SOCKET").is_some_and(|path| !path.is_empty());
    let socket = match &common.socket {
        None if !is_named && !default_socket_path().exists() => {
            Some(default_socket_path_for(|_| None, 0).into())
        }
        named => named.clone(),
    };
    Common { socket, ..common.clone() }
}

pub(super) async fn forward_names(
    process: ProxyProcess,
    flags: NamesFlags,
    rules: ForwardingRules,
    common: &Common,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let (range, domain) = (flags.range.unwrap_or(NameRange::DEFAULT), flags.domain.unwrap_or_default());
    let mut network = None;
    if !process.is_successor() {
        if std::env::var_os("SANDBOX_NAMES").is_some() {
            return Err(CliFailure::no(
                "this host of a sandbox already has names, so it needs no proxy for them",
            ));
        }
        if !geteuid().is_root() {
            return Err(CliFailure::no(format!(
                "names need root to set up their network: use sudo\n{INSTEAD}"
            )));
        }
        if flags.remove {
            return NamesNetwork::remove().await.map(|()| Exit::Done).map_err(failure);
        }
        // Invalid flags must leave nothing on the host.
        common.client(output)?;
        let account = ProxyAccount::find(flags.user.as_deref(), &flags.data_dir).map_err(failure)?;
        let created = NamesNetwork::create_on_host(range, &flags.from).await;
        network = Some(created.map_err(|error| CliFailure::no(format!("{error:#}\n{INSTEAD}")))?);
        account.assume(&flags.data_dir).map_err(failure)?;
    }
    let client = agent_of(common).client(output)?.with_purpose(LookupPurpose::Proxy);
    if let Ok(Err(error)) = tokio::time::timeout(AGENT_WITHIN, client.status()).await
        && !matches!(error, Error::Api { .. })
        && let CliFailure::Message { message, .. } = error.into()
    {
        output.note(format_args!("names resolve, but lead nowhere until the agent responds: {message}"));
    }
    let settings =
        NameSettings { range, domain: domain.clone(), directory: flags.data_dir, other_names: None };
    let on_start = || {
        let (domain, dns) = (format!("virtual.{domain}"), range.name_server().ip());
        // A proxy whose output nobody reads still forwards.
        if output.is_json() {
            output
                .json_line(&json!({ "domain": domain, "range": range.to_string(), "dns": dns }).to_string())
                .ok();
        }
        let done =
            output.done(format_args!("forwarding the names under {domain}; their name server is {dns}"));
        done.and_then(|()| output.flush()).ok();
        sd_notify::notify(&[sd_notify::NotifyState::Ready]).ok();
    };
    let stopped = serve_names(process, network, settings, (client, rules), on_start).await;
    stopped.map_err(|error| CliFailure::no(format!("cannot forward names: {error}")))?;
    Ok(Exit::Done)
}

pub(super) async fn print_hosts_line(
    name: &str,
    flags: NamesFlags,
    common: &Common,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    output.set(common.format.unwrap_or(OutputFormat::Table), common.quiet);
    if geteuid().is_root() {
        let account = ProxyAccount::find(flags.user.as_deref(), &flags.data_dir).map_err(failure)?;
        account.assume(&flags.data_dir).map_err(failure)?;
    } else if nix::unistd::access(&flags.data_dir, nix::unistd::AccessFlags::W_OK).is_err() {
        return Err(CliFailure::no(format!(
            "this user cannot write to {}: use sudo",
            flags.data_dir.display()
        )));
    }
    let line = reserve_name((name, &flags.aliases), &flags.data_dir, (flags.range, flags.domain))
        .await
        .map_err(failure)?;
    if output.is_json() {
        let words = Vec::from_iter(line.split(' '));
        output.json(&json!({ "address": words[0], "names": words[1..] }))?;
    } else {
        output.line(line)?;
    }
    Ok(Exit::Done)
}
