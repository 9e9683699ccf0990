//! `shoal pods` and `shoal containers` on all hosts of the cluster.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed};
use shoal_protocol::model::{RegistrarKind, RegistrarTrouble};

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for kind in RegistrarKind::ALL {
        for trouble in [RegistrarTrouble::Replaced, RegistrarTrouble::Silent, RegistrarTrouble::CutOff] {
            let nodes: Vec<&str> = (facts.examination.network.registrars.iter())
                .filter(|it| it.registrar == kind.as_str() && it.trouble == trouble.as_str())
                .map(|it| it.node.as_str())
                .collect();
            if nodes.is_empty() {
                continue;
            }
            let (what, source, hosts) = (kind.as_str(), kind.source(), count(nodes.len(), "host"));
            let outdated = format!("lookups miss new {what} there, and may return some that have ended");
            let (seen, means, remedy) = match trouble {
                RegistrarTrouble::Replaced => (
                    format!("`shoal {what}` was restarted with another --node-name on {hosts}"),
                    format!("nothing follows the {what} of the earlier name, so they are critical"),
                    format!(
                        "restart it there with the name that `kubectl get nodes` shows; if the new name is right, run \
                         `shoal {what} --deregister` with the earlier name. The command's log shows both \
                         names"
                    ),
                ),
                RegistrarTrouble::Silent => (
                    format!("`shoal {what}` does not report to its agent on {hosts}"),
                    outdated,
                    format!(
                        "start it there, in the agent's version, or run `shoal {what} --deregister` if it is to stay off"
                    ),
                ),
                _ => (
                    format!("`shoal {what}` cannot read from {source} on {hosts}"),
                    outdated,
                    format!("read the log of `shoal {what}` there: it has the error"),
                ),
            };
            report.add(
                DoctorFinding::new(FindingName::RegistrarDown, Severity::Warning, listed(nodes))
                    .seen(seen)
                    .means(means)
                    .remedy(remedy),
            );
        }
    }
}
