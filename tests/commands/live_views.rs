//! `watch --exec`, `render` and `top` as processes, against real agents.

use crate::support::terminal::{LEAVES_THE_SCREEN, Running, Terminal};
use crate::support::{Agent, PATIENCE, Place, poll, shoal};
use nix::sys::signal::Signal;
use std::fs;
use std::process::{Command, Stdio};

fn asking(agent: &Agent, words: &[&str]) -> Command {
    let mut command = shoal();
    command.args(words).arg("--socket").arg(agent.socket());
    command
}

fn register(agent: &Agent, id: &str, port: u16) {
    let body = format!(r#"{{"Name": "web", "ID": "{id}", "Port": {port}, "Address": "10.0.0.7"}}"#);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200, "{}", agent.log());
}

fn appears(path: &std::path::Path, wanted: &str) {
    let mut last = String::new();
    let found = poll(PATIENCE, || {
        last = fs::read_to_string(path).unwrap_or_default();
        (last == wanted).then_some(())
    });
    assert!(found.is_some(), "{} contains {last:?}, expected {wanted:?}", path.display());
}

#[test]
fn rendered_file_follows_the_catalog_across_an_agent_crash() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    register(&agent, "a", 80);
    let (template, out, runs) = (place.path("in"), place.path("out"), place.path("runs"));
    fs::write(&template, "{% for i in service('web') %}\n{{ i.endpoint }} {{ i.health }}\n{% endfor %}\n")
        .expect("is written");
    let exec = format!("echo run >> {}", runs.display());
    let words = ["render", &template.display().to_string(), &out.display().to_string(), "-q"];
    let mut render = asking(&agent, &words);
    let mut render =
        Running::start(render.args(["--debounce", "20ms", "--exec", &exec, "--verify", "test -s {}"]));
    appears(&out, "10.0.0.7:80 passing\n");
    register(&agent, "b", 81);
    appears(&out, "10.0.0.7:80 passing\n10.0.0.7:81 passing\n");
    agent.kill();
    let agent = place.start("one", &[]);
    assert_eq!(agent.put("/v1/agent/service/deregister/a", "").status, 200);
    appears(&out, "10.0.0.7:81 passing\n");
    // `--verify` refuses an empty file, so the last good one stays.
    assert_eq!(agent.put("/v1/agent/service/deregister/b", "").status, 200);
    register(&agent, "c", 82);
    appears(&out, "10.0.0.7:82 passing\n");
    render.signal(Signal::SIGTERM);
    assert_eq!(render.code(), Some(0));
    let ran = fs::read_to_string(&runs).expect("it ran").lines().count();
    assert!((3..=5).contains(&ran), "{ran} runs");
}

