//! Links with other clusters.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed, show_span};
use shoal_protocol::model::{ClusterLink, LinkCounts, MemberStatus};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    for link in &facts.links {
        if link.is_heard {
            continue;
        }
        match &link.here {
            Some(here) if here.speaks => report.add(explain(facts, link, here)),
            // The speakers know more.
            _ => report.add(
                DoctorFinding::new(FindingName::ClusterSilent, Severity::Warning, &link.cluster)
                    .seen(silence(facts, link))
                    .means(match link.silent_since_unix_ms {
                        Some(_) if link.is_stale => {
                            "none of its instances passes, because stale_after is over"
                        }
                        Some(_) => "reads of this cluster are answered with its last known state",
                        None => "its services cannot be looked up",
                    })
                    .remedy(gateway_remedy(facts, link)),
            ),
        }
    }
    if !facts.links.is_empty() {
        report.pass_since(
            before,
            "links",
            format!("{} linked and heard", count(facts.links.len(), "cluster")),
        );
    }
}

/// What to do on a host that is no gateway host.
fn gateway_remedy(facts: &Facts, link: &ClusterLink) -> String {
    if !link.through.is_empty() {
        return format!("run `shoal doctor` on {}", link.through.join(" or "));
    }
    let configure = "configure [[link]] on a running host, give it the tag in `speakers` if the link has one, and restart its agent";
    let failed: Vec<&str> = facts
        .members
        .iter()
        .filter(|it| it.status == MemberStatus::Failed)
        .map(|it| it.name.as_str())
        .collect();
    if failed.is_empty() {
        return format!("this cluster has no gateway host for the link: {configure}");
    }
    format!(
        "no gateway host for it is running: if one is among the failed members ({}), bring it back; or {configure}",
        listed(failed)
    )
}

fn silence(facts: &Facts, link: &ClusterLink) -> String {
    match link.silent_since_unix_ms {
        Some(since) => {
            let span = show_span(facts.unix_ms.saturating_sub(since));
            format!("nothing was heard from cluster {} for {span}", link.cluster)
        }
        None => format!("nothing was ever heard from cluster {}", link.cluster),
    }
}

