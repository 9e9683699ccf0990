use super::{
    ActiveCheck, CheckId, CheckStatus, Extensions, InstanceId, NodeName, OUTPUT_BYTES_MAX, check_field,
};
use std::sync::Arc;
use std::time::Duration;

/// A check as the catalog has it, known to every agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckRecord {
    /// Unique on its node.
    pub id: CheckId,
    /// Display name.
    pub name: String,
    /// The instance it belongs to; `None` for a check of the node.
    pub service_id: Option<InstanceId>,
    /// The current status.
    pub status: CheckStatus,
    /// Notes from the registration.
    pub notes: String,
    /// Output at the last change of status, or a later one if the check is not passing. Most changes of an output alone
    /// are not gossiped.
    pub output: String,
    /// Name of the kind (`ttl`, `http`, ...); empty if it has none.
    pub kind: String,
    /// Interval as registered, for display; may be empty.
    pub interval: String,
    /// Timeout as registered, for display; may be empty.
    pub timeout: String,
    /// Fields of newer versions.
    pub extensions: Extensions,
}

impl CheckRecord {
    /// Creates a check with an id, its instance and a status. All other fields are empty.
    pub const fn new(id: CheckId, service_id: Option<InstanceId>, status: CheckStatus) -> Self {
        Self {
            id,
            name: String::new(),
            service_id,
            status,
            notes: String::new(),
            output: String::new(),
            kind: String::new(),
            interval: String::new(),
            timeout: String::new(),
            extensions: Extensions::new(),
        }
    }

    /// Sets the time after which the check, if it stays critical, makes its agent remove the instance. Other agents need it to
    /// tell such a removal from a deregistration.
    pub fn set_removal_delay(&mut self, delay: Duration) {
        let seconds = u32::try_from(delay.as_secs()).unwrap_or(u32::MAX);
        self.extensions.insert(check_field::REMOVAL_DELAY, seconds.to_le_bytes().to_vec());
    }
}

/// The target whose health an alias check copies.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Alias {
    /// The node; `None` for the node that has the check.
    pub node: Option<NodeName>,
    /// An instance on that node; `None` for the checks of the node itself.
    pub service: Option<InstanceId>,
}

/// How a check gets its results.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckKind {
    /// Heartbeats report the status. The check becomes critical if none arrives within `ttl`.
    Ttl {
        /// Maximum time between two heartbeats; greater than zero.
        ttl: Duration,
    },
    /// Exists while the node or an instance is in maintenance. Its status is always critical.
    Maintenance,
    /// The agent runs the check itself.
    ActiveCheck(Arc<ActiveCheck>),
    /// Copies the worst status of other checks.
    Alias(Arc<Alias>),
}

impl CheckKind {
    /// Whether both measure the same thing, whatever their timing and credentials.
    pub(crate) fn has_target_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::ActiveCheck(one), Self::ActiveCheck(other))
                if one.target.subject() != other.target.subject() =>
            {
                false
            }
            _ => self.as_str() == other.as_str(),
        }
    }

    /// The name of the kind, as in [`CheckRecord::kind`].
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Ttl { .. } => "ttl",
            Self::Maintenance => "maintenance",
            Self::ActiveCheck(probe) => probe.target.as_str(),
            Self::Alias(_) => "alias",
        }
    }
}

/// A check as registered with the agent of its own host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckDefinition {
    /// Unique on the node.
    pub id: CheckId,
    /// Display name.
    pub name: String,
    /// Notes from the registration.
    pub notes: String,
    /// The instance it belongs to; `None` for a check of the node.
    pub service_id: Option<InstanceId>,
    /// How the check gets its status.
    pub kind: CheckKind,
    /// Status at the first registration; `None` for critical.
    pub initial_status: Option<CheckStatus>,
    /// Interval as registered, for display; may be empty.
    pub interval: String,
    /// Timeout as registered, for display; may be empty.
    pub timeout: String,
    /// Deregister the instance after the check has been critical for this long.
    pub deregister_critical_after: Option<Duration>,
    /// Maximum number of output bytes to keep from a heartbeat. An [`ActiveCheck`] has its own limit.
    pub output_bytes_max: usize,
}

impl CheckDefinition {
    /// Creates a check whose name is its id, with defaults for everything else.
    pub fn new(id: CheckId, service_id: Option<InstanceId>, kind: CheckKind) -> Self {
        Self {
            name: id.to_string(),
            id,
            notes: String::new(),
            service_id,
            kind,
            initial_status: None,
            interval: String::new(),
            timeout: String::new(),
            deregister_critical_after: None,
            output_bytes_max: OUTPUT_BYTES_MAX,
        }
    }
}
