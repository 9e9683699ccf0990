//! An instance is withdrawn while its listener is gone, whatever its checks say.

use crate::support::{Agent, PATIENCE, Place, poll};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::time::Instant;

const PASSING: &str = "/v1/health/service/web?passing";

/// A server at a loopback address of its own, so that no other test takes its port while it is stopped.
struct Server {
    id: String,
    address: SocketAddr,
    listener: Option<TcpListener>,
}

impl Server {
    fn start(id: &str) -> Self {
        let ip = Ipv4Addr::new(127, 9, rand::random(), rand::random_range(1..255));
        let listener = TcpListener::bind((ip, 0)).expect("a free port");
        let address = listener.local_addr().expect("is bound");
        Self { id: id.to_owned(), address, listener: Some(listener) }
    }

    fn stop(&mut self) {
        self.listener = None;
    }

    /// A child that another test has forked holds the old listener until it executes its program.
    fn resume(&mut self) {
        self.listener =
            self.listener.take().or_else(|| poll(PATIENCE, || TcpListener::bind(self.address).ok()));
        assert!(self.listener.is_some(), "{} is taken", self.address);
    }

    fn register(&self, agent: &Agent, mut body: Value) {
        body["Name"] = "web".into();
        body["ID"] = self.id.clone().into();
        body["Address"] = self.address.ip().to_string().into();
        body["Port"] = self.address.port().into();
        assert_eq!(agent.put("/v1/agent/service/register", &body.to_string()).status, 200);
    }

    /// Waits until the agent has saved that it watches this server, or that it does not.
    fn wait_until_watched(&self, place: &Place, expected: bool) {
        let is_saved = || {
            let file = fs::read(place.path("data/listeners")).unwrap_or_default();
            String::from_utf8_lossy(&file).contains(&self.id)
        };
        poll(PATIENCE, || (is_saved() == expected).then_some(())).expect("the file changes");
    }
}

fn watched(id: &str, body: Value, agent: &Agent, place: &Place) -> Server {
    let server = Server::start(id);
    server.register(agent, body);
    server.wait_until_watched(place, true);
    server
}

fn ids(instances: &Value) -> BTreeSet<&str> {
    instances.as_array().into_iter().flatten().filter_map(|entry| entry["Service"]["ID"].as_str()).collect()
}

fn wait_for(agent: &Agent, expected: &[&str]) {
    agent.get_until(PASSING, |found| ids(found) == expected.iter().copied().collect());
}

#[test]
fn check_exists_only_while_the_listener_is_gone_and_the_server_sees_no_connection() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [mut first, second] = ["first", "second"].map(|id| watched(id, json!({}), &agent, &place));

    first.stop();

    wait_for(&agent, &["second"]);
    let checks = agent.get("/v1/health/checks/web").json();
    assert_eq!(checks[0]["CheckID"], "_listener:first");
    assert!(
        checks[0]["Output"].as_str().unwrap().contains(&format!("{} refuses", first.address)),
        "{checks}"
    );
    assert_eq!(agent.get("/v1/agent/health/service/id/first").status, 503);

    first.resume();

    wait_for(&agent, &["first", "second"]);
    assert_eq!(agent.get("/v1/health/checks/web").json(), json!([]));
    let listener = second.listener.unwrap();
    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn many_dead_servers_are_all_withdrawn() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let mut servers: Vec<Server> = (0..100).map(|n| Server::start(&format!("worker-{n}"))).collect();
    servers.iter().for_each(|server| server.register(&agent, json!({})));
    let _witness = watched("witness", json!({}), &agent, &place);

    servers.iter_mut().for_each(Server::stop);

    wait_for(&agent, &["witness"]);
}

#[test]
fn last_primary_gets_five_seconds_to_restart() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let _standby = watched("standby", json!({"Priority": 1}), &agent, &place);
    let mut primary = watched("primary", json!({}), &agent, &place);
    let stopped = Instant::now();

    primary.stop();

    wait_for(&agent, &["standby"]);
    assert!(stopped.elapsed().as_secs() >= 5, "{:?}", stopped.elapsed());
}

