//! `shoal heartbeat NAME -- CMD` with real agents and terminals: signals and job control, and several
//! commands that keep the same service alive.

use crate::support::terminal::{Running, Terminal};
use crate::support::{self, Agent, Place, shoal};
use nix::sys::signal::Signal;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const SERVICES: &str = "/v1/agent/services";
const CHECKS: &str = "/v1/agent/checks";
const MAINTENANCE: &str = "_service_maintenance:web";

/// The command line that keeps `web` alive while `script` runs.
fn heartbeat(agent: &Agent, flags: &[&str], script: &str) -> Command {
    let mut command = shoal();
    command.args(["heartbeat", "web", "--socket"]).arg(agent.socket()).args(flags);
    command.args(["--", "sh", "-c", script]);
    command
}

/// The same command as the leader of a session that has the terminal, as a shell would be. Like a login, it ignores
/// no signal, even if the tests run as a script's background job.
fn in_session(command: &Command) -> Command {
    let mut session = Command::new("env");
    session.args(["--default-signal", "setsid", "--ctty", "--wait"]);
    session.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => session.env(name, value),
            None => session.env_remove(name),
        };
    }
    session
}

/// The same command as the main process of a systemd unit.
fn under_systemd(command: &Command) -> Command {
    let mut unit = Command::new("sh");
    unit.args(["-c", r#"SYSTEMD_EXEC_PID=$$ exec "$@""#, "sh"])
        .arg(command.get_program())
        .args(command.get_args());
    for (name, _) in shoal().get_envs() {
        unit.env_remove(name);
    }
    unit
}

/// A script that runs until the file exists.
fn until(path: &Path) -> String {
    format!("while ! test -e {}; do sleep 0.02; done", path.display())
}

#[test]
fn ctrl_c_drains_the_service_before_it_reaches_the_command() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let terminal = Terminal::open();
    let script = "trap 'echo told; exit 7' INT; echo ready; while :; do sleep 0.05; done";
    let mut running = terminal.run(&mut in_session(&heartbeat(&agent, &["--drain", "1s"], script)));
    terminal.shows("ready");
    terminal.types("\u{3}");
    agent.get_until(CHECKS, |checks| checks.get(MAINTENANCE).is_some());
    assert!(!terminal.screen().contains("told"), "{}", terminal.screen());
    terminal.shows("told");
    assert_eq!(running.code(), Some(7));
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn command_is_told_the_socket_unless_it_inherits_one_or_a_stranger_could_take_it() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let seen_by =
        |command: &mut Command| String::from_utf8(command.output().expect("runs").stdout).expect("is text");
    let script = "printf %s \"${SHOAL_SOCKET-unset}\"";
    let (socket, run) = (agent.socket(), ["run", "web", "--start-without-agent", "--socket"]);
    let (directory, name) = (socket.parent().expect("has one"), socket.file_name().expect("has one"));

    let relative =
        seen_by(shoal().current_dir(directory).args(run).arg(name).args(["--", "sh", "-c", script]));
    let inherited = seen_by(heartbeat(&agent, &[], script).env("SHOAL_SOCKET", "/other.sock"));

    assert_eq!(fs::canonicalize(&relative).ok(), fs::canonicalize(socket).ok());
    assert_eq!((Path::new(&relative).is_absolute(), &*inherited), (true, "/other.sock"));
    // Root's default is the machine's own agent.
    if !nix::unistd::geteuid().is_root() {
        let mut without_agent = shoal();
        without_agent
            .env("XDG_RUNTIME_DIR", place.path("empty"))
            .args(&run[..3])
            .args(["--", "sh", "-c", script]);
        assert_eq!(seen_by(&mut without_agent), "unset");
    }
}

#[test]
fn default_drain_lasts_only_while_another_instance_takes_the_traffic() {
    const DRAIN: Duration = Duration::from_secs(3);
    let stop = |more: &[&str], other: Option<&str>, signal: Signal, is_withdrawn: bool| {
        let place = Place::new();
        let agent = place.start("one", &["--enable-script-checks"]);
        let mut flags = vec!["--id=own", "--port=9", "--check-script=true", "--interval=1s"];
        flags.extend(more);
        let mut running = Running::start(&mut under_systemd(&heartbeat(&agent, &flags, "exec sleep 600")));
        agent.get_until("/v1/shoal/resolve/web", |found| found[0]["id"] == "own");
        if let Some(fields) = other {
            agent.put(
                "/v1/agent/service/register",
                &format!(r#"{{"Name": "web", "ID": "other", "Port": 10 {fields}}}"#),
            );
        }
        let began = std::time::Instant::now();
        running.signal(signal);
        if is_withdrawn {
            agent.get_until(CHECKS, |checks| checks.get("_service_maintenance:own").is_some());
            agent.put("/v1/agent/service/maintenance/other?enable=true", "");
        }
        running.code();
        began.elapsed() >= DRAIN
    };
    let (term, equal) = (Signal::SIGTERM, Some(""));
    for (flags, other, signal, is_withdrawn, drains) in [
        (&[][..], equal, term, false, true),
        (&["--drain=3s"], None, term, false, true),
        (&[], equal, term, true, false),
        (&[], None, term, false, false),
        (&[], Some(r#", "Priority": 1"#), term, false, false),
        (&["--single-writer"], equal, term, false, false),
        (&["--drain=0s"], equal, term, false, false),
        (&["--stop-signal=TERM"], equal, Signal::SIGINT, false, false),
    ] {
        assert_eq!(
            stop(flags, other, signal, is_withdrawn),
            drains,
            "{flags:?} {other:?} {signal} {is_withdrawn}"
        );
    }
}

#[test]
fn only_the_main_process_of_a_unit_drains_by_default() {
    let place = Place::new();
    let agent = place.start("one", &["--enable-script-checks"]);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "ID": "other", "Port": 10}"#);
    let mut command = heartbeat(&agent, &["--port=8", "--check-script=true"], "exec sleep 600");
    // A script or another supervisor inherits this variable from its own unit.
    let mut running = Running::start(command.env("SYSTEMD_EXEC_PID", std::process::id().to_string()));
    agent.get_until("/v1/shoal/resolve/web", |found| found[1].is_object());
    let began = std::time::Instant::now();

    running.signal(Signal::SIGTERM);

    assert_eq!(running.code(), Some(128 + 15));
    assert!(began.elapsed() < Duration::from_secs(3), "it has drained");
}

#[test]
fn nested_commands_drain_together_and_only_if_each_name_has_a_substitute() {
    for (priority, drains) in [(0, true), (1, false)] {
        let place = Place::new();
        let agent = place.start("one", &["--enable-script-checks"]);
        let mut command = Command::new("env");
        for (name, priority) in [("api", priority), ("ui", 0), ("web", 0)] {
            let other = serde_json::json!({"Name": name, "ID": format!("{name}-2"), "Port": 10, "Priority": priority});
            agent.put("/v1/agent/service/register", &other.to_string());
            command.arg(shoal().get_program()).args([
                "run",
                name,
                "--id",
                name,
                "--port=9",
                "--check-script=true",
            ]);
            command.arg("--socket").arg(agent.socket()).arg("--");
        }
        let mut running = Running::start(&mut under_systemd(command.args(["sleep", "600"])));
        agent.get_until("/v1/shoal/resolve/web", |found| found[1].is_object());
        let began = std::time::Instant::now();

        running.signal(Signal::SIGTERM);

        if drains {
            agent.get_until(CHECKS, |checks| {
                ["api", "ui", "web"]
                    .iter()
                    .all(|id| checks.get(format!("_service_maintenance:{id}")).is_some())
            });
        }
        assert_eq!(running.code(), Some(128 + 15));
        assert_eq!(began.elapsed() >= Duration::from_secs(3), drains);
    }
}

#[test]
fn command_can_read_from_the_terminal() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let terminal = Terminal::open();
    let script = "echo ready; read word; echo \"heard $word\"; exit 5";
    let mut running = terminal.run(&mut in_session(&heartbeat(&agent, &[], script)));
    terminal.shows("ready");
    terminal.types("tea\n");
    terminal.shows("heard tea");
    assert_eq!(running.code(), Some(5));
}

#[test]
fn ctrl_z_stops_and_fg_continues_the_command() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let terminal = Terminal::open();
    let mut shell = Command::new("bash");
    shell.args(["--norc", "-i"]).env("PS1", "> ").env("SHOAL_SOCKET", agent.socket());
    let mut running = terminal.run(&mut in_session(&shell));
    let program = env!("CARGO_BIN_EXE_shoal");
    terminal.types(&format!(
        "{program} heartbeat web -- sh -c 'echo rea''dy; read word; echo \"heard $word\"; exit 5'\n"
    ));
    terminal.shows("ready");
    terminal.types("\u{1a}");
    terminal.shows("Stopped");
    terminal.types("fg\n");
    terminal.types("tea\n");
    terminal.shows("heard tea");
    terminal.types("exit $?\n");
    assert_eq!(running.code(), Some(5));
}

#[test]
fn service_stays_until_its_last_command_ends() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let (old_ends, new_ends) = (place.path("old"), place.path("new"));
    let is_held = |checks: &serde_json::Value| checks["service:web"]["Status"] == "passing";
    let mut old = Running::start(&mut heartbeat(&agent, &["--port", "1"], &until(&old_ends)));
    agent.get_until(CHECKS, is_held);
    let mut new = Running::start(&mut heartbeat(&agent, &["--port", "2"], &until(&new_ends)));
    agent.get_until(SERVICES, |services| services["web"]["Port"] == 2);
    fs::write(&old_ends, "").expect("is written");
    assert_eq!(old.code(), Some(0));
    assert_eq!(agent.get(SERVICES).json()["web"]["Port"], 2);
    fs::write(&new_ends, "").expect("is written");
    assert_eq!(new.code(), Some(0));
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn successor_of_a_draining_command_is_in_service() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let new_ends = place.path("new");
    let mut old = Running::start(&mut heartbeat(&agent, &["--drain", "2s"], "sleep 60"));
    agent.get_until(SERVICES, |services| services.get("web").is_some());
    old.signal(Signal::SIGTERM);
    agent.get_until(CHECKS, |checks| checks.get(MAINTENANCE).is_some());
    let mut new = Running::start(&mut heartbeat(&agent, &[], &until(&new_ends)));
    agent.get_until(CHECKS, |checks| checks.get(MAINTENANCE).is_none());
    assert_eq!(old.code(), Some(128 + 15));
    let checks = agent.get(CHECKS).json();
    assert!(checks.get(MAINTENANCE).is_none() && checks["service:web"]["Status"] == "passing", "{checks}");
    fs::write(&new_ends, "").expect("is written");
    assert_eq!(new.code(), Some(0));
}

