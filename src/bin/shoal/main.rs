//! The `shoal` program: runs the agent, the demonstration, or a command that talks to an agent.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests of real time read real clocks"))]

mod cli;
mod console;
mod consul_config;
mod demo;
mod doctor;
mod guests;
#[cfg(target_os = "linux")]
mod netlink;
mod proxy;
mod registrar;
#[cfg(target_os = "linux")]
mod sandbox;
mod screen;
mod server_state;

use clap::{CommandFactory, Parser, Subcommand};
use demo::DemoArgs;
use std::io::{BufWriter, stderr, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use shoal::agent::{self, AgentArgs};

#[derive(Parser)]
#[command(name = "shoal", version = shoal::VERSION, about = "A service directory with no servers", propagate_version = true)]
struct Shoal {
    #[command(subcommand)]
    command: MainCommand,
}

#[derive(Subcommand)]
enum MainCommand {
    /// Run the agent on this host
    Agent(AgentArgs),

    /// Run a demo shop on five agents in one process, and inject failures
    Demo(DemoArgs),

    /// Run a throwaway cluster for your tests, and cause faults in it
    #[cfg(target_os = "linux")]
    Sandbox(sandbox::SandboxArgs),

    /// Check the agent's configuration
    #[command(subcommand)]
    Config(ConfigCommand),

    #[command(flatten)]
    Ask(cli::Command),
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Validate the configuration and print the effective values
    Check {
        /// Files and directories to read, as with --config and --config-dir
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,

        /// Also fail if the next start would fail or leave the cluster, as the running agent predicts
        #[arg(long)]
        restart: bool,

        #[command(flatten)]
        args: AgentArgs,
    },
}

fn main() -> ExitCode {
    if let Some(code) = cli::run_worker() {
        return code;
    }
    let (mut out, mut err) = (stdout(), stderr());
    let args = Vec::from_iter(std::env::args_os());
    match cli::parse::<Shoal>(&args, agent::flag_hint, &mut out, &mut err).map(|shoal| shoal.command) {
        Ok(MainCommand::Agent(args)) => agent::run(&args.with_environment(), &mut out, &mut err),
        Ok(MainCommand::Demo(args)) => demo::run(&args, &mut out, &mut err),
        #[cfg(target_os = "linux")]
        Ok(MainCommand::Sandbox(args)) => sandbox::run(args, &mut out, &mut err),
        Ok(MainCommand::Config(ConfigCommand::Check { paths, restart, mut args })) => {
            for path in paths {
                if path.is_dir() { args.config_dirs.push(path) } else { args.config_files.push(path) }
            }
            let check = if restart { agent::restart_check } else { agent::config_check };
            check(&args.with_environment(), &mut out, &mut err)
        }
        Ok(MainCommand::Ask(command)) => {
            // Standard output alone would make a system call of every line of a table.
            cli::execute(command, Shoal::command(), &mut BufWriter::new(out), &mut err).into()
        }
        Err(exit) => exit.into(),
    }
}
