//! Reads of this host's registrations: `agent/services`, `agent/service`, `agent/checks` and
//! `agent/health/service`.

use super::relay::copy_of;
use crate::model::{COPY_MARK, InstanceId, LocalCheck, LocalState, ServiceRecord, ServiceText};
use crate::serve::api::call::Call;
use crate::serve::api::call::query::{check_tenancy, parse_blocking};
use crate::serve::api::call::reply::{
    Failure, HandlerResult, HttpReply, StatusIsHealth, json, set_header, text,
};
use crate::serve::api::reads::filter::{self, Filter};
use crate::serve::api::reads::shapes::{AgentService, HealthCheck};
use crate::serve::api::reads::topics::IndexScope;
use crate::serve::api::reads::topics::record_hash;
use crate::view::Health;
use http::StatusCode;
use http::header::ACCEPT;
use serde::Serialize;
use std::borrow::Cow;
use std::collections::BTreeMap;

pub(crate) fn services(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let filter = Filter::parse(call.query.get("filter"), filter::AGENT_SERVICE)?;
    let view = call.app.view.load();
    let list: BTreeMap<&str, AgentService<'_>> = view
        .local()
        .services
        .iter()
        .map(|(id, record)| (id.as_str(), AgentService::new(ServiceText::of(record), view.datacenter())))
        .filter(|(_, shape)| filter.keeps(shape))
        .collect();
    json(&list, call.pretty())
}

/// The hash as callers see it.
fn content_hash(record: &ServiceRecord, datacenter: &str) -> Result<String, Failure> {
    record_hash(record, datacenter).map(|hash| format!("{hash:016x}"))
}

/// The instance with this id, or the copy of the one that has this id in Consul.
pub(crate) fn instance<'a>(local: &'a LocalState, id: &str) -> Option<&'a ServiceRecord> {
    local.services.get(id).map(|it| &**it).or_else(|| copy_of(local, id))
}

/// Turns a copy back into its original, because a caller may change the response and register it.
fn as_requested<'a>(record: &'a ServiceRecord, id: &str) -> Cow<'a, ServiceRecord> {
    if record.id.as_str() == id {
        return Cow::Borrowed(record);
    }
    let Ok(id) = InstanceId::new(id) else { return Cow::Borrowed(record) };
    let mut original = ServiceRecord { id, ..record.clone() };
    original.meta.remove(COPY_MARK);
    Cow::Owned(original)
}

pub(crate) async fn service(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let (_, wait) = parse_blocking(&call.query, call.wait_limits())?;
    let datacenter = &call.app.info.datacenter;
    let hash = call.query.get("hash");
    let mut view = call.app.view.load();
    let same = |view: &crate::view::View| {
        let record = instance(view.local(), &call.id);
        record.is_some_and(|record| content_hash(record, datacenter).is_ok_and(|now| now == hash))
    };
    if !hash.is_empty() && same(&view) {
        let id = instance(view.local(), &call.id).expect("it has the hash").id.clone();
        view = call
            .app
            .view_when(call.caller.peer, wait, IndexScope::Local(id.as_str()), |view| !same(view))
            .await?;
    }
    let Some(record) = instance(view.local(), &call.id) else {
        return Err(Failure::not_found(format!("unknown service ID: {}", call.id)));
    };
    let hash = content_hash(record, datacenter)?;
    let record = as_requested(record, &call.id);
    let mut shape = AgentService::new(ServiceText::of(&record), datacenter);
    shape.content_hash = Some(hash.clone());
    let mut reply = json(&shape, call.pretty())?;
    set_header(&mut reply, "x-consul-contenthash", &hash);
    Ok(reply)
}

fn shape<'a>(call: &'a Call, local: &'a LocalState, check: &'a LocalCheck) -> HealthCheck<'a> {
    let service = check.definition.service_id.as_ref().and_then(|id| local.services.get(id));
    HealthCheck::local(call.app.info.node.as_str(), service.map(|record| &**record), check)
}

pub(crate) fn checks(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    let filter = Filter::parse(call.query.get("filter"), filter::HEALTH_CHECK)?;
    let view = call.app.view.load();
    let list: BTreeMap<&str, HealthCheck<'_>> = view
        .local()
        .listed_checks()
        .map(|check| (check.definition.id.as_str(), shape(call, view.local(), check)))
        .filter(|(_, shape)| filter.keeps(shape))
        .collect();
    json(&list, call.pretty())
}

