//! Runs the commands that users configure, such as those of `--exec` and `--verify`.
//!
//! Each command runs as `/bin/sh -c` in its own process group, so that a signal reaches every process it
//! started. The callers decide when to run a command and what a failure means.

use crate::host::edge::task;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::future::{Future, pending};
use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinHandle;

/// Longer time limits are cut to this, which is as good as none.
const RUN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Maximum output that is kept of a command, in bytes. The rest is read and discarded.
const OUTPUT_BYTES_MAX: usize = 4_096;
/// How long to wait for remaining output after a command ended. Processes that it left behind may keep the
/// pipe open for ever.
const OUTPUT_REST_MAX: Duration = Duration::from_millis(200);

/// Captures the standard output and standard error of a command.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandCapture(Arc<Mutex<Vec<u8>>>);

impl CommandCapture {
    fn lock(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The captured output without trailing whitespace.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.lock()).trim_end().to_owned()
    }

    async fn read(self, mut from: pipe::Receiver) {
        let mut buffer = [0; 4_096];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let mut kept = self.lock();
            let room = OUTPUT_BYTES_MAX.saturating_sub(kept.len());
            kept.extend(buffer.iter().take(length.min(room)));
        }
    }
}

/// A shell command, ready to run.
pub struct ShellCommand {
    command: Command,
    capture: Option<CommandCapture>,
}

impl ShellCommand {
    pub fn new(line: &str) -> Self {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(line).process_group(0);
        Self { command, capture: None }
    }

    /// Captures its output instead of sending it where this process writes.
    pub(crate) fn captured(self, capture: &CommandCapture) -> Self {
        Self { capture: Some(capture.clone()), ..self }
    }

    /// Sets a variable of its environment, or removes it.
    pub fn env(mut self, name: &str, value: Option<impl AsRef<OsStr>>) -> Self {
        match value {
            Some(value) => self.command.env(name, value),
            None => self.command.env_remove(name),
        };
        self
    }

    /// Starts it with `input` on its standard input.
    pub fn start(mut self, input: Vec<u8>) -> io::Result<CommandRun> {
        let reading = match self.capture.take() {
            Some(capture) => {
                let (reader, writer) = io::pipe()?;
                self.command.stdout(writer.try_clone()?).stderr(writer);
                let reader = pipe::Receiver::from_owned_fd(reader.into())?;
                Some(tokio::spawn(task::inherit(capture.read(reader))))
            }
            None => None,
        };
        let mut child = self.command.stdin(Stdio::piped()).spawn()?;
        let stdin = child.stdin.take();
        // In a task of its own, because the command may read its input late or not at all.
        let feeding = tokio::spawn(task::inherit(async move {
            if let Some(mut stdin) = stdin {
                stdin.write_all(&input).await.ok();
            }
        }));
        Ok(CommandRun { child, feeding, reading })
    }
}

/// A running command. Dropping this value does not end the command.
pub struct CommandRun {
    child: Child,
    feeding: JoinHandle<()>,
    reading: Option<JoinHandle<()>>,
}

impl CommandRun {
    /// Waits until it ends. Dropping the future loses nothing.
    pub async fn ended(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits briefly for the remaining output.
    async fn take_rest(&mut self) {
        if let Some(reading) = &mut self.reading {
            tokio::time::timeout(OUTPUT_REST_MAX, reading).await.ok();
        }
    }

    /// Sends `signal` to all processes of the command that still run.
    pub fn signal(&self, signal: Signal) {
        // Without a process id the command has been waited for, and the kernel may have reused the number.
        if let Some(group) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            // This fails if the command has just ended. Then its exit status comes next.
            killpg(Pid::from_raw(group), signal).ok();
        }
    }
}

impl Drop for CommandRun {
    fn drop(&mut self) {
        // A command may end without reading its input, and another process may still hold the input open.
        self.feeding.abort();
        if let Some(reading) = &self.reading {
            reading.abort();
        }
    }
}

/// How a run of a command ended.
#[derive(Debug)]
pub(crate) enum RunEnd {
    /// The command exited by itself.
    Ended(ExitStatus),
    /// It exceeded its time limit and was killed.
    Late,
    /// This process received a signal and passed it on.
    Stopped,
}

/// The signals of this process, received while it waits for something else.
pub(crate) struct Attention {
    signals: UnboundedReceiver<Signal>,
    /// A SIGHUP arrived while waiting for something else.
    again: bool,
}

impl Attention {
    pub(crate) fn new(signals: UnboundedReceiver<Signal>) -> Self {
        Self { signals, again: false }
    }

    /// Waits for a signal. Returns `true` for SIGHUP, including an earlier one, and `false` for signals that
    /// ask this process to end. Dropping the future loses nothing.
    pub(crate) async fn is_again(&mut self) -> bool {
        if self.again {
            self.again = false;
            return true;
        }
        match self.signals.recv().await {
            Some(signal) => signal == Signal::SIGHUP,
            None => pending().await,
        }
    }

