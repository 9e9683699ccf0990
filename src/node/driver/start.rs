//! Starts a node: the one place where its parts are assembled, for `shoal agent` and for embedded nodes.
//!
//! The start has three steps, so that the agent can open its own sockets and build its API in between:
//!
//! 1. [`BoundNode::new`] takes the lock of the data directory, loads it, makes a [`StartPlan`] and binds the gossip socket.
//! 2. [`BoundNode::restore`] [commits](InitialState::commit) the new run to disk, and assembles the loop.
//! 3. [`ReadyNode::start`] starts the loop on a thread of its own.
//!
//! A failure in any step leaves nothing behind except directories.

use super::catalog_saver::CatalogSaver;
use super::diagnostics::DiagnosticQueue;
use super::discovery::Discovery;
use super::eof_survey::EofSurvey;
use super::forcing::ForceLeaves;
use super::gateway::Gateway;
use super::health_checks::HealthChecks;
use super::initial_state::InitialState;
use super::jobs::BackgroundJobs;
use super::join_programs::JoinPrograms;
use super::keys::KeyWatch;
use super::listener_watch::ListenerWatch;
use super::registrars::RegistrarWatch;
use super::reporter::StateReporter;
use super::requesters::Requesters;
use super::storage::StateKeeper;
use super::termination::{ShutdownHandle, ShutdownSignal, Termination};
use super::{CheckRules, Driver, Ended, Steps};
use crate::core::{Agent, Config, Identity, SearchInput};
use crate::host::edge::task::TaskThread;
use crate::model::{CatalogState, CheckId, CheckStatus, KeyMaterial, NodeName};
use crate::node::StartError;
use crate::node::clock::{self, Clock};
use crate::node::host::{GossipAddresses, WatchedAddress};
use crate::node::joining::join::Joiner;
use crate::node::joining::join_program::JoinProgram;
use crate::node::joining::transition::TransitionPlan;
use crate::node::keys;
use crate::node::links::{LinkSetup, NodeLinks};
use crate::node::net::address::JoinAddress;
use crate::node::net::inherited::take_when_released;
use crate::node::net::interference::Interference;
use crate::node::net::udp::{GatewaySocket, without_zone};
use crate::node::persist::catalog::{self, CatalogHeir};
use crate::node::persist::commit_queue::CommitQueue;
use crate::node::persist::start_plan::{DataDirContents, StartPlan};
use crate::node::persist::{CacheFile, DataDir, Saved, StateLease, StateWriter, open_losses};
use crate::node::program::NodeProgram;
use crate::node::reporting::observer::ViewObserver;
use crate::node::reporting::publish::Publisher;
use crate::node::request::Request;
use crate::view::{PreferenceSettings, ViewBuilder, ViewReader};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// Everything that a node is made from.
#[derive(Debug)]
pub(crate) struct NodeSetup {
    pub(crate) node: NodeName,
    pub(crate) cluster: String,
    pub(crate) addresses: GossipAddresses,
    /// The agents through which the node joins.
    pub(crate) join: Vec<JoinAddress>,
    pub(crate) join_programs: Vec<JoinProgram>,
    /// The keys of the key file, the primary one first.
    pub(crate) keys: Vec<KeyMaterial>,
    /// Whether gossip may leave this host unencrypted.
    pub(crate) allow_plaintext: bool,
    pub(crate) transition: Option<TransitionPlan>,
    pub(crate) tags: BTreeMap<String, String>,
    /// `None` keeps the state in memory only.
    pub(crate) data_dir: Option<PathBuf>,
    /// Whether the next run begins with what this one knows about other nodes.
    pub(crate) saves_catalog: bool,
    /// How many percent of a service's instances the failures of agents may withdraw.
    pub(crate) withdraw_max: u8,
    pub(crate) preference: PreferenceSettings,
    pub(crate) check_rules: CheckRules,
    pub(crate) core: Config,
    pub(crate) links: LinkSetup,
}

/// A node whose gossip socket is bound.
#[derive(Debug)]
pub(crate) struct BoundNode {
    setup: NodeSetup,
    clock: Clock,
    data_dir: Option<DataDir>,
    contents: DataDirContents,
    plan: StartPlan,
    socket: GatewaySocket,
    protocol: TaskThread,
    addr: SocketAddr,
}

