//! Script checks: runs a program and maps its exit code to a status.
//!
//! The program is started directly, without a shell, and its standard input is empty. If the run ends before
//! the program, because of a timeout, a removed check or the end of the agent, the program and all its
//! descendants are killed (see [`crate::node::subprocess`]).
//!
//! The result is available when the program has ended. Background processes that still hold its output belong
//! to the run ([`Rest`]) and are killed at the end of the timeout. Background processes with other outputs
//! are left alone, such as a daemon that the program has restarted.

use super::capture::OutputTail;
use super::{CheckFault, Context, Finding, fault};
use crate::follow::exit::describe_exit;
use crate::model::{ActiveCheck, CheckStatus, show_duration};
use crate::node::subprocess::Subprocess;
use std::io;
use std::os::fd::OwnedFd;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::Instant;

/// Size of one read in bytes, the capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

/// Number of bytes after which reading slows down. A program with endless output is blocked, and the agent
/// does not waste CPU time on discarding the output.
const READ_FREELY_BYTES_MAX: u64 = 1 << 20;

/// Pause between reads after that.
const READ_PAUSE: Duration = Duration::from_millis(1);

/// How long the agent waits for remaining output after the program has ended.
const OUTPUT_REST_MAX: Duration = Duration::from_millis(200);

/// Processes that still hold the output of a run whose program has ended. Dropping it kills them.
#[derive(Debug)]
pub(super) struct Rest {
    program: Subprocess,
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
    let (mut program, mut output) = match tokio::time::timeout_at(until, start(args, context)).await {
        Ok(Ok(started)) => started,
        Ok(Err(fault)) => return (Finding::critical(fault), None),
        Err(_) => {
            let text = format!("Timed out ({}) loading {:?}", show_duration(check.timeout), args[0]);
            return (Finding::critical(text), None);
        }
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
            program.kill_and_reap().await;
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

async fn start(args: &[String], context: &Context) -> Result<(Subprocess, pipe::Receiver), CheckFault> {
    let Some((name, rest)) = args.split_first() else {
        return Err(CheckFault::new("args is empty: expected a program and its arguments"));
    };
    let error = match start_with_pipe(name, rest, context).await {
        Ok(started) => return Ok(started),
        Err(error) => error,
    };
    context.note_failure(context.scripts.is_own_shortage(&error).await);
    if error.kind() == io::ErrorKind::NotFound && !name.contains('/') {
        return Err(CheckFault::new(format!("exec: {name:?}: executable file not found in $PATH")));
    }
    Err(CheckFault::new(format!("exec: {name:?}: {}", fault::reason(&error))))
}

/// Uses one pipe for standard output and standard error, to keep their lines in order.
async fn start_with_pipe(
    name: &str,
    args: &[String],
    context: &Context,
) -> io::Result<(Subprocess, pipe::Receiver)> {
    let (reader, writer) = io::pipe()?;
    let output = pipe::Receiver::from_owned_fd(OwnedFd::from(reader))?;
    let outputs = [writer.try_clone()?, writer];
    Ok((Subprocess::start(name, args, outputs, &context.scripts).await?, output))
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
