//! Lists all agents for the HTTP service discovery of Prometheus.

use crate::model::MemberStatus;
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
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

/// A failed member stays listed, so that `up == 0` can fire.
pub(crate) fn list(view: &View) -> HandlerResult {
    // Prometheus keeps its targets after an error, but would drop them for a partial list.
    if !view.catalog_state().can_list() {
        return Err(Failure::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("This agent {}", view.catalog_state().describe()),
        ));
    }
    let members = view.members().filter(|member| member.member.status != MemberStatus::Left);
    let groups = members.filter_map(|member| Some(group(member, view.datacenter(), target(view, member)?)));
    json(&groups.collect::<Vec<_>>(), false)
}

/// Where to scrape a member, or `None` if it has no metrics listener.
fn target(view: &View, MemberView { member, record, .. }: &MemberView) -> Option<SocketAddr> {
    let listener = record.metrics_addr()?;
    // At another host's loopback address, Prometheus would scrape the wrong agent and report no problem.
    let is_on_this_host =
        member.addr.ip().is_loopback() || view.own_member().is_some_and(|own| own.record.name == record.name);
    if listener.ip().is_unspecified() || (listener.ip().is_loopback() && !is_on_this_host) {
        return Some(SocketAddr::new(member.addr.ip(), listener.port()));
    }
    Some(listener)
}

/// All labels are `__meta_` labels, so a change of status or tags does not begin new series.
fn group(MemberView { member, record, .. }: &MemberView, cluster: &str, target: SocketAddr) -> TargetGroup {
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
    TargetGroup { targets: [target], labels }
}
