//! The versions of the agents in the cluster.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, listed};
use std::collections::BTreeMap;

/// Maximum number of names that are listed for one version.
const NAMES_MAX: usize = 5;
/// The major and minor number of the oldest release that works in a cluster with this version.
const PREVIOUS_RELEASE: (u32, u32) = (0, 8);

/// The major and minor number of a version such as `0.6.0+build`.
fn release_of(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in facts.members.iter().filter(|m| m.status.is_live() && !m.version.is_empty()) {
        // Others learn the version of a new agent some seconds after its start.
        let is_own = member.name == facts.examination.node;
        let version = if is_own { &facts.examination.version } else { &member.version };
        versions.entry(version).or_default().push(&member.name);
    }
    let is_unsupported = |version| release_of(version).is_some_and(|release| release < PREVIOUS_RELEASE);
    for (version, names) in versions.iter().filter(|(version, _)| is_unsupported(version)) {
        let (major, minor) = PREVIOUS_RELEASE;
        report.add(
            DoctorFinding::new(FindingName::UnsupportedVersion, Severity::Warning, listed(names))
                .seen(format!("version {version}: expected {major}.{minor}.0 or later"))
                .means("this version works only with the previous release, so those members may miss changes or misread them")
                .remedy(format!("upgrade them to {major}.{minor}.0 before you upgrade further hosts (docs/upgrading.md)")),
        );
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
    use shoal_protocol::model::MemberStatus;

    #[test]
    fn mixed_versions_are_a_note_with_their_nodes() {
        let mixed = found(judge, |facts| facts.members[1].version = "0.8.1".to_owned());
        assert_eq!((mixed[0].name.as_str(), mixed[0].severity), ("versions_mixed", Severity::Note));
        assert_eq!(mixed[0].seen, "0.8.0: 2 (n1, n3); 0.8.1: 1 (n2)");
    }

    #[test]
    fn warns_of_live_members_that_are_older_than_the_previous_release() {
        let unsupported = |version: &str, status| {
            let findings = found(judge, |facts| {
                (facts.members[1].version, facts.members[1].status) = (version.to_owned(), status);
            });
            findings.into_iter().find(|finding| finding.name == FindingName::UnsupportedVersion)
        };
        let finding = unsupported("0.7.9+build", MemberStatus::Alive).expect("is too old");
        assert_eq!((finding.about.as_str(), finding.severity), ("n2", Severity::Warning));
        assert_eq!(finding.seen, "version 0.7.9+build: expected 0.8.0 or later");
        assert_eq!(unsupported("0.5.0", MemberStatus::Left), None);
        for version in ["0.8.0", "0.10.0-rc.1", "1.0.0", "", "custom"] {
            assert_eq!(unsupported(version, MemberStatus::Alive), None, "{version}");
        }
    }

    #[test]
    fn previous_release_keeps_up_with_the_package() {
        let (major, minor) = release_of(shoal::VERSION).expect("is a version");
        assert!(((major, minor.saturating_sub(1))..=(major, minor)).contains(&PREVIOUS_RELEASE));
    }
}
