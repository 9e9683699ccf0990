//! Runs jobs on several threads. The result of a job depends only on the job, so the number of threads and
//! the order of jobs do not influence it.

use std::any::Any;
use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// Maximum time between two events for the caller.
const TICK: Duration = Duration::from_millis(200);
/// Threads with this name do not print panics. A panic is reported as the result of its job.
const THREAD_NAME: &str = "simulated run";

/// An event for the caller.
pub(super) enum WorkerEvent<T> {
    /// A job's number, its current virtual time and its duration.
    At(usize, Duration, Duration),
    /// A job's number and its result. The error is the message of a panic.
    Done(usize, Result<T, String>),
    /// No event for a while.
    Nothing,
}

/// Executes `work` for each job number below `count` on `threads` threads. `handle` receives the events on
/// the calling thread. If it returns an error, no further jobs start.
pub(super) fn run_all<T: Send, E>(
    count: usize,
    threads: usize,
    work: impl Fn(usize, &mut dyn FnMut(Duration, Duration)) -> T + Sync,
    mut handle: impl FnMut(WorkerEvent<T>) -> Result<(), E>,
) -> Result<(), E> {
    let _quiet = Quiet::new();
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        for _ in 0..threads.clamp(1, count.max(1)) {
            let (sender, next, work) = (sender.clone(), &next, &work);
            let worker = move || {
                loop {
                    let job = next.fetch_add(1, Ordering::Relaxed);
                    if job >= count {
                        return;
                    }
                    let mut watch = |at, of| {
                        // This fails after `handle` has returned an error.
                        sender.send(WorkerEvent::At(job, at, of)).ok();
                    };
                    let done = panic::catch_unwind(AssertUnwindSafe(|| work(job, &mut watch)));
                    let done = done.map_err(|panic| message(&*panic) + &take_location());
                    if sender.send(WorkerEvent::Done(job, done)).is_err() {
                        return;
                    }
                }
            };
            let started = thread::Builder::new().name(THREAD_NAME.to_owned()).spawn_scoped(scope, worker);
            if started.is_err() && next.load(Ordering::Relaxed) == 0 {
                panic!("cannot start a thread for simulations");
            }
        }
        drop(sender);
        loop {
            let event = match receiver.recv_timeout(TICK) {
                Ok(event) => event,
                Err(RecvTimeoutError::Timeout) => WorkerEvent::Nothing,
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            };
            if let Err(error) = handle(event) {
                // Active jobs finish, and no further ones start.
                next.store(count, Ordering::Relaxed);
                return Err(error);
            }
        }
    })
}

thread_local! {
    /// The source location of this thread's last panic.
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Takes the location of the last panic. It is empty if the message is sufficient.
fn take_location() -> String {
    LOCATION.with(RefCell::take)
}

fn message(panic: &(dyn Any + Send)) -> String {
    text_of(panic).unwrap_or("a panic without a message").to_owned()
}

fn text_of(panic: &(dyn Any + Send)) -> Option<&str> {
    panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied())
}

type Hook = Box<dyn Fn(&panic::PanicHookInfo<'_>) + Sync + Send>;

/// Suppresses the panic messages of worker threads until it is dropped.
struct Quiet(std::sync::Arc<Hook>);

impl Quiet {
    fn new() -> Self {
        let former = std::sync::Arc::new(panic::take_hook());
        let other = std::sync::Arc::clone(&former);
        panic::set_hook(Box::new(move |info| {
            if thread::current().name() != Some(THREAD_NAME) {
                return other(info);
            }
            // The message of a violated invariant is sufficient. Other panics need their location.
            let is_invariant = text_of(info.payload()).is_some_and(|text| text.contains("replay:"));
            if let (false, Some(at)) = (is_invariant, info.location()) {
                LOCATION.with(|location| *location.borrow_mut() = format!(" (at {at})"));
            }
        }));
        Self(former)
    }
}

impl Drop for Quiet {
    fn drop(&mut self) {
        let former = std::sync::Arc::clone(&self.0);
        if !thread::panicking() {
            panic::set_hook(Box::new(move |info| former(info)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_every_job_once_and_returns_panics_as_results() {
        let mut done = vec![None; 20];
        let work = |job: usize, watch: &mut dyn FnMut(Duration, Duration)| {
            watch(Duration::from_secs(job as u64), Duration::from_secs(20));
            assert!(job != 7, "job {job} fails");
            job * 2
        };
        run_all(20, 3, work, |event| {
            if let WorkerEvent::Done(job, result) = event {
                assert!(done[job].replace(result).is_none(), "once");
            }
            Ok::<(), ()>(())
        })
        .expect("the handler returns no error");
        for (job, result) in done.into_iter().enumerate() {
            match result.expect("every job") {
                Ok(double) => assert_eq!(double, job * 2),
                Err(message) => {
                    assert_eq!(job, 7);
                    assert!(message.starts_with("job 7 fails (at "), "{message}");
                }
            }
        }
    }

    #[test]
    fn error_of_the_handler_stops_the_run() {
        let mut received = 0;
        let ended = run_all(
            1_000,
            2,
            |job, _| job,
            |event| {
                received += usize::from(matches!(event, WorkerEvent::Done(..)));
                if received == 3 { Err("enough") } else { Ok(()) }
            },
        );
        assert_eq!((ended, received), (Err("enough"), 3));
    }
}
