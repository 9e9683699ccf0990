//! Lists the connections of the cluster's proxies by instance.

use super::coverage::MemberNames;
use crate::core::callers::{ANY_CLUSTER, ConnectionRow, MemberCallers};
use crate::view::View;
use shoal_types::api::{ConnectionCounts, ListedConnections};
use std::collections::{BTreeMap, BTreeSet};

/// The state of an instance that the catalog does not have.
const GONE: &str = "gone";

/// Every instance gets a row, so that one without connections is seen to be free. Without any proxy, the list is empty.
pub(super) fn by_instance(
    members: &[MemberCallers],
    service: &str,
    view: &View,
    unix_ms: u64,
) -> Vec<ListedConnections> {
    let mut instances = BTreeMap::new();
    for (node, instance) in view.instances_of(service) {
        let (record, cause) = (&instance.record, view.verdict(node, instance).cause);
        let host = if record.address().is_empty() {
            node.record.addr.ip().to_string()
        } else {
            record.address().to_owned()
        };
        let listed = ListedConnections {
            instance_node: node.record.name.to_string(),
            instance_id: record.id().to_owned(),
            address: crate::client::Endpoint::join(&host, record.read().port),
            state: cause.map_or("usable", |cause| cause.as_str()).to_owned(),
            ..ListedConnections::default()
        };
        instances.insert((listed.instance_node.clone(), listed.instance_id.clone()), listed);
    }
    let (names, mut rows) = (MemberNames::new(view), Vec::new());
    for member in members {
        for row in &member.connections {
            let is_here = ["", ANY_CLUSTER, view.datacenter()].contains(&row.cluster.as_str());
            let state = match instances.get(&(row.node.clone(), row.id.clone())) {
                _ if row.address.is_empty() => String::new(),
                Some(instance) if is_here => instance.state.clone(),
                None if is_here && row.cluster != ANY_CLUSTER => GONE.to_owned(),
                Some(_) | None => format!("in {}", row.cluster),
            };
            rows.push(listed(row, state, names.of(member.node), unix_ms));
        }
    }
    if rows.is_empty() {
        return rows;
    }
    // A proxy counts instances with the same address as one.
    let used =
        BTreeSet::from_iter(rows.iter().map(|row| (row.instance_node.clone(), row.instance_id.clone())));
    let addresses = BTreeSet::from_iter(rows.iter().map(|row| row.address.clone()));
    let unused = instances
        .into_iter()
        .filter(|(key, instance)| !used.contains(key) && !addresses.contains(&instance.address));
    rows.extend(unused.map(|(_, instance)| instance));
    rows.sort_by_cached_key(|row| {
        (row.address.is_empty(), row.instance_node.clone(), row.instance_id.clone(), row.node.clone())
    });
    rows
}

fn listed(row: &ConnectionRow, state: String, node: String, unix_ms: u64) -> ListedConnections {
    ListedConnections {
        instance_node: row.node.clone(),
        instance_id: row.id.clone(),
        address: row.address.clone(),
        state,
        node: Some(node),
        proxy: Some(row.proxy.clone()),
        users: row.users.clone(),
        silent: row.is_silent,
        counts: ConnectionCounts {
            open: row.open,
            opened: row.opened,
            failed_attempts: row.failed_attempts,
            server_resets: row.server_resets,
            proxy_resets: row.proxy_resets.iter().cloned().collect(),
            last_error_unix_ms: row.error_age_ms.map(|age| unix_ms.saturating_sub(age)),
        },
    }
}
