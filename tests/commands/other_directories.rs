//! `shoal consul` and the setting `consul`, with scripted servers. `tests/system/consul` uses real ones.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, Answer, PATIENCE, Place, finish, poll, shoal};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

/// A command that ends with the test.
pub(super) struct RunningCommand(Child);

impl RunningCommand {
    pub(super) fn start(agent: &Agent, args: &[&str]) -> Self {
        Self::logging(agent, args, "/dev/null".as_ref())
    }

    /// Its standard error goes to `log`.
    pub(super) fn logging(agent: &Agent, args: &[&str], log: &std::path::Path) -> Self {
        let log = std::fs::File::create(log).unwrap();
        let mut command = shoal();
        command.args(args).arg("--socket").arg(agent.socket()).env_remove("CONSUL_HTTP_SSL");
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap())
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

pub(super) fn forwarding(place: &Place, servers: &[String], more: &str) -> Agent {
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
fn service_that_the_token_may_not_read_does_not_hold_up_the_others() {
    let is_hidden = Arc::new(Mutex::new(false));
    let shared = Arc::clone(&is_hidden);
    let consul = ScriptedServer::start(move |request| {
        let ids: &[&str] =
            if *shared.lock().unwrap() { &["vault-ui", "new"] } else { &["vault", "vault-ui"] };
        let services = ids.iter().map(|id| ((*id).to_owned(), json!({"ID": id, "Service": id})));
        let checks = json!({"up": {"CheckID": "up", "Status": "critical", "ServiceID": "vault-ui"}});
        Some(match request.line.as_str() {
            "GET /v1/agent/self" => {
                (200, json!({"Config": {"NodeName": "one"}, "Member": {"Addr": "127.0.0.1"}}).to_string())
            }
            "GET /v1/agent/services" => (200, services.collect::<serde_json::Value>().to_string()),
            "GET /v1/agent/checks" if ids.contains(&"new") => (200, checks.to_string()),
            "GET /v1/agent/checks" => (200, "{}".to_owned()),
            "GET /v1/agent/service/vault" => (403, "Permission denied".to_owned()),
            _ => (500, "No known Consul servers".to_owned()),
        })
    });
    let place = Place::new();
    let (agent, log) = (place.start("one", &[]), place.path("consul.log"));
    let _copier =
        RunningCommand::logging(&agent, &["consul", "--from", "--consul", &consul.addr.to_string()], &log);
    let healths = || ["vault", "vault-ui", "new"].map(|id| health(&agent, &format!("consul:{id}")));
    wait_for(|| healths() == [200, 200, 404]);

    *is_hidden.lock().unwrap() = true;

    wait_for(|| healths() == [200, 503, 200]);
    assert_eq!(std::fs::read_to_string(&log).unwrap().matches("cannot read vault at consul").count(), 1);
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

    // At the swap of ports, nothing listens at the address at first.
    let (address, log) = (place.path("consul.sock"), place.path("consul.log"));
    let url = format!("unix://{}", address.display());
    let _command = RunningCommand::logging(&agent, &["consul", "--consul", &url], &log);
    let has_logged = |text| std::fs::read_to_string(&log).unwrap().contains(text);
    wait_for(|| has_logged("retrying"));
    std::os::unix::fs::symlink(socket, &address).unwrap();
    wait_for(|| has_logged("but Shoal answers there"));
}

/// Reloads the agent, which then picks a server at random.
fn pick_again(agent: &Agent) {
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
}

#[test]
fn reads_try_all_servers_and_a_change_that_may_have_arrived_is_not_repeated() {
    let closed = format!("unix://{}", Place::new().path("none").display());
    let (broken, good) =
        (ScriptedServer::start(|_| None), ScriptedServer::start(|_| Some((200, "true".to_owned()))));
    let overloaded = ScriptedServer::start(|_| Some((429, "too many connections".to_owned())));
    let servers = [closed, broken.addr.to_string(), overloaded.addr.to_string(), good.addr.to_string()];
    let place = Place::new();
    let agent = forwarding(&place, &servers, "");
    let mut statuses = BTreeSet::new();
    // Each host begins at a random server.
    for _ in 0..100 {
        pick_again(&agent);
        let before = count(&good, "PUT /v1/kv");
        let changed = agent.put("/v1/kv/a?cas=3&dc=shoal", "1");
        assert!(changed.status == 200 || changed.body.contains("may have been made"), "{changed:?}");
        assert_eq!(count(&good, "PUT /v1/kv") - before, usize::from(changed.status == 200));
        statuses.insert(changed.status);
        pick_again(&agent);
        assert_eq!(agent.put("/v1/session/renew/1", "").status, 200);
        pick_again(&agent);
        let read = agent.get("/v1/kv/a");
        assert_eq!((read.status, read.index), (200, Some(7)));
    }
    assert_eq!(Vec::from_iter(statuses), [200, 502]);
    assert!(count(&overloaded, "PUT /v1/kv") > 0);
    assert!(good.seen().iter().any(|it| it.line == "PUT /v1/kv/a?cas=3" && it.body == "1"));
}

#[test]
fn log_and_config_check_say_who_gets_the_consul_token() {
    let place = Place::new();
    let token = place.path("token");
    std::fs::write(&token, "0123456789abcdef").unwrap();
    std::fs::set_permissions(&token, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    for (more, callers) in [
        (String::new(), Some("every caller of the API")),
        ("access.consul = ['root']".to_owned(), Some(r#"every caller in access.consul = ["root"]"#)),
        (format!("http_token_file = {token:?}"), None),
    ] {
        let place = Place::new();
        let agent = forwarding(
            &place,
            &["127.0.0.1:1".to_owned()],
            &format!("consul_token_file = {token:?}\n{more}"),
        );
        let file = place.path("consul.toml");
        let checked = finish(&["config", "check", "--config", file.to_str().unwrap()].map(str::to_owned));
        assert_eq!(checked.code, Some(0));
        assert!(checked.err.contains(callers.unwrap_or_default()), "{}", checked.err);
        for said in [checked.err, agent.log()] {
            assert_eq!(said.contains("consul_token_file: every caller"), callers.is_some(), "{said}");
        }
    }
}

#[test]
fn watches_of_the_empty_store_return_when_forwarding_begins() {
    let (consul, place) = (ScriptedServer::start(|_| Some((200, "[]".to_owned()))), Place::new());
    let file = place.path("consul.toml");
    std::fs::write(&file, "").unwrap();
    let agent = place.start("one", &["--config", file.to_str().unwrap()]);
    let paths = ["/v1/kv/a?index=1&wait=10m", "/v1/session/list?index=1&wait=10m"];
    let watches = paths.map(|path| agent.send("GET", path, ""));
    assert!(agent.put("/v1/kv/a", "1").body.contains("not supported"));

    std::fs::write(&file, format!("consul = '{}'", consul.addr)).unwrap();
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);

    assert!(watches.map(Answer::read).iter().all(|it| it.index.is_some()));
    assert_eq!(agent.get(paths[0]).index, Some(7));
}

#[test]
fn watch_leaves_a_frozen_server() {
    // The first server that gets a request freezes.
    let frozen = Arc::new(OnceLock::new());
    let servers = [0, 1].map(|n| {
        let frozen = Arc::clone(&frozen);
        ScriptedServer::start(move |request| {
            while *frozen.get_or_init(|| n) == n {
                std::thread::park();
            }
            Some((200, request.line.clone()))
        })
    });
    let place = Place::new();
    let agent = forwarding(&place, &servers.each_ref().map(|it| it.addr.to_string()), "");
    assert_eq!(agent.get("/v1/kv/a?index=7&wait=5m").body, "GET /v1/kv/a?wait=5m");
}

#[test]
fn requests_share_a_connection_and_a_loop_is_refused() {
    let places = [Place::new(), Place::new()];
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let agent = forwarding(&places[0], &[listener.local_addr().unwrap().to_string()], "");
    std::thread::spawn(move || {
        // The agent may open a further connection while the last one is on its way back to the pool.
        for (number, mut stream) in listener.incoming().flatten().enumerate() {
            std::thread::spawn(move || {
                let lines = std::io::BufReader::new(stream.try_clone().unwrap()).lines();
                for _ in lines.map_while(Result::ok).filter(String::is_empty) {
                    write!(stream, "HTTP/1.1 200 X\r\nContent-Length: 4\r\n\r\n{number:4}").ok();
                }
            });
        }
    });
    let connections: BTreeSet<String> = (0..50).map(|_| agent.get("/v1/kv/a").body).collect();
    assert!(connections.len() < 10 && connections.contains("   0"), "{connections:?}");

    let looping = forwarding(&places[1], &[format!("unix://{}", places[1].path("agent.sock").display())], "");
    let refused = looping.put("/v1/kv/a", "1");
    assert!(refused.status == 508 && refused.body.contains("loop"), "{refused:?}");
}

/// Starts an agent that also listens on TCP, and returns a function that sends a request there.
fn over_tcp(place: &Place, servers: &[String], more: &str) -> (Agent, impl Fn(&str, &str) -> Answer + use<>) {
    let agent = forwarding(place, servers, &format!("http = '127.0.0.1:0'\n{more}"));
    let address =
        agent.printed.iter().find_map(|line| line.split_once("http://")).unwrap().1.trim().to_owned();
    let ask = move |line: &str, token: &str| {
        let mut stream = std::net::TcpStream::connect(&address).unwrap();
        write!(stream, "{line} HTTP/1.0\r\nHost: localhost\r\nX-Consul-Token: {token}\r\n\r\n").unwrap();
        Answer::read(stream)
    };
    (agent, ask)
}

pub(super) fn write_token(place: &Place, key: &str, token: &str) -> String {
    let file = std::fs::File::options().create_new(true).write(true).mode(0o600).open(place.path(key));
    file.unwrap().write_all(token.as_bytes()).unwrap();
    format!("{key} = {:?}\n", place.path(key))
}

#[test]
fn token_that_consul_has_issued_opens_only_the_forwarded_paths() {
    let consul = ScriptedServer::start(|request| {
        let accessor = |id: &str| (200, json!({"AccessorID": id}).to_string());
        Some(match request.headers.lines().find_map(|line| line.strip_prefix("x-consul-token: ")) {
            _ if request.line != "GET /v1/acl/token/self" => (200, "true".to_owned()),
            Some("issued" | "token-from-the-file") => accessor("7"),
            Some("anonymous") => accessor("00000000-0000-0000-0000-000000000002"),
            Some("without-acls") => (401, "ACL support disabled".to_owned()),
            _ => (403, "ACL not found".to_owned()),
        })
    });
    let place = Place::new();
    let settings = write_token(&place, "http_token_file", "token-of-the-agent")
        + &write_token(&place, "consul_token_file", "token-from-the-file");
    let (_agent, ask) = over_tcp(&place, &[consul.addr.to_string()], &settings);
    for token in ["", "anonymous", "without-acls", "made-up"] {
        assert_eq!(ask("PUT /v1/kv/a", token).status, 403, "{token}");
    }
    assert_eq!(count(&consul, "PUT"), 0);
    assert_eq!(["PUT /v1/kv/a", "GET /v1/catalog/nodes"].map(|line| ask(line, "issued").status), [200, 403]);
}

#[test]
fn without_a_token_of_the_agent_callers_get_the_default_token() {
    let (consul, place) = (ScriptedServer::start(|_| Some((200, String::new()))), Place::new());
    let settings = write_token(&place, "consul_token_file", "token-from-the-file");
    forwarding(&place, &[consul.addr.to_string()], &settings).get("/v1/kv/a?token=");
    assert!(consul.seen()[0].headers.contains("x-consul-token: token-from-the-file"));
}

#[test]
fn consul_leave_and_consul_reload_are_refused_once_shoal_consul_has_run() {
    // Each follows an empty token.
    const GO: &str = "\r\nUser-Agent: Go-http-client/1.1";
    const CURL: &str = "\r\nUser-Agent: curl/8.5.0";
    let place = Place::new();
    let (agent, ask) = over_tcp(&place, &[], "");
    assert_eq!(ask("PUT /v1/agent/reload", GO).status, 200);
    let copier = RunningCommand::start(&agent, &["consul", "--consul", "127.0.0.1:1"]);
    wait_for(|| ask("PUT /v1/agent/reload", GO).status == 409);
    drop(copier);
    assert!(ask("PUT /v1/agent/leave", GO).body.contains("`consul leave -http-addr=ADDRESS`"));
    assert_eq!(ask("PUT /v1/agent/reload", CURL).status, 200);
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
}

#[test]
fn copies_are_registered_again_with_a_new_token() {
    let consul = ScriptedServer::start(|_| Some((200, "{}".to_owned())));
    let place = Place::new();
    let (agent, file) = (place.start("one", &[]), place.path("token"));
    agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#);
    std::fs::write(&file, "first").unwrap();
    let flags =
        ["consul", "--to", "--consul", &consul.addr.to_string(), "--token-file", file.to_str().unwrap()];
    let _copier = RunningCommand::start(&agent, &flags);
    let is_registered_with = |token| {
        consul.seen().iter().any(|it| it.line.contains("/service/register") && it.headers.contains(token))
    };
    wait_for(|| is_registered_with("first"));
    std::fs::write(&file, "second").unwrap();
    wait_for(|| is_registered_with("second"));
}

#[test]
fn diff_names_what_callers_would_lose_and_what_it_cannot_see() {
    let entry = |node: &str, service: Value, checks: Value| json!([{"Node": {"Node": node, "Address": "127.0.0.1"}, "Service": service, "Checks": checks}]);
    let alive = json!([{"CheckID": "serfHealth", "Status": "passing"}]);
    let answers = json!({
        "agent/self": {"Config": {"NodeName": "one"}, "DebugConfig": {"ACLsEnabled": true, "HTTPPort": 8500}, "Stats": {"serf_lan": {"members": "2"}}},
        "agent/services": {},
        "agent/checks": {},
        "agent/members": [{}],
        "catalog/services": {"consul": [], "web": [], "db": [], "edge": []},
        "health/service/web?ranked": entry("one", json!({"ID": "web", "Service": "web", "Port": 80, "Tags": ["v1"]}), alive.clone()),
        "health/service/db?ranked": entry("rds", json!({"ID": "db", "Service": "db", "Port": 5432}), json!([])),
        "health/service/edge?ranked": entry("one", json!({"ID": "edge", "Service": "edge", "Kind": "mesh-gateway"}), alive),
        "query": [{"Name": "nearest-web"}],
        "catalog/datacenters": ["shoal", "dc2"],
        "catalog/nodes": [{"Node": "one", "Meta": {"rack": "a1", "zone": "a", "consul-network-segment": ""}}],
        "session/node/one": [{"ID": "7", "Name": "patroni"}],
    });
    let consul = ScriptedServer::start(move |request| {
        Some(
            answers
                .get(&request.line["GET /v1/".len()..])
                .map_or((404, String::new()), |it| (200, it.to_string())),
        )
    });
    let place = Place::new();
    let agent = place.start("one", &["--tag", "zone=a"]);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80, "Tags": ["v2"]}"#);
    let flags = [
        "consul",
        "diff",
        "--socket",
        agent.socket().to_str().unwrap(),
        "--consul",
        &consul.addr.to_string(),
    ];
    let done = finish(&flags.map(str::to_owned));
    for finding in [
        "ACLs hide a part",
        "prepared queries nearest-web:",
        "datacenters dc2:",
        "node metadata rack=a1 on one:",
        "external services db on rds,",
        "gateways and proxies edge",
        "tags of web at 127.0.0.1:80 differ",
        "warning: the sessions patroni belong",
        "warning: on this host, only Shoal has the registrations web",
        "warning: Consul has ACLs",
        "warning: Consul's servers are not copied",
    ] {
        assert!(done.code == Some(1) && done.err.contains(finding), "{finding}: {}", done.err);
    }
}

#[test]
fn diff_ignores_the_brackets_of_an_ipv6_address() {
    let web = json!({"ID": "web", "Service": "web", "Address": "[fd00::1]", "Port": 80});
    let consul = ScriptedServer::start(move |request| {
        let body = match &request.line["GET /v1/".len()..] {
            "agent/self" | "agent/checks" => json!({}),
            "agent/services" => json!({"web": web}),
            "catalog/services" => json!({"web": []}),
            "health/service/web?ranked" => {
                json!([{"Node": {"Node": "one", "Address": "127.0.0.1"}, "Service": web, "Checks": []}])
            }
            _ => json!([]),
        };
        Some((200, body.to_string()))
    });
    let place = Place::new();
    let agent = place.start("one", &[]);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Address": "[fd00::1]", "Port": 80}"#);
    let (socket, address) = (agent.socket().to_str().unwrap(), consul.addr.to_string());
    let flags = ["consul", "diff", "--primary", "shoal", "--socket", socket, "--consul", &address];
    let done = finish(&flags.map(str::to_owned));
    assert!(done.code == Some(0) && !done.err.contains("only Consul has"), "{}{}", done.out, done.err);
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
        ("/v1/kv/app//mode", "new", 307),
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
    let settings = write_token(&place, "http_token_file", "token-of-the-agent")
        + &write_token(&place, "consul_token_file", "token-from-the-file");
    let agent = forwarding(&place, &[consul.addr.to_string()], &settings);
    for (query, header, expected) in [
        ("", "Accept: */*", Some("anonymous")),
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
    let mut waiting: Vec<_> = (0..180).map(|_| agent.send("GET", "/v1/kv/a?index=7", "")).collect();
    wait_for(|| count(&consul, "GET /v1/kv") == 180);
    assert_eq!(
        (agent.get("/v1/kv/a?index=7").status, agent.put("/v1/session/renew/1", "").status),
        (429, 200)
    );
    waiting.extend((0..20).map(|_| agent.send("GET", "/v1/kv/slow-index", "")));
    wait_for(|| count(&consul, "GET /v1/kv") == 200);
    assert_eq!(agent.get("/v1/kv/a").status, 429);
    drop(waiting);
    wait_for(|| agent.get("/v1/kv/a").status == 200);
}