#[test]
fn sigterm_reaches_the_command_but_not_its_children() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let output = place.path("output");
    let append = |word: &str| format!("echo {word} >> {}", output.display());
    let script = format!(
        "trap '{}; kill $!; wait; exit 3' TERM; \
         sh -c 'trap \"{}; exit\" TERM; {}; while :; do sleep 0.05; done' & wait",
        append("command"),
        append("child"),
        append("ready"),
    );
    let mut running = Running::start(&mut heartbeat(&agent, &[], &script));
    let lines = || fs::read_to_string(&output).unwrap_or_default();
    support::poll(support::PATIENCE, || lines().contains("ready").then_some(())).expect("it runs");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.code(), Some(3));
    assert_eq!(lines(), "ready\ncommand\nchild\n");
}

/// The ids and ports of the instances of `web` that callers get.
fn given_out(agent: &Agent) -> Vec<(String, u64)> {
    let found = agent.get("/v1/health/service/web?passing").json();
    let place = |instance: &serde_json::Value| {
        let service = &instance["Service"];
        (service["ID"].as_str().expect("an id").to_owned(), service["Port"].as_u64().expect("a port"))
    };
    let mut places: Vec<_> = found.as_array().expect("a list").iter().map(place).collect();
    places.sort();
    places
}

fn poll_given_out(agent: &Agent, wanted: &[(&str, u16)]) {
    let wanted: Vec<_> = wanted.iter().map(|(id, port)| ((*id).to_owned(), u64::from(*port))).collect();
    let found = support::poll(support::PATIENCE, || (given_out(agent) == wanted).then_some(()));
    found
        .unwrap_or_else(|| panic!("expected {wanted:?}: {:?}\n{}", given_out(agent), agent.get(CHECKS).body));
}

