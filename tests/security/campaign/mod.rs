//! All kinds of attacks at once on a cluster of real agents that seal their datagrams, and the return of
//! hosts that were away while the keys changed.

mod siege;

use crate::support::{Agent, PATIENCE, Place, poll, recorder};
use nix::sys::signal::Signal;
use serde_json::Value;
use shoal_protocol::core::Settings;
use shoal_protocol::model::KeyMaterial;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// How long all attacks run at once, at least.
const SIEGE: Duration = Duration::from_secs(4);
/// Maximum growth of an agent's memory. Its tables of unknown senders fill up, and are bounded.
const GROWTH_KIB_MAX: u64 = 24 * 1024;

/// Agents with a key file each. The others join through the first one.
struct Cluster {
    profile: &'static str,
    places: Vec<Place>,
    agents: Vec<Agent>,
}

impl Cluster {
    fn start(profile: &'static str, count: usize, key: &KeyMaterial) -> Self {
        let places = (0..count).map(|_| Place::new()).collect();
        let mut cluster = Self { profile, places, agents: Vec::new() };
        for n in 0..count {
            let file = cluster.places[n].path("keys");
            std::fs::write(&file, key.to_base64()).expect("writes");
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600))
                .expect("the file is ours");
            let agent = cluster.run(n);
            cluster.agents.push(agent);
        }
        cluster.settle();
        cluster
    }

    fn run(&self, n: usize) -> Agent {
        let file = self.places[n].path("keys").display().to_string();
        let via = self.agents.first().map(Agent::gossip);
        let mut more = vec!["--profile", self.profile, "--key-file", &file];
        more.extend(via.iter().flat_map(|via| ["--join", via.as_str()]));
        self.places[n].start(&format!("n{n}"), &more)
    }

    /// Kills an agent if it still runs, and starts it again.
    fn restart(&mut self, n: usize) {
        self.agents.remove(n).kill();
        let agent = self.run(n);
        self.agents.insert(n, agent);
    }

    fn gossip(&self, n: usize) -> SocketAddr {
        self.agents[n].gossip().parse().expect("an address")
    }

    fn settle(&self) {
        let all = || self.views().iter().all(|b| b.len() == self.agents.len() && b.values().all(is_alive));
        let done = poll(PATIENCE, || all().then_some(()));
        assert!(
            done.is_some(),
            "not all agents see all others as alive: {:?}\n{}",
            self.views(),
            self.agents[0].log()
        );
    }

    fn until(&self, by: usize, of: &str, status: &str) {
        self.agents[by].get_until("/v1/shoal/members", |members| {
            let mut all = members.as_array().into_iter().flatten();
            all.any(|m| m["name"] == of && m["status"] == status)
        });
    }

    fn views(&self) -> Vec<Views> {
        self.agents.iter().map(views).collect()
    }

    /// Retries until the agents know enough of each other.
    fn change_keys(&self, by: usize, target: &str, body: &str) {
        let done = poll(PATIENCE, || (self.agents[by].put(target, body).status == 200).then_some(()));
        assert!(
            done.is_some(),
            "{target}: {:?}\n{}",
            self.agents[by].put(target, body),
            self.agents[by].log()
        );
    }

    /// Makes every agent accept `new` and seal with it.
    fn begin_to_use(&self, new: &KeyMaterial) {
        self.change_keys(0, "/v1/shoal/keyring/install", &format!("{{\"Key\": \"{}\"}}", new.to_base64()));
        self.change_keys(1, &format!("/v1/shoal/keyring/use/{}", new.id()), "");
    }

    fn remove(&self, old: &KeyMaterial) {
        self.change_keys(2, &format!("/v1/shoal/keyring/remove/{}", old.id()), "");
    }

    /// Waits until all live agents have exactly these keys.
    fn all_have(&self, keys: &[&KeyMaterial]) {
        let mut want: Vec<String> = keys.iter().map(|key| key.id().to_string()).collect();
        want.sort_unstable();
        for agent in &self.agents {
            agent.get_until("/v1/shoal/keyring", |list| key_ids(list) == want);
        }
    }
}

/// One agent's view of each member: status, generation, incarnation.
type Views = BTreeMap<String, (String, u64, u64)>;

fn views(agent: &Agent) -> Views {
    let members = agent.get("/v1/shoal/members").json();
    let number = |m: &Value, key: &str| m[key].as_u64().unwrap_or_default();
    let text = |m: &Value, key: &str| m[key].as_str().unwrap_or_default().to_owned();
    let each =
        members.as_array().into_iter().flatten().map(|m| {
            (text(m, "name"), (text(m, "status"), number(m, "generation"), number(m, "incarnation")))
        });
    each.filter(|(name, _)| name != recorder::NAME).collect()
}

