//! Node names and identifiers that two nodes use.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, show_span, times};
use std::collections::BTreeMap;

/// Older conflicts are ignored, because the other node has stopped trying.
const RECENT_MS: u64 = 600_000;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    if let Some(holder) = &facts.examination.name_held_by {
        let node = &facts.examination.node;
        report.add(
            DoctorFinding::new(FindingName::NameLost, Severity::Critical, node)
                .seen(format!("another live node, at {holder}, has the name {node:?}"))
                .means("this agent serves only its own host: other hosts do not see the services of this host")
                .remedy(format!(
                    "stop the agent at {holder} if that host is no longer needed (this agent then gets the name back \
                     within seconds), or start one of the two with another name (--node NAME)"
                )),
        );
    }
    let strangers = facts.examination.strangers.iter();
    for rival in strangers.filter(|s| s.why == "name_taken" && s.ago_ms < RECENT_MS) {
        let name = rival.name.clone().unwrap_or_default();
        if facts.examination.name_held_by.is_some() && name.eq_ignore_ascii_case(&facts.examination.node) {
            continue;
        }
        let holder = facts.members.iter().find(|m| m.name.eq_ignore_ascii_case(&name));
        // If the addresses are equal, the node only moved there and has its name again.
        let Some(holder) = holder.filter(|m| m.status.is_live() && m.address != rival.address) else {
            continue;
        };
        report.add(
            DoctorFinding::new(FindingName::NameTaken, Severity::Warning, &name)
                .of_nodes([&name])
                .seen(format!(
                    "a node at {} requested the name {name:?}, which the node at {} has; requested {}, the last time {} ago",
                    rival.address,
                    holder.address,
                    times(rival.count),
                    show_span(rival.ago_ms)
                ))
                .means("two hosts use the same node name (often a cloned host, or a host and its replacement): other members see only the first")
                .remedy(format!("on the host at {}, start the agent with another name (--node NAME)", rival.address)),
        );
    }
    let mut by_id: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for member in facts.members.iter().filter(|m| m.status.is_live() && !m.id.is_empty()) {
        by_id.entry(&member.id).or_default().push(&member.name);
    }
    for (id, names) in by_id.into_iter().filter(|(_, names)| names.len() > 1) {
        report.add(
            DoctorFinding::new(FindingName::IdentifierClash, Severity::Warning, names.join(", "))
                .of_nodes(names.iter().copied())
                .seen(format!("{} have the node identifier {id}", names.join(" and ")))
                .means("a data directory was copied from one host to another: tools that use the identifiers confuse the nodes")
                .remedy(
                    "on all of them except one: stop the agent, move its data directory away, start the agent, and \
                     register the services of that host again",
                ),
        );
    }
    let live = facts.members.iter().filter(|m| m.status.is_live()).count();
    report.pass_since(
        before,
        "names",
        format!("the names and identifiers of {live} live members are unique"),
    );
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use shoal_protocol::model::StrangerFacts;

    fn rival(address: &'static str, ago_ms: u64) -> impl FnOnce(&mut Facts) {
        move |facts| {
            let name = Some("n2".to_owned());
            let (address, why) = (address.to_owned(), "name_taken".to_owned());
            facts.examination.strangers.push(StrangerFacts { address, why, name, count: 2, ago_ms });
        }
    }

    #[test]
    fn names_both_nodes_with_the_same_name() {
        let taken = &found(judge, rival("10.0.0.9:7946", 1_000))[0];
        assert!(
            taken.seen.contains("10.0.0.9:7946") && taken.seen.contains("10.0.0.2:7946"),
            "{}",
            taken.seen
        );
        assert!(taken.remedy.contains("10.0.0.9:7946"));
        assert!(names(judge, rival("10.0.0.2:7946", 1_000)).is_empty(), "the node moved");
        assert!(names(judge, rival("10.0.0.9:7946", 3_600_000)).is_empty(), "the conflict is old");
    }

    #[test]
    fn names_the_node_that_took_the_name() {
        let lost =
            &found(judge, |facts| facts.examination.name_held_by = Some("10.0.0.9:7946".to_owned()))[0];
        assert_eq!((lost.name.as_str(), lost.severity), ("name_lost", Severity::Critical));
        assert!(lost.seen.contains("10.0.0.9:7946") && lost.remedy.contains("--node"), "{lost:?}");
    }

    #[test]
    fn finds_copied_data_directories_by_their_identifiers() {
        let clash = found(judge, |facts| facts.members[2].id = "id-2".to_owned());
        assert_eq!((clash[0].name.as_str(), clash[0].about.as_str()), ("identifier_clash", "n2, n3"));
    }
}
