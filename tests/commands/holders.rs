//! Holders as real processes: random days with each of the three clients, and what only real sockets and signals show.
//!
//! `src/node/persist/tests/holders.rs` draws many more days in virtual time, where it can also judge deadlines.

use super::heartbeat::free_ports;
use crate::support::terminal::Running;
use crate::support::{self, Agent, PATIENCE, Place, shoal};
use nix::sys::signal::Signal;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const PASSING: &str = "/v1/health/service/web?passing";
const HOLDERS: &str = "/v1/shoal/holders";

/// Does the same as [`server_process`].
const PYTHON_SERVER: &str = r#"
import os, pathlib, shoal, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
control = pathlib.Path(os.environ["SERVER_CONTROL"])
while control.read_text() != "go":
    time.sleep(0.01)
with shoal.register("web", port=int(os.environ["SERVER_PORT"]), ttl=3):
    while control.exists():
        time.sleep(0.01)
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientKind {
    Command,
    Rust,
    Python,
}

/// Listens at a port once its control file says "go", and exits when that file is gone.
fn server_process(control: &Path) {
    let port: u16 = std::env::var("SERVER_PORT").expect("is set").parse().expect("a port");
    let until = async |holds: &dyn Fn(Option<String>) -> bool| {
        while !holds(fs::read_to_string(control).ok()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(async {
        until(&|text| text.is_none_or(|text| text == "go")).await;
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free");
        if std::env::var_os("SERVER_HOLDS").is_none() {
            return until(&|text| text.is_none()).await;
        }
        let mut terminate =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).expect("listens");
        let client = shoal::Client::connect_default().expect("a path");
        let held =
            client.keep_alive(shoal::Service::new("web").port(port).ttl("3s")).await.expect("registers");
        tokio::select! {
            _ = terminate.recv() => held.close().await.expect("closes"),
            () = until(&|text| text.is_none()) => {}
        }
    });
}

/// A server with its holder.
struct HeldServer {
    process: Running,
    control: PathBuf,
    port: u16,
    is_ready: bool,
}

impl HeldServer {
    /// `flags` are those of `shoal heartbeat`.
    fn start(kind: ClientKind, place: &Place, port: u16, flags: &[&str]) -> Self {
        let control = place.path(&format!("control-{}", rand::random::<u64>()));
        fs::write(&control, "").expect("is written");
        let program = std::env::current_exe().expect("the test program has a path");
        let arguments = ["--exact", "holders::random_days_of_the_rust_client"];
        let mut command = match kind {
            ClientKind::Command => shoal(),
            ClientKind::Rust => Command::new(&program),
            ClientKind::Python => Command::new("python3"),
        };
        match kind {
            ClientKind::Command => {
                command.args(["heartbeat", "web"]).args(flags).arg("--").arg(program).args(arguments)
            }
            ClientKind::Rust => command.args(arguments).env("SERVER_HOLDS", "1"),
            ClientKind::Python => command
                .args(["-B", "-c", PYTHON_SERVER])
                .env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/clients/python/src")),
        };
        command.env("SHOAL_SOCKET", place.path("agent.sock")).stdout(Stdio::null());
        command.env("SERVER_CONTROL", &control).env("SERVER_PORT", port.to_string());
        Self { process: Running::start(&mut command), control, port, is_ready: false }
    }

    fn open_port(&mut self) {
        fs::write(&self.control, "go").expect("is written");
        self.is_ready = true;
    }

    fn stop(mut self) {
        self.process.signal(Signal::SIGTERM);
        self.process.code();
    }
}

impl Drop for HeldServer {
    /// Also ends a server that its killed command has left behind.
    fn drop(&mut self) {
        fs::remove_file(&self.control).ok();
    }
}

fn run(place: &Place, args: &[&str]) -> support::Finished {
    let socket = ["--socket".to_owned(), place.path("agent.sock").display().to_string()];
    support::finish(&args.iter().map(|arg| (*arg).to_owned()).chain(socket).collect::<Vec<_>>())
}

/// Starts an agent whose file defines `web` as a standby with this port and tag.
fn start_defined(place: &Place, port: u16, tag: &str) -> Agent {
    define(place, port, tag);
    place.start("one", &["--config", &place.path("web.toml").display().to_string()])
}

fn define(place: &Place, port: u16, tag: &str) {
    let text = format!("[[service]]\nname = \"web\"\nport = {port}\ntags = [{tag:?}]\npriority = 1\n");
    fs::write(place.path("web.toml"), text + "[[service.checks]]\nttl = \"3s\"\n").expect("is written");
}

#[test]
fn command_that_stops_during_a_restart_of_its_agent_is_deregistered() {
    let place = Place::new();
    let mut agent = place.start("one", &[]);
    let mut server = HeldServer::start(ClientKind::Command, &place, 0, &["--ttl=1h"]);
    agent.get_until(PASSING, |found| found[0].is_object());
    agent.signal(Signal::SIGUSR2);
    agent.exit_code(PATIENCE);
    // The announcement of the restart expires after 2 s, and a busy machine can take longer.
    let lock = fs::File::open(place.path("agent.sock.lock")).expect("exists");
    let renew = || lock.set_modified(std::time::SystemTime::now()).expect("is set");
    renew();

    server.process.signal(Signal::SIGTERM);
    let agent = std::thread::scope(|scope| {
        let starting = scope.spawn(|| place.start("one", &[]));
        support::poll(PATIENCE, || {
            renew();
            starting.is_finished().then_some(())
        });
        starting.join().expect("the agent starts")
    });

    server.process.code();
    assert_eq!(agent.get(HOLDERS).body, "[]");
}

#[test]
fn registration_warns_if_a_holder_overrides_its_weight() {
    for (flags, is_overridden) in [(&["--tag=v2"][..], false), (&["--weight=19"], true)] {
        let place = Place::new();
        let agent = place.start("one", &[]);
        let _server = HeldServer::start(ClientKind::Command, &place, 0, flags);
        agent.get_until(HOLDERS, |held| held[0].is_object());

        let done = run(&place, &["register", "web", "--weight=3"]);

        assert_eq!(done.err.contains("web keeps the weight 19"), is_overridden, "{}", done.err);
    }
}

fn holders_of(agent: &Agent) -> Vec<Value> {
    agent.get(HOLDERS).json()[0]["Holders"].as_array().cloned().unwrap_or_default()
}

fn wait_for_holder(agent: &Agent, port: u16, phase: &str) {
    let is_there =
        || holders_of(agent).iter().any(|it| it["Port"] == port && it["Phase"] == phase).then_some(());
    support::poll(PATIENCE, is_there)
        .unwrap_or_else(|| panic!("{port} is not {phase}: {:?}", holders_of(agent)));
}

fn ports(agent: &Agent) -> Vec<Value> {
    let found = agent.get(PASSING).json();
    found.as_array().expect("a list").iter().map(|it| it["Service"]["Port"].clone()).collect()
}

fn random_day(kind: ClientKind, seed: u64) {
    let (mut rng, place) = (SmallRng::seed_from_u64(seed), Place::new());
    let mut unused: Vec<u16> = free_ports::<20>().to_vec();
    let (mut tag, mut is_in_maintenance, defined_port) = ("v1", false, 1);
    let mut agent = start_defined(&place, defined_port, tag);
    // The oldest holder first.
    let mut servers: Vec<HeldServer> = Vec::new();
    let (mut log, mut killed) = (Vec::new(), Vec::<u16>::new());
    for _ in 0..unused.len() {
        let (step, chosen) = (rng.random_range(0..11), rng.random_range(0..servers.len().max(1)));
        // A server that is being stopped or was killed is among these.
        let mut possible: Vec<u16> = servers.iter().filter(|it| it.is_ready).map(|it| it.port).collect();
        log.push((step, chosen));
        match step {
            0..4 => {
                let port = unused.pop().expect("each step has one");
                let flags = ["--id", "web", "--port", &port.to_string(), "--ttl", "3s", "--drain", "200ms"];
                let mut server = HeldServer::start(kind, &place, port, &flags);
                // A program with a library becomes a holder only when it is ready.
                if kind == ClientKind::Command && step == 0 {
                    wait_for_holder(&agent, port, "starting");
                } else {
                    server.open_port();
                    wait_for_holder(&agent, port, "ready");
                }
                servers.push(server);
            }
            4 if !servers.is_empty() => {
                servers[chosen].open_port();
                wait_for_holder(&agent, servers[chosen].port, "ready");
            }
            5 if !servers.is_empty() => servers.remove(chosen).stop(),
            6 => servers.pop().into_iter().for_each(HeldServer::stop),
            7 => killed.extend(servers.pop().filter(|it| it.is_ready).map(|it| it.port)),
            8 => {
                tag = if tag == "v1" { "v2" } else { "v1" };
                define(&place, defined_port, tag);
                assert_eq!(run(&place, &["reload"]).code, Some(0));
            }
            9 => {
                is_in_maintenance = !is_in_maintenance;
                let switch = if is_in_maintenance { "on" } else { "off" };
                assert_eq!(run(&place, &["maintenance", switch, "--service", "web"]).code, Some(0));
            }
            _ => {
                agent.kill();
                agent = start_defined(&place, defined_port, tag);
                // The agent may have been killed before it saved that their TTL was over, and gives them another one.
                possible.extend(&killed);
            }
        }
        let ready = servers.iter().filter(|it| it.is_ready).map(|it| it.port);
        possible.extend(ready.clone());
        let expected = ready.clone().next_back().filter(|_| !is_in_maintenance);
        agent.get_until(PASSING, |found| {
            let service = &found[0]["Service"];
            let port = service["Port"].as_u64().map(|port| u16::try_from(port).expect("a port"));
            let is_defined = service["Tags"] == json!([tag]) && service["Meta"]["shoal-priority"] == "1";
            let is_possible = |port| possible.contains(&port) && is_defined && !is_in_maintenance;
            assert!(port.is_none_or(is_possible), "{kind:?}, seed {seed}, steps {log:?}: {found}");
            port == expected
        });
        // A killed holder must also expire while maintenance or a newer holder hides it from lookups.
        agent.get_until(HOLDERS, |all| {
            let mut holders = all[0]["Holders"].as_array().into_iter().flatten();
            !holders.any(|it| it["Live"] == true && killed.iter().any(|port| it["Port"] == *port))
        });
    }
}

#[test]
fn random_days_of_the_command() {
    shoal_testkit::seeds(0..3).for_each(|seed| random_day(ClientKind::Command, seed));
}

/// [`HeldServer`] runs this test again in a process of its own, where it acts as the server.
#[test]
fn random_days_of_the_rust_client() {
    if let Some(control) = std::env::var_os("SERVER_CONTROL") {
        return server_process(Path::new(&control));
    }
    shoal_testkit::seeds(3..6).for_each(|seed| random_day(ClientKind::Rust, seed));
}

#[test]
#[ignore = "needs python3; the step python-holders of .ci/run runs it"]
fn random_days_of_the_python_client() {
    shoal_testkit::seeds(6..9).for_each(|seed| random_day(ClientKind::Python, seed));
}

#[test]
fn successor_on_the_same_port_is_not_ready_because_of_the_draining_server() {
    let (place, [port]) = (Place::new(), free_ports());
    let agent = place.start("one", &[]);
    let flags = ["--port", &port.to_string(), "--drain", "1h"];
    let mut old = HeldServer::start(ClientKind::Command, &place, port, &flags);
    old.open_port();
    wait_for_holder(&agent, port, "ready");
    old.process.signal(Signal::SIGTERM);
    wait_for_holder(&agent, port, "draining");
    let mut new = HeldServer::start(ClientKind::Command, &place, port, &flags);
    wait_for_holder(&agent, port, "starting");
    let waited = run(&place, &["wait", "web", "--timeout", "1s"]);
    assert!(waited.code == Some(1) && waited.err.contains("does not answer yet"), "{}", waited.err);
    old.stop();
    assert_eq!(ports(&agent), [0; 0]);
    new.open_port();
    assert_eq!(run(&place, &["wait", "web"]).out, format!("127.0.0.1:{port}\n"));
}

/// The check passes while a file exists, and runs too seldom to notice by itself that the server has changed.
#[test]
fn deployment_on_one_port_is_ready_only_because_of_the_new_server() {
    for (has_own_check, has_defined_check) in [(false, false), (true, false), (false, true), (true, true)] {
        let (place, [port]) = (Place::new(), free_ports());
        let (healthy, file) = (place.path("healthy"), place.path("web.toml"));
        let script = format!("test -e {} || exit 2", healthy.display());
        let check = format!("[[service.checks]]\nargs = ['sh', '-c', '{script}']\ninterval = '8760h'\n");
        let definition = format!("[[service]]\nname = 'web'\nport = {port}\n{check}");
        fs::write(&file, if has_defined_check { &definition } else { "" }).expect("is written");
        fs::write(&healthy, "").expect("is written");
        let agent = place.start("one", &["--enable-script-checks", "--config", &file.display().to_string()]);
        let port_text = port.to_string();
        let mut flags = vec!["--id", "web", "--port", &port_text];
        if has_own_check {
            flags.extend(["--check-script", &script, "--interval", "8760h"]);
        }
        let mut old = HeldServer::start(ClientKind::Command, &place, port, &flags);
        old.open_port();
        let owner = old.process.id().to_string();
        assert_eq!(run(&place, &["wait", "web", "--pid", &owner]).code, Some(0));
        // The old holder reports its listener a moment after it appears.
        let claim = format!(r#"{{"Service": {{"Name": "web", "Port": {port}}}, "Phase": "starting"}}"#);
        let is_taken =
            || (agent.put(&format!("{HOLDERS}/7"), &claim).json()["PortTaken"] == true).then_some(());
        support::poll(PATIENCE, is_taken).expect("the old holder reports its listener");
        support::Answer::read(agent.send("DELETE", &format!("{HOLDERS}/7"), ""));

        let mut new = HeldServer::start(ClientKind::Command, &place, port, &flags);
        wait_for_holder(&agent, port, "starting");
        let owner = new.process.id().to_string();
        let wait = |timeout| run(&place, &["wait", "web", "--pid", &owner, "--timeout", timeout]).code;
        assert_eq!(wait("500ms"), Some(1), "{flags:?}");
        fs::remove_file(&healthy).expect("is there");
        old.stop();
        assert_eq!(ports(&agent), [0; 0], "{flags:?}");
        new.open_port();

        if has_own_check || has_defined_check {
            wait_for_holder(&agent, port, "ready");
            assert_eq!(wait("500ms"), Some(1), "{flags:?}: the new server fails the check");
            fs::write(&healthy, "").expect("is written");
        }
        assert_eq!(wait("15s"), Some(0), "{flags:?}");
    }
}

#[test]
fn explicit_weight_overrides_the_definition_even_after_a_restart() {
    for (flags, expected) in [(&["--weight", "1"][..], 1), (&["--weight", "2"], 2), (&["--tag", "a"], 10)] {
        let place = Place::new();
        let file = place.path("web.toml").display().to_string();
        fs::write(&file, "[[service]]\nname = 'web'\nweights = { passing = 10, warning = 1 }")
            .expect("is written");
        let agent = place.start("one", &["--config", &file]);
        let _server = HeldServer::start(ClientKind::Command, &place, 0, &[&["--id", "web"], flags].concat());
        wait_for_holder(&agent, 0, "ready");
        let weight = |agent: &Agent| agent.get("/v1/agent/service/web").json()["Weights"]["Passing"].clone();
        assert_eq!(weight(&agent), expected);

        agent.kill();

        assert_eq!(weight(&place.start("one", &["--config", &file])), expected);
    }
}

#[test]
fn default_weight_of_a_released_client_overrides_nothing() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Weights": {"Passing": 10, "Warning": 1}}"#);

    agent.put(
        &format!("{HOLDERS}/7"),
        r#"{"Service": {"Name": "web", "Weights": {"Passing": 1, "Warning": 1}}}"#,
    );

    assert_eq!(holders_of(&agent).len(), 1);
    assert_eq!(agent.get("/v1/agent/service/web").json()["Weights"]["Passing"], 10);
}

#[test]
fn command_warns_if_no_check_covers_its_port() {
    let (place, [blue, green]) = (Place::new(), free_ports());
    let agent = place.start("one", &[]);
    let own_check = format!("--check-tcp 127.0.0.1:{green}");
    for (defined_port, port, more, warns) in [
        (blue, blue, "", false),
        (blue, green, "", false),
        (green, blue, "", true),
        (blue, green, own_check.as_str(), false),
        (0, blue, "", false),
        (0, green, "", true),
    ] {
        let check = format!(r#"{{"HTTP": "http://127.0.0.1:{blue}/", "Interval": "1h"}}"#);
        agent.put(
            "/v1/agent/service/register",
            &format!(r#"{{"Name": "web", "Port": {defined_port}, "Check": {check}}}"#),
        );
        let line =
            format!("run web --socket {} --id web --port {port} {more} -- true", agent.socket().display());

        let said = support::finish(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()).err;

        assert_eq!(said.contains(&format!("does not cover port {port}")), warns, "{line}: {said}");
    }
}

#[test]
fn heartbeat_that_names_an_instance_is_told_its_check() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    agent.put("/v1/agent/service/register", r#"{"Name": "cart", "Check": {"TTL": "1h"}}"#);

    let [known, unknown] = ["cart", "shop"].map(|id| agent.put(&format!("/v1/agent/check/pass/{id}"), ""));

    assert!(known.status == 404 && known.body.ends_with(r#"Did you mean "service:cart"?"#), "{known:?}");
    assert!(unknown.status == 404 && !unknown.body.contains("mean"), "{unknown:?}");
}

#[test]
fn definition_waits_for_the_port_of_its_command_and_outlives_it() {
    let (place, [port]) = (Place::new(), free_ports());
    let agent = start_defined(&place, port, "v1");
    let defined = agent.get("/v1/agent/services").body;
    for _ in 0..2 {
        let mut server = HeldServer::start(ClientKind::Command, &place, port, &[]);
        wait_for_holder(&agent, port, "starting");
        assert_eq!(ports(&agent), [0; 0]);
        server.open_port();
        agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == port);
        server.stop();
        assert_eq!((ports(&agent), agent.get("/v1/agent/services").body), (Vec::new(), defined.clone()));
    }
}

/// A multicast address stands for one that only callers can reach: a connection to it fails without a packet.
#[test]
fn command_behind_nat_is_ready_once_it_listens_on_this_host() {
    let [port, translated] = free_ports();
    for advertised in [port, translated] {
        let place = Place::new();
        let agent = place.start("one", &[]);
        let definition =
            json!({"Name": "web", "Address": "224.0.0.1", "Port": advertised, "Check": {"TTL": "60s"}});
        assert_eq!(agent.put("/v1/agent/service/register", &definition.to_string()).status, 200);
        let mut server = HeldServer::start(ClientKind::Command, &place, port, &[]);
        wait_for_holder(&agent, advertised, "starting");
        assert_eq!(ports(&agent), [0; 0]);
        server.open_port();
        agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == advertised);
        server.stop();
    }
}

#[test]
fn maintenance_without_an_instance_is_listed_survives_a_crash_and_can_be_ended() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    assert_eq!(agent.put("/v1/shoal/holders/1", r#"{"Service": {"Name": "web"}}"#).status, 200);
    assert_eq!(run(&place, &["maintenance", "on", "--service", "web", "--reason", "bad data"]).code, Some(0));
    assert_eq!(support::Answer::read(agent.send("DELETE", "/v1/shoal/holders/1", "")).status, 200);
    agent.kill();
    let agent = place.start("one", &[]);
    assert_eq!(agent.get("/v1/agent/services").body, "{}");
    assert!(run(&place, &["maintenance"]).out.contains("bad data"));
    assert_eq!(run(&place, &["maintenance", "off", "--service", "web"]).code, Some(0));
    assert_eq!(agent.get(HOLDERS).body, "[]");
}

#[test]
fn maintenance_by_name_covers_generated_ids_and_outlasts_their_holders() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let start = |port: u16| {
        let mut server = HeldServer::start(ClientKind::Command, &place, port, &["--port", &port.to_string()]);
        server.open_port();
        support::poll(PATIENCE, || ports(&agent).contains(&json!(port)).then_some(())).expect("is returned");
        server
    };
    let maintenance = |flags: &[&str]| {
        let ended = run(&place, &[&["maintenance", "--service", "web"], flags].concat());
        assert_eq!(ended.code, Some(0), "{flags:?}");
        ended.out
    };
    let [blue_port, green_port] = free_ports();
    let (blue, green) = (start(blue_port), start(green_port));
    maintenance(&["on"]);
    assert_eq!(ports(&agent), [green_port], "the first instance has the ID web");
    maintenance(&["on", "--all-instances"]);
    assert_eq!(ports(&agent), [0; 0]);

    green.stop();
    assert!(maintenance(&["--all-instances"]).contains(&format!("web-{green_port}")));
    maintenance(&["off", "--all-instances"]);
    assert_eq!(run(&place, &["maintenance"]).out, "");

    let green = start(green_port);
    blue.stop();
    assert_eq!(maintenance(&["on", "--all-instances"]), format!("web-{green_port} is in maintenance\n"));
    assert_eq!(ports(&agent), [0; 0]);
    green.stop();
}

#[test]
fn invalid_claims_are_refused_with_a_reason_and_never_with_404() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "db", "ID": "main"}"#).status, 200);
    for (holder, body, status, reason) in [
        ("0", r#"{"Service": {"Name": "web"}}"#, 400, "expected a whole number above 0"),
        ("1", "{}", 400, "missing field `Service`"),
        ("1", r#"{"Service": {}}"#, 400, "Missing service name"),
        (
            "1",
            r#"{"Service": {"Name": "web"}, "Status": "ok"}"#,
            400,
            "expected passing, warning or critical",
        ),
        ("1", r#"{"Service": {"Name": "web"}, "Phase": "up"}"#, 400, "expected one of `starting`"),
        ("1", r#"{"Service": {"Name": "web", "ID": "main"}}"#, 409, "main is an instance of db, not of web"),
        ("1", r#"{"Service": {"Name": "db"}, "Attach": true, "ChooseID": true}"#, 409, "without a TTL check"),
    ] {
        let answer = agent.put(&format!("{HOLDERS}/{holder}"), body);
        assert!(answer.status == status && answer.body.contains(reason), "{body}: {answer:?}");
    }
}

#[test]
fn wait_does_not_credit_a_process_with_the_health_of_another() {
    let (place, [blue_port, open_port, closed_port]) = (Place::new(), free_ports());
    let agent = place.start("one", &[]);
    let start =
        |port: u16| HeldServer::start(ClientKind::Command, &place, port, &["--port", &port.to_string()]);
    let wait = |server: &HeldServer, timeout: &str| {
        let (port, pid) = (server.port.to_string(), server.process.id().to_string());
        run(&place, &["wait", "web", "--port", &port, "--pid", &pid, "--timeout", timeout])
    };
    let mut blue = start(blue_port);
    blue.open_port();
    assert_eq!(wait(&blue, "1m").code, Some(0));
    let _stranger = TcpListener::bind((Ipv4Addr::LOCALHOST, open_port)).expect("the port is free");
    let check = format!("127.0.0.1:{open_port}");
    for (port, phase) in [(blue_port, "starting"), (open_port, "ready")] {
        let own_check = ["--check-tcp", &check];
        let port_text = port.to_string();
        let flags = [&["--port", &port_text][..], if port == open_port { &own_check } else { &[] }];
        let green = HeldServer::start(ClientKind::Command, &place, port, &flags.concat());
        agent.get_until(HOLDERS, |all| {
            let holders =
                all.as_array().into_iter().flatten().flat_map(|it| it["Holders"].as_array()).flatten();
            holders.into_iter().any(|it| it["PID"] == green.process.id() && it["Phase"] == phase)
        });
        let waited = wait(&green, "2s");
        assert!(waited.code == Some(1) && waited.err.contains("not because of process"), "{}", waited.err);
    }
    let flags = ["--port", &closed_port.to_string(), "--check-tcp", &format!("127.0.0.1:{blue_port}")];
    let green = HeldServer::start(ClientKind::Command, &place, closed_port, &flags);
    agent.get_until(PASSING, |_| ports(&agent).contains(&closed_port.into()));
    assert!(wait(&green, "2s").err.contains("is healthy, but nothing listens at"));
}

#[test]
fn wait_refuses_a_server_that_listens_only_at_the_address_of_its_check() {
    let (place, [port]) = (Place::new(), free_ports());
    let agent = place.start("one", &[]);
    let (text, check) = (port.to_string(), format!("127.0.0.1:{port}"));
    let flags = ["--port", &text, "--address", "127.0.0.2", "--check-tcp", &check, "--interval", "1s"];
    let mut server = HeldServer::start(ClientKind::Command, &place, port, &flags);
    server.open_port();
    agent.get_until(PASSING, |_| ports(&agent).contains(&port.into()));
    let waited = run(&place, &["wait", "web", "--pid", &server.process.id().to_string(), "--timeout", "2s"]);
    assert!(waited.err.contains(&format!("nothing listens at 127.0.0.2:{port}")), "{}", waited.err);
}

#[test]
fn wait_ignores_other_hosts_accepts_a_standby_and_fails_with_its_process() {
    let (here, there) = (Place::new(), Place::new());
    let other = there.start("two", &[]);
    let agent = here.start("one", &["--join", &other.gossip()]);
    assert_eq!(run(&there, &["register", "web", "8081"]).code, Some(0));
    agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == 8081);
    let waited = run(&here, &["wait", "web", "--port", "8081", "--timeout", "1s"]);
    assert!(
        waited.code == Some(1) && waited.err.contains("this host has no such instance"),
        "{}",
        waited.err
    );
    // Nobody reaps it while the command waits.
    let mut green = Command::new("true").spawn().expect("starts");
    let waited = run(&here, &["wait", "web", "--timeout", "1h", "--pid", &green.id().to_string()]);
    assert!(waited.code == Some(1) && waited.err.contains("exited before web was healthy"), "{}", waited.err);
    green.wait().expect("has exited");
    assert_eq!(run(&here, &["register", "web", "8081", "--priority", "1"]).code, Some(0));
    assert_eq!(run(&here, &["wait", "web", "--port", "8081"]).out, "127.0.0.1:8081\n");
}
