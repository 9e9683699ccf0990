//! The proxy's first process, which replaces the program without closing or refusing a connection.
//!
//! After SIGUSR2 it starts the program again, as a *successor*, and passes it the listeners ([`store`](super::store)). Both accept
//! callers for a moment. The previous process then retires: it keeps its connections, with all rules of failover, and exits after the
//! last one. A successor that fails before it serves changes nothing.
//!
//! The first process stays as the *leader*, even without a connection. So the process ID that a supervisor watches and signals never
//! changes, and no process outlives it. If the newest process fails, the leader ends all, and the supervisor starts afresh.

use super::channel::{LeaderMessage, ProcessChannel, ProxyOrder, SuccessorMessage};
use super::process::{STOP_WAIT_MAX, StopSignals};
use super::services::{CHECK_EVERY, ProxyServices};
use super::store::SocketStore;
use nix::sys::signal::Signal;
use sd_notify::NotifyState;
use shoal::client::format_duration;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

/// The hidden flag of a successor. Its standard input carries the messages, and its standard output the requests for sockets.
const SUCCESSOR_FLAG: &str = "--successor";
/// A successor may have to wait for an agent that the same upgrade restarts.
const TAKE_OVER_WITHIN: Duration = Duration::from_secs(30);
/// Retired successors that may still have connections.
const RETIRED_MAX: usize = 8;
/// A successor that has not exited this long after its stop's deadline is killed.
const KILL_AFTER: Duration = Duration::from_secs(1);

enum SuccessorEvent {
    Message(SuccessorMessage),
    Exited(io::Result<ExitStatus>),
}

#[derive(Clone, Copy)]
struct PendingReload {
    /// `None` until the serving process has described its services.
    successor: Option<u32>,
    deadline: Instant,
    /// Another signal has arrived, perhaps for an even newer program.
    is_repeated: bool,
}

pub(super) struct ProxyLeader<'a> {
    services: &'a ProxyServices,
    /// Identifies this start of the proxy in reports.
    run: u64,
    store: Arc<SocketStore>,
    /// By process ID. Dropping a sender kills that process.
    successors: BTreeMap<u32, mpsc::UnboundedSender<LeaderMessage>>,
    events: mpsc::UnboundedSender<(u32, SuccessorEvent)>,
    /// The successor that accepts callers. `None` while the leader does.
    serving: Option<u32>,
    reload: Option<PendingReload>,
    /// Set once the proxy stops.
    kill_at: Option<Instant>,
    failure: Option<io::Error>,
}

