//! The address at which a caller reaches an instance.

use super::FoundInstance;
use std::net::{IpAddr, SocketAddr};

/// The addresses that a caller can use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AddressFamily {
    /// Any address.
    #[default]
    Any,
    /// An IPv4 address or a host name.
    Ipv4,
    /// An IPv6 address or a host name.
    Ipv6,
    /// An IP address with a port, for callers that do not resolve names.
    Socket,
}

/// The address of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceAddress<'a> {
    /// The instance has no address of its own, and uses this one of its node.
    Node(IpAddr),
    /// An IP address.
    Ip(IpAddr),
    /// Any other text, normally a host name.
    Name(&'a str),
}

impl InstanceAddress<'_> {
    /// `None` for a name.
    pub const fn ip(self) -> Option<IpAddr> {
        match self {
            Self::Node(ip) | Self::Ip(ip) => Some(ip),
            Self::Name(_) => None,
        }
    }
}

impl AddressFamily {
    pub(super) fn includes(self, found: &FoundInstance<'_>) -> bool {
        match self {
            Self::Any => true,
            Self::Ipv4 => found.address(self).ip().is_none_or(|ip| ip.is_ipv4()),
            Self::Ipv6 => found.address(self).ip().is_none_or(|ip| ip.is_ipv6()),
            Self::Socket => found.socket_addr().is_some(),
        }
    }
}

impl<'a> FoundInstance<'a> {
    /// Its address for a caller that wants this family. The tagged addresses `lan_ipv4` and `lan_ipv6` take precedence
    /// over the instance's address as they do in Consul's DNS, but for [`AddressFamily::Socket`] they only replace a name.
    pub fn address(&self, family: AddressFamily) -> InstanceAddress<'a> {
        let tagged = |tag: &&str| {
            let found = self.record.tagged_addresses.iter().find(|(known, _)| known == tag);
            found.map(|(_, (address, _))| *address).filter(|it| !it.is_empty()).map(|it| self.parse(it))
        };
        let own = self.parse(self.record.address);
        let replacement = match family {
            AddressFamily::Any => ["lan_ipv6", "lan_ipv4"].iter().find_map(tagged),
            AddressFamily::Ipv4 => tagged(&"lan_ipv4"),
            AddressFamily::Ipv6 => tagged(&"lan_ipv6"),
            AddressFamily::Socket if own.ip().is_some() => None,
            AddressFamily::Socket => {
                ["lan_ipv4", "lan_ipv6"].iter().filter_map(tagged).find(|it| it.ip().is_some())
            }
        };
        replacement.unwrap_or(own)
    }

    /// Its IP address and port, if it has both.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        let ip = self.address(AddressFamily::Socket).ip()?;
        (self.record.port != 0).then_some(SocketAddr::new(ip, self.record.port))
    }

    fn parse(&self, address: &'a str) -> InstanceAddress<'a> {
        if address.is_empty() {
            return InstanceAddress::Node(self.node.record.addr.ip());
        }
        let bare = address.strip_circumfix('[', ']').unwrap_or(address);
        bare.parse().map_or(InstanceAddress::Name(address), InstanceAddress::Ip)
    }
}
