//! Script checks: runs a program and maps its exit code to a status.
//!
//! The program is started directly, without a shell, and its standard input is empty. If the run ends before
//! the program, because of a timeout, a removed check or the end of the agent, the program and all its
//! descendants are killed (see [`super::family`]).
//!
//! The result is available when the program has ended. Background processes that still hold its output belong
//! to the run ([`Rest`]) and are killed at the end of the timeout. Background processes with other outputs
//! are left alone, such as a daemon that the program has restarted.

use super::capture::OutputTail;
use super::family::{self, ProcessMark};
use super::{CheckFault, Context, Finding, fault};
use crate::follow::exit::describe_exit;
use crate::model::{ActiveCheck, CheckStatus, show_duration};
use crate::os;
use nix::unistd::Pid;
use rustix::process::WaitIdOptions;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Size of one read in bytes, the capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

/// Number of bytes after which reading slows down. A program with endless output is blocked, and the agent
/// does not waste CPU time on discarding the output.
const READ_FREELY_BYTES_MAX: u64 = 1 << 20;

/// Pause between reads after that.
const READ_PAUSE: Duration = Duration::from_millis(1);

/// How long the agent waits for a killed program. If the kernel does not release it, for example because of a
/// failed disk, it is reaped whenever it ends.
const REAP_MAX: Duration = Duration::from_secs(1);

/// How long the agent waits for remaining output after the program has ended.
const OUTPUT_REST_MAX: Duration = Duration::from_millis(200);

/// Processes that still hold the output of a run whose program has ended. Dropping it kills them.
#[derive(Debug)]
pub(super) struct Rest {
    program: ScriptProcess,
    output: pipe::Receiver,
    until: Instant,
}

impl Rest {
    /// Waits for the end of these processes, and kills them at the end of the run's timeout.
    pub(super) async fn ended(mut self) {
        let mut nothing = OutputTail::new(0);
        if tokio::time::timeout_at(self.until, read(&mut self.output, &mut nothing)).await.is_ok() {
            self.program.reap().await;
        }
    }
}

/// Runs the program until it ends or the timeout has passed.
pub(super) async fn run(args: &[String], check: &ActiveCheck, context: &Context) -> (Finding, Option<Rest>) {
    let until = Instant::now() + check.timeout;
    let (mut program, mut output) = match start(args, &context.scripts) {
        Ok(started) => started,
        Err(fault) => return (Finding::critical(fault), None),
    };
    let mut capture = OutputTail::new(check.output_bytes_max);
    let ended = tokio::time::timeout_at(until, async {
        tokio::select! {
            () = read(&mut output, &mut capture) => return (program.ended().await, true),
            _ = program.ended() => {}
        }
        let read = read(&mut output, &mut capture);
        let is_read = tokio::time::timeout(OUTPUT_REST_MAX, read).await.is_ok();
        (program.ended().await, is_read)
    })
    .await;
    capture.end();
    let finding = finding(args, check, &capture, ended.as_ref().ok().map(|(exit, _)| exit));
    match ended {
        Ok((_, true)) => {
            program.reap().await;
            (finding, None)
        }
        Ok((_, false)) => (finding, Some(Rest { program, output, until })),
        Err(_) => {
            program.kill();
            if tokio::time::timeout(REAP_MAX, program.child.wait()).await.is_err() {
                tracing::debug!(program = args[0], "the killed program of a check has not ended yet");
            }
            (finding, None)
        }
    }
}

/// Converts the end of the program to a finding. `None` means that the run timed out.
fn finding(
    args: &[String],
    check: &ActiveCheck,
    capture: &OutputTail,
    exit: Option<&io::Result<ExitStatus>>,
) -> Finding {
    match exit {
        Some(Ok(exit)) => {
            let status = match exit.code() {
                Some(0) => CheckStatus::Passing,
                Some(1) => CheckStatus::Warning,
                Some(_) | None => CheckStatus::Critical,
            };
            let said_nothing = capture.total() == 0 && status != CheckStatus::Passing;
            Finding { status, output: if said_nothing { describe_exit(*exit) } else { capture.text() } }
        }
        Some(Err(error)) => Finding::critical(CheckFault::at(format_args!("wait for {:?}", args[0]), error)),
        None => {
            let mut text = format!("Timed out ({}) running check", show_duration(check.timeout));
            if capture.total() > 0 {
                text.push_str("\n\n");
                text.push_str(&capture.text());
            }
            Finding::critical(text)
        }
    }
}

