//! Random days on one host, against a model with a single agent.

use super::super::agent::ConsulAgent;
use super::super::copies::plan;
use super::*;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use shoal::client::Client;

/// Consul's and Shoal's agent, and `shoal consul` between them.
#[derive(Default)]
struct TwoAgents {
    consul: HostListing,
    shoal: HostListing,
    handovers: Handovers,
}

impl TwoAgents {
    fn at(&mut self, agent: PrimaryAgent) -> &mut HostListing {
        if agent == PrimaryAgent::Shoal { &mut self.shoal } else { &mut self.consul }
    }

    fn sync(&mut self, primary: PrimaryAgent) {
        self.handovers.update(Some(primary), &self.consul, &self.shoal);
        let finished = self.handovers.finished(&self.consul, &self.shoal);
        let ids = |wanted: BTreeMap<String, _>| {
            wanted.into_keys().map(|id| id.split_once(':').unwrap().1.to_owned()).collect()
        };
        let (consul, shoal) = (&self.consul, &self.shoal);
        let to_shoal =
            plan::<ConsulAgent, Client>(consul, shoal, &self.handovers.ids_at(PrimaryAgent::Consul), false);
        let to_consul =
            plan::<Client, ConsulAgent>(shoal, consul, &self.handovers.ids_at(PrimaryAgent::Shoal), false);
        (self.shoal.copied, self.consul.copied) = (ids(to_shoal.wanted), ids(to_consul.wanted));
        self.at(other(primary)).originals.retain(|id, _| !finished.contains(id));
    }

    /// The definitions that callers of an agent get.
    fn seen_at(&self, agent: PrimaryAgent) -> Vec<&Value> {
        let (own, other) = if agent == PrimaryAgent::Shoal {
            (&self.shoal, &self.consul)
        } else {
            (&self.consul, &self.shoal)
        };
        let mut all: Vec<_> = own
            .originals
            .values()
            .chain(own.copied.iter().filter_map(|id| other.originals.get(id)))
            .collect();
        all.sort_by_key(|it| it["Port"].as_u64());
        all
    }
}

fn other(agent: PrimaryAgent) -> PrimaryAgent {
    if agent == PrimaryAgent::Shoal { PrimaryAgent::Consul } else { PrimaryAgent::Shoal }
}

fn web(port: u16, tag: &str) -> Value {
    json!({"Service": "web", "Port": port, "Tags": [tag]})
}

#[test]
fn callers_of_both_agents_get_what_a_single_agent_would_have() {
    for seed in shoal_testkit::seeds(0..500) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (mut agents, mut primary) = (TwoAgents::default(), PrimaryAgent::Consul);
        let mut model = BTreeMap::new();
        for step in 0..40 {
            let port = rng.random_range(1..4);
            let id = format!("web-{port}");
            match rng.random_range(0..6) {
                0 => primary = other(primary),
                1 if agents.at(primary).originals.remove(&id).is_some() => drop(model.remove(&id)),
                _ => {
                    let service = web(port, &format!("v{step}"));
                    agents.at(primary).originals.insert(id.clone(), service.clone());
                    model.insert(id, service);
                }
            }
            for _ in 0..4 {
                if rng.random_ratio(1, 3) {
                    // The command restarts.
                    agents.handovers = Handovers::default();
                }
                agents.sync(primary);
                let ports: BTreeSet<_> =
                    agents.seen_at(primary).iter().map(|it| it["Port"].as_u64()).collect();
                assert_eq!(ports.len(), model.len(), "seed {seed}, step {step}: an instance is missing");
            }
            for agent in [primary, other(primary)] {
                assert_eq!(
                    agents.seen_at(agent),
                    Vec::from_iter(model.values()),
                    "seed {seed}, step {step}: {agent:?}"
                );
            }
        }
    }
}

