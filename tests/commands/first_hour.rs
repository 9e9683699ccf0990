//! What a new user types: the summary, habits from other tools, and words that would succeed with another meaning.

use crate::support::{Finished, Place, finish};
use serde_json::json;
use std::fs;

fn run(line: &str) -> Finished {
    finish(&Vec::from_iter(line.split(' ').map(str::to_owned)))
}

#[test]
fn status_sums_up_what_needs_attention() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#);
    agent.put("/v1/agent/service/register", r#"{"Name": "d\u202eb", "Check": {"TTL": "1h"}}"#);
    let shown = run(&format!("status --socket {}", agent.socket().display())).out;
    for line in [
        "members    only this one",
        "services   2, with 2 instances; 1 unavailable (d\\u{202e}b)",
        "this host  2 instances; 1 not passing (d\\u{202e}b)",
    ] {
        assert!(shown.lines().any(|it| it == line), "{shown}");
    }
}

#[test]
fn habits_that_concern_the_agent_name_the_right_form() {
    assert!(run("version").out.starts_with("shoal 0."));
    for (line, advice) in [
        ("agent --retry-join a", "--join HOST"),
        ("agent -retry-join=a", "--join HOST"),
        ("agent --zone a", "--tag zone=NAME"),
        ("agent -dev", "--no-persist"),
        ("agent -http-port 8500", "--http 127.0.0.1:8500"),
        ("agent -bind=10.0.0.1", "write `--bind`"),
        ("agent shoal.toml", "--config FILE"),
        ("config validate", "`shoal config check PATH`"),
        ("members --socket 127.0.0.1:8500", "tcp://HOST:PORT"),
        ("keygen help", "./help"),
    ] {
        let refused = run(line);
        let said = Vec::from_iter(refused.err.split_whitespace()).join(" ");
        assert!(refused.code != Some(0) && said.contains(advice), "{line}: {said}");
    }
}

#[test]
fn odd_name_gets_a_note_and_only_a_definition_file_is_refused() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let run =
        |command: &str, rest: &str| run(&format!("{command} --socket {} {rest}", agent.socket().display()));
    for (file, text) in
        [("web.json", "{\n\"service\": {"), ("web.toml", "# ours\n[[service]]"), ("web.hcl", "services {")]
    {
        let name = place.path(file).display().to_string();
        fs::write(&name, text).expect("is written");
        for refused in [run("register", &name), run("heartbeat", &format!("{name} -- true"))] {
            assert!(
                refused.code == Some(2) && refused.err.contains("is a definition file"),
                "{}",
                refused.err
            );
        }
    }
    assert_eq!(agent.get("/v1/agent/services").body, "{}");
    let export = place.path("export.json").display().to_string();
    fs::write(&export, r#"{"rows": []}"#).expect("is written");
    for name in [&export, "export.json", "worker:1", "4711", "http://10.0.0.1", "name=web"] {
        for (done, code) in [(run("heartbeat", &format!("{name} -- false")), 1), (run("register", name), 0)] {
            assert!(done.code == Some(code) && done.err.contains("looks like"), "{name}: {}", done.err);
        }
    }
    assert_eq!(run("register", "web.json --id web.json").code, Some(0));
    assert!(run("register", "web 80 --tag a,b").err.contains("is one tag"));
    assert!(run("resolve", "web.service.consul").err.contains("give the name alone: web"));
    assert!(run("reload", "--format table").err.contains("read no configuration file"));
}

#[test]
fn doubtful_input_that_does_something_useful_gets_a_warning() {
    let (place, other) = (Place::new(), Place::new());
    let (agent, seed) = (place.start("one", &[]), other.start("two", &[]));
    let (socket, seed) = (format!("--socket {}", agent.socket().display()), seed.gossip());
    for (line, warning) in [
        (format!("join {socket} {seed} 7946"), "7946 is a port"),
        (format!("config check --join {seed} --join 7946"), "7946 is a port"),
        (format!("register {socket} web --meta shoal-priority=2 --priority 1"), "contradicts --priority"),
        (format!("pods {socket} --deregister --address a:80 --namespace A"), "--address: "),
    ] {
        let done = run(&line);
        assert!(done.code == Some(0) && done.err.contains(warning), "{line:.80}: {}", done.err);
    }
    let unused = run(&format!("maintenance {socket} off --reason {}", "x".repeat(30_000)));
    assert_eq!((unused.code, unused.err.as_str()), (Some(0), ""));
    let keygen = crate::support::shoal().args(["keygen", "2026"]).current_dir(place.path("")).output();
    assert!(keygen.expect("runs").status.success() && place.path("2026").exists());
    assert_eq!(agent.get("/v1/health/service/web?preferred&prefer=false").status, 200);
}

