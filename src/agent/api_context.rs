//! Collects what the API needs from a starting agent.

use super::config::AgentConfig;
use super::forecast::Forecaster;
use super::logging::LogControl;
use super::process;
use super::program::Live;
use crate::core::Settings;
use crate::node::start::ReadyNode;
use crate::serve::api::{Context, HistoryReader, Limits, StaticInfo};
use crate::serve::callers::CallerSurveyor;
use crate::serve::dns::Metrics as DnsMetrics;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// `dns` has the address and the metrics of the DNS server, if the agent has one.
pub(super) fn api_context(
    node: &ReadyNode,
    live: &Arc<Mutex<Live>>,
    callers: CallerSurveyor,
    dns: Option<(SocketAddr, Arc<DnsMetrics>)>,
) -> Context {
    let forecaster = Forecaster::new(live, node.steps());
    let live = live.lock().expect("nothing else has it yet");
    let (dns_addr, dns_metrics) = dns.unzip();
    let config = shown(&live.config, dns_addr);
    let started_unix_ms = node.started_unix_ms;
    let templates = live.templates.stats();
    Context {
        view: node.view.clone(),
        requests: node.requests.clone(),
        info: StaticInfo {
            node: node.identity.name.clone(),
            node_id: node.identity.id,
            datacenter: node.identity.cluster.clone(),
            agent_version: crate::VERSION.to_owned(),
            started_unix_ms,
            limits: Limits::default(),
            script_checks: config["enable_script_checks"] == true,
            settings: protocol_settings(&config),
            config,
        },
        more_metrics: Arc::new(move |out| {
            templates.expose(out);
            if let Some(dns) = &dns_metrics {
                dns.expose(out);
            }
            process::expose(started_unix_ms, out);
        }),
        logs: live.log.as_ref().map(LogControl::feed),
        access: Arc::clone(&live.access),
        reloaded: Arc::clone(&live.reloaded),
        history: live.history.clone().map(HistoryReader::new),
        callers,
        service_metrics: live.config.on_call().service_metrics,
        forecast_restart: Arc::new(move || Box::pin(forecaster.clone().run())),
    }
}

/// The configuration as the API shows it.
fn shown(config: &AgentConfig, dns: Option<SocketAddr>) -> serde_json::Value {
    let mut table = config.to_toml();
    // Readers of the configuration may not be entitled to see the templates' commands.
    table.remove("template");
    table.insert("join".to_owned(), config.join_without_arguments().into());
    // `consul debug` and Nomad read these keys. A port of -1 is closed; Nomad would expect a mesh at a port for gRPC.
    let dns_port = dns.map_or(-1, |addr| i32::from(addr.port()));
    let dns_addrs: Vec<String> =
        dns.iter().flat_map(|addr| [format!("tcp://{addr}"), format!("udp://{addr}")]).collect();
    let reads_files = config.reads_files();
    table.extend(toml::toml! {
        reads_files = reads_files
        DNSPort = dns_port
        DNSAddrs = dns_addrs
        GRPCPort = -1
        GRPCTLSPort = -1
        ConnectEnabled = false
        EnableDebug = false
    });
    serde_json::to_value(table).expect("a table of texts, numbers and booleans is an object in JSON too")
}

/// The profile, the timings and limits of the protocol, and the rules for failed agents, from the whole configuration.
fn protocol_settings(config: &serde_json::Value) -> serde_json::Value {
    let is_shown = |key: &str| {
        ["profile", "withdraw_max", "on_agent_failure"].contains(&key) || Settings::KEYS.contains(&key)
    };
    let all = config.as_object().into_iter().flatten();
    all.filter(|(key, _)| is_shown(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
}
