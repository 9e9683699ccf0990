//! The verdict on an instance: whether it is usable, a last resort or excluded, and why.
//!
//! This module alone decides that, and nothing changes a cause afterwards. [Lookups](super::lookup) add what depends on the
//! request, the [health](super::health) of a service counts verdicts, and everything else asks [`View::verdict`].
//!
//! The counts are incremental, so an instance's usability may depend only on the instance, its node, and whether the caller is on
//! that node. The rest of the service decides only whether a critical instance is expected.
//!
//! Doubts about an agent choose among several instances. They never take the only one away, because a doubtful instance is better
//! than none. Such an instance is a *last resort*, and each lookup decides whether it needs those.

use super::View;
use super::lookup::writer::could_be_writer;
use super::table::{Check, Instance, Node};
use crate::model::{Health, InstanceCause, Usability, is_loopback};

/// Where a caller is, relative to an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerPlace {
    /// On the instance's host.
    SameHost,
    /// Anywhere else.
    OtherHost,
}

/// Why callers avoid the host of an instance that they may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostDoubt {
    /// Its agent keeps failing and returning.
    Flapping,
    /// Its agent is down, so nothing runs its checks.
    Unchecked,
    /// Nothing shows that the instance still answers.
    Silent,
}

impl HostDoubt {
    pub(super) const fn cause(self) -> InstanceCause {
        match self {
            Self::Flapping => InstanceCause::Flapping,
            Self::Unchecked => InstanceCause::Unchecked,
            Self::Silent => InstanceCause::Silent,
        }
    }
}

/// All that this agent concludes about one instance before it knows a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct InstanceVerdict {
    /// The weightiest thing that is wrong with it.
    pub cause: Option<InstanceCause>,
    /// What excludes it whatever its checks say. Clients that select by checks need an extra check for this.
    pub barred_by: Option<InstanceCause>,
    /// This decides its rank even if the `cause` is a warning.
    pub doubt: Option<HostDoubt>,
    /// Its worst check, if the `serfHealth` of a last resort counts as a warning.
    health: Health,
    /// Its `serfHealth` is critical for a request that needs no last resort.
    pub(super) is_held: bool,
}

impl InstanceVerdict {
    /// Decides about an instance of `node` by itself, so a failing check always has the cause `critical`.
    pub fn new(node: &Node, instance: &Instance, caller: CallerPlace) -> Self {
        Self::decide(node, instance, caller, || InstanceCause::Critical)
    }

    fn decide(
        node: &Node,
        instance: &Instance,
        caller: CallerPlace,
        cause_of_failing_check: impl FnOnce() -> InstanceCause,
    ) -> Self {
        let substitute = node.substitute(instance);
        let held_for = substitute.and_then(|substitute| substitute.last_resort);
        let health =
            Health::worst(node.checks_for(instance, true).chain(instance.checks.values()).map(Check::health));
        let doubt = if node.is_silent_for(instance) {
            Some(HostDoubt::Silent)
        } else if node.is_unchecked() {
            Some(HostDoubt::Unchecked)
        } else {
            node.flapping.then_some(HostDoubt::Flapping)
        };
        let barred_by = barring_cause(node, instance, caller);
        let own_checks_pass = || instance.checks.values().all(|check| check.health() == Health::Passing);
        let cannot_be_held = held_for.is_some() && barred_by.is_some();
        let worst = if cannot_be_held { health.max(Health::Critical) } else { health };
        // The order of precedence.
        let cause = match worst {
            Health::Maintenance => Some(InstanceCause::Maintenance),
            Health::Critical if instance.is_in_conflict() => Some(InstanceCause::Conflict),
            Health::Critical if node.is_gone => Some(InstanceCause::HostGone),
            Health::Critical if node.serf.health() == Health::Critical => Some(InstanceCause::HostFailed),
            Health::Critical if could_be_writer(node, instance) => Some(InstanceCause::NoCatalog),
            Health::Critical if instance.checks.values().any(Check::is_veto) => {
                Some(InstanceCause::NotWriter)
            }
            Health::Critical => Some(cause_of_failing_check()),
            Health::Passing | Health::Warning if barred_by.is_some() => barred_by,
            Health::Warning if held_for.is_some() => held_for,
            Health::Warning if own_checks_pass() => Some(InstanceCause::NodeWarning),
            Health::Warning => Some(InstanceCause::Warning),
            Health::Passing if doubt.is_some() => doubt.map(HostDoubt::cause),
            Health::Passing => substitute.map(|_| InstanceCause::Unchecked),
        };
        Self { cause, barred_by, doubt, health, is_held: held_for.is_some() }
    }

    /// Whether lookups may return the instance.
    pub fn usability(&self) -> Usability {
        self.cause.map_or(Usability::Usable, InstanceCause::usability)
    }

    /// Whether lookups can return the instance without falling back on last resorts.
    pub fn is_usable(&self) -> bool {
        self.usability() == Usability::Usable
    }

    /// The worst of the checks that [`Node::checks_for`] and the instance have.
    pub fn health(&self, uses_last_resorts: bool) -> Health {
        if self.is_held && !uses_last_resorts { self.health.max(Health::Critical) } else { self.health }
    }
}

fn barring_cause(node: &Node, instance: &Instance, caller: CallerPlace) -> Option<InstanceCause> {
    let address = instance.record.address();
    // A caller would reach its own host. Agents that gossip over loopback share one host.
    if caller == CallerPlace::OtherHost
        && !address.is_empty()
        && is_loopback(address)
        && !node.record.addr.ip().is_loopback()
    {
        return Some(InstanceCause::Loopback);
    }
    None
}

impl View {
    /// The verdict on an instance of `node`, for callers on this agent's host.
    pub fn verdict(&self, node: &Node, instance: &Instance) -> InstanceVerdict {
        InstanceVerdict::decide(node, instance, self.caller_place(node), || {
            let (service, id) = (instance.record.name(), instance.record.id());
            if self.losses_of(service).is_some_and(|losses| losses.crashes.is_retired(&instance.node, id)) {
                InstanceCause::Retired
            } else if self.has_writer(service) {
                InstanceCause::NotWriter
            } else {
                InstanceCause::Critical
            }
        })
    }

    pub(super) fn caller_place(&self, node: &Node) -> CallerPlace {
        if node.key == self.own { CallerPlace::SameHost } else { CallerPlace::OtherHost }
    }

    /// Whether the service has the option `single_writer`, and an instance that is its writer.
    pub(super) fn has_writer(&self, service: &str) -> bool {
        self.service(service).is_some_and(|known| {
            known.single_writers > 0
                && (known.health.is_available() || known.verdicts.of(InstanceCause::Loopback) > 0)
        })
    }
}
