//! The health of services, as the agent reports it, and agents that would ignore a single writer.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed, show_span};
use crate::model::{HealthReport, ServiceHealth, is_version_before};
use crate::os::shell_word;

/// Up to this many services with the same health, each gets a finding of its own.
const SINGLE_MAX: usize = 3;
/// The first version that applies `single_writer`, as major and minor number.
const SINGLE_WRITER_SINCE: (u32, u32) = (0, 4);

/// The name of the finding, its severity, what it means and what to do.
type HealthAdvice = (FindingName, Severity, &'static str, &'static str);

const fn advice(health: ServiceHealth) -> Option<HealthAdvice> {
    Some(match health {
        ServiceHealth::Healthy => return None,
        ServiceHealth::Degraded => (
            FindingName::ServiceDegraded,
            Severity::Note,
            "callers still get instances, but not every instance is in order",
            "run `shoal services NAME` to see which instances have a problem",
        ),
        ServiceHealth::Standby => (
            FindingName::ServiceOnStandby,
            Severity::Warning,
            "callers have failed over to a standby",
            "bring a primary back, or give the standby priority 0; `shoal history NAME` shows what happened",
        ),
        ServiceHealth::LastResort => (
            FindingName::ServiceOnLastResort,
            Severity::Warning,
            "callers get instances whose agents have failed, and which may be down",
            "start the agents on those hosts; `shoal services NAME` lists them",
        ),
        ServiceHealth::Conflict => (
            FindingName::WriterConflict,
            Severity::Critical,
            "two instances accept writes, as when an old primary has started again, so callers get neither",
            "decide which one has the right data, and stop the other or drain it with `shoal maintenance on` on its host",
        ),
        ServiceHealth::Unavailable => (
            FindingName::ServiceUnavailable,
            Severity::Warning,
            "lookups return nothing",
            "run `shoal services NAME` to see why each instance is excluded",
        ),
        ServiceHealth::Vanished => (
            FindingName::ServiceVanished,
            Severity::Warning,
            "lookups return nothing, although nobody has deregistered the service",
            "start the service again; if it is retired, this finding ends after an hour",
        ),
    })
}

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    // A part of the catalog says nothing about the health of a service.
    if facts.services.is_empty() || facts.is_about_one_node || !facts.catalog_state.is_ready() {
        return;
    }
    let before = report.findings.len();
    for health in ServiceHealth::ALL.into_iter().rev() {
        let found: Vec<&HealthReport> = facts.services.iter().filter(|it| it.health == health).collect();
        if let Some(advice) = advice(health) {
            let size = if found.len() > SINGLE_MAX { found.len() } else { 1 };
            found.chunks(size).for_each(|services| report.add(finding(facts, services, advice)));
        }
    }
    older_agents(facts, report);
    let healthy = facts.services.iter().filter(|it| it.health == ServiceHealth::Healthy).count();
    report.pass_since(
        before,
        "services",
        format!("{healthy} of {} healthy", count(facts.services.len(), "service")),
    );
}

fn finding(
    facts: &Facts,
    services: &[&HealthReport],
    (name, severity, means, remedy): HealthAdvice,
) -> DoctorFinding {
    // Somebody has asked for this outage.
    let severity = if services.iter().all(|service| service.drained) { Severity::Note } else { severity };
    let finding = match services {
        [HealthReport { service, health, since_unix_ms, reason, .. }] => {
            let end_of_flags = if service.starts_with('-') { "-- " } else { "" };
            DoctorFinding::new(name, severity, service)
                .seen(format!(
                    "{health} for {}: {reason}",
                    show_span(facts.unix_ms.saturating_sub(*since_unix_ms))
                ))
                .remedy(remedy.replace("NAME", &format!("{end_of_flags}{}", shell_word(service))))
        }
        _ => DoctorFinding::new(name, severity, count(services.len(), "service"))
            .seen(format!("{}: {}", services[0].health, listed(services.iter().map(|it| &it.service))))
            .remedy(remedy),
    };
    finding.means(means)
}

fn older_agents(facts: &Facts, report: &mut DoctorReport) {
    // Others learn the version of a new agent some seconds after its start.
    let others = facts.members.iter().filter(|it| it.status.is_live() && it.name != facts.examination.node);
    let older: Vec<&String> =
        others.filter(|it| is_version_before(&it.version, SINGLE_WRITER_SINCE)).map(|it| &it.name).collect();
    let services: Vec<&String> =
        facts.services.iter().filter(|it| it.single_writer).map(|it| &it.service).collect();
    if !older.is_empty() && !services.is_empty() {
        report.add(
            DoctorFinding::new(FindingName::SingleWriterIgnored, Severity::Warning, listed(services))
                .seen(format!("agents older than 0.4.0 run on {}", listed(older)))
                .means("those agents ignore `single_writer`, so callers on their hosts can get two writers")
                .remedy("upgrade those agents"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;

    fn service(name: &str, health: ServiceHealth) -> HealthReport {
        HealthReport {
            service: name.to_owned(),
            health,
            since_unix_ms: 0,
            reason: "a reason".to_owned(),
            instances: 2,
            usable: 1,
            single_writer: false,
            drained: false,
        }
    }

    #[test]
    fn each_health_has_its_finding_and_the_worst_comes_first() {
        let all = ServiceHealth::ALL.map(|health| service(health.as_str(), health));
        let expected = [
            "service_vanished",
            "service_unavailable",
            "writer_conflict",
            "service_on_last_resort",
            "service_on_standby",
            "service_degraded",
        ];
        assert_eq!(names(judge, |facts| facts.services = all.into()), expected);
    }

    #[test]
    fn name_is_neither_a_flag_nor_a_command() {
        let findings =
            found(judge, |facts| facts.services = vec![service("-a;b", ServiceHealth::Unavailable)]);
        assert!(findings[0].remedy.contains("`shoal services -- '-a;b'`"), "{findings:?}");
    }

    #[test]
    fn many_services_share_a_finding_and_maintenance_is_a_note() {
        let drained = |name| HealthReport { drained: true, ..service(name, ServiceHealth::Unavailable) };
        let findings = found(judge, |facts| facts.services = ["a", "b", "c", "d"].map(drained).into());
        assert_eq!(findings.len(), 1);
        assert_eq!(
            (findings[0].seen.as_str(), findings[0].severity),
            ("unavailable: a, b, c, d", Severity::Note)
        );
    }

    #[test]
    fn older_agents_matter_only_with_a_single_writer() {
        let findings = |single_writer| {
            found(judge, |facts| {
                facts.services =
                    vec![HealthReport { single_writer, ..service("db", ServiceHealth::Healthy) }];
                facts.members[1].version = "0.10.0-rc.1".to_owned();
            })
        };
        assert_eq!(findings(false), []);
        assert_eq!(findings(true)[0].seen, "agents older than 0.4.0 run on n3");
    }
}
