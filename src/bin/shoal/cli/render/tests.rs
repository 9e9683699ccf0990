mod cut_off;
mod names;

use super::*;
use clap::Parser;
use shoal::agent::testing::TestAgent;
use shoal::serve::api::testing::{member, service_record};
use shoal_protocol::model::{CheckStatus, Member, MemberStatus, ServiceRecord};
use std::fs;
use tokio::sync::mpsc;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    render: Render,
}

/// An agent and a directory with templates.
struct World {
    agent: TestAgent,
    directory: tempfile::TempDir,
}

impl World {
    fn new(template: &str) -> Self {
        let world = Self { agent: TestAgent::start(), directory: tempfile::tempdir().expect("a directory") };
        world.write("in", template);
        world.agent.world().node("n2", 2, MemberStatus::Alive);
        world.web(&["10.0.0.5", "10.0.0.6"]);
        world
    }

    /// Sets the addresses of the instances of `web`, which are on another node. The last one is critical.
    fn web(&self, addresses: &[&str]) {
        for (at, address) in addresses.iter().enumerate() {
            let status = if at + 1 == addresses.len() { CheckStatus::Critical } else { CheckStatus::Passing };
            let record = service_record(&format!("w{at}"), "web", &[], 80);
            let record = ServiceRecord { address: (*address).to_owned(), ..record };
            self.agent.world().checked_service("n2", record, status);
        }
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("is written");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    async fn run(
        &self,
        line: &[&str],
        signals: UnboundedReceiver<Signal>,
    ) -> (Result<Exit, CliFailure>, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut output = Output::new(&mut out, &mut err);
        let args = Line::try_parse_from([&["render"], line].concat()).expect("valid flags").render;
        let client = Client::connect(self.agent.socket()).expect("a path");
        let exit = keep_rendered(args, client, signals, &mut output).await;
        (exit, String::from_utf8([out, err].concat()).expect("text"))
    }

    async fn once(&self, more: &[&str]) -> (Exit, String) {
        let (input, out) = (self.path("in"), self.path("out"));
        let line = [&[input.as_str(), out.as_str(), "--once"], more].concat();
        let (exit, printed) = self.run(&line, mpsc::unbounded_channel().1).await;
        (exit.expect("the agent answers"), printed)
    }

    async fn until(&self, name: &str, text: &str) {
        while self.read(name) != text {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

const WEB: &str = "{% for i in service('web') %}\n{{ i.endpoint }} {{ i.weight }}\n{% endfor %}\n";

#[tokio::test]
async fn writes_changed_files_and_then_runs_the_command() {
    let world = World::new(WEB);
    let exec = format!("echo run >> {}", world.path("runs"));
    for _ in 0..2 {
        assert_eq!(world.once(&["--exec", &exec]).await.0, Exit::Done);
        assert_eq!((world.read("out").as_str(), world.read("runs").as_str()), ("10.0.0.5:80 1\n", "run\n"));
    }
    world.web(&["10.0.0.5", "10.0.0.6", "10.0.0.7"]);
    assert_eq!(world.once(&["--exec", &exec]).await.0, Exit::Done);
    assert_eq!(world.read("out"), "10.0.0.5:80 1\n10.0.0.6:80 1\n");
    assert_eq!(world.read("runs"), "run\nrun\n");
}

#[tokio::test]
async fn failed_templates_and_commands_replace_no_file_and_exit_with_1() {
    let world = World::new("one\n{{ service('web')[0].adress }}\n");
    world.write("out", "good");
    let exec = format!("echo run >> {}", world.path("runs"));
    let (exit, printed) = world.once(&["--exec", &exec]).await;
    assert!(exit == Exit::No && printed.contains("in:2: ") && printed.contains("adress"), "{printed}");
    world.write("in", WEB);
    let verify = "test \"$SHOAL_FILE\" = {} && grep -q 10.0.0.5 {} && exit 4";
    let (exit, printed) = world.once(&["--exec", &exec, "--verify", verify]).await;
    assert!(exit == Exit::No && printed.contains("--verify failed: exit code 4"), "{printed}");
    let (exit, printed) = world.once(&["--verify", "sleep 300", "--timeout", "50ms"]).await;
    assert!(exit == Exit::No && printed.contains("more than 50ms"), "{printed}");
    assert_eq!((world.read("out").as_str(), world.read("runs").as_str()), ("good", ""));
    let left = fs::read_dir(world.directory.path()).expect("a directory").count();
    assert_eq!(left, 2, "template and file, nothing else");
    let (exit, printed) = world.once(&["--verify", "test -s {}", "--exec", "exit 5"]).await;
    assert!(exit == Exit::No && printed.contains("--exec failed: exit code 5"), "{printed}");
    assert_eq!(world.read("out"), "10.0.0.5:80 1\n");
}

#[tokio::test]
async fn names_of_consul_template_select_by_tag_cluster_and_health() {
    let world = World::new("");
    let cluster = Client::connect(world.agent.socket())
        .expect("a path")
        .status()
        .await
        .expect("responds")
        .cluster
        .expect("has one");
    for (id, name, tags, status) in [
        ("main", "db", &["Primary", "v1.2"][..], CheckStatus::Passing),
        ("slow", "db", &["replica"], CheckStatus::Warning),
        ("down", "db", &["replica", "old"], CheckStatus::Critical),
        ("dotted", "replica.db", &[], CheckStatus::Passing),
        ("dotted-down", "v1.2.db", &[], CheckStatus::Critical),
    ] {
        world.agent.world().checked_service("n2", service_record(id, name, tags, 80), status);
    }
    for (arguments, ids) in [
        ("'primary.db'", "main"),
        ("'old.db'", ""),
        ("'old.db', all=true", "down"),
        ("'none.db'", ""),
        ("'replica.db'", "dotted"),
        ("'v1.2.db'", ""),
        ("'db|passing'", "main"),
        ("'db|passing,warning'", "main slow"),
        ("'db|passing,'", "main"),
        ("'db|passing', 'any'", "down main slow"),
        ("'db?ns=default&partition=default|passing'", "main"),
        ("'primary.db', literal=true", ""),
        (&format!("'db', tag='primary', cluster='{cluster}'"), "main"),
        ("'db|any'", "down main slow"),
        ("'db', 'warning, critical'", "down slow"),
        ("'db~_agent'", "main slow"),
        (&format!("'primary.db@{cluster}|passing'"), "main"),
    ] {
        world.write("in", &format!("{{{{ service({arguments})|map(attribute='id')|join(' ') }}}}"));
        let (exit, printed) = world.once(&[]).await;
        assert_eq!((exit, world.read("out").as_str()), (Exit::Done, ids), "{arguments}: {printed}");
    }
}

#[tokio::test]
async fn rejects_endless_templates() {
    let world = World::new("");
    let (exit, printed) = world.run(&["/dev/zero", "-", "--once"], mpsc::unbounded_channel().1).await;
    assert_eq!(exit.expect("the agent answers"), Exit::No);
    assert!(printed.contains("/dev/zero: cannot be read: it is too large"), "{printed}");
}

#[tokio::test]
async fn templates_can_use_answers_in_further_requests() {
    let world = World::new(
        "{% for s in services() %}{{ s.name }}={{ service(s.name, all=true)|length }} {% endfor %}\
         {% for n in nodes() %}{{ n.name }}@{{ n.address }} {% endfor %}\
         {% for m in members() %}{{ m.name }}:{{ m.status }}:{{ m.rtt_ms }} {% endfor %}",
    );
    let failed = Member { rtt: Some(Duration::from_micros(420)), ..member("n3", 3, MemberStatus::Failed) };
    world.agent.world().node("n3", 3, MemberStatus::Alive);
    world.agent.world().edit(|builder| builder.set_member(failed));
    let input = world.path("in");
    let (exit, printed) = world.run(&[&input, "-", "--once"], mpsc::unbounded_channel().1).await;
    assert_eq!(exit.expect("renders"), Exit::Done);
    assert_eq!(printed, "web=2 n1@10.0.0.1 n2@10.0.0.2 n1:alive:None n2:alive:None n3:failed:0.42 ");
}

#[tokio::test]
async fn renders_after_relevant_changes_and_agent_restarts_until_a_signal() {
    let world = World::new(WEB);
    let (signal, signals) = mpsc::unbounded_channel();
    let (input, out, socket) = (world.path("in"), world.path("out"), world.agent.socket());
    let line = ["render", &input, &out, "--debounce", "5ms"];
    let args = Line::try_parse_from(line).expect("valid flags").render;
    let (mut printed, mut err) = (Vec::new(), Vec::new());
    let mut output = Output::new(&mut printed, &mut err);
    let client = Client::connect(socket).expect("a path");
    let keeping = keep_rendered(args, client, signals, &mut output);
    let operating = async {
        world.until("out", "10.0.0.5:80 1\n").await;
        world.agent.world().service("n2", service_record("db", "db", &[], 5_432));
        tokio::time::sleep(Duration::from_millis(50)).await;
        let asked = world.agent.asked("GET /v1/health/service/web");
        assert!(asked <= 2, "a change of a service that no template uses must not cause requests: {asked}");
        world.web(&["10.0.0.7", "10.0.0.6"]);
        world.until("out", "10.0.0.7:80 1\n").await;
        // The instances change while the agent does not run.
        world.agent.stop();
        world.web(&["10.0.0.8", "10.0.0.6"]);
        world.agent.restart();
        world.until("out", "10.0.0.8:80 1\n").await;
        world.write("in", "now {{ service('web')|length }}");
        signal.send(Signal::SIGHUP).expect("it listens");
        world.until("out", "now 1").await;
        // Without an agent there are no events, so rendering is retried.
        world.agent.stop();
        world.write("in", "back {{ service('web')|length }}");
        signal.send(Signal::SIGHUP).expect("it listens");
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(world.read("out"), "now 1");
        world.agent.restart();
        world.until("out", "back 1").await;
        signal.send(Signal::SIGTERM).expect("it listens");
    };
    let (exit, ()) = tokio::join!(keeping, operating);
    assert_eq!(exit.expect("ends well"), Exit::Done);
    assert!(String::from_utf8_lossy(&err).contains("the agent is back"));
}

#[tokio::test]
async fn follows_services_that_a_template_finds_without_a_snapshot_of_all_instances() {
    let world = World::new(
        "{% for s in services() if s.name != 'unused' %}{{ s.name }}={{ service(s.name)|length }} {% endfor %}",
    );
    world.agent.world().service("n2", service_record("unused", "unused", &[], 80));
    let (signal, signals) = mpsc::unbounded_channel();
    let (input, out) = (world.path("in"), world.path("out"));
    let line = [input.as_str(), &out, "--debounce", "5ms"];
    let operating = async {
        world.until("out", "web=1 ").await;
        for (id, expected) in [("db-1", "db=1 web=1 "), ("db-2", "db=2 web=1 ")] {
            world.agent.world().service("n2", service_record(id, "db", &[], 5_432));
            world.until("out", expected).await;
        }
        signal.send(Signal::SIGTERM).expect("it listens");
    };
    let ((exit, _), ()) = tokio::join!(world.run(&line, signals), operating);
    assert_eq!(exit.expect("ends well"), Exit::Done);
    let asked = ["shoal/watch", "shoal/watch?snapshot=members", "health/service/unused"];
    assert_eq!(asked.map(|path| world.agent.asked(&format!("GET /v1/{path}"))), [1, 1, 0]);
}

#[tokio::test]
async fn escapes_for_the_format_of_the_flag_or_the_file_name() {
    let world = World::new("{{ service('web')[0].address }}\n");
    world.web(&["a b;c", "10.0.0.6"]);
    for (flags, wanted) in [
        ([].as_slice(), "a b;c\n"),
        (&["--escape", "haproxy"], "a\\ b;c\n"),
        (&["--escape", "nginx"], "\"a b;c\"\n"),
        (&["--escape", "plain"], "a b;c\n"),
    ] {
        assert_eq!(world.once(flags).await.0, Exit::Done);
        assert_eq!(world.read("out"), wanted, "{flags:?}");
    }
    let (input, out) = (world.path("in"), world.path("nginx.conf"));
    world.run(&[&input, &out, "--once"], mpsc::unbounded_channel().1).await.0.expect("renders");
    assert_eq!(world.read("nginx.conf"), "\"a b;c\"\n");
    let wrong =
        Line::try_parse_from(["render", "a", "b", "--escape", "yaml"]).map(|_| ()).expect_err("no format");
    assert!(wrong.to_string().contains("expected haproxy, nginx, json, shell or plain"), "{wrong}");
}

#[tokio::test]
async fn reports_and_leaves_out_rows_that_cannot_be_written() {
    let world = World::new("{% for i in service('web', all=true) %}return {{ i.address }};{% endfor %}");
    world.web(&["$host", "10.0.0.6"]);
    let (exit, printed) = world.once(&["--escape", "nginx"]).await;
    assert_eq!((exit, world.read("out").as_str()), (Exit::Done, "return 10.0.0.6;"));
    assert!(
        printed.contains("left out: instance \"w0\" of \"web\" on \"n2\": nginx cannot write '$'"),
        "{printed}"
    );
}

#[tokio::test]
async fn runs_a_failed_command_again_until_it_succeeds() {
    let world = World::new(WEB);
    // Look for "ready" first, because the test writes it as soon as it sees the run.
    let exec =
        format!("test -e {}; code=$?; echo run >> {}; exit $code", world.path("ready"), world.path("runs"));
    let (signal, signals) = mpsc::unbounded_channel();
    let (input, out) = (world.path("in"), world.path("out"));
    let line = [input.as_str(), &out, "--debounce", "5ms", "--exec", &exec];
    let operating = async {
        world.until("runs", "run\n").await;
        world.write("ready", "");
        world.until("runs", "run\nrun\n").await;
        signal.send(Signal::SIGTERM).expect("it listens");
    };
    let ((exit, printed), ()) = tokio::join!(world.run(&line, signals), operating);
    assert_eq!(exit.expect("ends well"), Exit::Done);
    assert_eq!(printed.matches("--exec failed: exit code 1").count(), 1, "{printed}");
}

#[tokio::test]
async fn command_that_did_not_succeed_runs_at_the_next_start() {
    let world = World::new(WEB);
    let exec = format!("echo run >> {0}; test $(wc -l < {0}) = 3", world.path("runs"));
    for (exit, runs) in [(Exit::No, 1), (Exit::No, 2), (Exit::Done, 3), (Exit::Done, 3)] {
        assert_eq!(world.once(&["--exec", &exec]).await.0, exit);
        assert_eq!(world.read("runs").lines().count(), runs);
    }
    let left = fs::read_dir(world.directory.path()).expect("a directory").count();
    assert_eq!(left, 3, "template, file and the runs");
}

/// Renders the examples in the documentation.
#[tokio::test]
async fn renders_the_documented_examples() {
    let world = World::new("");
    world.web(&["10.0.0.5", "2001:db8::7", "10.0.0.6"]);
    for (name, wanted) in [
        (
            "haproxy.cfg.j2",
            [
                "server n2:w0:spare 10.0.0.5:80 weight 1 backup",
                "server n2:w1:spare [2001:db8::7]:80 weight 1 backup",
            ],
        ),
        ("nginx-upstreams.conf.j2", ["server 10.0.0.5:80 weight=1;", "server [2001:db8::7]:80 weight=1;"]),
    ] {
        let example = format!("{}/docs/examples/{name}", env!("CARGO_MANIFEST_DIR"));
        let (exit, printed) = world.run(&[&example, "-", "--once"], mpsc::unbounded_channel().1).await;
        assert_eq!(exit.expect("renders"), Exit::Done, "{printed}");
        for line in wanted {
            assert!(printed.lines().any(|text| text.trim() == line), "{name}: no {line} in\n{printed}");
        }
    }
}

#[tokio::test]
async fn nginx_example_defines_a_listed_upstream_once_with_or_without_instances() {
    let example = format!("{}/docs/examples/nginx-upstreams.conf.j2", env!("CARGO_MANIFEST_DIR"));
    for addresses in [&[][..], &["10.0.0.5"]] {
        let world = World::new("");
        world.web(addresses);
        let (_, printed) = world.run(&[&example, "-", "--once"], mpsc::unbounded_channel().1).await;
        assert_eq!(printed.matches("upstream web {").count(), 1, "{printed}");
    }
}

#[tokio::test]
async fn haproxy_example_keeps_the_proportions_of_weights() {
    let example = format!("{}/docs/examples/haproxy.cfg.j2", env!("CARGO_MANIFEST_DIR"));
    let world = World::new("");
    for (weights, expected) in
        [([900, 100], ["256", "28"]), ([200, 3], ["200", "3"]), ([65_535, 1], ["256", "1"])]
    {
        for (id, passing) in ["w0", "w1"].into_iter().zip(weights) {
            let mut record = service_record(id, "web", &[], 80);
            record.weights.passing = passing;
            world.agent.world().checked_service("n2", record, CheckStatus::Passing);
        }
        let (_, printed) = world.run(&[&example, "-", "--once"], mpsc::unbounded_channel().1).await;
        let written: Vec<_> =
            printed.lines().filter_map(|line| line.split_once(" check ")?.0.rsplit(' ').next()).collect();
        assert_eq!(written, expected, "{printed}");
    }
}

#[test]
fn parses_files_as_two_arguments_or_as_pairs() {
    let printed = |words: &[&str]| {
        let words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
        pairs(&words).ok().map(|pairs| {
            let text = |pair: TemplateFile| format!("{} to {}", pair.template.display(), pair.out.display());
            pairs.into_iter().map(text).collect::<Vec<_>>().join(", ")
        })
    };
    assert_eq!(printed(&["a", "b"]).as_deref(), Some("a to b"));
    assert_eq!(printed(&["a:b"]).as_deref(), Some("a to b"));
    assert_eq!(printed(&["a:b", "c:d"]).as_deref(), Some("a to b, c to d"));
    for wrong in [["a"].as_slice(), &["a", "b", "c"], &["a:b", "c:d", "e"], &["a:x", "b:x"], &[":a"]] {
        assert_eq!(printed(wrong), None, "{wrong:?}");
    }
}
