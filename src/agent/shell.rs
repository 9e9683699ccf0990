//! Starts and stops one agent: a node with the agent's servers around it.
//!
//! [`Shell::start`] binds the sockets, restores the saved state, and starts the API and the node, in this
//! order. [`Running`] is the handle to the running agent. Command line flags, signals and printed output
//! belong to [`super::run`], so several agents can run in one process.

use super::addresses::AgentAddresses;
use super::api_parts::ApiParts;
use super::callers::AgentCallers;
use super::config::AgentConfig;
use super::dns;
use super::error::StartError;
use super::forecast::Forecaster;
use super::http::{self, ApiServer, MetricsServer, TlsTerminator};
use super::listeners::Listeners;
use super::logging::LogControl;
use super::passed::PassedSockets;
use super::process;
use super::program::{AgentProgram, Live};
use super::reload;
use super::servers::{Dns, Servers};
use super::templates::{TemplateStats, Templates};
use crate::api::access::Access;
use crate::api::{Api, MoreMetrics};
use crate::clusters::ClusterReader;
use crate::dns::Metrics as DnsMetrics;
use crate::edge::task;
use crate::history::History;
use crate::model::NodeName;
use crate::node::host::{Purpose, WatchedAddress, advertise_metrics};
use crate::node::start::{self, BoundNode, NodeSetup};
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
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    xds: Option<SocketAddr>,
    pub(super) metrics: Option<SocketAddr>,
    dns: Option<SocketAddr>,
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
        let addresses = AgentAddresses::find(&config)?;
        let bound = BoundNode::new(setup(&config, &addresses))?;
        let listeners = Listeners::open(passed, &config, &addresses)?;
        let http_addr = listeners.http.as_ref().map(std::net::TcpListener::local_addr).transpose()?;
        let https_addr = listeners.https.as_ref().map(std::net::TcpListener::local_addr).transpose()?;
        let tls = config.https().map(|https| TlsTerminator::new(https.files.clone()).map(Arc::new));
        let tls = tls.transpose().map_err(std::io::Error::other)?;
        let xds_addr = listeners.xds.as_ref().map(std::net::TcpListener::local_addr).transpose()?;
        let for_metrics = addresses.metrics.map(http::bind_metrics).transpose()?;
        let metrics_addr = for_metrics.as_ref().map(std::net::TcpListener::local_addr).transpose()?;
        let dns_addr = listeners.dns.as_ref().map(dns::DnsSockets::addr).transpose()?;
        let mut ready = bound.restore(wiring.runtime)?;
        ready.log_start(Some(config.socket()));
        let (agent, clock) = ready.agent_mut();
        reload::take_definitions(agent, config.definitions(), clock.now())
            .map_err(StartError::Definitions)?;
        reload::take_queries(agent, config.queries(), clock.now());
        if let Some(listener) = metrics_addr {
            advertise_metrics(agent, listener, clock.now());
        }
        ready.publish();

        let mut templates = Templates::new(config.socket());
        let dns_metrics = listeners.dns.is_some().then(|| Arc::new(DnsMetrics::default()));
        let access = Arc::new(Access::default());
        let api = (wiring.api)(ApiParts {
            view: ready.view.clone(),
            requests: ready.requests.clone(),
            node: ready.identity.name.clone(),
            node_id: ready.identity.id,
            cluster: ready.identity.cluster.clone(),
            gossip_addr: ready.identity.addr,
            generation: ready.identity.generation,
            started_unix_ms: ready.started_unix_ms,
            config: shown(&config, dns_addr),
            more_metrics: more_metrics(ready.started_unix_ms, dns_metrics.clone(), templates.stats()),
            logs: wiring.log.as_ref().map(LogControl::feed),
            access: Arc::clone(&access),
        });
        let reloaded = api.reloaded_parts();
        config.access().apply_to(&access, &reloaded);
        let (holders, reports) = (ready.holder_requests.clone(), ready.registrar_reports.clone());
        api.connect(holders, Arc::clone(&ready.key_status), ready.network_facts(), reports);
        let steps = ready.steps();
        api.on_stop_waiting(Box::new(move || {
            let steps = steps.clone();
            Box::pin(async move { steps.run(|scope, now| scope.stop_waiting(now)).await })
        }));
        let on_call = config.on_call();
        let history = on_call.history_bytes().map(|bytes| (History::new(config.data_dir()), bytes));
        let mut callers = AgentCallers::restore(&config, &mut ready);
        api.equip(
            history.as_ref().map(|(history, _)| history.clone()),
            callers.surveyor.clone(),
            on_call.service_metrics,
        );
        let handlers = api.clone();
        let mut api = ApiServer::start(wiring.runtime, api, listeners.api, listeners.http, handlers.pools())?;
        if let Some((https, tls)) = listeners.https.zip(tls.clone()) {
            api.move_https(https, tls)?;
        }
        if let Some(xds) = listeners.xds {
            api.move_xds(xds)?;
        }
        let mut metrics = MetricsServer::new(wiring.runtime.clone(), handlers.clone());
        if let Some(listener) = for_metrics {
            metrics.serve(listener)?;
        }
        let dns = match (listeners.dns, dns_metrics) {
            (Some(bound), Some(metrics)) => {
                let options = config.dns().options().clone();
                let clusters = ClusterReader::new(ready.view.clone(), ready.requests.clone());
                let recorder = callers.surveyor.recorder().cloned();
                Some(Dns::start(
                    wiring.runtime,
                    bound,
                    options,
                    clusters,
                    metrics,
                    handlers.pools().clone(),
                    recorder,
                )?)
            }
            _ => None,
        };
        templates.keep(config.templates());
        let in_use = [
            (Purpose::Bind, Some(config.bind()), Some(ready.addr)),
            (Purpose::Advertise, config.advertise(), Some(ready.identity.addr)),
            (Purpose::Http, config.http(), http_addr),
            (Purpose::Https, config.https().map(|https| &https.place), https_addr),
            (Purpose::Xds, config.xds(), xds_addr),
            (Purpose::Metrics, config.metrics(), metrics_addr),
            (Purpose::Dns, config.dns().addr(), dns_addr),
        ];
        let watched = in_use.into_iter().filter_map(|(purpose, place, addr)| {
            Some(WatchedAddress { purpose, place: place?.clone(), addr: addr? })
        });
        let watched: Vec<WatchedAddress> = watched.collect();
        let socket = config.socket().to_owned();
        let (steps, requests) = (ready.steps(), ready.requests.clone());
        // Last, so that a start that fails is not recorded as a crash.
        if let Some((history, bytes)) = &history {
            ready.set_observer(history.start(*bytes, ready.view.clone())?);
        }
        callers.start(wiring.runtime);
        let history = history.map(|(history, _)| history);
        let live = Arc::new(Mutex::new(Live {
            config,
            log: wiring.log,
            access,
            templates,
            reloaded,
            unrelated_keys: Default::default(),
            history,
        }));
        let forecaster = Forecaster::new(&live, steps.clone());
        handlers.on_forecast_restart(Box::new(move || Box::pin(forecaster.clone().run())));
        let program = AgentProgram::new(
            Servers { api, tls, metrics, dns },
            live,
            callers,
            steps,
            requests,
            listeners.socket_file,
            wiring.runtime,
        );
        let view = ready.view.clone();
        let node = ready.start(program, watched, wiring.interference)?;
        wiring.runtime.spawn(task::inherit(super::systemd::report_catalog_state(view.clone())));
        Ok(Running {
            node,
            view,
            socket,
            http: http_addr,
            https: https_addr,
            xds: xds_addr,
            metrics: metrics_addr,
            dns: dns_addr,
        })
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
        core: config.core().clone(),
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
        self.http
    }

    pub(super) const fn https(&self) -> Option<SocketAddr> {
        self.https
    }

    /// The address for xDS alone with the actual port, if there is one.
    pub const fn xds(&self) -> Option<SocketAddr> {
        self.xds
    }

    /// The address of the DNS server with the actual port, if DNS is served.
    pub const fn dns(&self) -> Option<SocketAddr> {
        self.dns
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
        self.view.load().status().leaving && !self.node.is_stopping()
    }

    /// Waits until the agent has ended and has released its sockets and files.
    pub async fn wait(&mut self) -> Ended {
        self.node.wait().await
    }
}
