//! What callers on other hosts see when an agent restarts or crashes while the programs alongside it run.

use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, PATIENCE, Place};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::net::{Ipv4Addr, TcpListener};

const AGENTS: usize = 4;
const HEALTHY: &str = "/v1/health/service/web?passing";

/// Agents n0, n1, ... that know each other.
///
/// Another test's agent may get the port of one that has ended, so each test needs its own `name` to keep the clusters apart.
fn cluster(name: &str) -> (Vec<Place>, Vec<Agent>) {
    let places: Vec<Place> = (0..AGENTS).map(|_| Place::new()).collect();
    let mut agents: Vec<Agent> = Vec::new();
    for (n, place) in places.iter().enumerate() {
        let first = agents.first().map(Agent::gossip);
        let mut flags = vec!["--cluster", name];
        flags.extend(first.iter().flat_map(|address| ["--join", address.as_str()]));
        agents.push(place.start(&format!("n{n}"), &flags));
    }
    for agent in &agents {
        agent.get_until("/v1/shoal/members", |members| (0..AGENTS).all(|n| status(members, n) == "alive"));
    }
    (places, agents)
}

fn member(members: &Value, n: usize) -> &Value {
    let name = format!("n{n}");
    members.as_array().and_then(|all| all.iter().find(|m| m["name"] == *name)).unwrap_or(&Value::Null)
}

fn status(members: &Value, n: usize) -> &str {
    member(members, n)["status"].as_str().unwrap_or("")
}

/// A program that accepts connections, and its port.
fn program() -> (TcpListener, u16) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let port = listener.local_addr().expect("is bound").port();
    (listener, port)
}

fn register(agent: &Agent, id: &str, port: u16, more: &str) {
    let body = format!(r#"{{"Name": "web", "ID": "{id}", "Port": {port}{more}}}"#);
    assert_eq!(agent.put("/v1/agent/service/register", &body).status, 200);
}

fn ids(instances: &Value) -> Vec<&str> {
    let list = instances.as_array().map(Vec::as_slice).unwrap_or_default();
    list.iter().filter_map(|instance| instance["Service"]["ID"].as_str()).collect()
}

/// Whether an agent has ever withdrawn an instance since it started.
fn has_withdrawn(agent: &Agent) -> bool {
    let log = agent.get("/v1/shoal/changes?limit=1000").json();
    let changes = log["changes"].as_array().expect("a list").clone();
    changes.iter().any(|c| c["kind"] == "instance-removed" || c["status"] == "critical")
}

#[test]
fn restart_withdraws_no_instance() {
    let (places, mut agents) = cluster("restart");
    register(&agents[1], "web", 80, "");
    for agent in &agents {
        agent.get_until(HEALTHY, |found| ids(found) == ["web"]);
    }
    let endings: [&dyn Fn(&Agent); 2] =
        [&|agent| assert_eq!(agent.put("/v1/shoal/stop", "").status, 200), &|agent| {
            agent.signal(Signal::SIGUSR2)
        }];
    for end in endings {
        let mut stopped = agents.remove(1);
        end(&stopped);
        assert_eq!(stopped.exit_code(PATIENCE), 0);
        for agent in &agents {
            agent.get_until("/v1/shoal/members", |members| member(members, 1)["restarting"] == true);
        }
        // Longer than other members take to notice the failure.
        std::thread::sleep(std::time::Duration::from_secs(4));
        for agent in &agents {
            assert_eq!(ids(&agent.get(HEALTHY).json()), ["web"]);
        }
        agents.insert(1, places[1].start("n1", &["--cluster", "restart"]));
        for agent in &agents {
            agent.get_until("/v1/shoal/members", |members| status(members, 1) == "alive");
        }
    }
    for n in [0, 2, 3] {
        assert!(!has_withdrawn(&agents[n]), "n{n}: {:?}", agents[n].get("/v1/shoal/changes").body);
    }
}

#[test]
fn services_of_a_crashed_agent_stay_in_use_while_their_port_is_open() {
    let (_places, mut agents) = cluster("crash");
    let open = ScriptedServer::start(|_| None).addr.port();
    let (ended, closed) = program();
    drop(ended);
    register(&agents[1], "open", open, "");
    register(&agents[1], "closed", closed, "");
    register(&agents[1], "opted-out", open, r#", "OnAgentFailure": "critical""#);
    for agent in &agents {
        agent.get_until(HEALTHY, |found| ids(found) == ["closed", "open", "opted-out"]);
    }
    // Agents connect only to members that have answered a probe of theirs.
    agents[0].get_until("/v1/shoal/members", |members| member(members, 1)["rtt_ms"].is_number());
    agents.remove(1).kill();
    for agent in &agents {
        agent.get_until("/v1/shoal/members", |members| status(members, 1) == "failed");
        let found = agent.get_until(HEALTHY, |found| ids(found) == ["open"]);
        let output = found[0]["Checks"][0]["Output"].as_str().unwrap_or("");
        assert!(output.starts_with("Agent not reachable, answers to "), "{found}");
        let members = agent.get("/v1/shoal/members").json();
        assert_eq!(member(&members, 1)["in_use"], serde_json::json!({"open": output}));
    }
}