impl<'a> ProxyLeader<'a> {
    /// Returns when `work` and all successors have ended.
    pub(super) async fn run(
        services: &'a ProxyServices,
        (run, store): (u64, Arc<SocketStore>),
        work: impl Future<Output = io::Result<()>>,
        (mut stops, mut reloads): (StopSignals, mpsc::UnboundedReceiver<Signal>),
    ) -> io::Result<()> {
        let ((events, mut received), successors) = (mpsc::unbounded_channel(), BTreeMap::new());
        let mut leader = Self {
            services,
            run,
            store,
            successors,
            events,
            serving: None,
            reload: None,
            kill_at: None,
            failure: None,
        };
        let (mut work, mut is_working, mut checks) = (pin!(work), true, interval(CHECK_EVERY));
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The unit has no `WatchdogSec=`, which would also apply to a running proxy that cannot respond to it.
        if let Some(micros) = sd_notify::watchdog_enabled().and_then(|time| time.as_micros().try_into().ok())
        {
            sd_notify::notify(&[NotifyState::WatchdogUsec(micros)]).ok();
        }
        // The last successor that was told that it is alone.
        let mut announced = None;
        while is_working || !leader.successors.is_empty() {
            if !is_working && leader.successors.len() == 1 && announced != leader.serving {
                announced = leader.serving;
                announced.into_iter().for_each(|id| leader.send(id, LeaderMessage::Alone));
            }
            let deadline = leader.kill_at.or(leader.reload.map(|reload| reload.deadline));
            tokio::select! {
                result = &mut work, if is_working => {
                    is_working = false;
                    result.unwrap_or_else(|error| leader.fail(error));
                }
                wait = stops.next() => leader.stop(wait),
                Some(_) = reloads.recv() => leader.begin_reload().await,
                Some((id, event)) = received.recv() => leader.handle_event(id, event).await,
                _ = checks.tick(), if leader.serving.is_none() => match services.check() {
                    Ok(()) => drop(sd_notify::notify(&[NotifyState::Watchdog])),
                    Err(error) => leader.fail(error),
                },
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    if leader.kill_at.is_some() {
                        break;
                    }
                    let time = format_duration(TAKE_OVER_WITHIN);
                    leader.give_up_reload(&format!("the new process was not ready after {time}; is the agent down?"));
                }
            }
        }
        leader.failure.map_or(Ok(()), Err)
    }

    async fn handle_event(&mut self, id: u32, event: SuccessorEvent) {
        let (is_serving, reload) = (self.serving == Some(id), self.reload);
        let is_new = reload.is_some_and(|reload| reload.successor == Some(id));
        match event {
            SuccessorEvent::Message(SuccessorMessage::Alive) if is_serving => {
                sd_notify::notify(&[NotifyState::Watchdog]).ok();
            }
            SuccessorEvent::Message(SuccessorMessage::Described(handover)) if is_serving => {
                if reload.is_some_and(|reload| reload.successor.is_none()) {
                    self.start_successor(handover);
                }
            }
            // A retired process has let go of the listeners.
            SuccessorEvent::Message(SuccessorMessage::Described(_)) => {
                self.order(self.serving, ProxyOrder::Lead)
            }
            SuccessorEvent::Message(SuccessorMessage::Serving { version }) if is_new => {
                self.complete_reload(id, &version).await;
            }
            SuccessorEvent::Message(SuccessorMessage::Alive | SuccessorMessage::Serving { .. }) => {}
            SuccessorEvent::Exited(status) => {
                self.successors.remove(&id);
                let how = status.as_ref().map_or_else(ToString::to_string, ToString::to_string);
                match status {
                    _ if is_new => self.give_up_reload(&format!("the new process has ended ({how})")),
                    // A process that has retired or was killed may have been the last one to change the listeners.
                    _ if !is_serving => self.order(self.serving, ProxyOrder::Lead),
                    // A supervisor's SIGTERM to all processes can arrive there first.
                    Ok(status) if status.success() || self.kill_at.is_some() => self.stop(STOP_WAIT_MAX),
                    Ok(_) | Err(_) => self.fail(io::Error::other(format!("process {id} has ended ({how})"))),
                }
            }
        }
    }

    async fn begin_reload(&mut self) {
        if let Some(reload) = &mut self.reload {
            reload.is_repeated = true;
            return;
        }
        if self.kill_at.is_some() {
            return;
        }
        if self.successors.len() > RETIRED_MAX {
            return self.report_failure(format!(
                "not reloading, because {RETIRED_MAX} earlier processes still have connections; restart the proxy when that suits you"
            ));
        }
        self.reload = Some(PendingReload {
            successor: None,
            deadline: Instant::now() + TAKE_OVER_WITHIN,
            is_repeated: false,
        });
        match self.serving {
            Some(id) => self.send(id, LeaderMessage::Describe),
            None => self.start_successor(self.services.describe().await),
        }
    }

    fn start_successor(&mut self, handover: serde_json::Value) {
        match self.spawn() {
            Ok(id) => {
                self.send(id, LeaderMessage::TakeOver { run: self.run, handover });
                self.reload = self.reload.map(|reload| PendingReload { successor: Some(id), ..reload });
            }
            Err(error) => self.give_up_reload(&format!("the program cannot be started: {error}")),
        }
    }

    fn spawn(&mut self) -> io::Result<u32> {
        let ((messages, stdin), (requests, stdout)) = (UnixStream::pair()?, UnixStream::pair()?);
        let (mut channel, store) = (ProcessChannel::new(messages)?, Arc::clone(&self.store));
        std::thread::Builder::new().name("shoal-sockets".to_owned()).spawn(move || store.serve(&requests))?;
        // The name by which the proxy was started leads to the new program, also through a link that has changed.
        let mut words = std::env::args_os();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words.next()).arg(SUCCESSOR_FLAG).args(words).env_remove("NOTIFY_SOCKET");
        let mut child =
            command.stdin(OwnedFd::from(stdin)).stdout(OwnedFd::from(stdout)).kill_on_drop(true).spawn()?;
        let id = child.id().expect("nobody has waited for it");
        let ((sender, mut outgoing), events) = (mpsc::unbounded_channel(), self.events.clone());
        self.successors.insert(id, sender);
        tokio::task::spawn_local(async move {
            let status = loop {
                tokio::select! {
                    status = child.wait() => break status,
                    Some(message) = channel.receive() => drop(events.send((id, SuccessorEvent::Message(message)))),
                    message = outgoing.recv() => match message {
                        Some(message) => channel.send(&message).await,
                        None => break child.kill().await.and(child.wait().await),
                    },
                }
            };
            events.send((id, SuccessorEvent::Exited(status))).ok();
        });
        Ok(id)
    }

    async fn complete_reload(&mut self, id: u32, version: &str) {
        self.services.log.end_problems();
        let previous = self.serving.replace(id);
        self.order(previous, ProxyOrder::Retire);
        match previous {
            Some(previous) => self.send(previous, LeaderMessage::Describe),
            None => {
                self.services.describe().await;
                self.order(self.serving, ProxyOrder::Lead);
            }
        }
        let line = format!("reloaded: process {id} of version {version} accepts new connections");
        sd_notify::notify(&[NotifyState::Status(&line)]).ok();
        self.services.log.line(line);
        if self.reload.take().is_some_and(|reload| reload.is_repeated) {
            self.begin_reload().await;
        }
    }

    /// Kills the successor that is starting. It may have the listeners, but reads no message yet.
    fn abandon_reload(&mut self) {
        if let Some(id) = self.reload.take().and_then(|reload| reload.successor) {
            self.successors.remove(&id);
        }
    }

    fn give_up_reload(&mut self, why: &str) {
        self.abandon_reload();
        self.order(self.serving, ProxyOrder::Lead);
        self.report_failure(format!("cannot reload, so the previous process keeps serving: {why}"));
    }

    fn fail(&mut self, error: io::Error) {
        self.failure.get_or_insert(error);
        self.stop(Duration::ZERO);
    }

    fn stop(&mut self, wait: Duration) {
        let kill_at = Instant::now() + wait + KILL_AFTER;
        self.kill_at = Some(self.kill_at.map_or(kill_at, |earlier| earlier.min(kill_at)));
        self.abandon_reload();
        self.store.close();
        self.order(None, ProxyOrder::Stop(wait));
        self.successors.keys().for_each(|id| self.order(Some(*id), ProxyOrder::Stop(wait)));
    }

    /// `None` stands for the leader itself.
    fn order(&self, process: Option<u32>, order: ProxyOrder) {
        match process {
            Some(id) => self.send(id, LeaderMessage::Order(order)),
            None => self.services.order(order),
        }
    }

    fn send(&self, id: u32, message: LeaderMessage) {
        if let Some(successor) = self.successors.get(&id) {
            successor.send(message).ok();
        }
    }

    /// `systemctl status` and the doctor show it.
    fn report_failure(&self, line: String) {
        sd_notify::notify(&[NotifyState::Status(&line)]).ok();
        self.services.log.problem("reload", line);
    }
}