impl BoundNode {
    pub(crate) fn new(setup: NodeSetup) -> Result<Self, StartError> {
        let clock = Clock::start();
        let data_dir = setup.data_dir.as_deref().map(DataDir::open).transpose()?;
        let contents = data_dir.as_ref().map(DataDirContents::load).transpose()?.unwrap_or_default();
        let plan = StartPlan::new(&contents, &setup, clock::unix_millis())?;
        keys::log_start(&plan.decision, &setup.keys, setup.data_dir.as_deref());
        let bind = setup.addresses.bind;
        let protocol = TaskThread::with_spare("shoal-protocol")?;
        let open = || {
            let _inside = protocol.enter();
            GatewaySocket::open(bind, setup.addresses.is_dual())
        };
        let socket = take_when_released(open, |error| matches!(error, StartError::InUse(_)))?;
        let addr = socket.addr().unwrap_or(bind);
        Ok(Self { setup, clock, data_dir, contents, plan, socket, protocol, addr })
    }

    /// Builds the loop from the saved state. `runtime` runs health checks.
    pub(crate) fn restore(self, runtime: &Handle) -> Result<ReadyNode, StartError> {
        let Self { setup, clock, data_dir, contents, plan, socket, addr, .. } = self;
        let advertise = without_zone(advertised(setup.addresses.advertise, addr));
        let running_ttls = contents.saved.as_ref().map(Saved::running_ttls).unwrap_or_default();
        let has_rebooted = contents.saved.as_ref().is_some_and(Saved::predates_boot);
        let mut run = InitialState::new(contents, &plan, &setup, advertise, clock);
        // Before the state is saved and the lease renewed, so that a second crash cannot bring old states back.
        let lease = setup.data_dir.as_deref().map(StateLease::new);
        let registrars = RegistrarWatch::new(&mut run.local, lease, runtime.clone(), clock.now());
        if let Some(dir) = &data_dir {
            run.commit(dir, &plan, clock)?;
        }

        let (identity, index_seed) = (run.identity.clone(), run.index_seed);
        let catalog_dir = catalog::directory(setup.data_dir.as_deref(), setup.saves_catalog);
        let heir = CatalogHeir {
            identity: &identity,
            config: &setup.core,
            decision: &plan.decision,
            lineage: plan.lineage,
            last_generation: run.last_generation,
        };
        let loaded = catalog_dir.and_then(|dir| heir.load(dir));
        let extent = loaded.as_ref().map(|loaded| loaded.extent);
        let (started_unix_ms, now) = (clock::unix_millis(), clock.now());
        let (mut builder, view) = ViewBuilder::new(identity.cluster.clone(), identity.name.key(), index_seed);
        builder.set_preference(setup.preference);
        let mut agent = run.build_agent(&plan, &setup, now);
        if let Some(loaded) = loaded {
            agent.handle_search(SearchInput::Restore(&loaded.catalog), now);
            builder.restore_last_resorts(loaded.last_resorts);
        }
        agent.restore_drains(&run.drains, now);

        let unreached = if plan.transition.is_some() { run.address_book.clone() } else { Vec::new() };
        let key_watch = KeyWatch::new(plan.decision.notes, unreached);
        let diagnostics = DiagnosticQueue::new(plan.moved_from, plan.transition.as_ref(), runtime.clone());
        let (cache_dir, cluster) = (setup.data_dir.as_deref(), &identity.cluster);
        let losses_file = cache_dir.map(|dir| open_losses(dir, cluster, runtime));
        if let Some(file) = &losses_file {
            builder.restore_losses(file.content());
        }
        let eof_survey = match cache_dir {
            Some(dir) => EofSurvey::resume(CacheFile::open(dir, cluster, runtime), &mut agent, now),
            None => EofSurvey::default(),
        };
        let watched = cache_dir.map(|dir| CacheFile::open(dir, cluster, runtime));
        let jobs = BackgroundJobs::new();
        let listeners =
            ListenerWatch::resume(watched, has_rebooted, view.clone(), jobs.sender(), &mut agent, clock)?;
        let publisher = Publisher::new(builder, setup.withdraw_max);
        let mut reporter = StateReporter::new(publisher, key_watch, identity.name.key(), now);
        reporter.set_clock(started_unix_ms);
        losses_file.into_iter().for_each(|files| reporter.set_losses_file(files));
        // Links appear in the view in the loop's first turn, and a reader can be faster than that.
        let state =
            if setup.links.links.is_empty() { agent.catalog_state() } else { CatalogState::Searching };
        reporter.set_catalog_state(state, &agent, now);
        if let Some(dir) = catalog_dir {
            reporter.set_saver(CatalogSaver::start(dir.to_owned(), extent, &agent)?);
        }
        let (requesters, requests) = Requesters::new();
        let start_writer = |dir| {
            StateWriter::start(
                dir,
                run.membership,
                run.saved_former,
                run.holders,
                run.reserve,
                run.saved_drains,
            )
        };
        let writer = data_dir.map(start_writer).transpose()?;
        let mut links = NodeLinks::new(setup.links, &identity, view.clone(), now);
        links.links.set_first_index(index_seed);
        links.links.restore(&agent);
        links.links.follow_protection(&agent);
        links.links.set_preference(setup.preference);
        let mut commits = CommitQueue::new(writer, &run.address_book, run.former.clone());
        commits.follow_index(index_seed, now);
        if run.is_unsaved {
            commits.changed(now);
        }
        let joiner = Joiner::new(identity.addr, setup.join, now);
        let programs = JoinPrograms::new(setup.join_programs, runtime.clone());
        let storage = StateKeeper::new(commits, setup.data_dir, setup.keys);
        storage.report_durable_keys(&mut agent, now);
        let is_private = agent.keyring().is_none() && !setup.allow_plaintext;
        let driver = Driver {
            agent,
            clock,
            gateway: Gateway::new(socket, is_private, links, run.farewell),
            reporter,
            storage,
            discovery: Discovery::new(joiner, programs, setup.addresses.advertise.is_some()),
            requesters,
            jobs,
            checks: HealthChecks::new(setup.check_rules, registrars, eof_survey, runtime.clone()),
            listeners,
            diagnostics,
            force_leaves: ForceLeaves::new(run.former),
            sweep: None,
            termination: Termination::default(),
        };
        Ok(ReadyNode {
            identity,
            view,
            requests,
            started_unix_ms,
            addr,
            running_ttls,
            driver,
            protocol: self.protocol,
        })
    }
}

