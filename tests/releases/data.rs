//! Data directories that released agents left when they were killed, opened by this version.

use crate::samples::{FILES, OUTAGE, Opened, REPLACED_FILES, Sample, outage_samples, samples};
use crate::support::{PATIENCE, poll};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// The fields of `before` that `now` lacks or in which it differs. Additional fields are accepted.
pub(crate) fn differences(path: &str, before: &Value, now: &Value) -> Vec<String> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => before
            .iter()
            .flat_map(|(name, value)| differences(&format!("{path}.{name}"), value, &now[name]))
            .collect(),
        _ if before == now => Vec::new(),
        _ => vec![format!("{path} was {before} and is {now}")],
    }
}

/// Like [`differences`], for entries by id. Additional entries are differences as well.
pub(crate) fn changes(what: &str, before: &Map<String, Value>, now: &Value) -> Vec<String> {
    let now = now.as_object().expect("is listed by id");
    let added = now.keys().filter(|id| !before.contains_key(*id)).map(|id| format!("{what} {id:?} is new"));
    let missing =
        before.keys().filter(|id| !now.contains_key(*id)).map(|id| format!("{what} {id:?} is missing"));
    let both = before.iter().filter_map(|(id, value)| Some((id, value, now.get(id)?)));
    let other = both.flat_map(|(id, value, now)| differences(&format!("{what} {id:?}"), value, now));
    added.chain(missing).chain(other).collect()
}

/// A recorded event with today's `text`, whose wording may change.
fn reworded(mut event: Value) -> Value {
    for (then, now) in [
        ("has no healthy instance", "has no usable instance"),
        (
            "this agent crashed or was killed, at some time after this last record",
            "the records end without an orderly stop, as after a crash, a power loss or a disk failure",
        ),
    ] {
        event["text"] = event["text"].as_str().expect("is text").replace(then, now).into();
    }
    if event["text"] == "is unavailable" && event["reason"] == "maintenance" {
        event["text"] = "is unavailable during maintenance".into();
    }
    event
}

/// Like [`differences`], for the items of a list. Later items are accepted.
fn list_changes(what: &str, before: &[Value], now: &Value) -> Vec<String> {
    let of_item = |(at, item)| differences(&format!("{what}[{at}]"), item, &now[at]);
    before.iter().enumerate().flat_map(of_item).collect()
}

/// What the first run of a recorded check must report: its status, and a part of its output. Nothing listens at the
/// addresses of these checks, so the output shows which one was stored. `None` for checks that the agent does not run.
fn first_result(id: &str) -> Option<(&'static str, &'static str)> {
    let refused = match id {
        "script" => return Some(("warning", " 3 of 4 ✓\n")),
        "service:from-a-file" => r#"Get "http://127.0.0.1:6100/health": dial tcp"#,
        "service:web-3" => r#"Get "http://127.0.0.1:6001/": dial tcp"#,
        "service:web/1 ä:2" => r#"Post "https://127.0.0.1:6001/health?q=ü": dial tcp"#,
        "service:probes:1" | "service:probes:2" => "dial tcp 127.0.0.1:6002: connect: connection refused",
        "service:probes:3" => "read udp 127.0.0.1:6003: connection refused",
        "service:probes:4" => "dial tcp 127.0.0.1:6004: connect: connection refused",
        "service:probes:5" => "dial tcp 127.0.0.1:6005: connect: connection refused",
        _ => return None,
    };
    Some(("critical", refused))
}

/// Waits until the agent has run each of its checks, and returns how they differ from the recorded ones.
fn check_changes(opened: &Opened, mut recorded: Map<String, Value>) -> Vec<String> {
    let mut unexpected_outputs = Vec::new();
    let mut checks = Value::Null;
    let mut outputs = Vec::new();
    for (id, check) in &mut recorded {
        let Some((status, output)) = first_result(id) else { continue };
        check["Status"] = status.into();
        check.as_object_mut().expect("a check is an object").remove("Output");
        outputs.push((id.clone(), output));
    }
    poll(PATIENCE, || {
        checks = opened.get("/v1/agent/checks");
        unexpected_outputs = outputs
            .iter()
            .map(|(id, expected)| (id, expected, checks[id]["Output"].as_str().unwrap_or_default()))
            .filter(|(_, expected, output)| !output.contains(**expected))
            .map(|(id, expected, output)| format!("check {id:?} reports {output:?}: expected {expected:?}"))
            .collect();
        unexpected_outputs.is_empty().then_some(())
    });
    [unexpected_outputs, changes("check", &recorded, &checks)].concat()
}

