//! The hosts of the demonstration. Each has an agent, its services, and an observer that watches through the
//! agent.

use super::observer::{self, Dated};
use super::service::{RunningInstance, registration};
use super::shop::{DemoHost, DemoInstance};
use crate::guests::GuestAgent;
use shoal::agent::AgentArgs;
use shoal::client::{Client, LookupPurpose};
use shoal::testing::Network;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Maximum wait for a killed agent to end. After that it is abandoned.
const END_MAX: Duration = Duration::from_millis(500);
/// How long a restarting agent is away.
const DOWNTIME: Duration = Duration::from_millis(300);

/// What all hosts share.
#[derive(Clone)]
pub(super) struct Site {
    pub(super) dir: PathBuf,
    pub(super) profile: &'static str,
    pub(super) network: Arc<Network>,
    pub(super) news: mpsc::Sender<Dated>,
}

/// One host.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) host: DemoHost,
    socket: PathBuf,
    client: Client,
    /// Its gossip address, which it keeps from the first start on, unless another process takes the port.
    gossip: Option<SocketAddr>,
    /// The TCP address of its API. Only the first host has one.
    http: Option<SocketAddr>,
    ports: BTreeMap<DemoInstance, u16>,
    agent: Option<DemoProcess>,
    services: BTreeMap<DemoInstance, RunningInstance>,
}

/// What ends with the agent's process.
#[derive(Debug)]
struct DemoProcess {
    agent: GuestAgent,
    _observer: JoinSet<()>,
}

impl Machine {
    pub(super) fn new(host: DemoHost, dir: &Path) -> Result<Self, String> {
        let socket = dir.join(format!("{host}.sock"));
        let client = Client::connect(&socket).map_err(|e| e.to_string())?;
        let (ports, services) = (BTreeMap::new(), BTreeMap::new());
        Ok(Self { host, socket, client, gossip: None, http: None, ports, agent: None, services })
    }

    pub(super) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(super) const fn client(&self) -> &Client {
        &self.client
    }

    pub(super) const fn http(&self) -> Option<SocketAddr> {
        self.http
    }

    pub(super) const fn gossip(&self) -> Option<SocketAddr> {
        self.gossip
    }

    /// Starts the agent if it is not running. It joins through `join`.
    pub(super) async fn start_agent(&mut self, site: &Site, join: &[SocketAddr]) -> Result<(), String> {
        if self.agent.is_none() {
            // Another process may have taken one of its ports while it was down.
            let mut process = self.launch(site, join).await;
            if process.is_err() && self.http.take().is_some() {
                process = self.launch(site, join).await;
            }
            if process.is_err() && self.gossip.take().is_some() {
                process = self.launch(site, join).await;
            }
            let process = process.map_err(|e| format!("{}: cannot start the agent: {e}", self.host))?;
            self.gossip = Some(process.agent.running.gossip_addr());
            self.http = process.agent.running.http();
            self.agent = Some(process);
        }
        Ok(())
    }

    /// Starts the services that are not running.
    pub(super) async fn start_services(&mut self) -> Result<(), String> {
        let fault = |what: &str, error: &dyn std::fmt::Display| format!("{}: {what}: {error}", self.host);
        for instance in self.host.instances() {
            if self.services.contains_key(&instance) {
                continue;
            }
            let before = self.ports.get(&instance).copied();
            let serving = RunningInstance::start(instance, before, &self.client)
                .await
                .map_err(|e| fault(&format!("cannot listen for {instance}"), &e))?;
            // The agent remembers registrations, even after a kill.
            if before != Some(serving.port()) {
                let service = registration(instance, serving.port());
                let registered = self.client.register(service).await;
                registered.map_err(|e| fault(&format!("cannot register {instance}"), &e))?;
                self.ports.insert(instance, serving.port());
            }
            self.services.insert(instance, serving);
        }
        Ok(())
    }

    async fn launch(&self, site: &Site, join: &[SocketAddr]) -> Result<DemoProcess, String> {
        let any = || "127.0.0.1:0".to_owned();
        let is_first = DemoHost::all().next() == Some(self.host);
        let args = AgentArgs {
            node: Some(self.host.name().to_owned()),
            cluster: Some("shop".to_owned()),
            bind: Some(self.gossip.map_or_else(any, |addr| addr.to_string())),
            http: is_first.then(|| self.http.map_or_else(any, |addr| addr.to_string())),
            join: join.iter().map(ToString::to_string).collect(),
            socket: Some(self.socket.clone()),
            data_dir: Some(site.dir.join(self.host.name())),
            profile: Some(site.profile.to_owned()),
            ..AgentArgs::default()
        };
        let agent = GuestAgent::start(&args, &site.network, self.host.index(), || {}).await;
        let mut process =
            DemoProcess { agent: agent.map_err(|error| error.to_string())?, _observer: JoinSet::new() };
        process._observer.spawn(observer::observe(
            self.host,
            self.client.with_purpose(LookupPurpose::Monitor),
            site.news.clone(),
        ));
        Ok(process)
    }

    /// Ends everything on this host, like `kill -9` of all its processes.
    pub(super) async fn kill(&mut self) {
        self.services.clear();
        if let Some(process) = self.agent.take() {
            process.agent.kill(END_MAX).await;
        }
    }

    /// Whether somebody has ended the agent through its socket. It may have forgotten its registrations.
    pub(super) fn was_stopped_from_outside(&mut self) -> bool {
        let has_ended = self.agent.as_ref().is_some_and(|process| process.agent.has_ended());
        if has_ended {
            self.ports.clear();
        }
        has_ended
    }

    /// Ends the agent as `shoal stop` does, and waits for as long as an upgrade takes. The services keep running.
    pub(super) async fn stop_for_restart(&mut self) {
        if let Some(process) = self.agent.take() {
            process.agent.stop_for_restart(END_MAX).await;
        }
        tokio::time::sleep(DOWNTIME).await;
    }

    /// Pauses the agent until it is resumed.
    pub(super) async fn pause(&self) {
        if let Some(process) = &self.agent {
            process.agent.pause().await;
        }
    }

    pub(super) fn resume(&self, network: &Network) {
        network.set_paused(self.host.index(), false);
    }

    pub(super) fn crash(&mut self, instance: DemoInstance) {
        self.services.remove(&instance);
    }
}
