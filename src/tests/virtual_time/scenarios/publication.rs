//! The simulator configures its agents itself, so they could publish something other than real agents do, and hide shipped code.

use super::*;
use crate::model::{CheckRecord, CheckStatus, Entry, EntryKey, Extensions, NodeRecord};
use crate::sim::scenario::service;
use crate::sim::{Conditions, NodeSpec, World};
use crate::virtual_time::host::key;

const CHECK: &str = "service:cart";
const REMOVAL_DELAY: Duration = seconds(600);

/// The version without its build name, and all fields and marks.
fn description(node: &NodeRecord) -> (&str, &Extensions) {
    (node.agent_version.split('+').next().unwrap(), &node.extensions)
}

/// The records of a simulated node and of its critical check.
fn simulated_records() -> (NodeRecord, CheckRecord) {
    let mut cart = service("cart", "cart");
    cart.checks[0].initial_status = Some(CheckStatus::Critical);
    cart.checks[0].deregister_critical_after = Some(REMOVAL_DELAY);
    let check = EntryKey::Check(cart.checks[0].id.clone());
    let mut world = World::new("publication", 1, Conditions::default());
    let host = world.add_host(NodeSpec { services: vec![cart], keys: vec![key(1)], ..NodeSpec::named("h1") });
    world.start(host);
    world.run_for(seconds(5));

    let entry = |key| world.agent(host).unwrap().entry(world.name_of(host).key(), key).unwrap().2;
    match (entry(&EntryKey::Node), entry(&check)) {
        (Entry::Node(node), Entry::Check(check)) => (node, check),
        other => panic!("{other:?} are not the records of a node and a check"),
    }
}

#[test]
fn simulated_agent_publishes_what_a_real_one_does() {
    let (node, check) = simulated_records();
    assert!(!check.extensions.is_empty(), "the check has its removal delay");

    passes(&DayPlan::calm(2), async move |day| {
        let reader = day.judge.borrow().view_of(FIRST).unwrap();
        day.judge.borrow_mut().retire();
        let definition = json!({
            "Name": check.name, "TTL": "1h", "Status": "critical",
            "DeregisterCriticalServiceAfter": format!("{}s", REMOVAL_DELAY.as_secs()),
        });
        insist(HostId(1), REGISTER, &json!({"Name": "cart", "Port": 8_080, "Check": definition})).await;
        sleep(seconds(5)).await;

        let view = reader.load();
        assert_eq!(description(&view.member("h1").unwrap().record), description(&node));
        let cart = view.node("h1").unwrap().instances.get("cart").unwrap();
        assert_eq!(cart.checks.get(CHECK).unwrap().record.unpack(), check);
    });
}
