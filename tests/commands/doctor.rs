//! `shoal doctor` as a process, against agents that have a problem.

use crate::support::embedded;
use crate::support::{self, Agent, Finished, PATIENCE, Place, finish, poll};
use nix::sys::signal::Signal;
use serde_json::Value;
use shoal::agent::{Interference, Running};
use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

fn doctor(socket: &Path, more: &[&str]) -> Finished {
    let mut args = vec!["doctor".to_owned(), "--socket".to_owned(), socket.display().to_string()];
    args.extend(more.iter().map(|&word| word.to_owned()));
    finish(&args)
}

/// Runs `shoal doctor` until `good` accepts its report.
fn found(socket: &Path, more: &[&str], good: impl Fn(&Value) -> bool) -> (Value, Option<i32>) {
    let mut last = String::new();
    let more = [more, &["--format", "json"]].concat();
    let answer = poll(PATIENCE * 2, || {
        let done = doctor(socket, &more);
        last = format!("{}{}", done.out, done.err);
        let report: Value = serde_json::from_str(&done.out).ok()?;
        good(&report).then_some((report, done.code))
    });
    answer.unwrap_or_else(|| panic!("the last report was {last}"))
}

fn finding<'a>(report: &'a Value, name: &str) -> Option<&'a Value> {
    report["findings"].as_array()?.iter().find(|finding| finding["name"] == name)
}

fn knows(agent: &Agent, members: usize) {
    agent.get_until("/v1/shoal/members", |list| {
        list.as_array().is_some_and(|list| list.iter().filter(|m| m["status"] == "alive").count() == members)
    });
}

#[test]
fn reports_a_healthy_cluster_as_well() {
    let places: Vec<Place> = (0..3).map(|_| Place::new()).collect();
    let first = places[0].start("one", &["--profile", "local"]);
    let join = ["--profile", "local", "--join", &first.gossip()].map(str::to_owned);
    let join: Vec<&str> = join.iter().map(String::as_str).collect();
    let (_two, _three) = (places[1].start("two", &join), places[2].start("three", &join));
    knows(&first, 3);
    // On a busy machine, an agent's local health may be reduced for a while.
    let (report, code) = found(first.socket(), &[], |report| report["well"] == true);
    assert_eq!((code, &report["node"], &report["examined"]), (Some(0), &"one".into(), &2.into()));
    let passed = report["passed"].as_array().expect("a list");
    for (what, words) in
        [("reach", "2 of 2 members answered"), ("size", "1400 bytes get through to 2 members")]
    {
        let seen = passed.iter().find(|p| p["what"] == what).and_then(|p| p["seen"].as_str());
        assert!(seen.is_some_and(|seen| seen.contains(words)), "{what}: {seen:?}");
    }
    let one = found(first.socket(), &["--node", "two"], |report| report["well"] == true).0;
    assert_eq!(one["examined"], 1);
    let text = poll(PATIENCE, || Some(doctor(first.socket(), &[])).filter(|done| done.code == Some(0)));
    let text = text.expect("is well").out;
    assert!(text.starts_with("one of cluster shoal, version "), "{text}");
    assert!(text.contains("ok: reach: 2 of 2 members") && text.ends_with("no problems found\n"), "{text}");
    let unknown = doctor(first.socket(), &["--node", "nine"]);
    assert_eq!(unknown.code, Some(1));
    assert!(unknown.err.contains("no node is named \"nine\""), "{}", unknown.err);
}

#[test]
fn names_a_host_with_an_unknown_key_and_the_remedy() {
    let (one, two) = (Place::new(), Place::new());
    let key = |place: &Place| {
        let path = place.path("keys");
        fs::write(&path, finish(&["keygen".to_owned()]).out).expect("is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the file is ours");
        path.display().to_string()
    };
    let first = one.start("one", &["--key-file", &key(&one)]);
    let second = two.start("two", &["--key-file", &key(&two), "--join", &first.gossip()]);
    let (report, code) = found(first.socket(), &[], |report| finding(report, "unknown_key").is_some());
    let unknown = finding(&report, "unknown_key").expect("is there");
    assert_eq!((code, &unknown["about"]), (Some(1), &second.gossip().into()));
    assert_eq!(unknown["severity"], "warning");
    assert!(
        unknown["do"].as_str().is_some_and(|text| text.contains("the only one in the key file")),
        "{unknown}"
    );
}

