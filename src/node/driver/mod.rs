//! The driver loop, which owns [`core::Agent`](crate::core::Agent) and the gossip socket.
//!
//! Each turn handles shutdown, one event that ended the wait, due timers, at most 64 datagrams and at most 64
//! requests from each queue. After each input the loop collects the protocol's output. At the end of a turn it publishes the
//! new view first and answers callers afterwards, so a caller can always see the change that was confirmed to
//! it. The loop never waits for a disk, a name server or a reader.

mod changes;
mod diagnostics;
mod forcing;
mod host;
mod inputs;
mod keys;
mod links;
mod requests;
pub(crate) mod start;

use super::checks::{Outcome, Runner};
use super::clock::{self, Clock};
use super::commit_queue::CommitQueue;
use super::farewell::Farewell;
use super::former::FormerNames;
use super::host::AddressWatch;
use super::host_diagnostics::ClockWatch;
use super::interference::Interference;
use super::join::{Joiner, Resolved};
use super::links::NodeLinks;
use super::member_log::MemberLog;
use super::pending::{DeferredReply, answer_later};
use super::port_checks;
use super::program::NodeProgram;
use super::publish::{LoopStats, NodeCounters, Publisher, WriteStats};
use super::udp::GossipSocket;
use super::user_events::{Evaluated, PendingEvents};
use crate::core::Agent;
use crate::model::{Instant, KeyId, KeyMaterial, NodeName};
use crate::request::{HolderRequest, Reply, Request, RequestError};
use diagnostics::DiagnosticQueue;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Upper limit for each kind of input in one turn: datagrams, requests, and reports of closed ports.
const PER_TURN_MAX: usize = 64;
/// Interval at which the agent publishes its own status.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long this agent waits for other members at its start, before it treats its own view as complete. It
/// expects others if it knows them from an earlier run or was told to join them.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// When the node's record names the version that runs, after the start. Until then it repeats the version of the last
/// run, so that the other members recognise the table that they already have. If the first record of a run differed, each
/// member would pull the whole table again, and members of release 3611a43 would show only a part of it meanwhile.
const VERSION_AFTER: Duration = Duration::from_secs(3);
/// How long leaving may take if the protocol does not report its end.
const LEAVE_MAX: Duration = Duration::from_millis(4_600);
/// Number of turns after which the loop yields to the runtime's other tasks.
const TURNS_UNTIL_YIELD: u64 = 8;
const DATAGRAM_BYTES_MAX: usize = 65_536;
/// Results of background jobs that can be queued. A full channel delays only the jobs.
const BACKGROUND_MAX: usize = 64;

/// Why an agent has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// It left the cluster, or announced that it restarts.
    Left,
    /// It was told to end at once, without leaving.
    Aborted,
    /// Another live node has its name.
    NameTaken {
        /// The name.
        name: NodeName,
        /// The address of the other node.
        holder: SocketAddr,
    },
    /// One of its threads panicked. The log contains the reason.
    Crashed,
}

/// Signals that tell an agent to end: after a graceful leave, for a restart, or at once.
#[derive(Debug, Clone, Default)]
pub(super) struct Shutdown {
    pub(super) graceful: CancellationToken,
    /// Without leaving, because the agent starts again soon.
    pub(super) for_restart: CancellationToken,
    pub(super) at_once: CancellationToken,
}

/// How this node runs checks. A script check may have been registered and saved while more was allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CheckRules {
    /// Whether script checks that callers have registered may run.
    pub(crate) scripts_from_callers: bool,
    /// The same for those of definition files.
    pub(crate) scripts_from_files: bool,
    /// Whether a UDP check fails without an answer.
    pub(crate) udp_needs_answer: bool,
}

/// The event that ended a wait.
enum Woken {
    AtOnce,
    Graceful,
    ForRestart,
    Timer,
    Written(Result<(), String>),
    Request(Option<Request>),
    Holder(HolderRequest),
    Background(Background),
    Checked(Outcome),
    Socket,
}

/// The result of a job that ran outside the loop.
enum Background {
    Resolved(Resolved),
    /// Addresses of hosts in other clusters, by cluster.
    LinkAddresses(Vec<(String, Vec<SocketAddr>)>),
    /// What a port check found.
    PortsFound(port_checks::PortsFound),
    /// User events, each with the decision whether it is meant for this node.
    Evaluated(Vec<Evaluated>),
    /// Part of a longer job of the surrounding program.
    Step(LoopJob),
}

