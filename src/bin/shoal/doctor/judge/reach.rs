//! Whether this host and other members can reach each other.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, failures, listed, loss, sending, show_ms, show_span, split_address};
use shoal::client::Member;
use shoal::host::os::shell_word;
use shoal_protocol::model::{LinkFacts, MemberStatus};

/// Time without any datagram after which the agent counts as isolated. Normally datagrams arrive about every
/// second.
const SILENCE_MS: u64 = 15_000;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let last = e.since_heard_ms.map_or("none yet".to_owned(), |ms| format!("the last {} ago", show_span(ms)));
    let expected =
        e.others.saturating_sub(facts.members.iter().filter(|m| m.status == MemberStatus::Left).count());
    let is_refused = |link: &LinkFacts| sending::is_refused(facts, &link.address);
    let is_self_inflicted = !e.links.is_empty() && e.links.iter().all(is_refused);
    if expected > 0 && !is_self_inflicted && e.since_heard_ms.is_none_or(|ms| ms > SILENCE_MS) {
        report.add(
            DoctorFinding::new(FindingName::Isolated, Severity::Critical, &e.node)
                .seen(format!("no datagrams from {}: {last}", count(expected, "other member")))
                .means("this host is isolated: its answers are outdated, and other members mark it as failed")
                .remedy(format!(
                    "check that the network is up (`ip addr`, `ip route get {}`) and that the firewall allows incoming \
                     UDP to {} (`nft list ruleset`)",
                    first_ip(facts),
                    e.bound
                )),
        );
    }
    let silent = e.links.iter().filter(|link| link.small.rtt_us.is_none());
    let mut silent: Vec<&LinkFacts> = silent.filter(|link| !has_known_cause(facts, link)).collect();
    let segment = other_segment(facts, &silent);
    silent.retain(|link| !segment.iter().any(|it| it.node == link.node));
    if !segment.is_empty() {
        report.add(segments(facts, &segment));
    }
    let is_just_failed = |link: &LinkFacts| link.small.arrived.is_none() && link.status == "failed";
    for link in silent.iter().filter(|link| !(is_just_failed(link) && failures::covers(facts, &link.node))) {
        report.add(unanswered(facts, link));
    }
    // Many members that are gone can crowd a failed one out of the examination.
    let is_missed = |m: &&Member| !e.links.iter().any(|link| link.node == m.name);
    for member in failures::singles(facts).into_iter().filter(is_missed) {
        report.add(failed(&member.name, format!("{} at {} is marked failed", member.name, member.address)));
    }
    failures::judge(
        facts,
        |member| !silent.iter().any(|link| link.node == member.name && is_just_failed(link)),
        report,
    );
    let flapping: Vec<&str> = facts.members.iter().filter(|m| m.flapping).map(|m| m.name.as_str()).collect();
    if !flapping.is_empty() && segment.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::MemberFlapping, Severity::Warning, listed(&flapping))
                .of_nodes(flapping.iter().copied())
                .seen(format!("{} failed and returned several times", count(flapping.len(), "member")))
                .means("lookups return their instances only if too few other instances are usable; if most members are affected, the cause is this host's own link")
                .remedy("check the cables, switch ports and load of those hosts: `ip -s link`, `shoal info`"),
        );
    }
    let times: Vec<u64> = e.links.iter().filter_map(|link| link.small.rtt_us).collect();
    let seen = match (times.iter().min(), times.iter().max()) {
        (Some(least), Some(most)) => {
            let (least, most) = (show_ms(*least), show_ms(*most));
            let times_taken = if least == most { least } else { format!("{least} to {most}") };
            format!("{} of {} answered, in {times_taken}", times.len(), count(e.links.len(), "member"))
        }
        _ if e.others == 0 => "no other member is known".to_owned(),
        _ if expected == 0 => "all other members have left".to_owned(),
        _ if !e.links.is_empty() => return,
        _ => "no member was examined".to_owned(),
    };
    if !e.links.iter().any(is_refused) {
        report.pass_since(before, "reach", seen);
    }
}

