//! Starts and stops one agent: a node with the agent's servers around it.
//!
//! [`Shell::start`] binds the sockets, restores the saved state, and starts the API and the node, in this
//! order. [`Running`] is the handle to the running agent. Command line flags, signals and printed output
//! belong to [`super::run`], so several agents can run in one process.

use super::addresses::AgentAddresses;
use super::api_parts::ApiParts;
use super::callers::AgentCallers;
use super::config::AgentConfig;
use super::error::StartError;
use super::forecast::Forecaster;
use super::listeners::{ListenerKind, Listeners, PerListener};
use super::logging::LogControl;
use super::passed::PassedSockets;
use super::process;
use super::program::{AgentProgram, Live};
use super::reload;
use super::servers::Servers;
use super::templates::TemplateStats;
use crate::api::{AgentLink, Api, HistoryReader, MoreMetrics};
use crate::dns::Metrics as DnsMetrics;
use crate::edge::task;
use crate::model::NodeName;
use crate::node::host::advertise_metrics;
use crate::node::start::{self, BoundNode, NodeSetup, ReadyNode};
use crate::node::{Ended, Interference};
use crate::request::Request;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// What the surrounding program provides to an agent.
pub struct Wiring<'a, F> {
    /// The runtime that serves the API. The protocol runs on a thread and a runtime of its own, so slow
    /// readers cannot delay the answer to a probe. Because that thread is the only one, the protocol needs no
    /// locks.
    pub runtime: &'a Handle,
    /// Builds the API: [`ApiParts::into_api`], or a function that calls it.
    pub api: F,
    /// Changes the log level, if this agent may do so.
    pub log: Option<LogControl>,
    /// Intercepts the agent's traffic and scheduling in demonstrations and tests.
    pub interference: Option<Arc<dyn Interference>>,
}

impl<'a> Wiring<'a, fn(ApiParts) -> Api> {
    /// An agent with the usual API, without control of the log.
    pub fn new(runtime: &'a Handle) -> Self {
        Self { runtime, api: ApiParts::into_api, log: None, interference: None }
    }
}

/// [`Wiring::api`] without its type. Generic code is compiled in the caller's crate, with everything that it starts.
pub(super) type ApiBuilder<'a> = Box<dyn FnOnce(ApiParts) -> Api + 'a>;

/// Starts agents.
#[derive(Debug)]
pub struct Shell;

/// A running agent. Dropping it aborts the agent without leaving the cluster.
#[derive(Debug)]
pub struct Running {
    node: start::RunningNode,
    view: crate::view::ViewReader,
    socket: PathBuf,
    pub(super) listeners: PerListener<SocketAddr>,
    /// Copies for the released getters, which are `const`.
    http_xds_dns: [Option<SocketAddr>; 3],
}

