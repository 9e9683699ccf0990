//! Every route with every kind of listener and caller. [`RULES`] and [`Case::is_allowed`] state a second time who may do
//! what, and the former must list each route.

use crate::host::outbound::{ServerUrl, TlsSettings};
use crate::host::subnet::Subnet;
use crate::serve::api::access::policy::{AccessPolicy, TokenMode};
use crate::serve::api::access::tokens::{NamedTokens, TokenName};
use crate::serve::api::access::{Access, Allowed, Caller, Principal, Rules, Token};
use crate::serve::api::pipeline::routes::routes;
use crate::serve::api::testing::World;
use crate::serve::api::{Api, ConsulServers, Limits};
use http::Method;
use std::sync::Arc;

/// The rule for GET, the rule for other methods, and the routes without `/v1/`. The rule `web` is `access.register.web`, and
/// `some` is any rule in `access.register`.
const RULES: &[(&str, &str, &str)] = &[
    ("none", "", "/ui /ui/ status/leader"),
    (
        "read",
        "",
        "/ /metrics agent/services agent/checks agent/self agent/members agent/version agent/metrics \
         agent/host agent/service/ agent/health/service/id/ agent/health/service/name/ catalog/datacenters catalog/nodes \
         catalog/services catalog/service/ catalog/connect/ catalog/gateway-services/ catalog/node/ catalog/node-services/ \
         health/service/ health/connect/ health/ingress/ health/node/ health/checks/ health/state/ coordinate/nodes \
         coordinate/node/ coordinate/datacenters status/peers event/list exported-services imported-services peerings \
         shoal/status shoal/members shoal/troubles shoal/watch shoal/changes shoal/history shoal/history/instances \
         shoal/resolve/ shoal/routing shoal/services shoal/rtt shoal/links shoal/doctor shoal/holders shoal/migration shoal/protect shoal/drains shoal/proxies shoal/openapi.json",
    ),
    ("", "read", "shoal/callers/template shoal/proxies/report"),
    ("log", "", "agent/monitor"),
    (
        "callers",
        "",
        "shoal/callers shoal/callers/unused shoal/callers/missing shoal/callers/graph shoal/refusals",
    ),
    (
        "",
        "web",
        "agent/service/register agent/service/deregister/ agent/service/maintenance/ agent/check/register \
         agent/check/deregister/ agent/check/pass/ agent/check/warn/ agent/check/fail/ agent/check/update/ \
         catalog/register catalog/deregister",
    ),
    ("", "some", "shoal/holders/"),
    ("", "administer", "coordinate/update event/fire/ shoal/registrars/ shoal/dismiss"),
    (
        "",
        "steer",
        "agent/maintenance agent/leave agent/reload agent/join/ agent/force-leave/ shoal/stop shoal/stop-waiting",
    ),
    (
        "read",
        "read",
        "query query/ snapshot agent/token/ agent/connect/ kv/ acl/ session/ operator/ connect/ config/ discovery-chain/ \
         peering internal/ txn config",
    ),
    (
        "keys",
        "keys",
        "shoal/keyring shoal/keyring/install shoal/keyring/use/ shoal/keyring/remove/ shoal/drains/",
    ),
];
/// Each is named by the rule of its name, if any.
const TOKENS: [&str; 6] = ["read", "callers", "web", "db", "administer", "idle"];
const WEB: &str = r#"{"Name":"web","Check":{"CheckID":"web","TTL":"1h"}}"#;

fn secret(name: &str) -> String {
    format!("secret-of-the-token-{name}")
}

/// These go to Consul's servers if there are any.
const FORWARDED: [&str; 4] = ["/v1/kv/", "/v1/session/", "/v1/acl/", "/v1/txn"];
const XDS: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/StreamEndpoints";

/// How a request arrives. HTTP and HTTPS are the same here, and HTTP/2 is a route.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    /// By root.
    Socket,
    Tcp,
    TrustedNetwork,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Tokens {
    NotRequired,
    Valid,
    AllRevoked,
}

#[derive(Debug)]
struct Case {
    way: Way,
    /// The name of the token that is sent. `wrong` was never valid.
    token: Option<&'static str>,
    /// The host, and the name and value of a browser's header.
    browser: Option<(&'static str, &'static str, &'static str)>,
    tokens: Tokens,
    /// Each rule names its token and these. Without them, all rules are omitted.
    others: Option<Principal>,
    has_consul: bool,
}

impl Case {
    fn policy(&self) -> AccessPolicy {
        let rule = |token| {
            let named = Principal::Token(TokenName::new(token).expect("is valid"));
            Some(Allowed {
                words: vec![format!("token:{token}")],
                principals: vec![named, self.others.clone()?],
            })
        };
        let register = ["web", "db"].into_iter().map(|name| Some((name.to_owned(), rule(name)?))).collect();
        let token = |name| Token::new(&secret(name)).expect("is valid");
        let rules = Rules { read: rule("read"), register, administer: rule("administer") };
        let mut policy = AccessPolicy { rules, callers: rule("callers"), ..AccessPolicy::default() };
        if self.tokens != Tokens::NotRequired {
            policy.mode = TokenMode::Required;
            policy.trusted = vec![Subnet::parse("172.16.0.0/12").expect("is valid")];
        }
        if self.tokens == Tokens::Valid {
            policy.token = Some(token("single"));
            policy.named =
                NamedTokens(TOKENS.map(|name| (TokenName::new(name).expect("is valid"), token(name))).into());
        }
        policy
    }

