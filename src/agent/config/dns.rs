//! The configuration of the DNS server.

use super::{ConfigFault, Place, RawConfig, address};
use crate::model::{DURATION_WANT, parse_duration};
use crate::serve::dns::{Options, ServiceTtl, Soa, Zone};
use std::net::SocketAddr;
use std::time::Duration;

/// The default port of recursors.
const PORT: u16 = 53;
/// The longest TTL of a record in seconds (RFC 2181, section 8).
const TTL_MAX: u64 = i32::MAX as u64;
const TTL_WANT: &str = r#"whole seconds up to 68 years, such as "5s" or "1m""#;
const ZONE_WANT: &str = "a domain name of at most 63 characters, such as \"consul\", not below arpa";
const RECURSORS_WANT: &str = "ADDR[:PORT] with an IP address, such as 10.0.0.2 (or a list of them)";
const SERVICE_TTL_WANT: &str =
    r#"a table of service names, prefixes such as "web*", or "*", each with whole seconds such as "5s""#;

/// The address and options of the DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DnsConfig {
    pub(super) addr: Option<Place>,
    pub(super) options: Options,
}

impl DnsConfig {
    pub(super) fn from_raw(raw: &RawConfig) -> Result<Self, ConfigFault> {
        let want = "an address of this host with a port, such as 127.0.0.1:8600, eth0:53 or private:53";
        let addr = raw.parsed("dns", want, |s| Place::parse(s, None).filter(|p| !p.is_unspecified()))?;
        let plain = Options::default();
        let recursors = recursors(raw)?;
        let own = addr.as_ref().and_then(|own| Some(SocketAddr::new(own.ip()?, own.port())));
        if own.is_some_and(|own| recursors.contains(&own)) {
            return Err(raw.fault("dns_recursors", "other servers than this agent's own (dns)"));
        }
        let timeout = raw.parsed("dns_recursor_timeout", DURATION_WANT, parse_duration)?;
        let timeout = timeout.unwrap_or(plain.recursor_timeout);
        if !(Duration::from_millis(1)..=Duration::from_secs(60)).contains(&timeout) {
            return Err(raw.fault("dns_recursor_timeout", "1ms to 1m"));
        }
        let options = Options {
            zone: raw.parsed("dns_domain", ZONE_WANT, Zone::new)?.unwrap_or(plain.zone),
            alt_zone: raw.parsed("dns_alt_domain", ZONE_WANT, Zone::new)?,
            only_passing: raw.flag_or("dns_only_passing", plain.only_passing)?,
            node_ttl: ttl(raw, "dns_node_ttl", plain.node_ttl)?,
            service_ttl: service_ttl(raw)?,
            a_record_limit: count(raw, "dns_a_record_limit", plain.a_record_limit)?,
            udp_answer_limit: count(raw, "dns_udp_answer_limit", plain.udp_answer_limit)?,
            enable_truncate: raw.flag_or("dns_enable_truncate", plain.enable_truncate)?,
            node_meta_txt: raw.flag_or("dns_node_meta_txt", plain.node_meta_txt)?,
            soa: Soa {
                refresh: ttl(raw, "dns_soa_refresh", plain.soa.refresh)?,
                retry: ttl(raw, "dns_soa_retry", plain.soa.retry)?,
                expire: ttl(raw, "dns_soa_expire", plain.soa.expire)?,
                minimum: ttl(raw, "dns_soa_min_ttl", plain.soa.minimum)?,
            },
            recursors,
            recursor_timeout: timeout,
        };
        Ok(Self { addr, options })
    }

    /// The address of the DNS server for UDP and TCP, if it is configured.
    pub(crate) const fn addr(&self) -> Option<&Place> {
        self.addr.as_ref()
    }

    /// The options of the DNS server.
    pub(crate) const fn options(&self) -> &Options {
        &self.options
    }

    /// The domains for which the agent is authoritative.
    pub(super) fn zones(&self) -> Vec<&str> {
        let zones = [Some(&self.options.zone), self.options.alt_zone.as_ref()];
        zones.into_iter().flatten().map(Zone::as_str).collect()
    }
}

fn seconds(text: &str) -> Option<u32> {
    let duration = parse_duration(text)?;
    let whole = duration.subsec_nanos() == 0 && duration.as_secs() <= TTL_MAX;
    whole.then(|| u32::try_from(duration.as_secs()).ok()).flatten()
}

fn ttl(raw: &RawConfig, key: &str, default: u32) -> Result<u32, ConfigFault> {
    Ok(raw.parsed(key, TTL_WANT, seconds)?.unwrap_or(default))
}

fn count(raw: &RawConfig, key: &str, default: usize) -> Result<usize, ConfigFault> {
    let Some(n) = raw.number(key)? else { return Ok(default) };
    usize::try_from(n).map_err(|_| raw.fault(key, "a smaller number"))
}

fn recursors(raw: &RawConfig) -> Result<Vec<SocketAddr>, ConfigFault> {
    let parse = |text: &String| {
        let addr = address::with_port(text, PORT).filter(|a| !a.ip().is_unspecified() && a.port() != 0);
        addr.ok_or_else(|| raw.fault("dns_recursors", RECURSORS_WANT))
    };
    raw.texts("dns_recursors", RECURSORS_WANT)?.iter().map(parse).collect()
}

fn service_ttl(raw: &RawConfig) -> Result<ServiceTtl, ConfigFault> {
    let Some(table) = raw.table("dns_service_ttl", SERVICE_TTL_WANT)? else {
        return Ok(ServiceTtl::default());
    };
    let mut patterns = Vec::with_capacity(table.len());
    for (name, value) in table {
        let fault = || ConfigFault::Value {
            origin: raw.origin_inside("dns_service_ttl", 0, name),
            key: format!("dns_service_ttl.{name:?}"),
            value: value.to_string(),
            want: SERVICE_TTL_WANT.to_owned(),
        };
        let star = name.trim_suffix('*');
        let seconds = value.as_str().and_then(seconds).filter(|_| !name.is_empty() && !star.contains('*'));
        patterns.push((name.clone(), seconds.ok_or_else(fault)?));
    }
    Ok(ServiceTtl::new(patterns))
}
