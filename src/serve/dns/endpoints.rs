//! Prepares the addresses and SRV records of a service.
//!
//! This module formats the best group of a [kept lookup](KeptLookup), and removes duplicates. After a change it formats only the
//! instances near that change. The order of the records is random for every response.

use super::lookup::{DatacenterLabel, Lookup, parse_host};
use super::name::{self, NAME_BYTES_MAX};
use super::options::{Options, Zone};
use super::packet::NameRef;
use super::query::rtype;
use super::slots::SlotTable;
use crate::model::{NodeKey, ServiceText};
use crate::view::{
    AddressFamily, FoundInstance, InstanceAddress, KeptLookup, LookupRequest, Node, PreferenceScope, View,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The longest datacenter name that is used in responses, in bytes of wire format without the root label.
pub(super) const DATACENTER_BYTES_MAX: usize = 64;
/// The remaining length for the part of a name that identifies a node, in bytes.
pub(super) const NODE_BYTES_MAX: usize = NAME_BYTES_MAX - DATACENTER_BYTES_MAX - Zone::CHARS_MAX - 2;
/// A string in a TXT record has a length field of one byte.
const TEXT_BYTES_MAX: usize = 255;

/// The kind of data that is requested for a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WantedRecords {
    Ipv4,
    Ipv6,
    Any,
    Srv,
}

impl WantedRecords {
    /// Returns the kind for a record type. Types that services do not have are treated like `A`, to find out
    /// whether the name exists.
    pub(super) const fn of(rtype: u16) -> Self {
        match rtype {
            rtype::AAAA => Self::Ipv6,
            rtype::ANY => Self::Any,
            rtype::SRV => Self::Srv,
            _ => Self::Ipv4,
        }
    }

    /// Whether an address has the requested IP version.
    pub(super) const fn accepts(self, ip: IpAddr) -> bool {
        match self {
            Self::Ipv4 => ip.is_ipv4(),
            Self::Ipv6 => ip.is_ipv6(),
            Self::Any | Self::Srv => true,
        }
    }

    const fn family(self) -> AddressFamily {
        match self {
            Self::Ipv4 => AddressFamily::Ipv4,
            Self::Ipv6 => AddressFamily::Ipv6,
            Self::Any | Self::Srv => AddressFamily::Any,
        }
    }
}

/// The request for the name of a service. `tag` is what stands before it, if anything.
pub(super) fn request_for(
    service: &str,
    tag: &str,
    scope: PreferenceScope,
    options: &Options,
) -> LookupRequest {
    let mut request = match tag {
        "" => LookupRequest::new(service, Some(scope)),
        tag => LookupRequest::dotted(&format!("{tag}.{service}"), scope),
    };
    request.only_passing = options.only_passing;
    request
}

/// A name in a response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    /// Labels below the datacenter's part of the zone.
    InDatacenter(Box<[u8]>),
    /// A complete host name.
    Whole(Box<[u8]>),
}

impl Name {
    pub(super) fn digest(&self) -> u64 {
        let (Self::InDatacenter(bytes) | Self::Whole(bytes)) = self;
        xxh3_64(bytes)
    }

    pub(super) fn at(&self, slot: usize) -> NameRef<'_> {
        match self {
            Self::InDatacenter(labels) => NameRef::InDatacenter { labels, slot },
            Self::Whole(wire) => NameRef::Whole { wire, slot },
        }
    }
}

/// The data of an SRV record. Records of one node with the same name and port are equal.
#[derive(Debug)]
pub(super) struct SrvTarget {
    pub(super) weight: u16,
    pub(super) port: u16,
    pub(super) name: Name,
    /// The address of the target, unless the instance has a host name as its address.
    pub(super) ip: Option<IpAddr>,
    /// `None` unless its node has tags to send.
    pub(super) texts: Option<Arc<PreparedNode>>,
    node: NodeKey,
    digest: u64,
}

