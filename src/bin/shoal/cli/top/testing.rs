//! A model of a busy cluster, for tests.

use super::super::support::service_health::{HealthTable, ServiceOverview};
use super::super::support::status_age::Troubles;
use super::feed::Polled;
use super::model::Model;
use serde_json::{Value, json};
use shoal::client::WatchEvent;
use shoal_types::api::{Routing, RoutingRow};
use shoal_types::{Health, InstanceCause};
use std::time::Duration;

fn status(times: u64) -> Value {
    json!({"node": "n1", "cluster": "shoal", "local_health": 1,
        "members": {"alive": 2, "suspect": 1, "failed": 1, "left": 0},
        "catalog": {"instances": 3, "checks": 4, "services": 1},
        "view": {"age_s": 0.2}, "convergence": {"since_difference_s": 130.0},
        "counters": {
            "shoal_datagrams_received_total": 20 * times, "shoal_datagrams_received_bytes_total": 4_000 * times,
            "shoal_datagrams_sent_total": 10 * times, "shoal_datagrams_sent_bytes_total": 1_000 * times,
            "shoal_probes_sent_total": 2 * times}})
}

fn polled(seconds: u64, times: u64) -> Polled {
    let member = |n: u32, status: &str, rtt_ms: Value| {
        let member = json!({"name": format!("n{n}"), "address": format!("10.0.0.{n}:7946"), "status": status,
            "tags": {"rack": format!("r{n}")}, "rtt_ms": rtt_ms, "since_unix_ms": 40_000});
        serde_json::from_value(member).expect("a member")
    };
    let check = |node: &str, id: &str, service_id: &str, status: &str| {
        let check = json!({"Node": node, "CheckID": id, "Status": status, "ServiceID": service_id,
            "ServiceName": if service_id.is_empty() { "" } else { "web" }, "Output": "because\nof this"});
        serde_json::from_value(check).expect("a check")
    };
    let instance = |node: &str, status, routing| RoutingRow {
        node: node.to_owned(),
        id: "web".to_owned(),
        service: "web".to_owned(),
        status,
        routing,
        ..RoutingRow::default()
    };
    let excluded = |cause| Routing::new(Some(InstanceCause::Critical), Some(cause));
    let instances = vec![
        instance("n1", Health::Passing, Routing { zone: Some("a".to_owned()), ..Routing::new(None, None) }),
        instance("n2", Health::Critical, excluded(InstanceCause::Critical)),
        instance("n3", Health::Critical, Routing { priority: 1, ..excluded(InstanceCause::HostFailed) }),
    ];
    let report = json!({"service": "web", "health": "degraded", "since_unix_ms": 0, "reason": "", "instances": 3,
        "usable": 1, "returned": 1, "single_writer": false, "drained": false});
    let report = serde_json::from_value(report).expect("a report");
    Polled {
        at: Duration::from_secs(seconds),
        unix_ms: Some(160_000),
        status: status(times),
        members: vec![
            member(1, "alive", json!(null)),
            member(2, "suspect", json!(2.0)),
            member(3, "failed", json!(null)),
            member(4, "alive", json!(0.3)),
        ],
        checks: Some((
            vec![
                check("n1", "service:web", "web", "passing"),
                check("n2", "service:web", "web", "critical"),
                check("n3", "service:web", "web", "passing"),
                check("n3", "serfHealth", "", "critical"),
            ],
            Troubles::of(&[("n2", "service:web", 40_000), ("n3", "serfHealth", 100_000)]),
            ServiceOverview::group(instances, HealthTable::from_iter([report]), true),
        )),
    }
}

/// Returns a model with four members, three instances of one service and one event, 80 seconds after the
/// start.
pub(super) fn busy() -> Model {
    let mut model = Model::new();
    model.apply_poll(polled(10, 1));
    model.apply_poll(polled(12, 2));
    model.now = Duration::from_secs(75);
    model.apply_event(&change(json!({"index": 5, "kind": "check-changed", "node": "n3", "service": "web",
        "previous": "passing", "status": "critical", "subject": "web", "text": "check service:web is critical",
        "check": {"id": "service:web", "status": "critical", "service_id": "web"}})));
    model.now = Duration::from_secs(80);
    model
}

/// Returns a change as the agent sends it.
pub(super) fn change(raw: Value) -> WatchEvent {
    let part = |key: &str| raw.get(key).cloned();
    let change = shoal::client::Change {
        index: raw["index"].as_u64().unwrap_or(0),
        kind: raw["kind"].as_str().unwrap_or_default().to_owned().into(),
        member: None,
        instance: part("instance").and_then(|value| serde_json::from_value(value).ok()),
        check: part("check").and_then(|value| serde_json::from_value(value).ok()),
        raw,
    };
    WatchEvent::Change(Box::new(change))
}