/// Whether another finding names the reason why a member did not answer.
fn has_known_cause(facts: &Facts, link: &LinkFacts) -> bool {
    let is_shared =
        [&link.address, &facts.examination.advertised].iter().any(|at| facts.running_at(at).len() > 1);
    let is_cut_off = facts.key_report.migration.as_ref().is_some_and(|migration| {
        migration.cuts_off(facts.unix_ms) && migration.unchanged().contains(&link.node.as_str())
    });
    let is_lossy =
        (link.status != "failed" || link.small.arrived.is_some()) && loss::explains(facts, &link.node, false);
    is_shared
        || is_cut_off
        || is_lossy
        || super::strangers::is_dropped(facts, &link.address)
        || sending::is_refused(facts, &link.address)
}

/// Returns the silent members that are running, if several of them reported through others that nothing arrived.
fn other_segment<'a>(facts: &Facts, silent: &[&'a LinkFacts]) -> Vec<&'a LinkFacts> {
    let is_blocked = |link: &&LinkFacts| link.small.arrived == Some(false);
    // Not every helper reaches the other segment.
    let is_running = |link: &&LinkFacts| {
        link.small.arrived.is_none() && facts.running_at(&link.address).contains(&link.node.as_str())
    };
    let are_several = silent.iter().copied().filter(is_blocked).count() >= 2;
    silent.iter().copied().filter(|link| are_several && (is_blocked(link) || is_running(link))).collect()
}

fn segments(facts: &Facts, blocked: &[&LinkFacts]) -> DoctorFinding {
    let names = listed(blocked.iter().map(|link| &link.node));
    let reached = facts.examination.links.iter().filter(|link| link.small.rtt_us.is_some());
    let port = split_address(&blocked[0].address).1;
    DoctorFinding::new(FindingName::Segments, Severity::Critical, format!("{} -> {names}", facts.examination.node))
        .seen(format!(
            "this host's datagrams do not arrive at {}, although other members reach them; it does reach {}",
            listed(blocked.iter().map(|link| format!("{} ({})", link.node, link.address))),
            Some(listed(reached.map(|link| &link.node))).filter(|it| !it.is_empty()).unwrap_or_else(|| "others".to_owned())
        ))
        .means(
            "the cluster spans network segments that cannot reach each other, as with a DMZ or hub and spoke; every member \
             probes every other one, so healthy members are suspected and marked failed",
        )
        .remedy(format!("allow UDP port {port} between all members, or run one cluster in each segment and link them: docs/operations/segments.md"))
}

fn failed(node: &str, seen: String) -> DoctorFinding {
    DoctorFinding::new(FindingName::MemberFailed, Severity::Warning, node)
        .seen(seen)
        .means("its agent or its host is down, or a firewall or the network separates it from all members")
        .remedy(format!(
            "run `systemctl status shoal` on that host; if it will not return, run `shoal force-leave {}`",
            shell_word(node)
        ))
}

/// Returns the IP address of another member, for the suggested command.
fn first_ip(facts: &Facts) -> String {
    let other = facts.members.iter().find(|member| member.name != facts.examination.node);
    other.map_or_else(|| "ADDRESS".to_owned(), |member| split_address(&member.address).0.to_owned())
}