impl PartialEq for SrvTarget {
    fn eq(&self, other: &Self) -> bool {
        (self.node, self.port, &self.name) == (other.node, other.port, &other.name)
    }
}

/// A host name that an instance has as its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostTarget {
    pub(super) name: Arc<[u8]>,
    /// The address of the instance's node, if this is the node's name and has no domain. Java's frameworks register such names,
    /// and often no resolver knows them. A resolver that does takes precedence, because the name can lead to another network.
    pub(super) fallback: Option<IpAddr>,
}

impl HostTarget {
    fn new(name: Box<[u8]>, node: &Node) -> Self {
        let own = node.record.name.as_str();
        let is_own = !own.contains('.') && name::host(own).is_some_and(|own| own.eq_ignore_ascii_case(&name));
        Self { name: name.into(), fallback: is_own.then(|| node.record.addr.ip()) }
    }
}

/// The TXT records of a node.
#[derive(Debug)]
pub(super) struct PreparedNode {
    pub(super) name: Name,
    pub(super) texts: Vec<Box<[u8]>>,
}

/// The records of a few instances, with duplicates.
#[derive(Debug, Default)]
struct RecordPiece {
    is_flapping: bool,
    has_healthy: bool,
    has_primary: bool,
    ips: Vec<IpAddr>,
    hosts: Vec<HostTarget>,
    targets: Vec<SrvTarget>,
}

impl RecordPiece {
    fn new(all: &[FoundInstance<'_>], wanted: WantedRecords, view: &View, options: &Options) -> Self {
        let mut piece = Self {
            is_flapping: all.iter().any(|found| found.node.flapping),
            has_healthy: all.iter().any(|found| found.is_usable),
            has_primary: all.iter().any(|found| found.is_usable && found.instance.record.priority() == 0),
            ..Self::default()
        };
        for found in all.iter().filter(|found| found.is_preferred()) {
            match RecordTarget::of(found, wanted, view, options) {
                Some(target) if wanted == WantedRecords::Srv => piece.add_target(found, target, options),
                Some(RecordTarget::Node(ip) | RecordTarget::Ip(ip)) => piece.ips.push(ip),
                Some(RecordTarget::Host(host)) => piece.hosts.push(HostTarget::new(host, found.node)),
                None => {}
            }
        }
        piece
    }

    fn add_target(&mut self, found: &FoundInstance<'_>, target: RecordTarget, options: &Options) {
        let (node, port) = (found.node, found.record.port);
        let (name, ip) = match target {
            RecordTarget::Node(ip) => (node_name(node), Some(ip)),
            RecordTarget::Ip(ip) => (Name::InDatacenter(addr_labels(ip)), Some(ip)),
            RecordTarget::Host(host) => (Name::Whole(host), None),
        };
        let texts = match self.targets.last() {
            _ if !options.node_meta_txt || node.record.tags.is_empty() => None,
            Some(last) if last.node == node.key => last.texts.clone(),
            _ => node_labels(node.record.name.as_str()).map(|labels| {
                Arc::new(PreparedNode { name: Name::InDatacenter(labels), texts: node_texts(node) })
            }),
        };
        let digest = xxh3_64_with_seed(&port.to_le_bytes(), name.digest() ^ node.key.0);
        self.targets.push(SrvTarget { weight: found.weight, port, name, ip, texts, node: node.key, digest });
    }
}

/// The prepared response data of a service.
#[derive(Debug, Default)]
pub(super) struct ServiceRecords {
    /// Whether there is a healthy instance, even if none of its addresses is in the response.
    pub(super) has_healthy: bool,
    /// Whether one of them is no standby.
    pub(super) has_primary: bool,
    pub(super) ttl: u32,
    /// Distinct host names, of instances that have a host name as their address.
    pub(super) hosts: Vec<HostTarget>,
    kept: KeptLookup<Arc<RecordPiece>>,
    pieces: Vec<Arc<RecordPiece>>,
    /// The distinct addresses or SRV records, in the order of the last response: each as a piece and a place in it.
    order: Mutex<Vec<(u32, u32)>>,
    /// The number of them that are not on flapping nodes. They come first in every response.
    not_flapping: usize,
}

impl ServiceRecords {
    /// The number of records in memory, including duplicates.
    pub(super) fn count(&self) -> usize {
        self.pieces.iter().map(|piece| piece.ips.len() + piece.hosts.len() + piece.targets.len()).sum()
    }

