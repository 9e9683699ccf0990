//! What the record of refusals says about real requests.

use crate::host::subnet::Subnet;
use crate::serve::api::Limits;
use crate::serve::api::access::policy::{AccessPolicy, TokenMode};
use crate::serve::api::access::{Access, Caller};
use crate::serve::api::testing::{Answer, World};
use std::sync::Arc;

/// Callers from 172.16.0.0/12 need no token.
fn trusting() -> World {
    let access = Arc::new(Access::default());
    let trusted = vec![Subnet::parse("172.16.0.0/12").expect("is valid")];
    access.set_policy(AccessPolicy { mode: TokenMode::Required, trusted, ..AccessPolicy::default() });
    World::with(Limits::default(), access)
}

async fn send(world: &World, from: u8, method: &str, target: &str, body: &str) -> Answer {
    let mut request = World::request(method, target, body);
    request.extensions_mut().insert(Caller::Tcp(([from, 18, 0, 4], 1).into()));
    for (name, value) in [("host", "localhost"), ("user-agent", "app/1"), ("x-consul-token", "")] {
        request.headers_mut().insert(name, value.parse().expect("is valid"));
    }
    world.send(request).await
}

async fn record(world: &World) -> Vec<String> {
    let entries = world.get("/v1/shoal/refusals").await.json();
    let line = |entry: &serde_json::Value| {
        let fields = ["kind", "caller", "endpoint", "service", "status", "count"];
        fields.map(|field| entry[field].to_string().replace('"', "")).join("|")
    };
    entries.as_array().expect("is a list").iter().rev().map(line).collect()
}

#[tokio::test]
async fn refusals_name_their_caller_and_service() {
    let world = trusting();
    let register = "/v1/agent/service/register";
    for (from, method, target, body) in [
        (172, "PUT", "/v1/session/create", "{}"),
        (172, "PUT", "/v1/session/create", "{}"),
        (172, "GET", "/v1/kv/traefik?recurse", ""),
        (172, "GET", "/v1/partitions", ""),
        (172, "PUT", register, r#"{"name":"web","Port":"many"}"#),
        (172, "PUT", register, r#"{"Name":"job","Check":{"Args":["true"],"Interval":"1s"}}"#),
        (172, "PUT", "/v1/agent/check/register", r#"{"Name":"x","ServiceID":"absent","TTL":"1m"}"#),
        (172, "PUT", "/v1/agent/check/pass/service:lost", ""),
        (172, "GET", "/v1/health/service/cache?token=some-token", ""),
        (172, "PUT", "/v1/shoal/registrars/consul", ""),
        (10, "PUT", register, r#"{"Name":"db"}"#),
        (10, "PUT", "/v1/agent/check/pass/service:db", ""),
    ] {
        send(&world, from, method, target, body).await;
    }
    assert_eq!(
        record(&world).await,
        [
            "unsupported|172.18.0.4 (app/1)|/v1/session/:id||501|2",
            "unsupported|172.18.0.4 (app/1)|/v1/kv/:id||404|1",
            "unsupported|172.18.0.4 (app/1)|other||404|1",
            "invalid|172.18.0.4 (app/1)|/v1/agent/service/register|web|400|1",
            "denied|172.18.0.4 (app/1)|/v1/agent/service/register|job|403|1",
            "invalid|172.18.0.4 (app/1)|/v1/agent/check/register|absent|404|1",
            "invalid|172.18.0.4 (app/1)|/v1/agent/check/pass/:id|lost|404|1",
            "denied|172.18.0.4 (app/1)|/v1/health/service/:id|cache|403|1",
            "denied|172.18.0.4 (app/1)|/v1/shoal/registrars/:id||403|1",
            "denied|10.18.0.4 (app/1)|/v1/agent/service/register|db|403|1",
            "denied|10.18.0.4 (app/1)|/v1/agent/check/pass/:id|db|403|1",
        ]
    );
    assert!(!world.get("/v1/shoal/refusals").await.body.contains("some-token"));
    let refusals_for = async |answer: Answer| answer.json()["refusals"].as_array().expect("is a list").len();
    assert_eq!(refusals_for(world.get("/v1/shoal/doctor").await).await, 11);
    assert_eq!(refusals_for(send(&world, 172, "GET", "/v1/shoal/doctor", "").await).await, 0);
}

#[tokio::test]
async fn errors_of_normal_operation_are_no_refusals() {
    let world = trusting();
    world.register(r#"{"Name":"web","Check":{"TTL":"1m"}}"#).await;
    for (method, target, status) in [
        ("GET", "/v1/agent/health/service/name/web", 503),
        ("GET", "/v1/agent/service/absent", 404),
        ("PUT", "/v1/agent/service/deregister/absent", 404),
        ("GET", "/v1/session/list", 200),
        ("GET", "/favicon.ico", 404),
    ] {
        assert_eq!(send(&world, 172, method, target, "").await.status, status, "{target}");
    }
    assert_eq!(record(&world).await, [""; 0]);
}
