//! Whether gossip is encrypted, and whether all members have the same keys.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, count, listed};
use shoal::host::os::shell_word;
use shoal_protocol::model::MIGRATION_MS_MAX;
use std::net::SocketAddr;

/// Members that a finding names.
const NAMES_MAX: usize = 20;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let routable = e.bound.parse::<SocketAddr>().is_ok_and(|addr| !addr.ip().is_loopback());
    let is_open = facts.key_report.migration.as_ref().is_some_and(|it| it.is_open);
    if !e.sealed && routable && !is_open {
        // A new key with `former_plaintext` would open an encrypted cluster to plaintext again.
        let others_encrypt =
            facts.key_report.migration.is_some() || e.strangers.iter().any(|it| it.why == "unknown_key");
        let remedy = if others_encrypt {
            "other hosts encrypt already: if they are this host's cluster, start this agent with the cluster's key file \
             (--key-file FILE, mode 0600), and without allow_plaintext; otherwise see docs/operations/transitions.md"
        } else {
            "generate a key with `shoal keygen keys`, copy the file to all hosts with mode 0600, set key_file, \
             former_plaintext and former_until, and restart the agents one by one (docs/operations/transitions.md)"
        };
        report.add(
            DoctorFinding::new(FindingName::GossipInPlain, Severity::Warning, &e.node)
                .seen(format!("gossip at {} is not encrypted", e.bound))
                .means("anyone on the network can read the table and forge members and services")
                .remedy(remedy),
        );
    }
    let is_migrating = judge_migration(facts, report);
    judge_start(facts, report);
    if let Some(disk) = e.disk.as_ref().filter(|disk| !disk.keys_unsaved.is_empty()) {
        let keys = disk.keys_unsaved.join(", ");
        report.add(
            DoctorFinding::new(FindingName::KeyNotSaved, Severity::Critical, &e.node)
                .seen(format!("this agent has key {keys} only in memory: it could not write the key to {}", disk.path))
                .means("after a restart, this agent cannot communicate with a cluster that encrypts with this key")
                .remedy(format!(
                    "do not restart the agent; free some space (`df -h {}`), or add the key to its key file and run \
                     `shoal reload`",
                    shell_word(&disk.path)
                )),
        );
    }
    for key in facts.keys.iter().filter(|key| key.have < key.alive && !is_migrating) {
        let missing = if key.missing.is_empty() { "some".to_owned() } else { key.missing.join(", ") };
        let (severity, then) = match key.primary {
            true => (Severity::Critical, "those members cannot decrypt this agent's datagrams"),
            false => (Severity::Warning, "do not make it the primary key yet"),
        };
        report.add(
            DoctorFinding::new(FindingName::KeyMissing, severity, missing.clone())
                .of_nodes(&key.missing)
                .seen(format!("key {} is on {} of {} live members", key.id, key.have, key.alive))
                .means(format!("a rotation has just started, or did not reach {missing}: {then}"))
                .remedy(format!(
                    "wait a minute; if the key is still missing, run `shoal doctor` on {missing}; if a leaked key is being \
                     replaced, finish that instead of copying keys between hosts (docs/operations/transitions.md)"
                )),
        );
    }
    if !facts.locked_out.is_empty() && !facts.keys.is_empty() && facts.key_report.migration.is_none() {
        report.add(
            DoctorFinding::new(FindingName::LockedOut, Severity::Warning, listed(&facts.locked_out))
                .seen("when these members failed, they had none of the keys that this agent accepts now")
                .means("they have missed a rotation, and cannot return by themselves")
                .remedy(
                    "restart their agents with the current key file, or remove the members with `shoal \
                    force-leave`",
                ),
        );
    }
    let mixed: Vec<&str> =
        facts.keys.iter().filter(|k| !k.primary && k.used > 0).map(|k| k.id.as_str()).collect();
    if !mixed.is_empty() && !is_migrating {
        report.add(
            DoctorFinding::new(FindingName::KeysMixed, Severity::Note, mixed.join(", "))
                .seen(format!("some members still encrypt with {}", mixed.join(", ")))
                .means("a rotation is in progress; all members accept all keys of the keyring")
                .remedy("`shoal keyring list` shows how many; remove an old key when no member uses it"),
        );
    }
    let seen = match (e.sealed, facts.keys.len()) {
        (false, _) => "gossip stays on this host and is not encrypted".to_owned(),
        (true, 0) => "gossip is encrypted".to_owned(),
        (true, n) => format!("gossip is encrypted, {} on all live members", count(n, "key")),
    };
    report.pass_since(before, "keys", seen);
}