    /// The data for the same request in `view`. For `budget` and `None` see [`KeptLookup::update`].
    pub(super) fn update(
        &self,
        view: &View,
        mut request: LookupRequest,
        wanted: WantedRecords,
        options: &Options,
        budget: usize,
    ) -> Option<Self> {
        request.family = wanted.family();
        let kept = self.kept.update(view, &request, budget, |found| {
            Arc::new(RecordPiece::new(found, wanted, view, options))
        })?;
        let pieces: Vec<_> = kept.pieces().cloned().collect();
        let order = match wanted {
            WantedRecords::Srv => distinct(&pieces, |piece| &piece.targets, |target| target.digest),
            _ => distinct(
                &pieces,
                |piece| &piece.ips,
                |ip| match ip {
                    IpAddr::V4(ip) => xxh3_64(&ip.octets()),
                    IpAddr::V6(ip) => xxh3_64(&ip.octets()),
                },
            ),
        };
        let hosts = distinct(&pieces, |piece| &piece.hosts, |host| xxh3_64(&host.name)).into_iter();
        Some(Self {
            has_healthy: pieces.iter().any(|piece| piece.has_healthy),
            has_primary: pieces.iter().any(|piece| piece.has_primary),
            ttl: options.service_ttl.of(&view
                .services_meant(&request)
                .next()
                .unwrap_or_default()
                .to_lowercase()),
            hosts: hosts.map(|(piece, at)| pieces[piece as usize].hosts[at as usize].clone()).collect(),
            not_flapping: order.partition_point(|(piece, _)| !pieces[*piece as usize].is_flapping),
            order: Mutex::new(order),
            kept,
            pieces,
        })
    }

    /// Maps at most `count` random addresses, in random order. The data must not be for SRV records.
    pub(super) fn choose_ips<T>(
        &self,
        count: usize,
        rng: &mut SmallRng,
        mut map: impl FnMut(IpAddr) -> T,
    ) -> Vec<T> {
        self.choose(count, rng, |piece, at| map(self.pieces[piece].ips[at]))
    }

    /// The same for SRV records.
    pub(super) fn choose_targets(&self, count: usize, rng: &mut SmallRng) -> Vec<&SrvTarget> {
        self.choose(count, rng, |piece, at| &self.pieces[piece].targets[at])
    }

