//! Gives an instance one owner when its program moves from one agent to the other.
//!
//! After the swap of ports, a program registers again at the address that it has always used. One agent would have replaced
//! the earlier registration. With two, that one stays behind at the other agent, where nobody updates or removes it. So
//! this module has it replaced by a copy of the new registration, which then follows every change.
//!
//! Only the *primary* agent, which the host's programs talk to, can have a new registration. It is new if the agent still
//! has the copy of the other one, because twins are not copied. Both agents store that evidence, so it survives restarts.
//! Twins without it, as from definition files at both agents, are left alone.

use super::copies::{has_expired, identity, is_abandoned};
use super::original::{AgentNode, HostListing};
use serde_json::Value;
use shoal::client::Check;
use shoal_protocol::model::CheckStatus;
use std::collections::{BTreeMap, BTreeSet};

/// The agent that the programs of this host talk to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PrimaryAgent {
    Consul,
    Shoal,
}

impl PrimaryAgent {
    /// The one with the usual port. Shoal comes first, since a listing of Consul may be from before the swap.
    pub(super) const fn by_port(consul: &AgentNode, shoal: &AgentNode) -> Option<Self> {
        match (consul.has_usual_port, shoal.has_usual_port) {
            (_, true) => Some(Self::Shoal),
            (true, false) => Some(Self::Consul),
            (false, false) => None,
        }
    }
}

/// The handovers in progress.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    primary: Option<PrimaryAgent>,
    /// The id of each new registration, by the old registration's id.
    successors: BTreeMap<String, String>,
}

impl Handovers {
    /// Notices new registrations. Call this before the copies are changed.
    pub(super) fn update(
        &mut self,
        primary: Option<PrimaryAgent>,
        consul: &HostListing,
        shoal: &HostListing,
    ) {
        if std::mem::replace(&mut self.primary, primary) != primary {
            self.successors.clear();
        }
        let Some((new, old)) = self.new_and_old(consul, shoal) else { return };
        self.successors.retain(|id, _| old.may_have(id));
        let tags = |service: &Value| -> BTreeSet<String> {
            service["Tags"].as_array().into_iter().flatten().map(Value::to_string).collect()
        };
        for (id, service) in old.originals.iter().filter(|(id, _)| new.copied.contains(*id)) {
            let replaces = |(new_id, candidate): &(&String, &Value)| {
                let is_same = if identity((new_id, candidate), new, old) == identity((id, service), new, old)
                {
                    // Workers can share a port. One that keeps its id replaces only its own registration.
                    *new_id == id
                        || (tags(candidate) == tags(service) && !old.originals.contains_key(*new_id))
                } else {
                    // Both agents may have had this id for different instances all along, as is usual before the swap.
                    *new_id == id && primary == Some(PrimaryAgent::Shoal) && !old.copied.contains(id)
                };
                is_same && !is_abandoned(new, new_id)
            };
            if let Some((new_id, _)) = new.originals.iter().find(replaces) {
                self.successors.insert(id.clone(), new_id.clone());
            }
        }
    }

    /// The listings of the primary agent and of the other one.
    pub(super) fn new_and_old<'a>(
        &self,
        consul: &'a HostListing,
        shoal: &'a HostListing,
    ) -> Option<(&'a HostListing, &'a HostListing)> {
        self.primary.map(|primary| match primary {
            PrimaryAgent::Consul => (consul, shoal),
            PrimaryAgent::Shoal => (shoal, consul),
        })
    }

    /// The instances of `agent` that are part of a handover. Both keep their copies until it ends.
    pub(super) fn ids_at(&self, agent: PrimaryAgent) -> BTreeSet<&str> {
        let is_primary = self.primary == Some(agent);
        self.successors.iter().map(|(old, new)| if is_primary { new } else { old }.as_str()).collect()
    }

    /// The new registrations that lack the maintenance of the old one, with its reason. One agent would have kept it.
    pub(super) fn inherited_maintenances<'a>(
        &'a self,
        consul: &'a HostListing,
        shoal: &'a HostListing,
    ) -> BTreeMap<&'a str, &'a str> {
        let Some((new, old)) = self.new_and_old(consul, shoal) else { return BTreeMap::new() };
        let reason = |listing: &'a HostListing, id: &str| {
            listing
                .checks
                .values()
                .find(|it| it.service_id == id && it.is_maintenance())
                .map(|it| it.notes.as_str())
        };
        let lacking = self
            .successors
            .iter()
            .filter(|(_, id)| new.originals.contains_key(*id) && reason(new, id).is_none());
        lacking.filter_map(|(old_id, new_id)| Some((new_id.as_str(), reason(old, old_id)?))).collect()
    }

    /// The TTL checks of the node that both agents have. The old one gets no more heartbeats, and its expiry would make
    /// every instance at its agent critical.
    pub(super) fn replaced_node_checks(&self, consul: &HostListing, shoal: &HostListing) -> Vec<String> {
        let Some((new, old)) = self.new_and_old(consul, shoal) else { return Vec::new() };
        // Before the swap, a program may well send heartbeats to both agents.
        let is_unused = |check: &Check| self.primary == Some(PrimaryAgent::Shoal) || has_expired(check);
        let is_replaced = |(id, check): &(&String, &Check)| {
            check.kind == "ttl" && is_unused(check) && new.node_checks().any(|(new_id, _)| new_id == *id)
        };
        old.node_checks().filter(is_replaced).map(|(id, _)| id.clone()).collect()
    }

    /// The old registrations that can go: their successor has results of its checks and a copy that shows them, or is gone itself.
    pub(super) fn finished(&self, consul: &HostListing, shoal: &HostListing) -> Vec<String> {
        let Some((new, old)) = self.new_and_old(consul, shoal) else { return Vec::new() };
        let has_result = |check: &Check| check.status != CheckStatus::Critical || !check.output.is_empty();
        let inherited = self.inherited_maintenances(consul, shoal);
        let origin = if self.primary == Some(PrimaryAgent::Shoal) { "shoal" } else { "consul" };
        // The copy may still have the status from before the first result.
        let is_copied = |id: &str, (check_id, check): (&String, &Check)| {
            old.checks
                .get(&format!("{origin}:{id}:{check_id}"))
                .is_none_or(|copy| copy.status == check.status)
        };
        let is_ready = |id: &str| {
            let checks = || new.checks_of(id).map(|(_, check)| check);
            !inherited.contains_key(id)
                && new.originals.contains_key(id)
                && old.copied.contains(id)
                && new.checks_of(id).all(|check| is_copied(id, check))
                && (checks().any(Check::is_maintenance) || checks().all(has_result))
        };
        let finished = self.successors.iter().filter(|(_, id)| !new.may_have(id) || is_ready(id));
        finished.map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
