//! Whether applications on this host can resolve the agent's names, and all others.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::super::resolver::{FOREIGN_NAME, GLOBAL_DROP_IN, HostLookup, ResolverFacts};
use super::Facts;

const REPLACE_DROP_IN: &str = "`rm /etc/systemd/resolved.conf.d/shoal.conf && systemctl enable shoal-resolved && systemctl restart systemd-resolved`";

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let Some(ResolverFacts { own_name, own, foreign, recipe }) = &facts.resolver else { return };
    let before = report.findings.len();
    let has_drop_in = *recipe == Some(GLOBAL_DROP_IN);
    if *own != HostLookup::Found {
        // Some hosts serve DNS only to a proxy that queries the agent directly.
        let severity = if recipe.is_some() { Severity::Warning } else { Severity::Note };
        let remedy = match recipe {
            Some(GLOBAL_DROP_IN) => REPLACE_DROP_IN.to_owned(),
            Some(file) => {
                format!("check {file}, restart the resolver, and confirm that /etc/resolv.conf names it")
            }
            None => "forward the domain from the host's resolver, as docs/integrations/dns.md describes"
                .to_owned(),
        };
        report.add(
            DoctorFinding::new(FindingName::ResolverNotForwarding, severity, own_name)
                .seen(format!("the host's resolver does not find this name after a lookup of {FOREIGN_NAME}"))
                .means("applications on this host cannot find services by name")
                .remedy(remedy),
        );
    } else if has_drop_in {
        report.add(
            DoctorFinding::new(FindingName::ResolverDropIn, Severity::Note, GLOBAL_DROP_IN)
                .seen("the host has the drop-in that makes the agent a global server of systemd-resolved")
                .means("another global server can displace the agent, and the drop-in may turn DNSSEC off for all names")
                .remedy(REPLACE_DROP_IN),
        );
    }
    // A host without any upstream server fails in the same way, so this is only a note.
    if *foreign == HostLookup::Failed && recipe.is_some() {
        report.add(
            DoctorFinding::new(FindingName::ResolverWithoutUpstream, Severity::Note, FOREIGN_NAME)
                .seen("the host's resolver gets no answer for this name, not even a denial")
                .means("names outside the agent's domain do not resolve on this host")
                .remedy("check the upstream servers; with systemd-resolved, move any `FallbackDNS=` servers to `DNS=`"),
        );
    }
    if *own == HostLookup::Found {
        report.pass_since(before, "resolver", format!("the host's resolver finds {own_name}"));
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::found;
    use super::HostLookup::{Failed, Found, NoSuchName};
    use super::Severity::{Note, Warning};
    use super::*;

    #[test]
    fn only_forwarding_that_was_set_up_and_fails_is_a_problem() {
        let dnsmasq = Some("/etc/dnsmasq.d/shoal.conf");
        for (own, foreign, recipe, want) in [
            (Found, NoSuchName, dnsmasq, None),
            (Found, Failed, None, None),
            (NoSuchName, Found, None, Some(("resolver_not_forwarding", Note))),
            (Failed, Found, dnsmasq, Some(("resolver_not_forwarding", Warning))),
            (NoSuchName, Found, Some(GLOBAL_DROP_IN), Some(("resolver_not_forwarding", Warning))),
            (Found, Found, Some(GLOBAL_DROP_IN), Some(("resolver_drop_in", Note))),
            (Found, Failed, dnsmasq, Some(("resolver_without_upstream", Note))),
        ] {
            let resolver = ResolverFacts { own_name: "n1.node.consul".to_owned(), own, foreign, recipe };
            let findings = found(judge, |facts| facts.resolver = Some(resolver));
            let findings: Vec<_> = findings.iter().map(|it| (it.name.as_str(), it.severity)).collect();
            assert_eq!(findings, Vec::from_iter(want), "{own:?} {foreign:?} {recipe:?}");
        }
    }
}
