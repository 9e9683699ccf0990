//! Compares all that explains lookups with the section "Verdicts" of `docs/reference/service-health.md`, and with a real lookup.

use super::catalog::{AddressKind, HostState, ModelCatalog, ModelCluster, ModelInstance};
use super::interfaces::ServingAgent;
use super::rule;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use serde_json::{Value, json};
use shoal_protocol::model::CheckStatus;
use std::collections::BTreeSet;

/// The verdict and its cause.
fn expected(cluster: &ModelCluster, instance: &ModelInstance) -> (&'static str, Option<&'static str>) {
    let (host, writers) = (instance.host, rule::writers(cluster));
    let is_candidate = writers.iter().flatten().any(|writer| writer.number == instance.number);
    let is_down = matches!(host.state, HostState::Failed | HostState::JustBack);
    let is_critical = instance.status == CheckStatus::Critical;
    let is_loopback = instance.address == AddressKind::Loopback && host.number != 1;
    let is_vetoed = writers.is_some() && !is_candidate;
    let (verdict, cause) = match host.state {
        _ if host.is_drained => ("excluded", "maintenance"),
        _ if is_candidate && writers.is_some_and(|all| all.len() > 1) => ("excluded", "conflict"),
        HostState::Failed => ("excluded", "host_failed"),
        _ if is_down && (is_critical || is_vetoed || is_loopback) => ("excluded", "host_failed"),
        _ if is_critical => ("excluded", "critical"),
        _ if is_vetoed => ("excluded", "not_writer"),
        _ if is_loopback => ("excluded", "loopback"),
        HostState::JustBack => ("last_resort", "quarantined"),
        _ if instance.status == CheckStatus::Warning => ("usable", "warning"),
        _ if host.warns => ("usable", "node_warning"),
        _ if rule::is_silent(instance) => ("usable", "silent"),
        HostState::AgentSilent => ("usable", "unchecked"),
        HostState::Flapping => ("usable", "flapping"),
        HostState::Responding | HostState::Silent => return ("usable", None),
    };
    (verdict, Some(cause))
}

fn find<'a>(list: &'a [Value], pointer: &str, id: &str) -> Option<&'a Value> {
    list.iter().find(|item| item.pointer(pointer).unwrap() == id)
}

#[test]
fn every_screen_shows_the_same_verdict() {
    let mut seen = BTreeSet::new();
    for seed in shoal_testkit::seeds(0..200) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut catalog = ModelCatalog::draw(&mut rng);
        let mut agent = ServingAgent::start(&catalog);
        for round in 0..10 {
            let context = format!("seed {seed}, round {round}\n{catalog}");
            let list = |path: &str| agent.get(path).as_array().unwrap().clone();
            let [resolved, ranked, rows, causes, reports] = [
                "/v1/shoal/resolve/web",
                "/v1/health/service/web?ranked",
                "/v1/shoal/routing",
                "/v1/shoal/routing?causes",
                "/v1/shoal/services",
            ]
            .map(list);
            let (streamed, report) = (agent.streamed(), &reports[0]);
            let (has_single_writer, reason) =
                (rule::writers(&catalog.own).is_some(), report["reason"].as_str().unwrap());
            for instance in &catalog.own.instances {
                let (id, (verdict, cause)) =
                    (format!("i{}", instance.number), expected(&catalog.own, instance));
                let has_writer = rule::writers(&catalog.own).is_some_and(|writers| writers.len() == 1);
                let cause = if cause == Some("critical") && has_writer { Some("not_writer") } else { cause };
                let context = format!("{id} in {context}");
                seen.extend(cause);
                let entry = find(&ranked, "/Service/ID", &id).unwrap();
                assert_eq!(
                    (&entry["Verdict"], &entry["Cause"]),
                    (&json!(verdict), &json!(cause)),
                    "{context}"
                );
                assert_eq!(entry["SingleWriter"] == true, has_single_writer, "{context}");

                let row = find(&rows, "/id", &id).unwrap();
                assert_eq!(row["verdict"], verdict, "{context}");
                assert_eq!(row["returned"], find(&resolved, "/id", &id).is_some(), "{context}");
                let shown = match cause {
                    _ if verdict == "usable" && row["returned"] == false => entry["LeftOut"].clone(),
                    _ => json!(cause),
                };
                assert_eq!(row["cause"], shown, "{context}");
                assert_eq!(find(&causes, "/id", &id), (!shown.is_null()).then_some(row), "{context}");
                for (field, value) in
                    find(&streamed, "/service/ID", &id).unwrap()["routing"].as_object().unwrap()
                {
                    assert_eq!(&row[field], value, "{field} of {context}");
                }
                let is_barred = instance.address == AddressKind::Loopback && instance.host.number != 1;
                assert_eq!(
                    find(&streamed, "/service/ID", &id).unwrap()["barred_by"] == "loopback",
                    is_barred,
                    "{context}"
                );
                if report["health"] != "conflict" {
                    assert!(
                        row["label"].as_str().is_none_or(|label| reason.contains(label)),
                        "{reason}: {context}"
                    );
                }
            }
            let counted = |row: &&Value| !has_single_writer || row["verdict"] == "usable";
            let has_problem = rows.iter().filter(counted).any(|row| row["problem"] == true);
            let counts = format!("{} of {} returned", resolved.len(), rows.len());
            assert_eq!(report["returned"], resolved.len(), "{context}");
            assert!(reason.contains(&counts) || report["health"] == "conflict", "{reason}: {context}");
            match report["health"].as_str().unwrap() {
                "healthy" => assert!(!has_problem && !resolved.is_empty(), "{context}"),
                "degraded" => assert!(has_problem && !resolved.is_empty(), "{context}"),
                "standby" | "last_resort" => assert!(!resolved.is_empty(), "{context}"),
                _ => assert!(resolved.is_empty(), "{context}"),
            }
            catalog.change(seed % 3 == 0, &mut rng);
            agent.show(&catalog);
        }
    }
    assert_eq!(seen.len(), 12, "every cause of the model has occurred: {seen:?}");
}
