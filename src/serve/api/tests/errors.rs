//! Rejected requests, with the status and text of each answer.

use crate::serve::api::testing::{World, router};
use axum::body::Body;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[tokio::test]
async fn errors_have_the_status_and_text_that_clients_know() {
    let world = World::new();
    world.node("n2", 2, crate::model::MemberStatus::Alive);
    *world.config_fault.lock().expect("not poisoned") = Some("a.toml: bad key".to_owned());
    world.register(r#"{"Name":"web","ID":"web1","Check":{"TTL":"10s"}}"#).await;
    World::ok(&world.put("/v1/agent/service/maintenance/web1?enable=true", "").await);
    let register = "/v1/agent/service/register";
    let check = "/v1/agent/check/register";
    let cases: &[(&str, &str, &str, u16, &str)] = &[
        (
            "PUT",
            "/v1/agent/service/deregister/nope",
            "",
            404,
            "Unknown service ID \"nope\". Ensure that the service ID is passed, not the service name.",
        ),
        (
            "PUT",
            "/v1/agent/service/deregister/",
            "",
            404,
            "Unknown service ID \"\". Ensure that the service ID is passed, not the service name.",
        ),
        (
            "PUT",
            "/v1/agent/service/deregister/WEB1",
            "",
            404,
            "Unknown service ID \"WEB1\". Ensure that the service ID is passed, not the service name.",
        ),
        (
            "PUT",
            "/v1/agent/check/pass/nope",
            "",
            404,
            "Unknown check ID \"nope\". Ensure that the check ID is passed, not the check name.",
        ),
        (
            "PUT",
            "/v1/agent/check/deregister/nope",
            "",
            404,
            "Unknown check ID \"nope\". Ensure that the check ID is passed, not the check name.",
        ),
        (
            "PUT",
            "/v1/agent/check/pass/_service_maintenance:web1",
            "",
            500,
            "CheckID \"_service_maintenance:web1\" does not have associated TTL",
        ),
        ("PUT", "/v1/agent/check/update/nope", r#"{"Status":"bogus"}"#, 400, "Invalid check status: 'bogus'"),
        (
            "PUT",
            "/v1/agent/check/update/nope",
            r#"{"Status":"passing"}"#,
            404,
            "Unknown check ID \"nope\". Ensure that the check ID is passed, not the check name.",
        ),
        ("PUT", register, "{}", 400, "Missing service name"),
        ("PUT", register, "", 400, "Request decode failed: EOF"),
        (
            "PUT",
            register,
            "[]",
            400,
            "Request decode failed: json: cannot unmarshal array into Go value of type object",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","bogus":1}"#,
            400,
            "Request decode failed: json: unknown field \"bogus\"",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"Script":"x","Interval":"10s"}}"#,
            400,
            "Request decode failed: json: unknown field \"Script\"",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Port":"80"}"#,
            400,
            "Request decode failed: json: cannot unmarshal string into Go struct field .Port of type int",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":"xx"}}"#,
            400,
            "Request decode failed: time: invalid duration \"xx\"",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Address":"0.0.0.0"}"#,
            400,
            "Invalid service address \"0.0.0.0\": expected one at which others reach it, or none to use the node's address",
        ),
        ("PUT", register, r#"{"Name":"a","Port":70000}"#, 400, "Invalid Port 70000: expected 0 to 65535"),
        (
            "PUT",
            register,
            r#"{"Name":"a","Address":"10.0.0.1:80"}"#,
            400,
            "Invalid Address \"10.0.0.1:80\": expected an IP address or a host name, without a port",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Meta":{"path":"/x\n  server evil"}}"#,
            400,
            "Invalid Meta.path \"/x\\n  server evil\": expected one line without control characters",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"CheckID":"_service_maintenance:a","TTL":"9s"}}"#,
            400,
            "Invalid check: CheckID \"_service_maintenance:a\" is reserved for maintenance: expected another, or a call of \
             /v1/agent/maintenance or /v1/agent/service/maintenance",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Weights":{"Passing":0,"Warning":1}}"#,
            400,
            "Invalid Weights: Passing must be greater than 0",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Weights":{"Passing":1,"Warning":-1}}"#,
            400,
            "Invalid Weights: Warning must be greater or equal than 0",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Weights":{"Passing":70000,"Warning":1}}"#,
            400,
            "Invalid Weights: DNS Weight must be between 0 and 65535",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Meta":{"k y":"v"}}"#,
            400,
            "Invalid Service Meta: Couldn't load metadata pair ('k y', 'v'): Key contains invalid characters",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Meta":{"consul-x":"v"}}"#,
            400,
            "Invalid Service Meta: Couldn't load metadata pair ('consul-x', 'v'): Key prefix 'consul-' is reserved for internal use",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":"1s","Interval":"1s"}}"#,
            400,
            "Invalid check: Interval and TTL cannot both be specified",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"HTTP":"http://x/"}}"#,
            400,
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Checks":[{}]}"#,
            400,
            "Invalid check: TTL must be > 0 for TTL checks",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"Notes":"n"}}"#,
            400,
            "Invalid check: TTL must be > 0 for TTL checks",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"AliasService":"b","TTL":"1s"}}"#,
            400,
            "Invalid check: TTL must be not be set for Alias checks",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":"1s","OutputMaxSize":-1}}"#,
            400,
            "Invalid check: MaxOutputMaxSize must be positive",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":"1s","FailuresBeforeWarning":3,"FailuresBeforeCritical":1}}"#,
            400,
            "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":"10s","Status":"bogus"}}"#,
            400,
            "Status for checks must 'passing', 'warning', 'critical'",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"DockerContainerID":"x","Shell":"sh","Args":["x"],"Interval":"1s"}}"#,
            400,
            "Invalid check: Docker checks are not supported: expected a TTL, HTTP, TCP, UDP, gRPC, H2PING, script or alias check",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"OSService":"x","Interval":"1s"}}"#,
            400,
            "Invalid check: OSService checks are not supported: expected a TTL, HTTP, TCP, UDP, gRPC, H2PING, script or alias check",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"Args":["true"],"Interval":"1s"}}"#,
            500,
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to \
             true",
        ),
        ("PUT", register, r#"{"Name":"a","Kind":"connect-proxy"}"#, 400, "Connect is not supported"),
        (
            "PUT",
            register,
            r#"{"Name":"a","Port":80,"Ports":[{"Name":"http","Port":80}]}"#,
            400,
            "Invalid Ports: Port 80 is given as well: expected one of the two",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Ports":[{"Name":"x","Port":80,"Default":true},{"Name":"y","Port":81,"Default":true}]}"#,
            400,
            "Invalid Ports: \"y\" is a second default: expected one",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","TaggedAddresses":{"lan_ipv4":{"Address":"::1","Port":1}}}"#,
            500,
            "Service tagged address \"lan_ipv4\" must be a valid ipv4 address",
        ),
        (
            "PUT",
            register,
            "{\"Name\":\"a\\u0000b\"}",
            400,
            "Invalid service name \"a\\0b\": expected 1 to 256 bytes without control characters",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Check":{"TTL":30}}"#,
            400,
            "Invalid check: TTL is 30ns: expected a duration such as \"30s\"",
        ),
        (
            "PUT",
            register,
            r#"{"Name":"a","Checks":[{"TCP":"x:1","Interval":30}]}"#,
            400,
            "Invalid check: Interval is 30ns: expected a duration such as \"30s\"",
        ),
        (
            "PUT",
            check,
            r#"{"Name":"c","TCP":"x:1","Interval":"10s","DeregisterCriticalServiceAfter":3600000}"#,
            400,
            "Invalid check: DeregisterCriticalServiceAfter is 3.6ms: expected a duration such as \"30s\"",
        ),
        ("PUT", check, r#"{"TTL":"5s"}"#, 400, "Missing check name"),
        ("PUT", check, r#"{"Name":"c","TTL":"5s","Status":"x"}"#, 400, "Bad check status"),
        ("PUT", check, r#"{"Name":"c"}"#, 400, "Invalid check: TTL must be > 0 for TTL checks"),
        (
            "PUT",
            check,
            r#"{"Name":"c","TTL":"5s","ServiceID":"nope"}"#,
            404,
            "ServiceID \"nope\" does not exist",
        ),
        (
            "PUT",
            check,
            r#"{"Name":"c","tcp":"x:1"}"#,
            400,
            "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
        ),
        ("PUT", "/v1/agent/maintenance", "", 400, "Missing value for enable"),
        ("PUT", "/v1/agent/maintenance?enable=x", "", 400, "Invalid value for enable: \"x\""),
        ("PUT", "/v1/agent/service/maintenance/?enable=true", "", 400, "Missing service ID"),
        ("PUT", "/v1/agent/service/maintenance/web1", "", 400, "Missing value for enable"),
        (
            "PUT",
            "/v1/agent/service/maintenance/nope?enable=true",
            "",
            404,
            "Unknown service ID \"nope\". Ensure that the service ID is passed, not the service name.",
        ),
        (
            "PUT",
            "/v1/agent/join/192.0.2.1:7946",
            "",
            500,
            "no answer yet from 192.0.2.1:7946; the agent keeps trying",
        ),
        ("PUT", "/v1/agent/join/x?wan=1", "", 500, "WAN join is not supported: there is one gossip pool"),
        ("PUT", "/v1/agent/force-leave/zz", "", 500, "agent: No node found with name 'zz'"),
        (
            "PUT",
            "/v1/agent/force-leave/n2",
            "",
            500,
            "node \"n2\" is alive: expected a failed one (stop its agent, or let it leave by itself)",
        ),
        ("PUT", "/v1/agent/reload", "", 500, "a.toml: bad key"),
        ("GET", "/v1/agent/service/nope", "", 404, "unknown service ID: nope"),
        ("GET", "/v1/agent/health/service/id/", "", 500, "Missing serviceID"),
        ("GET", "/v1/agent/health/service/name/", "", 500, "Missing service Name"),
        (
            "GET",
            "/v1/agent/services?ns=x",
            "",
            400,
            "Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise feature",
        ),
        ("GET", "/v1/agent/members?segment=x", "", 500, "segment \"x\" not found"),
        (
            "GET",
            "/v1/agent/services?filter=Nope==1",
            "",
            400,
            "Failed to create boolean expression evaluator: Selector \"Nope\" is not valid",
        ),
        ("GET", "/v1/health/service/", "", 400, "Missing service name"),
        ("GET", "/v1/health/checks/", "", 400, "Missing service name"),
        ("GET", "/v1/health/node/", "", 400, "Missing node name"),
        ("GET", "/v1/health/state/", "", 400, "Missing check state"),
        ("GET", "/v1/catalog/service/", "", 400, "Missing service name"),
        ("GET", "/v1/catalog/node/", "", 400, "Missing node name"),
        ("GET", "/v1/catalog/node-services/", "", 400, "Missing node name"),
        ("GET", "/v1/health/service/web?wait=60", "", 400, "Invalid wait time"),
        ("GET", "/v1/health/service/web?index=x", "", 400, "Invalid index"),
        ("GET", "/v1/health/service/web?passing=maybe", "", 400, "Invalid value for ?passing"),
        ("GET", "/v1/health/service/web?dc=mars", "", 500, "No path to datacenter"),
        ("GET", "/v1/health/service/web?tag=%zz", "", 500, ""),
        ("GET", "/v1/health/service/web%zz", "", 400, "Invalid URL path: expected UTF-8 in percent-encoding"),
        ("GET", "/v1/nope", "", 404, "Invalid URL path: not a recognized HTTP API endpoint\n"),
        (
            "GET",
            "/uix/",
            "",
            404,
            "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n",
        ),
        ("POST", register, "{}", 405, "method POST not allowed"),
        ("GET", "/v1/agent/check/pass/x", "", 405, "method GET not allowed"),
        ("DELETE", "/v1/agent/services", "", 405, "method DELETE not allowed"),
        ("GET", "/v1/acl/tokens", "", 401, "ACL support disabled"),
        ("PUT", "/v1/agent/token/default", "{}", 401, "ACL support disabled"),
        ("GET", "/v1/coordinate/node/", "", 400, "Missing node name"),
        (
            "PUT",
            "/v1/coordinate/update",
            "{}",
            501,
            "coordinate/update is not supported: every agent measures its own coordinate",
        ),
        ("GET", "/v1/shoal/rtt?a=nope", "", 404, "no node is named \"nope\""),
        (
            "PUT",
            "/v1/kv/a",
            "x",
            501,
            "the key/value store is not supported: this agent keeps no consensus store (see /v1/agent/self DebugConfig). To forward such requests, name Consul's servers in the setting `consul`",
        ),
        (
            "PUT",
            "/v1/session/create",
            "",
            501,
            "sessions are not supported: this agent keeps no consensus store (see /v1/agent/self DebugConfig). To forward such requests, name Consul's servers in the setting `consul`",
        ),
        ("GET", "/v1/query/x/execute", "", 404, "Query not found"),
        (
            "POST",
            "/v1/query",
            "{}",
            501,
            "changing prepared queries over the API is not supported: this agent keeps no consensus store (see /v1/agent/self DebugConfig)",
        ),
        (
            "PUT",
            "/v1/catalog/register",
            r#"{"Node":"n2","Address":"10.0.0.2"}"#,
            501,
            "catalog/register for other nodes is not supported: register through the agent on that node",
        ),
    ];
    for (method, target, body, status, text) in cases {
        let answer = world.send(World::request(method, target, body)).await;
        assert_eq!((answer.status, answer.body.as_str()), (*status, *text), "{method} {target} {body}");
        assert_eq!(answer.header("content-type"), "text/plain; charset=utf-8");
        let in_v1 = target.starts_with("/v1/");
        assert_eq!(answer.header("x-consul-default-acl-policy"), if in_v1 { "allow" } else { "" });
    }
}

#[tokio::test]
async fn rejected_registrations_change_nothing() {
    let world = World::new();
    world
        .put("/v1/agent/service/register", r#"{"Name":"a","Check":{"Args":["true"],"Interval":"1s"}}"#)
        .await;
    assert_eq!(world.get("/v1/agent/services").await.body, "{}");
    assert_eq!(world.get("/v1/health/service/a").await.body, "[]");
}

#[tokio::test]
async fn options_lists_methods_and_head_omits_the_body() {
    let world = World::new();
    let answer = world.send(World::request("OPTIONS", "/v1/agent/services", "")).await;
    assert_eq!((answer.status, answer.header("allow"), answer.body.as_str()), (200, "OPTIONS,GET", ""));
    let answer = world.send(World::request("OPTIONS", "/v1/kv/x", "")).await;
    assert_eq!(answer.header("allow"), "OPTIONS,GET,PUT,DELETE");
    let answer = world.send(World::request("POST", "/v1/agent/leave", "")).await;
    assert_eq!((answer.status, answer.header("allow")), (405, "OPTIONS,PUT"));
    let answer = world.send(World::request("HEAD", "/v1/agent/services", "")).await;
    assert_eq!((answer.status, answer.body.as_str(), answer.header("content-length")), (200, "", "2"));
}

#[tokio::test]
async fn limits_the_size_of_request_bodies() {
    let world = World::new();
    let huge = format!(r#"{{"Name":"a","Tags":["{}"]}}"#, "x".repeat(1 << 20));
    let answer = world.put("/v1/agent/service/register", &huge).await;
    assert_eq!(
        (answer.status, answer.body.as_str()),
        (413, "Request body too large: expected at most 1048576 bytes")
    );
    let deep = "[".repeat(500_000);
    assert_eq!(world.put("/v1/agent/service/register", &deep).await.status, 400);
    let binary = http::Request::put("/v1/agent/service/register")
        .body(axum::body::Body::from(vec![0xff, 0xfe, 0x00]))
        .expect("valid");
    assert_eq!(world.send(binary).await.status, 400);
}

#[tokio::test]
async fn exceeded_limits_are_400_and_shutdown_is_503() {
    let world = World::new();
    for i in 0..20 {
        world.register(&format!(r#"{{"Name":"a","ID":"a{i}"}}"#)).await;
    }
    let answer = world.put("/v1/agent/service/register", r#"{"Name":"a","ID":"one more"}"#).await;
    assert_eq!(answer.status, 400, "{answer:?}");
    assert!(answer.body.contains("max_entries_per_node"), "{answer:?}");

    use crate::model::LocalError;
    use crate::node::request::RequestError;
    use crate::serve::api::call::exchange::refused;
    let statuses = [
        (RequestError::NotDurable("disk full".to_owned()), 500),
        (RequestError::ShuttingDown, 503),
        (RequestError::Local(LocalError::Leaving), 503),
        (
            RequestError::Local(LocalError::RecordTooLarge { what: "service".to_owned(), bytes: 2, max: 1 }),
            400,
        ),
    ];
    for (error, status) in statuses {
        let text = error.to_string();
        let failure = refused(error);
        assert_eq!((failure.status.as_u16(), failure.text), (status, text));
    }
}

#[tokio::test]
async fn writes_that_name_a_holder_are_refused_and_change_nothing() {
    let world = World::new();
    world.register(r#"{"Name":"web","Port":80,"Check":{"TTL":"10s"}}"#).await;
    let before = world.context.view.load().local().clone();
    let writes = [
        ("service/register?", r#"{"Name":"web","Port":81}"#),
        ("service/deregister/web?", ""),
        ("service/maintenance/web?enable=true&", ""),
        ("check/register?", r#"{"Name":"disk","TTL":"10s"}"#),
        ("check/deregister/service:web?", ""),
        ("check/update/service:web?", r#"{"Status":"passing"}"#),
        ("check/pass/service:web?", ""),
        ("maintenance?enable=true&", ""),
    ];
    for (path, body) in writes {
        for parameter in ["holder", "holder-port", "take-over"] {
            let answer = world.put(&format!("/v1/agent/{path}{parameter}=7"), body).await;
            assert_eq!(answer.status, 400, "{path}{parameter}");
            assert!(answer.body.contains(&format!("{parameter:?}")), "{}", answer.body);
            assert!(answer.body.contains("upgrade the client library"), "{}", answer.body);
        }
    }
    assert_eq!(*world.context.view.load().local(), before);
}

#[tokio::test]
async fn stopped_agent_answers_503() {
    let mut world = World::new();
    let (requests, received) = tokio::sync::mpsc::channel(1);
    drop(received);
    world.context.requests = requests;
    world.router = router(world.api());
    let answer = world.put("/v1/agent/service/register", r#"{"Name":"a"}"#).await;
    assert_eq!((answer.status, answer.body.as_str()), (503, "the agent is shutting down"));
}

/// If the connection was closed while the client still writes, the client would get a broken pipe instead of
/// the answer.
#[tokio::test]
async fn reads_the_body_of_a_rejected_request_before_answering() {
    let world = World::new();
    let cases = [
        ("POST", "/v1/agent/self", 405),
        ("PUT", "/v1/txn", 501),
        ("PUT", "/v1/nothing", 404),
        ("PUT", "/v1/agent/service/register", 413),
    ];
    for (method, target, want) in cases {
        let read = Arc::new(AtomicUsize::new(0));
        let counting = Arc::clone(&read);
        let chunks = (0..1_000).map(move |_| {
            counting.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(vec![b' '; 8_192])
        });
        let mut request = World::request(method, target, "");
        *request.body_mut() = Body::from_stream(futures_util::stream::iter(chunks));
        assert_eq!(world.send(request).await.status, want, "{method} {target}");
        assert_eq!(read.load(Ordering::Relaxed), 1_000, "{method} {target}");
    }
}

#[tokio::test(start_paused = true)]
async fn body_that_stalls_is_refused_after_30_seconds() {
    let world = World::new();
    let body = axum::body::Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
    let request = http::Request::put("/v1/agent/service/register").body(body).expect("is valid");
    let began = tokio::time::Instant::now();
    let answer =
        tower::ServiceExt::oneshot(world.router.clone(), request).await.expect("routers do not fail");
    assert_eq!((answer.status().as_u16(), began.elapsed().as_secs()), (408, 30));
}

#[tokio::test(start_paused = true)]
async fn every_spelling_of_a_wildcard_address_is_refused() {
    let world = World::new();
    let api = world.api();
    for address in ["0.0.0.0", "0:0:0:0:0:0:0:0", "[::0]", "::ffff:0.0.0.0"] {
        let body = format!(r#"{{"Name": "web", "Address": "{address}"}}"#);
        let Ok(reply) = api.answer(World::request("PUT", "/v1/agent/service/register", &body)).await;
        assert_eq!(reply.status(), 400, "{address}");
    }
}
