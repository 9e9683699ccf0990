//! `shoal doctor` predicts the next start. A real restart is the oracle.

use crate::support::{Agent, Place, finish, shoal};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use shoal_protocol::model::KeyMaterial;
use std::fs;

/// The alternatives for each part of the file. The last one keeps the agent from starting, if `TAKEN` is a used address.
const PARTS: [[&str; 3]; 5] = [
    ["", "gossip_fanout = 5", "gossip_fanout = 'many'"],
    ["", "# only a comment", "http = 'TAKEN'"],
    ["tag = { rack = 'a' }", "tag = { rack = 'b' }", "key_file = '/nonexistent'"],
    [
        "[[service]]\nname = 'web'\nport = 80",
        "[[service]]\nname = 'web'\nport = 81",
        "[[service]]\nname = 'web'\nport = '80'",
    ],
    ["", "[[check]]\nname = 'disk'\nttl = '1h'", "[[check]]\nname = 'disk'\nttl = '1h'\nservice_id = 'gone'"],
];

/// What callers can see of the configuration.
fn behaviour(agent: &Agent) -> Value {
    let checks = agent.get("/v1/agent/checks").json();
    json!([
        agent.get("/v1/agent/self").json()["DebugConfig"]["gossip_fanout"],
        agent.get("/v1/shoal/members").json()[0]["tags"],
        agent.get("/v1/agent/services").json(),
        checks["disk"].is_object(),
    ])
}

fn findings(agent: &Agent) -> String {
    finish(&["doctor", "-q", "--socket", &agent.socket().display().to_string()].map(str::to_owned)).out
}

#[test]
fn doctor_predicts_whether_a_restart_fails_or_changes_anything() {
    let (place, mut rng) = (Place::new(), SmallRng::seed_from_u64(84));
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let path = place.path("agent.toml").display().to_string();
    let write = |choices: [usize; 5]| {
        let lines: Vec<&str> = PARTS.iter().zip(choices).map(|(part, choice)| part[choice]).collect();
        fs::write(&path, lines.join("\n").replace("TAKEN", &taken.local_addr().unwrap().to_string()))
            .unwrap();
    };
    let (mut choices, mut outcomes) = ([0; 5], [0; 2]);
    write(choices);
    let mut agent = place.start("one", &["--config", &path]);
    for _ in 0..20 {
        choices[rng.random_range(0..PARTS.len())] ^= 1;
        write(choices);
        if rng.random() {
            assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
        }
        let (predicted, before) = (findings(&agent), behaviour(&agent));
        agent.kill();
        agent = place.start("one", &["--config", &path]);
        let differs = behaviour(&agent) != before;
        assert_eq!(predicted.contains("config_differs"), differs, "{choices:?}: {predicted}");
        assert!(!predicted.contains("restart_would_fail"), "{predicted}");
        outcomes[usize::from(differs)] += 1;
    }
    assert!(outcomes.iter().all(|count| *count > 3), "{outcomes:?}");
    for part in 0..PARTS.len() {
        let mut broken = choices;
        broken[part] = 2;
        write(broken);
        assert!(findings(&agent).contains("CRITICAL: restart_would_fail"), "{}", PARTS[part][2]);
    }
}

#[test]
fn doctor_notices_a_changed_template_until_the_reload() {
    let place = Place::new();
    let (config, template) = (place.path("agent.toml"), place.path("list.j2"));
    fs::write(&config, format!("[[template]]\ntemplate = {template:?}\nout = {:?}", place.path("list")))
        .unwrap();
    fs::write(&template, "one").unwrap();
    let agent = place.start("one", &["--config", &config.display().to_string()]);
    fs::write(&template, "two").unwrap();
    assert!(findings(&agent).contains("list.j2"));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    assert!(!findings(&agent).contains("config_differs"));
}

#[test]
fn doctor_notices_that_the_next_start_would_lack_the_current_key() {
    let place = Place::new();
    let [old, new] = ["old", "new"].map(|name| place.path(name).display().to_string());
    for file in [&old, &new] {
        finish(&["keygen", file].map(str::to_owned));
    }
    let agent = place.start("one", &["--key-file", &old]);
    for (verb, file) in [("install", &new), ("use", &new), ("remove", &old)] {
        let line = ["keyring", verb, "--key-file", file, "--socket", &agent.socket().display().to_string()];
        assert_eq!(finish(&line.map(str::to_owned)).code, Some(0));
    }
    assert!(findings(&agent).contains("config_faulty"));
    fs::write(place.path("data/keyring"), "damaged").unwrap();
    assert!(findings(&agent).contains("restart_would_fail"));
    fs::copy(new, old).unwrap();
    let found = findings(&agent);
    assert!(!found.contains("restart_would_fail") && !found.contains("config_"), "{found}");
}

#[test]
fn stop_warns_if_the_agent_would_not_come_back() {
    let place = Place::new();
    let config = place.path("agent.toml");
    fs::write(&config, "").unwrap();
    let agent = place.start("one", &["--config", &config.display().to_string()]);
    fs::write(&config, "gossip_fanout = 'many'").unwrap();

    let stop = finish(&["stop", "--socket", &agent.socket().display().to_string()].map(str::to_owned));

    assert!(stop.code == Some(0) && stop.err.contains("gossip_fanout"), "{}", stop.err);
}