#[test]
fn config_check_says_when_it_has_read_no_file() {
    let place = Place::new();
    let dir = place.path("conf");
    fs::create_dir(&dir).expect("is created");
    let check = || run(&format!("config check --no-persist {}", dir.display())).err;
    assert!(run("config check --no-persist").err.contains("no configuration file was read"));
    assert!(check().contains("the directory has no *.toml"));
    fs::write(dir.join("a.toml"), "").expect("is written");
    assert_eq!(check(), "");
}

#[test]
fn removal_time_is_refused_only_as_a_small_number() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    for (time, status) in [(json!("500ms"), 200), (json!(500_000_000), 400)] {
        let service = json!({"Name": "web", "Check": {"TTL": "10s", "DeregisterCriticalServiceAfter": time}});
        assert_eq!(agent.put("/v1/agent/service/register", &service.to_string()).status, status, "{time}");
    }
}

#[test]
fn export_keeps_what_affects_answers_or_lists_it() {
    let place = Place::new();
    let agent = place.start("one", &["--tag", "zone=a\u{1b}[2J\u{202e}\nb"]);
    for service in [
        json!({"Name": "db", "Port": 1, "Address": "db.test", "Weights": {"Passing": 9, "Warning": 1}, "Locality": {"Zone": "b"}}),
        json!({"Name": "queue", "Port": 2, "OnAgentFailure": "critical", "Priority": 3}),
        json!({"Name": "down", "Port": 3, "Check": {"TTL": "1h"}}),
    ] {
        assert_eq!(agent.put("/v1/agent/service/register", &service.to_string()).status, 200);
    }
    let text = run(&format!("simulate --from-cluster --socket {}", agent.socket().display())).out;
    for part in [
        r#"name = "db", weight = 9, locality = { region = "", zone = "b" }, address = "elsewhere""#,
        r#"name = "queue", priority = 3, on_agent_failure = "critical""#,
        "because they are critical or in maintenance: 1",
        "but fail with the host that registered them: 1",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(text.is_ascii() && !text.contains(['\u{1b}']) && !text.contains("\nb"), "{text}");
    let file = place.path("mine.toml");
    fs::write(&file, text).expect("is written");
    assert_eq!(run(&format!("simulate {}", file.display())).code, Some(0));
}

#[test]
fn mistakes_in_a_scenario_are_not_blamed_on_the_agents() {
    let place = Place::new();
    let file = place.path("s.toml");
    for (text, cause) in [
        ("```toml\nlasts = \"1s\"\n```", "fence"),
        ("lasts\u{a0}= \"1s\"", "no-break space"),
        ("lasts = 60s", "need quotes"),
        ("bind = \"10.0.0.1\"", "looks like an agent's configuration"),
        ("hosts = 10\nduration = \"60s\"", "[[nodes]] with a count"),
        ("lasts = \"1s\"\ninclude = \"gone.toml\"", "s.toml:2: include = \"gone.toml\""),
        (
            "[[nodes]]\ncount = 2\nlasts = \"1s\"",
            "s.toml:3: lasts is not set: expected it above the first table",
        ),
        ("lasts = \"1s\"\n[[nodes]]\nnames = [\"a\", \"a\"]", "different start times"),
        ("lasts = \"1s\"\n[[nodes]]\ncount = 1\nservices = { ttl = \"0s\" }", "more than zero"),
        (
            "lasts = \"1s\"\n[[nodes]]\ncount = 1\nservices = 17\nsettings.max_entries_per_node = 16",
            "at most 16",
        ),
        ("lasts = \"1s\"\nsettings.hold_min = \"1h\"\n[[nodes]]\ncount = 1", "at least hold_min (1h)"),
    ] {
        fs::write(&file, text).expect("is written");
        let refused = run(&format!("simulate {}", file.display()));
        assert!(refused.code == Some(2) && refused.err.contains(cause), "{text}: {}", refused.err);
    }
}

#[test]
fn value_of_another_kind_is_named_as_what_it_is() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let file = place.path("web.toml");
    fs::write(&file, "[service.web]\nport = 8080\n").expect("is written");
    let socket = format!("--socket {}", agent.socket().display());
    for (line, advice) in [
        (format!("join 7946 {socket}"), "`shoal join HOST:7946`"),
        (format!("join 127.0.0.1:1 79460 {socket}"), "`shoal join HOST:79460`"),
        (format!("checks critical {socket}"), "`shoal checks --status critical`"),
        (format!("force-leave 127.0.0.1 {socket}"), "expected a name: the node at 127.0.0.1:"),
        ("simulate dead_host".to_owned(), "such as dead_host.toml"),
        (format!("config check {}", file.display()), "write name = \"web\""),
    ] {
        let refused = run(&line);
        assert!(refused.code != Some(0) && refused.err.contains(advice), "{line}: {}", refused.err);
    }
}
