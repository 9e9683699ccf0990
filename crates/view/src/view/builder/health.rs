//! Updates the [health](crate::view::health) of services, by comparing the changed nodes with the published ones.

use super::ViewBuilder;
use crate::model::MemberStatus;
use crate::view::health::VerdictCounts;
use crate::view::table::{Folded, Instance, MemberView, Node};
use crate::view::touched::Touched;
use crate::view::{InstanceVerdict, View, folded};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Where hosts come and go, many fail for good, and their instances must not degrade a service until they are reaped. So a
/// member counts as *gone* if more than this many have failed, and it ran for less than `SHORT_LIFE_MS` before it failed more than
/// `ATTENTION_MS` ago.
const FAILED_MAX: usize = 3;
const SHORT_LIFE_MS: u64 = 24 * 3_600_000;
const ATTENTION_MS: u64 = 5 * 60_000;

impl ViewBuilder {
    /// Returns the services whose instances were counted again.
    pub(super) fn update_verdicts(&mut self, published: &View) -> Vec<Folded> {
        let mut changed: BTreeMap<Folded, VerdictCounts> = BTreeMap::new();
        let mut count = |node: &Node, instance: &Instance, change: i32| {
            let name = folded(instance.record.name());
            if !changed.contains_key(&*name) {
                let before = published.service(&name).map(|service| service.verdicts.clone());
                changed.insert(Folded::from(&*name), before.unwrap_or_default());
            }
            changed.get_mut(&*name).expect("it was just inserted").count(
                node,
                instance,
                InstanceVerdict::new(node, instance, published.caller_place(node)),
                change,
            );
        };
        for touched in &self.touched {
            let Touched::Node(name) = touched else { continue };
            let [old, new] = [published, &self.next].map(|view| view.nodes.get(name).map(|node| &**node));
            for (node, other, change) in [(old, new, -1), (new, old, 1)] {
                let Some(node) = node else { continue };
                instances_apart(node, other).for_each(|instance| count(node, instance, change));
            }
        }
        let mut names = Vec::new();
        for (name, verdicts) in changed {
            let Some(service) = self.next.services.get_mut(&name).map(Arc::make_mut) else { continue };
            service.verdicts = verdicts;
            names.push(name);
        }
        names
    }

    /// Updates the health of these services, and of those whose losses have changed.
    pub(super) fn update_health(&mut self, mut names: Vec<Folded>, published: &View) {
        names.extend(self.next.losses.changed_since(&published.losses).cloned());
        for name in names {
            let Some(service) = self.next.services.get_mut(&name).map(Arc::make_mut) else { continue };
            let health = service.verdicts.health(service.single_writers > 0, self.next.losses.get(&name));
            let unchanged = published.service(&name).filter(|before| before.health == health);
            let since_ms = unchanged.map_or(self.unix_ms, |before| before.health_since_ms);
            (service.health, service.health_since_ms) = (health, since_ms);
            if health.is_available() {
                self.next.note_writer(&name);
            }
            // No instance has changed: a lost primary has begun or ceased to count.
            if unchanged.is_none() && !self.touched.contains(&Touched::Service(name.clone())) {
                let stamp = self.stamp();
                self.edit_service(&name, |service| service.silence_index = stamp);
            }
        }
    }

    /// Call this when a member has changed or was removed.
    pub(super) fn track_failure(&mut self, name: &Folded, member: Option<&MemberView>) {
        if member.is_some_and(|member| member.member.status == MemberStatus::Failed) {
            self.failed.insert(Folded::clone(name));
        } else if self.failed.remove(name) {
            self.set_gone(name, false);
        }
    }

    pub(super) fn find_gone_hosts(&mut self) {
        let is_gone = |known: &Arc<MemberView>| {
            // A generation is the time of the start.
            let ran_ms = known.since_unix_ms.saturating_sub(known.member.generation.0);
            let failed_ms = self.unix_ms.saturating_sub(known.since_unix_ms);
            self.failed.len() > FAILED_MAX
                && !known.member.flapping
                && ran_ms < SHORT_LIFE_MS
                && failed_ms > ATTENTION_MS
        };
        let hosts =
            self.failed.iter().map(|name| (name.clone(), self.next.members.get(name).is_some_and(is_gone)));
        for (name, is_gone) in hosts.collect::<Vec<_>>() {
            self.set_gone(&name, is_gone);
        }
    }

    fn set_gone(&mut self, name: &Folded, is_gone: bool) {
        if self.next.nodes.get(name).is_some_and(|node| node.is_gone != is_gone) {
            self.edit_node(name, |node| node.is_gone = is_gone);
            let stamp = self.stamp();
            self.edit_services_of(name, |service| service.silence_index = stamp);
        }
    }
}

/// The instances of `node` that may have another verdict in the `other` version of that node.
fn instances_apart<'a>(node: &'a Node, other: Option<&'a Node>) -> impl Iterator<Item = &'a Arc<Instance>> {
    let other = other.filter(|other| {
        (&node.agent, &node.substitutes, &node.checks, node.is_gone, &node.record)
            == (&other.agent, &other.substitutes, &other.checks, other.is_gone, &other.record)
    });
    let shared: BTreeSet<_> =
        other.iter().flat_map(|other| other.instances.leaves()).map(|leaf| leaf.as_ptr()).collect();
    let leaves = node.instances.leaves().into_iter().filter(move |leaf| !shared.contains(&leaf.as_ptr()));
    leaves.flat_map(|leaf| leaf.iter()).filter(move |instance| {
        let twin = other.and_then(|other| other.instances.get(instance.record.id()));
        twin.is_none_or(|twin| !Arc::ptr_eq(twin, instance))
    })
}
