//! Whether the agent gets enough CPU time and file descriptors.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, show_span, times};

/// Stalls are a warning from this total number on, if there are also at least [`STALLS_AN_HOUR`] per hour.
const STALLS: u64 = 10;
const STALLS_AN_HOUR: u64 = 6;
/// A single stall of this length is also a warning.
const STALL_LONG_MS: u64 = 5_000;
/// An agent is short of CPU time if more than this share of its timers is late.
const LATE_TIMERS_PERCENT: u32 = 10;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let p = &e.process;
    let load = match (p.load_milli, p.processors) {
        (Some(load), Some(cpus)) => format!("load {:.2} on {cpus} processors", load as f64 / 1_000.0),
        _ => "load unknown".to_owned(),
    };
    let late = facts.examination.network.late_timers_percent;
    if late > LATE_TIMERS_PERCENT {
        report.add(
            DoctorFinding::new(FindingName::CpuShortage, Severity::Warning, &e.node)
                .seen(format!("{late} % of the agent's recent timers fired more than 25 ms late; {load}"))
                .means(
                    "the agent keeps waiting for CPU time: lookups are slow, and it takes longer to relay changes \
                     and to detect failures",
                )
                .remedy(
                    "run `systemctl set-property shoal CPUWeight=1000 CPUQuota=`; in Kubernetes, raise the \
                     container's CPU request and remove its CPU limit",
                ),
        );
    }
    if p.stalls > 0 {
        let hours = (p.uptime_ms / 3_600_000).max(1);
        let often = p.stalls >= STALLS && p.stalls / hours >= STALLS_AN_HOUR;
        let severity =
            if often || p.stall_longest_ms >= STALL_LONG_MS { Severity::Warning } else { Severity::Note };
        report.add(
            DoctorFinding::new(FindingName::Stalls, severity, &e.node)
                .seen(format!(
                    "{} in {}, the agent ran later than planned, at most {} late; {load}",
                    times(p.stalls),
                    show_span(p.uptime_ms),
                    show_span(p.stall_longest_ms)
                ))
                .means(
                    "the host is overloaded, swaps, or was suspended: the agent answers probes late and may suspect \
                     healthy members",
                )
                .remedy(
                    "`vmstat 1` shows the cause (r, si, so, st); give the agent more CPU time with `systemctl \
                     set-property shoal CPUWeight=1000`, and in containers with a CPU limit of at least one, or none",
                ),
        );
    }
    // Only answered probes restore it, and without a member it has no effect.
    if p.local_health > 0 && !facts.is_alone() {
        report.add(
            DoctorFinding::new(FindingName::LocalHealth, Severity::Warning, &e.node)
                .seen(format!("the agent distrusts its own probes (local health {} of 2); {load}", p.local_health))
                .means(
                    "its probes were not answered recently, or other members suspected it: it now waits longer before \
                     it suspects a member",
                )
                .remedy("try again in a minute; if this persists, the cause is another finding in this report, or the network loses datagrams"),
        );
    }
    if let (Some(files), Some(max)) = (p.files, p.files_max)
        && files.saturating_mul(10) >= max.saturating_mul(8)
    {
        report.add(
            DoctorFinding::new(FindingName::FileDescriptors, Severity::Warning, &e.node)
                .seen(format!("{files} of {max} file descriptors are in use"))
                .means("at the limit, the agent cannot accept connections from clients")
                .remedy("set LimitNOFILE=65536 in the unit (`systemctl edit shoal`), or reduce the number of waiting clients"),
        );
    }
    let files = match (p.files, p.files_max) {
        (Some(files), Some(max)) => format!("{files} of {max} file descriptors in use"),
        _ => "file descriptors unknown".to_owned(),
    };
    report.pass_since(before, "load", format!("up for {}, {load}, {files}", show_span(p.uptime_ms)));
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;

    fn stalls(n: u64, longest: u64) -> impl FnOnce(&mut Facts) {
        move |facts| {
            let process = &mut facts.examination.process;
            (process.stalls, process.stall_longest_ms) = (n, longest);
        }
    }

    #[test]
    fn timers_that_keep_firing_late_are_a_warning_without_any_stall() {
        assert!(found(judge, |facts| facts.examination.network.late_timers_percent = 10).is_empty());

        let findings = found(judge, |facts| facts.examination.network.late_timers_percent = 40);

        assert_eq!(findings[0].severity, Severity::Warning);
        assert!(findings[0].seen.starts_with("40 % of the agent's recent timers"));
    }

    #[test]
    fn many_or_long_stalls_are_a_warning() {
        assert_eq!(found(judge, stalls(2, 400))[0].severity, Severity::Note);
        assert_eq!(found(judge, stalls(12, 400))[0].severity, Severity::Warning);
        assert_eq!(found(judge, stalls(1, 9_000))[0].severity, Severity::Warning);
        assert!(
            found(judge, stalls(1, 9_000))[0].seen.contains("at most 9s late; load 0.50 on 2 processors")
        );
    }

    #[test]
    fn warns_of_reduced_local_health_and_few_descriptors() {
        assert_eq!(names(judge, |f| f.examination.process.local_health = 1), ["local_health"]);
        let alone = |facts: &mut Facts| {
            facts.examination.process.local_health = 1;
            facts.members.truncate(1);
        };
        assert!(names(judge, alone).is_empty());
        assert_eq!(names(judge, |f| f.examination.process.files = Some(900)), ["file_descriptors"]);
        assert!(names(judge, |f| f.examination.process.files = None).is_empty());
    }
}
