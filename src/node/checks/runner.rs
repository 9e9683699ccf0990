//! Limits the number of concurrent check runs.
//!
//! At most `runs_max` runs are active. Further runs are queued in the order in which they were started. The
//! timeout of a run starts when the run leaves the queue, so a target that hangs does not shorten the timeout
//! of other checks. It can only delay them: a run with `waiting` others before it begins after at most
//! `(waiting / runs_max + 1) * (longest timeout + 1 s)`, if all active and queued runs hang. With no more
//! than `runs_max` checks, no run is ever queued.

use super::{Context, Finding, find_fault_with_spares, run_and_leave};
use crate::host::edge::task;
use crate::host::os::listeners::TcpListeners;
use crate::model::{ActiveCheck, CheckId, CheckStatus, Port};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;

/// A server hangs if its queue of new connections has not shrunk after this time.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(1);

/// The result of a run.
#[derive(Debug)]
pub(in crate::node) struct RunReport {
    pub(in crate::node) check: CheckId,
    /// The number that was passed to [`Runner::start`].
    pub(in crate::node) number: u64,
    pub(in crate::node) finding: Finding,
    /// False if the agent itself lacked a descriptor, port or process, unless it has found the server unhealthy in another way.
    pub(in crate::node) is_conclusive: bool,
}

/// Runs checks as tasks of a runtime. Dropping it ends all runs; their programs have been killed when the
/// drop returns.
#[derive(Debug)]
pub(in crate::node) struct Runner {
    runtime: Handle,
    context: Context,
    permits: Arc<Semaphore>,
    outcomes: mpsc::Sender<RunReport>,
    /// Opened before they are needed, because no descriptor may be left by then.
    listeners: Option<Arc<Mutex<TcpListeners>>>,
    /// The latest run of each check, whether it has ended or not.
    runs: BTreeMap<CheckId, AbortHandle>,
}

impl Runner {
    /// The default limit of concurrent runs. Each run uses one or two file descriptors, and a process if it
    /// is a script.
    pub(in crate::node) const RUNS_MAX: usize = 64;

    /// Creates a runner for at most `runs_max` concurrent runs (at least 1), and the channel that receives
    /// their outcomes. A run counts as active until its outcome fits into the channel.
    pub(in crate::node) fn new(
        runtime: Handle,
        context: Context,
        runs_max: usize,
    ) -> (Self, mpsc::Receiver<RunReport>) {
        let runs_max = runs_max.max(1);
        let (outcomes, receiver) = mpsc::channel(runs_max);
        let permits = Arc::new(Semaphore::new(runs_max));
        (Self { runtime, context, permits, outcomes, listeners: None, runs: BTreeMap::new() }, receiver)
    }

    /// Starts or queues a run. `number` is returned with the outcome. If the same check already has an active
    /// run, that run is ended without an outcome. `port` is the TCP port of this host on which the check's server listens.
    pub(in crate::node) fn start(
        &mut self,
        id: CheckId,
        number: u64,
        spec: Arc<ActiveCheck>,
        port: Option<Port>,
    ) {
        self.forget(&id);
        if port.is_some() && self.listeners.is_none() {
            self.listeners = TcpListeners::open().map(|listeners| Arc::new(Mutex::new(listeners)));
        }
        let server = port.zip(self.listeners.clone());
        let mut permit = Box::pin(Arc::clone(&self.permits).acquire_owned());
        // Poll the semaphore here and not in the task. This queues the runs in the order of the calls, not in
        // the order in which the tasks are first polled.
        let at_once = permit.as_mut().now_or_never();
        let (context, outcomes, check) = (self.context.for_one_run(), self.outcomes.clone(), id.clone());
        let run = async move {
            let permit = match at_once {
                Some(permit) => permit,
                None => permit.await,
            };
            // The semaphore is never closed.
            let Ok(permit) = permit else { return };
            // Report a panic as a finding, because the protocol waits for an outcome.
            let finding = AssertUnwindSafe(run_and_leave(&spec, &context)).catch_unwind().await;
            let (mut finding, rest) =
                finding.unwrap_or_else(|_| (Finding::critical("the agent failed to run this check"), None));
            let mut is_conclusive =
                finding.status != CheckStatus::Critical || !context.has_shortage.load(Ordering::Relaxed);
            if !is_conclusive
                && let Some((port, listeners)) = server
                && let Some(fault) = find_server_fault(port, &listeners).await
            {
                is_conclusive = true;
                finding.output = format!(
                    "The agent could not run this check, and {fault} on TCP port {port}: {}",
                    finding.output
                );
            }
            if !is_conclusive
                && let Ok(Some(fault)) =
                    AssertUnwindSafe(find_fault_with_spares(&spec, &context)).catch_unwind().await
            {
                is_conclusive = true;
                finding = fault;
            }
            // Sending fails only when the agent is ending.
            outcomes.send(RunReport { check, number, finding, is_conclusive }).await.ok();
            drop(permit);
            // The next run of this check aborts this task if leftover processes are still running.
            if let Some(rest) = rest {
                rest.ended().await;
            }
        };
        // The handle of a task keeps its memory, also after its end. A box is freed when the run ends, and the largest
        // run takes more than ten kilobytes.
        let task = self.runtime.spawn(task::inherit(run));
        self.runs.insert(id, task.abort_handle());
    }

    /// Ends the active or queued run of a check and kills its program. An outcome that is already in the
    /// channel is still delivered; its number shows that it is outdated. Must be called for every check that
    /// is removed.
    pub(in crate::node) fn forget(&mut self, id: &CheckId) {
        if let Some(run) = self.runs.remove(id) {
            run.abort();
        }
    }
}

/// What the kernel shows to be wrong with a server that the agent cannot connect to.
async fn find_server_fault(port: Port, listeners: &Mutex<TcpListeners>) -> Option<&'static str> {
    if listeners.lock().ok()?.is_closed(port) {
        return Some("nothing listens");
    }
    let waiting = || Some(listeners.lock().ok()?.waiting(port)).filter(|count| *count > 0);
    let before = waiting()?;
    tokio::time::sleep(ACCEPTS_WITHIN).await;
    (waiting()? >= before).then_some("connections are not being accepted")
}

impl Drop for Runner {
    fn drop(&mut self) {
        for run in self.runs.values() {
            run.abort();
        }
        // An aborted task only ends when its thread polls it, which does not happen if the process exits
        // first.
        self.context.end_scripts();
    }
}
