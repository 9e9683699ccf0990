//! The binary as a process: start, invalid use, exit and restart.

use crate::support::{Agent, Answer, PATIENCE, Place, copy_dir, finish, poll, write_request};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

const WEB: &str = r#"{"Name": "web", "Port": 8080, "Check": {"TTL": "1h"}}"#;

fn register(agent: &Agent, body: &str) {
    let answer = agent.put("/v1/agent/service/register", body);
    assert_eq!(answer.status, 200, "{answer:?}\n{}", agent.log());
}

fn generation(agent: &Agent) -> u64 {
    agent.get("/v1/shoal/status").json()["generation"].as_u64().expect("a number")
}

fn with(mut flags: Vec<String>, flag: &str, value: &str) -> Vec<String> {
    match flags.iter().position(|f| f == flag) {
        Some(at) => value.clone_into(&mut flags[at + 1]),
        None => flags.extend([flag.to_owned(), value.to_owned()]),
    }
    flags
}

fn agent_args(flags: Vec<String>) -> Vec<String> {
    std::iter::once("agent".to_owned()).chain(flags).collect()
}

#[test]
fn prints_its_addresses_and_answers_there() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let gossip = agent.gossip();
    let port: u16 = gossip.strip_prefix("127.0.0.1:").expect("loopback").parse().expect("a port");
    assert_ne!(port, 0);
    let paste = format!("shoal agent --join {gossip}");
    assert!(agent.printed.iter().any(|l| l.contains(&paste)), "{:?}", agent.printed);
    assert_eq!(agent.socket(), place.path("agent.sock"));
    let mode = std::fs::metadata(agent.socket()).expect("is there").permissions().mode() & 0o777;
    assert_eq!(mode, 0o600);
    let itself = agent.get("/v1/agent/self").json();
    assert_eq!(itself["Config"]["NodeName"], "one");
}

#[test]
fn serves_tcp_when_configured() {
    let place = Place::new();
    let agent = place.start("one", &["--http", "127.0.0.1:0"]);
    let url = agent.printed.iter().find_map(|l| l.strip_prefix("http ")).expect("is printed").trim();
    let addr = url.strip_prefix("http://").expect("a URL");
    let mut stream = std::net::TcpStream::connect(addr).expect("listens");
    write_request(&mut stream, "GET", "/v1/agent/self", "");
    assert_eq!(Answer::read(stream).status, 200);
}

#[test]
fn second_agent_cannot_take_resources_of_the_first() {
    let (place, other) = (Place::new(), Place::new());
    let first = place.start("one", &[]);
    let text = |p: &Path| p.display().to_string();
    let cases = [
        (with(other.flags("two"), "--socket", &text(first.socket())), "another agent is running at socket"),
        (with(other.flags("two"), "--data-dir", &text(&place.path("data"))), "in use by another agent"),
        (with(other.flags("two"), "--bind", &first.gossip()), "is in use by another process"),
    ];
    for (flags, want) in cases {
        let ended = finish(&agent_args(flags));
        assert_eq!(ended.code, Some(2), "{}", ended.err);
        assert!(ended.err.contains(want), "{:?} does not contain {want:?}", ended.err);
        assert!(ended.out.is_empty(), "{:?}", ended.out);
        assert_eq!(first.get("/v1/agent/self").status, 200);
    }
    // The refusals left its own data directory and socket usable.
    other.start("two", &[]);
}

