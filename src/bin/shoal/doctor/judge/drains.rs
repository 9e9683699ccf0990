//! Remote drains, which never expire and are easy to forget.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;
use crate::console::drains::{drain_origin, off_command};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for drain in &facts.drains {
        let means = if facts.members.iter().any(|member| member.name.eq_ignore_ascii_case(&drain.node)) {
            "lookups exclude it, also after a reboot or a reinstallation"
        } else {
            "no member has this name now, but the drain applies to any host that takes it"
        };
        report.add(
            DoctorFinding::new(FindingName::RemoteDrain, Severity::Note, drain.subject())
                .seen(drain_origin(drain))
                .means(means)
                .remedy(format!("once the host is repaired or replaced, run `{}`", off_command(drain))),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use shoal_types::api::DrainReport;

    #[test]
    fn drain_of_a_member_is_a_note() {
        let drain = DrainReport { node: "n2".to_owned(), ..DrainReport::default() };
        let findings = found(super::judge, |facts| facts.drains.push(drain));
        assert_eq!(findings[0].severity, super::Severity::Note);
        assert!(findings[0].means.starts_with("lookups exclude it"));
    }

    #[test]
    fn names_the_command_that_ends_the_drain_of_an_absent_host() {
        let drain =
            DrainReport { node: "db-1".to_owned(), service: Some("pg".to_owned()), ..DrainReport::default() };
        let findings = found(super::judge, |facts| facts.drains.push(drain));
        assert!(findings[0].means.starts_with("no member"));
        assert!(findings[0].remedy.contains("`shoal maintenance off --node db-1 --service=pg`"));
    }
}
