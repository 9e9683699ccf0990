//! Starts a worker, sends it answers and receives its replies.

use super::message::{NewTemplateData, OUTPUT_BYTES_MAX, RenderJob, WorkerOutcome, WorkerReply};
use super::worker;
use crate::follow::exit::describe_exit;
use crate::host::os;
use std::io;
use std::process::{ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The only argument of a worker.
const ARGUMENT: &str = "render-worker";
/// Maximum wait for a reply. A worker ends itself earlier, except on a very busy host.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Maximum size of a reply without the text, in bytes: enough for 10,000 names of services.
const REPLY_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of bytes that are read of a worker's standard error.
const STDERR_BYTES_MAX: u64 = 4_096;

/// Whether this program can be started as a worker.
static CAN_START_WORKERS: AtomicBool = AtomicBool::new(false);

/// Runs as a worker if this process was started as one. Otherwise records that this program can start
/// workers.
pub fn run_worker() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_some_and(|first| first == ARGUMENT) && arguments.next().is_none() {
        return Some(worker::main());
    }
    CAN_START_WORKERS.store(true, Ordering::Relaxed);
    None
}

trait WorkerStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> WorkerStream for S {}

/// A worker and its template.
pub(super) struct Worker {
    name: String,
    stream: Box<dyn WorkerStream>,
    /// Killed when this is dropped. `None` if the worker is a thread.
    child: Option<Child>,
}

impl Worker {
    /// Starts a worker.
    pub(super) async fn start(job: &RenderJob) -> io::Result<Self> {
        #[cfg(test)]
        if crate::host::edge::simulated().is_some() {
            return Ok(Self {
                name: job.name.clone(),
                stream: Box::new(super::testing::start_worker(job)),
                child: None,
            });
        }
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let stream = Box::new(UnixStream::from_std(ours)?);
        let child = if CAN_START_WORKERS.load(Ordering::Relaxed) {
            let mut command = Command::new(os::own_program()?);
            command.arg(ARGUMENT).process_group(0).kill_on_drop(true);
            command.stdin(Stdio::from(std::os::fd::OwnedFd::from(theirs))).stdout(Stdio::null());
            Some(command.stderr(Stdio::piped()).spawn()?)
        } else if worker::start_thread(&theirs) {
            None
        } else {
            return Err(io::Error::other("no thread can be started"));
        };
        let mut worker = Self { name: job.name.clone(), stream, child };
        // If the worker has already ended, `render` reports why.
        worker.send(&serde_json::to_vec(job)?).await.ok();
        Ok(worker)
    }

    /// Renders with further `answers`. Also returns the text if the outcome is [`WorkerOutcome::Rendered`].
    pub(super) async fn render(&mut self, answers: &NewTemplateData<'_>) -> (WorkerReply, String) {
        let problem = match timeout(WAIT_MAX, self.exchange(answers)).await {
            Ok(Ok((mut reply, text))) => {
                if let WorkerOutcome::Failed(problem) = &mut reply.outcome
                    && !problem.starts_with(&self.name)
                {
                    *problem = format!("{}: {problem}", self.name);
                }
                return (reply, text);
            }
            Ok(Err(error)) => self.describe_failure(&error).await,
            Err(_) => format!("it takes more than {} s", WAIT_MAX.as_secs()),
        };
        let outcome = WorkerOutcome::Failed(format!("{}: {problem}", self.name));
        (WorkerReply { asked: [].into(), outcome }, String::new())
    }

    async fn exchange(&mut self, answers: &NewTemplateData<'_>) -> io::Result<(WorkerReply, String)> {
        self.send(&serde_json::to_vec(answers)?).await?;
        let reply: WorkerReply = serde_json::from_slice(&self.receive(REPLY_BYTES_MAX).await?)?;
        let text = match reply.outcome {
            WorkerOutcome::Rendered { .. } => self.receive(OUTPUT_BYTES_MAX).await?,
            WorkerOutcome::Missing(_) | WorkerOutcome::Failed(_) => Vec::new(),
        };
        Ok((reply, String::from_utf8(text).map_err(io::Error::other)?))
    }

    async fn send(&mut self, body: &[u8]) -> io::Result<()> {
        self.stream.write_all(&(body.len() as u64).to_le_bytes()).await?;
        self.stream.write_all(body).await
    }

    async fn receive(&mut self, most: u64) -> io::Result<Vec<u8>> {
        let length = self.stream.read_u64_le().await?;
        if length > most {
            return Err(io::Error::other(format!("a message of {length} bytes, expected at most {most}")));
        }
        let mut body = Vec::new();
        (&mut self.stream).take(length).read_to_end(&mut body).await?;
        if body.len() as u64 == length { Ok(body) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Describes why a worker ended without an answer.
    async fn describe_failure(&mut self, error: &io::Error) -> String {
        let Some(child) = &mut self.child else { return format!("it cannot be rendered: {error}") };
        let mut stderr_text = Vec::new();
        if let Some(stderr) = child.stderr.take() {
            timeout(Duration::from_secs(1), stderr.take(STDERR_BYTES_MAX).read_to_end(&mut stderr_text))
                .await
                .ok();
        }
        let stderr_text = String::from_utf8_lossy(&stderr_text);
        if stderr_text.contains("overflowed its stack") {
            return "its values are nested too deeply".to_owned();
        }
        if stderr_text.contains("memory allocation") {
            return worker::too_much_memory();
        }
        let ended = match timeout(Duration::from_secs(1), child.wait()).await {
            Ok(Ok(status)) => describe_exit(status),
            _ => error.to_string(),
        };
        format!("the process that renders it ended without an answer: {ended} {}", stderr_text.trim())
            .trim_end()
            .to_owned()
    }
}
