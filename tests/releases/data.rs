//! Data directories that released agents left when they were killed, opened by this version.

use crate::listing::releases;
use crate::support::embedded;
use crate::support::{Answer, PATIENCE, poll, write_request};
use serde::Deserialize;
use serde_json::{Map, Value};
use shoal::agent::{AgentArgs, Interference, Running};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::runtime::Runtime;

/// The answers of the released agent before it was killed.
#[derive(Deserialize)]
struct Answers {
    node: String,
    cluster: String,
    id: String,
    generation: u64,
    /// Addresses of members that it knew.
    address_book: BTreeSet<SocketAddr>,
    /// Keys by their ids, and whether each was the primary one.
    #[serde(default)]
    keys: BTreeMap<String, bool>,
    services: Map<String, Value>,
    checks: Map<String, Value>,
}

/// Drops every outgoing datagram, and records its destination.
#[derive(Debug, Default)]
struct Cut(Mutex<BTreeSet<SocketAddr>>);

impl Interference for Cut {
    fn lets_out(&self, to: SocketAddr, _bytes: usize) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(to);
        false
    }
}

/// The files of a data directory that are recorded. Earlier releases lack some of them.
const FILES: &[&str] = &["state", "journal", "keyring", "former-names", "cluster"];

/// An agent of this version on a copy of a data directory. It cannot reach other agents.
struct Opened {
    agent: Running,
    sent_to: Arc<Cut>,
    _runtime: Runtime,
    _place: tempfile::TempDir,
}

impl Opened {
    /// Starts an agent on the data directory of a release, with these of its files.
    fn start(release: &Path, answers: &Answers, files: &[&str], config_files: Vec<PathBuf>) -> Self {
        let place = tempfile::tempdir().expect("a directory");
        let data = place.path().join("data");
        fs::create_dir(&data).expect("is made");
        let copy = |name: &str, to: &Path| {
            let (from, to) = (release.join(name), to.join(name));
            from.exists().then(|| {
                fs::copy(&from, &to).expect("is copied");
                fs::set_permissions(&to, fs::Permissions::from_mode(0o600)).expect("the file is ours");
                to
            })
        };
        let copied = files.iter().filter_map(|name| copy(name, &data)).count();
        assert!(copied > 0, "{} has none of {files:?}", release.display());
        let args = AgentArgs {
            node: Some(answers.node.clone()),
            cluster: Some(answers.cluster.clone()),
            bind: Some("127.0.0.1:0".to_owned()),
            socket: Some(place.path().join("agent.sock")),
            data_dir: Some(data),
            key_file: copy("keys", place.path()),
            enable_script_checks: true,
            config_files,
            ..AgentArgs::default()
        };
        let runtime = Runtime::new().expect("a runtime");
        let sent_to = Arc::new(Cut::default());
        let agent = embedded::start_with(&args, runtime.handle(), Some(sent_to.clone()));
        Self { agent, sent_to, _runtime: runtime, _place: place }
    }

    fn get(&self, path: &str) -> Value {
        let mut stream = UnixStream::connect(self.agent.socket()).expect("the agent listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("is set");
        write_request(&mut stream, "GET", path, "");
        Answer::read(stream).json()
    }
}

/// The fields of `before` that `now` lacks or in which it differs. Additional fields are accepted.
fn differences(path: &str, before: &Value, now: &Value) -> Vec<String> {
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
fn changes(what: &str, before: &Map<String, Value>, now: &Value) -> Vec<String> {
    let now = now.as_object().expect("is listed by id");
    let added = now.keys().filter(|id| !before.contains_key(*id)).map(|id| format!("{what} {id:?} is new"));
    let missing =
        before.keys().filter(|id| !now.contains_key(*id)).map(|id| format!("{what} {id:?} is missing"));
    let both = before.iter().filter_map(|(id, value)| Some((id, value, now.get(id)?)));
    let other = both.flat_map(|(id, value, now)| differences(&format!("{what} {id:?}"), value, now));
    added.chain(missing).chain(other).collect()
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

/// The definition file with which the released agent ran, if any.
fn definitions(release: &Path) -> Vec<PathBuf> {
    Some(release.join("definitions.toml")).into_iter().filter(|file| file.exists()).collect()
}

fn data_directories() -> Vec<(PathBuf, Answers)> {
    let with_data = releases().into_iter().filter(|release| release.join("answers.json").exists());
    let read = |release: PathBuf| {
        let text = fs::read(release.join("answers.json")).expect("is readable");
        let answers = serde_json::from_slice(&text).unwrap_or_else(|e| panic!("{}: {e}", release.display()));
        (release, answers)
    };
    with_data.map(read).collect()
}

#[test]
fn opens_data_directories_of_releases_completely() {
    for (release, answers) in data_directories() {
        let opened = Opened::start(&release, &answers, FILES, definitions(&release));
        let mut faults = changes("service", &answers.services, &opened.get("/v1/agent/services"));
        faults.extend(check_changes(&opened, answers.checks));

        let members = opened.get("/v1/shoal/members");
        assert_eq!(members[0]["id"], answers.id.as_str(), "{}: another node", release.display());
        assert!(members[0]["generation"].as_u64() > Some(answers.generation), "{}", release.display());

        let keys = opened.get("/v1/shoal/keyring");
        let keys = keys["keys"].as_array().into_iter().flatten();
        let keys: BTreeMap<String, bool> = keys
            .map(|key| (key["id"].as_str().unwrap_or_default().to_owned(), key["primary"] == true))
            .collect();
        assert_eq!(keys, answers.keys, "{}: other keys", release.display());

        let tried = || opened.sent_to.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
    let with_journal = data_directories().into_iter().filter(|(release, _)| release.join("journal").exists());
    let mut count = 0;
    for (release, answers) in with_journal {
        let opened = Opened::start(&release, &answers, &["state", "keyring"], definitions(&release));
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
    let (release, answers) = data_directories().pop().expect("there is one");
    let opened = Opened::start(&release, &answers, FILES, definitions(&release));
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
    for (release, answers) in data_directories() {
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
        let opened = Opened::start(&release, &answers, FILES, Vec::new());
        let faults = changes("service", &expected, &opened.get("/v1/agent/services"));
        assert!(faults.is_empty(), "{}:\n{}", release.display(), faults.join("\n"));
    }
    assert!(with_files > 0);
}
