//! Carries out actions on the shop, and keeps the board up to date.

use super::agents::{Machine, Site};
use super::board::{DemoModel, Tone};
use super::observer::Dated;
use super::sales::SaleRequest;
use super::script::{Act, MaintenanceTarget};
use super::shop::{DemoHost, HOSTS};
use super::shoppers::Shoppers;
use super::truth::{DemoAgentState, Truth};
use crate::guests::remove_directory;
use shoal::testing::Network;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Maximum number of waiting events. Senders of further ones wait.
const NEWS_MAX: usize = 1_024;
/// Timeout for a call to an agent. A running one answers within milliseconds.
const CALL_MAX: Duration = Duration::from_secs(5);

/// The shop with everything around it.
pub(super) struct DemoStage {
    pub(super) board: DemoModel,
    began: Instant,
    site: Site,
    machines: Vec<Machine>,
    news: mpsc::Receiver<Dated>,
    requests: mpsc::Receiver<(Instant, SaleRequest)>,
    to_requests: mpsc::Sender<(Instant, SaleRequest)>,
    shoppers: JoinSet<()>,
    dir: Option<TempDir>,
    /// A host whose agent has exited without an action.
    stopped: Option<DemoHost>,
}

impl DemoStage {
    /// Prepares the shop; nothing runs yet.
    pub(super) fn new(profile: &'static str) -> Result<Self, String> {
        let dir = tempfile::Builder::new()
            .prefix("shoal-demo-")
            .tempdir()
            .map_err(|e| format!("cannot create a temporary directory: {e}"))?;
        let network = Arc::new(Network::default());
        let (to_news, news) = mpsc::channel(NEWS_MAX);
        let (to_requests, requests) = mpsc::channel(NEWS_MAX);
        let machines =
            DemoHost::all().map(|host| Machine::new(host, dir.path())).collect::<Result<_, _>>()?;
        let site = Site { dir: dir.path().to_owned(), profile, network, news: to_news };
        Ok(Self {
            board: DemoModel::new(Duration::ZERO),
            began: Instant::now(),
            site,
            machines,
            news,
            requests,
            to_requests,
            shoppers: JoinSet::new(),
            dir: Some(dir),
            stopped: None,
        })
    }

    /// Opens the shop: starts agents, services and shoppers.
    pub(super) async fn open(&mut self) -> Result<(), String> {
        for n in 0..self.machines.len() {
            self.start_agent(n).await?;
            self.machines[n].start_services().await?;
        }
        let shoppers = Shoppers {
            agents: self.machines.iter().map(|machine| machine.client().clone()).collect(),
            network: Arc::clone(&self.site.network),
            news: self.site.news.clone(),
            requests: self.to_requests.clone(),
        };
        self.shoppers.spawn(shoppers.shop());
        Ok(())
    }

    /// Starts a host's agent, which joins all others that were ever started.
    async fn start_agent(&mut self, host: usize) -> Result<(), String> {
        let others = self.machines.iter().enumerate().filter(|(n, _)| *n != host);
        let join: Vec<SocketAddr> = others.filter_map(|(_, machine)| machine.gossip()).collect();
        self.machines[host].start_agent(&self.site, &join).await
    }

