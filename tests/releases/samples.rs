//! The recorded data directories, and agents of this version that run on copies of them.

use crate::listing::releases;
use crate::support::embedded;
use crate::support::{Answer, PATIENCE, write_request};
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
use std::time::{Duration, SystemTime};
use tokio::runtime::Runtime;

/// Everything in a data directory that a later run reads. Earlier releases lack some of it.
pub(crate) const FILES: &[&str] = &[
    "state",
    "journal",
    "keyring",
    "key-history",
    "former-names",
    "cluster",
    "members",
    "reserve",
    "catalog",
    "holders",
    "lease",
    "passed-deadline",
    "callers",
    "history",
    "vanished",
    "lost-primaries",
    "remote-drains",
    "outages",
    "ignores-eof",
    "listeners",
    "crashes",
    "losses",
];
/// Those of [`FILES`] that an agent reads, but no longer writes.
pub(crate) const REPLACED_FILES: &[&str] = &["vanished", "lost-primaries", "outages", "crashes"];

/// The subdirectory of a release with its [`outage_samples`].
pub(crate) const OUTAGE: &str = "outage";

/// The answers of the released agent before it was killed.
#[derive(Deserialize)]
pub(crate) struct Answers {
    node: String,
    cluster: String,
    pub(crate) id: String,
    pub(crate) generation: u64,
    /// Addresses of members that it knew.
    pub(crate) address_book: BTreeSet<SocketAddr>,
    /// Keys by their ids, and whether each was the primary one.
    #[serde(default)]
    pub(crate) keys: BTreeMap<String, bool>,
    pub(crate) services: Map<String, Value>,
    pub(crate) checks: Map<String, Value>,
    #[serde(default)]
    pub(crate) holders: Vec<Value>,
    /// Of the service `web`.
    #[serde(default)]
    pub(crate) callers: Vec<Value>,
    #[serde(default)]
    pub(crate) history: Vec<Value>,
    /// Addresses of the members that had not failed.
    #[serde(default)]
    pub(crate) live_peers: BTreeSet<SocketAddr>,
    /// The instances of the service `db`, which ran on other hosts.
    #[serde(default)]
    pub(crate) instances: Vec<Value>,
    /// The health reports of the vanished services.
    #[serde(default)]
    pub(crate) vanished: Vec<Value>,
    /// The health reports of the services whose primary left together with the vanished ones.
    #[serde(default)]
    pub(crate) on_standby: Vec<Value>,
    /// The health reports of the services with an open crash.
    #[serde(default)]
    pub(crate) crashed: Vec<Value>,
    /// The local instances whose listener has gone.
    #[serde(default)]
    pub(crate) without_listener: Vec<String>,
    /// The active remote drains.
    #[serde(default)]
    pub(crate) drains: Vec<Value>,
    /// The services whose outage a drain began.
    #[serde(default)]
    pub(crate) planned_outages: BTreeSet<String>,
}

impl Answers {
    /// When each service vanished and each instance crashed, in milliseconds since 1970. A loss expires after an hour.
    fn loss_times(&self) -> impl Iterator<Item = u64> {
        let crashes = self.crashed.iter().filter_map(|report| report["crashes"].as_array()).flatten();
        self.vanished.iter().chain(crashes).map(|loss| loss["since_unix_ms"].as_u64().expect("is a time"))
    }
}

/// The data directory of one release.
pub(crate) struct Sample {
    pub(crate) release: PathBuf,
    pub(crate) answers: Answers,
}

pub(crate) fn samples() -> Vec<Sample> {
    samples_in(releases())
}

/// The data directories that contain `members`, `catalog` and `reserve`.
pub(crate) fn outage_samples() -> Vec<Sample> {
    let found = samples_in(releases().iter().map(|release| release.join(OUTAGE)).collect());
    assert!(!found.is_empty(), "no release has the directory {OUTAGE}");
    found
}

fn samples_in(directories: Vec<PathBuf>) -> Vec<Sample> {
    let with_data = directories.into_iter().filter(|release| release.join("answers.json").exists());
    let read = |release: PathBuf| {
        let text = fs::read(release.join("answers.json")).expect("is readable");
        let answers = serde_json::from_slice(&text).unwrap_or_else(|e| panic!("{}: {e}", release.display()));
        Sample { release, answers }
    };
    with_data.map(read).collect()
}

impl Sample {
    pub(crate) fn has(&self, file: &str) -> bool {
        self.release.join(file).exists()
    }

    /// The definition file with which the released agent ran, if any.
    pub(crate) fn definitions(&self) -> Vec<PathBuf> {
        Some(self.release.join("definitions.toml")).into_iter().filter(|file| file.exists()).collect()
    }