#[test]
fn lists_show_when_problems_began_and_complete_check_outputs() {
    let (a, b) = (Place::new(), Place::new());
    let agent = a.start("one", &["--profile", "local"]);
    let other = b.start("two", &["--profile", "local", "--join", &agent.gossip()]);
    let text = |words: &[&str]| {
        let output = asking(&agent, words).output().expect("the command starts");
        String::from_utf8(output.stdout).expect("text")
    };
    agent.get_until("/v1/shoal/members", |list| list.as_array().is_some_and(|list| list.len() == 2));
    assert!(!text(&["members"]).contains("SINCE"), "there is no problem yet");
    let long = format!("{} the end", "long ".repeat(100));
    let body = format!(
        r#"{{"Name": "web", "Check": {{"CheckID": "web", "TTL": "1h"}}, "Meta": {{"x": "{}"}}}}"#,
        "y".repeat(9)
    );
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
    let update = format!(r#"{{"Status": "critical", "Output": "{long}"}}"#);
    assert_eq!(agent.put("/v1/agent/check/update/web", &update).status, 200);
    let checks = text(&["checks", "web"]);
    assert!(checks.contains("SINCE") && checks.contains(" ago  long"), "{checks}");
    assert!(checks.trim_end().ends_with("the end"), "outputs are not shortened in a pipe: {checks}");
    other.kill();
    let failed = poll(PATIENCE, || Some(text(&["members"])).filter(|list| list.contains("failed")));
    let failed = failed.expect("it fails");
    let line = failed.lines().find(|line| line.starts_with("two")).expect("is listed");
    assert!(failed.contains("SINCE") && line.contains("s ago"), "{failed}");
}

#[test]
fn watch_runs_its_command_for_changes_and_ends_on_a_signal() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let (begun, lines) = (place.path("begun"), place.path("lines"));
    let exec =
        format!("cat >> {}; echo \"$SHOAL_SERVICE $SHOAL_INDEX\" > {}", lines.display(), begun.display());
    let mut watch = asking(&agent, &["watch", "web", "-q", "--debounce", "20ms", "--exec", &exec]);
    let mut watch = Running::start(watch.stdout(Stdio::null()));
    // What existed before the watch began is no change, so register until the command runs.
    let mut port = 80;
    let ran = poll(PATIENCE, || {
        port += 1;
        register(&agent, "a", port);
        fs::read_to_string(&begun).ok().filter(|text| text.ends_with('\n'))
    });
    let ran = ran.expect("the command runs");
    let index = ran.trim().strip_prefix("web ").and_then(|index| index.parse::<u64>().ok());
    assert!(index.is_some_and(|index| index > 0), "{ran}");
    let lines = fs::read_to_string(&lines).expect("it ran");
    for line in lines.lines() {
        let change: serde_json::Value = serde_json::from_str(line).expect("a line of JSON");
        assert_eq!(change["service"], "web");
    }
    watch.signal(Signal::SIGTERM);
    assert_eq!(watch.code(), Some(0));
}

#[test]
fn watch_with_routing_names_the_standby_that_takes_over() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    register(&agent, "primary", 80);
    assert!(
        asking(&agent, &["register", "web", "81", "--id", "standby", "--priority", "1", "-q"])
            .status()
            .expect("runs")
            .success()
    );
    let file = place.path("lines");
    let mut watch = asking(&agent, &["watch", "web", "--snapshot", "--routing"]);
    let _watch = Running::start(watch.stdout(fs::File::create(&file).expect("is writable")));
    let line_of = |kind: &str| {
        let text = fs::read_to_string(&file).ok()?;
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        lines.find(|line| line["kind"] == kind)
    };
    poll(PATIENCE, || line_of("snapshot")).expect("the watch begins");
    assert_eq!(agent.put("/v1/agent/service/deregister/primary", "").status, 200);

    let rerouted = &poll(PATIENCE, || line_of("routing-changed")).expect("is printed")["instances"][0];
    assert!(rerouted["id"] == "standby" && rerouted["returned"] == true, "{rerouted}");
}

#[test]
fn top_restores_the_terminal_after_a_key_or_a_signal() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    register(&agent, "a", 80);
    for ends_by_key in [true, false] {
        let terminal = Terminal::open();
        let mut top = terminal.run(&mut asking(&agent, &["top", "--interval", "50ms"]));
        terminal.shows("Members");
        assert!(terminal.is_raw());
        terminal.types("2");
        terminal.shows("SERVICE");
        if ends_by_key {
            terminal.types("q");
        } else {
            top.signal(Signal::SIGTERM);
        }
        assert_eq!(top.code(), Some(0));
        terminal.shows(LEAVES_THE_SCREEN);
        assert!(!terminal.is_raw());
    }
}

#[test]
fn top_once_prints_the_view_as_text() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    register(&agent, "a", 80);
    let once = asking(&agent, &["top", "--once"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&once.stdout).into_owned();
    assert!(once.status.success() && text.starts_with("one of shoal  1 alive"), "{text}");
    // There is no terminal here.
    let refused = asking(&agent, &["top"]).output().expect("it runs");
    assert_eq!(refused.status.code(), Some(2));
}
