//! Access to the API of a real agent: by user on the Unix socket, and by token and `Host` header over TCP.

use crate::support::{self, Agent, Answer, PATIENCE, Place, poll};
use nix::sys::signal::Signal;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const TOKEN: &str = "a-token-of-this-test";

fn ask_over_tcp(addr: &str, host: &str, more: &str) -> Answer {
    send_over_tcp(addr, "GET /v1/agent/self", host, more)
}

fn send_over_tcp(addr: &str, request: &str, host: &str, more: &str) -> Answer {
    let mut stream = TcpStream::connect(addr).expect("connects");
    stream.set_read_timeout(Some(PATIENCE)).expect("is set");
    let request = format!("{request} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{more}\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    Answer::read(stream)
}

#[test]
fn rules_apply_to_the_socket_user_and_changes_are_logged() {
    let place = Place::new();
    let uid = nix::unistd::getuid();
    let config = place.path("rules.toml");
    let rules = format!(
        "[access]\nread = [{uid}]\nadminister = [{}]\n[access.register]\n\"web*\" = [{uid}]\n",
        uid.as_raw().wrapping_add(1)
    );
    std::fs::write(&config, rules).expect("writes");
    let agent = place.start("a", &["--config", &config.display().to_string()]);
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name":"web"}"#).status, 200);
    let refused = agent.put("/v1/agent/service/register", r#"{"Name":"db"}"#);
    let me = format!("no rule of access.register covers it; uid {uid} (gid ");
    assert!(refused.status == 403 && refused.body.contains(&me), "{refused:?}");
    assert_eq!(agent.put("/v1/agent/leave", "").status, 403);
    let services = agent.get("/v1/agent/services").json();
    assert_eq!(services.as_object().map(serde_json::Map::len), Some(1), "{services}");
    let line = format!("changed over the API uid={uid} gid={}", nix::unistd::getgid());
    let pid = format!("pid={}", std::process::id());
    let log = agent.log();
    let logged = log.lines().any(|l| l.contains(&line) && l.contains(&pid) && l.contains("register service"));
    assert!(logged, "no line with {line} and {pid} in\n{log}");
}

#[test]
fn tcp_requires_token_and_host_and_the_socket_neither() {
    let place = Place::new();
    let token = place.path("token");
    std::fs::write(&token, format!("{TOKEN}\n")).expect("writes");
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o600)).expect("is set");
    let agent =
        place.start("a", &["--http", "127.0.0.1:0", "--http-token-file", &token.display().to_string()]);
    let addr = tcp(&agent);
    let bearer = bearer(TOKEN);
    assert_eq!(ask_over_tcp(&addr, &addr, &bearer).status, 200);
    assert_eq!(ask_over_tcp(&addr, "localhost", &format!("x-consul-token: {TOKEN}\r\n")).status, 200);
    assert_eq!(ask_over_tcp(&addr, &addr, "").status, 403);
    assert_eq!(ask_over_tcp(&addr, "rebound.example", &bearer).status, 403);
    assert_eq!(agent.get("/v1/agent/self").status, 200);
    let members = |token: &str| {
        let mut command = support::shoal();
        let command =
            command.args(["members", "--socket", &format!("tcp://{addr}")]).env("SHOAL_HTTP_TOKEN", token);
        command.output().expect("runs").status.code()
    };
    assert_eq!((members(TOKEN), members("another-token-than-this")), (Some(0), Some(1)));
    let metrics = agent.get("/metrics").body;
    assert!(metrics.contains("shoal_api_refused_total{by=\"token\"} 2\n"), "{metrics}");
    assert!(metrics.contains("shoal_api_refused_total{by=\"host\"} 1\n"), "{metrics}");
    let shown = agent.get("/v1/agent/self").body;
    assert!(!shown.contains(TOKEN) && !agent.log().contains(TOKEN), "the token is shown");
}

/// The TCP address of the API.
fn tcp(agent: &Agent) -> String {
    let line = agent.printed.iter().find_map(|l| l.strip_prefix("http"));
    line.expect("is printed").trim().trim_start_matches("http://").to_owned()
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

fn keep_secret(path: &Path, text: &str) {
    std::fs::write(path, format!("{text}\n")).expect("writes");
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).expect("is set");
}

