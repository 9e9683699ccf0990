//! `shoal proxy`: forwards the calls to names, or a local TCP port, to services. [`crate::proxy`] does the work.

mod account;
mod names;

use super::Exit;
use super::link::ClusterFlag;
use super::support::args::{Common, patience, placement};
use super::support::service_name;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::proxy::{
    ForwardingRules, ListenAddress, ProxiedService, ProxyListener, ProxyProcess, ServiceFollower, serve_port,
};
use names::NamesFlags;
use shoal::client::{Client, Error, LookupPurpose, RankedInstance};
use shoal_types::ConnectionPlacement;
use std::io::ErrorKind;
use std::time::Duration;

/// Flags of `shoal proxy`.
#[derive(Debug, clap::Args)]
#[command(
    override_usage = "shoal proxy <NAME> --listen <[ADDRESS:]PORT> [OPTIONS]\n       \
    shoal proxy --names [OPTIONS]\n       \
    shoal proxy <NAME> --hosts-line [--alias <NAME>]...",
    group = clap::ArgGroup::new("mode").required(true).args(["listen", "names", "hosts_line"]),
    after_help = "With --names, every program of this host can call SERVICE.virtual.consul on any port; see docs/names.md.\n\
    Each new connection goes to an instance that lookups return. While no instance accepts one, callers\n\
    wait for 5s, and are refused after that. An open connection is reset if its server is dead, hangs or\n\
    fails its check and another instance accepts connections, or if the single writer changes, so that\n\
    the program reconnects; see docs/proxy.md.\n\
    After SIGTERM, open connections get 5s to end, and new ones are served for the first 2s of that.\n\
    Ctrl-C resets them at once.\n\
    SIGUSR2 switches to a newly installed program, and closes no connection.\n\
    JSON fields: service, listen; with --names: domain, range, dns.\n\
    Exit status 1: the port cannot be used, the host cannot have names, or the agent refuses the lookup."
)]
pub(crate) struct ProxyFlags {
    /// Name of the service
    #[arg(required_unless_present = "names", conflicts_with = "names")]
    name: Option<String>,

    /// Port to listen at on 127.0.0.1 and ::1, or an IP address with a port
    #[arg(long, value_name = "[ADDRESS:]PORT", value_parser = ListenAddress::parse)]
    listen: Option<ListenAddress>,

    /// Only instances with this tag; repeat to require several tags
    #[arg(long = "tag", value_name = "TAG", conflicts_with_all = ["names", "hosts_line"])]
    tags: Vec<String>,

    /// Forward to this named port, for instances with several ports [default: the instance's default port]
    #[arg(long, value_name = "NAME", value_parser = port_name, conflicts_with_all = ["names", "hosts_line"])]
    port: Option<String>,

    /// Wait this much longer before resetting a connection to a server that is silent, hangs or fails its check, for long transactions [default: the service's patience, or 0s]
    #[arg(long, value_name = "DURATION", value_parser = patience)]
    patience: Option<Duration>,

    /// How to place connections that are open at the same time [default: the service's placement, or together for instances on port 3306, 5432 or 6432, otherwise spread]
    #[arg(long, value_name = "HOW", value_parser = placement())]
    placement: Option<ConnectionPlacement>,

    #[command(flatten)]
    elsewhere: ClusterFlag,

    /// Set by a proxy that reloads
    #[arg(long, hide = true)]
    successor: bool,

    #[command(flatten)]
    common: Common,

    #[command(flatten)]
    by_name: NamesFlags,
}

fn port_name(text: &str) -> Result<String, &'static str> {
    if text.parse::<u16>().is_ok() {
        return Err("expected the name of one of the instances' ports; the proxy's own port is --listen");
    }
    Ok(text.to_owned())
}

