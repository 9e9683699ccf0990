//! The certificates that the agent shows to clients and to Consul's servers.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    for defect in &facts.certificate_defects {
        let (setting, seen) = defect.split_once(": ").unwrap_or(("", defect));
        report.add(
            DoctorFinding::new(FindingName::CertificateUnusable, Severity::Warning, setting)
                .seen(seen)
                .means("peers that verify the certificate refuse the connection")
                .remedy("replace the file and its key, and run `shoal reload`"),
        );
    }
}