/// Says why a link that this host speaks on does not work.
fn explain(facts: &Facts, link: &ClusterLink, here: &LinkCounts) -> DoctorFinding {
    let (cluster, own) = (&link.cluster, &facts.examination.cluster);
    let dropped = |why: &str| here.dropped.get(why).is_some_and(|count| *count > 0);
    let strangers = &facts.examination.strangers;
    // A link that has worked before has no unanswered join addresses.
    let is_asked = |address: &String| here.unanswered.is_empty() || here.unanswered.contains(address);
    let has_other_name = strangers.iter().find(|it| it.why == "other_cluster" && is_asked(&it.address));
    let finding =
        DoctorFinding::new(FindingName::LinkDown, Severity::Warning, cluster).seen(silence(facts, link));
    if dropped("unknown_key") || dropped("forged") || dropped("unsealed") {
        return finding
            .means("its datagrams arrive, but this host cannot decrypt them: the two clusters have different keys for this link")
            .remedy("copy the file in key_file of this [[link]] to the speakers of the other cluster, and restart them");
    }
    if let Some(host) = has_other_name {
        return finding
            .means(format!("{} answers, but for another link: the names in the two configurations do not match", host.address))
            .remedy(format!(
                "this [[link]] has cluster = {cluster:?}; the other side needs [[link]] with cluster = {own:?}, and its own \
                 `cluster` must be {cluster:?}; if it was renamed, put its new name into this [[link]] and restart the agent. If \
                 the names are right, the address is in `join` of the wrong [[link]], here or there"
            ));
    }
    let mut tried: Vec<&str> = link.speakers.iter().map(|it| it.address.as_str()).collect();
    tried.extend(here.unanswered.iter().map(String::as_str));
    tried.sort_unstable();
    tried.dedup();
    let asked = if tried.is_empty() { "the last known hosts".to_owned() } else { tried.join(", ") };
    let is_ipv6 = |address: &str| address.starts_with('[');
    let advertised = &facts.examination.advertised;
    if !tried.is_empty() && tried.iter().all(|it| is_ipv6(it) != is_ipv6(advertised)) {
        return finding
            .means(format!("this agent gossips at {advertised}, and cannot send to {asked}: the IP versions differ"))
            .remedy(
                "linked clusters must gossip over the same IP version: put addresses of this version into `join` of this \
                 [[link]], or change `bind` in one of the clusters",
            );
    }
    // A link that has worked has received datagrams too.
    if link.silent_since_unix_ms.is_none() && here.datagrams_received > 0 {
        let tried = if tried.is_empty() { String::new() } else { format!(" (this host has tried {asked})") };
        return finding
            .means(format!(
                "its datagrams arrive, but the link does not come up{tried}: a firewall translates addresses, or drops one direction"
            ))
            .remedy(
                "on each gateway host behind NAT, set advertise_wan to the address at which the other cluster sees it, and \
                 restart its agent. If that is set, the NAT may change the port: forward a fixed UDP port to each gateway host, \
                 and put it into advertise_wan. Otherwise allow UDP in both directions (docs/operations/segments.md)",
            );
    }
    if here.unanswered.is_empty() && here.datagrams_sent == 0 {
        return finding.means("no address of a host there is known").remedy(
            "check the names in `join` of this [[link]]: `shoal monitor` shows why they cannot be resolved",
        );
    }
    finding
        .means(format!(
            "no answer from {asked}: the link has a different key or different names there, no agent runs \
             there, a firewall drops UDP, or a gateway host behind NAT advertises an address that the other \
             cluster cannot reach"
        ))
        .remedy(format!(
            "check that the addresses in `join` of this [[link]] belong to cluster {cluster}. Then run `shoal doctor` there, because \
             only the receiver can tell a wrong key or name. That agent needs the same key_file, \
             cluster = {cluster:?} (if it was renamed, put its new name into this [[link]]), and [[link]] cluster = {own:?}. \
             If nothing arrives there, open the gossip port for UDP between the speakers of both clusters (docs/operations/segments.md), \
             and set advertise_wan on each gateway host behind NAT, in either cluster"
        ))
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;

    fn down(change: impl FnOnce(&mut LinkCounts)) -> ClusterLink {
        let mut here = LinkCounts {
            speaks: true,
            datagrams_sent: 9,
            unanswered: vec!["10.9.0.1:7946".to_owned()],
            ..Default::default()
        };
        change(&mut here);
        ClusterLink { cluster: "eu".to_owned(), here: Some(here), ..ClusterLink::default() }
    }

    fn reason(link: ClusterLink, change: impl FnOnce(&mut Facts)) -> String {
        let found = found(judge, |facts| {
            facts.links = vec![link];
            change(facts);
        });
        assert_eq!(found.len(), 1, "{found:#?}");
        format!("{} {}", found[0].means, found[0].remedy)
    }

    #[test]
    fn silent_links_are_explained() {
        let other_key = down(|here| here.dropped = [("unknown_key".to_owned(), 3)].into());
        assert!(reason(other_key, |_| {}).contains("different keys"));
        for cause in ["firewall", "key_file", "renamed", "`join`", "`shoal doctor` there"] {
            assert!(reason(down(|_| {}), |_| {}).contains(cause), "{cause}");
        }
        let stranger = shoal_protocol::model::StrangerFacts {
            address: "10.9.0.1:7946".to_owned(),
            why: "other_cluster".to_owned(),
            ..Default::default()
        };
        assert!(
            reason(down(|_| {}), |facts| facts.examination.strangers = vec![stranger])
                .contains("do not match")
        );
        let nobody =
            ClusterLink { cluster: "eu".to_owned(), through: vec!["n2".to_owned()], ..Default::default() };
        assert!(reason(nobody.clone(), |_| {}).contains("on n2"));
        let has_failed = |facts: &mut Facts| facts.members[1].status = MemberStatus::Failed;
        assert!(
            reason(ClusterLink { through: Vec::new(), ..nobody }, has_failed).contains("failed members (n2)")
        );
        assert!(reason(down(|here| here.datagrams_received = 9), |_| {}).contains("fixed UDP port"));
        let ipv6 = down(|here| here.unanswered = vec!["[fd00::1]:7946".to_owned()]);
        assert!(reason(ipv6, |_| {}).contains("IP versions differ"));
    }

    #[test]
    fn advice_names_advertise_wan_and_every_address_that_was_tried() {
        let speakers = vec![shoal_protocol::model::ClusterSpeaker {
            node: "far".to_owned(),
            address: "192.168.0.5:7946".to_owned(),
        }];
        for (silent_since_unix_ms, received) in [(None, 0), (None, 9), (Some(1), 9)] {
            let link = down(|here| here.datagrams_received = received);
            let reason =
                reason(ClusterLink { silent_since_unix_ms, speakers: speakers.clone(), ..link }, |_| {});
            for part in ["advertise_wan", "10.9.0.1:7946", "192.168.0.5:7946"] {
                assert!(reason.contains(part), "{reason}");
            }
        }
    }

    #[test]
    fn heard_links_pass() {
        let link = ClusterLink { cluster: "eu".to_owned(), is_heard: true, ..ClusterLink::default() };
        assert!(found(judge, |facts| facts.links = vec![link]).is_empty());
    }
}
