//! Remembers the services that have lost their last instance without a deregistration.
//!
//! Without that memory, a service whose only host is shut down would look like one that never existed.

use super::ViewBuilder;
use crate::model::{Generation, InstanceId, MemberStatus, NodeKey};
use crate::view::View;
use crate::view::health::{VANISHED_FOR_MS, VanishedService, VanishedServices};
use crate::view::table::{Folded, Instance, Node, fold};
use crate::view::touched::Touched;
use std::sync::Arc;
use std::time::Duration;

/// A further vanished service replaces the oldest.
const VANISHED_MAX: usize = 1_000;
/// This agent may have learned that much later than the owner that a check was critical.
const REMOVAL_SLACK: Duration = Duration::from_secs(5);
/// The table of an agent that has restarted arrives within this time. A later removal has only missed its deletion.
const NEW_RUN_MS: u64 = 10 * 60_000;

/// The last instance of a service, from its removal until the next publication. Only then is it clear whether its node has gone too.
#[derive(Debug)]
pub(super) struct LastInstance {
    service: String,
    node: Arc<Node>,
    /// Why it was removed from a node that stays, unless it was deregistered.
    loss: Option<&'static str>,
}

impl ViewBuilder {
    /// Makes the builder forget services at once. The view of a linked cluster cannot tell why an instance is gone.
    pub(crate) fn ignore_vanished(&mut self) {
        self.emptied = None;
    }

    /// Keeps the vanished services of an earlier run.
    #[doc(hidden)]
    pub fn restore_vanished(&mut self, services: impl IntoIterator<Item = VanishedService>) {
        let services = services.into_iter().take(VANISHED_MAX);
        self.next.vanished = Arc::new(services.map(|service| (fold(&service.name), service)).collect());
    }

    /// The vanished services of the next view.
    #[doc(hidden)]
    pub const fn vanished(&self) -> &VanishedServices {
        &self.next.vanished
    }

    /// Like [`Self::remove_service`], for an instance that the table of this `generation` has no deletion of.
    pub(crate) fn lose_service(&mut self, owner: NodeKey, id: &InstanceId, generation: Generation) {
        let node = self.shown_name(owner).and_then(|name| self.next.nodes.get(&name));
        let service = node.and_then(|node| node.instances.get(id.as_str())).map(|it| fold(it.record.name()));
        self.remove_service(owner, id);
        // A generation is the time of the start.
        if generation.0.abs_diff(self.unix_ms) < NEW_RUN_MS
            && let Some(service) = service.filter(|name| !self.next.services.contains_key(name))
            && let Some(last) = self.emptied.as_mut().and_then(|emptied| emptied.get_mut(&service))
        {
            last.loss = Some("restarted without the last instance");
        }
    }

    /// Call this before `instance` is removed, while its service has no other.
    pub(super) fn note_last_instance(&mut self, service: &Folded, instance: &Instance) {
        let Some(node) = self.next.nodes.get(&**instance.node) else { return };
        let has_timed_out = instance.checks.values().any(|check| {
            let times = self.next.trouble_since(node, check).zip(check.record.removal_delay());
            times.is_some_and(|(since_ms, delay)| {
                Duration::from_millis(self.unix_ms.saturating_sub(since_ms)) + REMOVAL_SLACK >= delay
            })
        });
        let loss = has_timed_out.then_some("removed the last instance, because it stayed critical");
        let last = LastInstance { service: instance.record.name().to_owned(), node: Arc::clone(node), loss };
        if let Some(emptied) = &mut self.emptied {
            emptied.insert(Folded::clone(service), last);
        }
    }

    /// Call this when a service gets its first instance.
    pub(super) fn forget_vanished(&mut self, service: &Folded) {
        if self.next.vanished.contains_key(service) {
            Arc::make_mut(&mut self.next.vanished).remove(service);
            self.touched.insert(Touched::Service(Folded::clone(service)));
            self.stamp();
        }
    }

    pub(super) fn update_vanished(&mut self, published: &View) {
        for (name, last) in self.emptied.as_mut().map(std::mem::take).unwrap_or_default() {
            if self.next.services.contains_key(&name) {
                continue;
            }
            let Some(loss) = self.loss_of(&last, published) else { continue };
            if self.next.vanished.len() >= VANISHED_MAX {
                let oldest = self.next.vanished.iter().min_by_key(|(_, service)| service.since_unix_ms);
                oldest.map(|(name, _)| name.clone()).iter().for_each(|oldest| self.forget_vanished(oldest));
            }
            let reason = format!("{} {loss}", last.node.record.name);
            let service = VanishedService { name: last.service, since_unix_ms: self.unix_ms, reason };
            Arc::make_mut(&mut self.next.vanished).insert(name, service);
        }
    }

    /// What the node has done to the last instance. `None` if the service has not vanished.
    fn loss_of(&self, last: &LastInstance, published: &View) -> Option<&'static str> {
        let name = &**last.node.folded;
        let [before, now] =
            [published, &self.next].map(|view| view.members.get(name).map(|it| it.member.status));
        match now {
            _ if self.next.nodes.contains_key(name) => last.loss,
            // This agent is exiting, and its next run has the instance again.
            _ if last.node.key == self.next.own => None,
            Some(_) => Some("left the cluster with the last instance"),
            // An agent that moves to another cluster forgets live members.
            None if before == Some(MemberStatus::Alive) => None,
            None => Some("was removed from the cluster with the last instance"),
        }
    }

    pub(super) fn expire_vanished(&mut self) {
        // The clock may have been set back.
        let is_over =
            |service: &VanishedService| service.since_unix_ms.abs_diff(self.unix_ms) >= VANISHED_FOR_MS;
        let over = self.next.vanished.iter().filter(|(_, service)| is_over(service));
        for name in over.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.forget_vanished(&name);
        }
    }
}
