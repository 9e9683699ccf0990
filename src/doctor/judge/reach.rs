//! Whether this host and other members can reach each other.

use super::super::finding::{DoctorFinding, DoctorReport, Severity};
use super::{Facts, count, show_ms, show_span};
use crate::model::{LinkFacts, MemberStatus};

/// Time without any datagram after which the agent counts as isolated. Normally datagrams arrive about every
/// second.
const SILENCE_MS: u64 = 15_000;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let last = e.since_heard_ms.map_or("none yet".to_owned(), |ms| format!("the last {} ago", show_span(ms)));
    let expected =
        e.others.saturating_sub(facts.members.iter().filter(|m| m.status == MemberStatus::Left).count());
    if expected > 0 && e.since_heard_ms.is_none_or(|ms| ms > SILENCE_MS) {
        report.add(
            DoctorFinding::new("isolated", Severity::Critical, &e.node)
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
    for link in e.links.iter().filter(|link| link.small.rtt_us.is_none()) {
        // Other findings name the cause of these.
        let is_shared = [&link.address, &e.advertised].iter().any(|at| facts.running_at(at).len() > 1);
        let is_cut_off = facts.key_report.migration.as_ref().is_some_and(|migration| {
            migration.cuts_off(facts.unix_ms) && migration.unchanged().contains(&link.node.as_str())
        });
        if !is_shared && !is_cut_off && !super::strangers::is_dropped(facts, &link.address) {
            report.add(unanswered(facts, link));
        }
    }
    let flapping: Vec<&str> = facts.members.iter().filter(|m| m.flapping).map(|m| m.name.as_str()).collect();
    if !flapping.is_empty() {
        report.add(
            DoctorFinding::new("member_flapping", Severity::Warning, flapping.join(", "))
                .seen(format!("{} failed and returned several times", count(flapping.len(), "member")))
                .means("their instances are given out only if nothing better passes; if most members are affected, the cause is this host's own link")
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
    report.pass_since(before, "reach", seen);
}

/// Returns the IP address of another member, for the suggested command.
fn first_ip(facts: &Facts) -> String {
    let other = facts.members.iter().find(|member| member.name != facts.examination.node);
    other.map_or_else(|| "ADDRESS".to_owned(), |member| split(&member.address).0)
}

/// Splits an address into IP address and port.
fn split(address: &str) -> (String, String) {
    let (ip, port) = address.rsplit_once(':').unwrap_or((address, "7946"));
    (ip.trim_matches(['[', ']']).to_owned(), port.to_owned())
}

fn unanswered(facts: &Facts, link: &LinkFacts) -> DoctorFinding {
    let own = &facts.examination.node;
    let (ip, port) = split(&link.address);
    let (own_ip, own_port) = split(&facts.examination.advertised);
    let silence = format!("{} at {} answered none of six datagrams", link.node, link.address);
    let has_other_live_members =
        facts.members.iter().any(|m| m.name != *own && m.name != link.node && m.status.is_live());
    let allow = |from: &str, port: &str| {
        format!(
            "`nft add rule inet filter input ip saddr {from} udp dport {port} accept`, and check firewalls in between"
        )
    };
    match (link.small.arrived, link.status.as_str()) {
        (Some(false), _) => DoctorFinding::new("link_broken_there", Severity::Critical, format!("{own} -> {}", link.node))
            .seen(format!("{silence}; it reports through other members that none arrived"))
            .means(format!("datagrams from this host to {} are lost: the link works in one direction at most", link.node))
            .remedy(format!("on {}, allow incoming UDP: {}", link.node, allow(&own_ip, &port))),
        (Some(true), _) => DoctorFinding::new("link_broken_back", Severity::Critical, format!("{} -> {own}", link.node))
            .seen(format!("{silence}; it reports through other members that they arrived"))
            .means(format!("datagrams from {} to this host are lost: the link works in one direction only", link.node))
            .remedy(format!("on this host, allow incoming UDP: {}", allow(&ip, &own_port))),
        (None, "failed") if facts.running_at(&link.address).iter().any(|name| *name != link.node) => {
            DoctorFinding::new("member_failed", Severity::Warning, &link.node)
                .seen(format!("{silence}; {} has that address now", facts.running_at(&link.address).join(", ")))
                .means("its host was replaced or renamed, or two hosts have one address")
                .remedy(format!("if it still runs, give it another address; otherwise run `shoal force-leave {}`", link.node))
        }
        (None, "failed") => DoctorFinding::new("member_failed", Severity::Warning, &link.node)
            .seen(if has_other_live_members { format!("{silence}, and other members cannot reach it either") } else { silence })
            .means("its agent or its host is down, or a firewall or the network separates it from all members")
            .remedy(format!(
                "run `systemctl status shoal` on that host; if it will not return, run `shoal force-leave {}`",
                link.node
            )),
        (None, status) => DoctorFinding::new("member_silent", Severity::Warning, &link.node)
            .seen(format!("{silence}; its status is {status}, and other members do not know whether the datagrams arrived"))
            .means("it may have just failed, or be suspended, or run a version that does not support this examination")
            .remedy(format!("try again in ten seconds: `shoal doctor --node {}`", link.node)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use crate::model::TripFacts;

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
        assert_eq!((there.name, there.about.as_str()), ("link_broken_there", "n1 -> n2"));
        assert!(
            there.remedy.starts_with("on n2, allow incoming UDP")
                && there.remedy.contains("saddr 10.0.0.1 udp dport 7946")
        );
        let back = &found(judge, silent(Some(true), "failed"))[0];
        assert_eq!((back.name, back.about.as_str()), ("link_broken_back", "n2 -> n1"));
        assert!(back.remedy.contains("saddr 10.0.0.2"), "{}", back.remedy);
    }

    #[test]
    fn distinguishes_failed_from_silent_members() {
        let failed = &found(judge, silent(None, "failed"))[0];
        assert_eq!((failed.name, failed.severity), ("member_failed", Severity::Warning));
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
    fn names_flapping_members() {
        let flapping = &found(judge, |facts| facts.members[1].flapping = true)[0];
        assert_eq!((flapping.name, flapping.about.as_str()), ("member_flapping", "n2"));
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
