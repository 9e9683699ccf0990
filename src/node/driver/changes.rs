//! Applies changes of this host's registrations when the commit queue lets them pass, and answers their callers.

use super::Driver;
use crate::core::local::holders;
use crate::model::{HolderCommand, Instant, LocalCommand, LocalState};
use crate::node::commit_queue::{Tried, warn_of_loopback};
use crate::node::pending::{DiskNeed, PendingCommand, answer_later};
use crate::request::{HolderRequest, HolderResponse, RequestError};

impl Driver {
    pub(super) fn holder_request(&mut self, request: HolderRequest, now: Instant) {
        let change = PendingCommand::of_holder(request, self.agent.local());
        if self.leave_by.is_some() {
            self.answers.push(change.refuse(RequestError::ShuttingDown));
        } else {
            self.take_change(change, now);
        }
    }

    pub(super) fn take_change(&mut self, change: PendingCommand, now: Instant) {
        if let Some(change) = self.commits.take(change, now) {
            self.apply(change, None, now);
        }
    }

    /// Applies changes that are on disk: together if they can be, otherwise one by one.
    pub(super) fn apply_durable(
        &mut self,
        changes: Vec<PendingCommand>,
        tried: Option<Box<Tried>>,
        now: Instant,
    ) {
        let before = self.agent.local().clone();
        if tried.is_some_and(|tried| tried.apply(&mut self.agent, now)) {
            self.drain(now);
            self.publisher.mirror.local(&self.agent);
            changes.into_iter().for_each(|change| self.confirm(change, &before, None));
        } else {
            changes.into_iter().for_each(|change| self.apply(change, None, now));
        }
    }

    /// Applies those of the changes that do not depend on being saved, and refuses the others.
    pub(super) fn answer_unsaved(&mut self, changes: Vec<PendingCommand>, reason: &str, now: Instant) {
        for change in changes {
            if change.disk_need() == DiskNeed::Always {
                self.answers.push(change.refuse(RequestError::NotDurable(reason.to_owned())));
            } else {
                self.apply(change, Some(reason), now);
            }
        }
    }

    /// `unsaved` is the reason why the change is not on disk, although it should be.
    fn apply(&mut self, change: PendingCommand, unsaved: Option<&str>, now: Instant) {
        let before = self.agent.local().clone();
        match change.dry_run(&self.agent, &before, now) {
            Ok((change, after)) => {
                let is_applied = self.agent.apply_checked(&before, after, now);
                debug_assert!(is_applied, "nothing has changed since the dry run");
                self.drain(now);
                self.publisher.mirror.local(&self.agent);
                self.confirm(change, &before, unsaved);
            }
            Err(refusal) => self.answers.push(refusal),
        }
    }

    /// Logs a change that was applied to the state `before`, and answers its caller.
    fn confirm(&mut self, change: PendingCommand, before: &LocalState, unsaved: Option<&str>) {
        let unsaved = unsaved.map(str::to_owned);
        let answer = match change {
            PendingCommand::Local(command, reply) => {
                self.log_applied(&command);
                answer_later(reply, unsaved.map(RequestError::NotKept).map_or(Ok(()), Err))
            }
            PendingCommand::Holder(HolderRequest { command, reply }, _) => {
                self.log_holder(&command, before);
                let standing = match &command {
                    HolderCommand::Claim(claim) => holders::standing(self.agent.local(), claim),
                    HolderCommand::Release(_) | HolderCommand::Earlier(_) => None,
                };
                answer_later(reply, Ok(HolderResponse { standing, unsaved }))
            }
        };
        self.answers.push(answer);
    }

    fn log_holder(&self, command: &HolderCommand, before: &LocalState) {
        let after = self.agent.local();
        match command {
            HolderCommand::Earlier(command) => self.log_applied(command),
            HolderCommand::Claim(claim) => {
                let Some((id, holding)) = after.holdings().of_holder(claim.number) else { return };
                let (service, port) = (&holding.last.name, claim.service.service.port);
                let known =
                    before.holdings().of_holder(claim.number).and_then(|(_, it)| it.holder(claim.number));
                match known {
                    None if before.services.contains_key(id) => tracing::info!(%id, port, "a holder joined"),
                    None => {
                        tracing::info!(%service, %id, "registered");
                        warn_of_loopback(&self.agent, &claim.service.service);
                    }
                    Some(known) if known.phase < claim.phase => {
                        tracing::info!(%id, port, phase = ?claim.phase, "a holder changed its phase")
                    }
                    Some(_) => {}
                }
            }
            HolderCommand::Release(number) => match before.holdings().of_holder(*number) {
                Some((id, _)) if after.services.contains_key(id) => tracing::info!(%id, "a holder exited"),
                Some((id, _)) => tracing::info!(%id, "deregistered"),
                None => {}
            },
        }
    }

    fn log_applied(&self, command: &LocalCommand) {
        match command {
            LocalCommand::RegisterService { definition, .. } => {
                tracing::info!(service = %definition.service.name, id = %definition.service.id, "registered");
                warn_of_loopback(&self.agent, &definition.service);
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
}
