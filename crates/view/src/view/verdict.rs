//! The verdict on an instance: whether it is usable, a last resort or excluded, and why.
//!
//! [`InstanceVerdict::new`] is the only place that decides this. [Lookups](super::lookup) add what depends on the request, the
//! [health](super::health) of a service counts verdicts, and everything else asks for them. The counts are incremental, so a
//! verdict may depend only on the instance, its node, and whether the caller is on that node.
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
    /// Decides about an instance of `node`.
    pub fn new(node: &Node, instance: &Instance, caller: CallerPlace) -> Self {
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
            Health::Critical => Some(InstanceCause::Critical),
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
        let caller = if node.key == self.own { CallerPlace::SameHost } else { CallerPlace::OtherHost };
        InstanceVerdict::new(node, instance, caller)
    }
}
