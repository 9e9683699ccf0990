//! `shoal proxy` on all hosts, and what keeps this host's names from working.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::super::names_path::NamesPath;
use super::{Facts, listed};
use shoal_types::api::{LocalProxy, ServedNames, describe_proxy};
use shoal_types::short_age;
use std::time::Duration;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let (before, own) = (report.findings.len(), &facts.examination.node);
    for proxy in &facts.proxies.proxies {
        if proxy.silent {
            report.add(silent(proxy, facts));
            continue;
        }
        for problem in &proxy.problems {
            report.add(
                DoctorFinding::new(FindingName::ProxyProblem, Severity::Warning, &proxy.listen)
                    .seen(format!("{} has logged: {problem}", describe_proxy(&proxy.listen)))
                    .means("some of its callers may fail or wait, or it may still run an earlier version")
                    .remedy("fix the cause that the line names; this finding ends with a successful reload, or an hour after the line"),
            );
        }
        for (service, why) in &proxy.refusing {
            report.add(
                DoctorFinding::new(FindingName::ProxyRefusing, Severity::Note, service)
                    .seen(format!("{} accepts no callers: {why}", describe_proxy(&proxy.listen)))
                    .means("programs on this host cannot connect to the service")
                    .remedy("run `shoal doctor --service` and `shoal services` with the service's name"),
            );
        }
        proxy.names.iter().for_each(|names| judge_names(names, &facts.names_path, report));
    }
    let elsewhere = Vec::from_iter(facts.proxies.silent.iter().filter(|proxy| proxy.node != *own));
    for proxies in elsewhere.chunk_by(|a, b| a.node == b.node) {
        let (node, which) =
            (&proxies[0].node, Vec::from_iter(proxies.iter().map(|proxy| describe_proxy(&proxy.listen))));
        report.add(
            DoctorFinding::new(FindingName::ProxyDown, Severity::Warning, node)
                .of_nodes([node])
                .seen(format!("its agent has no more reports from {}", which.join(", or from ")))
                .means("the proxy has died or hangs, so programs there cannot connect through it")
                .remedy("run `shoal doctor` on that host for details, and restart the proxy"),
        );
    }
    if facts.names_path == NamesPath::Unreported {
        report.add(
            DoctorFinding::new(FindingName::ProxyUnreported, Severity::Warning, "shoal-names")
                .seen("this host has the interface of a proxy of names, but that proxy does not report to this agent")
                .means("it hangs or cannot reach the agent, so names lead nowhere")
                .remedy("read the proxy's log; its user needs access to the agent's socket, and the right `read`"),
        );
    }
    if !facts.proxies.proxies.is_empty() {
        report.pass_since(before, "proxies", "each proxy on this host has reported within 20s");
    }
}

fn silent(proxy: &LocalProxy, facts: &Facts) -> DoctorFinding {
    let age = short_age(Duration::from_millis(facts.unix_ms.saturating_sub(proxy.reported_unix_ms)));
    let service =
        proxy.service.as_ref().map(|service| format!(", which forwards to {service},")).unwrap_or_default();
    let means = match (proxy.pid, proxy.has_exited) {
        (Some(pid), Some(true)) => {
            format!("its process {pid} has exited without a stop, so its callers fail")
        }
        (Some(pid), _) => format!("its process {pid} still exists, so it hangs or cannot reach the agent"),
        (None, _) => "it has died or hangs, so its callers fail".to_owned(),
    };
    DoctorFinding::new(FindingName::ProxyDown, Severity::Warning, &proxy.listen)
        .of_nodes([&facts.examination.node])
        .seen(format!("{}{service} has not reported for {age}", describe_proxy(&proxy.listen)))
        .means(means)
        .remedy("read its log, and restart it; if it is to stay off, this finding ends an hour after its last report")
}

fn judge_names(names: &ServedNames, path: &NamesPath, report: &mut DoctorReport) {
    let ServedNames { domain, name_server, has_hosts_lines, without_service } = names;
    if !without_service.is_empty() {
        report.add(
            DoctorFinding::new(
                FindingName::NamesWithoutService,
                Severity::Note,
                listed(without_service.iter().map(String::as_str)),
            )
            .seen("programs on this host have resolved these names, but no instance matches them")
            .means("their callers wait, and are then refused")
            .remedy(
                "start the service, or correct the name; `shoal callers --missing` suggests similar ones",
            ),
        );
    }
    let NamesPath::Tested { is_resolved, obstacle, captured_by } = path else { return };
    if let Some(why) = obstacle {
        report.add(
            DoctorFinding::new(FindingName::NamesBlocked, Severity::Warning, name_server)
                .seen(format!("a connection to the proxy of names fails: {why}"))
                .means("a firewall on this host keeps programs from calling by name")
                .remedy("allow traffic through the interface shoal-names, as docs/names.md describes"),
        );
    } else if !is_resolved {
        // Such a host needs no resolver.
        let severity = if *has_hosts_lines { Severity::Note } else { Severity::Warning };
        report.add(
            DoctorFinding::new(FindingName::NamesNotResolved, severity, domain)
                .seen("the host's resolver does not ask the proxy for this domain")
                .means("only the names in /etc/hosts work")
                .remedy(format!("forward the domain to {name_server}, as docs/names.md describes")),
        );
    }
    if let Some(variable) = captured_by {
        report.add(
            DoctorFinding::new(FindingName::NamesCaptured, Severity::Note, *variable)
                .seen(format!("this variable is set, and no_proxy does not cover {domain}"))
                .means("programs with this environment send their requests for names to that HTTP proxy")
                .remedy(format!("add .{domain} to no_proxy")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::*;
    use shoal_types::api::SilentProxy;

    #[test]
    fn host_with_only_lines_in_etc_hosts_needs_no_resolver_but_needs_its_firewall_open() {
        let blocked = Some("Operation not permitted".to_owned());
        for (has_hosts_lines, is_resolved, obstacle, expected) in [
            (false, true, None, None),
            (false, false, None, Some(("names_not_resolved", Severity::Warning))),
            (true, false, None, Some(("names_not_resolved", Severity::Note))),
            (true, false, blocked, Some(("names_blocked", Severity::Warning))),
        ] {
            let findings = found(judge, |facts| {
                let names = Some(ServedNames { has_hosts_lines, ..ServedNames::default() });
                facts.proxies.proxies = vec![LocalProxy { names, ..LocalProxy::default() }];
                facts.names_path = NamesPath::Tested { is_resolved, obstacle, captured_by: None };
            });
            let findings =
                Vec::from_iter(findings.iter().map(|finding| (finding.name.as_str(), finding.severity)));
            assert_eq!(findings, Vec::from_iter(expected));
        }
    }

    #[test]
    fn silent_proxy_is_found_once_wherever_it_runs() {
        let findings = found(judge, |facts| {
            let silent = |node: &str| SilentProxy { node: node.to_owned(), listen: "names".to_owned() };
            facts.proxies.silent = vec![silent(&facts.examination.node), silent("far")];
            facts.proxies.proxies =
                vec![LocalProxy { listen: "names".to_owned(), silent: true, ..LocalProxy::default() }];
        });

        assert_eq!(Vec::from_iter(findings.iter().map(|finding| finding.about.as_str())), ["names", "far"]);
    }
}