/// The health of a local instance.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AggregatedHealth<'a> {
    /// The worst status among the checks of the instance and its node.
    ///
    /// Schema: `Health`
    aggregated_status: &'static str,
    /// The instance; null if it is unknown.
    service: Option<AgentService<'a>>,
    /// The checks of the instance and its node; null if the instance is unknown.
    checks: Option<Vec<HealthCheck<'a>>>,
}

/// An instance with the checks that affect its health: its own and those of the node.
fn health_of<'a>(
    call: &'a Call,
    local: &'a LocalState,
    record: &'a ServiceRecord,
) -> (Health, AggregatedHealth<'a>) {
    let counting: Vec<&LocalCheck> = local
        .checks
        .values()
        .map(|check| &**check)
        .filter(|c| c.counts())
        .filter(|c| c.definition.service_id.as_ref().is_none_or(|id| *id == record.id))
        .collect();
    let mut health =
        Health::worst(counting.iter().map(|c| Health::of_check(c.definition.id.as_str(), c.status)));
    let key = crate::model::EntryKey::Service(record.id.clone());
    let view = call.app.view.load();
    let shown = view
        .own_member()
        .and_then(|own| view.node(own.record.name.as_str())?.instances.get(record.id.as_str()));
    let lacks_listener = shown.is_some_and(|instance| {
        instance
            .checks
            .values()
            .any(|check| check.record.id().starts_with(crate::model::LISTENER_CHECK_PREFIX))
    });
    if lacks_listener || view.own_verdict(key).is_some_and(|verdict| verdict.is_hidden) {
        health = health.max(Health::Critical);
    }
    let shape = AggregatedHealth {
        aggregated_status: health.as_str(),
        service: Some(AgentService::new(ServiceText::of(record), &call.app.info.datacenter)),
        checks: Some(counting.into_iter().map(|check| shape(call, local, check)).collect()),
    };
    (health, shape)
}

fn status_code(health: Health) -> StatusCode {
    match health {
        Health::Passing => StatusCode::OK,
        Health::Warning => StatusCode::TOO_MANY_REQUESTS,
        Health::Critical | Health::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
    }
}

fn wants_text(call: &Call) -> bool {
    let accept = call.headers.get(ACCEPT).and_then(|v| v.to_str().ok()).unwrap_or("");
    match call.query.get("format") {
        "" => accept.starts_with("text/plain"),
        format => format == "text",
    }
}

fn health_reply<T: Serialize>(call: &Call, status: StatusCode, reason: &str, value: &T) -> HandlerResult {
    let mut reply: HttpReply =
        if wants_text(call) { text(status, reason) } else { json(value, call.pretty())? };
    *reply.status_mut() = status;
    reply.extensions_mut().insert(StatusIsHealth);
    set_header(&mut reply, "x-consul-reason", reason);
    Ok(reply)
}

pub(crate) fn health_by_id(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    if call.id.is_empty() {
        return Err(Failure::internal("Missing serviceID"));
    }
    let view = call.app.view.load();
    let Some(record) = instance(view.local(), &call.id) else {
        let none = AggregatedHealth { aggregated_status: "critical", service: None, checks: None };
        return health_reply(call, StatusCode::NOT_FOUND, &format!("ServiceId {} not found", call.id), &none);
    };
    let requested = as_requested(record, &call.id);
    let (health, mut shape) = health_of(call, view.local(), record);
    shape.service = Some(AgentService::new(ServiceText::of(&requested), &call.app.info.datacenter));
    health_reply(call, status_code(health), health.as_str(), &shape)
}

pub(crate) fn health_by_name(call: &Call) -> HandlerResult {
    check_tenancy(&call.query, &call.headers)?;
    if call.id.is_empty() {
        return Err(Failure::internal("Missing service Name"));
    }
    let view = call.app.view.load();
    let found: Vec<(Health, AggregatedHealth<'_>)> = view
        .local()
        .services
        .values()
        .filter(|record| record.name.as_str() == call.id)
        .map(|record| health_of(call, view.local(), record))
        .collect();
    if found.is_empty() {
        let reason = format!("ServiceName {} Not Found", call.id);
        return health_reply::<[(); 0]>(call, StatusCode::NOT_FOUND, &reason, &[]);
    }
    let worst = Health::worst(found.iter().map(|(health, _)| *health));
    let shapes: Vec<AggregatedHealth<'_>> = found.into_iter().map(|(_, shape)| shape).collect();
    health_reply(call, status_code(worst), worst.as_str(), &shapes)
}
