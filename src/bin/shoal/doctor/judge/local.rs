//! `shoal doctor --local`: which findings are about this host.
//!
//! Scripts use it as a gate, so it passes only on evidence that this host works. Silence elsewhere is somebody else's problem as long
//! as one member answers.

use super::super::finding::{
    DoctorFinding, DoctorReport, FindingCause, FindingName, FindingSubject, Severity,
};
use super::{Facts, count};
use shoal_protocol::model::MemberStatus;
use shoal_types::api::ProtectedRow;

/// A datagram within this time has arrived during the examination, or just before it.
const HEARD_WITHIN_MS: u64 = 3_000;

/// Like [`judge`](super::judge), without the health of services and the problems of other hosts.
pub(crate) fn judge_this_host(all: &Facts) -> DoctorReport {
    let mut facts = Facts { services: Vec::new(), ..all.clone() };
    let own = &all.examination.node;
    facts.examination.network.registrars.retain(|registrar| registrar.node == *own);
    facts.drains.retain(|drain| drain.node.eq_ignore_ascii_case(own));
    facts.rejected.retain(|row| row.node.as_ref() == Some(own) || is_hidden_by_outdated_rule(row, all));
    let mut report = super::judge(&facts);
    report.findings.retain(|finding| is_about_this_host(finding, &facts));
    if report.is_well() && !has_answer(&facts) {
        report.findings.insert(0, unanswered(&facts));
    }
    report
}

fn is_about_this_host(finding: &DoctorFinding, facts: &Facts) -> bool {
    match finding.name.cause() {
        FindingCause::ThisHost => true,
        FindingCause::Elsewhere => false,
        FindingCause::Sender => facts.is_alone(),
        FindingCause::NarrowPath => facts.examination.links.iter().all(|link| link.large.rtt_us.is_none()),
        FindingCause::Subjects => finding.subjects.iter().any(|subject| match subject {
            FindingSubject::Node(name) => name.eq_ignore_ascii_case(&facts.examination.node),
            FindingSubject::GossipAddress(address) => *address == facts.examination.advertised,
        }),
    }
}

/// A provider signs only with a key that its own rule lists. If this host's rule lacks that key and leaves it with no instance, the
/// rule is probably from before a change of keys. While another instance is usable, that provider is the odd one out.
fn is_hidden_by_outdated_rule(row: &ProtectedRow, facts: &Facts) -> bool {
    let is_live = facts.members.iter().any(|it| row.node.as_ref() == Some(&it.name) && it.status.is_live());
    let service = row.service.to_lowercase();
    let has_other = facts.services.iter().any(|it| it.usable > 0 && it.service.to_lowercase() == service);
    row.hidden && row.problem.as_deref() == Some("unlisted_key") && is_live && !has_other
}

/// True if a member has answered, or if there is none to ask.
fn has_answer(facts: &Facts) -> bool {
    let examination = &facts.examination;
    let mut others =
        facts.members.iter().filter(|it| it.name != examination.node && it.status != MemberStatus::Left);
    // Many failed members can crowd all live ones out of the examination.
    let are_live_ones_missed =
        !facts.is_alone() && examination.links.iter().all(|link| link.status != "alive");
    others.next().is_none()
        || examination.links.iter().any(|link| link.small.rtt_us.is_some())
        || (are_live_ones_missed
            && examination.links.len() < examination.others
            && examination.since_heard_ms.is_some_and(|ms| ms < HEARD_WITHIN_MS))
}

fn unanswered(facts: &Facts) -> DoctorFinding {
    let examination = &facts.examination;
    DoctorFinding::new(FindingName::Isolated, Severity::Critical, &examination.node)
        .seen(format!("none of {} answered the test datagrams", count(examination.links.len(), "examined member")))
        .means("nothing shows that this host can reach its cluster: it is cut off, or all other members are down")
        .remedy(format!(
            "check that the firewall allows incoming and outgoing UDP at {} (`nft list ruleset`), and run `shoal doctor` on \
             another host",
            examination.bound
        ))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{member, names};
    use super::*;

    #[test]
    fn keeps_only_the_problems_of_this_host() {
        let local = |facts: &Facts, report: &mut DoctorReport| *report = judge_this_host(facts);
        let elsewhere = |facts: &mut Facts| {
            facts.members.push(member(4, "failed"));
            facts.examination.links[0].skew_ms = Some(9_000);
        };
        assert_eq!(
            names(|facts, report| *report = super::super::judge(facts), elsewhere),
            ["member_failed", "clock_skew"]
        );
        assert_eq!(names(local, elsewhere), [""; 0]);
        let here = |facts: &mut Facts| {
            facts.examination.links.iter_mut().for_each(|link| link.skew_ms = Some(9_000));
            facts.templates_failing = 1;
        };
        assert_eq!(names(local, here), ["clock_skew", "template_failing"]);
    }

    #[test]
    fn lost_large_datagrams_count_only_if_none_gets_through() {
        let local = |facts: &Facts, report: &mut DoctorReport| *report = judge_this_host(facts);
        for (narrow, expected) in [(1, 0), (2, 2)] {
            let lose = |facts: &mut Facts| {
                for link in &mut facts.examination.links[..narrow] {
                    link.large = shoal_protocol::model::TripFacts { rtt_us: None, arrived: Some(false) };
                }
            };
            assert_eq!(names(local, lose), vec!["large_lost_there"; expected]);
        }
    }

    #[test]
    fn finds_this_host_in_a_list_that_is_cut() {
        let local = |facts: &Facts, report: &mut DoctorReport| *report = judge_this_host(facts);
        let flapping = |facts: &mut Facts| {
            facts.members.extend((4..20).map(|number| member(number, "alive")));
            facts.members.reverse();
            facts.members.iter_mut().for_each(|member| member.flapping = true);
        };
        assert_eq!(names(local, flapping), ["member_flapping"]);
    }

    #[test]
    fn fails_for_an_unlisted_key_only_if_that_hides_the_whole_service() {
        let local = |facts: &Facts, report: &mut DoctorReport| *report = judge_this_host(facts);
        for (problem, usable, fails) in
            [("unlisted_key", 0, true), ("unlisted_key", 1, false), ("unsigned", 0, false)]
        {
            let hide = |facts: &mut Facts| {
                let (node, problem) = (Some("n2".to_owned()), Some(problem.to_owned()));
                facts.rejected.push(ProtectedRow {
                    service: "DB".to_owned(),
                    node,
                    problem,
                    hidden: true,
                    why: "its key is not listed".to_owned(),
                    ..Default::default()
                });
                let report = serde_json::json!({
                    "service": "db", "health": "healthy", "since_unix_ms": 0, "reason": "", "instances": usable, "usable": usable,
                    "returned": usable, "single_writer": false, "drained": false,
                });
                facts.services.push(serde_json::from_value(report).expect("is a report"));
            };
            assert_eq!(names(local, hide) == ["instance_hidden"], fails, "{problem} {usable}");
        }
    }
}