#[test]
fn wrong_use_exits_with_2_and_names_the_expected_value() {
    let place = Place::new();
    let file = place.path("shoal.toml");
    std::fs::write(&file, "node = \"one\"\nprobe_intreval = \"1s\"\n").expect("writes");
    let config = vec!["--config".to_owned(), file.display().to_string(), "--no-persist".to_owned()];
    let cases = [
        (with(place.flags("one"), "--bind", "0.0.0.0"), "--allow-plaintext"),
        (with(place.flags("one"), "--bind", "nowhere"), "bind = \"nowhere\": expected ADDR[:PORT]"),
        (
            with(place.flags("one"), "--profile", "moon"),
            "profile = \"moon\": expected lan, fast, wan or local",
        ),
        (config.clone(), "shoal.toml:2: unknown key probe_intreval"),
    ];
    for (flags, want) in cases {
        let ended = finish(&agent_args(flags));
        assert_eq!(ended.code, Some(2), "{}", ended.err);
        assert!(ended.err.contains(want), "{:?} does not contain {want:?}", ended.err);
    }
    let check = |flags: Vec<String>| {
        let words = ["config", "check"].map(str::to_owned);
        finish(&words.into_iter().chain(flags).collect::<Vec<_>>())
    };
    let refused = check(config);
    assert_eq!(refused.code, Some(2));
    assert!(refused.err.contains("did you mean probe_interval?"), "{}", refused.err);
    let shown = check(place.flags("one"));
    assert_eq!(shown.code, Some(0), "{}", shown.err);
    assert!(shown.out.contains("node = \"one\""), "{}", shown.out);
}

#[test]
fn signal_makes_the_agent_leave_and_exit_with_0() {
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        let place = Place::new();
        let mut agent = place.start("one", &[]);
        // A waiting query must neither delay the shutdown nor remain unanswered.
        let index = agent.get_index("/v1/health/service/web");
        let waiting = agent.send("GET", &format!("/v1/health/service/web?wait=5m&index={index}"), "");
        let asked = Instant::now();
        agent.signal(signal);
        assert_eq!(agent.exit_code(Duration::from_secs(5)), 0, "{}", agent.log());
        assert!(asked.elapsed() < Duration::from_secs(5));
        assert!(!place.path("agent.sock").exists(), "its socket is gone");
        assert_eq!(Answer::read(waiting).status, 503);
    }
}

#[test]
fn leave_request_is_answered_and_ends_the_agent() {
    let place = Place::new();
    let mut agent = place.start("one", &[]);
    assert_eq!(agent.put("/v1/agent/leave", "").status, 200);
    assert_eq!(agent.exit_code(Duration::from_secs(5)), 0, "{}", agent.log());
}

#[test]
fn restart_after_a_kill_keeps_registrations_and_raises_the_generation() {
    let place = Place::new();
    let mut last = 0;
    for round in 0..3 {
        let agent = place.start("one", &[]);
        assert!(generation(&agent) > last);
        last = generation(&agent);
        let services = agent.get("/v1/agent/services").json();
        for earlier in 0..round {
            assert!(services.get(format!("web-{earlier}")).is_some(), "{services}");
        }
        if round > 0 {
            // The heartbeat of the first round is remembered with its status.
            let checks = agent.get("/v1/agent/checks").json();
            assert_eq!(checks["service:web-0"]["Status"], "passing", "{checks}");
        }
        register(&agent, &WEB.replace("web", &format!("web-{round}")));
        if round == 0 {
            let written = || {
                let files = [place.path("data/state"), place.path("data/journal")];
                files.iter().filter_map(|path| std::fs::metadata(path).ok()?.modified().ok()).max()
            };
            let before = written();
            assert_eq!(agent.put("/v1/agent/check/pass/service:web-0", "").status, 200);
            // A heartbeat does not wait for the disk. Its status is written within about a second.
            let written = poll(PATIENCE, || (written() > before).then_some(()));
            assert!(written.is_some(), "{}", agent.log());
        }
        // Kill the agent right after the answer, because an acknowledged change must be durable.
        agent.kill();
        assert!(place.path("agent.sock").exists(), "a killed agent leaves its socket");
    }
}

