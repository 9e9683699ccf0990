//! What an agent does alongside its node: serving, rendering templates, notifying systemd, and reading its
//! configuration again.

use super::callers::AgentCallers;
use super::config::AgentConfig;
use super::listeners::ListenerKind;
use super::logging::LogControl;
use super::reload;
use super::servers::Servers;
use super::systemd::Watchdog;
use super::templates::Templates;
use crate::core::Agent;
use crate::core::callers::CallerExchange;
use crate::host::edge::task;
use crate::model::Instant;
use crate::node::host::advertise_metrics;
use crate::node::request::{Reply, Request, RequestError};
use crate::node::start::ReadyNode;
use crate::node::{NodeProgram, StepScope, Steps};
use crate::serve::api::ReloadedParts;
use crate::serve::api::access::Access;
use crate::serve::history::History;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

const THREAD_RETRY: Duration = Duration::from_secs(2);

/// The parts of a running agent that a reload changes or that must end with it, besides the protocol and the servers.
pub(super) struct Live {
    pub(super) config: AgentConfig,
    /// The log, if this agent controls it.
    pub(super) log: Option<LogControl>,
    /// The access rules of the API.
    pub(super) access: Arc<Access>,
    pub(super) templates: Templates,
    pub(super) reloaded: Arc<ReloadedParts>,
    pub(super) history: Option<History>,
}

impl Live {
    /// Gives the API the settings that a reload can change. Both the start and each reload call this.
    pub(super) fn update_api(&self) {
        self.config.access().apply_to(&self.access, &self.reloaded);
        self.reloaded
            .remarks
            .store(Arc::new(self.config.remarks().iter().map(ToString::to_string).collect()));
        self.reloaded.certificates.store(Arc::clone(&self.config.certificates));
    }

    pub(super) fn new(config: AgentConfig, log: Option<LogControl>) -> Self {
        let sources = config.sources().iter().map(|path| path.display().to_string()).collect();
        let live = Self {
            log,
            access: Arc::default(),
            templates: Templates::new(config.socket()),
            reloaded: Arc::new(ReloadedParts { sources, ..ReloadedParts::default() }),
            history: config.on_call().history_bytes().map(|_| History::new(config.data_dir())),
            config,
        };
        live.update_api();
        live
    }

    fn render_templates(&mut self) {
        self.templates.keep(self.config.templates());
    }
}

/// The agent around a node.
pub(super) struct AgentProgram {
    servers: Servers,
    watchdog: Option<Watchdog>,
    reloader: Reloader,
    callers: AgentCallers,
    runtime: Handle,
}

impl AgentProgram {
    pub(super) fn new(
        servers: Servers,
        live: Arc<Mutex<Live>>,
        callers: AgentCallers,
        node: &ReadyNode,
        runtime: &Handle,
    ) -> Self {
        let reloader = Reloader { live, steps: node.steps(), requests: node.requests.downgrade() };
        reloader.live().render_templates();
        runtime.spawn(task::inherit(reloader.clone().retry_templates()));
        Self {
            servers,
            watchdog: Watchdog::wanted(Instant::START),
            reloader,
            callers,
            runtime: runtime.clone(),
        }
    }
}

impl NodeProgram for AgentProgram {
    fn next_wake(&self) -> Option<Instant> {
        self.watchdog.as_ref().map(Watchdog::next)
    }

    fn turned(&mut self, now: Instant) {
        if let Some(watchdog) = &mut self.watchdog {
            watchdog.turned(now);
        }
    }

    fn exchange_callers(&mut self, exchange: CallerExchange<'_>) {
        self.callers.surveyor.exchange(exchange);
    }

    fn move_server(
        &mut self,
        key: &str,
        addr: SocketAddr,
        agent: &mut Agent,
        now: Instant,
    ) -> Result<(), String> {
        let kind = ListenerKind::named(key).expect("only listeners are watched");
        let socket = (kind.row().bind)(addr).map_err(|error| error.to_string())?;
        self.servers.serve(kind, socket).map_err(|error| error.to_string())?;
        if kind == ListenerKind::Metrics {
            advertise_metrics(agent, addr, now);
        }
        Ok(())
    }

