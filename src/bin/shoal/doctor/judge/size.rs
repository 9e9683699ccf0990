//! Whether datagrams of the maximum size arrive.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let max = e.socket.datagram_max;
    let reached = || e.links.iter().filter(|link| link.small.rtt_us.is_some());
    for link in reached()
        .filter(|link| link.large.rtt_us.is_none() && !super::loss::explains(facts, &link.node, true))
    {
        let (name, about, way) = match link.large.arrived {
            Some(false) => (
                FindingName::LargeLostThere,
                format!("{} -> {}", e.node, link.node),
                "on the way to the member",
            ),
            Some(true) => {
                (FindingName::LargeLostBack, format!("{} -> {}", link.node, e.node), "on the way back")
            }
            None => {
                (FindingName::LargeLost, format!("{} <-> {}", e.node, link.node), "in one direction or both")
            }
        };
        let ip = link.address.rsplit_once(':').map_or(link.address.as_str(), |(ip, _)| ip);
        // An agent drops datagrams above its own limit.
        let [or_setting, or_same] = match link.large.arrived {
            Some(true) => [""; 2].map(str::to_owned),
            _ => [
                format!("{} has a smaller max_datagram_bytes than this host, or ", link.node),
                format!(
                    "; if `shoal doctor` on {} reports datagrams_too_large, use its value here",
                    link.node
                ),
            ],
        };
        report.add(
            DoctorFinding::new(name, Severity::Critical, about)
                .seen(format!(
                    "small datagrams were answered, but all of {max} bytes were lost {way} ({})",
                    link.address
                ))
                .means(format!(
                    "{or_setting}a device in between (a tunnel or an overlay network) has a smaller MTU and drops \
                     fragments: members look alive, but records and repairs do not arrive"
                ))
                // The header of ICMP is as long as that of UDP, so the sizes are the same.
                .remedy(format!(
                    "find the largest size that `ping -M do -s {max} {ip}` answers, and set max_datagram_bytes to it on \
                     all hosts (at least 1200); or raise the MTU in between{or_same}"
                )),
        );
    }
    let seen = match reached().filter(|link| link.large.rtt_us.is_some()).count() {
        0 => "no member to test with".to_owned(),
        n => format!("datagrams of {max} bytes get through to {} and back", count(n, "member")),
    };
    report.pass_since(before, "size", seen);
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use shoal_protocol::model::TripFacts;

    fn narrow(arrived: Option<bool>) -> impl FnOnce(&mut Facts) {
        move |facts| facts.examination.links[1].large = TripFacts { rtt_us: None, arrived }
    }

    #[test]
    fn names_the_direction_if_it_is_known() {
        let there = &found(judge, narrow(Some(false)))[0];
        assert_eq!((there.name.as_str(), there.about.as_str()), ("large_lost_there", "n1 -> n3"));
        assert!(there.remedy.contains("`ping -M do -s 1400 10.0.0.3`") && there.seen.contains("1400 bytes"));
        assert!(there.means.starts_with("n3 has a smaller max_datagram_bytes"));
        assert_eq!(found(judge, narrow(Some(true)))[0].about, "n3 -> n1");
        assert_eq!(names(judge, narrow(None)), ["large_lost"]);
    }

    #[test]
    fn reports_no_size_problem_if_small_datagrams_are_lost_too() {
        let dead = |facts: &mut Facts| {
            facts.examination.links[0].small = TripFacts::default();
            facts.examination.links[0].large = TripFacts::default();
        };
        assert!(names(judge, dead).is_empty());
    }
}