/// Code that runs in the loop.
type LoopJob = Box<dyn FnOnce(&mut Driver, Instant) + Send>;

impl From<port_checks::PortsFound> for Background {
    fn from(found: port_checks::PortsFound) -> Self {
        Self::PortsFound(found)
    }
}

/// Runs parts of a longer job in the loop, where the protocol's state can be read and changed.
#[derive(Clone)]
pub(crate) struct Steps(mpsc::Sender<Background>);

impl Steps {
    /// Runs `step` in the loop and returns its result. Fails if the loop has ended.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Driver, Instant) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let (reply, result) = oneshot::channel();
        // Ignore a caller that no longer waits.
        let step = move |driver: &mut Driver, now| drop(reply.send(step(driver, now)));
        let gone = |_| RequestError::ShuttingDown;
        self.0.send(Background::Step(Box::new(step))).await.map_err(|_| RequestError::ShuttingDown)?;
        result.await.map_err(gone)
    }
}

/// The loop and its state.
pub(crate) struct Driver {
    agent: Agent,
    clock: Clock,
    socket: GossipSocket,
    publisher: Publisher,
    member_log: MemberLog,
    commits: CommitQueue,
    joiner: Joiner,
    /// User events whose filters have not been evaluated yet.
    pending_events: PendingEvents,
    requests: mpsc::Receiver<Request>,
    requests_open: bool,
    holder_requests: mpsc::Receiver<HolderRequest>,
    background: mpsc::Receiver<Background>,
    to_background: mpsc::Sender<Background>,
    /// Runs this host's health checks.
    runner: Runner,
    outcomes: mpsc::Receiver<Outcome>,
    check_rules: CheckRules,
    /// The keys of the key file. They do not need to be saved.
    file_keys: Vec<KeyMaterial>,
    /// The data directory, for diagnostics.
    data_dir: Option<PathBuf>,
    /// Whether the node advertises another address than the one that it has bound.
    has_own_advertise: bool,
    /// See [`NodeProgram::is_embedded`].
    is_embedded: bool,
    /// Requests for the surrounding program.
    reloads: Vec<Reply<()>>,
    interference: Option<Arc<dyn Interference>>,
    /// The runtime of the surrounding program.
    runtime: Handle,
    diagnostics: DiagnosticQueue,
    forcing: forcing::ForceLeaveCallers,
    clock_watch: ClockWatch,
    host: AddressWatch,
    former_names: FormerNames,
    links: NodeLinks,
    /// The membership in this host's former cluster, until it has ended.
    farewell: Option<Farewell>,
    shutdown: Shutdown,
    answers: Vec<DeferredReply>,
    /// See [`VERSION_AFTER`]. `None` if the record names the right version.
    version_at: Option<Instant>,
    leave_by: Option<Instant>,
    leave_replies: Vec<Reply<()>>,
    /// Until this time the view may lack entries that other members have; see [`CATCH_UP_MAX`].
    catch_up_by: Option<Instant>,
    ended: Option<Ended>,
    members_changed: bool,
    /// The address of another node with this node's name, as last logged.
    name_holder: Option<SocketAddr>,
    others: usize,
    status_at: Instant,
    status_stale: bool,
    stats: LoopStats,
    writes: WriteStats,
    /// Keys that are not on disk and would be missing after a restart.
    keys_at_risk: Vec<KeyId>,
    key_watch: keys::KeyWatch,
    buffer: Vec<u8>,
}

impl Driver {
    /// Runs until the agent has ended.
    pub(super) async fn run(mut self, mut program: impl NodeProgram) -> Ended {
        self.is_embedded = program.is_embedded();
        let mut now = self.clock.now();
        self.drain(now);
        let mut is_ending = false;
        let ended = loop {
            program.turned(now);
            self.end_turn(now);
            if let Some(ended) = self.ended.take() {
                break ended;
            }
            self.stats.turns += 1;
            if self.stats.turns.is_multiple_of(TURNS_UNTIL_YIELD) {
                tokio::task::yield_now().await;
            }
            let woken = self.wait(program.next_wake()).await;
            if let Some(interference) = &self.interference {
                interference.stand_still();
            }
            now = self.clock.now();
            self.turn(woken, now);
            self.follow_host(&mut program, now);
            self.reloads.drain(..).for_each(|reply| program.reload(reply));
            if self.leave_by.is_some() && !std::mem::replace(&mut is_ending, true) {
                program.ending();
            }
        };
        self.finish(ended, program).await
    }