/// Reports on a change of the cluster's name or keys. Returns whether one is going on.
fn judge_migration(facts: &Facts, report: &mut DoctorReport) -> bool {
    let (e, migration) = (&facts.examination, facts.key_report.migration.as_ref());
    let accepted =
        e.accepts_former.as_ref().map(|former| format!("this agent also accepts datagrams {former}"));
    let unchanged = migration.map(|it| it.unchanged()).filter(|names| !names.is_empty());
    let unchanged =
        unchanged.map(|names| format!("not changed: {}", names[..names.len().min(NAMES_MAX)].join(", ")));
    let summary = migration.map(|it| it.summary(facts.unix_ms));
    let seen = [accepted, summary, unchanged].into_iter().flatten().collect::<Vec<_>>().join("; ");
    let is_open = migration.map_or(e.accepts_former.is_some(), |it| it.is_open);
    if is_open {
        let remedy = if migration.is_some_and(|it| it.unchanged().is_empty()) {
            "all members have changed: wait for the deadline, and then remove the former_ settings"
        } else if migration.is_some_and(|it| it.cuts_off(facts.unix_ms)) {
            "the deadline is so near that hosts that have not changed are cut off already: set a later former_until and \
             restart this agent, or give the hosts that you trust the new configuration and restart their \
             agents"
        } else {
            "restart all agents with the new configuration before that time (docs/operations/transitions.md); `shoal migration` lists them"
        };
        report.add(
            DoctorFinding::new(FindingName::TransitionOpen, Severity::Warning, &e.node)
                .seen(seen)
                .means("until the deadline, the former name or key is enough to be a member; afterwards hosts that have not changed are cut off")
                .remedy(remedy),
        );
    } else if let Some(migration) = migration {
        let severity = if migration.unchanged().is_empty() { Severity::Note } else { Severity::Warning };
        report.add(
            DoctorFinding::new(FindingName::DeadlinePassed, severity, &e.node)
                .seen(seen)
                .means("former_until has passed, so hosts that have not changed are cut off")
                .remedy(
                    "give the hosts that you trust the new configuration and restart their agents; then \
                    remove the former_ settings",
                ),
        );
    }
    if migration
        .is_some_and(|it| it.is_open && it.until_unix_ms > facts.unix_ms.saturating_add(MIGRATION_MS_MAX))
    {
        report.add(
            DoctorFinding::new(FindingName::DeadlineFar, Severity::Warning, &e.node)
                .seen("former_until is more than 30 days away")
                .means("the former name or key stays valid until then, even if the key has leaked")
                .remedy("set former_until to the time by which all hosts will have changed, and restart the agents that have it"),
        );
    }
    is_open
}

/// Reports where the agent's keys differ from its configuration.
fn judge_start(facts: &Facts, report: &mut DoctorReport) {
    for warning in &facts.key_report.warnings {
        let (node, severity) = (&facts.examination.node, Severity::Warning);
        let finding = match warning.name.as_str() {
            "key_file_unused" => DoctorFinding::new(FindingName::KeyFileUnused, severity, node)
                .means("this host is still in the cluster that it belonged to before, and the key has not been replaced"),
            "keyring_without_file" => DoctorFinding::new(FindingName::KeyringWithoutFile, severity, node)
                .means("this agent cannot communicate with hosts that do not encrypt"),
            "key_leaked" => DoctorFinding::new(FindingName::KeyLeaked, severity, node)
                .means("this agent cannot communicate with hosts that have only that key"),
            "key_exposed" => DoctorFinding::new(FindingName::KeyExposed, Severity::Critical, node)
                .means("the replacement may not lock anybody out"),
            "former_mismatch" => DoctorFinding::new(FindingName::FormerMismatch, Severity::Critical, node)
                .means("the migration may not replace what it should, or may cut this host off from its cluster"),
            _ => continue,
        };
        report.add(finding.seen(&warning.seen).remedy(&warning.remedy));
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;
    use shoal::client::Key;

    fn key(have: usize, used: usize, primary: bool) -> Key {
        let missing = if have < 3 { vec!["n3".to_owned()] } else { Vec::new() };
        Key { id: "0a0b0c0d".to_owned(), primary, have, used, alive: 3, missing }
    }

    #[test]
    fn warns_of_unencrypted_gossip_between_hosts() {
        assert_eq!(names(judge, |facts| facts.examination.sealed = false), ["gossip_in_plain"]);
        let loopback = |facts: &mut Facts| {
            facts.examination.sealed = false;
            facts.examination.bound = "127.0.0.1:7946".to_owned();
        };
        assert!(names(judge, loopback).is_empty());
    }

    #[test]
    fn names_members_without_a_key() {
        let primary = found(judge, |facts| facts.keys = vec![key(2, 2, true)]);
        assert_eq!((primary[0].name.as_str(), primary[0].severity), ("key_missing", Severity::Critical));
        assert!(primary[0].remedy.contains("`shoal doctor` on n3") && !primary[0].remedy.contains("install"));
        let unsaved = found(judge, |facts| {
            facts.examination.disk.as_mut().expect("has one").keys_unsaved = vec!["0a0b0c0d".to_owned()];
        });
        assert_eq!((unsaved[0].name.as_str(), unsaved[0].severity), ("key_not_saved", Severity::Critical));
        assert!(unsaved[0].seen.contains("0a0b0c0d") && unsaved[0].remedy.contains("df -h /var/lib/shoal"));
        let next = found(judge, |facts| facts.keys = vec![key(3, 3, true), key(2, 0, false)]);
        assert_eq!(next[0].severity, Severity::Warning);
        let rotating = found(judge, |facts| facts.keys = vec![key(3, 2, true), key(3, 1, false)]);
        assert_eq!((rotating[0].name.as_str(), rotating[0].severity), ("keys_mixed", Severity::Note));
    }
}
