//! The wall clocks of the members. The protocol does not depend on them, but people compare times in logs.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, show_span, times};

/// Difference from which on a clock counts as wrong. Synchronized clocks differ by much less.
const SKEW_MS: u64 = 2_000;
/// If the clock was set longer ago than this, the finding is only a note.
const RECENT_MS: u64 = 3_600_000;

const MEANS: &str = "membership and services do not depend on the clock, but times in logs and events cannot be \
    compared, and certificates may be rejected";
const REMEDY: &str = "synchronize the clock: `timedatectl set-ntp true`, then `timedatectl timesync-status` or `chronyc tracking`";

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let skews: Vec<(&str, i64)> =
        e.links.iter().filter_map(|link| Some((link.node.as_str(), link.skew_ms?))).collect();
    let off = |skew: i64| skew.unsigned_abs() >= SKEW_MS;
    let wrong: Vec<&(&str, i64)> = skews.iter().filter(|(_, skew)| off(*skew)).collect();
    // If most clocks differ from this host's clock, this host's clock is the wrong one.
    if wrong.len() >= 2 && wrong.len() * 2 > skews.len() {
        let typical = median(wrong.iter().map(|(_, skew)| *skew).collect());
        report.add(
            DoctorFinding::new(FindingName::ClockSkew, Severity::Warning, &e.node)
                .of_nodes([&e.node])
                .seen(format!(
                    "{} of {} members: {}",
                    wrong.len(),
                    skews.len(),
                    ahead(typical, "their clocks")
                ))
                .means(MEANS)
                .remedy(format!("on this host, {REMEDY}")),
        );
    } else {
        for (node, skew) in wrong {
            report.add(
                DoctorFinding::new(FindingName::ClockSkew, Severity::Warning, *node)
                    .of_nodes([*node])
                    .seen(ahead(*skew, "its clock"))
                    .means(MEANS)
                    .remedy(format!("on {node}, {REMEDY}")),
            );
        }
    }
    let process = &e.process;
    if let Some(ago) = process.clock_jump_ago_ms.filter(|_| process.clock_jumps > 0) {
        let severity = if ago < RECENT_MS { Severity::Warning } else { Severity::Note };
        let way = if process.clock_jump_ms < 0 { "back" } else { "ahead" };
        report.add(
            DoctorFinding::new(FindingName::ClockJumped, severity, &e.node)
                .seen(format!(
                    "the clock was set {} while the agent ran, the last time {} {way}, {} ago",
                    times(process.clock_jumps),
                    show_span(process.clock_jump_ms.unsigned_abs()),
                    show_span(ago)
                ))
                .means("a person or a program sets the clock in steps instead of adjusting it gradually")
                .remedy(format!("on this host, {REMEDY}")),
        );
    }
    let most = skews.iter().map(|(_, skew)| skew.unsigned_abs()).max();
    let seen = most.map_or("no member sent its time".to_owned(), |most| {
        format!("within {} of {}", show_span(most), count(skews.len(), "other member"))
    });
    report.pass_since(before, "clock", seen);
}

fn median(mut values: Vec<i64>) -> i64 {
    values.sort_unstable();
    values.get(values.len() / 2).copied().unwrap_or(0)
}

fn ahead(skew: i64, whose: &str) -> String {
    let by = show_span(skew.unsigned_abs());
    let verb = if whose.starts_with("their") { "are" } else { "is" };
    format!("{whose} {verb} {by} {} this host's", if skew < 0 { "behind" } else { "ahead of" })
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, link};
    use super::*;

    fn skewed(skews: &'static [i64]) -> impl FnOnce(&mut Facts) {
        move |facts| {
            let links = (2..)
                .zip(skews)
                .map(|(n, skew)| shoal_protocol::model::LinkFacts { skew_ms: Some(*skew), ..link(n) });
            facts.examination.links = links.collect();
        }
    }

    #[test]
    fn blames_this_host_if_most_clocks_differ() {
        let one = found(judge, skewed(&[5, -90_000, 12, 3]));
        assert_eq!((one.len(), one[0].about.as_str()), (1, "n3"));
        assert_eq!(one[0].seen, "its clock is 1m30s behind this host's");
        let most = found(judge, skewed(&[30_000, 30_010, 5]));
        assert_eq!((most.len(), most[0].about.as_str()), (1, "n1"));
        assert!(most[0].seen.starts_with("2 of 3 members: their clocks are 30s ahead"), "{}", most[0].seen);
        assert!(found(judge, skewed(&[1_900, -1_900])).is_empty());
        // With two clocks, either may be wrong, so the finding names the other node.
        assert_eq!(found(judge, skewed(&[60_000]))[0].about, "n2");
    }

    #[test]
    fn clock_jump_is_a_warning_for_an_hour() {
        let set = |ago| {
            move |facts: &mut Facts| {
                let process = &mut facts.examination.process;
                (process.clock_jumps, process.clock_jump_ms, process.clock_jump_ago_ms) =
                    (2, -3_000, Some(ago));
            }
        };
        let recent = found(judge, set(60_000));
        assert_eq!((recent[0].name.as_str(), recent[0].severity), ("clock_jumped", Severity::Warning));
        assert!(recent[0].seen.contains("3s back, 1m0s ago"), "{}", recent[0].seen);
        assert_eq!(found(judge, set(7_200_000))[0].severity, Severity::Note);
    }
}