/// A node that is ready to start.
pub(crate) struct ReadyNode {
    pub(crate) identity: Identity,
    pub(crate) view: ViewReader,
    /// Sends requests to the loop.
    pub(crate) requests: mpsc::Sender<Request>,
    /// When the node started, in milliseconds since 1970.
    pub(crate) started_unix_ms: u64,
    /// The bound gossip address.
    pub(crate) addr: SocketAddr,
    /// The checks that may have expired while the node was down.
    running_ttls: Vec<(CheckId, CheckStatus)>,
    driver: Driver,
    protocol: TaskThread,
}

impl ReadyNode {
    /// The protocol's state and the clock, for changes before the start.
    pub(crate) fn agent_mut(&mut self) -> (&mut Agent, Clock) {
        (&mut self.driver.agent, self.driver.clock)
    }

    /// Logs the start. `socket` is the one of the agent's API.
    pub(crate) fn log_start(&self, socket: Option<&Path>) {
        let (identity, local) = (&self.identity, self.driver.agent.local());
        tracing::info!(
            node = %identity.name,
            cluster = identity.cluster,
            gossip = %self.addr,
            advertise = %identity.addr,
            socket = socket.map(|path| tracing::field::display(path.display())),
            generation = identity.generation.0,
            services = local.services.len(),
            checks = local.checks.len(),
            primary_key = self.driver.agent.keyring().map(|ring| ring.primary().id().to_string()),
            "agent starts"
        );
    }