    /// A partial Fisher-Yates shuffle. It starts from the order of the last response.
    fn choose<T>(&self, count: usize, rng: &mut SmallRng, mut get: impl FnMut(usize, usize) -> T) -> Vec<T> {
        let mut order = self.order.lock().unwrap_or_else(PoisonError::into_inner);
        let all = order.len();
        let draw = |at| {
            let end = if at < self.not_flapping { self.not_flapping } else { all };
            order.swap(at, rng.random_range(at..end));
            get(order[at].0 as usize, order[at].1 as usize)
        };
        (0..count.min(all)).map(draw).collect()
    }
}

/// Where each value first occurs.
fn distinct<T: PartialEq>(
    pieces: &[Arc<RecordPiece>],
    values: impl Fn(&RecordPiece) -> &[T],
    digest: impl Fn(&T) -> u64,
) -> Vec<(u32, u32)> {
    let count = pieces.iter().map(|piece| values(piece).len()).sum();
    let (mut seen, mut places) = (SlotTable::new(count), Vec::with_capacity(count));
    for (number, piece) in (0..).zip(pieces) {
        let new = (0..).zip(values(piece)).filter(|(_, value)| seen.insert(*value, digest(value)).1);
        places.extend(new.map(|(at, _)| (number, at)));
    }
    places
}

/// Where the records of an instance lead.
enum RecordTarget {
    /// To the address of its node.
    Node(IpAddr),
    Ip(IpAddr),
    Host(Box<[u8]>),
}

impl RecordTarget {
    /// `None` if the instance's address is neither an IP address of the wanted version nor a host name.
    fn of(found: &FoundInstance<'_>, wanted: WantedRecords, view: &View, options: &Options) -> Option<Self> {
        let target = Self::registered(found, wanted, view, options)?;
        if !view.protection().enforces(found.record.name) {
            return Some(target);
        }
        // Any member can change what a name in the agent's own zone leads to, unless the name contains the address.
        let (node, datacenter) =
            (&found.node.record, DatacenterLabel::new(view.datacenter(), DATACENTER_BYTES_MAX));
        match target {
            Self::Node(ip) | Self::Ip(ip) => Some(Self::Ip(ip)),
            Self::Host(host) => match parse_host(&host, options, &datacenter) {
                None | Some(Lookup::Addr(_)) => Some(Self::Host(host)),
                Some(Lookup::Node(name)) if name.eq_ignore_ascii_case(node.name.as_str()) => {
                    wanted.accepts(node.addr.ip()).then_some(Self::Ip(node.addr.ip()))
                }
                Some(_) => None,
            },
        }
    }

