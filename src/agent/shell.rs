//! Starts and stops one agent: a node with the agent's servers around it.
//!
//! [`Shell::start`] binds the sockets, restores the saved state, and starts the API and the node, in this
//! order. [`Running`] is the handle to the running agent. Command line flags, signals and printed output
//! belong to [`super::run`], so several agents can run in one process.

use super::addresses::AgentAddresses;
use super::api_context::api_context;
use super::callers::AgentCallers;
use super::config::AgentConfig;
use super::error::StartError;
use super::listeners::{ListenerKind, Listeners, PerListener};
use super::logging::LogControl;
use super::passed::PassedSockets;
use super::program::{AgentProgram, Live};
use super::reload;
use super::servers::Servers;
use crate::host::edge::task;
use crate::model::NodeName;
use crate::node::host::advertise_metrics;
use crate::node::request::Request;
use crate::node::start::{self, BoundNode, NodeSetup, ReadyNode};
use crate::node::{Ended, Interference};
use crate::serve::api::Api;
use crate::serve::dns::Metrics as DnsMetrics;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// What the surrounding program provides to an agent.
pub struct Wiring<'a> {
    /// The runtime that serves the API. The protocol runs on a thread and a runtime of its own, so slow
    /// readers cannot delay the answer to a probe. Because that thread is the only one, the protocol needs no
    /// locks.
    pub runtime: &'a Handle,
    /// Intercepts the agent's traffic and scheduling in demonstrations and tests.
    pub interference: Option<Arc<dyn Interference>>,
}

impl<'a> Wiring<'a> {
    /// The wiring of an agent without interference.
    pub fn new(runtime: &'a Handle) -> Self {
        Self { runtime, interference: None }
    }
}

/// Starts agents inside a program.
///
/// ```no_run
/// use shoal::agent::{AgentArgs, AgentConfig, Shell, Wiring};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let args = AgentArgs { config_files: vec!["shoal.toml".into()], ..AgentArgs::default() };
/// let mut agent = Shell::start(AgentConfig::load(&args)?, Wiring::new(&tokio::runtime::Handle::current()))?;
/// let client = shoal::Client::connect(agent.socket())?;
/// agent.stop();
/// agent.wait().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Shell;

/// A running agent. Dropping it aborts the agent without leaving the cluster.
#[derive(Debug)]
pub struct Running {
    node: start::RunningNode,
    api: Api,
    socket: PathBuf,
    pub(super) listeners: PerListener<SocketAddr>,
}

impl Shell {
    /// Starts an agent. When this returns, the sockets are bound, the registrations are restored, and the API
    /// answers.
    pub fn start(config: AgentConfig, wiring: Wiring<'_>) -> Result<Running, StartError> {
        Self::start_on(PassedSockets::default(), config, wiring, None)
    }

    /// Like [`Self::start`], on the sockets of the service manager where they fit. `log` lets a reload change the
    /// log level.
    pub(super) fn start_on(
        passed: PassedSockets,
        config: AgentConfig,
        wiring: Wiring<'_>,
        log: Option<LogControl>,
    ) -> Result<Running, StartError> {
        let Wiring { runtime, interference } = wiring;
        let mut addresses = AgentAddresses::find(&config)?;
        let bound = BoundNode::new(setup(&config, &addresses))?;
        let listeners = Listeners::open(passed, &config, &addresses)?;
        let mut node = bound.restore(runtime)?;
        addresses.gossip.bind = node.addr;
        addresses.gossip.advertise = Some(node.identity.addr);
        addresses.listeners = listeners.addresses()?;
        publish_configuration(&mut node, &config, &addresses)?;

        let live = Live::new(config.clone(), log);
        let history = live.history.clone();
        let dns_metrics = Arc::new(DnsMetrics::default());
        let live = Arc::new(Mutex::new(live));
        let mut callers = AgentCallers::restore(&config, &mut node);
        let dns = addresses.listeners.get(&ListenerKind::Dns).map(|addr| (*addr, Arc::clone(&dns_metrics)));
        let api = Api::new(api_context(&node, &live, callers.surveyor.clone(), dns));
        let servers = Servers::start(runtime, api.clone(), listeners, &config, dns_metrics)?;

        // Last, so that a start that fails is not recorded as a crash.
        if let Some((history, bytes)) = history.zip(config.on_call().history_bytes()) {
            node.set_observer(history.start(bytes, node.view.clone())?);
        }
        callers.start(runtime);
        let program = AgentProgram::new(servers, live, callers, &node, runtime);
        let node = node.start(program, addresses.with_settings(&config), interference)?;
        runtime.spawn(task::inherit(super::systemd::report_catalog_state(api.view().clone())));
        Ok(Running { node, api, socket: config.socket().to_owned(), listeners: addresses.listeners })
    }
}

