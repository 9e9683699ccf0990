//! Metrics: `/metrics` in the format of Prometheus, `agent/metrics` in that of Consul.
//!
//! Both are based on the same list of values. The names of counters end in `_total`.

use crate::model::CheckStatus;
use crate::serve::api::App;
use crate::serve::api::ConsulServers;
use crate::serve::api::call::Call;
use crate::serve::api::call::reply::{HandlerResult, json, text};
use crate::view::{Exposition, MemberCounts, View};
use http::StatusCode;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use serde::Serialize;
use std::collections::BTreeMap;

/// Name (with labels, in the notation of Prometheus) and value of all metrics that are collected here.
fn values(app: &App, view: &View) -> Vec<(String, u64)> {
    let MemberCounts { alive, suspect, failed, left } = view.member_counts();
    let checks = |status| view.local().listed_checks().filter(|check| check.status == status).count();
    let (verified, held) = view.substitute_counts();
    let heard = view.clusters().iter().filter(|cluster| cluster.silent_since_unix_ms.is_none()).count();
    let own = [
        ("shoal_members{state=\"alive\"}", alive),
        ("shoal_members{state=\"suspect\"}", suspect),
        ("shoal_members{state=\"failed\"}", failed),
        ("shoal_members{state=\"left\"}", left),
        ("shoal_members_gossip_only", 0),
        ("shoal_local_services", view.local().services.len()),
        ("shoal_local_checks{status=\"passing\"}", checks(CheckStatus::Passing)),
        ("shoal_local_checks{status=\"warning\"}", checks(CheckStatus::Warning)),
        ("shoal_local_checks{status=\"critical\"}", checks(CheckStatus::Critical)),
        ("shoal_catalog_nodes", view.node_count()),
        ("shoal_catalog_services", view.service_count()),
        ("shoal_catalog_instances", view.instance_count()),
        ("shoal_catalog_instances_verified", verified),
        ("shoal_catalog_instances_last_resort", held),
        ("shoal_catalog_checks", view.check_count()),
        ("shoal_linked_clusters{state=\"heard\"}", heard),
        ("shoal_linked_clusters{state=\"silent\"}", view.clusters().len() - heard),
        ("shoal_api_waiting_requests", app.waiters.used()),
    ];
    let mut list: Vec<(String, u64)> = own.into_iter().map(|(n, v)| (n.to_owned(), v as u64)).collect();
    for state in crate::model::CatalogState::ALL {
        let series = format!("shoal_catalog_state{{state=\"{}\"}}", state.as_str());
        list.push((series, u64::from(state.as_str() == view.catalog_state().as_str())));
    }
    if let Some(logs) = &app.logs {
        list.push(("shoal_log_lines_lost_total".to_owned(), logs.lost()));
    }
    list.extend(view.status().counters());
    list
}

fn is_counter(name: &str) -> bool {
    name.split('{').next().is_some_and(|name| name.ends_with("_total"))
}

/// The agent stores times as whole milliseconds. Prometheus expects seconds.
const MILLISECONDS: &str = "_milliseconds";

pub(crate) fn prometheus(app: &App) -> HandlerResult {
    let view = app.view.load();
    let (info, status) = (&app.info, view.status());
    let mut out = Exposition::default();
    let own =
        [("cluster", &*info.datacenter), ("node", info.node.as_str()), ("version", &*info.agent_version)];
    out.labelled("shoal_agent_info", &own, 1);
    for (name, value) in values(app, &view) {
        match name.strip_suffix(MILLISECONDS) {
            Some(name) => out.value(&format!("{name}_seconds"), value as f64 / 1e3),
            None => out.series(&name, value),
        }
    }
    for (name, ms) in [
        ("shoal_view_age_seconds", view.age_ms()),
        ("shoal_difference_age_seconds", status.since_difference_ms),
    ] {
        if let Some(ms) = ms {
            out.value(name, ms as f64 / 1e3);
        }
    }
    out.histogram("shoal_propagation_seconds", &status.propagation);
    out.histogram("shoal_loop_late_seconds", &status.loop_late);
    app.service_metrics.expose(&view, &mut out);
    app.history.as_ref().into_iter().for_each(|reader| reader.history.expose(&mut out));
    out.value("shoal_reload_failed", u8::from(app.reloaded.failure.load().is_some()));
    app.reloaded.certificates.load_full().expose(&mut out);
    super::protect::expose(&view, &mut out);
    app.callers.proxies().expose(&mut out);
    app.counts.expose(&mut out);
    app.access.expose(&mut out);
    app.xds.expose(&mut out);
    app.xds.measure_pool(&app.pools);
    app.consul_presence.measure_pool(&app.pools);
    ConsulServers::measure_pools(app.reloaded.consul.servers().as_deref(), &app.pools);
    app.pools.expose(&mut out);
    (app.more_metrics)(&mut out);
    let body = out.into_text();
    let mut reply = text(StatusCode::OK, body);
    let kind = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    reply.headers_mut().insert(CONTENT_TYPE, kind);
    Ok(reply)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gauge<'a> {
    /// The metric's name.
    name: &'a str,
    /// The current value.
    ///
    /// Schema: `f64`
    value: u64,
    /// The labels of the series.
    labels: BTreeMap<&'a str, &'a str>,
}