#[test]
fn sets_a_damaged_state_file_aside_and_starts() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    register(&agent, WEB);
    agent.kill();
    let state = place.path("data/state");
    let mut bytes = std::fs::read(&state).expect("is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&state, &bytes).expect("writes");
    let agent = place.start("one", &[]);
    assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}));
    assert!(agent.log().contains("the state file is damaged"), "{}", agent.log());
    let aside = std::fs::read_dir(place.path("data"))
        .expect("lists")
        .map(|e| e.expect("is there").path())
        .find(|p| p.to_string_lossy().contains("state.damaged-"))
        .expect("is kept");
    assert_eq!(std::fs::read(aside).expect("is there"), bytes);
}

#[test]
fn refuses_registrations_that_cannot_be_made_durable() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let in_the_way = [place.path("data/state.new"), place.path("data/journal.new")];
    in_the_way.iter().for_each(|path| std::fs::create_dir(path).expect("creates"));
    let answer = agent.put("/v1/agent/service/register", WEB);
    assert_eq!(answer.status, 500, "{answer:?}");
    assert!(answer.body.contains("nothing was changed"), "{answer:?}");
    assert_eq!(agent.get("/v1/agent/services").json(), serde_json::json!({}));
    in_the_way.iter().for_each(|path| std::fs::remove_dir(path).expect("removes"));
    register(&agent, WEB);
    assert!(agent.get("/v1/agent/services").json().get("web").is_some());
}

#[test]
fn concurrent_registrations_are_all_kept() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let asked: Vec<_> = (0..100)
        .map(|n| agent.send("PUT", "/v1/agent/service/register", &WEB.replace("web", &format!("web-{n}"))))
        .collect();
    for stream in asked {
        assert_eq!(Answer::read(stream).status, 200);
    }
    let count = |agent: &Agent| agent.get("/v1/agent/services").json().as_object().map(serde_json::Map::len);
    assert_eq!(count(&agent), Some(100));
    agent.kill();
    assert_eq!(count(&place.start("one", &[])), Some(100));
}

#[test]
fn reload_applies_what_it_can_and_names_the_rest() {
    let place = Place::new();
    let file = place.path("shoal.toml");
    let write = |text: &str| std::fs::write(&file, text).expect("writes");
    write("cluster = \"blue\"\n");
    let agent = place.start("one", &["--config", &file.display().to_string()]);
    let logged = |want: &str| {
        let found = poll(PATIENCE, || agent.log().contains(want).then_some(()));
        assert!(found.is_some(), "expected {want:?} in:\n{}", agent.log());
    };
    write("cluster = \"red\"\nlog_level = \"debug\"\n[tag]\nrack = \"r2\"\n");
    agent.signal(Signal::SIGHUP);
    logged("tags changed");
    logged("the log level changed");
    logged("need a restart to take effect");
    write("cluster = 7\n");
    let refused = agent.put("/v1/agent/reload", "");
    assert_eq!(refused.status, 500, "{refused:?}");
    assert!(refused.body.contains("cluster = 7: expected"), "{refused:?}");
}

#[test]
fn two_agents_find_each_other_and_see_each_other_leave() {
    let (a, b) = (Place::new(), Place::new());
    let first = a.start("one", &[]);
    let mut second = b.start("two", &["--join", &first.gossip()]);
    let status_of = |members: &Value, name: &str| {
        let members = members.as_array().cloned().unwrap_or_default();
        members.iter().find(|m| m["Name"] == name).and_then(|m| m["Status"].as_u64())
    };
    // Status 1 is alive, 3 is left.
    first.get_until("/v1/agent/members", |m| status_of(m, "two") == Some(1));
    second.get_until("/v1/agent/members", |m| status_of(m, "one") == Some(1));
    register(&second, WEB);
    first.get_until("/v1/catalog/services", |s| s.get("web").is_some());
    second.signal(Signal::SIGTERM);
    assert_eq!(second.exit_code(Duration::from_secs(5)), 0, "{}", second.log());
    first.get_until("/v1/agent/members", |m| status_of(m, "two").is_none_or(|s| s == 3));
    first.get_until("/v1/catalog/services", |s| s.get("web").is_none());
}

