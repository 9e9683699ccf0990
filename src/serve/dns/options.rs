//! The options of the DNS server with their limits and defaults. The agent reads them from its configuration.

use super::name::{self, QueryName};
use std::net::SocketAddr;
use std::time::Duration;

/// A zone for which the server is authoritative, such as `consul`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    text: String,
    wire: Box<[u8]>,
}

impl Zone {
    /// The maximum length of a zone's name in characters. It leaves enough space for the longest name of a
    /// node or an address.
    pub const CHARS_MAX: usize = 63;

    /// Creates a zone from its name. Returns `None` if the name is empty, too long or not a host name.
    pub fn new(text: &str) -> Option<Self> {
        let text = text.trim_suffix('.').to_ascii_lowercase();
        if text.len() > Self::CHARS_MAX || text == "arpa" || text.ends_with(".arpa") {
            return None;
        }
        let wire = name::host(&text)?;
        Some(Self { text, wire })
    }

    /// The name in lower case without a trailing dot.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The name in wire format with the root label.
    pub(super) fn wire(&self) -> &[u8] {
        &self.wire
    }

    /// If `name` is in this zone, returns the number of labels to the left of the zone.
    pub(super) fn left_of(&self, name: &QueryName) -> Option<usize> {
        name.left_of(&self.wire)
    }
}

/// The times in the zone's SOA record (RFC 1035, section 3.3.13), in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    /// The interval at which a secondary server checks for changes.
    pub refresh: u32,
    /// The pause after a failed check.
    pub retry: u32,
    /// The time after which a secondary server stops answering.
    pub expire: u32,
    /// The TTL of negative responses (RFC 2308) and of the SOA record itself.
    pub minimum: u32,
}

impl Default for Soa {
    fn default() -> Self {
        Self { refresh: 3_600, retry: 600, expire: 86_400, minimum: 0 }
    }
}

/// The TTLs of responses about services. An exact name takes precedence, then the longest matching prefix
/// (`web*`), then `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceTtl {
    exact: Vec<(String, u32)>,
    /// Sorted by length, the longest first.
    prefixes: Vec<(String, u32)>,
}

impl ServiceTtl {
    /// Creates the table from patterns and TTLs in seconds.
    pub fn new(patterns: impl IntoIterator<Item = (String, u32)>) -> Self {
        let mut new = Self::default();
        for (pattern, seconds) in patterns {
            let pattern = pattern.to_lowercase();
            match pattern.strip_suffix('*') {
                Some(prefix) => new.prefixes.push((prefix.to_owned(), seconds)),
                None => new.exact.push((pattern, seconds)),
            }
        }
        new.prefixes.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        new
    }

    /// The patterns in lower case with their TTLs.
    pub fn patterns(&self) -> impl Iterator<Item = (String, u32)> {
        let exact = self.exact.iter().cloned();
        exact.chain(self.prefixes.iter().map(|(prefix, seconds)| (format!("{prefix}*"), *seconds)))
    }

    /// The TTL for a service in seconds. `name` must be in lower case.
    pub fn of(&self, name: &str) -> u32 {
        let exact = self.exact.iter().find(|(exact, _)| exact == name);
        let found = exact.or_else(|| self.prefixes.iter().find(|(prefix, _)| name.starts_with(prefix)));
        found.map_or(0, |(_, seconds)| *seconds)
    }
}

/// The options of the DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The zone for which the server is authoritative.
    pub zone: Zone,
    /// An alternative name of the zone.
    pub alt_zone: Option<Zone>,
    /// Omit instances with the status `warning` as well.
    pub only_passing: bool,
    /// The TTL of responses about nodes, in seconds.
    pub node_ttl: u32,
    /// The TTLs of responses about services.
    pub service_ttl: ServiceTtl,
    /// The maximum number of addresses in a response; 0 means no limit.
    pub a_record_limit: usize,
    /// The maximum number of records in a UDP response to a client without EDNS; 0 means as many as fit.
    pub udp_answer_limit: usize,
    /// Set the TC bit if records do not fit, which sends clients to TCP.
    pub enable_truncate: bool,
    /// Add the tags of nodes as TXT records to responses with their addresses.
    pub node_meta_txt: bool,
    /// The times in the SOA record.
    pub soa: Soa,
    /// Servers that receive queries for other names, in this order.
    pub recursors: Vec<SocketAddr>,
    /// The timeout for each recursor.
    pub recursor_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            zone: Zone::new("consul").expect("the word is a host name"),
            alt_zone: None,
            only_passing: false,
            node_ttl: 0,
            service_ttl: ServiceTtl::default(),
            a_record_limit: 0,
            udp_answer_limit: 0,
            enable_truncate: false,
            node_meta_txt: true,
            soa: Soa::default(),
            recursors: Vec::new(),
            recursor_timeout: Duration::from_secs(2),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_ttl_pattern_wins() {
        let pattern = |p: &str, s| (p.to_owned(), s);
        let ttl =
            ServiceTtl::new([pattern("*", 1), pattern("we*", 2), pattern("Web-*", 3), pattern("web-a", 4)]);
        assert_eq!(["x", "web", "web-b", "web-a"].map(|name| ttl.of(name)), [1, 2, 3, 4]);
        assert_eq!(ServiceTtl::default().of("x"), 0);
    }

    #[test]
    fn zone_is_a_host_name_of_at_most_63_characters() {
        assert_eq!(Zone::new("Service.Example.").map(|z| z.text), Some("service.example".to_owned()));
        for bad in ["", ".", "a b", "in-addr.arpa", "arpa", &"x".repeat(64)] {
            assert_eq!(Zone::new(bad), None, "{bad}");
        }
    }
}
