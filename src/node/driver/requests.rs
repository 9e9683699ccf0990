//! Passes each request of a caller to the part that serves it.

use super::Driver;
use super::protection::ProtectionSweep;
use crate::core::{Agent, SearchInput};
use crate::model::Instant;
use crate::model::protection::Protection;
use crate::node::persist::pending::PendingCommand;
use crate::node::request::{Reply, Request, RequestError};
use std::sync::Arc;

impl Driver {
    pub(super) fn request(&mut self, request: Request, now: Instant) {
        if self.termination.is_ending() {
            self.serve_while_ending(request, now);
        } else {
            self.serve(request, now);
        }
    }

    fn serve(&mut self, request: Request, now: Instant) {
        let Self { agent, requesters, .. } = self;
        match request {
            Request::Local(command, reply) => {
                self.storage.submit(PendingCommand::of_caller(command, reply, agent.local()), now)
            }
            Request::Join(addrs, reply) => self.discovery.join(&addrs, reply, &self.jobs, requesters, now),
            Request::Leave(reply) => {
                self.termination.respond_at_end(reply);
                self.begin_leave(now);
            }
            Request::Stop(reply) => {
                self.termination.respond_at_end(reply);
                self.termination.begin_restart(agent, now);
            }
            Request::ForceLeave { node, prune, reply } => {
                self.force_leaves.request(node, prune, reply, agent, requesters, now);
            }
            Request::Keyring(command, reply) => match agent.change_keyring(&command, now) {
                Ok(()) => {
                    tracing::info!(?command, "changed this node's keyring");
                    self.storage.save_and_respond(reply, requesters, now);
                }
                Err(error) => requesters.respond(reply, Err(RequestError::Keyring(error))),
            },
            Request::SetTags(tags, reply) => {
                requesters.respond(reply, agent.set_tags(tags, now).map_err(RequestError::Local));
            }
            Request::SetValue(key, value, reply) => {
                requesters.respond(reply, agent.put_value(&key, value, now).map_err(RequestError::Local));
            }
            Request::Fire(content, reply) => {
                // The handle of an embedded node has applied the limit, and has reported success.
                let fire = if requesters.is_embedded() { Agent::fire_unlimited } else { Agent::fire };
                let result = fire(agent, *content, now).map_err(RequestError::Fire);
                if let Err(error) = &result {
                    tracing::debug!(%error, "a user event was refused");
                }
                requesters.respond(reply, result);
            }
            Request::Examine(nodes, reply) => {
                self.diagnostics
                    .set_bound(self.gateway.inode().and(self.gateway.addr()).map(|addr| addr.ip()));
                self.diagnostics.request(nodes, reply, agent, requesters, now);
            }
            Request::ReadCluster(cluster, part, reply) => {
                self.gateway.read_cluster(cluster, part, reply, now)
            }
            Request::Links(reply) => requesters.respond(reply, Ok(self.gateway.link_counts())),
            Request::Reload(reply) => requesters.queue_reload(reply),
            Request::Holder(request) => {
                self.storage.submit(PendingCommand::of_holder(request, agent.local()), now)
            }
            Request::Report(report) => self.checks.registrars.handle_report(report, now),
            Request::StopWaiting(reply) => {
                agent.handle_search(SearchInput::StopWaiting, now);
                requesters.respond(reply, Ok(()));
            }
            Request::Drain(ids, state, reply) => {
                match ids.into_iter().try_for_each(|id| agent.issue_drain(id, &state, now)) {
                    Ok(()) => self.storage.save_and_respond(reply, requesters, now),
                    Err(error) => requesters.respond(reply, Err(error.into())),
                }
            }
            Request::Protect(protection, reply) => self.protect(protection, reply),
            Request::LinkedProtected(reply) => {
                requesters.respond(reply, Ok(self.gateway.links().protected_services()));
            }
        }
    }

    fn protect(&mut self, protection: Arc<Protection>, reply: Reply<()>) {
        if protection != *self.agent.config().protection() {
            let (mirror, links) = (self.reporter.mirror(), self.gateway.links());
            let replies = self.sweep.take().map(|(_, replies)| replies).unwrap_or_default();
            self.sweep = Some((ProtectionSweep::begin(protection, &mut self.agent, mirror, links), replies));
        }
        match &mut self.sweep {
            Some((_, replies)) => replies.push(reply),
            None => self.requesters.respond(reply, Ok(())),
        }
    }

    /// Refuses most requests. A further request to leave or to stop is answered together with the first.
    fn serve_while_ending(&mut self, request: Request, now: Instant) {
        let (requesters, gone) = (&mut self.requesters, RequestError::ShuttingDown);
        match request {
            Request::Leave(reply) | Request::Stop(reply) => self.termination.respond_at_end(reply),
            // The last write saves a registrar's report and a drain, and the last view still serves readers.
            Request::Report(_)
            | Request::Drain(..)
            | Request::StopWaiting(_)
            | Request::Protect(..)
            | Request::LinkedProtected(_) => self.serve(request, now),
            Request::Holder(request) => {
                requesters.defer(PendingCommand::of_holder(request, self.agent.local()).refuse(gone));
            }
            Request::Join(_, reply) => requesters.respond(reply, Err(gone)),
            Request::Fire(_, reply) => requesters.respond(reply, Err(gone)),
            Request::Examine(_, reply) => requesters.respond(reply, Err(gone)),
            Request::ReadCluster(_, _, reply) => requesters.respond(reply, Err(gone)),
            Request::Links(reply) => requesters.respond(reply, Err(gone)),
            Request::Local(_, reply)
            | Request::Reload(reply)
            | Request::Keyring(_, reply)
            | Request::SetTags(_, reply)
            | Request::SetValue(_, _, reply)
            | Request::ForceLeave { reply, .. } => requesters.respond(reply, Err(gone)),
        }
    }
}
