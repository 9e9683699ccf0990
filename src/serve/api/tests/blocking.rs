//! Blocking queries, in paused time.

use crate::model::{CheckId, CheckRecord, CheckStatus, InstanceId, MemberStatus, PackedCheck};
use crate::serve::api::Limits;
use crate::serve::api::testing::{Answer, SEED, World, key, service_record};
use crate::view::AgentStatus;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

/// The answer, and how long it took in milliseconds.
async fn timed(world: &World, target: &str) -> (Answer, u128) {
    let start = Instant::now();
    let answer = world.get(target).await;
    (answer, start.elapsed().as_millis())
}

/// Starts a blocking query, calls `act` after a second, and returns the answer with its duration.
async fn woken(world: &World, target: &str, act: impl FnOnce(&World)) -> (Answer, u128) {
    let blocked = tokio::spawn({
        let (world, target) = (world.clone(), target.to_owned());
        async move { timed(&world, &target).await }
    });
    sleep(Duration::from_secs(1)).await;
    act(world);
    blocked.await.expect("no panic")
}

#[tokio::test(start_paused = true)]
async fn query_blocks_only_at_the_current_index() {
    let world = World::new();
    world.service("n1", service_record("w1", "web", &[], 80));
    let now = world.get("/v1/health/service/web").await.index();
    assert!(now > SEED);
    for target in [
        "/v1/health/service/web".to_owned(),
        "/v1/health/service/web?index=0&wait=10s".to_owned(),
        format!("/v1/health/service/web?index={}&wait=10s", now - 1),
        format!("/v1/health/service/web?index={}&wait=10s", now + 1),
    ] {
        let (answer, took) = timed(&world, &target).await;
        assert_eq!((answer.index(), took), (now, 0), "{target}");
    }
    let (answer, took) = timed(&world, &format!("/v1/health/service/web?index={now}&wait=16s")).await;
    assert_eq!(answer.index(), now);
    assert!((15_000..=16_001).contains(&took), "{took}");
    let (_, took) = timed(&world, &format!("/v1/health/service/web?index={now}")).await;
    assert!((280_000..=300_001).contains(&took), "{took}");
}

#[tokio::test(start_paused = true)]
async fn changes_wake_the_queries_that_they_affect() {
    let world = World::new();
    world.node("n2", 2, MemberStatus::Alive);
    world.service("n1", service_record("w1", "web", &["a"], 80));
    let questions = [
        "health/service/web",
        "catalog/service/web",
        "catalog/services",
        "catalog/node/n1",
        "health/node/n1",
    ];
    for question in questions {
        let now = world.get(&format!("/v1/{question}")).await.index();
        let target = format!("/v1/{question}?index={now}&wait=60s");
        let (answer, took) = woken(&world, &target, |world| {
            world.service("n1", service_record("w1", "web", &[question], 80));
        })
        .await;
        assert!(answer.index() > now, "{question}");
        assert!((1_000..1_100).contains(&took), "{question} took {took}");
    }
    for question in ["health/service/web", "health/state/any", "health/node/n1", "catalog/nodes"] {
        let now = world.get(&format!("/v1/{question}")).await.index();
        let target = format!("/v1/{question}?index={now}&wait=60s");
        let (answer, took) = woken(&world, &target, |world| {
            world.node("n1", 1, MemberStatus::Left);
        })
        .await;
        assert!(answer.index() > now && took < 1_100, "{question} took {took}");
        world.node("n1", 1, MemberStatus::Alive);
    }
}

#[tokio::test(start_paused = true)]
async fn creation_and_removal_wake_queries() {
    let world = World::new();
    world.node("n2", 2, MemberStatus::Alive);
    let never = world.get("/v1/health/service/web").await;
    assert_eq!(never.body, "[]");
    let target = format!("/v1/health/service/web?index={}&wait=60s", never.index());
    let (there, _) =
        woken(&world, &target, |world| world.service("n2", service_record("w", "web", &[], 1))).await;
    assert_ne!(there.body, "[]");
    let target = format!("/v1/health/service/web?index={}&wait=60s", there.index());
    let (gone, took) = woken(&world, &target, |world| world.no_service("n2", "w")).await;
    assert_eq!((gone.body.as_str(), took < 1_100), ("[]", true));
    assert!(gone.index() > there.index());
    let target = format!("/v1/health/service/web?index={}&wait=16s", gone.index());
    let (_, took) = woken(&world, &target, |world| {
        world.service("n2", service_record("d", "db", &[], 1));
        world.no_service("n2", "d");
    })
    .await;
    assert!(took >= 15_000, "another name came and went, and woke it after {took}");
}