/// Ports that refuse connections until [`listen`]. They stay bound, so no other test gets them.
///
/// They lie below the range from which the kernel assigns ports. Otherwise another test's UDP socket could get the same
/// number, and Shoal would mistake it for a server that uses UDP.
pub(super) fn free_ports<const N: usize>() -> [u16; N] {
    [(); N].map(|()| {
        let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().expect("a socket")));
        let mut candidates = (0..1_000).map(|_| rand::random_range(20_000..32_768));
        let port = candidates.find(|port| socket.bind((Ipv4Addr::LOCALHOST, *port).into()).is_ok());
        // Setting this before the bind would let two tests reserve the same port.
        socket.set_reuseaddr(true).expect("is set");
        port.expect("a free port")
    })
}

/// Stands for the server that a command starts.
fn listen(port: u16) -> TcpListener {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free")
}

/// The registration of `web` with its start check, which is critical.
fn is_starting(checks: &serde_json::Value, id: &str, port: u16) -> bool {
    checks[format!("_start:{id}:{port}")]["Status"] == "critical"
}

#[test]
fn commands_with_other_ports_get_their_own_instances_when_their_ports_answer() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [blue, green] = free_ports();
    let start =
        |port: u16| Running::start(&mut heartbeat(&agent, &["--port", &port.to_string()], "exec sleep 60"));
    let mut old = start(blue);
    agent.get_until(CHECKS, |checks| is_starting(checks, "web", blue));
    assert_eq!(given_out(&agent), []);
    let _blue = listen(blue);
    poll_given_out(&agent, &[("web", blue)]);
    let id = format!("web-{green}");
    let mut new = start(green);
    agent.get_until(CHECKS, |checks| is_starting(checks, &id, green));
    poll_given_out(&agent, &[("web", blue)]);
    let _green = listen(green);
    poll_given_out(&agent, &[("web", blue), (&id, green)]);
    old.signal(Signal::SIGTERM);
    assert_eq!(old.code(), Some(128 + 15));
    assert_eq!(given_out(&agent), [(id, u64::from(green))]);
    new.signal(Signal::SIGTERM);
    assert_eq!(new.code(), Some(128 + 15));
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn commands_that_start_together_all_get_an_instance() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let ports: [u16; 4] = free_ports();
    let start =
        |port: &u16| Running::start(&mut heartbeat(&agent, &["--port", &port.to_string()], "exec sleep 60"));
    let mut commands: Vec<Running> = ports.iter().map(start).collect();
    agent.get_until("/v1/shoal/holders", |all| all.as_array().is_some_and(|all| all.len() == ports.len()));
    let _servers = ports.map(listen);
    let all = support::poll(support::PATIENCE, || {
        let mut found: Vec<u64> = given_out(&agent).into_iter().map(|(_, port)| port).collect();
        found.sort_unstable();
        let mut wanted = ports.map(u64::from);
        wanted.sort_unstable();
        (found == wanted).then_some(())
    });
    all.unwrap_or_else(|| panic!("{:?}", given_out(&agent)));
    for command in &mut commands {
        command.signal(Signal::SIGTERM);
        assert_eq!(command.code(), Some(128 + 15));
    }
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn instance_of_a_killed_command_waits_for_its_successor() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [port] = free_ports();
    let mut command = heartbeat(&agent, &["--port", &port.to_string()], "exec sleep 60");
    let mut killed = Running::start(&mut command);
    agent.get_until(CHECKS, |checks| is_starting(checks, "web", port));
    let server = listen(port);
    poll_given_out(&agent, &[("web", port)]);
    killed.signal(Signal::SIGKILL);
    assert_eq!(killed.code(), None);
    drop(server);
    let mut successor = Running::start(&mut command);
    agent.get_until(CHECKS, |checks| is_starting(checks, "web", port));
    assert_eq!(given_out(&agent), []);
    let _server = listen(port);
    poll_given_out(&agent, &[("web", port)]);
    successor.signal(Signal::SIGTERM);
    assert_eq!(successor.code(), Some(128 + 15));
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn command_replaces_no_instance_of_others() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [theirs, port] = free_ports();
    let body =
        format!(r#"{{"Name": "web", "Port": {theirs}, "Check": {{"TTL": "1h", "Status": "passing"}}}}"#);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
    let mut command = Running::start(&mut heartbeat(&agent, &["--port", &port.to_string()], "exec sleep 60"));
    agent.get_until(CHECKS, |checks| is_starting(checks, &format!("web-{port}"), port));
    let _server = listen(port);
    poll_given_out(&agent, &[("web", theirs), (&format!("web-{port}"), port)]);
    command.signal(Signal::SIGTERM);
    assert_eq!(command.code(), Some(128 + 15));
    assert_eq!(given_out(&agent), [("web".to_owned(), u64::from(theirs))]);
}

