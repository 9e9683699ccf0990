//! Lets the surrounding program run code in the loop, where the protocol's state can be read and changed.

use super::discovery::Discovery;
use super::gateway::Gateway;
use super::jobs::JobResult;
use super::storage::StateKeeper;
use crate::core::Agent;
use crate::model::{Instant, JoinFacts, KeyMaterial};
use crate::node::persist::pending::{DeferredReply, answer_later};
use crate::node::request::RequestError;
use tokio::sync::{mpsc, oneshot};

/// Code that runs in the loop, and returns the response to its caller.
pub(super) type LoopStep = Box<dyn FnOnce(&mut StepScope<'_>, Instant) -> DeferredReply + Send>;

/// Runs parts of a longer job in the loop.
#[derive(Clone)]
pub(crate) struct Steps(mpsc::Sender<JobResult>);

impl Steps {
    pub(super) const fn new(to_loop: mpsc::Sender<JobResult>) -> Self {
        Self(to_loop)
    }

    /// For tests: every step fails.
    pub(crate) fn without_loop() -> Self {
        Self(mpsc::channel(1).0)
    }

    /// Runs `step` in the loop and returns its result once the view shows its effects. Fails if the loop has ended.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut StepScope<'_>, Instant) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let (reply, result) = oneshot::channel();
        let step = move |scope: &mut StepScope<'_>, now| answer_later(reply, Ok(step(scope, now)));
        self.0.send(JobResult::Step(Box::new(step))).await.map_err(|_| RequestError::ShuttingDown)?;
        result.await.map_err(|_| RequestError::ShuttingDown)?
    }
}

/// Everything that a [step](Steps::run) may do.
pub(crate) struct StepScope<'a> {
    agent: &'a mut Agent,
    storage: &'a mut StateKeeper,
    discovery: &'a Discovery,
    gateway: &'a Gateway,
    is_embedded: bool,
}

impl<'a> StepScope<'a> {
    pub(super) const fn new(
        agent: &'a mut Agent,
        storage: &'a mut StateKeeper,
        discovery: &'a Discovery,
        gateway: &'a Gateway,
        is_embedded: bool,
    ) -> Self {
        Self { agent, storage, discovery, gateway, is_embedded }
    }

    /// The protocol's state. The effects of changes follow when the step returns.
    pub(crate) const fn agent_mut(&mut self) -> &mut Agent {
        self.agent
    }

    /// Sets the keys of the key file, which has been read again. They are durable without a write.
    pub(crate) fn set_file_keys(&mut self, keys: Vec<KeyMaterial>, now: Instant) {
        self.storage.set_file_keys(keys);
        self.storage.report_durable_keys(self.agent, now);
    }

    /// Has the join programs run now if one of them had trouble.
    pub(crate) fn retry_join_programs(&mut self, now: Instant) {
        self.discovery.retry_programs(self.agent, now);
    }

    /// Describes the join addresses that do not work.
    pub(in crate::node) fn join_facts(&self) -> Vec<JoinFacts> {
        self.discovery.join_facts(self.agent, self.gateway.addr(), self.is_embedded)
    }
}
