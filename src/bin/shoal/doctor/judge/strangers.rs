//! Senders whose datagrams are dropped, because of another key, cluster, version or user.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, show_span};
use shoal::host::os::shell_word;
use shoal_protocol::model::{MemberStatus, StrangerFacts};

/// If the last datagram is older than this, the finding is only a note.
const RECENT_MS: u64 = 120_000;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    if let Some(why) = &facts.examination.socket.open_to_all_users {
        report.add(
            DoctorFinding::new(FindingName::GossipOpenToAllUsers, Severity::Note, &facts.examination.node)
                .seen(format!("this agent has no key, and cannot find out which user has sent a datagram: {why}"))
                .means("every user of this host can join this agent, read its catalog and register services")
                .remedy("if other people use this host, start the agent with a key file (`shoal keygen FILE`, --key-file FILE)"),
        );
    }
    for stranger in &facts.examination.strangers {
        if let Some((name, mut means, mut remedy)) = explain(facts, stranger) {
            if let Some(node) = lacks_former_settings(facts, stranger) {
                means = format!(
                    "a migration is open, and {node} has the new settings without the former_ settings, so it cannot talk to hosts that have not changed"
                );
                remedy = format!(
                    "add the former_ settings of the other changed hosts on {node}, and restart its agent"
                );
            }
            // Port scanners send malformed datagrams all the time.
            let severity = if stranger.ago_ms < RECENT_MS && name != FindingName::Malformed {
                Severity::Warning
            } else {
                Severity::Note
            };
            let known = facts.members.iter().find(|m| m.address == stranger.address);
            let about = match known {
                Some(member) => format!("{} at {}", member.name, stranger.address),
                None => stranger.address.clone(),
            };
            report.add(
                DoctorFinding::new(name, severity, about)
                    .seen(format!(
                        "{} datagrams dropped ({}), the last {} ago",
                        stranger.count,
                        stranger.why,
                        show_span(stranger.ago_ms)
                    ))
                    .means(means)
                    .remedy(remedy),
            );
        }
    }
    report.pass_since(before, "strangers", "no datagrams dropped because of another key, cluster or version");
}

/// The host to correct if this one and the sender are members on different sides of an open migration. They would
/// understand each other if the one that has changed still accepted the former name and keys.
fn lacks_former_settings<'a>(facts: &'a Facts, stranger: &StrangerFacts) -> Option<&'a str> {
    let migration = facts.key_report.migration.as_ref().filter(|it| !it.cuts_off(facts.unix_ms))?;
    let is_envelope =
        matches!(stranger.why.as_str(), "unknown_key" | "unsealed" | "other_cluster" | "forged");
    let sender = facts.members.iter().find(|it| is_envelope && it.address == stranger.address)?;
    let own = &facts.examination.node;
    let changed = match (migration.has_changed(own)?, migration.has_changed(&sender.name)?) {
        (true, false) => own,
        (false, true) => &sender.name,
        _ => return None,
    };
    (!migration.is_configured_on(changed)).then_some(changed)
}

/// Whether an agent runs at this address, and a finding says why its datagrams are dropped.
pub(super) fn is_dropped(facts: &Facts, address: &str) -> bool {
    let is_all =
        |why: &str| matches!(why, "other_cluster" | "unknown_key" | "unsealed" | "version" | "other_user");
    facts
        .examination
        .strangers
        .iter()
        .any(|it| it.address == address && it.ago_ms < RECENT_MS && is_all(&it.why))
}

