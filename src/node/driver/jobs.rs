//! Runs work that the loop must not wait for: name resolution, join programs, port checks and the filters of user
//! events. Each result comes back as an input.

use super::listener_watch::ListenerVerdict;
use super::steps::{LoopStep, Steps};
use crate::core::{Agent, PortCheck};
use crate::host::edge::task;
use crate::model::{Port, UserEvent};
use crate::node::joining::join::{ResolveJob, Resolved};
use crate::node::joining::join_program::ProgramRun;
use crate::node::links;
use crate::node::net::address::JoinAddress;
use crate::node::port_checks::{self, PortsFound};
use crate::node::user_events::{Evaluated, PendingEventStep, PendingEvents, evaluate};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

/// Results that can be queued. A full channel delays only the jobs.
const RESULTS_MAX: usize = 64;

/// The result of a job that ran outside the loop.
pub(super) enum JobResult {
    Resolved(Resolved),
    /// The join programs have ended.
    ProgramsEnded(Vec<ProgramRun>),
    /// Addresses of hosts in other clusters, by cluster.
    LinkAddresses(Vec<(String, Vec<SocketAddr>)>),
    /// What a port check found.
    PortsFound(PortsFound),
    /// Whether the local server at this port has responded to EOF.
    EofTested(Port, bool),
    /// The listener watch has withdrawn local instances, or ended that.
    Listeners(Vec<ListenerVerdict>),
    /// User events, each with the decision whether it is meant for this node.
    Evaluated(Vec<Evaluated>),
    /// Part of a longer job of the surrounding program.
    Step(LoopStep),
}

impl From<PortsFound> for JobResult {
    fn from(found: PortsFound) -> Self {
        Self::PortsFound(found)
    }
}

/// Starts jobs on the loop's runtime, and queues their results.
pub(super) struct BackgroundJobs {
    results: mpsc::Receiver<JobResult>,
    sender: mpsc::Sender<JobResult>,
    /// User events whose filters have not been evaluated yet.
    unfiltered: PendingEvents,
    port_slots: Arc<Semaphore>,
}

impl BackgroundJobs {
    pub(super) fn new() -> Self {
        let (sender, results) = mpsc::channel(RESULTS_MAX);
        Self {
            results,
            sender,
            unfiltered: PendingEvents::default(),
            port_slots: port_checks::waiting_slots(),
        }
    }

    /// A handle for jobs of the surrounding program.
    pub(super) fn steps(&self) -> Steps {
        Steps::new(self.sender.clone())
    }

    /// For a thread that produces results by itself.
    pub(super) fn sender(&self) -> mpsc::Sender<JobResult> {
        self.sender.clone()
    }

    /// Waits for a result.
    pub(super) async fn next(&mut self) -> JobResult {
        self.results.recv().await.expect("this part holds a sender")
    }

    /// Resolves join addresses.
    pub(super) fn resolve(&self, job: ResolveJob) {
        self.spawn(async move { JobResult::Resolved(job.run().await) });
    }

    /// Resolves the names of hosts in other clusters.
    pub(super) fn resolve_links(&self, names: Vec<(String, Vec<JoinAddress>)>) {
        self.spawn(async move { JobResult::LinkAddresses(links::resolve(names).await) });
    }

    /// See [`port_checks::run`].
    pub(super) fn check_ports(
        &self,
        check: PortCheck,
        is_reachable: impl Fn() -> bool + Clone + Send + 'static,
    ) {
        tracing::debug!(node = ?check.node, addr = %check.addr, ports = ?check.ports, "checking ports");
        tokio::spawn(task::inherit(port_checks::run(
            check,
            Arc::clone(&self.port_slots),
            is_reachable,
            self.sender.clone(),
        )));
    }