    fn next_wake(&self, of_program: Option<Instant>) -> Option<Instant> {
        let status = self.wants_status().then_some(self.status_at);
        [
            self.agent.poll_timeout().map(|(at, _)| at),
            self.commits.next_wake(),
            self.joiner.next_wake(),
            self.version_at,
            self.leave_by,
            self.host.next(),
            self.links.next_wake(),
            self.farewell.as_ref().and_then(Farewell::next_wake),
            of_program,
            status,
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether the published status may have changed. The end of catching up depends on time alone, so the
    /// status is checked until then.
    const fn wants_status(&self) -> bool {
        self.others > 0 || self.status_stale || self.catch_up_by.is_some()
    }

    /// Whether the agent still waits for the complete tables of the members that it joins through. The wait
    /// is limited, because all others may be down.
    fn is_catching_up(&mut self, now: Instant) -> bool {
        let (agent, joiner) = (&self.agent, &self.joiner);
        // The first host of a cluster often has a configuration that only names itself.
        let is_alone = || joiner.found_only_this_node() && agent.address_book().is_empty();
        self.catch_up_by = self.catch_up_by.filter(|by| *by > now && !agent.has_all_tables() && !is_alone());
        self.catch_up_by.is_some()
    }

    async fn wait(&mut self, of_program: Option<Instant>) -> Woken {
        let wake = self.next_wake(of_program).map(|at| self.clock.deadline(at));
        let timer = async {
            match wake {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let take_requests = self.requests_open && self.commits.has_room();
        tokio::select! {
            biased;
            () = self.shutdown.at_once.cancelled() => Woken::AtOnce,
            () = self.shutdown.graceful.cancelled(), if self.leave_by.is_none() => Woken::Graceful,
            () = self.shutdown.for_restart.cancelled(), if self.leave_by.is_none() => Woken::ForRestart,
            result = self.commits.finished() => Woken::Written(result),
            Some(done) = self.background.recv() => Woken::Background(done),
            Some(outcome) = self.outcomes.recv() => Woken::Checked(outcome),
            () = timer => Woken::Timer,
            request = self.requests.recv(), if take_requests => Woken::Request(request),
            Some(request) = self.holder_requests.recv(), if self.commits.has_room() => Woken::Holder(request),
            () = self.socket.ready() => Woken::Socket,
        }
    }

    /// Runs one turn. Timers, datagrams and requests are handled in every turn, whichever event ended the
    /// wait.
    fn turn(&mut self, woken: Woken, now: Instant) {
        self.publisher.mirror.set_clock(clock::unix_millis());
        self.watch_deadline(now);
        match woken {
            Woken::AtOnce => {
                self.ended = Some(Ended::Aborted);
                return;
            }
            Woken::Graceful => {
                // A message that an embedded node has accepted must not be refused because its leave overtook it.
                for _ in 0..if self.is_embedded { self.requests.len() } else { 0 } {
                    let Ok(request) = self.requests.try_recv() else { break };
                    self.request(request, now);
                }
                self.begin_leaving(now);
            }
            Woken::ForRestart => self.begin_restarting(now),
            Woken::Written(result) => self.written(result, now),
            Woken::Background(done) => self.background_done(done, now),
            Woken::Checked(outcome) => self.checked(outcome, now),
            Woken::Request(Some(request)) => self.request(request, now),
            Woken::Request(None) => self.requests_open = false,
            Woken::Holder(request) => self.holder_request(request, now),
            Woken::Timer | Woken::Socket => {}
        }
        self.timers(now);
        if self.version_at.is_some_and(|at| at <= now) {
            self.version_at = None;
            self.agent.set_agent_version(crate::VERSION, now);
            self.drain(now);
            self.commits.changed_for_good(now);
        }
        self.datagrams(PER_TURN_MAX, now);
        for _ in 0..PER_TURN_MAX {
            if !self.commits.has_room() {
                break;
            }
            let Ok(request) = self.requests.try_recv() else { break };
            self.request(request, now);
        }
        for _ in 0..PER_TURN_MAX {
            if !self.commits.has_room() {
                break;
            }
            let Ok(request) = self.holder_requests.try_recv() else { break };
            self.holder_request(request, now);
        }
    }

    fn begin_leaving(&mut self, now: Instant) {
        if self.leave_by.is_some() {
            return;
        }
        tracing::info!("leaving the cluster");
        self.leave_by = Some(now + LEAVE_MAX);
        self.status_at = now;
        self.status_stale = true;
        self.agent.leave(now);
        self.links.links.leave(now);
        self.drain(now);
    }

    /// Ends the agent for a restart. Other members keep its instances in use.
    fn begin_restarting(&mut self, now: Instant) {
        if self.leave_by.is_some() {
            return;
        }
        tracing::info!(grace = ?self.agent.config().restart_grace, "ending for a restart");
        self.leave_by = Some(now + LEAVE_MAX);
        self.agent.announce_restart(now);
        self.drain(now);
    }

    /// Ends a turn: starts the next write, publishes the view, and sends the answers.
    fn end_turn(&mut self, now: Instant) {
        self.watch_deadline(now);
        self.pass_hanging_disk(now);
        if std::mem::take(&mut self.members_changed) {
            self.count_members(now);
        }
        self.answers.extend(self.commits.advance(&self.agent, &self.clock));
        let was_catching_up = self.catch_up_by.is_some();
        let catching_up = self.is_catching_up(now);
        if was_catching_up && !catching_up {
            // Readers wait for this.
            (self.status_stale, self.status_at) = (true, now);
        }
        if self.status_at <= now && self.wants_status() {
            self.publisher.status(
                &self.agent,
                now,
                NodeCounters { socket: self.socket.stats(), turns: self.stats, writes: self.writes },
                catching_up,
            );
            self.publish_key_status();
            let moment = self.clock.moment();
            self.clock_watch.observe(moment);
            self.agent.set_wall_clock(moment.unix_ms, moment.now);
            self.status_at = now + STATUS_EVERY;
            self.status_stale = false;
            self.remove_former_names(now);
        } else {
            self.status_stale |= self.publisher.mirror.is_dirty();
        }
        self.publisher.mirror.publish();
        self.run_links(now);
        for answer in self.answers.drain(..) {
            answer();
        }
    }

    /// Reads and changes the protocol's state in a [step](Steps::run). The effects follow when it returns.
    pub(crate) fn agent_mut(&mut self) -> &mut Agent {
        &mut self.agent
    }

    /// Sets the keys of the key file, which has been read again.
    pub(crate) fn set_file_keys(&mut self, keys: Vec<KeyMaterial>) {
        self.file_keys = keys;
    }

    fn count_members(&mut self, now: Instant) {
        let mut live = Vec::new();
        let mut all = 0_usize;
        for member in self.agent.members() {
            all += 1;
            if member.status.is_live() {
                live.push(member.addr);
            }
        }
        self.others = all.saturating_sub(1);
        for (reply, result) in self.joiner.members(&live, now) {
            self.answers.push(answer_later(reply, result));
        }
        let own = self.agent.identity().addr;
        live.retain(|addr| *addr != own);
        self.commits.book_changed(&live, now);
    }

    async fn finish(mut self, ended: Ended, program: impl NodeProgram) -> Ended {
        // A reader of the last view can tell that the node has ended.
        self.requests.close();
        self.holder_requests.close();
        if ended == Ended::Aborted {
            // Behave as if the process had been killed: callers see a closed connection.
            return ended;
        }
        self.answers.extend(self.commits.close(&self.agent, &self.clock).await);
        for (reply, result) in self.joiner.close() {
            self.answers.push(answer_later(reply, result));
        }
        for reply in self.leave_replies {
            self.answers.push(answer_later(reply, Ok(())));
        }
        let (now, stats) = (
            self.clock.now(),
            NodeCounters { socket: self.socket.stats(), turns: self.stats, writes: self.writes },
        );
        self.publisher.status(&self.agent, now, stats, false);
        self.publisher.mirror.publish();
        for answer in self.answers {
            answer();
        }
        // Callers whose requests are still queued get no answer.
        drop((self.requests, self.holder_requests));
        program.ended().await;
        ended
    }
}
