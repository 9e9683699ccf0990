//! Remote drains, which never expire and are easy to forget.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;
use crate::model::is_version_before;
use crate::model::remote_drains::OBEYED_SINCE;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for drain in &facts.drains {
        let target = facts.members.iter().find(|member| member.name.eq_ignore_ascii_case(&drain.node));
        let (severity, means) = match target {
            // The member list has this agent's former version for a few seconds after an upgrade.
            Some(member)
                if member.status.is_live()
                    && member.name != facts.examination.node
                    && is_version_before(&member.version, OBEYED_SINCE) =>
            {
                (
                    Severity::Warning,
                    "its agent is older than 0.5.0, so that agent and all other old ones still return it",
                )
            }
            Some(_) => (Severity::Note, "lookups exclude it, also after a reboot or a reinstallation"),
            None => (
                Severity::Note,
                "no member has this name now, but the drain applies to any host that takes it",
            ),
        };
        report.add(
            DoctorFinding::new(FindingName::RemoteDrain, severity, drain.subject())
                .seen(drain.origin())
                .means(means)
                .remedy(format!("once the host is repaired or replaced, run `{}`", drain.off_command())),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use crate::responses::DrainReport;

    #[test]
    fn warns_if_the_drained_host_is_too_old_to_obey() {
        let drain = DrainReport { node: "n2".to_owned(), ..DrainReport::default() };
        assert_eq!(
            found(super::judge, |facts| facts.drains.push(drain))[0].severity,
            super::Severity::Warning
        );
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