#[test]
fn reloaded_rules_apply_at_once_and_a_bad_file_changes_nothing() {
    let place = Place::new();
    let me = nix::unistd::getuid().as_raw();
    let other_user = me.wrapping_add(1);
    let config = place.path("rules.toml");
    let write = |text: String| std::fs::write(&config, text).expect("writes");
    let register = |agent: &Agent, name: &str| {
        agent.put("/v1/agent/service/register", &format!("{{\"Name\": \"{name}\"}}")).status
    };
    write(format!("[access.register]\nweb = [{me}]\n"));
    let agent = place.start("a", &["--config", &config.display().to_string()]);
    assert_eq!((register(&agent, "web"), register(&agent, "db")), (200, 403));

    write(format!("[access.register]\ndb = [{me}]\n\"*\" = [{other_user}]\n"));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    assert_eq!((register(&agent, "web"), register(&agent, "db")), (403, 200));
    let refused = agent.put("/v1/agent/service/deregister/web", "");
    assert!(refused.body.contains("access.register.\"*\" allows"), "{refused:?}");

    // The files are accepted as a whole or not at all, and the error says what is wrong.
    write(format!(
        "log_level = \"trace\"\n[access]\nread = [\"no-such-user\"]\nregister = {{web = [{me}]}}\n"
    ));
    let refused = agent.put("/v1/agent/reload", "");
    assert_eq!(refused.status, 500, "{refused:?}");
    for word in ["rules.toml", "access.read", "no-such-user", "expected a list of users of this host"] {
        assert!(refused.body.contains(word), "no {word} in {refused:?}");
    }
    assert_eq!((register(&agent, "web"), register(&agent, "db")), (403, 200));
    agent.signal(Signal::SIGHUP);
    let wait_for_log = |text: &str, times: usize| {
        let found = poll(PATIENCE, || (agent.log().matches(text).count() >= times).then_some(()));
        assert!(found.is_some(), "{text:?} does not appear {times} times:\n{}", agent.log());
    };
    wait_for_log("the configuration was not changed", 2);
    assert_eq!(register(&agent, "web"), 403);

    // Rules that lock their author out can still be reloaded by the agent's user, as `systemctl reload` does, or by a signal.
    let steer = || agent.put("/v1/shoal/stop-waiting", "").status;
    write(format!("[access]\nadminister = [{other_user}]\n"));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    assert_eq!((register(&agent, "web"), steer(), agent.put("/v1/agent/reload", "").status), (200, 403, 200));
    write(String::new());
    agent.signal(Signal::SIGHUP);
    let done = poll(PATIENCE, || (steer() == 200).then_some(()));
    assert!(done.is_some(), "{}", agent.log());
    wait_for_log("changed the access rules of the API rules=true token=false http_hosts=false", 3);
}

#[test]
fn reloaded_token_applies_to_the_next_request() {
    let place = Place::new();
    let (token, config) = (place.path("token"), place.path("agent.toml"));
    keep_secret(&token, TOKEN);
    let configured = |more: &str| {
        let text = format!("http = \"127.0.0.1:0\"\n{more}");
        std::fs::write(&config, text).expect("writes");
    };
    let file = format!("http_token_file = {:?}\n", token.display().to_string());
    configured(&file);
    let agent = place.start("a", &["--config", &config.display().to_string()]);
    let addr = tcp(&agent);
    let status = |host: &str, token: &str| ask_over_tcp(&addr, host, &bearer(token)).status;
    let other = "another-token-of-this-test";
    assert_eq!((status(&addr, TOKEN), status(&addr, other)), (200, 403));
    assert_eq!(status("agent.example", TOKEN), 403);

    keep_secret(&token, other);
    configured(&format!("{file}http_hosts = [\"agent.example\"]\n"));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    assert_eq!((status(&addr, TOKEN), status("agent.example", other)), (403, 200));

    // A token file that others can read is refused, and the last token stays valid.
    std::fs::write(&token, "a-third-token-of-this-test\n").expect("writes");
    std::fs::set_permissions(&token, std::fs::Permissions::from_mode(0o644)).expect("is set");
    let refused = agent.put("/v1/agent/reload", "");
    assert_eq!(refused.status, 500, "{refused:?}");
    for word in ["agent.toml", "http_token_file", "expected a file that others cannot read"] {
        assert!(refused.body.contains(word), "no {word} in {refused:?}");
    }
    assert_eq!((status(&addr, other), status(&addr, "a-third-token-of-this-test")), (200, 403));
    let known = [agent.log(), agent.get("/v1/agent/self").body, refused.body];
    for secret in [TOKEN, other, "a-third-token-of-this-test"] {
        assert!(known.iter().all(|text| !text.contains(secret)), "{secret} is shown");
    }
}

