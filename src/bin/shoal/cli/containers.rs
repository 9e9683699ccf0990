//! The flags of `shoal containers`; see [`crate::registrar::containers`].

use super::support::args::Common;
use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::containers::{Options, deregister, dry_run, find_engine, keep, real_path};
use crate::registrar::instance::validate_flags;
use std::ffi::OsString;
use std::path::Path;

/// Flags of `shoal containers`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each published port of a running container becomes a service instance. The service name\n\
    comes from SERVICE_NAME or the shoal.name label, falling back to PROJECT-SERVICE under Compose and\n\
    then to the image name. The container's own health check decides whether lookups return the\n\
    instance. The instance is drained when the container receives its stop signal. For all labels, see\n\
    docs/reference/containers.md.\n\n\
    Registrations remain in place while this command is not running. SIGHUP rescans all containers.\n\n\
    With --dry-run --format json, each row has container, image, port, and either service, id and\n\
    address, or left_out with the reason.\n\n\
    Examples:\n  shoal containers --dry-run\n  shoal containers --internal --tag docker"
)]
pub(crate) struct Containers {
    /// Docker or Podman socket [default: $DOCKER_HOST, or the first standard socket that exists]
    #[arg(long, value_name = "PATH")]
    engine: Option<OsString>,

    /// Register the containers' own addresses and ports, for networks where these are routable
    #[arg(long)]
    internal: bool,

    /// Register only containers that set a service name
    #[arg(long)]
    explicit: bool,

    /// Address to register for all instances [default: the node's address]
    #[arg(long, conflicts_with = "internal")]
    address: Option<String>,

    /// Tag for all instances; repeatable
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,

    /// Let containers add script checks, which run commands on this host as the agent's user
    #[arg(long)]
    allow_scripts: bool,

    /// Print what would be registered and what would be skipped, then exit
    #[arg(long, conflicts_with = "deregister")]
    dry_run: bool,

    /// Deregister all containers on this host and exit
    #[arg(long)]
    deregister: bool,

    #[command(flatten)]
    common: Common,
}

pub(super) async fn containers(args: Containers, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
    match validate_flags(args.address.as_deref(), &args.tags) {
        Err(mistake) if args.dry_run || args.deregister => output.note(mistake),
        checked => checked.map_err(CliFailure::usage)?,
    }
    let engine = find_engine(args.engine.as_deref().map(Path::new), |name| std::env::var_os(name))?;
    let options = Options {
        engine_name: real_path(&engine).display().to_string(),
        engine,
        internal: args.internal,
        explicit: args.explicit,
        address: args.address,
        tags: args.tags,
        allow_scripts: args.allow_scripts,
    };
    if args.dry_run {
        return dry_run(&options, output).await;
    }
    if args.deregister {
        return deregister(&options, &client, output).await;
    }
    keep(&options, &client, output).await
}
