//! The query parameters of Shoal's own endpoints. Any other one is refused, because most parameters narrow a request: a
//! mistyped `service` would drain a whole host. Consul's endpoints ignore unknown parameters, as Consul does.

use crate::model::abridged;
use crate::serve::api::call::query::QueryString;
use crate::serve::api::call::reply::Failure;
use crate::serve::suggest::nearest;

/// What Consul's clients add to any request. None of these selects anything that an endpoint might then ignore.
const COMMON: &str =
    "cached consistent datacenter dc hash index max_stale near ns partition pretty stale token wait";

/// The further parameters of each endpoint below `/v1/shoal/` that has any.
const OWN: &[(&str, &str)] = &[
    ("callers", "service since"),
    ("callers/graph", "since"),
    ("callers/missing", "since"),
    ("callers/unused", "since"),
    ("changes", "limit"),
    ("dismiss", "service"),
    ("doctor", "node restart-only"),
    ("drains/:id", "force reason service user"),
    ("history", "fold limit node service since until"),
    ("history/instances", "at service"),
    ("holders/:id", "crashed reason signal status"),
    ("keyring/remove/:id", "force"),
    ("keyring/use/:id", "force"),
    ("protect", "rejected"),
    ("registrars/:id", "following origin"),
    ("resolve/:id", "filter node node-meta passing peer port prefer preferred tag"),
    ("routing", "causes exceptions node passing service tag"),
    ("rtt", "a b"),
    ("services", "exceptions service"),
    ("watch", "ranks routing service snapshot"),
];

/// Fails if `route` is one of Shoal's own, and does not know a parameter of `query`.
pub(super) fn check(route: &str, query: &QueryString) -> Result<(), Failure> {
    let Some(endpoint) = route.strip_prefix("/v1/shoal/") else { return Ok(()) };
    let own = OWN.iter().find(|(name, _)| *name == endpoint).map_or("", |(_, names)| names);
    let known = || own.split_whitespace().chain(COMMON.split_whitespace());
    let Some(unknown) = query.names().find(|name| known().all(|known| known != *name)) else { return Ok(()) };
    let expected = match nearest(unknown, known()) {
        Some(name) => format!("did you mean {name:?}?"),
        None if own.is_empty() => "expected only Consul's common parameters, such as pretty".to_owned(),
        None => format!("expected {}, or one of Consul's common parameters", own.replace(' ', ", ")),
    };
    Err(Failure::bad(format!("Unknown query parameter {:?} for {route}: {expected}", abridged(unknown))))
}

#[cfg(test)]
mod tests {
    use super::super::routes::ROUTES;
    use super::*;
    use crate::serve::api::testing::World;
    use serde_json::Value;

    fn documented(route: &str) -> Vec<String> {
        let document: Value = serde_json::from_str(include_str!("../openapi.json")).unwrap();
        let operations = document["paths"][route.replace(":id", "{id}")].as_object().unwrap();
        let all = operations.values().flat_map(|operation| operation["parameters"].as_array()).flatten();
        let all =
            all.map(|it| it["$ref"].as_str().and_then(|path| document.pointer(&path[1..])).unwrap_or(it));
        all.filter(|it| it["in"] == "query").map(|it| it["name"].as_str().unwrap().to_owned()).collect()
    }

    #[test]
    fn every_documented_parameter_is_known_and_each_typo_of_it_is_refused() {
        for route in ROUTES.iter().map(|route| route.path).filter(|path| path.starts_with("/v1/shoal/")) {
            let check = |name: &str| check(route, &QueryString::parse(name).unwrap()).map_err(|it| it.text);
            for name in documented(route) {
                assert_eq!(check(&name), Ok(()), "{route}");
                for typo in [format!("{name}s"), name.to_uppercase(), format!("{name}%20")] {
                    let text = check(&typo).expect_err(&typo);
                    assert!(name.len() < 3 || text.ends_with(&format!("did you mean {name:?}?")), "{text}");
                }
            }
        }
        assert!(OWN.iter().all(|(name, _)| ROUTES.iter().any(|it| it.path == format!("/v1/shoal/{name}"))));
    }

    #[tokio::test]
    async fn only_shoals_own_endpoints_refuse_unknown_parameters() {
        let world = World::new();
        let refused = world.get("/v1/shoal/resolve/web?dc=dc1&tags=v2").await;
        assert_eq!(
            (refused.status, refused.body.as_str()),
            (400, r#"Unknown query parameter "tags" for /v1/shoal/resolve/:id: did you mean "tag"?"#)
        );
        assert_eq!(world.get("/v1/shoal/resolve/web?stale&dc=dc1&token=x&tag=v2").await.status, 200);
        assert_eq!(world.get("/v1/health/service/web?tags=v2").await.status, 200);
    }
}
