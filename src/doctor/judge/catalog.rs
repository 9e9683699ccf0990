//! Whether the agent has its cluster's catalog.

use super::super::finding::{DoctorFinding, DoctorReport, Severity};
use super::{Facts, listed};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    if !facts.is_unreached {
        return;
    }
    let seen = if !facts.missing_members.is_empty() {
        format!(
            "since its start, the agent waits for the members at {}",
            listed(facts.missing_members.iter().cloned())
        )
    } else if facts.is_alone() {
        "since its start, the agent has reached no member".to_owned()
    } else {
        "the agent has met only members that are starting too, and they or it still wait for other hosts"
            .to_owned()
    };
    report.add(
        DoctorFinding::new("catalog_incomplete", Severity::Critical, &facts.examination.node)
            .seen(seen)
            .means("lookups fail unless the agent knows an instance of the service, and rendered files stay as they are")
            .remedy(
                "act on the other findings first, and start the agents that are down. Only if those hosts are gone for good, \
                 run `shoal join --stop-waiting`, and remove their addresses from `join`",
            ),
    );
}
