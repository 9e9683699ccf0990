//! Whether the agent runs as its files say, and would survive a restart.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed};

const WARNINGS_MAX: usize = 20;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let node = &facts.examination.node;
    if facts.templates_failing > 0 {
        report.add(
            DoctorFinding::new(FindingName::TemplateFailing, Severity::Warning, node)
                .seen(format!("the last run of {} failed", count(facts.templates_failing, "template")))
                .means("a rendered file, or the program that reads it, misses changes")
                .remedy(if facts.catalog_state.is_confirmed() {
                    "look for the template's error in the agent's log, correct it, and run `shoal reload`"
                } else {
                    "the agent lacks its cluster's catalog, and its log names the services that it cannot render; restore \
                     gossip, or run `shoal join --stop-waiting` if the missing hosts are gone for good"
                }),
        );
    }
    // These are notes, because most are harmless if intended, and scripts rely on the exit status.
    let is_fault =
        |warning: &String| facts.restart.as_ref().is_some_and(|forecast| forecast.faults.contains(warning));
    for warning in facts.warnings.iter().filter(|warning| !is_fault(warning)).take(WARNINGS_MAX) {
        report.add(
            DoctorFinding::new(FindingName::AgentWarning, Severity::Note, node)
                .seen(warning)
                .means("the agent warned of this after a change, and it still holds")
                .remedy("unless you intend it, correct the cause; after editing a file, run `shoal reload`"),
        );
    }
    let Some(forecast) = &facts.restart else { return };
    let before = report.findings.len();
    if let Some(why) = &forecast.unchecked {
        return report.add(
            DoctorFinding::new(FindingName::ConfigUnchecked, Severity::Note, node)
                .seen(why)
                .means("it is unknown whether the agent would start again")
                .remedy("run `shoal config check` with the agent's flags, as the agent's user"),
        );
    }
    if let Some(failure) = &forecast.failure {
        report.add(
            DoctorFinding::new(FindingName::RestartWouldFail, Severity::Critical, node)
                .seen(failure)
                .means(
                    "the agent keeps running, but would not come back after a crash, a reboot or an upgrade",
                )
                .remedy("do not restart the agent; correct the cause, and run `shoal doctor` again"),
        );
    }
    if let Some(cluster) = &forecast.leaves_cluster {
        report.add(
            DoctorFinding::new(FindingName::RestartWouldLeave, Severity::Warning, node)
                .seen(format!("the next start would leave the live cluster {cluster}"))
                .means("callers there would lose this host's services, even if the restart is not planned")
                .remedy("unless you are moving this host, correct `cluster`, `bind` or the former_ settings"),
        );
    }
    // The agent lists this setting only if the next start would lift the requirement.
    let mut needs_restart = forecast.needs_restart.clone();
    if needs_restart.extract_if(.., |key| key == "http_require_token").count() > 0 {
        report.add(
            DoctorFinding::new(FindingName::RestartWouldOpen, Severity::Warning, node)
                .seen("the running agent requires tokens over TCP, but its files no longer do")
                .means("after the next restart, even an unplanned one, revoked tokens and callers without one are admitted")
                .remedy("set http_require_token = true and run `shoal reload`; to open the API, restart the agent"),
        );
    }
    if !forecast.untested.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::ConfigUnchecked, Severity::Note, node)
                .seen(format!("the agent cannot try the change of {}", listed(&forecast.untested)))
                .means("it is unknown whether the agent would start, rejoin and keep its services healthy")
                .remedy(
                    "run `shoal config check`, restart one host first, and wait for `shoal status --ready`",
                ),
        );
    }
    if let (Some(plan), None) = (&forecast.plan, &forecast.failure) {
        report.pass_since(report.findings.len(), "start", format!("the next start {plan}"));
    }
    if !forecast.faults.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::ConfigFaulty, Severity::Warning, node)
                .seen(listed(&forecast.faults))
                .means("the agent starts with these files, but this part does not work")
                .remedy("correct the files, and run `shoal reload`"),
        );
    }
    for (changes, step) in
        [(&forecast.needs_reload, "run `shoal reload`"), (&needs_restart, "restart the agent")]
    {
        if !changes.is_empty() {
            report.add(
                DoctorFinding::new(FindingName::ConfigDiffers, Severity::Warning, node)
                    .seen(format!("the running agent and its files differ in {}", listed(changes)))
                    .means("the next restart loads the files, even if it is not planned")
                    .remedy(format!("if the files are right, {step}; otherwise correct them")),
            );
        }
    }
    report.pass_since(before, "config", "a restart with the same flags and environment would change nothing");
}
