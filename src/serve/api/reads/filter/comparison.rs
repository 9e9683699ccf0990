//! Compares the evaluator with the [reference], on the objects of the API and with random expressions.

use super::reference;
use super::schema::{FieldKind, Schema};
use super::{AGENT_SERVICE, Filter, HEALTH_CHECK, MEMBER, NODE, NODE_SERVICE, SERVICE_ENTRY, SERVICE_NODE};
use crate::model::{
    CheckId, CheckRecord, CheckStatus, Generation, MemberStatus, NodeId, NodeName, NodeRecord, PackedCheck,
    ServiceRecord, TaggedAddress, Version, Weights,
};
use crate::serve::api::reads::member_shape::MemberJson;
use crate::serve::api::reads::shapes::{
    AgentService, HealthCheck, NodeJson, NodeService, ServiceEntry, ServiceNode,
};
use crate::serve::api::testing::{World, key, service_record};
use crate::view::View;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Texts that occur in the elements, as names, keys or values, and some that do not.
const TEXTS: [&str; 18] = [
    "", "a", "b", "env", "rack", "lan", "lan_ipv6", "web", "web-1", "n2", "10.0.0.1", "fd00::7", "dc1",
    "passing", "critical", "1", "serf", "ä\"",
];
const NUMBERS: [u16; 5] = [0, 1, 4, 80, 443];

fn pick<T: Copy>(rng: &mut SmallRng, from: &[T]) -> T {
    *from.choose(rng).expect("is not empty")
}

fn some_texts(rng: &mut SmallRng) -> Vec<String> {
    (0..rng.random_range(0..3)).map(|_| pick(rng, &TEXTS).to_owned()).collect()
}

fn some_pairs(rng: &mut SmallRng) -> BTreeMap<String, String> {
    some_texts(rng).into_iter().map(|key| (key, pick(rng, &TEXTS).to_owned())).collect()
}

fn service(rng: &mut SmallRng, number: usize) -> ServiceRecord {
    let tagged = some_texts(rng)
        .into_iter()
        .map(|tag| (tag, TaggedAddress { address: pick(rng, &TEXTS).to_owned(), port: pick(rng, &NUMBERS) }));
    let tagged_addresses = tagged.collect();
    ServiceRecord {
        tags: some_texts(rng),
        meta: some_pairs(rng),
        address: pick(rng, &TEXTS).to_owned(),
        socket_path: pick(rng, &TEXTS).to_owned(),
        enable_tag_override: rng.random(),
        weights: Weights { passing: pick(rng, &NUMBERS), warning: 1 },
        tagged_addresses,
        ..service_record(&format!("web-{number}"), pick(rng, &["web", "db"]), &[], pick(rng, &NUMBERS))
    }
}

/// Two nodes, one of them with an IPv6 address, with random instances and checks.
fn world(rng: &mut SmallRng) -> Arc<View> {
    let world = World::new();
    world.node("n2", 2, MemberStatus::Alive);
    let address = "[fd00::7]:7946".parse().expect("an address");
    let record = NodeRecord {
        tags: some_pairs(rng),
        ..NodeRecord::new(NodeName::new("n2").expect("valid"), NodeId(rng.random()), address)
    };
    world.edit(|builder| builder.set_node(key("n2"), Some((Generation(1), Version(2), record))));
    for number in 0..6 {
        let (node, record) = (pick(rng, &["n1", "n2"]), service(rng, number));
        for check in 0..rng.random_range(0..3) {
            let status = pick(rng, &[CheckStatus::Passing, CheckStatus::Warning, CheckStatus::Critical]);
            let id = CheckId::new(format!("{number}-{check}")).expect("valid");
            let of = Some(record.id.clone());
            let check =
                CheckRecord { output: pick(rng, &TEXTS).to_owned(), ..CheckRecord::new(id, of, status) };
            world.edit(|builder| builder.put_check(key(node), PackedCheck::new(&check)));
        }
        world.service(node, record);
    }
    world.context.view.load()
}

/// A selector of a field, and the kind of that field. Selects an object itself only where that is valid.
fn selector(rng: &mut SmallRng, schema: Schema) -> (String, FieldKind) {
    let (name, kind) = pick(rng, schema);
    let inner = |rng: &mut SmallRng, inner: Schema, path: String| {
        let (rest, kind) = selector(rng, inner);
        (format!("{path}.{rest}"), kind)
    };
    let keyed = |rng: &mut SmallRng| format!("{name}[`{}`]", pick(rng, &TEXTS));
    match kind {
        FieldKind::Record(fields) => inner(rng, fields, name.to_owned()),
        FieldKind::Records(fields) if rng.random_ratio(9, 10) => inner(rng, fields, name.to_owned()),
        FieldKind::Map if rng.random_ratio(2, 3) => (keyed(rng), FieldKind::Text),
        FieldKind::MapOf(fields) if rng.random_ratio(2, 3) => {
            let path = keyed(rng);
            inner(rng, fields, path)
        }
        kind => (name.to_owned(), kind),
    }
}