/// Consul aggregates the samples of one interval. Here the interval is the time since the start, and each
/// sample counts one.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counter<'a> {
    /// The metric's name.
    name: &'a str,
    /// The count since the agent started.
    ///
    /// Schema: `f64`
    count: u64,
    /// The average count per second since the agent started.
    rate: f64,
    /// The same as `Count`.
    ///
    /// Schema: `f64`
    sum: u64,
    /// 1, or 0 if `Count` is 0.
    ///
    /// Schema: `f64`
    min: u64,
    /// The same as `Min`.
    ///
    /// Schema: `f64`
    max: u64,
    /// The same as `Min`.
    ///
    /// Schema: `f64`
    mean: u64,
    /// Always 0.
    ///
    /// Schema: `f64`
    stddev: u64,
    /// The labels of the series.
    labels: BTreeMap<&'a str, &'a str>,
}

/// The agent's [metrics](metrics.md) in Consul's format.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MetricsJson<'a> {
    /// The time of the request, in UTC.
    timestamp: String,
    /// One entry for each series of a gauge.
    gauges: Vec<Gauge<'a>>,
    /// Always empty.
    ///
    /// Schema: `Vec<Value>`
    points: [(); 0],
    /// One entry for each series of a counter.
    counters: Vec<Counter<'a>>,
    /// Always empty.
    ///
    /// Schema: `Vec<Value>`
    samples: [(); 0],
}

/// Splits a name in the notation of Prometheus into metric and labels.
fn parts(name: &str) -> (&str, BTreeMap<&str, &str>) {
    let Some((name, labels)) = name.split_once('{') else { return (name, BTreeMap::new()) };
    let pairs = labels.trim_end_matches('}').split(',').filter_map(|pair| pair.split_once('='));
    (name, pairs.map(|(label, value)| (label, value.trim_matches('"'))).collect())
}

fn wants_prometheus(call: &Call) -> bool {
    let accept = call.headers.get(ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or("").replace(' ', "");
    call.query.get("format") == "prometheus"
        || accept.contains("application/openmetrics-text")
        || accept.contains("text/plain;version=0.0.4")
        || accept.contains("text/plain;version=0.4.0")
}

pub(crate) fn agent(call: &Call) -> HandlerResult {
    if wants_prometheus(call) {
        return prometheus(&call.app);
    }
    let view = call.app.view.load();
    let up = call.app.started.elapsed();
    let values = values(&call.app, &view);
    let mut answer = MetricsJson {
        timestamp: crate::serve::api::wall_clock().strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string(),
        gauges: Vec::new(),
        points: [],
        counters: Vec::new(),
        samples: [],
    };
    for (name, value) in &values {
        let ((name, labels), value) = (parts(name), *value);
        if is_counter(name) {
            let rate = value as f64 / up.as_secs_f64().max(1.0);
            let one = u64::from(value > 0);
            answer.counters.push(Counter {
                name,
                count: value,
                rate,
                sum: value,
                min: one,
                max: one,
                mean: one,
                stddev: 0,
                labels,
            });
        } else {
            answer.gauges.push(Gauge { name, value, labels });
        }
    }
    json(&answer, call.pretty())
}
