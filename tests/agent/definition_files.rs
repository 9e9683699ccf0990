//! Services and checks from files: read at the start and on reload, without touching what callers registered.

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::time::Duration;

/// An agent's directory of definition files.
struct Files<'a> {
    place: &'a Place,
}

impl<'a> Files<'a> {
    fn new(place: &'a Place) -> Self {
        std::fs::create_dir(place.path("conf")).expect("creates");
        Self { place }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.place.path("conf").join(name), text).expect("writes");
    }

    fn remove(&self, name: &str) {
        std::fs::remove_file(self.place.path("conf").join(name)).expect("removes");
    }

    fn start(&self) -> Agent {
        self.place.start("one", &["--config-dir", &self.place.path("conf").display().to_string()])
    }
}

fn ids(agent: &Agent) -> Vec<String> {
    let services = agent.get("/v1/agent/services").json();
    services.as_object().map(|o| o.keys().cloned().collect()).unwrap_or_default()
}

fn modified(agent: &Agent, service: &str) -> Value {
    let found = agent.get(&format!("/v1/health/service/{service}")).json();
    serde_json::json!([found[0]["Service"]["ModifyIndex"], found[0]["Checks"][1]["ModifyIndex"]])
}

const WEB: &str = "[[service]]\nname = \"web\"\nport = 80\ncheck = { ttl = \"1h\", status = \"passing\" }\n";
const DB: &str = r#"{"service": {"id": "db-1", "name": "db", "port": 5432, "tags": ["main"],
    "checks": [{"ttl": "1h"}]}}"#;

