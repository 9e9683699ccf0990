//! Parses names in the zone.
//!
//! This module only determines the form of a name. Other modules check whether the service or node exists.

use super::name::{QueryName, push_labels};
use super::options::Options;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The meaning of a name. Texts are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Lookup {
    /// The name has no valid form, so it does not exist.
    Invalid,
    /// A name that exists only because there are names below it (RFC 8020), such as the zone or `service`.
    EmptyNonTerminal,
    /// The name server of the zone.
    NameServer,
    /// The instances of a service. If `tag` is not empty, only those with this tag.
    Service { service: String, tag: String },
    /// Like [`Self::Service`], but the name has this meaning only in queries for SRV records.
    ServiceBySrv { service: String, tag: String },
    /// A node.
    Node(String),
    /// An address that is encoded in the name.
    Addr(IpAddr),
    /// A prepared query.
    Query(String),
}

/// A name for a reverse lookup (RFC 1035, section 3.5, and RFC 3596, section 2.5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReverseName {
    /// A complete address.
    Whole(IpAddr),
    /// A part of an address. The name exists because there are names below it.
    EmptyNonTerminal,
    /// The name is not an address.
    Invalid,
}

/// The labels that follow the names of services, nodes and addresses.
const SERVICE: &str = "service";
const NODE: &str = "node";
const ADDR: &str = "addr";
const QUERY: &str = "query";
/// The label that follows the name of a port.
const PORT: &str = "port";
/// The protocol of RFC 2782 that selects no tag.
const TCP: &str = "_tcp";
/// The labels of Consul's service mesh, which Shoal does not have.
const MESH: [&str; 3] = ["connect", "virtual", "ingress"];

/// The name of the datacenter in DNS names.
#[derive(Debug, Default)]
pub(super) struct DatacenterLabel {
    /// The labels of the name, followed by the optional label `dc`.
    labels: Vec<Box<[u8]>>,
    /// The labels in wire format. Empty if responses use names without the datacenter.
    pub(super) wire: Vec<u8>,
}

impl DatacenterLabel {
    /// A name that is longer than `wire_max` bytes is omitted in responses.
    pub(super) fn new(name: &str, wire_max: usize) -> Self {
        let mut wire = Vec::new();
        if push_labels(&mut wire, name).is_none() || wire.len() > wire_max {
            wire.clear();
        }
        let labels = name.split('.').chain(["dc"]).map(|label| Box::from(label.as_bytes())).collect();
        Self { labels, wire }
    }

    /// `dc1.dc`.
    fn with_word(&self) -> &[Box<[u8]>] {
        &self.labels
    }

    /// `dc1`.
    fn plain(&self) -> &[Box<[u8]>] {
        &self.labels[..self.labels.len().saturating_sub(1)]
    }

    /// Whether `labels` are the last labels of the datacenter's name.
    fn has_end(&self, labels: &[&[u8]]) -> bool {
        [self.with_word(), self.plain()].into_iter().any(|own| {
            let rest = own.len().checked_sub(labels.len());
            rest.is_some_and(|at| own[at..].iter().zip(labels).all(|(a, b)| a.eq_ignore_ascii_case(b)))
        })
    }
}

pub(super) type NameParser = fn(&QueryName, usize, &DatacenterLabel, bool) -> Lookup;

/// In the order of precedence. A linked cluster may be named `grpc.port`, so try each parser with all clusters before the next.
pub(super) const PARSERS: [NameParser; 2] = [parse, parse_with_port];

/// Tries all [`PARSERS`], where only one cluster is in question.
pub(super) fn parse_any(name: &QueryName, count: usize, datacenter: &DatacenterLabel, srv: bool) -> Lookup {
    let mut meanings = PARSERS.into_iter().map(|parse| parse(name, count, datacenter, srv));
    meanings.find(|meaning| *meaning != Lookup::Invalid).unwrap_or(Lookup::Invalid)
}

