//! Every route with every kind of caller. [`RULES`] states a second time who may do what, and must list each route.

use crate::api::Limits;
use crate::api::access::tokens::{NamedTokens, TokenName};
use crate::api::access::{Access, AccessPolicy, Allowed, Caller, Principal, Rules, Terms, Token};
use crate::api::pipeline::route::routes;
use crate::api::testing::World;
use http::Method;
use std::sync::Arc;
use tower::ServiceExt as _;

/// The rule for GET, the rule for other methods, and the routes without `/v1/`. The rule `web` is `access.register.web`, and
/// `some` is any rule in `access.register`.
const RULES: &[(&str, &str, &str)] = &[
    ("none", "", "/ui /ui/ status/leader"),
    (
        "read",
        "",
        "/ /metrics agent/services agent/checks agent/self agent/members agent/version agent/metrics agent/monitor \
         agent/host agent/service/ agent/health/service/id/ agent/health/service/name/ catalog/datacenters catalog/nodes \
         catalog/services catalog/service/ catalog/connect/ catalog/gateway-services/ catalog/node/ catalog/node-services/ \
         health/service/ health/connect/ health/ingress/ health/node/ health/checks/ health/state/ coordinate/nodes \
         coordinate/node/ coordinate/datacenters status/peers event/list exported-services imported-services peerings \
         shoal/status shoal/members shoal/troubles shoal/watch shoal/changes shoal/history shoal/history/instances \
         shoal/routing shoal/rtt shoal/links shoal/doctor shoal/holders shoal/migration shoal/openapi.json",
    ),
    ("", "read", "shoal/callers/template"),
    ("callers", "", "shoal/callers shoal/callers/unused shoal/callers/missing shoal/callers/graph"),
    (
        "",
        "web",
        "agent/service/register agent/service/deregister/ agent/service/maintenance/ agent/check/register \
         agent/check/deregister/ agent/check/pass/ agent/check/warn/ agent/check/fail/ agent/check/update/ \
         catalog/register catalog/deregister",
    ),
    ("", "some", "shoal/holders/"),
    (
        "",
        "administer",
        "agent/maintenance agent/leave agent/reload agent/join/ agent/force-leave/ coordinate/update event/fire/ txn \
         config shoal/stop shoal/stop-waiting shoal/registrars/",
    ),
    (
        "read",
        "administer",
        "query query/ snapshot agent/token/ agent/connect/ kv/ acl/ session/ operator/ connect/ config/ discovery-chain/ \
         peering internal/",
    ),
    ("keys", "keys", "shoal/keyring shoal/keyring/install shoal/keyring/use/ shoal/keyring/remove/"),
];
/// Each is named by the rule of its name, if any.
const TOKENS: [&str; 6] = ["read", "callers", "web", "db", "administer", "idle"];
const WEB: &str = r#"{"Name":"web","Check":{"CheckID":"web","TTL":"1h"}}"#;

fn secret(name: &str) -> String {
    format!("secret-of-the-token-{name}")
}

/// Each rule names its token and `others`. Without `others`, all rules are omitted.
fn policy(others: Option<&Principal>) -> AccessPolicy {
    let rule =
        |token| Some(Allowed { words: vec![format!("token:{token}")], principals: vec![others?.clone()] });
    let register = ["web", "db"].into_iter().map(|name| Some((name.to_owned(), rule(name)?))).collect();
    let token = |name| Token::new(&secret(name)).expect("is valid");
    let rules = Rules { read: rule("read"), register, administer: rule("administer") };
    AccessPolicy {
        terms: Terms { rules, token: Some(token("single")), hosts: Vec::new() },
        named: NamedTokens(TOKENS.map(|name| (TokenName::new(name).expect("is valid"), token(name))).into()),
        callers: rule("callers"),
    }
}

fn is_allowed(caller: &str, rule: &str, others: Option<&Principal>) -> bool {
    match (caller, rule) {
        (_, "none") => true,
        ("root", _) => others != Some(&Principal::Tcp),
        (_, "keys") | ("wrong" | "anonymous", _) => false,
        ("single", _) => others != Some(&Principal::User(0)),
        ("web" | "db", "some") | ("administer", "callers") => others.is_some(),
        _ => others.is_some() && caller == rule,
    }
}

async fn is_refused(policy: AccessPolicy, caller: &str, method: &Method, target: &str) -> bool {
    let access = Arc::new(Access::default());
    let world = World::with(Limits::default(), Arc::clone(&access));
    assert_eq!(world.put("/v1/agent/service/register", WEB).await.status, 200);
    if target.contains("/service/web") {
        // A cached response must be guarded too.
        world.get(target).await;
    }
    access.set_policy(policy);
    let body = match target {
        "/v1/agent/service/register" => WEB,
        "/v1/agent/check/register" => r#"{"Name":"other","ServiceID":"web","TTL":"1h"}"#,
        "/v1/catalog/register" => r#"{"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web"}}"#,
        "/v1/catalog/deregister" => r#"{"Node":"n1","ServiceID":"web"}"#,
        _ => r#"{"Status":"passing"}"#,
    };
    let mut request = World::request(method.as_str(), target, body);
    request.headers_mut().insert("host", "localhost".parse().expect("is valid"));
    if !["root", "anonymous"].contains(&caller) {
        request.headers_mut().insert("x-consul-token", secret(caller).parse().expect("is valid"));
    }
    request.extensions_mut().insert(match caller {
        "root" => Caller::Unix { uid: 0, gid: 0, pid: None },
        _ => Caller::Tcp(([10, 0, 0, 9], 1).into()),
    });
    // The body of a stream never ends.
    world.router.clone().oneshot(request).await.expect("routers do not fail").status() == 403
}

#[tokio::test(start_paused = true)]
async fn every_route_has_a_rule_and_admits_exactly_its_callers() {
    let mut wrong = Vec::new();
    for (path, has_id, methods) in routes() {
        let row =
            RULES.iter().find(|row| row.2.split(' ').any(|route| route == path.trim_start_matches("/v1/")));
        let query = if path.contains("maintenance") { "?enable=true" } else { "" };
        let target = format!("{path}{}{query}", if has_id { "web" } else { "" });
        for method in methods {
            let rule = row.map_or("", |row| if method == Method::GET { row.0 } else { row.1 });
            assert_ne!(rule, "", "{method} {path} has no rule");
            for others in [None, Some(&Principal::Anybody), Some(&Principal::Tcp), Some(&Principal::User(0))]
            {
                for caller in TOKENS.into_iter().chain(["root", "single", "wrong", "anonymous"]) {
                    if is_refused(policy(others), caller, method, &target).await
                        == is_allowed(caller, rule, others)
                    {
                        wrong.push(format!("{method} {target} by {caller}, with rules for {others:?}"));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
