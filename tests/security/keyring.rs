//! Keys as an operator uses them: key files, a rotation with the program's own commands, restarts, and
//! secrets that are never shown.

use crate::support::{Agent, Answer, PATIENCE, Place, finish, poll, shoal, write_request};
use serde_json::Value;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

fn command(args: &[&str], input: &str) -> Output {
    let mut child = shoal()
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    child.stdin.take().expect("is piped").write_all(input.as_bytes()).expect("is read");
    child.wait_with_output().expect("ends")
}

fn out(output: &Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn keyring(agent: &Agent, args: &[&str], input: &str) -> Output {
    let socket = agent.socket().display().to_string();
    let all: Vec<&str> =
        ["keyring"].into_iter().chain(args.iter().copied()).chain(["--socket", &socket]).collect();
    command(&all, input)
}

fn list(agent: &Agent) -> Vec<Value> {
    let text = out(&keyring(agent, &["list", "--format", "json"], ""));
    serde_json::from_str(&text).expect("is a list")
}

fn keygen() -> String {
    out(&command(&["keygen"], ""))
}

fn key_file(place: &Place, mode: u32, text: &str) -> PathBuf {
    let path = place.path("keys");
    std::fs::write(&path, text).expect("writes");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).expect("the file is ours");
    path
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// Retries like an operator, until the agents know enough of each other.
fn until_done(agent: &Agent, args: &[&str]) {
    let mut error = String::new();
    let done = poll(PATIENCE, || {
        let output = keyring(agent, args, "");
        error = String::from_utf8_lossy(&output.stderr).into_owned();
        output.status.success().then_some(())
    });
    assert!(done.is_some(), "{args:?}: {error}\n{}", agent.log());
}

fn unknown_keys(agent: &Agent) -> u64 {
    let metrics = agent.get("/metrics").body;
    let line = metrics.lines().find(|l| l.contains("reason=\"unknown_key\""));
    line.and_then(|l| l.rsplit(' ').next()).map_or(0, |n| n.parse().expect("a number"))
}

fn alive(agent: &Agent, count: usize) {
    agent.get_until("/v1/shoal/members", |m| {
        m.as_array().is_some_and(|m| m.iter().filter(|m| m["status"] == "alive").count() == count)
    });
}

#[test]
fn key_rotation_loses_no_datagrams_and_survives_a_restart() {
    let places: Vec<Place> = (0..3).map(|_| Place::new()).collect();
    let (old, new) = (keygen(), keygen());
    assert_ne!(old, new);
    let files: Vec<PathBuf> =
        places.iter().map(|p| key_file(p, 0o600, &format!("# the first\n{old}\n"))).collect();
    let mut agents: Vec<Agent> = Vec::new();
    for (n, place) in places.iter().enumerate() {
        let first = agents.first().map(Agent::gossip);
        let file = text(&files[n]);
        let mut more = vec!["--key-file", file.as_str(), "--log-level", "trace"];
        more.extend(first.iter().flat_map(|a| ["--join", a.as_str()]));
        agents.push(place.start(&format!("n{n}"), &more));
    }
    agents.iter().for_each(|agent| alive(agent, 3));
    let keys = list(&agents[1]);
    assert_eq!(keys.len(), 1);
    let old_id = keys[0]["id"].as_str().expect("an id").to_owned();
    // The primary key cannot be removed.
    let refused = keyring(&agents[0], &["remove", &old_id], "");
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is the primary key"));
    out(&keyring(&agents[0], &["install"], &new));
    // The key is named by its file, because every user of the host can read arguments.
    let new_file = places[0].path("new");
    std::fs::write(&new_file, &new).expect("writes");
    until_done(&agents[1], &["use", "--key-file", &text(&new_file)]);
    until_done(&agents[2], &["remove", &old_id]);
    for agent in &agents {
        let found = poll(PATIENCE, || {
            let keys = list(agent);
            (keys.len() == 1 && keys[0]["id"] != old_id.as_str() && keys[0]["use"] == 3).then_some(())
        });
        assert!(found.is_some(), "{:?}\n{}", list(agent), agent.log());
        assert_eq!(unknown_keys(agent), 0, "{}", agent.log());
    }
    for (agent, place) in agents.iter().zip(&places) {
        let kept = place.path("data/keyring");
        let mode = std::fs::metadata(&kept).expect("is kept").permissions().mode() & 0o777;
        assert_eq!(mode, 0o600);
        for secret in [&old, &new] {
            let found = [agent.log(), agent.get("/v1/agent/self").body, agent.get("/v1/shoal/keyring").body];
            assert!(found.iter().all(|text| !text.contains(secret.as_str())), "a key is shown");
        }
    }
    // Its key file still contains the old key, but the saved keyring takes precedence.
    agents.remove(2).kill();
    let file = text(&files[2]);
    let back = places[2].start("n2", &["--key-file", &file]);
    alive(&back, 3);
    assert!(back.log().contains("was removed from the cluster's keyring"), "{}", back.log());
    let keys = list(&back);
    assert!(keys.len() == 1 && keys[0]["id"] != old_id.as_str(), "{keys:?}");
}

#[test]
fn agent_without_a_common_key_gets_advice_and_can_join() {
    let (here, away) = (Place::new(), Place::new());
    let (present, old) = (keygen(), keygen());
    let file = text(&key_file(&here, 0o600, &present));
    let first = here.start("here", &["--key-file", &file, "--profile", "local"]);
    let gossip = first.gossip();
    let old_file = text(&key_file(&away, 0o600, &old));
    let lost = away.start("away", &["--key-file", &old_file, "--profile", "local", "--join", &gossip]);
    let status = first.get_until("/v1/shoal/status", |s| s["encryption"]["advice"].is_string());
    let advice = status["encryption"]["advice"].as_str().expect("a text").to_owned();
    assert!(advice.contains("key file, and restart") && advice.contains(&lost.gossip()), "{advice}");
    assert!(first.log().contains("key file, and restart"), "{}", first.log());
    // Follow the advice.
    lost.kill();
    key_file(&away, 0o600, &present);
    let lost = away.start("away", &["--key-file", &old_file, "--profile", "local", "--join", &gossip]);
    alive(&lost, 2);
    alive(&first, 2);
}

#[test]
fn keys_can_be_changed_over_the_socket_only() {
    let place = Place::new();
    let file = text(&key_file(&place, 0o600, &keygen()));
    let agent = place.start("one", &["--key-file", &file, "--http", "127.0.0.1:0"]);
    let url = agent.printed.iter().find_map(|l| l.strip_prefix("http ")).expect("is printed").trim();
    let addr = url.strip_prefix("http://").expect("a URL");
    let body = format!("{{\"Key\": \"{}\"}}", keygen());
    for (method, target, body) in [
        ("GET", "/v1/shoal/keyring", ""),
        ("PUT", "/v1/shoal/keyring/install", body.as_str()),
        ("PUT", "/v1/shoal/keyring/use/00000001", ""),
        ("PUT", "/v1/shoal/keyring/remove/00000001", ""),
    ] {
        let mut stream = std::net::TcpStream::connect(addr).expect("listens");
        write_request(&mut stream, method, target, body);
        assert_eq!(Answer::read(stream).status, 403, "{target}");
    }
    assert_eq!(list(&agent).len(), 1);
    for (target, body, status) in [
        ("/v1/shoal/keyring/use/00000001", "", 404),
        ("/v1/shoal/keyring/remove/00000001", "", 404),
        ("/v1/shoal/keyring/use/nothing", "", 400),
        ("/v1/shoal/keyring/install", "{}", 400),
        ("/v1/shoal/keyring/install", "{\"Key\": \"abc\"}", 400),
        ("/v1/shoal/keyring/install", body.as_str(), 200),
    ] {
        let answer = agent.put(target, body);
        assert_eq!(answer.status, status, "{target}: {answer:?}");
    }
    assert_eq!(list(&agent).len(), 2);
}

#[test]
fn requires_a_key_beyond_loopback_and_a_private_key_file() {
    let place = Place::new();
    let start = |more: &[&str]| {
        let mut args = vec!["agent".to_owned()];
        args.extend(place.flags("one"));
        args.extend(more.iter().map(|&a| a.to_owned()));
        args
    };
    let routable = ["--bind", "0.0.0.0:0", "--advertise", "127.0.0.1"];
    let without = |flags: Vec<String>| {
        let at = flags.iter().position(|f| f == "--bind").expect("is given");
        let mut flags = flags;
        flags.drain(at..at + 2);
        flags
    };
    let refused =
        finish(&without(start(&[])).into_iter().chain(routable.map(str::to_owned)).collect::<Vec<_>>());
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert!(
        refused.err.contains("--key-file") && refused.err.contains("--allow-plaintext"),
        "{}",
        refused.err
    );
    let lax = text(&key_file(&place, 0o644, &keygen()));
    let refused = finish(&start(&["--key-file", &lax]));
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert!(refused.err.contains("mode 0644") && refused.err.contains("chmod 0600"), "{}", refused.err);
    let plain = place.start("one", &[]);
    let output = keyring(&plain, &["install"], &keygen());
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--key-file"), "{output:?}");
    assert!(list(&plain).is_empty());
}

#[test]
fn refuses_keys_in_arguments() {
    let place = Place::new();
    let (first, second) = (keygen(), keygen());
    let file = text(&key_file(&place, 0o600, &first));
    let agent = place.start("one", &["--key-file", &file]);
    let installed = out(&keyring(&agent, &["install", "-"], &second));
    let id = installed.split([' ', ';']).nth(2).expect("installed key ID").to_owned();
    let third = keygen();
    for (args, says) in [
        (["install", &third], "shoal keyring install --key-file new".to_owned()),
        (["use", &second], format!("shoal keyring use {id}")),
        (["remove", &second], format!("shoal keyring remove {id}")),
    ] {
        let refused = keyring(&agent, &args, "");
        let message = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!(refused.status.code(), Some(2), "{message}");
        assert!(message.contains(&says) && !message.contains(args[1]), "{message}");
    }
    let keys = list(&agent);
    assert_eq!(keys.len(), 2);
    assert!(keys.iter().all(|key| key["primary"] != (key["id"] == id.as_str())), "{keys:?}");
    // The key can be named by its file or by its id, as the error message says.
    out(&keyring(&agent, &["use", &id], ""));
    out(&keyring(&agent, &["use", "-"], &first));
    // A key in place of a path is not repeated in the error message either.
    let mut args: Vec<String> = vec!["config".to_owned(), "check".to_owned(), "--key-file".to_owned()];
    args.push(first.clone());
    let refused = finish(&args);
    assert_eq!(refused.code, Some(2), "{}", refused.err);
    assert!(refused.err.contains("the path of a file") && !refused.err.contains(&first), "{}", refused.err);
}

#[test]
fn reports_a_key_that_cannot_be_saved() {
    let place = Place::new();
    let (first, second) = (keygen(), keygen());
    let file = key_file(&place, 0o600, &first);
    let agent = place.start("one", &["--key-file", &text(&file)]);
    let full = place.path("data/keyring.new");
    std::os::unix::fs::symlink("/dev/full", &full).expect("links");
    let refused = keyring(&agent, &["install"], &second);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    // The key is in memory nevertheless, as it would be after a rotation by another agent.
    let id = list(&agent).iter().find(|key| key["primary"] == false).expect("is there")["id"].clone();
    let id = id.as_str().expect("an id");
    let status = agent.get_until("/v1/shoal/status", |s| s["encryption"]["advice"].is_string());
    let advice = status["encryption"]["advice"].as_str().expect("a text").to_owned();
    assert!(advice.contains(id) && advice.contains("after its next start"), "{advice}");
    assert!(agent.log().contains("keys of the cluster cannot be saved"), "{}", agent.log());
    let socket = agent.socket().display().to_string();
    let found = command(&["doctor", "--socket", &socket], "");
    let found = String::from_utf8_lossy(&found.stdout).into_owned();
    assert!(found.contains("key_not_saved") && found.contains(id), "{found}");
    // Once there is room, the key is saved and the advice disappears.
    std::fs::remove_file(&full).expect("removes");
    agent.get_until("/v1/shoal/status", |s| s["encryption"]["advice"].is_null());
    agent.kill();
    let agent = place.start("one", &["--key-file", &text(&file)]);
    assert!(list(&agent).iter().any(|key| key["id"] == id));
}

/// Each step restarts one host after the other, with the same data directory.
#[test]
fn running_cluster_gets_a_key_then_another_key_then_another_name() {
    let places: Vec<Place> = (0..2).map(|_| Place::new()).collect();
    let [first, second] = [0, 1].map(|n| text(&key_file(&places[n], 0o600, &keygen())));
    let configs: Vec<String> = places.iter().map(|place| text(&place.path("shoal.toml"))).collect();
    configs.iter().for_each(|path| std::fs::write(path, "").expect("writes"));
    let mut agents = vec![places[0].start("n0", &["--config", &configs[0]])];
    agents.push(places[1].start("n1", &["--config", &configs[1], "--join", &agents[0].gossip()]));
    agents.iter().for_each(|agent| alive(agent, 2));
    let run = |agent: &Agent, what: &str| command(&[what, "--socket", &text(agent.socket())], "");
    let steps = [
        format!("key_file = {first:?}\nformer_plaintext = true\nformer_until = 2100-01-01T00:00:00Z"),
        format!("key_file = {first:?}"),
        format!(
            "key_file = {second:?}\nformer_key_file = {first:?}\nformer_until = '2100-01-01 01:00+01:00'"
        ),
        format!("key_file = {second:?}"),
        format!(
            "key_file = {second:?}\ncluster = 'b'\nformer_cluster = 'shoal'\nformer_until = 2100-01-01T00:00:00Z"
        ),
    ];
    for (step, config) in steps.iter().enumerate() {
        for n in 0..2 {
            std::fs::write(&configs[n], config).expect("writes");
            let reloaded = String::from_utf8(run(&agents[n], "reload").stderr).expect("is text");
            assert!(reloaded.contains("need a restart") && reloaded.contains("former_until"), "{reloaded}");
            let gossip = agents[n].gossip();
            out(&run(&agents[n], "stop"));
            assert_eq!(agents[n].exit_code(PATIENCE), 0);
            agents[n] = places[n].start_at(&format!("n{n}"), &gossip, &["--config", &configs[n]]);
            for from in 0..2 {
                let name = format!("s{step}-{n}-{from}");
                agents[from].put("/v1/agent/service/register", &format!(r#"{{"Name": "{name}"}}"#));
                agents[1 - from].get_until("/v1/catalog/services", |all| all.get(&name).is_some());
            }
            assert!(!agents[n].log().contains("ERROR"), "{}", agents[n].log());
        }
        assert_eq!(list(&agents[0]).len(), 1, "{config}");
    }
    let findings = String::from_utf8(run(&agents[0], "doctor").stdout).expect("is text");
    assert!(findings.contains("transition_open") && findings.contains("2100-01-01T00:00:00Z"), "{findings}");
}

#[test]
fn host_that_moves_leaves_the_keys_of_its_former_cluster_behind() {
    let place = Place::new();
    let keys_in = |cluster: &str| {
        let file = text(&key_file(&place, 0o600, &keygen()));
        let agent = place.start("n", &["--cluster", cluster, "--key-file", &file]);
        let keys = list(&agent);
        agent.kill();
        keys
    };
    let (before, after) = (keys_in("a"), keys_in("b"));
    assert!(after.len() == 1 && after != before, "{after:?}");
}

#[test]
fn every_step_of_a_rotation_names_a_failed_member_and_the_old_key_lets_it_return() {
    let (places, old, new) = ([Place::new(), Place::new(), Place::new()], keygen(), keygen());
    let file = text(&key_file(&places[0], 0o600, &old));
    let first = places[0].start("first", &["--key-file", &file]);
    let flags = ["--key-file", &file, "--join", &first.gossip()];
    let (_second, absent) = (places[1].start("second", &flags), places[2].start("absent", &flags));
    first.get_until("/v1/shoal/keyring", |ring| ring["keys"][0]["have"] == 3);
    absent.kill();
    first.get_until("/v1/shoal/keyring", |ring| ring["failed"][0]["node"] == "absent");
    let step = |verb: &[&str], key: &str, warning: &str| {
        let done = keyring(&first, verb, key);
        let warnings = String::from_utf8_lossy(&done.stderr);
        assert!(warnings.contains(warning) && warnings.contains(": absent."), "{verb:?}: {warnings}");
        out(&done)
    };

    step(&["install", "-q"], &new, "failed members lack key");
    first.get_until("/v1/shoal/keyring", |ring| ring["keys"][1]["have"] == 2);
    assert!(step(&["list"], "", "failed members lack key").ends_with("2 of 3  0 of 3  absent"));
    step(&["use", "-"], &new, "failed members lack key");
    first.get_until("/v1/shoal/keyring", |ring| ring["keys"][0]["use"] == 2);
    step(&["remove", "-"], &old, "locks out");

    out(&keyring(&first, &["install"], &old));
    let _absent = places[2].start("absent", &flags);
    first.get_until("/v1/shoal/keyring", |ring| ring["keys"][0]["use"] == 3);
}
