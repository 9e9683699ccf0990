//! The permissions of the agent's socket.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::Facts;

/// Write permission for all users, which permits them to connect (unix(7)).
const WRITABLE_BY_ALL: u32 = 0o002;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let Some(socket) = &facts.socket else { return };
    if socket.mode & WRITABLE_BY_ALL != 0 && !facts.restricts_changes {
        report.add(
            DoctorFinding::new(FindingName::SocketOpenToAll, Severity::Warning, &socket.path)
                .seen(format!("mode {:04o}: every user of this host can connect to {}", socket.mode, socket.path))
                .means("unless rules under [access] name who may, every user can change services or make the agent leave")
                .remedy("set socket_mode = \"0660\" and socket_group in the configuration, or rules under [access] (docs/operations/access.md)"),
        );
    }
    report.pass_since(before, "socket", format!("{} has mode {:04o}", socket.path, socket.mode));
}

#[cfg(test)]
mod tests {
    use super::super::testing::names;
    use super::*;

    #[test]
    fn finds_sockets_that_all_users_can_use() {
        let mode = |mode| move |facts: &mut Facts| facts.socket.as_mut().expect("has one").mode = mode;
        assert_eq!(names(judge, mode(0o666)), ["socket_open_to_all"]);
        let with_rules = |facts: &mut Facts| {
            mode(0o666)(facts);
            facts.restricts_changes = true;
        };
        assert!(names(judge, with_rules).is_empty());
        assert!(names(judge, mode(0o660)).is_empty());
        assert!(names(judge, |facts| facts.socket = None).is_empty());
    }
}
