//! Templates in the agent's own configuration, with the real binary.

use crate::support::{Agent, PATIENCE, Place, finish, poll};
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use std::fs;
use std::time::Duration;

const WEB: &str = "{% for i in service('web') %}\n{{ i.endpoint }}\n{% endfor %}\n";

struct World {
    place: Place,
}

impl World {
    fn new() -> Self {
        Self { place: Place::new() }
    }

    fn path(&self, name: &str) -> String {
        self.place.path(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("is written");
    }

    fn becomes(&self, name: &str, text: &str, agent: &Agent) {
        let mut last = String::new();
        let found = poll(PATIENCE, || {
            last = fs::read_to_string(self.path(name)).unwrap_or_default();
            (last == text).then_some(())
        });
        assert!(found.is_some(), "{name} contains {last:?}, expected {text:?}\n{}", agent.log());
    }

    /// One entry. `more` contains further lines of it.
    fn entry(&self, template: &str, out: &str, more: &str) -> String {
        let (template, out) = (self.path(template), self.path(out));
        format!("[[template]]\ntemplate = {template:?}\nout = {out:?}\n{more}\n")
    }

    fn start(&self) -> Agent {
        self.place.start("one", &["--config", &self.path("shoal.toml")])
    }
}

fn register(agent: &Agent, id: &str, port: u16) {
    let body = format!(r#"{{"Name": "web", "ID": "{id}", "Address": "10.0.0.5", "Port": {port}}}"#);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
}

fn metric(agent: &Agent, name: &str, wanted: impl Fn(f64) -> bool) {
    let mut text = String::new();
    let found = poll(PATIENCE, || {
        text = agent.get("/metrics").body;
        let line = text.lines().find_map(|line| line.strip_prefix(&format!("{name} ")))?;
        line.parse().ok().filter(|value| wanted(*value)).map(drop)
    });
    let shown: Vec<&str> = text.lines().filter(|line| line.starts_with("shoal_template")).collect();
    assert!(found.is_some(), "{name} in {shown:?}\n{}", agent.log());
}

#[test]
fn failing_template_does_not_delay_the_others() {
    let world = World::new();
    world.write("web.j2", WEB);
    world.write("count.j2", "{{ service('web')|length }}\n");
    world.write("bad.j2", "{{ service('web')[0].adress }}\n");
    world.write("bad", "good\n");
    let runs = world.path("runs");
    let exec = format!(
        "exec = 'echo run >> {runs}'\nverify = 'test -s {{}} || test ! -e $SHOAL_OUT'\ndebounce = '10ms'"
    );
    let slow = "exec = 'sleep 300'";
    let text = world.entry("web.j2", "web", &exec)
        + &world.entry("count.j2", "count", slow)
        + &world.entry("bad.j2", "bad", "debounce = '10ms'");
    world.write("shoal.toml", &text);
    let mut agent = world.start();
    world.becomes("count", "0\n", &agent);
    // The command of the second entry hangs now. The others go on.
    register(&agent, "a", 80);
    world.becomes("web", "10.0.0.5:80\n", &agent);
    register(&agent, "b", 81);
    world.becomes("web", "10.0.0.5:80\n10.0.0.5:81\n", &agent);
    metric(&agent, "shoal_templates", |n| n == 3.0);
    metric(&agent, "shoal_templates_failing", |n| n == 1.0);
    metric(&agent, "shoal_template_failures_total", |n| n >= 2.0);
    metric(&agent, "shoal_template_writes_total", |n| n >= 3.0);
    assert!(agent.log().contains("bad.j2:1: ") && agent.log().contains("adress"), "{}", agent.log());
    assert_eq!(fs::read_to_string(world.path("bad")).expect("is there"), "good\n");
    assert!(agent.get("/v1/agent/self").body.contains("DebugConfig"));
    assert!(!agent.get("/v1/agent/self").body.contains("sleep 300"), "commands are not shown");
    // The agent exits in time although a command hangs, and does not change the files while it leaves.
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.exit_code(Duration::from_secs(8)), 0, "{}", agent.log());
    assert_eq!(fs::read_to_string(world.path("web")).expect("is there"), "10.0.0.5:80\n10.0.0.5:81\n");
    let left: Vec<String> = fs::read_dir(world.place.path(""))
        .expect("a directory")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .filter(|name| name.ends_with(".new"))
        .collect();
    assert!(left.is_empty(), "temporary files: {left:?}");
}

/// The agent renders each template in a process of its own. One template takes all memory, one does not end,
/// and one waits for a pipe.
#[test]
fn templates_beyond_their_limits_do_not_delay_the_others() {
    let world = World::new();
    let twice = |what: &str, join: &str| {
        let step = format!("{{% set n.x = n.x {join} n.x %}}");
        format!("{{% set n = namespace(x={what}) %}}\n{{% for i in range(40) %}}{step}{{% endfor %}}\n")
    };
    world.write("memory.j2", &twice("'x' * 10000000", "~"));
    world.write("time.j2", &twice("[1]", "+"));
    mkfifo(&world.place.path("pipe.j2"), Mode::S_IRWXU).expect("a pipe");
    world.write("web.j2", WEB);
    let text = ["memory", "time", "pipe", "web"]
        .map(|name| world.entry(&format!("{name}.j2"), name, "debounce = '10ms'"))
        .concat();
    world.write("shoal.toml", &text);
    let mut agent = world.start();
    register(&agent, "a", 80);
    world.becomes("web", "10.0.0.5:80\n", &agent);
    world.write("web.j2", &format!("new\n{WEB}"));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    world.becomes("web", "new\n10.0.0.5:80\n", &agent);
    // The agent itself waits this long for a worker, which has to fill a gigabyte first.
    let logged = poll(Duration::from_secs(60), || {
        agent.log().contains("memory.j2: it takes more than 1024 MiB of memory").then_some(())
    });
    assert!(logged.is_some(), "{}", agent.log());
    agent.signal(Signal::SIGTERM);
    assert_eq!(agent.exit_code(Duration::from_secs(8)), 0, "{}", agent.log());
}

#[test]
fn reload_applies_changed_templates_and_entries() {
    let world = World::new();
    world.write("one.j2", "one {{ services()|length }}\n");
    world.write("two.j2", "two {{ services()|length }}\n");
    world.write("shoal.toml", &world.entry("one.j2", "one", ""));
    let agent = world.start();
    world.becomes("one", "one 0\n", &agent);
    world.write("one.j2", "new {{ services()|length }}\n");
    world.write("shoal.toml", &(world.entry("one.j2", "one", "") + &world.entry("two.j2", "two", "")));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    world.becomes("one", "new 0\n", &agent);
    world.becomes("two", "two 0\n", &agent);
    assert!(!agent.log().contains("need a restart"), "{}", agent.log());
    world.write("shoal.toml", &world.entry("two.j2", "one", ""));
    assert_eq!(agent.put("/v1/agent/reload", "").status, 200);
    world.becomes("one", "two 0\n", &agent);
    metric(&agent, "shoal_templates", |n| n == 1.0);
    register(&agent, "a", 80);
    world.becomes("one", "two 1\n", &agent);
    assert_eq!(
        fs::read_to_string(world.path("two")).expect("is there"),
        "two 0\n",
        "the removed entry no longer writes its file"
    );
    // An invalid list changes nothing.
    world.write("shoal.toml", &world.entry("two.j2", "one", "interval = 'soon'"));
    let refused = agent.put("/v1/agent/reload", "");
    assert!(
        refused.status == 500 && refused.body.contains("interval = \"soon\": expected a duration"),
        "{refused:?}"
    );
    metric(&agent, "shoal_templates", |n| n == 1.0);
}

#[test]
fn printed_configuration_contains_templates_and_is_valid_input() {
    let world = World::new();
    let more = "escape = 'nginx'\nverify = 'true {}'\nexec = 'echo \"x\"'\ninterval = '5m'";
    world.write("shoal.toml", &world.entry("one.j2", "one", more));
    let check = |file: &str| {
        let ended = finish(
            &["config", "check", "--node", "n", "--no-persist", "--config", &world.path(file)]
                .map(str::to_owned),
        );
        assert_eq!(ended.code, Some(0), "{}", ended.err);
        ended.out
    };
    let shown = check("shoal.toml");
    assert!(shown.contains("[[template]]") && shown.contains("interval = \"5m\""), "{shown}");
    assert!(shown.contains("escape = \"nginx\""), "{shown}");
    world.write("again.toml", &shown.replace("no_persist = true\n", ""));
    assert_eq!(check("again.toml"), shown);
}

#[test]
fn agent_restart_keeps_remote_instances_in_files() {
    let (world, other) = (World::new(), Place::new());
    world.write("web.j2", WEB);
    let history =
        format!("debounce = '1ms'\nexec = 'wc -l <{} >>{}'", world.path("web"), world.path("history"));
    let peer = other.start("two", &[]);
    let join = format!("join = {:?}\n", peer.gossip());
    world.write("shoal.toml", &(join + &world.entry("web.j2", "web", &history)));
    let mut agent = world.start();
    register(&peer, "a", 80);
    world.becomes("web", "10.0.0.5:80\n", &agent);
    agent.get_until("/v1/shoal/status", |status| status["catching_up"] == false);
    world.write("history", "");
    let counts = || -> Vec<u32> {
        let text = fs::read_to_string(world.path("history")).expect("is there");
        text.lines().map(|line| line.trim().parse().expect("a number")).collect()
    };
    for (instances, port) in [(2, 81), (3, 82), (4, 83)] {
        agent.kill();
        agent = world.start();
        register(&peer, &format!("p{port}"), port);
        let wanted: String = (80..=port).map(|port| format!("10.0.0.5:{port}\n")).collect();
        world.becomes("web", &wanted, &agent);
        // The command runs after the file is in place, and the next round kills the agent.
        let last = poll(PATIENCE, || counts().last().filter(|last| **last == instances).copied());
        assert_eq!(last, Some(instances), "{:?}\n{}", counts(), agent.log());
    }
    assert!(counts().is_sorted() && counts()[0] > 0, "{:?}", counts());
}

#[test]
fn killed_agent_runs_the_command_after_its_next_start() {
    let world = World::new();
    world.write("web.j2", WEB);
    world.write("busy", "");
    let exec = format!(
        "echo run >> {}; while test -e {}; do sleep 0.05; done",
        world.path("runs"),
        world.path("busy")
    );
    world.write("shoal.toml", &world.entry("web.j2", "web", &format!("exec = {exec:?}\n")));
    let agent = world.start();
    world.becomes("runs", "run\n", &agent);
    agent.kill();
    fs::remove_file(world.path("busy")).expect("is there");
    let agent = world.start();
    world.becomes("runs", "run\nrun\n", &agent);
}