/// Returns the name of the finding, what it means and what to do.
fn explain(facts: &Facts, stranger: &StrangerFacts) -> Option<(FindingName, String, String)> {
    let (e, addr) = (&facts.examination, &stranger.address);
    let text = |s: &str| s.to_owned();
    let former = facts.members.iter().find(|m| m.address == *addr && !m.status.is_live());
    Some(match stranger.why.as_str() {
        "other_user" => (
            FindingName::OtherUser,
            text(
                "this agent has no key, so it accepts gossip only from its own user, and that socket belongs to another user or was closed",
            ),
            text(
                "if both belong to one cluster, give them the same --key-file, run them as one user, or start both with --allow-plaintext",
            ),
        ),
        "unknown_key" if !e.sealed => (
            FindingName::SealedElsewhere,
            text("that host encrypts its gossip, but this agent has no key: the two cannot communicate"),
            text(
                "start this agent with the cluster's key file (--key-file FILE, mode 0600), and without allow_plaintext",
            ),
        ),
        "unknown_key" => (
            FindingName::UnknownKey,
            text(
                "that host encrypts with a key that this agent does not have: it belongs to another cluster, one of \
                the two missed a key rotation, or it has a new key file whose rollout has not reached this host yet",
            ),
            e.key_advice.clone().filter(|advice| advice.starts_with(addr.as_str())).unwrap_or_else(|| {
                format!(
                    "compare `shoal keyring list` on this host and at {addr}; on the host that lacks its \
                    cluster's current key, make that key the only one in the key file, and restart the \
                    agent"
                )
            }),
        ),
        "unsealed" => (
            FindingName::Unsealed,
            text("that host does not encrypt its gossip, but this cluster does: the host cannot join"),
            format!(
                "start the agent at {addr} with the cluster's key file (--key-file FILE), and without allow_plaintext"
            ),
        ),
        "forged" => (
            FindingName::Forged,
            text(
                "the datagrams name a key of this cluster, but do not decrypt with it: the sender has the same key and \
                another cluster name, the datagrams were damaged, or this is an attack",
            ),
            format!(
                "compare `shoal info` (cluster, encryption) at {addr} with this host; if that host is not yours, \
                block it (`nft insert rule inet filter input ip saddr {} drop`)",
                ip(addr)
            ),
        ),
        "other_cluster" if facts.is_alone() && former.is_none() && facts.links.is_empty() => (
            FindingName::OtherCluster,
            format!(
                "that host has another cluster name than {:?}, and this agent has no other member: its own name may be \
                the wrong one",
                e.cluster
            ),
            format!(
                "compare `cluster` in `shoal info` here and at {addr}; correct it on the host that is new or was changed"
            ),
        ),
        "other_cluster" if former.is_some() => (
            FindingName::MemberMoved,
            text("this former member runs with another cluster name now, and still calls this host"),
            format!(
                "if that is a mistake, correct `cluster` there; otherwise remove this host from its join list{}",
                former.filter(|m| m.status == MemberStatus::Failed).map_or(String::new(), |m| format!(
                    ", and run `shoal force-leave {}`",
                    shell_word(&m.name)
                ))
            ),
        ),
        "malformed" => (
            FindingName::Malformed,
            text(
                "the sender is no agent: a port scanner, or Consul, Serf or Docker Swarm, whose gossip can use the same port",
            ),
            format!("nothing is harmed; on that host, `ss -uanp` shows which program uses {addr}"),
        ),
        "other_cluster" if facts.links.iter().any(|link| !link.is_heard && link.here.is_some()) => (
            FindingName::OtherCluster,
            text(
                "that host belongs to another cluster, or to a link with other names: this agent ignores its data",
            ),
            format!(
                "if {addr} is a gateway host of a linked cluster, compare `cluster` and [[link]] on both sides; otherwise \
                compare `cluster` in `shoal info` here and there"
            ),
        ),
        "other_cluster" => (
            FindingName::OtherCluster,
            format!(
                "the cluster of that host has another name than {:?}: this agent ignores its data",
                e.cluster
            ),
            // Either host may be the one that has missed a rename.
            format!(
                "compare `cluster` in `shoal info` here and at {addr}; if both belong to one cluster, give its current \
                name to the host that lacks it; otherwise remove this host's address from the other's join list"
            ),
        ),
        "version" => (
            FindingName::OtherProtocol,
            text("that host uses another version of the protocol"),
            format!("install the same version on both hosts: this one is {}", e.version),
        ),
        "oversize" => (
            FindingName::DatagramsTooLarge,
            format!(
                "that host sends larger datagrams than this agent accepts ({} bytes)",
                e.socket.datagram_max
            ),
            text("set max_datagram_bytes to the same value on all hosts, and restart the agents"),
        ),
        _ => return None,
    })
}

fn ip(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(ip, _)| ip.trim_matches(['[', ']']))
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;

    fn stranger(why: &'static str, ago_ms: u64) -> impl FnOnce(&mut Facts) {
        move |facts| {
            facts.examination.strangers.push(StrangerFacts {
                address: "10.0.0.9:7946".to_owned(),
                why: why.to_owned(),
                count: 7,
                ago_ms,
                name: None,
            });
        }
    }

    #[test]
    fn each_reason_has_a_finding_with_a_remedy() {
        for (why, name, to_do) in [
            ("unknown_key", "unknown_key", "the only one in the key file"),
            ("unsealed", "unsealed", "start the agent at 10.0.0.9:7946"),
            ("forged", "forged", "ip saddr 10.0.0.9 drop"),
            ("other_cluster", "other_cluster", "give its current name to the host that lacks it"),
            ("version", "other_protocol", "this one is 0.8.0"),
            ("oversize", "datagrams_too_large", "max_datagram_bytes"),
        ] {
            let finding = &found(judge, stranger(why, 5_000))[0];
            assert_eq!((finding.name.as_str(), finding.severity), (name, Severity::Warning));
            assert!(finding.remedy.contains(to_do), "{}", finding.remedy);
            assert_eq!(finding.seen, format!("7 datagrams dropped ({why}), the last 5s ago"));
        }
        assert!(found(judge, stranger("name_taken", 0)).is_empty(), "the examination of names covers this");
    }

    #[test]
    fn old_datagrams_are_a_note_and_members_are_named() {
        assert_eq!(found(judge, stranger("forged", 600_000))[0].severity, Severity::Note);
        let plain = found(judge, |facts| {
            stranger("unknown_key", 0)(facts);
            facts.examination.sealed = false;
            facts.examination.strangers[0].address = "10.0.0.2:7946".to_owned();
        });
        assert_eq!(
            (plain[0].name.as_str(), plain[0].about.as_str()),
            ("sealed_elsewhere", "n2 at 10.0.0.2:7946")
        );
    }
}
