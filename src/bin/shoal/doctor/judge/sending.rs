//! Whether this host's own kernel refuses to send to members or join addresses.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, listed, split_address};
use shoal_protocol::model::{MemberStatus, RefusedSend};

/// The refusals that matter. An old address without a route does not.
fn refusals(facts: &Facts) -> impl Iterator<Item = &RefusedSend> {
    facts.examination.network.refused_sends.iter().filter(|refused| {
        let is_join = facts.examination.joins.iter().any(|it| it.address.as_ref() == Some(&refused.address));
        let link = facts.examination.links.iter().find(|it| it.address == refused.address);
        let is_member =
            facts.members.iter().any(|it| it.address == refused.address && it.status != MemberStatus::Left);
        // A rule that drops at random is loss.
        let has_answered = link.is_some_and(|it| it.small.rtt_us.is_some());
        (is_member && !has_answered && (link.is_some() || refused.by_firewall))
            || (is_join && facts.is_alone())
    })
}

/// Whether a finding says that sends to this address are refused.
pub(super) fn is_refused(facts: &Facts, address: &str) -> bool {
    refusals(facts).any(|refused| refused.address == address)
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for by_firewall in [true, false] {
        let refused: Vec<&RefusedSend> = refusals(facts).filter(|it| it.by_firewall == by_firewall).collect();
        let Some(first) = refused.first() else { continue };
        let (ip, port) = split_address(&first.address);
        let (cause, remedy) = if by_firewall {
            let remedy = format!(
                "on this host, allow outgoing UDP: `nft insert rule inet filter output udp dport {port} accept` (`nft list \
                 ruleset` shows the rules); if no rule drops it, look for a full connection table in `dmesg`"
            );
            ("this host's own firewall drops outgoing gossip", remedy)
        } else {
            (
                "this host has no usable route there",
                format!("on this host, check `ip route get {ip}` and `ip link`"),
            )
        };
        let addresses = listed(refused.iter().map(|it| it.address.as_str()));
        report.add(
            DoctorFinding::new(FindingName::SendsRefused, Severity::Critical, &facts.examination.node)
                .seen(format!("the kernel refuses to send to {addresses}: {}", first.error))
                .means(format!(
                    "{cause}, so this agent and its peers there mark each other as failed, \
                    although they may be fine"
                ))
                .remedy(remedy),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;
    use shoal_protocol::model::TripFacts;

    #[test]
    fn refused_sends_are_the_only_finding_about_the_members_behind_them() {
        let found = found(
            |facts, report| *report = super::super::judge(facts),
            |facts| {
                facts.examination.since_heard_ms = Some(60_000);
                for (link, member) in facts.examination.links.iter_mut().zip(&mut facts.members[1..]) {
                    (link.small, link.large, link.status) =
                        (TripFacts::default(), TripFacts::default(), "failed".to_owned());
                    member.status = MemberStatus::Failed;
                    let (address, error) = (link.address.clone(), "operation not permitted".to_owned());
                    facts.examination.network.refused_sends.push(RefusedSend {
                        address,
                        error,
                        by_firewall: true,
                    });
                }
                facts
                    .examination
                    .network
                    .refused_sends
                    .push(RefusedSend { address: "192.0.2.1:7946".to_owned(), ..RefusedSend::default() });
            },
        );
        let [one] = &found[..] else { panic!("{found:#?}") };
        assert_eq!(
            one.seen,
            "the kernel refuses to send to 10.0.0.2:7946, 10.0.0.3:7946: operation not permitted"
        );
    }
}