fn start(args: &[String], runs: &ScriptRuns) -> Result<(ScriptProcess, pipe::Receiver), CheckFault> {
    let Some((name, rest)) = args.split_first() else {
        return Err(CheckFault::new("args is empty: expected a program and its arguments"));
    };
    let failed = |error: io::Error| {
        if error.kind() == io::ErrorKind::NotFound && !name.contains('/') {
            return CheckFault::new(format!("exec: {name:?}: executable file not found in $PATH"));
        }
        CheckFault::new(format!("exec: {name:?}: {}", fault::reason(&error)))
    };
    // One pipe for standard output and standard error, to keep their lines in order.
    let (reader, writer) = io::pipe().map_err(failed)?;
    let output = pipe::Receiver::from_owned_fd(OwnedFd::from(reader)).map_err(failed)?;
    let mark = ProcessMark::new();
    let mut command = Command::new(name);
    command
        .args(rest)
        .env(family::VARIABLE, mark.value())
        .stdin(Stdio::null())
        .stdout(writer.try_clone().map_err(failed)?)
        .stderr(writer)
        .process_group(0)
        .kill_on_drop(true);
    let child = command.spawn().map_err(failed)?;
    Ok((ScriptProcess::new(child, mark, runs)?, output))
}

/// Reads until all writers have closed the pipe.
async fn read(output: &mut pipe::Receiver, capture: &mut OutputTail) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match output.read(&mut buffer).await {
            Ok(0) | Err(_) => return,
            Ok(length) => capture.push(&buffer[..length]),
        }
        if capture.total() > READ_FREELY_BYTES_MAX {
            tokio::time::sleep(READ_PAUSE).await;
        }
    }
}

/// A started program. Dropping it kills the program and all its descendants, unless it was reaped. Until then
/// the kernel does not reuse its process ID, so killing its process group is safe.
#[derive(Debug)]
struct ScriptProcess {
    child: Child,
    group: Option<Pid>,
    mark: ProcessMark,
    runs: ScriptRuns,
}

impl ScriptProcess {
    fn new(child: Child, mark: ProcessMark, runs: &ScriptRuns) -> Result<Self, CheckFault> {
        let group = child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let is_ending = group.is_some_and(|group| !runs.enter(group, &mark));
        let program = Self { child, group, mark, runs: runs.clone() };
        // If the agent is ending, dropping `program` kills it.
        if is_ending { Err(CheckFault::new("the agent is ending")) } else { Ok(program) }
    }

    /// Waits until the program has ended, without reaping it. The future can be dropped and created again.
    async fn ended(&self) -> io::Result<ExitStatus> {
        let group = self.group.ok_or(io::ErrorKind::NotFound)?;
        let mut children = signal(SignalKind::child())?;
        loop {
            if let Some(ended) = os::child_status(group, WaitIdOptions::EXITED | WaitIdOptions::NOWAIT)? {
                let code = ended.exit_status().map(|code| (code & 0xff) << 8);
                let status = code.or(ended.terminating_signal()).ok_or(io::ErrorKind::InvalidData)?;
                return Ok(ExitStatus::from_raw(status));
            }
            children.recv().await;
        }
    }

    /// Reaps a program that has ended. Processes that it left behind are not killed.
    async fn reap(&mut self) {
        // The program has ended, so this returns at once.
        let _ = self.child.wait().await;
    }

    fn kill(&self) {
        // A program that was reaped no longer has a process ID.
        if self.child.id().is_some()
            && let Some(group) = self.group
        {
            family::end(&BTreeMap::from([(group, self.mark.clone())]));
        }
    }
}

impl Drop for ScriptProcess {
    fn drop(&mut self) {
        self.kill();
        if let Some(group) = self.group {
            self.runs.leave(group);
        }
    }
}

/// The programs of all runs. This allows killing them without waiting for their tasks.
#[derive(Debug, Clone, Default)]
pub(super) struct ScriptRuns(Arc<Mutex<ScriptTable>>);

#[derive(Debug, Default)]
struct ScriptTable {
    running: BTreeMap<Pid, ProcessMark>,
    is_ending: bool,
}

impl ScriptRuns {
    /// Kills all programs, and lets no further program run.
    pub(super) fn end(&self) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_ending = true;
        if !state.running.is_empty() {
            family::end(&state.running);
        }
    }

    /// Registers a program that has just started. Returns false if it must be killed because the agent is
    /// ending.
    fn enter(&self, group: Pid, mark: &ProcessMark) -> bool {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.running.insert(group, mark.clone());
        !state.is_ending
    }

    /// Removes a program that was reaped or killed.
    fn leave(&self, group: Pid) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).running.remove(&group);
    }
}