impl Shell {
    /// Starts an agent. When this returns, the sockets are bound, the registrations are restored, and the API
    /// answers.
    pub fn start<F>(config: AgentConfig, wiring: Wiring<'_, F>) -> Result<Running, StartError>
    where
        F: FnOnce(ApiParts) -> Api,
    {
        let Wiring { runtime, api, log, interference } = wiring;
        Self::start_on(
            PassedSockets::default(),
            config,
            Wiring { runtime, api: Box::new(api), log, interference },
        )
    }

    /// Like [`Self::start`], on the sockets of the service manager where they fit.
    pub(super) fn start_on(
        passed: PassedSockets,
        config: AgentConfig,
        wiring: Wiring<'_, ApiBuilder<'_>>,
    ) -> Result<Running, StartError> {
        let Wiring { runtime, api: build_api, log, interference } = wiring;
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
        let api = build_api(api_parts(&node, &live, &addresses, &dns_metrics));
        let live = Arc::new(Mutex::new(live));
        let mut callers = AgentCallers::restore(&config, &mut node);
        api.attach(link(&node, &live, &callers));
        let servers = Servers::start(runtime, api, listeners, &config, dns_metrics)?;

        // Last, so that a start that fails is not recorded as a crash.
        if let Some((history, bytes)) = history.zip(config.on_call().history_bytes()) {
            node.set_observer(history.start(bytes, node.view.clone())?);
        }
        callers.start(runtime);
        let program = AgentProgram::new(servers, live, callers, &node, runtime);
        let view = node.view.clone();
        let node = node.start(program, addresses.with_settings(&config), interference)?;
        runtime.spawn(task::inherit(super::systemd::report_catalog_state(view.clone())));
        let listeners = addresses.listeners;
        let http_xds_dns = [ListenerKind::Http, ListenerKind::Xds, ListenerKind::Dns]
            .map(|kind| listeners.get(&kind).copied());
        Ok(Running { node, view, socket: config.socket().to_owned(), listeners, http_xds_dns })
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

fn api_parts(node: &ReadyNode, live: &Live, addresses: &AgentAddresses, dns: &Arc<DnsMetrics>) -> ApiParts {
    let dns_addr = addresses.listeners.get(&ListenerKind::Dns).copied();
    ApiParts {
        view: node.view.clone(),
        requests: node.requests.clone(),
        node: node.identity.name.clone(),
        node_id: node.identity.id,
        cluster: node.identity.cluster.clone(),
        gossip_addr: node.identity.addr,
        generation: node.identity.generation,
        started_unix_ms: node.started_unix_ms,
        config: shown(&live.config, dns_addr),
        more_metrics: more_metrics(
            node.started_unix_ms,
            dns_addr.map(|_| Arc::clone(dns)),
            live.templates.stats(),
        ),
        logs: live.log.as_ref().map(LogControl::feed),
        access: Arc::clone(&live.access),
    }
}

fn link(node: &ReadyNode, live: &Arc<Mutex<Live>>, callers: &AgentCallers) -> AgentLink {
    let forecaster = Forecaster::new(live, node.steps());
    let live = live.lock().expect("nothing else has it yet");
    // Only now, so that the configuration overrides whatever the builder of the API has set.
    live.update_api();
    AgentLink {
        key_status: Arc::clone(&node.key_status),
        network_facts: node.network_facts(),
        reloaded: Arc::clone(&live.reloaded),
        history: live.history.clone().map(HistoryReader::new),
        callers: callers.surveyor.clone(),
        service_metrics: live.config.on_call().service_metrics,
        forecast_restart: Box::new(move || Box::pin(forecaster.clone().run())),
    }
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

fn more_metrics(
    started_unix_ms: u64,
    dns: Option<Arc<DnsMetrics>>,
    templates: Arc<TemplateStats>,
) -> MoreMetrics {
    MoreMetrics::new(move |out| {
        templates.expose(out);
        if let Some(dns) = &dns {
            dns.expose(out);
        }
        process::expose(started_unix_ms, out);
    })
}

/// The configuration as the API shows it.
fn shown(config: &AgentConfig, dns: Option<SocketAddr>) -> serde_json::Value {
    let mut table = config.to_toml();
    // Readers of the configuration may not be entitled to see the templates' commands.
    table.remove("template");
    table.insert("join".to_owned(), config.join_without_arguments().into());
    // `consul debug` and Nomad read these keys. A port of -1 is closed; Nomad would expect a mesh at a port for gRPC.
    let dns_port = dns.map_or(-1, |addr| i32::from(addr.port()));
    let dns_addrs: Vec<String> =
        dns.iter().flat_map(|addr| [format!("tcp://{addr}"), format!("udp://{addr}")]).collect();
    let reads_files = config.reads_files();
    table.extend(toml::toml! {
        reads_files = reads_files
        DNSPort = dns_port
        DNSAddrs = dns_addrs
        GRPCPort = -1
        GRPCTLSPort = -1
        ConnectEnabled = false
        EnableDebug = false
    });
    serde_json::to_value(table).expect("a table of texts, numbers and booleans is an object in JSON too")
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
    pub const fn http(&self) -> Option<SocketAddr> {
        self.http_xds_dns[0]
    }

    /// The address for xDS alone with the actual port, if there is one.
    pub const fn xds(&self) -> Option<SocketAddr> {
        self.http_xds_dns[1]
    }

    /// The address of the DNS server with the actual port, if DNS is served.
    pub const fn dns(&self) -> Option<SocketAddr> {
        self.http_xds_dns[2]
    }

    /// Sends requests to the driver loop. The channel is closed once the agent has ended.
    pub(crate) const fn requests(&self) -> &mpsc::Sender<Request> {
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
        self.view.load().status().leaving && !self.node.is_stopping()
    }

    /// Waits until the agent has ended and has released its sockets and files.
    pub async fn wait(&mut self) -> Ended {
        self.node.wait().await
    }
}
