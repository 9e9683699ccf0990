//! The addresses that names get.

use ipnet::Ipv4Net;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A smaller range would make collisions likely, and with them other addresses after the loss of a table.
const PREFIX_BITS_MAX: u8 = 16;
/// "This network", loopback, link-local and multicast addresses cannot be routed to the proxy.
const UNUSABLE: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NameRange(Ipv4Net);

impl NameRange {
    /// No network uses these reserved addresses, and unlike private ones they pass the rebinding filters of resolvers.
    pub(crate) const DEFAULT: Self = Self(Ipv4Net::new_assert(Ipv4Addr::new(244, 0, 0, 0), 6));

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let network = text.parse::<Ipv4Net>().ok().filter(|network| network.prefix_len() <= PREFIX_BITS_MAX);
        let range =
            Self(network.ok_or("expected an IPv4 network of /16 or larger, such as 10.244.0.0/16")?.trunc());
        match UNUSABLE.into_iter().find(|unusable| range.overlaps(*unusable)) {
            Some(unusable) => Err(format!("expected a network outside of {unusable}")),
            None => Ok(range),
        }
    }

    #[cfg(target_os = "linux")]
    pub(super) const fn network(self) -> Ipv4Net {
        self.0
    }

    pub(super) fn overlaps(self, other: Ipv4Net) -> bool {
        self.0.contains(&other) || other.contains(&self.0)
    }

    pub(in crate::proxy) fn contains(self, ip: IpAddr) -> bool {
        matches!(ip.to_canonical(), IpAddr::V4(ip) if self.0.contains(&ip))
    }

    /// The address from which the host's own programs call. No container can have it, even with address translation.
    pub(in crate::proxy) fn local_source(self) -> Ipv4Addr {
        self.at(1)
    }

    pub(crate) fn name_server(self) -> SocketAddr {
        (self.at(2), 53).into()
    }

    /// Whether a name may have this address. Some programs mistake one that ends in 0 or 255 for a network.
    pub(super) fn is_for_names(self, ip: Ipv4Addr) -> bool {
        self.0.contains(&ip) && ip > self.at(255) && ![0, 255].contains(&ip.octets()[3])
    }

    /// The addresses that a name prefers, in order. They depend on the name alone, so a lost table mostly comes back the same.
    pub(super) fn choices(self, name: &str) -> impl Iterator<Item = Ipv4Addr> {
        let hashes = (0..).map(|seed| xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), seed));
        hashes.map(move |hash| self.at(hash as u32)).filter(move |ip| self.is_for_names(*ip))
    }

    fn at(self, offset: u32) -> Ipv4Addr {
        self.0.network() | (self.0.hostmask() & Ipv4Addr::from_bits(offset))
    }
}

impl fmt::Display for NameRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
