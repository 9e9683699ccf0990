//! The health of a whole service. The view computes it, and every interface only shows it.

use serde::{Deserialize, Serialize};
use std::fmt;

/// What the callers of a service get. Less is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceHealth {
    /// They get primaries, and no instance has a problem.
    Healthy,
    /// They get primaries, but some instance has a problem or has crashed.
    Degraded,
    /// All usable instances have a priority above 0.
    Standby,
    /// They get only instances that nobody can check.
    LastResort,
    /// They get nothing, because several instances of a service with a single writer pass.
    Conflict,
    /// They get nothing, because no instance is usable.
    Unavailable,
    /// The last instance is gone, although nobody deregistered it.
    Vanished,
}

impl ServiceHealth {
    /// All states, the best first.
    pub const ALL: [Self; 7] = [
        Self::Healthy,
        Self::Degraded,
        Self::Standby,
        Self::LastResort,
        Self::Conflict,
        Self::Unavailable,
        Self::Vanished,
    ];

    const fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Healthy => ("healthy", "healthy"),
            Self::Degraded => ("degraded", "degraded"),
            Self::Standby => ("standby", "on a standby"),
            Self::LastResort => ("last_resort", "on a last resort"),
            Self::Conflict => ("conflict", "in conflict"),
            Self::Unavailable => ("unavailable", "unavailable"),
            Self::Vanished => ("vanished", "vanished"),
        }
    }

    /// The name in JSON, metrics and history files. People get the [`Display`](fmt::Display) form.
    pub const fn as_str(self) -> &'static str {
        self.names().0
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|health| health.as_str() == name)
    }

    /// Whether lookups return an instance.
    pub const fn is_available(self) -> bool {
        matches!(self, Self::Healthy | Self::Degraded | Self::Standby | Self::LastResort)
    }
}

impl fmt::Display for ServiceHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.names().1)
    }
}

/// The health of one service, as `/v1/shoal/services` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The name of the service.
    pub service: String,
    /// The service's health.
    pub health: ServiceHealth,
    /// When this agent first saw that health, in milliseconds since 1970.
    pub since_unix_ms: u64,
    /// An explanation for people.
    pub reason: String,
    /// The number of instances, except those on hosts that are gone.
    pub instances: u32,
    /// How many instances lookups can choose from.
    pub usable: u32,
    /// How many instances a lookup without tags or filters returns on this host.
    pub returned: u32,
    /// Whether the service has the option `single_writer`.
    pub single_writer: bool,
    /// Whether all instances are in maintenance, so that the outage is [planned](alerts.md#shoalserviceinmaintenance).
    pub drained: bool,
    /// True if the service is unavailable or on a standby only because its primaries are on the loopback of other hosts.
    /// Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_other_hosts: bool,
    /// For a single writer, the instance that this agent returned last. Absent if the agent has seen none since it
    /// started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_writer: Option<WriterReport>,
    /// The [crashes](reference/service-health.md#crashes) that are not replaced, oldest first. Absent if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub crashes: Vec<CrashReport>,
}

/// How the process of an instance has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashCause {
    /// Its holder has not said.
    Unknown,
    /// It exited with this status.
    Status(u8),
    /// This signal killed it.
    Signal(u8),
    /// A TTL has expired, as when the holder was killed too.
    NoHeartbeat,
}

impl fmt::Display for CrashCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("failed"),
            Self::Status(status) => write!(f, "exited with status {status}"),
            Self::Signal(signal) => write!(f, "was killed by signal {signal}"),
            Self::NoHeartbeat => f.write_str("stopped sending heartbeats"),
        }
    }
}

/// A crashed instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashReport {
    /// The name of the instance's node.
    pub node: String,
    /// The instance's ID.
    pub id: String,
    /// How the process failed, in words.
    ///
    /// See [`CrashCause`].
    pub cause: String,
    /// When this agent noticed, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

/// The instance of a single writer, and where it listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterReport {
    /// The instance's ID.
    pub id: String,
    /// The name of the instance's node.
    pub node: String,
    /// The address that callers got.
    pub address: String,
    /// The instance's port.
    pub port: u16,
}

impl HealthReport {
    /// Whether the service has a writer, so that its other instances are expected to fail their check.
    pub const fn has_writer(&self) -> bool {
        self.single_writer && self.health.is_available()
    }
}