    /// Tries a local server as a port check would. There is no result without a connection.
    pub(super) fn test_eof(&self, addr: SocketAddr) {
        let Some(slot) = port_checks::take_slot(&self.port_slots) else { return };
        let sender = self.sender.clone();
        tokio::spawn(task::inherit(async move {
            let _slot = slot;
            if let Ok(has_responded) = port_checks::responds_to_eof(addr).await {
                // Sending fails only when the loop has ended.
                let _ = sender.send(JobResult::EofTested(addr.port(), has_responded)).await;
            }
        }));
    }

    /// Returns a received user event if it can be published at once. Otherwise a job evaluates its filters, and
    /// the result belongs in [`Self::filtered`].
    pub(super) fn filter(&mut self, event: Arc<UserEvent>, agent: &Agent) -> Option<Arc<UserEvent>> {
        match self.unfiltered.take(&event) {
            PendingEventStep::Show => return Some(event),
            PendingEventStep::Later => self.evaluate_next(agent),
            PendingEventStep::Shed => {
                let name = &event.content.name;
                tracing::warn!(name, id = %event.id, "too many user events wait for the evaluation of their filters; this one is dropped");
            }
        }
        None
    }

    /// Returns the evaluated events that are meant for this node, and starts to evaluate the next ones.
    pub(super) fn filtered(&mut self, evaluated: Vec<Evaluated>, agent: &Agent) -> Vec<Arc<UserEvent>> {
        self.unfiltered.done();
        self.evaluate_next(agent);
        let mut matching = Vec::new();
        for (event, verdict) in evaluated {
            let name = &event.content.name;
            match verdict {
                Ok(true) => matching.push(event),
                Ok(false) => {
                    tracing::debug!(name, id = %event.id, "ignored a user event that is not meant for this node")
                }
                Err(error) => {
                    tracing::debug!(name, id = %event.id, %error, "ignored a user event with an invalid filter")
                }
            }
        }
        matching
    }

    fn evaluate_next(&mut self, agent: &Agent) {
        let Some(events) = self.unfiltered.next() else { return };
        let (node, local) = (agent.identity().name.clone(), agent.local().clone());
        self.spawn(async move {
            let evaluated = task::spawn_blocking(move || evaluate(events, &node, &local)).await;
            JobResult::Evaluated(evaluated.unwrap_or_default())
        });
    }

    fn spawn(&self, job: impl Future<Output = JobResult> + Send + 'static) {
        self.spawn_on(&Handle::current(), job);
    }

    /// Runs a job on another runtime than the loop's.
    pub(super) fn spawn_on(&self, runtime: &Handle, job: impl Future<Output = JobResult> + Send + 'static) {
        let sender = self.sender.clone();
        runtime.spawn(task::inherit(async move {
            let result = job.await;
            // Sending fails only when the loop has ended. The result is not needed then.
            let _ = sender.send(result).await;
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{UserEventContent, UserEventId};
    use crate::node::driver::testing::{lone_agent, name};

    fn event(title: &str, node_filter: &str) -> Arc<UserEvent> {
        let content = UserEventContent {
            name: title.to_owned(),
            payload: Vec::new(),
            node_filter: node_filter.to_owned(),
            service_filter: String::new(),
            tag_filter: String::new(),
        };
        Arc::new(UserEvent { id: UserEventId::from_random(1), from: name("two"), content })
    }

    #[tokio::test]
    async fn user_events_keep_their_order_while_filters_are_evaluated() {
        let (mut jobs, agent) = (BackgroundJobs::new(), lone_agent());
        assert!(jobs.filter(event("at once", ""), &agent).is_some());
        for (title, node_filter) in [("mine", "^one$"), ("other", "^two$"), ("all", "")] {
            assert!(jobs.filter(event(title, node_filter), &agent).is_none());
        }
        let mut shown = Vec::new();
        for _ in 0..2 {
            let JobResult::Evaluated(evaluated) = jobs.next().await else { panic!("no other job runs") };
            shown.extend(jobs.filtered(evaluated, &agent).iter().map(|event| event.content.name.clone()));
        }
        assert_eq!(shown, ["mine", "all"]);
    }
}
