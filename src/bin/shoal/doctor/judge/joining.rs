//! Whether the configured and remembered join addresses work.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, listed, sending, show_span};
use shoal::host::os::shell_word;
use shoal_protocol::model::{JoinFacts, JoinProgramFacts, MemberStatus};
use std::collections::BTreeMap;
use std::net::SocketAddr;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let is_alone = facts.is_alone();
    // An agent that has joined does not need the other addresses.
    let others = || facts.members.iter().filter(|m| m.name != e.node);
    let have_all_left = others().next().is_some() && others().all(|m| m.status == MemberStatus::Left);
    let severity = if is_alone && !have_all_left { Severity::Critical } else { Severity::Note };
    // The examination of links covers members that do not answer.
    let is_members =
        |join: &JoinFacts| facts.members.iter().any(|m| join.address.as_deref() == Some(&m.address));
    let is_refused =
        |join: &JoinFacts| join.address.as_ref().is_some_and(|it| sending::is_refused(facts, it));
    let (silent, unresolved): (Vec<&JoinFacts>, Vec<&JoinFacts>) = e
        .joins
        .iter()
        .filter(|join| !is_members(join) && !is_refused(join))
        .partition(|join| join.address.is_some());
    let means = if is_alone {
        "this node is alone in its cluster"
    } else {
        "the agent joined through another address"
    };
    if !unresolved.is_empty() {
        report.add(
            DoctorFinding::new(
                FindingName::JoinUnresolved,
                severity,
                names(&unresolved, |join| join.name.clone()),
            )
            .seen(names(&unresolved, |join| format!("{}: {}", join.name, join.seen)))
            .means(format!("the agent cannot contact this address; {means}"))
            .remedy(name_remedy(&unresolved[0].name)),
        );
    }
    if let Some(former) = e.moved_from.as_ref().filter(|_| !silent.is_empty()) {
        report.add(
            DoctorFinding::new(FindingName::ClusterChanged, severity, &e.node)
                .seen(format!("this host's cluster was {former:?} before the last start and is {:?} now; {}", e.cluster, by_reason(&silent)))
                .means("the agent probably goes on calling members of its former cluster, which ignore it")
                .remedy(format!(
                    "if the new name is a mistake, set `cluster = {former:?}` on this host; otherwise set `join` to members \
                     of the new cluster. Then restart the agent"
                )),
        );
    } else if let Some((to, source)) =
        silent.iter().find_map(|join| other_route(facts, join)).filter(|_| is_alone)
    {
        report.add(
            DoctorFinding::new(FindingName::JoinUnanswered, severity, names(&silent, |join| join.name.clone()))
                .seen(by_reason(&silent))
                .means(format!(
                    "{means}; it uses {}, but this host reaches {to} from {source}, so the other side probably cannot answer",
                    e.advertised
                ))
                .remedy(format!("set `bind` to {source} or to the name of its interface, and restart the agent")),
        );
    } else if !silent.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::JoinUnanswered, severity, names(&silent, |join| join.name.clone()))
                .seen(by_reason(&silent))
                .means(if is_out_of_reach(silent[0], &e.bound) {
                    means.to_owned()
                } else {
                    format!(
                        "{means}; either no agent uses that address and port, a firewall drops UDP in one direction, or \
                         the agent there has another key or another cluster name than {:?}",
                        e.cluster
                    )
                })
                .remedy(reach_remedy(silent[0], &e.bound)),
        );
    }
    let programs = &facts.examination.network.join_programs;
    programs.iter().filter_map(|program| program_failed(program, is_alone)).for_each(|it| report.add(it));
    if e.joins.iter().any(is_refused) {
        return;
    }
    // The agent keeps contacting failed members, so it can rejoin its cluster without a join address.
    let is_only_member = !facts.members.iter().any(|m| m.name != e.node && m.status != MemberStatus::Left);
    // Agents whose datagrams are dropped know this one, so it is not the first of a cluster.
    let is_known = e.strangers.iter().any(|it| super::strangers::is_dropped(facts, &it.address));
    if is_only_member && e.joins.is_empty() && !is_known && programs.iter().all(|it| it.trouble.is_none()) {
        let finding = alone(&e.bound);
        report.add(match programs.first() {
            None => finding,
            Some(JoinProgramFacts { ago_ms: None, .. }) => finding
                .seen("the join program is still running")
                .means("the agent may still find other members")
                .remedy("try again in a moment"),
            Some(_) => {
                finding.seen("no other member is in the cluster, and the join program printed only this host")
            }
        });
    }
    let seen = if !silent.is_empty() || !unresolved.is_empty() {
        "the agent joined, although some join addresses do not answer"
    } else if let Some(JoinProgramFacts { program, ago_ms: Some(ms), addresses, .. }) = programs.first() {
        &format!(
            "{program} printed {addresses} address{} {} ago",
            if *addresses == 1 { "" } else { "es" },
            show_span(*ms)
        )
    } else if !programs.is_empty() {
        "the join program is running"
    } else if have_all_left {
        "all other members have left"
    } else if is_only_member {
        "no join address is configured"
    } else {
        "all join addresses belong to members"
    };
    report.pass_since(before, "joining", seen);
}

