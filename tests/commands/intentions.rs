//! Registrations that mean what their author meant, although their author has left something out.

use super::heartbeat::free_ports;
use crate::support::http_server::ScriptedServer;
use crate::support::terminal::Running;
use crate::support::{self, Agent, PATIENCE, Place, shoal};
use serde_json::{Value, json};
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;

const PASSING: &str = "/v1/health/service/web?passing";
const REGISTER: &str = "/v1/agent/service/register";

fn run(place: &Place, args: &[&str]) -> support::Finished {
    let socket = ["--socket".to_owned(), place.path("agent.sock").display().to_string()];
    support::finish(&args.iter().map(|arg| (*arg).to_owned()).chain(socket).collect::<Vec<_>>())
}

/// Starts an agent with one definition file.
fn start_with(place: &Place, name: &str, text: &str) -> Agent {
    fs::create_dir(place.path("etc")).expect("is made");
    fs::write(place.path("etc").join(name), text).expect("is written");
    place.start("one", &["--config-dir", &place.path("etc").display().to_string()])
}

/// Makes a holder claim the name `web` at a port, as a client library does. Returns the instance's ID.
fn claim(agent: &Agent, number: u16, mut claim: Value) -> Value {
    claim["Service"]["Name"] = "web".into();
    let response = agent.put(&format!("/v1/shoal/holders/{number}"), &claim.to_string());
    response.json()["Receipt"]["ID"].clone()
}

#[test]
fn socket_of_another_program_does_not_make_the_command_ready() {
    let (place, [port]) = (Place::new(), free_ports());
    let agent = place.start("one", &[]);
    let stranger = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
    let mut command = shoal();
    command.args(["run", "web", "--port", &port.to_string(), "--", "sleep", "60"]);
    let notes = place.path("notes");
    let _holder =
        Running::start(command.env("SHOAL_SOCKET", agent.socket()).stderr(fs::File::create(&notes).unwrap()));

    let has_note = || fs::read_to_string(&notes).unwrap().contains("was there before the command");
    support::poll(PATIENCE, || has_note().then_some(())).expect("the command says why it waits");
    assert_eq!(agent.get(PASSING).json(), json!([]));

    // As with `docker run`, the new listener belongs to no descendant of the command.
    drop(stranger);
    let _engine = support::poll(PATIENCE, || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()).unwrap();
    agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == port);
}

#[test]
fn single_writer_with_a_ttl_is_critical_until_its_first_heartbeat() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let register = || run(&place, &["register", "web", "5432", "--single-writer", "--check-ttl", "1h"]).code;

    assert_eq!(register(), Some(0));
    assert_eq!(agent.get(PASSING).json(), json!([]));

    assert_eq!(run(&place, &["heartbeat", "web"]).code, Some(0));
    assert_eq!(register(), Some(0));
    assert_eq!(agent.get(PASSING).json()[0]["Service"]["ID"], "web");
}