pub(super) async fn proxy(mut args: ProxyFlags, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    shoal::host::os::set_program_name(c"shoal-proxy");
    let process = ProxyProcess::begin(args.successor).await;
    let process = process.map_err(|error| CliFailure::no(format!("cannot start: {error}")))?;
    let rules = ForwardingRules { patience: args.patience, placement: args.placement };
    match (args.name.take(), args.listen) {
        (Some(name), Some(listen)) => forward_port(process, (name, listen), rules, args, output).await,
        (Some(name), None) => names::print_hosts_line(&name, args.by_name, &args.common, output).await,
        (None, _) => names::forward_names(process, args.by_name, rules, &args.common, output).await,
    }
}

async fn forward_port(
    process: ProxyProcess,
    (name, listen): (String, ListenAddress),
    rules: ForwardingRules,
    args: ProxyFlags,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    let cluster = args.elsewhere.name().map(str::to_owned);
    let service = ProxiedService { name, tags: args.tags, port: args.port, cluster };
    let client = args.elsewhere.select(args.common.reader(output)?);
    let mut follower = ServiceFollower::new(
        client.with_purpose(LookupPurpose::Proxy),
        service.clone(),
        listen.address.port(),
    );
    let name = &service.name;
    match follower.start().await {
        Some(Ok(())) => {
            if let Some(obstacle) = follower.obstacle() {
                return Err(CliFailure::no(obstacle));
            }
            if let Some(doubt) = doubt_about(&service, follower.instances(), &client).await {
                output.note(doubt);
            }
        }
        Some(Err(error)) if is_lasting(&error) => return Err(error.into()),
        // The link may still come, as after a reboot.
        Some(Err(error @ Error::Api { .. })) if let Some(cluster) = args.elsewhere.name() => output.note(format_args!(
            "cannot look {name} up in the cluster {cluster:?} yet: {error}; `shoal link` lists the linked clusters"
        )),
        Some(Err(error)) => {
            output.note(format_args!("waiting for the agent, so {name} has no instance yet: {error}"))
        }
        None => output.note(format_args!("waiting for the agent to respond, so {name} has no instance yet")),
    }
    let listener = if process.is_successor() {
        None
    } else {
        Some(ProxyListener::bind(listen, |warning| output.note(warning)).await.map_err(CliFailure::no)?)
    };
    let address = listener.as_ref().map_or(listen.address, |listener| listener.addresses()[0]);
    let on_start = || {
        // A proxy whose output nobody reads still forwards.
        if output.is_json() {
            output.json_line(&serde_json::json!({ "service": name, "listen": address }).to_string()).ok();
        }
        output.done(format_args!("forwarding {address} to {name}")).and_then(|()| output.flush()).ok();
        sd_notify::notify(&[sd_notify::NotifyState::Ready]).ok();
    };
    let stopped = serve_port(process, listener, follower, rules, on_start).await;
    stopped.map_err(|error| CliFailure::no(format!("cannot forward {address}: {error}")))?;
    Ok(Exit::Done)
}

/// Whether waiting would not help.
fn is_lasting(error: &Error) -> bool {
    match error {
        Error::NoAgent { source, .. } => source.kind() == ErrorKind::PermissionDenied,
        Error::Api { status, .. } => (400..429).contains(status),
        Error::Untrusted { .. } | Error::Invalid { .. } | Error::Protocol { .. } => true,
        _ => false,
    }
}

/// Names what may be a typo. The proxy starts anyway, because such instances may still appear.
async fn doubt_about(service: &ProxiedService, all: &[RankedInstance], client: &Client) -> Option<String> {
    let (name, services) = (&service.name, || all.iter().map(|ranked| &ranked.instance.service));
    if all.is_empty() {
        return service_name::unknown(client, name).await.ok();
    }
    let is_unused =
        |tag: &&String| !services().flat_map(|known| &known.tags).any(|own| own.eq_ignore_ascii_case(tag));
    if let Some(tag) = service.tags.iter().find(is_unused) {
        return Some(format!("no instance of {name} has the tag {tag:?} yet"));
    }
    let port = service.port.as_ref()?;
    let has_port =
        services().flat_map(|known| &known.ports).any(|named| named.name.eq_ignore_ascii_case(port));
    (!has_port).then(|| format!("no instance of {name} has a port named {port:?} yet"))
}