/// Returns the remedy for a join address that cannot be used.
fn name_remedy(name: &str) -> String {
    if name.parse::<SocketAddr>().is_ok() {
        return "give this host and `bind` an address of that IP version, or pass another address to --join"
            .to_owned();
    }
    format!(
        "`getent ahosts {}` shows the addresses of the name on this host; correct the name, or pass another address to --join",
        shell_word(name.rsplit_once(':').map_or("", |(host, _)| host))
    )
}

fn program_failed(facts: &JoinProgramFacts, is_alone: bool) -> Option<DoctorFinding> {
    let (severity, means) = match (is_alone, facts.addresses) {
        (_, 1..) => (Severity::Warning, "the agent uses the valid part of the output, and may miss hosts"),
        (true, 0) => (
            Severity::Critical,
            "this node is alone, and does not learn of other hosts; the agent keeps trying",
        ),
        (false, 0) => (
            Severity::Warning,
            "this node is in a cluster, but a new host with the same problem could not join",
        ),
    };
    let seen = format!("its last run, {} ago: {}", show_span(facts.ago_ms?), facts.trouble.as_ref()?);
    let remedy = "run the command as the agent's user, with the agent's environment (docs/operations/autoscaling.md); `shoal reload` makes \
                  the agent run it again, and a change of `join` needs a restart";
    Some(
        DoctorFinding::new(FindingName::JoinProgramFailed, severity, &facts.program)
            .seen(seen)
            .means(means)
            .remedy(remedy),
    )
}

/// Returns the remedy for a join address that does not answer.
fn reach_remedy(join: &JoinFacts, bound: &str) -> String {
    let address = address(join);
    if is_loopback(&address) {
        return format!(
            "{address} is an address of this host: to join an agent on another host, start this one with --join and \
             the address of that host"
        );
    }
    if is_out_of_reach(join, bound) {
        return format!(
            "start this agent with --bind and an address of this host, --key-file FILE, and --join {address}"
        );
    }
    format!(
        "run `shoal doctor` on the host at {address}: if datagrams of this agent arrive there and are dropped, it says \
         why; otherwise allow incoming UDP there and on this host, at {bound} (`nft list ruleset`), or see \
         docs/operations/segments.md if the two are separated on purpose"
    )
}

/// The join address and this host's address on the way there, if the agent has chosen another of the host's networks.
fn other_route<'a>(facts: &'a Facts, join: &'a JoinFacts) -> Option<(&'a String, &'a String)> {
    let (to, source) = facts.examination.network.join_sources.get_key_value(join.address.as_ref()?)?;
    let bound = facts.examination.bound.parse::<SocketAddr>().ok()?.ip();
    let is_other =
        !bound.is_unspecified() && !bound.is_loopback() && !is_loopback(to) && bound.to_string() != *source;
    is_other.then_some((to, source))
}

/// Whether the agent is bound to loopback and the join address is on another host.
fn is_out_of_reach(join: &JoinFacts, bound: &str) -> bool {
    is_loopback(bound) && !is_loopback(&address(join))
}

fn is_loopback(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback())
}

/// The finding for an agent without other members and without join addresses. This is correct only for the
/// first agent of a cluster.
fn alone(bound: &str) -> DoctorFinding {
    let (means, remedy) = if is_loopback(bound) {
        (
            "agents on other hosts cannot reach this agent",
            "start it with --bind and an address of this host, --key-file FILE, and --join and the address of another agent",
        )
    } else {
        (
            "this is correct for the first agent of a cluster; if there are other agents, this one does not know them",
            "run `shoal join ADDRESS` with the address of another agent, or run it on the other host with this address",
        )
    };
    DoctorFinding::new(FindingName::NotJoined, Severity::Note, bound)
        .seen("no other member is in the cluster, and there is no address to join through")
        .means(means)
        .remedy(remedy)
}

fn address(join: &JoinFacts) -> String {
    join.address.clone().unwrap_or_default()
}

/// Groups addresses by reason: `no answer from A, B: nothing came back; from C: ...`.
fn by_reason(joins: &[&JoinFacts]) -> String {
    let mut groups: BTreeMap<&str, Vec<&JoinFacts>> = BTreeMap::new();
    for join in joins {
        groups.entry(&join.seen).or_default().push(join);
    }
    let groups = groups.into_iter().map(|(seen, joins)| format!("from {}: {seen}", names(&joins, address)));
    format!("no answer {}", groups.collect::<Vec<_>>().join("; "))
}

