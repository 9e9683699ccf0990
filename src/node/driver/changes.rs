//! Confirms applied changes of this host's registrations: in the log, and to their callers.

use crate::core::Agent;
use crate::core::local::holders;
use crate::model::{HolderCommand, LocalCommand, LocalState};
use crate::node::persist::commit_queue::warn_of_loopback;
use crate::node::persist::pending::{DeferredReply, PendingCommand, answer_later};
use crate::node::request::{HolderRequest, HolderResponse, RequestError};

/// Logs a change that `agent` has applied to the state `before`, and returns the response to its caller. `unsaved` is
/// the reason why the change is not on disk, although it should be.
pub(super) fn confirm(
    change: PendingCommand,
    before: &LocalState,
    agent: &Agent,
    unsaved: Option<String>,
) -> DeferredReply {
    match change {
        PendingCommand::Local(command, reply) | PendingCommand::NewState(command, reply) => {
            log_applied(&command, agent);
            answer_later(reply, unsaved.map(RequestError::NotKept).map_or(Ok(()), Err))
        }
        PendingCommand::Holder(HolderRequest { command, reply }, _) => {
            log_holder(&command, before, agent);
            let claim_response = match &command {
                HolderCommand::Claim(claim) => holders::claim_response(agent.local(), claim),
                HolderCommand::Release(_) | HolderCommand::Crash(..) => None,
            };
            answer_later(reply, Ok(HolderResponse { claim_response, unsaved }))
        }
    }
}

fn log_holder(command: &HolderCommand, before: &LocalState, agent: &Agent) {
    let after = agent.local();
    match command {
        HolderCommand::Claim(claim) => {
            let Some((id, facts)) = after.fact_table().of_holder(claim.number) else { return };
            let (service, port) = (&facts.last.name, claim.service.service.port);
            let known =
                before.fact_table().of_holder(claim.number).and_then(|(_, it)| it.holder(claim.number));
            match known {
                None if before.services.contains_key(id) => tracing::info!(%id, port, "a holder joined"),
                None => {
                    tracing::info!(%service, %id, "registered");
                    warn_of_loopback(agent, &claim.service.service);
                }
                Some(known) if known.phase < claim.phase => {
                    tracing::info!(%id, port, phase = ?claim.phase, "a holder changed its phase")
                }
                Some(_) => {}
            }
        }
        HolderCommand::Release(number) | HolderCommand::Crash(number, _) => {
            match before.fact_table().of_holder(*number) {
                Some((id, _)) if after.services.contains_key(id) => tracing::info!(%id, "a holder exited"),
                Some((id, _)) => tracing::info!(%id, "deregistered"),
                None => {}
            }
        }
    }
}

fn log_applied(command: &LocalCommand, agent: &Agent) {
    match command {
        LocalCommand::RegisterService { definition, .. } => {
            tracing::info!(service = %definition.service.name, id = %definition.service.id, "registered");
            warn_of_loopback(agent, &definition.service);
        }
        LocalCommand::TakeFiles(files) => tracing::info!(
            services = files.services.len(),
            checks = files.checks.len(),
            "applied the definition files"
        ),
        LocalCommand::DeregisterService(id) => tracing::info!(%id, "deregistered"),
        LocalCommand::ServiceMaintenance { id, enable, .. } => {
            tracing::info!(%id, enable, "maintenance")
        }
        LocalCommand::NodeMaintenance { enable, .. } => {
            tracing::info!(enable, "maintenance of this node")
        }
        LocalCommand::RegisterCheck(_)
        | LocalCommand::DeregisterCheck(_)
        | LocalCommand::UpdateCheck { .. } => tracing::debug!(?command, "applied"),
    }
}
