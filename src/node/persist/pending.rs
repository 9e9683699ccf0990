//! A change of this host's registrations on its way through the loop, with the caller who waits for it.

use crate::core::Agent;
use crate::core::local::holders;
use crate::model::{HolderCommand, Instant, LocalCommand, LocalState, RegistrarKind};
use crate::node::persist::SavedWithdrawal;
use crate::node::request::{HolderRefusal, HolderRequest, Reply, RequestError};
use tokio::sync::oneshot;

/// An answer that is sent at the end of the turn.
pub(in crate::node) type DeferredReply = Box<dyn FnOnce() + Send>;

pub(in crate::node) fn answer_later<T: Send + 'static>(
    reply: oneshot::Sender<T>,
    result: T,
) -> DeferredReply {
    // Ignore callers that no longer wait.
    Box::new(move || drop(reply.send(result)))
}

/// A change and the caller to answer.
#[derive(Debug)]
pub(in crate::node) enum PendingCommand {
    Local(LocalCommand, Reply<()>),
    /// A new status of a pod or container. No later heartbeat would repeat it after a crash, so it waits for the disk.
    NewState(LocalCommand, Reply<()>),
    Holder(HolderRequest, DiskNeed),
}

/// How much a change depends on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum DiskNeed {
    /// A holder's heartbeat is applied at once, and never written.
    Never,
    /// Any other heartbeat is applied at once, and written later.
    Later,
    /// The change waits for the disk, but is also applied if the disk fails or hangs.
    IfPossible,
    /// The change is rejected unless it is durable.
    Always,
}

impl DiskNeed {
    const fn of(command: &LocalCommand) -> Self {
        match command {
            LocalCommand::UpdateCheck { .. } => Self::Later,
            LocalCommand::DeregisterService(_)
            | LocalCommand::ServiceMaintenance { enable: true, .. }
            | LocalCommand::NodeMaintenance { enable: true, .. } => Self::IfPossible,
            _ => Self::Always,
        }
    }
}

impl PendingCommand {
    pub(in crate::node) fn of_caller(command: LocalCommand, reply: Reply<()>, state: &LocalState) -> Self {
        let is_new_state = matches!(&command, LocalCommand::UpdateCheck { id, status, .. }
        if state.checks.get(id).is_some_and(|check| {
            check.status != *status && RegistrarKind::of_check(&check.definition).is_some()
        }));
        if is_new_state { Self::NewState(command, reply) } else { Self::Local(command, reply) }
    }

    pub(in crate::node) fn of_holder(request: HolderRequest, state: &LocalState) -> Self {
        let need = match &request.command {
            HolderCommand::Claim(claim) if holders::is_heartbeat(state, claim) => DiskNeed::Never,
            // A server has to be able to restart on a host whose disk is full.
            HolderCommand::Claim(claim) if !holders::is_for_known_instance(state, claim) => DiskNeed::Always,
            HolderCommand::Claim(_) | HolderCommand::Release(_) | HolderCommand::Crash(..) => {
                DiskNeed::IfPossible
            }
        };
        Self::Holder(request, need)
    }

    pub(in crate::node) const fn disk_need(&self) -> DiskNeed {
        match self {
            Self::Local(command, _) => DiskNeed::of(command),
            Self::NewState(..) => DiskNeed::IfPossible,
            Self::Holder(_, need) => *need,
        }
    }

    /// What the next run has to repeat if this change is applied without being written.
    pub(in crate::node) fn withdrawal(&self) -> Option<SavedWithdrawal> {
        match self {
            Self::Local(command, _) => SavedWithdrawal::of(command),
            Self::Holder(
                HolderRequest {
                    command: HolderCommand::Release(number) | HolderCommand::Crash(number, _),
                    ..
                },
                _,
            ) => Some(SavedWithdrawal::HolderExit(*number)),
            Self::NewState(..) | Self::Holder(..) => None,
        }
    }

    /// Tries the change on `state`. Returns the change with the resulting state, or else its refusal.
    pub(in crate::node) fn dry_run(
        self,
        agent: &Agent,
        state: &LocalState,
        now: Instant,
    ) -> Result<(Self, LocalState), DeferredReply> {
        match self {
            Self::Local(ref command, _) | Self::NewState(ref command, _) => {
                match agent.dry_run(state, command, now) {
                    Ok(after) => Ok((self, after)),
                    Err(error) => Err(self.refuse(RequestError::Local(error))),
                }
            }
            Self::Holder(request, need) => match agent.dry_run_holder(state, &request.command, now) {
                Ok(after) => Ok((Self::Holder(request, need), after)),
                Err(error) => Err(answer_later(request.reply, Err(HolderRefusal::Rules(error)))),
            },
        }
    }

    pub(in crate::node) fn refuse(self, error: RequestError) -> DeferredReply {
        match self {
            Self::Local(_, reply) | Self::NewState(_, reply) => answer_later(reply, Err(error)),
            Self::Holder(request, _) => answer_later(request.reply, Err(HolderRefusal::Request(error))),
        }
    }
}
