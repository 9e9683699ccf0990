//! Which service the id of a check belongs to.

use crate::serve::api::testing::World;
use serde_json::json;

const REGISTER: &str = "/v1/agent/service/register";

async fn owners(world: &World) -> serde_json::Value {
    let checks = world.get("/v1/agent/checks").await.json();
    let owner = |(id, check): (&String, &serde_json::Value)| (id.clone(), check["ServiceID"].clone());
    checks.as_object().expect("an object").iter().map(owner).collect::<serde_json::Map<_, _>>().into()
}

#[tokio::test]
async fn check_ids_belong_to_the_service_that_registered_them() {
    let world = World::new();
    let cart = r#"{"Name":"cart","Check":{"CheckID":"health","TTL":"10m","Status":"critical"}}"#;
    world.register(cart).await;
    world.register(cart).await;
    let refused = "check id \"health\" belongs to service \"cart\" already: expected another CheckID";
    for (path, body) in [
        (REGISTER, r#"{"Name":"pay","Check":{"CheckID":"health","TTL":"10m","Status":"passing"}}"#),
        ("/v1/agent/check/register", r#"{"Name":"health","TTL":"10m","Status":"passing"}"#),
    ] {
        let answer = world.put(path, body).await;
        assert_eq!((answer.status, answer.body.as_str()), (400, refused));
    }
    let catalog = r#"{"Node":"n1","SkipNodeUpdate":true,"Service":{"Service":"pay"},
        "Check":{"CheckID":"health","Name":"h","Status":"passing","ServiceID":"pay"}}"#;
    let answer = world.put("/v1/catalog/register", catalog).await;
    assert_eq!((answer.status, answer.body.as_str()), (400, refused));
    assert_eq!(owners(&world).await, json!({"health": "cart"}));
    assert!(world.get("/v1/agent/services").await.json().get("pay").is_none());
    World::ok(&world.put("/v1/agent/service/deregister/cart", "").await);
    world.register(r#"{"Name":"pay","Check":{"CheckID":"health","TTL":"10m"}}"#).await;
    World::ok(&world.put("/v1/agent/check/register", r#"{"Name":"disk","TTL":"10m"}"#).await);
    let answer = world.put(REGISTER, r#"{"Name":"db","Check":{"CheckID":"disk","TTL":"10m"}}"#).await;
    assert!(answer.body.contains("belongs to this node already"), "{answer:?}");
}

#[tokio::test]
async fn automatic_ids_are_unique_and_stay_the_same() {
    let world = World::new();
    let http = r#"{"HTTP":"http://10.0.0.1/","Interval":"10s"}"#;
    world.register(&format!(r#"{{"Name":"app","Checks":[{http},{http}]}}"#)).await;
    let second = format!(r#"{{"Name":"b","ID":"app:1","Check":{http}}}"#);
    world.register(&second).await;
    let wanted = json!({"service:app:1": "app", "service:app:2": "app", "service:app:1~2": "app:1"});
    assert_eq!(owners(&world).await, wanted);
    World::ok(&world.put("/v1/agent/service/deregister/app", "").await);
    world.register(&second).await;
    assert_eq!(owners(&world).await, json!({"service:app:1~2": "app:1"}));
    // Heartbeats to the automatic id would reach the check of the other service.
    world.register(r#"{"Name":"c","Checks":[{"TTL":"1m"},{"TTL":"2m"}]}"#).await;
    let answer = world.put(REGISTER, r#"{"Name":"d","ID":"c:1","Check":{"TTL":"1m"}}"#).await;
    assert!(answer.status == 400 && answer.body.contains("expected another CheckID"), "{answer:?}");
}

#[tokio::test]
async fn two_checks_of_one_registration_do_not_share_an_id() {
    let world = World::new();
    let given = r#"{"CheckID":"service:web:2","TTL":"1m"}"#;
    world.register(&format!(r#"{{"Name":"web","Checks":[{given},{{"TTL":"2m"}}]}}"#)).await;
    assert_eq!(owners(&world).await, json!({"service:web:2": "web", "service:web:2~2": "web"}));
    let twice = r#"{"Name":"db","Checks":[{"CheckID":"a","TTL":"1m"},{"CheckID":"a","TTL":"2m"}]}"#;
    let answer = world.put(REGISTER, twice).await;
    assert!(answer.status == 400 && answer.body.contains("\"a\" is given to two checks"), "{answer:?}");
    let same = r#"{"CheckID":"a","TTL":"1m"}"#;
    world.register(&format!(r#"{{"Name":"db","Check":{same},"Checks":[{same}]}}"#)).await;
}