#[test]
fn reload_follows_the_files_and_keeps_callers_registrations() {
    let place = Place::new();
    let files = Files::new(&place);
    files.write("web.toml", WEB);
    files.write("db.json", DB);
    let agent = files.start();
    assert_eq!(ids(&agent), ["db-1", "web"]);
    let registered = agent.put("/v1/agent/service/register", r#"{"Name": "api", "Port": 1}"#);
    assert_eq!(registered.status, 200);
    assert_eq!(agent.put("/v1/agent/check/pass/service:db-1", "").status, 200);
    agent.get_until("/v1/health/service/db?passing", |s| s[0]["Service"]["Port"] == 5432);

    // An unchanged definition is not published again. A changed one is, and keeps its status.
    let before = modified(&agent, "db");
    files.write("web.toml", &WEB.replace("80", "81"));
    files.write("new.toml", "[[service]]\nname = \"new\"\n");
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    assert_eq!(ids(&agent), ["api", "db-1", "new", "web"]);
    agent.get_until("/v1/health/service/web?passing", |s| s[0]["Service"]["Port"] == 81);
    assert_eq!(modified(&agent, "db"), before);

    // One invalid file changes nothing, and the error names the file and the problem.
    files.write("new.toml", "[[service]]\nname = \"newer\"\n");
    files.write("zz.json", r#"{"service": {"name": "bad", "port": "x"}}"#);
    let refused = agent.put("/v1/agent/reload", "");
    assert_eq!(refused.status, 500, "{refused:?}");
    let wanted = "zz.json:1: service \"bad\": port: \"x\": expected a whole number";
    assert!(refused.body.contains(wanted), "{refused:?}");
    assert_eq!(ids(&agent), ["api", "db-1", "new", "web"]);
    // The same holds for a check of an unknown instance, which no single file reveals.
    files.write("zz.json", r#"{"check": {"name": "c", "ttl": "5s", "service_id": "nowhere"}}"#);
    let refused = agent.put("/v1/agent/reload", "");
    assert!(refused.body.contains("zz.json:1: check \"c\": unknown service id \"nowhere\""), "{refused:?}");
    files.remove("zz.json");

    // A signal reloads the files as well. Only what is missing from them now is deregistered.
    files.remove("web.toml");
    agent.signal(Signal::SIGHUP);
    let done = poll(PATIENCE, || (ids(&agent) == ["api", "db-1", "newer"]).then_some(()));
    assert!(done.is_some(), "{:?}\n{}", ids(&agent), agent.log());

    // After a restart the agent still knows which definitions came from files, even if these are gone.
    agent.kill();
    files.remove("new.toml");
    let agent = files.start();
    assert_eq!(ids(&agent), ["api", "db-1"]);
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks["service:db-1"]["Status"], "passing", "{checks}");
}

#[test]
fn invalid_file_prevents_the_start_and_fails_the_config_check() {
    let place = Place::new();
    let files = Files::new(&place);
    files.write("web.toml", WEB);
    let conf = place.path("conf").display().to_string();
    let check = |more: &[&str]| {
        let words = ["config", "check", "--node", "one", "--no-persist", "--config-dir", &conf];
        finish(&words.iter().chain(more).map(|&w| w.to_owned()).collect::<Vec<_>>())
    };
    let good = check(&[]);
    assert_eq!((good.code, good.err.as_str()), (Some(0), ""));
    assert!(good.out.contains("# service \"web\" ("), "{}", good.out);
    files.write("script.toml", "[[check]]\nname = \"disk\"\nargs = [\"/bin/true\"]\ninterval = \"1s\"\n");
    let bad = check(&[]);
    assert_eq!(bad.code, Some(2));
    assert!(bad.err.contains("script.toml:1: check \"disk\": args: scripts are disabled"), "{}", bad.err);
    assert_eq!(check(&["--enable-local-script-checks"]).code, Some(0));
    let mut words = vec!["agent".to_owned()];
    words.extend(place.flags("one"));
    words.extend(["--config-dir".to_owned(), conf]);
    let refused = finish(&words);
    assert_eq!(refused.code, Some(2));
    assert!(refused.err.contains("script.toml:1"), "{}", refused.err);
}

/// Runs `shoal config check` on a directory, with the data of an agent that has the service `web`.
#[test]
fn config_check_uses_the_agents_registrations() {
    let place = Place::new();
    let files = Files::new(&place);
    let agent = files.start();
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "web"}"#).status, 200);
    let conf = place.path("conf").display().to_string();
    let check = || {
        let words = ["config", "check", "--config-dir", &conf].map(str::to_owned).into_iter();
        finish(&words.chain(place.flags("one")).collect::<Vec<_>>())
    };
    files.write("web.toml", "[[check]]\nname = \"c\"\nservice_id = \"web\"\nttl = \"9s\"\n");
    assert_eq!((check().code, check().err), (Some(0), String::new()));
    files.write("api.toml", "[[check]]\nname = \"d\"\n\nservice_id = \"api\"\nttl = \"9s\"\n");
    let orphan = check();
    assert_eq!(orphan.code, Some(2));
    assert!(orphan.err.contains("api.toml:1: check \"d\": unknown service id \"api\""), "{}", orphan.err);
    assert!(agent.put("/v1/agent/reload", "").body.contains("unknown service id \"api\""));
    files.remove("api.toml");
    files.write("big.toml", &format!("[[service]]\nname = \"big\"\ntags = [\"{}\"]\n", "x".repeat(20_000)));
    let large = check();
    assert_eq!(large.code, Some(2));
    assert!(large.err.contains("big.toml:1: service \"big\" takes"), "{}", large.err);
}

/// The last release ignored HCL files. A check in one that uses the id of another service's check must not
/// replace it.
#[test]
fn hcl_check_does_not_replace_a_registered_check() {
    let place = Place::new();
    let files = Files::new(&place);
    let agent = files.start();
    let body = r#"{"Name": "pay", "Check": {"CheckID": "health", "TTL": "1h", "Status": "passing"}}"#;
    assert_eq!(agent.put("/v1/agent/service/register", body).status, 200);
    agent.kill();
    files
        .write("cart.hcl", "service {\n name = \"cart\"\n check {\n id = \"health\"\n ttl = \"1h\"\n }\n}\n");
    let agent = files.start();
    assert_eq!(ids(&agent), ["pay"]);
    assert_eq!(agent.get("/v1/agent/checks").json()["health"]["ServiceID"], "pay");
    assert!(agent.log().contains("skipped an invalid definition"), "{}", agent.log());
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
}

#[test]
fn resolves_named_ports_from_files() {
    let place = Place::new();
    let files = Files::new(&place);
    let ports = "ports = [{ name = \"http\", port = 8080 }, { name = \"grpc\", port = 9090 }]";
    files.write("api.hcl", &format!("service {{\n name = \"api\"\n address = \"10.0.0.1\"\n {ports}\n}}\n"));
    let agent = files.start();
    agent.get_until("/v1/health/service/api", |found| found[0].is_object());
    let socket = agent.socket().display().to_string();
    let resolve = |more: &[&str]| {
        let words = ["resolve", "api", "--socket", &socket].into_iter().chain(more.iter().copied());
        finish(&words.map(str::to_owned).collect::<Vec<_>>())
    };
    assert_eq!(resolve(&[]).out, "10.0.0.1:8080\n");
    assert_eq!(resolve(&["--port", "grpc"]).out, "10.0.0.1:9090\n");
    let unknown = resolve(&["--port", "admin"]);
    assert_eq!(unknown.code, Some(1));
    assert!(
        unknown.err.contains("no instance of api has a port \"admin\": expected one of grpc, http"),
        "{}",
        unknown.err
    );
}

#[test]
fn unusable_definitions_fail_check_and_reload_but_not_the_start() {
    let place = Place::new();
    let files = Files::new(&place);
    files.write("old.toml", "[[service]]\nname = \"old\"\ncheck = { ttl = 30 }\n");
    files.write("a.hcl", "server = true\ncheck {\n name = \"c\"\n service_id = \"api\"\n ttl = \"9s\"\n}\n");
    let agent = files.start();
    assert_eq!(ids(&agent), ["old"]);
    let log = agent.log();
    for wanted in [
        "old.toml:3: service",
        "ttl = 30: expected a duration",
        "server: expected service",
        "unknown service id",
    ] {
        assert!(log.contains(wanted), "{wanted}: {log}");
    }
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    files.write("b.hcl", "check {\n name = \"lag\"\n service_id = \"cache\"\n ttl = \"9s\"\n}\n");
    let refused = agent.put("/v1/agent/reload", "");
    assert!(refused.status == 500 && refused.body.contains("b.hcl"), "{refused:?}");
    files.write("b.hcl", "");
    files.write(
        "new.toml",
        "[[service]]\nname = \"new\"\ncheck = { tcp = \"10.0.0.1\", interval = \"9s\" }\n",
    );
    let refused = agent.put("/v1/agent/reload", "");
    assert!(
        refused.status == 500 && refused.body.contains("tcp = \"10.0.0.1\": expected HOST:PORT"),
        "{refused:?}"
    );
    assert_eq!(ids(&agent), ["old"]);
    let words =
        ["config", "check", "--no-persist", "--config-dir", &place.path("conf").display().to_string()];
    let check = finish(&words.map(str::to_owned));
    assert_eq!((check.code, check.out.as_str()), (Some(2), ""));
    assert!(check.err.contains("shoal: error: ") && check.err.contains("shoal: warning: "), "{}", check.err);
}

#[test]
fn runs_scripts_from_files_while_callers_may_register_none() {
    let place = Place::new();
    let files = Files::new(&place);
    let script = "args = [\"/bin/sh\", \"-c\", \"echo it runs; exit 1\"]\ninterval = \"1s\"\n";
    files.write(
        "script.toml",
        &format!("enable_local_script_checks = true\n[[check]]\nname = \"disk\"\n{script}"),
    );
    let agent = files.start();
    agent.get_until("/v1/agent/checks", |c| {
        c["disk"]["Status"] == "warning" && c["disk"]["Output"] == "it runs\n"
    });
    let body = r#"{"Name": "other", "Args": ["/bin/true"], "Interval": "1s"}"#;
    let refused = agent.put("/v1/agent/check/register", body);
    assert_eq!(refused.status, 500, "{refused:?}");
    assert!(refused.body.contains("Scripts are disabled"), "{refused:?}");
}

#[test]
fn registered_scripts_stop_when_scripts_are_disabled() {
    let place = Place::new();
    let agent = place.start("one", &["--enable-script-checks"]);
    let ran = place.path("ran");
    let args = serde_json::json!(["/bin/sh", "-c", format!("echo x >>{}", ran.display())]);
    let body = serde_json::json!({"Name": "disk", "Args": args, "Interval": "1s"}).to_string();
    assert_eq!(agent.put("/v1/agent/check/register", &body).status, 200);
    agent.get_until("/v1/agent/checks", |c| c["disk"]["Status"] == "passing");
    agent.kill();
    let before = std::fs::read(&ran).expect("it ran");
    let agent = place.start("one", &[]);
    let says = |c: &Value| {
        let output = c["disk"]["Output"].as_str().unwrap_or_default();
        output.contains("expected enable_script_checks = true") && c["disk"]["Status"] == "critical"
    };
    agent.get_until("/v1/agent/checks", says);
    assert_eq!(std::fs::read(&ran).expect("it ran"), before);
}

#[test]
fn maintenance_survives_restart_heartbeat_and_reload() {
    let place = Place::new();
    let files = Files::new(&place);
    files.write("web.toml", WEB);
    let agent = files.start();
    agent.get_until("/v1/health/service/web?passing", |s| s[0].is_object());
    let on = agent.put("/v1/agent/service/maintenance/web?enable=true&reason=new%20disk", "");
    assert_eq!(on.status, 200, "{on:?}");
    assert_eq!(agent.put("/v1/agent/maintenance?enable=true", "").status, 200);
    assert_eq!(agent.put("/v1/agent/check/pass/service:web", "").status, 200);
    agent.kill();
    let agent = files.start();
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks["_service_maintenance:web"]["Notes"], "new disk", "{checks}");
    assert_eq!(checks["_node_maintenance"]["Status"], "critical", "{checks}");
    assert_eq!(checks["service:web"]["Status"], "passing", "{checks}");
    assert_eq!(agent.get("/v1/health/service/web?passing").json(), serde_json::json!([]));
    for path in ["/v1/agent/service/maintenance/web?enable=false", "/v1/agent/maintenance?enable=false"] {
        assert_eq!(agent.put(path, "").status, 200);
    }
    agent.get_until("/v1/health/service/web?passing", |s| s[0].is_object());
}

