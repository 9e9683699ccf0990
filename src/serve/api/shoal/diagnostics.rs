//! `shoal/doctor`: collects a diagnostic of this agent, its host and the network paths to other members on
//! request.

use crate::host::edge::task;
use crate::model::EntryKey;
use crate::model::RestartForecast;
use crate::node::request::Request;
use crate::serve::api::access::Caller;
use crate::serve::api::access::policy::Permission;
use crate::serve::api::call::Call;
use crate::serve::api::call::exchange::refused;
use crate::serve::api::call::reply::{Failure, HandlerResult, json};
use futures_util::future::BoxFuture;
use shoal_types::api::{DoctorResponse, ForecastReport, RefusalEntry};
use std::sync::Arc;

/// Compares the running agent with its files.
pub(crate) type ForecastRestart = Arc<dyn Fn() -> BoxFuture<'static, RestartForecast> + Send + Sync>;

/// Tests the path to the member in the parameter `node`, or to a sample of members.
pub(crate) async fn collect(call: Call) -> HandlerResult {
    let name = call.query.get("node");
    let nodes = if name.is_empty() {
        Vec::new()
    } else {
        let view = call.app.view.load();
        let member = view.member(name);
        let unknown = || Failure::not_found(format!("no node is named {name:?}"));
        vec![member.ok_or_else(unknown)?.record.name.clone()]
    };
    let consul_servers = async {
        match call.app.reloaded.consul.servers() {
            Some(servers) => Box::pin(servers.diagnose()).await,
            None => Vec::new(),
        }
    };
    let restart = async {
        let mut forecast = (call.app.forecast_restart)().await;
        if !call.may(Permission::Administer) {
            forecast.hide_errors();
        }
        forecast
    };
    if call.query.has("restart-only") {
        let (version, sources) = (call.app.info.agent_version.clone(), call.app.reloaded.sources.to_vec());
        return json(&serde_json::json!(ForecastReport { restart: restart.await, sources, version }), false);
    }
    let (found, consul_servers, restart) =
        tokio::join!(call.ask(|reply| Request::Examine(nodes, reply)), consul_servers, restart);
    let mut found = found?.map_err(refused)?;
    found.network.registrars = super::registrars::troubles(&call.app.view.load());
    let certificate_defects = certificate_defects(&call).await;
    let mut warnings = call.app.standing_warnings(call.may(Permission::Administer));
    // A certificate is renewed without a reload, so the remark about it may be outdated.
    let certificates = call.app.reloaded.certificates.load();
    warnings.retain(|warning| !certificates.first_defects.contains(warning));
    let refusals = if call.may(Permission::Callers) { current_refusals(&call.app) } else { Vec::new() };
    let looked_up =
        if call.may(Permission::Callers) { call.app.callers.latest_services() } else { Vec::new() };
    json(
        &DoctorResponse {
            looked_up,
            examination: *found,
            certificate_defects,
            consul_servers,
            restart,
            refusals,
            warnings,
            // An unknown caller stands for any user.
            restricts_changes: !call.app.access.policy().rules.let_register_checks(Caller::Unknown),
        },
        call.pretty(),
    )
}

/// `shoal/refusals`.
pub(crate) fn refusals(call: &Call) -> HandlerResult {
    json(&current_refusals(&call.app), call.pretty())
}

/// Why peers refuse certificates of this agent, as their files are now.
async fn certificate_defects(call: &Call) -> Vec<String> {
    let certificates = call.app.reloaded.certificates.load_full();
    let read = move || certificates.defects();
    // That fails only while the runtime shuts down.
    task::spawn_blocking(read).await.unwrap_or_default()
}

/// A definition file registers its services without a request, so they are looked up here.
fn current_refusals(app: &crate::serve::api::App) -> Vec<RefusalEntry> {
    let view = app.view.load();
    for service in view.local().services.values() {
        if view.local().from_files.contains(&EntryKey::Service(service.id.clone())) {
            app.refusals.note_registered(service.name.as_str());
        }
    }
    app.refusals.list(crate::node::clock::unix_millis())
}