#[test]
fn placeholders_udp_servers_and_patient_checks_are_left_alone() {
    let place = Place::new();
    let agent = place.start("one", &["--enable-script-checks"]);
    let mut placeholder = Server::start("placeholder");
    placeholder.stop();
    let mut others = ["dns:udp", "patient"].map(Server::start);
    others[0].register(&agent, json!({}));
    let check = json!({"Args": ["true"], "Interval": "1h", "FailuresBeforeCritical": 2});
    others[1].register(&agent, json!({"Check": check}));
    let mut witness = watched("witness", json!({}), &agent, &place);
    placeholder.register(&agent, json!({}));

    others.iter_mut().for_each(Server::stop);
    witness.stop();

    wait_for(&agent, &["dns:udp", "patient", "placeholder"]);
}

#[test]
fn passing_heartbeats_do_not_keep_a_dead_server_and_its_alias_follows() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let _other = watched("other", json!({}), &agent, &place);
    let _proxy = watched("proxy", json!({"Check": {"AliasService": "backend"}}), &agent, &place);
    let mut backend =
        watched("backend", json!({"Check": {"TTL": "1h", "Status": "passing"}}), &agent, &place);
    wait_for(&agent, &["backend", "other", "proxy"]);

    backend.stop();

    wait_for(&agent, &["other"]);
    assert_eq!(agent.put("/v1/agent/check/pass/service:backend", "").status, 200);
    assert_eq!(ids(&agent.get(PASSING).json()), ["other"].into());
}

#[test]
fn withdrawn_instance_does_not_return_while_its_agent_restarts() {
    let place = Place::new();
    let agent = place.start("one", &[]);
    let [mut first, _second] = ["first", "second"].map(|id| watched(id, json!({}), &agent, &place));
    let saved = || fs::read(place.path("data/listeners")).unwrap();
    let before = saved();
    first.stop();
    poll(PATIENCE, || (saved() != before).then_some(())).unwrap();

    agent.kill();

    assert_eq!(ids(&place.start("one", &[]).get(PASSING).json()), ["second"].into());
}

/// Lookups must return a registered instance exactly if it listens, or has not listened since its registration.
#[test]
fn random_servers_are_returned_while_they_listen() {
    for seed in shoal_testkit::seeds(0..2) {
        let (mut rng, place) = (SmallRng::seed_from_u64(seed), Place::new());
        let settings = place.path("shoal.toml").display().to_string();
        fs::write(&settings, "check_hold_min = '0s'").unwrap();
        let mut agent = place.start("one", &["--config", &settings]);
        let _anchor = watched("anchor", json!({}), &agent, &place);
        let mut servers = ["web-a", "web-b", "web-c"].map(Server::start);
        let (mut registered, mut seen) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..25 {
            let server = &mut servers[rng.random_range(0..3)];
            match rng.random_range(0..10) {
                0..3 => {
                    server.register(&agent, json!({"Tags": [rng.random::<u8>().to_string()]}));
                    registered.insert(server.id.clone());
                }
                3..6 => server.stop(),
                6 => server.resume(),
                7 => {
                    agent.put(&format!("/v1/agent/service/deregister/{}", server.id), "");
                    server.wait_until_watched(&place, false);
                    registered.remove(&server.id);
                    seen.remove(&server.id);
                }
                8 if registered.contains(&server.id) => {
                    *server = Server::start(&server.id);
                    server.register(&agent, json!({}));
                    // The file has no new ID to wait for, so a witness shows that the agent has read the table.
                    let witness = watched("witness", json!({}), &agent, &place);
                    agent.put("/v1/agent/service/deregister/witness", "");
                    witness.wait_until_watched(&place, false);
                }
                _ => {
                    agent.kill();
                    agent = place.start("one", &["--config", &settings]);
                }
            }
            let mut expected = vec!["anchor"];
            for server in servers.iter().filter(|server| registered.contains(&server.id)) {
                if server.listener.is_some() {
                    server.wait_until_watched(&place, true);
                    seen.insert(server.id.clone());
                }
                if server.listener.is_some() || !seen.contains(&server.id) {
                    expected.push(&server.id);
                }
            }
            wait_for(&agent, &expected);
        }
    }
}