fn is_alive(view: &(String, u64, u64)) -> bool {
    view.0 == "alive"
}

fn key_ids(list: &Value) -> Vec<String> {
    let ids = list["keys"].as_array().into_iter().flatten().filter_map(|key| key["id"].as_str());
    let mut ids: Vec<String> = ids.map(str::to_owned).collect();
    ids.sort_unstable();
    ids
}

/// Checks that no member failed, left, disappeared, was invented, changed its generation or went back in its
/// incarnation. A member may be suspect, because the machine is busy: it refutes that before other members
/// mark it failed.
fn compare(before: &Views, now: &Views, by: &str) {
    assert_eq!(before.keys().collect::<Vec<_>>(), now.keys().collect::<Vec<_>>(), "members of {by}");
    for (name, (status, generation, incarnation)) in now {
        let then = &before[name];
        let what = format!("{by} of {name}: {status}, {generation}, {incarnation} after {then:?}");
        assert!(status == "alive" || status == "suspect", "{what}");
        assert_eq!(*generation, then.1, "{what}");
        assert!(*incarnation >= then.2, "{what}");
    }
}

fn resident_kib(agent: &Agent) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", agent.pid())).expect("it runs");
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).expect("has a resident size");
    line.split_whitespace().nth(1).and_then(|n| n.parse().ok()).expect("a number")
}

fn counter(agent: &Agent, name: &str) -> u64 {
    let metrics = agent.get("/metrics").body;
    let line = metrics.lines().find_map(|l| l.strip_prefix(name)?.strip_prefix(' '));
    line.map_or(0, |n| n.trim().parse().expect("a number"))
}

fn dropped(agent: &Agent, reason: &str) -> u64 {
    counter(agent, &format!("shoal_datagrams_dropped_total{{reason=\"{reason}\"}}"))
}

/// A kind of attack of which the agent has counted ten datagrams or fewer.
fn missing_attack(agent: &Agent) -> Option<&'static str> {
    let reasons = ["replayed", "forged", "unknown_key", "unsealed", "other_cluster", "malformed", "oversize"];
    // A joining node has to show that it receives at its address, and the rate of joins is limited.
    let joins = counter(agent, "shoal_challenges_total") + dropped(agent, "over_rate");
    reasons.into_iter().find(|why| dropped(agent, why) <= 10).or((joins <= 10).then_some("joins"))
}

/// Records what a member receives while keys are changed, a host fails, another leaves, and a service is
/// removed.
fn record_changes(cluster: &mut Cluster, old: &KeyMaterial, new: &KeyMaterial) -> Vec<Vec<u8>> {
    let (stop, via) = (AtomicBool::new(false), cluster.gossip(0));
    std::thread::scope(|scope| {
        let recorder = scope.spawn(|| recorder::record_until_stopped(via, Settings::lan(), Some(old), &stop));
        let end = siege::StopAtEnd(&stop);
        cluster.until(0, recorder::NAME, "alive");
        cluster.begin_to_use(new);
        cluster.remove(old);
        cluster.all_have(&[new]);
        let gone = r#"{"Name": "gone", "Port": 1}"#;
        assert_eq!(cluster.agents[1].put("/v1/agent/service/register", gone).status, 200);
        cluster.agents[0]
            .get_until("/v1/catalog/service/gone", |s| s.as_array().is_some_and(|s| s.len() == 1));
        assert_eq!(cluster.agents[1].put("/v1/agent/service/deregister/gone", "").status, 200);
        cluster.agents[3].signal(Signal::SIGKILL);
        cluster.agents[2].signal(Signal::SIGTERM);
        assert_eq!(cluster.agents[2].exit_code(PATIENCE), 0);
        cluster.until(0, "n2", "left");
        cluster.until(0, "n3", "failed");
        // Their replay windows are empty, so none of the recorded datagrams is a replay to them.
        cluster.restart(2);
        cluster.restart(3);
        cluster.settle();
        drop(end);
        recorder.join().expect("records without a panic")
    })
}

