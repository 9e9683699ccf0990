//! Shoal's own endpoints `shoal/status`, `shoal/members` and `shoal/troubles`.

use crate::model::{CatalogState, CheckStatus};
use crate::node::request::Request;
use crate::serve::api::CONSUL_VERSION;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::done;
use crate::serve::api::call::reply::{HandlerResult, json};
use crate::view::{Check, MemberCounts, MemberView, Node, View};
use serde_json::{Value, json as object};
use shoal_types::Usability;
use shoal_types::api::{
    AgentVersions, CatalogTotals, ConvergenceSummary, LocalTotals, MemberReport, MemberTotals,
    PropagationBucket, PropagationHistogram, StatusReport, Trouble, ViewSummary,
};
use std::sync::Arc;

/// An agent that has heard from nobody for this long may have missed a switchover, so it presumes no writer.
const SWITCHOVER_MIN_MS: u64 = 2_000;

/// The status of this agent and its view. Times are in seconds; `null` means that the event has never
/// happened.
pub(crate) fn status(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let info = &call.app.info;
    let status = view.status();
    let seconds = |ms: Option<u64>| ms.map(|ms| ms as f64 / 1_000.0);
    let own = view.own_member();
    let ages = &status.propagation;
    let buckets =
        ages.buckets.iter().map(|(us, count)| PropagationBucket { le_s: *us as f64 / 1e6, count: *count });
    let counters = status.counters();
    let MemberCounts { alive, suspect, failed, left } = view.member_counts();
    let may_presume = status.since_heard_ms.is_some() || view.saved_age_ms() < Some(SWITCHOVER_MIN_MS);
    let answer = StatusReport {
        node: info.node.to_string(),
        node_id: info.node_id.to_string(),
        cluster: info.datacenter.clone(),
        gossip_addr: status.gossip_addr.clone(),
        generation: own.map(|own| own.member.generation.0),
        incarnation: own.map(|own| own.member.incarnation.into()),
        tags: own.map(|own| own.record.tags.clone()),
        ready: view.is_agent_ready(),
        name_held_by: status.name_held_by.clone(),
        leaving: status.leaving,
        catching_up: status.catching_up,
        catalog_state: Some(view.catalog_state().as_str().to_owned()),
        cut_off: view.catalog_state() == CatalogState::CutOff,
        unconfirmed_writers: view.unconfirmed_writers().into_iter().map(str::to_owned).collect(),
        presumed_writers: (view.unconfirmed_writers().into_iter())
            .filter_map(|service| view.presumed_writer(service).filter(|_| may_presume))
            .map(|(node, id)| format!("{node}/{id}"))
            .collect(),
        missing_members: view.missing_members().iter().map(ToString::to_string).collect(),
        gossip_only_members: Vec::new(),
        uptime_s: call.app.started.elapsed().as_secs_f64(),
        encryption: super::keyring::summary(&view),
        started_unix_ms: info.started_unix_ms,
        members: MemberTotals { alive, suspect, failed, left },
        catalog: CatalogTotals {
            nodes: view.node_count(),
            services: view.service_count(),
            instances: view.instance_count(),
            checks: view.check_count(),
        },
        local: LocalTotals {
            services: view.local().services.len(),
            checks: view.local().listed_checks().count(),
        },
        convergence: ConvergenceSummary {
            root_digest: format!("{:016x}", status.root_digest),
            since_difference_s: seconds(status.since_difference_ms),
        },
        view: ViewSummary { index: view.index(), change: view.log().last(), age_s: seconds(view.age_ms()) },
        settings: info.settings.clone(),
        effective: object!(status.effective),
        propagation: PropagationHistogram {
            buckets: buckets.collect(),
            count: ages.count,
            sum_s: ages.sum_us as f64 / 1e6,
        },
        local_health: Some(counters.get("shoal_local_health").copied().unwrap_or(0)),
        counters,
        versions: AgentVersions { shoal: info.agent_version.clone(), consul_api: CONSUL_VERSION.to_owned() },
    };
    // A `Value` sorts the keys.
    json(&object!(answer), call.pretty())
}

/// A member in Shoal's own format, which the event stream uses as well.
pub(crate) fn member(view: &View, member: &MemberView) -> MemberReport {
    let node = view.node(member.record.name.as_str()).filter(|_| !member.member.status.is_live());
    MemberReport {
        name: member.record.name.to_string(),
        id: member.record.id.to_string(),
        status: member.member.status.as_str().to_owned(),
        address: member.member.addr.to_string(),
        tags: member.record.tags.clone(),
        generation: member.member.generation.0,
        incarnation: member.member.incarnation.into(),
        rtt_ms: member.member.rtt.map(|rtt| rtt.as_secs_f64() * 1_000.0),
        version: member.record.agent_version.clone(),
        held: member.member.held,
        flapping: member.member.flapping,
        restarting: member.member.restarting,
        silent: member.member.silence.is_some(),
        gone: node.is_some_and(|node| node.is_gone),
        in_use: node.into_iter().flat_map(|node| in_use_without_agent(view, node)).collect(),
        since_unix_ms: Some(member.since_unix_ms),
    }
}

/// The instances of a failed node that stay in use, by id, with the reason.
fn in_use_without_agent(view: &View, node: &Node) -> impl Iterator<Item = (String, String)> {
    let all = node.instances.values();
    all.filter(|instance| view.verdict(node, instance).usability() != Usability::Excluded).filter_map(
        |instance| {
            let check = &node.substitute(instance)?.check;
            Some((instance.record.id().to_owned(), check.record.read().output.to_owned()))
        },
    )
}

pub(crate) fn members(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let list: Vec<Value> = view.members().map(|m| object!(member(&view, m))).collect();
    json(&list, call.pretty())
}

/// Lists the checks that are not passing, with the time since when they have had that status.
pub(crate) fn troubles(call: &Call) -> HandlerResult {
    let view = call.app.view.load();
    let of_nodes = view.nodes().flat_map(|node| node.node_checks().map(move |check| (node, check)));
    let of_instances = view.nodes().flat_map(|node| {
        node.instances.values().flat_map(move |i| i.checks.values().map(move |check| (node, check)))
    });
    let bad = of_nodes.chain(of_instances).filter(|(_, c)| c.record.status() != CheckStatus::Passing);
    let shape = |(node, check): (&Arc<Node>, &Check)| {
        object!(Trouble {
            node: node.record.name.to_string(),
            id: check.record.id().to_owned(),
            status: check.record.status(),
            since_unix_ms: view.trouble_since(node, check).unwrap_or_default()
        })
    };
    json(&bad.map(shape).collect::<Vec<_>>(), call.pretty())
}

/// `shoal/stop-waiting`: responds once the agent is ready, or has been pulling for as long as a lookup would wait.
pub(crate) async fn stop_waiting(call: &Call) -> HandlerResult {
    call.ask(Request::StopWaiting).await?.map_err(refused)?;
    drop(tokio::time::timeout(CatalogState::LOOKUP_WAIT_MAX, call.app.view.confirmed()).await);
    Ok(done())
}