#[test]
fn later_second_signal_ends_without_leaving_and_an_immediate_one_does_not() {
    let (a, b) = (Place::new(), Place::new());
    let first = a.start("one", &[]);
    let mut second = b.start("two", &["--join", &first.gossip()]);
    second.get_until("/v1/agent/members", |m| m.as_array().is_some_and(|m| m.len() == 2));
    // Nobody acknowledges the departure, so leaving takes `leave_timeout`, 4 s.
    first.signal(Signal::SIGSTOP);
    // As `timeout` does.
    second.signal(Signal::SIGTERM);
    second.signal(Signal::SIGTERM);
    poll(PATIENCE, || second.log().contains("leaving the cluster").then_some(())).expect("it has the signal");
    let ignored = || second.log().contains("received a second signal").then_some(());
    assert!(poll(Duration::from_millis(400), ignored).is_none(), "{}", second.log());
    second.signal(Signal::SIGTERM);
    assert_eq!(second.exit_code(Duration::from_secs(2)), 1, "{}", second.log());
    assert!(second.log().contains("received a second signal"), "{}", second.log());
}

#[test]
fn rejoins_after_a_kill_within_seconds_of_joining() {
    let (a, b) = (Place::new(), Place::new());
    let first = a.start("one", &[]);
    let second = b.start("two", &["--join", &first.gossip()]);
    let sees = |n: usize| move |m: &Value| m.as_array().is_some_and(|m| m.len() == n);
    second.get_until("/v1/agent/members", sees(2));
    // The address book is written in the background, so wait for it.
    let book = poll(Duration::from_secs(2), || {
        let port = first.gossip().rsplit(':').next()?.parse::<u16>().ok()?;
        let varint = [&[251], port.to_le_bytes().as_slice()].concat();
        let files =
            ["data/state", "data/journal"].map(|name| std::fs::read(b.path(name)).unwrap_or_default());
        files.concat().windows(3).any(|bytes| bytes == varint).then_some(())
    });
    assert!(book.is_some(), "{}", second.log());
    second.kill();
    let second = b.start("two", &[]);
    second.get_until("/v1/agent/members", sees(2));
}

#[test]
fn renamed_host_removes_its_old_name_from_the_cluster() {
    let (a, b) = (Place::new(), Place::new());
    let first = a.start("one", &["--profile", "local"]);
    let old = b.start("old", &["--profile", "local", "--join", &first.gossip()]);
    let status = |agent: &Agent, name: &str| {
        let members = agent.get("/v1/shoal/members").json();
        let members = members.as_array().cloned().unwrap_or_default();
        members.iter().find(|m| m["name"] == name).and_then(|m| m["status"].as_str().map(str::to_owned))
    };
    let becomes = |agent: &Agent, name: &str, want: &str| {
        let done = poll(PATIENCE * 2, || (status(agent, name).as_deref() == Some(want)).then_some(()));
        assert!(done.is_some(), "{name} is {:?}\n{}", status(agent, name), agent.log());
    };
    becomes(&first, "old", "alive");
    old.kill();
    let new = b.start("new", &["--profile", "local", "--join", &first.gossip()]);
    becomes(&first, "new", "alive");
    becomes(&first, "old", "left");
    assert!(
        new.log().contains("marked the failed member with this host's former name as left"),
        "{}",
        new.log()
    );
    // After a disk was cloned, the original node is still alive and must stay a member.
    let clone = Place::new();
    copy_dir(&b.path("data"), &clone.path("data"));
    let twin = clone.start("twin", &["--profile", "local", "--join", &first.gossip()]);
    becomes(&first, "twin", "alive");
    becomes(&twin, "new", "alive");
    assert_eq!(status(&first, "new").as_deref(), Some("alive"));
}

