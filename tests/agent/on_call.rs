//! What commands tell an operator before and after a change.

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use std::net::TcpListener;

/// Returns the exit status, standard output and standard error of a command.
fn shoal(agent: &Agent, words: &str) -> (i32, String, String) {
    let words = format!("{words} --socket {}", agent.socket().display());
    let ended = finish(&words.split(' ').map(str::to_owned).collect::<Vec<_>>());
    (ended.code.expect("exits"), ended.out, ended.err)
}

#[test]
fn restart_gate_stops_what_the_agent_or_else_the_preview_predicts() {
    let place = Place::new();
    let [read, other] = ["read.toml", "other.toml"].map(|name| place.path(name).display().to_string());
    std::fs::write(&read, "").unwrap();
    let agent = place.start("a", &["--config", &read]);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("http = '{}'", taken.local_addr().unwrap());
    for (file, text, flag, status, says) in [
        (&read, "http = '127.0.0.1:0'", " --restart", 0, "the restart changes http"),
        (&read, &busy, " --restart", 2, "another process uses this address"),
        (&read, &busy, "", 0, ""),
        (&other, &busy, " --restart", 0, "does not read"),
        (&other, "metrics = 'nosuch0:9946'", " --restart", 2, "error: the next start would fail here"),
        (&other, "metrics = 'nosuch0:9946'", "", 0, "warning: the next start would fail here"),
    ] {
        std::fs::write(file, text).unwrap();
        let (code, _, err) = shoal(&agent, &format!("config check --no-persist {file}{flag}"));
        assert!(
            code == status && err.contains(says) && err.is_empty() == says.is_empty(),
            "{text}{flag}: {code} {err}"
        );
    }
}

#[test]
fn warning_reaches_the_command_and_stays_in_the_doctor_while_it_holds() {
    let place = Place::new();
    let dir = place.path("config");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("site.toml"), "[dns_service_ttl]\nweb = '1s'").unwrap();
    let agent = place.start("a", &["--config-dir", &dir.display().to_string(), "--dns", "127.0.0.1:0"]);
    let misspelt = "[[service]]\nname = 'pg'\nmeta = { shoal-single-writer = 'True' }";
    for (file, change, undo, says) in [
        ("[dns_service_ttl]\ndb = '1s'", "reload", "reload", "team.toml"),
        (misspelt, "reload", "reload", "expected true or false"),
        ("[[service]", "reload", "reload", "team.toml"),
        (
            "",
            "register web 1 --check-tcp 127.0.0.1:1 --interval 100ms",
            "deregister web",
            "runs once a second",
        ),
    ] {
        let standing = || agent.get("/v1/shoal/doctor").json()["warnings"].to_string();
        std::fs::write(dir.join("team.toml"), file).unwrap();

        let (code, _, err) = shoal(&agent, change);

        for said in [err, standing(), shoal(&agent, "doctor --format json").1] {
            assert!(said.contains(says), "{change}: {said}");
        }
        assert_eq!(agent.get("/metrics").body.contains("\nshoal_reload_failed 1"), code != 0);
        std::fs::remove_file(dir.join("team.toml")).unwrap();
        assert_eq!(shoal(&agent, undo).0, 0);
        assert_eq!(standing(), "[]");
    }
}

#[test]
fn second_writer_that_passes_without_a_heartbeat_is_warned_of() {
    let place = Place::new();
    let agent = place.start("a", &[]);
    for (flags, warns) in
        [("--id a", false), ("--id b", false), ("--id a", false), ("--id c --status passing", true)]
    {
        let (_, _, err) = shoal(&agent, &format!("register pg 5432 --single-writer --check-ttl 1h {flags}"));
        assert_eq!(err.contains("starts as critical"), warns, "{flags}: {err}");
    }
}

#[test]
fn every_step_of_a_rotation_names_a_stopped_host() {
    let place = Place::new();
    let [old, new] = ["old", "new"].map(|name| place.path(name).display().to_string());
    for key in [&old, &new] {
        assert_eq!(finish(&["keygen".to_owned(), key.clone()]).code, Some(0));
    }
    let agent = place.start("a", &["--key-file", &old]);
    let address = agent.get("/v1/shoal/status").json()["gossip_addr"].take();
    let elsewhere = Place::new();
    let stopped = elsewhere.start("sleeper", &["--key-file", &old, "--join", address.as_str().unwrap()]);
    let has_status =
        |status: &str| (agent.get("/v1/shoal/members").json()[1]["status"] == status).then_some(());
    poll(PATIENCE, || has_status("alive")).expect("the host has joined");
    shoal(&stopped, "leave");
    poll(PATIENCE, || has_status("left")).expect("the host has left");

    for (step, key, says) in
        [("install", &new, "remove theirs"), ("use", &new, "remove theirs"), ("remove", &old, "locked out")]
    {
        let (code, _, err) = shoal(&agent, &format!("keyring {step} --key-file {key}"));
        assert!(code == 0 && err.contains(&format!("{says}: sleeper")), "{step}: {err}");
    }
    assert!(shoal(&agent, "doctor --format json").1.contains("locked out: sleeper"));
}

/// Only Linux has a second loopback address, which stands in for the host's.
#[cfg(target_os = "linux")]
#[test]
fn doctor_tries_the_addresses_that_callers_get() {
    let place = Place::new();
    let agent = place.start("a", &[]);
    let [serving, frozen] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [open, mute] = [&serving, &frozen].map(|listener| listener.local_addr().unwrap().port());
    std::thread::spawn(move || serving.incoming().for_each(drop));
    let findings = |words: &str| {
        let (code, out, _) = shoal(&agent, &format!("{words} --format json"));
        let report: serde_json::Value = serde_json::from_str(&out).unwrap();
        let found = report["findings"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|finding| finding["about"].as_str().unwrap().starts_with("web"));
        (
            code,
            found
                .map(|finding| format!("{} {}", finding["name"], finding["about"]).replace('"', ""))
                .collect::<Vec<_>>()
                .join(", "),
        )
    };
    assert_eq!(findings("doctor --service web"), (1, "service_unavailable web".to_owned()));
    shoal(&agent, &format!("register web {open}"));
    let socket = std::net::UdpSocket::bind("127.0.0.3:0").unwrap();
    let udp = socket.local_addr().unwrap();
    let check = serde_json::json!({"UDP": udp, "Interval": "1h", "Status": "passing"});
    let statsd = serde_json::json!({"Name": "statsd", "Address": udp.ip(), "Port": 1, "Check": check});
    agent.put("/v1/agent/service/register", &statsd.to_string());
    assert!(shoal(&agent, "doctor --service statsd").1.contains("serves UDP"));
    assert_eq!(findings("doctor --service web"), (0, String::new()));

    shoal(&agent, &format!("register web {mute} --id web-frozen"));
    shoal(&agent, &format!("register web 127.0.0.2:{open} --id web-hidden"));

    assert_eq!(
        findings("doctor --service web"),
        (1, "instance_refuses web-hidden on a, instance_mute web-frozen on a".to_owned())
    );
    assert_eq!(findings("doctor"), (1, "listens_on_loopback web-hidden".to_owned()));
    assert_eq!(findings("doctor --local").1, "");
    assert_eq!(shoal(&agent, "resolve web").1.lines().count(), 3);
}