/// Adds what the configuration defines to the restored state, and publishes the first view.
fn publish_configuration(
    node: &mut ReadyNode,
    config: &AgentConfig,
    addresses: &AgentAddresses,
) -> Result<(), StartError> {
    node.log_start(Some(config.socket()));
    let (agent, clock) = node.agent_mut();
    reload::take_definitions(agent, config.definitions(), clock.now()).map_err(StartError::Definitions)?;
    reload::take_queries(agent, config.queries(), clock.now());
    if let Some(listener) = addresses.listeners.get(&ListenerKind::Metrics) {
        advertise_metrics(agent, *listener, clock.now());
    }
    node.publish();
    Ok(())
}

pub(super) fn setup(config: &AgentConfig, addresses: &AgentAddresses) -> NodeSetup {
    NodeSetup {
        node: config.node().clone(),
        cluster: config.cluster().to_owned(),
        addresses: addresses.gossip,
        join: config.join().to_vec(),
        join_programs: config.join_programs(),
        keys: config.keys().to_vec(),
        allow_plaintext: config.allow_plaintext(),
        transition: config.transition().cloned(),
        tags: config.tags().clone(),
        data_dir: config.data_dir().map(Path::to_owned),
        saves_catalog: config.on_call().save_catalog,
        withdraw_max: config.withdraw_max(),
        preference: config.preference(),
        check_rules: config.check_rules(),
        core: config.core().clone().with_protection(Arc::clone(config.protection())),
        links: config.links().setup(),
    }
}

impl Running {
    /// The address at which gossip is received, with the actual port.
    pub const fn gossip_addr(&self) -> SocketAddr {
        self.node.gossip_addr
    }

    /// The address through which other nodes join: the advertised address.
    pub const fn join_addr(&self) -> SocketAddr {
        self.node.join_addr
    }

    /// This node's name.
    pub const fn node(&self) -> &NodeName {
        &self.node.node
    }

    /// The API's Unix socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// The API's TCP address with the actual port, if the API is served over TCP.
    pub fn http(&self) -> Option<SocketAddr> {
        self.listeners.get(&ListenerKind::Http).copied()
    }

    /// The address for xDS alone with the actual port, if there is one.
    pub fn xds(&self) -> Option<SocketAddr> {
        self.listeners.get(&ListenerKind::Xds).copied()
    }

    /// The address of the DNS server with the actual port, if DNS is served.
    pub fn dns(&self) -> Option<SocketAddr> {
        self.listeners.get(&ListenerKind::Dns).copied()
    }

    /// The API without a socket, for benchmarks.
    #[doc(hidden)]
    pub const fn api(&self) -> &Api {
        &self.api
    }

    /// Sends requests to the driver loop. The channel is closed once the agent has ended.
    pub const fn requests(&self) -> &mpsc::Sender<Request> {
        &self.node.requests
    }

    /// Starts a graceful leave. [`wait`](Self::wait) returns when it is complete.
    pub fn stop(&self) {
        self.node.stop();
    }

    /// Ends the agent for a restart: other members keep its instances in use for `restart_grace`.
    /// [`wait`](Self::wait) returns when they know about it.
    pub fn stop_for_restart(&self) {
        self.node.stop_for_restart();
    }

    /// Ends the agent at once, as if its process had been killed. Changes that were confirmed as durable are
    /// kept.
    pub fn abort(&self) {
        self.node.abort();
    }

    /// Whether the agent has left the cluster at the request of a caller, and not for a signal.
    pub(super) fn has_left_on_request(&self) -> bool {
        self.api.view().load().status().leaving && !self.node.is_stopping()
    }

    /// Waits until the agent has ended and has released its sockets and files.
    pub async fn wait(&mut self) -> Ended {
        self.node.wait().await
    }
}