fn doctor_findings(agent: &Agent) -> String {
    let socket = agent.socket().display().to_string();
    support::finish(&["doctor", "--format", "json", "--socket", &socket].map(str::to_owned)).out
}

#[test]
fn only_a_restart_ends_the_need_for_a_token_and_both_reload_and_doctor_warn() {
    let place = Place::new();
    let (token, config) = (place.path("token"), place.path("agent.toml"));
    keep_secret(&token, TOKEN);
    let configured =
        |more: &str| std::fs::write(&config, format!("http = '127.0.0.1:0'\n{more}")).expect("writes");
    configured(&format!("http_token_file = {token:?}"));
    let start = || place.start("a", &["--config", &config.display().to_string()]);
    let statuses =
        |agent: &Agent| ["", &bearer(TOKEN)].map(|more| ask_over_tcp(&tcp(agent), "localhost", more).status);
    let mut agent = start();
    for (setting, warns) in
        [("", true), ("http_require_token = true", false), ("http_require_token = false", true)]
    {
        configured(setting);
        assert_eq!(doctor_findings(&agent).contains("restart_would_open"), warns, "{setting}");
        let socket = agent.socket().display().to_string();
        let reload = support::finish(&["reload", "--socket", &socket].map(str::to_owned));
        assert_eq!(
            (reload.code, reload.err.contains("restart opens the API")),
            (Some(0), warns),
            "{}",
            reload.err
        );
        assert_eq!(doctor_findings(&agent).contains("restart_would_open"), warns, "{setting}");
        assert_eq!(statuses(&agent), [403, 403]);
    }
    for (setting, status) in
        [("http_require_token = true", 403), ("access.read = ['*', 'token:gone']", 403), ("", 200)]
    {
        configured(setting);
        drop(agent);
        agent = start();
        assert_eq!(statuses(&agent), [status; 2], "{setting}");
    }
}

