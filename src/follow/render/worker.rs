//! The process that renders one template and then exits.
//!
//! A template is a program, and minijinja limits most of what it does: steps, bytes and calls cost fuel. Some
//! of it cannot be limited from inside. Doubling a list 40 times takes all memory in one step. Dropping a
//! deeply nested value overflows the stack, which aborts the process. So each template is rendered in a
//! process of its own. Whatever happens to it, the main process goes on, and other templates, reloads and
//! signals are not affected.
//!
//! The worker monitors its own CPU time and memory. That needs no permission, whereas hardened units
//! refuse `setrlimit`, and the worker can report which limit was exceeded. Where the kernel accepts a memory
//! limit, the worker sets one as well, against a single allocation that is too large.

use super::message::{self, RenderJob, WorkerOutcome, WorkerReply};
use super::template::Renderer;
use crate::host::os;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::time::{TimeVal, TimeValLike};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// Maximum CPU time for one attempt to render.
const TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum memory for one attempt in bytes, without the answers.
const MEMORY_MAX: u64 = 1 << 30;
/// How often both limits are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Stack sizes, tried in this order. The largest suffices for templates of the maximum nesting depth. Only
/// the used part takes memory.
const STACK_BYTES: [usize; 3] = [512 << 20, 64 << 20, 8 << 20];

/// Resource usage at the start of the current attempt; `None` between attempts.
#[derive(Debug, Clone, Default)]
struct Attempt(Arc<Mutex<Option<Used>>>);

#[derive(Debug, Clone, Copy)]
struct Used {
    time: Duration,
    memory: u64,
}

impl Attempt {
    fn lock(&self) -> MutexGuard<'_, Option<Used>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Used {
    fn now() -> Self {
        let time = getrusage(UsageWho::RUSAGE_SELF).map_or(Duration::ZERO, |usage| {
            let duration =
                |t: TimeVal| Duration::from_micros(u64::try_from(t.num_microseconds()).unwrap_or(0));
            duration(usage.user_time()) + duration(usage.system_time())
        });
        Self { time, memory: os::resident_bytes().unwrap_or(0) }
    }

    /// Describes the limit that was exceeded since then, if any.
    fn exceeded(self) -> Option<String> {
        let now = Self::now();
        if now.time.saturating_sub(self.time) > TIME_MAX {
            return Some(format!("it takes more than {} s of CPU time", TIME_MAX.as_secs()));
        }
        (now.memory.saturating_sub(self.memory) > MEMORY_MAX).then(too_much_memory)
    }
}

pub(super) fn too_much_memory() -> String {
    format!("it takes more than {} MiB of memory", MEMORY_MAX >> 20)
}

/// Makes the kernel refuse allocations far beyond [`MEMORY_MAX`].
fn limit_memory() {
    if let (Some(used), Ok((_, hard))) = (os::address_space_bytes(), getrlimit(Resource::RLIMIT_AS)) {
        // If this is not allowed, monitoring has to suffice.
        setrlimit(Resource::RLIMIT_AS, (used + 2 * MEMORY_MAX).min(hard), hard).ok();
    }
}

/// Serves the socket on standard input until it is closed.
pub(super) fn main() -> ExitCode {
    let streams = io::stdin().as_fd().try_clone_to_owned().and_then(|fd| {
        let stream = UnixStream::from(fd);
        Ok((stream.try_clone()?, stream))
    });
    let Ok((stream, mut replies)) = streams else { return ExitCode::FAILURE };
    // A crash is reported as an error, so no core dump is needed.
    setrlimit(Resource::RLIMIT_CORE, 0, 0).ok();
    let attempt = Attempt::default();
    let Some(ended) = start(&stream, Some(&attempt)) else { return ExitCode::FAILURE };
    let parent = std::os::unix::process::parent_id();
    loop {
        match ended.recv_timeout(CHECK_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return ExitCode::SUCCESS,
        }
        if std::os::unix::process::parent_id() != parent {
            return ExitCode::FAILURE;
        }
        // While this lock is held, the other thread cannot reply.
        let running = attempt.lock();
        if let Some(problem) = running.and_then(Used::exceeded) {
            let reply = WorkerReply { asked: BTreeSet::new(), outcome: WorkerOutcome::Failed(problem) };
            send(&mut replies, &reply).ok();
            return ExitCode::SUCCESS;
        }
    }
}

/// Renders on a thread with the largest stack available. The channel closes when the thread ends. `attempt`
/// is for a process that does nothing else, so that its usage is that of the template.
fn start(stream: &UnixStream, attempt: Option<&Attempt>) -> Option<Receiver<()>> {
    STACK_BYTES.iter().find_map(|&bytes| {
        let (end, ended) = channel();
        let (stream, attempt) = (stream.try_clone().ok()?, attempt.cloned());
        let work = move || {
            serve(stream, attempt.as_ref()).ok();
            drop(end);
        };
        thread::Builder::new().name("render".to_owned()).stack_size(bytes).spawn(work).ok()?;
        Some(ended)
    })
}

/// Renders on a thread of this process, with no limit but the fuel. This is for programs that use Shoal as a
/// library and cannot be started as a worker.
pub(super) fn start_thread(stream: &UnixStream) -> bool {
    start(stream, None).is_some()
}

fn serve(mut stream: UnixStream, attempt: Option<&Attempt>) -> io::Result<()> {
    let Some(job) = message::read(&mut stream)? else { return Ok(()) };
    let mut renderer = Renderer::new(serde_json::from_slice::<RenderJob>(&job)?);
    while let Some(answers) = message::read(&mut stream)? {
        renderer.add_answers(&answers)?;
        drop(answers);
        if let Some(attempt) = attempt {
            limit_memory();
            *attempt.lock() = Some(Used::now());
        }
        let (reply, text) = renderer.render();
        if let Some(attempt) = attempt {
            *attempt.lock() = None;
        }
        send(&mut stream, &reply)?;
        if let Some(text) = text {
            message::write(&mut stream, text.as_bytes())?;
        }
    }
    Ok(())
}

fn send(stream: &mut UnixStream, reply: &WorkerReply) -> io::Result<()> {
    message::write(stream, &serde_json::to_vec(reply)?)
}
