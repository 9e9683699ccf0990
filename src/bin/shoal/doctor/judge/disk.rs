//! Whether the agent can save registrations.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, show_bytes, show_span};
use shoal::host::os::shell_word;

/// Less free space than this, in bytes, is a warning.
const FREE_LOW: u64 = 64 << 20;
/// Less free space than this, in bytes, is critical.
const FREE_CRITICAL: u64 = 4 << 20;
/// Fewer free files (inodes) than this are a warning.
const FREE_FILES_LOW: u64 = 100;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let Some(disk) = &e.disk else {
        return report.pass_since(
            before,
            "disk",
            "not used: the agent keeps everything in memory (--no-persist)",
        );
    };
    if let Some(ms) = disk.hangs_ms {
        report.add(
            DoctorFinding::new(FindingName::DiskHangs, Severity::Critical, &disk.path)
                .seen(format!("the disk of {} has not answered for {}", disk.path, show_span(ms)))
                .means("registrations are refused; deregistrations and maintenance take effect, but are not saved")
                .remedy("look for the volume in `dmesg`; `shoal maintenance on` takes this host out of use. Do not restart the agent"),
        );
    }
    if let Some(error) = &disk.error {
        report.add(
            DoctorFinding::new(FindingName::DataDirUnwritable, Severity::Critical, &disk.path)
                .seen(format!("{}: {error}", disk.path))
                .means("the agent refuses changes of registrations, and a restart returns to the last saved state")
                .remedy(format!(
                    "check `ls -ld {path}` and `findmnt -T {path}`: the directory must belong to the agent's user \
                     (`chown -R shoal: {path}`), and its file system must be writable",
                    path = shell_word(&disk.path)
                )),
        );
    }
    let free = disk.free.unwrap_or(u64::MAX);
    if free < FREE_LOW || disk.free_files.is_some_and(|files| files < FREE_FILES_LOW) {
        let files = disk.free_files.map_or(String::new(), |files| format!(" and {files} files"));
        let severity = if free < FREE_CRITICAL { Severity::Critical } else { Severity::Warning };
        report.add(
            DoctorFinding::new(FindingName::DiskFull, severity, &disk.path)
                .seen(format!("{}{files} free at {}", show_bytes(free), disk.path))
                .means("when the disk is full, the agent refuses registrations")
                .remedy(format!(
                    "free some space: `df -h {path}`, `df -i {path}`",
                    path = shell_word(&disk.path)
                )),
        );
    }
    if disk.writes_failed > 0 {
        report.add(
            DoctorFinding::new(FindingName::StateNotSaved, Severity::Warning, &disk.path)
                .seen(format!("{} writes of the state failed since the agent started", disk.writes_failed))
                .means("the agent refused the registrations of these writes; the log has the reasons")
                .remedy(
                    "`journalctl -u shoal | grep 'state file'`; if the disk works again, no data is lost",
                ),
        );
    }
    let free = disk.free.map_or("unknown space".to_owned(), show_bytes);
    report.pass_since(before, "disk", format!("{} is writable, {free} free", disk.path));
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use shoal_protocol::model::DiskFacts;

    fn disk(change: impl FnOnce(&mut DiskFacts)) -> impl FnOnce(&mut Facts) {
        |facts| change(facts.examination.disk.as_mut().expect("has one"))
    }

    #[test]
    fn finds_problems_that_prevent_saving() {
        let denied = found(judge, disk(|d| d.error = Some("Read-only file system".to_owned())));
        assert_eq!(
            (denied[0].name.as_str(), denied[0].severity),
            ("data_dir_unwritable", Severity::Critical)
        );
        assert!(denied[0].remedy.contains("/var/lib/shoal"));
        assert_eq!(found(judge, disk(|d| d.free = Some(10 << 20)))[0].severity, Severity::Warning);
        assert_eq!(found(judge, disk(|d| d.free = Some(1_000)))[0].severity, Severity::Critical);
        assert_eq!(names(judge, disk(|d| d.free_files = Some(3))), ["disk_full"]);
        assert_eq!(names(judge, disk(|d| d.writes_failed = 2)), ["state_not_saved"]);
        assert!(names(judge, |facts| facts.examination.disk = None).is_empty());
    }
}