#[test]
fn named_check_decides_when_callers_get_the_instance() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [port, health] = free_ports();
    let (port_flag, address) = (port.to_string(), format!("127.0.0.1:{health}"));
    let flags = ["--port", &port_flag, "--check-tcp", &address];
    let _server = listen(port);
    let _command = Running::start(&mut heartbeat(&agent, &flags, "exec sleep 60"));
    agent.get_until(CHECKS, |checks| {
        checks.as_object().is_some_and(|all| {
            all.values()
                .any(|check| check["Output"].as_str().is_some_and(|output| output.contains("refused")))
        })
    });
    assert_eq!(given_out(&agent), []);
    let _health = listen(health);
    poll_given_out(&agent, &[("web", port)]);
}

#[test]
fn command_runs_although_the_agent_cannot_save() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    // This device behaves like a full disk.
    let full = ["data/journal.new", "data/state.new"].map(|name| place.path(name));
    for path in &full {
        std::os::unix::fs::symlink("/dev/full", path).expect("links");
    }
    let runs = place.path("runs");
    let notes = place.path("notes");
    let mut command = heartbeat(&agent, &[], &format!("touch {}; exec sleep 60", runs.display()));
    command.stderr(fs::File::create(&notes).expect("a file"));
    let mut running = Running::start(&mut command);
    support::poll(support::PATIENCE, || runs.exists().then_some(())).expect("the command runs");
    assert_eq!(agent.get(SERVICES).body, "{}");
    let text = fs::read_to_string(&notes).expect("is there");
    assert!(text.contains("web is not registered yet") && text.contains("No space left"), "{text}");
    for path in &full {
        fs::remove_file(path).expect("removes");
    }
    agent.get_until(CHECKS, |checks| checks["service:web"]["Status"] == "passing");
    running.signal(Signal::SIGTERM);
    assert_eq!(running.code(), Some(128 + 15));
    assert_eq!(agent.get(SERVICES).body, "{}");
}

#[test]
fn command_starts_without_an_agent_only_on_request_and_is_registered_later() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let (started, ends) = (place.path("started"), place.path("ends"));
    let script = format!("touch {}; {}", started.display(), until(&ends));
    let (mut refusing, mut patient) =
        (heartbeat(&agent, &[], &script), heartbeat(&agent, &["--start-without-agent"], &script));
    agent.kill();

    assert_eq!(Running::start(&mut refusing).code(), Some(3));
    assert!(!started.exists());
    let mut running = Running::start(&mut patient);
    support::poll(support::PATIENCE, || started.exists().then_some(())).expect("the command starts");

    let agent = place.start("one", &[]);
    agent.get_until("/v1/health/service/web?passing", |instances| instances[0].is_object());
    fs::write(&ends, "").expect("is written");
    assert_eq!(running.code(), Some(0));
    assert_eq!(agent.get(SERVICES).body, "{}");
}
