//! Whether the agent has its cluster's catalog.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, listed};
use shoal_protocol::model::CatalogState;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let (severity, means) = match facts.catalog_state {
        CatalogState::Unreached => (
            Severity::Critical,
            "lookups fail unless the agent knows an instance of the service, and rendered files stay as they are",
        ),
        CatalogState::Restored => (
            Severity::Warning,
            "lookups use the catalog from before the restart, which misses changes on those hosts and expires after `verify_max`; \
             a single writer is absent until every host of its service has responded",
        ),
        CatalogState::Partial => (
            Severity::Critical,
            "lists and rendered files have only what this agent knows, and lookups of other names fail",
        ),
        CatalogState::CutOff => (
            Severity::Critical,
            "lists and lookups of unknown services fail; rendered files keep the last instances of those services, or stay \
             unchanged if the instances were not saved",
        ),
        _ => return,
    };
    let seen = if !facts.missing_members.is_empty() {
        format!(
            "since its start, the agent waits for the members at {}",
            listed(facts.missing_members.iter().cloned())
        )
    } else if facts.is_alone() {
        "since its start, the agent has reached no member".to_owned()
    } else {
        "the agent has reached only members that are starting too, and at least one agent is still waiting \
         for other hosts"
            .to_owned()
    };
    report.add(
        DoctorFinding::new(FindingName::CatalogIncomplete, severity, &facts.examination.node)
            .seen(seen)
            .means(means)
            .remedy(
                "act on the other findings first, and start the agents that are down. Only if those hosts are gone for good, \
                 run `shoal join --stop-waiting`, and remove their addresses from `join`",
            ),
    );
}
