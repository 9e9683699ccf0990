//! The writer step: a service with the option `single_writer` has a usable instance only while exactly one passes.
//!
//! The step comes before all others, because neither a tag nor a filter may choose between two writers. It excludes an instance by
//! giving it a critical check, a *veto*, which each agent derives like `serfHealth` and never gossips. Many readers select healthy
//! instances by their checks themselves: client libraries, and proxies that use Consul's API.
//! A check is the only thing that all of them respect.
//!
//! Nothing is elected or fenced. An old primary that passes alone is the writer, and so is one on each side of a partition.

use crate::model::{
    CatalogState, CheckId, CheckRecord, CheckStatus, Health, InstanceId, PackedCheck, ServiceHealth,
};
use crate::view::table::{Check, Instance, Node};
use crate::view::{LookupRequest, View};

/// ID prefixes of veto checks. The ID of the instance follows.
const CONFLICT_PREFIX: &str = "_writer_conflict:";
const NOT_WRITER_PREFIX: &str = "_not_writer:";
/// Precedes the ID of a veto that a linked cluster has derived, so that this agent does not withdraw it.
pub(crate) const EXPORTED_PREFIX: &str = "shoal:";

/// Why an instance that would otherwise be usable is not the writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::view) enum WriterVeto {
    Conflict,
    Warning,
    /// Only a port check or the lack of anything better keeps it usable.
    AgentFailed,
    /// A rebooted primary knows only itself, and would find that it passes alone.
    NoCatalog,
}

impl WriterVeto {
    pub(in crate::view) fn as_check(self, instance: &Instance) -> PackedCheck {
        let (prefix, output) = match self {
            Self::Conflict => (CONFLICT_PREFIX, "another instance passes too, so neither is the writer"),
            Self::Warning => {
                (NOT_WRITER_PREFIX, "one of its checks has a warning, so it cannot be the writer")
            }
            Self::AgentFailed => (NOT_WRITER_PREFIX, "its agent has failed, so it cannot be the writer"),
            Self::NoCatalog => {
                (NOT_WRITER_PREFIX, "this agent cannot tell the writer without its cluster's catalog")
            }
        };
        let id = instance.record.id();
        let record = CheckRecord::new(
            CheckId::new(format!("{prefix}{id}")).expect("the ID of a check can be twice as long"),
            Some(InstanceId::new(id).expect("it was packed from a record")),
            CheckStatus::Critical,
        );
        PackedCheck::new(&CheckRecord {
            name: "Single writer".to_owned(),
            output: output.to_owned(),
            ..record
        })
    }
}

impl Check {
    /// Whether this agent has derived the check to exclude an instance that is not the writer.
    pub fn is_veto(&self) -> bool {
        [CONFLICT_PREFIX, NOT_WRITER_PREFIX]
            .iter()
            .any(|prefix| self.record.id_bytes().starts_with(prefix.as_bytes()))
    }
}

impl Instance {
    /// Whether it is one of several writers, as this agent or a linked cluster has found.
    pub(in crate::view) fn is_in_conflict(&self) -> bool {
        let mut ids = self.checks.values().map(|check| check.record.id());
        ids.any(|id| id.trim_start_matches(EXPORTED_PREFIX).starts_with(CONFLICT_PREFIX))
    }
}

/// The best health that any lookup would find without vetoes.
fn health_without_veto(node: &Node, instance: &Instance) -> Health {
    let checks = node.checks_for(instance, true).chain(instance.checks.values());
    Health::worst(checks.filter(|check| !check.is_veto()).map(Check::health))
}

/// The instance's own checks tell its role. A warning about its node, such as for a disk that fills up, does not: it must neither
/// stop writes nor hide a second primary. The node's checks decide only for an instance that has none.
pub(in crate::view) fn could_be_writer(node: &Node, instance: &Instance) -> bool {
    let mut own = instance.checks.values().filter(|check| !check.is_veto()).peekable();
    node.substitute(instance).is_none()
        && match health_without_veto(node, instance) {
            Health::Passing => true,
            Health::Warning => own.peek().is_some() && own.all(|check| check.health() == Health::Passing),
            Health::Critical | Health::Maintenance => false,
        }
}

impl View {
    /// Whether any instance of the service has the option `single_writer`.
    pub fn has_single_writer(&self, service: &str) -> bool {
        self.service(service).is_some_and(|service| service.single_writers > 0)
    }

    /// Whether the service has a single writer, but this agent does not know the state of all candidates. A saved catalog names
    /// the candidates, so other hosts do not matter then.
    pub(in crate::view) fn awaits_writer(&self, service: &str) -> bool {
        if self.catalog_state().is_confirmed() || !self.has_single_writer(service) {
            return false;
        }
        match (self.catalog_state(), &self.progress.stale_hosts) {
            (CatalogState::Restored, Some(stale)) => {
                self.instances_of(service).any(|(node, _)| stale.contains(&node.key))
            }
            _ => true,
        }
    }

    /// The lower-case names of the services whose single writer this agent cannot confirm.
    pub fn unconfirmed_writers(&self) -> Vec<&str> {
        if self.catalog_state().is_confirmed() {
            return Vec::new();
        }
        self.services.keys().map(|name| &**name).filter(|name| self.awaits_writer(name)).collect()
    }

    /// The node and ID of the instance that lacks only the confirmation to be the service's single writer.
    pub fn presumed_writer(&self, service: &str) -> Option<(&str, &str)> {
        let mut instances = self.instances_of(service).zip(self.vetoes(service));
        let ((node, instance), _) = instances.find(|(_, veto)| *veto == Some(WriterVeto::NoCatalog))?;
        Some((node.record.name.as_str(), instance.record.id()))
    }

    /// Whether the request gets nothing because a writer exists, or may exist, that must not be returned. No other cluster may
    /// take its place then.
    pub fn withholds_writer(&self, request: &LookupRequest) -> bool {
        let (_, service) = self.reading_of(request);
        self.awaits_writer(service)
            || self.health(service).is_some_and(|(health, _)| health == ServiceHealth::Conflict)
    }

    /// The veto that each instance of the service needs, in the order of [`Self::instances_of`].
    pub(in crate::view) fn vetoes(&self, service: &str) -> Vec<Option<WriterVeto>> {
        let candidates = self.instances_of(service).filter(|(node, it)| could_be_writer(node, it)).count();
        let (applies, awaits) = (self.has_single_writer(service), self.awaits_writer(service));
        let veto = |node: &Node, instance: &Instance| {
            if !applies || !health_without_veto(node, instance).is_usable() {
                None
            } else if node.substitute(instance).is_some() {
                Some(WriterVeto::AgentFailed)
            } else if !could_be_writer(node, instance) {
                Some(WriterVeto::Warning)
            } else if candidates > 1 {
                Some(WriterVeto::Conflict)
            } else {
                awaits.then_some(WriterVeto::NoCatalog)
            }
        };
        self.instances_of(service).map(|(node, instance)| veto(node, instance)).collect()
    }
}
