//! Marks failed members as left (force-leave): on request, and those that have a former name of this host.

use super::requesters::Requesters;
use crate::core::{Agent, ForceLeaveError};
use crate::model::{Instant, MemberStatus, NodeKey, NodeName};
use crate::node::persist::former::{FormerName, FormerNames};
use crate::node::request::{Reply, RequestError};

/// Members that will be marked as left once they have failed.
pub(super) struct ForceLeaves {
    /// Callers that wait until the protocol has decided whether the member responds.
    waiting: Vec<(NodeName, Reply<()>)>,
    former_names: FormerNames,
}

impl ForceLeaves {
    pub(super) fn new(former_names: Vec<FormerName>) -> Self {
        Self { waiting: Vec::new(), former_names: FormerNames::new(former_names) }
    }

    /// Marks a failed member as left. For a live one the caller waits for [`Self::failure_awaited`].
    pub(super) fn request(
        &mut self,
        node: NodeName,
        prune: bool,
        reply: Reply<()>,
        agent: &mut Agent,
        requesters: &mut Requesters,
        now: Instant,
    ) {
        let result = agent.force_leave(&node, prune, now);
        let is_live = matches!(&result, Err(ForceLeaveError::NotFailed(_, status)) if status.is_live());
        // The member may have died a moment ago, before a probe noticed.
        if is_live && agent.await_failure(&node, prune, now) {
            self.waiting.push((node, reply));
            return;
        }
        match &result {
            Ok(()) => tracing::info!(%node, prune, "marked a failed member as left"),
            Err(error) => tracing::debug!(%node, %error, "cannot mark a member as left"),
        }
        requesters.respond(reply, result.map_err(|e| RequestError::ForceLeave(e.to_string())));
    }

    /// Answers the callers that waited for this member: it has responded, or it has not.
    pub(super) fn failure_awaited(&mut self, key: NodeKey, is_silent: bool, requesters: &mut Requesters) {
        for (node, reply) in self.waiting.extract_if(.., |(node, _)| node.key() == key) {
            let result = if is_silent {
                tracing::info!(%node, "a member does not respond and will be marked as left once it has failed");
                Ok(())
            } else {
                let error = ForceLeaveError::NotFailed(node, MemberStatus::Alive);
                Err(RequestError::ForceLeave(error.to_string()))
            };
            requesters.respond(reply, result);
        }
    }

    /// Marks members with this host's former names as left once they have failed. Returns the names to save for
    /// the next start, if they have changed.
    pub(super) fn remove_former_names(&mut self, agent: &mut Agent, now: Instant) -> Option<Vec<FormerName>> {
        if self.former_names.is_empty() {
            return None;
        }
        let before = self.former_names.to_keep().len();
        for name in self.former_names.check(|key| agent.member(key), now) {
            match agent.force_leave(&name, false, now) {
                Ok(()) => {
                    tracing::info!(%name, "marked the failed member with this host's former name as left")
                }
                Err(error) => {
                    tracing::debug!(%name, %error, "cannot mark the member with this host's former name as left")
                }
            }
        }
        Some(self.former_names.to_keep()).filter(|names| names.len() != before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::driver::testing::{NOW, lone_agent, name};
    use tokio::sync::oneshot;

    #[test]
    fn unknown_member_is_refused_without_waiting() {
        let (mut leaves, (mut requesters, ..)) = (ForceLeaves::new(Vec::new()), Requesters::new());
        let (reply, mut response) = oneshot::channel();
        leaves.request(name("two"), false, reply, &mut lone_agent(), &mut requesters, NOW);
        requesters.send_responses();
        assert!(matches!(response.try_recv(), Ok(Err(RequestError::ForceLeave(_)))));
    }

    #[test]
    fn verdict_goes_only_to_the_callers_that_wait_for_that_member() {
        let (mut leaves, (mut requesters, ..)) = (ForceLeaves::new(Vec::new()), Requesters::new());
        let [mut silent, mut alive, mut undecided] = ["silent", "alive", "undecided"].map(|node| {
            let (reply, response) = oneshot::channel();
            leaves.waiting.push((name(node), reply));
            response
        });
        leaves.failure_awaited(name("silent").key(), true, &mut requesters);
        leaves.failure_awaited(name("alive").key(), false, &mut requesters);
        requesters.send_responses();
        assert_eq!(silent.try_recv(), Ok(Ok(())));
        assert!(matches!(alive.try_recv(), Ok(Err(RequestError::ForceLeave(_)))));
        assert_eq!(undecided.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }
}