/// Agents at which `web` was registered with Consul before the swap, and now with Shoal too.
fn registered_again(new: Value, output: &str) -> TwoAgents {
    let mut agents = TwoAgents::default();
    agents.consul.originals.insert("web".to_owned(), web(80, "old"));
    agents.sync(PrimaryAgent::Consul);
    agents.shoal.originals.insert("web".to_owned(), new);
    let check = json!({"CheckID": "up", "ServiceID": "web", "Status": "critical", "Output": output});
    agents.shoal.checks.insert("up".to_owned(), serde_json::from_value(check).unwrap());
    (0..4).for_each(|_| agents.sync(PrimaryAgent::Shoal));
    agents
}

#[test]
fn old_registration_stays_until_the_new_one_has_a_result_and_goes_with_it() {
    assert!(registered_again(web(80, "new"), "refused").consul.originals.is_empty());
    assert!(registered_again(web(81, "new"), "refused").consul.originals.is_empty());
    assert_eq!(registered_again(web(80, "new"), "TTL expired").consul.originals.len(), 1);

    let mut agents = registered_again(web(80, "new"), "");
    assert!(agents.seen_at(PrimaryAgent::Shoal).contains(&&web(80, "old")));
    agents.shoal.originals.clear();
    agents.sync(PrimaryAgent::Shoal);
    assert!(agents.consul.originals.is_empty());
}

#[test]
fn registration_at_the_other_agent_replaces_nothing() {
    for primary in [PrimaryAgent::Consul, PrimaryAgent::Shoal] {
        for port in [80, 81] {
            let mut agents = TwoAgents::default();
            agents.at(primary).originals.insert("web".to_owned(), web(80, "a"));
            agents.sync(primary);
            agents.at(other(primary)).originals.insert("web".to_owned(), web(port, "a"));
            for primary in [primary, other(primary)] {
                (0..4).for_each(|_| agents.sync(primary));
                assert_eq!((agents.consul.originals.len(), agents.shoal.originals.len()), (1, 1));
            }
        }
    }
}

#[test]
fn old_registration_stays_until_the_new_one_has_its_maintenance() {
    let check = json!({"CheckID": "_service_maintenance:web", "ServiceID": "web", "Status": "critical", "Notes": "disk"});
    let maintenance = || ("m".to_owned(), serde_json::from_value(check.clone()).unwrap());
    let mut agents = registered_again(web(80, "new"), "");
    agents.consul.checks.extend([maintenance()]);
    agents.shoal.checks.clear();
    agents.sync(PrimaryAgent::Shoal);
    assert_eq!(
        agents.handovers.inherited_maintenances(&agents.consul, &agents.shoal),
        [("web", "disk")].into()
    );
    agents.shoal.checks.extend([maintenance()]);
    assert_eq!(agents.handovers.finished(&agents.consul, &agents.shoal), ["web"]);
}

#[test]
fn worker_replaces_only_its_own_registration() {
    for port in [0, 80] {
        let mut agents = TwoAgents::default();
        agents.consul.originals.extend(["w1", "w2", "w3"].map(|id| (id.to_owned(), web(port, "a"))));
        agents.sync(PrimaryAgent::Consul);
        agents.shoal.originals.insert("w1".to_owned(), web(port, "a"));
        (0..4).for_each(|_| agents.sync(PrimaryAgent::Shoal));
        assert_eq!(Vec::from_iter(agents.consul.originals.keys()), ["w2", "w3"], "port {port}");
    }
}

#[test]
fn old_registration_stays_until_the_copy_of_the_new_one_has_its_status() {
    let check = |id: &str, service: &str, status: &str| {
        let check = json!({"CheckID": id, "ServiceID": service, "Status": status});
        (id.to_owned(), serde_json::from_value(check).unwrap())
    };
    let mut agents = registered_again(web(80, "new"), "");
    agents.shoal.checks.extend([check("up", "web", "passing")]);
    for (status, finished) in [("critical", 0), ("passing", 1)] {
        agents.consul.checks.extend([check("shoal:web:up", "shoal:web", status)]);
        assert_eq!(agents.handovers.finished(&agents.consul, &agents.shoal).len(), finished, "{status}");
    }
}
