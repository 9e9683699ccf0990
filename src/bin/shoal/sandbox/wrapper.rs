//! `shoal sandbox exec`: makes a command and all of its descendants share the fate of a host.
//!
//! The wrapper is a subreaper, so even a daemon stays its descendant. A process group would lose the command of `shoal run`,
//! and a mark in the environment would lose nginx, which overwrites it.
//!
//! It forwards SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2. Killing the wrapper kills the application, except for daemons
//! that overwrite their environment.

use super::applications::{ApplicationEnd, MARK, MessageStream, WrapperMessage};
use super::directory::{HostDescription, SandboxDescription, WRAPPER_SOCKET};
use super::hosts::PowerState;
use super::isolation::SandboxNamespaces;
use super::{environment, processes, proxies};
use crate::console::signals::signals_of;
use anyhow::Context as _;
use nix::sys::signal::Signal::{SIGCHLD, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid, setpgid};
use shoal::host::os;
use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::process::{Command, ExitCode};

const KILLED: u8 = 128 + SIGKILL as u8;

#[derive(Debug, thiserror::Error)]
#[error("cannot start {0:?}")]
pub(super) struct NotStarted(pub(super) OsString);

pub(super) async fn run(
    sandbox: &SandboxDescription,
    host: &HostDescription,
    command: &[OsString],
) -> anyhow::Result<ExitCode> {
    let mut signals = signals_of(&[SIGCHLD, SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2])?;
    // bash replaces itself with its last command, which then has the script's background jobs as its children.
    let inherited = processes::children(getpid());
    let descendants = || processes::descendants(getpid(), &inherited);
    os::adopt_orphans(true);
    // The wrapper must outlive a test whose whole group is killed. But only the foreground group can use a terminal.
    let is_interactive = std::io::stdin().is_terminal();
    if !is_interactive {
        setpgid(getpid(), getpid()).ok();
    }
    let stream = tokio::net::UnixStream::connect(sandbox.directory.join(WRAPPER_SOCKET)).await;
    let mut stream = MessageStream::new(stream.context("the sandbox has ended")?);
    let (mark, shown) = (rand::random(), command.join(" ".as_ref()).to_string_lossy().into_owned());
    stream.send(&WrapperMessage::Hello { host: host.name.clone(), command: shown, mark }).await;

    let (mut child, mut status, mut end) = (None, None, None);
    loop {
        tokio::select! {
            state = stream.receive() => {
                match state.unwrap_or(PowerState::Off) {
                    PowerState::On if child.is_none() => child = Some(start(command, sandbox, host, mark)?),
                    PowerState::On => processes::resume(descendants()),
                    PowerState::Frozen | PowerState::Hung => processes::suspend(descendants),
                    PowerState::Off => {
                        let child = child.with_context(|| format!("{} is powered off", host.name))?;
                        let was_running = !descendants().is_empty();
                        processes::kill_all(descendants).await;
                        // A process with threads looks dead before it has closed its ports.
                        reap(child, &mut status, &inherited, WaitPidFlag::empty());
                        if was_running {
                            // The command of a daemon has exited with status 0 long ago.
                            (status, end) = (Some(KILLED), Some(ApplicationEnd::PowerCut));
                        }
                        break;
                    }
                }
                stream.send(&WrapperMessage::Done).await;
            }
            Some(signal) = signals.recv() => match (signal, child) {
                (_, None) => return Ok(ExitCode::from(128 + signal as u8)),
                (SIGCHLD, Some(child)) => {
                    if !reap(child, &mut status, &inherited, WaitPidFlag::WNOHANG) {
                        break;
                    }
                }
                // The terminal has sent these to the whole group.
                (SIGINT | SIGQUIT, _) if is_interactive && status.is_none() => {}
                (_, Some(child)) if status.is_none() => processes::signal(&[child], signal),
                _ => processes::signal(&adopted(&inherited), signal),
            },
        }
    }
    let status = status.unwrap_or(KILLED);
    stream.send(&WrapperMessage::Ended(end.unwrap_or(ApplicationEnd::Exited(status)))).await;
    if is_interactive && status == KILLED {
        // A shell restores its terminal only after a job that has died of a signal.
        processes::signal(&[getpid()], SIGKILL);
    }
    Ok(ExitCode::from(status))
}

fn start(
    words: &[OsString],
    sandbox: &SandboxDescription,
    host: &HostDescription,
    mark: u64,
) -> anyhow::Result<Pid> {
    if sandbox.isolated {
        SandboxNamespaces::of(&sandbox.directory).enter(&host.name).with_context(|| {
            let expected = match std::env::var("SANDBOX_HOST") {
                Ok(current) => {
                    format!("`exec` to be called by the test or its script, not on the host {current}")
                }
                Err(_) => "the same user and container as the sandbox's".to_owned(),
            };
            format!("cannot enter {}: expected {expected}", host.name)
        })?;
    }
    let mut command = Command::new(&words[0]);
    for (name, _) in std::env::vars_os().filter(|(name, _)| environment::is_scrubbed(name)) {
        command.env_remove(name);
    }
    command.env("PATH", environment::search_path()?);
    command.args(&words[1..]).envs(&host.env).envs(proxies::exceptions(sandbox)).env(MARK, mark.to_string());
    let child = command.spawn().context(NotStarted(words[0].clone()))?;
    Ok(Pid::from_raw(child.id().try_into()?))
}

fn adopted(inherited: &[Pid]) -> Vec<Pid> {
    processes::children(getpid()).into_iter().filter(|child| !inherited.contains(child)).collect()
}

/// Notes the exit status of `child` as a shell would. Returns whether any process is left, apart from the `inherited` ones.
fn reap(child: Pid, status: &mut Option<u8>, inherited: &[Pid], flags: WaitPidFlag) -> bool {
    loop {
        if !inherited.is_empty() && adopted(inherited).is_empty() {
            return false;
        }
        match waitpid(None, Some(flags)) {
            Ok(WaitStatus::Exited(process, code)) if process == child => *status = code.try_into().ok(),
            Ok(WaitStatus::Signaled(process, signal, _)) if process == child => {
                *status = Some(128 + signal as u8)
            }
            Ok(WaitStatus::StillAlive) => return true,
            Err(nix::Error::ECHILD) => return false,
            _ => {}
        }
    }
}
