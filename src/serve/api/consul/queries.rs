//! `query/*`: prepared queries. They are defined in configuration files; see `docs/operations/links.md`.

use crate::model::{NodeId, PreparedQuery};
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::wanted_cluster;
use crate::serve::api::call::recording::NothingFound;
use crate::serve::api::call::reply::{Failure, Freshness, HandlerResult, json, text};
use crate::serve::api::reads::catalog::last_contact_ms;
use crate::serve::api::reads::shapes::ServiceEntry;
use crate::serve::api::reads::topics::IndexScope;
use crate::serve::clusters::{ANY, Chosen};
use crate::view::{LookupRequest, ReadKind, View};
use http::{Method, StatusCode};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use serde::Serialize;
use serde_json::{Value, json as object};
use std::sync::Arc;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Executed<'a> {
    service: &'a str,
    nodes: Vec<ServiceEntry<'a>>,
    #[serde(rename = "DNS")]
    dns: Value,
    datacenter: &'a str,
    failovers: usize,
}

/// The identifier of a query. It depends on the name alone, so every agent gives the same one.
fn id_of(query: &PreparedQuery) -> String {
    NodeId::from_random(xxhash_rust::xxh3::xxh3_128(query.name.to_lowercase().as_bytes())).to_string()
}

fn ttl(query: &PreparedQuery) -> Value {
    object!({ "TTL": query.ttl_s.map(|seconds| format!("{seconds}s")).unwrap_or_default() })
}

/// The definition of a query in Consul's format.
fn definition(query: &PreparedQuery) -> Value {
    object!({
        "ID": id_of(query),
        "Name": query.name,
        "Session": "",
        "Template": { "Type": "", "Regexp": "", "RemoveEmptyTags": false },
        "Service": {
            "Service": query.service,
            "Failover": { "NearestN": query.nearest_clusters, "Datacenters": query.clusters },
            "OnlyPassing": query.only_passing,
            "Near": query.near,
            "Tags": query.tags,
            "NodeMeta": query.node_meta,
            "ServiceMeta": query.service_meta,
        },
        "DNS": ttl(query),
    })
}

pub(crate) async fn queries(call: &Call) -> HandlerResult {
    if call.method != Method::GET {
        return Err(Failure::unsupported("changing prepared queries over the API is"));
    }
    let (name, verb) = match call.id.rsplit_once('/') {
        Some((name, verb @ ("execute" | "explain"))) => (name, verb),
        _ => (call.id.as_str(), ""),
    };
    let view = if verb.is_empty() {
        let options = call.read_options()?;
        call.app.view_after(call.caller.peer, options.index, options.wait, IndexScope::Queries).await?
    } else {
        call.app.view.load()
    };
    call.expect_answer(&view, || ReadKind::finding(find(&view, name).is_some()))?;
    if call.id.is_empty() {
        let all: Vec<Value> = view.queries().map(|query| definition(query)).collect();
        return fresh(&view, json(&all, call.pretty())?);
    }
    let Some(query) = find(&view, name).map(Arc::clone) else {
        return Ok(text(StatusCode::NOT_FOUND, "Query not found"));
    };
    match verb {
        "execute" => execute(call, &query).await,
        "explain" => json(&object!({ "Query": definition(&query) }), call.pretty()),
        _ => fresh(&view, json(&[definition(&query)], call.pretty())?),
    }
}

/// The query with this name or identifier.
pub(crate) fn find<'a>(view: &'a View, name: &str) -> Option<&'a Arc<PreparedQuery>> {
    view.query(name).or_else(|| view.queries().find(|query| id_of(query) == name))
}

fn fresh(view: &View, mut reply: crate::serve::api::call::reply::HttpReply) -> HandlerResult {
    Freshness { index: view.queries_index(), last_contact_ms: last_contact_ms(view), cached: false }
        .apply(&mut reply);
    Ok(reply)
}

/// The cluster that the call names, or else the one that the query's failover leads to.
async fn choose(call: &Call, request: &LookupRequest) -> Result<Chosen, Failure> {
    let (reader, own) = (call.app.reader(), &call.app.info.datacenter);
    match wanted_cluster(&call.query, own) {
        Some(name) if call.app.view.load().cluster(name).is_some() => {
            let view = reader.read_for(name, request).await.map_err(refused)?.load();
            return Ok(Chosen { cluster: Some(name.to_owned()), view, failovers: 0 });
        }
        None | Some(ANY) => {}
        // The local instances must not be mistaken for instances of an unknown cluster.
        Some(_) => crate::serve::api::call::query::check_datacenter(&call.query, own)?,
    }
    reader.choose(request).await.map_err(refused)
}

async fn execute(call: &Call, query: &PreparedQuery) -> HandlerResult {
    let near = call.query.get("near");
    let limit = match call.query.get("limit") {
        "" => usize::MAX,
        text => match text.parse() {
            Ok(0) => usize::MAX,
            Ok(limit) => limit,
            Err(_) => return Err(Failure::bad("Invalid value for ?limit")),
        },
    };
    let mut request =
        LookupRequest::prepared(query, Some(call.app.view.load().scope_for(call.caller.peer.ip())));
    if !near.is_empty() {
        near.clone_into(&mut request.near);
    }
    let chosen = choose(call, &request).await?;
    call.app.lanes.run(chosen.view.lookup_size(&request), || list(call, query, &request, chosen, limit)).await
}

fn list(
    call: &Call,
    query: &PreparedQuery,
    request: &LookupRequest,
    chosen: Chosen,
    limit: usize,
) -> HandlerResult {
    let Chosen { view, failovers, .. } = chosen;
    let mut found: Vec<_> = view.lookup(request).preferred().collect();
    if request.near.is_empty() {
        // Another order for each request.
        let count = call.app.jitter.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        found.shuffle(&mut SmallRng::seed_from_u64(count));
    }
    found.truncate(limit);
    let nodes = found.iter().map(|found| ServiceEntry::found(found, view.datacenter()));
    let answer = Executed {
        service: &query.service,
        nodes: nodes.collect(),
        dns: ttl(query),
        datacenter: view.datacenter(),
        failovers,
    };
    let mut reply = json(&answer, call.pretty())?;
    NothingFound::mark(&mut reply, answer.nodes.is_empty());
    Freshness { index: view.index(), last_contact_ms: last_contact_ms(&view), cached: false }
        .apply(&mut reply);
    Ok(reply)
}