    pub(super) const fn profile(&self) -> &'static str {
        self.site.profile
    }

    /// Sockets of all agents, by host.
    pub(super) fn sockets(&self) -> [PathBuf; HOSTS] {
        std::array::from_fn(|n| self.machines[n].socket().to_owned())
    }

    /// The TCP address of the first agent's API.
    pub(super) fn http(&self) -> Option<SocketAddr> {
        self.machines.first().and_then(Machine::http)
    }

    /// Time since the start of the demonstration.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Processes the next event, or waits until `deadline` if there is none.
    pub(super) async fn next(&mut self, deadline: Instant) {
        let since = |at: Instant| at.saturating_duration_since(self.began);
        tokio::select! {
            biased;
            Some((at, news)) = self.news.recv() => self.board.take(news, since(at)),
            Some((at, request)) = self.requests.recv() => {
                self.board.take_request(SaleRequest { at: since(at), ..request }, self.began.elapsed());
            }
            () = tokio::time::sleep_until(deadline) => {}
        }
        self.board.tick(self.now());
        let stopped =
            self.machines.iter_mut().find_map(|it| it.was_stopped_from_outside().then_some(it.host));
        self.stopped = self.stopped.or(stopped);
    }

    /// Takes down a host whose agent was stopped through its socket, so that it can be healed like any other.
    pub(super) async fn follow_outside_commands(&mut self) {
        if let Some(host) =
            self.stopped.take().filter(|host| self.board.truth().agent(*host) == DemoAgentState::Running)
        {
            let text =
                format!("{host}'s agent was stopped from another terminal, so the demo takes its host down");
            self.board.say(self.now(), Tone::Remark, text);
            self.act(&Act::Kill(host)).await;
        }
    }

    /// Carries out `act`. If that is impossible or fails, writes the reason to the board and returns `false`.
    pub(super) async fn act(&mut self, act: &Act) -> bool {
        let now = self.now();
        let before = self.board.truth().clone();
        // A host that is down restarts with everything on it.
        let act = &match act {
            Act::Restart(host) if before.is_broken(*host) => Act::Heal(Some(*host)),
            act => act.clone(),
        };
        let done = match self.board.act(act, now) {
            Ok(()) => self.perform(act, &before).await,
            Err(why) => Err(format!("{act}: {why}")),
        };
        if let Err(why) = &done {
            self.board.say(now, Tone::Bad, why.clone());
        }
        done.is_ok()
    }

    async fn perform(&mut self, act: &Act, before: &Truth) -> Result<(), String> {
        let network = Arc::clone(&self.site.network);
        match act {
            Act::Kill(host) => self.machines[host.index()].kill().await,
            Act::PowerOff(host) => {
                network.cut(self.board.truth().sides().map(usize::from).to_vec());
                self.machines[host.index()].kill().await;
            }
            Act::Pause(host) => self.machines[host.index()].pause().await,
            Act::Restart(host) => {
                self.machines[host.index()].stop_for_restart().await;
                self.start_agent(host.index()).await?;
            }
            Act::Unplug(_) | Act::Partition(_) => {
                network.cut(self.board.truth().sides().map(usize::from).to_vec())
            }
            Act::Drain(target) => self.maintenance(*target, true).await?,
            Act::Undrain(target) => self.maintenance(*target, false).await?,
            Act::Crash(instance) => self.machines[instance.host().index()].crash(*instance),
            Act::Heal(host) => {
                network.cut(self.board.truth().sides().map(usize::from).to_vec());
                for healed in DemoHost::all().filter(|h| host.is_none_or(|host| host == *h)) {
                    if before.agent(healed) == DemoAgentState::Paused {
                        self.machines[healed.index()].resume(&network);
                    }
                    self.start_agent(healed.index()).await?;
                    self.machines[healed.index()].start_services().await?;
                }
            }
        }
        Ok(())
    }

    async fn maintenance(&self, target: MaintenanceTarget, on: bool) -> Result<(), String> {
        let agent = self.machines[target.host().index()].client();
        let call = async {
            match target {
                MaintenanceTarget::Host(_) => agent.node_maintenance(on, "shoal demo").await,
                MaintenanceTarget::Instance(instance) => {
                    agent.service_maintenance(instance.id(), on, "shoal demo").await
                }
            }
        };
        match timeout(CALL_MAX, call).await {
            Ok(result) => result.map_err(|e| format!("{target}: {e}")),
            Err(_) => Err(format!("{target}: its agent did not answer within {CALL_MAX:?}")),
        }
    }

    /// Ends everything at once, and removes the directory.
    pub(super) async fn close(&mut self) {
        self.shoppers.shutdown().await;
        // Close the channels, so that no sender waits.
        self.news.close();
        self.requests.close();
        futures_util::future::join_all(self.machines.iter_mut().map(Machine::kill)).await;
        if let Some(dir) = self.dir.take() {
            remove_directory(&dir.keep()).await;
        }
    }
}
