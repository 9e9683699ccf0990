//! Caches the addresses and SRV records of services.
//!
//! For each service this module formats the best group of a [lookup](View::lookup), and removes
//! duplicates. The result is cached as long as the service's change index stays the same; only the
//! order of the records is random for every response. The cache is limited to [`CACHED_MAX`] services and
//! [`CACHED_ENDPOINTS_MAX`] endpoints. At the limit it is cleared.

use super::lookup::{DatacenterLabel, Lookup, parse_host};
use super::name::{self, NAME_BYTES_MAX};
use super::options::{Options, Zone};
use super::packet::NameRef;
use super::query::rtype;
use crate::model::ServiceText;
use crate::view::{
    AddressFamily, FoundInstance, InstanceAddress, LookupRequest, Node, PreferenceScope, View,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of cached services. Each combination of service, tag and kind of query counts.
const CACHED_MAX: usize = 1_024;
/// Maximum number of cached endpoints of all services.
const CACHED_ENDPOINTS_MAX: usize = 100_000;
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
    pub(super) fn at(&self, slot: usize) -> NameRef<'_> {
        match self {
            Self::InDatacenter(labels) => NameRef::InDatacenter { labels, slot },
            Self::Whole(wire) => NameRef::Whole { wire, slot },
        }
    }
}

/// The data of an SRV record.
#[derive(Debug)]
pub(super) struct SrvTarget {
    pub(super) weight: u16,
    pub(super) port: u16,
    /// The index of its target in [`ServiceRecords::names`].
    pub(super) name: usize,
    /// The address of the target, unless the instance has a host name as its address.
    pub(super) ip: Option<IpAddr>,
    /// The index of its node in [`ServiceRecords::nodes`].
    pub(super) node: Option<usize>,
}

/// The TXT records of a node.
#[derive(Debug)]
pub(super) struct PreparedNode {
    /// The index of the node's name in [`ServiceRecords::names`].
    pub(super) name: usize,
    pub(super) texts: Vec<Box<[u8]>>,
}

/// The prepared response data of a service.
#[derive(Debug, Default)]
pub(super) struct ServiceRecords {
    view_index: u64,
    lookup_index: u64,
    /// Whether there is a healthy instance, even if none of its addresses is in the response.
    pub(super) has_healthy: bool,
    /// Whether one of them is no standby.
    pub(super) has_primary: bool,
    pub(super) ttl: u32,
    /// Distinct addresses.
    pub(super) ips: Vec<IpAddr>,
    /// Distinct host names, of instances that have a host name as their address.
    pub(super) hosts: Vec<Box<[u8]>>,
    pub(super) endpoints: Vec<SrvTarget>,
    pub(super) names: Vec<Name>,
    pub(super) nodes: Vec<PreparedNode>,
    /// Indexes into `ips` or `endpoints`, in the order of the last response.
    order: Vec<u32>,
    /// The number of them that are not on flapping nodes. They come first in every response.
    not_flapping: usize,
}

impl ServiceRecords {
    /// Prepares the data from the view. Returns `None` if there is no such service.
    pub(super) fn new(
        view: &View,
        mut request: LookupRequest,
        wanted: WantedRecords,
        options: &Options,
    ) -> Option<Self> {
        request.services().find_map(|service| view.service(service))?;
        request.family = wanted.family();
        let result = view.lookup(&request);
        let mut new = Self {
            view_index: view.index(),
            lookup_index: view.lookup_index(&request),
            has_healthy: result.has_usable,
            has_primary: result.instances.iter().any(|it| it.is_usable && it.instance.record.priority() == 0),
            ttl: options.service_ttl.of(&result.service.to_lowercase()),
            ..Self::default()
        };
        let mut seen = UniqueValues::default();
        for found in result.preferred() {
            match RecordTarget::of(&found, wanted, view, options) {
                Some(target) if wanted == WantedRecords::Srv => {
                    new.add_endpoint(&mut seen, &found, target, options)
                }
                Some(RecordTarget::Node(ip) | RecordTarget::Ip(ip)) => new.add_ip(&mut seen, ip),
                Some(RecordTarget::Host(host)) => {
                    new.hosts.extend(seen.hosts.insert(host.clone()).then_some(host))
                }
                None => {}
            }
            if !found.node.flapping {
                new.not_flapping = new.ips.len().max(new.endpoints.len());
            }
        }
        let count = new.ips.len().max(new.endpoints.len());
        new.order = (0..u32::try_from(count).unwrap_or(u32::MAX)).collect();
        Some(new)
    }

    fn add_ip(&mut self, seen: &mut UniqueValues, ip: IpAddr) {
        if seen.ips.insert(ip) {
            self.ips.push(ip);
        }
    }

    fn add_endpoint(
        &mut self,
        seen: &mut UniqueValues,
        found: &FoundInstance<'_>,
        target: RecordTarget,
        options: &Options,
    ) {
        let (name, ip) = match target {
            RecordTarget::Node(ip) => (node_name(found.node), Some(ip)),
            RecordTarget::Ip(ip) => (Name::InDatacenter(addr_labels(ip)), Some(ip)),
            RecordTarget::Host(host) => (Name::Whole(host), None),
        };
        let (name, port) = (self.add_name(seen, name), found.record.port);
        if !seen.endpoints.insert((Arc::clone(&found.instance.node), name, port)) {
            return;
        }
        let node = options.node_meta_txt.then(|| self.add_node(seen, found.node)).flatten();
        self.endpoints.push(SrvTarget { weight: found.weight, port, name, ip, node });
    }

    fn add_name(&mut self, seen: &mut UniqueValues, name: Name) -> usize {
        *seen.names.entry(name).or_insert_with_key(|name| {
            self.names.push(name.clone());
            self.names.len() - 1
        })
    }