    /// Publishes the first view. Readers see the restored state from then on.
    pub(crate) fn publish(&mut self) {
        let Driver { agent, clock, reporter, storage, .. } = &mut self.driver;
        reporter.publish_first(agent, storage, clock.now());
        reporter.report_expired(agent, &std::mem::take(&mut self.running_ttls));
    }

    /// Passes all changes to `observer`. Call this after [`Self::publish`].
    pub(crate) fn set_observer(&mut self, observer: Box<dyn ViewObserver>) {
        self.driver.reporter.set_observer(observer);
    }

    /// A handle for jobs of the program that need the protocol's state.
    pub(crate) fn steps(&self) -> Steps {
        self.driver.jobs.steps()
    }

    /// Starts the loop. `in_use` are the addresses that the host can lose.
    pub(crate) fn start(
        self,
        program: impl NodeProgram,
        in_use: impl IntoIterator<Item = WatchedAddress>,
        interference: Option<Arc<dyn Interference>>,
    ) -> Result<RunningNode, StartError> {
        let Self { identity, requests, addr, mut driver, protocol, .. } = self;
        let now = driver.clock.now();
        driver.requesters.set_embedded(program.is_embedded());
        driver.discovery.watch(in_use, now);
        driver.gateway.set_interference(interference);
        driver.storage.schedule_version_update(&driver.agent, now);
        let (end, ended) = watch::channel(None);
        let running = RunningNode {
            gossip_addr: addr,
            join_addr: identity.addr,
            node: identity.name,
            requests,
            shutdown: driver.termination.handle(),
            ended,
        };
        protocol.start(driver.run(program), move |ended| drop(end.send(Some(ended))))?;
        Ok(running)
    }
}

/// A running node. Dropping it aborts the node without leaving the cluster.
#[derive(Debug)]
pub(crate) struct RunningNode {
    /// The address at which gossip is received, with the actual port.
    pub(crate) gossip_addr: SocketAddr,
    /// The address through which other nodes join: the advertised address.
    pub(crate) join_addr: SocketAddr,
    pub(crate) node: NodeName,
    /// Sends requests to the loop. The channel is closed once the node has ended.
    pub(crate) requests: mpsc::Sender<Request>,
    shutdown: ShutdownHandle,
    ended: watch::Receiver<Option<Ended>>,
}

impl RunningNode {
    /// Starts a graceful leave. [`wait`](Self::wait) returns when it is complete.
    pub(crate) fn stop(&self) {
        self.shutdown.send(ShutdownSignal::Leave);
    }

    /// Whether [`stop`](Self::stop) was called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.shutdown.is_leave_requested()
    }

    /// Ends the node for a restart: other members keep its instances in use for `restart_grace`.
    pub(crate) fn stop_for_restart(&self) {
        self.shutdown.send(ShutdownSignal::Restart);
    }

    /// Ends the node at once, as if its process had been killed. Changes that were confirmed as durable are
    /// kept.
    pub(crate) fn abort(&self) {
        self.shutdown.send(ShutdownSignal::Abort);
    }

    /// Waits until the node has ended and has released its sockets and files.
    pub(crate) async fn wait(&self) -> Ended {
        let mut ended = self.ended.clone();
        // Without a value the thread has panicked.
        let ended = ended.wait_for(Option::is_some).await;
        ended.ok().and_then(|ended| ended.clone()).unwrap_or(Ended::Crashed)
    }
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        self.abort();
    }
}

/// Returns the address to advertise. A port of 0 is replaced by the bound port.
fn advertised(advertise: Option<SocketAddr>, bound: SocketAddr) -> SocketAddr {
    let mut addr = advertise.unwrap_or(bound);
    if addr.port() == 0 {
        addr.set_port(bound.port());
    }
    addr
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertises_the_bound_port_unless_another_is_configured() {
        let addr = |t: &str| -> SocketAddr { t.parse().expect("valid") };
        let bound = addr("127.0.0.1:4321");
        assert_eq!(advertised(None, bound), bound);
        assert_eq!(advertised(Some(addr("10.0.0.5:0")), bound), addr("10.0.0.5:4321"));
        assert_eq!(advertised(Some(addr("10.0.0.5:9")), bound), addr("10.0.0.5:9"));
    }
}
