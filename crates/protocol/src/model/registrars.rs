//! What an agent and the daemons `shoal pods` and `shoal containers` agree on.
//!
//! Such a *registrar* keeps the state of each pod or container in a TTL check that never expires, because a registrar that
//! is down must not take them out of use. The agent recognises these *state checks* by their ids and their TTL.

use super::{CheckDefinition, CheckId, CheckKind, LocalCheck, LocalState};
use std::time::Duration;

/// The TTL of a state check: ten years.
pub const STATE_TTL: Duration = Duration::from_secs(87_600 * 3_600);

/// The output of a state check that the agent has made critical because of [`RegistrarTrouble::Replaced`].
pub const REPLACED_OUTPUT: &str = "no longer followed: `shoal pods` runs with another --node-name now";

/// A kind of registrar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RegistrarKind {
    /// `shoal pods`.
    Pods,
    /// `shoal containers`.
    Containers,
}

impl RegistrarKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Pods, Self::Containers];

    /// The name of its command.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pods => "pods",
            Self::Containers => "containers",
        }
    }

    /// The program that it follows.
    pub const fn source(self) -> &'static str {
        match self {
            Self::Pods => "the API server",
            Self::Containers => "the container engine",
        }
    }

    /// The metadata key that holds the *origin* of its instances: the name of their Kubernetes node or container engine.
    pub const fn origin_key(self) -> &'static str {
        match self {
            Self::Pods => "kubernetes-node",
            Self::Containers => "engine",
        }
    }

    /// Its state checks on a host, each with the origin of its instance. The origin is empty if the instance has none.
    pub fn states(self, local: &LocalState) -> impl Iterator<Item = (&str, &LocalCheck)> {
        let from = CheckId::new(self.check_prefix()).expect("is valid");
        let named = local
            .checks
            .range(from..)
            .take_while(move |(id, _)| Self::of_check_id(id.as_str()) == Some(self));
        named.filter(|(_, check)| Self::of_check(&check.definition).is_some()).map(move |(_, check)| {
            let instance = check.definition.service_id.as_ref().and_then(|id| local.services.get(id));
            (instance.and_then(|it| it.meta.get(self.origin_key())).map_or("", String::as_str), &**check)
        })
    }

    /// Whether a state check with this output waits until the registrar has read its source again.
    pub fn is_withdrawal(self, output: &str) -> bool {
        output == self.unconfirmed() || output == REPLACED_OUTPUT
    }

    /// The beginning of the ids of its state checks.
    pub const fn check_prefix(self) -> &'static str {
        match self {
            Self::Pods => "pod:",
            Self::Containers => "container:",
        }
    }

    /// The output of a state check that the agent has made critical. It asks the registrar to read its source again.
    pub const fn unconfirmed(self) -> &'static str {
        match self {
            Self::Pods => "not confirmed by the API server since this node was down; `shoal pods` does that",
            Self::Containers => {
                "not confirmed by the engine since this node was down; `shoal containers` does that"
            }
        }
    }

    /// The key of the value that a node has while this registrar is in trouble. The value is a [`RegistrarTrouble`].
    pub const fn value_key(self) -> &'static str {
        match self {
            Self::Pods => "shoal/registrar/pods",
            Self::Containers => "shoal/registrar/containers",
        }
    }

    /// The registrar whose state check may have this id.
    pub fn of_check_id(id: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| id.starts_with(kind.check_prefix()))
    }

    /// The registrar whose state check this is.
    pub fn of_check(check: &CheckDefinition) -> Option<Self> {
        let is_lasting = matches!(check.kind, CheckKind::Ttl { ttl, .. } if ttl == STATE_TTL);
        Self::of_check_id(check.id.as_str()).filter(|_| is_lasting)
    }
}

/// Why the states of a registrar may be outdated. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RegistrarTrouble {
    /// `shoal pods` has been restarted with another node name, so nothing follows the pods of the earlier one.
    Replaced,
    /// It does not report to its agent.
    Silent,
    /// It cannot read from its source.
    CutOff,
}

impl RegistrarTrouble {
    /// The word in the node's value, and in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replaced => "replaced",
            Self::Silent => "silent",
            Self::CutOff => "cut_off",
        }
    }
}