fn condition(rng: &mut SmallRng, schema: Schema) -> String {
    let (selector, kind) = selector(rng, schema);
    let not = pick(rng, &["", "not "]);
    let equals = pick(rng, &["==", "!="]);
    let text = format!("`{}`", pick(rng, &TEXTS));
    match kind {
        FieldKind::Text => match rng.random_range(0..3) {
            0 => format!("{selector} {equals} {text}"),
            1 => format!("{selector} {not}contains {text}"),
            _ => format!("{selector} {not}matches `^{}`", pick(rng, &["", "a", "web|n", "10"])),
        },
        FieldKind::Int => format!("{selector} {equals} {}", pick(rng, &NUMBERS)),
        FieldKind::Bool => format!("{selector} {equals} {}", pick(rng, &["true", "false"])),
        FieldKind::Texts | FieldKind::Map | FieldKind::MapOf(_) if rng.random() => {
            format!("{text} {not}in {selector}")
        }
        FieldKind::Texts
        | FieldKind::Map
        | FieldKind::MapOf(_)
        | FieldKind::Record(_)
        | FieldKind::Records(_) => {
            format!("{selector} is {not}empty")
        }
    }
}

fn expression(rng: &mut SmallRng, schema: Schema, depth: usize) -> String {
    let inner = |rng: &mut SmallRng| expression(rng, schema, depth - 1);
    match rng.random_range(0..6) {
        0 if depth > 0 => format!("({} and {})", inner(rng), inner(rng)),
        1 if depth > 0 => format!("({} or {})", inner(rng), inner(rng)),
        2 if depth > 0 => format!("not ({})", inner(rng)),
        _ => condition(rng, schema),
    }
}

/// Evaluates random expressions on these elements in both ways. Counts the elements that were kept and dropped.
fn compare<T: Serialize>(rng: &mut SmallRng, schema: Schema, elements: &[T], counts: &mut [usize; 2]) {
    for _ in 0..40 {
        let text = expression(rng, schema, 3);
        let filter = Filter::parse(&text, schema).unwrap_or_else(|e| panic!("{text}: {e:?}"));
        for element in elements {
            let kept = filter.keeps(element);
            counts[usize::from(kept)] += 1;
            let json = || serde_json::to_string(element).expect("has JSON");
            assert_eq!(kept, reference::keeps(&text, schema, element), "{text} on {}", json());
        }
    }
}

#[tokio::test]
async fn filters_agree_with_the_json_of_all_elements() {
    let mut counts = [[0; 2]; 7];
    for seed in shoal_testkit::seeds(0..60) {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let view = world(rng);
        let nodes: Vec<NodeJson<'_>> = view.nodes().map(|node| NodeJson::new(node, "dc1")).collect();
        compare(rng, NODE, &nodes, &mut counts[0]);
        let instances = || view.nodes().flat_map(|node| node.instances.values().map(move |i| (node, i)));
        let own: Vec<AgentService<'_>> =
            instances().map(|(_, i)| AgentService::new(i.record.read(), "dc1")).collect();
        compare(rng, AGENT_SERVICE, &own, &mut counts[1]);
        let services: Vec<NodeService<'_>> = instances().map(|(_, i)| NodeService::new(i)).collect();
        compare(rng, NODE_SERVICE, &services, &mut counts[2]);
        let flat: Vec<ServiceNode<'_>> =
            instances().map(|(node, i)| ServiceNode::new(node, i, "dc1")).collect();
        compare(rng, SERVICE_NODE, &flat, &mut counts[3]);
        let checks: Vec<HealthCheck<'_>> = instances()
            .flat_map(|(node, i)| i.checks.values().map(move |check| HealthCheck::new(node, Some(i), check)))
            .collect();
        compare(rng, HEALTH_CHECK, &checks, &mut counts[4]);
        let entries: Vec<ServiceEntry<'_>> =
            instances().map(|(node, i)| ServiceEntry::new(node, i, false, "dc1")).collect();
        compare(rng, SERVICE_ENTRY, &entries, &mut counts[5]);
        let members: Vec<MemberJson> = view.members().map(|member| MemberJson::new(&view, member)).collect();
        compare(rng, MEMBER, &members, &mut counts[6]);
    }
    let least = shoal_testkit::scaled(500) as usize;
    for [dropped, kept] in counts {
        assert!(dropped > least && kept > least, "both results are tested: {counts:?}");
    }
}

/// A misspelt field in a schema would be null in every element.
#[tokio::test]
async fn elements_have_all_fields_of_their_schema() {
    fn check<T: Serialize>(schema: Schema, element: &T) {
        let json = serde_json::to_value(element).expect("has JSON");
        for (name, _) in schema {
            // These belong to Consul's mesh. It leaves them out for ordinary services too.
            assert!(
                json.get(name).is_some() || ["Kind", "Connect", "Proxy"].contains(name),
                "{name} is missing in {json}"
            );
        }
    }
    let world = World::new();
    let mut full = ServiceRecord {
        socket_path: "/run/web.sock".to_owned(),
        tagged_addresses: [("lan".to_owned(), TaggedAddress { address: "a".to_owned(), port: 1 })].into(),
        ..service_record("web-1", "web", &[], 80)
    };
    full.set_locality(&crate::model::ServiceLocality { region: "eu".to_owned(), zone: String::new() });
    world.checked_service("n1", full, CheckStatus::Passing);
    let view = world.context.view.load();
    let (node, instance) = view.instances_of("web").next().expect("is registered");
    check(NODE, &NodeJson::new(node, "dc1"));
    check(AGENT_SERVICE, &AgentService::new(instance.record.read(), "dc1"));
    check(NODE_SERVICE, &NodeService::new(instance));
    check(SERVICE_NODE, &ServiceNode::new(node, instance, "dc1"));
    check(SERVICE_ENTRY, &ServiceEntry::new(node, instance, false, "dc1"));
    let health = instance.checks.values().next().expect("has a check");
    check(HEALTH_CHECK, &HealthCheck::new(node, Some(instance), health));
    check(MEMBER, &MemberJson::new(&view, view.own_member().expect("is known")));
}
