//! Real agents whose data directory belongs to other keys than their configuration.

use crate::support::{self, Agent, PATIENCE, Place};
use shoal_protocol::model::KeyMaterial;
use std::fs;
use std::os::unix::fs::PermissionsExt;

const DEADLINE: &str = "former_until = 2100-01-01T00:00:00Z";

pub(crate) fn key(byte: u8) -> KeyMaterial {
    KeyMaterial::from_bytes([byte; 32])
}

/// Writes a key file, and returns its path.
pub(crate) fn key_file(place: &Place, byte: u8) -> String {
    let path = place.path(&format!("key-{byte}"));
    fs::write(&path, key(byte).to_base64()).expect("is written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("the file is ours");
    path.display().to_string()
}

/// Starts an agent with these lines in its configuration, at the address of its last run if there was one.
pub(crate) fn start(place: &Place, node: &str, last: Option<Agent>, lines: &[&str]) -> Agent {
    let gossip = last.as_ref().map_or("127.0.0.1:0".to_owned(), Agent::gossip);
    last.into_iter().for_each(Agent::kill);
    fs::write(place.path("agent.toml"), lines.join("\n")).expect("is written");
    place.start_at(node, &gossip, &["--config", &place.path("agent.toml").display().to_string()])
}

pub(crate) fn keyed(place: &Place, byte: u8) -> String {
    format!("key_file = {:?}", key_file(place, byte))
}

pub(crate) fn joins(agent: &Agent) -> String {
    format!("join = [{:?}]", agent.gossip())
}

pub(crate) fn run(agent: &Agent, args: &[&str]) -> support::Finished {
    let socket = ["--socket".to_owned(), agent.socket().display().to_string()];
    support::finish(&args.iter().map(|arg| (*arg).to_owned()).chain(socket).collect::<Vec<_>>())
}

pub(crate) fn until_members(agent: &Agent, expected: &[(&str, &str)]) {
    agent.get_until("/v1/shoal/members", |members| {
        let all = members.as_array().into_iter().flatten();
        let mut found: Vec<_> = all.filter_map(|it| it["name"].as_str().zip(it["status"].as_str())).collect();
        found.sort_unstable();
        found == expected
    });
}

pub(crate) fn key_ids(agent: &Agent) -> Vec<serde_json::Value> {
    agent.get("/v1/shoal/keyring").json()["keys"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| it["id"].clone())
        .collect()
}

#[test]
fn host_stays_in_its_cluster_until_the_new_one_responds_and_then_takes_nothing_along() {
    let places = [Place::new(), Place::new(), Place::new()];
    let staging = start(&places[0], "staging", None, &[&keyed(&places[0], 1)]);
    let host = start(&places[1], "host", None, &[&keyed(&places[1], 1), &joins(&staging)]);
    assert_eq!(run(&staging, &["register", "db", "5432"]).code, Some(0));
    assert_eq!(run(&host, &["register", "web", "80"]).code, Some(0));
    let production = start(&places[2], "production", None, &[&keyed(&places[2], 2)]);
    production.signal(nix::sys::signal::Signal::SIGSTOP);
    host.get_until("/v1/catalog/services", |services| services.get("db").is_some());
    // The address book is saved with the next registration.
    assert_eq!(run(&host, &["register", "web", "80"]).code, Some(0));

    let host = start(&places[1], "host", Some(host), &[&keyed(&places[1], 2), &joins(&production)]);
    host.get_until("/v1/catalog/services", |services| services.get("db").is_some());
    assert!(run(&host, &["doctor"]).out.contains("key_file_unused"));
    assert_eq!(run(&host, &["reload"]).code, Some(0));

    production.signal(nix::sys::signal::Signal::SIGCONT);
    until_members(&staging, &[("host", "left"), ("staging", "alive")]);
    for agent in [&host, &production] {
        until_members(agent, &[("host", "alive"), ("production", "alive")]);
        agent.get_until("/v1/catalog/services", |it| it.get("web").is_some() && it.get("db").is_none());
        assert_eq!(key_ids(agent), [key(2).id().to_string()]);
    }
    host.get_until("/v1/shoal/history", |events| {
        events.to_string().contains("moved to the cluster with key")
    });
    assert_eq!(key_ids(&staging), [key(1).id().to_string()]);
    assert!(places[1].path(&format!("data/keyring.former-{}", key(1).id())).exists());
    let host = start(&places[1], "host", Some(host), &[&keyed(&places[1], 2)]);
    assert_eq!(key_ids(&host), [key(2).id().to_string()]);
}

#[test]
fn hosts_that_move_together_all_leave_their_former_cluster() {
    let places = [Place::new(), Place::new(), Place::new()];
    let stays = start(&places[0], "stays", None, &["cluster = 'inside'"]);
    let [one, two] = [(1, "one"), (2, "two")]
        .map(|(at, node)| start(&places[at], node, None, &["cluster = 'inside'", &joins(&stays)]));
    for host in [&one, &two] {
        until_members(host, &[("one", "alive"), ("stays", "alive"), ("two", "alive")]);
        // The address book is saved with the next registration.
        assert_eq!(run(host, &["register", "web", "80"]).code, Some(0));
    }
    let one = start(&places[1], "one", Some(one), &["cluster = 'dmz'"]);
    let two = start(&places[2], "two", Some(two), &["cluster = 'dmz'", &joins(&one)]);
    until_members(&stays, &[("one", "left"), ("stays", "alive"), ("two", "left")]);
    until_members(&two, &[("one", "alive"), ("two", "alive")]);
}

#[test]
fn host_that_moves_to_a_cluster_without_a_key_sets_its_keys_aside() {
    let places = [Place::new(), Place::new()];
    let lab = start(&places[0], "lab", None, &["cluster = 'lab'"]);
    let mut host = start(&places[1], "host", None, &[&keyed(&places[1], 1)]);
    for _ in 0..2 {
        host = start(&places[1], "host", Some(host), &["cluster = 'lab'", &joins(&lab)]);
        until_members(&host, &[("host", "alive"), ("lab", "alive")]);
    }
    assert!(places[1].path(&format!("data/keyring.former-{}", key(1).id())).exists());
}

#[test]
fn saved_keyring_without_a_key_file_is_named_with_the_command_that_removes_it() {
    let place = Place::new();
    let agent = start(&place, "one", None, &[&keyed(&place, 1)]);
    let agent = start(&place, "one", Some(agent), &["allow_plaintext = true"]);
    let command = format!("mv {0} {0}.old", place.path("data/keyring").display());
    let report = agent.get("/v1/shoal/migration").json();
    assert!(report["warnings"][0]["remedy"].as_str().is_some_and(|it| it.contains(&command)), "{report}");
    assert!(agent.log().contains(&command) && key_ids(&agent).len() == 1, "{}", agent.log());
}

#[test]
fn any_member_shows_who_has_changed_and_the_leaked_key_cannot_be_installed() {
    let places = [Place::new(), Place::new()];
    let first = start(&places[0], "first", None, &[&keyed(&places[0], 1)]);
    let second = start(&places[1], "second", None, &[&keyed(&places[1], 1), &joins(&first)]);
    until_members(&first, &[("first", "alive"), ("second", "alive")]);
    assert_eq!(run(&first, &["migration"]).out, "no live member is configured for a migration\n");
    let former = format!("former_key_file = {:?}\n{DEADLINE}", key_file(&places[1], 1));
    let second = start(&places[1], "second", Some(second), &[&keyed(&places[1], 2), &joins(&first), &former]);
    assert!(second.log().contains("is more than 30 days away"), "{}", second.log());
    for agent in [&first, &second] {
        let is_half = |it: &support::Finished| {
            it.out.starts_with(&format!("1 of 2 members have changed to key {}", key(2).id()))
        };
        let shown =
            support::poll(PATIENCE, || Some(run(agent, &["migration"])).filter(is_half)).expect("is shown");
        assert!(shown.code == Some(1) && shown.out.contains("first   alive   no"), "{}", shown.out);
        let doctor = run(agent, &["doctor"]).out;
        assert!(doctor.contains("deadline_far") && !doctor.contains("key_missing"), "{doctor}");
    }
    let refused = run(&second, &["keyring", "install", "--key-file", &key_file(&places[1], 1)]);
    assert!(refused.code == Some(1) && refused.err.contains("because it had leaked"), "{}", refused.err);
}

#[test]
fn unchanged_host_refuses_to_spread_the_new_key() {
    let places = [Place::new(), Place::new()];
    let first = start(&places[0], "first", None, &[&keyed(&places[0], 1)]);
    let former = format!("former_key_file = {:?}\n{DEADLINE}", key_file(&places[1], 1));
    let _second = start(&places[1], "second", None, &[&keyed(&places[1], 2), &joins(&first), &former]);
    first.get_until("/v1/shoal/migration", |report| report["migration"].is_object());
    let refused = run(&first, &["keyring", "install", "--key-file", &key_file(&places[0], 2)]);
    assert!(refused.code == Some(1) && refused.err.contains("this host's key on second"), "{}", refused.err);
    fs::write(places[0].path("key-1"), key(2).to_base64()).expect("is written");
    let refused = run(&first, &["reload"]);
    assert!(refused.code != Some(0) && refused.err.contains("on other members"), "{}", refused.err);
    assert_eq!(key_ids(&first), [key(1).id().to_string()]);
}

#[test]
fn former_settings_that_do_not_match_the_host_are_no_finished_migration() {
    for is_rename in [false, true] {
        let place = Place::new();
        let agent = start(&place, "one", None, &[&keyed(&place, 1)]);
        let mistake = if is_rename {
            "cluster = \"prod\"\nformer_cluster = \"shaol\"".to_owned()
        } else {
            format!("former_key_file = {:?}", key_file(&place, 2))
        };
        let agent = start(&place, "one", Some(agent), &[&keyed(&place, 1), &mistake, DEADLINE]);
        agent.get_until("/v1/shoal/migration", |report| report["warnings"][0]["name"] == "former_mismatch");
        let shown = run(&agent, &["migration"]);
        assert!(shown.code == Some(1) && shown.out.starts_with("0 of 1 members"), "{}", shown.out);
        assert!(run(&agent, &["doctor"]).out.contains("former_mismatch"));
    }
}

#[test]
fn host_that_was_cut_off_before_a_restart_is_listed_by_its_address() {
    let places = [Place::new(), Place::new()];
    let first = start(&places[0], "first", None, &[&keyed(&places[0], 1)]);
    let second = start(&places[1], "second", None, &[&keyed(&places[1], 1), &joins(&first)]);
    until_members(&second, &[("first", "alive"), ("second", "alive")]);
    // The address book is saved with the next registration.
    assert_eq!(run(&second, &["register", "web", "80"]).code, Some(0));
    let former =
        format!("former_key_file = {:?}\nformer_until = 2020-01-01T00:00:00Z", key_file(&places[1], 1));
    let second = start(&places[1], "second", Some(second), &[&keyed(&places[1], 2), &former]);
    let shown = run(&second, &["migration"]);
    assert!(
        shown.code == Some(1) && shown.out.contains(&format!("{}  unreached", first.gossip())),
        "{}",
        shown.out
    );
}

#[test]
fn host_that_reaches_nobody_reports_no_finished_migration() {
    let places = [Place::new(), Place::new()];
    let first = start(&places[0], "first", None, &[&keyed(&places[0], 1)]);
    let second = start(&places[1], "second", None, &[&keyed(&places[1], 1), &joins(&first)]);
    until_members(&second, &[("first", "alive"), ("second", "alive")]);
    // The address book is saved with the next registration.
    assert_eq!(run(&second, &["register", "web", "80"]).code, Some(0));
    first.kill();
    let former = format!("former_key_file = {:?}\n{DEADLINE}", key_file(&places[1], 1));
    let second = start(&places[1], "second", Some(second), &[&keyed(&places[1], 2), &former]);
    let shown = run(&second, &["migration"]);
    assert!(shown.code == Some(1) && shown.out.starts_with("1 of 2 members"), "{}", shown.out);
}

#[test]
fn deadlines_that_differ_are_reported() {
    let (places, rename) = ([Place::new(), Place::new()], "cluster = \"prod\"\nformer_cluster = \"shoal\"");
    let first = start(&places[0], "first", None, &[&keyed(&places[0], 1), rename, DEADLINE]);
    let earlier = "former_until = 2080-01-01T00:00:00Z";
    let _second =
        start(&places[1], "second", None, &[&keyed(&places[1], 1), rename, earlier, &joins(&first)]);
    let differs = || {
        run(&first, &["migration"])
            .out
            .contains("deadlines differ, and the one on second is in")
            .then_some(())
    };
    assert!(support::poll(PATIENCE, differs).is_some());
}