    /// Waits for `future`. Returns `None` if a signal asks this process to end first.
    pub(crate) async fn or_stopped<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        loop {
            task::select! {
                value = &mut future => return Some(value),
                Some(signal) = self.signals.recv() => match signal {
                    Signal::SIGHUP => self.again = true,
                    _ => return None,
                },
            }
        }
    }

    /// Runs `command` for at most `within`. The first signal is passed on to it, and a second one kills it.
    /// In any case this returns only after the command has ended.
    pub(crate) async fn run(&mut self, command: ShellCommand, within: Duration) -> io::Result<RunEnd> {
        #[cfg(test)]
        if let Some(process) = crate::host::edge::simulated() {
            return Ok(self.or_stopped(process.reload_proxy()).await.map_or(RunEnd::Stopped, RunEnd::Ended));
        }
        let mut run = command.start(Vec::new())?;
        let mut late = pin!(tokio::time::sleep(within.min(RUN_MAX)));
        let (mut stopped, mut is_late) = (false, false);
        loop {
            task::select! {
                status = run.ended() => {
                    let status = status?;
                    run.take_rest().await;
                    return Ok(match (stopped, is_late) {
                        (true, _) => RunEnd::Stopped,
                        (false, true) => RunEnd::Late,
                        (false, false) => RunEnd::Ended(status),
                    });
                }
                () = &mut late, if !is_late => {
                    is_late = true;
                    run.signal(Signal::SIGKILL);
                }
                Some(signal) = self.signals.recv() => match signal {
                    Signal::SIGHUP => self.again = true,
                    signal => {
                        let second = std::mem::replace(&mut stopped, true);
                        run.signal(if second { Signal::SIGKILL } else { signal });
                    }
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::follow::exit::describe_exit;

    async fn run(line: &str, input: &[u8]) -> String {
        let command = ShellCommand::new(line).env("SHOAL_TEST", Some("x")).env("HOME", None::<&str>);
        let mut run = command.start(input.to_vec()).expect("starts");
        describe_exit(run.ended().await.expect("ends"))
    }

    #[tokio::test]
    async fn passes_environment_and_input_and_reports_the_exit() {
        assert_eq!(
            run("test \"$SHOAL_TEST$HOME\" = x && test \"$(cat)\" = hello", b"hello").await,
            "exit code 0"
        );
        assert_eq!(run("exit 7", b"").await, "exit code 7");
        assert_eq!(run("kill -TERM $$", b"").await, "ended by SIGTERM");
    }

    #[tokio::test]
    async fn captures_limited_output_without_delaying_the_end() {
        let mut attention = Attention::new(tokio::sync::mpsc::unbounded_channel().1);
        let long = Duration::from_secs(60);
        let capture = CommandCapture::default();
        let command = ShellCommand::new("echo one; echo two >&2; sleep 300 & exit 3").captured(&capture);
        let end = attention.run(command, long).await.expect("runs");
        assert!(matches!(end, RunEnd::Ended(status) if status.code() == Some(3)), "{end:?}");
        assert_eq!(capture.text(), "one\ntwo");
        let capture = CommandCapture::default();
        let command = ShellCommand::new("head -c 1000000 /dev/zero | tr '\\0' x").captured(&capture);
        attention.run(command, long).await.expect("runs");
        assert_eq!(capture.text().len(), OUTPUT_BYTES_MAX);
    }

    #[tokio::test]
    async fn command_may_leave_large_input_unread() {
        assert_eq!(run("exit 0", &vec![b'x'; 1 << 22]).await, "exit code 0");
    }

    #[tokio::test]
    async fn signal_reaches_the_whole_process_group() {
        let mut run = ShellCommand::new("sleep 300; exit 3").start(Vec::new()).expect("starts");
        run.signal(Signal::SIGTERM);
        assert_eq!(describe_exit(run.ended().await.expect("ends")), "ended by SIGTERM");
        // The kernel may have given its process id to another process by now.
        run.signal(Signal::SIGTERM);
    }

    #[tokio::test]
    async fn run_ends_by_exit_timeout_or_signal() {
        let (signal, signals) = tokio::sync::mpsc::unbounded_channel();
        let mut attention = Attention::new(signals);
        let (short, long) = (Duration::from_millis(50), Duration::MAX);
        let end = attention.run(ShellCommand::new("exit 3"), long).await.expect("runs");
        assert!(matches!(end, RunEnd::Ended(status) if status.code() == Some(3)), "{end:?}");
        let end = attention.run(ShellCommand::new("sleep 300; :"), short).await.expect("runs");
        assert!(matches!(end, RunEnd::Late), "{end:?}");
        for number in [Signal::SIGHUP, Signal::SIGTERM] {
            signal.send(number).expect("it listens");
        }
        let end = attention.run(ShellCommand::new("sleep 300; :"), long).await.expect("runs");
        assert!(matches!(end, RunEnd::Stopped), "{end:?}");
        assert!(attention.is_again().await, "the SIGHUP is remembered");
    }
}
