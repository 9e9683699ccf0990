//! Endpoints about the agent itself: `agent/self`, members, version, join, leave, and `status/*`.

use super::coordinate::Coord;
use crate::model::{CheckKind, NodeName};
use crate::node::request::Request;
use crate::serve::api::CONSUL_VERSION;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::query::{check_datacenter, check_tenancy};
use crate::serve::api::call::reply::{Failure, HandlerResult, done, json};
use crate::serve::api::reads::filter::{self, Filter};
use crate::serve::api::reads::member_shape::MemberJson;
use serde::Serialize;
use serde_json::{Value, json as object};
use std::collections::BTreeMap;

/// Build date of [`CONSUL_VERSION`]. Clients expect a date here.
const BUILD_DATE: &str = "2025-08-13T00:00:00Z";
/// The port that clients expect in the leader's address.
const SERVER_PORT: u16 = 8300;

/// The agent's description of itself, in Consul's format.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SelfJson<'a> {
    /// The agent's identity and version.
    config: SelfConfigJson<'a>,
    /// The settings that `shoal config check` prints, plus keys for Consul's tools, such as `DNSPort`.
    debug_config: Value,
    /// This node's network coordinate.
    coord: Option<Coord>,
    /// This node as a member.
    member: Option<MemberJson>,
    /// Counts and versions, grouped by topic.
    ///
    /// Schema: `BTreeMap<String, BTreeMap<String, String>>`
    stats: Value,
    /// This node's tags.
    meta: Option<&'a BTreeMap<String, String>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SelfConfigJson<'a> {
    /// The cluster's name.
    datacenter: &'a str,
    /// The same as `Datacenter`.
    primary_datacenter: &'a str,
    /// This node's name.
    node_name: &'a str,
    /// This node's UUID.
    #[serde(rename = "NodeID")]
    node_id: String,
    /// Always `shoal`.
    revision: &'static str,
    /// Always false.
    server: bool,
    /// The version of Consul whose API the agent matches.
    version: &'static str,
    /// The build date of that Consul version.
    build_date: &'static str,
}

/// The agent's version, in Consul's format.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VersionJson {
    /// Always empty.
    #[serde(rename = "SHA")]
    sha: &'static str,
    /// The build date of the Consul version whose API the agent matches.
    build_date: &'static str,
    /// That Consul version, followed by Shoal's version.
    human_version: String,
    /// Always empty.
    #[serde(rename = "FIPS")]
    fips: &'static str,
}

/// The agent's host, in Consul's format.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostJson<'a> {
    /// Not collected.
    memory: (),
    /// Not collected.
    #[serde(rename = "CPU")]
    cpu: (),
    /// The node's name (`hostname`), the operating system (`os`) and the architecture (`kernelArch`).
    host: BTreeMap<&'static str, &'a str>,
    /// Not collected.
    disk: (),
    /// The time of the request, in nanoseconds since 1970.
    collection_time: u64,
    /// Not collected.
    errors: (),
}

pub(crate) fn own(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let info = &call.app.info;
    let member = view.own_member();
    // Clients decode each top-level value as an object, so it must be an object or null.
    let debug: Value =
        if info.config.is_object() { info.config.clone() } else { object!({ "Config": info.config }) };
    let local = view.local();
    let ttl_checks =
        local.listed_checks().filter(|c| matches!(c.definition.kind, CheckKind::Ttl { .. })).count();
    let answer = SelfJson {
        config: SelfConfigJson {
            datacenter: &info.datacenter,
            primary_datacenter: &info.datacenter,
            node_name: info.node.as_str(),
            node_id: info.node_id.to_string(),
            revision: "shoal",
            server: false,
            version: CONSUL_VERSION,
            build_date: BUILD_DATE,
        },
        debug_config: debug,
        coord: member.and_then(|member| member.member.coordinate.as_ref()).map(Coord::from),
        member: member.map(|member| MemberJson::new(&view, member)),
        stats: object!({
            "agent": {
                "check_monitors": "0",
                "check_ttls": ttl_checks.to_string(),
                "checks": local.listed_checks().count().to_string(),
                "services": local.services.len().to_string(),
            },
            "build": {
                "prerelease": "",
                "revision": "shoal",
                "version": CONSUL_VERSION,
                "version_metadata": "",
            },
            "shoal": {
                "version": info.agent_version,
                "started_unix_ms": info.started_unix_ms.to_string(),
            },
        }),
        meta: member.map(|member| &member.record.tags),
    };
    // A `Value` sorts the keys.
    json(&object!(answer), call.pretty())
}

