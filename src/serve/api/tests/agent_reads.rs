//! Endpoints about the agent itself: its log, its metrics, its host.

use crate::serve::api::LogStyle;
use crate::serve::api::testing::World;
use crate::view::{AgentStatus, Counted};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;
use tracing::Level;

#[tokio::test]
async fn streams_the_log_at_the_requested_level() {
    let world = World::new();
    let request = World::request("GET", "/v1/agent/monitor?loglevel=debug&logjson", "");
    let reply = world.router.clone().oneshot(request).await.expect("routers do not fail");
    assert_eq!(reply.status(), 200);
    assert_eq!(reply.headers()["content-type"], "application/x-ndjson");
    assert_eq!(world.logs.wanted(LogStyle::Json), Some(Level::DEBUG));
    assert_eq!(world.logs.wanted(LogStyle::Text), None);
    world.logs.publish(Level::TRACE, LogStyle::Json, b"{\"n\":0}\n");
    world.logs.publish(Level::DEBUG, LogStyle::Json, b"{\"n\":1}\n");
    let mut body = reply.into_body();
    let frame = body.frame().await.expect("goes on").expect("no error");
    assert_eq!(frame.data_ref().map(|data| &data[..]), Some(&b"{\"n\":1}\n"[..]));
    drop(body);
    assert_eq!(world.logs.wanted(LogStyle::Json), None, "nobody reads any more");
}

#[tokio::test]
async fn rejects_unknown_log_levels() {
    let world = World::new();
    let answer = world.get("/v1/agent/monitor?loglevel=x").await;
    assert_eq!((answer.status, answer.body.as_str()), (400, "Unknown log level: x"));
    for level in ["", "trace", "DEBUG", "info", "warn", "err", "error"] {
        let request = World::request("GET", &format!("/v1/agent/monitor?loglevel={level}"), "");
        let reply = world.router.clone().oneshot(request).await.expect("routers do not fail");
        assert_eq!(reply.status(), 200, "{level}");
        assert_eq!(reply.headers()["content-type"], "text/plain; charset=utf-8");
    }
}

#[tokio::test]
async fn metrics_have_formats_for_consul_and_prometheus() {
    let world = World::new();
    world.edit(|builder| {
        let counted = vec![
            Counted::of("shoal_datagrams_dropped_total", ("reason", "malformed"), 3),
            Counted::of("shoal_datagrams_dropped_total", ("reason", "oversize"), 1),
            Counted::new("shoal_local_health", 2),
        ];
        builder.set_status(AgentStatus { counted, ..AgentStatus::default() });
    });
    let answer = world.get("/v1/agent/metrics").await.json();
    let list = |kind: &str| answer[kind].as_array().expect("a list").clone();
    let gauge = |name: &str| list("Gauges").into_iter().find(|g| g["Name"] == name).expect("it is there");
    assert_eq!(gauge("shoal_local_health"), json!({"Name": "shoal_local_health", "Value": 2, "Labels": {}}));
    assert_eq!(gauge("shoal_members")["Labels"], json!({"state": "alive"}));
    let dropped: Vec<Value> = list("Counters")
        .into_iter()
        .filter(|c| c["Name"] == "shoal_datagrams_dropped_total")
        .map(|c| json!([c["Labels"]["reason"], c["Count"], c["Sum"]]))
        .collect();
    assert_eq!(dropped, [json!(["malformed", 3, 3]), json!(["oversize", 1, 1])]);
    assert_eq!((&answer["Points"], &answer["Samples"]), (&json!([]), &json!([])));
    assert_eq!(answer["Timestamp"].as_str().map(str::len), Some("2017-08-08 02:55:10 +0000 UTC".len()));
    let text = world.get("/v1/agent/metrics?format=prometheus").await;
    assert_eq!(text.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    let block = "# TYPE shoal_datagrams_dropped_total counter\n\
        shoal_datagrams_dropped_total{reason=\"malformed\"} 3\n\
        shoal_datagrams_dropped_total{reason=\"oversize\"} 1\n";
    assert!(text.body.contains(block), "{}", text.body);
    let mut accepting = World::request("GET", "/v1/agent/metrics", "");
    let accept = "application/openmetrics-text;version=1.0.0";
    accepting.headers_mut().insert("accept", accept.parse().expect("valid"));
    assert!(world.send(accepting).await.body.contains(block), "the Prometheus format has the same values");
}

#[tokio::test]
async fn host_information_has_consuls_format() {
    let answer = World::new().get("/v1/agent/host").await.json();
    assert_eq!(answer["Host"]["hostname"], "n1");
    assert!(answer["CollectionTime"].as_u64().is_some_and(|ns| ns >= 7_000_000), "{answer}");
}

#[tokio::test]
async fn locality_of_a_service_is_in_all_answers() {
    let world = World::new();
    world.register(r#"{"Name":"web","Locality":{"Region":"eu","Zone":"eu-1a"}}"#).await;
    for (path, field) in [
        ("/v1/agent/service/web", "/Locality"),
        ("/v1/catalog/service/web", "/0/ServiceLocality"),
        ("/v1/health/service/web?filter=Service.Locality.Region==eu", "/0/Service/Locality"),
    ] {
        let expected = serde_json::json!({"Region": "eu", "Zone": "eu-1a"});
        assert_eq!(world.get(path).await.json().pointer(field), Some(&expected), "{path}");
    }
    let two_lines = r#"{"Name":"web","Locality":{"Region":"e\nu"}}"#;
    assert_eq!(world.put("/v1/agent/service/register", two_lines).await.status, 400);
}
