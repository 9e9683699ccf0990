//! Programs that the node runs: script checks and join programs.
//!
//! A program is started directly, without a shell, and its standard input is empty. If its run ends first, the program
//! and all its descendants are killed (see [`family`]).

mod family;

use crate::host::edge::turns::CallTurns;
use crate::host::os;
use family::ProcessMark;
use nix::unistd::Pid;
use rustix::process::WaitIdOptions;
use std::collections::BTreeMap;
use std::io::{self, PipeWriter};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

/// How long the agent waits for a killed program. If the kernel does not release it, for example because of a
/// failed disk, it is reaped whenever it ends.
const REAP_MAX: Duration = Duration::from_secs(1);

/// A started program. Dropping it kills the program and all its descendants, unless it was reaped. Until then
/// the kernel does not reuse its process ID, so killing its process group is safe.
#[derive(Debug)]
pub(super) struct Subprocess {
    /// The ID of the process, and of its group.
    group: Pid,
    is_reaped: bool,
    mark: ProcessMark,
    runs: Subprocesses,
}

impl Subprocess {
    /// Starts `program`. `outputs` are its standard output and standard error.
    ///
    /// A start blocks until the kernel has loaded the program, which on a dead mount is never. So it runs in another thread,
    /// and waits for the previous start of the same program.
    pub(super) async fn start(
        program: &str,
        args: &[String],
        outputs: [PipeWriter; 2],
        runs: &Subprocesses,
    ) -> io::Result<Self> {
        let turn = runs.starts.acquire(program).await;
        let (program, args, runs) = (program.to_owned(), args.to_vec(), runs.clone());
        tokio::task::spawn_blocking(move || (Self::spawn(&program, &args, outputs, &runs), turn).0).await?
    }

    fn spawn(
        program: &str,
        args: &[String],
        outputs: [PipeWriter; 2],
        runs: &Subprocesses,
    ) -> io::Result<Self> {
        let ([stdout, stderr], mark) = (outputs, ProcessMark::new());
        // Tokio's `Command` loses the running child if it cannot register it with the runtime.
        let child = Command::new(program)
            .args(args)
            .envs(
                crate::host::edge::guest::GuestHost::current()
                    .into_iter()
                    .flat_map(|host| host.environment.iter().cloned()),
            )
            .env(family::VARIABLE, mark.value())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .process_group(0)
            .spawn()?;
        let group = Pid::from_raw(child.id().cast_signed());
        let is_ending = !runs.enter(group, &mark);
        let program = Self { group, is_reaped: false, mark, runs: runs.clone() };
        // If the agent is ending, dropping `program` kills it.
        if is_ending { Err(io::Error::other("the agent is ending")) } else { Ok(program) }
    }

    /// Waits until the process has exited, without reaping it. The future can be dropped and created again.
    pub(super) async fn ended(&self) -> io::Result<ExitStatus> {
        exit_of(self.group, WaitIdOptions::NOWAIT).await
    }

    /// Waits for the program, and reaps it. Processes that it left behind are not killed.
    pub(super) async fn reap(&mut self) {
        if !self.is_reaped {
            self.is_reaped = exit_of(self.group, WaitIdOptions::empty()).await.is_ok();
        }
    }

    /// Kills the program and all its descendants.
    pub(super) async fn kill_and_reap(&mut self) {
        self.kill();
        if tokio::time::timeout(REAP_MAX, self.reap()).await.is_err() {
            tracing::debug!(pid = self.group.as_raw(), "a killed process has not exited yet");
        }
    }

    fn kill(&self) {
        // A program that was reaped no longer has a process ID.
        if !self.is_reaped {
            family::end(&BTreeMap::from([(self.group, self.mark.clone())]));
        }
    }
}

impl Drop for Subprocess {
    fn drop(&mut self) {
        self.kill();
        self.runs.leave(self.group);
        if !self.is_reaped
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(exit_of(self.group, WaitIdOptions::empty()));
        }
    }
}

async fn exit_of(child: Pid, options: WaitIdOptions) -> io::Result<ExitStatus> {
    let mut children = signal(SignalKind::child())?;
    loop {
        if let Some(ended) = os::child_status(child, WaitIdOptions::EXITED | options)? {
            let code = ended.exit_status().map(|code| (code & 0xff) << 8);
            let status = code.or(ended.terminating_signal()).ok_or(io::ErrorKind::InvalidData)?;
            return Ok(ExitStatus::from_raw(status));
        }
        children.recv().await;
    }
}

/// The programs of all runs. This allows killing them without waiting for their tasks.
#[derive(Debug, Clone, Default)]
pub(super) struct Subprocesses {
    table: Arc<Mutex<SubprocessTable>>,
    starts: CallTurns<()>,
}

#[derive(Debug, Default)]
struct SubprocessTable {
    running: BTreeMap<Pid, ProcessMark>,
    is_ending: bool,
}

impl Subprocesses {
    /// Kills all programs, and lets no further program run.
    pub(super) fn end(&self) {
        let mut state = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_ending = true;
        if !state.running.is_empty() {
            family::end(&state.running);
        }
    }

    /// Whether a start has failed for lack of something that the host's servers still have.
    pub(super) async fn is_own_shortage(&self, error: &io::Error) -> bool {
        if error.kind() != io::ErrorKind::WouldBlock {
            return os::shortage::is_shortage(error);
        }
        // This reads about every process, so it runs in one thread at a time.
        let turn = self.starts.acquire("/proc").await;
        let fills = move || (os::shortage::fills_task_limit(family::all_marked()), turn).0;
        tokio::task::spawn_blocking(fills).await.unwrap_or(false)
    }

    /// Registers a program that has just started. Returns false if it must be killed because the agent is
    /// ending.
    fn enter(&self, group: Pid, mark: &ProcessMark) -> bool {
        let mut state = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        state.running.insert(group, mark.clone());
        !state.is_ending
    }

    /// Removes a program that was reaped or killed.
    fn leave(&self, group: Pid) {
        self.table.lock().unwrap_or_else(PoisonError::into_inner).running.remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_that_starts_during_the_runtimes_shutdown_is_killed() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("builds");
        let handle = runtime.handle().clone();
        drop(runtime);
        let _context = handle.enter();
        let (output, writer) = io::pipe().expect("opens");
        let outputs = [writer.try_clone().expect("opens"), writer];
        let args = ["-c", "sleep 20; echo survived"].map(String::from);

        drop(Subprocess::spawn("sh", &args, outputs, &Subprocesses::default()));

        assert_eq!(io::read_to_string(output).expect("reads"), "");
    }
}
