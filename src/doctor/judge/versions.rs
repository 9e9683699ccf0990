//! The versions of the agents in the cluster.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;
use std::collections::BTreeMap;

/// Maximum number of names that are listed for one version.
const NAMES_MAX: usize = 5;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in facts.members.iter().filter(|m| m.status.is_live() && !m.version.is_empty()) {
        // Others learn the version of a new agent some seconds after its start.
        let is_own = member.name == facts.examination.node;
        let version = if is_own { &facts.examination.version } else { &member.version };
        versions.entry(version).or_default().push(&member.name);
    }
    if versions.len() > 1 {
        let each = versions.iter().map(|(version, names)| {
            let more = if names.len() > NAMES_MAX { ", ..." } else { "" };
            let shown = names.iter().take(NAMES_MAX).copied().collect::<Vec<_>>().join(", ");
            format!("{version}: {} ({shown}{more})", names.len())
        });
        report.add(
            DoctorFinding::new(FindingName::VersionsMixed, Severity::Note, &facts.examination.cluster)
                .seen(each.collect::<Vec<_>>().join("; "))
                .means("this is normal during an upgrade; new features work when all members have the new version")
                .remedy("finish the upgrade"),
        );
    }
    let seen = versions
        .keys()
        .next()
        .map_or("unknown".to_owned(), |version| format!("all live members run {version}"));
    if versions.len() < 2 {
        report.pass_since(before, "versions", seen);
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;

    #[test]
    fn mixed_versions_are_a_note_with_their_nodes() {
        let mixed = found(judge, |facts| facts.members[1].version = "0.2.0".to_owned());
        assert_eq!((mixed[0].name.as_str(), mixed[0].severity), ("versions_mixed", Severity::Note));
        assert_eq!(mixed[0].seen, "0.1.0: 2 (n1, n3); 0.2.0: 1 (n2)");
    }
}
