//! Real agents whose key file is replaced by an unrelated one.

use crate::moving::{joins, key, key_ids, keyed, run, start, until_members};
use crate::support::{Agent, PATIENCE, Place, poll};
use std::fs;
use std::os::unix::fs::PermissionsExt;

const HOSTS: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// The hosts of the usable instances of `web`. For a moment, a killed agent's instance ranks behind the others.
fn usable(agent: &Agent) -> Vec<String> {
    let answer = agent.get("/v1/health/service/web?passing&ranked");
    assert_eq!(answer.status, 200, "{}", answer.body);
    let entries = answer.json();
    let names = entries
        .as_array()
        .expect("is a list")
        .iter()
        .map(|entry| entry["Node"]["Node"].as_str().expect("is a name").to_owned());
    let mut names: Vec<String> = names.collect();
    names.sort_unstable();
    names
}

#[test]
fn rolling_restart_onto_a_new_key_file_keeps_lookups_and_drains_and_locks_the_old_key_out() {
    let places = HOSTS.map(|_| Place::new());
    let mut agents = vec![start(&places[0], HOSTS[0], None, &[&keyed(&places[0], 1)])];
    let join = joins(&agents[0]);
    for at in 1..HOSTS.len() {
        agents.push(start(&places[at], HOSTS[at], None, &[&keyed(&places[at], 1), &join]));
    }
    for agent in &agents {
        until_members(agent, &HOSTS.map(|name| (name, "alive")));
        assert_eq!(run(agent, &["register", "web", "80"]).code, Some(0));
    }
    poll(PATIENCE, || agents.iter().all(|agent| usable(agent) == HOSTS).then_some(())).expect("spreads");
    assert_eq!(run(&agents[0], &["maintenance", "on", "--node", "n5"]).code, Some(0));
    let undrained = &HOSTS[..4];
    poll(PATIENCE, || agents.iter().all(|agent| usable(agent) == undrained).then_some(())).expect("spreads");
    let looks_up = |agents: &[Agent]| agents.iter().for_each(|agent| assert_eq!(usable(agent), undrained));

    for at in 0..HOSTS.len() {
        assert!(agents.iter().all(|agent| key_ids(agent) == [key(1).id().to_string()]));
        let last = agents.remove(at);
        agents.insert(at, start(&places[at], HOSTS[at], Some(last), &[&keyed(&places[at], 2), &join]));
        looks_up(&agents);
    }
    poll(PATIENCE, || {
        looks_up(&agents);
        agents.iter().all(|agent| key_ids(agent) == [key(2).id().to_string()]).then_some(())
    })
    .unwrap_or_else(|| panic!("{}", run(&agents[0], &["doctor"]).out));

    let [old, new] = [Place::new(), Place::new()];
    let _old = start(&old, "old", None, &[&keyed(&old, 1), &join]);
    poll(PATIENCE, || agents[0].log().contains("unknown key").then_some(())).expect("is refused");
    agents.push(start(&new, "new", None, &[&keyed(&new, 2), &join]));
    let expected: Vec<_> = HOSTS.into_iter().chain(["new"]).map(|name| (name, "alive")).collect();
    agents.iter().for_each(|agent| until_members(agent, &expected));
    looks_up(&agents);
}

#[test]
fn host_that_has_followed_a_new_seed_meets_its_former_cluster_again_after_the_rollout() {
    let places = [Place::new(), Place::new(), Place::new(), Place::new()];
    let first = start(&places[0], "n1", None, &[&keyed(&places[0], 1)]);
    let [second, early] =
        [1, 2].map(|at| start(&places[at], HOSTS[at], None, &[&keyed(&places[at], 1), &joins(&first)]));
    for agent in [&first, &second, &early] {
        until_members(agent, &[("n1", "alive"), ("n2", "alive"), ("n3", "alive")]);
        assert_eq!(run(agent, &["register", "web", "80"]).code, Some(0));
    }
    let seed = start(&places[3], "n4", None, &[&keyed(&places[3], 2), &joins(&first)]);
    let early = start(&places[2], "n3", Some(early), &[&keyed(&places[2], 2), &joins(&seed)]);
    until_members(&first, &[("n1", "alive"), ("n2", "alive"), ("n3", "left")]);

    let first = start(&places[0], "n1", Some(first), &[&keyed(&places[0], 2), &joins(&second)]);
    let second = start(&places[1], "n2", Some(second), &[&keyed(&places[1], 2), &joins(&first)]);
    poll(PATIENCE, || (key_ids(&first) == [key(2).id().to_string()]).then_some(())).expect("switches");
    assert_eq!(run(&first, &["join", &seed.gossip()]).code, Some(0));

    for agent in [&first, &second, &early] {
        until_members(agent, &[("n1", "alive"), ("n2", "alive"), ("n3", "alive"), ("n4", "alive")]);
        poll(PATIENCE, || (usable(agent) == HOSTS[..3]).then_some(())).expect("has all instances");
    }
}

#[test]
fn reload_with_an_unrelated_key_file_fails_but_revokes_tokens() {
    let places = [Place::new(), Place::new()];
    let token = places[0].path("token");
    fs::write(&token, "secret-0123456789").unwrap();
    fs::set_permissions(&token, fs::Permissions::from_mode(0o600)).unwrap();
    let listens = "http = '127.0.0.1:0'";
    let first = start(
        &places[0],
        "first",
        None,
        &[&keyed(&places[0], 1), listens, &format!("tokens.ci = {token:?}")],
    );
    let second = start(&places[1], "second", None, &[&keyed(&places[1], 1), &joins(&first)]);
    until_members(&first, &[("first", "alive"), ("second", "alive")]);
    fs::write(places[0].path("agent.toml"), [&keyed(&places[0], 2), listens].join("\n")).unwrap();

    let reload = run(&first, &["reload"]);

    assert_ne!(reload.code, Some(0));
    assert!(reload.err.contains("is unrelated") && reload.err.contains("revoked"), "{}", reload.err);
    for agent in [&first, &second] {
        assert_eq!(key_ids(agent), [key(1).id().to_string()]);
    }
}