    fn reload(&mut self, reply: Reply<()>) {
        crate::host::outbound::expire_cached_files();
        let reloader = self.reloader.clone();
        self.runtime.spawn(task::inherit(async move {
            let result = match reloader.run().await {
                Err(error) => Err(reloader.revoke_despite(error).await),
                Ok(()) => Ok(()),
            };
            match &result {
                Ok(()) => tracing::info!("the configuration was read again"),
                Err(error) => tracing::error!(%error, "the configuration was not changed"),
            }
            reloader.live().reloaded.failure.store(Arc::new(result.as_ref().err().map(ToString::to_string)));
            // Ignore a caller that no longer waits.
            drop(reply.send(result));
            reloader.retry_templates().await;
        }));
    }

    fn ending(&mut self) {
        self.reloader.live().templates.end();
    }

    async fn ended(self, is_restart: bool) {
        let templates = self.reloader.live().templates.ended();
        templates.await;
        let history = self.reloader.live().history.clone();
        if let Some(history) = history {
            history.settled().await;
        }
        if is_restart {
            self.servers.announce_restart();
        }
        self.servers.stop().await;
        self.callers.close().await;
    }
}

/// Reads the configuration again and applies it.
#[derive(Clone)]
struct Reloader {
    live: Arc<Mutex<Live>>,
    steps: Steps,
    /// Weak, so that the channel closes when all callers are gone.
    requests: mpsc::WeakSender<Request>,
}

impl Reloader {
    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tries to start the thread for templates until the system allows it.
    async fn retry_templates(self) {
        while self.live().templates.lacks_thread() {
            tokio::time::sleep(THREAD_RETRY).await;
            let live = &mut *self.live();
            if live.templates.lacks_thread() {
                live.render_templates();
            }
        }
    }

    /// Revokes the tokens that the files no longer have, after a reload has failed. Adds them to its error.
    async fn revoke_despite(&self, error: RequestError) -> RequestError {
        let config = self.live().config.clone();
        let Ok(removed) = task::spawn_blocking(move || config.removed_tokens()).await else { return error };
        if removed.is_empty() {
            return error;
        }
        let live = &mut *self.live();
        live.config.revoke(&removed);
        live.access.set_policy(live.config.access().policy());
        let cause = if let RequestError::Reload(cause) = error { cause } else { error.to_string() };
        RequestError::Reload(format!("{cause}; the only change is that {removed}"))
    }

    /// The definitions are made durable first, then the other settings are applied.
    async fn run(&self) -> Result<(), RequestError> {
        let config = self.live().config.clone();
        let read = task::spawn_blocking(move || config.reread()).await;
        let read = read.map_err(|died| RequestError::Reload(died.to_string()))?;
        let new = Arc::new(read.map_err(|fault| RequestError::Reload(fault.to_string()))?);
        let (current, config) = (self.live().config.clone(), Arc::clone(&new));
        let prepare =
            move |scope: &mut StepScope<'_>, now| reload::prepare(&current, &config, scope.agent_mut(), now);
        if let Some(command) = self.steps.run(prepare).await?? {
            let (reply, answer) = oneshot::channel();
            let requests = self.requests.upgrade().ok_or(RequestError::ShuttingDown)?;
            requests.send(Request::Local(command, reply)).await.map_err(|_| RequestError::ShuttingDown)?;
            answer.await.map_err(|_| RequestError::ShuttingDown)??;
        }
        let live = Arc::clone(&self.live);
        let apply = move |scope: &mut StepScope<'_>, now| {
            let live = &mut *live.lock().unwrap_or_else(PoisonError::into_inner);
            let warnings = reload::apply(live, AgentConfig::clone(&new), scope.agent_mut(), now)?;
            live.reloaded.warnings.store(Arc::new(warnings));
            scope.retry_join_programs(now);
            scope.set_file_keys(live.config.keys().to_vec(), now);
            live.render_templates();
            Ok::<_, RequestError>(())
        };
        self.steps.run(apply).await??;
        self.apply_protection().await
    }

    async fn apply_protection(&self) -> Result<(), RequestError> {
        let (reply, answer) = oneshot::channel();
        let requests = self.requests.upgrade().ok_or(RequestError::ShuttingDown)?;
        let slot = requests.reserve().await.map_err(|_| RequestError::ShuttingDown)?;
        // Under the lock, so that the rules of a concurrent reload cannot overtake later ones.
        slot.send(Request::Protect(Arc::clone(self.live().config.protection()), reply));
        answer.await.map_err(|_| RequestError::ShuttingDown)?
    }
}
