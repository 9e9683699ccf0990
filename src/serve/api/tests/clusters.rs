//! Reads of linked clusters.

use crate::model::{
    CheckId, CheckRecord, CheckStatus, Generation, InstanceId, MemberStatus, NodeId, NodeKey, NodeRecord,
    PackedCheck, Version,
};
use crate::serve::api::testing::{World, key, member, service_record};
use crate::view::{LinkedCluster, ViewBuilder};
use std::net::SocketAddr;
use std::time::Duration;

/// A view of the cluster `eu` with the instance `web-9` on the node `far`.
fn eu() -> (ViewBuilder, crate::view::ViewReader) {
    let (mut builder, reader) = ViewBuilder::new("eu".to_owned(), NodeKey(0), 1);
    let far = member("far", 9, MemberStatus::Alive);
    let name = crate::model::NodeName::new("far").expect("valid");
    let record = NodeRecord::new(name, NodeId([9; 16]), far.addr);
    let key = far.key;
    builder.set_member(far);
    builder.set_node(key, Some((Generation(1), Version(1), record)));
    let web = service_record("web-9", "web", &["v1"], 8080);
    builder.set_service(key, &web.id.clone(), Some((Generation(1), Version(1), web)));
    builder.publish();
    (builder, reader)
}

fn linked(name: &str, rtt_ms: u64, silent: bool) -> LinkedCluster {
    LinkedCluster {
        name: name.to_owned(),
        silent_since_unix_ms: silent.then_some(5_000),
        rtt: Some(Duration::from_millis(rtt_ms)),
        live: 3,
        services: 1,
        speakers: vec![("far".to_owned(), SocketAddr::from(([10, 0, 0, 9], 7946)))],
        through: vec!["n1".to_owned()],
        is_stale: false,
    }
}

fn world() -> (World, ViewBuilder) {
    let world = World::new();
    let (builder, reader) = eu();
    world.clusters.lock().expect("not poisoned").insert("eu".to_owned(), reader);
    let mut own = world.builder.lock().expect("not poisoned");
    own.set_clusters(vec![linked("ap", 1, true), linked("eu", 80, false), linked("us-2", 20, false)]);
    own.publish();
    drop(own);
    (world, builder)
}

#[tokio::test]
async fn no_read_of_an_unknown_cluster_is_answered_from_this_one() {
    let (world, _eu) = world();
    for path in ["watch", "changes", "members", "troubles"] {
        let answer = world.get(&format!("/v1/shoal/{path}?dc=mars")).await;
        assert_eq!((answer.status, answer.body.as_str()), (500, "No path to datacenter"), "{path}");
    }
}

#[tokio::test]
async fn reads_with_dc_come_from_the_linked_cluster() {
    let (world, _eu) = world();
    let found = world.get("/v1/health/service/web?dc=eu").await;
    assert_eq!(found.json()[0]["Service"]["ID"], "web-9");
    assert_eq!(found.json()[0]["Node"]["Datacenter"], "eu");
    let services = world.get("/v1/catalog/services?dc=eu").await;
    assert_eq!(services.json(), serde_json::json!({ "web": ["v1"] }));
    assert_eq!(world.get("/v1/catalog/nodes?dc=eu").await.json()[0]["Node"], "far");
    let unknown = world.get("/v1/health/service/web?dc=mars").await;
    assert_eq!((unknown.status, unknown.body.as_str()), (500, "No path to datacenter"));
}