fn unanswered(facts: &Facts, link: &LinkFacts) -> DoctorFinding {
    let own = &facts.examination.node;
    let (ip, port) = split_address(&link.address);
    let (own_ip, own_port) = split_address(&facts.examination.advertised);
    let silence = format!("{} at {} answered none of the test datagrams", link.node, link.address);
    let has_other_live_members =
        facts.members.iter().any(|m| m.name != *own && m.name != link.node && m.status.is_live());
    let allow = |from: &str, port: &str| {
        format!(
            "`nft insert rule inet filter input ip saddr {from} udp dport {port} accept`, and check firewalls in between; \
             if the two are separated on purpose, see docs/operations/segments.md"
        )
    };
    match (link.small.arrived, link.status.as_str()) {
        (Some(false), _) => DoctorFinding::new(FindingName::LinkBrokenThere, Severity::Critical, format!("{own} -> {}", link.node))
            .seen(format!("{silence}; it reports through other members that none arrived"))
            .means(format!("datagrams from this host to {} are lost: the link works in one direction at most", link.node))
            .remedy(format!("on {}, allow incoming UDP: {}", link.node, allow(own_ip, port))),
        (Some(true), _) => DoctorFinding::new(FindingName::LinkBrokenBack, Severity::Critical, format!("{} -> {own}", link.node))
            .seen(format!("{silence}; it reports through other members that they arrived"))
            .means(format!("datagrams from {} to this host are lost: the link works in one direction only", link.node))
            .remedy(format!("on this host, allow incoming UDP: {}", allow(ip, own_port))),
        (None, "failed") if facts.running_at(&link.address).iter().any(|name| *name != link.node) => {
            DoctorFinding::new(FindingName::MemberFailed, Severity::Warning, &link.node)
                .seen(format!("{silence}; {} has that address now", facts.running_at(&link.address).join(", ")))
                .means("its host was replaced or renamed, or two hosts have one address")
                .remedy(format!("if it still runs, give it another address; otherwise run `shoal force-leave {}`", shell_word(&link.node)))
        }
        (None, "failed") if has_other_live_members => failed(&link.node, format!("{silence}, and other members cannot reach it either")),
        (None, "failed") => failed(&link.node, silence),
        (None, status) => DoctorFinding::new(FindingName::MemberSilent, Severity::Warning, &link.node)
            .seen(format!("{silence}; its status is {status}, and other members do not know whether the datagrams arrived"))
            .means("it may have just failed, or be suspended")
            .remedy(format!("try again in ten seconds: `shoal doctor --node {}`", shell_word(&link.node))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, link, member, names};
    use super::*;
    use shoal_protocol::model::TripFacts;

    fn silent(arrived: Option<bool>, status: &'static str) -> impl FnOnce(&mut Facts) {
        move |facts| {
            let link = &mut facts.examination.links[0];
            link.small = TripFacts { rtt_us: None, arrived };
            link.status = status.to_owned();
        }
    }

    #[test]
    fn names_the_broken_direction_and_the_firewall_rule() {
        let there = &found(judge, silent(Some(false), "alive"))[0];
        assert_eq!((there.name.as_str(), there.about.as_str()), ("link_broken_there", "n1 -> n2"));
        assert!(
            there.remedy.starts_with("on n2, allow incoming UDP")
                && there.remedy.contains("saddr 10.0.0.1 udp dport 7946")
        );
        let back = &found(judge, silent(Some(true), "failed"))[0];
        assert_eq!((back.name.as_str(), back.about.as_str()), ("link_broken_back", "n2 -> n1"));
        assert!(back.remedy.contains("saddr 10.0.0.2"), "{}", back.remedy);
    }

    #[test]
    fn distinguishes_failed_from_silent_members() {
        let failed = &found(judge, silent(None, "failed"))[0];
        assert_eq!((failed.name.as_str(), failed.severity), ("member_failed", Severity::Warning));
        assert!(failed.remedy.contains("shoal force-leave n2"));
        assert!(failed.seen.contains("other members cannot reach it"), "{}", failed.seen);
        let of_two = &found(judge, |facts| {
            silent(None, "failed")(facts);
            facts.members.truncate(2);
        })[0];
        assert!(!of_two.seen.contains("other members"), "{}", of_two.seen);
        assert_eq!(names(judge, silent(None, "alive")), ["member_silent"]);
    }

    #[test]
    fn several_members_that_only_others_reach_are_one_finding_about_segments() {
        let found = found(judge, |facts| {
            for (n, arrived) in [(4, Some(false)), (5, Some(false)), (6, None)] {
                let small = TripFacts { rtt_us: None, arrived };
                facts.examination.links.push(LinkFacts { small, ..link(n) });
                facts.members.push(member(n, "alive"));
            }
            facts.members[4].flapping = true;
        });
        let [one] = &found[..] else { panic!("{found:#?}") };
        assert_eq!((one.name.as_str(), one.about.as_str()), ("segments", "n1 -> n4, n5, n6"));
        assert!(
            one.seen.ends_with("it does reach n2, n3") && one.remedy.ends_with("docs/operations/segments.md"),
            "{one:?}"
        );
    }

    #[test]
    fn names_flapping_members() {
        let flapping = &found(judge, |facts| facts.members[1].flapping = true)[0];
        assert_eq!((flapping.name.as_str(), flapping.about.as_str()), ("member_flapping", "n2"));
    }

    #[test]
    fn agent_without_datagrams_is_isolated_unless_it_knows_no_other_member() {
        assert_eq!(names(judge, |f| f.examination.since_heard_ms = Some(20_000)), ["isolated"]);
        assert_eq!(names(judge, |f| f.examination.since_heard_ms = None), ["isolated"]);
        let alone = |f: &mut Facts| {
            f.examination.since_heard_ms = None;
            f.examination.others = 0;
            f.examination.links.clear();
        };
        assert!(names(judge, alone).is_empty());
    }
}
