//! Acknowledged changes survive any crash, and changes that cannot be stored are refused.

use crate::support::{Agent, PATIENCE, Place, copy_dir, finish, poll, request};
use nix::sys::signal::Signal;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// How often the agent is killed, at least.
const KILLS: u64 = 12;
const WRITERS: u64 = 3;

/// The acknowledged changes of one writer, and the one that was pending when the connection broke.
#[derive(Default)]
struct Acknowledged {
    registered: BTreeSet<String>,
    deregistered: BTreeSet<String>,
    unanswered: Option<String>,
}

/// Sends one request on a connection of its own. Returns `None` if the connection broke.
fn put(socket: &Path, target: &str, body: &str) -> Option<u16> {
    let mut stream = UnixStream::connect(socket).ok()?;
    stream.write_all(request("PUT", target, body).as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    answer.split(' ').nth(1)?.parse().ok()
}

/// Registers and deregisters until the agent is gone.
fn write(socket: &Path, seed: u64, round: u64, stop: &AtomicBool, progress: &Sender<()>) -> Acknowledged {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut acknowledged = Acknowledged::default();
    for n in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let old = acknowledged.registered.iter().next().filter(|_| rng.random_bool(0.3)).cloned();
        let id = old.clone().unwrap_or_else(|| format!("s{seed}-{round}-{n}"));
        let status = match &old {
            Some(id) => put(socket, &format!("/v1/agent/service/deregister/{id}"), ""),
            None => {
                let body = json!({"Name": "web", "ID": id, "Check": {"TTL": "1h", "Status": "passing"}});
                put(socket, "/v1/agent/service/register", &body.to_string())
            }
        };
        match (status, old) {
            (Some(200), Some(id)) => {
                acknowledged.registered.remove(&id);
                acknowledged.deregistered.insert(id);
            }
            (Some(200), None) => {
                acknowledged.registered.insert(id);
            }
            (Some(status), _) => panic!("{id} was answered {status}"),
            (None, _) => {
                acknowledged.unanswered = Some(id);
                break;
            }
        }
        progress.send(()).ok();
    }
    acknowledged
}

fn services(agent: &Agent) -> BTreeSet<String> {
    let all = agent.get("/v1/agent/services").json();
    all.as_object().into_iter().flatten().map(|(id, _)| id.clone()).collect()
}

#[test]
fn acknowledged_changes_survive_random_kills() {
    let kills = shoal_testkit::scaled(KILLS).max(KILLS);
    let place = Place::new();
    let mut rng = SmallRng::seed_from_u64(7);
    let (mut answered, mut open) = (0, 0);
    let mut known = BTreeSet::new();
    let mut agent = place.start("one", &[]);
    for round in 0..kills {
        let socket: PathBuf = agent.socket().to_owned();
        let stop = Arc::new(AtomicBool::new(false));
        let (progress, responses) = channel();
        let writers: Vec<_> = (0..WRITERS)
            .map(|w| {
                let (socket, stop, progress) = (socket.clone(), Arc::clone(&stop), progress.clone());
                std::thread::spawn(move || write(&socket, w, round, &stop, &progress))
            })
            .collect();
        // On a slow disk, every kill would otherwise precede the first response.
        if round % 2 == 1 {
            responses.recv_timeout(PATIENCE).expect("a change is acknowledged");
        }
        std::thread::sleep(Duration::from_micros(rng.random_range(0..80_000)));
        agent.kill();
        stop.store(true, Ordering::Relaxed);
        let writes: Vec<Acknowledged> = writers.into_iter().map(|w| w.join().expect("writes")).collect();
        agent = place.start("one", &[]);
        let found = services(&agent);
        for acknowledged in writes {
            answered += acknowledged.registered.len() + acknowledged.deregistered.len();
            known.extend(acknowledged.registered);
            for id in acknowledged.deregistered {
                assert!(!found.contains(&id), "{id} is back after kill {round}");
            }
            // This change may have been made or not. From now on it must stay that way.
            if let Some(id) = acknowledged.unanswered {
                open += 1;
                known.remove(&id);
                known.extend(found.get(&id).cloned());
            }
        }
        let lost: Vec<&String> = known.difference(&found).collect();
        assert!(lost.is_empty(), "kill {round} lost {lost:?}");
        assert!(!agent.log().contains("damaged"), "{}", agent.log());
        assert_eq!(found.len(), known.len(), "kill {round} left unexpected services");
        // Deregister everything, so that the number of services stays limited.
        for id in std::mem::take(&mut known) {
            assert_eq!(put(agent.socket(), &format!("/v1/agent/service/deregister/{id}"), ""), Some(200));
        }
    }
    println!("{kills} kills: {answered} changes were acknowledged, none was lost; {open} were pending");
    assert!(answered > 0);
}