#[test]
fn simultaneous_attacks_by_unknown_senders_change_nothing() {
    let [old, new] = [1, 2].map(|n| KeyMaterial::from_bytes([n; 32]));
    let mut cluster = Cluster::start("lan", 4, &old);
    let web = r#"{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}"#;
    assert_eq!(cluster.agents[0].put("/v1/agent/service/register", web).status, 200);
    let recorded = record_changes(&mut cluster, &old, &new);
    assert!(recorded.len() > 200, "{}", recorded.len());
    for agent in &cluster.agents {
        agent.get_until("/v1/health/service/web?passing", |s| s.as_array().is_some_and(|s| s.len() == 1));
        agent.get_until("/v1/catalog/service/gone", |s| s.as_array().is_some_and(Vec::is_empty));
        agent.get_until("/v1/shoal/members", |_| views(agent).values().all(is_alive));
    }
    let before = cluster.views();
    let memory: Vec<u64> = cluster.agents.iter().map(resident_kib).collect();

    let targets: Vec<SocketAddr> = (0..4).map(|n| cluster.gossip(n)).collect();
    let sockets: Vec<_> = cluster.agents.iter().map(|agent| agent.socket().to_owned()).collect();
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let (targets, recorded, sockets, new) = (&targets, &recorded, &sockets, &new);
        for hostile in siege::DATAGRAM_ATTACKS {
            scope.spawn(move || hostile(targets, recorded, new, stop));
        }
        for hostile in siege::API_ATTACKS {
            scope.spawn(move || hostile(sockets, stop));
        }
        // This ends the attacks even if an assertion below fails.
        let _end = siege::StopAtEnd(stop);
        let began = Instant::now();
        // On a busy machine the attacks send less in the same time.
        let has_arrived = || cluster.agents.iter().all(|agent| missing_attack(agent).is_none());
        while began.elapsed() < SIEGE || (!has_arrived() && began.elapsed() < PATIENCE) {
            for (agent, before) in cluster.agents.iter().zip(&before) {
                compare(before, &views(agent), &format!("{:?}", agent.socket()));
                let answer = agent.get("/v1/health/service/web?passing");
                assert_eq!((answer.status, answer.json()[0]["Service"]["Port"].as_u64()), (200, Some(80)));
                assert_eq!(agent.get("/v1/catalog/service/gone").json(), serde_json::json!([]));
                assert_eq!(key_ids(&agent.get("/v1/shoal/keyring").json()), [new.id().to_string()]);
            }
        }
    });

    for ((agent, before), memory) in cluster.agents.iter().zip(&before).zip(memory) {
        compare(before, &views(agent), "an agent after the attacks");
        let grown = resident_kib(agent).saturating_sub(memory);
        assert!(grown <= GROWTH_KIB_MAX, "{grown} KiB more than {memory}");
        assert_eq!(missing_attack(agent), None, "{}", agent.get("/metrics").body);
        assert_eq!(counter(agent, "shoal_watchdog_total"), 0);
        let log = agent.log();
        assert!(!log.contains("panicked") && !log.contains("ERROR"), "{log}");
    }
    // Normal operations work as before.
    let after = r#"{"Name": "after", "Port": 2}"#;
    assert_eq!(cluster.agents[1].put("/v1/agent/service/register", after).status, 200);
    cluster.agents[3].get_until("/v1/catalog/service/after", |s| s[0]["ServicePort"] == 2);
    cluster.settle();
}

#[test]
fn host_absent_during_two_key_changes_returns_or_gets_advice() {
    let [first, second, third, fourth, fifth] = [1, 2, 3, 4, 5].map(|n| KeyMaterial::from_bytes([n; 32]));
    let mut cluster = Cluster::start("local", 4, &first);
    let away = |cluster: &mut Cluster| {
        let agent = cluster.agents.pop().expect("is the last");
        agent.kill();
        // A live member that lacks a key would delay the change.
        cluster.until(0, "n3", "failed");
    };
    away(&mut cluster);
    cluster.begin_to_use(&second);
    cluster.begin_to_use(&third);
    cluster.remove(&second);
    cluster.all_have(&[&third, &first]);
    // It has only the first key, which is still accepted.
    let back = cluster.run(3);
    cluster.agents.push(back);
    cluster.settle();
    cluster.all_have(&[&third, &first]);

    away(&mut cluster);
    cluster.remove(&first);
    cluster.begin_to_use(&fourth);
    cluster.remove(&third);
    cluster.begin_to_use(&fifth);
    cluster.remove(&fourth);
    cluster.all_have(&[&fifth]);
    let back = cluster.run(3);
    cluster.agents.push(back);
    let advice = |agent: &Agent| {
        let status = agent.get_until("/v1/shoal/status", |s| s["encryption"]["advice"].is_string());
        status["encryption"]["advice"].as_str().expect("a text").to_owned()
    };
    let shown = advice(&cluster.agents[0]);
    let (id, host) = (fifth.id().to_string(), cluster.agents[3].gossip());
    assert!(shown.contains(&host) && shown.contains("the only key in its key file"), "{shown}");
    assert!(shown.contains(&format!("make key {id}")), "{shown}");
    // Follow the advice on that host.
    std::fs::write(cluster.places[3].path("keys"), fifth.to_base64()).expect("is written");
    cluster.restart(3);
    cluster.settle();
    cluster.all_have(&[&fifth]);
}