#[test]
fn opens_data_directories_of_releases_completely() {
    for sample in samples() {
        let opened = sample.copy(FILES).start(sample.definitions());
        let Sample { release, answers } = sample;
        let mut faults = changes("service", &answers.services, &opened.get("/v1/agent/services"));
        faults.extend(check_changes(&opened, answers.checks));
        let history: Vec<Value> = answers.history.into_iter().map(reworded).collect();
        for (path, before) in [("/v1/shoal/holders", answers.holders), ("/v1/shoal/history", history)] {
            faults.extend(list_changes(path, &before, &opened.get(path)));
        }
        let callers = &opened.get("/v1/shoal/callers?service=web")["callers"];
        faults.extend(list_changes("callers", &answers.callers, callers));

        let members = opened.get("/v1/shoal/members");
        assert_eq!(members[0]["id"], answers.id.as_str(), "{}: another node", release.display());
        assert!(members[0]["generation"].as_u64() > Some(answers.generation), "{}", release.display());

        let keys = opened.get("/v1/shoal/keyring");
        let keys = keys["keys"].as_array().into_iter().flatten();
        let keys: BTreeMap<String, bool> = keys
            .map(|key| (key["id"].as_str().unwrap_or_default().to_owned(), key["primary"] == true))
            .collect();
        assert_eq!(keys, answers.keys, "{}: other keys", release.display());

        let tried = || opened.contacted();
        let found = poll(PATIENCE, || tried().is_superset(&answers.address_book).then_some(()));
        assert!(
            found.is_some(),
            "{}: contacts {:?}, expected {:?}",
            release.display(),
            tried(),
            answers.address_book
        );
        assert!(faults.is_empty(), "{}:\n{}", release.display(), faults.join("\n"));
    }
}

/// Without its journal a data directory lacks the changes since the state file was written. So the test above fails
/// if an agent does not read the journal.
#[test]
fn journals_of_releases_add_change_and_remove_registrations() {
    let with_journal = samples().into_iter().filter(|sample| sample.has("journal"));
    let mut count = 0;
    for sample in with_journal {
        let opened = sample.copy(&["state", "keyring"]).start(sample.definitions());
        let Sample { release, answers } = sample;
        for (path, later) in [("/v1/agent/services", answers.services), ("/v1/agent/checks", answers.checks)]
        {
            let state = opened.get(path);
            let state = state.as_object().expect("is listed by id");
            let both = later.iter().filter_map(|(id, later)| Some((later, state.get(id)?)));
            let changed = both.filter(|(later, before)| !differences("", later, before).is_empty()).count();
            let added = later.keys().filter(|id| !state.contains_key(*id)).count();
            let removed = state.keys().filter(|id| !later.contains_key(*id)).count();
            assert!(
                added > 0 && changed > 0 && removed > 0,
                "{}: the journal adds {added}, changes {changed} and removes {removed} of {path}",
                release.display()
            );
        }
        count += 1;
    }
    assert!(count > 0, "a release has a journal");
}

#[test]
fn members_show_the_new_version_after_an_upgrade() {
    let sample = samples().pop().expect("there is one");
    let (opened, release) = (sample.copy(FILES).start(sample.definitions()), sample.release);
    let version = || opened.get("/v1/shoal/members")[0]["version"].clone();
    assert_eq!(version(), "0.1.0", "{}: a new record would make others pull the table", release.display());
    let shown = poll(PATIENCE, || (version() == shoal::VERSION).then_some(()));
    assert!(shown.is_some(), "{} instead of {}", version(), shoal::VERSION);
}

/// The state file marks the registrations that came from definition files. Without these files, the agent
/// removes them and no others.
#[test]
fn remembers_what_came_from_definition_files_of_releases() {
    let mut with_files = 0;
    for sample in samples() {
        let Sample { release, answers } = &sample;
        let Ok(text) = fs::read_to_string(release.join("definitions.toml")) else { continue };
        with_files += 1;
        let table: toml::Table = text.parse().expect("is TOML");
        let defined: BTreeSet<&str> = table["service"]
            .as_array()
            .expect("a list of services")
            .iter()
            .filter_map(|service| service.get("id").or(service.get("name"))?.as_str())
            .collect();
        let mut expected = answers.services.clone();
        expected.retain(|id, _| !defined.contains(id.as_str()));
        assert!(expected.len() < answers.services.len());
        let opened = sample.copy(FILES).start(Vec::new());
        let faults = changes("service", &expected, &opened.get("/v1/agent/services"));
        assert!(faults.is_empty(), "{}:\n{}", release.display(), faults.join("\n"));
    }
    assert!(with_files > 0);
}

