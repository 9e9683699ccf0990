//! Lists all agents for the HTTP service discovery of Prometheus.

use crate::api::call::reply::{Failure, HandlerResult, json};
use crate::model::MemberStatus;
use crate::view::{MemberView, View};
use http::StatusCode;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;

#[derive(Serialize)]
struct TargetGroup {
    targets: [SocketAddr; 1],
    labels: BTreeMap<String, String>,
}

/// All members are assumed to serve their metrics at `port`. A failed member stays listed, so that `up == 0` can fire.
pub(crate) fn list(view: &View, port: u16) -> HandlerResult {
    // Prometheus keeps its targets after an error, but would drop them for a partial list.
    if !view.catalog_state().is_ready() {
        return Err(Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("This agent {}", view.catalog_state().describe()),
        ));
    }
    let members = view.members().filter(|member| member.member.status != MemberStatus::Left);
    json(&members.map(|member| group(member, view.datacenter(), port)).collect::<Vec<_>>(), false)
}

/// All labels are `__meta_` labels, so a change of status or tags does not begin new series.
fn group(MemberView { member, record, .. }: &MemberView, cluster: &str, port: u16) -> TargetGroup {
    let mut labels = BTreeMap::new();
    for (name, value) in
        [("node", record.name.as_str()), ("cluster", cluster), ("status", member.status.as_str())]
    {
        labels.insert(format!("__meta_shoal_{name}"), value.to_owned());
    }
    for (key, value) in &record.tags {
        labels.insert(
            format!("__meta_shoal_tag_{}", key.replace(|c: char| !c.is_ascii_alphanumeric(), "_")),
            value.clone(),
        );
    }
    TargetGroup { targets: [SocketAddr::new(member.addr.ip(), port)], labels }
}
