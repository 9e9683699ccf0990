//! Agents that run inside the test process.

use shoal::agent::{AgentArgs, AgentConfig, Interference, Running, Shell, Wiring};
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Starts an agent whose socket is `NODE.sock` in `dir`, and which joins through `join`.
pub(crate) fn start(
    dir: &Path,
    node: &str,
    join: &[String],
    runtime: &Handle,
    interference: Option<Arc<dyn Interference>>,
) -> Running {
    let args = AgentArgs {
        node: Some(node.to_owned()),
        bind: Some("127.0.0.1:0".to_owned()),
        profile: Some("local".to_owned()),
        socket: Some(dir.join(format!("{node}.sock"))),
        join: join.to_vec(),
        no_persist: true,
        ..AgentArgs::default()
    };
    start_with(&args, runtime, interference)
}

/// Starts an agent with these flags.
pub(crate) fn start_with(
    args: &AgentArgs,
    runtime: &Handle,
    interference: Option<Arc<dyn Interference>>,
) -> Running {
    let config = AgentConfig::load(args).expect("is valid");
    Shell::start(config, Wiring { interference, ..Wiring::new(runtime) }).expect("starts")
}