/// Each way to remove a secret, together with each kind of mistake elsewhere.
#[test]
fn revocation_applies_despite_other_mistakes_and_ends_blocking_queries() {
    let place = Place::new();
    let dir = place.path("config");
    std::fs::create_dir(&dir).expect("is created");
    let (leaked, kept) = (place.path("leaked"), place.path("kept"));
    let write = |name: &str, text: &str| std::fs::write(dir.join(name), text).expect("writes");
    let rule = "access.read = ['*', 'token:leaked', 'token:kept']";
    write("20-rules.toml", rule);
    keep_secret(&kept, "the-token-that-is-kept");
    let agent = place.start("a", &["--config-dir", &dir.display().to_string(), "--http", "127.0.0.1:0"]);
    let addr = tcp(&agent);
    let others = format!("[tokens]\nkept = {kept:?}\n");
    let mistakes = [
        ("10-early.toml", ""),
        ("10-early.toml", "this is no TOML"),
        ("90-late.toml", "unknown_key = 1"),
        ("50-tokens.toml", "a_mistyped_key = 1"),
        ("90-late.toml", "[service]\nport = 'many'"),
        ("20-rules.toml", "access.read = ['no-such-user']"),
    ];
    for listing in [format!("{others}leaked = {leaked:?}"), format!("http_token_file = {leaked:?}\n{others}")]
    {
        for (file, mistake) in mistakes {
            for removal in ["unlisted", "emptied", "replaced", "deleted"] {
                keep_secret(&leaked, TOKEN);
                ["10-early.toml", "90-late.toml"].into_iter().for_each(|name| write(name, ""));
                write("20-rules.toml", rule);
                write("50-tokens.toml", &listing);
                assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
                let index = agent.get("/v1/catalog/services").index.expect("a read has one");
                let mut waiting = TcpStream::connect(&addr).expect("connects");
                waiting.set_read_timeout(Some(PATIENCE)).expect("is set");
                let headers = format!("host: localhost\r\nconnection: close\r\n{}", bearer(TOKEN));
                write!(waiting, "GET /v1/catalog/services?index={index} HTTP/1.1\r\n{headers}\r\n")
                    .expect("is sent");

                let own_mistake = if file == "50-tokens.toml" { mistake } else { "" };
                write(file, mistake);
                write("50-tokens.toml", &format!("{own_mistake}\n{listing}"));
                agent.put("/v1/agent/reload", "");
                assert_eq!(ask_over_tcp(&addr, &addr, &bearer(TOKEN)).status, 200, "{mistake}");
                match removal {
                    "unlisted" => write("50-tokens.toml", &format!("{own_mistake}\n{others}")),
                    "emptied" => keep_secret(&leaked, ""),
                    "replaced" => keep_secret(&leaked, "the-successor-of-the-token"),
                    _ => std::fs::remove_file(&leaked).expect("is removed"),
                }
                let reload = agent.put("/v1/agent/reload", "");
                let case = format!("{removal}, {mistake:?}: {reload:?}");
                assert!(reload.status == 200 || reload.body.contains("were revoked"), "{case}");
                assert_eq!(Answer::read(waiting).status, 403, "{case}");
                let status = |token| ask_over_tcp(&addr, &addr, &bearer(token)).status;
                assert_eq!([TOKEN, "", "the-token-that-is-kept"].map(status), [403, 403, 200], "{case}");
            }
        }
    }
}

#[test]
fn monitor_fails_when_it_loses_the_right_to_read() {
    let place = Place::new();
    let (config, printed) = (place.path("rules.toml"), place.path("printed"));
    std::fs::write(&config, "").expect("writes");
    let agent = place.start("a", &["--config", &config.display().to_string()]);
    let mut command = support::shoal();
    command.arg("monitor").env("SHOAL_SOCKET", agent.socket()).stderr(std::process::Stdio::piped());
    let monitor =
        command.stdout(std::fs::File::create(&printed).expect("is created")).spawn().expect("starts");
    let is_following = || {
        agent.put("/v1/agent/reload", "");
        std::fs::read_to_string(&printed).ok().filter(|text| !text.is_empty())
    };
    assert!(poll(PATIENCE, is_following).is_some());
    std::fs::write(&config, "access.read = []").expect("writes");
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    let ended = monitor.wait_with_output().expect("exits");
    assert_eq!(ended.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("access.read allows nobody"));
}

#[test]
fn doctor_and_log_report_unsupported_requests_and_rejected_registrations() {
    let place = Place::new();
    let agent = place.start("a", &[]);
    assert!(!doctor_findings(&agent).contains("requests_"));
    for _ in 0..3 {
        assert_eq!(agent.put("/v1/session/create", "{}").status, 501);
    }
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name":"web","Port":-1}"#).status, 400);
    let found = doctor_findings(&agent);
    for part in
        ["requests_unsupported", "PUT /v1/session/:id 3 times", "requests_refused", "register for web once"]
    {
        assert!(found.contains(part), "no {part} in {found}");
    }
    let warnings =
        || agent.log().lines().filter(|line| line.contains("WARN") && line.contains("/v1/session/")).count();
    assert_eq!(poll(PATIENCE, || Some(warnings()).filter(|count| *count > 0)), Some(1));
}

