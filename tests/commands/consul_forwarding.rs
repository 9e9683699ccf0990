//! What the setting `consul` sends to the servers.
//! `tests/system/consul/forwarding` compares that with a real Consul client agent.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::other_directories::{forwarding, wait_for, write_token};
use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, Answer, Place, finish};
use serde_json::Value;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// An agent in front of a server that accepts everything.
fn agent_and_server(place: &Place, settings: &str) -> (Agent, ScriptedServer) {
    let consul = ScriptedServer::start(|_| Some((200, String::new())));
    (forwarding(place, &[consul.addr.to_string()], settings), consul)
}

/// The whole response, with its headers.
fn exchange(agent: &Agent, line: &str, headers: &[&str]) -> String {
    let mut stream = UnixStream::connect(agent.socket()).unwrap();
    let head = [&[format!("{line} HTTP/1.0").as_str()], headers].concat().join("\r\n");
    write!(stream, "{head}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn last_token(consul: &ScriptedServer) -> Option<String> {
    let headers = consul.seen().pop()?.headers;
    headers.lines().find_map(|line| line.strip_prefix("x-consul-token: ")).map(str::to_owned)
}

#[test]
fn server_never_gets_a_request_to_which_it_would_add_its_default_token() {
    let place = Place::new();
    let (agent, consul) = agent_and_server(&place, "");
    for (line, headers, expected) in [
        ("GET /v1/kv/a", &[][..], "anonymous"),
        ("PUT /v1/kv/a?token=", &["X-Consul-Token: ", "Authorization: Bearer "], "anonymous"),
        ("GET /v1/acl/token/%73elf", &[], "no-such-token"),
        ("POST /v1/acl/logout", &[], "no-such-token"),
        ("GET /v1/kv/a?token=%20", &[], "no-such-token"),
        ("GET /v1/kv/a?token=secret%09", &[], "no-such-token"),
        ("GET /v1/kv/a?token=se%0Acret", &[], "no-such-token"),
    ] {
        exchange(&agent, line, headers);
        assert_eq!(consul.seen().pop().unwrap().line, line.split('?').next().unwrap());
        assert_eq!(last_token(&consul).as_deref(), Some(expected), "{line}");
    }
}

#[test]
fn revoking_the_agents_token_lends_consuls_token_to_nobody() {
    let place = Place::new();
    let lent = write_token(&place, "consul_token_file", "default-token-of-consul");
    let own = write_token(&place, "http_token_file", "token-of-the-agent");
    let (agent, consul) = agent_and_server(&place, &format!("{lent}\n{own}"));
    exchange(&agent, "GET /v1/kv/a", &["X-Consul-Token: token-of-the-agent"]);
    assert_eq!(last_token(&consul).as_deref(), Some("default-token-of-consul"));
    std::fs::write(place.path("http_token_file"), "").unwrap();
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    exchange(&agent, "GET /v1/kv/a", &[]);
    assert_eq!(last_token(&consul).as_deref(), Some("anonymous"));
}

#[test]
fn of_several_tokens_the_one_that_consul_would_use_is_forwarded() {
    let place = Place::new();
    let settings = write_token(&place, "http_token_file", "token-of-the-agent");
    let (agent, consul) = agent_and_server(&place, &settings);
    for (query, headers, expected) in [
        ("?token=a&token=b", &["X-Consul-Token: c"][..], "a"),
        ("", &["Authorization: Bearer a", "X-Consul-Token: b"], "b"),
        ("?token=&token=a", &["X-Consul-Token: ", "X-Consul-Token: b", "Authorization: bearer  c d"], "c"),
        ("", &["Authorization: Basic a", "Authorization: Bearer b"], "anonymous"),
        ("", &["X-Consul-Token: token-of-the-agent", "X-Consul-Token: a"], "a"),
        ("", &["Authorization: Bearer token-of-the-agent more"], "anonymous"),
    ] {
        exchange(&agent, &format!("GET /v1/kv/a{query}"), headers);
        assert_eq!(last_token(&consul).as_deref(), Some(expected), "{query} {headers:?}");
    }
}

#[test]
fn caller_without_a_token_is_not_told_that_acls_hide_results() {
    let (listener, place) = (TcpListener::bind("127.0.0.1:0").unwrap(), Place::new());
    let agent = forwarding(&place, &[listener.local_addr().unwrap().to_string()], "");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let head = "HTTP/1.0 200 OK\r\nX-Consul-Results-Filtered-By-ACLs: true\r\n\r\n";
            stream.write_all(head.as_bytes()).ok();
        }
    });
    let is_told = |line| exchange(&agent, line, &[]).to_lowercase().contains("filtered-by-acls");
    assert_eq!(["GET /v1/kv/?keys", "GET /v1/kv/?keys&token=a"].map(is_told), [false, true]);
}

