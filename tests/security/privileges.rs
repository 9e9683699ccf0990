//! What a monitor, a dashboard and a deployer can do over TCP, with real agents.

use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, Answer, PATIENCE, Place, poll, request};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

const OLD: &str = "old-secret-0123456789";
const NEW: &str = "new-secret-0123456789";

fn start(place: &Place, config: &str) -> Agent {
    fs::write(place.path("agent.toml"), config).expect("is written");
    place
        .start("one", &["--http", "127.0.0.1:0", "--config", &place.path("agent.toml").display().to_string()])
}

/// Writes a token file, and returns its line for `[tokens]`.
fn token(place: &Place, name: &str, text: &str) -> String {
    fs::write(place.path(name), text).expect("is written");
    fs::set_permissions(place.path(name), fs::Permissions::from_mode(0o600)).expect("the file is ours");
    format!("{name} = {:?}\n", place.path(name))
}

fn address<'a>(agent: &'a Agent, listener: &str) -> &'a str {
    agent.printed.iter().find_map(|line| line.strip_prefix(listener)?.split('/').nth(2)).expect("is printed")
}

/// `line` has the method, the target and perhaps a body.
fn open(address: &str, secret: &str, line: &str) -> TcpStream {
    let words: Vec<&str> = line.splitn(3, ' ').chain([""]).collect();
    let text = request(words[0], words[1], words[2]).replacen(
        "\r\n",
        &format!("\r\nauthorization: Bearer {secret}\r\n"),
        1,
    );
    let mut stream = TcpStream::connect(address).expect("the agent listens");
    stream.write_all(text.as_bytes()).expect("is sent");
    stream.set_read_timeout(Some(PATIENCE)).expect("is set");
    stream
}

fn send(address: &str, secret: &str, line: &str) -> Answer {
    Answer::read(open(address, secret, line))
}

#[test]
#[cfg(target_os = "linux")]
fn agents_own_user_steers_over_loopback_but_only_through_an_open_socket() {
    let place = Place::new();
    let agent = start(&place, "");
    let line = "PUT /v1/agent/maintenance?enable=true";
    // The kernel reports user 0 for a closed socket. The pause lets it be closed by the time that the agent asks.
    agent.signal(nix::sys::signal::Signal::SIGSTOP);
    drop(open(address(&agent, "http"), "", line));
    let half_closed = open(address(&agent, "http"), "", line);
    half_closed.shutdown(std::net::Shutdown::Write).unwrap();
    agent.signal(nix::sys::signal::Signal::SIGCONT);
    std::io::copy(&mut &half_closed, &mut std::io::sink()).unwrap();
    let is_drained = || agent.get("/v1/agent/checks").json().get("_node_maintenance").is_some();
    assert!(!is_drained());

    assert_eq!(send(address(&agent, "http"), "", line).status, 200);
    assert!(is_drained());
}

#[test]
fn body_of_a_passing_http_check_stays_on_its_host() {
    let places = [Place::new(), Place::new()];
    let server = ScriptedServer::start(|seen| match seen.line.as_str() {
        "GET /good" => Some((200, "private".to_owned())),
        _ => Some((500, "disk full".to_owned())),
    });
    let owner = places[0].start("owner", &[]);
    let other = places[1].start("other", &["--join", &owner.gossip()]);
    let check =
        |path| json!({"CheckID": path, "HTTP": format!("http://{}/{path}", server.addr), "Interval": "1s"});
    let service = json!({"Name": "web", "Checks": [check("good"), check("bad")]});
    assert_eq!(owner.put("/v1/agent/service/register", &service.to_string()).status, 200);

    let has_results =
        |checks: &Value| ["good: 200", "disk full"].iter().all(|text| checks.to_string().contains(text));
    assert!(!other.get_until("/v1/health/checks/web", has_results).to_string().contains("private"));
    assert!(owner.get_until("/v1/health/checks/web", has_results).to_string().contains("private"));
}

