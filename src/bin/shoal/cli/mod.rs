//! The commands that ask a running agent, and `simulate`, which simulates clusters.
//!
//! This module defines the flags, the output and the exit codes. The commands reach the agent only through
//! [`shoal::client`], like any other program, and run the protocol only through [`shoal_simulator`]. They print
//! only to the writers that the caller passes. The exception is `top`, which takes over the terminal.
//!
//! Each file or directory here is a command, except for `support`. A few commands share a file with a related one:
//!
//! | file | also has |
//! |---|---|
//! | `completions` | `man` |
//! | `info` | `metrics`, `reload` |
//! | `keyring` | `keygen` |
//! | `members` | `join`, `leave`, `stop`, `force-leave` |
//! | `register` | `deregister` |
//! | `run` | `heartbeat` |
//!
//! With `--format json`, a command that lists things prints one JSON array, and a command that describes one
//! thing prints one JSON object. Each command's help names the fields. Fields may be added, but not renamed.

mod callers;
mod checks;
mod completions;
mod consul;
mod containers;
mod dismiss;
mod doctor;
mod history;
mod info;
mod keyring;
mod link;
mod maintenance;
mod members;
mod migration;
mod monitor;
mod pods;
mod protect;
mod proxy;
mod register;
mod render;
mod resolve;
mod rtt;
mod run;
mod services;
mod simulate;
mod status;
mod support;
#[cfg(test)]
mod tests;
mod top;
mod wait;
mod watch;
mod xds;

pub(crate) use crate::console::Exit;
pub(crate) use support::usage::parse;

use crate::console::failure::CliFailure;
use crate::console::output::Output;
use clap::Subcommand;
use std::io::Write;
use std::process::ExitCode;

/// The commands of this module. `main` adds those that run agents.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a service instance on this host
    Register(register::Register),
    /// Deregister a service instance on this host
    Deregister(register::Deregister),
    /// Send a heartbeat for a TTL check, or keep a service registered while a command runs
    Heartbeat(run::Heartbeat),
    /// Register this host's containers as services
    Containers(containers::Containers),
    /// Register this Kubernetes node's pods as services
    Pods(Box<pods::Pods>),
    /// Sync services between this host's Consul agent and Shoal, or compare the two
    Consul(Box<consul::ConsulCommand>),
    /// List all services, or the instances of one service
    Services(services::Services),
    /// Print the addresses of a service, nearest first
    Resolve(resolve::Resolve),
    /// Let programs call services by name, and reset dead connections
    Proxy(Box<proxy::ProxyFlags>),
    /// List the nodes in the cluster
    Members(members::Members),
    /// List the links to other clusters
    Link(link::Link),
    /// Print the round-trip time to a node, or between two nodes
    Rtt(rtt::Rtt),
    /// List the health checks in the cluster, or for one service
    Checks(checks::Checks),
    /// Print changes as they happen, one JSON object per line
    Watch(watch::Watch),
    /// Show a live full-screen view of the cluster
    Top(top::Top),
    /// Render files from templates, and update them when services change
    Render(render::Render),
    /// Configure gRPC clients to discover services through the agent
    #[command(subcommand)]
    Xds(xds::Xds),
    /// Join a cluster through one of its agents
    Join(members::Join),
    /// Leave the cluster and stop the agent
    Leave(members::Leave),
    /// Stop the agent for a restart, without leaving the cluster
    Stop(members::Stop),
    /// Mark a failed node as left
    ForceLeave(members::ForceLeave),
    /// Show, enable or disable maintenance mode for a host or an instance
    Maintenance(maintenance::Maintenance),
    /// Diagnose problems and suggest fixes
    Doctor(doctor::Doctor),
    /// Print the agent's state in detail
    Info(info::Info),
    /// Print the agent's metrics in the Prometheus text format
    Metrics(info::Metrics),
    /// Stream the agent's log
    Monitor(monitor::Monitor),
    /// Reload the agent's configuration, service definitions and key file
    Reload(info::Reload),
    /// Generate a gossip encryption key
    Keygen(keyring::Keygen),
    /// List and change the cluster's gossip encryption keys
    Keyring(keyring::Keyring),
    /// Simulate whole clusters in virtual time and report the results
    Simulate(simulate::Simulate),
    /// Print a shell completion script
    Completions(completions::Completions),
    /// Print the manual page
    Man(completions::Man),
    /// Run a command, and keep it registered as a service until it exits
    #[command(mut_args(run::for_run), after_help = run::RUN_HELP)]
    Run(Box<run::Heartbeat>),
    /// Stop reporting a service's crashed instances, or a vanished service
    Dismiss(dismiss::Dismiss),
    /// Wait until an instance on this host is healthy
    Wait(wait::Wait),
    /// Show the progress and deadline of a cluster rename or encryption change
    Migration(migration::Migration),
    /// Summarise the agent, its cluster and its services
    Status(status::StatusFlags),
    /// Show what has happened to services and nodes, and who made the changes
    History(Box<history::HistoryFlags>),
    /// Show who looks up a service, or which services nobody looks up
    Callers(Box<callers::CallersFlags>),
    /// Make keys for protected services, and list what their rules hide
    #[command(subcommand)]
    Protect(protect::ProtectCommand),
}

/// Renders a template if this process was started as a template worker. Call this first in `main`, and exit
/// with the code if it returns one:
///
/// ```no_run
/// fn main() -> std::process::ExitCode {
///     if let Some(code) = shoal::cli::run_worker() {
///         return code;
///     }
///     // The program's own arguments, `shoal::cli::execute` and `shoal::agent::run`.
///     std::process::ExitCode::SUCCESS
/// }
/// ```
///
/// `shoal render` and the agent then start the program again for each template. The worker process has limits
/// for memory and time, so a faulty template cannot harm its parent. Without this call, templates are
/// rendered on threads, where only the number of steps is limited.
///
/// `shoal run` likewise starts its command through the program. Without this call, the command outlives a killed `shoal run`,
/// and cannot use socket activation.
pub(crate) fn run_worker() -> Option<ExitCode> {
    run::wrap::run_step().or_else(shoal::follow::render::run_worker)
}

