//! Whether the agent runs as its files say, and would survive a restart.

use super::super::finding::{DoctorFinding, DoctorReport, Severity};
use super::{Facts, count, listed};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let node = &facts.examination.node;
    if facts.templates_failing > 0 {
        report.add(
            DoctorFinding::new("template_failing", Severity::Warning, node)
                .seen(format!("the last run of {} failed", count(facts.templates_failing, "template")))
                .means("a rendered file, or the program that reads it, misses changes")
                .remedy(
                    "look for the template's error in the agent's log, correct it, and run `shoal reload`",
                ),
        );
    }
    let Some(forecast) = &facts.restart else { return };
    let before = report.findings.len();
    if let Some(why) = &forecast.unchecked {
        return report.add(
            DoctorFinding::new("config_unchecked", Severity::Note, node)
                .seen(why)
                .means("it is unknown whether the agent would start again")
                .remedy("run `shoal config check` with the agent's flags, as the agent's user"),
        );
    }
    if let Some(failure) = &forecast.failure {
        report.add(
            DoctorFinding::new("restart_would_fail", Severity::Critical, node)
                .seen(failure)
                .means(
                    "the agent keeps running, but would not come back after a crash, a reboot or an upgrade",
                )
                .remedy("do not restart the agent; correct the cause, and run `shoal doctor` again"),
        );
    }
    if !forecast.faults.is_empty() {
        report.add(
            DoctorFinding::new("config_faulty", Severity::Warning, node)
                .seen(listed(&forecast.faults))
                .means("the agent starts with these files, but this part does not work")
                .remedy("correct the files, and run `shoal reload`"),
        );
    }
    for (changes, step) in
        [(&forecast.needs_reload, "run `shoal reload`"), (&forecast.needs_restart, "restart the agent")]
    {
        if !changes.is_empty() {
            report.add(
                DoctorFinding::new("config_differs", Severity::Warning, node)
                    .seen(format!("the running agent and its files differ in {}", listed(changes)))
                    .means("the next restart loads the files, even if it is not planned")
                    .remedy(format!("if the files are right, {step}; otherwise correct them")),
            );
        }
    }
    report.pass_since(before, "config", "a restart with the same flags and environment would change nothing");
}
