//! Real agents inside this process, which the demo and the sandbox can kill, pause and restart as if each had its own.

use shoal::agent::{AgentArgs, AgentConfig, Running, Shell, Wiring};
use shoal::testing::{Access, Network};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

/// Number of attempts to remove a directory, while threads of ended agents still use it.
const REMOVALS: usize = 20;
const BETWEEN_REMOVALS: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct GuestAgent {
    pub(crate) running: Running,
    /// It has a single thread, so blocking that stops everything that the agent serves.
    runtime: GuestRuntime,
    network: Arc<Network>,
    number: usize,
}

#[derive(Debug)]
struct GuestRuntime(Option<Runtime>);

impl Drop for GuestRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl GuestAgent {
    /// Starts the agent with this `number` in the network. Each thread of its runtime first calls `prepare_thread`, and its
    /// other threads inherit the result.
    pub(crate) async fn start(
        args: &AgentArgs,
        network: &Arc<Network>,
        number: usize,
        prepare_thread: impl Fn() + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let config = AgentConfig::load(args)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name(config.node().as_str())
            .on_thread_start(prepare_thread)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let interference = Some(Arc::new(Access::new(Arc::clone(network), number)) as _);
        let started =
            runtime.spawn_blocking(move || Shell::start(config, Wiring { runtime: &handle, interference }));
        let runtime = GuestRuntime(Some(runtime));
        let running = started.await??;
        network.set_address(number, running.gossip_addr());
        network.set_killed(number, false);
        Ok(Self { running, runtime, network: Arc::clone(network), number })
    }

    /// Whether somebody has ended the agent through its socket.
    pub(crate) fn has_ended(&self) -> bool {
        self.running.requests().is_closed()
    }

    /// Returns once the agent has stopped answering. [`Network::set_paused`] resumes it.
    pub(crate) async fn pause(&self) {
        let Some(runtime) = self.runtime.0.as_ref().filter(|_| !self.network.is_paused(self.number)) else {
            return;
        };
        let wait_for_end = self.network.begin_pause(self.number);
        let (confirm, paused) = oneshot::channel();
        runtime.spawn(async move {
            confirm.send(()).ok();
            wait_for_end();
        });
        paused.await.ok();
    }

    /// Ends the agent like `kill -9`. If it has not released its ports and files within `patience`, it is abandoned.
    pub(crate) async fn kill(mut self, patience: Duration) {
        self.running.abort();
        self.network.set_killed(self.number, true);
        self.network.set_paused(self.number, false);
        tokio::time::timeout(patience, self.running.wait()).await.ok();
        self.close_listeners(patience).await;
    }

    /// Ends the agent as `shoal stop` does.
    pub(crate) async fn stop_for_restart(mut self, patience: Duration) {
        self.running.stop_for_restart();
        self.running.wait().await;
        self.close_listeners(patience).await;
    }

    async fn close_listeners(mut self, patience: Duration) {
        if let Some(runtime) = self.runtime.0.take() {
            tokio::task::spawn_blocking(move || runtime.shutdown_timeout(patience)).await.ok();
        }
    }
}

/// Removes the directory of agents that have been killed.
pub(crate) async fn remove_directory(path: &Path) {
    for _ in 0..REMOVALS {
        match std::fs::remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tokio::time::sleep(BETWEEN_REMOVALS).await
            }
            _ => return,
        }
    }
}