pub(crate) fn members(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let filter = Filter::parse(call.query.get("filter"), filter::MEMBER)?;
    let segment = call.query.get("segment");
    if !matches!(segment, "" | "_all") {
        return Err(Failure::internal(format!("segment {segment:?} not found")));
    }
    let view = call.app.view.load();
    let shapes: Vec<MemberJson> =
        view.members().map(|m| MemberJson::new(&view, m)).filter(|shape| filter.keeps(shape)).collect();
    json(&shapes, call.pretty())
}

pub(crate) fn version(call: &Call) -> HandlerResult {
    let human = format!("{CONSUL_VERSION} (Shoal {})", call.app.info.agent_version);
    let answer = VersionJson { sha: "", build_date: BUILD_DATE, human_version: human, fips: "" };
    json(&object!(answer), call.pretty())
}

/// Information about the host, as far as the agent has it without asking the system. Consul calls this answer
/// unstable.
pub(crate) fn host(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let now_ns = crate::serve::api::wall_clock().as_nanosecond();
    let answer = HostJson {
        memory: (),
        cpu: (),
        host: BTreeMap::from([
            ("hostname", call.app.info.node.as_str()),
            ("os", std::env::consts::OS),
            ("kernelArch", std::env::consts::ARCH),
        ]),
        disk: (),
        collection_time: u64::try_from(now_ns).unwrap_or(0),
        errors: (),
    };
    json(&object!(answer), call.pretty())
}

pub(crate) async fn join(call: Call) -> HandlerResult {
    if call.id.is_empty() {
        return Err(Failure::bad("Missing address to join"));
    }
    if call.query.has("wan") && !matches!(call.query.get("wan"), "0" | "false") {
        return Err(Failure::internal("WAN join is not supported: there is one gossip pool"));
    }
    let addresses = vec![call.id.clone()];
    call.ask(|reply| Request::Join(addresses, reply)).await?.map_err(refused)?;
    Ok(done())
}

pub(crate) async fn leave(call: Call) -> HandlerResult {
    call.app.consul_presence.rule_out(&call, "leave")?;
    call.ask(Request::Leave).await?.map_err(refused)?;
    Ok(done())
}

pub(crate) async fn stop(call: Call) -> HandlerResult {
    call.ask(Request::Stop).await?.map_err(refused)?;
    Ok(done())
}

pub(crate) async fn force_leave(call: Call) -> HandlerResult {
    let unknown = || Failure::internal(format!("agent: No node found with name '{}'", call.id));
    let view = call.app.view.load();
    let member = view.member(&call.id).ok_or_else(unknown)?;
    let node: NodeName = member.record.name.clone();
    let prune = call.query.has("prune");
    call.ask(|reply| Request::ForceLeave { node, prune, reply }).await?.map_err(refused)?;
    Ok(done())
}

pub(crate) async fn reload(call: Call) -> HandlerResult {
    call.app.consul_presence.rule_out(&call, "reload")?;
    call.ask(Request::Reload).await?.map_err(refused)?;
    Ok(crate::serve::api::call::reply::with_warning(done(), call.app.reload_warnings()))
}

/// There is no leader. Clients interpret any address as "the cluster works", so the answer is this agent's
/// address.
pub(crate) fn leader(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    if !view.clusters().iter().any(|linked| check_datacenter(&call.query, &linked.name).is_ok()) {
        check_datacenter(&call.query, view.datacenter())?;
    }
    let ip =
        view.own_member().map_or_else(|| std::net::Ipv4Addr::LOCALHOST.into(), |own| own.member.addr.ip());
    json(&std::net::SocketAddr::new(ip, SERVER_PORT).to_string(), call.pretty())
}

pub(crate) fn peers(call: &Call) -> HandlerResult {
    check_datacenter(&call.query, &call.app.info.datacenter)?;
    let view = call.app.view.load();
    let peers: Vec<String> = view
        .members()
        .filter(|m| m.member.status.is_live())
        .map(|m| std::net::SocketAddr::new(m.member.addr.ip(), SERVER_PORT).to_string())
        .collect();
    json(&peers, call.pretty())
}
