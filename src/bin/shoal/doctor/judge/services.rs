//! The health of services, as the agent reports it.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed, show_span};
use shoal::host::os::shell_word;
use shoal_protocol::model::{HealthReport, ServiceHealth};

/// Up to this many services with the same health, each gets a finding of its own.
const SINGLE_MAX: usize = 3;

const CRASH_REMEDY: &str = "start the crashed instances again, on any host; `shoal services NAME` lists them, and `shoal dismiss NAME` \
                            accepts the loss";

/// The name of the finding, its severity, what it means and what to do.
type HealthAdvice = (FindingName, Severity, &'static str, &'static str);

const LOOPBACK_MEANS: &str =
    "its primaries have loopback addresses on other hosts, so only callers on those hosts get them";
const LOOPBACK_REMEDY: &str = "nothing, unless this host calls the service; then register it with an address that other hosts can reach";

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
            "start the service again; if it is retired, run `shoal dismiss NAME`",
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
        let Some(advice) = advice(health) else { continue };
        let (elsewhere, found): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|service| service.for_other_hosts);
        let loopback_advice = (advice.0, Severity::Note, LOOPBACK_MEANS, LOOPBACK_REMEDY);
        for (found, advice) in [(found, advice), (elsewhere, loopback_advice)] {
            let size = if found.len() > SINGLE_MAX { found.len() } else { 1 };
            found.chunks(size).for_each(|services| report.add(finding(facts, services, advice)));
        }
    }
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
    let has_crashed =
        name == FindingName::ServiceDegraded && services.iter().any(|service| !service.crashes.is_empty());
    let (severity, remedy) = if has_crashed { (Severity::Warning, CRASH_REMEDY) } else { (severity, remedy) };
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

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;

    fn service(name: &str, health: ServiceHealth) -> HealthReport {
        HealthReport {
            crashes: Vec::new(),
            service: name.to_owned(),
            health,
            since_unix_ms: 0,
            reason: "a reason".to_owned(),
            instances: 2,
            usable: 1,
            returned: 0,
            single_writer: false,
            drained: false,
            for_other_hosts: false,
            last_writer: None,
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
    fn service_on_other_hosts_loopback_is_a_note() {
        for health in [ServiceHealth::Unavailable, ServiceHealth::Standby] {
            for (for_other_hosts, severity) in [(true, Severity::Note), (false, Severity::Warning)] {
                let report = HealthReport { for_other_hosts, ..service("web", health) };
                assert_eq!(found(judge, |facts| facts.services = vec![report])[0].severity, severity);
            }
        }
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
}