#[test]
fn names_join_addresses_that_do_not_work() {
    let place = Place::new();
    // Keep the port bound, so that no other process gets it, and close it later.
    let silent = UdpSocket::bind("127.0.0.1:0").expect("binds");
    let address = silent.local_addr().expect("is bound").to_string();
    let agent = place.start("one", &["--join", &address, "--join", "no-such-host.invalid"]);
    let both = ["join_unanswered", "join_unresolved"];
    let (report, code) =
        found(agent.socket(), &[], |report| both.iter().all(|name| finding(report, name).is_some()));
    assert_eq!((code, &report["well"]), (Some(1), &false.into()));
    let unanswered = finding(&report, "join_unanswered").expect("is there");
    assert_eq!(
        (&unanswered["about"], &unanswered["severity"]),
        (&address.as_str().into(), &"critical".into())
    );
    assert_eq!(finding(&report, "join_unresolved").expect("is there")["about"], "no-such-host.invalid:7946");
    drop(silent);
    let closed = |report: &Value| {
        let seen = finding(report, "join_unanswered").and_then(|f| f["seen"].as_str());
        seen.is_some_and(|seen| seen.ends_with("the network reports that no process listens there"))
    };
    found(agent.socket(), &[], closed);
}

#[test]
fn names_duplicate_nodes_and_other_clusters() {
    let places: Vec<Place> = (0..4).map(|_| Place::new()).collect();
    let first = places[0].start("one", &[]);
    let _second = places[1].start("two", &["--join", &first.gossip()]);
    knows(&first, 2);
    let mut rival = places[2].start("two", &["--join", &first.gossip()]);
    assert_eq!(rival.exit_code(PATIENCE), 2);
    let other = places[3].start("far", &["--cluster", "other", "--join", &first.gossip()]);
    let both =
        |report: &Value| ["name_taken", "other_cluster"].iter().all(|name| finding(report, name).is_some());
    let (report, code) = found(first.socket(), &[], both);
    assert_eq!(code, Some(1));
    let taken = finding(&report, "name_taken").expect("is there");
    assert!(taken["seen"].as_str().is_some_and(|seen| seen.contains(&rival.gossip())), "{taken}");
    assert_eq!(finding(&report, "other_cluster").expect("is there")["about"], other.gossip());
}

#[test]
fn agent_that_lost_its_name_in_a_merge_reports_it_and_recovers() {
    let places: Vec<Place> = (0..4).map(|_| Place::new()).collect();
    let (left, right) = (places[0].start("one", &[]), places[1].start("two", &[]));
    let older = places[2].start("db", &["--join", &left.gossip()]);
    let newer = places[3].start("db", &["--join", &right.gossip()]);
    let has_lost = |agent: &support::Agent| agent.get("/v1/shoal/status").json()["ready"] == false;
    knows(&left, 2);
    knows(&right, 2);
    // An agent is also not ready while it receives the catalog.
    for agent in [&older, &newer] {
        agent.get_until("/v1/shoal/status", |status| status["ready"] == true);
    }
    assert_eq!(left.put(&format!("/v1/agent/join/{}", right.gossip()), "").status, 200);
    // Which of the two keeps the name depends on whose latest epoch the others receive first.
    let older_lost = support::poll(support::PATIENCE, || {
        [true, false].into_iter().find(|lost| has_lost(if *lost { &older } else { &newer }))
    });
    let (loser, holder) =
        if older_lost.expect("one of them loses the name") { (older, newer) } else { (newer, older) };
    assert_eq!(loser.get("/v1/shoal/status").json()["name_held_by"], holder.gossip());
    assert!(!has_lost(&holder), "one of them has the name");
    assert!(loser.log().contains("another live node has this node's name"), "{}", loser.log());
    let report = found(loser.socket(), &[], |report| finding(report, "name_lost").is_some()).0;
    assert_eq!(finding(&report, "name_lost").expect("is there")["severity"], "critical");
    let web = r#"{"Name": "web", "ID": "web", "Port": 80}"#;
    assert_eq!(loser.put("/v1/agent/service/register", web).status, 200, "it serves its host");
    holder.signal(Signal::SIGTERM);
    loser.get_until("/v1/shoal/status", |status| status["ready"] == true);
    left.get_until("/v1/catalog/service/web", |list| list[0]["Node"] == "db");
}

