//! `shoal consul` and the setting `consul`, with scripted servers. `.ci/consul` uses real ones.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, Answer, PATIENCE, Place, finish, poll, shoal};
use serde_json::{Value, json};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

/// A command that ends with the test.
pub(super) struct RunningCommand(Child);

impl RunningCommand {
    pub(super) fn start(agent: &Agent, args: &[&str]) -> Self {
        let mut command = shoal();
        command.args(args).arg("--socket").arg(agent.socket()).env_remove("CONSUL_HTTP_SSL");
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub(super) fn health(agent: &Agent, id: &str) -> u16 {
    agent.get(&format!("/v1/agent/health/service/id/{id}")).status
}

#[track_caller]
pub(super) fn wait_for(is_done: impl Fn() -> bool) {
    assert!(poll(PATIENCE, || is_done().then_some(())).is_some());
}

fn count(server: &ScriptedServer, start: &str) -> usize {
    server.seen().iter().filter(|request| request.line.starts_with(start)).count()
}

fn forwarding(place: &Place, servers: &[String], more: &str) -> Agent {
    std::fs::write(place.path("consul.toml"), format!("consul = {servers:?}\n{more}")).unwrap();
    place.start("one", &["--config", place.path("consul.toml").to_str().unwrap()])
}

#[test]
fn copy_follows_its_original_and_goes_only_when_consul_confirms_it() {
    // The services, the status of their check, and the answer about a single service.
    let state =
        Arc::new(Mutex::new((json!({"web": {"ID": "web", "Service": "web", "Port": 80}}), "passing", 403)));
    let shared = Arc::clone(&state);
    let consul = ScriptedServer::start(move |request| {
        let (services, status, single) = shared.lock().unwrap().clone();
        Some(match request.line.as_str() {
            "GET /v1/agent/self" => {
                (200, json!({"Config": {"NodeName": "one"}, "Member": {"Addr": "127.0.0.1"}}).to_string())
            }
            "GET /v1/agent/services" => (200, services.to_string()),
            "GET /v1/agent/checks" => {
                (200, json!({"disk": {"CheckID": "disk", "Status": status}}).to_string())
            }
            "GET /v1/agent/service/web" => (single, String::new()),
            _ => (500, "No known Consul servers".to_owned()),
        })
    });
    let place = Place::new();
    let agent = place.start("one", &[]);
    let start = || RunningCommand::start(&agent, &["consul", "--from", "--consul", &consul.addr.to_string()]);
    let copier = start();
    wait_for(|| health(&agent, "consul:web") == 200);
    state.lock().unwrap().1 = "critical";
    wait_for(|| health(&agent, "consul:web") == 503);

    drop(copier);
    state.lock().unwrap().0 = json!({});
    let _copier = start();
    wait_for(|| count(&consul, "GET /v1/agent/service/web") > 3);
    assert_eq!(health(&agent, "consul:web"), 503);
    state.lock().unwrap().2 = 404;
    wait_for(|| health(&agent, "consul:web") == 404);
    assert_eq!(count(&consul, "PUT"), 0);
}

#[test]
fn shoal_is_not_taken_for_consul() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let socket = agent.socket().to_str().unwrap();
    let done = finish(
        &["consul", "diff", "--socket", socket, "--consul", &format!("unix://{socket}")].map(str::to_owned),
    );
    assert!(done.code == Some(2) && done.err.contains("but Shoal answers there"), "{}", done.err);
}

#[test]
fn reads_try_all_servers_and_a_change_that_may_have_arrived_is_not_repeated() {
    let closed = format!("unix://{}", Place::new().path("none").display());
    let (broken, good) =
        (ScriptedServer::start(|_| None), ScriptedServer::start(|_| Some((200, "true".to_owned()))));
    let servers = [closed, broken.addr.to_string(), good.addr.to_string()];
    let place = Place::new();
    let agent = forwarding(&place, &servers, "");
    let refused = agent.put("/v1/kv/a", "1");
    assert!(refused.status == 502 && refused.body.contains("may have been made"), "{refused:?}");
    assert_eq!((count(&good, "PUT"), agent.put("/v1/kv/a?cas=3&dc=shoal", "1").status), (0, 200));
    assert_eq!((good.seen()[0].line.as_str(), good.seen()[0].body.as_str()), ("PUT /v1/kv/a?cas=3", "1"));

    agent.put("/v1/agent/reload", "");
    let read = agent.get("/v1/kv/a");
    assert_eq!((read.status, read.index, count(&broken, "GET")), (200, Some(7), 1));
}

#[test]
fn only_sessions_with_a_ttl_and_transactions_of_keys_are_passed_on() {
    let consul = ScriptedServer::start(|_| Some((200, "{}".to_owned())));
    let place = Place::new();
    let agent = forwarding(&place, &[consul.addr.to_string()], "");
    for (path, body, status) in [
        ("/v1/session/create", "", 400),
        ("/v1/session/%63reate", r#"{"TTL": "0s"}"#, 400),
        ("/v1/session/create", r#"{"TTL": "10s", "checks": ["disk"]}"#, 400),
        ("/v1/txn", r#"[{"KV": {}}, {"Service": {}}]"#, 501),
        ("/v1/kv/%2e%2e/agent/leave", "", 400),
        ("/v1/agent/token/default", "{}", 401),
    ] {
        assert_eq!(agent.put(path, body).status, status, "{path} {body}");
    }
    assert!(consul.seen().is_empty());
    agent
        .put("/v1/session/create", r#"{"ttl": "10s", "node": "one", "Checks": ["serfHealth"], "Name": "a"}"#);
    let sent: Value = serde_json::from_str(&consul.seen()[0].body).unwrap();
    assert_eq!(sent, json!({"TTL": "10s", "Name": "a", "Checks": [], "NodeChecks": []}));
}

#[test]
fn token_of_the_agent_is_replaced_and_a_rule_limits_the_callers() {
    let consul = ScriptedServer::start(|_| Some((200, String::new())));
    let place = Place::new();
    let mut settings = String::new();
    for (key, token) in
        [("http_token_file", "token-of-the-agent"), ("consul_token_file", "token-from-the-file")]
    {
        let file = std::fs::File::options().create_new(true).write(true).mode(0o600).open(place.path(key));
        file.unwrap().write_all(token.as_bytes()).unwrap();
        settings += &format!("{key} = {:?}\n", place.path(key));
    }
    let agent = forwarding(&place, &[consul.addr.to_string()], &settings);
    for (query, header, expected) in [
        ("", "Accept: */*", None),
        ("", "Authorization: Bearer token-of-the-agent", Some("token-from-the-file")),
        ("?token=token-of-the-agent", "X-Consul-Token: own", Some("own")),
        ("?token=own", "X-Consul-Token: token-of-the-agent", Some("own")),
    ] {
        let mut stream = std::os::unix::net::UnixStream::connect(agent.socket()).unwrap();
        write!(stream, "GET /v1/acl/tokens{query} HTTP/1.0\r\n{header}\r\n\r\n").unwrap();
        assert_eq!(Answer::read(stream).status, 200);
        let seen = consul.seen().pop().unwrap();
        assert_eq!(seen.headers.lines().find_map(|line| line.strip_prefix("x-consul-token: ")), expected);
        assert!(!format!("{seen:?}").contains("token-of-the-agent"));
    }
    for (rules, read, change) in
        [("administer = []", 200, 403), ("consul = []", 403, 403), ("consul = '*', read = []", 200, 200)]
    {
        std::fs::write(
            place.path("consul.toml"),
            format!("consul = '{}'\naccess = {{ {rules} }}", consul.addr),
        )
        .unwrap();
        agent.signal(nix::sys::signal::Signal::SIGHUP);
        wait_for(|| (agent.get("/v1/kv/a").status, agent.put("/v1/kv/a", "").status) == (read, change));
    }
}

#[test]
fn limits_requests_that_wait_for_consul() {
    let consul = ScriptedServer::start(|request| {
        while request.line.contains("index") {
            std::thread::park();
        }
        Some((200, String::new()))
    });
    let place = Place::new();
    let agent = forwarding(&place, &[consul.addr.to_string()], "");
    let waiting: Vec<_> = (0..200).map(|_| agent.send("GET", "/v1/kv/a?index=7", "")).collect();
    wait_for(|| consul.seen().len() == 200);
    assert_eq!(agent.get("/v1/kv/a").status, 429);
    drop(waiting);
    wait_for(|| agent.get("/v1/kv/a").status == 200);
}
