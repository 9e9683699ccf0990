//! Checks that affect more than one instance, while a host's registrations are spread over Shoal and a scripted Consul agent.

#![allow(clippy::unwrap_used, reason = "tests of real processes")]

use crate::consul_migration::{change, consul_on, follow};
use crate::other_directories::{health, wait_for};
use crate::support::http_server::ScriptedServer;
use crate::support::{Agent, Place};
use serde_json::{Value, json};

fn consul_with_node_check(status: &str) -> ScriptedServer {
    consul_on("one", json!({}), json!({"disk": {"CheckID": "disk", "Status": status, "Type": "ttl"}}))
}

fn register(agent: &Agent, kind: &str, definition: &Value) {
    assert_eq!(agent.put(&format!("/v1/agent/{kind}/register"), &definition.to_string()).status, 200);
}

#[test]
fn requests_for_a_node_check_reach_consul_with_and_without_instances_there() {
    let (place, consul) = (Place::new(), consul_with_node_check("passing"));
    let agent = place.start("one", &[]);
    let _command = follow(&agent, &consul, "shoal");

    assert_eq!(agent.put("/v1/agent/check/pass/disk?note=first", "").status, 404);
    wait_for(|| change(&consul, "check/update/disk", "first").is_some());
    assert_eq!(agent.put("/v1/agent/check/deregister/ttl", "").status, 200);
    assert_eq!(agent.put("/v1/agent/service/deregister/web", "").status, 200);
    wait_for(|| health(&agent, "consul:web") == 404);
    assert_eq!(agent.put("/v1/agent/check/pass/disk?note=second", "").status, 404);
    wait_for(|| change(&consul, "check/update/disk", "second").is_some());

    assert_eq!(agent.put("/v1/agent/check/deregister/other", "").status, 404);
    assert_eq!(agent.put("/v1/agent/check/deregister/disk", "").status, 200);
    assert!(change(&consul, "check/deregister/disk", "").is_some());
}

#[test]
fn right_to_a_service_does_not_cover_the_node_checks_in_its_copy() {
    let (place, consul) = (Place::new(), consul_with_node_check("passing"));
    std::fs::write(place.path("shoal.toml"), "access = { administer = [] }").unwrap();
    let agent = place.start("one", &["--config", place.path("shoal.toml").to_str().unwrap()]);
    let _command = follow(&agent, &consul, "shoal");

    agent.put("/v1/agent/check/fail/disk", "");
    assert_eq!(agent.put("/v1/agent/check/deregister/disk", "").status, 404);
    assert_eq!(
        [change(&consul, "check/update/disk", ""), change(&consul, "check/deregister", "")],
        [None, None]
    );
}

#[test]
fn node_check_replaces_the_one_in_consul_with_its_first_result() {
    let (place, consul) = (Place::new(), consul_with_node_check("passing"));
    let agent = place.start("one", &[]);
    let _command = follow(&agent, &consul, "shoal");

    register(&agent, "check", &json!({"Name": "disk", "TTL": "1h"}));
    register(&agent, "service", &json!({"Name": "cart"}));
    wait_for(|| change(&consul, "service/register", "shoal:cart").is_some());
    assert_eq!(change(&consul, "", "critical"), None, "a node check does not count before its first result");
    assert_eq!(change(&consul, "check/deregister/disk", ""), None);

    agent.put("/v1/agent/check/pass/disk", "");
    wait_for(|| change(&consul, "check/deregister/disk", "").is_some());
}

#[test]
fn node_check_in_shoal_applies_to_the_instances_in_consul() {
    let (place, consul) = (Place::new(), consul_on("one", json!({}), json!({})));
    let agent = place.start("one", &[]);
    let _command = follow(&agent, &consul, "shoal");
    register(&agent, "check", &json!({"Name": "disk", "TTL": "1h"}));

    for (verb, status) in [("warn", "warning"), ("fail", "critical")] {
        agent.put(&format!("/v1/agent/check/{verb}/disk"), "");
        wait_for(|| change(&consul, "check/update/shoal%2Ddrain%3Aweb", status).is_some());
    }
    agent.put("/v1/agent/check/pass/disk", "");
    wait_for(|| change(&consul, "check/deregister/shoal%2Ddrain%3Aweb", "").is_some());
    assert_eq!(health(&agent, "consul:web"), 200);
}

#[test]
fn node_check_in_consul_applies_to_the_instances_in_shoal() {
    let (place, consul) = (Place::new(), consul_with_node_check("passing"));
    let agent = place.start("one", &[]);
    let _command = follow(&agent, &consul, "shoal");
    register(&agent, "service", &json!({"Name": "cart"}));

    for (verb, status) in [("warn", 429), ("fail", 503), ("pass", 200)] {
        agent.put(&format!("/v1/agent/check/{verb}/disk"), "");
        wait_for(|| health(&agent, "cart") == status);
    }
}

#[test]
fn alias_in_shoal_follows_a_target_that_has_not_moved_yet() {
    let (places, consul) = ([Place::new(), Place::new()], consul_on("one", json!({}), json!({})));
    let one = places[0].start("one", &[]);
    let two = places[1].start("two", &["--join", &one.gossip()]);
    register(&one, "service", &json!({"Name": "front", "Check": {"AliasService": "web"}}));
    register(
        &two,
        "service",
        &json!({"Name": "front", "Check": {"AliasNode": "one", "AliasService": "web"}}),
    );
    let _command = follow(&one, &consul, "shoal");

    for (verb, status) in [("pass", 200), ("fail", 503), ("pass", 200)] {
        one.put(&format!("/v1/agent/check/{verb}/ttl"), "");
        wait_for(|| [health(&one, "front"), health(&two, "front")] == [status; 2]);
    }

    register(&one, "service", &json!({"Name": "web", "Port": 80, "Check": {"TTL": "1h"}}));
    assert_eq!(health(&one, "front"), 200, "the new registration has no result yet");
    one.put("/v1/agent/check/fail/service:web", "");
    assert_eq!(health(&one, "front"), 503);
}

#[test]
fn alias_in_consul_keeps_a_target_with_the_id_of_an_instance_that_has_moved() {
    let front = json!({"front": {"ID": "front", "Service": "front"}});
    let alias = json!({"as": {"CheckID": "as", "ServiceID": "front", "Status": "passing", "Type": "alias"}});
    let (place, consul) = (Place::new(), consul_on("one", front, alias));
    let agent = place.start("one", &[]);
    let _command = follow(&agent, &consul, "shoal");

    register(&agent, "service", &json!({"Name": "web", "Port": 80}));
    wait_for(|| health(&agent, "consul:web") == 404);
    assert!(change(&consul, "service/register", r#""AliasService":"shoal:web""#).is_some());
    assert_eq!(change(&consul, "service/deregister/web", ""), None);

    agent.put("/v1/agent/service/deregister/front", "");
    wait_for(|| change(&consul, "service/deregister/web", "").is_some());
    assert_eq!(health(&agent, "web"), 200);
}