#[test]
fn absent_key_and_corrected_registration_are_only_notes() {
    let place = Place::new();
    let agent = place.start("a", &[]);
    let severity = |name: &str| {
        let report: serde_json::Value = serde_json::from_str(&doctor_findings(&agent)).expect("is JSON");
        let findings = report["findings"].as_array().expect("is a list");
        findings.iter().find(|finding| finding["name"] == name).expect("is reported")["severity"].clone()
    };
    assert_eq!(agent.get("/v1/kv/app/optional").status, 404);
    assert_eq!(severity("requests_unsupported"), "note");
    for (name, port, expected) in
        [("web", -1, "warning"), ("db", 1, "warning"), ("Web", 1, "note"), ("web", -1, "warning")]
    {
        agent.put("/v1/agent/service/register", &format!(r#"{{"Name":"{name}","Port":{port}}}"#));
        assert_eq!(severity("requests_refused"), expected, "after {name}:{port}");
    }
}

#[test]
fn api_reference_states_the_status_without_a_token() {
    let place = Place::new();
    let token = place.path("token");
    keep_secret(&token, TOKEN);
    let agent =
        place.start("a", &["--http", "127.0.0.1:0", "--http-token-file", &token.display().to_string()]);
    let addr = tcp(&agent);
    let status = ask_over_tcp(&addr, &addr, "").status;
    let page =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/api.md")).expect("is there");
    let row = page.lines().find(|l| l.contains("without a valid token")).expect("has this row");
    assert!(row.starts_with(&format!("| {status} |")), "{status}: {row}");
}

#[test]
fn reload_does_not_open_scripts_to_all_users() {
    let place = Place::new();
    let config = place.path("agent.toml");
    let configured = |more: &str| {
        std::fs::write(&config, format!("enable_script_checks = true\n{more}")).expect("writes");
    };
    let uid = nix::unistd::getuid();
    configured(&format!(
        "http = '127.0.0.1:0'\naccess = {{ read = [{uid}], administer = [{uid}], register = {{}} }}"
    ));
    let agent = place.start("a", &["--config", &config.display().to_string()]);
    // An agent would start with the second configuration. But the old address is served until a restart.
    for open in ["http = \"127.0.0.1:0\"\n", ""] {
        configured(open);
        let refused = agent.put("/v1/agent/reload", "");
        assert!(
            refused.status == 500 && refused.body.contains("allow_scripts_by_all_users = true"),
            "{refused:?}"
        );
        let addr = tcp(&agent);
        assert_eq!(ask_over_tcp(&addr, &addr, "").status, 403);
    }
    configured("allow_scripts_by_all_users = true\nhttp = \"127.0.0.1:0\"\n");
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
}

#[test]
fn token_in_the_url_needs_a_setting_and_reaches_no_log_or_report() {
    let place = Place::new();
    let (config, token) = (place.path("shoal.toml"), place.path("token"));
    keep_secret(&token, "+generated/Xq7Zk9+secret=");
    let configure = |accepts: bool| {
        let text =
            format!("http = '127.0.0.1:0'\nhttp_token_file = {token:?}\nhttp_token_in_query = {accepts}");
        std::fs::write(&config, text).expect("writes");
    };
    configure(false);
    let agent = place.start("a", &["--config", &config.display().to_string(), "--log-level", "trace"]);
    let send = |request: &str, token: &str| {
        send_over_tcp(&tcp(&agent), &format!("{request}token={token}"), "localhost", "")
    };
    let mut reports = String::new();
    for accepts in [false, true, false] {
        configure(accepts);
        assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
        for token in ["+generated/Xq7Zk9+secret=", "%2Bgenerated%2FXq7Zk9%2Bsecret%3D"] {
            for (request, status) in [
                ("GET /v1/health/service/web?", 200),
                ("PUT /v1/agent/maintenance?enable=true&", 200),
                ("GET /v1/catalog/services?index=x&", 400),
                ("PUT /v1/agent/check/pass/none?", 404),
                ("GET /v1/no/such/endpoint?", 404),
            ] {
                let response = send(request, token);
                assert_eq!(response.status, if accepts { status } else { 403 }, "{request}");
                assert_eq!(response.body.contains("http_token_in_query"), !accepts, "{}", response.body);
                reports += &response.body;
            }
        }
        assert_eq!(send("GET /v1/health/service/web?", "wrong-Xq7Zk9").status, 403);
    }
    for report in ["refusals", "history", "doctor", "status", "callers/missing"] {
        let response = agent.get(&format!("/v1/shoal/{report}"));
        assert_eq!(response.status, 200, "{report}");
        reports += &response.body;
    }
    reports += &(agent.get("/metrics").body + &agent.log());
    assert!(!reports.contains("Xq7Zk9"), "{reports}");
}
