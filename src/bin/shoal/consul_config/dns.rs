//! The settings of the DNS server.

use super::host::ConsulHost;
use super::{ConsulSettings, ShoalFile, as_toml};
use shoal::node::net::address;
use shoal_protocol::model::parse_duration;
use std::time::Duration;

/// Consul's keys whose values Shoal takes unchanged, with their names there.
const RENAMED: &[(&str, &str)] = &[
    ("domain", "dns_domain"),
    ("alt_domain", "dns_alt_domain"),
    ("dns_config.only_passing", "dns_only_passing"),
    ("dns_config.a_record_limit", "dns_a_record_limit"),
    ("dns_config.enable_truncate", "dns_enable_truncate"),
    ("dns_config.enable_additional_node_meta_txt", "dns_node_meta_txt"),
];
/// Consul's default. Shoal's is as many records as fit.
const UDP_ANSWER_LIMIT: i64 = 3;

pub(super) fn translate(
    consul: &mut ConsulSettings,
    host: &ConsulHost,
    file: &mut ShoalFile,
) -> Result<(), String> {
    for (theirs, ours) in RENAMED {
        if let Some(value) = consul.take(theirs).as_ref().and_then(as_toml) {
            file.set(ours, value);
        }
    }
    file.set(
        "dns_udp_answer_limit",
        consul.number("dns_config.udp_answer_limit")?.unwrap_or(UDP_ANSWER_LIMIT),
    );
    recursors(consul, host, file)?;
    if let Some(ttl) = consul.text("dns_config.node_ttl")? {
        file.set("dns_node_ttl", whole_seconds(&ttl));
    }
    if let Some(mut ttls) = consul.take("dns_config.service_ttl").as_ref().and_then(as_toml) {
        for (_, ttl) in ttls.as_table_mut().into_iter().flatten() {
            if let toml::Value::String(text) = ttl {
                *text = whole_seconds(text);
            }
        }
        file.set("dns_service_ttl", ttls);
    }
    for name in ["refresh", "retry", "expire", "min_ttl"] {
        if let Some(seconds) = consul.number(&format!("dns_config.soa.{name}"))? {
            file.set(&format!("dns_soa_{name}"), format!("{seconds}s"));
        }
    }
    Ok(())
}

/// Consul rounds a TTL down, and Shoal refuses a fraction. What is no duration is left to `shoal config check`.
fn whole_seconds(ttl: &str) -> String {
    match parse_duration(ttl) {
        Some(duration) if duration.subsec_nanos() != 0 => format!("{}s", duration.as_secs()),
        _ => ttl.to_owned(),
    }
}

fn recursors(consul: &mut ConsulSettings, host: &ConsulHost, file: &mut ShoalFile) -> Result<(), String> {
    let mut recursors = Vec::new();
    for entry in consul.texts("recursors")? {
        if address::with_port(&entry, 53).is_some() {
            recursors.push(entry);
            continue;
        }
        let expanded = host.expand(&entry);
        if expanded.doubt.is_some() {
            file.comment("recursors: one entry is a name, or a template without a clear result. Check dns_recursors, which takes IP addresses.");
        }
        recursors.extend(expanded.addresses.iter().map(|address| address.ip.to_string()));
    }
    if !recursors.is_empty() {
        file.set("dns_recursors", recursors);
    }
    if let Some(timeout) = consul.text("dns_config.recursor_timeout")? {
        let possible = Duration::from_millis(1)..=Duration::from_secs(60);
        if parse_duration(&timeout).is_some_and(|timeout| possible.contains(&timeout)) {
            file.set("dns_recursor_timeout", timeout);
        } else {
            file.comment(
                "dns_config.recursor_timeout: omitted, because dns_recursor_timeout takes 1ms to 1m.",
            );
        }
    }
    Ok(())
}
