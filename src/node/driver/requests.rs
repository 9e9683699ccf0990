//! Handles requests from callers, and the background jobs that they need.

use super::{Background, Driver, answer_later};
use crate::core::Agent;
use crate::model::{Instant, KeyringCommand};
use crate::node::commit_queue::CommitResult;
use crate::node::join::ResolveJob;
use crate::node::keys;
use crate::node::pending::PendingCommand;
use crate::node::port_checks;
use crate::request::{Reply, Request, RequestError};

impl Driver {
    pub(super) fn request(&mut self, request: Request, now: Instant) {
        if self.leave_by.is_some() {
            self.refuse(request);
            return;
        }
        match request {
            Request::Local(command, reply) => self.take_change(PendingCommand::Local(command, reply), now),
            Request::Join(addrs, reply) => match self.joiner.ask(&addrs, reply, now) {
                Ok(resolve) => self.resolve(resolve),
                Err((reply, result)) => self.answers.push(answer_later(reply, result)),
            },
            Request::Leave(reply) => {
                self.leave_replies.push(reply);
                self.begin_leaving(now);
            }
            Request::Stop(reply) => {
                self.leave_replies.push(reply);
                self.begin_restarting(now);
            }
            Request::ForceLeave { node, prune, reply } => self.force_leave(node, prune, reply, now),
            Request::Keyring(command, reply) => self.change_keyring(&command, reply, now),
            Request::SetTags(tags, reply) => {
                let result = self.agent.set_tags(tags, now).map_err(RequestError::Local);
                self.drain(now);
                self.answers.push(answer_later(reply, result));
            }
            Request::SetValue(key, value, reply) => {
                let result = self.agent.put_value(&key, value, now).map_err(RequestError::Local);
                self.drain(now);
                self.answers.push(answer_later(reply, result));
            }
            Request::Fire(content, reply) => {
                // The handle of an embedded node has applied the limit, and has reported success.
                let fire = if self.is_embedded { Agent::fire_unlimited } else { Agent::fire };
                let result = fire(&mut self.agent, *content, now).map_err(RequestError::Fire);
                if let Err(error) = &result {
                    tracing::debug!(%error, "a user event was refused");
                }
                self.drain(now);
                self.answers.push(answer_later(reply, result));
            }
            Request::Examine(nodes, reply) => self.queue_diagnostic(nodes, reply, now),
            Request::ReadCluster(cluster, part, reply) => self.read_cluster(cluster, part, reply, now),
            Request::Links(reply) => {
                let facts = self.links.links.facts();
                self.answers.push(answer_later(reply, Ok(facts)));
            }
            Request::Reload(reply) => self.reloads.push(reply),
        }
    }

    /// Refuses requests while the agent is leaving. Only a further request to leave or to stop is
    /// accepted; it is answered together with the first.
    fn refuse(&mut self, request: Request) {
        let gone = RequestError::ShuttingDown;
        let answer = match request {
            Request::Leave(reply) | Request::Stop(reply) => {
                self.leave_replies.push(reply);
                return;
            }
            Request::Join(_, reply) => answer_later(reply, Err(gone)),
            Request::Fire(_, reply) => answer_later(reply, Err(gone)),
            Request::Examine(_, reply) => answer_later(reply, Err(gone)),
            Request::ReadCluster(_, _, reply) => answer_later(reply, Err(gone)),
            Request::Links(reply) => answer_later(reply, Err(gone)),
            Request::Local(_, reply)
            | Request::Reload(reply)
            | Request::Keyring(_, reply)
            | Request::SetTags(_, reply)
            | Request::SetValue(_, _, reply)
            | Request::ForceLeave { reply, .. } => answer_later(reply, Err(gone)),
        };
        self.answers.push(answer);
    }

    /// Answers the callers that have waited too long for the disk.
    pub(super) fn pass_hanging_disk(&mut self, now: Instant) {
        let Some((changes, reason)) = self.commits.overdue(now) else { return };
        for reply in self.commits.promised() {
            self.answers.push(answer_later(reply, Err(RequestError::NotKept(reason.clone()))));
        }
        self.answer_unsaved(changes, &reason, now);
    }

    fn change_keyring(&mut self, command: &KeyringCommand, reply: Reply<()>, now: Instant) {
        let result = self.agent.change_keyring(command, now);
        self.drain(now);
        let reply = match &result {
            Ok(()) => {
                tracing::info!(?command, "changed this node's keyring");
                self.commits.promise(reply, now)
            }
            Err(_) => Some(reply),
        };
        if let Some(reply) = reply {
            self.answers.push(answer_later(reply, result.map_err(RequestError::Keyring)));
        }
    }

    pub(super) fn written(&mut self, result: Result<(), String>, now: Instant) {
        self.writes.finished += 1;
        for reply in self.commits.promised() {
            let result = result.clone().map_err(RequestError::NotKept);
            self.answers.push(answer_later(reply, result));
        }
        match self.commits.settle(result, now) {
            CommitResult::Durable(changes, tried) => self.apply_durable(changes, tried, now),
            CommitResult::Failed(changes, error) => {
                self.writes.failed += 1;
                self.answer_unsaved(changes, &error, now);
            }
        }
        self.report_unsaved_keys();
    }

    /// Reports keys that are not on disk. They have no effect until the next start, when the agent can no
    /// longer join without them.
    fn report_unsaved_keys(&mut self) {
        let at_risk = self.commits.keys_at_risk(self.agent.keyring(), &self.file_keys);
        if at_risk != self.keys_at_risk {
            if !at_risk.is_empty() {
                tracing::error!(advice = %keys::unsaved(&at_risk), "keys of the cluster cannot be saved");
            }
            self.publisher.set_key_trouble((!at_risk.is_empty()).then(|| keys::unsaved(&at_risk)));
            self.status_stale = true;
            self.keys_at_risk = at_risk;
        }
    }

    pub(super) fn resolve(&self, resolve: ResolveJob) {
        self.spawn(async move { Background::Resolved(resolve.run().await) });
    }

    /// Runs `job` in the background and returns its result to the loop.
    pub(super) fn spawn(&self, job: impl Future<Output = Background> + Send + 'static) {
        let done = self.to_background.clone();
        tokio::spawn(async move {
            let result = job.await;
            // Sending fails only when the loop has ended. The result is not needed then.
            let _ = done.send(result).await;
        });
    }

    pub(super) fn background_done(&mut self, done: Background, now: Instant) {
        match done {
            Background::Resolved(resolved) => {
                let (addrs, answer) = self.joiner.resolved(resolved);
                // Whether all join addresses have live members may have changed.
                self.members_changed = true;
                if let Some((reply, result)) = answer {
                    self.answers.push(answer_later(reply, result));
                }
                // A node that is leaving does not join.
                if !addrs.is_empty() && self.leave_by.is_none() {
                    tracing::debug!(?addrs, "joining");
                    self.agent.join(&addrs, now);
                    self.drain(now);
                }
            }
            Background::LinkAddresses(found) => {
                for (cluster, addrs) in found {
                    self.links.links.join(&cluster, addrs, now);
                }
                self.drain(now);
            }
            Background::PortsFound(found) => {
                let port_checks::PortsFound { node, number, open, is_last } = found;
                self.agent.handle_port_check(node, number, &open, is_last, now);
                self.drain(now);
            }
            Background::Evaluated(evaluated) => self.evaluated(evaluated),
            Background::Step(step) => {
                step(self, now);
                self.drain(now);
            }
        }
    }
}