#[cfg(test)]
#[derive(clap::Parser)]
#[command(name = "shoal", version = shoal::VERSION, about = "A service directory with no servers", propagate_version = true)]
struct Commands {
    #[command(subcommand)]
    command: Command,
}

/// Parses `args`, which begin with the program's name, and executes the command.
#[cfg(test)]
fn run<I, T>(args: I, out: &mut dyn Write, err: &mut dyn Write) -> Exit
where
    I: IntoIterator<Item = T>,
    T: Into<std::ffi::OsString> + Clone,
{
    let args: Vec<_> = args.into_iter().map(Into::into).collect();
    match parse::<Commands>(&args, |_, _| None, out, err).map(|parsed| parsed.command) {
        Ok(command) => execute(command, <Commands as clap::CommandFactory>::command(), out, err),
        Err(exit) => exit,
    }
}

/// Prints the message of the argument parser. Help and version go to `out`, and errors to `err`.
pub(crate) fn report_parse_error<'a>(
    error: &clap::Error,
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
) -> Exit {
    let (writer, exit) = if error.use_stderr() { (err, Exit::Usage) } else { (out, Exit::Done) };
    let text = support::usage::without_secrets(&error.render().to_string());
    // If this fails, there is no other place to report it.
    writer.write_all(text.as_bytes()).and_then(|()| writer.flush()).ok();
    exit
}

/// Executes a command. `program` describes the whole program, for completions and the manual. A command that shows
/// the catalog ends with a warning if the agent may have only a part of it.
pub(crate) fn execute(
    command: Command,
    program: clap::Command,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Exit {
    let shows_catalog = matches!(
        command,
        Command::Services(_)
            | Command::Resolve(_)
            | Command::Members(_)
            | Command::Link(_)
            | Command::Rtt(_)
            | Command::Checks(_)
            | Command::ForceLeave(_)
            | Command::Callers(_)
    );
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            writeln!(err, "shoal: cannot start the async runtime: {error}").ok();
            return Exit::No;
        }
    };
    let mut output = Output::new(out, err).on_terminal(crate::screen::width());
    let done = runtime.block_on(dispatch(command, program, &mut output));
    if let Some(agent) = output.agent.take()
        && shows_catalog
    {
        status::note_if_catching_up(&agent, &mut output);
    }
    // Do not wait for a call that is still resolving a host name.
    runtime.shutdown_background();
    match done.and_then(|exit| output.flush().map(|()| exit)) {
        Ok(exit) => exit,
        // The reader closed the pipe, as `head` does.
        Err(CliFailure::Closed) => Exit::Done,
        Err(CliFailure::Message { exit, message }) => {
            output.error(&message);
            exit
        }
    }
}

async fn dispatch(
    command: Command,
    program: clap::Command,
    output: &mut Output<'_>,
) -> Result<Exit, CliFailure> {
    match command {
        Command::Register(args) => register::register(args, output).await,
        Command::Deregister(args) => register::deregister(args, output).await,
        Command::Heartbeat(args) => run::heartbeat(args, output).await,
        Command::Containers(args) => containers::containers(args, output).await,
        Command::Pods(args) => pods::pods(*args, output).await,
        Command::Consul(args) => consul::consul(*args, output).await,
        Command::Services(args) => services::services(args, output).await,
        Command::Resolve(args) => resolve::resolve(args, output).await,
        Command::Proxy(args) => proxy::proxy(*args, output).await,
        Command::Members(args) => members::members(args, output).await,
        Command::Link(args) => link::link(args, output).await,
        Command::Rtt(args) => rtt::rtt(args, output).await,
        Command::Checks(args) => checks::checks(args, output).await,
        Command::Watch(args) => watch::watch(args, output).await,
        Command::Top(args) => top::top(args, output).await,
        Command::Render(args) => render::render(args, output).await,
        Command::Xds(command) => xds::xds(&command, output),
        Command::Join(args) => members::join(args, output).await,
        Command::Leave(args) => members::leave(args, output).await,
        Command::Stop(args) => members::stop(args, output).await,
        Command::ForceLeave(args) => members::force_leave(args, output).await,
        Command::Maintenance(args) => maintenance::maintenance(args, output).await,
        Command::Doctor(args) => doctor::doctor(args, output).await,
        Command::Info(args) => info::info(args, output).await,
        Command::Metrics(args) => info::metrics(args, output).await,
        Command::Monitor(args) => monitor::monitor(args, output).await,
        Command::Reload(args) => info::reload(args, output).await,
        Command::Keygen(args) => keyring::keygen(&args, output),
        Command::Keyring(args) => keyring::keyring(args, output).await,
        Command::Simulate(args) => simulate::simulate(&args, output).await,
        Command::Completions(args) => completions::completions(&args, program, output).await,
        Command::Man(args) => completions::man(&args, program, output),
        Command::Run(args) => run::heartbeat(*args, output).await,
        Command::Dismiss(args) => dismiss::dismiss(args, output).await,
        Command::Wait(args) => wait::wait(args, output).await,
        Command::Migration(args) => migration::migration(args, output).await,
        Command::Status(args) => status::status(args, output).await,
        Command::History(args) => history::history(*args, output).await,
        Command::Callers(args) => callers::callers(*args, output).await,
        Command::Protect(command) => protect::protect(command, output).await,
    }
}
