//! What callers would lose by a move to Shoal, apart from instances. Each finding says what to do.

use super::agent::{ConsulAgent, encode};
use super::copies::identity;
use super::handover::PrimaryAgent;
use super::original::{AgentNode, Directory, HostListing};
use serde::de::IgnoredAny;
use serde_json::Value;
use shoal::client::{Client, Error};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

pub(super) const ACLS_END: &str = "Consul has ACLs, but Shoal does not check their tokens. Any caller of Shoal's API can \
    read and register every service, and `shoal consul` copies the registrations to Consul with its own \
    token: restrict that with [access] and http_token_file";
pub(super) const SERVERS_END: &str = "Consul's servers are not copied: if programs look up the service `consul`, define it \
    in Shoal on the hosts whose API they should use (docs/consul/nomad.md#define-the-service-consul)";
/// Names in one finding.
const NAMES_MAX: usize = 10;

/// Lists `names`, or returns `None` if there are none.
pub(super) fn listed(names: impl IntoIterator<Item = impl Into<String>>) -> Option<String> {
    let names = Vec::from_iter(names.into_iter().map(Into::into).collect::<BTreeSet<String>>());
    let (shown, rest) = names.split_at(names.len().min(NAMES_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!names.is_empty()).then(|| format!("{}{more}", shown.join(", ")))
}

/// Identifies a session or a prepared query, whose names are optional.
pub(super) fn name_or_id(entry: &Value) -> Option<&str> {
    ["Name", "ID"].into_iter().filter_map(|field| entry[field].as_str()).find(|name| !name.is_empty())
}

/// What Consul answers and Shoal does not, or what the token hides. Call this after all other reads.
pub(super) async fn obstacles(
    consul: &ConsulAgent,
    node: &AgentNode,
    shoal: &Client,
) -> Result<Vec<String>, Error> {
    let (queries, datacenters, meta) =
        tokio::try_join!(queries(consul, shoal), datacenters(consul, shoal), node_meta(consul, shoal))?;
    let hidden = if node.has_acls { hidden(consul).await? } else { None };
    Ok([hidden, queries, datacenters, meta].into_iter().flatten().collect())
}

/// Consul omits what a token may not read. Old versions do not say so.
async fn hidden(consul: &ConsulAgent) -> Result<Option<String>, Error> {
    let (own, _): (Value, _) = consul.read("/v1/agent/self").await?;
    let (members, _): (Vec<IgnoredAny>, _) = consul.read("/v1/agent/members").await?;
    let count = own["Stats"]["serf_lan"]["members"].as_str().and_then(|count| count.parse().ok());
    // Unlike a lookup, this read is refused for a service that the token may not see.
    let unknown = consul.read::<IgnoredAny>("/v1/config/service-defaults/any-service-at-all").await;
    let is_hidden = count.is_some_and(|count: usize| members.len() < count)
        || matches!(unknown, Err(Error::Api { status: 403, .. }))
        || consul.was_filtered.load(Ordering::Relaxed);
    let text = "ACLs hide a part of Consul from this token, so that part was not compared: use a token that may read \
                node_prefix, service_prefix, query_prefix and session_prefix \"\"";
    Ok(is_hidden.then(|| text.to_owned()))
}

/// Without `node:read`, Consul's agent lists no checks of the node, so the copies would pass while the node fails.
pub(super) async fn hidden_node(consul: &ConsulAgent, name: &str) -> Option<String> {
    let (members, _): (Vec<Value>, _) = consul.read("/v1/agent/members").await.ok()?;
    let is_listed = members.iter().any(|member| member["Name"] == name);
    (!is_listed).then(|| {
        format!(
            "the token may not read the node {name}, so copies ignore its checks and its maintenance: expected a token with \
             node_prefix \"\" {{ policy = \"read\" }}"
        )
    })
}

async fn queries(consul: &ConsulAgent, shoal: &Client) -> Result<Option<String>, Error> {
    async fn names(agent: &impl Directory) -> Result<BTreeSet<String>, Error> {
        let (queries, _): (Option<Vec<Value>>, _) = agent.read("/v1/query").await?;
        Ok(queries.iter().flatten().filter_map(name_or_id).map(str::to_lowercase).collect())
    }
    let (in_consul, in_shoal) = tokio::try_join!(names(consul), names(shoal))?;
    let missing = listed(in_consul.difference(&in_shoal));
    Ok(missing.map(|names| format!("Shoal lacks the prepared queries {names}: add a [[query]] for each")))
}

async fn datacenters(consul: &ConsulAgent, shoal: &Client) -> Result<Option<String>, Error> {
    let path = "/v1/catalog/datacenters";
    let ((in_consul, _), (in_shoal, _)) =
        tokio::try_join!(consul.read::<BTreeSet<String>>(path), shoal.read::<BTreeSet<String>>(path))?;
    Ok(listed(in_consul.difference(&in_shoal)).map(|names| {
        format!(
            "Shoal cannot answer for the datacenters {names}: name the clusters after the datacenters, \
            and add a [[link]] to each remote cluster"
        )
    }))
}

async fn node_meta(consul: &ConsulAgent, shoal: &Client) -> Result<Option<String>, Error> {
    async fn by_node(agent: &impl Directory) -> Result<BTreeMap<String, Value>, Error> {
        let (nodes, _): (Vec<Value>, _) = agent.read("/v1/catalog/nodes").await?;
        let entry = |mut node: Value| Some((node["Node"].as_str()?.to_lowercase(), node["Meta"].take()));
        Ok(nodes.into_iter().filter_map(entry).collect())
    }
    let (in_consul, in_shoal) = tokio::try_join!(by_node(consul), by_node(shoal))?;
    let mut missing = Vec::new();
    for (node, meta) in &in_consul {
        // Consul sets these itself, and a node without an agent has a finding of its own.
        let pairs = meta.as_object().into_iter().flatten();
        let pairs = pairs.filter(|(key, _)| !key.starts_with("consul-") && !key.starts_with("external-"));
        let lacking =
            pairs.filter(|(key, value)| in_shoal.get(node).and_then(|it| it.get(key)) != Some(value));
        missing.extend(
            lacking.map(|(key, value)| format!("{key}={} on {node}", value.as_str().unwrap_or_default())),
        );
    }
    Ok(listed(missing).map(|pairs| {
        format!("Shoal lacks the node metadata {pairs}: give each host Consul's node name in `node`, and its node_meta in [tag]")
    }))
}

/// A warning about the instances and node checks that are registered only with the agent that programs do not talk to.
pub(super) fn left_behind(
    named: Option<PrimaryAgent>,
    consul: &HostListing,
    shoal: &HostListing,
) -> Option<String> {
    let (primary, other, (primary_name, other_name)) =
        match named.or_else(|| PrimaryAgent::by_port(&consul.node, &shoal.node))? {
            PrimaryAgent::Consul => (consul, shoal, ("Consul", "Shoal")),
            PrimaryAgent::Shoal => (shoal, consul, ("Shoal", "Consul")),
        };
    let twins: BTreeSet<_> = primary.originals.iter().map(|it| identity(it, consul, shoal)).collect();
    let alone = other.originals.iter().filter(|it| !twins.contains(&identity(*it, consul, shoal)));
    let checks = other.node_checks().filter(|(id, _)| !primary.checks.contains_key(*id));
    let checks = checks.map(|(id, _)| format!("{id} (a node check)"));
    listed(alone.map(|(id, _)| id.clone()).chain(checks)).map(|ids| {
        format!(
            "on this host, only {other_name} has the registrations {ids}, so {primary_name}'s callers need their copies: \
             before you retire {other_name}, restart their programs, move their definition files, or deregister those that are gone"
        )
    })
}

/// A warning about the checks that the documented token may not update.
pub(super) fn node_heartbeats(consul: &HostListing) -> Option<String> {
    let checks = consul.node_checks().filter(|(_, it)| consul.node.has_acls && it.kind == "ttl");
    listed(checks.map(|(id, _)| id)).map(|ids| {
        format!(
            "after the port swap, the node checks {ids} expire unless `shoal consul` may forward their \
             heartbeats: give its token node {:?} {{ policy = \"write\" }}",
            consul.node.name
        )
    })
}

/// Warnings about the containers and other hosts that reach Consul's agent, but would not reach Shoal's.
pub(super) async fn remote_callers(consul: &ConsulAgent, shoal: &Client) -> Result<Vec<String>, Error> {
    let ((of_consul, _), (of_shoal, _)) =
        tokio::try_join!(consul.read::<Value>("/v1/agent/self"), shoal.read::<Value>("/v1/agent/self"))?;
    Ok(lost_listeners(&of_consul["DebugConfig"], &of_shoal["DebugConfig"]))
}

fn lost_listeners(consul: &Value, shoal: &Value) -> Vec<String> {
    let listeners = [
        (
            "HTTP",
            "http",
            "in step 3, pass `--trust NETWORK` to `shoal consul config` for each of their networks, or give them tokens if \
             Consul has ACLs (docs/consul/nomad.md#containers)",
        ),
        (
            "HTTPS",
            "https",
            "in step 3, read the warnings of `shoal consul config`, which keeps that address only for client certificates",
        ),
        (
            "DNS",
            "dns",
            "before step 3, give them a resolver that forwards to loopback (docs/integrations/containers.md#look-up-services-from-a-container)",
        ),
    ];
    let is_loopback =
        |address: &str| address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    let mut warnings = Vec::new();
    for (protocol, setting, remedy) in listeners {
        // Consul writes them as `tcp://0.0.0.0:8500`.
        let addresses = consul[format!("{protocol}Addrs")].as_array().into_iter().flatten();
        let mut addresses = addresses.filter_map(|address| address.as_str()?.strip_prefix("tcp://"));
        let Some(address) = addresses.find(|address| !is_loopback(address)) else { continue };
        if shoal[setting].as_str().is_none_or(|own| own.is_empty() || is_loopback(own)) {
            warnings.push(format!(
                "Consul serves {protocol} on {address}, so containers and other hosts may depend on it, and can lose access \
                 at the port swap: {remedy}"
            ));
        }
    }
    warnings
}

/// A warning about the sessions that end when this host's Consul agent leaves.
pub(super) async fn sessions(consul: &ConsulAgent, node: &AgentNode) -> Option<String> {
    match consul.read::<Option<Vec<Value>>>(&format!("/v1/session/node/{}", encode(&node.name))).await {
        Ok((sessions, _)) => listed(sessions.iter().flatten().filter_map(name_or_id)).map(|names| {
            format!(
                "the sessions {names} belong to the node {}, so `consul leave` releases their locks: first let their \
                 applications hand over and acquire new locks through Shoal",
                node.name
            )
        }),
        Err(error) => Some(format!("cannot look for sessions that would end with this node: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_of_each_listener_that_only_consul_has_beyond_loopback() {
        let consul = json!({
            "HTTPAddrs": ["unix:///run/consul.sock", "tcp://127.0.0.1:8500", "tcp://172.17.0.1:8500"],
            "HTTPSAddrs": ["tcp://[::1]:8501"],
            "DNSAddrs": ["tcp://0.0.0.0:8600", "udp://0.0.0.0:8600"],
        });
        let protocols = |shoal: Value| -> Vec<String> {
            lost_listeners(&consul, &shoal)
                .iter()
                .map(|text| text.split(' ').nth(2).unwrap().to_owned())
                .collect()
        };

        assert_eq!(protocols(json!({})), ["HTTP", "DNS"]);
        assert_eq!(protocols(json!({ "http": "0.0.0.0:8500", "dns": "127.0.0.1:8600" })), ["DNS"]);
    }
}
