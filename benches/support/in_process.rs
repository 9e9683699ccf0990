//! An agent inside the process of a bench.

use clap::Parser;
use shoal::agent::{AgentArgs, AgentConfig, Shell, Wiring};
use shoal::serve::api::Api;
use std::path::{Path, PathBuf};

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    agent: AgentArgs,
}

/// Starts an agent that stores nothing and runs until the process ends. Returns its socket and its API.
pub(crate) fn start(dir: &Path, more: &[&str]) -> (PathBuf, Api) {
    let socket = dir.join("agent.sock");
    let flags = ["agent", "--node", "n1", "--bind", "127.0.0.1:0", "--no-persist"];
    let socket_flag = ["--socket".to_owned(), socket.display().to_string()];
    let all = flags.iter().chain(more).map(|flag| (*flag).to_owned()).chain(socket_flag);
    let args = Flags::parse_from(all).agent;
    let config = AgentConfig::load(&args).expect("the flags are valid");
    // As many threads as `shoal agent` has.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = Box::leak(Box::new(runtime.expect("a runtime")));
    let agent = Box::leak(Box::new(Shell::start(config, Wiring::new(runtime.handle())).expect("starts")));
    (socket, agent.api().clone())
}
