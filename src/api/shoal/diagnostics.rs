//! `shoal/doctor`: collects a diagnostic of this agent, its host and the network paths to other members on
//! request.

use crate::api::call::Call;
use crate::api::call::exchange::refused;
use crate::api::call::reply::{Failure, HandlerResult, json};
use crate::api::consul::forward::ServerDiagnosis;
use crate::model::{Examination, NetworkFacts, RestartForecast};
use crate::request::Request;
use futures_util::future::BoxFuture;

/// Compares the running agent with its files.
pub(crate) type ForecastRestart = Box<dyn Fn() -> BoxFuture<'static, RestartForecast> + Send + Sync>;

#[derive(serde::Serialize)]
struct WholeDiagnostic<'a> {
    #[serde(flatten)]
    examination: &'a Examination,
    network: &'a NetworkFacts,
    certificate_defects: Vec<String>,
    consul_servers: Vec<ServerDiagnosis>,
    restart: Option<RestartForecast>,
}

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
        match call.app.access.consul_servers() {
            Some(servers) => Box::pin(servers.diagnose()).await,
            None => Vec::new(),
        }
    };
    let restart = async {
        let mut forecast = call.app.forecast_restart.get()?().await;
        if !call.app.access.administers(call.caller) {
            forecast.hide_errors();
        }
        Some(forecast)
    };
    if call.query.has("restart-only") {
        return json(&serde_json::json!({ "restart": restart.await }), false);
    }
    let (found, consul_servers, restart) =
        tokio::join!(call.ask(|reply| Request::Examine(nodes, reply)), consul_servers, restart);
    let found = found?.map_err(refused)?;
    let network = call.app.network_facts.get().map(|facts| facts.load_full()).unwrap_or_default();
    let registrars = super::registrars::troubles(&call.app.view.load());
    let network = NetworkFacts { registrars, ..NetworkFacts::clone(&network) };
    let certificate_defects = call.app.access.certificate_defects().await;
    json(
        &WholeDiagnostic {
            examination: &found,
            network: &network,
            certificate_defects,
            consul_servers,
            restart,
        },
        call.pretty(),
    )
}
