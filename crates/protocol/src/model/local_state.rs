//! The registrations of this host: their state, and the commands that change them.

use super::{
    CheckDefinition, CheckId, CheckKind, CheckStatus, EntryKey, FactTable, InstanceId, Instant, LocalChecks,
    ServiceDefinition, ServiceName, ServiceRecord,
};
use crate::model::phrases::NODE_FULL;
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// A check of this host with its current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalCheck {
    /// The check as registered.
    pub definition: Arc<CheckDefinition>,
    /// The current status.
    pub status: CheckStatus,
    /// Output of the last result. Its length is at most twice [`OUTPUT_BYTES_MAX`](super::OUTPUT_BYTES_MAX)
    /// bytes plus a note about truncation.
    pub output: Arc<str>,
    /// When a TTL check expires; `None` for other kinds and for expired checks.
    pub deadline: Option<Instant>,
    /// Since when all results have been critical. `None` while the last result is not critical, and before
    /// the first result after registration.
    pub critical_since: Option<Instant>,
}

impl LocalCheck {
    /// When to deregister the check's instance if the check stays critical until then.
    pub fn reap_at(&self) -> Option<Instant> {
        let after = self.definition.deregister_critical_after?;
        self.definition.service_id.as_ref()?;
        let since = self.critical_since.filter(|_| self.status == CheckStatus::Critical)?;
        Some(since + after)
    }

    /// Whether the check is critical only because it has had no result since its registration.
    pub fn awaits_result(&self) -> bool {
        self.status == CheckStatus::Critical && self.critical_since.is_none()
    }

    /// Whether the check affects health. A check of the node does not count before its first result:
    /// otherwise every instance of the host would be critical until then.
    pub fn counts(&self) -> bool {
        self.definition.service_id.is_some() || !self.awaits_result()
    }

    /// The state of the check when a new run of the agent starts with it at `now`. The time during which the
    /// agent was down does not count as critical, since no result could be reported. Counting starts again
    /// with the next result, or at `now` if a result may never arrive.
    #[must_use]
    pub fn restarted(self, now: Instant) -> Self {
        let awaits_result = match self.definition.kind {
            CheckKind::ActiveCheck(_) | CheckKind::Alias(_) => self.definition.service_id.is_some(),
            CheckKind::Ttl { .. } | CheckKind::Maintenance => false,
        };
        let critical_since = self.critical_since.filter(|_| !awaits_result).map(|_| now);
        Self { critical_since, ..self }
    }

    /// The next time at which the check changes without a new result.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadline.into_iter().chain(self.reap_at()).min()
    }
}

/// The registrations of this host. Cheap to clone because the maps share structure. The agent applies a
/// change to a copy first, makes it durable, and then replaces the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalState {
    /// Service instances by id.
    pub services: OrdMap<InstanceId, Arc<ServiceRecord>>,
    /// Checks of services and of the node, by id.
    pub checks: LocalChecks,
    /// Entries that come from definition files. The next reload of the files may change or remove them, but
    /// not the registrations of API callers.
    pub from_files: OrdSet<EntryKey>,
    fact_table: FactTable,
}

impl LocalState {
    /// The definitions, holders and orders from which held instances are derived.
    pub const fn fact_table(&self) -> &FactTable {
        &self.fact_table
    }

    pub(crate) const fn fact_table_mut(&mut self) -> &mut FactTable {
        &mut self.fact_table
    }

    /// The service to which an id belongs, also while it has no instance.
    pub fn service_of(&self, id: &str) -> Option<&ServiceName> {
        let held = || self.fact_table().get(id).map(|facts| &*facts.last);
        let in_files =
            || self.fact_table().file_services().iter().map(|it| &it.service).find(|it| it.id.as_str() == id);
        self.services
            .get(id)
            .map(|record| &**record)
            .or_else(held)
            .or_else(in_files)
            .map(|record| &record.name)
    }

    /// Whether a check belongs to the node or to an instance, and not to a holder in reserve.
    pub fn is_listed(&self, check: &LocalCheck) -> bool {
        check.definition.service_id.as_ref().is_none_or(|id| self.services.contains_key(id))
    }