fn names(joins: &[&JoinFacts], name: impl Fn(&JoinFacts) -> String) -> String {
    listed(joins.iter().map(|join| name(join)))
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;

    fn joins(facts: &mut Facts) {
        let join = |name: &str, address: Option<&str>, seen: &str| JoinFacts {
            name: name.to_owned(),
            address: address.map(str::to_owned),
            seen: seen.to_owned(),
        };
        facts.examination.joins = vec![
            join("seed:7946", Some("10.0.0.9:7946"), "nothing came back"),
            join("gone.test:7946", None, "no such name"),
        ];
    }

    #[test]
    fn names_join_addresses_that_do_not_work() {
        let alone = found(judge, |facts| {
            joins(facts);
            facts.members.truncate(1);
        });
        let names: Vec<_> = alone.iter().map(|f| (f.name.as_str(), f.severity, f.about.as_str())).collect();
        assert_eq!(
            names,
            [
                ("join_unresolved", Severity::Critical, "gone.test:7946"),
                ("join_unanswered", Severity::Critical, "seed:7946")
            ]
        );
        assert!(alone[0].remedy.contains("getent ahosts gone.test`"), "{}", alone[0].remedy);
        assert_eq!(alone[1].seen, "no answer from 10.0.0.9:7946: nothing came back");
        assert!(alone[1].means.contains("firewall") && alone[1].means.contains("another key"));
        assert!(
            alone[1].remedy.contains("`shoal doctor` on the host at 10.0.0.9:7946"),
            "{}",
            alone[1].remedy
        );
    }

    #[test]
    fn loopback_join_address_is_called_this_host() {
        let found = found(judge, |facts| {
            joins(facts);
            facts.members.truncate(1);
            facts.examination.joins.truncate(1);
            facts.examination.joins[0].address = Some("127.0.0.1:7946".to_owned());
        });
        assert!(found[0].remedy.starts_with("127.0.0.1:7946 is an address of this host"), "{found:?}");
    }

    #[test]
    fn agent_on_loopback_needs_another_address_to_join_other_hosts() {
        let found = found(judge, |facts| {
            joins(facts);
            facts.members.truncate(1);
            facts.examination.joins.truncate(1);
            facts.examination.bound = "127.0.0.1:7946".to_owned();
        });
        assert!(!found[0].means.contains("firewall"), "{found:?}");
        assert!(
            found[0].remedy.contains("--bind") && found[0].remedy.ends_with("--join 10.0.0.9:7946"),
            "{found:?}"
        );
    }

    #[test]
    fn failed_members_do_not_count_as_never_joined() {
        assert!(names_of(MemberStatus::Failed).is_empty());
        assert_eq!(names_of(MemberStatus::Left), ["not_joined"]);
    }

    /// Returns the findings if every other member has this status.
    fn names_of(status: MemberStatus) -> Vec<&'static str> {
        super::super::testing::names(judge, |facts| {
            facts.members.iter_mut().skip(1).for_each(|member| member.status = status);
        })
    }

    #[test]
    fn suggests_how_to_join_to_an_agent_without_members() {
        for (bound, to_do) in [("127.0.0.1:7946", "--bind"), ("10.0.0.1:7946", "`shoal join ADDRESS`")] {
            let alone = found(judge, |facts| {
                facts.members.truncate(1);
                facts.examination.bound = bound.to_owned();
            });
            assert_eq!((alone[0].name.as_str(), alone[0].severity), ("not_joined", Severity::Note));
            assert!(alone[0].remedy.contains(to_do), "{}", alone[0].remedy);
        }
    }

    #[test]
    fn failed_join_addresses_are_notes_after_joining() {
        let found = found(judge, joins);
        assert!(found.iter().all(|f| f.severity == Severity::Note) && found.len() == 2, "{found:?}");
        let mut facts = super::super::testing::healthy();
        joins(&mut facts);
        let mut report = DoctorReport::default();
        judge(&facts, &mut report);
        assert!(!report.passed[0].seen.contains("all join addresses"), "{:?}", report.passed);
    }

    #[test]
    fn silent_join_address_of_a_failed_member_is_that_of_a_member() {
        let mut facts = super::super::testing::healthy();
        joins(&mut facts);
        facts.examination.joins.truncate(1);
        facts.examination.joins[0].address = Some(facts.members[1].address.clone());
        facts.members[1].status = MemberStatus::Failed;
        let mut report = DoctorReport::default();
        judge(&facts, &mut report);
        assert!(report.findings.is_empty(), "{:?}", report.findings);
        assert_eq!(report.passed[0].seen, "all join addresses belong to members");
    }
}