#[tokio::test]
async fn blocking_queries_wait_for_changes_in_the_linked_cluster() {
    let (world, mut eu) = world();
    let index = world.get("/v1/health/service/web?dc=eu").await.headers["x-consul-index"].clone();
    let uri = format!("/v1/health/service/web?dc=eu&wait=10s&index={}", index.to_str().expect("is text"));
    let waiting = tokio::spawn({
        let world = world.clone();
        async move { world.get(&uri).await }
    });
    let more = service_record("web-10", "web", &[], 8080);
    let key = member("far", 9, MemberStatus::Alive).key;
    // The answer comes at once, or after the change; it has the instance in both cases.
    while !waiting.is_finished() {
        eu.set_service(key, &more.id, Some((Generation(1), Version(2), more.clone())));
        eu.publish();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(waiting.await.expect("no panic").json().as_array().map(Vec::len), Some(2));
}

/// Sets the only check of `web-9` in `eu`.
fn judge(eu: &mut ViewBuilder, status: CheckStatus) {
    let id = CheckId::new("c").expect("valid");
    let check = CheckRecord::new(id, Some(InstanceId::new("web-9").expect("valid")), status);
    eu.put_check(key("far"), PackedCheck::new(&check));
    eu.publish();
}

#[tokio::test(start_paused = true)]
async fn any_cluster_is_chosen_again_for_each_request() {
    let (world, mut eu) = world();
    judge(&mut eu, CheckStatus::Critical);
    world.checked_service("n1", service_record("w", "web", &[], 80), CheckStatus::Critical);
    let get = async || world.get("/v1/health/service/web?dc=any").await.json()[0]["Service"]["ID"].clone();
    assert_eq!(get().await, "w", "no cluster has a usable instance");
    assert_eq!(get().await, "w");
    judge(&mut eu, CheckStatus::Passing);
    assert_eq!(get().await, "web-9");
    world.checked_service("n1", service_record("w", "web", &[], 80), CheckStatus::Passing);
    assert_eq!(get().await, "w", "the local cluster is the nearest");
}

#[tokio::test]
async fn any_prefers_another_cluster_to_a_hung_server() {
    let (world, mut eu) = world();
    world.node("n2", 2, MemberStatus::Alive);
    world.service("n2", service_record("hung", "web", &[], 80));
    let troubles = std::sync::Arc::new([(80, crate::model::PortTrouble::Hung)].into());
    world.edit(|view| {
        view.set_checked_member(member("n2", 2, MemberStatus::Failed), Duration::ZERO, Some(troubles))
    });
    for (status, expected) in [(CheckStatus::Passing, "web-9"), (CheckStatus::Critical, "hung")] {
        judge(&mut eu, status);
        let found = world.get("/v1/health/service/web?dc=any&passing").await.json();
        assert_eq!(found[0]["Service"]["ID"], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_query_for_any_cluster_wakes_when_another_one_is_chosen() {
    let (world, mut eu) = world();
    judge(&mut eu, CheckStatus::Critical);
    world.checked_service("n1", service_record("w", "web", &[], 80), CheckStatus::Critical);
    // The status of the instance in `eu`, or none to let that of the local cluster pass.
    let changes = [
        (Some(CheckStatus::Passing), "web-9"),
        (Some(CheckStatus::Warning), "web-9"),
        (Some(CheckStatus::Critical), "w"),
        (Some(CheckStatus::Passing), "web-9"),
        (None, "w"),
    ];
    for (status, expected) in changes {
        let index = world.get("/v1/health/service/web?dc=any").await.index();
        let uri = format!("/v1/health/service/web?dc=any&wait=60s&index={index}");
        let waiting = tokio::spawn({
            let world = world.clone();
            async move { world.get(&uri).await }
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(!waiting.is_finished(), "nothing has changed");
        match status {
            Some(status) => judge(&mut eu, status),
            None => world.checked_service("n1", service_record("w", "web", &[], 80), CheckStatus::Passing),
        }
        let begin = tokio::time::Instant::now();
        let answer = waiting.await.expect("no panic");
        assert_eq!(answer.json()[0]["Service"]["ID"], expected);
        assert!(begin.elapsed() < Duration::from_secs(1), "took {:?}", begin.elapsed());
    }
    let index = world.get("/v1/health/service/web?dc=any").await.index();
    let begin = tokio::time::Instant::now();
    world.get(&format!("/v1/health/service/web?dc=any&wait=16s&index={index}")).await;
    assert!(begin.elapsed() >= Duration::from_secs(15), "took {:?}", begin.elapsed());
}

#[tokio::test]
async fn datacenters_are_listed_by_distance() {
    let (world, _eu) = world();
    let own = world.context.info.datacenter.clone();
    let names = world.get("/v1/catalog/datacenters").await.json();
    assert_eq!(names, serde_json::json!([own, "us-2", "eu", "ap"]), "a silent cluster comes last");
    let links = world.get("/v1/shoal/links").await.json();
    let eu = links.as_array().and_then(|all| all.iter().find(|it| it["cluster"] == "eu")).expect("is linked");
    assert_eq!((&eu["rtt_ms"], &eu["is_heard"]), (&80.0.into(), &true.into()));
    assert_eq!(eu["here"]["cluster"], "eu");
}
