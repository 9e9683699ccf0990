//! The combined health of instances and nodes.

use super::CheckStatus;
use std::fmt;

/// Id of the check that represents maintenance of a whole node.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the ids of checks that represent maintenance of one instance.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";

/// The combined result of several checks of an instance or a node, ordered from best to worst.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// All checks are passing, or there are none.
    Passing,
    /// At least one check is warning. The instance may still be used.
    Warning,
    /// At least one check is critical, or the node failed. The instance must not be used.
    #[default]
    Critical,
    /// The node or the instance is in maintenance. The instance must not be used.
    Maintenance,
}

impl Health {
    /// The health in lower case, as the API writes it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Maintenance => "maintenance",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(word: &str) -> Option<Self> {
        let all = [Self::Passing, Self::Warning, Self::Critical, Self::Maintenance];
        all.into_iter().find(|health| health.as_str() == word)
    }

    /// The health that results from one check, given its id and status.
    pub fn of_check(id: &str, status: CheckStatus) -> Self {
        if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE_PREFIX) {
            return Self::Maintenance;
        }
        match status {
            CheckStatus::Passing => Self::Passing,
            CheckStatus::Warning => Self::Warning,
            CheckStatus::Critical => Self::Critical,
        }
    }

    /// The worst of several values; passing if there are none.
    pub fn worst(parts: impl IntoIterator<Item = Self>) -> Self {
        parts.into_iter().max().unwrap_or(Self::Passing)
    }

    /// Whether the instance may be used: it is passing or warning.
    pub const fn is_usable(self) -> bool {
        matches!(self, Self::Passing | Self::Warning)
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maintenance_outweighs_critical_outweighs_warning() {
        let maintenance = Health::of_check("_service_maintenance:x", CheckStatus::Critical);
        assert_eq!(maintenance, Health::Maintenance);
        assert_eq!(Health::of_check(NODE_MAINTENANCE, CheckStatus::Critical), Health::Maintenance);
        let critical = Health::of_check("c", CheckStatus::Critical);
        assert_eq!(Health::worst([Health::Passing, critical, Health::Warning]), Health::Critical);
        assert_eq!(Health::worst([critical, maintenance]), Health::Maintenance);
        assert_eq!(Health::worst([]), Health::Passing);
    }
}
