//! Tasks and threads. On a simulated host all of them are tasks of one runtime.

use super::guest::GuestHost;
#[cfg(test)]
use super::simulated;
use futures_util::future::BoxFuture;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::task::JoinHandle;

#[cfg(not(test))]
pub(crate) use tokio::select;

/// Tokio's `select!` chooses among ready branches with a generator that no seed reaches, so tests take the first.
#[cfg(test)]
macro_rules! select {
    ($($branches:tt)*) => { tokio::select! { biased; $($branches)* } };
}
#[cfg(test)]
pub(crate) use select;

/// Wraps the future of a new task, so that it runs on the same simulated host as its parent, and dies with it.
///
/// The future is boxed because Tokio instantiates its whole task machinery four times for each type that is spawned.
pub(crate) fn inherit<T: 'static>(future: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    let future: BoxFuture<'static, T> = Box::pin(future);
    #[cfg(test)]
    if let Some(process) = simulated() {
        return Box::pin(process.adopt(future));
    }
    future
}

/// Runs `work`, which may wait for the disk, on the calling [`TaskThread`].
pub(crate) async fn block<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(test)]
    if let Some(process) = simulated() {
        return process.block(work).await;
    }
    work()
}

/// Blocks the calling [`TaskThread`] until `event` is ready or `limit` is over. A timer of Tokio would wake the thread once more
/// for each level of its wheel that the deadline moves down.
pub(crate) async fn block_for(limit: Duration, event: impl Future<Output = ()>) {
    #[cfg(test)]
    if simulated().is_some() {
        return drop(tokio::time::timeout(limit, event).await);
    }
    let waker = Waker::from(Arc::new(ThreadWaker(std::thread::current())));
    let deadline = super::monotonic_time() + limit;
    let mut event = pin!(event);
    while event.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
        && let Some(left) = deadline.checked_duration_since(super::monotonic_time())
    {
        std::thread::park_timeout(left);
    }
}

struct ThreadWaker(std::thread::Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs `work` on one of the runtime's threads for blocking calls.
pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    #[cfg(test)]
    if simulated().is_some() {
        return tokio::spawn(inherit(block(work)));
    }
    tokio::task::spawn_blocking(work)
}

/// Builds a runtime that starts `spares` threads for blocking calls at once, and never retires one.
///
/// If the system refuses a further thread, Tokio queues the call for an existing one. Without any, it panics.
pub(crate) fn build_with_spares(builder: &mut Builder, spares: usize) -> io::Result<Runtime> {
    let host = GuestHost::current();
    let runtime =
        builder.on_thread_start(move || GuestHost::enter(host)).thread_keep_alive(Duration::MAX).build()?;
    let gate = Arc::new(Mutex::new(()));
    // Each call keeps its thread busy, so that the next one gets a new thread.
    let _closed = gate.lock();
    for _ in 0..spares {
        let gate = Arc::clone(&gate);
        let start = AssertUnwindSafe(|| runtime.spawn_blocking(move || drop(gate.lock())));
        if catch_unwind(start).is_err() {
            runtime.shutdown_background();
            return Err(io::Error::new(
                io::ErrorKind::WouldBlock,
                "cannot start a thread: the process limit is reached",
            ));
        }
    }
    Ok(runtime)
}

/// A thread with a runtime of its own, before its start.
#[derive(Debug)]
pub(crate) struct TaskThread {
    name: &'static str,
    /// `None` on a simulated host.
    runtime: Option<Runtime>,
}

impl TaskThread {
    /// A thread with timers.
    pub(crate) fn new(name: &'static str) -> io::Result<Self> {
        Self::build(name, Builder::new_current_thread().enable_time(), 0)
    }

    /// A thread with timers and sockets.
    pub(crate) fn with_sockets(name: &'static str) -> io::Result<Self> {
        Self::build(name, Builder::new_current_thread().enable_all(), 0)
    }

    /// A thread with timers and sockets, which can also resolve names and call [`spawn_blocking`].
    pub(crate) fn with_spare(name: &'static str) -> io::Result<Self> {
        Self::build(name, Builder::new_current_thread().enable_all().thread_name("shoal-blocking"), 1)
    }

    fn build(name: &'static str, runtime: &mut Builder, spares: usize) -> io::Result<Self> {
        #[cfg(test)]
        if simulated().is_some() {
            return Ok(Self { name, runtime: None });
        }
        Ok(Self { name, runtime: Some(build_with_spares(runtime, spares)?) })
    }

    /// Sockets that are opened while the result exists belong to this thread.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.runtime.as_ref().map(Runtime::enter)
    }

    /// Runs `work`, drops the tasks that it has spawned, and passes its result to `then`. A simulated host has no thread
    /// to join.
    pub(crate) fn start<T>(
        self,
        work: impl Future<Output = T> + Send + 'static,
        then: impl FnOnce(T) + Send + 'static,
    ) -> io::Result<Option<std::thread::JoinHandle<()>>> {
        let work = Box::pin(work);
        #[cfg(test)]
        if simulated().is_some() {
            tokio::spawn(inherit(async move { then(work.await) }));
            return Ok(None);
        }
        let host = GuestHost::current();
        let thread = std::thread::Builder::new().name(self.name.to_owned()).spawn(move || {
            GuestHost::enter(host);
            let result = self.runtime.as_ref().expect("only the drop takes the runtime").block_on(work);
            drop(self);
            then(result);
        })?;
        Ok(Some(thread))
    }
}

impl Drop for TaskThread {
    /// Does not block: a name server may not respond, and a start may fail in async code.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
