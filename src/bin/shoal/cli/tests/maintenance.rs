//! Tests which instances `shoal maintenance --service` selects.

use super::{answer, answer_json, refused, shoal};
use crate::cli::Exit;
use shoal::agent::testing::TestAgent;

/// An agent with instances of these IDs and service names.
fn agent_with(instances: &[(&str, &str)]) -> TestAgent {
    let agent = TestAgent::start();
    for (id, name) in instances {
        answer(&agent, &["register", name, "--id", id]);
    }
    agent
}

/// The IDs that `shoal maintenance` lists with these flags.
fn listed(agent: &TestAgent, flags: &[&str]) -> Vec<String> {
    let rows = answer_json(agent, &[&["maintenance"], flags].concat());
    rows.as_array().expect("a list").iter().map(|row| row["id"].as_str().expect("an ID").to_owned()).collect()
}

#[test]
fn name_selects_all_local_instances_of_the_service_in_any_case() {
    let agent = agent_with(&[("a", "web"), ("b", "Web"), ("db", "db"), ("web-x", "other")]);
    answer(&agent, &["maintenance", "on", "--service", "db"]);

    let said = answer(&agent, &["maintenance", "on", "--service", "WEB", "--all-instances"]);
    assert_eq!(said, "a is in maintenance\nb is in maintenance\n");
    assert_eq!(listed(&agent, &[]), ["a", "b", "db"]);
    assert_eq!(listed(&agent, &["--service", "web", "--all-instances"]), ["a", "b"]);
    assert_eq!(listed(&agent, &["--service", "b"]), ["b"]);

    let said = answer(&agent, &["maintenance", "off", "--service", "web", "--all-instances"]);
    assert_eq!(said, "a is out of maintenance\nb is out of maintenance\n");
    assert_eq!(listed(&agent, &[]), ["db"]);
}

#[test]
fn id_that_is_also_a_name_selects_one_instance_unless_all_are_asked_for() {
    let agent = agent_with(&[("web", "web"), ("web-8081", "web")]);

    let (exit, _, note) = shoal(&agent, &["maintenance", "on", "--service", "web"]);
    assert_eq!(exit, Exit::Done);
    assert!(note.contains("add --all-instances to include web-8081"), "{note}");
    assert_eq!(listed(&agent, &[]), ["web"]);

    answer(&agent, &["maintenance", "on", "--service", "web", "--all-instances"]);
    assert_eq!(listed(&agent, &["--service", "web"]), ["web"]);
    assert_eq!(listed(&agent, &["--service", "web", "--all-instances"]), ["web", "web-8081"]);

    let (_, _, note) = shoal(&agent, &["maintenance", "off", "--service", "web"]);
    assert!(note.contains("web-8081 stays in maintenance"), "{note}");
    assert_eq!(listed(&agent, &[]), ["web-8081"]);
}

#[test]
fn id_of_an_instance_that_has_gone_does_not_select_its_siblings() {
    let agent = agent_with(&[("web-8081", "web")]);
    for state in ["on", "off"] {
        let before = listed(&agent, &[]);

        let (exit, err) = refused(&agent, &["maintenance", state, "--service", "web"]);

        assert_eq!((exit, listed(&agent, &[])), (Exit::No, before));
        assert!(err.contains("expected one of web-8081, or --all-instances"), "{err}");
        answer(&agent, &["maintenance", "on", "--service", "web-8081"]);
    }
}

#[test]
fn mistyped_name_changes_nothing_and_gets_a_suggestion() {
    let agent = agent_with(&[("a", "payments")]);
    let (exit, err) = refused(&agent, &["maintenance", "on", "--service", "paymnets"]);
    assert_eq!(exit, Exit::No);
    assert!(err.contains("did you mean \"payments\"?"), "{err}");
    assert_eq!(listed(&agent, &[]), [""; 0]);
}
