//! Instances that may not use their protected name.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, listed};
use std::collections::BTreeMap;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for row in facts.rejected.iter().filter(|row| row.problem.is_some()) {
        groups.entry((row.hidden, &row.why)).or_default().push(row.subject());
    }
    for ((is_hidden, why), subjects) in groups {
        let (severity, means) = if is_hidden {
            (Severity::Warning, "the service is protected, so lookups on this host do not return it")
        } else {
            (Severity::Note, "lookups on this host will not return it once the rule is enforced")
        };
        report.add(DoctorFinding::new(FindingName::InstanceHidden, severity, listed(subjects)).seen(why).means(means).remedy(
            "compare `shoal protect status` here and there; if that host should not provide the service, find out who \
             registered it",
        ));
    }
}
