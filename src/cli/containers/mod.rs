//! `containers`: registers the containers of this host with its agent.
//!
//! This runs as a process of its own beside the agent. Access to the socket of a container engine amounts to
//! root on the host, and the agent must not have it. This process in turn only reads from the engine, and sends
//! the agent nothing but registrations.
//!
//! [`engine`] reads from the engine, [`ports`] interprets a container, [`instance`] derives its instances, and [`sync`] gives
//! them to the [registrar](super::registrar).

mod container;
mod engine;
mod instance;
mod ports;
mod sync;
mod traefik;

use super::Exit;
use super::args::Common;
use super::failure::CliFailure;
use super::output::Output;
use super::registrar::Registrar;
use engine::{Engine, EngineError};
use instance::Planned;
use serde::Serialize;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Variables with which users name an engine for the `docker` and `podman` commands.
const VARIABLES: [&str; 2] = ["DOCKER_HOST", "CONTAINER_HOST"];
/// Where engines listen by default.
const SOCKETS: [&str; 2] = ["/run/docker.sock", "/run/podman/podman.sock"];
/// The same below `XDG_RUNTIME_DIR`, for engines of ordinary users.
const SOCKETS_OF_USERS: [&str; 2] = ["docker.sock", "podman/podman.sock"];

/// Flags of `shoal containers`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each published port of a running container becomes a service instance. The service name\n\
    comes from SERVICE_NAME or the shoal.name label, falling back to PROJECT-SERVICE under Compose and\n\
    then to the image name. The container's own health check decides whether lookups return the\n\
    instance, which is drained when the container gets its stop signal. docs/containers.md lists all\n\
    labels.\n\n\
    Registrations remain in place while this command is not running. SIGHUP rescans all containers.\n\n\
    With --dry-run --format json, each row has container, image, port, and either service, id and\n\
    address, or left_out with the reason.\n\n\
    Examples:\n  shoal containers --dry-run\n  shoal containers --internal --tag docker"
)]
pub struct Containers {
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

/// How containers are registered.
#[derive(Debug, Clone, Default)]
struct Options {
    engine: PathBuf,
    /// Identifies the engine in the metadata of its instances.
    engine_name: String,
    internal: bool,
    explicit: bool,
    address: Option<String>,
    tags: Vec<String>,
    allow_scripts: bool,
}

impl Options {
    /// What the metadata of all its instances has.
    fn mark(&self) -> (&str, &str) {
        (instance::META_ENGINE, &self.engine_name)
    }

    /// The address of an instance that can be reached at every address of the host.
    fn address(&self) -> String {
        self.address.clone().unwrap_or_default()
    }
}

pub(super) async fn containers(args: Containers, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let client = args.common.client(output)?;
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
    let mut registrar = Registrar::new(&client, options.mark()).also_marked_by(instance::META_ID);
    if args.deregister {
        return registrar.clear(output).await.map(|()| Exit::Done);
    }
    sync::keep(&options, registrar, output).await
}

/// Finds the engine's socket: the given one, that of the environment, or the first that exists.
fn find_engine(
    given: Option<&Path>,
    lookup: impl Fn(&str) -> Option<OsString>,
) -> Result<PathBuf, CliFailure> {
    let of_variable = || {
        let mut set = VARIABLES.iter().filter_map(|name| Some((*name, lookup(name)?)));
        set.find(|(_, value)| !value.is_empty())
    };
    let (source, value) = match given {
        Some(path) => ("--engine", path.as_os_str().to_owned()),
        None => match of_variable() {
            Some(set) => set,
            None => return Ok(default_engine(lookup("XDG_RUNTIME_DIR"))),
        },
    };
    let text = value.to_string_lossy();
    let path = text.strip_prefix("unix://").unwrap_or(&text);
    if !path.starts_with('/') && given.is_none() || path.contains("://") {
        return Err(CliFailure::usage(format!(
            "{source}={text}: expected the path of a Unix socket on this host"
        )));
    }
    Ok(PathBuf::from(path))
}

fn default_engine(runtime: Option<OsString>) -> PathBuf {
    let runtime = runtime.filter(|directory| !directory.is_empty()).map(PathBuf::from);
    let of_user = runtime.iter().flat_map(|directory| SOCKETS_OF_USERS.map(|socket| directory.join(socket)));
    let all: Vec<PathBuf> = SOCKETS.iter().map(PathBuf::from).chain(of_user).collect();
    all.iter().find(|socket| socket.exists()).unwrap_or(&all[0]).clone()
}

/// The path without symbolic links, so that `/var/run` and `/run` are the same engine. The socket itself may not
/// exist yet.
fn real_path(socket: &Path) -> PathBuf {
    let directory = socket.parent().and_then(|directory| directory.canonicalize().ok());
    match (directory, socket.file_name()) {
        (Some(directory), Some(name)) => directory.join(name),
        _ => socket.to_owned(),
    }
}

impl From<EngineError> for CliFailure {
    fn from(error: EngineError) -> Self {
        Self::no(format!("{error}{}", error.hint()))
    }
}

/// A row of `--dry-run`.
#[derive(Debug, Serialize)]
struct Row {
    container: String,
    image: String,
    port: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<String>,
}

async fn dry_run(options: &Options, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
    let engine = Engine::connect(&options.engine).await?;
    let mut containers = sync::Containers::default();
    containers.read_all(&engine).await?;
    let mut rows = Vec::new();
    for (container, ports) in containers.plan(options) {
        for Planned { port, result } in ports {
            let mut row = Row {
                container: container.name().to_owned(),
                image: container.config.image.clone(),
                port: port.map(|port| port.to_string()),
                service: None,
                id: None,
                address: None,
                left_out: None,
            };
            match result {
                Ok(instance) => {
                    row.address = Some(instance.endpoint());
                    row.service = Some(instance.service().to_owned());
                    row.id = Some(instance.id);
                }
                Err(why) => row.left_out = Some(why),
            }
            rows.push(row);
        }
    }
    let header = ["CONTAINER", "PORT", "SERVICE", "ID", "ADDRESS", "LEFT OUT BECAUSE"];
    let cells = |row: &Row| {
        let cell = |text: &Option<String>| text.clone().unwrap_or_default();
        vec![
            row.container.clone(),
            cell(&row.port),
            cell(&row.service),
            cell(&row.id),
            cell(&row.address),
            cell(&row.left_out),
        ]
    };
    output.list(&rows, &header, cells, "no container is running")?;
    Ok(Exit::Done)
}
