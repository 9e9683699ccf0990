//! Registers the containers of this host with its agent.
//!
//! This runs as a process of its own alongside the agent. Access to the socket of a container engine amounts to
//! root on the host, and the agent must not have it. This process in turn only reads from the engine, and sends
//! the agent nothing but registrations.
//!
//! [`engine`] reads from the engine, [`ports`] interprets a container, [`instance`] derives its instances, and [`sync`] gives
//! them to the [registrar](super).

mod container;
mod engine;
mod instance;
mod ports;
mod sync;
mod traefik;

use crate::console::Exit;
use crate::console::failure::CliFailure;
use crate::console::output::Output;
use crate::registrar::Registrar;
use engine::{Engine, EngineError};
use instance::Planned;
use serde::Serialize;
use shoal::client::Client;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Variables with which users name an engine for the `docker` and `podman` commands.
const VARIABLES: [&str; 2] = ["DOCKER_HOST", "CONTAINER_HOST"];
/// Where engines listen by default.
const SOCKETS: [&str; 2] = ["/run/docker.sock", "/run/podman/podman.sock"];
/// The same below `XDG_RUNTIME_DIR`, for engines of ordinary users.
const SOCKETS_OF_USERS: [&str; 2] = ["docker.sock", "podman/podman.sock"];

/// How containers are registered.
#[derive(Debug, Clone, Default)]
pub(crate) struct Options {
    pub(crate) engine: PathBuf,
    /// Identifies the engine in the metadata of its instances.
    pub(crate) engine_name: String,
    pub(crate) internal: bool,
    pub(crate) explicit: bool,
    pub(crate) address: Option<String>,
    pub(crate) tags: Vec<String>,
    pub(crate) allow_scripts: bool,
}

impl Options {
    /// What the metadata of all its instances has.
    fn mark(&self) -> (&str, &str) {
        (instance::META_ENGINE, &self.engine_name)
    }

    fn registrar<'a>(&'a self, client: &'a Client) -> Registrar<'a, Client> {
        Registrar::new(client, self.mark())
            .also_marked_by(instance::META_ID)
            .reporting_as(shoal_protocol::model::RegistrarKind::Containers)
    }

    /// The address of an instance that can be reached at every address of the host.
    fn address(&self) -> String {
        self.address.clone().unwrap_or_default()
    }
}

/// Removes the instances of all containers.
pub(crate) async fn deregister(
    options: &Options,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    options.registrar(client).clear(output).await.map(|()| Exit::Done)
}

/// Keeps the containers registered until a signal ends the process.
pub(crate) async fn keep(
    options: &Options,
    client: &Client,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    sync::keep(options, options.registrar(client), output).await
}

/// Finds the engine's socket: the given one, that of the environment, or the first that exists.
pub(crate) fn find_engine(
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
    let path = text.trim_prefix("unix://");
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
pub(crate) fn real_path(socket: &Path) -> PathBuf {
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

pub(crate) async fn dry_run(options: &Options, output: &mut Output<'_>) -> Result<Exit, CliFailure> {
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
