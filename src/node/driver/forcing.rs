//! Requests to mark a failed member as left (force-leave).

use super::{Driver, answer_later};
use crate::core::ForceLeaveError;
use crate::model::{Instant, MemberStatus, NodeKey, NodeName};
use crate::request::{Reply, RequestError};

/// Callers that wait until the protocol has decided whether the member responds.
pub(super) type ForceLeaveCallers = Vec<(NodeName, Reply<()>)>;

impl Driver {
    pub(super) fn force_leave(&mut self, node: NodeName, prune: bool, reply: Reply<()>, now: Instant) {
        let result = self.agent.force_leave(&node, prune, now);
        let is_live = matches!(&result, Err(ForceLeaveError::NotFailed(_, status)) if status.is_live());
        // The member may have died a moment ago, before a probe noticed.
        if is_live && self.agent.await_failure(&node, prune, now) {
            self.forcing.push((node, reply));
            return self.drain(now);
        }
        self.drain(now);
        match &result {
            Ok(()) => tracing::info!(%node, prune, "marked a failed member as left"),
            Err(error) => tracing::debug!(%node, %error, "cannot mark a member as left"),
        }
        let result = result.map_err(|e| RequestError::ForceLeave(e.to_string()));
        self.answers.push(answer_later(reply, result));
    }

    /// Answers the callers that waited for this member: it has responded, or it has not.
    pub(super) fn failure_awaited(&mut self, key: NodeKey, is_silent: bool) {
        let (decided, others): (ForceLeaveCallers, ForceLeaveCallers) =
            std::mem::take(&mut self.forcing).into_iter().partition(|(node, _)| node.key() == key);
        self.forcing = others;
        for (node, reply) in decided {
            let result = if is_silent {
                tracing::info!(%node, "a member does not respond and will be marked as left once it has failed");
                Ok(())
            } else {
                let error = ForceLeaveError::NotFailed(node, MemberStatus::Alive);
                Err(RequestError::ForceLeave(error.to_string()))
            };
            self.answers.push(answer_later(reply, result));
        }
    }
}