#[test]
fn servers_decide_which_methods_paths_and_parameters_are_valid() {
    let place = Place::new();
    let (agent, consul) = agent_and_server(&place, "");
    for line in [
        "GET /v1/session/create",
        "OPTIONS /v1/acl/login",
        "GET /v1/kv/%ff?other=%ff",
        "PUT /v1/acl/token?index=x&wait=x",
    ] {
        exchange(&agent, line, &["Cache-Control: max-age=x"]);
        let seen = consul.seen().pop().unwrap();
        assert!(seen.line == line && seen.headers.contains("cache-control: max-age=x"), "{line}: {seen:?}");
    }
    agent.get("/v1/kv/a?dc=shoal&dc=other");
    assert_eq!(consul.seen().pop().unwrap().line, "GET /v1/kv/a");
}

#[test]
fn bodies_are_decoded_as_by_consul() {
    let place = Place::new();
    let (agent, consul) = agent_and_server(&place, "");
    assert_eq!(agent.put("/v1/session/create", r#"{"TTL": "10s", "Checks": "disk"}"#).status, 400);
    assert_eq!(agent.put("/v1/session/create", r#"{"TTL": "10s"} more"#).status, 200);
    for (body, sent) in [("null", "null"), (r#"[] [{"Node": {}}]"#, "[]")] {
        assert_eq!(agent.put("/v1/txn", body).status, 200);
        assert_eq!(consul.seen().pop().unwrap().body, sent);
    }
}

#[test]
fn unclean_path_is_redirected_with_its_token() {
    let place = Place::new();
    let (agent, consul) = agent_and_server(&place, "");
    for (target, location) in [
        ("/v1/kv//a/./b/?token=t", "/v1/kv/a/b/?token=t"),
        ("/v1/kv/a%2f..%2fb%20c", "/v1/kv/b%20c"),
        ("/v1/kv/../../../%5Cexample.com", "/%5Cexample.com"),
    ] {
        let response = exchange(&agent, &format!("GET {target}"), &[]);
        assert!(response.contains(" 307 ") && response.contains(&format!(": {location}\r\n")), "{response}");
    }
    assert!(consul.seen().is_empty());
}

#[test]
fn unknown_token_gets_no_advice_about_session_rules() {
    let (consul, place) =
        (ScriptedServer::start(|request| Some((403, request.line.replace("%20", " ")))), Place::new());
    let agent = forwarding(&place, &[consul.addr.to_string()], "");
    let has_advice = |reason| {
        agent
            .put(&format!("/v1/session/create?{reason}"), r#"{"TTL": "10s"}"#)
            .body
            .contains("session_prefix")
    };
    assert_eq!(["Permission%20denied", "ACL%20not%20found"].map(has_advice), [true, false]);
}

#[test]
fn slow_read_succeeds_and_a_slow_change_does_not() {
    let consul = ScriptedServer::start(|request| {
        if !request.line.contains("/status/") {
            std::thread::sleep(Duration::from_secs(12));
        }
        Some((200, String::new()))
    });
    let place = Place::new();
    let agent = forwarding(&place, &[consul.addr.to_string()], "");
    let waiting = [
        agent.send("GET", "/v1/kv/?recurse", ""),
        agent.send("PUT", "/v1/txn", r#"[{"KV": {"Verb": "get-tree"}}]"#),
        agent.send("PUT", "/v1/txn", r#"[{"KV": {"Verb": "get-tree"}}, {"kv": {"verb": "set"}}]"#),
    ];
    assert_eq!(waiting.map(|stream| Answer::read(stream).status), [200, 200, 502]);
}

#[test]
fn read_leaves_a_frozen_server_even_if_the_caller_that_began_the_probe_hangs_up() {
    // The first server that gets a request freezes.
    let frozen = Arc::new(OnceLock::new());
    let servers = [0, 1].map(|number| {
        let frozen = Arc::clone(&frozen);
        ScriptedServer::start(move |_| {
            while *frozen.get_or_init(|| number) == number {
                std::thread::park();
            }
            Some((200, String::new()))
        })
    });
    let place = Place::new();
    let agent = forwarding(&place, &servers.each_ref().map(|server| server.addr.to_string()), "");
    let probes = || {
        let seen = servers.iter().flat_map(ScriptedServer::seen);
        seen.filter(|request| request.line.contains("/status/")).count()
    };
    let impatient = agent.send("GET", "/v1/kv/a", "");
    wait_for(|| probes() == 1);
    let patient = agent.send("GET", "/v1/kv/b", "");
    drop(impatient);

    // The first probe times out after 5 s, and one of this read's own would after 10 s.
    patient.set_read_timeout(Some(Duration::from_secs(9))).unwrap();
    assert_eq!(Answer::read(patient).status, 200);
}

#[test]
fn log_and_config_check_warn_of_plain_servers_next_to_tls_settings() {
    let tls = "consul_server_name = 'server.dc1.consul'";
    for (server, settings, is_warned) in [
        ("127.0.0.1:1", tls, true),
        ("http://127.0.0.1:1", tls, true),
        ("https://127.0.0.1:1", tls, false),
        ("127.0.0.1:1", "", false),
    ] {
        let place = Place::new();
        let agent = forwarding(&place, &[server.to_owned()], settings);
        let file = place.path("consul.toml");
        let checked = finish(&["config", "check", "--config", file.to_str().unwrap()].map(str::to_owned));
        assert_eq!(checked.code, Some(0));
        for said in [checked.err, agent.log()] {
            assert_eq!(said.contains("unencrypted to http://127.0.0.1:1,"), is_warned, "{server}: {said}");
        }
    }
}

#[test]
fn doctor_gives_the_cause_for_each_server_that_cannot_be_reached() {
    let scripted =
        |status, text: &'static str| ScriptedServer::start(move |_| Some((status, text.to_owned()))).addr;
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let broken = [
        (format!("unix://{}", Place::new().path("none").display()), "cannot connect"),
        (format!("http://{}", silent.local_addr().unwrap()), "no response within 2 s"),
        (
            format!("http://{}", scripted(400, "an HTTPS server")),
            r#"it responds with 400 Bad Request: "an HTTPS"#,
        ),
        (format!("http://{}", scripted(200, r#""""#)), "it has no leader"),
    ];
    let healthy = scripted(200, r#""10.0.0.5:8300""#).to_string();
    let finding = |servers: &[String]| {
        let place = Place::new();
        let agent = forwarding(&place, servers, "");
        let flags = ["doctor", "--format", "json", "--socket", agent.socket().to_str().unwrap()];
        let report: Value = serde_json::from_str(&finish(&flags.map(str::to_owned)).out).unwrap();
        report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .find(|finding| finding["name"] == "consul_unreachable")
            .cloned()
    };

    let none_left = finding(&broken.clone().map(|(url, _)| url)).unwrap();
    assert_eq!(none_left["severity"], "critical");
    for (url, cause) in &broken {
        assert!(none_left["seen"].as_str().unwrap().contains(&format!("{url}: {cause}")), "{none_left}");
    }
    assert_eq!(finding(&[broken[0].0.clone(), healthy.clone()]).unwrap()["severity"], "warning");
    assert_eq!(finding(&[healthy]), None);
}

#[test]
fn doctor_says_when_the_servers_do_not_know_the_default_token() {
    for (status, text, is_reported) in
        [(403, "ACL not found", true), (200, "{}", false), (401, "ACL support disabled", false)]
    {
        let place = Place::new();
        std::fs::write(place.path("token"), "a-token-that-was-revoked\n").unwrap();
        std::fs::set_permissions(place.path("token"), std::os::unix::fs::PermissionsExt::from_mode(0o600))
            .unwrap();
        let server = ScriptedServer::start(move |_| Some((status, text.to_owned())));
        let settings = format!("consul_token_file = {:?}", place.path("token"));
        let agent = forwarding(&place, &[server.addr.to_string()], &settings);
        let report = finish(&["doctor", "--socket", agent.socket().to_str().unwrap()].map(str::to_owned)).out;
        assert_eq!(report.contains("consul_token_unknown"), is_reported, "{report}");
    }
}