#[test]
fn second_file_for_a_tokens_name_fails_the_reload_and_revokes_nothing() {
    let place = Place::new();
    let dir = place.path("config");
    fs::create_dir(&dir).unwrap();
    fs::write(
        dir.join("b.toml"),
        format!("access.read = 'token:ci'\n[tokens]\n{}", token(&place, "ci", OLD)),
    )
    .unwrap();
    let agent = place.start("one", &["--http", "127.0.0.1:0", "--config-dir", &dir.display().to_string()]);
    token(&place, "other", NEW);
    fs::write(dir.join("a.toml"), format!("tokens.ci = {:?}", place.path("other"))).unwrap();

    let reload = agent.put("/v1/agent/reload", "");

    assert!(reload.body.contains("a.toml") && reload.body.contains("b.toml"), "{}", reload.body);
    let read = |secret| send(address(&agent, "http"), secret, "GET /v1/catalog/nodes").status;
    assert_eq!([OLD, NEW].map(read), [200, 403]);
}

#[test]
fn remote_drain_refuses_whatever_was_meant_to_narrow_it() {
    let place = Place::new();
    let agent = start(&place, "");
    for (query, body) in
        [("services=web", ""), ("ns=team", ""), ("dc=other", ""), ("", r#"{"service":"web"}"#)]
    {
        assert_ne!(
            agent.put(&format!("/v1/shoal/drains/one?force&{query}"), body).status,
            200,
            "{query}{body}"
        );
    }
    assert_eq!(agent.get("/v1/shoal/drains").json(), json!([]));
    assert_eq!(agent.put("/v1/shoal/drains/one?force", "{}").status, 200);
}

#[test]
fn revoked_secret_loses_its_open_stream_and_the_other_keeps_it() {
    let place = Place::new();
    let file = token(&place, "viewer", &format!("{OLD}\n{NEW}"));
    let agent = start(&place, &format!("[tokens]\n{file}[access]\nread = 'token:viewer'"));
    let mut streams = [OLD, NEW]
        .map(|secret| BufReader::new(open(address(&agent, "http"), secret, "GET /v1/shoal/watch")).lines());
    let mut receive =
        |word: &str| streams.each_mut().map(|lines| lines.any(|line| line.unwrap().contains(word)));
    assert_eq!(receive("snapshot"), [true, true]);
    token(&place, "viewer", NEW);
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    agent.put("/v1/agent/service/register", r#"{"Name":"newcomer"}"#);
    assert_eq!(receive("newcomer"), [false, true]);
}

#[test]
fn token_rotates_with_an_overlap_and_is_recorded_by_its_name_alone() {
    let place = Place::new();
    let agent = start(
        &place,
        &format!("[tokens]\n{}[access.register]\n'web*' = 'token:ci'", token(&place, "ci", OLD)),
    );
    let register = |secret| {
        send(address(&agent, "http"), secret, r#"PUT /v1/agent/service/register {"Name":"web"}"#).status
    };
    let both = format!("\u{feff}# until Friday\r\n{OLD}\r\n\r\n{NEW} \r\n");
    for (file, statuses) in [(OLD, [200, 403, 403]), (&both, [200, 200, 403]), (NEW, [403, 200, 403])] {
        token(&place, "ci", file);
        assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
        assert_eq!([OLD, NEW, ""].map(register), statuses);
    }
    let socket = format!("tcp://{}", address(&agent, "http"));
    for line in [&["register", "web-2", "80"][..], &["deregister", "web-2"]] {
        let done = crate::support::shoal()
            .args(line)
            .args(["--socket", &socket])
            .env("SHOAL_HTTP_TOKEN", NEW)
            .output()
            .unwrap();
        assert!(done.status.success(), "without the right to read: {done:?}");
    }
    let history =
        agent.get_until("/v1/shoal/history", |events| events.to_string().contains("token ci from 127.0.0.1"));
    let log = poll(PATIENCE, || Some(agent.log()).filter(|log| log.contains("token=\"ci\"")))
        .unwrap_or_else(|| panic!("{}", agent.log()));
    for text in [history.to_string(), log, agent.get("/v1/agent/self").body] {
        assert!(!text.contains("secret-0123"), "{text}");
    }
}

#[test]
fn named_token_reaches_consul_only_through_its_rule_and_is_never_forwarded() {
    const LENT: &str = "token-of-consul-0123456789";
    for rule in ["", "consul = ['*', 'token:locks']"] {
        let (place, consul) =
            (Place::new(), ScriptedServer::start(|_| Some((200, r#"{"AccessorID":"1"}"#.to_owned()))));
        let [lent, admin, locks] = [("consul_token_file", LENT), ("admin", OLD), ("locks", NEW)]
            .map(|(name, text)| token(&place, name, text));
        let rules = format!("read = ['*', 'token:admin']\nadminister = ['*', 'token:admin']\n{rule}");
        let agent = start(
            &place,
            &format!("consul = '{}'\n{lent}[tokens]\n{admin}{locks}[access]\n{rules}", consul.addr),
        );
        let read = |secret, query: &str| {
            send(address(&agent, "http"), secret, &format!("GET /v1/kv/a{query}")).status
        };

        assert_eq!([read(OLD, ""), read("", ""), read("", &format!("?token={OLD}"))], [403; 3]);
        assert_eq!(read(NEW, &format!("?token={OLD}")), if rule.is_empty() { 403 } else { 200 });
        assert_eq!(consul.seen().len(), usize::from(!rule.is_empty()));
        for seen in consul.seen() {
            assert!(seen.headers.contains(LENT) && !(seen.line + &seen.headers).contains("secret-0123"));
        }
    }
}

#[test]
fn metrics_listener_serves_nothing_of_the_api_and_outlasts_idle_connections() {
    let place = Place::new();
    let agent = start(&place, "metrics = '127.0.0.1:0'");
    let metrics = address(&agent, "metrics");
    let _idle: Vec<TcpStream> = (0..100).map(|_| TcpStream::connect(metrics).unwrap()).collect();
    assert!(send(metrics, "", "GET /metrics").body.contains("shoal_members{"));
    // Local clients still need no token.
    let document = send(address(&agent, "http"), "", "GET /v1/shoal/openapi.json").json();
    for path in document["paths"].as_object().unwrap().keys().filter(|path| *path != "/metrics") {
        let statuses = ["GET", "PUT"]
            .map(|method| send(metrics, "", &format!("{method} {}", path.replace(['{', '}'], ""))).status);
        assert_eq!(statuses, [404, 405], "{path}");
    }
}

#[test]
fn targets_keep_a_failed_member_until_it_has_left_and_are_never_partial() {
    let places = [Place::new(), Place::new(), Place::new()];
    let agent = start(&places[0], "metrics = '127.0.0.1:0'");
    let file = places[1].path("metrics.toml");
    std::fs::write(&file, "metrics = '127.0.0.2:0'").unwrap();
    let flags = ["--join", &agent.gossip(), "--tag", "rack-row=7", "--config", file.to_str().unwrap()];
    let other = places[1].start("two", &flags);
    let without_listener = Place::new();
    let _unlisted = without_listener.start("unlisted", &["--join", &agent.gossip()]);
    agent.get_until("/v1/shoal/members", |members| members[2].is_object());
    let (metrics, others_metrics) = (address(&agent, "metrics"), address(&other, "metrics").to_owned());
    let until = |holds: &dyn Fn(&Value) -> bool| {
        poll(PATIENCE, || Some(send(metrics, "", "GET /targets").json()).filter(holds)).unwrap()
    };
    until(&|groups| groups[1]["labels"]["__meta_shoal_tag_rack_row"] == "7");
    other.kill();
    assert_eq!(
        until(&|groups| groups[1]["labels"]["__meta_shoal_status"] == "failed")[1]["targets"],
        json!([others_metrics])
    );
    agent.put("/v1/agent/force-leave/two", "");
    until(&|groups| groups[1].is_null());

    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let alone =
        start(&places[2], &format!("metrics = '127.0.0.1:0'\njoin = '{}'", silent.local_addr().unwrap()));
    assert_eq!(
        ["GET /targets", "GET /metrics"].map(|line| send(address(&alone, "metrics"), "", line).status),
        [503, 200]
    );
}