    fn registered(
        found: &FoundInstance<'_>,
        wanted: WantedRecords,
        view: &View,
        options: &Options,
    ) -> Option<Self> {
        match found.address(wanted.family()) {
            InstanceAddress::Node(ip) => Some(Self::Node(ip)),
            InstanceAddress::Ip(ip) => Some(Self::Ip(ip)),
            InstanceAddress::Name(name) => {
                let (host, ip) = (name::host(name)?, found.node.record.addr.ip());
                if names_itself(&host, &found.record, view, options) {
                    wanted.accepts(ip).then_some(Self::Node(ip))
                } else {
                    Some(Self::Host(host))
                }
            }
        }
    }
}

/// Whether `host` is a name under which DNS finds this instance. An alias would point to itself, so the address of the
/// node stands for it.
fn names_itself(host: &[u8], record: &ServiceText<'_>, view: &View, options: &Options) -> bool {
    let datacenter = DatacenterLabel::new(view.datacenter(), DATACENTER_BYTES_MAX);
    let Some(Lookup::Service { service, tag }) = parse_host(host, options, &datacenter) else {
        return false;
    };
    let has_tag = tag.is_empty() || record.tags.iter().any(|own| own.eq_ignore_ascii_case(&tag));
    has_tag && record.name.eq_ignore_ascii_case(&service)
        || record.name.eq_ignore_ascii_case(&format!("{tag}.{service}"))
}

/// Returns labels such as `n1.node`, or `None` if the name cannot be written as labels.
pub(super) fn node_labels(name: &str) -> Option<Box<[u8]>> {
    let mut labels = Vec::with_capacity(name.len() + 6);
    name::push_labels(&mut labels, name)?;
    labels.extend_from_slice(b"\x04node");
    (labels.len() <= NODE_BYTES_MAX).then(|| labels.into_boxed_slice())
}

/// Returns labels such as `0a000001.addr`.
pub(super) fn addr_labels(ip: IpAddr) -> Box<[u8]> {
    let hex = match ip {
        IpAddr::V4(ip) => format!("\x08{:08x}\x04addr", ip.to_bits()),
        IpAddr::V6(ip) => format!("\x20{:032x}\x04addr", ip.to_bits()),
    };
    hex.into_bytes().into_boxed_slice()
}

/// Returns the name of a node, or a name made from its address if the node's name cannot be written as
/// labels.
pub(super) fn node_name(node: &Node) -> Name {
    let labels = node_labels(node.record.name.as_str());
    Name::InDatacenter(labels.unwrap_or_else(|| addr_labels(node.record.addr.ip())))
}

/// Returns a node's tags as TXT data. The format is `key=value` with the quoting of RFC 1464, or only the
/// value if the key starts with `rfc1035-`.
pub(super) fn node_texts(node: &Node) -> Vec<Box<[u8]>> {
    node.record.tags.iter().map(|(key, value)| text(key, value)).collect()
}

fn text(key: &str, value: &str) -> Box<[u8]> {
    let whole = if key.to_ascii_lowercase().starts_with("rfc1035-") {
        value.to_owned()
    } else {
        let spaces = |text: &str| "` ".repeat(text.len());
        let core = key.trim_matches(' ');
        let lead = &key[..key.len() - key.trim_start_matches(' ').len()];
        let trail = if core.is_empty() { "" } else { &key[lead.len() + core.len()..] };
        let core = core.replace('`', "``").replace('=', "`=");
        format!("{}{core}{}={}", spaces(lead), spaces(trail), value.replace('`', "``"))
    };
    let mut data = Vec::with_capacity(whole.len() + 1);
    for part in whole.as_bytes().chunks(TEXT_BYTES_MAX) {
        data.push(u8::try_from(part.len()).unwrap_or(u8::MAX));
        data.extend_from_slice(part);
    }
    if data.is_empty() {
        data.push(0);
    }
    data.into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn node_tags_are_quoted_as_in_rfc_1464() {
        let encoded =
            |key: &str, value: &str| String::from_utf8(text(key, value)[1..].to_vec()).expect("text");
        assert_eq!(encoded("rack", "r1"), "rack=r1");
        assert_eq!(encoded("a=b`", "c`d=e"), "a`=b``=c``d=e");
        assert_eq!(encoded("  a b ", " x"), "` ` a b` = x");
        assert_eq!(encoded("RFC1035-note", "any = text"), "any = text");
        let long = text("k", &"v".repeat(400));
        assert_eq!((long[0], long[256], long.len()), (255, 147, 404));
        assert_eq!(*text("rfc1035-", ""), [0]);
    }

    #[test]
    fn node_names_that_are_invalid_labels_are_rejected() {
        assert!(node_labels("n1.rack").is_some());
        for bad in ["a..b", "a.", &"x".repeat(64), &["x".repeat(60), "y".repeat(60), "z".repeat(6)].join(".")]
        {
            assert!(node_labels(bad).is_none(), "{bad}");
        }
    }

    fn ten_records(not_flapping: usize) -> ServiceRecords {
        ServiceRecords {
            order: Mutex::new((0..10).map(|at| (0, at)).collect()),
            not_flapping,
            ..ServiceRecords::default()
        }
    }

    fn choose(records: &ServiceRecords, count: usize, seed: u64) -> Vec<usize> {
        records.choose(count, &mut SmallRng::seed_from_u64(seed), |_, at| at)
    }

    #[test]
    fn shuffle_is_uniform() {
        let prepared = ten_records(10);
        let mut firsts = [0_u32; 10];
        for seed in 0..10_000 {
            let order = choose(&prepared, 3, seed);
            assert_eq!(order.len(), 3);
            firsts[order[0]] += 1;
        }
        assert!(firsts.iter().all(|n| (850..1_150).contains(n)), "{firsts:?}");
        let mut all = choose(&prepared, 11, 0);
        all.sort_unstable();
        assert_eq!(all, (0..10).collect::<Vec<_>>());
    }

    #[test]
    fn endpoints_on_flapping_nodes_come_last() {
        let prepared = ten_records(7);
        for seed in 0..100 {
            let order = choose(&prepared, 9, seed);
            assert!(order[..7].iter().all(|place| *place < 7), "{order:?}");
        }
    }
}
