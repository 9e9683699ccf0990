//! Runs `shoal agent` as a process.
//!
//! This module handles signals, printed output, notifications to systemd, and exit codes:
//!
//! - 0: the agent left the cluster.
//! - 1: starting again may help. The agent was aborted or crashed, or the host lacks an address.
//! - 2: wrong usage or configuration. This includes a socket, port or directory that is already in use, and a
//!   name that another live node has.

use super::addresses::AgentAddresses;
use super::args::AgentArgs;
use super::config::{AgentConfig, JoinCommand, Remark};
use super::error::StartError;
use super::listeners::ListenerKind;
use super::log_queue::{LOG_QUEUE, wait_for_room};
use super::logging::LogControl;
use super::passed::PassedSockets;
use super::shell::{Running, Shell, Wiring};
use super::systemd::notify;
use crate::host::edge::task;
use crate::model::{abridged, visible, without_keys};
use crate::node::Ended;
use crate::node::request::{Request, RequestError};
use sd_notify::NotifyState;
use std::convert::Infallible;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Exit code for wrong usage or an invalid configuration.
pub(super) const EXIT_WRONG_USE: u8 = 2;
/// Threads that serve the API. Answers come from memory; with two threads one slow answer does not delay the
/// next.
const API_THREADS: usize = 2;
/// Threads for blocking calls that exist from the start. One is left if another waits for a disk or a name server.
const SPARE_THREADS: usize = 2;
/// Signals within this time are one request to end. `timeout` sends its signal to the process and then to the
/// process group, so the agent receives it twice.
const ONE_REQUEST: Duration = Duration::from_millis(200);

/// Runs an agent until it is told to end. `out` receives the addresses and the join
/// command, `err` receives errors from before the log was set up. Neither may be a lock on a standard stream,
/// because the log writes there as well.
pub fn run(args: &AgentArgs, out: &mut dyn Write, err: &mut dyn Write) -> ExitCode {
    let result = start_and_wait(args, out);
    let is_log_read = LOG_QUEUE.drain();
    match result {
        Ok(code) => code,
        Err(error) => {
            if is_log_read && wait_for_room(std::io::stderr()) {
                write_error(err, &error);
            }
            // A temporary error: exit with a code after which a service manager retries.
            if error.is_passing() { ExitCode::FAILURE } else { ExitCode::from(EXIT_WRONG_USE) }
        }
    }
}

/// Writes an error. If standard error is closed, only the exit code reports it.
pub(super) fn write_error(err: &mut dyn Write, error: &dyn std::fmt::Display) {
    let _ = writeln!(err, "shoal: error: {}", visible(&abridged(&without_keys(&error.to_string()))));
}

fn start_and_wait(args: &AgentArgs, out: &mut dyn Write) -> Result<ExitCode, StartError> {
    // First, because descriptors that are opened later could have the numbers of missing ones.
    let passed = PassedSockets::take()?;
    let config = AgentConfig::load(args)?;
    let log = LogControl::install(config.log_level(), config.log_format())?;
    config.remarks().iter().for_each(Remark::log);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(API_THREADS).thread_name("shoal-api").enable_all();
    let runtime = task::build_with_spares(&mut builder, SPARE_THREADS)?;
    runtime.spawn(super::systemd::resend());
    // Install the handlers before binding anything. A signal's default action would end the process and leave
    // a socket file behind.
    let mut signals = AgentSignals::install(&runtime)?;
    if !runtime.block_on(signals.run_unless_stopped(AgentAddresses::wait(&config))) {
        return Ok(ExitCode::SUCCESS);
    }
    let (cluster, join_command) = (config.cluster().to_owned(), JoinCommand::of(&config));
    let exit_after_leave = config.exit_after_leave;
    let mut running = Shell::start_on(passed, config, Wiring::new(runtime.handle()), log)?;
    notify(&[NotifyState::Ready]);
    // This thread handles signals, so it must get past an output that nobody reads.
    LOG_QUEUE.drain();
    if wait_for_room(std::io::stdout()) {
        let _ = print_addresses(&mut std::io::BufWriter::new(out), &running, &cluster, &join_command);
    }
    let ended = runtime.block_on(async {
        tokio::select! {
            ended = signals.watch(&mut running) => ended,
            never = reap_orphans() => match never {},
        }
    });
    if ended == Ended::Left && !exit_after_leave && running.has_left_on_request() {
        tracing::info!("idling until a signal ends the process, because exit_after_leave is false");
        runtime.block_on(signals.run_unless_stopped(std::future::pending()));
    }
    runtime.shutdown_background();
    Ok(match ended {
        Ended::Left => ExitCode::SUCCESS,
        Ended::NameTaken { .. } => ExitCode::from(EXIT_WRONG_USE),
        Ended::Aborted | Ended::Crashed => ExitCode::FAILURE,
    })
}