/// The lease of a sample belongs to this boot; with another one, the states of pods need a confirmation.
#[test]
fn leases_of_releases_end_with_a_reboot() {
    for sample in samples_with("lease") {
        let copy = sample.copy(FILES);
        copy.renew_lease("another boot\n");
        let checks = copy.start(sample.definitions()).get("/v1/agent/checks");
        assert_eq!(sample.answers.checks["pod:shop/cart"]["Status"], "passing");
        assert_eq!(checks["pod:shop/cart"]["Status"], "critical", "{}", sample.release.display());
    }
}

/// An agent that could not read the saved deadline would replace it by the one in its settings.
#[test]
fn passed_deadlines_of_releases_do_not_move_back() {
    for sample in samples_with("passed-deadline") {
        let copy = sample.copy(FILES);
        let settings = copy.data().with_file_name("migration.toml");
        fs::write(&settings, "former_cluster = 'old'\nformer_until = '2010-01-01T00:00:00Z'")
            .expect("is written");
        let opened = copy.start(vec![settings]);
        let [before, now] =
            [&sample.release, &opened.data()].map(|dir| fs::read(dir.join("passed-deadline")));
        assert_eq!(before.expect("is recorded"), now.expect("is kept"), "{}", sample.release.display());
    }
}

/// The key in a sample's key file was removed so long ago that its keyring has forgotten it.
#[test]
fn remembers_the_keys_that_releases_retired() {
    for sample in samples_with("key-history") {
        let is_file_unrelated_without = |omitted: &str| {
            let files: Vec<&str> = FILES.iter().copied().filter(|file| *file != omitted).collect();
            sample
                .copy(&files)
                .start(Vec::new())
                .request("/v1/shoal/migration")
                .body
                .contains("key_file_unused")
        };
        assert!(!is_file_unrelated_without(""), "{}", sample.release.display());
        assert!(is_file_unrelated_without("key-history"));
    }
}

fn samples_with(file: &str) -> Vec<Sample> {
    let found: Vec<Sample> = samples().into_iter().filter(|sample| sample.has(file)).collect();
    assert!(!found.is_empty(), "no release has {file}");
    found
}

/// Whether this name in a data directory is one of [`FILES`], or needs no sample.
fn is_known(name: &str) -> bool {
    // A file is written under the first name and then renamed. `callers.stale` is `callers` on a full disk.
    let file = name.trim_end_matches(".new").trim_end_matches(".stale");
    // No agent reads what was set aside, or the process ID of another run.
    let is_never_read = name == "lock" || name.contains(".damaged-") || name.contains(".former-");
    FILES.contains(&file) || is_never_read
}

/// `docs/internals/files.md` also lists the files that only rare events create, and `.ci/files-opened` compares it with the system calls.
#[test]
fn guard_knows_every_file_of_a_data_directory() {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/internals/files.md"))
        .expect("is there");
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `DATA/")?.split(['`', '/']).next());
    let mut names: BTreeSet<String> = rows.map(str::to_owned).collect();
    assert!(
        FILES.iter().all(|file| names.contains(*file)),
        "docs/internals/files.md lists {names:?}: expected {FILES:?}"
    );
    for sample in samples().into_iter().chain(outage_samples()) {
        let left = sample.copy(FILES).start(sample.definitions()).stop();
        let set_aside: Vec<&String> = left.iter().filter(|name| name.contains(".damaged-")).collect();
        assert!(set_aside.is_empty(), "{}: cannot read {set_aside:?}", sample.release.display());
        names.extend(left);
    }
    names.retain(|name| !is_known(name));
    assert!(names.is_empty(), "{names:?}: add each to FILES, and make recording/record.py produce it");
}

/// Those of [`FILES`] that are new since the last release. They cannot have a sample yet, but must get one with the next.
const UNRELEASED_FILES: &[&str] = &[];

/// A release that is being recorded must have all samples itself.
#[test]
fn every_file_has_a_sample() {
    let (releases, exempt) = match crate::listing::recorded() {
        Some(release) => (vec![release], REPLACED_FILES),
        None => (crate::listing::releases(), UNRELEASED_FILES),
    };
    let has = |file: &str| {
        releases.iter().any(|release| release.join(file).exists() || release.join(OUTAGE).join(file).exists())
    };
    let missing: Vec<&str> =
        FILES.iter().copied().filter(|file| !has(file) && !exempt.contains(file)).collect();
    assert!(
        missing.is_empty(),
        "{releases:?} lack {missing:?}: make recording/record.py produce them, and list them in UNRELEASED_FILES until the next release"
    );
}