#[test]
fn config_check_names_a_missing_template_and_a_damaged_state() {
    let place = Place::new();
    let path = |name: &str| place.path(name).display().to_string();
    let text = format!(
        "data_dir = {:?}\n[[template]]\ntemplate = {:?}\nout = {:?}",
        path("data"),
        path("gone.j2"),
        path("out")
    );
    fs::write(path("agent.toml"), text).unwrap();
    fs::create_dir(path("data")).unwrap();
    fs::write(path("data/state"), "damaged").unwrap();

    let check = finish(&["config", "check", &path("agent.toml")].map(str::to_owned));

    assert!(check.code == Some(0) && check.err.contains("gone.j2"), "{}", check.err);
    assert!(check.out.contains("unreadable"), "{}", check.out);
}

fn key_id(file: &str) -> Value {
    let key = KeyMaterial::parse(fs::read_to_string(file).expect("is there").trim()).expect("is a key");
    key.id().to_string().into()
}

fn accepted_keys(agent: &Agent) -> Vec<Value> {
    agent.get("/v1/shoal/keyring").json()["keys"]
        .as_array()
        .expect("is a list")
        .iter()
        .map(|key| key["id"].clone())
        .collect()
}

#[test]
fn putting_the_right_key_file_back_removes_the_wrong_key() {
    let place = Place::new();
    let [right, wrong, file] = ["right", "wrong", "key"].map(|name| place.path(name).display().to_string());
    for file in [&right, &wrong] {
        finish(&["keygen", file].map(str::to_owned));
    }
    fs::copy(&right, &file).unwrap();
    let agent = place.start("one", &["--key-file", &file]);
    let socket = agent.socket().display().to_string();

    for source in [&wrong, &wrong, &right] {
        fs::copy(source, &file).unwrap();
        let reload = finish(&["reload", "--socket", &socket].map(str::to_owned));

        assert_eq!(reload.code, Some(0), "{}", reload.err);
        assert_eq!(accepted_keys(&agent), [key_id(source)]);
    }
}

#[test]
fn reload_responds_only_once_its_changes_are_visible() {
    let place = Place::new();
    let [config, first, second, key] =
        ["agent.toml", "first", "second", "key"].map(|name| place.path(name).display().to_string());
    finish(&["keygen", &first].map(str::to_owned));
    fs::copy(&first, &key).unwrap();
    fs::write(&config, "").unwrap();
    let agent = place.start("one", &["--config", &config, "--key-file", &key]);
    for round in 0..10 {
        finish(&["keygen", &second].map(str::to_owned));
        fs::rename(&second, &key).unwrap();
        fs::write(&config, format!("tag = {{ round = '{round}' }}")).unwrap();

        assert_eq!(agent.put("/v1/agent/reload", "").status, 200);

        assert_eq!(accepted_keys(&agent), [key_id(&key)]);
        assert_eq!(agent.get("/v1/shoal/members").json()[0]["tags"]["round"], round.to_string());
    }
}

#[test]
fn forecast_of_random_changes_to_settings_and_directories_agrees_with_a_real_start() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for seed in shoal_testkit::seeds(0..24) {
        let (place, mut rng) = (Place::new(), SmallRng::seed_from_u64(seed));
        let path = |name: &str| place.path(name).display().to_string();
        let flags = ["--bind", "127.0.0.1:0", "--config", &path("agent.toml")].map(str::to_owned);
        let write = |socket: &str, data: &str, more: &str| {
            let text = format!("socket = {:?}\ndata_dir = {:?}\n{more}", path(socket), path(data));
            fs::write(path("agent.toml"), text).unwrap();
        };
        write("agent.sock", "data", "");
        let agent = Agent::start(shoal(), &flags, place.path("log"));
        fs::write(path("file"), "").unwrap();
        let http = format!("http = '{}'", taken.local_addr().unwrap());
        let mut pick = |choices: &[&str]| choices[rng.random_range(0..choices.len())].to_owned();
        let socket = pick(&["agent.sock", "agent.sock", "agent.sock", "new/s", "new/s", "file/s", "file"]);
        let data = pick(&["data", "data", "data", "new/data", "file/data"]);
        let more = pick(&["", "node = 'other'", "cluster = 'other'", "http = '127.0.0.1:0'", &http]);
        let damaged = pick(&["unused", "state", "cluster", "members"]);
        write(&socket, &data, &more);
        fs::write(place.path("data").join(&damaged), "damaged").unwrap();

        let forecast = agent.get("/v1/shoal/doctor?restart-only").json()["restart"].take();
        agent.kill();

        println!("{socket} {data} {more} {damaged}: {forecast}");
        if forecast["failure"].is_null() {
            let status = Agent::start(shoal(), &flags, place.path("log")).get("/v1/shoal/status").json();
            let identity = format!("as {} in cluster {}", status["node"], status["cluster"]).replace('"', "");
            assert!(forecast["plan"].as_str().unwrap().contains(&identity));
        } else {
            assert_ne!(finish(&[&["agent".to_owned()], &flags[..]].concat()).code, Some(0));
        }
    }
}