    /// Returns the index of a node that has tags.
    fn add_node(&mut self, seen: &mut UniqueValues, node: &Arc<Node>) -> Option<usize> {
        if node.record.tags.is_empty() {
            return None;
        }
        let name = self.add_name(seen, Name::InDatacenter(node_labels(node.record.name.as_str())?));
        let at = *seen.nodes.entry(name).or_insert_with(|| {
            self.nodes.push(PreparedNode { name, texts: node_texts(node) });
            self.nodes.len() - 1
        });
        Some(at)
    }

    /// Moves `count` randomly chosen indexes to the front, in random order.
    pub(super) fn shuffle(&mut self, count: usize, rng: &mut SmallRng) {
        let all = self.order.len();
        // A partial Fisher-Yates shuffle. It starts from the order of the last response.
        for i in 0..count.min(all) {
            let end = if i < self.not_flapping { self.not_flapping } else { all };
            let j = rng.random_range(i..end);
            self.order.swap(i, j);
        }
    }

    /// Returns the first `count` indexes in the order of the last shuffle.
    pub(super) fn chosen(&self, count: usize) -> impl Iterator<Item = usize> {
        self.order.iter().take(count).map(|place| *place as usize)
    }
}

/// The values that were already added, to remove duplicates.
#[derive(Default)]
struct UniqueValues {
    ips: BTreeSet<IpAddr>,
    hosts: BTreeSet<Box<[u8]>>,
    endpoints: BTreeSet<(Arc<Arc<str>>, usize, u16)>,
    names: BTreeMap<Name, usize>,
    nodes: BTreeMap<usize, usize>,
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

/// The cached data of services.
#[derive(Debug, Default)]
pub(super) struct DnsCache {
    known: BTreeMap<(WantedRecords, PreferenceScope, String), ServiceRecords>,
    endpoints: usize,
    /// The data of the prepared query that was answered last.
    pub(super) uncached: Option<ServiceRecords>,
}

impl DnsCache {
    /// Returns the current data of a service, or `None` if there is no such service.
    pub(super) fn get(
        &mut self,
        view: &View,
        service: &str,
        tag: &str,
        (wanted, scope): (WantedRecords, PreferenceScope),
        options: &Options,
    ) -> Option<&mut ServiceRecords> {
        // Neither part can contain a control character.
        let key = (wanted, scope, format!("{service}\n{tag}"));
        let request = || request_for(service, tag, scope, options);
        let fresh = self.known.get_mut(&key).is_some_and(|known| {
            if known.view_index != view.index() {
                if view.lookup_index(&request()) != known.lookup_index {
                    return false;
                }
                known.view_index = view.index();
            }
            true
        });
        if !fresh {
            self.remove(&key);
            let prepared = ServiceRecords::new(view, request(), wanted, options)?;
            if self.known.len() >= CACHED_MAX || self.endpoints >= CACHED_ENDPOINTS_MAX {
                self.known.clear();
                self.endpoints = 0;
            }
            self.endpoints += prepared.order.len();
            self.known.insert(key.clone(), prepared);
        }
        self.known.get_mut(&key)
    }

    fn remove(&mut self, key: &(WantedRecords, PreferenceScope, String)) {
        if let Some(known) = self.known.remove(key) {
            self.endpoints -= known.order.len();
        }
    }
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

    #[test]
    fn shuffle_is_uniform() {
        let mut prepared =
            ServiceRecords { order: (0..10).collect(), not_flapping: 10, ..ServiceRecords::default() };
        let mut firsts = [0_u32; 10];
        for seed in 0..10_000 {
            let mut rng = SmallRng::seed_from_u64(seed);
            prepared.shuffle(3, &mut rng);
            let order: Vec<usize> = prepared.chosen(3).collect();
            assert_eq!(order.len(), 3);
            firsts[order[0]] += 1;
        }
        assert!(firsts.iter().all(|n| (850..1_150).contains(n)), "{firsts:?}");
        let mut all = prepared.order.clone();
        all.sort_unstable();
        assert_eq!(all, (0..10).collect::<Vec<_>>());
    }

    #[test]
    fn endpoints_on_flapping_nodes_come_last() {
        let mut prepared =
            ServiceRecords { order: (0..10).collect(), not_flapping: 7, ..ServiceRecords::default() };
        for seed in 0..100 {
            prepared.shuffle(9, &mut SmallRng::seed_from_u64(seed));
            assert!(prepared.chosen(7).all(|place| place < 7), "{:?}", prepared.order);
        }
    }

    #[test]
    fn limits_cached_services() {
        use crate::dns::tests::world::{World, service};
        let mut world = World::empty(Options::default());
        world.node("n1", "127.0.0.1", crate::model::MemberStatus::Alive, &[]);
        for n in 0..CACHED_MAX + 100 {
            world.service("n1", service(&format!("s{n}"), &format!("s{n}"), "10.0.0.1", 1));
        }
        let (view, mut cache) = (world.view.load(), DnsCache::default());
        for n in 0..CACHED_MAX + 100 {
            let name = format!("s{n}");
            assert!(
                cache
                    .get(&view, &name, "", (WantedRecords::Ipv4, PreferenceScope::Zone), &Options::default())
                    .is_some(),
                "{name}"
            );
            assert!(cache.known.len() <= CACHED_MAX);
        }
        assert_eq!(cache.endpoints, cache.known.values().map(|known| known.order.len()).sum::<usize>());
        assert!(
            cache
                .get(&view, "absent", "", (WantedRecords::Ipv4, PreferenceScope::Zone), &Options::default())
                .is_none()
        );
        assert_eq!(cache.known.len(), 100, "absent services are not cached");
    }
}
