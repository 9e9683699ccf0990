//! Whether other members can reach the address that this agent advertises.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;
use shoal::host::os::shell_word;
use std::collections::BTreeSet;
use std::net::SocketAddr;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    for lost in &e.lost_addresses {
        let flag = lost.key.as_str();
        report.add(
            DoctorFinding::new(FindingName::AddressGone, Severity::Critical, &lost.address)
                .seen(format!("{flag} = {:?}: this host no longer has the address {}", lost.configured, lost.address))
                .means(match flag {
                    "http" | "xds" | "dns" => "clients cannot reach the service at this address",
                    _ => "datagrams from other members do not arrive, so they mark this node as failed",
                })
                .remedy(format!(
                    "`ip addr` shows the addresses of this host; the agent recovers when the address is back. If the \
                     address changed permanently, start the agent with --{flag} and an interface, a network or \
                     \"private\": it then follows changes of the address"
                )),
        );
    }
    let mut taken = BTreeSet::new();
    let repeated: BTreeSet<&str> =
        facts.members.iter().map(|m| m.address.as_str()).filter(|at| !taken.insert(*at)).collect();
    for (address, names) in
        repeated.into_iter().map(|at| (at, facts.running_at(at))).filter(|(_, names)| names.len() > 1)
    {
        report.add(
            DoctorFinding::new(FindingName::AddressShared, Severity::Critical, address)
                .of_address(address)
                .seen(format!("{} have one address, {address}", names.join(" and ")))
                .means("datagrams and requests reach either host by chance; if one has just replaced the other, this ends in seconds")
                .remedy("compare `ip addr` and the setting advertise on these hosts, and give one of them another address"),
        );
    }
    let Ok(advertised) = e.advertised.parse::<SocketAddr>() else { return };
    let of = |text: &str| text.parse::<SocketAddr>().ok();
    let others = || facts.members.iter().filter(|m| m.name != e.node && m.status.is_live());
    let on_other_hosts: Vec<&str> = others()
        .filter(|m| of(&m.address).is_some_and(|addr| !addr.ip().is_loopback()))
        .map(|m| m.address.as_str())
        .collect();
    let remedy = |example: &str| {
        format!(
            "start the agent with --advertise ADDRESS:{}, an address at which other hosts can reach this host{example}",
            advertised.port()
        )
    };
    if advertised.ip().is_unspecified() || (advertised.ip().is_loopback() && !on_other_hosts.is_empty()) {
        let example = on_other_hosts.first().map(|addr| format!(" (another member is at {addr})"));
        report.add(
            DoctorFinding::new(FindingName::AdvertiseUnreachable, Severity::Critical, &e.node)
                .seen(format!("this agent advertises {advertised}, and {} members are on other hosts", on_other_hosts.len()))
                .means("datagrams to that address do not leave the sender's host, so other hosts cannot reach this agent")
                .remedy(remedy(&example.unwrap_or_default())),
        );
    }
    let on_loopback: Vec<&str> = others()
        .filter(|m| of(&m.address).is_some_and(|addr| addr.ip().is_loopback()))
        .map(|m| m.name.as_str())
        .collect();
    if !advertised.ip().is_loopback() && !on_loopback.is_empty() {
        let names = on_loopback.join(", ");
        report.add(
            DoctorFinding::new(FindingName::MemberOnLoopback, Severity::Critical, &names)
                .seen(format!("{names} advertise a loopback address, and this host is at {advertised}"))
                .means("other hosts cannot reach them")
                .remedy(format!(
                    "on {names}, start the agent with --bind or --advertise and an address of that host"
                )),
        );
    }
    let seen: BTreeSet<SocketAddr> = e.links.iter().filter_map(|link| of(link.saw.as_deref()?)).collect();
    let differs: Vec<&SocketAddr> =
        seen.iter().filter(|addr| **addr != advertised && !addr.ip().is_loopback()).collect();
    if !differs.is_empty() && !advertised.ip().is_loopback() {
        let list = differs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let moved = differs.iter().all(|addr| addr.ip() == advertised.ip());
        let what = if moved { "another port" } else { "another address" };
        let cause = if moved {
            ". If this agent is in a container that was replaced, the connection tracking of its host still leads the \
             published port to the former one. Members follow the agent to the other port"
        } else {
            ""
        };
        report.add(
            DoctorFinding::new(FindingName::SeenElsewhere, Severity::Warning, &e.node)
                .seen(format!("other members receive this agent's datagrams from {list}, but it advertises {advertised}"))
                .means(format!(
                    "there is address translation or a second interface: answers to this agent arrive, but whether \
                     other members can contact it at {advertised} depends on how {what} is mapped{cause}"
                ))
                .remedy(format!(
                    "run `shoal doctor --node {}` on another host; if it cannot reach this host, {}",
                    shell_word(&e.node),
                    remedy("")
                )),
        );
    }
    let confirmed =
        if seen.is_empty() { "no member was asked about it" } else { "other members see the same address" };
    report.pass_since(before, "address", format!("this agent advertises {advertised}; {confirmed}"));
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use shoal_protocol::model::LostAddress;

    #[test]
    fn finds_loopback_addresses_in_a_cluster_of_several_hosts() {
        let own = found(judge, |facts| facts.examination.advertised = "127.0.0.1:7946".to_owned());
        assert_eq!((own[0].name.as_str(), own[0].severity), ("advertise_unreachable", Severity::Critical));
        assert!(
            own[0].remedy.contains("--advertise ADDRESS:7946") && own[0].remedy.contains("10.0.0.2:7946")
        );
        let theirs = found(judge, |facts| facts.members[1].address = "127.0.0.1:7946".to_owned());
        assert_eq!((theirs[0].name.as_str(), theirs[0].about.as_str()), ("member_on_loopback", "n2"));
    }

    #[test]
    fn names_the_lost_address_and_its_configuration_key() {
        let gone = &found(judge, |facts| {
            let lost = ["bind", "10.0.0.1:7946", "10.0.0.1:7946"].map(str::to_owned);
            let [key, configured, address] = lost;
            facts.examination.lost_addresses = vec![LostAddress { key, configured, address }];
        })[0];
        assert_eq!((gone.name.as_str(), gone.severity), ("address_gone", Severity::Critical));
        assert!(
            gone.seen.contains("no longer has the address 10.0.0.1:7946") && gone.remedy.contains("--bind")
        );
    }

    #[test]
    fn accepts_loopback_addresses_on_one_host() {
        let local = |facts: &mut Facts| {
            facts.examination.advertised = "127.0.0.1:1001".to_owned();
            for (n, member) in facts.members.iter_mut().enumerate() {
                member.address = format!("127.0.0.1:{}", 1_001 + n);
            }
            for link in &mut facts.examination.links {
                link.saw = Some("127.0.0.1:1001".to_owned());
            }
        };
        assert!(names(judge, local).is_empty());
    }

    #[test]
    fn finds_address_translation() {
        let seen = found(judge, |facts| facts.examination.links[0].saw = Some("192.0.2.1:40000".to_owned()));
        assert_eq!((seen[0].name.as_str(), seen[0].severity), ("seen_elsewhere", Severity::Warning));
        assert!(seen[0].seen.contains("192.0.2.1:40000"));
    }
}
