//! The order of evidence: what decides about an instance when its owner, port checks and probes disagree.
//!
//! The more direct evidence wins, for every interface:
//!
//! 1. **The owner's withdrawal.** An instance that is deregistered, drained or critical is not usable. Everything below only
//!    replaces the node's `serfHealth` check, never a check of the owner.
//! 2. **A port check.** An instance whose port accepts connections is usable, whatever is known about its agent. If its server
//!    hangs, it is a last resort.
//! 3. **Silence.** An instance on a silent host or at a mute port is usable, and ranks behind the others of its priority.
//! 4. **Flapping or unchecked.** An instance whose agent keeps failing or is down ranks before silent ones.
//!    While its agent is quarantined it is a
//!    [last resort](crate::view::verdict), unless its port was open.
//!
//! After the owner's restart or pause, its check results remain valid until the check next has a result or its TTL expires, even if a
//! port check had excluded the instance. A pause extends a TTL by its own length, up to one TTL, because heartbeats may be waiting.

use crate::model::{OnAgentFailure, Port, PortToCheck, PortTrouble, Silence};
use crate::view::View;
use crate::view::table::{Check, Instance, Node, Substitute};
use std::collections::{BTreeMap, BTreeSet};

/// What replaces `serfHealth` on a node whose agent is shown as failed. It does not depend on the node's instances, so adding one
/// costs the same as on a live node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::view) struct Substitutes {
    /// For the ports that accept connections.
    pub(in crate::view) by_port: BTreeMap<Port, Substitute>,
    /// For all other instances, if the agent is back but keeps failing.
    pub(in crate::view) quarantined: Option<Substitute>,
    /// For the instances with these IDs, which have no port that others could check over TCP.
    pub(in crate::view) uncheckable: Option<(BTreeSet<Box<str>>, Substitute)>,
}

impl Substitutes {
    pub(in crate::view) fn get(&self, node: &Node, instance: &Instance) -> Option<&Substitute> {
        let quarantined = self.quarantined.as_ref();
        let kept = match &self.uncheckable {
            Some((ids, kept)) if ids.contains(instance.record.id()) => Some(kept),
            Some(_) | None => None,
        };
        match node.port_to_check(instance) {
            PortToCheck::Port(port) => self.by_port.get(&port).or(quarantined).or(kept),
            PortToCheck::None => quarantined.or(kept),
            PortToCheck::Forbidden => quarantined,
        }
    }
}

impl Instance {
    /// Whether its server may speak only UDP or SCTP, so that a refused TCP connection says nothing about it.
    pub(in crate::view) fn may_lack_tcp(&self) -> bool {
        let has_check =
            |kinds: &[&str]| self.checks.values().any(|check| kinds.contains(&check.record.read().kind));
        self.record.excludes_tcp() || (has_check(&["udp"]) && !has_check(&["tcp", "http", "grpc", "h2ping"]))
    }
}

impl View {
    /// Numbers of instances whose agent does not answer: those whose port accepts connections, and those that are held as last
    /// resorts.
    pub fn substitute_counts(&self) -> (usize, usize) {
        let nodes = self.nodes.values().filter(|node| node.substitutes.is_some());
        let all =
            nodes.flat_map(|node| node.instances.values().filter_map(|instance| node.substitute(instance)));
        let (verified, held): (Vec<_>, Vec<_>) = all.partition(|substitute| substitute.last_resort.is_none());
        (verified.len(), held.len())
    }
}

impl Node {
    /// The check that replaces `serfHealth` for an instance while the agent of the node does not answer.
    pub fn substitute(&self, instance: &Instance) -> Option<&Substitute> {
        self.substitutes.as_ref()?.get(self, instance)
    }

    /// Whether the instance is a last resort, unless something else excludes it.
    pub fn is_held(&self, instance: &Instance) -> bool {
        self.substitute(instance).is_some_and(|substitute| substitute.last_resort.is_some())
    }

    /// The checks of the node as they apply to an instance, for a request that uses last resorts or does not.
    pub fn checks_for(&self, instance: &Instance, uses_last_resorts: bool) -> impl Iterator<Item = &Check> {
        let substitute =
            self.substitute(instance).filter(|found| uses_last_resorts || found.last_resort.is_none());
        std::iter::once(substitute.map_or(&self.serf, |found| &found.check)).chain(self.checks.values())
    }

    fn port_to_check(&self, instance: &Instance) -> PortToCheck {
        match self.record.on_agent_failure() {
            OnAgentFailure::Critical => PortToCheck::Forbidden,
            OnAgentFailure::Verify => instance.record.port_to_check(self.record.addr.ip()),
        }
    }

    /// Whether its agent has failed, but port checks connect to its host.
    pub(crate) fn accepts_connections(&self) -> bool {
        self.substitutes.as_ref().is_some_and(|substitutes| !substitutes.by_port.is_empty())
    }

    /// What is known about the host of a failed agent. An operator must not mistake "unknown" for "dead".
    pub(in crate::view) fn describe_failure(&self) -> &'static str {
        if self.agent.is_quarantined {
            "its agent keeps failing, but the host answers"
        } else if self.accepts_connections() {
            "its agent is down or cut off, but the host answers"
        } else if self.instances.values().any(|instance| {
            matches!(self.port_to_check(instance), PortToCheck::Port(_)) && !instance.may_lack_tcp()
        }) {
            "the host is silent, or its checked ports are closed"
        } else {
            "its agent is down or cut off, and nobody checks whether the host answers"
        }
    }

    /// What the last port check found wrong with the instance's port.
    pub fn port_trouble(&self, instance: &Instance) -> Option<PortTrouble> {
        let troubles = self.agent.troubles.as_ref()?;
        let PortToCheck::Port(port) = self.port_to_check(instance) else { return None };
        let trouble = *troubles.get(&port)?;
        (trouble.accepts_connections() || !instance.may_lack_tcp()).then_some(trouble)
    }

    /// Whether its agent is down without having announced a restart, so that nothing runs the checks of its instances.
    pub fn is_unchecked(&self) -> bool {
        self.agent.is_down()
    }

    /// Whether nothing shows that the instance still answers. Without a port that others can try, only its agent shows that.
    pub fn is_silent_for(&self, instance: &Instance) -> bool {
        let has_port =
            || matches!(instance.record.port_to_check(self.record.addr.ip()), PortToCheck::Port(_));
        self.agent.silence.is_some_and(|silence| silence == Silence::Host || !has_port())
            || self.port_trouble(instance).is_some_and(PortTrouble::accepts_connections)
    }
}
