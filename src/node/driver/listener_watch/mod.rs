//! Withdraws the local instances whose listener has gone, whatever their checks say.
//!
//! Once a second, the watch reads the kernel's table of listeners, which needs no connection. `instances` decides from the
//! readings whose listener is missing, and `refusal` confirms that with a connection to the advertised address.
//!
//! All that runs on a thread of its own, because its cost grows with the host's sockets, interfaces and instances. The loop only
//! hands over the registrations, and applies the verdicts a few at a time.
//!
//! The watched instances are saved, so that a server that does not come back after a reboot is not returned either.

mod instances;
mod refusal;
#[cfg(test)]
mod tests;

use super::PER_TURN_MAX;
use super::jobs::JobResult;
use crate::core::Agent;
use crate::host::edge::{self, task};
use crate::host::os::listeners::TcpListeners;
use crate::model::{InstanceId, Instant, LocalState, ServiceRecord};
use crate::node::clock::Clock;
use crate::node::persist::{CacheFile, WatchedListeners};
use crate::view::ViewReader;
use instances::WatchedInstances;
use refusal::RefusalTests;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

const READ_EVERY: Duration = Duration::from_secs(1);
/// The pause while a server is probably restarting.
const READ_EVERY_DURING_RESTART: Duration = Duration::from_millis(200);
/// The pause between a change of the registrations and a reading. It grows by [`PAUSE_PER_INSTANCE`], because the first reading
/// after a change looks at all instances.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(20);
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(50);

/// What the watch asks the agent to do about an instance.
#[derive(Debug)]
pub(super) enum ListenerVerdict {
    /// The watch has withdrawn the instance, or ended that.
    Judged {
        /// The registration that the watch has judged.
        service: Arc<ServiceRecord>,
        /// The output of the instance's check, if it is withdrawn.
        fault: Option<String>,
    },
    /// A listener has come or gone that may be another program's, so the instance's checks decide.
    Recheck(InstanceId),
}

impl ListenerVerdict {
    pub(super) fn apply(self, agent: &mut Agent, now: Instant) {
        match self {
            Self::Judged { service, fault } => {
                let current = agent.local().services.get(&service.id);
                let has_moved =
                    current.is_some_and(|new| (&new.address, new.port) != (&service.address, service.port));
                if fault.is_none() || !has_moved {
                    agent.report_listener(&service.id, fault, now);
                }
            }
            Self::Recheck(id) => agent.recheck(&id, now),
        }
    }
}

/// What the watch needs to know from the loop. A clone shares its memory.
#[derive(Clone)]
struct LocalRegistrations {
    local: LocalState,
    /// The address of an instance that has none of its own.
    node_ip: IpAddr,
}

impl LocalRegistrations {
    fn of(agent: &Agent) -> Self {
        Self { local: agent.local().clone(), node_ip: agent.identity().addr.ip() }
    }
}

/// The loop's end of the watch. The thread ends when this is dropped.
pub(super) struct ListenerWatch(watch::Sender<LocalRegistrations>);

impl ListenerWatch {
    /// Continues the watch of an earlier run. Call this before the agent's first datagram, so that no withdrawn instance returns.
    pub(super) fn resume(
        file: Option<CacheFile<WatchedListeners>>,
        has_rebooted: bool,
        view: ViewReader,
        to_loop: mpsc::Sender<JobResult>,
        agent: &mut Agent,
        clock: Clock,
    ) -> io::Result<Self> {
        let (registrations, now) = (LocalRegistrations::of(agent), clock.now());
        let saved = file.as_ref().map(CacheFile::content).unwrap_or_default();
        let mut instances = WatchedInstances::new(agent.identity().name.key(), now);
        instances.follow(&registrations);
        instances.restore(saved, has_rebooted, registrations.node_ip, now);
        let (sender, registrations) = watch::channel(registrations);
        let mut thread = WatchThread {
            instances,
            table: None,
            tests: RefusalTests::new(),
            registrations,
            view,
            file,
            clock,
        };
        thread.read_table();
        thread.instances.withdrawals().for_each(|verdict| verdict.apply(agent, now));
        task::TaskThread::with_spare("shoal-listeners")?.start(thread.run(to_loop), drop)?;
        Ok(Self(sender))
    }

    /// The registrations, the results of checks or the node's address may have changed.
    pub(super) fn follow(&self, agent: &Agent) {
        self.0.send_replace(LocalRegistrations::of(agent));
    }
}

struct WatchThread {
    instances: WatchedInstances,
    /// Open while there are instances.
    table: Option<TcpListeners>,
    tests: RefusalTests,
    registrations: watch::Receiver<LocalRegistrations>,
    view: ViewReader,
    file: Option<CacheFile<WatchedListeners>>,
    clock: Clock,
}

impl WatchThread {
    async fn run(mut self, to_loop: mpsc::Sender<JobResult>) {
        // The loop's first call of `follow` starts the rounds.
        let (mut next_round, mut is_outdated) = (None::<Instant>, false);
        loop {
            let deadline = self.clock.deadline(next_round.unwrap_or(Instant::START));
            tokio::select! {
                biased;
                change = self.registrations.changed(), if !is_outdated => {
                    if change.is_err() {
                        return;
                    }
                    is_outdated = true;
                    next_round = Some(self.hurried(next_round));
                }
                Some(outcomes) = self.tests.finished() => {
                    outcomes.into_iter().for_each(|outcome| self.instances.handle_outcome(&outcome));
                }
                () = tokio::time::sleep_until(deadline), if next_round.is_some() => {
                    if std::mem::take(&mut is_outdated) {
                        let registrations = self.registrations.borrow_and_update().clone();
                        self.instances.follow(&registrations);
                    }
                    next_round = self.run_round();
                }
            }
            if self.instances.has_unsaved_changes() {
                next_round = Some(self.hurried(next_round));
            }
            let mut verdicts = self.instances.take_verdicts().into_iter();
            while verdicts.len() > 0 {
                let batch = verdicts.by_ref().take(PER_TURN_MAX).collect();
                if to_loop.send(JobResult::Listeners(batch)).await.is_err() {
                    return;
                }
            }
        }
    }

    /// The time of the next round after a change.
    fn hurried(&self, next_round: Option<Instant>) -> Instant {
        let soon = self.clock.now() + PAUSE_AFTER_CHANGE + PAUSE_PER_INSTANCE * self.instances.len() as u32;
        next_round.map_or(soon, |at| at.min(soon))
    }

    /// Returns the time of the next one.
    fn run_round(&mut self) -> Option<Instant> {
        self.read_table();
        let now = self.clock.now();
        self.tests.start(self.instances.take_due_tests(&self.view.load(), now));
        if let (Some(changes), Some(file)) = (self.instances.take_unsaved(), &self.file) {
            file.follow(&changes);
        }
        let pause = if self.instances.expects_restart(now) { READ_EVERY_DURING_RESTART } else { READ_EVERY };
        self.table.is_some().then_some(now + pause)
    }

    fn read_table(&mut self) {
        let table = self.table.take();
        if self.instances.len() > 0 {
            self.table = table.or_else(edge::tcp_listeners);
        }
        if let Some(listeners) = self.table.as_ref().and_then(TcpListeners::read) {
            self.instances.observe(listeners, self.clock.now());
        }
    }
}
