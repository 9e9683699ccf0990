//! Whether datagrams get lost at random, and whether that explains why all of some kind were lost.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count};
use shoal_protocol::model::PathSample;

/// Lost round trips from which on there is a finding. Every network loses one now and then.
const LOST_MIN: u32 = 3;
/// A cause that produces an observation more often than this explains it.
const CHANCE_MIN: f64 = 0.001;
/// The share of lost round trips at which members are marked failed by mistake.
const SEVERE: f64 = 0.6;

/// Round trips of test datagrams.
#[derive(Debug, Clone, Copy, Default)]
struct RoundTrips {
    sent: u32,
    lost: u32,
}

impl RoundTrips {
    /// Omits a size of which none was answered, since that may have another cause.
    fn of<'a>(samples: impl IntoIterator<Item = &'a PathSample>) -> Self {
        let sizes = samples
            .into_iter()
            .flat_map(|it| [(it.small_sent, it.small_answered), (it.large_sent, it.large_answered)]);
        sizes.filter(|(_, answered)| *answered > 0).fold(Self::default(), |sum, (sent, answered)| Self {
            sent: sum.sent.saturating_add(sent),
            lost: sum.lost.saturating_add(sent.saturating_sub(answered)),
        })
    }

    fn rate(self) -> f64 {
        f64::from(self.lost) / f64::from(self.sent.max(1))
    }
}

/// The members that answered at all, and the subset that lost some datagrams.
fn answering_and_lossy(facts: &Facts) -> (Vec<&PathSample>, Vec<&PathSample>) {
    let answering: Vec<_> =
        facts.examination.network.samples.iter().filter(|it| RoundTrips::of([*it]).sent > 0).collect();
    let lossy = answering.iter().copied().filter(|it| RoundTrips::of([*it]).lost > 0).collect();
    (answering, lossy)
}

/// Loss to most members points at this host.
const fn is_at_this_host(answering: usize, lossy: usize) -> bool {
    lossy >= 2 && lossy * 2 > answering
}

