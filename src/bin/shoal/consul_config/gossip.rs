//! The addresses for gossip: where the agent listens, what it advertises, and whom it joins.

use super::host::{ConsulAddress, ConsulHost};
use super::{ConsulSettings, ShoalFile};
use shoal::agent::config::cloud_providers;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

const HINT: &str = "Check bind and advertise, which take an interface, a network or an address (docs/operations/addresses.md)";

/// Translates `bind_addr`, `serf_lan` and `advertise_addr`.
pub(super) fn addresses(
    consul: &mut ConsulSettings,
    host: &ConsulHost,
    file: &mut ShoalFile,
) -> Result<(), String> {
    let mut expand = |key: &str| -> Result<_, String> {
        let expanded = host.expand(&consul.text(key)?.unwrap_or_default());
        if let Some(doubt) = expanded.doubt {
            file.comment(&format!("{key}: {doubt}. {HINT}."));
        }
        Ok(expanded)
    };
    let (bind_addr, serf_lan, advertise_addr) =
        (expand("bind_addr")?, expand("serf_lan")?, expand("advertise_addr")?);
    let wildcard = ConsulAddress::fixed(Ipv4Addr::UNSPECIFIED);
    let bound = bind_addr.addresses.first().unwrap_or(&wildcard);
    let listening = serf_lan.addresses.first().unwrap_or(bound);
    let advertised = match advertise_addr.addresses.first() {
        Some(address) => Some(address.clone()),
        None if bind_addr.addresses.is_empty() && bind_addr.doubt.is_some() => None,
        None if bound.ip.is_unspecified() => {
            let detected = host.detect(bound.ip);
            if detected.is_none() {
                file.comment(&format!("bind_addr: Consul would find no single address to advertise on this host, so it may have a flag. {HINT}."));
            }
            detected
        }
        None => Some(bound.clone()),
    };
    let Some(advertised) = advertised else {
        file.set("bind", bind_addr.similar_rule.as_deref().unwrap_or("private"));
        return Ok(());
    };
    // Members only send to the advertised address. So a wildcard is only needed for one that the host may not have.
    if listening.ip == advertised.ip || (listening.ip.is_unspecified() && advertise_addr.addresses.is_empty())
    {
        file.set("bind", advertised.rule);
        return Ok(());
    }
    if listening.ip.is_ipv4() == advertised.ip.is_ipv4() || listening.ip == Ipv6Addr::UNSPECIFIED {
        file.set("bind", listening.rule.as_str());
    } else if listening.ip.is_unspecified() {
        // In Go, 0.0.0.0 includes IPv6.
        file.set("bind", IpAddr::from(Ipv6Addr::UNSPECIFIED).to_string());
    } else {
        let key = if advertise_addr.addresses.is_empty() { "bind_addr" } else { "advertise_addr" };
        file.comment(&format!(
            "{key}: not advertised, because the agent listens with the other IP version. {HINT}."
        ));
        file.set("bind", listening.rule.as_str());
        return Ok(());
    }
    file.set("advertise", advertised.rule);
    Ok(())
}

/// Translates `retry_join` and `start_join`.
pub(super) fn join(consul: &mut ConsulSettings, file: &mut ShoalFile) -> Result<(), String> {
    let mut join = Vec::new();
    for text in [consul.texts("retry_join")?, consul.texts("start_join")?].concat() {
        let translated = if text.contains('=') {
            cloud_providers::program(&text)
        } else {
            // The port is Consul's.
            let host = match text.parse::<SocketAddr>() {
                Ok(addr) => addr.ip().to_string(),
                Err(_) if text.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() => {
                    text.trim_matches(['[', ']']).to_owned()
                }
                Err(_) => text.split(':').next().unwrap_or_default().to_owned(),
            };
            shoal_protocol::model::is_host(&host).then_some(host)
        };
        match translated {
            Some(one) if join.contains(&one) => {}
            Some(one) => join.push(one),
            None => file.comment(
                "retry_join: one entry is not an address and cannot be translated. Write a \
                join program for it (docs/operations/autoscaling.md).",
            ),
        }
    }
    if join.iter().any(|it| it.starts_with("exec=")) {
        file.comment("The provider's tool must be installed, and takes its credentials from the agent's environment (docs/operations/autoscaling.md).");
    }
    if join.is_empty() {
        file.comment("Set join to the addresses of a few hosts with Shoal.");
    } else {
        file.comment("Some of these hosts must run Shoal too.");
        file.set("join", join);
    }
    Ok(())
}