/// Parses the first `count` labels of `name`; the remaining labels are the zone. `srv` is true for queries
/// for SRV records, in which `service` may be omitted.
fn parse(name: &QueryName, count: usize, datacenter: &DatacenterLabel, srv: bool) -> Lookup {
    parse_labels(&Vec::from_iter((0..count).map(|i| name.label(i))), datacenter, srv)
}

/// Reads Consul's `api.service.grpc.port`, with the datacenter before or after the port, as our `grpc.port.api.service`.
fn parse_with_port(name: &QueryName, count: usize, datacenter: &DatacenterLabel, srv: bool) -> Lookup {
    let labels: Vec<&[u8]> = (0..count).map(|i| name.label(i)).collect();
    for at in (0..count).filter(|at| is(labels[*at], PORT)) {
        let pair = at.saturating_sub(1)..at + 1;
        let rest = [&labels[..pair.start], &labels[pair.end..]].concat();
        let Some(port) = text(&labels[pair]) else { continue };
        let with_port = |tag: String| if tag.is_empty() { port } else { format!("{port}.{tag}") };
        match parse_labels(&rest, datacenter, srv) {
            Lookup::Service { service, tag } => return Lookup::Service { service, tag: with_port(tag) },
            Lookup::ServiceBySrv { service, tag } => {
                return Lookup::ServiceBySrv { service, tag: with_port(tag) };
            }
            Lookup::EmptyNonTerminal => return Lookup::EmptyNonTerminal,
            _ => {}
        }
    }
    Lookup::Invalid
}

fn parse_labels(labels: &[&[u8]], datacenter: &DatacenterLabel, srv: bool) -> Lookup {
    // Try the longest suffix first, because the name of a datacenter may equal a keyword.
    for suffix in [datacenter.with_word(), datacenter.plain(), &[]] {
        let Some(rest) = strip(labels, suffix) else { continue };
        if let Some(found) = in_datacenter(rest, srv) {
            return found;
        }
    }
    match labels {
        [] => Lookup::EmptyNonTerminal,
        [one] if is(one, "ns") => Lookup::NameServer,
        labels if datacenter.has_end(labels) => Lookup::EmptyNonTerminal,
        _ => Lookup::Invalid,
    }
}

/// What stands in the place of the cluster in a name such as `web.service.mars` or `_web._tcp.mars`, whose first `count` labels
/// precede the zone.
pub(super) fn unknown_cluster(name: &QueryName, count: usize) -> Option<String> {
    let labels: Vec<&[u8]> = (0..count).map(|i| name.label(i)).collect();
    let after = |word: &str| labels.iter().rposition(|label| is(label, word)).map(|at| at + 1);
    let start = after(SERVICE).or_else(|| after(QUERY)).or_else(|| after(TCP));
    let start = start.or_else(|| rfc2782(labels.get(..2)?).map(|_| 2))?;
    let cluster = text(&labels[start..])?;
    Some(cluster.trim_suffix(".dc").to_owned())
}

/// Parses the host name of an instance, in wire format. Returns `None` if it is outside of the agent's zones.
pub(super) fn parse_host(host: &[u8], options: &Options, datacenter: &DatacenterLabel) -> Option<Lookup> {
    let name = QueryName::of_wire(host)?;
    let zones = options.alt_zone.iter().chain([&options.zone]);
    let count = zones.filter_map(|zone| zone.left_of(&name)).min()?;
    Some(parse_any(&name, count, datacenter, false))
}

fn is(label: &[u8], word: &str) -> bool {
    label.eq_ignore_ascii_case(word.as_bytes())
}

fn strip<'l, 'n>(labels: &'l [&'n [u8]], suffix: &[Box<[u8]>]) -> Option<&'l [&'n [u8]]> {
    let at = labels.len().checked_sub(suffix.len())?;
    let same = labels[at..].iter().zip(suffix).all(|(a, b)| a.eq_ignore_ascii_case(b));
    same.then(|| &labels[..at])
}