#[test]
fn reports_datagrams_dropped_by_the_kernel() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    agent.signal(Signal::SIGSTOP);
    let flood = UdpSocket::bind("127.0.0.1:0").expect("binds");
    let bytes = [0_u8; 1_400];
    // More than any receive buffer that the agent requests.
    for _ in 0..12_000 {
        flood.send_to(&bytes, agent.gossip()).ok();
    }
    agent.signal(Signal::SIGCONT);
    let (report, code) =
        found(agent.socket(), &[], |report| finding(report, "receive_buffer_overflow").is_some());
    assert_eq!(code, Some(1));
    let overflow = finding(&report, "receive_buffer_overflow").expect("is there");
    assert!(overflow["do"].as_str().is_some_and(|text| text.contains("net.core.rmem_max=")), "{overflow}");
}

/// Drops datagrams above a given size from one agent to another.
#[derive(Debug, Default)]
struct Losing {
    addrs: Mutex<BTreeMap<String, SocketAddr>>,
    rule: Mutex<Option<(&'static str, &'static str, usize)>>,
}

#[derive(Debug)]
struct Of(Arc<Losing>, &'static str);

impl Interference for Of {
    fn lets_out(&self, to: SocketAddr, bytes: usize) -> bool {
        let rule = *self.0.rule.lock().unwrap_or_else(PoisonError::into_inner);
        let addrs = self.0.addrs.lock().unwrap_or_else(PoisonError::into_inner);
        let lost = |(from, there, most): (&str, &str, usize)| {
            self.1 == from && addrs.get(there) == Some(&to) && bytes > most
        };
        !rule.is_some_and(lost)
    }
}

/// Three agents in this process, one of which can lose datagrams to another.
struct Trio {
    dir: tempfile::TempDir,
    losing: Arc<Losing>,
    _agents: Vec<Running>,
    _runtime: tokio::runtime::Runtime,
}

impl Trio {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let losing = Arc::new(Losing::default());
        let mut agents: Vec<Running> = Vec::new();
        for node in ["one", "two", "three"] {
            let join: Vec<String> = agents.iter().map(|agent| agent.gossip_addr().to_string()).collect();
            let interference: Arc<dyn Interference> = Arc::new(Of(Arc::clone(&losing), node));
            let agent = embedded::start(dir.path(), node, &join, runtime.handle(), Some(interference));
            let mut addrs = losing.addrs.lock().unwrap_or_else(PoisonError::into_inner);
            addrs.insert(node.to_owned(), agent.gossip_addr());
            drop(addrs);
            agents.push(agent);
        }
        let trio = Self { dir, losing, _agents: agents, _runtime: runtime };
        found(&trio.socket(), &[], |report| report["examined"] == 2);
        trio
    }

    fn socket(&self) -> std::path::PathBuf {
        self.dir.path().join("one.sock")
    }

    fn lose(&self, from: &'static str, to: &'static str, above: usize) {
        *self.losing.rule.lock().unwrap_or_else(PoisonError::into_inner) = Some((from, to, above));
    }
}

#[test]
fn reports_the_direction_of_a_broken_link() {
    let trio = Trio::start();
    for (from, to, name, about) in
        [("one", "two", "link_broken_there", "one -> two"), ("two", "one", "link_broken_back", "two -> one")]
    {
        trio.lose(from, to, 0);
        let (report, code) =
            found(&trio.socket(), &["--node", "two"], |report| finding(report, name).is_some());
        assert_eq!(code, Some(1));
        let link = finding(&report, name).expect("is there");
        assert_eq!((&link["about"], &link["severity"]), (&about.into(), &"critical".into()), "{link}");
    }
}

#[test]
fn reports_direction_and_size_of_lost_large_datagrams() {
    let trio = Trio::start();
    for (from, to, name) in [("one", "three", "large_lost_there"), ("three", "one", "large_lost_back")] {
        trio.lose(from, to, 1_200);
        let (report, code) = found(&trio.socket(), &[], |report| finding(report, name).is_some());
        assert_eq!(code, Some(1));
        let narrow = finding(&report, name).expect("is there");
        assert_eq!(narrow["about"], format!("{from} -> {to}"));
        assert!(narrow["seen"].as_str().is_some_and(|seen| seen.contains("1400 bytes")), "{narrow}");
    }
}