    /// The checks for which [`Self::is_listed`] holds.
    pub fn listed_checks(&self) -> impl Iterator<Item = &LocalCheck> {
        self.checks.values().map(|check| &**check).filter(|check| self.is_listed(check))
    }

    /// Whether `self` is a clone of `other`, without comparing the contents.
    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.services.ptr_eq(&other.services)
            && self.checks.is_clone_of(&other.checks)
            && self.from_files.ptr_eq(&other.from_files)
            && self.fact_table.is_clone_of(&other.fact_table)
    }
}

/// The content of all definition files together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileDefinitions {
    /// Instances with their checks. Ids are unique.
    pub services: Vec<ServiceDefinition>,
    /// Checks of the node, and of instances that are defined elsewhere.
    pub checks: Vec<CheckDefinition>,
}

/// A change of the registrations, requested on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalCommand {
    /// Adds an instance or replaces the one with the same id.
    RegisterService {
        /// The instance and its checks.
        definition: Box<ServiceDefinition>,
        /// Remove checks of the instance that the definition does not contain.
        replace_existing_checks: bool,
    },
    /// Replaces all registrations from definition files with these. Unchanged entries are left alone.
    TakeFiles(Arc<FileDefinitions>),
    /// Removes an instance and its checks.
    DeregisterService(InstanceId),
    /// Adds a check or replaces the one with the same id. A replaced check keeps its status and output.
    RegisterCheck(Box<CheckDefinition>),
    /// Removes a check.
    DeregisterCheck(CheckId),
    /// A heartbeat: the result of a TTL check.
    UpdateCheck {
        /// The check.
        id: CheckId,
        /// Its new status.
        status: CheckStatus,
        /// Its new output, truncated as [`truncate_output`](super::truncate_output) does.
        output: String,
    },
    /// Turns the maintenance mode of an instance on or off. The instance stays registered.
    ServiceMaintenance {
        /// The instance.
        id: InstanceId,
        /// `true` for on.
        enable: bool,
        /// Reason, for display; a default text if empty.
        reason: String,
    },
    /// Turns the maintenance mode of the node on or off, with everything on it.
    NodeMaintenance {
        /// `true` for on.
        enable: bool,
        /// Reason, for display; a default text if empty.
        reason: String,
    },
}

/// Why a [`LocalCommand`] was rejected. The state is unchanged then.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// No instance has this id.
    #[error("unknown service id {0:?}")]
    UnknownService(String),
    /// No check has this id.
    #[error("unknown check id {0:?}")]
    UnknownCheck(String),
    /// The id belongs to a check of another instance or of the node.
    #[error("check id {:?} belongs to {} already: expected another CheckID", .check.as_str(), owner_words(.owner.as_ref()))]
    CheckTaken {
        /// The id.
        check: CheckId,
        /// The instance that owns the check; `None` for the node.
        owner: Option<InstanceId>,
    },
    /// Heartbeats are for TTL checks only.
    #[error("check {0:?} is not a TTL check")]
    NotTtl(CheckId),
    /// The record exceeds the size limit for gossip.
    #[error("{what} takes {bytes} bytes: expected at most {max} (see max_record_bytes)")]
    RecordTooLarge {
        /// The record.
        what: String,
        /// The encoded size of the record, or the size of one text in it that is too large by itself.
        bytes: usize,
        /// The limit, derived from `max_record_bytes`.
        max: usize,
    },
    /// The node has reached its limit of services, checks and values.
    #[error("this node already has {have} services, checks and values: expected at most {max} ({NODE_FULL})")]
    TooManyEntries {
        /// The current number.
        have: usize,
        /// The limit.
        max: usize,
    },
    /// The agent is leaving or has left.
    #[error("the agent is leaving the cluster")]
    Leaving,
}

fn owner_words(owner: Option<&InstanceId>) -> String {
    owner.map_or_else(|| "this node".to_owned(), |id| format!("service {:?}", id.as_str()))
}