/// Joins labels to a text in lower case. Returns `None` if they are not valid text.
fn text(labels: &[&[u8]]) -> Option<String> {
    let mut text = String::from_utf8(labels.join(&b'.')).ok()?;
    text.make_ascii_lowercase();
    Some(text)
}

fn in_datacenter(labels: &[&[u8]], srv: bool) -> Option<Lookup> {
    let (word, parts) = labels.split_last()?;
    let found = if is(word, SERVICE) {
        match (parts.split_last(), rfc2782(parts)) {
            (None, _) => Some(Lookup::EmptyNonTerminal),
            (_, Some((service, tag))) => service_of(service, &tag),
            // All labels to the left of the service form one tag.
            (Some((service, tag)), None) => service_of(service, tag),
        }
    } else if is(word, NODE) {
        if parts.is_empty() { Some(Lookup::EmptyNonTerminal) } else { text(parts).map(Lookup::Node) }
    } else if is(word, ADDR) {
        match parts {
            [] => Some(Lookup::EmptyNonTerminal),
            [hex] => address(hex).map(Lookup::Addr),
            _ => None,
        }
    } else if is(word, QUERY) {
        match parts {
            [] => Some(Lookup::EmptyNonTerminal),
            [protocol] if is(protocol, "_tcp") || is(protocol, "_udp") => Some(Lookup::EmptyNonTerminal),
            // `_NAME._tcp` (RFC 2782). The query itself selects the tags, so the protocol means nothing.
            [[b'_', first @ ..], more @ .., [b'_', ..]] => {
                text(&[&[first], more].concat()).map(Lookup::Query)
            }
            _ => text(parts).map(Lookup::Query),
        }
    } else if MESH.iter().any(|mesh| is(word, mesh)) {
        None
    } else if let Some((service, tag)) = rfc2782(labels) {
        match service_of(service, &tag) {
            Some(Lookup::Service { service, tag }) if !srv => Some(Lookup::ServiceBySrv { service, tag }),
            found => found,
        }
    } else if parts.is_empty() && word.starts_with(b"_") {
        Some(Lookup::EmptyNonTerminal)
    } else {
        return None;
    };
    Some(found.unwrap_or(Lookup::Invalid))
}

fn service_of(service: &[u8], tag: &[&[u8]]) -> Option<Lookup> {
    Some(Lookup::Service { service: text(&[service])?, tag: text(tag)? })
}

/// Parses `_web._tcp` (RFC 2782) into the service and the labels of the tag. Any protocol except `_tcp` is a tag.
/// `_shop.cart._tcp` stands for the dotted name `shop.cart`.
fn rfc2782<'n>(labels: &[&'n [u8]]) -> Option<(&'n [u8], Vec<&'n [u8]>)> {
    match *labels {
        [[b'_', service @ ..], protocol] if is(protocol, TCP) => Some((service, Vec::new())),
        [[b'_', service @ ..], [b'_', tag @ ..]] => Some((service, vec![tag])),
        [[b'_', first @ ..], ref more @ .., service, protocol]
            if is(protocol, TCP) && !service.starts_with(b"_") =>
        {
            Some((service, [&[first], more].concat()))
        }
        _ => None,
    }
}

