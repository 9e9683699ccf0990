//! The servers in the setting `consul`, to which the agent forwards requests for keys, sessions and ACLs.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let servers = &facts.consul_servers;
    if servers.is_empty() {
        return;
    }
    let before = report.findings.len();
    if let Some(server) = servers.iter().find(|server| server.refuses_token) {
        report.add(
            DoctorFinding::new(FindingName::ConsulTokenUnknown, Severity::Critical, "consul_token_file")
                .seen(format!("{} responds to this token with \"ACL not found\"", server.url))
                .means("requests for keys, sessions and ACLs fail unless the caller sends a token of its own")
                .remedy("put the secret of an existing token into the file, and run `shoal reload`"),
        );
    }
    let problems: Vec<String> = servers
        .iter()
        .filter_map(|server| Some(format!("{}: {}", server.url, server.problem.as_ref()?)))
        .collect();
    if problems.is_empty() {
        return report.pass_since(before, "consul", format!("reached {}", count(servers.len(), "server")));
    }
    let (severity, which, means) = if problems.len() == servers.len() {
        (Severity::Critical, "no server".to_owned(), "requests for keys, sessions and ACLs fail on this host")
    } else {
        let which = format!("only {} of {} servers", servers.len() - problems.len(), servers.len());
        (Severity::Warning, which, "requests for keys, sessions and ACLs depend on the remaining servers")
    };
    report.add(
        DoctorFinding::new(FindingName::ConsulUnreachable, severity, "Consul")
            .seen(format!("{which} in the setting consul can be reached: {}", problems.join("; ")))
            .means(means)
            .remedy(
                "check that these servers run and accept other hosts (client_addr), and that the scheme, the port and \
                 the TLS settings match theirs",
            ),
    );
}