#[test]
fn full_disk_refuses_registrations_and_keeps_the_old_state() {
    const WEB: &str = r#"{"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}"#;
    let place = Place::new();
    let agent = place.start("one", &[]);
    // This device behaves like a full disk on every machine. Without a journal, each change replaces the state file.
    let full = |name: &str| {
        let path = place.path(name);
        std::os::unix::fs::symlink("/dev/full", &path).expect("links");
        path
    };
    let journal = full("data/journal.new");
    assert_eq!(agent.put("/v1/agent/service/register", WEB).status, 200);
    assert_eq!(agent.put("/v1/agent/service/register", &WEB.replace("web", "kept")).status, 200);
    let before = std::fs::read(place.path("data/state")).expect("is there");
    let new = full("data/state.new");
    let refused = agent.put("/v1/agent/service/register", &WEB.replace("web", "late"));
    assert_eq!(refused.status, 500, "{refused:?}");
    assert!(refused.body.contains("No space left on device"), "{refused:?}");
    assert!(refused.body.contains("nothing was changed"), "{refused:?}");
    assert_eq!(services(&agent), BTreeSet::from(["kept".to_owned(), "web".to_owned()]));
    // Heartbeats and queries need no disk.
    assert_eq!(agent.put("/v1/agent/check/fail/service:web", "").status, 200);
    agent.get_until("/v1/health/service/web", |s| s[0]["Checks"][1]["Status"] == "critical");
    // Nor does a withdrawal, but it says that it is not saved.
    let withdrawn = agent.send("PUT", "/v1/agent/service/deregister/web", "");
    let withdrawn = std::io::read_to_string(withdrawn).expect("is text");
    assert!(
        withdrawn.contains(" 200 ") && withdrawn.contains("X-Shoal-Warning: not saved yet"),
        "{withdrawn}"
    );
    assert_eq!(services(&agent), BTreeSet::from(["kept".to_owned()]));
    assert_eq!(std::fs::read(place.path("data/state")).expect("is there"), before);
    // A killed agent comes back with the old state and the withdrawal, and logs the problem. Once there is room,
    // everything works again.
    agent.kill();
    let agent = place.start("one", &[]);
    assert_eq!(services(&agent), BTreeSet::from(["kept".to_owned()]));
    assert!(agent.log().contains("cannot write the state file; continuing with the saved state"));
    agent.kill();
    std::fs::remove_file(&new).expect("removes");
    std::fs::remove_file(&journal).expect("removes");
    let agent = place.start("one", &[]);
    assert_eq!(services(&agent), BTreeSet::from(["kept".to_owned()]));
    assert_eq!(agent.put("/v1/agent/service/register", &WEB.replace("web", "late")).status, 200);
}

/// The file of a running program cannot be opened for writing, even by root. It stands for a lock file on a
/// read-only file system.
#[test]
fn starts_on_a_read_only_data_directory() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 200);
    agent.kill();
    let lock = place.path("data/lock");
    std::fs::copy("/bin/sleep", &lock).expect("copies");
    let mut runs = std::process::Command::new(&lock).arg("600").spawn().expect("runs");
    std::os::unix::fs::symlink("/dev/full", place.path("data/state.new")).expect("links");
    let agent = place.start("one", &[]);
    let found = services(&agent);
    let second = finish(&{
        let mut words = vec!["agent".to_owned()];
        words.extend(place.flags("two"));
        let at = words.iter().position(|w| w == "--socket").expect("is given");
        words[at + 1] = place.path("two.sock").display().to_string();
        words
    });
    runs.kill().expect("it is ours");
    runs.wait().expect("ends");
    assert_eq!(found, BTreeSet::from(["web".to_owned()]));
    assert!(agent.log().contains("continuing with the saved state"), "{}", agent.log());
    assert!(second.code == Some(2) && second.err.contains("in use by another agent"), "{}", second.err);
}

#[test]
fn refuses_a_pipe_in_place_of_a_data_file() {
    for name in ["data/state", "data/keyring"] {
        let place = Place::new();
        std::fs::create_dir(place.path("data")).expect("creates");
        let path = place.path(name);
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).expect("makes a pipe");
        let mut words = vec!["agent".to_owned()];
        words.extend(place.flags("one"));
        let refused = finish(&words);
        assert_eq!(refused.code, Some(2), "{}", refused.err);
        let wanted = format!("cannot read {}: it is a named pipe, expected a regular file", path.display());
        assert!(refused.err.contains(&wanted), "{}", refused.err);
    }
    // A change is refused, and the pipe does not replace the state file.
    let place = Place::new();
    let agent = place.start("one", &[]);
    for name in ["data/state.new", "data/journal.new", "data/journal"] {
        nix::unistd::mkfifo(&place.path(name), nix::sys::stat::Mode::S_IRWXU).expect("makes a pipe");
    }
    let refused = agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#);
    assert!(refused.status == 500 && refused.body.contains("state.new"), "{refused:?}");
    agent.kill();
    let mut words = vec!["agent".to_owned()];
    words.extend(place.flags("one"));
    let refused = finish(&words);
    let wanted = format!("cannot read {}: it is a named pipe", place.path("data/journal").display());
    assert!(refused.code == Some(2) && refused.err.contains(&wanted), "{}", refused.err);
}

