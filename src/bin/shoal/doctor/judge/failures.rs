//! Many failed members, as one finding for those that need attention and one note for the rest.
//!
//! Where hosts come and go, hundreds vanish without leaving. The agent marks those members as *gone*, which
//! tells them from hosts in an outage.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed, show_span};
use shoal::client::Member;
use shoal_protocol::model::MemberStatus;

/// Up to this many failed members, each gets a finding of its own.
const SINGLE_MAX: usize = 3;

/// The failed members that need attention, the last to fail first, and those that are gone.
fn sorted(facts: &Facts) -> (Vec<&Member>, Vec<&Member>) {
    let mut failed: Vec<&Member> =
        facts.members.iter().filter(|it| it.status == MemberStatus::Failed).collect();
    failed.sort_by_key(|it| std::cmp::Reverse(it.since_unix_ms));
    failed.into_iter().partition(|member| !member.gone)
}

/// Whether a finding of this module stands for the failure of `node`.
pub(super) fn covers(facts: &Facts, node: &str) -> bool {
    let (pressing, gone) = sorted(facts);
    let has = |members: &[&Member]| members.iter().any(|it| it.name == node);
    !facts.is_about_one_node && (has(&gone) || (pressing.len() > SINGLE_MAX && has(&pressing)))
}

/// The failed members that get a finding of their own.
pub(super) fn singles(facts: &Facts) -> Vec<&Member> {
    Some(sorted(facts).0).filter(|it| it.len() <= SINGLE_MAX && !facts.is_about_one_node).unwrap_or_default()
}

/// `is_explained` tells whether another finding names the cause of a member's failure.
pub(super) fn judge(facts: &Facts, is_explained: impl Fn(&Member) -> bool, report: &mut DoctorReport) {
    let (pressing, gone) = sorted(facts);
    if facts.is_about_one_node {
        return;
    }
    let seen = |members: &[&Member]| {
        let last = members[0]
            .since_unix_ms
            .map(|at| format!(", the last {} ago", show_span(facts.unix_ms.saturating_sub(at))));
        format!(
            "{} failed{}: {}",
            count(members.len(), "member"),
            last.unwrap_or_default(),
            listed(members.iter().map(|it| it.name.as_str()))
        )
    };
    let was_examined =
        |member: &&&Member| facts.examination.links.iter().any(|link| link.node == member.name);
    let examined: Vec<&&Member> = pressing.iter().filter(was_examined).collect();
    if pressing.len() > SINGLE_MAX && (examined.is_empty() || !examined.iter().all(|it| is_explained(it))) {
        report.add(
            DoctorFinding::new(FindingName::MembersFailed, Severity::Warning, count(pressing.len(), "member"))
                .seen(seen(&pressing))
                .means("their hosts are down or were terminated, or the network or a firewall separates them \
                    from this host")
                .remedy(format!(
                    "if they should be running, run `shoal doctor` on {}; for hosts that come and go see docs/operations/autoscaling.md, \
                     and for a separate network segment docs/operations/segments.md",
                    pressing[0].name
                )),
        );
    }
    if !gone.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::MembersGone, Severity::Note, count(gone.len(), "member"))
                .seen(seen(&gone))
                .means("each had run for less than a day, so they were probably terminated; lookups do not return their instances")
                .remedy("nothing, unless they should be running (`shoal members` lists them); `reap_after` sets when they are forgotten"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{link, member, names};
    use shoal_protocol::model::{LinkFacts, TripFacts};

    /// The findings about groups of failed members, each with its size and whether the agent counts it as gone.
    fn findings(groups: &[(u8, bool)]) -> Vec<&'static str> {
        names(
            |facts, report| *report = super::super::judge(facts),
            |facts| {
                let each = groups.iter().flat_map(|(size, gone)| (0..*size).map(|_| *gone));
                for (n, gone) in (10..).zip(each) {
                    let mut member = member(n, "failed");
                    member.since_unix_ms = Some(facts.unix_ms - 1_000);
                    member.gone = gone;
                    facts.members.push(member);
                    let (status, none) = ("failed".to_owned(), TripFacts::default());
                    facts.examination.links.extend((n < 18).then(|| LinkFacts {
                        status,
                        small: none,
                        large: none,
                        ..link(n)
                    }));
                }
            },
        )
    }

    #[test]
    fn gone_members_become_one_note_and_hide_no_other_failure() {
        assert_eq!(findings(&[(200, false)]), ["members_failed"]);
        assert_eq!(findings(&[(200, true)]), ["members_gone"]);
        assert_eq!(findings(&[(1, false), (200, true)]), ["member_failed", "members_gone"]);
        assert_eq!(findings(&[(200, true), (1, false)]), ["member_failed", "members_gone"]);
        assert_eq!(findings(&[(20, false)]), ["members_failed"]);
        assert_eq!(findings(&[(2, false)]), ["member_failed"; 2]);
    }
}
