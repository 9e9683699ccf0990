//! Two small steps for which `shoal run` starts its own program again, so that the command does not outlive a killed wrapper.
//!
//! The *launcher* prepares its own process and then becomes the command. Doing that between `fork` and `exec` would need `unsafe`.
//! It asks the kernel for SIGTERM when the wrapper dies. SIGKILL would leave the workers of nginx and gunicorn on their port.
//!
//! A supervisor kills the wrapper because the command has not stopped in time, so SIGTERM may not be enough. The *reaper*
//! therefore runs while the command is being stopped. If the wrapper dies then, the reaper kills the command a moment later.
//!
//! SIGTERM reaches only the command itself, because a daemon that it has forked, or gunicorn's successor, is meant to outlive it.
//! The reaper's SIGKILL reaches its process group too, because a killed command cannot end its hung workers.

use crate::console::output::Output;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getppid};
use shoal::host::os;
use std::ffi::{OsStr, OsString};
use std::io::{self, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::process::{Child, Command};

/// The first argument of each step. The second is a process ID.
const LAUNCHER: &str = "run-launcher";
const REAPER: &str = "run-reaper";
/// Variables with which systemd says that sockets or a watchdog are meant for one process only.
const PID_VARIABLES: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// The time between the reaper's SIGTERM and its SIGKILL. nginx needs up to 1.6 s to end its workers.
const KILL_AFTER: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The exit codes of shells for a missing command, and for one that cannot be executed.
const NOT_FOUND: u8 = 127;
const NOT_EXECUTABLE: u8 = 126;

/// False in a program that calls the commands as a library, and may do anything when it is started again.
static CAN_START_STEPS: AtomicBool = AtomicBool::new(false);

/// Runs as a step if this process was started as one. Otherwise records that this program can start steps.
pub(in crate::cli) fn run_step() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let pid = arguments.get(1).and_then(|pid| pid.to_str()?.parse().ok()).filter(|pid| *pid > 0);
    match (&arguments[..], pid.map(Pid::from_raw)) {
        ([step, _, program, rest @ ..], Some(wrapper)) if step == LAUNCHER => {
            Some(launch(wrapper, program, rest))
        }
        ([step, _], Some(command)) if step == REAPER => Some(reap(command)),
        _ => {
            CAN_START_STEPS.store(true, Ordering::Relaxed);
            None
        }
    }
}

/// On Linux this is the running program, even if an upgrade has replaced its file.
fn step(name: &str, pid: Pid) -> Option<Command> {
    if !CAN_START_STEPS.load(Ordering::Relaxed) {
        return None;
    }
    let mut command = Command::new(os::own_program().ok()?);
    command.arg0("shoal").arg(name).arg(pid.to_string()).process_group(0);
    Some(command)
}

/// Starts the command in a process group of its own. The calling thread must outlive it.
pub(super) fn spawn_command(words: &[OsString], variables: Vec<(&str, OsString)>) -> io::Result<Child> {
    if let Some(mut launcher) = step(LAUNCHER, Pid::this())
        && let Ok(child) = launcher.args(words).envs(variables.clone()).spawn()
    {
        return Ok(child);
    }
    // A chroot may lack /proc.
    Command::new(&words[0]).args(&words[1..]).envs(variables).process_group(0).spawn()
}

fn launch(wrapper: Pid, program: &OsStr, arguments: &[OsString]) -> ExitCode {
    let ignores_term = os::ignored_signals(Pid::this()).contains(&(Signal::SIGTERM as i32));
    os::signal_when_parent_dies(if ignores_term { Signal::SIGKILL } else { Signal::SIGTERM });
    // While the wrapper ignores SIGCHLD, the kernel would discard the command's exit status.
    while os::ignored_signals(wrapper).contains(&(Signal::SIGCHLD as i32)) && getppid() == wrapper {
        #[expect(clippy::disallowed_methods, reason = "this process has nothing else to do")]
        std::thread::sleep(Duration::from_millis(1));
    }
    if getppid() != wrapper {
        return ExitCode::FAILURE;
    }
    let mut command = std::process::Command::new(program);
    for name in PID_VARIABLES {
        if std::env::var(name).is_ok_and(|pid| pid == wrapper.to_string()) {
            command.env(name, Pid::this().to_string());
            // Since systemd 259, this variable names the receiver of the sockets too, but it is optional.
            if name == "LISTEN_PID" {
                command.env_remove("LISTEN_PIDFDID");
            }
        }
    }
    let error = command.args(arguments).exec();
    let (message, code) = start_failure(&program.to_string_lossy(), &error);
    Output::new(&mut io::sink(), &mut io::stderr()).error(message);
    ExitCode::from(code)
}

/// The message and the exit code for a command that cannot be started.
pub(super) fn start_failure(program: &str, error: &io::Error) -> (String, u8) {
    let hint = if program.contains(' ') { "; omit the quotes, or write -- sh -c '...'" } else { "" };
    let code = if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
    (format!("cannot run {program}: {error}{hint}"), code)
}

/// A running reaper. Dismiss it as soon as the command has exited, because another process may then get the command's ID.
pub(super) struct Reaper(Child);

impl Reaper {
    pub(super) fn start(command: Pid) -> Option<Self> {
        let mut reaper = step(REAPER, command)?;
        reaper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        reaper.spawn().ok().map(Self)
    }

    pub(super) async fn dismiss(mut self) {
        self.0.kill().await.ok();
    }
}

fn reap(command: Pid) -> ExitCode {
    // Only the wrapper has the other end of this pipe, and it writes nothing.
    io::stdin().read_to_end(&mut Vec::new()).ok();
    // The kernel sends none to a command that has changed its user.
    kill(command, Signal::SIGTERM).ok();
    for _ in 0..KILL_AFTER.as_millis() / LOOK_EVERY.as_millis() {
        if kill(command, None).is_err() {
            return ExitCode::SUCCESS;
        }
        #[expect(clippy::disallowed_methods, reason = "this process has nothing else to do")]
        std::thread::sleep(LOOK_EVERY);
    }
    // The command may have left its group.
    killpg(command, Signal::SIGKILL).ok();
    kill(command, Signal::SIGKILL).ok();
    ExitCode::SUCCESS
}