    fn is_allowed(&self, method: &Method, rule: &str, is_forwarded: bool) -> bool {
        match self.browser {
            Some(("rebound.example", ..)) => return false,
            Some((_, "origin", "http://other.example")) if method != Method::GET => return false,
            _ => {}
        }
        if rule == "log" {
            return self.is_allowed(method, "read", false) && self.is_allowed(method, "callers", false);
        }
        if rule == "steer" {
            let is_operator =
                self.way == Way::Socket || (self.tokens, self.token) == (Tokens::Valid, Some("single"));
            return (is_operator || self.others.is_some()) && self.is_allowed(method, "administer", false);
        }
        let rule = match (is_forwarded, method) {
            (true, &Method::GET) => "read",
            (true, _) => "administer",
            (false, _) => rule,
        };
        let rules_allow_tcp = self.others != Some(Principal::User(0));
        match (self.way, self.tokens, self.token) {
            _ if rule == "none" => true,
            (Way::Socket, ..) => self.others != Some(Principal::Tcp),
            _ if rule == "keys" => false,
            (_, Tokens::NotRequired, _) | (_, Tokens::Valid, Some("single")) => rules_allow_tcp,
            (Way::TrustedNetwork, _, None) => match rule {
                _ if is_forwarded => false,
                "read" | "web" | "some" => rules_allow_tcp,
                "callers" => rules_allow_tcp && self.others.is_some(),
                _ => false,
            },
            (_, _, None) => false,
            // Consul decides whether it has issued the token.
            (_, Tokens::AllRevoked, _) | (_, _, Some("wrong")) => is_forwarded && rules_allow_tcp,
            _ if is_forwarded || self.others.is_none() => false,
            (_, _, Some(name)) => {
                name == rule
                    || [("web", "some"), ("db", "some"), ("administer", "callers")].contains(&(name, rule))
            }
        }
    }