/// Whether random loss explains why `node` answered none of the small datagrams, or none of the large ones.
pub(super) fn explains(facts: &Facts, node: &str, is_large: bool) -> bool {
    let Some(sample) = facts.examination.network.samples.iter().find(|it| it.node == node) else {
        return false;
    };
    let (answering, lossy) = answering_and_lossy(facts);
    let of_host =
        if is_at_this_host(answering.len(), lossy.len()) { RoundTrips::of(answering).rate() } else { 0.0 };
    let sent = if is_large { sample.large_sent } else { sample.small_sent };
    // A size limit stops no small datagrams, and a firewall lets no large ones through.
    (!is_large && sample.large_answered > 0)
        || RoundTrips::of([sample]).rate().max(of_host).powf(sent.into()) > CHANCE_MIN
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let (answering, mut lossy) = answering_and_lossy(facts);
    let all = RoundTrips::of(answering.iter().copied());
    if all.lost >= LOST_MIN {
        let own = &facts.examination.node;
        let is_here = is_at_this_host(answering.len(), lossy.len());
        let (about, trips, place) = if is_here {
            let place = format!(
                "the paths to {} of {} lose datagrams, so the cause is probably at this host",
                lossy.len(),
                count(answering.len(), "member")
            );
            (own.clone(), all, place)
        } else {
            let most = lossy.iter().map(|it| RoundTrips::of([*it]).lost).max().unwrap_or(0);
            lossy.retain(|it| RoundTrips::of([*it]).lost >= most.min(2));
            let names = lossy.iter().map(|it| it.node.as_str()).collect::<Vec<_>>().join(", ");
            let place = if answering.len() == 1 {
                format!("the cause is at this host, at {names} or in between")
            } else {
                format!(
                    "the paths to other members are fine, so the cause is probably at {names} or on the way there"
                )
            };
            (format!("{own} <-> {names}"), RoundTrips::of(lossy), place)
        };
        let (rate, severity) =
            (trips.rate(), if trips.rate() < SEVERE { Severity::Warning } else { Severity::Critical });
        report.add(
            DoctorFinding::new(FindingName::PacketLoss, severity, about)
                .of_nodes(is_here.then_some(own))
                .seen(format!(
                    "{} of {} round trips were lost ({:.0} %); if both directions are equally lossy, each \
                     loses {:.1} % of its datagrams",
                    trips.lost,
                    trips.sent,
                    rate * 100.0,
                    (1.0 - (1.0 - rate).sqrt()) * 100.0
                ))
                .means(format!("{place}; changes spread more slowly, and with heavy loss members are suspected by mistake"))
                .remedy("look for errors and drops with `ip -s link` on those hosts, and check cables, switch ports and saturated links"),
        );
    }
    let is_closed = |sample: &&PathSample| {
        sample.newcomer_arrived == Some(false)
            && (sample.small_sent, sample.large_sent) == (sample.small_answered, sample.large_answered)
    };
    let closed: Vec<&PathSample> = facts.examination.network.samples.iter().filter(is_closed).collect();
    if !closed.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::ClosedToNewHosts, Severity::Warning, super::listed(closed.iter().map(|sample| &sample.node)))
                .seen("datagrams from this agent's gossip port arrive there, but those from a new port do not")
                .means("a stateful firewall probably passes only the peers that those hosts have contacted, so no new host could join")
                .remedy("allow incoming UDP to the gossip port there from any source port, as with `firewall-cmd --add-port=7946/udp`"),
        );
    }
    if all.sent > 0 {
        report.pass_since(
            before,
            "loss",
            format!("{} of {} test datagrams were answered", all.sent - all.lost, all.sent),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, link, member, names};
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};
    use shoal_protocol::model::TripFacts;

    /// Adds a member that got 24 datagrams of each size, and answered so many.
    fn add(facts: &mut Facts, n: u8, [small_answered, large_answered]: [u32; 2]) {
        let mut link = link(n);
        let none = TripFacts { rtt_us: None, arrived: Some(false) };
        link.small = if small_answered == 0 { none } else { link.small };
        link.large = if large_answered == 0 { none } else { link.large };
        let sent = if small_answered + large_answered == 0 { 10 } else { 24 };
        let node = link.node.clone();
        facts.examination.network.samples.push(PathSample {
            node,
            newcomer_arrived: None,
            small_sent: sent,
            small_answered,
            large_sent: sent,
            large_answered,
        });
        facts.examination.links.push(link);
        facts.members.push(member(n, "alive"));
    }

    fn all(facts: &Facts, report: &mut DoctorReport) {
        *report = super::super::judge(facts);
    }

    #[test]
    fn names_the_rate_and_where_the_loss_is() {
        let with = |answered: [[u32; 2]; 3]| {
            found(all, |facts| (4..).zip(answered).for_each(|(n, it)| add(facts, n, it)))
        };
        let [here] = &with([[15, 15], [16, 15], [15, 16]])[..] else { panic!("one finding") };
        assert_eq!((here.name.as_str(), here.about.as_str()), ("packet_loss", "n1"));
        assert!(here.seen.contains("52 of 144") && here.seen.contains("20.1 %"), "{}", here.seen);
        assert_eq!(with([[24, 24], [16, 15], [24, 24]])[0].about, "n1 <-> n5");
        assert_eq!(with([[24, 23], [24, 24], [24, 24]]), []);
    }

    #[test]
    fn random_loss_is_not_taken_for_a_size_limit_or_a_firewall_and_hides_neither() {
        let mut rng = rand::rngs::SmallRng::seed_from_u64(1);
        for round in 0..2_000 {
            let (arrives, has_fault) = (rng.random_range(0.45..0.85), round % 2 == 0);
            let mut answered = || (0..24).filter(|_| rng.random_bool(arrives)).count() as u32;
            let names = names(all, |facts| {
                (4..9).for_each(|n| add(facts, n, [answered(), answered()]));
                if has_fault {
                    add(facts, 9, [answered().max(12), 0]);
                }
            });
            let expected: &[&str] =
                if has_fault { &["large_lost_there", "packet_loss"] } else { &["packet_loss"] };
            assert!(
                names.len() == expected.len() && expected.iter().all(|it| names.contains(it)),
                "{round}: {names:?}"
            );
        }
        let severe = names(all, |facts| {
            (4..).zip([[2, 0], [3, 2], [0, 1], [0, 0]]).for_each(|(n, it)| add(facts, n, it))
        });
        assert_eq!(severe, ["packet_loss"]);
    }
}