/// The last release reads the state file only.
#[test]
fn every_clean_stop_merges_the_journal_into_the_state_file() {
    let place = Place::new();
    let journal = place.path("data/journal");
    let mut expected = BTreeSet::new();
    for (round, signal) in [Some(Signal::SIGTERM), Some(Signal::SIGUSR2), None].into_iter().enumerate() {
        let mut agent = place.start("one", &[]);
        for n in 0..3 {
            let id = format!("web-{round}-{n}");
            assert_eq!(agent.put("/v1/agent/service/register", &json!({"Name": id}).to_string()).status, 200);
            expected.insert(id);
        }
        assert!(journal.exists());
        match signal {
            Some(signal) => agent.signal(signal),
            None => assert_eq!(agent.put("/v1/agent/leave", "").status, 200),
        }
        assert_eq!(agent.exit_code(crate::support::PATIENCE), 0, "{}", agent.log());
        assert!(!journal.exists(), "after {signal:?}");
        assert_eq!(services(&place.start("one", &[])), expected, "after {signal:?}");
    }
}

#[test]
fn refuses_to_start_without_a_writable_data_directory() {
    let place = Place::new();
    // `/proc` is read-only for all users, including root.
    let data = "/proc/shoal-data".to_owned();
    let mut words = vec!["agent".to_owned()];
    words.extend(place.flags("one"));
    let at = words.iter().position(|w| w == "--data-dir").expect("is given");
    words[at + 1] = data;
    let refused = finish(&words);
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert!(refused.err.contains("cannot create /proc/shoal-data"), "{}", refused.err);
    assert!(refused.err.contains("--data-dir and --no-persist"), "{}", refused.err);
}

#[test]
fn detects_a_cloned_data_directory() {
    let (a, b, c) = (Place::new(), Place::new(), Place::new());
    let first = a.start("one", &[]);
    assert_eq!(first.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 200);
    let id = |agent: &Agent| agent.get("/v1/agent/self").json()["Config"]["NodeID"].clone();
    // Under another name it is another node, whatever the disk says.
    copy_dir(&a.path("data"), &b.path("data"));
    let second = b.start("two", &["--join", &first.gossip()]);
    assert_ne!(id(&second), id(&first));
    assert!(second.log().contains("the data directory belongs to another node"), "{}", second.log());
    assert_eq!(services(&second), BTreeSet::from(["web".to_owned()]));
    let own = id(&second);
    second.kill();
    let second = b.start("two", &["--join", &first.gossip()]);
    assert_eq!(id(&second), own, "it keeps its new id");
    // Under the same name it is refused while the first one runs.
    copy_dir(&a.path("data"), &c.path("data"));
    let mut third = c.start("one", &["--join", &first.gossip()]);
    assert_eq!(third.exit_code(crate::support::PATIENCE), 2, "{}", third.log());
    assert!(third.log().contains("another live node has this node's name"), "{}", third.log());
    let still = poll(Duration::from_secs(5), || (first.get("/v1/agent/self").status == 200).then_some(()));
    assert!(still.is_some());
}

#[test]
#[cfg(target_os = "linux")]
fn killed_agent_answers_from_its_saved_catalog_without_a_peer() {
    let (first, second) = (Place::new(), Place::new());
    let owner = first.start("owner", &[]);
    assert_eq!(owner.put("/v1/agent/service/register", r#"{"Name": "invoices"}"#).status, 200);
    let reader = second.start("reader", &["--join", &owner.gossip()]);
    let is_saved = || {
        let file = std::fs::read(second.path("data/catalog")).ok()?;
        (file.starts_with(b"SHOAL") && file.windows(8).any(|word| word == b"invoices")).then_some(())
    };
    crate::support::poll(crate::support::PATIENCE, is_saved).expect("the instance is saved");
    reader.kill();
    let join = owner.gossip();
    owner.kill();

    let reader = second.start("reader", &["--join", &join]);
    assert_eq!(reader.get("/v1/health/service/invoices?passing").json()[0]["Node"]["Node"], "owner");
    assert_eq!(reader.get("/v1/shoal/status").json()["catalog_state"], "restored");

    let run = |args: [&str; 2]| {
        crate::support::shoal()
            .args(args)
            .env("SHOAL_SOCKET", reader.socket())
            .output()
            .unwrap()
            .status
            .success()
    };
    assert!(!run(["status", "--ready"]));
    assert!(run(["join", "--stop-waiting"]) && run(["status", "--ready"]));
    assert_eq!(reader.get("/v1/health/service/invoices").body, "[]");
}