#[test]
fn exits_with_2_when_its_name_is_taken() {
    let (a, b) = (Place::new(), Place::new());
    let first = a.start("one", &[]);
    let mut second = b.start("one", &["--join", &first.gossip()]);
    assert_eq!(second.exit_code(PATIENCE), 2, "{}", second.log());
    assert!(second.log().contains("another live node has this node's name"), "{}", second.log());
    assert!(second.log().contains(&first.gossip()), "{}", second.log());
    assert_eq!(first.get("/v1/agent/self").status, 200);
}

/// A server that answers every request with the status in the returned value.
fn web_server() -> (std::net::SocketAddr, std::sync::Arc<std::sync::atomic::AtomicU16>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("it is bound");
    let status = std::sync::Arc::new(std::sync::atomic::AtomicU16::new(200));
    let current = std::sync::Arc::clone(&status);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let Ok(mut stream) = stream else { continue };
            let mut request = [0; 4096];
            let _ = std::io::Read::read(&mut stream, &mut request);
            let status = current.load(std::sync::atomic::Ordering::Relaxed);
            let answer =
                format!("HTTP/1.1 {status} Reason\r\nContent-Length: 2\r\nConnection: close\r\n\r\nhm");
            let _ = std::io::Write::write_all(&mut stream, answer.as_bytes());
        }
    });
    (addr, status)
}

#[test]
fn runs_checks_and_shows_their_results() {
    let place = Place::new();
    let agent = place.start("one", &["--enable-script-checks"]);
    let (addr, status) = web_server();
    let body = format!(
        r#"{{"Name": "web", "Port": 1, "Checks": [
            {{"CheckID": "http", "HTTP": "http://{addr}/", "Interval": "1s", "FailuresBeforeCritical": 2}},
            {{"CheckID": "tcp", "TCP": "{addr}", "Interval": "1s"}},
            {{"CheckID": "script", "Args": ["sh", "-c", "echo so so; exit 1"], "Interval": "1s"}}]}}"#
    );
    register(&agent, &body);
    let check = |id: &str| agent.get("/v1/agent/checks").json()[id].clone();
    let becomes = |id: &str, status: &str| {
        let found = poll(PATIENCE, || Some(check(id)).filter(|c| c["Status"] == status));
        found.unwrap_or_else(|| panic!("{id}: {}\n{}", check(id), agent.log()))
    };
    let output = |check: &Value| check["Output"].as_str().expect("text").to_owned();
    assert_eq!(
        output(&becomes("http", "passing")),
        format!("HTTP GET http://{addr}/: 200 Reason Output: hm")
    );
    assert_eq!(output(&becomes("tcp", "passing")), format!("TCP connect {addr}: Success"));
    assert_eq!(output(&becomes("script", "warning")).trim(), "so so");
    status.store(503, std::sync::atomic::Ordering::Relaxed);
    assert!(output(&becomes("http", "critical")).contains("503"));
    let health = agent.get("/v1/health/checks/web").json();
    let critical = health.as_array().expect("a list").iter().filter(|c| c["Status"] == "critical").count();
    assert_eq!(critical, 1, "{health}");
    // The next process continues the checks.
    agent.kill();
    status.store(200, std::sync::atomic::Ordering::Relaxed);
    let agent = place.start("one", &["--enable-script-checks"]);
    let passing = || agent.get("/v1/agent/checks").json()["http"]["Status"] == "passing";
    assert!(poll(PATIENCE, || passing().then_some(())).is_some(), "{}", agent.log());
}

#[test]
fn printed_join_command_works_when_pasted() {
    let place = Place::new();
    let first = place.start("first", &[]);
    let words = first.printed.last().unwrap().split_whitespace().skip(2);
    let quiet = std::process::Stdio::null;
    let _second = crate::support::terminal::Running::start(
        crate::support::shoal().args(words).stdout(quiet()).stderr(quiet()),
    );
    first.get_until("/v1/shoal/status", |status| status["members"]["alive"] == 2);
}