/// Prints addresses and a join command for a user who starts an agent by hand.
fn print_addresses(
    out: &mut dyn Write,
    running: &Running,
    cluster: &str,
    join_command: &JoinCommand,
) -> std::io::Result<()> {
    writeln!(out, "node    {} of cluster {cluster}", running.node())?;
    writeln!(out, "gossip  {}", running.gossip_addr())?;
    writeln!(out, "socket  {}", running.socket().display())?;
    for (kind, addr) in &running.listeners {
        writeln!(out, "{:7} {}", kind.row().key, kind.row().url.replace("ADDR", &addr.to_string()))?;
    }
    match (running.http(), running.listeners.get(&ListenerKind::Https)) {
        (Some(http), _) => writeln!(out, "ui      http://{http}/ui/")?,
        (None, Some(https)) => writeln!(out, "ui      https://{https}/ui/")?,
        (None, None) => {
            writeln!(out, "ui      add --http 127.0.0.1:8500 for the dashboard at http://127.0.0.1:8500/ui/")?
        }
    }
    writeln!(out, "join    {}", join_command.for_agent_at(running.join_addr()))?;
    out.flush()
}

/// The signals that an agent handles.
struct AgentSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    restart: Signal,
}

impl AgentSignals {
    fn install(runtime: &Runtime) -> std::io::Result<Self> {
        let _inside = runtime.enter();
        // With a handler, a write beyond the file size limit fails instead of killing the process. Tokio never removes it.
        drop(signal(SignalKind::from_raw(nix::libc::SIGXFSZ))?);
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            restart: signal(SignalKind::user_defined2())?,
        })
    }

    /// Returns true if `work` completed before a signal asked the process to end.
    async fn run_unless_stopped(&mut self, work: impl Future<Output = ()>) -> bool {
        tokio::select! {
            () = work => true,
            _ = self.interrupt.recv() => false,
            _ = self.terminate.recv() => false,
            _ = self.restart.recv() => false,
        }
    }

    /// Handles signals until the agent has ended.
    async fn watch(&mut self, running: &mut Running) -> Ended {
        let mut asked_to_leave: Option<Instant> = None;
        let mut reloading = None;
        loop {
            tokio::select! {
                ended = running.wait() => return ended,
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                _ = self.restart.recv() => {
                    notify(&[NotifyState::Stopping]);
                    running.stop_for_restart();
                    continue;
                }
                _ = self.hangup.recv() => {
                    reloading = Some(reload(running).await);
                    continue;
                }
                () = done(&mut reloading) => {
                    reloading = None;
                    notify(&[NotifyState::Ready]);
                    continue;
                }
            }
            match asked_to_leave {
                Some(at) if at.elapsed() < ONE_REQUEST => {}
                Some(_) => {
                    tracing::warn!("received a second signal to end: exiting without leaving the cluster");
                    running.abort();
                }
                None => {
                    asked_to_leave = Some(Instant::now());
                    notify(&[NotifyState::Stopping]);
                    running.stop();
                }
            }
        }
    }
}

/// In a container the agent is process 1, and adopts whatever scripts and commands leave behind. Their zombies would use up the
/// container's process limit. This must run on the main thread, which starts no program itself.
async fn reap_orphans() -> Infallible {
    if std::process::id() == 1
        && let Ok(mut children) = signal(SignalKind::child())
    {
        loop {
            crate::host::os::reap_children_of_thread();
            children.recv().await;
        }
    }
    std::future::pending().await
}

/// Asks the driver loop to reload the configuration; the loop logs the result. The notification to systemd
/// contains the monotonic time, so that systemd relates the next `READY=1` to this reload.
async fn reload(running: &Running) -> oneshot::Receiver<Result<(), RequestError>> {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!(%error, "cannot read the monotonic clock"),
    }
    let (reply, done) = oneshot::channel();
    // Sending fails only when the agent is ending. The reply channel is then closed as well.
    running.requests().send(Request::Reload(reply)).await.ok();
    done
}

/// Waits until the current reload has finished.
async fn done(reloading: &mut Option<oneshot::Receiver<Result<(), RequestError>>>) {
    match reloading {
        Some(done) => drop(done.await),
        None => std::future::pending().await,
    }
}