    async fn is_refused(&self, api: &Api, method: &Method, target: &str) -> bool {
        let body = match target {
            "/v1/agent/service/register" => WEB,
            "/v1/agent/check/register" => r#"{"Name":"other","ServiceID":"web","TTL":"1h"}"#,
            "/v1/catalog/register" => r#"{"Node":"n1","Address":"10.0.0.1","Service":{"Service":"web"}}"#,
            "/v1/catalog/deregister" => r#"{"Node":"n1","ServiceID":"web"}"#,
            _ => r#"{"Status":"passing"}"#,
        };
        let mut request = World::request(method.as_str(), target, body);
        let mut headers = match (self.browser, self.way) {
            (Some((host, name, value)), _) => vec![("host", host.to_owned()), (name, value.to_owned())],
            (None, Way::Socket) => vec![("host", "any-name".to_owned())],
            (None, _) => vec![("host", "localhost".to_owned())],
        };
        headers.extend(self.token.map(|name| ("x-consul-token", secret(name))));
        if target == XDS {
            *request.version_mut() = http::Version::HTTP_2;
            headers.push(("content-type", "application/grpc".to_owned()));
        }
        for (name, value) in headers {
            request.headers_mut().insert(name, value.parse().expect("is valid"));
        }
        request.extensions_mut().insert(match self.way {
            Way::Socket => Caller::Unix { uid: 0, gid: 0, pid: None },
            Way::Tcp => Caller::Tcp(([10, 0, 0, 9], 1).into()),
            Way::TrustedNetwork => Caller::Tcp("[::ffff:172.18.0.9]:1".parse().expect("is valid")),
        });
        // The body of a stream never ends.
        let Ok(reply) = api.answer(request).await;
        reply.status() == 403
            || reply.headers().get("grpc-status").is_some_and(|code| code == "7" || code == "16")
    }
}

fn cases(is_forwardable: bool) -> Vec<Case> {
    let mut cases = Vec::new();
    for way in [Way::Socket, Way::Tcp, Way::TrustedNetwork] {
        for others in [None, Some(Principal::Anybody), Some(Principal::Tcp), Some(Principal::User(0))] {
            for tokens in [Tokens::NotRequired, Tokens::Valid, Tokens::AllRevoked] {
                let named =
                    TOKENS.into_iter().filter(|_| tokens == Tokens::Valid && way != Way::Socket).map(Some);
                for token in named.chain([None, Some("single"), Some("wrong")]) {
                    for has_consul in [false, true].into_iter().filter(|has| is_forwardable || !has) {
                        cases.push(Case {
                            way,
                            token,
                            browser: None,
                            tokens,
                            others: others.clone(),
                            has_consul,
                        });
                    }
                }
            }
        }
        for browser in [
            ("localhost:8501", "origin", "http://localhost:8501"),
            ("localhost:8501", "origin", "http://other.example"),
            ("rebound.example", "origin", "http://rebound.example"),
            ("rebound.example", "sec-fetch-site", "same-origin"),
            ("rebound.example", "accept-language", ""),
            ("localhost:8501", "accept-language", "en"),
        ] {
            let (browser, tokens) = (Some(browser), Tokens::Valid);
            cases.push(Case {
                way,
                token: Some("single"),
                browser,
                tokens,
                others: None,
                has_consul: is_forwardable,
            });
        }
    }
    cases
}

/// An API without rules. Its cache has a response for `target` if that is a lookup, because those must be guarded too.
async fn api_with_web(target: &str) -> (Api, Arc<Access>) {
    let access = Arc::new(Access::default());
    let world = World::with(Limits::default(), Arc::clone(&access));
    world.register(WEB).await;
    let api = world.api();
    if target.contains("/service/web") {
        drop(api.answer(World::request("GET", target, "")).await);
    }
    (api, access)
}

#[tokio::test(start_paused = true)]
async fn every_route_has_a_rule_and_admits_exactly_its_callers() {
    let dir = tempfile::tempdir().expect("a directory");
    let absent = ServerUrl::parse(&format!("unix://{}/absent", dir.path().display())).expect("is valid");
    let mut wrong = Vec::new();
    for (path, has_id, methods) in routes().chain([(XDS, false, &[Method::POST][..])]) {
        let row =
            RULES.iter().find(|row| row.2.split(' ').any(|route| route == path.trim_start_matches("/v1/")));
        let query = if path.contains("maintenance") { "?enable=true" } else { "" };
        let target = format!("{path}{}{query}", if has_id { "web" } else { "" });
        for method in methods {
            let rule = match row {
                Some(row) if method == Method::GET => row.0,
                Some(row) => row.1,
                None if path == XDS => "read",
                None => "",
            };
            assert_ne!(rule, "", "{method} {path} has no rule");
            let (mut api, mut access) = api_with_web(&target).await;
            for case in cases(FORWARDED.contains(&path)) {
                access.set_policy(case.policy());
                let servers = || ConsulServers::new(vec![absent.clone()], &TlsSettings::default(), None);
                api.0.reloaded.consul.set(case.has_consul.then(servers));
                let is_refused = case.is_refused(&api, method, &target).await;
                if is_refused == case.is_allowed(method, rule, case.has_consul) {
                    wrong.push(format!("{method} {target}: {case:?}"));
                }
                if !is_refused && method != Method::GET && rule != "read" {
                    (api, access) = api_with_web(&target).await;
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} cases, such as {:#?}", wrong.len(), &wrong[..wrong.len().min(30)]);
}

#[tokio::test(start_paused = true)]
async fn only_an_operator_creates_a_check_of_the_node() {
    let (api, _) = api_with_web("").await;
    let status = async |uid: u32, path: &str, body: &str| {
        let mut request = World::request("PUT", &format!("/v1/{path}"), body);
        request.extensions_mut().insert(Caller::Unix { uid, gid: uid, pid: None });
        let Ok(reply) = api.answer(request).await;
        reply.status().as_u16()
    };
    let (check, user) = (r#"{"Name": "alive", "TTL": "1h"}"#, 54_321);
    let in_catalog = r#"{"Node": "n1", "Address": "10.0.0.1", "Check": {"Name": "other"}}"#;

    for (uid, path, body, expected) in [
        (user, "agent/check/register", check, 403),
        (user, "catalog/register", in_catalog, 403),
        (0, "catalog/register", in_catalog, 200),
        (user, "agent/check/register", r#"{"Name": "alive", "TTL": "1h", "ServiceID": "web"}"#, 200),
        (user, "agent/check/register", check, 403),
        (user, "agent/check/deregister/alive", "", 200),
        (0, "agent/check/register", check, 200),
        (user, "agent/check/register", check, 200),
        (user, "agent/check/pass/alive", "", 200),
        (user, "agent/check/deregister/alive", "", 200),
        (user, "agent/check/register", check, 403),
    ] {
        assert_eq!(status(uid, path, body).await, expected, "{uid}: {path} {body}");
    }
}