/// Parses 8 hexadecimal digits for IPv4 or 32 for IPv6.
fn address(hex: &[u8]) -> Option<IpAddr> {
    if !hex.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    let hex = std::str::from_utf8(hex).ok()?;
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

/// Parses a name below `in-addr.arpa` or `ip6.arpa`. Returns `None` for other names.
pub(super) fn parse_reverse(name: &QueryName) -> Option<ReverseName> {
    const IPV4: &[u8] = b"\x07in-addr\x04arpa\x00";
    const IPV6: &[u8] = b"\x03ip6\x04arpa\x00";
    if let Some(count) = name.left_of(IPV4) {
        let mut bits = 0;
        for index in (0..count).rev() {
            let label = std::str::from_utf8(name.label(index)).ok();
            let plain = label.filter(|l| l.len() == 1 || !l.starts_with(['0', '+']));
            let Some(octet) = plain.and_then(|l| l.parse::<u8>().ok()) else {
                return Some(ReverseName::Invalid);
            };
            bits = bits << 8 | u32::from(octet);
        }
        return Some(match count {
            0..4 => ReverseName::EmptyNonTerminal,
            4 => ReverseName::Whole(Ipv4Addr::from_bits(bits).into()),
            _ => ReverseName::Invalid,
        });
    }
    let count = name.left_of(IPV6)?;
    let mut bits = 0;
    for index in (0..count).rev() {
        let digit = match name.label(index) {
            [digit] => char::from(*digit).to_digit(16),
            _ => None,
        };
        let Some(digit) = digit else { return Some(ReverseName::Invalid) };
        bits = bits << 4 | u128::from(digit);
    }
    Some(match count {
        0..32 => ReverseName::EmptyNonTerminal,
        32 => ReverseName::Whole(Ipv6Addr::from_bits(bits).into()),
        _ => ReverseName::Invalid,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::dns::name::host;

    fn name(text: &str) -> QueryName {
        let mut wire = Vec::new();
        if !text.is_empty() {
            crate::serve::dns::name::push_labels(&mut wire, text).expect("valid");
        }
        wire.push(0);
        QueryName::of_wire(&wire).expect("valid")
    }

    fn at(text: &str, datacenter: &str, srv: bool) -> Lookup {
        let name = name(text);
        parse_any(&name, name.labels(), &DatacenterLabel::new(datacenter, 64), srv)
    }

    fn service(service: &str, tag: &str) -> Lookup {
        Lookup::Service { service: service.to_owned(), tag: tag.to_owned() }
    }

    #[test]
    fn parses_all_forms_of_names() {
        let v6 = "fd000000000000000000000000000001";
        let table = [
            ("web.service", service("web", "")),
            ("WEB.Service.DC1", service("web", "")),
            ("web.service.dc1.dc", service("web", "")),
            ("web.service.mars", Lookup::Invalid),
            ("web.service.dc", Lookup::Invalid),
            ("a.web.service", service("web", "a")),
            ("a.b.web.service.dc1", service("web", "a.b")),
            ("_web._tcp.service", service("web", "")),
            ("_web._UDP.service", service("web", "udp")),
            ("x._web._tcp.service", service("_tcp", "x._web")),
            ("_tcp.service", service("_tcp", "")),
            ("api.service.GRPC.port", service("api", "grpc.port")),
            ("api.service.grpc.port.dc1", service("api", "grpc.port")),
            ("api.service.grpc.port.dc1.dc", service("api", "grpc.port")),
            ("api.service.dc1.dc.grpc.port", service("api", "grpc.port")),
            ("v2.api.service.port.port", service("api", "port.port.v2")),
            ("_api._tcp.service.grpc.port", service("api", "grpc.port")),
            ("api.service.grpc.port.mars", Lookup::Invalid),
            ("api.service.port", Lookup::Invalid),
            ("n1.node.grpc.port", Lookup::Invalid),
            ("service.grpc.port", Lookup::EmptyNonTerminal),
            ("grpc.port.dc1.dc", Lookup::EmptyNonTerminal),
            ("port", Lookup::EmptyNonTerminal),
            ("n1.node", Lookup::Node("n1".to_owned())),
            ("n1.rack.node.dc1", Lookup::Node("n1.rack".to_owned())),
            ("7F000001.addr", Lookup::Addr(Ipv4Addr::LOCALHOST.into())),
            (&format!("{v6}.addr.dc1"), Lookup::Addr("fd00::1".parse().expect("valid"))),
            ("7f00.addr", Lookup::Invalid),
            ("+f000001.addr", Lookup::Invalid),
            ("x.7f000001.addr", Lookup::Invalid),
            ("x.query", Lookup::Query("x".to_owned())),
            ("a.b.query.dc1", Lookup::Query("a.b".to_owned())),
            ("_x._tcp.query", Lookup::Query("x".to_owned())),
            ("_a.b._udp.query.dc1", Lookup::Query("a.b".to_owned())),
            ("_tcp.query", Lookup::EmptyNonTerminal),
            ("web.connect.dc1", Lookup::Invalid),
            ("ns", Lookup::NameServer),
            ("", Lookup::EmptyNonTerminal),
            ("service", Lookup::EmptyNonTerminal),
            ("node.dc1", Lookup::EmptyNonTerminal),
            ("addr.dc1.dc", Lookup::EmptyNonTerminal),
            ("dc1", Lookup::EmptyNonTerminal),
            ("dc1.dc", Lookup::EmptyNonTerminal),
            ("dc", Lookup::EmptyNonTerminal),
            ("_tcp", Lookup::EmptyNonTerminal),
            ("web", Lookup::Invalid),
            ("serfhealth.nodes", Lookup::Invalid),
        ];
        for (text, want) in table {
            assert_eq!(at(text, "dc1", false), want, "{text}");
        }
    }

    #[test]
    fn srv_queries_may_omit_the_service_label() {
        assert_eq!(at("_web._tcp", "dc1", true), service("web", ""));
        assert_eq!(at("_web._a.dc1", "dc1", true), service("web", "a"));
        let by_srv = Lookup::ServiceBySrv { service: "web".to_owned(), tag: String::new() };
        assert_eq!(at("_web._tcp", "dc1", false), by_srv);
    }

    #[test]
    fn datacenter_may_contain_dots_or_equal_a_keyword() {
        assert_eq!(at("web.service.eu.west", "EU.west", false), service("web", ""));
        assert_eq!(at("west", "eu.west", false), Lookup::EmptyNonTerminal);
        assert_eq!(
            at("0a000001.addr.service", "service", false),
            Lookup::Addr("10.0.0.1".parse().expect("valid"))
        );
        assert_eq!(at("web.service", "service", false), service("web", ""));
    }

    #[test]
    fn labels_that_are_not_utf_8_do_not_exist() {
        let wire = [2, 0xff, 0xfe, 7, b's', b'e', b'r', b'v', b'i', b'c', b'e', 0];
        let name = QueryName::of_wire(&wire).expect("valid");
        assert_eq!(parse(&name, 2, &DatacenterLabel::new("dc1", 64), false), Lookup::Invalid);
    }

    #[test]
    fn parses_names_for_reverse_lookups() {
        let of = |text: &str| parse_reverse(&QueryName::of_wire(&host(text).expect("valid")).expect("valid"));
        let whole = |ip: &str| Some(ReverseName::Whole(ip.parse().expect("valid")));
        assert_eq!(of("1.0.0.10.IN-ADDR.arpa"), whole("10.0.0.1"));
        let v6 = format!("1.{}0.0.d.f.ip6.arpa", "0.".repeat(27));
        assert_eq!(of(&v6), whole("fd00::1"));
        for between in ["in-addr.arpa", "10.in-addr.arpa", "0.0.10.in-addr.arpa", "d.f.ip6.arpa"] {
            assert_eq!(of(between), Some(ReverseName::EmptyNonTerminal), "{between}");
        }
        for nothing in
            ["256.0.0.10.in-addr.arpa", "01.0.0.10.in-addr.arpa", "1.1.0.0.10.in-addr.arpa", "x.ip6.arpa"]
        {
            assert_eq!(of(nothing), Some(ReverseName::Invalid), "{nothing}");
        }
        assert_eq!(of("example.com"), None);
    }
}