#[tokio::test(start_paused = true)]
async fn unrelated_changes_and_check_output_wake_no_query() {
    let world = World::new();
    world.node("n2", 2, MemberStatus::Alive);
    world.register(r#"{"Name":"web","ID":"w1","Check":{"TTL":"9s","Status":"passing"}}"#).await;
    let now = world.get("/v1/health/service/web").await.index();
    let blocked = tokio::spawn({
        let world = world.clone();
        async move { timed(&world, &format!("/v1/health/service/web?index={now}&wait=16s")).await }
    });
    for i in 0..10 {
        sleep(Duration::from_millis(500)).await;
        world.service("n2", service_record(&format!("x{i}"), "db", &[], i));
        World::ok(&world.put(&format!("/v1/agent/check/pass/service:w1?note={i}"), "").await);
        world.register(r#"{"Name":"web","ID":"w1","Check":{"TTL":"9s","Status":"passing"}}"#).await;
    }
    let (answer, took) = blocked.await.expect("no panic");
    assert_eq!(answer.index(), now);
    assert!(took >= 15_000, "{took}");
    assert_eq!(world.get("/v1/agent/checks").await.json()["service:w1"]["Output"], "9");
}

#[tokio::test]
async fn answers_contain_the_latest_output_although_the_index_is_the_same() {
    let world = World::new();
    world.service("n1", service_record("w1", "web", &[], 80));
    let id = CheckId::new("c").expect("valid");
    let check = CheckRecord::new(id, Some(InstanceId::new("w1").expect("valid")), CheckStatus::Critical);
    let fails = |output: &str| {
        let check = PackedCheck::new(&CheckRecord { output: output.to_owned(), ..check.clone() });
        world.edit(|builder| builder.put_check(key("n1"), check));
    };
    fails("connection refused");
    // A request with an older index gets an answer that others share.
    let old = world.get("/v1/health/service/web").await.index() - 1;
    let targets = [
        "/v1/health/service/web".to_owned(),
        "/v1/health/checks/web".to_owned(),
        format!("/v1/health/state/any?index={old}"),
    ];
    for output in ["connection refused", "the disk is full"] {
        fails(output);
        for target in &targets {
            let answer = world.get(target).await;
            assert!(answer.body.contains(output), "{target}: {}", answer.body);
            assert_eq!(answer.index(), old + 1, "{target}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn first_change_is_answered_at_once_and_later_ones_are_coalesced() {
    let world = World::new();
    let ask = |index: u64| {
        let (world, target) = (world.clone(), format!("/v1/health/service/web?index={index}&wait=60s"));
        tokio::spawn(async move { timed(&world, &target).await })
    };
    let count = |answer: &Answer| answer.json().as_array().map(Vec::len);
    let blocked = ask(world.get("/v1/health/service/web").await.index());
    sleep(Duration::from_secs(1)).await;
    world.service("n1", service_record("w0", "web", &[], 0));
    let (first, took) = blocked.await.expect("no panic");
    assert_eq!((count(&first), took), (Some(1), 1_000));
    let blocked = ask(first.index());
    for i in 1..10 {
        sleep(Duration::from_millis(1)).await;
        world.service("n1", service_record(&format!("w{i}"), "web", &[], i));
    }
    let (rest, took) = blocked.await.expect("no panic");
    assert_eq!(count(&rest), Some(10));
    assert!((15..=21).contains(&took), "{took}");
}

/// The body of an answer as the connection gets it. Bodies at the same address are one.
async fn body(world: &World, target: String) -> Bytes {
    let reply = world.router.clone().oneshot(World::request("GET", &target, "")).await.expect("never fails");
    reply.into_body().collect().await.expect("is in memory").to_bytes()
}

#[tokio::test(start_paused = true)]
async fn a_change_is_rendered_once_for_all_who_ask_the_same() {
    let world = World::new();
    for question in
        ["health/service/web?passing&", "catalog/service/web?", "catalog/services?", "health/state/any?"]
    {
        let target = format!("/v1/{question}stale");
        let before = world.get(&target).await.index();
        let wait = |seconds: u64| {
            let (world, target) = (world.clone(), format!("{target}&index={before}&wait={seconds}s"));
            tokio::spawn(async move { body(&world, target).await })
        };
        let waiting = [wait(30), wait(40), wait(50)];
        sleep(Duration::from_secs(1)).await;
        world.checked_service("n1", service_record("w1", "web", &[question], 80), CheckStatus::Passing);
        let mut bodies = Vec::new();
        for task in waiting {
            bodies.push(task.await.expect("no panic"));
        }
        bodies.push(body(&world, format!("{target}&index={}", before - 1)).await);
        assert!(bodies.iter().all(|body| body.as_ptr() == bodies[0].as_ptr()), "{question}");
        // The next change gets another answer.
        world.service("n1", service_record("w1", "web", &["new"], 80));
        let after = body(&world, format!("{target}&index={before}")).await;
        assert_ne!(after, bodies[0], "{question}");
        world.no_service("n1", "w1");
    }
}

#[tokio::test(start_paused = true)]
async fn service_queries_block_by_hash() {
    let world = World::new();
    world.register(r#"{"Name":"web","ID":"w1"}"#).await;
    let hash = world.get("/v1/agent/service/w1").await.header("x-consul-contenthash").to_owned();
    let (_, took) = timed(&world, "/v1/agent/service/w1?hash=other&wait=10s").await;
    assert_eq!(took, 0);
    let (_, took) = timed(&world, &format!("/v1/agent/service/w1?hash={hash}&wait=16s")).await;
    assert!(took >= 15_000, "{took}");
    let blocked = tokio::spawn({
        let (world, hash) = (world.clone(), hash.clone());
        async move { timed(&world, &format!("/v1/agent/service/w1?hash={hash}&wait=60s")).await }
    });
    sleep(Duration::from_secs(1)).await;
    world.register(r#"{"Name":"web","ID":"w1","Port":1}"#).await;
    let (answer, took) = blocked.await.expect("no panic");
    assert_ne!(answer.header("x-consul-contenthash"), hash);
    assert!(took < 1_100, "{took}");
}

#[tokio::test(start_paused = true)]
async fn key_value_reads_behave_like_an_empty_store() {
    let world = World::new();
    let answer = world.get("/v1/kv/fabio/config?consistent=&recurse=").await;
    assert_eq!((answer.status, answer.body.as_str(), answer.index()), (404, "", 1));
    let (answer, took) = timed(&world, "/v1/kv/fabio/config?index=1&wait=16s").await;
    assert_eq!(answer.status, 404);
    assert!(took >= 15_000, "{took}");
    assert_eq!(world.get("/v1/kv/?keys").await.body, "[]");
}

#[tokio::test(start_paused = true)]
async fn limits_waiting_requests_and_frees_their_permits() {
    let world = World::with_limits(Limits { waiters_max: 2, ..Limits::default() });
    let now = world.get("/v1/catalog/nodes").await.index();
    let target = format!("/v1/catalog/nodes?index={now}&wait=60s");
    let block = || {
        let (world, target) = (world.clone(), target.clone());
        tokio::spawn(async move { world.get(&target).await })
    };
    let waiting = [block(), block()];
    sleep(Duration::from_secs(1)).await;
    let (refused, took) = timed(&world, &target).await;
    assert_eq!((refused.status, took), (429, 0));
    assert_eq!(world.get("/v1/shoal/watch").await.status, 429);
    assert_eq!(world.get("/v1/catalog/nodes").await.status, 200, "reads that do not wait go on");
    // A closed connection drops its request.
    for task in waiting {
        task.abort();
        let _ = task.await;
    }
    let (answer, took) = timed(&world, &format!("{target}&wait=16s")).await;
    assert_eq!(answer.status, 200);
    assert!(took >= 15_000, "{took}");
}

#[tokio::test(start_paused = true)]
async fn client_with_the_most_waiting_requests_makes_room_for_others() {
    use crate::serve::api::access::Caller;
    let world = World::with_limits(Limits { waiters_max: 3, ..Limits::default() });
    let api = world.api();
    let query = format!("/v1/catalog/nodes?index={}&wait=60s", world.get("/v1/catalog/nodes").await.index());
    #[allow(
        clippy::async_yields_async,
        reason = "the request is sent now, and its response is awaited later"
    )]
    let send = async |uid, target: &str| {
        let mut request = http::Request::get(target).body(axum::body::Body::empty()).expect("is valid");
        request.extensions_mut().insert(Caller::Unix { uid, gid: uid, pid: None });
        let response = tokio::spawn(api.answer(request));
        sleep(Duration::from_secs(1)).await;
        async move {
            let Ok(response) = response.await.expect("does not panic");
            let status = response.status();
            axum::body::to_bytes(response.into_body(), 1 << 20).await.expect("ends");
            status
        }
    };
    let leaked = [send(1, "/v1/shoal/watch").await, send(1, &query).await, send(1, &query).await];
    let others = [send(2, &query).await, send(3, &query).await];
    assert_eq!(send(1, &query).await.await, 429, "everybody has the same share now");
    assert_eq!(futures_util::future::join_all(leaked).await, [200, 429, 200]);
    assert_eq!(futures_util::future::join_all(others).await, [200, 200]);
}

/// Uses a real Unix socket and real time, because only a connection can show this behaviour.
#[tokio::test]
async fn closed_connection_frees_its_permit() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let world = World::with_limits(Limits { waiters_max: 1, ..Limits::default() });
    let directory = tempfile::tempdir().expect("a place for the socket");
    let path = directory.path().join("agent.sock");
    let listener = tokio::net::UnixListener::bind(&path).expect("a socket");
    let server = tokio::spawn({
        let router = world.router.clone();
        async move { axum::serve(listener, router).await }
    });
    let now = world.get("/v1/catalog/nodes").await.index();
    let target = format!("/v1/catalog/nodes?index={now}&wait=60s");
    let mut connection = tokio::net::UnixStream::connect(&path).await.expect("connected");
    let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    connection.write_all(request.as_bytes()).await.expect("sent");
    let deadline = Instant::now() + Duration::from_secs(10);
    while !world.get("/metrics").await.body.contains("shoal_api_waiting_requests 1\n") {
        assert!(Instant::now() < deadline, "the request never waited");
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(world.get(&target).await.status, 429);
    drop(connection);
    while !world.get("/metrics").await.body.contains("shoal_api_waiting_requests 0\n") {
        assert!(Instant::now() < deadline, "the wait outlived its connection");
        sleep(Duration::from_millis(5)).await;
    }
    let mut connection = tokio::net::UnixStream::connect(&path).await.expect("connected");
    let request = "GET /v1/status/leader HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    connection.write_all(request.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await.expect("text");
    assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with("\"10.0.0.1:8300\""), "{answer}");
    server.abort();
}

fn set_catching_up(world: &World, catching_up: bool) {
    let mut builder = world.builder.lock().expect("not poisoned");
    builder.set_status(AgentStatus { catching_up, ..AgentStatus::default() });
    builder.publish();
}

#[tokio::test(start_paused = true)]
async fn first_lists_wait_until_the_agent_has_caught_up() {
    let world = World::new();
    set_catching_up(&world, true);
    let lists = [
        "/v1/health/service/web",
        "/v1/health/service/web?index=7&wait=10s",
        "/v1/catalog/service/web",
        "/v1/shoal/members",
        "/v1/catalog/datacenters",
        "/v1/coordinate/datacenters",
    ];
    let asked = lists.map(|target| {
        let world = world.clone();
        tokio::spawn(async move { timed(&world, target).await })
    });
    sleep(Duration::from_millis(300)).await;
    // Registrations and reads about the agent itself do not wait.
    let (web, start) = (r#"{"Name": "web", "Port": 80}"#, Instant::now());
    assert_eq!(world.put("/v1/agent/service/register", web).await.status, 200);
    assert_eq!(timed(&world, "/v1/shoal/status").await.0.json()["catching_up"], true);
    assert_eq!(timed(&world, "/v1/agent/services").await.1, 0);
    assert_eq!(start.elapsed(), Duration::ZERO);
    set_catching_up(&world, false);
    for answer in asked {
        let (answer, took) = answer.await.expect("no panic");
        assert_eq!((answer.json().as_array().map(Vec::len), took), (Some(1), 300), "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_read_does_what_the_table_says_for_each_state() {
    use crate::model::CatalogState::{Complete, FirstHost, Pulling, Searching, Unreached};
    // Each with its status while the agent is pulling, and while it is unreached.
    let reads = [
        ("/v1/health/service/web", 500, 200),
        ("/v1/health/service/web?passing", 500, 200),
        ("/v1/health/service/web?ranked", 500, 200),
        ("/v1/catalog/service/web", 500, 200),
        ("/v1/catalog/node/n1", 500, 200),
        ("/v1/health/service/web?tag=other", 500, 500),
        ("/v1/health/service/unknown", 500, 500),
        ("/v1/health/checks/unknown", 500, 500),
        ("/v1/catalog/service/unknown", 500, 500),
        ("/v1/health/service/standby", 500, 500),
        ("/v1/health/service/standby?passing", 500, 500),
        ("/v1/catalog/service/standby", 500, 500),
        ("/v1/health/service/unknown?dc=any", 500, 503),
        ("/v1/catalog/node/unknown", 500, 500),
        ("/v1/health/node/unknown", 500, 500),
        ("/v1/catalog/services", 500, 500),
        ("/v1/catalog/nodes", 500, 500),
        ("/v1/health/state/any", 500, 500),
        ("/v1/query", 500, 500),
        ("/v1/catalog/datacenters", 500, 500),
        ("/v1/shoal/members", 200, 200),
        ("/v1/agent/members", 200, 200),
        ("/v1/agent/services", 200, 200),
    ];
    for state in [Searching, Pulling, Unreached, Complete, FirstHost] {
        let world = World::new();
        let mut standby = service_record("s1", "standby", &[], 80);
        standby.meta.insert(crate::model::PRIORITY_KEY.to_owned(), "1".to_owned());
        world.service("n1", standby);
        world.service("n1", service_record("w1", "web", &[], 80));
        world.edit(|builder| builder.set_catalog_state(state, Vec::new()));
        for (target, pulling, unreached) in reads {
            let (answer, took) = timed(&world, target).await;
            let wanted = if state.holds_lookups() {
                pulling
            } else if state.is_ready() {
                200
            } else {
                unreached
            };
            let wait = if state.holds_lookups() && wanted == 500 { 8_000 } else { 0 };
            assert_eq!((answer.status, took), (wanted, wait), "{state:?} {target}: {answer:?}");
        }
        if !state.holds_lookups() {
            let answer = world.get("/v1/health/service/web").await;
            assert_eq!(answer.header("x-consul-knownleader"), state.is_ready().to_string());
            assert_eq!(answer.header("x-consul-lastcontact") == "0", state.is_ready());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_query_from_before_the_start_waits_for_the_whole_catalog() {
    use crate::model::CatalogState::{Complete, Unreached};
    let world = World::new();
    world.edit(|builder| builder.set_catalog_state(Unreached, Vec::new()));
    world.service("n1", service_record("w1", "web", &[], 80));
    let (answer, took) = timed(&world, "/v1/health/service/web?index=1&wait=60s").await;
    assert!(answer.status == 500 && took > 55_000, "{answer:?} after {took} ms");
    let completes = async {
        sleep(Duration::from_secs(20)).await;
        world.edit(|builder| builder.set_catalog_state(Complete, Vec::new()));
    };
    let ((answer, took), ()) =
        tokio::join!(timed(&world, "/v1/health/service/web?index=1&wait=60s"), completes);
    assert_eq!((answer.status, took), (200, 20_000));
}

#[tokio::test(start_paused = true)]
async fn blocking_query_that_an_arriving_catalog_wakes_waits_for_all_of_it() {
    use crate::model::CatalogState::{Complete, Pulling, Unreached};
    let world = World::new();
    world.edit(|builder| builder.set_catalog_state(Unreached, Vec::new()));
    world.service("n1", service_record("w1", "web", &[], 80));
    let index = world.get("/v1/health/service/web").await.header("x-consul-index").to_owned();
    let arrives = async {
        for (state, id) in [(Pulling, "w2"), (Pulling, "w3")] {
            sleep(Duration::from_secs(1)).await;
            world.edit(|builder| builder.set_catalog_state(state, Vec::new()));
            world.service("n1", service_record(id, "web", &[], 80));
        }
        world.edit(|builder| builder.set_catalog_state(Complete, Vec::new()));
    };
    let target = format!("/v1/health/service/web?index={index}");
    let (answer, ()) = tokio::join!(world.get(&target), arrives);
    assert_eq!((answer.status, answer.json().as_array().map(Vec::len)), (200, Some(3)));
}

#[tokio::test(start_paused = true)]
async fn list_of_prepared_queries_waits_for_a_change_of_them() {
    let world = World::new();
    let path = format!("/v1/query?index={}", world.get("/v1/query").await.header("x-consul-index"));
    let changes = async {
        world.register(r#"{"Name":"web"}"#).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let query = crate::model::PreparedQuery { name: "near".to_owned(), ..Default::default() };
        world.edit(|builder| builder.set_query(crate::serve::api::testing::key("n1"), "near", Some(query)));
    };
    let ((answer, took), ()) = tokio::join!(timed(&world, &path), changes);
    assert_eq!((answer.json()[0]["Name"].as_str(), took / 1_000), (Some("near"), 5));
}

#[tokio::test(start_paused = true)]
async fn partial_agent_serves_what_it_knows_and_denies_nothing_else() {
    for state in [crate::model::CatalogState::Restored, crate::model::CatalogState::Partial] {
        let world = World::new();
        let mut standby = service_record("s1", "standby", &[], 80);
        standby.meta.insert(crate::model::PRIORITY_KEY.to_owned(), "1".to_owned());
        world.service("n1", standby);
        world.service("n1", service_record("w1", "former", &[], 80));
        world.service("n1", service_record("w1", "web", &[], 80));
        world.edit(|builder| builder.set_catalog_state(state, Vec::new()));

        for route in ["health/service", "health/checks", "catalog/service"] {
            for (name, status) in [("standby", 200), ("former", 200), ("unknown", 500)] {
                assert_eq!(
                    world.get(&format!("/v1/{route}/{name}")).await.status,
                    status,
                    "{state:?} {route} {name}"
                );
            }
        }
        assert_eq!(world.get("/v1/catalog/node/unknown").await.status, 500);
        let list = world.get("/v1/catalog/services").await;
        assert_eq!(list.status, 200);
        assert_eq!(list.header("x-shoal-catalog"), state.as_str());
    }
}

#[tokio::test(start_paused = true)]
async fn cut_off_agent_serves_known_names_but_no_lists() {
    let world = World::new();
    world.service("n1", service_record("w1", "web", &[], 80));
    world.edit(|builder| builder.set_catalog_state(crate::model::CatalogState::CutOff, Vec::new()));

    for path in ["health/service/web", "health/service/web?index=1", "agent/members", "shoal/services"] {
        assert_eq!(world.get(&format!("/v1/{path}")).await.status, 200, "{path}");
    }
    for path in [
        "health/service/db",
        "catalog/services",
        "catalog/services?index=1",
        "catalog/nodes",
        "health/state/any",
    ] {
        assert_eq!(world.get(&format!("/v1/{path}")).await.status, 500, "{path}");
    }
}