#[test]
fn invalid_option_is_refused_but_stops_no_agent() {
    let place = Place::new();
    let text =
        "[[service]]\nname = 'web'\nmeta = { shoal-single-writer = 'True' }\n[[service]]\nname = 'other'";
    let agent = start_with(&place, "web.toml", text);
    assert_eq!(agent.get("/v1/catalog/services").json(), json!({"other": []}));
    assert!(agent.log().contains("true or false"), "{}", agent.log());

    for (key, value) in [
        ("shoal-single-writer", "True"),
        ("shoal_single_writer", "true"),
        ("shoal-priorty", "1"),
        ("shoal-port-check", "off"),
    ] {
        let response = agent.put(REGISTER, &json!({"Name": "web", "Meta": {key: value}}).to_string());
        assert!(response.status == 400 && response.body.contains(key), "{response:?}");
    }

    let receipt =
        agent.put("/v1/shoal/holders/1", r#"{"Service": {"Name": "old"}}"#).json()["Receipt"].clone();
    let running = json!({"Service": {"Name": "old", "Meta": {"shoal_priority": "1"}}, "Receipt": receipt});
    assert_eq!(agent.put("/v1/shoal/holders/1", &running.to_string()).status, 200);
}

#[test]
fn check_that_cannot_be_loaded_makes_only_its_service_critical() {
    let place = Place::new();
    let text = r#"
        services { name = "web" }
        services { name = "other" }
        checks { name = "own" service_id = "web" htp = "http://127.0.0.1:1/" interval = "1s" }
        checks { name = "node" htp = "http://127.0.0.1:1/" interval = "1s" }
    "#;
    let agent = start_with(&place, "web.hcl", &text.replace("\" ", "\"\n"));

    assert_eq!(agent.get(PASSING).json(), json!([]));
    assert_eq!(agent.get("/v1/health/service/other?passing").json()[0]["Service"]["ID"], "other");
    assert!(agent.get("/v1/health/checks/web").body.contains("web.hcl"));
}

#[test]
fn holder_on_a_new_port_gets_the_check_of_the_definition() {
    let place = Place::new();
    let [old, broken, fixed, other] =
        [200, 500, 200, 500].map(|status| ScriptedServer::start(move |_| Some((status, String::new()))));
    let [old_port, broken_port, fixed_port, other_port] =
        [&old, &broken, &fixed, &other].map(|server| server.addr.port());
    let check = format!("http = 'http://127.0.0.1:{old_port}/health'\ninterval = '1s'");
    let text = format!("[[service]]\nname = 'web'\nport = {old_port}\n[[service.checks]]\n{check}");
    let agent = start_with(&place, "web.toml", &text);
    let hold =
        |number, port| claim(&agent, number, json!({"Service": {"Port": port, "Check": {"TTL": "1h"}}}));
    hold(1, old_port);
    agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == old_port);

    hold(2, broken_port);

    support::poll(PATIENCE, || (broken.seen().len() > 1).then_some(()))
        .expect("the check follows the holder");
    assert_eq!(agent.get(PASSING).json()[0]["Service"]["Port"], old_port);
    hold(3, fixed_port);
    agent.get_until(PASSING, |found| found[0]["Service"]["Port"] == fixed_port);

    let id =
        claim(&agent, 4, json!({"Service": {"Port": other_port, "Check": {"TTL": "1h"}}, "ChooseID": true}));

    assert_eq!(id, format!("web-{other_port}"));
    support::poll(PATIENCE, || other.seen().pop()).expect("a separate instance gets the check too");
    assert_eq!(agent.get(PASSING).json().as_array().unwrap().len(), 1);
}

#[test]
fn processes_on_different_ports_are_two_instances_unless_one_is_meant() {
    let second_id = |definition: &str, meta: Value, has_default_id: bool| {
        let place = Place::new();
        let agent = start_with(&place, "web.toml", definition);
        let at = |port| json!({"Service": {"Port": port, "Meta": meta}, "DefaultID": has_default_id});
        assert_eq!(claim(&agent, 1, at(9001)), "web");
        assert_eq!(claim(&agent, 2, at(9001)), "web");
        claim(&agent, 3, at(9002))
    };

    assert_eq!(second_id("", json!({}), true), "web-9002");
    assert_eq!(second_id("", json!({}), false), "web");
    assert_eq!(second_id("", json!({"shoal-single-writer": "true"}), true), "web");
    assert_eq!(second_id("[[service]]\nname = 'web'", json!({}), true), "web");
}

/// Sends `message` to its service manager, and waits for the end of its input.
fn notifying_process(message: &str) {
    let socket = std::env::var("NOTIFY_SOCKET").unwrap();
    UnixDatagram::unbound().unwrap().send_to(message.as_bytes(), socket).unwrap();
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

/// Runs itself again as the server.
#[test]
fn server_cannot_become_the_main_process_of_its_unit() {
    if let Ok(message) = std::env::var("NOTIFICATION") {
        return notifying_process(&message);
    }
    let place = Place::new();
    let agent = place.start("one", &[]);
    let manager = UnixDatagram::bind(place.path("notify")).unwrap();
    manager.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut command = shoal();
    command.args(["run", "web", "--ttl", "1h", "--"]).arg(std::env::current_exe().unwrap());
    command.args(["--exact", "intentions::server_cannot_become_the_main_process_of_its_unit"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    command.env("SHOAL_SOCKET", agent.socket()).env("NOTIFY_SOCKET", place.path("notify"));
    agent.put(REGISTER, r#"{"Name": "web"}"#);

    let _holder = Running::start(command.env("NOTIFICATION", "READY=1\nMAINPID=7\nSTATUS=up"));

    let mut received = [0; 100];
    let length = manager.recv(&mut received).unwrap();
    assert_eq!(String::from_utf8_lossy(&received[..length]), "READY=1\nSTATUS=up");
}

#[test]
fn passed_sockets_name_no_other_process() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let script = r#"LISTEN_PID=$$ LISTEN_PIDFDID=7 exec "$0" run web --tag a -- sh -c 'echo $((LISTEN_PID - $$)) ${LISTEN_PIDFDID-none}'"#;
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script]).arg(shoal().get_program()).env("SHOAL_SOCKET", agent.socket());

    assert_eq!(String::from_utf8_lossy(&shell.output().unwrap().stdout), "0 none\n");
}