#[test]
fn explains_a_missing_agent_and_exits_with_3() {
    let (place, other) = (Place::new(), Place::new());
    let socket = place.path("agent.sock");
    let missing = doctor(&socket, &[]);
    assert_eq!(missing.code, Some(3), "{}{}", missing.out, missing.err);
    assert!(
        missing.out.contains("CRITICAL: no_agent: ") && missing.out.contains("do     start one"),
        "{}",
        missing.out
    );
    // A killed agent leaves its socket behind.
    place.start("one", &[]).kill();
    let stale = doctor(&socket, &[]);
    assert_eq!(stale.code, Some(3));
    assert!(stale.out.contains("CRITICAL: stale_socket: "), "{}", stale.out);
    // Another agent uses the port and the data directory.
    let running = other.start("two", &[]);
    let file = place.path("agent.toml");
    let config = format!("bind = {:?}\ndata_dir = {:?}\n", running.gossip(), other.path("data"));
    fs::write(&file, config).expect("is written");
    let file = file.display().to_string();
    let taken = doctor(&socket, &["--config", &file]);
    assert_eq!(taken.code, Some(3));
    let holder = format!("process {} (shoal)", running.pid());
    for name in ["port_in_use", "data_dir_in_use"] {
        assert!(
            taken.out.contains(&format!("CRITICAL: {name}: ")) && taken.out.contains(&holder),
            "{}",
            taken.out
        );
    }
    fs::write(&file, "bnd = 7\n").expect("is written");
    let invalid = doctor(&socket, &["--config", &file]);
    assert!(invalid.out.contains("config_invalid") && invalid.out.contains("bnd"), "{}", invalid.out);
    // A paused agent is distinguished from a missing one, and the command does not wait for it.
    running.signal(Signal::SIGSTOP);
    let silent = doctor(running.socket(), &[]);
    running.signal(Signal::SIGCONT);
    assert_eq!(silent.code, Some(3));
    assert!(silent.out.contains("CRITICAL: agent_silent: "), "{}", silent.out);
    assert_eq!(doctor(&socket, &["--format", "yaml"]).code, Some(2));
}

#[test]
fn refuses_more_than_4_concurrent_diagnostics() {
    let (one, two) = (Place::new(), Place::new());
    let first = one.start("one", &[]);
    let second = two.start("two", &["--join", &first.gossip()]);
    knows(&first, 2);
    // The diagnostic waits for a member that does not answer, so that these requests overlap.
    second.signal(Signal::SIGSTOP);
    let asked: Vec<_> = (0..12).map(|_| first.send("GET", "/v1/shoal/doctor", "")).collect();
    let answers: Vec<u16> = asked.into_iter().map(|stream| support::Answer::read(stream).status).collect();
    second.signal(Signal::SIGCONT);
    let refused = answers.iter().filter(|status| **status == 503).count();
    let done = answers.iter().filter(|status| **status == 200).count();
    assert_eq!((done, refused), (4, 8), "{answers:?}");
}

#[test]
fn findings_match_the_sections_of_the_doctor_page() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = fs::read_to_string(root.join("src/bin/shoal/doctor/names.rs")).expect("is there");
    let pattern = regex::Regex::new(r#"(?m)^    \w+ = "(\w+)","#).expect("is one");
    let mut names: Vec<_> = pattern.captures_iter(&source).map(|found| found[1].to_owned()).collect();
    names.sort();
    names.dedup();
    let page = fs::read_to_string(root.join("docs/doctor.md")).expect("is there");
    let mut sections: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    sections.sort_unstable();
    assert_eq!(names, sections);
}

#[cfg(target_os = "linux")]
#[test]
fn notes_a_dead_address_of_a_service_that_this_host_looks_up_and_no_server_notices() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    server.set_nonblocking(true).expect("works");
    let port = server.local_addr().expect("is bound").port();
    // No test server has port 9.
    for (name, id, port) in
        [("web", "live", port), ("web", "dead", 9), ("log", "log:udp", 9), ("unused", "unused", 9)]
    {
        let body = serde_json::json!({"Name": name, "ID": id, "Port": port, "OnAgentFailure": "critical"});
        agent.put("/v1/agent/service/register", &body.to_string());
    }
    for name in ["web", "log"] {
        agent.get(&format!("/v1/shoal/resolve/{name}"));
    }
    let refusing = |report: &Value| -> Vec<String> {
        let all = report["findings"].as_array().into_iter().flatten();
        let refusals = all.filter(|finding| finding["name"] == "instance_refuses");
        refusals.map(|finding| format!("{} {}", finding["severity"], finding["about"])).collect()
    };

    let (report, code) =
        found(agent.socket(), &[], |report| report["well"] == true && !refusing(report).is_empty());

    assert_eq!((refusing(&report), code), (vec![r#""note" "dead on one""#.to_owned()], Some(0)));
    assert_eq!(server.accept().map(drop).map_err(|error| error.kind()), Err(std::io::ErrorKind::WouldBlock));
    for flags in [&["--local"][..], &["--service", "log"]] {
        assert_eq!(refusing(&found(agent.socket(), flags, |_| true).0), [""; 0], "{flags:?}");
    }
}
