//! What holders ask of their agent, and what it tells them.

use super::{
    CheckStatus, DismissalCause, HolderPhase, InstanceId, LocalError, ServiceDefinition, ServiceName,
    service_field,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A change of this host's registrations that a holder requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HolderCommand {
    /// The first request of a holder, and each heartbeat.
    Claim(Box<HolderClaim>),
    /// The holder with this number has exited.
    Release(u64),
    /// The same for a process that has failed, so that its service does not count as deregistered.
    Crash(u64, super::CrashCause),
}

/// Everything about a holder. Each heartbeat repeats it, so an agent that has lost its state needs nothing else.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HolderClaim {
    /// A random number above 0 that identifies the holder.
    pub number: u64,
    /// The instance. Its TTL check `service:ID`, if it has one, gives the holder's TTL.
    pub service: ServiceDefinition,
    /// Lets the agent choose the id.
    pub chooses_id: bool,
    /// Its id is only the default. The agent chooses one unless the name has a definition or is a single writer, because a new
    /// process is then meant to replace the old one.
    pub has_default_id: bool,
    /// Serves the instance as it is registered. `service` is used only if there is none.
    pub attaches: bool,
    /// How far the holder has come.
    pub phase: HolderPhase,
    /// Its health.
    pub status: CheckStatus,
    /// A note for people.
    pub note: String,
    /// Whether the socket that listens at its port is its own.
    pub owns_port: bool,
    /// See [`HolderTraits::has_foreign_port`](super::HolderTraits::has_foreign_port).
    pub has_foreign_port: bool,
    /// See [`HolderTraits::serves_udp`](super::HolderTraits::serves_udp).
    pub serves_udp: bool,
    /// See [`HolderTraits::pid`](super::HolderTraits::pid).
    pub pid: u32,
    /// It has just found its port closed, so earlier holders of that port are gone.
    pub found_port_closed: bool,
    /// From the agent's last response.
    pub receipt: Option<HolderReceipt>,
    /// The wall clock in microseconds. It orders holders even if the agent loses its state between their starts.
    pub unix_us: u64,
}

impl HolderClaim {
    /// Makes its weights override the definition's even if they are the default, which clients send unasked.
    pub fn insist_on_weights(&mut self) {
        self.service.service.extensions.insert(service_field::OWN_WEIGHTS, Vec::new());
    }
}

/// What the agent has decided about a holder. Send the receipt back unchanged with each claim. If the agent loses its
/// state, receipts tell it which holders are newer and which were dismissed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct HolderReceipt {
    /// The instance's ID.
    #[serde(rename = "ID")]
    pub id: InstanceId,
    /// The service's name.
    pub name: ServiceName,
    /// Greater for newer holders.
    ///
    /// See [`Holder::order`](super::Holder::order).
    pub order: u64,
    /// Whether the holder is attached to an existing instance.
    ///
    /// See [`HolderTraits::is_attached`](super::HolderTraits::is_attached).
    pub attached: bool,
    /// Why the holder was dismissed, if it was.
    pub dismissed: Option<DismissalCause>,
}

/// What a holder means to its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HolderRole {
    /// The instance has this holder's port and health.
    Current,
    /// The instance shows another holder, which is newer or further along.
    Reserve,
    /// The definition that it serves is gone. The instance returns with the definition.
    Undefined,
    /// It no longer counts, and never will again.
    Dismissed,
}

impl HolderRole {
    /// As the API writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Reserve => "reserve",
            Self::Undefined => "undefined",
            Self::Dismissed => "dismissed",
        }
    }
}

/// The agent's response to a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimResponse {
    /// For the next claim.
    pub receipt: HolderReceipt,
    /// What the holder means to its instance.
    pub role: HolderRole,
    /// The longest time until its next heartbeat.
    pub ttl: Duration,
    /// The address at which it has to serve; empty for that of the node.
    pub address: String,
    /// The port at which it has to serve; 0 for none.
    pub port: u16,
    /// Whether another holder's server listens at that port, so that a connection says nothing about this one.
    pub is_port_taken: bool,
    /// The reason of the operator's maintenance.
    pub maintenance: Option<String>,
}

/// Why a [`HolderCommand`] was rejected. The state is unchanged then.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HolderError {
    /// For a reason that applies to every registration.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The id belongs to another service.
    #[error("{id} is an instance of {owner}, not of {claimed}: expected another id")]
    OtherService {
        /// The instance.
        id: InstanceId,
        /// Its service.
        owner: ServiceName,
        /// The holder's service.
        claimed: ServiceName,
    },
    /// A holder without an id or a port cannot tell the instances of its service apart.
    #[error("this host has several instances of {0}: select one with --id, or pass --port to add another")]
    Ambiguous(ServiceName),
    /// Neither the definition nor the holder has a TTL.
    #[error("{0} is registered without a TTL check: pass --ttl DURATION to add one")]
    NoTtl(InstanceId),
    /// The ids that the agent would choose are taken.
    #[error("{0} is another instance on this host: pass --id ID to add one")]
    NoFreeId(ServiceName),
    /// The instance has reached its limit of holders.
    #[error("{id} already has {max} holders: expected at most that many")]
    TooManyHolders {
        /// The instance.
        id: InstanceId,
        /// The limit.
        max: usize,
    },
    /// The holder has exited.
    #[error("holder {0} was released: expected a new number")]
    Released(u64),
}