#[test]
fn rolling_restart_leaves_nothing_stale() {
    let places: Vec<Place> = (0..4).map(|_| Place::new()).collect();
    let name = |n: usize| format!("n{n}");
    let first = places[0].start("n0", &[]);
    let seed = first.gossip();
    let mut agents = vec![first];
    for (n, place) in places.iter().enumerate().skip(1) {
        agents.push(place.start(&name(n), &["--join", &seed]));
    }
    for (n, agent) in agents.iter().enumerate() {
        let body = format!(
            r#"{{"Name": "web", "ID": "web-{n}", "Port": {n}, "Check": {{"TTL": "1h", "Status": "passing"}}}}"#
        );
        assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
    }
    let shown = |agent: &Agent| {
        let all = agent.get("/v1/health/service/web").json();
        let mut seen: Vec<String> = all
            .as_array()
            .into_iter()
            .flatten()
            .map(|i| {
                let healthy =
                    i["Checks"].as_array().is_some_and(|c| c.iter().all(|c| c["Status"] == "passing"));
                format!("{} on {} {healthy}", i["Service"]["ID"], i["Node"]["Node"])
            })
            .collect();
        seen.sort();
        seen
    };
    let wanted: Vec<String> = (0..4).map(|n| format!("\"web-{n}\" on \"n{n}\" true")).collect();
    let settled = |agents: &[Agent]| {
        let all = poll(PATIENCE, || agents.iter().all(|a| shown(a) == wanted).then_some(()));
        assert!(all.is_some(), "{:?}", agents.iter().map(shown).collect::<Vec<_>>());
    };
    settled(&agents);
    for n in 0..4 {
        agents[n].signal(Signal::SIGTERM);
        assert_eq!(agents[n].exit_code(Duration::from_secs(5)), 0);
        let other = agents[(n + 1) % 4].gossip();
        agents[n] = places[n].start(&name(n), &["--join", &other]);
        // Its service returns with it, in the new generation and with its old health.
        settled(&agents);
    }
}
