//! Repeats an examination with hostile names, and has a real shell split the commands that it suggests.
//!
//! [`found`](super::testing::found) does this for the facts of every test, so a new finding needs no test of its own here.

use super::super::finding::DoctorReport;
use super::Facts;
use std::process::Command;

/// Ends each name. Unquoted, it only prints other words.
pub(in crate::doctor) const HOSTILE: &str = "HOSTILE  it's \"$(echo a)\" \\ *;echo b #";

pub(super) fn with_hostile_names(mut facts: Facts) -> Facts {
    let examination = &mut facts.examination;
    for join in &mut examination.joins {
        join.name.insert_str(join.name.rfind(':').unwrap_or(0), HOSTILE);
    }
    let mut names = vec![&mut examination.node, &mut examination.cluster];
    names.extend(examination.links.iter_mut().map(|link| &mut link.node));
    names.extend(examination.strangers.iter_mut().filter_map(|stranger| stranger.name.as_mut()));
    names.extend(examination.disk.iter_mut().map(|disk| &mut disk.path));
    names.extend(examination.network.samples.iter_mut().map(|sample| &mut sample.node));
    names.extend(examination.network.registrars.iter_mut().map(|registrar| &mut registrar.node));
    names.extend(facts.members.iter_mut().map(|member| &mut member.name));
    names.extend(facts.services.iter_mut().map(|report| &mut report.service));
    names.extend(facts.links.iter_mut().map(|link| &mut link.cluster));
    names.extend(facts.keys.iter_mut().flat_map(|key| &mut key.missing));
    names.extend(facts.socket.iter_mut().map(|socket| &mut socket.path));
    names.extend(facts.drains.iter_mut().flat_map(|drain| &mut drain.service));
    names.extend(&mut facts.locked_out);
    for name in names {
        name.push_str(HOSTILE);
    }
    facts
}

/// Asserts that each hostile name reaches its command unchanged. Returns the number of such commands.
pub(in crate::doctor) fn check_commands(report: &DoctorReport) -> usize {
    let texts = report.findings.iter().flat_map(|finding| [&finding.seen, &finding.means, &finding.remedy]);
    let commands = texts.flat_map(|text| text.split('`').skip(1).step_by(2));
    let commands: Vec<&str> = commands.filter(|command| command.contains("HOSTILE")).collect();
    for command in &commands {
        let output = Command::new("/bin/sh")
            .args(["-c", &format!("printf '%s\\n' {command}")])
            .output()
            .expect("runs");
        let words = String::from_utf8_lossy(&output.stdout);
        assert_eq!(words.matches(HOSTILE).count(), command.matches("HOSTILE").count(), "{command}");
    }
    commands.len()
}