    /// Copies these files, as if the released agent had been killed on this host a moment ago.
    pub(crate) fn copy(&self, files: &[&str]) -> SampleCopy {
        let place = tempfile::tempdir().expect("a directory");
        let data = place.path().join("data");
        fs::create_dir(&data).expect("is made");
        let present: Vec<&str> = files.iter().copied().filter(|name| self.has(name)).collect();
        assert!(!present.is_empty(), "{} has none of {files:?}", self.release.display());
        for name in &present {
            copy_private(&self.release.join(name), &data.join(name));
        }
        let key_file = self.has("keys").then(|| place.path().join("keys"));
        if let Some(key_file) = &key_file {
            copy_private(&self.release.join("keys"), key_file);
        }
        let args = AgentArgs {
            node: Some(self.answers.node.clone()),
            cluster: Some(self.answers.cluster.clone()),
            bind: Some("127.0.0.1:0".to_owned()),
            socket: Some(place.path().join("agent.sock")),
            data_dir: Some(data.clone()),
            key_file,
            enable_script_checks: true,
            ..AgentArgs::default()
        };
        let copy = SampleCopy { args, place };
        if present.contains(&"lease") {
            let recorded = fs::read_to_string(data.join("lease")).expect("is text");
            let this_boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
            assert!(this_boot.is_empty() || this_boot.len() == recorded.len(), "the lease is a boot ID");
            copy.renew_lease(&this_boot);
            if !this_boot.is_empty() {
                crate::state_stamp::renew(&data, &recorded, &this_boot);
            }
        }
        if present.contains(&"callers") {
            postdate_callers(&data.join("callers"));
        }
        if present.contains(&"catalog") {
            crate::catalog_stamp::renew(&data.join("catalog"));
        }
        for name in REPLACED_FILES.iter().chain(&["losses"]).filter(|name| present.contains(name)) {
            crate::state_stamp::postdate(&data.join(name), self.answers.loss_times());
        }
        copy
    }
}

/// Copies a file or a directory. Git does not keep their permissions.
pub(crate) fn copy_private(from: &Path, to: &Path) {
    let mode = if from.is_dir() {
        fs::create_dir(to).expect("is made");
        for name in names_in(from) {
            copy_private(&from.join(&name), &to.join(&name));
        }
        0o700
    } else {
        fs::copy(from, to).expect("is copied");
        0o600
    };
    fs::set_permissions(to, fs::Permissions::from_mode(mode)).expect("the file is ours");
}

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("is a directory");
    entries.map(|entry| entry.expect("is readable").file_name().to_string_lossy().into_owned()).collect()
}

/// Sets the time of the last write to now, because callers expire after 30 days.
fn postdate_callers(file: &Path) {
    let mut saved: Value = serde_json::from_slice(&fs::read(file).expect("is readable")).expect("is JSON");
    saved["saved_unix_ms"] = jiff::Timestamp::now().as_millisecond().into();
    fs::write(file, saved.to_string()).expect("is written");
}

/// A copy of a sample, on which no agent runs yet.
pub(crate) struct SampleCopy {
    args: AgentArgs,
    place: tempfile::TempDir,
}

impl SampleCopy {
    pub(crate) fn data(&self) -> PathBuf {
        self.place.path().join("data")
    }

    /// A lease consists of a boot ID, and ends at the file's modification time.
    pub(crate) fn renew_lease(&self, boot_id: &str) {
        let path = self.data().join("lease");
        fs::write(&path, boot_id).expect("is written");
        let file = fs::File::open(path).expect("is there");
        file.set_modified(SystemTime::now() + Duration::from_secs(3_600)).expect("the file is ours");
    }

    pub(crate) fn start(self, config_files: Vec<PathBuf>) -> Opened {
        let runtime = Runtime::new().expect("a runtime");
        let sent_to = Arc::new(Cut::default());
        let args = AgentArgs { config_files, ..self.args.clone() };
        let agent = embedded::start_with(&args, runtime.handle(), Some(sent_to.clone()));
        Opened { agent, sent_to, runtime, copy: self }
    }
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

/// An agent of this version on a copy of a sample. It cannot reach other agents.
pub(crate) struct Opened {
    agent: Running,
    sent_to: Arc<Cut>,
    runtime: Runtime,
    copy: SampleCopy,
}

impl Opened {
    pub(crate) fn get(&self, path: &str) -> Value {
        self.request(path).json()
    }

    pub(crate) fn request(&self, path: &str) -> Answer {
        let mut stream = UnixStream::connect(self.agent.socket()).expect("the agent listens");
        stream.set_read_timeout(Some(PATIENCE)).expect("is set");
        write_request(&mut stream, "GET", path, "");
        Answer::read(stream)
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.copy.data()
    }

    /// The addresses to which it has tried to send.
    pub(crate) fn contacted(&self) -> BTreeSet<SocketAddr> {
        self.sent_to.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops the agent, and returns the names in its data directory.
    pub(crate) fn stop(mut self) -> Vec<String> {
        self.agent.stop_for_restart();
        self.runtime.block_on(self.agent.wait());
        names_in(&self.copy.data())
    }
}
